//! Kills a writing process repeatedly. Everything that it had acknowledged must survive.
//!
//! Ten kills in each form by default; `QUORATE_CRASH_KILLS=50` for the long version. A kill leaves the page cache intact, so this
//! cannot detect a missing sync. `power_loss.rs` and `log_model.rs` can.

#![expect(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "helpers of tests fail by panicking"
)]

use std::time::Duration;

use storage::{Checkpoint, Log};

use form::{Form, in_both_forms};
use history::History;
use writer::Writer;

mod form;
#[path = "torture/history.rs"]
mod history;
#[path = "torture/writer.rs"]
mod writer;

/// Not a real test: the entry point of the process that is killed.
#[test]
fn writes_until_killed() {
    writer::run_if_asked();
}

fn nothing_acknowledged_is_lost_by_kill(form: Form) {
    let kills = std::env::var("QUORATE_CRASH_KILLS").ok().and_then(|kills| kills.parse().ok()).unwrap_or(10);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    let (mut steps, mut commits, mut thrown_away, mut torn) = (0, 0, 0, 0);
    for kill in 1..=kills {
        let mut writer = Writer::start("writes_until_killed", form, &path, steps, commits);
        let seed = u64::from(writer.pid()) * 7919 + kill;
        writer.wait(1 + seed % 700, Duration::from_micros(seed % 20_000));
        let (acknowledged, committed) = writer.kill();

        let data = form.data_dir(&path).unwrap();
        let log = Log::open(&data.log(), history::settings(&data)).unwrap();
        torn += u64::from(log.torn_bytes() > 0);
        steps = History::matching(&History::found(&log), acknowledged)
            .unwrap_or_else(|| panic!("kill {kill}: the log is not what step {acknowledged} or a later one left"));
        match history::commits_found(&mut Checkpoint::open_with(&data.checkpoint(), data.key()).unwrap()) {
            Ok(found) => {
                assert!(found >= committed, "kill {kill}: commit {committed} was acknowledged, found {found}");
                commits = found;
            }
            Err(why) => {
                println!("kill {kill}: the checkpoint after commit {committed} was thrown away: {why}");
                commits = committed;
                thrown_away += 1;
            }
        }
    }
    println!(
        "{kills} kills, {steps} steps of the log ({torn} torn tails), {commits} commits, {thrown_away} checkpoints thrown away"
    );
}

in_both_forms!(nothing_acknowledged_is_lost_by_kill);
