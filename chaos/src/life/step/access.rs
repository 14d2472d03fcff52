//! Steps with operators, their contexts, and the cluster's CA.

use super::keys::NEAR_EXPIRY_MS;
use crate::life::{
    calendar::DAY_MS,
    operator::{Life, list, output, string},
    probe::Promise,
    site::COMMAND_LIMIT,
    traffic::is_pending,
};
use serde_json::Value;
use std::fs;

/// The most colleagues at a time.
const COLLEAGUES_MAX: usize = 4;
/// The lifetime of the admin whose context is locked away, as the manual advises.
const SPARE_DAYS: i64 = 5 * 365;
/// A CA lasts ten years. The operator rotates it when it has this much left.
const CA_LEFT_MIN_YEARS: i64 = 2;

/// Another operator.
#[derive(Clone, Debug)]
pub struct Colleague {
    name: String,
    /// The context file, relative to the run's folder.
    context: String,
    role: &'static str,
    expires_ms: i64,
}

/// Replaces operators and the CA before they expire, and keeps a spare admin.
pub fn tend(life: &mut Life) -> anyhow::Result<()> {
    let soon_ms = life.now_ms() + NEAR_EXPIRY_MS;
    while let Some(at) = life.colleagues.iter().position(|colleague| colleague.expires_ms < soon_ms) {
        revoke_at(life, at)?;
    }
    if !life.colleagues.iter().any(|colleague| colleague.role == "admin") {
        create(life, "admin", SPARE_DAYS)?;
    }
    let status = life.read("ca status")?;
    let end = list(&status["authorities"]).iter().map(|authority| string(&authority["expires_at"])).min();
    let end_year: i64 = end.and_then(|end| end.get(..4)?.parse().ok()).unwrap_or(0);
    if end_year - (1970 + life.now_ms() / (365 * DAY_MS)) < CA_LEFT_MIN_YEARS {
        finish_rotation(life)?;
        life.write("ca rotate")?;
        finish_rotation(life)?;
    }
    Ok(())
}

pub fn create_operator(life: &mut Life) -> anyhow::Result<()> {
    let role = life.pick(&["viewer", "operator", "security", "provisioner"]).unwrap_or("viewer");
    let days = life.pick(&[20, 90, 700]).unwrap_or(90);
    create(life, role, days)
}

fn create(life: &mut Life, role: &'static str, days: i64) -> anyhow::Result<()> {
    if life.colleagues.len() >= COLLEAGUES_MAX {
        revoke_operator(life)?;
    }
    let name = life.fresh(role);
    let context = format!("files/{name}.toml");
    let made = life.write(&format!("operators create {name} --role {role} --expires {days}d --out {context}"))?;
    if made.is_null() {
        // The key of an interrupted command is lost. The operator may or may not exist.
        return life.attempt(&format!("operators revoke {name}"), "").map(drop);
    }
    let colleague = Colleague { name, context, role, expires_ms: life.now_ms() + days * DAY_MS };
    life.until("a new operator has access", |life| call_as(life, &colleague, "consumers list"))?;
    life.colleagues.push(colleague);
    Ok(())
}

fn call_as(life: &Life, colleague: &Colleague, line: &str) -> Result<Value, String> {
    let ran = life.site.quoratectl(&colleague.context, &life.site.healthy(), line, "", COMMAND_LIMIT);
    output(&ran.map_err(|error| format!("{error:#}"))?)
}

/// Any colleague but the spare admin.
fn any(life: &mut Life, condition: impl Fn(&Colleague) -> bool) -> Option<usize> {
    let fits = |at: &usize| life.colleagues[*at].role != "admin" && condition(&life.colleagues[*at]);
    let fitting: Vec<usize> = (0..life.colleagues.len()).filter(fits).collect();
    life.pick(&fitting)
}

pub fn revoke_operator(life: &mut Life) -> anyhow::Result<()> {
    any(life, |_| true).map_or(Ok(()), |at| revoke_at(life, at))
}

fn revoke_at(life: &mut Life, at: usize) -> anyhow::Result<()> {
    let colleague = life.colleagues.remove(at);
    let reply = life.write(&format!("operators revoke {}", colleague.name))?;
    if !is_pending(&reply) && call_as(life, &colleague, "consumers list").is_ok() {
        return Err(Promise::Fence.broken(format!("the revoked operator {} has access", colleague.name)));
    }
    Ok(())
}

/// Uses a context that has missed what happened since its last use. It may fail, and must if it has expired.
pub fn use_stale_context(life: &mut Life) -> anyhow::Result<()> {
    let Some(colleague) = life.random.pick(&life.colleagues).cloned() else { return Ok(()) };
    let outcome = call_as(life, &colleague, "consumers list");
    life.journal.note(format!("{} {}", colleague.name, if outcome.is_ok() { "has access" } else { "is refused" }));
    if outcome.is_ok() && colleague.expires_ms < life.now_ms() - DAY_MS {
        return Err(Promise::Fence.broken(format!("the expired operator {} has access", colleague.name)));
    }
    Ok(())
}

pub fn allow_roles(life: &mut Life) -> anyhow::Result<()> {
    let tomorrow_ms = life.now_ms() + DAY_MS;
    let Some(at) = any(life, |colleague| colleague.role == "provisioner" && colleague.expires_ms > tomorrow_ms) else {
        return create(life, "provisioner", 700);
    };
    let roles = if life.random.chance(500) { "--allow-role reader" } else { "--no-roles" };
    life.write(&format!("operators update {} {roles}", life.colleagues[at].name)).map(drop)
}

/// Makes a colleague a viewer, who can then write nothing, or an operator.
pub fn change_role(life: &mut Life) -> anyhow::Result<()> {
    let tomorrow_ms = life.now_ms() + DAY_MS;
    let Some(at) = any(life, |colleague| colleague.role != "provisioner" && colleague.expires_ms > tomorrow_ms) else {
        return create(life, "operator", 700);
    };
    let role = if life.colleagues[at].role == "viewer" { "operator" } else { "viewer" };
    let reply = life.write(&format!("operators update {} --role {role}", life.colleagues[at].name))?;
    life.colleagues[at].role = role;
    if role == "viewer" && !is_pending(&reply) && call_as(life, &life.colleagues[at], "cache purge cached").is_ok() {
        return Err(Promise::Fence.broken(format!("{} can write as a viewer", life.colleagues[at].name)));
    }
    Ok(())
}

/// Gives a colleague a new context, whether or not the old one has expired or gone stale.
pub fn reissue(life: &mut Life) -> anyhow::Result<()> {
    let Some(at) = any(life, |_| true) else { return create_operator(life) };
    let context = format!("files/{}.toml", life.fresh("reissued"));
    let line = format!("operators reissue {} --expires 90d --out {context}", life.colleagues[at].name);
    if life.write(&line)?.is_null() {
        return revoke_at(life, at);
    }
    let colleague = Colleague { context, expires_ms: life.now_ms() + 90 * DAY_MS, ..life.colleagues[at].clone() };
    life.until("a reissued operator has access", |life| call_as(life, &colleague, "consumers list"))?;
    life.colleagues[at] = colleague;
    Ok(())
}

/// The operator loses the context, gets a new admin from a voter's machine, and revokes the old one.
pub fn rescue_admin(life: &mut Life) -> anyhow::Result<()> {
    let Some(place) = super::members::leader(life)? else { return Ok(()) };
    let context = fs::read_to_string(life.site.folder.join(&life.context))?;
    let lost = context.lines().find_map(|line| line.strip_prefix("operator = ")).unwrap_or_default().replace('"', "");
    life.context = life.until("a voter's machine creates an admin", |life| {
        let name = life.fresh("rescue");
        life.journal.note(format!("{}: quorate operators create {name}", life.name(place)));
        let ran = life.site.quorate(place, &format!("operators create {name}"), COMMAND_LIMIT);
        output(&ran.map_err(|error| format!("{error:#}"))?).map(|_| format!("{name}/context.toml"))
    })?;
    life.write(&format!("operators revoke {lost}")).map(drop)
}

/// Starts a rotation and mostly finishes it, or finishes the one that is open. A faulty node may prevent the finish.
pub fn rotate_ca(life: &mut Life) -> anyhow::Result<()> {
    if !is_rotating(life)? {
        // A node of `ca172fa` cannot join after two rotations.
        if life.site.has_older_member() && life.journal.has("rotate-ca") {
            return Ok(());
        }
        if !life.site.faulty().is_empty() {
            // Every reachable voter must fetch the new key. One with a wrong clock cannot, so the command may time out.
            life.journal.note("ca rotate");
            let _ = life.ask("ca rotate");
        } else if life.attempt("ca rotate", "")?.is_err() && !is_rotating(life)? {
            return Err(Promise::NoDeadEnd.broken("a healthy cluster refuses `ca rotate`".to_owned()));
        }
        if life.random.chance(250) {
            return Ok(());
        }
    }
    if life.site.faulty().is_empty() { finish_rotation(life) } else { life.attempt("ca rotate --finish", "").map(drop) }
}

fn is_rotating(life: &mut Life) -> anyhow::Result<bool> {
    Ok(list(&life.read("ca status")?["authorities"]).len() > 1)
}

/// Finishes a rotation if one is open. All nodes must be healthy.
pub fn finish_rotation(life: &mut Life) -> anyhow::Result<()> {
    if !is_rotating(life)? {
        return Ok(());
    }
    life.journal.note("ca rotate --finish");
    life.until("the rotation finishes", |life| {
        let status = life.ask("ca status")?;
        let authorities = list(&status["authorities"]);
        // An interrupted start leaves the new CA incoming, and the same command continues it.
        if authorities.iter().any(|authority| authority["phase"] == "incoming") {
            life.ask("ca rotate")?;
        }
        if authorities.len() == 1 { Ok(()) } else { life.ask("ca rotate --finish").map(drop) }
    })
}
