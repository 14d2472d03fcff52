//! A crowd of light callers under a rate of its own, with thresholds so small that the nodes divide it at once. Beside
//! them, all nodes empty the shares of one subject after another, and then ask the cluster for its other tokens.

use super::{
    admin,
    clock::now_us,
    mutation::Mutation,
    record::Known,
    seat::{Phase, Seat},
};
use allowances::{Clock as _, CrowdSettings, TokenResult, admit};
use machine::{
    allowance::BucketId,
    limit::{Rate, Rule},
};
use raft::Handle;
use std::{sync::Arc, time::Duration};

/// The limit's name.
pub(super) const LIMIT: &str = "crowd";
const TOKENS: u64 = 4;
const BURST: u64 = 24;
/// How long all nodes call for the same subject. A tenancy can end within that time.
const TURN_US: u64 = 4_000_000;
const WAIT: Duration = Duration::from_millis(250);
const SETTINGS: CrowdSettings = CrowdSettings {
    newcomers: 3,
    window_us: 1_000_000,
    rush: 2,
    busy_takes: 2,
    lasts_us: 6_000_000,
    subjects_max: 10_000,
    named_max: 1,
    drain_max_us: u64::MAX,
};

/// The limit's rule. Each number of `seconds` gives the same rate, as a new generation.
pub(super) const fn rule(seconds: u64) -> Rule {
    Rule::Rate(Rate { tokens: TOKENS * seconds, period_us: 1_000_000 * seconds, burst: BURST })
}

/// Sends the crowd's requests to one process.
pub(super) async fn work(seat: Arc<Seat>, handle: Handle) {
    handle.allowances().set_crowd_settings(SETTINGS);
    loop {
        tokio::time::sleep(Duration::from_micros(seat.between(20_000, 150_000)) * seat.cluster.crowd).await;
        seat.resumed().await;
        if seat.cluster.phase() != Phase::Work {
            continue;
        }
        tokio::spawn(request(Arc::clone(&seat), handle.clone(), u64::MAX - seat.cluster.number()));
        // Four subjects at a time, whose turns begin a second apart.
        for lane in 0..4 {
            let shifted_us = now_us() + lane * TURN_US / 4;
            let subject = shifted_us / TURN_US * 4 + lane;
            while take_implicit(&seat, &handle, subject) {}
            if shifted_us % TURN_US > TURN_US / 4 * 3 && seat.chance(150) {
                (0..BURST).for_each(|_| drop(tokio::spawn(request(Arc::clone(&seat), handle.clone(), subject))));
            }
        }
    }
}

/// G1 for each subject of the crowd.
pub(super) fn no_subject_exceeds_its_rate(known: &Known) -> Result<(), String> {
    for (subject, admits) in &known.crowd {
        let mut admits = admits.clone();
        admits.sort_unstable();
        let (mut level, mut last_us) = (0_u64, 0);
        for (at_us, node) in admits {
            (level, last_us) = (level.saturating_sub((at_us - last_us) * TOKENS) + 1_000_000, at_us);
            // Clocks round to a few microseconds.
            if level > BURST * 1_000_000 + 10 * TOKENS {
                return Err(format!("G1: {LIMIT}, node {node}: subject {subject} is over its rate by {at_us} µs"));
            }
        }
    }
    Ok(())
}

async fn request(seat: Arc<Seat>, handle: Handle, subject: u64) {
    if take_implicit(&seat, &handle, subject) || !handle.lease().is_valid(seat.clock.boot_us()) {
        return;
    }
    let (allowances, id) = (handle.allowances(), bucket(subject));
    let Some((slot, _)) = allowances.slot_counting(&id, BURST, Some(1)) else { return };
    let parts = [(slot, 1)];
    let verdict = match admit(&parts, seat.clock.boot_us()) {
        TokenResult::Dry => allowances.wait(&parts, WAIT).await,
        verdict => verdict,
    };
    if let TokenResult::Admitted { at_us } = verdict {
        record(&seat, subject, at_us);
    }
}

fn take_implicit(seat: &Seat, handle: &Handle, subject: u64) -> bool {
    let id = bucket(subject);
    let Some(tokens) = handle.allowances().take_implicit(&id.limit, &id.subject, 1) else { return false };
    seat.cluster.record.note(|known| known.figures.implicit += 1);
    record(seat, subject, tokens.at_us);
    if seat.cluster.is(Mutation::ImplicitTokenPutBack) && seat.chance(100) {
        tokens.put_back();
    }
    true
}

fn record(seat: &Seat, subject: u64, at_us: u64) {
    let admit = (seat.clock.real_us(at_us), seat.id);
    seat.cluster.record.note(|known| known.crowd.entry(subject).or_default().push(admit));
}

fn bucket(subject: u64) -> BucketId {
    BucketId { limit: admin::name(LIMIT), subject: subject.to_string().as_bytes().into() }
}
