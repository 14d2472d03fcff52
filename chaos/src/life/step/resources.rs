//! Steps with resources, secrets and quotas.

use crate::life::{
    operator::{Life, list},
    probe::{self, Promise},
    traffic::{self, is_pending},
};
use serde_json::Value;
use tests::client::get;

/// The most routes without traffic.
const EXTRAS_MAX: usize = 4;

/// Changes a route and the quota's amount, and may add a route.
pub fn apply(life: &mut Life) -> anyhow::Result<()> {
    if life.catalog.extras.len() < EXTRAS_MAX {
        let name = life.fresh("extra");
        life.catalog.extras.insert(name);
    }
    edit(life).map(drop)
}

fn edit(life: &mut Life) -> anyhow::Result<Value> {
    life.catalog.version += 1;
    let reply = apply_file(life)?;
    check_version(life, &reply)?;
    Ok(reply)
}

pub fn apply_file(life: &mut Life) -> anyhow::Result<Value> {
    life.write_resources()?;
    life.write("apply -f resources.json")
}

/// Makes a change, lets the payer use it, and undoes it.
pub fn rollback(life: &mut Life) -> anyhow::Result<()> {
    let edited = life.quietly(edit)?;
    // A repeated `apply` changes nothing, and names no revision to undo.
    if list(&edited["changes"]).is_empty() {
        return Ok(());
    }
    traffic::spend(life, 5);
    let reply = life.write(&format!("rollback {}", edited["revision"]))?;
    life.catalog.version -= 1;
    check_version(life, &reply)
}

/// No node serves the route as it was before a write.
fn check_version(life: &mut Life, reply: &Value) -> anyhow::Result<()> {
    let version = life.catalog.version.to_string();
    for place in life.site.places(|machine| machine.is_awake()) {
        let is_current = |life: &mut Life| match life.send(place, get("/version")) {
            Ok(answer) if answer.status == 200 && answer.text() != version => Err(format!(
                "{} serves version {} after version {version} was written",
                life.name(place),
                answer.text()
            )),
            _ => Ok(()),
        };
        if is_pending(reply) || life.is_unsure {
            life.under(Promise::Fence, |life| life.until("a write takes effect", is_current))?;
        } else {
            is_current(life).map_err(|evidence| Promise::Fence.broken(evidence))?;
        }
    }
    Ok(())
}

pub fn delete_route(life: &mut Life) -> anyhow::Result<()> {
    let Some(name) = life.catalog.extras.pop_first() else { return Ok(()) };
    life.write(&format!("routes delete {name}")).map(drop)
}

pub fn purge_cache(life: &mut Life) -> anyhow::Result<()> {
    // The upstream responds with the number of its response.
    let numbers = |life: &Life| -> Vec<u64> {
        let answers = life.site.healthy().into_iter().filter_map(|place| life.send(place, get("/cached")).ok());
        answers.filter_map(|answer| answer.text().parse().ok()).collect()
    };
    let newest = numbers(life).into_iter().max().unwrap_or(0);
    let reply = life.write("cache purge cached")?;
    if !is_pending(&reply) && numbers(life).iter().any(|number| *number <= newest) {
        return Err(Promise::Fence.broken("a node serves a response from before a purge".to_owned()));
    }
    Ok(())
}

/// Changes the payer's account in the middle of its traffic. The report must still have every request.
pub fn adjust_quota(life: &mut Life) -> anyhow::Result<()> {
    let grant = format!("grant monthly --amount 50 --id {}", life.fresh("order"));
    let adjustments =
        ["override monthly --quota 5000/month --for 20d", "reset monthly", "reset monthly --unconfirmed", &grant];
    let adjustment = life.pick(&adjustments).unwrap_or_default();
    traffic::spend(life, 10);
    life.write(&format!("limits {adjustment} --subject {}", life.bill.payer))?;
    traffic::spend(life, 10);
    traffic::check_bill(life)
}

/// A client guesses keys until it is suspended, and the operator lets it in again.
pub fn lift_suspension(life: &mut Life) -> anyhow::Result<()> {
    // The address is only claimed in a header, by a trusted proxy.
    let client = format!("192.0.2.{}", life.random.between(1, 250));
    life.journal.note(format!("{client} guesses keys"));
    let (place, call) = (life.any_healthy()?, get("/free/valid").header("x-forwarded-for", &client));
    let id = life.until("a client that guesses keys is suspended", |life| {
        for _ in 0..5 {
            let guess = life.fresh("guess");
            life.send(place, call.clone().key(&guess))?;
        }
        let suspensions = life.ask("suspensions list")?;
        let found =
            list(&suspensions).iter().find(|suspension| suspension.to_string().contains(&format!("\"{client}\"")));
        found.map(|suspension| suspension["id"].to_string().replace('"', "")).ok_or_else(|| suspensions.to_string())
    })?;
    life.write(&format!("suspensions lift {id}"))?;
    let suspensions = life.read("suspensions list")?;
    if list(&suspensions).iter().any(|suspension| suspension["id"].to_string().replace('"', "") == id) {
        return Err(Promise::NoDeadEnd.broken(format!("the lifted suspension {id} is still listed")));
    }
    Ok(())
}

/// Replaces the HTTPS certificate and its key.
pub fn renew_https(life: &mut Life) -> anyhow::Result<()> {
    let (pair, secret) = (life.catalog.issue("localhost")?, life.fresh("https"));
    life.write_with(&format!("secrets set {secret}"), &pair.key)?;
    life.catalog.chain = pair.chain;
    let previous = std::mem::replace(&mut life.catalog.key_secret, secret);
    apply_file(life)?;
    if !previous.is_empty() {
        life.write(&format!("secrets delete {previous}"))?;
    }
    let place = life.any_healthy()?;
    life.wait_for_handshake(place)
}

/// Applies a chain for another key, or deletes the key in use.
pub fn mismatched_key(life: &mut Life) -> anyhow::Result<()> {
    let line = if life.random.chance(600) {
        let other = life.catalog.issue("localhost")?.chain;
        let right = std::mem::replace(&mut life.catalog.chain, other);
        life.write_resources()?;
        life.catalog.chain = right;
        "apply -f resources.json".to_owned()
    } else {
        format!("secrets delete {}", life.catalog.key_secret)
    };
    if life.attempt(&line, "")?.is_ok() { restart_without_a_pair(life) } else { Ok(()) }
}

/// Starts a renewal with the new key under the old name, and stops before the new chain. Health must report that.
pub fn new_key_first(life: &mut Life) -> anyhow::Result<()> {
    let key = life.catalog.issue("localhost")?.key;
    if life.attempt(&format!("secrets set {}", life.catalog.key_secret), &key)?.is_err() {
        return Ok(());
    }
    probe::health_mentions(life, "certificate")?;
    restart_without_a_pair(life)
}

/// The cluster has accepted a chain and a key that do not match. A restarted node must still complete handshakes.
fn restart_without_a_pair(life: &mut Life) -> anyhow::Result<()> {
    let place = life.any_healthy()?;
    life.restart(place)?;
    life.under(Promise::NoSurprise, |life| life.wait_for_handshake(place))?;
    renew_https(life)
}

pub fn reseal(life: &mut Life) -> anyhow::Result<()> {
    life.write("secrets reseal")?;
    let place = life.any_healthy()?;
    life.wait_for_handshake(place)
}

/// Checks the files offline, and the audit log's chain.
pub fn check_files(life: &mut Life) -> anyhow::Result<()> {
    let place = life.any_healthy()?;
    life.write_resources()?;
    life.offline(place, &format!("check machine{place}/node.toml"))?;
    life.offline(place, "check resources.json")?;
    life.write("audit verify").map(drop)
}
