//! The counters of requests by consumer and class of status.

use std::collections::BTreeMap;
use tests::{Cluster, client::get, eventually, json::text};

const RESOURCES: &str = "
consumers: { acme: {}, globex: {}, initech: {} }
routes:
  ok: { paths: [/ok], respond: { body: ok }, policies: off }
  broken: { paths: [/broken], respond: { status: 503 }, policies: off }
";

/// Waits until the counters above 0 are exactly these: a consumer, a class and a count each.
fn expect_counts(cluster: &Cluster, expected: &[(&str, &str, u64)]) {
    let labelled = |(consumer, class, count): &(&str, &str, u64)| {
        (format!("{{consumer=\"{consumer}\",class=\"{class}\"}}"), count.to_string())
    };
    let expected = BTreeMap::from_iter(expected.iter().map(labelled));
    eventually("the requests are counted", || {
        let metrics = cluster.node(1).ops().send(get("/metrics")).ok().text();
        let series = metrics.lines().filter_map(|line| line.strip_prefix("quorate_consumer_requests_total"));
        let counts = series.filter_map(|line| line.split_once(' ')).filter(|(_, count)| *count != "0");
        let counts = BTreeMap::from_iter(counts.map(|(labels, count)| (labels.to_owned(), count.to_owned())));
        if counts == expected { Ok(()) } else { Err(format!("{counts:?}, not {expected:?}")) }
    });
}

#[test]
fn consumers_are_counted_up_to_the_maximum_and_a_deletion_frees_a_place() {
    let cluster = Cluster::start_with(1, &[("QUORATE_OPS_CONSUMER_METRICS_MAX", "2")]);
    let ctl = cluster.ctl();
    ctl.apply(RESOURCES);
    let keys = ["acme", "globex", "initech"].map(|name| ctl.json(["keys", "create", "--consumer", name]));
    let [acme, globex, initech] = keys.each_ref().map(|key| text(key, "key"));
    let status = |key: &str, path: &str| cluster.node(1).client().send(get(path).key(key)).status;

    assert_eq!(cluster.node(1).client().send(get("/ok")).status, 401);
    assert_eq!([status(acme, "/ok"), status(acme, "/ok"), status(acme, "/broken")], [200, 200, 503]);
    ctl.json(["keys", "revoke", text(&keys[1], "id")]);
    assert_eq!(status(globex, "/ok"), 401);
    let mut counts = vec![("acme", "2xx", 2), ("acme", "5xx", 1), ("globex", "4xx", 1)];
    expect_counts(&cluster, &counts);

    assert_eq!([status(initech, "/ok"), status(acme, "/missing")], [200, 404]);
    counts.push(("(overflow)", "2xx", 1));
    expect_counts(&cluster, &counts);

    ctl.json(["consumers", "delete", "globex"]);
    assert_eq!(status(initech, "/broken"), 503);
    counts.push(("initech", "5xx", 1));
    // The series of a deleted consumer stays for a minute, so that a scraper gets its last value.
    expect_counts(&cluster, &counts);
}

#[test]
fn no_metric_names_a_consumer_by_default() {
    let cluster = Cluster::start(1);
    cluster.ctl().apply(RESOURCES);
    let node = cluster.node(1);
    node.client().send(get("/ok").key(&cluster.ctl().key("acme"))).ok();
    eventually("the request is recorded", || if node.access_log().is_empty() { Err("not yet") } else { Ok(()) });
    let metrics = node.ops().send(get("/metrics")).ok().text();
    assert!(!metrics.contains("consumer=\""), "{metrics}");
}
