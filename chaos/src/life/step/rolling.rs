//! Steps that restart nodes one at a time: for a setting, an address or a release. Each may stop half way.

use crate::life::{
    coverage::{CHANGES, TIMING},
    operator::Life,
    probe::{self, Promise},
};
use rustix::process::Signal;

pub fn restart(life: &mut Life) -> anyhow::Result<()> {
    let place = life.any_healthy()?;
    life.site.machines[place].signal(Signal::HUP);
    life.restart(place)?;
    life.wait_for_handshake(place)
}

pub fn renumber(life: &mut Life) -> anyhow::Result<()> {
    // The others learn the new address through a leader, which they must be able to elect without this node.
    let mut voters = super::members::voters(life)?;
    voters.retain(|place| life.site.machines[*place].fault.is_none());
    if voters.len() < 3 {
        return Ok(());
    }
    let place = life.any_healthy()?;
    life.journal.note(format!("{} gets new addresses", life.name(place)));
    life.stop(place)?;
    life.site.renumber(place)?;
    life.restart(place)
}

/// Makes or reverts a few changes of settings other than `timing`.
pub fn change_setting(life: &mut Life) -> anyhow::Result<()> {
    let is_known = |change: &usize| {
        let mut releases = life.site.older.iter().chain([&life.site.newer]);
        releases.all(|programs| CHANGES[*change].iter().all(|(variable, _)| programs.has_setting(variable)))
    };
    let changes: Vec<usize> = (0..CHANGES.len()).filter(|change| *change != TIMING).filter(is_known).collect();
    for _ in 0..3 {
        if let Some(change) = life.pick(&changes) {
            toggle(life, change);
        }
    }
    roll_some(life)
}

pub fn change_timing(life: &mut Life) -> anyhow::Result<()> {
    // The manual forbids it during an upgrade.
    if life.site.older.is_some() {
        return Ok(());
    }
    toggle(life, TIMING);
    roll_some(life)
}

fn toggle(life: &mut Life, change: usize) {
    let is_made = !life.changes.remove(&change) && life.changes.insert(change);
    let (variable, value) = CHANGES[change][0];
    life.journal.note(if is_made { format!("set {variable}={value}") } else { format!("unset {variable}") });
}

/// Restarts some or all of the healthy nodes whose settings are outdated, in any order.
fn roll_some(life: &mut Life) -> anyhow::Result<()> {
    let (count, mut last) = (life.random.between(1, 4), None);
    for _ in 0..count {
        let mut outdated = life.site.healthy();
        outdated.retain(|place| life.site.machines[*place].changes != life.changes);
        let Some(place) = life.pick(&outdated) else { break };
        life.site.machines[place].changes = life.changes.clone();
        life.restart(place)?;
        last = Some(place);
    }
    last.map_or(Ok(()), |place| may_lead(life, place))
}

/// Often lets a node that has just changed lead, so that each side of a mixed cluster meets the faults as its leader.
fn may_lead(life: &mut Life, place: usize) -> anyhow::Result<()> {
    if life.random.chance(500) {
        // Refused if the node has no vote.
        life.attempt(&format!("cluster transfer-leader {}", life.name(place)), "").map(drop)?;
    }
    Ok(())
}

pub fn has_mixed_timing(life: &Life) -> bool {
    let wan = life.site.places(|machine| machine.is_member && machine.changes.contains(&TIMING));
    !wan.is_empty() && wan.len() < life.site.members().len()
}

/// Gives one node the other release: mostly the newer one.
pub fn upgrade(life: &mut Life) -> anyhow::Result<()> {
    let goes_back = life.random.chance(250);
    let mut candidates = life.site.healthy();
    candidates.retain(|place| life.site.machines[*place].is_older != goes_back);
    let Some(place) = life.pick(&candidates) else { return Ok(()) };
    install(life, place, goes_back)?;
    may_lead(life, place)
}

fn install(life: &mut Life, place: usize, is_older: bool) -> anyhow::Result<()> {
    life.journal.note(format!("{} gets the {} release", life.name(place), if is_older { "older" } else { "newer" }));
    life.site.machines[place].is_older = is_older;
    life.restart(place)
}

/// Finalizes, even if it is too early. A node with the older release must then still be able to restart.
pub fn finalize(life: &mut Life) -> anyhow::Result<()> {
    if life.attempt("cluster finalize-upgrade", "")?.is_err() {
        return Ok(());
    }
    let older = life.site.places(|machine| machine.is_member && machine.is_older);
    if older.is_empty() {
        life.site.older = None;
    }
    life.under(Promise::NoSurprise, |life| {
        if let Some(place) = older.iter().find(|place| life.site.machines[**place].fault.is_none()) {
            life.restart(*place)?;
        }
        probe::can_revoke(life)
    })
}

/// Completes the changes of settings that have stopped half way, and sometimes the upgrade. All nodes must be healthy.
pub fn finish(life: &mut Life, is_last: bool) -> anyhow::Result<()> {
    // With `wan`, every fault and restart takes five times as long.
    if life.changes.contains(&TIMING) && life.random.chance(700) {
        toggle(life, TIMING);
    }
    let upgrades = life.site.older.is_some() && (is_last || life.random.chance(300));
    for place in life.site.members() {
        let machine = &mut life.site.machines[place];
        let is_outdated = machine.changes != life.changes;
        machine.changes = life.changes.clone();
        if upgrades && machine.is_older {
            install(life, place, false)?;
        } else if is_outdated {
            life.restart(place)?;
        }
    }
    if upgrades {
        life.journal.note("cluster finalize-upgrade");
        life.read("cluster finalize-upgrade")?;
        life.site.older = None;
    }
    Ok(())
}
