//! Limits with many nodes, and with more demand than the leader can serve. `cargo run --profile test -p sim --example
//! crowd` prints the figures.

use sim::crowd::{Crowd, CrowdFigures};

fn run(crowd: Crowd) -> CrowdFigures {
    let figures = crowd.run(2);
    assert_eq!(figures.excess, 0, "{crowd:?}");
    figures
}

#[test]
fn a_caller_on_one_or_two_nodes_rarely_needs_the_log_in_any_cluster() {
    for (nodes, spread) in [(3, 1), (30, 1), (30, 2), (100, 2)] {
        let it = run(Crowd { seconds: 40, ..Crowd::light(nodes, spread) });
        assert!(it.entries * 8 < it.requests && it.admitted * 200 > it.ideal * 199, "{spread} of {nodes}: {it:?}");
    }
}

#[test]
#[ignore = "simulations"]
fn shares_cost_a_caller_near_its_limit_few_requests() {
    for (nodes, spread) in [(3, 3), (30, 1), (30, 30)] {
        let it = run(Crowd { per_second: 45, ..Crowd::light(nodes, spread) });
        assert!(it.admitted * 1_000 > it.ideal * 972, "{spread} of {nodes}: {it:?}");
    }
}

#[test]
#[ignore = "simulations"]
fn entries_have_a_ceiling_that_falls_with_the_number_of_nodes() {
    for (nodes, most) in [(3, 400), (30, 67), (100, 40)] {
        for per_second in [2_000, 10_000] {
            let it = run(Crowd { item_us: 1, seconds: 2, ..Crowd::new_callers(nodes, per_second) });
            assert!(it.entries <= 2 * most && it.admitted * 100 > it.requests * 97, "{nodes} nodes: {it:?}");
        }
    }
}

#[test]
#[ignore = "simulations"]
fn an_overloaded_leader_keeps_serving_new_callers() {
    for nodes in [3, 30] {
        let [best, twice] = [2_000, 4_000].map(|per_second| run(Crowd::new_callers(nodes, per_second)));
        assert!(best.admitted * 100 > best.requests * 95, "{best:?}");
        assert!(twice.admitted * 100 > best.admitted * 90, "{best:?}, then {twice:?}");
    }
    let it = run(Crowd { has_budget: false, ..Crowd::new_callers(3, 4_000) });
    assert!(it.admitted * 10 < it.requests, "the overload does not feed itself: {it:?}");
}

#[test]
#[ignore = "simulations"]
fn a_slow_or_erratic_disk_is_not_taken_for_an_overload() {
    for disk_us in [(0, 200_000), (150_000, 150_000), (0, 400_000)] {
        let it = run(Crowd { disk_us, item_us: 10, ..Crowd::new_callers(3, 2_000) });
        assert!(it.admitted * 100 > it.requests * 90, "{disk_us:?}: {it:?}");
    }
}

#[test]
#[ignore = "simulations"]
fn an_overloaded_leader_keeps_serving_busy_callers() {
    let [best, twice] = [1_500, 3_000].map(|callers| run(Crowd { seconds: 8, ..Crowd::busy(callers) }));
    assert!(best.admitted * 100 > best.requests * 90, "{best:?}");
    assert!(twice.admitted * 100 > best.admitted * 80, "{best:?}, then {twice:?}");
}
