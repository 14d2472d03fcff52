//! The simulation of the pure core upholds every guarantee over a fixed set of seeds, and finds each injected bug.

#![allow(clippy::panic, reason = "a test fails by panicking")]

use sim::{Mutation, Scenario, repeat_line, run};

/// Enough seeds to exercise each guarantee in several ways, and few enough to run in every build.
const SEEDS: std::ops::RangeInclusive<u64> = 1..=120;
/// The most seeds that it may take to find a bug.
const SEEDS_TO_FIND: u64 = 1_000;

#[test]
#[ignore = "simulations"]
fn every_promise_holds_over_the_fixed_seeds() {
    let acknowledged = keeps_every_promise(Scenario::Chance, SEEDS);
    assert!(acknowledged > 500, "only {acknowledged} writes were put to the test");
}

#[test]
#[ignore = "simulations"]
fn every_promise_holds_in_every_scene() {
    for scenario in Scenario::ALL {
        keeps_every_promise(scenario, 1..=30);
    }
}

#[test]
#[ignore = "simulations"]
fn shares_bear_light_callers() {
    let runs = (1..=20).map(|seed| run(Scenario::Shares, seed, None));
    let (by_share, shares) =
        runs.fold((0, 0), |(by_share, shares), run| (by_share + run.by_share, shares + run.shares));
    assert!(by_share > 4 * shares && shares > 500, "{by_share} requests by {shares} shares");
}

/// `QUORATE_CROWD_SEEDS=2000` runs more seeds.
#[test]
#[ignore = "simulations"]
fn every_promise_holds_in_a_crowd() {
    let seeds = std::env::var("QUORATE_CROWD_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(10);
    keeps_every_promise(Scenario::Crowds, 31..=30 + seeds);
}

/// Returns how many writes were acknowledged.
fn keeps_every_promise(scenario: Scenario, seeds: std::ops::RangeInclusive<u64>) -> u64 {
    let mut acknowledged = 0;
    for seed in seeds {
        let outcome = run(scenario, seed, None);
        acknowledged += outcome.writes;
        if let Err(what) = outcome.verdict {
            panic!("seed {seed}: {what}\n  {}", repeat_line(scenario, seed, None));
        }
    }
    acknowledged
}

#[test]
#[ignore = "simulations"]
fn a_seed_says_it_all() {
    for seed in 1..=3 {
        assert_eq!(run(Scenario::Chance, seed, None), run(Scenario::Chance, seed, None));
    }
}

/// One test per bug, so that they run in parallel and the summary names any bug that goes undetected. To keep it short,
/// the search starts at a seed that exposed the bug when the test was written; any later seed is accepted too.
/// If a test has become slow, start it at the seed that it prints.
macro_rules! finds {
    ($($name:ident: $mutation:ident by $scenario:ident from $first:literal,)+) => {
        $(#[test]
        #[ignore = "planted-bugs"]
        fn $name() {
            let mut seeds = $first..$first + SEEDS_TO_FIND;
            let mutation = Some(Mutation::$mutation);
            let found = seeds.find_map(|seed| Some((seed, run(Scenario::$scenario, seed, mutation).verdict.err()?)));
            let Some((seed, what)) = found else { panic!("no seed shows {}", Mutation::$mutation.as_str()) };
            println!("found by seed {seed}: {what}");
        })+

        #[test]
        fn no_bug_is_left_out() {
            let shown = [$(Mutation::$mutation),+];
            for mutation in Mutation::ALL {
                assert!(shown.contains(mutation), "nothing looks for {}", mutation.as_str());
            }
        }
    };
}

finds! {
    finds_expiry_before_refill: ExpiryBeforeRefill by Chance from 10,
    finds_reports_before_refill: ReportsBeforeRefill by Chance from 5,
    finds_no_new_leader_rule: NoNewLeaderRule by Chance from 39,
    finds_grant_booked_after_read_index: GrantBookedAfterReadIndex by Chance from 87,
    finds_removed_forgotten_at_once: RemovedForgottenAtOnce by Chance from 58,
    finds_view_before_lease: ViewBeforeLease by Chance from 140,
    finds_applied_before_published: AppliedBeforePublished by Chance from 9,
    finds_spend_after_expiry: SpendAfterExpiry by Chance from 19,
    finds_spend_what_came_later: SpendWhatCameLater by StoppedWorkers from 1,
    finds_lease_from_reply: LeaseFromReply by Chance from 144,
    finds_allowance_from_reply: AllowanceFromReply by LateAnswers from 73,
    finds_cached_clock: CachedClock by Chance from 278,
    finds_tick_jumps_forward: TickJumpsForward by Chance from 4,
    finds_tick_unscaled: TickUnscaled by Chance from 24,
    finds_delta_reports: DeltaReports by Chance from 5,
    finds_duplicate_answer_accepted: DuplicateAnswerAccepted by Chance from 3,
    finds_allowance_reused_after_restart: AllowanceReusedAfterRestart by Chance from 2,
    finds_no_quorum_round: NoQuorumRound by Chance from 220,
    finds_authority_before_own_term: AuthorityBeforeOwnTerm by UnknownCommit from 1,
    finds_no_lease_margin: NoLeaseMargin by SlowClock from 1,
    finds_quota_returns_into_next_window: QuotaReturnsIntoNextWindow by Chance from 351,
    finds_bucket_keeps_share_rate: BucketKeepsShareRate by Shares from 16,
    finds_bucket_keeps_share_room: BucketKeepsShareRoom by Shares from 4,
    finds_share_beyond_room: ShareBeyondRoom by Shares from 1,
    finds_unknown_close_returns: UnknownCloseReturns by Shares from 81,
    finds_old_request_disowns: OldRequestDisowns by Shares from 15,
    finds_session_decides: SessionDecides by DeadRequests from 3,
    finds_any_process_disowns: AnyProcessDisowns by DeadRequests from 3,
    finds_new_process_ends_shares: NewProcessEndsShares by DeadRequests from 8,
    finds_share_to_window_end: ShareToWindowEnd by NextWindow from 10,
    finds_never_disowned: NeverDisowned by Shares from 1,
    finds_lease_while_ending: LeaseWhileEnding by LeaseAtTheEnd from 4,
    finds_end_in_another_term: EndInAnotherTerm by Shares from 2,
    finds_stamped_before_reports: StampedBeforeReports by Shares from 1,
    finds_leases_by_node: LeasesByNode by Shares from 1,
    finds_no_recalls: NoRecalls by Shares from 1,
    finds_share_without_lease: ShareWithoutLease by Shares from 4,
    finds_share_before_lease: ShareBeforeLease by Shares from 4,
    finds_lease_without_index: LeaseWithoutIndex by Shares from 22,
    finds_share_outlives_tenancy: ShareOutlivesTenancy by Shares from 2,
    finds_share_dropped_after_lease: ShareDroppedAfterLease by Shares from 8,
    finds_share_refills_from_sending: ShareRefillsFromSending by LateShares from 3,
    finds_share_refills_unscaled: ShareRefillsUnscaled by FastClocks from 1,
    finds_reported_before_closed: ReportedBeforeClosed by Shares from 5,
    finds_undone_by_subtracting: UndoneBySubtracting by UndoneRequests from 1,
    finds_keeps_old_rule: KeepsOldRule by Shares from 6,
    finds_takes_old_rule: TakesOldRule by Shares from 6,
    finds_disowns_too_early: DisownsTooEarly by LateShares from 3,
    finds_asks_while_holding: AsksWhileHolding by LateShares from 1,
    finds_settled_twice: SettledTwice by Costs from 1,
    finds_returned_after_its_end: ReturnedAfterItsEnd by Costs from 2,
    finds_reservation_forgotten_at_restart: ReservationForgottenAtRestart by Costs from 3,
    finds_debt_dropped: DebtDropped by Quotas from 2,
    finds_late_close_by_another_process: LateCloseByAnotherProcess by Quotas from 3,
    finds_late_close_counted_twice: LateCloseCountedTwice by Quotas from 1,
    finds_late_close_into_next_window: LateCloseIntoNextWindow by Quotas from 232,
    finds_late_close_after_reset: LateCloseAfterReset by Quotas from 492,
    finds_late_close_while_spendable: LateCloseWhileSpendable by Quotas from 1,
    finds_asking_erases_unconfirmed: AskingErasesUnconfirmed by Quotas from 3,
    finds_close_ignores_reservations: CloseIgnoresReservations by Quotas from 4,
    finds_share_sized_by_quota: ShareSizedByQuota by Quotas from 1,
    finds_share_never_reported: ShareNeverReported by Quotas from 3,
    finds_lost_grant_not_voided: LostGrantNotVoided by Quotas from 4,
    finds_charged_twice: ChargedTwice by Quotas from 28,
    finds_places_free_with_tenancy: PlacesFreeWithTenancy by Places from 1,
    finds_places_kept_when_cut_off: PlacesKeptWhenCutOff by Places from 8,
    finds_places_kept_in_doubt: PlacesKeptInDoubt by Places from 15,
    finds_places_outlive_tenancy: PlacesOutliveTenancy by Places from 22,
    finds_old_report_returns_places: OldReportReturnsPlaces by Places from 8,
    finds_places_always_reused: PlacesAlwaysReused by Places from 7,
    finds_places_never_returned: PlacesNeverReturned by Places from 1,
    finds_denied_without_recall: DeniedWithoutRecall by ParallelCallers from 1,
    finds_denied_after_one_round: DeniedAfterOneRound by ParallelCallers from 1,
    finds_crash_leaves_full_share: CrashLeavesFullShare by Crowds from 15,
    finds_seat_ends_before_lease: SeatEndsBeforeLease by Crowds from 1,
    finds_spends_beside_bucket: SpendsBesideBucket by Crowds from 1,
    finds_close_names_no_birth: CloseNamesNoBirth by Crowds from 32,
    finds_swept_while_held: SweptWhileHeld by Crowds from 1,
    finds_division_forgets_floors: DivisionForgetsFloors by Crowds from 8,
    finds_bucket_ignores_floor: BucketIgnoresFloor by Crowds from 8,
    finds_return_forgets_unnamed: ReturnForgetsUnnamed by Crowds from 8,
    finds_forgets_before_close: ForgetsBeforeClose by Crowds from 33,
    finds_seat_keeps_old_rule: SeatKeepsOldRule by Crowds from 1,
}
