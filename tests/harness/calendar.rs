//! Keeps tests on the machine's date away from midnight UTC, when daily, weekly and monthly quotas start again. A test
//! that is about the end of a window, or that counts in a shorter one, sets its nodes' date instead.

use crate::admin::now_ms;
use std::{cell::Cell, thread, time::Duration};

const DAY_MS: u64 = 86_400_000;
/// Twice as long as the longest test, which follows the installation guide.
const BEFORE_MS: u64 = 420_000;
/// A running cluster closes its windows within this time.
const AFTER_MS: u64 = 15_000;

/// Waits for the next day if this one is about to end. Only a test's first call waits, because a later one would carry
/// its counts across midnight.
pub fn avoid_midnight() {
    thread_local!(static HAS_BEGUN: Cell<bool> = const { Cell::new(false) });
    // The test runner names its threads. One that a test has started has no name.
    if !HAS_BEGUN.replace(true) && thread::current().name().is_some() {
        thread::sleep(Duration::from_millis(wait_ms(now_ms())));
    }
}

const fn wait_ms(now_ms: u64) -> u64 {
    (BEFORE_MS + AFTER_MS).saturating_sub((now_ms + BEFORE_MS) % DAY_MS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_test_begins_near_midnight_and_none_waits_otherwise() {
        let is_clear = |at_ms: u64| (AFTER_MS..DAY_MS - BEFORE_MS).contains(&(at_ms % DAY_MS));
        for now_ms in (DAY_MS..3 * DAY_MS).step_by(1_000) {
            assert!(is_clear(now_ms + wait_ms(now_ms)), "{now_ms}");
            assert_eq!(wait_ms(now_ms) == 0, is_clear(now_ms), "{now_ms}");
        }
    }
}
