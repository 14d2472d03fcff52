//! Steps that change the members, their votes and the cluster's settings. None is forced, so whatever the cluster
//! accepts must leave it able to revoke a key.

use super::faults;
use crate::life::{
    operator::{Life, list, output, string},
    probe::{self, Promise},
    programs::Need,
    site::{COMMAND_LIMIT, Fault, MEMBERS_MAX, text},
};
use serde_json::Value;
use std::{fs, time::Duration};

/// The voters that the operator keeps.
const VOTERS: usize = 3;
/// The shortest `--voter-timeout`, plus the time for which a spare must have been reachable.
const VOTE_MOVES_AFTER: Duration = Duration::from_secs(30 + 30);

/// Brings a cluster without faults to at least three voters.
pub fn tend(life: &mut Life) -> anyhow::Result<()> {
    if life.read("cluster settings")?["voters"] == 1 {
        life.write("cluster settings set --voters 3")?;
    }
    for member in list(&life.read("members list")?).iter().filter(|member| member["standing"] != "eligible") {
        life.write(&format!("members promote {}", string(&member["name"])))?;
    }
    while life.site.members().len() < VOTERS {
        add(life, "")?;
    }
    if life.site.members().len() < MEMBERS_MAX && life.read("cluster settings")?["voters"] == 5 {
        life.write("cluster settings set --voters 3")?;
    }
    life.until("there are three voters", |life| {
        let members = life.ask("members list")?;
        if voting(life, &members).len() >= VOTERS { Ok(()) } else { Err(members.to_string()) }
    })
}

/// The places of the members that vote, and are not about to stop voting.
pub fn voters(life: &mut Life) -> anyhow::Result<Vec<usize>> {
    let members = life.read("members list")?;
    Ok(voting(life, &members))
}

fn voting(life: &Life, members: &Value) -> Vec<usize> {
    let votes = |member: &Value| member["role"] != "learner" && member["standing"] == "eligible";
    life.site
        .places(|machine| list(members).iter().any(|member| member["name"] == machine.name.as_str() && votes(member)))
}

/// The leader's place, if it is healthy.
pub fn leader(life: &mut Life) -> anyhow::Result<Option<usize>> {
    let status = life.read("cluster status")?;
    let name =
        list(&status["nodes"]).iter().find(|node| node["id"] == status["leader"]).map(|node| string(&node["name"]));
    Ok(life.site.healthy().into_iter().find(|place| Some(life.name(*place)) == name))
}

/// Whether the cluster lists a node as a member that stays.
pub fn is_listed(life: &mut Life, name: &str) -> anyhow::Result<bool> {
    let members = life.read("members list")?;
    Ok(list(&members).iter().any(|member| member["name"] == name && member["standing"] != "leaving"))
}

pub fn join(life: &mut Life) -> anyhow::Result<()> {
    if life.site.members().len() >= MEMBERS_MAX {
        return Ok(());
    }
    let options = if life.random.chance(250) { "--learner" } else { "" };
    add(life, options).map(drop)
}

/// Joins an empty machine with options that `join-token` and `join` both take, and waits until it serves.
pub fn add(life: &mut Life, options: &str) -> anyhow::Result<usize> {
    let token = life.quietly(|life| life.write(&format!("cluster join-token {options}")))?;
    let place = life.site.provision()?;
    enter(life, place, &string(&token["token"]), options)?;
    Ok(place)
}

fn enter(life: &mut Life, place: usize, token: &str, options: &str) -> anyhow::Result<()> {
    life.site.machines[place].changes = life.changes.clone();
    let file = life.site.folder.join("files/token");
    fs::write(&file, token)?;
    let shown =
        if life.random.chance(500) { format!("--token {token}") } else { format!("--token-file {}", text(&file)) };
    let joining = format!("--peer {} --join-timeout 100s {options} {shown}", peers(life));
    if life.site.meets(Need::DatedCommands) && life.random.chance(600) {
        life.offline(place, &format!("join {joining}"))?;
        life.site.start(place, "");
    } else {
        life.journal.note(format!("{} starts empty, with a token", life.name(place)));
        life.site.start(place, &joining);
    }
    life.site.machines[place].is_member = true;
    life.wait_serving(place)
}

fn peers(life: &Life) -> String {
    let addresses: Vec<&str> =
        life.site.healthy().iter().map(|place| life.site.machines[*place].cluster.as_str()).collect();
    addresses.join(",")
}

/// A node of an autoscaled pool joins and leaves. Then the pool's token is revoked, and admits no other.
pub fn pool(life: &mut Life) -> anyhow::Result<()> {
    let token = life.write("cluster join-token --nodes 2 --expires 2d")?;
    let place = life.site.provision()?;
    enter(life, place, &string(&token["token"]), "")?;
    life.stop(place)?;
    forget(life, place)?;
    life.write(&format!("cluster join-token revoke {}", string(&token["id"])))?;
    if !life.site.meets(Need::DatedCommands) {
        return Ok(());
    }
    let place = life.site.provision()?;
    let line = format!("join --peer {} --token {}", peers(life), string(&token["token"]));
    if life.site.quorate(place, &line, COMMAND_LIMIT)?.code == 0 {
        return Err(Promise::Fence.broken("a node has joined with a revoked token".to_owned()));
    }
    life.site.vacate(place)
}

/// Removes any member. While one is faulty, that is often the wrong one.
pub fn remove(life: &mut Life) -> anyhow::Result<()> {
    let Some(place) = life.pick(&life.site.members()) else { return Ok(()) };
    let name = life.name(place);
    life.site.machines[place].may_end = true;
    await_warning(life)?;
    let is_removed = life.under(Promise::NoSurprise, |life| {
        let is_removed = life.attempt(&format!("members remove {name}"), "")?.is_ok() || !is_listed(life, &name)?;
        if is_removed {
            life.site.machines[place].is_member = false;
            heed_warning(life)?;
            forget(life, place)?;
            probe::can_revoke(life)?;
        }
        anyhow::Ok(is_removed)
    })?;
    if !is_removed {
        life.site.machines[place].may_end = false;
    }
    Ok(())
}

/// Removes a member of a healthy cluster that can do without it.
pub fn retire(life: &mut Life, place: usize) -> anyhow::Result<()> {
    let name = life.name(place);
    life.journal.note(format!("members remove {name}"));
    life.site.machines[place].may_end = true;
    life.until(&format!("{name} can be removed"), |life| {
        let is_gone = |members: Value| !list(&members).iter().any(|member| member["name"] == name.as_str());
        let removed = life.ask(&format!("members remove {name}")).map(drop);
        if removed.is_err() && life.ask("members list").is_ok_and(is_gone) { Ok(()) } else { removed }
    })?;
    forget(life, place)
}

/// Waits until a node has left the cluster, and frees its machine.
pub fn forget(life: &mut Life, place: usize) -> anyhow::Result<()> {
    let name = life.name(place);
    life.site.machines[place].is_member = false;
    life.until(&format!("{name} has left"), |life| {
        let members = life.ask("members list")?;
        list(&members)
            .iter()
            .find(|member| member["name"] == name.as_str())
            .map_or(Ok(()), |member| Err(member.to_string()))
    })?;
    life.site.vacate(place)
}

/// A machine dies for good, and another takes its name.
pub fn replace(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    let Some(dead) = faults::strike(life, Fault::Killed)? else { return Ok(()) };
    let name = life.name(dead);
    let replaced = life.write(&format!("members replace {name}"))?;
    forget(life, dead)?;
    if replaced.is_null() {
        return add(life, "").map(drop);
    }
    let place = life.site.provision()?;
    life.site.machines[place].name = name;
    life.site.renumber(place)?;
    enter(life, place, &string(&replaced["token"]), "")
}

pub fn demote(life: &mut Life) -> anyhow::Result<()> {
    let Some(place) = life.pick(&life.site.members()) else { return Ok(()) };
    change_votes(life, &format!("members demote {}", life.name(place)))
}

pub fn promote(life: &mut Life) -> anyhow::Result<()> {
    let members = life.read("members list")?;
    match list(&members).iter().find(|member| member["standing"] != "eligible") {
        Some(learner) => change_votes(life, &format!("members promote {}", string(&learner["name"]))),
        None => Ok(()),
    }
}

fn change_votes(life: &mut Life, line: &str) -> anyhow::Result<()> {
    await_warning(life)?;
    life.under(Promise::NoSurprise, |life| {
        if life.attempt(line, "")?.is_err() {
            return Ok(());
        }
        heed_warning(life)?;
        probe::can_revoke(life)
    })
}

pub fn transfer_leader(life: &mut Life) -> anyhow::Result<()> {
    let mut voters = voters(life)?;
    voters.retain(|place| life.site.machines[*place].fault.is_none());
    let Some(place) = life.pick(&voters) else { return Ok(()) };
    life.attempt(&format!("cluster transfer-leader {}", life.name(place)), "").map(drop)
}

pub fn change_settings(life: &mut Life) -> anyhow::Result<()> {
    let changes = ["--voters 1", "--voters 3", "--voters 5", "--learner-expiry 7d", "--audit-entries 1000"];
    let change = life.pick(&changes).unwrap_or_default();
    let line = format!("cluster settings set {change}");
    if change != "--voters 1" {
        return change_votes(life, &line);
    }
    // The manual asks for `cluster trust` afterwards, because no other voter can vouch for the last one.
    faults::heal(life)?;
    life.quietly(|life| life.attempt(&line, ""))?.map_err(|refusal| Promise::NoDeadEnd.broken(refusal))?;
    life.journal.note(line);
    trust_the_last_voter(life)?;
    life.under(Promise::NoSurprise, probe::can_revoke)
}

/// Lets the next command finish if it may leave one voter, because an interrupted one prints no warning.
fn await_warning(life: &mut Life) -> anyhow::Result<()> {
    let interruption = life.interruption.take();
    if voters(life)?.len() > 2 {
        life.interruption = interruption;
    }
    Ok(())
}

/// Runs `cluster trust` if the last write has warned that it is needed. Without a warning, a lock-out is a surprise.
fn heed_warning(life: &mut Life) -> anyhow::Result<()> {
    if life.warnings.contains("cluster trust") { trust_the_last_voter(life) } else { Ok(()) }
}

fn trust_the_last_voter(life: &mut Life) -> anyhow::Result<()> {
    life.journal.note("cluster trust");
    life.until("one voter is left, and trusted", |life| {
        let voters = life.site.places(|machine| machine.is_member && machine.status()["raft"]["voter"] == true);
        if voters.len() == 1 { trust(life, &voters) } else { Err(format!("{} nodes vote", voters.len())) }
    })
}

/// Makes the context trust the voters that these nodes report.
pub fn trust(life: &Life, places: &[usize]) -> Result<(), String> {
    let ran = life.site.quoratectl(&life.context, places, "cluster trust", "", COMMAND_LIMIT);
    output(&ran.map_err(|error| format!("{error:#}"))?).map(drop)
}

/// Brings the cluster to three voters and a spare, and kills a voter. Returns the voters, and the dead one.
fn lose_a_voter(life: &mut Life, settings: &str) -> anyhow::Result<(Vec<usize>, usize)> {
    faults::heal(life)?;
    life.write(&format!("cluster settings set --voters 3 {settings}"))?;
    tend(life)?;
    if life.site.members().len() == VOTERS {
        add(life, "")?;
    }
    let before = life.until("three nodes vote", |life| {
        let voters = voting(life, &life.ask("members list")?);
        if voters.len() == VOTERS { Ok(voters) } else { Err(format!("{} do", voters.len())) }
    })?;
    let dead = life.pick(&before).unwrap_or_default();
    life.journal.note(format!("{}: Killed", life.name(dead)));
    life.site.harm(dead, Fault::Killed)?;
    Ok((before, dead))
}

/// A voter is down and the operator asks for five, while the spares crash whenever they have caught up.
pub fn crash_loop(life: &mut Life) -> anyhow::Result<()> {
    let (voters, _) = lose_a_voter(life, "")?;
    let mut spares = life.site.healthy();
    spares.retain(|place| !voters.contains(place));
    life.write("cluster settings set --voters 5")?;
    for _ in 0..2 {
        life.journal.note("the spares crash");
        for place in &spares {
            life.site.machines[*place].kill();
        }
        life.under(Promise::NoSurprise, probe::can_revoke)?;
        spares.iter().try_for_each(|place| life.restart(*place))?;
    }
    life.write("cluster settings set --voters 3").map(drop)
}

/// A voter dies while there is a spare, which takes its vote.
pub fn move_vote(life: &mut Life) -> anyhow::Result<()> {
    let (_, dead) = lose_a_voter(life, "--voter-timeout 30s")?;
    life.patience += VOTE_MOVES_AFTER;
    let moved = life.until("a spare takes the vote", |life| {
        let members = life.ask("members list")?;
        let voters = voting(life, &members);
        if voters.len() == VOTERS && !voters.contains(&dead) { Ok(()) } else { Err(members.to_string()) }
    });
    life.patience = life.patience.saturating_sub(VOTE_MOVES_AFTER);
    moved?;
    life.write("cluster settings set --voter-timeout 5min")?;
    probe::can_revoke(life)
}
