//! What an operator changes while requests hold places: amounts, plans, overrides, the kind of limit, and the cluster.

use super::Rig;
use tests::{
    Cluster,
    cluster::{PATIENT, quorate},
    occupancy::OpenRequest,
};

#[test]
fn places_follow_plans_and_overrides() {
    let rig = Rig::new(Cluster::start_with(3, &[PATIENT]));
    let ctl = rig.cluster.ctl();
    rig.limit("sold", "in_flight: 1, per: consumer, plans: { pro: { in_flight: 3 }, top: unlimited }");
    let mut streams = rig.streams("sold", [1]);
    rig.assert_full("sold");
    ctl.apply("consumers: { acme: { plan: pro } }");
    streams.extend([2, 3].map(|node| rig.try_stream(node, "sold").unwrap()));
    rig.assert_full("sold");
    ctl.json(["limits", "override", "sold", "--subject", "acme", "--in-flight", "4"]);
    streams.push(rig.try_stream(1, "sold").unwrap());
    let rejected = rig.send(2, "sold", "length");
    assert_eq!(rejected.status, 429);
    assert_eq!(rejected.header("ratelimit-policy"), Some(r#""sold";q=4;qu="concurrent-requests""#));
    ctl.run_json(["limits", "override", "sold", "--subject", "acme", "--rate", "5/s"]).refused(1);
    ctl.json(["limits", "override", "sold", "--subject", "acme", "--remove"]);
    ctl.apply("consumers: { acme: { plan: top } }");
    streams.extend([1, 2, 3].map(|node| rig.try_stream(node, "sold").unwrap()));
    ctl.apply("consumers: { acme: {} }");
    rig.assert_full("sold");
    assert!(streams.iter().all(OpenRequest::is_open));
    drop(streams);
    rig.wait_for_running("sold", 0);
    assert_eq!(rig.upstream.take_peak("sold"), 7);
    rig.assert_free("sold", 1);
}

#[test]
fn a_lowered_limit_aborts_nothing_and_admits_nothing_until_the_count_is_below_it() {
    let rig = Rig::shared();
    rig.limit("lowered", "in_flight: 5, per: route");
    let mut streams = rig.streams("lowered", [1, 2, 3, 1, 2]);
    // The second node has an idle place when the limit changes.
    streams.pop();
    rig.limit("lowered", "in_flight: 2, per: route");
    for running in [4, 3, 2] {
        streams.truncate(running);
        rig.wait_for_running("lowered", running);
        rig.assert_full("lowered");
        assert!(streams.iter().all(OpenRequest::is_open));
    }
    rig.upstream.take_peak("lowered");
    streams.pop();
    streams.extend(rig.streams("lowered", [3]));
    rig.assert_full("lowered");
    drop(streams);
    rig.assert_free("lowered", 2);
}

#[test]
fn a_raised_limit_admits_at_once_and_still_counts_the_running_requests() {
    let rig = Rig::shared();
    rig.limit("raised", "in_flight: 1, per: route");
    let first = rig.streams("raised", [1]);
    rig.assert_full("raised");
    rig.limit("raised", "in_flight: 3, per: route");
    let more = [1, 2].map(|node| rig.try_stream(node, "raised").unwrap());
    rig.assert_full("raised");
    drop((first, more));
    rig.assert_free("raised", 3);
}

#[test]
fn a_limit_that_was_a_rate_until_a_rollback_has_exactly_its_places() {
    let rig = Rig::shared();
    rig.limit("undone", "in_flight: 2, per: route");
    let mut earlier = rig.streams("undone", [1, 2]);
    let edit = rig.limit("undone", "rate: 1/day, burst: 3, per: route");
    earlier.extend(rig.streams("undone", [1, 2, 3]));
    rig.assert_full("undone");
    rig.cluster.ctl().json_soon(&["rollback", &edit["revision"].to_string(), "--yes"]);
    assert_earlier_requests_free_no_places(&rig, "undone", earlier, 2);
}

#[test]
fn a_limit_that_is_deleted_and_created_again_has_exactly_its_places() {
    let rig = Rig::shared();
    rig.limit("again", "in_flight: 3, per: route");
    let earlier = rig.streams("again", [1, 2, 3]);
    rig.cluster.ctl().apply(&format!("routes: {{ {} }}", super::route("again", "limits: []")));
    rig.cluster.ctl().json(["limits", "delete", "again", "--yes"]);
    rig.send(1, "again", "length").ok();
    rig.limit("again", "in_flight: 2, per: route");
    assert_earlier_requests_free_no_places(&rig, "again", earlier, 2);
}

/// Requests from before a limit's creation go on. When they end, they must not return the places of later requests.
fn assert_earlier_requests_free_no_places(rig: &Rig, name: &str, earlier: Vec<OpenRequest>, places: usize) {
    let mut later: Vec<_> = (1..=3).filter_map(|node| rig.try_stream(node, name).ok()).collect();
    assert!(later.len() <= places, "{} were admitted", later.len());
    assert!(earlier.iter().all(OpenRequest::is_open));
    drop(earlier);
    rig.wait_for_running(name, later.len());
    rig.upstream.take_peak(name);
    later.extend(rig.streams(name, vec![3; places - later.len()]));
    rig.assert_full(name);
    drop(later);
    rig.assert_free(name, places);
}

#[test]
fn a_restored_cluster_starts_with_all_places_free() {
    let mut rig = Rig::new(Cluster::start_with(1, &[PATIENT]));
    rig.limit("saved", "in_flight: 2, per: consumer");
    let _streams = rig.streams("saved", [1, 1]);
    let mut new = rig.cluster.prepare("new");
    let [config, file] = [new.config(), new.directory.join("backup.quorate")].map(|path| path.display().to_string());
    rig.cluster.ctl().json(["snapshot", "save", &file]);
    rig.cluster.node_mut(1).kill();
    let revision = quorate(&["snapshot", "inspect", &file, "-o", "json"]).done()["revision"].to_string();
    let restored = quorate(&["snapshot", "restore", &file, "--config", &config, "--accept-loss-after", &revision]);
    assert_eq!(restored.code, 0, "{restored}");
    new.run();
    new.wait_ready();
    rig.cluster.nodes = vec![new];
    // Without a retry: the places of a dead node would return by themselves later.
    let _streams = [1, 1].map(|node| rig.try_stream(node, "saved").unwrap());
    rig.assert_full("saved");
    assert_eq!(rig.upstream.take_peak("saved"), 2);
}
