//! The cache sends the upstream no request that holds no place.

use super::{Rig, route};
use tests::eventually;

fn cached(rig: &Rig, name: &str, cache: &str) {
    let route = route(name, &format!("limits: [{name}], cache: {{ {cache} }}"));
    rig.cluster.ctl().apply(&format!("limits: {{ {name}: {{ in_flight: 1, per: route }} }}\nroutes: {{ {route} }}"));
}

#[test]
fn the_cache_stops_reading_a_response_when_its_client_leaves() {
    let rig = Rig::shared();
    cached(&rig, "filled", "ttl: 1h");
    let stream = rig.streams("filled", [1]);
    rig.wait_for_running("filled", 1);
    drop(stream);
    rig.wait_for_running("filled", 0);
}

#[test]
fn a_stale_response_is_revalidated_by_a_request_that_holds_a_place() {
    let rig = Rig::shared();
    cached(&rig, "stale", "ttl: 1s, stale_while_revalidate: 1h");
    let mut fetches = 0;
    eventually("a request has waited for the revalidation", || {
        let answer = rig.send(1, "stale", "slow");
        fetches += u64::from(!answer.ok().header("cache-status").unwrap().contains("hit"));
        assert_eq!(rig.upstream.arrived("stale"), fetches, "the upstream got a request in the background");
        if fetches == 2 { Ok(()) } else { Err(fetches) }
    });
}
