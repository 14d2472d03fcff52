//! Steps that must show in the usage records, or must leave them alone. All need the ledger.

use super::{keys, resources};
use crate::life::{
    billing,
    operator::{Life, list, string},
    probe::Promise,
    traffic::{self, is_pending},
};
use serde_json::json;
use std::fs;
use tests::client::get;

/// The quota of a customer who buys more.
const SMALL_QUOTA: u64 = 2;

/// A customer whose account lasts for one step.
struct Customer {
    name: String,
    key: String,
}

/// Gives the quota a window of a minute or makes it a rate, lets the payer use that, and rolls it back.
pub fn mistype_quota(life: &mut Life) -> anyhow::Result<()> {
    let is_rate = life.random.chance(500);
    let mistyped = if is_rate {
        json!({"rate": "10000/min", "per": "consumer"})
    } else {
        life.billing.short_window_day = Some(life.calendar.days);
        json!({"quota": "10000/min", "per": "consumer", "keep_windows": 120})
    };
    life.journal.note(format!("monthly becomes {mistyped}"));
    traffic::spend(life, 10);
    fs::write(life.site.folder.join("mistyped.json"), json!({"limits": {"monthly": mistyped}}).to_string())?;
    let edited = life.quietly(|life| life.write("apply -f mistyped.json"))?;
    if !is_rate {
        traffic::spend(life, 5);
    } else if !is_pending(&edited) && !life.is_unsure {
        // Requests under a rate are not billed, so the upstream counts them under another path.
        for place in life.site.healthy() {
            let _ = life.send(place, get("/paid/under-a-rate").key(&life.bill.key));
        }
    }
    // A repeated `apply` changes nothing, and names no revision to undo.
    if list(&edited["changes"]).is_empty() {
        resources::apply_file(life)?;
    } else {
        life.write(&format!("rollback {}", edited["revision"]))?;
    }
    let payer = life.bill.payer.clone();
    billing::check(life, &[&payer])
}

/// A customer is deleted right after its requests, and gets its last invoice. A namesake starts with a full quota.
pub fn leave(life: &mut Life) -> anyhow::Result<()> {
    let name = life.fresh("leaver");
    let customer = arrive(life, &name)?;
    let requests = life.random.between(1, 20);
    spend(life, &customer, requests)?;
    if life.random.chance(700) {
        return depart(life, &customer);
    }
    life.write(&format!("consumers delete {name}"))?;
    let namesake = arrive(life, &name)?;
    let usage = life.read(&format!("limits usage monthly --subject {name}"))?;
    if usage["used"] != 0 {
        return Err(Promise::Bill.broken(format!("a new {name} inherits use: {usage}")));
    }
    spend(life, &namesake, 3)?;
    depart(life, &namesake)
}

/// Corrects a record. The ticket is delivered twice, and appends one correction.
pub fn correct(life: &mut Life) -> anyhow::Result<()> {
    let Some((record, used)) = life.pick(&life.billing.correctable(life.now_ms())) else { return leave(life) };
    let size = life.random.between(1, 3).cast_signed();
    let by = if used >= size && life.random.chance(600) { -size } else { size };
    let ticket = life.fresh("ticket");
    for _ in 0..2 {
        life.write(&format!("usage correct {} --by={by} --id {ticket} --reason {ticket}", string(&record["id"])))?;
    }
    life.billing.note_correction(&string(&record["subject"]), by);
    billing::check(life, &[])?;
    let found: Vec<_> = life.billing.records.values().filter(|other| other["reason"] == ticket.as_str()).collect();
    match found[..] {
        [correction] if correction["corrects"] == record["id"] && correction["used"] == by => Ok(()),
        _ => Err(Promise::Bill.broken(format!("a correction of {record} by {by} appends {}", json!(found)))),
    }
}

/// A customer buys credit, and spends it after its quota. The order is delivered twice, and counts once.
pub fn sell_credit(life: &mut Life) -> anyhow::Result<()> {
    let customer = arrive_with_a_small_quota(life)?;
    let (name, credit, order) = (&customer.name, life.random.between(1, 5), life.fresh("order"));
    for _ in 0..2 {
        life.write(&format!("limits grant monthly --subject {name} --amount {credit} --id {order} --credit"))?;
    }
    exhaust(life, &customer, SMALL_QUOTA + credit)?;
    depart(life, &customer)?;
    let records = || life.billing.records.values().filter(|record| record["subject"] == name.as_str());
    let [used, credit_used] =
        ["used", "credit_used"].map(|field| records().filter_map(|record| record[field].as_i64()).sum::<i64>());
    if credit_used != (used - SMALL_QUOTA.cast_signed()).max(0) {
        let evidence = format!("{name} has used {used} with a quota of {SMALL_QUOTA}, and {credit_used} of its credit");
        return Err(Promise::Bill.broken(evidence));
    }
    Ok(())
}

/// An order of a grant or of credit is refunded, and then delivered again. The customer keeps only its quota.
pub fn take_back(life: &mut Life) -> anyhow::Result<()> {
    let customer = arrive_with_a_small_quota(life)?;
    let order = format!("monthly --subject {} --id {}", customer.name, life.fresh("order"));
    let grant = format!("limits grant {order} --amount 5{}", if life.random.chance(500) { " --credit" } else { "" });
    life.write(&grant)?;
    life.write(&format!("limits take-back {order}"))?;
    life.write(&grant)?;
    exhaust(life, &customer, SMALL_QUOTA)?;
    depart(life, &customer)
}

fn arrive(life: &mut Life, name: &str) -> anyhow::Result<Customer> {
    life.quietly(|life| {
        life.write(&format!("consumers create {name}"))?;
        let key = keys::issue(life, name, None)?.secret;
        life.expect(&traffic::Credential::Key(key.clone()), 200, "a new key")?;
        Ok(Customer { name: name.to_owned(), key })
    })
}

fn arrive_with_a_small_quota(life: &mut Life) -> anyhow::Result<Customer> {
    let name = life.fresh("buyer");
    let customer = arrive(life, &name)?;
    life.quietly(|life| life.write(&format!("limits override monthly --subject {name} --quota {SMALL_QUOTA}/month")))?;
    Ok(customer)
}

fn spend(life: &mut Life, customer: &Customer, requests: u64) -> anyhow::Result<()> {
    for _ in 0..requests {
        let place = life.any_healthy()?;
        billing::send(life, place, &customer.name, &customer.key);
    }
    Ok(())
}

/// Sends requests until the upstream has received `amount`, and checks that no node admits another.
fn exhaust(life: &mut Life, customer: &Customer, amount: u64) -> anyhow::Result<()> {
    let (name, place) = (&customer.name, life.any_healthy()?);
    let (path, mut unanswered) = (billing::paid_path(name), 0);
    life.under(Promise::Bill, |life| {
        life.until(&format!("{name} can spend {amount} requests"), |life| {
            let status = billing::send(life, place, name, &customer.key);
            unanswered += u64::from(status == 0);
            let received = life.backend.received(&path);
            if received + unanswered >= amount { Ok(()) } else { Err(format!("it gets {status} after {received}")) }
        })
    })?;
    for place in life.site.healthy() {
        billing::send(life, place, name, &customer.key);
    }
    match life.backend.received(&path) {
        received if received > amount => {
            Err(Promise::Bill.broken(format!("{name} has paid for {amount} requests, and {received} were admitted")))
        }
        _ => Ok(()),
    }
}

/// Deletes a customer, and waits until its records have all its use.
fn depart(life: &mut Life, customer: &Customer) -> anyhow::Result<()> {
    life.write(&format!("consumers delete {}", customer.name))?;
    billing::check(life, &[&customer.name])
}
