//! openraft's state machine on top of [`machine::State`]: applies entries in order, responds to their proposers, and
//! publishes the state after each batch. Persistence is the state store's job.

use crate::{
    applied::AppliedState,
    codec::form::{LogIdForm, MembershipForm, StoredMembershipForm},
    digest::Marks,
    state_store::{CurrentSnapshot, IncomingSnapshot, StateStore},
    types::{EntryResult, Payload, SnapshotMeta, StoredMembership, TypeConfig},
};
use allowances::inject_bug;
use futures::{Stream, TryStreamExt};
use machine::{Effects, State, View};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot,
    storage::{EntryResponder, RaftStateMachine},
};
use std::{io, sync::Arc};
use tokio::{sync::watch, time::Instant};

/// Maximum entries applied before the state is published to readers.
const BATCH_ENTRIES_MAX: usize = 256;

/// The replicated state and the channels that publish it.
pub(crate) struct Machine {
    state: State,
    last: Option<LogIdForm>,
    previous_leader: Option<LogIdForm>,
    membership: StoredMembershipForm,
    news: u64,
    applied: watch::Sender<Arc<AppliedState>>,
    views: watch::Sender<Arc<View>>,
    state_store: Arc<StateStore>,
    marks: Arc<Marks>,
    /// For the bug `SkipsAnEntryAfterAStart`.
    began_at: u64,
    has_skipped: bool,
}

impl Machine {
    pub(crate) fn new(applied: &AppliedState, state_store: Arc<StateStore>, marks: Arc<Marks>) -> Self {
        Self {
            state: applied.state.clone(),
            last: applied.last,
            previous_leader: None,
            membership: applied.membership.clone(),
            news: applied.index(),
            applied: watch::Sender::new(Arc::new(applied.clone())),
            views: watch::Sender::new(Arc::clone(&applied.view)),
            state_store,
            marks,
            began_at: applied.index(),
            has_skipped: false,
        }
    }

    /// Watches the applied state and its View, published after each batch. A slow receiver skips intermediate values.
    pub(crate) fn watch(&self) -> (watch::Receiver<Arc<AppliedState>>, watch::Receiver<Arc<View>>) {
        (self.applied.subscribe(), self.views.subscribe())
    }

    fn apply_one(&mut self, id: LogIdForm, payload: &Payload) -> EntryResult {
        let entry = match payload {
            EntryPayload::Normal(gathered) => &gathered.0,
            EntryPayload::Blank => {
                self.news = id.index;
                return EntryResult::default();
            }
            EntryPayload::Membership(membership) => {
                self.news = id.index;
                let membership = MembershipForm::from(membership);
                self.membership = StoredMembershipForm { set_by: Some(id), membership };
                return EntryResult::default();
            }
        };
        if !entry.proposals.is_empty() {
            self.news = id.index;
        }
        inject_bug!(SkipsAnEntryAfterAStart if self.began_at > 100 && !self.has_skipped, {
            self.has_skipped = true;
            return EntryResult::default();
        });
        let (revision, next_end) = (self.state.registry.revision, self.state.registry.adjustments.next_end());
        let began = Instant::now();
        let Effects { applied, answers, recalls } = self.state.apply_entry(id.index, entry);
        // An allowance request can change the registry by suspending a caller, and any entry removes the overrides
        // and grants that have expired.
        if self.state.registry.revision != revision || next_end.is_some_and(|end| end <= self.state.at.wall) {
            self.news = id.index;
        }
        inject_bug!(ForgetsRequests, self.state.requests = Default::default());
        inject_bug!(AppliesInItsOwnWay, self.state.at.wall.0 += u64::from(std::process::id() % 7));
        let outcomes = applied.into_iter().map(|applied| (applied.outcome, applied.index)).collect();
        EntryResult { outcomes, answers, recalls, took: began.elapsed() }
    }

    fn hand_out(&self) {
        let applied = AppliedState::new(self.state.clone(), self.last, self.membership.clone());
        let applied = AppliedState { news: self.news, previous_leader: self.previous_leader, ..applied };
        let view = Arc::clone(&applied.view);
        self.applied.send_replace(Arc::new(applied));
        self.views.send_replace(view);
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = IncomingSnapshot;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<crate::types::LogId>, StoredMembership)> {
        Ok((self.last.map(Into::into), self.membership.clone().try_into()?))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut answers = Vec::new();
        let mut applied = 0_usize;
        loop {
            let next = entries.try_next().await?;
            let is_last = next.is_none();
            if let Some((entry, responder)) = next {
                let id = LogIdForm::from(&entry.log_id);
                let done = self.apply_one(id, &entry.payload);
                let before = self.last.replace(id);
                if before.is_none_or(|before| (before.term, before.node) != (id.term, id.node)) {
                    self.previous_leader = before;
                }
                self.marks.note(id.index, &self.state);
                if let EntryPayload::Normal(gathered) = &entry.payload {
                    self.marks.note_proof(id.index, &gathered.0, &self.state);
                }
                applied += 1;
                if let Some(responder) = responder {
                    answers.push((responder, done));
                }
            }
            if applied > 0 && (is_last || applied >= BATCH_ENTRIES_MAX) {
                // Publish before responding, so that a proposer can read its own write.
                self.hand_out();
                for (responder, done) in answers.drain(..) {
                    responder.send(done);
                }
                applied = 0;
            }
            if is_last {
                return Ok(());
            }
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let applied = Arc::clone(&self.applied.borrow());
        SnapshotBuilder { applied, state_store: Arc::clone(&self.state_store) }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, offered: IncomingSnapshot) -> io::Result<()> {
        let last = meta.last_log_id.as_ref().map(LogIdForm::from);
        let state_store = Arc::clone(&self.state_store);
        let applied = state_store.blocking().run(move || state_store.install(offered, last)).await??;
        self.state = applied.state;
        self.last = applied.last;
        self.membership = applied.membership;
        self.news = self.last.map_or(0, |last| last.index);
        self.marks.note(self.news, &self.state);
        self.hand_out();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<openraft::type_config::alias::SnapshotOf<TypeConfig, IncomingSnapshot>>> {
        self.state_store.newest().map(offer).transpose()
    }
}

/// Writes a snapshot of the state as it was when the builder was requested.
pub(crate) struct SnapshotBuilder {
    applied: Arc<AppliedState>,
    state_store: Arc<StateStore>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = IncomingSnapshot;

    async fn build_snapshot(
        &mut self,
    ) -> io::Result<openraft::type_config::alias::SnapshotOf<TypeConfig, IncomingSnapshot>> {
        let (applied, state_store) = (Arc::clone(&self.applied), Arc::clone(&self.state_store));
        let held = state_store.blocking().run(move || state_store.deliver(&applied)).await??;
        offer(held)
    }
}

fn offer(held: CurrentSnapshot) -> io::Result<openraft::type_config::alias::SnapshotOf<TypeConfig, IncomingSnapshot>> {
    Ok(Snapshot { meta: held.place.clone().try_into()?, snapshot: IncomingSnapshot::Held(held) })
}
