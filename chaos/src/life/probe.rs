//! The invariants of a life, and the probes that check them after the faults have healed. Steps check the fence and
//! the absence of surprises themselves, at the moment when a command returns.

use super::{
    calendar::{ACCEPT_DATE, HOUR_MS},
    operator::{Life, list},
    programs::Need,
    site::COMMAND_LIMIT,
    step::{access, disaster, faults, keys, members, places, rolling, teams},
    traffic::{self, Credential},
};
use serde_json::Value;
use std::{fmt, fs, os::unix::fs::MetadataExt as _, path::Path};

pub(super) const HEALTH: Need = Need::Help("cluster", "health");
/// What the probes leave out if the programs lack it.
pub(super) const NEEDS: [(&str, Need); 3] = [
    ("the invariant Truthful health", HEALTH),
    ("confirming each new date", ACCEPT_DATE),
    ("`quorate join`, and restoring the probes' backups", Need::DatedCommands),
];

/// An empty node, and what `docs/capacity.md` allows for the checkpoint and the log.
const MEMORY_BYTES_MAX: u64 = 135 << 20;
/// The log's reserve of 30 MiB, and twice as much for entries, snapshots and the checkpoint of a small state.
const DISK_BYTES_MAX: u64 = 90 << 20;
/// A node of a small cluster without clients has about 50 open files.
const FILES_MAX: u64 = 200;
/// A node renews its certificate ten days before the end.
const CERTIFICATE_DAYS_MIN: u64 = 9;

/// An invariant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Promise {
    /// A revoked credential starts no request after the command returns, and its streams end within the stated bound.
    Fence,
    /// A quota's figures and usage records agree with what the upstream received.
    Bill,
    /// The upstream never has more requests than an `in_flight` limit allows, and at rest all places are free.
    Places,
    /// A team's operator, callers and policies have no effect outside the team, and an erased customer leaves no
    /// attribute in the history.
    Boundary,
    /// With a majority of healthy voters, an admin can revoke a key, an empty node can join and serve, any node can
    /// restart and complete handshakes, and a backup restores.
    NoDeadEnd,
    /// A command that would end one of those abilities is refused unless it is forced.
    NoSurprise,
    /// `cluster health` names a faulty node, and is `ok` once faults have healed.
    TruthfulHealth,
    /// Memory, disk use and open files stay within their bounds.
    NoGrowth,
}

/// A broken invariant. Any other error of a run is a failure of the test or its machine.
#[derive(Debug)]
pub struct Violation {
    promise: Promise,
    evidence: String,
}

/// The most that any node has used.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    memory_bytes: u64,
    disk_bytes: u64,
    files: u64,
}

impl Promise {
    pub(super) fn broken(self, evidence: String) -> anyhow::Error {
        Violation { promise: self, evidence }.into()
    }
}

/// Heals the faults, does what a careful operator does, and checks every invariant. A change that has stopped half way
/// may stay so, except at the end of the run.
pub(super) fn all(life: &mut Life, is_last: bool) -> anyhow::Result<()> {
    life.journal.begin("probes", false, life.calendar.days);
    life.journal.note("begin");
    faults::heal(life)?;
    members::tend(life)?;
    let is_settled = is_last || life.random.chance(500);
    if is_settled {
        rolling::finish(life, is_last)?;
        access::finish_rotation(life)?;
    }
    life.quietly(|life| {
        access::tend(life)?;
        can_revoke(life)?;
        keys_agree(life)?;
        traffic::check_bill(life)?;
        places::check(life)?;
        teams::check(life)?;
        nothing_grows(life)
    })?;

    let newcomer = members::add(life, "")?;
    life.wait_for_handshake(newcomer)?;
    members::retire(life, newcomer)?;
    let place = life.any_healthy()?;
    life.restart(place)?;
    life.wait_for_handshake(place)?;
    life.quietly(disaster::rehearse)?;

    for place in life.site.members() {
        life.until(&format!("{} renews its certificate", life.name(place)), |life| {
            let days = life.certificate_days(place);
            if days >= CERTIFICATE_DAYS_MIN { Ok(()) } else { Err(format!("it has {days} days left")) }
        })?;
    }
    if is_settled && life.site.meets(HEALTH) && life.site.older.is_none() {
        life.quietly(keys::tend)?;
        follow_remedies(life)?;
    } else if rolling::has_mixed_timing(life) && life.site.meets(HEALTH) {
        health_mentions(life, "timing")?;
    }
    Ok(())
}

/// Does what the remedies say about the problems that time brings, until health is `ok`.
fn follow_remedies(life: &mut Life) -> anyhow::Result<()> {
    life.under(Promise::TruthfulHealth, |life| {
        life.until("health is ok", |life| {
            let health = health(life)?;
            for problem in list(&health["problems"]) {
                let Some(line) = remedy(life, problem) else { continue };
                life.journal.note(format!("the remedy of {}: {line}", problem["code"]));
                life.ask(&line)?;
            }
            if health["state"] == "ok" { Ok(()) } else { Err(health.to_string()) }
        })
    })
}

/// The command in a problem's remedy, with its arguments. Any other problem must end by itself once the faults have.
fn remedy(life: &mut Life, problem: &Value) -> Option<String> {
    let command = problem["remedy"].as_str()?.split('`').find_map(|part| part.strip_prefix("quoratectl "))?;
    match problem["code"].as_str()? {
        "operator_expiring" => {
            let name = problem["message"].as_str()?.split(' ').skip_while(|word| *word != "operator").nth(1)?;
            Some(format!("{command} {name} --out files/{}.toml", life.fresh("reissued")))
        }
        "admin_access_expiring" => {
            let name = life.fresh("heir");
            Some(format!("{} --out files/{name}.toml", command.replace("NAME", &name)))
        }
        // Steps use up limits on purpose, which can follow a change of their route.
        "route_harmed" => Some(format!("cluster accept-rejections {}", problem["revision"])),
        _ => None,
    }
}

/// An admin revokes a key that every node knows, and no node admits it afterwards.
pub(super) fn can_revoke(life: &mut Life) -> anyhow::Result<()> {
    life.journal.note("revoke a key");
    life.quietly(|life| {
        let doomed = life.doomed.clone();
        let reply = life.write(&format!("keys revoke {}", doomed.id))?;
        life.bury(&reply, &doomed.secret)?;
        life.doomed = keys::issue(life, "probe", None)?;
        Ok(())
    })
}

/// Every node admits the valid keys, and rejects the expired and the revoked ones.
pub(super) fn keys_agree(life: &mut Life) -> anyhow::Result<()> {
    for secret in life.revoked.clone() {
        life.check_fence(&Value::Bool(true), &Credential::Key(secret))?;
    }
    for key in life.keys.clone() {
        let left_ms = key.expires_ms.map_or(i64::MAX, |expires_ms| expires_ms - life.now_ms());
        let credential = Credential::Key(key.secret);
        if left_ms > 2 * HOUR_MS {
            life.expect(&credential, 200, &format!("the valid key {}", key.id))?;
        } else if left_ms < -2 * HOUR_MS {
            life.under(Promise::Fence, |life| life.expect(&credential, 401, &format!("the expired key {}", key.id)))?;
        }
    }
    Ok(())
}

/// Waits until `cluster health` is not `ok`, and names this node.
pub(super) fn health_names(life: &mut Life, place: usize) -> anyhow::Result<()> {
    if !life.site.meets(HEALTH) {
        return Ok(());
    }
    let name = life.name(place);
    wait_for_health(life, &format!("health names {name}"), |health| {
        let is_told = |problem: &Value| ["message", "remedy"].iter().all(|field| problem[field] != "");
        let is_named = |problem: &Value| {
            let message = problem["message"].as_str().unwrap_or_default();
            problem["node"] == name.as_str()
                || message.split(|letter: char| !letter.is_alphanumeric()).any(|word| word == name)
        };
        health["state"] != "ok" && list(&health["problems"]).iter().any(|problem| is_named(problem) && is_told(problem))
    })
}

/// Waits until `cluster health` is not `ok`, and a problem has this word.
pub(super) fn health_mentions(life: &mut Life, word: &str) -> anyhow::Result<()> {
    wait_for_health(life, &format!("health reports the {word}"), |health| {
        health["state"] != "ok" && health["problems"].to_string().contains(word)
    })
}

/// A second violation, if health is `ok` although a probe has just failed.
pub(super) fn untruth_after(life: &mut Life, violation: &Violation) -> Option<Violation> {
    let is_dead_end = matches!(violation.promise, Promise::NoDeadEnd | Promise::NoSurprise);
    let is_untrue = is_dead_end && life.site.meets(HEALTH) && health(life).is_ok_and(|health| health["state"] == "ok");
    is_untrue.then(|| Violation { promise: Promise::TruthfulHealth, evidence: "health is ok meanwhile".to_owned() })
}

fn wait_for_health(life: &mut Life, what: &str, condition: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
    life.under(Promise::TruthfulHealth, |life| {
        life.until(what, |life| {
            let health = health(life)?;
            if condition(&health) { Ok(()) } else { Err(health.to_string()) }
        })
    })
}

fn health(life: &Life) -> Result<Value, String> {
    let ran = life.once("cluster health", "", COMMAND_LIMIT)?;
    let health: Value = serde_json::from_str(&ran.stdout).map_err(|_| ran.to_string())?;
    if ran.code == i32::from(health["state"] != "ok") { Ok(health) } else { Err(ran.to_string()) }
}

fn nothing_grows(life: &mut Life) -> anyhow::Result<()> {
    for place in life.site.healthy() {
        let machine = &life.site.machines[place];
        let Some(process) = &machine.process else { continue };
        let files = fs::read_dir(format!("/proc/{}/fd", process.pid()))?.count() as u64;
        for (what, found, most, bound) in [
            (
                "bytes of memory",
                tests::process::own_bytes(process.pid()),
                &mut life.sizes.memory_bytes,
                MEMORY_BYTES_MAX,
            ),
            ("bytes on disk", allocated(&machine.data()), &mut life.sizes.disk_bytes, DISK_BYTES_MAX),
            ("open files", files, &mut life.sizes.files, FILES_MAX),
        ] {
            *most = found.max(*most);
            if found > bound {
                return Err(Promise::NoGrowth.broken(format!("{} has {found} {what}, above {bound}", machine.name)));
            }
        }
    }
    Ok(())
}

/// The bytes that a folder takes on its disk. Files that vanish meanwhile count as empty.
fn allocated(path: &Path) -> u64 {
    let below: u64 = fs::read_dir(path).into_iter().flatten().flatten().map(|entry| allocated(&entry.path())).sum();
    below + fs::metadata(path).map_or(0, |metadata| metadata.blocks() * 512)
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.promise {
            Promise::Fence => "Fence",
            Promise::Bill => "Bill",
            Promise::Places => "Places",
            Promise::Boundary => "Boundary",
            Promise::NoDeadEnd => "No dead end",
            Promise::NoSurprise => "No surprise",
            Promise::TruthfulHealth => "Truthful health",
            Promise::NoGrowth => "No growth",
        };
        write!(f, "{name}: {}", self.evidence)
    }
}

impl std::error::Error for Violation {}

impl fmt::Display for Sizes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (memory, disk) = (self.memory_bytes >> 20, self.disk_bytes >> 20);
        write!(f, "the largest node had {memory} MiB of memory, {disk} MiB on disk and {} open files", self.files)
    }
}
