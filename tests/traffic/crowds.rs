//! A rate with a crowd: its light callers need no log entry, and no caller exceeds it.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};
use tests::{
    Dev, DevOptions,
    client::{Answer, get},
    json::{list, number},
    wait::eventually,
};

const NODES: [u64; 3] = [1, 2, 3];

/// A share of `visitors` holds 10 tokens.
fn config(max_subjects: u64) -> String {
    let route = |name: &str, limits: &str| {
        format!(
            "  {name}: {{ paths: [/{name}], respond: {{ status: 200 }}, authenticate: [none], policies: off, limits: [{limits}] }}\n"
        )
    };
    format!(
        "defaults: {{ allowance_wait: 10s }}
limits:
  visitors: {{ rate: 1/s, burst: 40, per: 'header:X-Id', max_subjects: {max_subjects} }}
  shadowed: {{ rate: 1/s, burst: 40, per: 'header:X-Id', max_subjects: 100000, mode: shadow }}
  once: {{ quota: 1/month, per: 'header:X-Id', max_subjects: 100 }}
routes:
{}{}{}",
        route("visit", "visitors"),
        route("both", "visitors, shadowed"),
        route("billed", "visitors, once")
    )
}

fn new_caller() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("v{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

fn call(dev: &Dev, node: u64, path: &str, caller: &str) -> Answer {
    dev.client(node).send(get(path).header("x-id", caller))
}

/// Sends one request each of `callers` new callers at once, and returns how many were admitted.
fn visit(dev: &Dev, node: u64, path: &str, callers: usize) -> usize {
    let calls = (0..callers).map(|_| get(path).header("x-id", &new_caller())).collect();
    let answers = dev.client(node).http2().connect().unwrap().send_together(calls);
    answers.iter().filter(|answer| answer.as_ref().is_ok_and(|answer| answer.status == 200)).count()
}

/// What each node may hold of a subject that has never called.
fn shares(dev: &Dev, limit: &str) -> Vec<u64> {
    let usage = dev.ctl().json(["limits", "usage", limit, "--subject", "absent"]);
    list(&usage, "outstanding").iter().map(|node| number(node, "amount")).collect()
}

/// The requests that have waited for the cluster on a node, in the background or not.
fn waits(dev: &Dev, node: u64) -> u64 {
    let metrics = dev.ops(node).send(get("/metrics")).text();
    let counters = metrics.lines().filter(|line| line.starts_with("quorate_limit_waits_total"));
    counters.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).reduce(|a, b| a + b).unwrap()
}

/// Sends a caller's requests to the nodes in turn until it has had `least`, and then twenty more. Checks the limit.
fn overrun(dev: &Dev, nodes: &[u64], least: u64) {
    let (caller, began, mut admitted) = (new_caller(), Instant::now(), 0);
    let mut nodes = nodes.iter().cycle();
    let mut send = || u64::from(call(dev, *nodes.next().unwrap(), "/visit", &caller).status == 200);
    eventually("the caller's burst", || {
        admitted += (0..20).map(|_| send()).sum::<u64>();
        if admitted >= least { Ok(()) } else { Err(admitted) }
    });
    admitted += (0..20).map(|_| send()).sum::<u64>();
    assert!(admitted <= 40 + began.elapsed().as_secs(), "{admitted} in {:?}", began.elapsed());
}

#[test]
fn a_crowd_is_served_without_the_log_and_within_its_limits() {
    tests::calendar::avoid_midnight();
    let faults = Some("crowd_newcomers = 80");
    let dev = Dev::start_with(DevOptions { config: Some(config(100_000)), faults, ..DevOptions::default() });
    assert_eq!(visit(&dev, 1, "/visit", 50), 50);
    assert_eq!(shares(&dev, "visitors"), [0; 0], "a few callers are no crowd");

    eventually("a seat on every node", || {
        for (node, callers) in [(1, 100), (2, 5), (3, 5)] {
            assert_eq!(visit(&dev, node, "/both", callers), callers);
        }
        let held = ["visitors", "shadowed"].map(|limit| shares(&dev, limit));
        if held == [[10; 3]; 2] { Ok(()) } else { Err(format!("{held:?}")) }
    });
    for node in NODES {
        eventually("light callers that do not wait", || {
            let before = waits(&dev, node);
            assert_eq!(visit(&dev, node, "/both", 100), 100);
            let waited = waits(&dev, node) - before;
            if waited == 0 { Ok(()) } else { Err(waited) }
        });
    }
    assert_eq!(call(&dev, 2, "/visit", "anna").header("ratelimit"), Some(r#""visitors";r=39;t=1"#));

    // The quota's first request waits, and its rejections cost the rate nothing. Neither gives the rate a bucket.
    assert_eq!(call(&dev, 2, "/billed", "ben").status, 200);
    for _ in 0..15 {
        let rejected = call(&dev, 2, "/billed", "ben");
        let left = rejected.header("ratelimit").unwrap();
        assert!(
            rejected.status == 429 && [39, 40].iter().any(|it| left.starts_with(&format!("\"visitors\";r={it};"))),
            "{left}"
        );
    }
    let usage = dev.ctl().json(["limits", "usage", "visitors", "--subject", "ben"]);
    assert_eq!((number(&usage, "available"), list(&usage, "outstanding").len()), (10, 3), "{usage}");

    overrun(&dev, &NODES, 40);
    overrun(&dev, &[2], 40);

    dev.ctl().apply(&config(10));
    eventually("an overflow bucket beside the seats", || {
        let admitted = visit(&dev, 1, "/visit", 100);
        if admitted < 90 && shares(&dev, "visitors").len() == 3 { Ok(()) } else { Err(admitted) }
    });

    let follower = NODES.into_iter().rfind(|node| *node != dev.leader()).unwrap();
    dev.kill_node(follower);
    overrun(&dev, &[if follower == 2 { 3 } else { 2 }], 30);
}
