//! The cluster's recalls of standing shares, of places and of the allowances of quotas.

use super::LocalTokens;
use machine::{allowance::Recall, bucket::BucketReport};

/// Maximum recalls kept for shares that have not arrived. Recalls are repeated, so dropping the excess is safe.
const EARLY_RECALLS_MAX: usize = 1_024;

impl LocalTokens {
    /// Handles the cluster's recall of shares and places that other requests are waiting for.
    pub fn recall<'a>(&mut self, recalls: impl IntoIterator<Item = &'a Recall>, now_us: u64) {
        for recall in recalls {
            if let Some(round) = recall.round() {
                self.recall_places(&recall.bucket, round, now_us);
            } else if self.early_recalls.len() < EARLY_RECALLS_MAX {
                self.early_recalls.push((recall.bucket.clone(), recall.share));
            }
        }
        self.answer_recalls(now_us);
    }

    /// Handles the leader's recall of allowances: see [`crate::denials`]. They are closed when the next request is
    /// assembled, so tokens that are still on their way first serve the requests that waited for them.
    pub fn recall_allowances(&mut self, recalls: &[Recall], now_us: u64) {
        for recall in recalls {
            let number = self.number_of(&recall.bucket, now_us);
            let Some(state) = number.and_then(|number| self.states.get_mut(&number)) else { continue };
            state.note_recall();
            let (number, due_us) = (state.slot().number, state.due_us().min(now_us));
            self.schedule_check(number, due_us);
        }
    }

    /// Closes recalled shares, including any that the node does not hold because they never arrived or were lost. A
    /// missing share is deferred while a request is in flight, because the reply may still deliver it.
    pub(super) fn answer_recalls(&mut self, now_us: u64) {
        for (id, share) in std::mem::take(&mut self.early_recalls) {
            let is_here = self.peek(&id).is_some_and(|slot| slot.has_share_that(|held, _, _| held == share));
            if !is_here && self.under_way.is_some() {
                self.early_recalls.push((id, share));
                continue;
            }
            let number = self.ensure_slot(&id, now_us);
            if let Some(state) = self.states.get_mut(&number) {
                if is_here {
                    state.recall(now_us);
                } else if !state.is_closing(share) {
                    state.queue_close(share, BucketReport::NEVER_HELD);
                }
            }
            self.schedule_check(number, now_us);
        }
    }
}
