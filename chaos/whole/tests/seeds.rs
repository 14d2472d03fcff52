//! The simulation of whole nodes upholds every guarantee over a few fixed seeds, is deterministic, and finds injected
//! bugs. Many more seeds take only minutes: `cargo run --release -p whole -- --seeds 1000`.

#![allow(clippy::panic, clippy::unwrap_used, reason = "a test fails by panicking")]

use std::process::{Command, Output};

/// Runs the simulator, and returns whether it succeeded and its output.
fn whole(arguments: &[&str]) -> (bool, String) {
    let Output { status, stdout, stderr } = Command::new(env!("CARGO_BIN_EXE_whole")).args(arguments).output().unwrap();
    let said = format!("{}{}", String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    (status.success(), said)
}

#[test]
#[ignore = "simulations"]
fn every_promise_holds_over_the_fixed_seeds() {
    let (held, said) = whole(&["--first", "11", "--seeds", "2", "--jobs", "1"]);
    assert!(held, "{said}");
    let writes = said.split(", ").find_map(|figure| figure.strip_suffix(" writes")?.parse::<u64>().ok());
    assert!(writes.is_some_and(|writes| writes > 20), "too little was put to the test: {said}");
}

/// Seed 6 starts on the previous release, and upgrades it under load.
#[test]
#[ignore = "simulations"]
fn a_quota_holds_through_an_upgrade() {
    let (held, said) = whole(&["--seed", "6"]);
    assert!(held, "{said}");
}

#[test]
#[ignore = "simulations"]
fn a_leader_that_never_commits_is_replaced() {
    let (held, said) = whole(&["--script", "leader-without-commit", "--seed", "1"]);
    assert!(held, "{said}");
}

#[test]
#[ignore = "simulations"]
fn a_leader_with_a_wrong_date_hands_over_to_a_better_connected_voter() {
    let (held, said) = whole(&["--script", "leader-with-wrong-date", "--seed", "1"]);
    assert!(held, "{said}");
}

#[test]
#[ignore = "simulations"]
fn a_restarted_leader_leaves_the_election_to_the_others() {
    let (held, said) = whole(&["--script", "leader-restarts", "--seed", "1"]);
    assert!(held, "{said}");
}

/// The number that follows `text` in the simulator's output.
fn number_after(said: &str, text: &str) -> u64 {
    let Some((_, rest)) = said.split_once(text) else { panic!("no {text:?} in {said}") };
    rest.split(|char: char| !char.is_ascii_digit()).next().unwrap().parse().unwrap()
}

/// Five reports a second, their replies, and a few keepalive pings. Heartbeats would at least double that.
#[test]
#[ignore = "simulations"]
fn an_idle_learner_only_reports_and_follows_the_next_leader() {
    let (held, said) = whole(&["--seed", "1", "--nodes", "6", "--seconds", "4", "--failover"]);
    assert!(held, "{said}");
    assert!((5..=7).contains(&number_after(&said, "a learner at most ")), "{said}");
    assert!(number_after(&said, "leaders=") >= 2, "{said}");
    assert!(said.contains("requests that failed: 0 without a lease, 0 without tokens"), "{said}");
}

#[test]
#[ignore = "simulations"]
fn a_step_of_the_date_outlasts_a_failover_and_a_restart_without_being_followed() {
    let (held, said) = whole(&["--seed", "1", "--date-step"]);
    assert!(held, "{said}");
    assert!(number_after(&said, "leaders=") >= 3, "{said}");
}

#[test]
#[ignore = "simulations"]
fn only_a_spare_keeps_writes_going_when_a_second_voter_dies() {
    let (held, said) = whole(&["--seed", "1", "--nodes", "4", "--takeover"]);
    assert!(held, "{said}");
    let (held, said) = whole(&["--seed", "1", "--nodes", "3", "--takeover"]);
    assert!(!held && said.contains("no write was acknowledged"), "{said}");
}

#[test]
#[ignore = "simulations"]
fn writes_resume_after_a_majority_of_the_voters_is_removed() {
    for seed in ["19", "89"] {
        let (held, said) = whole(&["--removals", "--seed", seed]);
        assert!(held && number_after(&said, "leaders=") >= 3, "{said}");
    }
}

#[test]
#[ignore = "simulations"]
fn three_regions_survive_their_leader() {
    let (held, said) = whole(&["--seed", "1", "--nodes", "3", "--regions", "3", "--seconds", "6", "--failover"]);
    assert!(held, "{said}");
    assert!(number_after(&said, "leaders=") >= 2, "{said}");
    assert!(number_after(&said, "median ") >= 160, "a fence takes two round trips between regions: {said}");
    assert!(said.contains("requests that failed: 0 without a lease, 0 without tokens"), "{said}");
}

/// Seed 19 restores a follower. With seed 27 a voter lags, which fails without the survey.
#[test]
#[ignore = "simulations"]
fn a_node_with_an_older_disk_catches_up_or_stops() {
    for (seed, stopped) in [("19", 1), ("27", 0)] {
        let (held, said) = whole(&["--old-disk", "--seed", seed]);
        assert!(held && said.contains(&format!(" old_disks=1 stopped_disks={stopped} ")), "{said}");
    }
}

#[test]
#[ignore = "simulations"]
fn a_leader_with_a_low_disk_hands_over_to_a_voter_with_room() {
    let (held, said) = whole(&["--low-disk", "--seed", "1"]);
    assert!(held && number_after(&said, "leaders=") >= 2, "{said}");
}

#[test]
#[ignore = "simulations"]
fn a_crowd_stays_within_its_rate_through_faults() {
    let (held, said) = whole(&["--with-crowd", "--seed", "11"]);
    assert!(held && number_after(&said, "implicit=") > 200, "{said}");
}

#[test]
#[ignore = "simulations"]
fn a_seed_says_it_all() {
    let [first, second] = [(); 2].map(|()| whole(&["--seed", "11"]));
    assert!(first.1.contains("trace"), "{}", first.1);
    assert_eq!(first, second);
}

/// One test per bug, with the texts of which its report must contain one. The search starts at a seed that exposed
/// the bug when the test was written.
macro_rules! finds {
    ($($name:ident: $mutation:literal from $first:literal as $($promise:literal)|+,)+) => {
        $(#[test]
        #[ignore = "planted-bugs"]
        fn $name() {
            let (held, said) = whole(&["--mutation", $mutation, "--first", $first, "--seeds", "40", "--until-found", "--jobs", "1"]);
            assert!(!held, "no seed shows it: {said}");
            assert!(said.contains("broke a promise") && ($(said.contains($promise))||+), "{said}");
        })+

        #[test]
        fn no_bug_is_left_out() {
            let (_, said) = whole(&["--mutation", "list"]);
            let shown = [$($mutation),+];
            assert!(said.lines().all(|mutation| shown.contains(&mutation)), "{said}");
        }
    };
}

finds! {
    finds_a_sync_left_out: "sync-left-out" from "1" as "does not start",
    finds_an_old_disk: "old-disk" from "1" as "different states at index",
    finds_a_vote_without_a_survey: "survey-unanswered" from "27" as "has failed" | "different states at index",
    finds_a_leader_that_cannot_be_dialed: "unreachable-leader-stays" from "4" as "G5",
    finds_a_moved_node_that_waits: "moved-node-waits" from "1" as "G5" | "waiting for every node to",
    finds_a_vote_for_a_crash_loop: "promoted-at-once" from "84" as "G5",
    finds_a_rejection_beside_idle_tokens: "recalled-allowance-kept" from "2" as "G6",
    finds_a_lease_that_is_ignored: "lease-ignored" from "14" as "G2",
    finds_a_view_taken_before_the_lease: "view-before-lease" from "17" as "G2",
    finds_a_fence_that_ends_early: "enforced-early" from "14" as "G2",
    finds_an_allowance_used_again_after_a_restart: "allowance-reused-after-restart" from "2" as "G1",
    finds_an_implicit_token_spent_twice: "implicit-token-put-back" from "10001" as "G1: crowd",
    finds_a_request_charged_twice: "charged-twice" from "11" as "G6",
    finds_a_slow_clock: "slow-clock" from "9" as "G2" | "authority_is_exclusive_of_stale",
    finds_a_lease_length_that_is_hidden: "lease-length-hidden" from "1" as "G2",
    finds_a_lease_length_that_is_forgotten: "lease-length-forgotten" from "1" as "G2",
    finds_a_stream_that_outlives_its_key: "stream-outlives-its-key" from "1" as "revoked_streams_end",
    finds_a_stream_that_outlives_the_lease: "stream-outlives-the-lease" from "3" as "revoked_streams_end",
    finds_a_stream_that_ends_with_the_lease: "stream-ends-with-the-lease" from "2" as "G5",
}
