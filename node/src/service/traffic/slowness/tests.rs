//! Scenarios for the detector, in simulated time.

use super::{file::SavedBaselines, *};
use gateway::{Latency, LatencyOutcome};

const MINUTE: u64 = 12;

/// One route, `orders`, on one node. A step is one interval.
#[derive(Default)]
struct SimulatedRoute {
    detector: SlownessDetector,
    now_ms: u64,
    removed_target: &'static str,
}

fn took(ms: u32) -> Latency {
    Latency { upstream_us: ms * 1_000, ..Latency::default() }
}

fn each(count: usize, latency: Latency) -> Vec<(&'static str, Latency)> {
    vec![("a", latency); count]
}

impl SimulatedRoute {
    /// After three minutes in which each step had these requests.
    fn usually(requests: &[(&str, Latency)]) -> Self {
        let mut route = Self::default();
        assert_eq!(route.run(3 * MINUTE, |_| requests.to_vec()), None);
        route
    }

    /// Runs steps with requests by target. Returns the seconds until the first finding.
    fn run<'t>(&mut self, steps: u64, mut requests: impl FnMut(u64) -> Vec<(&'t str, Latency)>) -> Option<u64> {
        let (name, mut found) = (Name::new("orders").unwrap(), None);
        for step in 0..steps {
            let reading = |target, latency| LatencyReading {
                route: name.clone(),
                target,
                sample: LatencySample { requests: 1, latencies: vec![latency] },
            };
            let both = |(url, latency): (&str, Latency)| {
                let attempt = Latency { limit_us: 0, gateway_us: 0, ..latency };
                [reading(None, latency), reading(Some((name.clone(), url.into())), attempt)]
            };
            self.now_ms += 5_000;
            let (readings, removed) = (requests(step).into_iter().flat_map(both).collect(), self.removed_target);
            self.detector.advance(readings, self.now_ms, |_, target| target.is_none_or(|(_, url)| url != removed));
            found = found.or((!self.findings().is_empty()).then_some((step + 1) * 5));
        }
        found
    }

    fn findings(&self) -> Vec<Slowness> {
        self.detector.findings(self.now_ms)
    }

    fn slow_targets(&self) -> Vec<String> {
        self.findings().into_iter().map(|found| found.target).filter(|target| !target.is_empty()).collect()
    }
}

#[test]
fn a_slow_route_is_found_within_half_a_minute_with_its_cause_and_recovers_within_one() {
    let waits = [
        (took(8_000), SlowCause::Upstream),
        (Latency { limit_us: 8_000_000, ..took(3) }, SlowCause::Limit),
        (Latency { gateway_us: 8_000_000, ..took(3) }, SlowCause::Gateway),
    ];
    for (slow, cause) in waits {
        let mut route = SimulatedRoute::usually(&each(50, took(3)));
        assert_eq!(route.run(MINUTE, |_| each(50, slow)), Some(25));
        let found = route.findings().remove(0);
        assert_eq!((found.cause(), found.percent, found.target.as_str()), (cause, 100, ""));
        assert!((2_700..3_300).contains(&found.usual_us) && found.slow_us.abs_diff(8_000_000) < 10_000, "{found:?}");
        assert_eq!(route.slow_targets().len(), usize::from(cause == SlowCause::Upstream));
        route.run(MINUTE, |_| each(50, took(3)));
        assert_eq!(route.findings(), []);
    }
}

#[test]
fn a_long_incident_does_not_become_the_baseline() {
    for requests in [1, 50] {
        let mut route = SimulatedRoute::usually(&each(requests, took(3)));
        route.run(MINUTE, |_| each(requests, took(400)));
        for _ in 0..6 * 60 {
            route.run(MINUTE, |_| each(requests, took(400)));
            assert_eq!(route.findings().len(), 2);
        }
        route.run(2 * MINUTE, |_| each(requests, took(3)));
        assert_eq!(route.findings(), []);
        assert!(route.run(MINUTE, |_| each(requests, took(400))).is_some(), "the next incident is found too");
    }
}

#[test]
fn after_a_day_the_new_latency_is_usual() {
    let mut route = SimulatedRoute::usually(&each(1, took(3)));
    route.run(24 * 60 * MINUTE - 1, |_| each(1, took(400)));
    assert_eq!(route.findings().len(), 2);
    route.run(3, |_| each(1, took(400)));
    assert_eq!(route.run(10 * MINUTE, |_| each(1, took(400))), None);
}

#[test]
fn a_route_that_is_always_slow_or_uneven_raises_nothing_until_it_gets_slower() {
    let uneven = [each(7, took(3)), each(3, took(9_000))].concat();
    let not_found =
        [each(6, took(3)), each(4, Latency { outcome: LatencyOutcome::ClientError, ..took(9_000) })].concat();
    for usual in [each(10, took(8_000)), uneven, not_found] {
        let mut route = SimulatedRoute::usually(&usual);
        assert_eq!(route.run(60 * MINUTE, |_| usual.clone()), None);
        assert_eq!(route.run(5 * MINUTE, |_| each(10, took(9_000))), None);
        assert!(route.run(MINUTE, |_| each(10, took(40_000))).is_some());
    }
}

#[test]
fn a_small_change_a_pause_and_fast_errors_raise_nothing() {
    let mut route = SimulatedRoute::usually(&each(50, took(3)));
    assert_eq!(route.run(5 * MINUTE, |step| each(50, took(if step < 3 { 9_000 } else { 3 }))), None);
    assert_eq!(route.run(5 * MINUTE, |_| each(50, took(90))), None);

    let mut route = SimulatedRoute::usually(&each(5, took(2_000)));
    route.run(120 * MINUTE, |_| each(50, Latency { outcome: LatencyOutcome::Error, ..took(150) }));
    assert_eq!(route.run(5 * MINUTE, |_| each(5, took(2_000))), None, "the outage has not lowered the baseline");
}

#[test]
fn an_incident_ends_whatever_the_fast_requests_that_follow_it() {
    for outcome in [LatencyOutcome::Success, LatencyOutcome::ClientError, LatencyOutcome::Error] {
        let mut route = SimulatedRoute::usually(&each(50, took(3)));
        assert!(route.run(MINUTE, |_| each(50, took(8_000))).is_some());
        route.run(MINUTE + 1, |_| each(50, Latency { outcome, ..took(3) }));
        assert_eq!(route.findings(), []);
        assert!(route.run(2 * MINUTE, |_| each(50, took(8_000))).is_some(), "the next incident is found too");
    }
}

#[test]
fn a_quiet_route_needs_three_slow_requests_that_are_not_one_burst() {
    let twice_a_minute = |ms| move |step: u64| each(usize::from(step.is_multiple_of(6)), took(ms));
    let quiet = || {
        let mut route = SimulatedRoute::default();
        route.run(3 * MINUTE, twice_a_minute(3));
        route
    };
    for burst in [1, 2, 10] {
        assert_eq!(quiet().run(30 * MINUTE, |step| each(if step == 0 { burst } else { 0 }, took(8_000))), None);
    }
    let mut route = quiet();
    assert_eq!(route.run(40 * MINUTE, twice_a_minute(8_000)), Some(65));
    assert_eq!(route.findings().len(), 2);
    route.run(10 * MINUTE, |_| Vec::new());
    assert_eq!(route.findings(), []);
}

#[test]
fn requests_that_hang_are_found_and_each_counts_once() {
    let hanging = |count| {
        move |step: u64| {
            let seen_us = u32::try_from(step).unwrap() * 5_000_000;
            each(
                count,
                Latency { upstream_us: seen_us + 5_000_000, seen_us, outcome: LatencyOutcome::Waiting, ..took(0) },
            )
        }
    };
    assert_eq!(SimulatedRoute::usually(&each(1, took(3))).run(30 * MINUTE, hanging(1)), None);
    let mut route = SimulatedRoute::usually(&each(500, took(3)));
    let onset = |step| [each(if step == 0 { 400 } else { 0 }, took(3)), hanging(4)(step)].concat();
    assert_eq!(route.run(30 * MINUTE, onset), Some(65));
    let found = route.findings().remove(0);
    assert_eq!((found.cause(), found.waiting, found.slow_us / 1_000_000), (SlowCause::Upstream, 4, 1_800));
}

#[test]
fn one_slow_target_is_found_although_it_gets_few_requests() {
    let mix = |ms| [vec![("a", took(3)); 40], vec![("b", took(3)); 40], vec![("c", took(ms))]].concat();
    assert_eq!(SimulatedRoute::usually(&mix(900)).run(30 * MINUTE, |_| mix(900)), None, "it has always been slow");
    let mut route = SimulatedRoute::usually(&mix(3));
    assert_eq!(route.run(MINUTE, |_| mix(900)), Some(40));
    assert_eq!((route.findings().len(), route.slow_targets()), (1, vec!["c".to_owned()]));
    route.removed_target = "c";
    route.run(1, |_| each(40, took(3)));
    assert_eq!(route.findings(), []);
}

#[test]
fn a_slow_target_that_the_balancer_avoids_is_found_and_recovers_with_its_next_request() {
    let others = || vec![("b", took(3)); 20];
    let after = |last: [u32; 2]| {
        let mut route = SimulatedRoute::usually(&[each(10, took(3)), others()].concat());
        route.run(1, |_| [each(5, took(3)), each(3, took(3_000)), others()].concat());
        route.run(1, |_| [each(1, took(last[0])), others()].concat());
        let found = route.run(5 * MINUTE, |_| others());
        route.run(1, |_| [each(1, took(last[1])), others()].concat());
        (found, route.slow_targets().len())
    };
    assert_eq!([after([3_000, 3_000]), after([3_000, 3])], [(Some(55), 1), (Some(55), 0)]);
    assert_eq!(after([3, 3]), (None, 0), "it has only paused");
}

#[test]
fn a_new_target_is_compared_with_its_route() {
    let mut route = SimulatedRoute::usually(&each(50, took(3)));
    route.run(MINUTE, |_| [each(50, took(3)), vec![("new", took(900)), ("fine", took(9))]].concat());
    assert_eq!(route.slow_targets(), ["new"]);
}

#[test]
fn a_restart_keeps_a_recent_baseline() {
    let saved =
        serde_json::to_vec(&SavedBaselines::of(&SimulatedRoute::usually(&each(50, took(3))).detector, 0)).unwrap();
    let restarted = |after_ms| {
        let detector = serde_json::from_slice::<SavedBaselines>(&saved).unwrap().restore(after_ms);
        SimulatedRoute { detector, ..SimulatedRoute::default() }
    };
    assert_eq!(restarted(60_000).run(MINUTE, |_| each(50, took(8_000))), Some(25));
    assert_eq!(restarted(60_000).run(5 * MINUTE, |step| each(50, took(if step < 2 { 900 } else { 3 }))), None);
    assert_eq!(restarted(2 * 3_600_000).run(5 * MINUTE, |_| each(50, took(8_000))), None);
}

#[test]
fn the_findings_of_nodes_are_combined_by_route_and_cause() {
    let found = |route: &str, requests, cause: SlowCause| Slowness {
        route: route.to_owned(),
        cause: cause.into(),
        requests,
        slow_us: requests,
        waiting: 2,
        ..Slowness::default()
    };
    let all = [
        ("n1", found("a", 3, SlowCause::Upstream)),
        ("n1", found("b", 5, SlowCause::Upstream)),
        ("n2", found("b", 9, SlowCause::Upstream)),
        ("n3", found("b", 1, SlowCause::Gateway)),
    ];
    let shared = proto::slowness::combine(all.iter().map(|(node, found)| (*node, found)));
    let told: Vec<_> = shared.iter().map(|it| (it.nodes.join(" "), it.found.slow_us, it.found.waiting)).collect();
    assert_eq!(told, [("n1 n2".to_owned(), 9, 4), ("n3".to_owned(), 1, 2), ("n1".to_owned(), 3, 2)]);
    let texts = [10, 440, 120_400, 999_700, 45_200_000].map(proto::slowness::latency_text);
    assert_eq!(texts, ["0.1 ms", "0.4 ms", "120 ms", "1 s", "45 s"]);
}
