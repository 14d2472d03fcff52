//! Steps in which a customer pays for metered calls from credit alone. Each has a quota and a route of its own for its
//! duration, and compares the balance with the orders and with what the upstream received.

use super::{disaster, faults, keys};
use crate::life::{
    billing,
    operator::{Life, list},
    probe::Promise,
    traffic::{self, CALL_COST, Credential},
};
use serde_json::json;
use std::{fs, io::Write as _, net::TcpStream, time::Duration};
use tests::client::get;

/// The name of the quota and of its route.
const NAME: &str = "prepaid";
const MINUTE: Duration = Duration::from_secs(60);
const MINUTE_MS: i64 = 60_000;
/// The long call begins this long before its window ends.
const BEFORE_END_MS: i64 = 5_000;
/// The next call begins this long after that end, when the window's record is overdue.
const AFTER_END_MS: i64 = 13_000;

/// A customer and its key.
struct PrepaidCustomer {
    name: String,
    key: String,
}

/// A call reserves all of a customer's credit, and outlasts its window. The credit must not pay for a second call.
pub fn outlast_a_window(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    life.billing.short_window_day = Some(life.calendar.days);
    let customer = open(life, "min")?;
    order(life, &customer, "first", 1)?;
    let end_ms = (life.now_ms() + BEFORE_END_MS) / MINUTE_MS * MINUTE_MS + MINUTE_MS;
    // The minute passes in real time, because the cluster would not follow a step of the clocks.
    life.patience += MINUTE;
    let waited = wait_for_date(life, end_ms - BEFORE_END_MS);
    life.patience = life.patience.saturating_sub(MINUTE);
    waited?;

    let [long, second] = ["long", "second"].map(|call| format!("/{NAME}/{call}/{}", customer.name));
    let (place, mut calls) = (life.any_healthy()?, Vec::new());
    life.journal.note(format!("a call on {} outlasts its window", life.name(place)));
    life.until("a long call reaches the upstream", |life| {
        if life.backend.received(&long) > 0 {
            return Ok(());
        }
        // A call can be rejected while its node waits for tokens. The credit admits only one of them.
        let headers = format!("host: localhost\r\nx-forwarded-proto: https\r\nx-api-key: {}", customer.key);
        let mut call = TcpStream::connect(&life.site.machines[place].gateway).map_err(|error| error.to_string())?;
        write!(call, "GET {long} HTTP/1.1\r\n{headers}\r\n\r\n").map_err(|error| error.to_string())?;
        calls.push(call);
        Err("it has not".to_owned())
    })?;
    wait_for_date(life, end_ms + AFTER_END_MS)?;
    for place in life.site.healthy() {
        let _ = life.send(place, get(&second).key(&customer.key));
    }
    let admitted = life.backend.received(&long) + life.backend.received(&second);
    if admitted > 1 {
        return Err(
            Promise::Bill.broken(format!("{} has credit for one call, and {admitted} were admitted", customer.name))
        );
    }
    expect_billed(life, &customer, 1)?;
    expect_balance(life, &customer, 0)?;
    close(life, &customer)
}

/// A customer buys credit before and after a backup, and spends some. Its quota or the customer is then deleted by
/// mistake. After the restore all orders are repeated, and what was unspent must be left.
pub fn restore_after_a_deletion(life: &mut Life) -> anyhow::Result<()> {
    faults::heal(life)?;
    let customer = open(life, "month")?;
    let orders = [("before", life.random.between(1, 3)), ("after", life.random.between(2, 5))];
    let bought = orders[0].1 + orders[1].1;
    order(life, &customer, orders[0].0, orders[0].1)?;
    traffic::check_bill(life)?;
    let revision = disaster::save(life)?;
    order(life, &customer, orders[1].0, orders[1].1)?;
    let (path, wanted) = (format!("/{NAME}/{}", customer.name), life.random.between(orders[0].1, bought - 1));
    life.until("the customer spends credit", |life| {
        let place = life.any_healthy().map_err(|error| error.to_string())?;
        let status = life.send(place, get(&path).key(&customer.key)).map(|answer| answer.status);
        if life.backend.received(&path) >= wanted { Ok(()) } else { Err(format!("it gets {status:?}")) }
    })?;
    let spent = life.backend.received(&path);
    if life.random.chance(500) {
        delete_quota(life)?;
    } else {
        life.write(&format!("consumers delete {}", customer.name))?;
    }
    expect_billed(life, &customer, spent)?;

    disaster::replace_all(life, &revision)?;
    for (id, calls) in orders {
        order(life, &customer, id, calls)?;
    }
    expect_balance(life, &customer, bought.saturating_sub(spent))?;
    close(life, &customer)
}

/// Creates the quota, which includes nothing in each such window, its route, and a customer.
fn open(life: &mut Life, window: &str) -> anyhow::Result<PrepaidCustomer> {
    let resources = json!({
        "limits": {NAME: {"quota": format!("0/{window}"), "per": "consumer", "keep_windows": 120}},
        "routes": {NAME: {
            "paths": [format!("/{NAME}/{{*rest}}")], "upstream": "shop", "policies": "off", "limits": [NAME],
            "cost": {"reserve": CALL_COST, "settle": "header:x-cost"},
        }},
    });
    fs::write(life.site.folder.join("prepaid.json"), resources.to_string())?;
    let name = life.fresh("prepayer");
    life.quietly(|life| {
        life.write("apply -f prepaid.json")?;
        life.write(&format!("consumers create {name}"))?;
        let key = keys::issue(life, &name, None)?.secret;
        life.expect(&Credential::Key(key.clone()), 200, "a new key")?;
        Ok(PrepaidCustomer { name, key })
    })
}

fn order(life: &mut Life, customer: &PrepaidCustomer, id: &str, calls: u64) -> anyhow::Result<()> {
    let (name, amount) = (&customer.name, calls * CALL_COST);
    life.write(&format!("limits grant {NAME} --subject {name} --amount {amount} --id {id} --credit")).map(drop)
}

fn wait_for_date(life: &mut Life, wall_ms: i64) -> anyhow::Result<()> {
    life.until("the cluster's clock advances", |life| {
        let clock = life.ask("cluster clock")?;
        if clock["wall_ms"].as_i64() >= Some(wall_ms) { Ok(()) } else { Err(clock.to_string()) }
    })
}

/// Waits until the customer's records have so many calls.
fn expect_billed(life: &mut Life, customer: &PrepaidCustomer, calls: u64) -> anyhow::Result<()> {
    life.under(Promise::Bill, |life| {
        life.until(&format!("{} is billed for {calls} calls", customer.name), |life| {
            let reply = life.ask(&format!("usage records --limit {NAME}"))?;
            let own: Vec<_> =
                list(&reply["records"]).iter().filter(|it| it["subject"] == customer.name.as_str()).collect();
            let used: i64 = own.iter().filter_map(|record| record["used"].as_i64()).sum();
            if used == (calls * CALL_COST).cast_signed() { Ok(()) } else { Err(json!(own).to_string()) }
        })
    })
}

fn expect_balance(life: &mut Life, customer: &PrepaidCustomer, calls: u64) -> anyhow::Result<()> {
    life.under(Promise::Bill, |life| {
        life.until(&format!("{} has credit for {calls} calls", customer.name), |life| {
            let usage = life.ask(&format!("limits usage {NAME} --subject {}", customer.name))?;
            if usage["credit_left"].as_u64().unwrap_or(0) == calls * CALL_COST {
                Ok(())
            } else {
                Err(usage.to_string())
            }
        })
    })
}

fn delete_quota(life: &mut Life) -> anyhow::Result<()> {
    life.write(&format!("routes delete {NAME}"))?;
    life.write(&format!("limits delete {NAME}")).map(drop)
}

/// Deletes what the step has created, and lets the billing job read its records.
fn close(life: &mut Life, customer: &PrepaidCustomer) -> anyhow::Result<()> {
    life.quietly(|life| {
        delete_quota(life)?;
        life.write(&format!("consumers delete {}", customer.name))
    })?;
    billing::check(life, &[])
}
