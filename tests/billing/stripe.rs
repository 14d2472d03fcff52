//! The recipe in `deploy/stripe`, with Stripe's SDK and a local server that imitates its meter events.

use super::Shop;
use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::Command,
    sync::{Arc, Mutex},
};
use tests::{
    Upstream,
    json::{json, text},
    programs,
    upstream::Reply,
};

/// The customer and the value of each event, by its identifier.
type Events = Arc<Mutex<BTreeMap<String, (String, i64)>>>;

const EVENTS: &str = "/v1/billing/meter_events";

fn look_up(target: &str) -> Reply {
    let (status, body) = match target.strip_prefix("/v1/customers/") {
        None => (200, json!({ "object": "list", "has_more": false, "data": [{ "event_name": "calls" }] })),
        Some("cus_typo") => (404, json!({ "error": { "message": "No such customer: cus_typo" } })),
        Some("cus_gone") => (200, json!({ "object": "customer", "deleted": true })),
        Some("cus_b") => (403, json!({ "error": { "message": "The key is restricted." } })),
        Some(_) => (200, json!({ "object": "customer" })),
    };
    Reply { status, body: body.to_string().into(), ..Reply::default() }
}

/// Rejects an identifier that it knows. Its second event is stored, but gets an error.
fn meter(events: Events) -> Upstream {
    Upstream::with(move |seen| {
        if seen.target != EVENTS {
            return look_up(&seen.target);
        }
        let body = String::from_utf8_lossy(&seen.body).replace("%5B", "[").replace("%5D", "]");
        let form: BTreeMap<&str, &str> = body.split('&').filter_map(|pair| pair.split_once('=')).collect();
        let (id, mut events) = (form["identifier"], events.lock().unwrap());
        let event = (form["payload[stripe_customer_id]"].to_owned(), form["payload[value]"].parse().unwrap());
        let error = |kind: &str, message: &str| json!({ "error": { "type": kind, "message": message } });
        let (status, body) = match events.insert(id.to_owned(), event) {
            Some(_) => (400, error("invalid_request_error", &format!("An event already exists with identifier {id}."))),
            None if events.len() == 2 => (500, error("api_error", "The response was lost.")),
            None => (200, json!({ "object": "billing.meter_event", "identifier": id })),
        };
        let headers = vec![("stripe-should-retry", "false".to_owned())];
        Reply { status, headers, body: body.to_string().into(), ..Reply::default() }
    })
}

#[test]
#[ignore = "tools"]
fn the_stripe_recipe_sends_each_record_and_correction_once() {
    let Some(python) = programs::python_with("stripe") else { return };
    let mut shop = Shop::start(1);
    shop.limit("calls", "quota: 100/day, per: consumer");
    for (customer, count) in [("acme", 5), ("bolt", 3), ("staff", 1)] {
        shop.customer(customer, "free");
        shop.spend(customer, "calls", count);
    }
    shop.next_day();
    let records = shop.expect_records("calls", "used", &json!([[5], [3], [1]]));

    let (events, folder) = (Events::default(), tempfile::tempdir().unwrap());
    let stripe = meter(Arc::clone(&events));
    let send_as = |event: &str, customers: &str| {
        fs::write(folder.path().join("customers.json"), customers).unwrap();
        let mut job = Command::new(&python);
        job.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/stripe/send_usage.py"));
        job.args(["--limit=calls", "--event", event, "--customers=customers.json", "--state=state"]);
        job.args(["--api-base", &stripe.url()]).current_dir(&folder).env_clear().env("HOME", folder.path());
        job.env("PATH", programs::quoratectl().parent().unwrap()).env("QUORATE_CONTEXT", shop.ctl().context());
        let output = job.env("STRIPE_API_KEY", "sk_test_local").output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    };
    let send = |customers: &str| send_as("calls", customers);
    let sent = || stripe.seen().iter().filter(|seen| seen.target == EVENTS).count();
    assert!(send(r#"{"acme": "cus_a"}"#).unwrap_err().contains("no Stripe customer for ['bolt', 'staff']"));
    assert!(stripe.seen().is_empty());

    let all = r#"{"acme": "cus_a", "bolt": "cus_b", "staff": null}"#;
    assert!(send_as("cals", all).unwrap_err().contains("no active meter"));
    for wrong in ["cus_typo", "cus_gone"] {
        assert!(send(&all.replace("cus_b", wrong)).unwrap_err().contains(wrong));
    }
    assert_eq!(sent(), 0);
    assert!(send(all).unwrap_err().contains("The response was lost."));
    send(all).unwrap();
    shop.run(&format!("usage correct {} --by -2 --id ticket-1 --reason outage", text(&records[0], "id"))).done();
    send(all).unwrap();
    send(all).unwrap();

    let records = shop.records("calls");
    let expected = [(0, "cus_a", 5), (1, "cus_b", 3), (3, "cus_a", -2)]
        .map(|(place, customer, value)| (text(&records[place], "id").to_owned(), (customer.to_owned(), value)));
    assert_eq!(*events.lock().unwrap(), BTreeMap::from(expected));
    assert_eq!(sent(), 4, "only the event whose response was lost is sent twice");
}
