//! The law Model on usage. There are no faults, so counts are exact in both directions.

use super::{Checked, Law, Run, ensure};
use crate::{
    exceptions, files,
    model::Model,
    step::{Bucket, COSTS, Name, Number},
    wire::Wire,
};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};
use tests::json::{Value, list, number, text};

/// The manual gives the cluster 10 s for a count or a record, and one for the end of an override.
const PATIENCE: Duration = Duration::from_secs(20);

impl Run {
    pub(super) fn spend(&mut self, credential: Number, limit: Name, costs: &[u64]) -> Checked {
        let mut left = self.model.left(self.model.charged(credential, limit).expect("a bucket"));
        costs.iter().try_for_each(|cost| self.pay(credential, limit, *cost, &mut left).map(drop))
    }

    /// A rejection among concurrent requests must not fit into what the admitted ones have left.
    pub(super) fn drain(&mut self, credential: Number, limit: Name, costs: &[u64]) -> Checked {
        let mut left = self.model.left(self.model.charged(credential, limit).expect("a bucket"));
        let requests = Vec::from_iter(costs.iter().map(|cost| self.paid(credential, limit, *cost)));
        loop {
            let statuses =
                Vec::from_iter(Wire::ask_at_once(&self.site.node.gateway, &requests).iter().map(|it| it.status));
            let outcomes = || costs.iter().zip(&statuses);
            let spent: u64 = outcomes().filter(|it| *it.1 == 200).map(|it| it.0).sum();
            let is_exact =
                spent <= left && outcomes().all(|(cost, it)| *it == 200 || (*it == 429 && spent + cost > left));
            ensure!(is_exact, Law::Model, "exactly what fits is admitted", "{costs:?} of {left} got {statuses:?}");
            left -= spent;
            if statuses.contains(&429) {
                break;
            }
        }
        for cost in COSTS.into_iter().rev() {
            while self.pay(credential, limit, cost, &mut left)? {}
        }
        Ok(())
    }

    /// Sends one request, and returns whether it was admitted.
    fn pay(&mut self, credential: Number, limit: Name, cost: u64, left: &mut u64) -> Checked<bool> {
        let status = self.site.gateway.ask(self.paid(credential, limit, cost)).status;
        let expected = if cost <= *left { 200 } else { 429 };
        ensure!(status == expected, Law::Model, "exactly what fits is admitted", "{cost} of {left} got {status}");
        self.reach.request(&format!("a cost of {cost}"), status);
        *left -= if status == 200 { cost } else { 0 };
        Ok(status == 200)
    }

    fn paid(&self, credential: Number, limit: Name, cost: u64) -> String {
        self.request(Some(credential), &files::host(None), &files::paid_route(limit, cost))
    }

    /// Moves the date, and waits until the overrides of the old day have ended.
    pub(super) fn next_day(&mut self, next: &Model) {
        // The step skips the seconds in which a node settles its shares, so unreported use would count in both days.
        for bucket in self.model.accounts.keys().copied() {
            let report = format!("limits/report?name={}&subject={}&window=all", bucket.0, files::subject(bucket));
            let reported = |page: Value| list(&page, "rows").iter().map(|row| number(row, "used")).sum::<u64>();
            wait_until(|| reported(self.site.read(&report)) == self.model.booked(bucket));
        }
        self.site.skip_days(1);
        self.reach.count("dates/accept-date");
        wait_until(|| buckets(next).into_iter().all(|bucket| self.usage(bucket).0 == next.amount(bucket)));
    }

    pub(super) fn check_usage(&mut self, law: Law) -> Checked {
        for bucket in buckets(&self.model) {
            let (mut seen, expected) = ((0, 0), (self.model.amount(bucket), self.model.accounts[&bucket].used));
            wait_until(|| {
                seen = self.usage(bucket);
                !self.reach.excuses(exceptions::LATE_USE, seen.1 < expected.1)
            });
            ensure!(
                seen == expected,
                law,
                "amount and use are the model's",
                "{bucket:?} has {seen:?}, not {expected:?}"
            );
        }
        Ok(())
    }

    /// A bucket's amount, and its use.
    fn usage(&mut self, bucket: Bucket) -> (u64, u64) {
        let usage =
            self.site.read(&format!("resources/limit-usage?name={}&subject={}", bucket.0, files::subject(bucket)));
        (number(&usage, "limit_value"), number(&usage, "used"))
    }

    /// Records never change, so one look at the end sees them all.
    pub(super) fn check_records(&mut self) -> Checked {
        let written = |(bucket, plan, used): &(Bucket, Option<Name>, u64)| {
            let plan = plan.map_or(String::new(), |plan| plan.to_string());
            ([bucket.0.to_string(), files::subject(*bucket), plan], used.cast_signed())
        };
        let (mut expected, mut seen) = (Vec::from_iter(self.model.records.iter().map(written)), Vec::new());
        expected.sort();
        wait_until(|| {
            let (page, mut periods) = (self.site.read("usage/records"), BTreeMap::new());
            for record in list(&page, "records") {
                let labels = ["limit", "subject", "plan"].map(|field| text(record, field).to_owned());
                let period = record["corrects"].as_str().unwrap_or(text(record, "id"));
                periods.entry(period).or_insert((labels, 0)).1 += record["used"].as_i64().expect("a number");
            }
            seen = periods.into_values().filter(|(_, used)| *used != 0).collect();
            seen.sort();
            seen == expected
        });
        ensure!(seen == expected, Law::Model, "the records are the model's", "{seen:?}, not {expected:?}");
        if !seen.is_empty() {
            self.reach.count("a record");
        }
        Ok(())
    }
}

/// The buckets that were used or adjusted, and that have a consumer.
fn buckets(model: &Model) -> Vec<Bucket> {
    model.accounts.keys().copied().filter(|bucket| model.member(*bucket).is_some()).collect()
}

/// Gives up in silence, so that the caller's law reports the difference.
pub fn wait_until(mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    tests::eventually("the wait ends", || if holds() || started.elapsed() > PATIENCE { Ok(()) } else { Err("") });
}
