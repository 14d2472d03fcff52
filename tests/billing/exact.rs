//! A customer gets all that it has paid for and pays for all that it gets, also where a window or an order ends.

use super::{METERED, Shop, total};
use crate::dated::{DatedCluster, HOUR_MS, obey_faults};
use machine::{Wall, limit::Window};
use std::{
    io::{Read, Write},
    net::TcpListener,
    thread,
};
use tests::{
    Cluster,
    client::{Answer, call, get},
    cluster::PATIENT,
    eventually,
    json::{json, list, number, text},
};

impl Shop {
    /// One call of `acme`, which must be served.
    fn pay(&self, limit: &str, cost: u64) {
        assert_eq!(self.status(1, &self.call("acme", limit).header("x-cost", &cost.to_string())), 200, "{limit}");
    }

    /// Runs a `limits` command on `acme`.
    fn adjust(&self, line: &str) {
        self.run(&format!("limits {line} --subject acme")).done();
    }

    fn figure(&self, limit: &str, field: &str) -> u64 {
        self.run(&format!("limits usage {limit} --subject acme")).done()[field].as_u64().unwrap_or(0)
    }
}

/// In a window's last lease, here from its second 50.5, nodes get allowances in advance instead of shares.
#[test]
fn three_nodes_serve_exactly_the_quota_of_a_minute_whenever_the_caller_begins() {
    let mut dated = DatedCluster::of(Cluster::start_changed(3, |node| {
        obey_faults(node);
        node.environment.push((PATIENT.0, PATIENT.1.to_owned()));
    }));
    dated.ctl().apply(
        "limits: { plan: { quota: 100/min, per: 'header:x-caller', max_subjects: 10 } }
routes: { api: { paths: [/api], respond: {}, authenticate: [none], limits: [plan] } }",
    );
    for (second, stay) in [(0, 1), (50, 1), (51, 10), (54, 40), (59, 1)] {
        let minute_ms = dated.now_ms().next_multiple_of(60_000) + 120_000;
        dated.go_to(minute_ms + second * 1_000);
        let request = get("/api").header("x-caller", &second.to_string());
        let statuses =
            (0..2_000).map(|sent| dated.cluster.node(sent / stay % 3 + 1).client().send(request.clone()).status);
        let served = statuses.take_while(|status| *status != 429).filter(|status| *status == 200).count() as u64;
        // A caller that is still calling when the minute ends gets the next one's quota too.
        let minutes = (number(&dated.ctl().json_soon(&["cluster", "clock"]), "wall_ms") - minute_ms) / 60_000 + 1;
        assert!((100..=100 * minutes).contains(&served), "{served} in {minutes} minutes from second {second}");
    }
}

#[test]
#[ignore = "nodes"]
fn a_change_of_terms_divides_no_earlier_use_again() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "big");
    shop.limit_with_route("downgraded", "quota: 200/day, per: consumer, plans: { big: { quota: 9000/day } }", METERED);
    shop.pay("downgraded", 7_000);
    shop.run("consumers update acme --set plan=small").done();

    shop.limit_with_route("overridden", "quota: 200/day, per: consumer", METERED);
    shop.adjust("override overridden --quota 9000/day --for 1h");
    shop.pay("overridden", 7_000);

    shop.limit_with_route("forgiven", "quota: 200/day, per: consumer", METERED);
    shop.pay("forgiven", 260);
    shop.adjust("grant forgiven --amount 300 --id goodwill");
    shop.adjust("grant forgiven --amount 80 --id order --credit");

    shop.limit("refunded", "quota: 0/day, per: consumer");
    shop.adjust("grant refunded --amount 900 --id order");
    shop.spend("acme", "refunded", 3);
    shop.adjust("take-back refunded --id order");

    shop.limit("longer", "quota: 3/day, per: consumer");
    shop.spend("acme", "longer", 3);
    shop.limit("longer", "quota: 3/week, per: consumer");
    shop.adjust("grant longer --amount 2 --id order --credit");
    assert_eq!((shop.served("acme", "longer", 4), shop.figure("longer", "credit_left")), (2, 0));

    shop.dated.go_to(shop.dated.now_ms() + 2 * HOUR_MS);
    // The node learns of the expiry from a later log entry. Until then, these calls use nothing up.
    eventually("the override has ended", || {
        let status = shop.status(1, &shop.call("acme", "overridden").header("x-cost", "0"));
        if status == 429 { Ok(()) } else { Err(status) }
    });
    shop.next_day();
    assert_eq!(["downgraded", "overridden"].map(|limit| shop.figure(limit, "available")), [200, 200]);
    shop.expect_records("forgiven", "amount used credit_used", &json!([[500, 260, 0]]));
    shop.expect_records("refunded", "used granted", &json!([[3, 3]]));
    assert_eq!(shop.figure("forgiven", "credit_left"), 80);
}

#[test]
#[ignore = "nodes"]
fn a_deleted_consumer_leaves_nothing_to_those_who_take_its_name() {
    let mut shop = Shop::start(1);
    shop.limit("calls", "quota: 3/day, per: consumer");
    shop.limit("rate", "rate: 1/hour, burst: 2, per: consumer");
    for _ in 0..2 {
        shop.customer("acme", "free");
        assert_eq!(["calls", "rate"].map(|limit| shop.served("acme", limit, 4)), [3, 2]);
        shop.run("consumers delete acme").done();
    }
    shop.limit("calls", "quota: 3/day, per: 'attribute:plan'");
    shop.customer("member", "acme");
    shop.adjust("grant calls --amount 2 --id order --credit");
    assert_eq!(shop.served("member", "calls", 6), 5);
    shop.next_day();
    shop.expect_records("calls", "consumer used credit_used", &json!([["acme", 3, 0], ["acme", 3, 0], [null, 5, 2]]));
    assert_eq!(shop.served("member", "calls", 6), 3);
}

#[test]
fn a_rejection_names_the_first_window_with_room_and_what_is_left() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    for (limit, cost, left, days) in [("next", 170, 30, Some(1)), ("second", 350, 0, Some(2)), ("none", 550, 0, None)] {
        shop.limit_with_route(limit, "quota: 200/day, per: consumer", METERED);
        shop.pay(limit, cost);
        shop.expect_report(limit, "used", &json!([[cost]]));
        let answer: Answer = eventually("a lasting rejection", || {
            let answer = shop.dated.cluster.node(1).client().send(shop.call("acme", limit));
            if answer.header("retry-after") == Some("1") { Err(answer.to_string()) } else { Ok(answer) }
        });
        let told = answer.header("retry-after").map(|seconds| seconds.parse::<u64>().unwrap().div_ceil(86_400));
        assert_eq!((answer.status, told), (429, days), "{answer}");
        assert!(answer.header("ratelimit").unwrap().contains(&format!(";r={left};")), "{answer}");
    }
}

#[test]
fn a_metered_shadow_quota_counts_tokens_and_rejects_no_body() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    let route = "cost: { reserve: max, settle: 'header:x-cost', on_overrun: cut }";
    shop.limit_with_route("trial", "quota: 1000/day, per: consumer, mode: shadow", route);
    let (stated, large) = (r#"{"max":20}"#, " ".repeat(2 << 20));
    for (body, coding) in
        [(stated, "identity"), ("{}", "identity"), ("{", "gzip"), (&large, "identity"), (stated, "identity")]
    {
        let request = call("POST", "/trial").key(text(&shop.keys["acme"], "key")).header("x-cost", "300");
        let request = request.header("content-type", "application/json").header("content-encoding", coding);
        assert_eq!(shop.status(1, &request.body(body.to_owned())), 200);
        assert_eq!(shop.upstream.seen().last().unwrap().body_length, body.len());
    }
    shop.expect_report("trial", "used overage", &json!([[1500, 500]]));
    shop.limit_with_route("trial", "quota: 1000/day, per: consumer", "");
    assert_eq!(shop.served("acme", "trial", 1), 0, "it keeps its count when it is enforced");
}

#[test]
#[ignore = "nodes"]
fn a_billing_job_reads_the_cost_of_a_call_that_has_outlasted_its_record() {
    let (mut shop, upstream) = (Shop::start(1), TcpListener::bind("127.0.0.1:0").unwrap());
    shop.ctl().apply(&format!("upstreams: {{ up: {{ targets: ['http://{}'] }} }}", upstream.local_addr().unwrap()));
    shop.customer("acme", "free");
    shop.limit_with_route("calls", "quota: 500/min, per: consumer", &format!("{METERED}, response_timeout: 5min"));
    let (client, request) = (shop.dated.cluster.node(1).client(), shop.call("acme", "calls"));
    let caller = thread::spawn(move || client.send(request));
    let (mut running, _) = upstream.accept().unwrap();
    running.read_exact(&mut [0; 3]).unwrap();
    shop.dated.go_to(shop.dated.now_ms() + 180_000);
    shop.expect_records("calls", "used", &json!([[0]]));
    let after = format!("usage records --after {}", text(&shop.run("usage records").done(), "cursor"));
    shop.dated.go_to(shop.dated.now_ms() + 3 * HOUR_MS);
    running.write_all(b"HTTP/1.1 204 No Content\r\nx-cost: 60\r\n\r\n").unwrap();
    assert_eq!(caller.join().unwrap().status, 204);
    eventually("the correction", || {
        let page = shop.run(&after).done();
        if total(list(&page, "records"), "used") == 60 { Ok(()) } else { Err(page.to_string()) }
    });
}

#[test]
#[ignore = "nodes"]
fn the_headers_name_the_part_of_a_shortened_month() {
    let mut shop = Shop::start(1);
    let first_end_ms = shop.dated.midnight_ms();
    let day_of = |ms: u64| (ms - Window::Month.start(Wall(ms)).0) / (24 * HOUR_MS) + 1;
    shop.limit("monthly", "quota: 3100/month, per: consumer, window_start: billing_day");
    for name in ["acme", "other"] {
        shop.customer(name, "free");
        shop.run(&format!("consumers update {name} --set billing_day={}", day_of(first_end_ms))).done();
        shop.spend(name, "monthly", 1);
    }
    shop.expect_report("monthly", "used", &json!([[1], [1]]));
    shop.run(&format!("consumers update acme --set billing_day={}", day_of(first_end_ms + 48 * HOUR_MS))).done();
    shop.next_day();
    let policy = |name| {
        let response = shop.dated.cluster.node(1).client().send(shop.call(name, "monthly"));
        response.header("ratelimit-policy").unwrap_or_default().to_owned()
    };
    eventually("the header has two days of a month of 28 to 31", || {
        let policy = policy("acme");
        if (200..=222).any(|part| policy.contains(&format!(";q={part};"))) { Ok(()) } else { Err(policy) }
    });
    assert!(policy("other").contains(";q=3100;"));
}
