//! The cluster's date under excursions of the voters' clocks, from milliseconds to years, with changes of leader and
//! voters that are down.

use machine::{At, Tick, Wall};
use session::{
    clock::ClusterClock,
    date::{ClusterDate, STEP_UNCONFIRMED_MAX_MS, STEP_WAIT_MS},
};
use sim::random::Random;

const START_MS: u64 = 1_800_000_000_000;
const REPORT_MS: u64 = 500;
const SEEDS: u64 = 300;
/// How far the date may be from clocks that agree: one report's drift and slewing, and the step that it ignores.
const ERROR_MS: i64 = 100;

/// A leader's clock, and the errors of the voters' clocks. A voter without an error is down.
struct DatedVoters {
    random: Random,
    clock: ClusterClock,
    errors_ms: Vec<Option<i64>>,
    true_ms: u64,
    local_us: u64,
    /// Microseconds of the leader's monotonic clock in a true millisecond.
    rate: u64,
}

impl DatedVoters {
    fn new(seed: u64) -> Self {
        let (random, errors_ms) = (Random::new(seed), vec![Some(0); 1 + (seed % 5) as usize]);
        let clock = ClusterClock::anchor(At { tick: Tick(0), wall: Wall(START_MS) }, 0);
        let mut voters = Self { random, clock, errors_ms, true_ms: START_MS, local_us: 0, rate: 1_000 };
        voters.run(REPORT_MS);
        voters
    }

    /// A size of at least `2^(bits - 1)` ms. Every order of magnitude up to years is equally likely.
    const fn size_ms(&mut self, bits: u64) -> i64 {
        let largest = 1 << self.random.between(bits, 37);
        self.random.between(largest / 2, largest).cast_signed()
    }

    fn date(&self) -> ClusterDate {
        self.clock.date(self.local_us)
    }

    /// How far the date, and the date for credentials, are ahead of the true time.
    fn ahead_ms(&self) -> [i64; 2] {
        [self.date().at.wall, self.date().presumed()].map(|wall| wall.0.cast_signed() - self.true_ms.cast_signed())
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / REPORT_MS {
            let before = self.date().at.wall;
            (self.true_ms, self.local_us) = (self.true_ms + REPORT_MS, self.local_us + REPORT_MS * self.rate);
            let reported = self.errors_ms.iter().flatten().map(|error| self.true_ms.saturating_add_signed(*error));
            self.clock.steer(self.local_us, self.errors_ms.len(), &Vec::from_iter(reported));
            assert!(before < self.date().at.wall && self.date().at.wall <= self.date().presumed());
        }
    }

    fn change_leader(&mut self) {
        let date = self.date();
        self.clock = ClusterClock::anchor(date.at, self.local_us);
        self.clock.resume(self.local_us, date.at.wall, date.presumed(), date.step.is_some_and(|step| step.is_downtime));
    }
}

#[test]
fn excursions_of_all_clocks_leave_no_trace() {
    for seed in 0..SEEDS {
        let mut voters = DatedVoters::new(seed);
        for _ in 0..4 {
            let (size_ms, is_forward) = (voters.size_ms(8), voters.random.chance(700));
            let error_ms = if is_forward { size_ms } else { -size_ms };
            let longest_ms = (STEP_WAIT_MS - REPORT_MS) >> voters.random.between(0, 9);
            let lasts_ms = voters.random.between(REPORT_MS, longest_ms);
            let case = format!("seed {seed}: {error_ms} ms for {lasts_ms} ms");
            voters.errors_ms.fill(Some(error_ms));
            voters.run(lasts_ms);
            if is_forward && voters.random.chance(300) {
                voters.change_leader();
                voters.run(REPORT_MS);
            }
            let [_, presumed_ms] = voters.ahead_ms();
            assert!(presumed_ms > error_ms - ERROR_MS, "{case}: credentials are checked {presumed_ms} ms ahead");

            voters.errors_ms.fill(Some(0));
            voters.run(REPORT_MS);
            if is_forward && size_ms <= 5_000 {
                // The date has followed, and slews back.
                voters.run(51_000);
            } else if !is_forward && size_ms <= 5_000 + lasts_ms.cast_signed() / 10 {
                // The date has caught up with the clocks, so their return can be a step of its own.
                assert!(voters.ahead_ms()[1].abs() < ERROR_MS, "{case}: {:?}", voters.ahead_ms());
                voters.run(STEP_WAIT_MS + REPORT_MS);
            }
            assert!(voters.ahead_ms().iter().all(|ms| ms.abs() < ERROR_MS), "{case}: {:?}", voters.ahead_ms());
            assert_eq!(voters.date().step, None, "{case}");
        }
    }
}

#[test]
fn a_correction_of_slow_clocks_is_followed_after_its_wait_or_by_an_admin() {
    for seed in 0..SEEDS {
        let mut voters = DatedVoters::new(seed);
        // As far as the guarantees allow, so the step's size drifts by up to 9 s.
        voters.rate = voters.random.between(990, 1_010);
        let step_ms = voters.size_ms(15);
        voters.errors_ms.fill(Some(step_ms));
        voters.run(STEP_WAIT_MS - 20_000);
        let [wall_ms, presumed_ms] = voters.ahead_ms();
        assert!(wall_ms.abs() < 9_000 && (presumed_ms - step_ms).abs() < ERROR_MS, "seed {seed}");
        voters.run(40_000);
        if let Some(step) = voters.date().step {
            assert!(step.ahead_ms > STEP_UNCONFIRMED_MAX_MS && voters.ahead_ms()[0].abs() < 10_000, "seed {seed}");
            voters.clock.accept();
        } else {
            assert!(step_ms.unsigned_abs() < STEP_UNCONFIRMED_MAX_MS + 10_000, "seed {seed}");
        }
        assert!((voters.ahead_ms()[0] - step_ms).abs() < ERROR_MS && voters.date().step.is_none(), "seed {seed}");
    }
}

#[test]
fn a_minority_of_wrong_clocks_never_steers_the_date() {
    for seed in 0..SEEDS {
        let mut voters = DatedVoters::new(seed);
        let count = voters.errors_ms.len();
        for _ in 0..20 {
            let errors_ms = (0..count).map(|voter| {
                let size_ms = if voter < (count - 1) / 2 { voters.size_ms(8) } else { 0 };
                let error_ms = if voters.random.chance(500) { size_ms } else { -size_ms };
                voters.random.chance(700).then_some(error_ms)
            });
            voters.errors_ms = errors_ms.collect();
            if voters.random.chance(200) {
                voters.change_leader();
            }
            voters.run(10_000);
            assert!(voters.ahead_ms().iter().all(|ms| ms.abs() < ERROR_MS), "seed {seed}: {:?}", voters.errors_ms);
        }
    }
}
