//! A running member: its state, its tasks, startup and shutdown. Requests are served in `forward` (through any node),
//! `lead` (on the leader) and here (about this node).

mod addresses;
mod delays;
mod lost_files;
mod opened;
mod process;
pub(crate) mod remedy;

use crate::{
    adapt::{
        election_pace::ElectionPace,
        engine::{Engine, RaftStatus, WriteError},
        followers::Followers,
        log::RaftLog,
        lost_entries::LostEntries,
        machine::Machine,
        network::Network,
        server::RaftService,
        vote_guard::VoteGuard,
    },
    applied::AppliedState,
    batch::{self, Batcher},
    contact::{challenge, handover, server::ContactService},
    digest::{Digest, Marks},
    disk::Disk,
    electorate::Electorate,
    environment::SimulatedBug,
    handle::{AuditPage, Fence, ProposeError, Services},
    lead::LeaseGrant,
    lease_horizon::LeaseHorizon,
    maintenance, membership,
    peers::Peers,
    publish,
    session::{
        clock::FollowerClock,
        closes_file::ClosesFile,
        date,
        leader_state::{self, LeaderState},
        refresher::{self, RequestQueue},
        report,
        server::LeaderService,
        service::LeaseService,
        succession::LastLeadership,
    },
    start::{ShownCertificate, Start, StartError},
    state_store::StateStore,
    status::{LocalStatus, RaftRole, SessionStatus},
    tenancies,
    timing::{Maintenance, Timing},
    types::lock,
};
use ::session::date::ClusterDate;
use ::session::lease::{Lease, LeaseKeeper};
use allowances::{AllowanceCaps, Allowances, Clock, inject_bug};
use imbl::OrdMap;
use machine::{
    Actor, At, Command, Outcome, ProposalRejection, RequestId, View, Wall,
    allowance::AcquireReply,
    bucket::Incarnation,
    command::Initialize,
    history::PastRegistry,
    member::{MemberSpec, NodeId},
};
use opened::{Opened, open};
use std::{
    io,
    num::NonZeroU64,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{sync::watch, task::JoinSet, time::Instant};

/// How long a stopping node waits for its tasks to end and for the log to be released.
const STOP_PATIENCE: Duration = Duration::from_secs(5);

/// How long a stopping node waits for its session to open or close. This only spares the leader a timeout.
const SESSION_WAIT_TIMEOUT: Duration = Duration::from_millis(500);

/// A running member.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    /// Identifies this process among the node's restarts.
    pub(crate) incarnation: Incarnation,
    /// Identifies the lock on the data directory.
    lock: Option<NonZeroU64>,
    /// When this process started, unless it is the first with this data.
    restarted_at: Option<Instant>,
    pub(crate) bug: Option<SimulatedBug>,
    pub(crate) timing: Timing,
    pub(crate) maintenance: Maintenance,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) electorate: Arc<Electorate>,
    pub(crate) certificate: watch::Receiver<ShownCertificate>,
    pub(crate) engine: Engine,
    pub(crate) peers: Arc<Peers>,
    pub(crate) state_store: Arc<StateStore>,
    pub(crate) batcher: Batcher,
    marks: Arc<Marks>,
    log: Mutex<Option<RaftLog>>,
    applied: watch::Receiver<Arc<AppliedState>>,
    views: watch::Receiver<Arc<View>>,
    enforced: watch::Sender<u64>,
    /// The lease that workers check before admitting a request. `lease_keeper` updates it.
    lease: Arc<Lease>,
    lease_keeper: Arc<Mutex<LeaseKeeper>>,
    pub(crate) horizon: Arc<LeaseHorizon>,
    vote_guard: Arc<VoteGuard>,
    pub(crate) pace: Arc<ElectionPace>,
    service: Mutex<LeaseService>,
    lost_entries: Arc<LostEntries>,
    /// How to replace this node's data.
    remedy: String,
    allowances: Arc<Allowances>,
    request_queue: RequestQueue,
    pub(crate) closes: Arc<ClosesFile>,
    leader_state: watch::Sender<Option<Arc<LeaderState>>>,
    pub(crate) last_leadership: LastLeadership,
    spec: watch::Sender<MemberSpec>,
    /// Not a `CancellationToken`: [`Node::stop`] must set it and learn in one step whether it was set already.
    stopping: watch::Sender<bool>,
    heard: Arc<Mutex<LeaderContact>>,
    pub(crate) disk: Arc<Disk>,
    held: Mutex<&'static str>,
    tasks: Mutex<JoinSet<()>>,
}

/// This node's last contact with its leader.
struct LeaderContact {
    session: SessionStatus,
    time: FollowerClock,
    at_us: Option<u64>,
    /// The commit index when the current session began.
    committed: Option<u64>,
}

impl Node {
    pub(crate) async fn start(start: Start) -> Result<Arc<Self>, StartError> {
        let log = &start.folders.log;
        let remedy = remedy::rejoin_remedy(start.spec.name.as_str(), log.parent().unwrap_or(log));
        Self::assemble(start, remedy.clone()).await.map_err(|error| match error {
            StartError::Damaged(what) => StartError::Damaged(format!("{what}. {remedy}")),
            other => other,
        })
    }

    async fn assemble(start: Start, remedy: String) -> Result<Arc<Self>, StartError> {
        let Start {
            node,
            spec,
            folders,
            expect_data,
            level_min,
            peers,
            timing,
            maintenance,
            dial,
            clock,
            publish,
            certificate,
            environment,
        } = start;
        timing.check()?;
        let (opened, on) = (folders.clone(), environment.clone());
        let opened = environment.blocking().run(move || open(&opened, &on, expect_data, (node, level_min))).await;
        let opened = opened.map_err(|error| StartError::Disk(error.to_string()))??;
        let Opened { log, stepping, state_store, applied } = opened;
        let was_used = log.has_vote();
        let (of, on, own, by) = (folders.clone(), environment.clone(), timing.clone(), Arc::clone(&clock));
        let files = move || Ok((Arc::new(LeaseHorizon::open(&of, &on, &own, by)?), ClosesFile::open(&of, &on)));
        let files: io::Result<_> = environment.blocking().run(files).await.and_then(|opened| opened);
        let (horizon, closes) = files.map_err(|error| StartError::Disk(error.to_string()))?;
        if let Some(stepping) = stepping {
            tokio::spawn(stepping);
        }

        let marks = Arc::new(Marks::new(maintenance.digest_entries));
        let machine = Machine::new(&applied, Arc::clone(&state_store), Arc::clone(&marks));
        let (applied, views) = machine.watch();
        let told = peers.iter().map(|(peer, _)| *peer).collect();
        let peers = Arc::new(Peers::new(dial, timing.dial, peers));
        let electorate = Arc::new(Electorate::new(applied.clone()));
        let vote_guard =
            Arc::new(VoteGuard::new(node, Arc::clone(&peers), Arc::clone(&electorate), told, timing.election_max));
        let election_pace = Arc::new(ElectionPace::new(timing.clone()));
        let network = Network {
            node,
            peers: Arc::clone(&peers),
            state_store: Arc::clone(&state_store),
            applied: applied.clone(),
            electorate: Arc::clone(&electorate),
            followers: Followers::default(),
            horizon: Arc::clone(&horizon),
            vote_guard: Arc::clone(&vote_guard),
            pace: Arc::clone(&election_pace),
            stall: timing.election_max,
        };
        let disk =
            Arc::new(Disk::new(folders.log.clone(), environment.clone(), maintenance.disk_low_bytes, log.shortage()));
        // Its followers wait for its lease to end and it does not. In a crash loop it would win every election, and never
        // lead long enough to complete a fence.
        if log.voted_for() == Some(node) {
            election_pace.abstain(timing.election_max * 2);
        }
        let paced_log = log.pacing(Arc::clone(&election_pace));
        let engine = Engine::open(node, &timing, &maintenance, network, paced_log, machine).await?;
        electorate.follow(engine.watch());
        let (batcher, intake) = Batcher::new();
        let (pace, caps) = (timing.pace(), AllowanceCaps::default());
        let (incarnation, lease) = (process::incarnation(), Arc::<Lease>::default());
        let allowances = Allowances::new(node, incarnation, pace, caps, Arc::clone(&clock));
        let allowances = Arc::new(allowances.with_lease(Arc::clone(&lease)));
        let heard = LeaderContact {
            session: SessionStatus::Seeking,
            time: FollowerClock::default(),
            at_us: None,
            committed: None,
        };
        let node = Arc::new(Self {
            id: node,
            incarnation,
            lock: process::lock_id(&folders, &environment),
            restarted_at: was_used.then(Instant::now),
            bug: environment.bug(),
            timing,
            maintenance,
            clock,
            electorate,
            certificate,
            engine,
            peers,
            state_store,
            batcher,
            marks,
            log: Mutex::new(Some(log.clone())),
            applied,
            views,
            enforced: watch::Sender::new(0),
            lease,
            lease_keeper: Arc::default(),
            horizon,
            vote_guard,
            pace: election_pace,
            service: Mutex::default(),
            lost_entries: Arc::new(LostEntries::new(&folders, &environment)),
            remedy,
            allowances,
            request_queue: RequestQueue::default(),
            closes: Arc::new(closes),
            leader_state: watch::Sender::new(None),
            last_leadership: LastLeadership::default(),
            spec: watch::Sender::new(spec),
            stopping: watch::Sender::new(false),
            heard: Arc::new(Mutex::new(heard)),
            disk,
            held: Mutex::new(""),
            tasks: Mutex::new(JoinSet::new()),
        });
        node.spawn(publish, intake, log);
        Ok(node)
    }

    /// Spawns all tasks of this node. They end in [`Node::stop`] at the latest.
    fn spawn(self: &Arc<Self>, publish: crate::start::Publish, intake: batch::BatchReceiver, log: RaftLog) {
        let (heard, clock) = (Arc::clone(&self.heard), Arc::clone(&self.clock));
        let heard_wall = move || {
            let time = lock(&heard).time;
            time.is_heard().then(|| time.date(clock.boot_us()))
        };
        let mut tasks = lock(&self.tasks);
        tasks.spawn(leader_state::keep(
            self.leader_state.clone(),
            self.last_leadership.clone(),
            self.engine.watch(),
            self.applied.clone(),
            heard_wall,
            Arc::clone(&self.horizon),
            self.timing.clone(),
            Arc::clone(&self.clock),
        ));
        tasks.spawn(Arc::clone(&self.horizon).keep());
        let (lease, keeper) = (Arc::clone(&self.lease), Arc::clone(&self.lease_keeper));
        let (allowances, mut limits) = (Arc::clone(&self.allowances), OrdMap::new());
        let (id, heard, clock) = (self.id, Arc::clone(&self.heard), Arc::clone(&self.clock));
        let put_in_force = move |applied: &AppliedState| {
            // First drop the allowances and shares that this state ends, then activate a lease that waits for this
            // index.
            allowances.enforce(id, &limits, &applied.state);
            limits.clone_from(&applied.state.registry.limits);
            lock(&heard).time.applied(applied.state.at, clock.boot_us());
            lock(&keeper).enforced(&lease, applied.index());
        };
        let sync = move || log.sync();
        tasks.spawn(publish::publish(self.applied.clone(), publish, self.enforced.clone(), sync, put_in_force));
        let terms = self.timing.terms();
        tasks.spawn(batch::run(
            self.engine.clone(),
            intake,
            self.leader_state.subscribe(),
            self.engine.watch(),
            self.applied.clone(),
            terms,
            Arc::clone(&self.disk),
        ));
        tasks.spawn(addresses::follow(Arc::clone(&self.peers), self.applied.clone(), self.engine.watch()));
        tasks.spawn(report::report(Arc::clone(self)));
        tasks.spawn(refresher::ask(Arc::clone(self)));
        tasks.spawn(membership::follow(Arc::clone(self)));
        tasks.spawn(handover::follow(Arc::clone(self)));
        tasks.spawn(challenge::follow(Arc::clone(self)));
        tasks.spawn(delays::remeasure_slow_disk(Arc::clone(self)));
        tasks.spawn(tenancies::follow(Arc::clone(self)));
        tasks.spawn(date::follow(Arc::clone(self)));
        tasks.spawn(maintenance::keep(Arc::clone(self)));
    }

    /// See [`crate::Handle::bootstrap`].
    pub(crate) async fn bootstrap(&self, initialize: Initialize) -> Result<Outcome, ProposeError> {
        let registry = &self.view().registry;
        if registry.is_initialized() {
            let same = registry.cluster == initialize.cluster;
            let done = Outcome::Done { revision: registry.revision };
            return Ok(if same { done } else { Outcome::Refused(ProposalRejection::AlreadyInitialized) });
        }
        let address = initialize.member.address.clone();
        self.engine.initialize(self.id, address).await.map_err(|_: WriteError| ProposeError::Stopped)?;
        let cluster = initialize.cluster;
        let random = u128::from_be_bytes(initialize.cluster);
        let request = RequestId { issued: Wall(self.clock.utc_ms()), random };
        let command = Command::Initialize(Box::new(initialize));
        let outcome = self.propose(request, Actor::Bootstrap, command, Fence::None).await?.outcome;
        let registry = &self.view().registry;
        if outcome == Outcome::Refused(ProposalRejection::AlreadyInitialized) && registry.cluster == cluster {
            // An earlier attempt succeeded after all.
            return Ok(Outcome::Done { revision: registry.revision });
        }
        Ok(outcome)
    }

    pub(crate) fn view(&self) -> Arc<View> {
        Arc::clone(&self.views.borrow())
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<View>> {
        self.views.clone()
    }

    pub(crate) fn applied(&self) -> Arc<AppliedState> {
        Arc::clone(&self.applied.borrow())
    }

    pub(crate) fn watch_applied(&self) -> watch::Receiver<Arc<AppliedState>> {
        self.applied.clone()
    }

    pub(crate) fn raft_status(&self) -> Arc<RaftStatus> {
        self.engine.raft_status()
    }

    pub(crate) fn watch_raft_status(&self) -> watch::Receiver<Arc<RaftStatus>> {
        self.engine.watch()
    }

    pub(crate) fn watch_leader(&self) -> watch::Receiver<Option<NodeId>> {
        self.engine.watch_leader()
    }

    pub(crate) fn leader_state(&self) -> Option<Arc<LeaderState>> {
        self.leader_state.borrow().clone()
    }

    pub(crate) fn watch_leader_state(&self) -> watch::Receiver<Option<Arc<LeaderState>>> {
        self.leader_state.subscribe()
    }

    pub(crate) fn enforced(&self) -> u64 {
        inject_bug!(SaysItEnforcesTheLog, return self.raft_status().last_index);
        *self.enforced.borrow()
    }

    /// This node's lease to admit requests.
    pub(crate) fn lease(&self) -> Arc<Lease> {
        Arc::clone(&self.lease)
    }

    /// The allowances that this node may spend.
    pub(crate) fn allowances(&self) -> Arc<Allowances> {
        Arc::clone(&self.allowances)
    }

    /// This node's pending allowance request.
    pub(crate) fn request_queue(&self) -> &RequestQueue {
        &self.request_queue
    }

    /// Delivers the leader's reply to an allowance request.
    pub(crate) fn answered(&self, request: u64, answer: &AcquireReply) {
        let deliver =
            |answer: &AcquireReply| self.request_queue.answered(&self.allowances, &*self.clock, request, answer);
        inject_bug!(OneTokenTooMany, return deliver(&crate::bugs::with_extra_token(answer)));
        let began = Instant::now();
        deliver(answer);
        self.batcher.work.accepted(began.elapsed());
    }

    /// Handles the leader's recalls.
    pub(crate) fn recalled(&self, recalls: &leader_state::Recalls) {
        self.allowances.recall(&recalls.shares, self.clock.boot_us());
        if self.bug != Some(SimulatedBug::KeepsRecalledAllowances) {
            self.allowances.recall_allowances(&recalls.allowances, self.clock.boot_us());
        }
    }

    /// Records a lease grant. `sent_us` must have been read before the report that requested it was sent.
    pub(crate) fn granted(&self, sent_us: u64, grant: LeaseGrant) {
        let LeaseGrant { mut ttl_us, mut read_index } = grant;
        self.horizon.granted(ttl_us);
        self.pace.leased();
        self.service().granted(sent_us.saturating_add(ttl_us));
        inject_bug!(ShortLeases, ttl_us /= 8);
        inject_bug!(LeaseBeforeTheState, read_index = 0);
        lock(&self.lease_keeper).granted(&self.lease, sent_us, ttl_us, read_index);
    }

    pub(crate) fn watch_enforced(&self) -> watch::Receiver<u64> {
        self.enforced.subscribe()
    }

    pub(crate) fn spec(&self) -> MemberSpec {
        self.spec.borrow().clone()
    }

    pub(crate) fn watch_spec(&self) -> watch::Receiver<MemberSpec> {
        self.spec.subscribe()
    }

    pub(crate) fn set_spec(&self, spec: MemberSpec) {
        self.spec.send_replace(spec);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    pub(crate) fn watch_stopping(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    pub(crate) fn disk_low(&self) -> bool {
        self.disk.is_low()
    }

    pub(crate) fn appended_bytes(&self) -> u64 {
        lock(&self.log).as_ref().map_or(0, RaftLog::appended_bytes)
    }

    /// Whether `node` is a member that is not leaving, or is still in Raft's membership.
    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        use machine::member::MemberStanding;
        let known_to_raft = self.raft_status().peers.contains_key(&node);
        match self.view().registry.members.get(&node) {
            Some(member) => member.standing != MemberStanding::Leaving || known_to_raft,
            None => known_to_raft,
        }
    }

    /// See [`crate::Handle::name_of`].
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.view().registry.members.get(&node).map_or_else(|| format!("node {node}"), |member| member.name.to_string())
    }

    pub(crate) fn has_just_restarted(&self) -> bool {
        self.restarted_at.is_some_and(|at| at.elapsed() < membership::STEADY)
    }

    /// See [`crate::Handle::is_of_pool`].
    pub(crate) fn is_of_pool(&self) -> bool {
        self.view().registry.members.get(&self.id).is_some_and(|member| member.pool.is_some())
    }

    /// Whether a member is eligible to vote, according to this node. Such a node is as trusted as an admin.
    pub(crate) fn is_eligible(&self, node: NodeId) -> bool {
        let view = self.view();
        view.registry
            .members
            .get(&node)
            .is_some_and(|member| member.standing == machine::member::MemberStanding::Eligible)
    }

    /// The leader's id and address, for a caller that asked the wrong node; 0 and empty if unknown.
    pub(crate) fn leader_hint(&self) -> (NodeId, String) {
        let standing = self.raft_status();
        let Some(leader) = standing.leader.filter(|leader| *leader != self.id) else { return (0, String::new()) };
        let address = match self.view().registry.members.get(&leader) {
            Some(member) => member.address.clone(),
            None => standing.peers.get(&leader).cloned().unwrap_or_default(),
        };
        (leader, address)
    }

    /// Sets the reason why a membership change is on hold, and returns the previous reason.
    pub(crate) fn hold(&self, why: &'static str) -> &'static str {
        std::mem::replace(&mut *lock(&self.held), why)
    }

    /// Why a membership change is on hold; empty if none is.
    pub(crate) fn held(&self) -> &'static str {
        *lock(&self.held)
    }

    /// Records the leader's reply to a report sent at `sent_us`. `committed` is the commit index at the session's
    /// start.
    pub(crate) fn hear(&self, date: ClusterDate, sent_us: u64, committed: u64) {
        let mut heard = lock(&self.heard);
        heard.time.hear(date, self.clock.boot_us());
        heard.at_us = Some(sent_us);
        heard.committed = Some(committed);
    }

    pub(crate) fn set_session_status(&self, session: SessionStatus) {
        let mut heard = lock(&self.heard);
        match (heard.session, session) {
            // A removed node must stay `Removed`: soon no member will be left to tell it again.
            (SessionStatus::Removed, SessionStatus::Seeking | SessionStatus::Removed) => return,
            (_, SessionStatus::Removed) => tracing::warn!("the cluster has removed this node"),
            _ => {}
        }
        heard.session = session;
        if session != SessionStatus::Open {
            heard.committed = None;
        }
    }

    /// Whether this node enforces all that its leader had committed when the session began.
    pub(crate) fn has_caught_up(&self) -> bool {
        let committed = lock(&self.heard).committed;
        committed.is_some_and(|committed| self.enforced() >= committed)
    }

    pub(crate) fn heard_wall(&self) -> Option<Wall> {
        let is_known = self.leader_state().is_some() || lock(&self.heard).time.is_heard();
        is_known.then(|| self.time().wall)
    }

    pub(crate) fn time(&self) -> At {
        self.date().at
    }

    pub(crate) fn date(&self) -> ClusterDate {
        if let Some(leader_state) = self.leader_state() {
            return leader_state.date(&self.raft_status().voters);
        }
        let heard = lock(&self.heard).time;
        if heard.is_heard() {
            return heard.date(self.clock.boot_us());
        }
        date::without_leader(&self.view(), self.clock.utc_ms())
    }

    pub(crate) fn local(&self) -> LocalStatus {
        let standing = self.raft_status();
        let applied = self.applied();
        let (session, heard_us, committed) = {
            let heard = lock(&self.heard);
            (heard.session, heard.at_us, heard.committed)
        };
        let leads = standing.role == RaftRole::Leader;
        let heard_ms = heard_us.map(|heard_us| self.clock.boot_us().saturating_sub(heard_us) / 1000);
        LocalStatus {
            node: self.id,
            role: standing.role,
            term: standing.term,
            leader: standing.leader,
            voter: standing.voters.contains(&self.id),
            last_index: standing.last_index,
            committed: standing.committed,
            applied: applied.index(),
            enforced: self.enforced(),
            snapshot: standing.snapshot,
            session: if self.is_dismissed() { SessionStatus::Removed } else { session },
            leader_heard_ms: if leads { self.engine.quorum_heard_ms() } else { heard_ms },
            authority_ms: self.lease.remaining_us(self.clock.boot_us()) / 1000,
            at: self.time(),
            caught_up: committed.is_some_and(|committed| self.enforced() >= committed),
            leader_committed: committed,
            awaits_replication: standing.voters.contains(&self.id) && self.awaits_replication(),
            disk_low: self.disk_low(),
            failed: standing.failed.clone(),
        }
    }

    pub(crate) fn services(self: &Arc<Self>) -> Services {
        let (state_store, disk, electorate) =
            (Arc::clone(&self.state_store), Arc::clone(&self.disk), Arc::clone(&self.electorate));
        let (horizon, lost_entries) = (Arc::clone(&self.horizon), Arc::clone(&self.lost_entries));
        let voting = (Arc::clone(&self.vote_guard), Arc::clone(&self.pace));
        let raft = RaftService::new(self.engine.raft(), state_store, disk, electorate, horizon, voting, lost_entries);
        Services {
            raft: raft.server(),
            leader: LeaderService::new(self).server(),
            contact: ContactService::server(self),
        }
    }

    pub(crate) fn audit(&self, from: u64, limit: usize) -> AuditPage {
        let state = &self.applied().state;
        let entries = state.audit.range(from..).take(limit).map(|(number, entry)| (*number, Arc::clone(entry)));
        AuditPage {
            entries: entries.collect(),
            oldest: state.audit.get_min().map_or(state.next_audit, |(number, _)| *number),
            next: state.next_audit,
        }
    }

    /// See [`crate::Handle::registry_at`].
    pub(crate) fn registry_at(&self, at: Wall) -> Result<PastRegistry, Option<Wall>> {
        self.applied().state.registry_at(at)
    }

    /// See [`crate::Handle::digests`].
    pub(crate) fn digests(&self) -> io::Result<Option<Vec<(u64, Digest)>>> {
        if !self.marks.are_kept() {
            return Ok(None);
        }
        let mut digests = self.marks.digests()?;
        let now = self.applied();
        if digests.iter().all(|(index, _)| *index != now.index()) {
            digests.extend(self.marks.standing(now.index(), &now.state)?.map(|digest| (now.index(), digest)));
        }
        Ok(Some(digests))
    }

    /// See [`crate::Handle::proof`].
    pub(crate) fn proof(&self, index: u64) -> io::Result<Option<Digest>> {
        self.marks.proof(index)
    }

    /// See [`crate::Handle::stop`] and [`crate::Handle::leave`]. Returns whether the cluster has removed this node.
    pub(crate) async fn stop(self: &Arc<Self>, departs: bool) -> bool {
        // Return the allowances while there is still a leader to take them. The caller has drained its workers.
        refresher::give_back(self, departs).await;
        if let Some(leader_state) = self.leader_state()
            && let Some(heir) = self.heir(&leader_state)
        {
            match self.lead_transfer(Some(heir)).await {
                Ok(leader) => {
                    tracing::info!(leader, "leadership is handed over");
                    // The new leader must have a session with this node to receive its goodbye.
                    self.wait_for_session(|session| session == SessionStatus::Open).await;
                }
                Err(why) => {
                    tracing::warn!(?why, "leadership could not be handed over: the other voters will hold an election")
                }
            }
        }
        // Give up the lease before the goodbye reports that it is given up.
        lock(&self.lease_keeper).give_up(&self.lease);
        if self.stopping.send_replace(true) {
            return false;
        }
        // The goodbye is sent first. Then Raft stops, and with it every task that watches it.
        self.wait_for_session(|session| session != SessionStatus::Open).await;
        // Leave after the goodbye, which ends the lease, so the cluster can forget this node without waiting for
        // expiry.
        let is_removed = departs && self.depart().await;
        self.engine.stop().await;
        if let Err(error) = maintenance::checkpoint(self).await {
            tracing::warn!(%error, "no checkpoint could be written; the log has everything");
        }
        let patience = Instant::now() + STOP_PATIENCE;
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        tasks.abort_all();
        while let Ok(Some(_)) = tokio::time::timeout_at(patience, tasks.join_next()).await {}
        self.state_store.close();
        let log = lock(&self.log).take();
        if let Some(log) = log
            && !log.let_go(patience).await
        {
            tracing::warn!("the log is still in use");
        }
        is_removed
    }

    /// Waits briefly for the session status to satisfy `wanted`.
    async fn wait_for_session(&self, wanted: impl Fn(SessionStatus) -> bool) {
        let until = Instant::now() + SESSION_WAIT_TIMEOUT;
        while !wanted(lock(&self.heard).session) && Instant::now() < until {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
