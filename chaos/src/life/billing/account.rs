//! The ledger's invariant for one customer, as arithmetic. Nothing here talks to the cluster.
//!
//! `used ≤ received ≤ used + estimated + unconfirmed + forgiven + held`. Beyond that, `used + estimated` may lack only
//! requests that a process admitted before it crashed.

use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Add,
};

/// What may separate one customer's figures from the requests that the upstream received.
#[derive(Debug, Default)]
pub struct Account {
    /// Requests that failed in a way that may be billed.
    pub doubtful: i64,
    /// The sum of the operator's corrections.
    pub corrected: i64,
    /// Requests that no figure need cover, because a restore or a recovery gave them away.
    pub lost: i64,
    /// Requests that may stay unconfirmed.
    crashed: i64,
    /// By process id: at most this many requests become unconfirmed if the process crashes.
    unreported: BTreeMap<u32, i64>,
}

/// Sums over records or rows of the report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    pub used: i64,
    estimated: i64,
    /// With those that a reset has forgiven.
    unconfirmed: i64,
    held: i64,
}

impl Account {
    /// Counts a request that a process may have admitted. Without a process, its report is not expected.
    pub fn admit(&mut self, process: Option<u32>) {
        *process.map_or(&mut self.crashed, |process| self.unreported.entry(process).or_default()) += 1;
    }

    /// Treats every other process as crashed.
    pub fn keep_processes(&mut self, healthy: &BTreeSet<u32>) {
        let gone = self.unreported.iter().filter(|(process, _)| !healthy.contains(process));
        self.crashed += gone.map(|(_, requests)| requests).sum::<i64>();
        self.unreported.retain(|process, _| healthy.contains(process));
    }

    pub fn expect_report(&mut self, process: u32) {
        self.unreported.remove(&process);
    }

    pub fn lose_unreported(&mut self) {
        self.lost += std::mem::take(&mut self.unreported).into_values().sum::<i64>();
    }

    /// Checks the figures of all records and open periods. Returns how many received requests they may not count.
    pub fn check(&self, figures: Figures, received: i64) -> Result<i64, String> {
        let used = figures.used - self.corrected;
        let deficit = received - used - figures.estimated;
        let fault = if used > received + self.doubtful {
            "it is billed for more than the upstream received"
        } else if deficit > figures.unconfirmed + figures.held + self.lost {
            "no figure covers some requests"
        } else if deficit > self.crashed + self.lost {
            "requests are not billed, although their nodes did not crash"
        } else {
            return Ok(deficit + self.doubtful);
        };
        Err(format!("{fault}: the upstream received {received}; {figures:?}; {self:?}"))
    }

    /// Lowers each allowance to what a check has found missing, so that old crashes do not hide new losses.
    pub fn tighten(&mut self, deficit: i64) {
        for allowance in self.unreported.values_mut().chain([&mut self.crashed, &mut self.lost]) {
            *allowance = deficit.clamp(0, *allowance);
        }
    }
}

impl Figures {
    pub fn sum<'a>(rows: impl IntoIterator<Item = &'a Value>) -> Self {
        let of = |row: &Value| {
            let [used, estimated, unconfirmed, forgiven, held] =
                ["used", "estimated", "unconfirmed", "forgiven", "held"].map(|name| row[name].as_i64().unwrap_or(0));
            // A record's `unconfirmed` includes what was forgiven. A report's row has no id, and lists the two apart.
            let unconfirmed = if row["id"].is_null() { unconfirmed + forgiven } else { unconfirmed };
            Self { used, estimated, unconfirmed, held }
        };
        rows.into_iter().map(of).fold(Self::default(), Self::add)
    }

    /// The figures of a subject's open period: its rows in the report, less the records that the cluster keeps.
    /// Only the last window can have such a period, so the use of every earlier one must be in the records.
    pub fn open(rows: &[&Value], kept: Self, is_closed: bool) -> Result<Self, String> {
        let all = Self::sum(rows.iter().copied());
        let open = Self {
            used: all.used - kept.used,
            estimated: all.estimated - kept.estimated,
            unconfirmed: all.unconfirmed - kept.unconfirmed,
            held: all.held,
        };
        let last_end = rows.iter().filter_map(|row| row["window_end"].as_str()).max();
        let may_be_open = |row: &&Value| row["final"] != true && row["window_end"].as_str() == last_end;
        let used_max = Self::sum(rows.iter().copied().filter(may_be_open)).used;
        if (0..=used_max).contains(&open.used) && (!is_closed || open == Self::default()) {
            return Ok(open);
        }
        Err(format!("the report and the records differ by {open:?}, which no open period explains"))
    }
}

impl Add for Figures {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            used: self.used + other.used,
            estimated: self.estimated + other.estimated,
            unconfirmed: self.unconfirmed + other.unconfirmed,
            held: self.held + other.held,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn figures(used: i64, unconfirmed: i64) -> Figures {
        Figures { used, unconfirmed, ..Figures::default() }
    }

    fn admitted(requests: i64) -> Account {
        let mut account = Account::default();
        (0..requests).for_each(|_| account.admit(Some(7)));
        account
    }

    #[test]
    fn without_a_crash_the_bill_is_exact() {
        let mut account = admitted(40);
        assert_eq!(account.check(figures(40, 0), 40), Ok(0));
        assert!(account.check(figures(41, 0), 40).is_err());
        assert!(account.check(figures(39, 10), 40).is_err());
        account.corrected = -2;
        assert!(account.check(figures(38, 0), 40).is_ok() && account.check(figures(40, 0), 40).is_err());
    }

    #[test]
    fn a_crash_excuses_only_unreported_requests_that_are_unconfirmed() {
        let mut account = admitted(40);
        account.tighten(0);
        account.admit(Some(7));
        account.keep_processes(&BTreeSet::new());
        assert_eq!(account.check(figures(40, 10), 41), Ok(1));
        assert!(account.check(figures(40, 0), 41).is_err());
        assert!(account.check(figures(39, 10), 41).is_err());
    }

    #[test]
    fn a_restore_excuses_unreported_requests() {
        let mut account = admitted(3);
        account.lose_unreported();
        assert!(account.check(figures(7, 0), 10).is_ok() && account.check(figures(6, 0), 10).is_err());
    }

    #[test]
    fn use_of_an_ended_period_must_be_in_a_record() {
        let january = json!({"window_end": "2027-02-01T00:00:00Z", "used": 5, "final": false});
        let february = json!({"window_end": "2027-03-01T00:00:00Z", "used": 2, "final": false});
        let open = |kept, is_closed| Figures::open(&[&january, &february], figures(kept, 0), is_closed);
        assert_eq!(open(5, false), Ok(figures(2, 0)));
        assert!(open(0, false).is_err() && open(8, false).is_err() && open(5, true).is_err());
        assert_eq!(open(7, true), Ok(Figures::default()));
    }
}
