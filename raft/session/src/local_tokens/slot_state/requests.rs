//! A slot's part in the node's requests to the leader: what it has asked for, and how the last reply went.

use super::{CHECK_INTERVAL_US, RefreshSettings, Slot};
use std::num::NonZeroU64;
use std::sync::atomic::Ordering;

/// One slot's requests for tokens.
#[derive(Debug, Default)]
pub(in crate::local_tokens) struct SlotRequests {
    /// When the bucket was last requested or reported. It is one more, so that `None` takes no room.
    after_sent_us: Option<NonZeroU64>,
    /// Tokens asked for in the request in flight, and how many of them were granted.
    asked: u64,
    received: u64,
    /// Denials in replies up to this request number are ignored, because the limit has changed since.
    outdated: u64,
    /// Tokens in replies up to this request number are returned unspent, because the subject's amount has changed since.
    retired: u64,
    /// The last reply granted less than was requested, so the bucket is contended.
    is_tight: bool,
    /// The last reply granted or left at least a third of the burst.
    is_stocked: bool,
    /// Tokens held after the last reply that would outlast an election.
    topped_up: u64,
}

impl SlotRequests {
    fn sent_us(&self) -> Option<u64> {
        self.after_sent_us.map(|after_us| after_us.get() - 1)
    }

    pub(in crate::local_tokens) const fn note_sent(&mut self, now_us: u64) {
        self.after_sent_us = Some(NonZeroU64::MIN.saturating_add(now_us));
    }

    pub(in crate::local_tokens) const fn note_asked(&mut self, tokens: u64) {
        self.asked = self.asked.saturating_add(tokens);
    }

    pub(super) const fn note_received(&mut self, tokens: u64) {
        self.received = self.received.saturating_add(tokens);
    }

    /// Judges the reply, after all its grants are installed.
    pub(super) fn note_reply(&mut self, slot: &Slot, now_us: u64, pace: RefreshSettings) {
        if self.asked > 0 {
            self.is_tight = self.received < self.asked;
            let stock = self.received.saturating_add(slot.left.load(Ordering::Relaxed));
            self.is_stocked = stock.saturating_mul(3) > slot.burst.load(Ordering::Relaxed);
            self.topped_up = slot.remaining(now_us.saturating_add(pace.election_us));
        }
        self.end_request();
    }

    pub(in crate::local_tokens) const fn end_request(&mut self) {
        self.asked = 0;
        self.received = 0;
    }

    /// Ignores the denials in the replies to all requests up to `last`.
    pub(in crate::local_tokens) const fn outdate(&mut self, last: u64) {
        self.outdated = last;
    }

    /// Like [`SlotRequests::outdate`], and returns the tokens in those replies too.
    pub(in crate::local_tokens) const fn retire(&mut self, last: u64) {
        self.outdated = last;
        self.retired = last;
    }

    pub(in crate::local_tokens) const fn is_outdated(&self, request: u64) -> bool {
        request <= self.outdated
    }

    pub(in crate::local_tokens) const fn is_retired(&self, request: u64) -> bool {
        request <= self.retired
    }

    pub(in crate::local_tokens) const fn has_received(&self) -> bool {
        self.received > 0
    }

    /// One cycle after the bucket was last requested or reported.
    pub(in crate::local_tokens) fn next_cycle_us(&self, pace: RefreshSettings) -> u64 {
        self.sent_us().map_or(0, |sent_us| sent_us.saturating_add(pace.cycle_us))
    }

    pub(super) fn is_renewal_due(&self, now_us: u64, pace: RefreshSettings) -> bool {
        self.sent_us().is_none_or(|sent_us| now_us.saturating_sub(sent_us) >= pace.renew_us)
    }

    /// Whether a recent request got nothing. Without a pause, the node would ask in every cycle.
    pub(super) fn backs_off(&self, now_us: u64) -> bool {
        let is_recent = self.sent_us().is_some_and(|sent_us| now_us < sent_us.saturating_add(CHECK_INTERVAL_US));
        self.is_tight && self.topped_up == 0 && is_recent
    }

    /// The most that the node should keep in advance. For a contended bucket, it is half of the last top-up.
    pub(super) const fn stock_max(&self) -> u64 {
        if self.is_tight { self.topped_up / 2 } else { u64::MAX }
    }

    pub(super) const fn is_tight(&self) -> bool {
        self.is_tight
    }

    pub(super) const fn is_stocked(&self) -> bool {
        self.is_stocked
    }
}
