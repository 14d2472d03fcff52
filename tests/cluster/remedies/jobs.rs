//! The remedies for the leader's jobs, for lost and harmed routes, for splits and for capped suspensions.

use super::{Cured, Row};
use proto::health::HealthCode;
use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::Duration,
};
use tests::{
    Cluster, Upstream,
    client::{Call, get},
    eventually,
    json::{Value, find, list, number},
    load::Load,
    partition::Links,
    upstream::Reply,
};

const SLOW: Duration = Duration::from_secs(15 * 60);

pub(super) fn route_lost(row: Row) -> Option<Cured> {
    let cluster = Cluster::start(1);
    let [_, revision] = ["/v1", "/vl"].map(|path| {
        let route = format!("paths: [{path}], respond: {{ status: 200 }}, authenticate: [none], policies: off");
        let applied = cluster.ctl().apply(&format!("routes: {{ api: {{ {route} }} }}"));
        (0..10).for_each(|_| drop(cluster.node(1).client().send(get("/v1"))));
        number(&applied, "revision")
    });
    row.cure_by(&cluster.ctl(), "rollback", &[&revision.to_string()])
}

fn traffic(cluster: &Cluster, call: &Call) -> Load {
    traffic_to(cluster, 1, call)
}

/// Repeats a request to a node, and returns once it has been sent 50 times.
fn traffic_to(cluster: &Cluster, node: usize, call: &Call) -> Load {
    let load = Load::start(1, |_| {
        let client = cluster.node(node).client();
        let call = call.clone();
        move || {
            std::thread::sleep(Duration::from_millis(10));
            client.try_send(call.clone()).map(drop)
        }
    });
    load.wait_for_more(50);
    load
}

fn problem(cluster: &Cluster, code: &str) -> Option<Value> {
    let health: Value = serde_json::from_str(&cluster.ctl().run_json(["cluster", "health"]).stdout).unwrap();
    find(list(&health, "problems"), "code", code).cloned()
}

const ORDERS: &str = "consumers: { acme: {} }
limits: { plan: { quota: 1000000/day, per: consumer } }
policies: { orders: 'permit(principal, action, resource == Route::\"orders\");' }
routes:
  orders: { paths: ['/orders/{*rest}'], respond: { status: 200 }, limits: [plan] }
";

pub(super) fn route_harmed(row: Row) -> Option<Cured> {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(ORDERS);
    let load = traffic(&cluster, &get("/orders/7").key(&ctl.key("acme")));
    let unpermitted = "routes: { order: { paths: ['/orders/{id}'], respond: { status: 200 } } }";
    let lowered = "limits: { plan: { quota: 1/day, per: consumer } }";
    let cure = |(route, change): (&str, &str)| {
        load.wait_for_more(400);
        let revision = number(&ctl.run_file("apply", change, &["--yes"]).done(), "revision");
        let harmed = eventually("the warning", || problem(&cluster, "route_harmed").ok_or("none"));
        assert_eq!(harmed["route"], route);
        assert_eq!(harmed["revision"], revision);
        row.cure_by(&ctl, "rollback", &[&revision.to_string(), "--yes"])
    };
    // In the other order, the first rejections by the limit could be blamed on the rollback just before it.
    cure(("orders", lowered)).and(cure(("order", unpermitted)))
}

#[test]
#[ignore = "nodes"]
fn accepted_rejections_end_the_warning_on_every_node() {
    let cluster = Cluster::start(2);
    let ctl = cluster.ctl();
    ctl.apply(ORDERS);
    let call = get("/orders/7").key(&ctl.key("acme"));
    let loads = [1, 2].map(|node| traffic_to(&cluster, node, &call));
    let wait = || loads.iter().for_each(|load| load.wait_for_more(200));
    wait();
    let lowered = "limits: { plan: { quota: 1/day, per: consumer } }";
    let revision = number(&ctl.run_file("apply", lowered, &["--yes"]).done(), "revision");
    wait();
    let accept = |revision: u64| ctl.run_json(["cluster", "accept-rejections", &revision.to_string()]);
    accept(1).done();
    let unknown = accept(revision + 1_000).to_string();
    assert!(unknown.contains("there is no revision"), "{unknown}");
    let row = Row { code: HealthCode::RouteHarmed, patience: Duration::from_secs(120) };
    row.cure_by(&ctl, "cluster accept-rejections", &[&revision.to_string()]);
    wait();
    assert_eq!(problem(&cluster, "route_harmed"), None);
}

#[test]
#[ignore = "nodes"]
fn a_caller_that_a_change_shuts_out_by_name_harms_no_route() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(ORDERS);
    let load = traffic(&cluster, &get("/orders/7").key(&ctl.key("acme")));
    ctl.apply("policies: { barred: 'forbid(principal == Consumer::\"acme\", action, resource);' }");
    load.wait_for_more(200);
    assert_eq!(problem(&cluster, "route_harmed"), None);
}

#[test]
#[ignore = "nodes"]
fn the_first_requests_of_a_new_route_are_no_traffic_from_before_it() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("consumers: { acme: {} }");
    let call = get("/orders/7").key(&ctl.key("acme"));
    ctl.apply(&ORDERS.replace("1000000/day", "10/day"));
    traffic(&cluster, &call).wait_for_more(200);
    assert_eq!(problem(&cluster, "route_harmed"), None);
}

pub(super) fn split_rolled_back(row: Row) -> Option<Cured> {
    let cluster = Cluster::start(1);
    let old = Upstream::echo();
    let new = Upstream::with(|_| Reply { status: 500, ..Reply::default() });
    let apply = |destination: &str| {
        cluster.ctl().apply(&format!(
            "upstreams: {{ old: {{ targets: ['{}'] }}, new: {{ targets: ['{}'] }} }}
routes: {{ shop: {{ paths: [/shop], authenticate: [none], {destination} }} }}",
            old.url(),
            new.url()
        ))
    };
    apply("split: { old: 50, new: 50 }, rollback: { to: old, errors: 10% }");
    let _load = traffic(&cluster, &get("/shop"));
    row.cure(&cluster.ctl(), "remove the route's `split`", || apply("upstream: old"))
}

pub(super) fn suspensions_capped(row: Row) -> Option<Cured> {
    let (cluster, upstream) = (Cluster::start(1), Upstream::with(|_| Reply { status: 404, ..Reply::default() }));
    cluster.apply_example(&upstream.url());
    let apply = |mode: &str| {
        let rule = format!("after: 1/day, statuses: [404], per: key, for: 1h, suspended_max: 1, mode: {mode}");
        cluster.ctl().apply(&format!("suspensions: {{ scrapers: {{ {rule} }} }}"))
    };
    apply("enforce");
    let key = cluster.ctl().key("acme");
    (0..2).for_each(|_| drop(cluster.node(1).client().send(get("/guarded/x").key(&key))));
    row.cure(&cluster.ctl(), "set `mode: shadow`", || apply("shadow"))
}

fn create_the_backup_folder(row: Row, advice: &str) -> Option<Cured> {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("backups");
    let cluster = Cluster::start_with(1, &[("QUORATE_BACKUP_FOLDER", folder.to_str().unwrap())]);
    row.cure(&cluster.ctl(), advice, || fs::create_dir(&folder).unwrap())
}

pub(super) fn backup_failing(row: Row) -> Option<Cured> {
    create_the_backup_folder(row, "repair the folder")
}

pub(super) fn backup_overdue(row: Row) -> Option<Cured> {
    create_the_backup_folder(Row { patience: SLOW, ..row }, "its backup location")
}

pub(super) fn notices_undelivered(row: Row) -> Option<Cured> {
    let status = Arc::new(AtomicU16::new(500));
    let sent = Arc::clone(&status);
    let webhook = Upstream::with(move |_| Reply { status: sent.load(Ordering::Relaxed), ..Reply::default() });
    let secret = tempfile::NamedTempFile::new().unwrap();
    fs::write(&secret, "whsec_c2VjcmV0").unwrap();
    let cluster = Cluster::start_with(
        1,
        &[
            ("QUORATE_KEY_NOTICES_URL", &webhook.url()),
            ("QUORATE_KEY_NOTICES_SECRET_FILE", secret.path().to_str().unwrap()),
            ("QUORATE_KEY_NOTICES_BEFORE", "3599s"),
        ],
    );
    cluster.ctl().json(["consumers", "create", "acme"]);
    cluster.ctl().json(["keys", "create", "--consumer", "acme", "--expires", "1h"]);
    row.cure(&cluster.ctl(), "repair the webhook", || status.store(204, Ordering::Relaxed))
}

#[test]
#[ignore = "nodes"]
fn a_notice_without_a_webhook_is_no_problem_once_its_quota_asks_for_none() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(&ORDERS.replace("quota: 1000000/day", "quota: 10/day, notify_at: [50%]"));
    drop(traffic(&cluster, &get("/orders/7").key(&ctl.key("acme"))));
    let row = Row { code: HealthCode::NoticesUndelivered, patience: Duration::from_secs(180) };
    row.cure(&ctl, "remove `notify_at`", || ctl.apply("limits: { plan: { quota: 10/day, per: consumer } }"));
}

pub(super) fn states_not_compared(row: Row) -> Option<Cured> {
    let links = Links::default();
    let cluster = Cluster::start_changed(3, |node| links.attach(node));
    let leader = cluster.leader();
    links.close(cluster.node(leader % 3 + 1), true);
    Row { patience: SLOW, ..row }.cure(&cluster.ctl_at(leader), "nodes that do not respond", || links.heal())
}
