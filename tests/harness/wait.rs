//! Waiting for a condition. The deadline is generous, because a test reaches it only if something is broken.

use std::{
    fmt::Display,
    thread::sleep,
    time::{Duration, Instant},
};

/// Long enough for a busy machine with two cores.
const DEADLINE: Duration = Duration::from_secs(60);
/// Many conditions start a process, so the pause grows with the wait. It adds at most an eighth to a measured delay.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Polls until the condition returns `Ok`. After a minute, panics with the last error.
pub fn eventually<T, E: Display>(what: &str, condition: impl FnMut() -> Result<T, E>) -> T {
    eventually_within(DEADLINE, what, condition)
}

/// Polls until the condition returns `Ok`. After `deadline`, panics with the last error.
pub fn eventually_within<T, E: Display>(
    deadline: Duration,
    what: &str,
    mut condition: impl FnMut() -> Result<T, E>,
) -> T {
    let started = Instant::now();
    loop {
        match condition() {
            Ok(value) => return value,
            Err(reason) if started.elapsed() > deadline => panic!("{what}: not within {deadline:?}: {reason}"),
            Err(_) => sleep((started.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}
