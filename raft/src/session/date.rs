//! The leader's work on a step of the date ([`::session::date`]): it logs the step, records it, and accepts it when an
//! admin asks.
//!
//! Monotonic time does not survive a restart of all nodes, so a step would then look like time spent switched off. A
//! note in the replicated state therefore tells the next leader that a step is pending, and whether it is downtime.

use crate::{codec, lead::LeaderError, node::Node, session::leader_state::LeaderState};
use ::session::date::{ClusterDate, DateStep, STEP_FOLLOWED_MAX_MS};
use machine::{Actor, At, Command, Name, Outcome, Proposal, Registry, View, Wall, command::Precondition};
use std::{sync::Arc, time::Duration};

pub(crate) use machine::usage_ledger::DATE_PENDING_NOTE as PENDING_NOTE;

/// Ends that note if the step is [downtime](DateStep::is_downtime).
const DOWNTIME: &str = " downtime";

/// Delay before a note is written again after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The outcome of an admin's request to accept the voters' date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateAcceptance {
    /// The leader's wall clock afterwards. The next log entry makes it durable.
    pub wall: Wall,
    /// How far the wall clock has jumped; 0 if no step was accepted.
    pub accepted_ms: u64,
    /// The size of a step that is still pending, because it is not the expected one; otherwise 0.
    pub unexpected_ms: u64,
}

/// Whether the step that the last leader left pending is downtime. `None` if it left none.
pub(crate) fn noted(registry: &Registry) -> Option<bool> {
    let note = registry.notes.get(PENDING_NOTE).filter(|note| !note.bytes.is_empty())?;
    Some(note.bytes.ends_with(DOWNTIME.as_bytes()))
}

/// The date on a node that no leader has told the time yet: the time in the log, or this machine's UTC if that is
/// later, so that even a node that starts alone rejects an expired key.
pub(crate) fn without_leader(view: &View, utc_ms: u64) -> ClusterDate {
    let ahead_ms = utc_ms.saturating_sub(view.at.wall.0);
    if let Some(is_downtime) = noted(&view.registry).filter(|_| ahead_ms > STEP_FOLLOWED_MAX_MS) {
        return ClusterDate {
            at: view.at,
            step: Some(DateStep { ahead_ms, since: view.at.wall, is_downtime }),
            is_continuous: false,
        };
    }
    ClusterDate { at: At { wall: view.at.wall.plus_ms(ahead_ms), ..view.at }, ..ClusterDate::default() }
}

/// Logs and records steps whenever this node leads. Runs until Raft stops.
pub(crate) async fn follow(node: Arc<Node>) {
    let mut leader_states = node.watch_leader_state();
    loop {
        let leader_state: Option<Arc<LeaderState>> = leader_states.borrow_and_update().clone();
        let leads = async {
            match &leader_state {
                Some(leader_state) => watch_steps(&node, leader_state).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            changed = leader_states.changed() => if changed.is_err() { return },
            () = leads => {}
        }
    }
}

async fn watch_steps(node: &Node, leader_state: &LeaderState) {
    let mut before = ClusterDate::default();
    loop {
        let date = leader_state.date(&node.raft_status().voters);
        log_change(&before, &date);
        before = date;
        if node.note_step(leader_state).await.is_ok() {
            leader_state.step_changed.notified().await;
        } else {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

fn log_change(before: &ClusterDate, now: &ClusterDate) {
    match (before.step, now.step) {
        (earlier, Some(step)) if earlier.is_none_or(|earlier| earlier.since != step.since) => tracing::error!(
            ahead_s = step.ahead_ms / 1000,
            "the voters' clocks are ahead of the cluster's date, which {}: correct the clocks if the new date is wrong, \
             or run `quoratectl cluster accept-date` if it is right",
            if step.accepted_at().is_some() { "follows in 15 minutes and cannot return" } else { "waits for an admin" }
        ),
        (Some(_), None) if has_jumped(before.at, now.at) => {
            tracing::warn!("the cluster has accepted the new date");
        }
        (Some(_), None) => tracing::info!("the voters' clocks have returned to the cluster's date"),
        _ => {}
    }
}

/// Whether the wall clock has gained more on the tick than it follows at once.
fn has_jumped(before: At, now: At) -> bool {
    let passed_ms = now.tick.0.saturating_sub(before.tick.0) / 10 / (100 - ::session::DRIFT_PERCENT);
    now.wall > before.wall.plus_ms(passed_ms + STEP_FOLLOWED_MAX_MS)
}

impl Node {
    /// Accepts the pending step, unless it differs from `expected_ms`.
    pub(crate) async fn lead_accept_date(
        &self,
        operator: &Name,
        expected_ms: Option<u64>,
    ) -> Result<DateAcceptance, LeaderError> {
        let leader_state = self.leader_state().ok_or(LeaderError::NotLeader)?;
        // A step just before the call must be known.
        let (call, voters) = (self.roll_call().await.map_err(|_| LeaderError::NotLeader)?, &self.raft_status().voters);
        if call.observation.term != leader_state.leader_term.term
            || voters.intersection(&call.present).count() * 2 <= voters.len()
        {
            return Err(LeaderError::NotLeader);
        }
        let acceptance = leader_state.accept_date(voters, expected_ms);
        if acceptance.accepted_ms > 0 {
            tracing::info!(%operator, ahead_s = acceptance.accepted_ms / 1000, "an admin has confirmed the new date");
            let text = format!("operator={operator} ahead_ms={} wall_ms={}", acceptance.accepted_ms, acceptance.wall.0);
            let noted = self.put_note(&leader_state, machine::usage_ledger::DATE_ACCEPTED_NOTE, &text).await;
            if let Err(error) = noted.and(self.note_step(&leader_state).await) {
                tracing::warn!(?error, "the acceptance of the date may be missing from the audit log");
            }
        }
        Ok(acceptance)
    }

    /// Makes the note say whether a step is pending.
    async fn note_step(&self, leader_state: &LeaderState) -> Result<(), LeaderError> {
        let step = leader_state.date(&self.raft_status().voters).step;
        if step.map(|step| step.is_downtime) == noted(&self.view().registry) {
            return Ok(());
        }
        let text = step.map(|DateStep { ahead_ms, since, is_downtime }| {
            format!(
                "{}{ahead_ms} since_ms={}{}",
                machine::usage_ledger::AHEAD_LABEL,
                since.0,
                if is_downtime { DOWNTIME } else { "" }
            )
        });
        self.put_note(leader_state, PENDING_NOTE, &text.unwrap_or_default()).await
    }

    async fn put_note(&self, leader_state: &LeaderState, name: &str, text: &str) -> Result<(), LeaderError> {
        // The date is also kept while a migration waits to be finalized, at any level.
        if !self.view().registry.has(machine::Feature::Notes) {
            return Ok(());
        }
        let name = Name::new(name).map_err(|_| LeaderError::TooLarge)?;
        let proposal = Proposal {
            request: leader_state.request(leader_state.time(&self.raft_status().voters).wall),
            actor: Actor::Node(self.id),
            command: Command::PutNote { name, bytes: text.as_bytes().into(), precondition: Precondition::Any },
        };
        let bytes = codec::encode(&proposal).map_err(|_| LeaderError::TooLarge)?.len();
        let committed = self.lead_propose(proposal, bytes, self.timing.propose, Duration::ZERO).await?;
        // The request is outdated if the wall clock has jumped meanwhile.
        if matches!(committed.outcome, Outcome::Refused(_)) { Err(LeaderError::Unknown) } else { Ok(()) }
    }
}
