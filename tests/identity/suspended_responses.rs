//! Suspensions that count an upstream's responses: on several nodes, with a broken upstream, in shadow mode, and with a
//! notice.

use aws_lc_rs::digest::{SHA256, digest};
use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
};
use tests::{
    Cluster, Upstream,
    client::{Call, get},
    eventually,
    json::{Value, find, list, text},
    upstream::Reply,
};

/// Adds the routes `login`, which needs no key, and `orders`. Their upstream responds to everything with 401.
fn add_routes(cluster: &Cluster, rule: &str) -> Upstream {
    let upstream = Upstream::with(|_| Reply { status: 401, ..Reply::default() });
    cluster.ctl().apply(&format!(
        "upstreams: {{ app: {{ targets: ['{}'] }} }}
consumers: {{ acme: {{}} }}
routes:
  login: {{ paths: [/login], upstream: app, authenticate: [none], policies: off }}
  orders: {{ paths: [/orders], upstream: app, policies: off }}
{}",
        upstream.url(),
        file(rule)
    ));
    upstream
}

fn file(rule: &str) -> String {
    format!("suspensions: {{ failures: {{ statuses: [401], for: 15min, {rule} }} }}")
}

fn login(client: &str) -> Call {
    get("/login").header("x-forwarded-for", client)
}

fn listed(cluster: &Cluster, count: usize) -> Vec<Value> {
    eventually(&format!("{count} callers are listed"), || {
        let all = cluster.ctl().json_soon(&["suspensions", "list"]);
        if list(&all, "").len() == count { Ok(list(&all, "").to_vec()) } else { Err(all.to_string()) }
    })
}

/// Waits until the cluster has given a node this result for at least `count` batches.
fn wait_for_batches(cluster: &Cluster, place: usize, result: &str, count: u64) {
    let series = format!("quorate_limit_waits_total{{result=\"{result}\"}} ");
    eventually("the batches are counted", || {
        let metrics = cluster.node(place).ops().send(get("/metrics")).ok().text();
        let found: Option<u64> = metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok());
        if found >= Some(count) { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// Kills the leader, and waits until the other two nodes serve again. Returns their places.
fn kill_the_leader(cluster: &mut Cluster) -> [usize; 2] {
    let leader = cluster.leader();
    cluster.node_mut(leader).kill();
    cluster.ctl().json_soon(&["consumers", "create", "witness"]);
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for place in others {
        cluster.node_mut(place).wait_ready();
    }
    others
}

#[test]
#[ignore = "nodes"]
fn guesses_on_three_nodes_are_suspended_across_a_change_of_leader() {
    // A batch is a tenth of `after`.
    const ALLOWED: usize = 30 + 3 * 3;
    let mut cluster = Cluster::start(3);
    let upstream = add_routes(&cluster, "after: 30/day, routes: [login], per: ip");
    for guess in 0..15 {
        assert_eq!(cluster.node(guess % 3 + 1).client().send(login("192.0.2.1")).status, 401);
    }
    (1..=3).for_each(|place| wait_for_batches(&cluster, place, "admitted", 1));
    listed(&cluster, 0);

    // The leader takes two uncounted guesses with it.
    let others = kill_the_leader(&mut cluster);
    for place in others.into_iter().cycle() {
        if upstream.seen().len() == ALLOWED || cluster.node(place).client().send(login("192.0.2.1")).status == 429 {
            break;
        }
    }
    assert!(upstream.seen().len() > 30, "{}", upstream.seen().len());
    assert_eq!(listed(&cluster, 1)[0]["caller"], "192.0.2.1");
    for place in others {
        // A request for another route is no further guess.
        let other_route = get("/orders").header("x-forwarded-for", "192.0.2.1");
        eventually("the node rejects the address", || match cluster.node(place).client().send(other_route.clone()) {
            answer if answer.status == 429 => Ok(answer.problem(429, "suspended")),
            answer => Err(answer.to_string()),
        });
        assert_eq!(cluster.node(place).client().send(login("192.0.2.2")).status, 401);
    }
}

#[test]
#[ignore = "nodes"]
fn a_broken_upstream_suspends_at_most_20_of_1000_keys() {
    let cluster = Cluster::start(1);
    let _upstream = add_routes(&cluster, "after: 1/day, per: key");
    let consumers = Vec::from_iter((0..300).map(|number| format!("c{number}: {{}}")));
    cluster.ctl().apply(&format!("consumers: {{ {} }}", consumers.join(", ")));
    let keys = Vec::from_iter((0..1_000).map(|number| format!("key-of-a-customer-{number:020}")));
    let row = |key: &String| {
        let hash = Vec::from_iter(digest(&SHA256, key.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")));
        hash.concat() + ",acme\n"
    };
    let rows = Vec::from_iter(keys.iter().map(row)).concat();
    cluster.ctl().run_with_input(["-o", "json", "keys", "import", "-"], &format!("sha256,consumer\n{rows}")).done();

    // In parts, because a worker lets only so many batches wait.
    let mut connection = cluster.node(1).client().connect().unwrap();
    for (part, keys) in (1..).zip(keys.chunks(100)) {
        for key in keys.iter().chain(keys) {
            assert_eq!(connection.send(get("/orders").key(key)).status, 401);
        }
        wait_for_batches(&cluster, 1, "refused", part * 100);
    }
    listed(&cluster, 20);
    let rejected = keys.iter().filter(|key| connection.send(get("/orders").key(key)).status == 429);
    assert_eq!(rejected.count(), 20);
    let health: Value = serde_json::from_str(&cluster.ctl().run_json(["cluster", "health"]).stdout).unwrap();
    let problem = find(list(&health, "problems"), "code", "suspensions_capped").unwrap_or_else(|| panic!("{health}"));
    assert!(text(problem, "message").contains("failures has reached its `suspended_max` of 20"), "{problem}");
}

#[test]
fn a_caller_that_is_still_over_the_rate_is_suspended_again_after_a_lift() {
    let cluster = Cluster::start(1);
    let _upstream = add_routes(&cluster, "after: 2/day, per: ip");
    let status = || cluster.node(1).client().send(login("192.0.2.1")).status;
    assert_eq!([status(), status(), status()], [401; 3]);
    for _ in 0..2 {
        let id = listed(&cluster, 1)[0]["id"].to_string();
        cluster.ctl().json(["suspensions", "lift", id.trim_matches('"')]);
        assert_eq!(status(), 401);
    }
    listed(&cluster, 1);
}

#[test]
fn a_shadow_rule_rejects_nothing_until_it_is_enforced() {
    let (cluster, shadow) = (Cluster::start(1), "after: 2/day, per: ip, mode: shadow");
    let (ctl, _upstream) = (cluster.ctl(), add_routes(&cluster, shadow));
    let status = || cluster.node(1).client().send(login("192.0.2.1")).status;
    assert_eq!([status(), status(), status()], [401; 3]);
    assert_eq!(listed(&cluster, 1)[0]["shadow"], true);
    assert_eq!(status(), 401);
    let table = ctl.run(["suspensions", "list"]).stdout;
    assert!(table.contains("MODE") && table.contains("shadow"), "{table}");
    let explained = ctl.json(["explain", "--client", "192.0.2.1", "GET", "/login"]);
    let note = "the shadow rule failures would suspend the ip 192.0.2.1";
    assert!(explained["allowed"] == true && text(&explained, "reason").ends_with(note), "{explained}");

    // The caller has used up its count, so its next failure is enough.
    ctl.apply(&file("after: 2/day, per: ip"));
    listed(&cluster, 0);
    assert_eq!(status(), 401);
    assert_eq!(listed(&cluster, 1)[0]["shadow"], false);
    eventually("the node rejects the address", || (status() == 429).then_some(()).ok_or("not yet"));

    let diff = ctl.run_file("diff", &file(&format!("{shadow}, notify: true")), &[]).to_string();
    assert!(diff.contains("lifts the rule's suspensions (1)") && diff.contains("has no webhook"), "{diff}");
    ctl.apply(&file(shadow));
    assert_eq!((status(), &listed(&cluster, 1)[0]["shadow"]), (401, &Value::Bool(true)));

    let deleted = ctl.run(["routes", "delete", "login"]);
    assert_eq!(deleted.code, 0, "{deleted}");
    let unknown = ctl.run_file("apply", &file("after: 2/day, per: ip, routes: [login]"), &[]);
    assert!(unknown.code != 0 && unknown.to_string().contains("unknown route"), "{unknown}");
    ctl.apply(&file("after: 2/day, per: ip, routes: [orders]"));
    let needed = ctl.run(["routes", "delete", "orders"]);
    assert!(needed.code != 0 && needed.to_string().contains("failures"), "{needed}");
}

#[test]
#[ignore = "nodes"]
fn a_notice_outlasts_its_leader_and_names_the_command_that_lifts() {
    let status = Arc::new(AtomicU16::new(500));
    let sent = Arc::clone(&status);
    let webhook = Upstream::with(move |_| Reply { status: sent.load(Ordering::Relaxed), ..Reply::default() });
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "whsec_c2VjcmV0").unwrap();
    let (url, path) = (webhook.url(), secret.path().to_str().unwrap());
    let mut cluster =
        Cluster::start_with(3, &[("QUORATE_KEY_NOTICES_URL", &url), ("QUORATE_KEY_NOTICES_SECRET_FILE", path)]);
    let _upstream = add_routes(&cluster, "after: 1/day, per: key, notify: true");
    let key = cluster.ctl().key("acme");
    (0..2).for_each(|_| drop(cluster.node(1).client().send(get("/orders").key(&key))));
    eventually("the first attempt", || webhook.seen().pop().ok_or("none"));

    let others = kill_the_leader(&mut cluster);
    status.store(204, Ordering::Relaxed);
    eventually("the new leader delivers the notice", || {
        let metrics = others.map(|place| cluster.node(place).ops().send(get("/metrics")).ok().text()).concat();
        metrics.contains("quorate_usage_notices_total{result=\"sent\"} 1").then_some(()).ok_or("not yet")
    });
    let attempts = webhook.seen();
    assert!(attempts.len() > 1 && attempts.iter().all(|attempt| attempt.body == attempts[0].body), "{attempts:?}");
    let (notice, suspension): (Value, _) = (serde_json::from_slice(&attempts[0].body).unwrap(), listed(&cluster, 1));
    let fields = ["type", "rule", "kind", "caller", "consumer"].map(|field| text(&notice, field));
    assert_eq!(fields, ["caller.suspended", "failures", "key", text(&suspension[0], "caller"), "acme"]);
    cluster.ctl().json(text(&notice, "lift").strip_prefix("quoratectl ").unwrap().split(' '));
    listed(&cluster, 0);
}
