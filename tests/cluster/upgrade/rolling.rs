//! Clusters that mix this build with the previous release, which is built from the git history. That takes minutes:
//!
//!     cargo test -p tests --test cluster upgrade::rolling -- --ignored

mod unfinalized;

use std::{net::Ipv4Addr, path::Path, process::Command};
use tests::{
    Client, Cluster, Upstream,
    balancer::Balancer,
    client::get,
    cluster::{Node, PATIENT},
    eventually,
    json::{list, number, text},
    load::Load,
    occupancy::Occupancy,
    partition::Links,
    releases::Release,
    streams::{Backend, PIECES, Talker},
    witness::Witness,
};

#[test]
#[ignore = "release: builds the release before, which takes minutes"]
fn leadership_is_transferred_between_releases_in_both_directions() {
    let older = Release::last().quorate();
    let mut cluster = Cluster::start_changed(3, |node| {
        if node.name == "n1" {
            node.program.clone_from(&older);
        }
        node.environment.push((PATIENT.0, PATIENT.1.to_owned()));
    });
    // With the third voter down, each transfer needs the vote of the other release.
    assert_eq!(cluster.node_mut(3).stop(), Some(0));
    for target in [2, 1, 2, 1] {
        let term = number(&cluster.status(), "term");
        cluster.ctl().json(["cluster", "transfer-leader", &target.to_string()]);
        assert_eq!(cluster.leader(), target);
        assert_eq!(number(&cluster.status(), "term"), term + 1, "the first election must succeed");
        cluster.ctl().apply(&format!("consumers: {{ after-{term}: {{}} }}"));
    }
}

#[test]
#[ignore = "release: builds the release before, which takes minutes"]
fn a_leader_behind_a_closed_port_hands_over_beside_older_voters() {
    let older = Release::last().quorate();
    for upgraded in [1, 2] {
        let links = Links::default();
        let mut cluster = Cluster::start_changed(3, |node| {
            node.program.clone_from(&older);
            links.attach(node);
        });
        for place in 1..=upgraded {
            let node = cluster.node_mut(place);
            node.stop();
            node.program = tests::programs::quorate().into();
            node.run();
            node.wait_ready();
        }
        cluster.ctl().json_soon(&["cluster", "transfer-leader", "1"]);
        links.close(cluster.node(1), false);
        cluster.ctl_at(3).json_soon(&["consumers", "create", "acme"]);
        cluster.node_mut(2).wait_ready();
        cluster.node_mut(3).wait_ready();
    }
}

#[test]
#[ignore = "release: builds the release before, which takes minutes"]
fn credit_teams_and_places_outlast_an_upgrade_that_loses_a_member() {
    const CREDIT: u64 = 1_000_000;
    let (older, today) = (Release::last().quorate(), tests::programs::quorate());
    let mut cluster = Cluster::start_changed(4, |node| {
        node.program.clone_from(&older);
        node.environment.push(("QUORATE_TIMING", "wan".to_owned()));
    });
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    let (echo, upstream) = (Upstream::echo(), Occupancy::start(Ipv4Addr::LOCALHOST.into()));
    cluster.apply_example(&echo.url());
    cluster.ctl().apply("teams: { web: { hosts: [web.test], targets: [127.0.0.1] } }");
    let resources = format!(
        r#"
upstreams: {{ site: {{ targets: ["{}"] }} }}
consumers: {{ buyer: {{}} }}
limits:
  paid: {{ quota: 10/month, per: consumer }}
  places: {{ in_flight: 2, per: consumer }}
routes:
  paid: {{ hosts: [web.test], paths: [/paid/length], upstream: site, limits: [paid] }}
  places: {{ hosts: [web.test], paths: [/places/slow], upstream: site, limits: [places] }}
policies: {{ visitors: "permit(principal, action, resource);" }}
"#,
        upstream.url()
    );
    cluster.ctl().run_file("apply", &resources, &["--owner", "web"]).done();
    cluster.ctl().json(format!("limits grant paid --subject buyer --amount {CREDIT} --id order-1 --credit").split(' '));
    let (key, client) = (cluster.ctl().key("buyer"), Client::new(&balancer.address));
    eventually("the balancer has found the nodes", || {
        let answer = client.try_send(get("/open/x"))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });
    let loads = [
        (2, "web.test", "/paid/length", [200, 200]),
        (4, "web.test", "/places/slow", [200, 429]),
        (1, "other.test", "/guarded/x", [401, 403]),
    ]
    .map(|(callers, host, path, expected)| {
        Load::start(callers, |_| {
            let (client, key) = (client.clone(), key.clone());
            move || {
                let answer = client.try_send(get(path).host(host).key(&key))?;
                if expected.contains(&answer.status) { Ok(()) } else { Err(format!("{path}: {answer}")) }
            }
        })
    });
    change(&mut cluster, 1, today, &loads);
    change(&mut cluster, 4, today, &loads);
    // A voter of the older release leaves half way.
    assert_eq!(cluster.nodes.remove(2).stop(), Some(0));
    cluster.ctl().json_soon(&["members", "remove", "n3"]);
    cluster.wait_until_voting(3);
    for (place, program) in [(2, today), (1, older.as_path()), (1, today)] {
        change(&mut cluster, place, program, &loads);
    }
    cluster.ctl().json_soon(&["cluster", "finalize-upgrade", "--yes"]);
    change(&mut cluster, 2, today, &loads);
    for load in loads {
        assert_eq!(load.stop().failures, Vec::<String>::new());
    }
    assert_eq!(upstream.take_peak("places"), 2);
    let served = upstream.arrived("paid");
    eventually("the bill and the balance match what was served", || {
        let report = cluster.ctl().json(["limits", "report", "paid"]);
        let sum = |figure| list(&report, "").iter().map(|row| number(row, figure)).sum::<u64>();
        let usage = cluster.ctl().json(["limits", "usage", "paid", "--subject", "buyer"]);
        let found = [sum("used"), sum("credit_used"), number(&usage, "credit_left")];
        if found == [served, served - 10, CREDIT + 10 - served] {
            Ok(())
        } else {
            Err(format!("{served}: {report} {usage}"))
        }
    });
}

fn version(program: &Path) -> String {
    let printed = Command::new(program).arg("--version").output().unwrap().stdout;
    String::from_utf8(printed).unwrap().split_whitespace().nth(1).unwrap().to_owned()
}

/// Gracefully restarts a node with `program`. Then checks that revocation works on all nodes and that traffic flows.
fn change(cluster: &mut Cluster, place: usize, program: &Path, loads: &[Load]) {
    assert_eq!(cluster.node_mut(place).stop(), Some(0));
    cluster.node_mut(place).program = program.to_owned();
    cluster.node_mut(place).run();
    cluster.node_mut(place).wait_ready();
    let made = cluster.ctl().json_soon(&["keys", "create", "--consumer", "acme"]);
    let call = || get("/guarded/x").key(text(&made, "key"));
    cluster.nodes.iter().for_each(|node| drop(node.client().send(call()).ok()));
    let revoked = cluster.ctl().json(["keys", "revoke", text(&made, "id")]);
    assert!(list(&revoked, "fence").iter().all(|node| text(node, "state") != "pending"), "{revoked}");
    cluster.nodes.iter().for_each(|node| drop(node.client().send(call()).problem(401, "unauthenticated")));
    loads.iter().for_each(|load| load.wait_for_more(10));
}

#[test]
#[ignore = "release: builds the release before, which takes minutes"]
fn a_rolling_upgrade_and_its_rollback_fail_no_request() {
    let (older, today) = (Release::last().quorate(), tests::programs::quorate());
    let mut cluster = Cluster::start_changed(3, |node| {
        node.program.clone_from(&older);
        // Longer timeouts, so that a busy machine does not isolate a node.
        node.environment.push(("QUORATE_TIMING", "wan".to_owned()));
    });
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    let (upstream, backend, witness) = (Upstream::echo(), Backend::start(), Witness::new());
    cluster.apply_example(&upstream.url());
    cluster.ctl().apply(&format!(
        r#"
upstreams: {{ slow: {{ targets: ["{}"] }}, witness: {{ targets: ["{}"] }} }}
limits:
  pace: {{ rate: 200/s, burst: 50, per: key }}
  plan: {{ quota: 300/month, per: key }}
routes:
  slow: {{ paths: ["/slow/{{*rest}}"], upstream: slow }}
  paced: {{ paths: [/paced], upstream: witness, limits: [pace] }}
  planned: {{ paths: [/planned], upstream: witness, limits: [plan] }}
policies:
  all: |
    permit(principal in Role::"reader", action, resource);
"#,
        backend.url(),
        witness.url()
    ));
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
    let client = Client::new(&balancer.address);
    eventually("the balancer has found the nodes", || {
        let answer = client.try_send(get("/guarded/x").key(&key))?;
        if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
    });

    // First exhaust a quota. It must stay exhausted across leader changes.
    let direct: Vec<Client> = cluster.nodes.iter().map(Node::client).collect();
    let crowd = witness.crowd(direct.clone(), &get("/planned").key(&key));
    crowd.wait_until_refused(20);
    drop(crowd);
    assert_eq!(witness.admitted(), 300);
    witness.forget();
    let limited = witness.crowd(direct, &get("/paced").key(&key));
    let loads = [
        Load::start(2, |_| {
            let (client, key) = (client.clone(), key.clone());
            move || {
                let answer = client.try_send(get("/guarded/x").key(&key))?;
                if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
            }
        }),
        Load::start(2, |_| {
            let (client, key) = (client.clone(), key.clone());
            move || {
                let answer = client.try_send(get("/slow/stream").key(&key))?;
                if answer.body.len() == PIECES * 5 { Ok(()) } else { Err(answer.to_string()) }
            }
        }),
        Load::start(4, |_| {
            let mut talker = Talker::new(&balancer.address, "/slow/socket", &key);
            move || talker.talk()
        }),
    ];
    loads.iter().for_each(|load| load.wait_for_more(10));

    change(&mut cluster, 1, today, &loads);
    let told = cluster.ctl_at(1).run(["cluster", "status"]);
    println!("{told}");
    assert!(told.stdout.contains(&version(&older)) && told.stdout.contains(&version(today)), "{told}");
    let raises_level = cluster.status()["feature_level"] != machine::FEATURE_LEVEL_MAX;
    if raises_level {
        // Nodes of the previous release do not support the new feature level.
        let waits = format!("the upgrade waits for n2 ({0}), n3 ({0})", version(&older));
        assert!(told.stderr.contains(&waits), "{told}");
        let early = cluster.ctl_at(1).run_json(["cluster", "finalize-upgrade", "--yes"]);
        assert!(early.code != 0 && early.stderr.contains("feature_level"), "{early}");
    }
    // Each release must get answers to its questions from the other.
    for place in [1, 2] {
        let health = cluster.ctl_at(place).run(["-o", "json", "upstreams", "health"]);
        assert!(health.code == 0 && !health.stdout.contains("unreachable"), "{health}");
    }
    change(&mut cluster, 2, today, &loads);
    change(&mut cluster, 3, today, &loads);
    // Roll all nodes back, then upgrade them again and finalize.
    for program in [older.as_path(), today] {
        for place in [3, 1, 2] {
            change(&mut cluster, place, program, &loads);
        }
    }
    let told = cluster.ctl().run(["cluster", "status"]);
    println!("{told}");
    assert_eq!(told.stderr.contains("quoratectl cluster finalize-upgrade"), raises_level, "{told}");
    println!("{}", cluster.ctl().run(["cluster", "finalize-upgrade", "--yes"]));
    let status = cluster.status();
    assert_eq!(status["feature_level"], status["feature_level_max"], "{status}");
    loads.iter().for_each(|load| load.wait_for_more(50));

    for (what, load) in ["requests", "streams", "WebSockets"].into_iter().zip(loads) {
        let report = load.stop();
        println!("{what}: {} in order, {} not", report.done, report.failures.len());
        assert!(report.failures.is_empty(), "{what}: {:#?}", report.failures);
    }
    println!("{:?} answers under a limit, {} admitted", limited.stop(), witness.admitted());
    witness.never_above(50, 200);
    for node in &cluster.nodes {
        node.client().send(get("/planned").key(&key)).problem(429, "rate-limited");
    }
}
