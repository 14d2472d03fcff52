//! Steps of a team's operator, and the invariant that the team stays inside its boundary. The operator keeps its name
//! for the whole life, so its confinement must survive every upgrade, rotation and restore.

use super::keys;
use crate::life::{
    operator::{Life, list},
    probe::Promise,
    site::COMMAND_LIMIT,
    traffic::is_pending,
};
use serde_json::{Value, json};
use std::fs;
use tests::client::{Call, get};

const HOST: &str = "team.test";
const OPERATOR: &str = "ci-team";
/// The most customers of the team at a time.
const CUSTOMERS_MAX: usize = 2;

/// The team, as its operator knows it.
#[derive(Debug, Default)]
pub struct Team {
    /// The operator's context file, relative to the run's folder; empty until the team exists.
    context: String,
    /// The name and the key of each customer.
    customers: Vec<(String, String)>,
}

/// The team's pipeline applies its file with a prune, which must spare its sign-ups and the resources of others.
pub fn apply(life: &mut Life) -> anyhow::Result<()> {
    as_team(life, apply_own)?;
    check_boundary(life)
}

pub fn sign_up(life: &mut Life) -> anyhow::Result<()> {
    if life.team.customers.len() >= CUSTOMERS_MAX {
        erase(life)?;
    }
    let name = life.fresh("member");
    let key = as_team(life, |life| {
        life.write(&format!("consumers create {name} --role keeper --set phone=phone-of-{name}."))?;
        keys::issue(life, &name, None)
    })?;
    life.team.customers.push((name, key.secret));
    check_boundary(life)
}

/// Suspends a customer by hand, and lifts the suspension.
pub fn suspend(life: &mut Life) -> anyhow::Result<()> {
    let (name, key) = customer(life)?;
    as_team(life, |life| {
        let reply = life.write(&format!("suspensions add --consumer {name} --for 1h --reason abuse"))?;
        check_fence(life, &reply, &key)?;
        for suspension in list(&life.read("suspensions list")?) {
            life.write(&format!("suspensions lift {}", suspension["id"].to_string().replace('"', "")))?;
        }
        Ok(())
    })?;
    expect(life, &own(&key, "valid"), &[200], "a customer whose suspension is lifted")
}

/// Erases a customer. Its key ends, and the history no longer has its attributes.
pub fn erase(life: &mut Life) -> anyhow::Result<()> {
    let (name, key) = customer(life)?;
    life.team.customers.retain(|(other, _)| *other != name);
    let reply = as_team(life, |life| life.write(&format!("consumers erase {name}")))?;
    check_fence(life, &reply, &key)?;
    let history = life.read(&format!("history consumer {name}"))?.to_string();
    if history.contains(&format!("phone-of-{name}.")) {
        return Err(Promise::Boundary.broken(format!("the history still has an attribute of the erased {name}")));
    }
    Ok(())
}

/// The probe. It also replaces the operator's certificate, which `cluster health` would report near its end.
pub fn check(life: &mut Life) -> anyhow::Result<()> {
    if life.team.customers.is_empty() {
        return sign_up(life);
    }
    reissue(life)?;
    check_boundary(life)
}

fn check_boundary(life: &mut Life) -> anyhow::Result<()> {
    life.under(Promise::Boundary, |life| {
        for (name, key) in life.team.customers.clone() {
            expect(life, &own(&key, "valid"), &[200], &format!("{name} on its team's route"))?;
            for path in ["/free/valid", "/locked"] {
                expect(life, &get(path).key(&key), &[401, 403], &format!("{name} on {path}"))?;
            }
        }
        let payer = get("/locked").key(&life.bill.key);
        expect(life, &payer, &[403], "a caller that only the team's policy permits")?;
        life.quietly(|life| as_team(life, check_operator))
    })
}

fn check_operator(life: &mut Life) -> anyhow::Result<()> {
    let outside = json!({"routes": {"outside": {"paths": ["/free/valid"], "respond": {}}}});
    fs::write(life.site.folder.join("outside.json"), outside.to_string())?;
    for line in ["apply -f outside.json".to_owned(), format!("keys revoke {}", life.doomed.id)] {
        let ran = life.until(&format!("`quoratectl {line}` gets a decision"), |life| {
            let ran = life.once(&line, "", COMMAND_LIMIT)?;
            if matches!(ran.code, 0 | 4) { Ok(ran) } else { Err(ran.to_string()) }
        })?;
        if ran.code == 0 {
            return Err(Promise::Boundary.broken(format!("the team's operator can run `quoratectl {line}`")));
        }
    }
    let consumers = life.read("consumers list")?;
    let is_own = |consumer: &Value| life.team.customers.iter().any(|(name, _)| consumer["name"] == name.as_str());
    if list(&consumers).len() != life.team.customers.len() || !list(&consumers).iter().all(is_own) {
        return Err(Promise::Boundary.broken(format!("the team lists other consumers than its own: {consumers}")));
    }
    Ok(())
}

/// Runs `action` with the context of the team's operator. Creates the team first, or replaces a stale context.
fn as_team<T>(life: &mut Life, action: impl FnOnce(&mut Life) -> anyhow::Result<T>) -> anyhow::Result<T> {
    if life.team.context.is_empty() {
        life.quietly(found)?;
    } else if in_context(life, |life| life.ask("secrets list")).is_err() {
        life.quietly(reissue)?;
    }
    in_context(life, action)
}

fn in_context<T>(life: &mut Life, action: impl FnOnce(&mut Life) -> T) -> T {
    let admin = std::mem::replace(&mut life.context, life.team.context.clone());
    let outcome = action(life);
    life.context = admin;
    outcome
}

/// An admin creates the team, its operator, and a route outside the team that trusts the role of the team's customers.
fn found(life: &mut Life) -> anyhow::Result<()> {
    let file = json!({
        "teams": {"team": {"hosts": [HOST], "targets": [format!("{}/32", life.site.network.own())]}},
        "routes": {"locked": {"paths": ["/locked"], "respond": {}}},
        "policies": {"keepers": r#"permit(principal in Role::"keeper", action, resource == Route::"locked");"#},
    });
    fs::write(life.site.folder.join("teams.json"), file.to_string())?;
    life.write("apply -f teams.json")?;
    life.write(&format!("operators create {OPERATOR} --role operator --team team --out files/{OPERATOR}.toml"))?;
    reissue(life)?;
    in_context(life, apply_own)
}

fn reissue(life: &mut Life) -> anyhow::Result<()> {
    life.team.context = life.until("the team's operator gets a new context", |life| {
        let context = format!("files/{}.toml", life.fresh(OPERATOR));
        let line = format!("operators reissue {OPERATOR} --expires 700d --revoke-earlier --out {context}");
        life.ask(&line).map(|_| context)
    })?;
    Ok(())
}

fn apply_own(life: &mut Life) -> anyhow::Result<()> {
    let version = life.fresh("version");
    let file = json!({
        "upstreams": {"team": {"targets": [life.backend.url()]}},
        "routes": {"team": {
            "hosts": [HOST], "paths": ["/team/{*rest}"], "upstream": "team", "attributes": {"version": version},
        }},
        "policies": {"team": "permit(principal, action, resource);"},
    });
    fs::write(life.site.folder.join("team.json"), file.to_string())?;
    life.write(&format!("apply -f team.json --prune --message {version}")).map(drop)
}

/// The team's oldest customer. One signs up if there is none.
fn customer(life: &mut Life) -> anyhow::Result<(String, String)> {
    if life.team.customers.is_empty() {
        life.quietly(sign_up)?;
    }
    Ok(life.team.customers.first().cloned().unwrap_or_default())
}

fn own(key: &str, rest: &str) -> Call {
    get(&format!("/team/{rest}")).host(HOST).key(key)
}

/// Waits until every healthy member responds with one of these statuses. An admission in place of a rejection fails at
/// once.
fn expect(life: &mut Life, call: &Call, wanted: &[u16], what: &str) -> anyhow::Result<()> {
    for place in life.site.healthy() {
        let what = format!("{what} gets {wanted:?} from {}", life.name(place));
        let status = life.until(&what, |life| {
            let status = life.send(place, call.clone())?.status;
            if status == 200 || wanted.contains(&status) { Ok(status) } else { Err(format!("it gets {status}")) }
        })?;
        if !wanted.contains(&status) {
            return Err(life.at_stake.broken(format!("not true: {what}: it is admitted")));
        }
    }
    Ok(())
}

/// Like [`Life::check_fence`], on the team's route.
fn check_fence(life: &mut Life, reply: &Value, key: &str) -> anyhow::Result<()> {
    if is_pending(reply) {
        for place in life.site.healthy() {
            life.until("a write takes effect", |life| match life.send(place, own(key, "valid"))?.status {
                200 => Err("the key is admitted".to_owned()),
                _ => Ok(()),
            })?;
        }
        return Ok(());
    }
    for place in life.site.places(|machine| machine.is_awake()) {
        // The upstream notes an admission.
        let _ = life.send(place, own(key, &format!("revoked-at-{}", life.name(place))));
    }
    life.backend.check_fence()
}
