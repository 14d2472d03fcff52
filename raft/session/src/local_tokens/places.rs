//! The refresher's part in limits on requests in flight: it reports each bucket's places, takes the replies and recalls,
//! and follows the node's tenancy. Workers take and free places in `cell`, and `cover` says when they must abort.
//!
//! These rules keep a limit from being exceeded:
//! - a place is given up locally before a report returns it, and a reply to an abandoned request is ignored;
//! - a place is taken only under a valid lease;
//! - when the node enforces the end of its tenancy or another amount, it drops its idle places. It reuses none until
//!   the cluster has replied to a later report;
//! - requests that hold places are aborted before the cluster frees the places of an ended tenancy.

mod cell;
mod cover;

pub(super) use cell::PlaceCell;
pub use cell::{PlaceCounts, PlaceTicket, TakenPlace};
pub use cover::PlaceCover;

use super::{ACQUIRE_BYTES_MAX, AcquireBuilder, LocalTokens, SLOTS_WITH_SHARES_MAX, Slot, bytes_of};
use machine::{
    allowance::{BucketId, PlaceGrant},
    cap::REPORTS_PER_ACQUIRE_MAX,
};
use std::sync::Arc;

/// The reports on one bucket of places: what the node keeps, what it wants, and the plan of a token.
const REPORTS_PER_BUCKET: usize = 3;

impl LocalTokens {
    /// Says when requests that hold places must be aborted.
    #[must_use]
    pub const fn place_cover(&self) -> &Arc<PlaceCover> {
        &self.cover
    }

    /// Prepares a slot for [`Slot::wait_for_place`].
    pub fn open_places(&self, slot: &Slot) {
        let (cover, checks) = (Arc::clone(&self.cover), Arc::clone(&self.check_requests));
        slot.places.get_or_init(|| Arc::new(PlaceCell::new(slot.number, cover, checks)));
    }

    /// Adds a slot's reports on places to the draft. Returns `false` if they are due and do not fit.
    pub(super) fn report_places(&self, number: u64, now_us: u64, draft: &mut AcquireBuilder) -> bool {
        let Some((id, cell)) = self.cell(number) else { return true };
        // A place keeps its slot in use, and other buckets need some of the node's slots.
        let is_crowded = self.states.len() > SLOTS_WITH_SHARES_MAX;
        cell.check(now_us, if is_crowded { self.pace.idle_us } else { self.pace.share_idle_us / 2 });
        // Each bucket that was asked for may still need the report of a plan.
        let reports = draft.reports.len().saturating_add(draft.asked.len()).saturating_add(REPORTS_PER_BUCKET);
        if reports > REPORTS_PER_ACQUIRE_MAX || draft.bytes >= ACQUIRE_BYTES_MAX {
            return false;
        }
        if let Some((keeps, wants)) = cell.report(now_us, self.pace) {
            draft.reports.extend([Some(keeps), wants].into_iter().flatten().map(|it| (id.clone(), it.into())));
            draft.bytes = draft.bytes.saturating_add(bytes_of(id).saturating_mul(REPORTS_PER_BUCKET));
            draft.asked.push(number);
        }
        true
    }

    /// Takes the cluster's reply on places. `asked` are the slots that the request reported on.
    pub(super) fn accept_places(&mut self, grants: &[PlaceGrant], asked: &[u64], now_us: u64) {
        for grant in grants {
            let Some(&number) = self.numbers.get(&grant.bucket) else { continue };
            let is_current = self.tenancy.is_some_and(|tenancy| grant.tenancy >= tenancy);
            if self.cell(number).is_some_and(|(_, cell)| cell.accept(grant, is_current)) {
                self.doubted.remove(&number);
            }
        }
        self.check_cover(now_us);
        for number in asked {
            let state = self.states.get(number).filter(|state| state.slot().places.get().is_some());
            if let Some(due_us) = state.map(|state| state.next_check_us(now_us, self.pace)) {
                self.schedule_check(*number, due_us);
            }
        }
    }

    /// Handles a round of recalls. The node replies even if it knows of no place, because a grant may have been lost.
    pub(super) fn recall_places(&mut self, id: &BucketId, round: u64, now_us: u64) {
        self.ensure_slot(id, now_us);
        let Some(slot) = self.find(id) else { return };
        self.open_places(&slot);
        slot.places.get().into_iter().for_each(|cell| cell.recall(round, now_us.saturating_add(self.pace.patience_us)));
    }

    /// Handles the end of the tenancies below `number`. Places in use stay in doubt until the cluster has moved them to
    /// the next tenancy.
    pub(super) fn doubt_places(&mut self, number: u32, now_us: u64) {
        let cells = self.states.iter().filter_map(|(state, it)| Some((state, it.slot().places.get()?)));
        self.doubted.extend(cells.filter(|(_, cell)| cell.end_tenancy(number)).map(|(state, _)| *state));
        self.cover.begin_doubt();
        self.check_cover(now_us);
    }

    /// Ends the doubt if all places are confirmed, or if it is too late for that.
    pub(super) fn check_cover(&mut self, now_us: u64) {
        if !self.doubted.is_empty() && now_us >= self.cover.doubt_ends_us() {
            self.doubted.clear();
            self.cover.lapse();
        }
        if self.doubted.is_empty() {
            self.cover.end_doubt();
        }
    }

    fn cell(&self, number: u64) -> Option<(&BucketId, &PlaceCell)> {
        let slot = self.states.get(&number)?.slot();
        Some((slot.id(), slot.places.get()?))
    }
}

#[cfg(test)]
mod tests;
