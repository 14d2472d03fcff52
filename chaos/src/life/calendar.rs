//! The date that all nodes and commands share. It moves by whole days, and never past a running node's certificate:
//! in a real life the node would have had those days to renew it. Only a killed voter's certificate may expire.

use super::{billing, operator::Life, programs::Need, site::COMMAND_LIMIT};
use std::time::{SystemTime, UNIX_EPOCH};

pub const HOUR_MS: i64 = 60 * 60 * 1_000;
pub const DAY_MS: i64 = 24 * HOUR_MS;
pub const ACCEPT_DATE: Need = Need::Help("cluster", "accept-date");
/// The most days that a step takes. With a mean of 10, 400 steps are eleven years.
const STEP_DAYS_MAX: u64 = 20;
/// The longest move. An operator's certificate renews in its last 30 days, so one command falls into them.
const MOVE_DAYS_MAX: u64 = 25;
/// A move costs two commands, so the days of short steps are collected.
const OWED_DAYS_MIN: u64 = 20;

/// How far the calendar has moved.
#[derive(Debug, Default)]
pub struct Calendar {
    pub days: u64,
    /// Days that steps have taken, and for which a certificate has left no room yet.
    owed: u64,
}

impl Life {
    /// The calendar's time, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> i64 {
        #[expect(clippy::disallowed_methods, reason = "the calendar is relative to this machine's date")]
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        i64::try_from(now.as_millis()).unwrap_or(0) + self.site.ahead_ms
    }

    /// The whole days for which a node's certificate stays valid; 0 if the node does not say.
    pub fn certificate_days(&self, place: usize) -> u64 {
        let machine = &self.site.machines[place];
        let end_ms = if machine.is_awake() { machine.certificate_end_ms() } else { machine.wakes_before_ms };
        u64::try_from((end_ms - self.now_ms()) / DAY_MS).unwrap_or(0)
    }
}

/// Lets the days of one step pass.
pub fn advance(life: &mut Life) -> anyhow::Result<()> {
    life.calendar.owed += life.random.between(0, STEP_DAYS_MAX);
    if life.calendar.owed < OWED_DAYS_MIN {
        return Ok(());
    }
    let members = life.site.members();
    let room = members.iter().map(|place| life.certificate_days(*place).saturating_sub(1)).min().unwrap_or(0);
    let days = life.calendar.owed.min(room).min(MOVE_DAYS_MAX);
    if days == 0 {
        return Ok(());
    }
    life.calendar.owed -= days;
    life.calendar.days += days;
    life.journal.note(format!("{days} days pass"));
    // To about noon, so that no window of a quota ends during a step.
    let to_noon_ms = (12 - life.now_ms() % DAY_MS / HOUR_MS) * HOUR_MS;
    set_clocks(life, life.site.ahead_ms + days.cast_signed() * DAY_MS + to_noon_ms)?;
    // A node of an older release may lack the method. If it leads, the date follows without a confirmation.
    let mut newer = life.site.healthy();
    newer.retain(|place| life.site.programs(*place).lists("cluster", "accept-date"));
    let confirms = life.site.lacks(ACCEPT_DATE).is_none() && !newer.is_empty();
    life.until("the cluster has the new date", |life| {
        let confirmed = confirms.then(|| {
            let endpoints =
                if life.site.has_older_member() || !life.site.faulty().is_empty() { &newer[..] } else { &[] };
            let ran = life.site.quoratectl(&life.context, endpoints, "cluster accept-date", "", COMMAND_LIMIT);
            ran.map(|ran| ran.stderr)
        });
        let clock = life.ask("cluster clock")?;
        let is_there = clock["wall_ms"].as_i64().unwrap_or(0) > life.now_ms() - HOUR_MS;
        if is_there { Ok(()) } else { Err(format!("it has {}; accept-date: {confirmed:?}", clock["wall"])) }
    })?;
    billing::follow_date(life)
}

/// Sets every machine's clock, and waits until the running nodes have it.
pub fn set_clocks(life: &mut Life, ahead_ms: i64) -> anyhow::Result<()> {
    life.site.ahead_ms = ahead_ms;
    for place in 0..life.site.machines.len() {
        life.site.write_clock(place)?;
    }
    for place in life.site.places(|machine| machine.is_awake()) {
        life.until("a node reads its clock", |life| {
            let machine = &life.site.machines[place];
            let shown = &machine.status()["unsafe_test_faults"];
            let has_it = !machine.is_awake() || shown["utc_ahead_ms"] == life.site.clock_ahead_ms(place);
            if has_it { Ok(()) } else { Err(format!("{} shows {shown}", machine.name)) }
        })?;
    }
    Ok(())
}
