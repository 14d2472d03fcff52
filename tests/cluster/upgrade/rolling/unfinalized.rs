//! A cluster of the previous release that was never finalized, and so is below the levels that this build serves.

use super::change;
use crate::cluster::upgrade::{
    archive::{Archive, assert_exits_for_its_level, finalize, releases},
    clusters::{assert_includes, assert_serve_nothing, wait_until_ready},
};
use machine::FEATURE_LEVEL_MIN;
use tests::{
    Client, Cluster, Upstream,
    balancer::Balancer,
    client::get,
    cluster::{Node, PATIENT},
    eventually,
    json::{list, number, text},
    load::Load,
    programs,
    releases::Release,
};

fn start(count: usize) -> Cluster {
    let older = Release::last().quorate();
    Cluster::start_at_level(count, FEATURE_LEVEL_MIN - 1, |node| {
        node.program.clone_from(&older);
        node.environment.push((PATIENT.0, PATIENT.1.to_owned()));
    })
}

#[test]
#[ignore = "release: builds the release before, which takes minutes"]
fn a_rolling_upgrade_stops_at_its_first_node_until_the_last_one_is_finalized() {
    let mut cluster = start(3);
    let Some(balancer) = Balancer::haproxy(&cluster.nodes) else { return };
    let upstream = Upstream::echo();
    cluster.apply_example(&upstream.url());
    let key = cluster.ctl().key("acme");
    let client = Client::new(&balancer.address);
    let call = move || {
        let response = client.try_send(get("/guarded/x").key(&key))?;
        if response.status == 200 { Ok(()) } else { Err(response.to_string()) }
    };
    eventually("the balancer has found the nodes", &call);
    let loads = [Load::start(2, |_| call.clone())];

    let node = cluster.node_mut(1);
    assert_eq!(node.stop(), Some(0));
    let older = std::mem::replace(&mut node.program, programs::quorate().to_owned());
    node.run();
    assert_exits_for_its_level(node);
    loads[0].wait_for_more(10);
    node.program = older;
    node.run();
    node.wait_ready();

    let raised = cluster.ctl().json_soon(&["cluster", "finalize-upgrade", "--yes"]);
    assert_eq!(raised["feature_level"], FEATURE_LEVEL_MIN);
    for place in 1..=3 {
        change(&mut cluster, place, programs::quorate(), &loads);
    }
    finalize(&cluster.ctl());
    loads[0].wait_for_more(10);
    let [load] = loads;
    assert_eq!(load.stop().failures, Vec::<String>::new());
}

#[test]
#[ignore = "release: builds the release before, which takes minutes"]
fn a_migration_keeps_credit_records_and_history_also_on_a_learner() {
    let mut cluster = start(3);
    let older = cluster.node(1).program.clone();
    cluster.add_changed(&["--learner"], |node| {
        node.program.clone_from(&older);
        node.environment.push((PATIENT.0, PATIENT.1.to_owned()));
    });
    let ctl = cluster.ctl();
    let resources = "
consumers: { buyer: {}, leaver: {} }
limits: { paid: { quota: 2/month, per: consumer } }
routes: { paid: { paths: [/paid], respond: { status: 200 }, policies: off, limits: [paid] } }
";
    ctl.apply(resources);
    ctl.json("limits grant paid --subject buyer --amount 10 --id order-1 --credit".split(' '));
    let key = ctl.key("buyer");
    let call = |cluster: &Cluster| cluster.node(4).client().send(get("/paid").key(&key)).status;
    assert_eq!([(); 5].map(|()| call(&cluster)), [200; 5]);
    assert_eq!(cluster.node(4).client().send(get("/paid").key(&ctl.key("leaver"))).status, 200);
    // The node returns its tokens when it stops, and the deletion then ends a period.
    assert_eq!(cluster.node_mut(4).stop(), Some(0));
    ctl.json("consumers delete leaver --yes".split(' '));
    let credit_left = || number(&ctl.json("limits usage paid --subject buyer".split(' ')), "credit_left");
    eventually("the period has its record", || {
        let page = ctl.json(["usage", "records"]);
        if list(&page, "records").is_empty() { Err(page.to_string()) } else { Ok(()) }
    });
    assert_eq!(credit_left(), 7);
    let before = ["usage records", "history", "audit", "keys list"].map(|line| (line, ctl.json(line.split(' '))));

    cluster.nodes[..3].iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes {
        node.program = programs::quorate().to_owned();
        assert_eq!(node.quorate("migrate", &[]).code, 0);
        node.run();
    }
    assert_serve_nothing(&cluster.nodes, &ctl);
    finalize(&ctl);
    wait_until_ready(&mut cluster.nodes);
    for (line, then) in &before {
        assert_includes(&ctl.json(line.split(' ')), then, line);
    }
    assert_eq!(credit_left(), 7);
    assert_eq!((0..100).find(|_| call(&cluster) != 200), Some(7));
}

#[test]
#[ignore = "release: builds the release before, which takes minutes"]
fn ineffective_protections_do_not_keep_a_migrated_cluster_from_serving() {
    let older = Release::last().quorate();
    let Some(archive) = Archive::unpack(&releases().join("lenient/1eb7e79.tar.xz")) else { return };
    let (mut node, ctl) = archive.restore_with(&older, &[]);
    assert_eq!(node.stop(), Some(0));
    node.program = programs::quorate().to_owned();
    assert_eq!(node.quorate("migrate", &[]).code, 0);
    node.run_with(|command| _ = command.arg("--unsafe-test-faults").arg(archive.path("restored-faults.toml")));

    let raised = ctl.json_soon(&["cluster", "finalize-upgrade", "--yes"]);
    assert_eq!(raised["feature_level"], FEATURE_LEVEL_MIN, "{raised}");
    node.wait_ready();
    assert_eq!(node.client().send(get("/admin/7")).status, 403);
    assert_eq!(node.client().send(get("/live").key(text(&archive.facts, "staging"))).status, 403);
    let health = ctl.run(["cluster", "health"]);
    assert!(health.stdout.contains("routes.admin.paths[0]"), "{health}");
    assert_eq!(ctl.run_json(["cluster", "finalize-upgrade", "--yes"]).refused(1)["type"], "protection_ineffective");
}
