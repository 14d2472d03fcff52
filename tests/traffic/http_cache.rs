//! The HTTP cache on a cluster: it passes the test suite by the authors of RFC 9111, and an acknowledged purge is in
//! effect on every node.

use crate::shared::{ctl, dev};
use std::{
    path::Path,
    process::Command,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
};
use tests::{
    Upstream,
    client::{call, get},
    eventually,
    free_port::free_port,
    json::{list, text},
    programs,
    upstream::Reply,
};

/// An upstream whose response body is a counter. Its responses are fresh for a day.
fn counting() -> Upstream {
    let count = AtomicUsize::new(0);
    Upstream::with(move |_| Reply {
        headers: vec![("cache-control", "public, max-age=86400".into())],
        body: count.fetch_add(1, SeqCst).to_string().into(),
        ..Reply::default()
    })
}

#[test]
fn an_acknowledged_purge_holds_on_every_node() {
    let upstream = counting();
    ctl().apply(&format!(
        "upstreams: {{ purged: {{ targets: ['{}'] }} }}
routes: {{ purged: {{ hosts: [purged.test], paths: ['/{{*rest}}'], upstream: purged, authenticate: [none], cache: {{}} }} }}",
        upstream.url()
    ));
    let ask = |node: u64, path: &str| dev().client(node).send(get(path).host("purged.test")).ok();
    let number = |node: u64, path: &str| ask(node, path).text().parse::<usize>().unwrap();
    for round in 0..3 {
        let before: Vec<usize> = (1..=3).flat_map(|node| [number(node, "/a/b"), number(node, "/c")]).collect();
        for node in 1..=3 {
            assert_eq!(number(node, "/a/b"), before[node as usize * 2 - 2], "the response must come from the cache");
        }
        let purged = ctl().json(["cache", "purge", "purged", "--path", "/a"]);
        assert!(list(&purged, "fence").iter().all(|node| text(node, "state") == "applied"), "{purged}");
        for node in 1..=3 {
            assert!(number(node, "/a/b") > before[5], "round {round}, node {node}");
            assert_eq!(number(node, "/c"), before[node as usize * 2 - 1], "other paths must stay cached");
        }
        ctl().json(["cache", "purge", "purged"]);
        assert!((1..=3).all(|node| number(node, "/c") > before[5]), "round {round}");
    }
    for purged in ["/d+e", "/d%2be"] {
        let cached = || ["/d+e/f", "/d%2Be/f"].map(|path| number(1, path));
        let before = cached();
        assert_eq!(cached(), before, "the responses must come from the cache");
        ctl().json(["cache", "purge", "purged", "--path", purged]);
        assert!(cached().iter().all(|after| !before.contains(after)), "a purge of {purged} must reach both spellings");
    }
    let answer = ask(2, "/c");
    assert!(answer.headers["cache-status"].to_str().unwrap().starts_with("quorate; hit; ttl=86"), "{answer}");
    eventually("the metrics count cache use", || {
        let metrics = dev().ops(2).send(get("/metrics")).ok().text();
        let of_route = |line: &&str| line.contains("route=\"purged\"") && line.contains("result=\"hit\"");
        let hits = metrics.lines().find(of_route).map(|line| line.rsplit(' ').next().unwrap().to_owned());
        match hits.and_then(|hits| hits.parse::<u64>().ok()) {
            Some(4..) if metrics.contains("quorate_cache_bytes{route=\"purged\"}") => Ok(()),
            _ => Err(metrics),
        }
    });
}

#[test]
fn a_write_invalidates_cached_responses_on_other_nodes() {
    let upstream = counting();
    ctl().apply(&format!(
        "upstreams: {{ written: {{ targets: ['{}'] }} }}
routes: {{ written: {{ hosts: [written.test], paths: ['/{{*rest}}'], upstream: written, authenticate: [none], cache: {{}} }} }}",
        upstream.url()
    ));
    let ask = |node: u64, path: &str| dev().client(node).send(get(path).host("written.test")).ok().text();
    let before: Vec<String> = (1..=3).flat_map(|node| [ask(node, "/a?b=c"), ask(node, "/other")]).collect();
    dev().client(1).send(call("PUT", "/a?b=c").host("written.test")).ok();
    for node in 1..=3 {
        let place = node as usize * 2 - 2;
        eventually("the other nodes invalidate their cached response", || {
            let now = ask(node, "/a?b=c");
            if now == before[place] { Err(format!("node {node} still has {now}")) } else { Ok(()) }
        });
        assert_eq!(ask(node, "/other"), before[place + 1], "other paths must stay cached");
    }
}

#[test]
#[ignore = "tools"]
fn the_http_cache_conformance_suite_passes() {
    let Some(node) = programs::installed("node") else { return };
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("identity_provider");
    if !folder.join("node_modules/http-cache-tests").is_dir() {
        return programs::skip("http-cache-tests is not installed: npm ci --prefix tests/identity_provider");
    }
    let port = free_port();
    ctl().apply(&format!(
        "upstreams: {{ suite: {{ targets: ['http://127.0.0.1:{port}'] }} }}
routes:
  suite: {{ hosts: [127.0.0.1], paths: ['/test/{{*rest}}'], upstream: suite, authenticate: [none], cache: {{ ttl: 30s, ignore_headers: [Req-Num, 'Test-*'] }} }}
  suite-state: {{ hosts: [127.0.0.1], paths: ['/config/{{*rest}}', '/state/{{*rest}}'], upstream: suite, authenticate: [none] }}",
    ));
    let mut command = Command::new(node);
    command.arg("cache_suite.mjs").current_dir(&folder);
    command.env("PORT", port.to_string()).env("BASE", format!("http://{}", dev().ready().nodes[0].gateway));
    let ran = command.output().expect("Node.js starts");
    let summary: serde_json::Value = serde_json::from_slice(&ran.stdout)
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(&ran.stderr)));
    assert_eq!(summary["failed"], serde_json::json!({}), "{summary:#}");
    assert!(summary["required"].as_u64() >= Some(150), "{summary:#}");
}
