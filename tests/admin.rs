//! The admin API, the command line and the console.

mod admin_api;
mod admin_flow;
pub mod admin_log;
mod advice;
mod audit;
mod bad_input;
mod command_line;
mod compliance;
mod console;
mod cures;
mod customer_view;
mod disclosure;
mod first_steps;
mod gitops;
mod history;
mod interruptions;
mod key_edits;
mod leaving;
mod listings;
mod losses;
mod owners;
mod policy_tests;
mod requests;
mod resources;
pub mod saved_settings;
pub mod secrets;
pub mod sign_ups;
mod snapshot;
mod team_reads;
mod team_requests;
mod teams;
mod top;
mod versions;

/// Runs checks that share a cluster, and fails with the names of all that do.
fn rows(rows: &[(&str, &dyn Fn())]) {
    let fails = |check: &dyn Fn()| std::panic::catch_unwind(std::panic::AssertUnwindSafe(check)).is_err();
    let failed = Vec::from_iter(rows.iter().filter(|(_, check)| fails(check)).map(|(name, _)| name));
    assert!(failed.is_empty(), "these checks failed: {failed:?}");
}
