//! Faults and mistakes that leave a majority of the voters healthy. A fault lasts through the next steps, until it is
//! healed. Right after it strikes, an admin must be able to revoke a key, and health must name the node.

use super::{keys, members};
use crate::life::{
    calendar::{self, DAY_MS},
    operator::Life,
    probe::{self, Promise},
    programs::Need,
    site::{self, Fault},
    traffic::{self, Credential},
};
use rustix::process::Signal;
use std::time::Duration;

/// How long all machines have the wrong date: several heartbeats and checks of the clocks.
const WRONG_DATE_LASTS: Duration = Duration::from_secs(3);

pub fn kill(life: &mut Life) -> anyhow::Result<()> {
    strike(life, Fault::Killed).map(drop)
}

pub fn pause(life: &mut Life) -> anyhow::Result<()> {
    strike(life, Fault::Paused).map(drop)
}

pub fn cut(life: &mut Life) -> anyhow::Result<()> {
    strike(life, Fault::Cut).map(drop)
}

pub fn close_port(life: &mut Life) -> anyhow::Result<()> {
    strike(life, Fault::ClosedPort).map(drop)
}

pub fn wrong_address(life: &mut Life) -> anyhow::Result<()> {
    strike(life, Fault::WrongAddress).map(drop)
}

/// A node dies, often as the leader, and returns at new addresses.
pub fn return_elsewhere(life: &mut Life) -> anyhow::Result<()> {
    let Some(place) = strike(life, Fault::Killed)? else { return Ok(()) };
    life.site.renumber(place)?;
    heal(life)
}

pub fn exchange_addresses(life: &mut Life) -> anyhow::Result<()> {
    heal(life)?;
    let pair = [life.any_healthy()?, life.any_healthy()?];
    if pair[0] == pair[1] {
        return Ok(());
    }
    life.journal.note(format!("{} and {} exchange their addresses", life.name(pair[0]), life.name(pair[1])));
    for place in pair {
        life.site.machines[place].kill();
    }
    life.site.exchange(pair[0], pair[1])?;
    for place in pair {
        life.site.start(place, "");
    }
    pair.into_iter().try_for_each(|place| life.wait_serving(place))?;
    probe::can_revoke(life)
}

pub fn fill_disk(life: &mut Life) -> anyhow::Result<()> {
    let fault = if life.random.chance(600) { Fault::LowDisk } else { Fault::FullDisk };
    strike(life, fault).map(drop)
}

pub fn wrong_clock(life: &mut Life) -> anyhow::Result<()> {
    let wrong_ms = life.pick(&[-DAY_MS / 48, 4 * DAY_MS, 400 * DAY_MS]).unwrap_or(DAY_MS);
    strike(life, Fault::WrongClock(wrong_ms)).map(drop)
}

/// A node dies or is cut off.
pub fn any(life: &mut Life) -> anyhow::Result<()> {
    if life.random.chance(500) && life.site.meets(Need::Namespaces) { cut(life) } else { kill(life) }
}

/// Injects a fault into the leader or another member, and returns its place. Does nothing with fewer than three voters.
pub fn strike(life: &mut Life, fault: Fault) -> anyhow::Result<Option<usize>> {
    let voters = members::voters(life)?.len();
    // The number of voters may be about to fall, so a second fault needs five that stay.
    let tolerated = if voters == 5 && life.read("cluster settings")?["voters"] == 5 { 2 } else { 1 };
    if life.site.faulty().len() >= tolerated {
        heal(life)?;
    }
    if voters < 3 {
        return Ok(None);
    }
    let (other, prefers_leader) = (life.any_healthy()?, life.random.chance(600));
    let leader = members::leader(life)?;
    let place = leader.filter(|_| prefers_leader).unwrap_or(other);
    let role = if leader == Some(place) { " (the leader)" } else { "" };
    life.journal.note(format!("{}{role}: {fault:?}", life.name(place)));
    life.site.harm(place, fault)?;
    if matches!(fault, Fault::LowDisk | Fault::FullDisk) {
        life.until("a node notices its disk", |life| {
            let machine = &life.site.machines[place];
            let raft = &machine.status()["raft"];
            if raft["disk_low"] == true || machine.process.is_none() { Ok(()) } else { Err(raft.to_string()) }
        })?;
    }
    probe::can_revoke(life)?;
    probe::health_names(life, place)?;
    Ok(Some(place))
}

/// Ends all faults, and waits until every member serves.
pub fn heal(life: &mut Life) -> anyhow::Result<()> {
    let faulty = life.site.faulty();
    for place in faulty.iter().copied() {
        life.journal.note(format!("heal {}", life.name(place)));
        life.watch()?;

        if !members::is_listed(life, &life.name(place))? {
            // A node without a vote is removed once it has been silent for `learner_expiry`.
            life.journal.note("it has expired");
            members::forget(life, place)?;
            continue;
        }
        life.site.mend(place)?;
        if life.site.machines[place].process.is_none() {
            life.site.start(place, "");
        }
        life.wait_serving(place)?;
    }
    Ok(())
}

/// All machines get a date far in the future for a moment. No key or window may end because of it.
pub fn wrong_date(life: &mut Life) -> anyhow::Result<()> {
    heal(life)?;
    let key = keys::issue(life, "probe", Some(2))?;
    let (right_ms, days) = (life.site.ahead_ms, life.pick(&[3, 40, 4_000]).unwrap_or(3));
    life.journal.note(format!("all clocks are {days} days ahead for a moment"));
    calendar::set_clocks(life, right_ms + days * DAY_MS)?;
    traffic::spend(life, 2);
    std::thread::sleep(WRONG_DATE_LASTS);
    calendar::set_clocks(life, right_ms)?;
    life.under(Promise::NoSurprise, |life| {
        life.expect(&Credential::Key(key.secret.clone()), 200, "a key that only the wrong date had expired")?;
        let clock = life.read("cluster clock")?;
        if clock["wall_ms"].as_i64().unwrap_or(i64::MAX) > life.now_ms() + DAY_MS {
            return Err(Promise::NoSurprise.broken(format!("the cluster keeps the wrong date {}", clock["wall"])));
        }
        life.write(&format!("keys revoke {}", key.id))?;
        probe::keys_agree(life)
    })
}

/// Starts a follower from an earlier copy of its disk, or takes such a copy. The node must catch up, or name the
/// remedy, which the operator then follows.
pub fn old_disk(life: &mut Life) -> anyhow::Result<()> {
    heal(life)?;
    let leader = members::leader(life)?;
    let mut followers = life.site.healthy();
    followers.retain(|place| Some(*place) != leader);
    let copied = followers.iter().copied().find(|place| life.site.machines[*place].has_copy);
    let Some(place) = copied.or_else(|| life.pick(&followers)) else { return Ok(()) };
    let name = life.name(place);
    let machine = &mut life.site.machines[place];
    let (data, copy) = (machine.data(), machine.folder.join("copy"));
    if copied.is_none() {
        life.journal.note(format!("copy the disk of {name}"));
        // Like a snapshot of a volume: the state after a crash.
        machine.signal(Signal::STOP);
        site::copy(&data, &copy)?;
        machine.signal(Signal::CONT);
        machine.has_copy = true;
        return Ok(());
    }
    if members::voters(life)?.len() < 3 {
        return Ok(());
    }
    // The copy then lacks a revocation that this node has acknowledged.
    probe::can_revoke(life)?;
    life.journal.note(format!("{name} starts from the copy of its disk"));
    let machine = &mut life.site.machines[place];
    machine.kill();
    site::copy(&copy, &data)?;
    (machine.has_copy, machine.may_end) = (false, true);
    life.site.start(place, "");
    let revoked = Credential::Key(life.revoked.first().cloned().unwrap_or_default());
    life.until(&format!("{name} catches up, or stops"), |life| {
        life.status_for(place, &revoked, &format!("revoked-at-{name}"));
        // It cannot be certain if all voters that it knows have been replaced.
        if life.log(place, 5).contains("is older than a CA rotation") {
            life.site.machines[place].kill();
        }
        if life.site.machines[place].process.is_none() { Ok(()) } else { life.serves(place) }
    })?;
    if life.site.machines[place].process.is_some() {
        life.site.machines[place].may_end = false;
        return probe::can_revoke(life);
    }
    let log = life.log(place, 8);
    if !["remove", "join"].iter().all(|word| log.to_lowercase().contains(word)) {
        return Err(Promise::NoDeadEnd.broken(format!("{name} has stopped without a remedy:\n{log}")));
    }
    members::retire(life, place)?;
    members::add(life, "").map(drop)
}
