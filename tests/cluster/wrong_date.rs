//! Temporarily wrong dates. One node's date does not affect the cluster, and a step of all clocks has no lasting effect
//! until it is accepted.

use proto::admin::{AcceptDateRequest, dates_client::DatesClient};
use rustix::process::Signal;
use serde_json::json;
use std::{fs, ops::Range};
use tests::{
    Cluster, Upstream,
    admin::{self, now_ms},
    client::{Call, get},
    cluster::Node,
    eventually,
    json::{Value, number, text},
    runtime::runtime,
};

const MINUTE_MS: u64 = 60 * 1000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
const SECRET: &str = "a_secret_of_more_than_thirty_two_bytes";

/// Five years.
const AHEAD_MS: u64 = 5 * 365 * 24 * 60 * 60 * 1000;

/// Sets the clock offset in the node's fault injection file.
pub(super) fn tell(node: &Node, utc_offset_ms: u64) {
    tell_signed(node, utc_offset_ms.cast_signed());
}

fn tell_signed(node: &Node, utc_offset_ms: i64) {
    let file = node.directory.join("faults.toml");
    fs::write(file.with_extension("new"), format!("utc_offset_ms = {utc_offset_ms}\n")).unwrap();
    fs::rename(file.with_extension("new"), file).unwrap();
}

pub(super) fn run(node: &mut Node) {
    let file = node.directory.join("faults.toml");
    node.run_with(|command| {
        command.arg("--unsafe-test-faults").arg(file);
    });
}

/// The expiry time of each node's certificate.
fn ends(cluster: &Cluster) -> Vec<u64> {
    (1..=3)
        .map(|place| {
            let status = cluster.node(place).ops().send(get("/status")).ok().json();
            status["certificate"]["not_after_ms"].as_u64().unwrap()
        })
        .collect()
}

#[test]
fn a_node_with_a_wrong_date_reconnects_once_the_date_is_corrected() {
    let mut cluster = Cluster::start(3);
    let before = ends(&cluster);
    cluster.node(2).wait_for_authority_key();
    // The node starts with the wrong date and cannot detect it. It signs a certificate that no other node accepts.
    let node = cluster.node_mut(2);
    tell(node, AHEAD_MS);
    node.kill();
    run(node);
    eventually("the node has signed a certificate with the wrong date", || {
        let log = cluster.node(2).process.as_ref().unwrap().stderr();
        if log.contains("it has signed a new one") { Ok(()) } else { Err(log) }
    });

    // Once the date is correct, the node signs a new certificate and reconnects to the cluster.
    tell(cluster.node(2), 0);
    cluster.node_mut(2).wait_ready();
    assert!(ends(&cluster)[1] < before[1] + AHEAD_MS / 2);
    cluster.ctl().json_soon(&["cluster", "status"]);
    let made = cluster.ctl_at(2).json_soon(&["cluster", "join-token"]);
    assert!(text(&made, "token").starts_with("qj_"));
}

pub(super) fn tell_all(cluster: &Cluster, utc_offset_ms: u64) {
    cluster.nodes.iter().for_each(|node| tell(node, utc_offset_ms));
}

/// Kills all nodes, and starts them with this clock offset.
pub(super) fn restart_all(cluster: &mut Cluster, utc_offset_ms: u64) {
    cluster.nodes.iter_mut().for_each(Node::kill);
    tell_all(cluster, utc_offset_ms);
    cluster.nodes.iter_mut().for_each(run);
    for node in &mut cluster.nodes {
        node.wait_ready();
    }
}

/// Three nodes whose dates the test sets, and a key that has spent its quota on `/quota`.
fn with_spent_quota(upstream: &Upstream, window: &str) -> (Cluster, String) {
    let mut cluster = Cluster::start_with(3, &[("APP_SECRET", SECRET)]);
    cluster.nodes.iter().for_each(Node::wait_for_authority_key);
    restart_all(&mut cluster, 0);
    cluster.ctl().apply(&format!(
        "upstreams: {{ api: {{ targets: ['{}'] }} }}
issuers: {{ app: {{ issuer: app, audiences: [api], shared_secret: 'env:APP_SECRET' }} }}
consumers: {{ acme: {{}} }}
limits: {{ quota: {{ quota: 1/{window}, per: consumer }} }}
routes:
  quota: {{ paths: [/quota], upstream: api, policies: off, limits: [quota] }}
  free: {{ paths: [/free], upstream: api, policies: off, authenticate: [api_key, token] }}",
        upstream.url()
    ));
    let key = cluster.ctl().key("acme");
    assert_eq!([1, 1].map(|place| status(&cluster, place, &get("/quota").key(&key))), [200, 429]);
    (cluster, key)
}

/// A request with a token that was issued just now by a clock with this offset.
fn with_token(utc_offset_ms: u64) -> Call {
    let now = (now_ms() + utc_offset_ms) / 1000;
    let claims = json!({ "iss": "app", "aud": "api", "sub": "alice", "iat": now, "exp": now + 900 });
    get("/free").bearer(&tests::token::hs256(SECRET, claims))
}

/// The status of a request, which is repeated while the node has no lease.
fn status(cluster: &Cluster, place: usize, call: &Call) -> u16 {
    eventually("the node decides a request", || match cluster.node(place).client().send(call.clone()) {
        answer if answer.status == 503 => Err(answer.to_string()),
        answer => Ok(answer.status),
    })
}

fn wait_for_status(cluster: &Cluster, call: &Call, wanted: u16) {
    eventually(&format!("every node responds with {wanted}"), || {
        let statuses = [1, 2, 3].map(|place| status(cluster, place, call));
        if statuses == [wanted; 3] { Ok(()) } else { Err(format!("{statuses:?}")) }
    });
}

/// Waits until every node's certificate ends within these days from now.
fn wait_for_ends(cluster: &Cluster, days: Range<u64>) {
    eventually("the nodes have renewed their certificates", || {
        let left: Vec<u64> = ends(cluster).iter().map(|end| end.saturating_sub(now_ms()) / DAY_MS).collect();
        if left.iter().all(|left| days.contains(left)) { Ok(()) } else { Err(format!("{left:?}")) }
    });
}

fn days_ahead(cluster: &Cluster) -> u64 {
    let wall_ms = number(&cluster.ctl().json_soon(&["cluster", "clock"]), "wall_ms");
    (wall_ms + DAY_MS / 2 - now_ms()) / DAY_MS
}

#[test]
#[ignore = "nodes"]
fn a_step_of_all_clocks_that_is_corrected_loses_nothing() {
    // Longer than a month, and than the life of the nodes' certificates.
    const STEP_MS: u64 = 40 * DAY_MS;
    let upstream = Upstream::echo();
    let (mut cluster, key) = with_spent_quota(&upstream, "month");
    let ctl = cluster.ctl();
    let expiring = |life| ctl.json_soon(&["keys", "create", "--consumer", "acme", "--expires", life]);
    let with_key = |created: &Value| get("/free").key(text(created, "key"));
    let (earlier, spent) = (with_key(&expiring("1d")), get("/quota").key(&key));
    let deputy = cluster.node(1).directory.join("deputy.toml");
    ctl.json([
        "operators",
        "create",
        "deputy",
        "--role",
        "admin",
        "--expires",
        "1d",
        "--out",
        deputy.to_str().unwrap(),
    ]);

    // Credentials follow the new date, which may be right. Quotas do not.
    tell_all(&cluster, STEP_MS);
    wait_for_status(&cluster, &earlier, 401);
    wait_for_ends(&cluster, 69..71);
    let meanwhile = expiring("1h");
    assert!(meanwhile["notices"].to_string().contains("40d ahead"), "{meanwhile}");
    ctl.json_soon(&["keys", "rotate", text(&meanwhile, "id"), "--overlap", "10min"]);
    let revoked = ctl.run_json(["tokens", "revoke", "--issuer", "app", "--subject", "bob"]).refused(1);
    assert_eq!(text(&revoked, "type"), "date_pending");
    // The deputy has expired by the new date, so it cannot take over.
    let demoted = ctl.run_json(["operators", "update", "admin", "--role", "viewer"]).refused(1);
    assert_eq!(text(&demoted, "type"), "last_admin");

    for has_restarted in [false, true] {
        if has_restarted {
            restart_all(&mut cluster, STEP_MS);
        }
        let calls = [&spent, &earlier, &with_token(0), &with_token(STEP_MS), &with_key(&meanwhile)];
        for place in 1..=3 {
            assert_eq!(calls.map(|call| status(&cluster, place, call)), [429, 401, 401, 200, 200], "{has_restarted}");
        }
        assert_eq!(days_ahead(&cluster), 0);
    }

    tell_all(&cluster, 0);
    wait_for_status(&cluster, &earlier, 200);
    assert_eq!([&spent, &with_token(0)].map(|call| status(&cluster, 1, call)), [429, 200]);
    wait_for_ends(&cluster, 29..31);
    assert_eq!(days_ahead(&cluster), 0);
}

/// How far the cluster's date is ahead of this machine's, at least and at most.
fn ahead_ms(cluster: &Cluster) -> (i64, i64) {
    let before_ms = now_ms();
    let wall_ms = number(&cluster.ctl().json_soon(&["cluster", "clock"]), "wall_ms").cast_signed();
    (wall_ms - now_ms().cast_signed(), wall_ms - before_ms.cast_signed())
}

#[test]
#[ignore = "nodes"]
fn a_short_excursion_of_all_clocks_leaves_no_trace() {
    let upstream = Upstream::echo();
    let (cluster, _) = with_spent_quota(&upstream, "month");
    let ctl = cluster.ctl();
    let key = |life| {
        let created = ctl.json_soon(&["keys", "create", "--consumer", "acme", "--expires", life]);
        get("/free").key(text(&created, "key"))
    };
    let (expired, expiring) = (key("1s"), key("90s"));
    for (step_ms, call) in [(100_000, expiring), (50 * MINUTE_MS, with_token(0))] {
        tell_all(&cluster, step_ms);
        wait_for_status(&cluster, &call, 401);
        assert!(ahead_ms(&cluster).0 < 1_000, "the date has followed a step of {step_ms} ms");
        tell_all(&cluster, 0);
        wait_for_status(&cluster, &call, 200);
    }

    // Clocks that go back revive no credential.
    wait_for_status(&cluster, &expired, 401);
    cluster.nodes.iter().for_each(|node| tell_signed(node, -120_000));
    eventually("all clocks are behind", || {
        let health = ctl.run_json(["cluster", "health"]);
        if health.stdout.matches("behind the cluster's").count() == 3 { Ok(()) } else { Err(health) }
    });
    assert_eq!([1, 2, 3].map(|place| status(&cluster, place, &expired)), [401; 3]);
    tell_all(&cluster, 0);
    super::health::becomes(&ctl, "ok", &[]);
}

#[test]
#[ignore = "nodes"]
fn a_revocation_covers_a_step_of_up_to_an_hour() {
    let upstream = Upstream::echo();
    let (cluster, _) = with_spent_quota(&upstream, "month");
    let (ctl, step_ms) = (cluster.ctl_at(cluster.leader()), 50 * MINUTE_MS);
    tell_all(&cluster, step_ms);
    wait_for_status(&cluster, &with_token(0), 401);
    let stolen = with_token(step_ms);
    wait_for_status(&cluster, &stolen, 200);
    let revoked = ctl.json_soon(&["tokens", "revoke", "--issuer", "app", "--subject", "alice"]);
    assert!(revoked["notices"].to_string().contains("next 50min are rejected too"), "{revoked}");
    assert_eq!([1, 2, 3].map(|place| status(&cluster, place, &stolen)), [401; 3]);

    // The revocation ends at the new date.
    tell_all(&cluster, step_ms + 10 * MINUTE_MS);
    wait_for_status(&cluster, &with_token(step_ms + 10 * MINUTE_MS), 200);
}

#[test]
#[ignore = "nodes"]
fn one_slow_clock_does_not_steer_the_date_while_a_voter_is_down() {
    let mut cluster = Cluster::start_changed(3, crate::dated::obey_faults);
    let leader = cluster.leader();
    let (slow, down) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.node_mut(down).stop();
    tell_signed(cluster.node(slow), -120_000);
    // The leader checks its clock every 2 s. A date that slews would lose half a second.
    let end_ms = now_ms() + 5_000;
    eventually("the date has stayed right for 5 s", || {
        let (_, most_ms) = ahead_ms(&cluster);
        assert!(most_ms > -300, "the date is {most_ms} ms off");
        if now_ms() < end_ms { Err("not yet") } else { Ok(()) }
    });
    assert_eq!(cluster.leader(), leader);
}

#[test]
#[ignore = "nodes"]
fn a_step_is_followed_when_an_admin_accepts_it() {
    let upstream = Upstream::echo();
    let (cluster, key) = with_spent_quota(&upstream, "day");
    let accept = ["cluster", "accept-date", "--yes"];
    let revision = number(&cluster.status(), "revision");
    let unchanged = cluster.ctl().json(accept);
    assert_eq!((number(&unchanged, "step_ms"), number(&unchanged, "revision")), (0, revision));

    tell_all(&cluster, 2 * DAY_MS);
    let leader = cluster.leader();
    eventually("the leader logs the remedy", || {
        let log = cluster.node(leader).process.as_ref().unwrap().stderr();
        if log.contains("quoratectl cluster accept-date") { Ok(()) } else { Err(log) }
    });

    // A confirmation of that step does not cover a second one on top of it.
    tell_all(&cluster, 4 * DAY_MS);
    let follower = leader % 3 + 1;
    let refused = runtime().block_on(async {
        let channel = admin::connect(cluster.ctl().context(), &cluster.node(follower).cluster).await;
        let request = AcceptDateRequest { write: Some(admin::write_options()), step_ms: Some(2 * DAY_MS) };
        DatesClient::new(channel).accept_date(request).await.unwrap_err()
    });
    assert!(refused.message().contains("now 4d ahead"), "{refused}");
    assert_eq!(days_ahead(&cluster), 0);

    // The node then remembers the denial, which must end with the window.
    assert_eq!(status(&cluster, 1, &get("/quota").key(&key)), 429);
    let accepted = cluster.ctl_at(follower).json(accept);
    assert!(number(&accepted, "step_ms").abs_diff(4 * DAY_MS) < 60_000, "{accepted}");
    assert_eq!(status(&cluster, 1, &get("/quota").key(&key)), 200);
    let audit = cluster.ctl().run(["audit"]).stdout;
    assert!(audit.contains("date-accepted"), "{audit}");
}

#[test]
#[ignore = "nodes"]
fn wrong_clocks_at_a_boot_end_no_window_and_revocations_work_meanwhile() {
    const STEP_MS: u64 = 15 * DAY_MS;
    let upstream = Upstream::echo();
    let (mut cluster, key) = with_spent_quota(&upstream, "day");
    let (ctl, spent) = (cluster.ctl(), get("/quota").key(&key));
    let health_says = |words: &str| {
        eventually(words, || {
            Some(ctl.run_json(["cluster", "health"])).filter(|it| it.stdout.contains(words)).ok_or("not yet")
        });
    };
    // The second boot finds the note of the first.
    for _ in 0..2 {
        restart_all(&mut cluster, STEP_MS);
        health_says("follows within 15 minutes");
        assert_eq!((days_ahead(&cluster), status(&cluster, 1, &spent)), (0, 429));
    }
    let (stolen, leaked) = (with_token(STEP_MS), ctl.json_soon(&["keys", "create", "--consumer", "acme"]));
    let calls = [stolen, get("/free").key(text(&leaked, "key"))];
    calls.iter().for_each(|call| wait_for_status(&cluster, call, 200));
    ctl.json_soon(&["tokens", "revoke", "--issuer", "app", "--subject", "alice"]);
    ctl.json_soon(&["keys", "revoke", text(&leaked, "id")]);
    assert_eq!(calls.map(|call| status(&cluster, 2, &call)), [401; 2]);

    tell_all(&cluster, 0);
    super::health::becomes(&ctl, "ok", &[]);
    assert_eq!((days_ahead(&cluster), status(&cluster, 1, &spent)), (0, 429));
    tell_all(&cluster, STEP_MS);
    health_says("waits for an admin");
}

#[test]
#[ignore = "nodes"]
fn a_voter_that_was_paused_beyond_its_certificate_reconnects() {
    let upstream = Upstream::echo();
    let (mut cluster, key) = with_spent_quota(&upstream, "month");
    let paused = cluster.leader() % 3 + 1;
    cluster.node_mut(paused).process.as_mut().unwrap().signal(Signal::STOP);
    tell_all(&cluster, 40 * DAY_MS);
    // A restart closes the connections to the paused node, which its certificate no longer opens.
    let others = || (1..=3).filter(|place| *place != paused);
    others().for_each(|place| cluster.node_mut(place).kill());
    others().for_each(|place| run(cluster.node_mut(place)));
    for place in others() {
        cluster.node_mut(place).wait_ready();
    }
    cluster.node_mut(paused).process.as_mut().unwrap().signal(Signal::CONT);
    wait_for_ends(&cluster, 69..71);
    wait_for_status(&cluster, &get("/free").key(&key), 200);
}

#[test]
#[ignore = "nodes"]
fn a_window_that_a_pending_step_ends_takes_no_grant_and_names_a_short_wait() {
    let upstream = Upstream::echo();
    let (cluster, key) = with_spent_quota(&upstream, "month");
    tell_all(&cluster, 40 * DAY_MS);
    eventually("the wait is short", || {
        let reply = cluster.node(1).client().send(get("/quota").key(&key));
        let wait = reply.header("retry-after").and_then(|seconds| seconds.parse::<u64>().ok());
        if reply.status == 429 && wait.is_some_and(|seconds| seconds <= 900) { Ok(()) } else { Err(reply.status) }
    });
    let grant = || cluster.ctl().run_json("limits grant quota --subject acme --amount 5".split(' '));
    assert_eq!(text(&grant().refused(1), "type"), "date_pending");
    cluster.ctl().json(["cluster", "accept-date", "--yes"]);
    grant().done();
}

#[test]
fn a_step_can_be_accepted_on_a_low_disk() {
    let mut cluster = Cluster::start(1);
    cluster.node_mut(1).environment.push(("QUORATE_DISK_FREE_MIN", "1000000GiB".to_owned()));
    restart_all(&mut cluster, 0);
    tell_all(&cluster, 2 * DAY_MS);
    eventually("the step is pending", || {
        let health = cluster.ctl().run_json(["cluster", "health"]);
        if health.stdout.contains("date_pending") { Ok(()) } else { Err(health) }
    });
    cluster.ctl().json(["cluster", "accept-date", "--yes"]);
    assert_eq!(days_ahead(&cluster), 2);
    assert!(cluster.ctl().run(["audit"]).stdout.contains("date-accepted"));
}
