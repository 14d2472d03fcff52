//! Measures the overhead and token loss of limits under steady load. The rest of the simulation only checks
//! correctness.

use super::{
    scenario::{Scenario, Steady},
    world::{SECOND_US, World},
};

/// Measurements over several seconds of steady load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Figures {
    /// Requests made.
    pub requests: u64,
    /// Requests admitted.
    pub admitted: u64,
    /// Requests that waited for an allowance and got none.
    pub unavailable: u64,
    /// Log entries.
    pub entries: u64,
    /// Allowance requests from nodes, including their reports.
    pub asked: u64,
    /// The most unspent tokens that one node held.
    pub held_max: u64,
    /// Tokens that a node held when it crashed.
    pub stranded: u64,
    /// The length of the measurement.
    pub seconds: u64,
}

/// The start and end of the measurement.
const MEASURED: (u64, u64) = (4 * SECOND_US, 14 * SECOND_US);

/// Runs a steady load on three nodes.
///
/// # Errors
/// A description of the violation, if a check fails.
pub fn steady(seed: u64, load: Steady) -> Result<Figures, String> {
    let mut world = World::new(Scenario::Steady(load), seed, None);
    world.run_until(MEASURED.0);
    let before = world.count();
    let (mut held_max, mut stranded) = (0, None);
    let mut now_us = MEASURED.0;
    while now_us < MEASURED.1 {
        now_us += SECOND_US / 200;
        world.run_until(now_us);
        held_max = held_max.max(world.held_most());
        if load.crashes && stranded.is_none() && now_us >= MEASURED.0 + SECOND_US {
            stranded = Some(world.crash_a_follower());
        }
    }
    let after = world.count();
    world.verdict()?;
    Ok(Figures {
        requests: after.requests - before.requests,
        admitted: after.admitted - before.admitted,
        unavailable: after.unavailable - before.unavailable,
        entries: after.entries - before.entries,
        asked: after.asked - before.asked,
        held_max,
        stranded: stranded.unwrap_or(0),
        seconds: (MEASURED.1 - MEASURED.0) / SECOND_US,
    })
}
