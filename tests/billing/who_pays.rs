//! Customers pay for what was served, also at a window's end, and never for the gateway's own failure.

use super::{METERED, REPORTED_WITHIN, Shop, total};
use std::thread;
use tests::{eventually, free_port::free_port, json::json, wait::eventually_within};

#[test]
#[ignore = "nodes"]
fn failures_are_free_estimates_are_apart_and_nothing_served_is_capped() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "big");
    shop.limit("shadow", "quota: 10/day, per: consumer, mode: shadow");
    shop.limit_with_route("bytes", "quota: 1000/day, per: consumer, plans: { big: unlimited }", METERED);
    shop.limit_with_route("slow", "quota: 1000/day, per: consumer", &format!("{METERED}, response_timeout: 1s"));
    shop.limit("outage", "quota: 10/day, per: consumer");

    shop.spend("acme", "shadow", 30);
    for _ in 0..3 {
        assert_eq!(shop.status(1, &shop.call("acme", "bytes").header("x-cost", "600000000000")), 200);
    }
    assert_eq!(shop.status(1, &shop.call("acme", "slow").header("x-cost", "7")), 200);
    assert_eq!(shop.status(1, &shop.call("acme", "slow").header("x-wait", "5000")), 504);

    let point_at = |url: String| shop.ctl().apply(&format!("upstreams: {{ up: {{ targets: ['{url}'] }} }}"));
    point_at(format!("http://127.0.0.1:{}", free_port()));
    for _ in 0..10 {
        let response = shop.dated.cluster.node(1).client().send(shop.call("acme", "outage"));
        assert!([502, 503].contains(&response.status), "{response}");
    }
    point_at(shop.upstream.url());
    assert_eq!(shop.served("acme", "outage", 11), 10, "the outage has left the quota whole");

    shop.expect_report("slow", "used estimated", &json!([[7, 100]]));
    shop.next_day();
    shop.expect_records("slow", "used estimated", &json!([[7, 100]]));
    shop.expect_records("outage", "used estimated", &json!([[10, 0]]));
    shop.expect_records("shadow", "used overage", &json!([[30, 20]]));
    shop.expect_records("bytes", "used", &json!([[1_800_000_000_000_u64]]));
}

/// Waits until a limit's records add up to `used`, and checks that they all belong to one window.
fn expect_in_one_window(shop: &Shop, limit: &str, used: i64) {
    let records = eventually_within(REPORTED_WITHIN, "the records have all use", || {
        let records = shop.records(limit);
        let sums = ["used", "estimated", "unconfirmed"].map(|field| total(&records, field));
        if sums == [used, 0, 0] { Ok(records) } else { Err(format!("{records:?}")) }
    });
    assert!(records.iter().all(|record| record["window_end"] == records[0]["window_end"]), "{records:?}");
    assert!(records.iter().skip(1).all(|record| record["corrects"] == records[0]["id"]), "{records:?}");
}

#[test]
fn a_call_that_outlasts_its_window_is_billed_for_that_window() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    shop.limit_with_route("calls", "quota: 1000/day, per: consumer", METERED);
    assert_eq!(shop.status(1, &shop.call("acme", "calls").header("x-cost", "5")), 200);
    let call = shop.call("acme", "calls").header("x-cost", "80").header("x-wait", "4000");
    let client = shop.dated.cluster.node(1).client();
    let caller = thread::spawn(move || client.send(call));
    eventually("the call has begun", || if shop.upstream.seen().len() == 2 { Ok(()) } else { Err("not yet") });
    shop.dated.go_to(shop.dated.midnight_ms() + 70_000);
    caller.join().unwrap().ok();
    expect_in_one_window(&shop, "calls", 85);
    assert_eq!(shop.run("limits usage calls --subject acme").done()["used"], 0);
}

#[test]
#[ignore = "nodes"]
fn an_election_at_midnight_loses_no_use() {
    let mut shop = Shop::start(3);
    shop.customer("acme", "free");
    shop.limit("calls", "quota: 10000/day, per: consumer");
    let midnight = shop.dated.midnight_ms();
    shop.dated.go_to(midnight - 600_000);
    let leader = shop.dated.cluster.leader();
    for _ in 0..20 {
        assert_eq!(shop.status(leader % 3 + 1, &shop.call("acme", "calls")), 200);
    }
    shop.dated.cluster.node_mut(leader).kill();
    // The clocks pass midnight before the next leader is elected.
    shop.dated.go_to(midnight + 1_000);
    expect_in_one_window(&shop, "calls", 20);
    let usage = shop.ctl().json_soon(&["limits", "usage", "calls", "--subject", "acme"]);
    // After a step of the clocks, unreported requests may be `carried`. The ledger's simulation has elections without one.
    assert_eq!(usage["used"], 0, "{usage}");
}
