//! The comparison beside a model of round-robin balancing, whose clock the tests set.

use super::*;

const COST: u64 = 64_000;
const SECOND_US: u64 = 1_000_000;

struct Farm {
    comparison: ErrorComparison,
    weights: Vec<u64>,
    turns: Vec<u64>,
    turn: u64,
    now_us: u64,
}

impl Farm {
    fn new(weights: &[u64]) -> Self {
        let comparison = ErrorComparison::default().changed(weights.iter().map(|_| (0, None)));
        let turns = (0..weights.len() as u64).map(|index| index * 7_919 % COST).collect();
        Self { comparison, weights: weights.to_vec(), turns, turn: 0, now_us: 1_000 * SECOND_US }
    }

    /// Sends a request every microsecond. `fails` gets its number and its target. Returns the number of errors.
    fn send(&mut self, requests: usize, fails: impl Fn(usize, usize) -> bool) -> usize {
        let mut errors = 0;
        for number in 0..requests {
            self.now_us += 1;
            let serving = (0..self.turns.len()).filter(|index| self.comparison.ejected_since(*index).is_none());
            let target = serving.min_by_key(|index| self.turns[*index]).unwrap();
            let cost = COST / self.weights[target];
            self.turn = self.turn.max(self.turns[target]);
            self.turns[target] = self.turn + cost;
            let result = if fails(number, target) { TargetResult::Error } else { TargetResult::Success };
            if result == TargetResult::Error {
                self.turns[target] = scattered(self.turns[target], cost, self.now_us);
                errors += 1;
            }
            self.comparison.note(target, result, self.now_us, |_| true);
        }
        errors
    }

    fn ejected(&self) -> Vec<usize> {
        (0..self.comparison.targets.len()).filter(|index| self.comparison.ejected_since(*index).is_some()).collect()
    }

    /// Waits until a target returns, and says how many seconds that took.
    fn wait(&mut self) -> u64 {
        let mut is_back = |_: &u64| {
            self.now_us += SECOND_US;
            !self.comparison.review(self.now_us).is_empty()
        };
        (1..1_000).find(&mut is_back).unwrap()
    }
}

/// Whether target 0 is ejected when each of its errors is followed by a success of target 1.
fn is_ejected_beside_successes(tiers: &[usize], is_usable: fn(usize) -> bool) -> bool {
    let mut comparison = ErrorComparison::default().changed(tiers.iter().map(|tier| (*tier, None)));
    (0..100).any(|_| {
        comparison.note(1, TargetResult::Success, 0, is_usable);
        comparison.note(0, TargetResult::Error, 0, is_usable)
    })
}

#[test]
fn exactly_the_failing_targets_are_ejected_up_to_half() {
    for count in 1..=6 {
        for broken in 0..1_u32 << count {
            let is_broken = |target: usize| broken & (1 << target) != 0;
            let mut farm = Farm::new(&vec![1; count]);
            farm.send(2_000, |_, target| is_broken(target));
            let failing = broken.count_ones() as usize;
            let expected = if failing == count { 0 } else { failing.min(count / 2) };
            assert_eq!(farm.ejected().len(), expected, "{broken:b} of {count}");
            assert!(farm.ejected().into_iter().all(is_broken), "{broken:b} of {count}");
        }
    }
}

#[test]
fn a_failing_target_costs_few_errors() {
    for (weights, errors_max) in [(&[1, 1][..], 36), (&[1; 3], 24), (&[1; 10], 12), (&[1, 100], 6), (&[9, 1], 250)] {
        let mut farm = Farm::new(weights);
        let errors = farm.send(5_000, |_, target| target == 0);
        assert!((5..=errors_max).contains(&errors), "{weights:?}: {errors}");
        assert_eq!(farm.ejected(), [0]);
    }
}

#[test]
fn no_rhythm_of_provoked_errors_ejects_a_target() {
    for weights in [&[1, 1][..], &[1; 3], &[1; 4], &[1; 10], &[3, 1], &[100, 1, 1]] {
        for period in [1, 2, 3, 4, 5, 6, 10, 20, 200] {
            for failing in [1, period / 2, period - 1, period] {
                let mut farm = Farm::new(weights);
                farm.send(3_000, |number, _| number % period < failing);
                assert!(farm.ejected().is_empty(), "{weights:?}: {failing} of every {period}");
            }
        }
    }
}

#[test]
fn provoked_errors_do_not_hide_a_failing_target() {
    let mut farm = Farm::new(&[1; 3]);
    farm.send(1_000, |number, target| target == 2 || number % 2 == 0);
    assert_eq!(farm.ejected(), [2]);
}

#[test]
fn the_target_that_stays_down_after_a_common_outage_is_ejected() {
    let mut farm = Farm::new(&[1; 3]);
    farm.send(10_000, |_, _| true);
    farm.send(200, |_, target| target == 1);
    assert_eq!(farm.ejected(), [1]);
}

#[test]
fn ejections_double_up_to_five_minutes_and_start_over_after_as_long() {
    let mut farm = Farm::new(&[1; 2]);
    let mut fail_after = |seconds: u64| {
        farm.send(10, |_, _| false);
        farm.now_us += seconds * SECOND_US;
        farm.send(200, |_, target| target == 0);
        farm.wait()
    };
    assert_eq!([0, 0, 0, 0, 0, 0, 299, 300, 0].map(&mut fail_after), [10, 20, 40, 80, 160, 300, 300, 10, 20]);
}

#[test]
fn the_responses_in_flight_do_not_end_or_extend_an_ejection() {
    let mut farm = Farm::new(&[1; 2]);
    farm.send(200, |_, target| target == 0);
    for result in [TargetResult::Success, TargetResult::Error] {
        assert!(!farm.comparison.note(0, result, farm.now_us, |_| true));
    }
    assert!(!farm.comparison.has_streaks());
    assert_eq!(farm.wait(), 10);
}

#[test]
fn backup_targets_and_unusable_ones_do_not_count_towards_the_half() {
    assert!(is_ejected_beside_successes(&[0, 0], |_| true));
    assert!(!is_ejected_beside_successes(&[0, 1], |_| true));
    assert!(!is_ejected_beside_successes(&[0, 0], |target| target == 0));
}

#[test]
fn an_ejection_outlasts_a_change_unless_it_then_exceeds_half() {
    let mut farm = Farm::new(&[1; 3]);
    farm.send(200, |_, target| target == 2);
    let changed = |former: &[Option<usize>]| farm.comparison.changed(former.iter().map(|index| (0, *index)));
    assert!(changed(&[Some(2), None]).ejected_since(0).is_some());
    assert!(changed(&[Some(0), Some(1), None]).ejected_since(2).is_none());
    assert!(changed(&[Some(2)]).ejected_since(0).is_none());
}

#[test]
fn the_streak_of_a_target_without_requests_ends() {
    let mut comparison = ErrorComparison::default().changed([(0, None), (1, None)].into_iter());
    comparison.note(1, TargetResult::Error, 0, |_| true);
    for _ in 0..STALE_SUCCESSES {
        comparison.review(0);
        assert!(comparison.has_streaks());
        comparison.note(0, TargetResult::Success, 0, |_| true);
    }
    comparison.review(0);
    assert!(!comparison.has_streaks());
}
