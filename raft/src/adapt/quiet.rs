//! Holds back heartbeats to learners that do not need them.
//!
//! openraft sends every heartbeat to every member, including the quorum rounds of leases and reads. A learner holds no
//! election and confirms nothing. It needs a heartbeat only to learn of a leader or a commit that it has missed, and its
//! reports show whether it has. So its heartbeat waits here for as long as its session vouches for it. openraft keeps
//! one heartbeat in flight for each peer, so the later ones cost nothing meanwhile.
//!
//! No response is made up, and a late heartbeat is only a slow message. A mistake here can cost time, but not safety.

use machine::member::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::{sync::watch, time::Instant};

/// The learners that currently need no heartbeats. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct QuietLearners(Arc<watch::Sender<QuietState>>);

#[derive(Debug, Default)]
struct QuietState {
    /// The term in which this node leads.
    term: Option<u64>,
    learners: BTreeMap<NodeId, QuietPeriod>,
}

#[derive(Clone, Copy, Debug, Default)]
struct QuietPeriod {
    until: Option<Instant>,
    /// No quiet period begins before this time.
    not_before: Option<Instant>,
}

impl QuietLearners {
    /// Sets the term in which this node leads, and the members that neither vote nor may still think that they do.
    pub(super) fn set_learners(&self, term: Option<u64>, learners: &BTreeSet<NodeId>) {
        self.0.send_modify(|state| {
            let known = if state.term == term { std::mem::take(&mut state.learners) } else { BTreeMap::new() };
            let period = |id: &NodeId| (*id, known.get(id).copied().unwrap_or_default());
            *state = QuietState { term, learners: learners.iter().map(period).collect() };
        });
    }

    /// Whether this node leads, and `peer` neither votes nor may still think that it does.
    pub(super) fn is_learner(&self, peer: NodeId) -> bool {
        self.0.borrow().learners.contains_key(&peer)
    }

    /// Holds back the heartbeats of `peer` until `until`, if it is a learner.
    pub(crate) fn hold(&self, peer: NodeId, until: Instant) {
        // A waiting heartbeat finds the new end when the old one has come, so it is not woken.
        self.0.send_if_modified(|state| {
            if let Some(period) = state.learners.get_mut(&peer)
                && period.not_before.is_none_or(|not_before| not_before <= Instant::now())
            {
                period.until = Some(until);
            }
            false
        });
    }

    /// Resumes the heartbeats of `peer`, at least until `until`.
    pub(crate) fn release(&self, peer: NodeId, until: Instant) {
        self.0.send_if_modified(|state| {
            let Some(period) = state.learners.get_mut(&peer) else { return false };
            period.not_before = period.not_before.max(Some(until));
            period.until.take().is_some()
        });
    }

    /// Waits until `peer` needs a heartbeat. Returns `false` if the leadership has ended during the wait.
    pub(super) async fn due(&self, peer: NodeId) -> bool {
        let mut state = self.0.subscribe();
        let began_in = state.borrow().term;
        loop {
            let (term, until) = {
                let state = state.borrow_and_update();
                (state.term, state.learners.get(&peer).and_then(|period| period.until))
            };
            match until {
                Some(until) if term == began_in && until > Instant::now() => {
                    // `self` holds the sender, so only a change or the timeout ends the wait.
                    let _: Result<_, _> = tokio::time::timeout_at(until, state.changed()).await;
                }
                _ => return term == began_in,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    fn later() -> Instant {
        Instant::now() + Duration::from_secs(3_600)
    }

    /// A leader of term 1 whose learners 4 and 5 are quiet.
    fn quiet() -> QuietLearners {
        let quiet = QuietLearners::default();
        quiet.set_learners(Some(1), &[4, 5].into());
        for peer in [2, 4, 5] {
            quiet.hold(peer, later());
        }
        quiet
    }

    #[tokio::test]
    async fn only_a_learners_heartbeat_waits_and_a_promotion_ends_the_wait() {
        let quiet = quiet();
        assert_eq!(quiet.due(2).now_or_never(), Some(true), "a voter");
        let mut due = Box::pin(quiet.due(4));
        assert_eq!((&mut due).now_or_never(), None);
        quiet.set_learners(Some(1), &[5].into());
        assert_eq!(due.now_or_never(), Some(true));
        assert_eq!(quiet.due(5).now_or_never(), None);
    }

    #[tokio::test]
    async fn heartbeats_resume_without_reports_and_after_a_release() {
        let quiet = quiet();
        quiet.hold(4, Instant::now() + Duration::from_millis(1));
        assert!(quiet.due(4).await);
        let mut due = Box::pin(quiet.due(5));
        assert_eq!((&mut due).now_or_never(), None);
        quiet.release(5, later());
        quiet.release(5, Instant::now());
        quiet.hold(5, later());
        assert_eq!(due.now_or_never(), Some(true), "a report does not shorten a release");
    }

    #[tokio::test]
    async fn a_heartbeat_of_an_ended_leadership_is_not_sent() {
        let quiet = quiet();
        let mut due = Box::pin(quiet.due(4));
        assert_eq!((&mut due).now_or_never(), None);
        quiet.set_learners(Some(3), &[4, 5].into());
        assert_eq!(due.now_or_never(), Some(false));
        assert_eq!(quiet.due(5).now_or_never(), Some(true), "a new leader announces itself");
    }
}
