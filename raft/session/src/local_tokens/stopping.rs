//! The last closes of a process. It sends them when it stops. Those that no leader has acknowledged go to the node's next
//! process, which sends them before any request of its own.
//!
//! INVARIANT: they count once, however often they are sent. Each names its process, and an allowance or a report
//! number (checked by the planned stops of the accounts simulation).

use super::{AcquireBuilder, LocalTokens, PendingAcquire};
use machine::{
    allowance::{Acquire, AcquireReply},
    bucket::{BucketReport, PlaceReport},
    cap::REPORTS_PER_ACQUIRE_MAX,
};

/// The most requests that a process passes on. Use beyond a shadow quota takes one for each minute of a day, and the
/// closes of all slots and rows take fewer than 150.
const LAST_REQUESTS_MAX: usize = 2_048;
/// The rows that one of them closes. The cluster applies that in well under 100 ms.
const ROWS_PER_REQUEST: usize = 4_096;

impl LocalTokens {
    /// Builds the final requests of a stopping node, which return all its tokens and idle places. One request may not
    /// fit everything, so call this again after accepting each reply, until it returns `None`. A reply to the request
    /// that was in flight may still arrive; its grants are returned in the next request.
    pub fn close_all(&mut self, now_us: u64) -> Option<Acquire> {
        self.give_up();
        self.waiting.clear();
        self.crowds.stop();
        self.rows.end(|_, _| true);
        if self.has_inherited() {
            return self.send_inherited(now_us);
        }
        // Otherwise each request would visit all rows that the earlier ones have closed.
        let over = self.states.iter().filter(|(_, state)| state.is_over(u64::MAX, self.pace));
        Vec::from_iter(over.map(|(number, _)| *number)).into_iter().for_each(|number| self.remove_slot(number));
        self.restore_due_rows(ROWS_PER_REQUEST, now_us);
        let mut draft = AcquireBuilder::default();
        self.crowds.report(now_us, &mut draft);
        for state in self.states.values_mut() {
            state.charge_debt(self.requests.saturating_add(1), now_us);
            state.report_uncovered(self.requests.saturating_add(1), u64::MAX);
            state.close(|_| true);
            state.close_share(now_us);
            state.end_in_flight(true);
            let room = REPORTS_PER_ACQUIRE_MAX.saturating_sub(draft.reports.len());
            let reports = state.reports(now_us).into_iter().take(room);
            let id = state.slot().id().clone();
            draft.reports.extend(reports.map(|spent| (id.clone(), spent)));
            state.slot().places.get().into_iter().for_each(|cell| cell.close());
        }
        for number in self.states.keys() {
            self.report_places(*number, now_us, &mut draft);
        }
        self.send(draft, now_us)
    }

    /// Takes all that [`LocalTokens::close_all`] still has to send, in order, for [`LocalTokens::inherit`].
    pub fn take_closes(&mut self, now_us: u64) -> Vec<Acquire> {
        let next = || {
            let mut acquire = self.close_all(now_us)?;
            self.accept(acquire.request, &AcquireReply::default(), now_us);
            acquire.reports.retain(|(_, spent)| !claims_places(*spent));
            Some(acquire)
        };
        std::iter::from_fn(next).take(LAST_REQUESTS_MAX).collect()
    }

    /// Takes over the last closes of the node's earlier processes. Call it before the first [`LocalTokens::collect`].
    pub fn inherit(&mut self, closes: Vec<Acquire>) {
        // They are sent under new numbers, which the cluster must not take for outdated ones of their process.
        self.requests = closes.iter().map(|acquire| acquire.request).fold(self.requests, u64::max);
        self.inherited.extend(closes);
    }

    /// Whether closes of earlier processes still wait for their reply.
    #[must_use]
    pub fn has_inherited(&self) -> bool {
        !self.inherited.is_empty()
    }

    /// A reply names only the number of its request, so these share one sequence with the process's own.
    pub(super) fn send_inherited(&mut self, now_us: u64) -> Option<Acquire> {
        let acquire = Acquire { request: self.requests.saturating_add(1), ..self.inherited.front()?.clone() };
        self.requests = acquire.request;
        self.under_way = Some(PendingAcquire { acquire: acquire.clone(), sent_us: now_us, asked: Vec::new() });
        Some(acquire)
    }
}

/// Such a report would give the node's tenancy to a process that has ended.
const fn claims_places(spent: BucketReport) -> bool {
    matches!(spent, BucketReport::Places(PlaceReport::Keeps { places: 1.., .. } | PlaceReport::Wants { .. }))
}
