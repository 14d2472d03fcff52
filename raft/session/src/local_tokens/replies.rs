//! What becomes of a request to the leader: its reply is accepted once, or the request is abandoned.

use super::{GIVEN_UP_MAX, LocalTokens, share::LocalShare};
use machine::{
    allowance::{AcquireReply, Refill, ShareGrant},
    bucket::BucketReport,
};
use std::sync::atomic::Ordering;

impl LocalTokens {
    pub(super) fn give_up(&mut self) {
        let Some(under_way) = self.under_way.take() else { return };
        if self.given_up.len() >= GIVEN_UP_MAX {
            self.given_up.remove(0);
        }
        self.given_up.push(under_way.acquire.request);
        // Until then, a late reply can still return the share with its tokens.
        let disown_us = under_way.sent_us.saturating_add(self.pace.patience_us.saturating_mul(2));
        for (id, _) in under_way.acquire.reports.iter().filter(|(_, spent)| *spent == BucketReport::NoShare) {
            if let Some(state) = self.state_mut(id).filter(|state| !state.is_quota()) {
                state.plan_disowning(Some(disown_us));
            }
        }
        under_way.acquire.reports.iter().for_each(|(id, _)| self.rows.repeat_report(id));
        for number in under_way.asked {
            if let Some(state) = self.states.get_mut(&number) {
                state.requests_mut().end_request();
                state.slot().places.get().into_iter().for_each(|cell| cell.abandon());
                if state.is_quota() {
                    // The request may have been granted, and its reply lost.
                    state.void(self.accepted.saturating_add(1), under_way.acquire.request);
                    self.check_requests.add(number);
                }
            }
        }
    }

    /// Accepts the reply to the request in flight. Any other reply is ignored, including a duplicate. Returns whether
    /// the reply was accepted.
    ///
    /// Tokens in a late reply to an abandoned request are returned unspent. Otherwise a quota would lose them for the
    /// rest of the window.
    pub fn accept(&mut self, request: u64, answer: &AcquireReply, now_us: u64) -> bool {
        let Some(under_way) = self.under_way.take_if(|under_way| under_way.acquire.request == request) else {
            if let Some(place) = self.given_up.iter().position(|given_up| *given_up == request) {
                self.given_up.remove(place);
                self.give_back(answer, now_us);
            }
            return false;
        };
        self.accepted = request;
        if under_way.acquire.incarnation != self.incarnation {
            // The reply describes what an earlier process holds.
            self.inherited.pop_front();
            return true;
        }
        self.budget.measure(under_way.items(), now_us.saturating_sub(under_way.sent_us), now_us);
        self.crowds.was_reported(&under_way.acquire.reports);
        for of_bucket in under_way.acquire.reports.chunk_by(|(one, _), (other, _)| one == other) {
            let Some((id, _)) = of_bucket.first() else { continue };
            if let Some(state) = self.state_mut(id) {
                of_bucket.iter().for_each(|(_, spent)| state.was_reported(spent));
            } else if let Some(row) = self.rows.get_mut(id) {
                of_bucket.iter().for_each(|(_, spent)| row.was_reported(*spent));
            }
        }
        let mut granted = Vec::with_capacity(answer.grants.len());
        for grant in &answer.grants {
            let Some(&number) = self.numbers.get(&grant.bucket) else {
                self.rows.get_mut(&grant.bucket).into_iter().for_each(|row| row.left = grant.left);
                continue;
            };
            if let Some(state) = self.states.get_mut(&number) {
                state.slot().left.store(grant.left, Ordering::Relaxed);
                if grant.amount > 0 && state.requests().is_retired(request) {
                    state.queue_close(grant.allowance, 0);
                    granted.push(number);
                } else if grant.amount > 0 {
                    state.hold(grant.allowance, grant.amount, under_way.sent_us.saturating_add(grant.ttl_us), now_us);
                    granted.push(number);
                }
            }
        }
        for grant in &answer.shares {
            let number = self.ensure_slot(&grant.bucket, now_us);
            match self.states.get_mut(&number).filter(|state| state.requests().is_retired(request)) {
                Some(state) => state.queue_close(grant.share, grant.burst.saturating_sub(grant.level)),
                None => self.take_share(number, grant, under_way.sent_us, now_us),
            }
            granted.push(number);
        }
        self.accept_denials(&under_way, answer, now_us);
        let pace = self.pace;
        for number in &under_way.asked {
            if let Some(state) = self.states.get_mut(number) {
                state.was_answered(now_us, pace);
            }
        }
        for number in granted {
            let Some(due_us) = self.states.get(&number).map(|state| state.next_check_us(now_us, pace)) else {
                continue;
            };
            self.schedule_check(number, due_us);
        }
        self.accept_places(&answer.places, &under_way.asked, now_us);
        self.answer_recalls(now_us);
        true
    }

    /// Installs a share that has just arrived. A share from an ended tenancy is discarded. One granted under an
    /// outdated rule is closed, and so is a quota's share in both cases.
    fn take_share(&mut self, number: u64, grant: &ShareGrant, sent_us: u64, now_us: u64) {
        let has_ended = self.tenancy.is_some_and(|tenancy| grant.tenancy < tenancy);
        let is_outdated =
            self.generations.get(&grant.bucket.limit).is_some_and(|generation| grant.generation < *generation);
        let Some(state) = self.states.get_mut(&number) else { return };
        if let Refill::Reported { ttl_us } = grant.refill {
            if has_ended || is_outdated || !state.is_quota() {
                state.queue_close(grant.share, 0);
            } else {
                state.slot().left.store(grant.left, Ordering::Relaxed);
                state.hold_standing(grant, sent_us.saturating_add(ttl_us), now_us, self.pace);
            }
            return;
        }
        if has_ended {
            return;
        }
        // The node asks only when it holds no share. If there were one, it would be closed here, never spent twice.
        state.close_share(now_us);
        state.slot().left.store(grant.left, Ordering::Relaxed);
        state.hold_share(LocalShare::new(grant, sent_us, now_us), now_us);
        if is_outdated || state.is_quota() {
            state.close_share(now_us);
        }
    }

    fn give_back(&mut self, answer: &AcquireReply, now_us: u64) {
        let allowances =
            answer.grants.iter().filter(|grant| grant.amount > 0).map(|grant| (&grant.bucket, grant.allowance, 0));
        let unspent = |grant: &ShareGrant| grant.burst.saturating_sub(grant.level);
        let shares = answer.shares.iter().map(|grant| (&grant.bucket, grant.share, unspent(grant)));
        for (bucket, id, spent) in allowances.chain(shares) {
            // The slot may have been removed. If so, create one until the close is reported.
            let number = self.ensure_slot(bucket, now_us);
            if let Some(state) = self.states.get_mut(&number) {
                state.queue_close(id, spent);
            }
            self.schedule_check(number, now_us);
        }
    }
}
