//! Steps with customers and their credentials. Each one that takes access away checks the fence.

use super::faults;
use crate::life::{
    billing,
    calendar::DAY_MS,
    catalog::TOKEN_SECRET,
    operator::{Life, list, string},
    probe::Promise,
    traffic::{Bill, Credential},
};
use data_encoding::HEXLOWER;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::{
    fs,
    io::{ErrorKind, Read as _, Write as _},
    net::TcpStream,
    time::Duration,
};

/// The most customers and keys at a time, so that the same resources remain after any number of steps.
const CUSTOMERS_MAX: usize = 4;
const KEYS_MAX: usize = 8;
/// A cut-off node ends its streams within 9 s with `wan`. The rest is for a busy machine, and the sum is below a
/// route's own timeout.
const STREAM_END_MAX: Duration = Duration::from_secs(9 + 15);
/// Credentials that expire within this time may be reported by `cluster health`.
pub const NEAR_EXPIRY_MS: i64 = 45 * DAY_MS;

/// An API key, as its owner knows it.
#[derive(Clone, Debug, Default)]
pub struct Key {
    pub id: String,
    pub secret: String,
    pub expires_ms: Option<i64>,
    consumer: String,
    /// The secret before an unfinished rotation.
    previous: Option<String>,
    is_imported: bool,
}

/// Creates the payer and the key for the next probe. After a restore, the payer's account starts again.
pub fn open_accounts(life: &mut Life) -> anyhow::Result<()> {
    let payer = life.fresh("payer");
    life.write(&format!("consumers create {payer}"))?;
    let key = issue(life, &payer, None)?;
    life.bill = Bill { payer, key: key.secret };
    life.doomed = issue(life, "probe", None)?;
    Ok(())
}

/// Creates a key. One that a failed try has created is revoked, because its secret is lost.
pub fn issue(life: &mut Life, consumer: &str, days: Option<u64>) -> anyhow::Result<Key> {
    let name = life.fresh("key");
    let expires = days.map(|days| format!("--expires {days}d")).unwrap_or_default();
    let made = life.write(&format!("keys create --consumer {consumer} --name {name} {expires}"))?;
    if life.is_unsure {
        let keys = life.read(&format!("keys list --consumer {consumer} --state active"))?;
        for lost in list(&keys).iter().filter(|key| key["name"] == name.as_str() && key["id"] != made["id"]) {
            life.write(&format!("keys revoke {}", string(&lost["id"])))?;
        }
    }
    Ok(Key {
        id: string(&made["id"]),
        secret: string(&made["key"]),
        expires_ms: days.map(|days| life.now_ms() + days.cast_signed() * DAY_MS),
        consumer: consumer.to_owned(),
        ..Key::default()
    })
}

/// Revokes the keys that expire soon.
pub fn tend(life: &mut Life) -> anyhow::Result<()> {
    let soon_ms = life.now_ms() + NEAR_EXPIRY_MS;
    while let Some(at) = life.keys.iter().position(|key| key.expires_ms.is_some_and(|end_ms| end_ms < soon_ms)) {
        revoke_at(life, at)?;
    }
    Ok(())
}

/// A new customer sends some requests, and is charged exactly those.
pub fn sign_up(life: &mut Life) -> anyhow::Result<()> {
    if life.customers.len() >= CUSTOMERS_MAX {
        delete_customer(life)?;
    }
    let name = life.fresh("customer");
    life.write(&format!("consumers create {name}"))?;
    life.customers.push(name.clone());
    let key = add_key(life, &name)?;
    let (path, sent) = (billing::paid_path(&name), life.random.between(1, 40));
    for _ in 0..sent {
        let place = life.any_healthy()?;
        // A failed request may or may not be charged, which the bounds below allow for.
        billing::send(life, place, &name, &key.secret);
    }
    let received = life.backend.received(&path);
    life.under(Promise::Bill, |life| {
        life.until(&format!("{name} is charged for {received} of {sent} requests"), |life| {
            let usage = life.ask(&format!("limits usage monthly --subject {name}"))?;
            let is_right = usage["used"].as_u64().is_some_and(|used| (received..=sent).contains(&used));
            if is_right { Ok(()) } else { Err(usage.to_string()) }
        })
    })
}

pub fn change_plan(life: &mut Life) -> anyhow::Result<()> {
    let change = if life.random.chance(500) { "--set plan=pro" } else { "--unset plan" };
    life.write(&format!("consumers update {} {change}", life.bill.payer)).map(drop)
}

pub fn disable_customer(life: &mut Life) -> anyhow::Result<()> {
    let Some(key) = life.random.pick(&life.keys).cloned() else { return Ok(()) };
    let reply = life.write(&format!("consumers disable {}", key.consumer))?;
    life.check_fence(&reply, &Credential::Key(key.secret))?;
    life.write(&format!("consumers enable {}", key.consumer)).map(drop)
}

pub fn delete_customer(life: &mut Life) -> anyhow::Result<()> {
    let Some(name) = life.random.pick(&life.customers).cloned() else { return Ok(()) };
    let reply = life.write(&format!("consumers delete {name}"))?;
    life.customers.retain(|customer| *customer != name);
    let gone: Vec<Key> = life.keys.extract_if(.., |key| key.consumer == name).collect();
    gone.iter().try_for_each(|key| life.bury(&reply, &key.secret))
}

pub fn create(life: &mut Life) -> anyhow::Result<()> {
    match life.random.pick(&life.customers).cloned() {
        Some(customer) => add_key(life, &customer).map(drop),
        None => sign_up(life),
    }
}

fn add_key(life: &mut Life, customer: &str) -> anyhow::Result<Key> {
    make_room(life)?;
    let days = life.pick(&[None, Some(20), Some(90), Some(400)]).flatten();
    let key = issue(life, customer, days)?;
    life.expect(&Credential::Key(key.secret.clone()), 200, "a new key")?;
    life.keys.push(key.clone());
    Ok(key)
}

fn make_room(life: &mut Life) -> anyhow::Result<()> {
    if life.keys.len() >= KEYS_MAX { revoke_at(life, 0) } else { Ok(()) }
}

pub fn import(life: &mut Life) -> anyhow::Result<()> {
    let Some(consumer) = life.random.pick(&life.customers).cloned() else { return sign_up(life) };
    make_room(life)?;
    let secret = life.fresh("a-key-of-another-gateway-");
    let row = format!("sha256,consumer\n{},{consumer}\n", HEXLOWER.encode(&Sha256::digest(&secret)));
    fs::write(life.site.folder.join("keys.csv"), row)?;
    life.write("keys import keys.csv")?;
    life.expect(&Credential::Key(secret.clone()), 200, "an imported key")?;
    // Commands take the whole key in place of its id.
    life.keys.push(Key { id: secret.clone(), secret, consumer, is_imported: true, ..Key::default() });
    Ok(())
}

/// Starts a rotation, or finishes one.
pub fn rotate(life: &mut Life) -> anyhow::Result<()> {
    let tomorrow_ms = life.now_ms() + DAY_MS;
    let can_rotate = |key: &Key| !key.is_imported && key.expires_ms.is_none_or(|end_ms| end_ms > tomorrow_ms);
    let Some(at) = life.keys.iter().position(can_rotate) else { return create(life) };
    let id = life.keys[at].id.clone();
    if let Some(previous) = life.keys[at].previous.take() {
        // Refused if the overlap has ended, and then the secret is invalid too.
        let reply = life.attempt(&format!("keys rotate {id} --finish --unused-for 0s"), "")?;
        return life.bury(&reply.unwrap_or_default(), &previous);
    }
    let made = life.write(&format!("keys rotate {id} --overlap 30d"))?;
    if life.is_unsure {
        return revoke_at(life, at);
    }
    let key = &mut life.keys[at];
    let previous = std::mem::replace(&mut key.secret, string(&made["key"]));
    key.previous = Some(previous.clone());
    life.expect(&Credential::Key(previous), 200, "a secret in its overlap")
}

pub fn renew(life: &mut Life) -> anyhow::Result<()> {
    let renewed = life.write("keys renew --ending-within 30d --expires 90d")?;
    if life.is_unsure {
        // Secrets may be lost, and with them the knowledge of which keys were renewed.
        while let Some(at) = life.keys.iter().position(|key| key.expires_ms.is_some()) {
            revoke_at(life, at)?;
        }
        return Ok(());
    }
    let expires_ms = Some(life.now_ms() + 90 * DAY_MS);
    for made in list(&renewed).iter().chain([&renewed]).filter(|made| made.is_object()) {
        if let Some(key) = life.keys.iter_mut().find(|key| made["id"] == key.id.as_str()) {
            key.previous = Some(std::mem::replace(&mut key.secret, string(&made["key"])));
            key.expires_ms = expires_ms;
        }
    }
    Ok(())
}

pub fn revoke(life: &mut Life) -> anyhow::Result<()> {
    match life.pick(&(0..life.keys.len()).collect::<Vec<_>>()) {
        Some(at) => revoke_at(life, at),
        None => Ok(()),
    }
}

fn revoke_at(life: &mut Life, at: usize) -> anyhow::Result<()> {
    let key = life.keys.remove(at);
    let reply = life.write(&format!("keys revoke {}", key.id))?;
    key.previous.iter().chain([&key.secret]).try_for_each(|secret| life.bury(&reply, secret))
}

/// Revokes a key that has a request in flight on every node, one of which may have just failed.
pub fn revoke_with_streams(life: &mut Life) -> anyhow::Result<()> {
    let key = issue(life, "probe", None)?;
    life.expect(&Credential::Key(key.secret.clone()), 200, "a new key")?;
    let mut streams = Vec::new();
    for place in life.site.healthy() {
        let path = life.fresh("/free/stream/");
        let mut stream = TcpStream::connect(&life.site.machines[place].gateway)?;
        let headers = format!("host: localhost\r\nx-forwarded-proto: https\r\nx-api-key: {}", key.secret);
        write!(stream, "GET {path} HTTP/1.1\r\n{headers}\r\n\r\n")?;
        life.until("a stream reaches the upstream", |life| {
            if life.backend.received(&path) > 0 { Ok(()) } else { Err("it has not".to_owned()) }
        })?;
        streams.push((place, stream));
    }
    if life.random.chance(500) {
        faults::any(life)?;
    }
    let reply = life.write(&format!("keys revoke {}", key.id))?;
    life.bury(&reply, &key.secret)?;
    for (place, mut stream) in streams {
        let machine = &life.site.machines[place];
        // A paused node ends its streams when it resumes. An older release may not end them without a lease.
        if !machine.is_awake() || machine.is_older {
            continue;
        }
        stream.set_read_timeout(Some(STREAM_END_MAX))?;
        if stream.read(&mut [0]).is_err_and(|error| matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
        {
            return Err(Promise::Fence.broken(format!("a revoked key's stream on {} has not ended", machine.name)));
        }
    }
    Ok(())
}

pub fn revoke_token(life: &mut Life) -> anyhow::Result<()> {
    let (subject, issued) = (life.fresh("user"), life.now_ms() / 1_000 - 3_600);
    let claims = json!({
        "iss": "https://id.test", "aud": "shop", "sub": subject, "jti": subject, "iat": issued, "exp": issued + 86_400,
    });
    let token = Credential::Token(tests::token::hs256(TOKEN_SECRET, claims));
    life.expect(&token, 200, "a new token")?;
    let by = if life.random.chance(500) { "--subject" } else { "--jti" };
    let reply = life.write(&format!("tokens revoke --issuer corp {by} {subject}"))?;
    life.check_fence(&reply, &token)
}

pub fn revoke_certificate(life: &mut Life) -> anyhow::Result<()> {
    let (pair, file) = (life.catalog.issue("robot.test")?, life.site.folder.join("files/robot.pem"));
    fs::write(&file, pair.chain + &pair.key)?;
    let certificate = Credential::Certificate(file);
    life.expect(&certificate, 200, "a new client certificate")?;
    let reply = life.write(&format!("certs revoke --sha256 {}", pair.sha256))?;
    life.check_fence(&reply, &certificate)
}
