//! Request ids, which ensure that a request retried after an unknown outcome is applied only once.

mod table;

pub use table::RememberedRequests;

use crate::{
    cap::{EVICTED_PER_INSERT_MAX, REQUEST_AGE_MAX_MS, REQUEST_AHEAD_MAX_MS, REQUESTS_MAX, REQUESTS_RESERVED},
    command::{Actor, Command, Proposal},
    outcome::{ObjectKind, Outcome, ProposalRejection},
    state::State,
    time::Wall,
};
use serde::{Deserialize, Serialize};

/// An id that the client generates for each operation and reuses for its retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// When the client created the request, by its own clock. An id older than [`crate::cap::REQUEST_AGE_MAX_MS`] is
    /// rejected, so that a forgotten request can never apply twice. A client with a wrong clock learns the cluster's
    /// time from that rejection and retries.
    pub issued: Wall,
    /// Random.
    pub random: u128,
}

/// The remembered result of an applied request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remembered {
    /// The outcome, which is returned again to a retry.
    pub outcome: Outcome,
    /// The log index at which the request was applied. A retry's fence waits for this index.
    pub index: u64,
}

impl State {
    /// Rejects a request id so old that it may have been forgotten, or so far ahead that it would be remembered too
    /// long. Also rejects a request when the table of remembered requests is full.
    pub(crate) fn check_request(&mut self, proposal: &Proposal) -> Result<(), ProposalRejection> {
        let (issued, now) = (proposal.request.issued, self.at.wall);
        if issued.plus_ms(REQUEST_AGE_MAX_MS) < now || issued > now.plus_ms(REQUEST_AHEAD_MAX_MS) {
            return Err(ProposalRejection::RequestOutdated);
        }
        self.forget_requests(EVICTED_PER_INSERT_MAX);
        let cap = match proposal.actor {
            Actor::Node(_) => REQUESTS_MAX,
            Actor::Operator(_) | Actor::Bootstrap => REQUESTS_MAX - REQUESTS_RESERVED,
        };
        // A revocation must always succeed, and applying it twice is harmless.
        if proposal.command.is_final() {
            Ok(())
        } else {
            ProposalRejection::if_full(ObjectKind::Request, self.requests.len(), cap)
        }
    }

    /// Remembers a request's outcome, even if it changed nothing or was rejected. A delayed duplicate must not undo
    /// changes that others made after the reply.
    pub(crate) fn remember(&mut self, index: u64, proposal: &Proposal, outcome: &Outcome) {
        let is_worth_it = match (&proposal.command, outcome) {
            (Command::Nothing, _) => false,
            // Several arrive each second, and each names its predecessor.
            (Command::ReportAddresses(_), _) => false,
            // Any client that reaches the cluster port can present join tokens, and must not be able to fill memory. An
            // unknown, used or expired token stays so, and the other rejections leave the token unused.
            (Command::AdmitMember { .. }, Outcome::Refused(_)) => false,
            // Before initialization only a first entry is processed, and processing that again is safe.
            _ => self.registry.is_initialized() && self.requests.len() < REQUESTS_MAX,
        };
        if is_worth_it {
            self.requests.insert(proposal.request, Remembered { outcome: outcome.clone(), index });
        }
    }

    /// Forgets at most `most` requests, oldest first, and only those whose id would now be rejected as too old.
    pub(crate) fn forget_requests(&mut self, most: usize) {
        for _ in 0..most {
            let Some(oldest) = self.requests.oldest() else { return };
            if oldest.issued.plus_ms(REQUEST_AGE_MAX_MS) >= self.at.wall {
                return;
            }
            self.requests.remove(oldest);
        }
    }
}
