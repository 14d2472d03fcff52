//! Compares what the cluster bills with what the calls really cost.

use super::world::{BillingRun, CUSTOMERS, LIMITS, PREPAID};
use crate::trio::{bucket, name};
use machine::{
    Name, State, Wall,
    allowance::BucketId,
    limit::Window,
    usage::{ReportedWindow, WindowUsage},
    usage_ledger::{UsageCursor, UsageFigures, UsageRecord},
};
use std::collections::BTreeMap;

/// A customer's use of one limit in one unit. For a quota per minute, in one window.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BillKey {
    pub(super) bucket: BucketId,
    pub(super) unit: Option<Name>,
    pub(super) minute: Option<Wall>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Bill {
    pub(super) used: u64,
    pub(super) estimated: u64,
    /// In a report: held and unconfirmed tokens. In truth: overruns, which no token covers until they are reported.
    pub(super) doubt: u64,
}

/// Reads every record once.
#[derive(Default)]
pub(super) struct BillingJob {
    cursor: Option<UsageCursor>,
    records: Vec<(BucketId, UsageRecord)>,
}

impl BillingJob {
    fn read(&mut self, state: &State) -> Result<(), String> {
        loop {
            let page = state.usage_records(self.cursor, None, 3).map_err(|error| format!("cursor: {error}"))?;
            self.records.extend(page.records);
            self.cursor = Some(page.cursor.to_string().parse().unwrap());
            if !page.has_more {
                return Ok(());
            }
        }
    }

    fn sum(&self, id: &BucketId) -> UsageFigures {
        let figures = self.records.iter().filter(|(of, _)| of == id).map(|(_, record)| record.figures);
        figures.fold(UsageFigures::default(), UsageFigures::plus)
    }
}

impl BillingRun {
    fn rows(&self, limit: &str, window: ReportedWindow) -> Vec<(BucketId, WindowUsage)> {
        let rows = self.trio.state.usage_report(&name(limit), window, None, 9_999, self.trio.at()).rows;
        rows.into_iter().map(|(subject, row)| (BucketId { limit: name(limit), subject }, row)).collect()
    }

    fn bills(&self) -> BTreeMap<BillKey, Bill> {
        let mut bills: BTreeMap<BillKey, Bill> = self.truth.keys().map(|key| (key.clone(), Bill::default())).collect();
        for (bucket, row) in LIMITS.iter().flat_map(|limit| self.rows(limit, ReportedWindow::All)) {
            let minute = LIMITS[2..].contains(&bucket.limit.as_str()).then(|| Window::Minute.start(row.start));
            let unit = row.extra.unit.clone();
            let bill = bills.entry(BillKey { bucket, unit, minute }).or_default();
            bill.used += row.used;
            bill.estimated += row.extra.estimated;
            bill.doubt += row.held + row.unconfirmed + row.forgiven;
        }
        bills
    }

    /// The invariant, at any time.
    pub(super) fn check(&mut self) -> Result<(), String> {
        for (key, bill) in self.bills() {
            let truth = self.truth.get(&key).copied().unwrap_or_default();
            if bill.used > truth.used || bill.estimated > truth.estimated {
                return Err(format!("overbilled: {key:?} has {bill:?} for {truth:?} at {} µs", self.trio.now_us));
            }
            // Nothing covers use beyond a shadow quota.
            let is_covered = key.bucket.limit.as_str() != "shadow";
            if is_covered && truth.used + truth.estimated - truth.doubt > bill.used + bill.estimated + bill.doubt {
                return Err(format!("unaccounted: {key:?} has {bill:?} for {truth:?} at {} µs", self.trio.now_us));
            }
        }
        for id in CUSTOMERS.map(|customer| bucket("metered", customer)).iter().filter(|_| !self.has_faults) {
            let carried = self
                .trio
                .state
                .buckets
                .peek_quota(&self.trio.state.registry, self.trio.at(), id)
                .map(|it| it.quota_use().carried);
            if carried > Some(0) {
                return Err(format!("deducted from the next window: {carried:?} of {id:?} at {} µs", self.trio.now_us));
            }
        }
        self.job.read(&self.trio.state)
    }

    /// Ten seconds after the last call, two hours later, and on the first of the next month.
    pub(super) fn check_settled(&mut self) -> Result<(), String> {
        self.check()?;
        machine::invariant::check(&self.trio.state)?;
        if State::from_records(self.trio.state.records()).as_ref() != Ok(&self.trio.state) {
            return Err("the state does not read back".to_owned());
        }
        let bills = self.bills();
        for (key, bill) in bills.iter().filter(|_| !self.has_crashed) {
            let truth = self.truth.get(key).copied().unwrap_or_default();
            if (bill.used, bill.estimated) != (truth.used, truth.estimated) {
                return Err(format!("not billed: {key:?} has {bill:?} for {truth:?}"));
            }
        }
        self.wait_until(self.trio.at().wall.plus_ms(120_000));
        self.check()?;
        self.wait_until(self.trio.at().wall.plus_ms(2 * 3_600_000));
        let later = self.bills();
        if let Some((key, _)) =
            bills.iter().find(|(key, bill)| key.minute.is_none() && later.get(key).map_or(0, |it| it.used) != bill.used)
        {
            return Err(format!("erased: {key:?} had {:?}, and has {:?}", bills[key], later.get(key)));
        }
        self.wait_until(Window::Month.end(self.trio.at().wall).plus_ms(3_600_000));
        let previous = self.rows("monthly", ReportedWindow::Before(self.trio.at().wall));
        for id in CUSTOMERS.map(|customer| bucket("monthly", customer)) {
            let used: u64 = previous.iter().filter(|(of, _)| *of == id).map(|(_, row)| row.used).sum();
            if bills.iter().any(|(key, bill)| key.bucket == id && bill.used != used) {
                return Err(format!("not in the previous window: {id:?} has {previous:?}"));
            }
        }
        self.check_records(&bills)
    }

    /// The records that the job has read add up to the reports, and the credit to the orders.
    fn check_records(&mut self, bills: &BTreeMap<BillKey, Bill>) -> Result<(), String> {
        self.job.read(&self.trio.state)?;
        if !self.job.records.is_sorted_by(|(_, one), (_, next)| one.number < next.number) {
            return Err("a record was read twice".to_owned());
        }
        for kept in self.trio.state.usage_records(None, None, usize::MAX).unwrap().records {
            if !self.job.records.contains(&kept) {
                return Err(format!("a record was skipped, or has changed: {kept:?}"));
            }
        }
        for id in LIMITS.iter().flat_map(|limit| CUSTOMERS.map(|customer| bucket(limit, customer))) {
            let reported: u64 = bills.iter().filter(|(key, _)| key.bucket == id).map(|(_, bill)| bill.used).sum();
            if u64::try_from(self.job.sum(&id).used) != Ok(reported) {
                return Err(format!("the records of {id:?} have {:?}, and its report {reported}", self.job.sum(&id)));
            }
        }
        let (id, (quota, overage, order)) = (bucket("prepaid", "acme"), PREPAID);
        let sum = self.job.sum(&id);
        let taken = u64::try_from(sum.credit_used + sum.credit_estimated).unwrap();
        if taken + self.trio.state.credit_left(&id) != self.orders * order {
            return Err(format!(
                "credit: {} orders, {sum:?} and {} left",
                self.orders,
                self.trio.state.credit_left(&id)
            ));
        }
        // Only a call that ends after its window can spend credit that the next window has admitted too.
        let windows = self.truth.iter().filter(|(key, _)| key.bucket == id);
        let beyond: u64 = windows.map(|(_, bill)| (bill.used + bill.estimated).saturating_sub(quota + overage)).sum();
        if beyond > self.orders * order && !self.has_faults {
            return Err(format!("G1: {beyond} were admitted beyond quota and overage, after {} orders", self.orders));
        }
        if self.trio.state.buckets.ledger.is_due(self.trio.at().wall) {
            Err("the ledger never rests".to_owned())
        } else {
            Ok(())
        }
    }
}
