//! The steps of applying a proposal, in order: advance the time, check the request id, authorize the actor, and
//! dispatch the command. Each command is implemented in the file for its kind of object.

use crate::{
    Feature, adjustment,
    allowance::{self, Acquire, BucketId, Served, Sharing},
    authority,
    bucket::{BucketReport, PlaceReport, QuotaReport, Spent, Terms},
    canary,
    cap::{BUCKETS_MAX, CROWDED_SWEEP_PER_ENTRY_MAX, EVICTED_PER_INSERT_MAX, SWEEP_PER_ENTRY_MAX},
    cluster,
    command::{Actor, Command, Proposal},
    consumer, isolation,
    key::{
        KeyOrigin, last_use,
        lifecycle::{self as key, NewKey},
    },
    key_set, manual_suspension,
    member::{self, NodeId},
    note,
    operator::{self, OperatorCertificate, Role},
    outcome::{Applied, Outcome, ProposalRejection},
    purge,
    registry::Registry,
    resource::{self, Change},
    revocation, secret, settings, split_return, stage,
    state::State,
    suspension, team,
    time::At,
    token,
    usage_ledger::{self, Bookkeeper},
};

/// Notices that one command forgets.
const NOTICES_PER_ENTRY_MAX: usize = 4_096;

/// What a command did to the registry.
pub(crate) enum Effect {
    /// There was nothing to change.
    Unchanged,
    /// The registry changed.
    Changed {
        /// The changed object, for the audit log.
        subject: String,
        /// The object's previous revision, if it had one.
        from_revision: Option<u64>,
        /// The id of the member that the command added, if any.
        admitted: Option<NodeId>,
    },
}

impl Effect {
    pub(crate) fn changed(subject: impl ToString, from_revision: Option<u64>) -> Self {
        Self::Changed { subject: subject.to_string(), from_revision, admitted: None }
    }
}

/// Applies one proposal; see [`State::apply`].
pub(crate) fn apply(state: &mut State, index: u64, at: At, proposal: &Proposal) -> Applied {
    state.at = state.at.max(at);
    if let Some(remembered) = state.requests.get(&proposal.request) {
        return Applied { outcome: remembered.outcome, index: remembered.index };
    }
    let outcome = match admit(state, proposal) {
        Ok(()) => {
            let outcome = carry_out(state, proposal).unwrap_or_else(Outcome::Refused);
            state.remember(index, proposal, &outcome);
            outcome
        }
        Err(refusal) => Outcome::Refused(refusal),
    };
    Applied { outcome, index }
}

/// Checks that the request id is current, the cluster is initialized, and the actor is authorized.
fn admit(state: &mut State, proposal: &Proposal) -> Result<(), ProposalRejection> {
    state.check_request(proposal)?;
    match (&proposal.command, state.registry.is_initialized()) {
        (Command::Initialize(_), true) => return Err(ProposalRejection::AlreadyInitialized),
        (Command::Initialize(_), false) | (_, true) => {}
        (_, false) => return Err(ProposalRejection::NotInitialized),
    }
    operator::permit(&state.registry, state.at.wall, &proposal.actor, &proposal.command)?;
    team::permit(state, proposal)
}

/// Runs a command on a copy of the registry, which replaces the original only on success. That makes every command
/// atomic. The copy shares everything that is not modified.
fn carry_out(state: &mut State, proposal: &Proposal) -> Result<Outcome, ProposalRejection> {
    if let Some(done) = change_unaudited(state, &proposal.command) {
        return done.map(|()| Outcome::Done { revision: state.registry.revision });
    }
    let mut registry = state.registry.clone();
    registry.revision = registry.revision.saturating_add(1);
    let staged;
    let changes: Vec<&Change> = match &proposal.command {
        Command::ApplyResources { changes, .. } => changes.iter().collect(),
        Command::ApplyStaged { stage, parts, .. } => {
            stage::check(&state.staged, *stage, *parts)?;
            // The stage is consumed whatever the outcome: a rejected client plans again.
            staged = std::mem::take(&mut state.staged);
            staged.values().flat_map(|part| &part.changes).collect()
        }
        _ => Vec::new(),
    };
    let team = state.registry.team_of_actor(&proposal.actor).cloned();
    let effect = match &proposal.command {
        Command::ApplyStaged { validated_against, .. } => {
            resource::apply_all(&mut registry, state.at.tick, *validated_against, changes.iter().copied())
        }
        Command::EraseConsumer { name, precondition } => {
            consumer::erase::delete(&mut registry, &state.history, (name, team.as_ref()), *precondition)
        }
        Command::SetConsumerEnabled { name, enabled, precondition } => {
            consumer::set_enabled(&mut registry, (name, team.as_ref()), *enabled, *precondition)
        }
        Command::Suspend(wanted) => match &proposal.actor {
            Actor::Operator(by) => manual_suspension::begin(&mut registry, state.at.wall, by, wanted),
            Actor::Node(_) | Actor::Bootstrap => Err(ProposalRejection::NotPermitted { needed: Role::Operator }),
        },
        Command::ForgiveUnconfirmed { bucket, subject } => {
            allowance::forgive_unconfirmed(&mut registry, &mut state.buckets, state.at, bucket, subject)
        }
        Command::ForgiveSubjects { limit, subjects } => {
            allowance::forgive_subjects(&mut registry, &mut state.buckets, state.at, limit, subjects)
        }
        Command::AdjustLimit(wanted) => adjustment::adjust(&mut registry, &mut state.buckets, state.at, wanted),
        Command::CorrectUsage(wanted) => usage_ledger::correct(&mut registry, &mut state.buckets, state.at, wanted),
        Command::Restore(_) => change(&mut registry, state.at, &proposal.command).inspect(|_| {
            // The import reads the buckets, which a restore forgets.
            state.keep_ledger(|keeper| keeper.continue_import(usize::MAX));
        }),
        command => change(&mut registry, state.at, command),
    };
    match effect? {
        Effect::Unchanged => Ok(Outcome::Done { revision: state.registry.revision }),
        Effect::Changed { subject, from_revision, admitted } => {
            team::confine(state, &mut registry, proposal, &changes)?;
            let revision = registry.revision;
            let before = std::mem::replace(&mut state.registry, registry);
            state.keep_replaced(&before);
            adjustment::forget_deleted_consumers(&mut state.registry, &before);
            state.forget_rejections(&before);
            state.refill_rates(&before);
            team::upgrade::follow(state, &before);
            match &proposal.command {
                Command::ForgetMember { id } => state.buckets.forget(*id, state.at.tick),
                // Absent buckets count as full, or as used up if the limit's `spent_until` says so.
                Command::Restore(restore) => {
                    state.buckets.forget_all(&state.registry, state.at.wall);
                    state.keep_ledger(|keeper| keeper.restored(before.cluster, restore.quotas_are_spent));
                }
                _ => state.keep_ledger(|keeper| keeper.follow(&before)),
            }
            if let Command::EraseConsumer { name, .. } = &proposal.command {
                consumer::erase::scrub(&mut state.history, name, team.as_ref());
            }
            // Nothing is known of the uses before an upgrade, or of those between a backup and its restore.
            let has_gap = matches!(proposal.command, Command::Restore(_))
                || before.is_initialized() && !before.has(Feature::LastUse);
            if has_gap && state.registry.has(Feature::LastUse) {
                state.key_uses.since = Some(last_use::day_of(state.at.wall));
            }
            state.note_change(&before, proposal, &changes);
            state.record_change(proposal, &subject, from_revision);
            Ok(match admitted {
                Some(id) => Outcome::Admitted { revision, id },
                None => Outcome::Done { revision },
            })
        }
    }
}

/// Carries out a command that raises no revision and leaves no audit entry. Returns `None` for any other command.
fn change_unaudited(state: &mut State, command: &Command) -> Option<Result<(), ProposalRejection>> {
    Some(match command {
        Command::StageChanges { stage, part, changes } => state.stage(*stage, *part, changes),
        Command::EndTenancy { node, number } => {
            state.buckets.end_tenancy(*node, *number, state.at.tick);
            Ok(())
        }
        Command::IssueCanary { id, hash } => canary::issue(&mut state.registry, state.at.wall, *id, *hash),
        Command::RevokeCanary { id } => canary::revoke(&mut state.registry, state.at.wall, *id),
        Command::BookLocalUse(uses) => isolation::book(state, uses),
        Command::BookLocalUseSince(uses) => isolation::book_since(state, uses),
        Command::ForgetUsageNotices { below } => {
            state.buckets.usage.forget_notices(crate::usage::NOTICES_MAX, |number, _| number < *below);
            Ok(())
        }
        Command::ForgetNotices(numbers) => state.registry.require(Feature::UsageLedger).map(|()| {
            numbers
                .iter()
                .take(NOTICES_PER_ENTRY_MAX)
                .for_each(|number| drop(state.buckets.usage.notices.remove(number)));
        }),
        Command::RecordKeyUses(uses) => last_use::report(state, uses),
        Command::ClosePeriods => {
            state.keep_ledger(|keeper| keeper.sweep(CROWDED_SWEEP_PER_ENTRY_MAX));
            state.registry.require(Feature::UsageLedger)
        }
        _ => return None,
    })
}

/// Dispatches a command. `registry.revision` is already the revision that the change will create.
fn change(registry: &mut Registry, at: At, command: &Command) -> Result<Effect, ProposalRejection> {
    let now = at.wall;
    match command {
        Command::Initialize(first) => cluster::initialize(registry, now, first),
        Command::ApplyResources { validated_against, changes } => {
            resource::apply(registry, at.tick, *validated_against, changes)
        }
        Command::CreateKey { id, consumer, label, scopes, hash, not_after } => {
            let (id, hash, not_after, origin) = (*id, *hash, *not_after, KeyOrigin::Issued);
            key::create(
                registry,
                now,
                &NewKey { id, consumer, label: label.as_deref(), scopes, hash, not_after, origin },
            )
        }
        Command::CreatePassword { id, consumer, user, scopes, hash, not_after } => {
            let (id, hash, not_after, origin) = (*id, *hash, *not_after, KeyOrigin::Password);
            key::create(registry, now, &NewKey { id, consumer, label: Some(user), scopes, hash, not_after, origin })
        }
        Command::RotateKey { id, hash, overlap_ms, not_after, precondition } => {
            key::rotate(registry, now, *id, *hash, *overlap_ms, *not_after, *precondition)
        }
        Command::RevokeKey { id, precondition } => key::revoke(registry, now, *id, *precondition),
        Command::ImportKeys(keys) => key::import(registry, now, keys),
        Command::CreateOperator { name, role, certificate_sha256, not_after } => {
            operator::create(registry, now, name, *role, *certificate_sha256, *not_after)
        }
        Command::EditConsumer { name, edit } => consumer::edit(registry, name, edit),
        Command::CreateProvisioner { name, certificate, roles } => {
            crate::provisioner::create(registry, now, name, *certificate, roles)
        }
        Command::AllowRoles { name, roles, precondition } => {
            crate::provisioner::allow_roles(registry, name, roles, *precondition)
        }
        Command::ReissueOperator { name, certificate, revoke_earlier, precondition } => {
            operator::amend::reissue(registry, now, name, *certificate, *revoke_earlier, *precondition)
        }
        Command::SetOperatorRole { name, role, allowed_roles, precondition } => {
            operator::amend::set_role(registry, now, name, *role, allowed_roles, *precondition)
        }
        Command::RevokeOperator { name } => operator::revoke(registry, now, name),
        Command::RenewOperator { name, used, certificate_sha256, not_after } => {
            let new = OperatorCertificate { sha256: *certificate_sha256, not_after: *not_after };
            operator::renew(registry, now, name, used, new)
        }
        Command::CreateJoinToken(spec) => token::create(registry, now, spec, None),
        Command::CreatePoolToken { spec, nodes_max } => token::create_pool(registry, now, spec, *nodes_max),
        Command::RevokeJoinToken { token } => token::revoke(registry, token),
        Command::AdmitMember { token, spec, public_key, learner } => {
            member::admit(registry, now, token, spec, public_key, *learner)
        }
        Command::UpdateMember { id, spec } => member::update(registry, *id, spec),
        Command::SetStanding { id, standing } => member::set_standing(registry, *id, *standing),
        Command::RemoveMember { id, key_holders } => member::remove(registry, *id, key_holders),
        Command::ForgetMember { id } => member::forget(registry, *id),
        Command::PutSettings { settings, precondition } => {
            settings::put(registry, settings, (None, None, None), *precondition)
        }
        Command::PutSettingsWithTimeout { settings, voter_timeout_ms, precondition } => {
            settings::put(registry, settings, (Some(*voter_timeout_ms), None, None), *precondition)
        }
        Command::PutSettingsWithProfile { settings, voter_timeout_ms, profile, precondition } => {
            settings::put(registry, settings, (Some(*voter_timeout_ms), Some(profile), None), *precondition)
        }
        Command::PutSettingsWithZones { settings, voter_timeout_ms, profile, leader_zones, precondition } => {
            let added = (Some(*voter_timeout_ms), Some(profile), Some(leader_zones));
            settings::put(registry, settings, added, *precondition)
        }
        Command::CreateTeamOperator(new) => team::add_operator(registry, now, new, false),
        Command::LogInTeamOperator(new) => team::add_operator(registry, now, new, true),
        Command::MoveOperator { name, role, team, precondition } => {
            team::move_operator(registry, now, (name, *role), team.as_ref(), *precondition)
        }
        Command::MoveVote { from, to } => crate::spare::move_vote(registry, *from, *to),
        Command::RaiseFeatureLevel { level } => cluster::raise_feature_level(registry, *level),
        Command::AddAuthority { sha256, certificate_pem } => authority::add(registry, now, *sha256, certificate_pem),
        Command::SetAuthorityPhase { sha256, phase } => authority::set_phase(registry, sha256, *phase),
        Command::RemoveAuthority { sha256 } => authority::remove(registry, sha256),
        // All but the first have been handled by `carry_out`.
        Command::Nothing
        | Command::StageChanges { .. }
        | Command::ApplyStaged { .. }
        | Command::BookLocalUse(_)
        | Command::BookLocalUseSince(_)
        | Command::EndTenancy { .. }
        | Command::ForgiveUnconfirmed { .. }
        | Command::ForgiveSubjects { .. }
        | Command::AdjustLimit(_)
        | Command::ForgetUsageNotices { .. }
        | Command::ForgetNotices(_)
        | Command::CorrectUsage(_)
        | Command::ClosePeriods
        | Command::SetConsumerEnabled { .. }
        | Command::EraseConsumer { .. }
        | Command::Suspend(_)
        | Command::RecordKeyUses(_)
        | Command::IssueCanary { .. }
        | Command::RevokeCanary { .. } => Ok(Effect::Unchanged),
        Command::Restore(restore) => cluster::restore(registry, now, restore),
        Command::PutKeySet { issuer, source, keys } => key_set::put(registry, now, issuer, source, keys),
        Command::SetSecret { name, key, sealed, precondition } => {
            secret::set(registry, now, name, *key, sealed, *precondition)
        }
        Command::DeleteSecret { name, validated_against, precondition } => {
            secret::delete(registry, name, *validated_against, *precondition)
        }
        Command::PurgeCache { route, path } => purge::purge(registry, route, path.as_ref()),
        Command::Revoke { what, issued_before, ends } => revocation::revoke(registry, now, what, *issued_before, *ends),
        Command::RecordServeIsolated { began, ended } => isolation::record(registry, now, *began, *ended),
        Command::LiftSuspension { id } => suspension::lift(registry, *id),
        Command::LogInOperator { name, role, certificate_sha256, not_after } => {
            let new = OperatorCertificate { sha256: *certificate_sha256, not_after: *not_after };
            operator::log_in(registry, now, name, *role, new)
        }
        Command::PutNote { name, bytes, precondition } => note::put(registry, name, bytes, *precondition),
        Command::ReturnSplit { route, revision, evidence } => {
            split_return::return_split(registry, route, *revision, evidence)
        }
    }
}

impl State {
    /// Books the nodes' reports in the ledger, and serves their requests.
    pub(crate) fn acquire(&mut self, terms: Terms, acquires: &[Acquire]) -> Served {
        if acquires.is_empty() {
            return Served::default();
        }
        let first = self.buckets.next_allowance;
        self.keep_ledger(|keeper| keeper.book_reports(acquires));
        let served = self.serve(terms, acquires);
        self.keep_ledger(|keeper| keeper.book_grants(&served.answers, first));
        served
    }

    /// Changes the ledger, if the cluster keeps one.
    pub(crate) fn keep_ledger(&mut self, change: impl FnOnce(&mut Bookkeeper<'_>)) {
        if let Some(mut keeper) = Bookkeeper::of(&mut self.registry, &mut self.buckets, self.at) {
            change(&mut keeper);
        }
    }

    /// Serves the nodes' requests. A removed or leaving node is granted nothing. Its reports are still recorded,
    /// because they only say what became of its tokens.
    fn serve(&mut self, terms: Terms, acquires: &[Acquire]) -> Served {
        let members = self.registry.members.values().filter(|member| !member.is_leaving()).count();
        let sharing = Sharing::at_level(self.registry.feature_level, u32::try_from(members).unwrap_or(u32::MAX));
        let (at, registry) = (self.at, &self.registry);
        // For a leaving member, or for a node that is none. Only members may have a session or a tenancy.
        let is_barred = |(_, spent): &(BucketId, Spent), is_member: bool| match spent.meaning() {
            BucketReport::Quota(QuotaReport::Void { .. }) => !is_member && registry.has(Feature::Tallies),
            BucketReport::Places(PlaceReport::Keeps { places, .. }) => !is_member && places > 0,
            BucketReport::Places(PlaceReport::Wants { .. }) => true,
            _ => false,
        };
        let may_have = |acquire: &Acquire| match registry.members.get(&acquire.node) {
            Some(member) if !member.is_leaving() => true,
            member => acquire.wants.is_empty() && !acquire.reports.iter().any(|it| is_barred(it, member.is_some())),
        };
        let knows_holds = registry.has(Feature::Holds);
        let is_known =
            |(_, spent): &(BucketId, Spent)| knows_holds || !matches!(spent.meaning(), BucketReport::Held { .. });
        if acquires.iter().all(|acquire| may_have(acquire) && (knows_holds || acquire.reports.iter().all(is_known))) {
            return self.buckets.serve(registry, at, terms, sharing, acquires);
        }
        let acquires: Vec<Acquire> = acquires
            .iter()
            .map(|acquire| {
                let mut acquire = acquire.clone();
                if !may_have(&acquire) {
                    acquire.wants.clear();
                    acquire.reports.retain(|report| !is_barred(report, registry.members.contains_key(&acquire.node)));
                }
                acquire.reports.retain(is_known);
                acquire
            })
            .collect();
        self.buckets.serve(registry, at, terms, sharing, &acquires)
    }

    /// Continues the sweep for full buckets. It checks more buckets than this entry created, so they cannot pile up.
    fn sweep_buckets(&mut self, buckets_before: usize) {
        let count = self.buckets.buckets.len();
        let least = if count > BUCKETS_MAX / 2 { CROWDED_SWEEP_PER_ENTRY_MAX } else { SWEEP_PER_ENTRY_MAX };
        let most = least.saturating_add(count.saturating_sub(buckets_before).saturating_mul(EVICTED_PER_INSERT_MAX));
        let after = self.swept.take();
        self.swept = self.buckets.sweep(&self.registry, self.at, after.as_ref(), most);
    }

    /// Removes a bounded number of expired items. `before` and `buckets_before` are the time and the number of buckets
    /// before the entry.
    pub(crate) fn sweep(&mut self, before: At, buckets_before: usize) {
        let created = self.buckets.buckets.len().saturating_sub(buckets_before);
        self.keep_ledger(|keeper| keeper.sweep(SWEEP_PER_ENTRY_MAX.saturating_add(created)));
        // Sweeping a bucket ends its window, whose use the import must read first.
        if !self.buckets.ledger.is_importing() {
            self.sweep_buckets(buckets_before);
        }
        self.buckets.sweep_places(self.at, SWEEP_PER_ENTRY_MAX);
        self.buckets.usage.sweep(self.at.wall, SWEEP_PER_ENTRY_MAX);
        self.registry.adjustments.forget_ended(self.at.wall, SWEEP_PER_ENTRY_MAX);
        self.forget_requests(SWEEP_PER_ENTRY_MAX);
        self.trim_audit(SWEEP_PER_ENTRY_MAX);
        self.forget_stage();
        revocation::forget_ended(&mut self.registry, self.at.wall, SWEEP_PER_ENTRY_MAX);
        suspension::forget_ended(&mut self.registry, self.at.wall, SWEEP_PER_ENTRY_MAX);
        // Scanning all join tokens costs more than the rest, so it runs once per minute of cluster time.
        if before.wall.minute() != self.at.wall.minute() {
            token::forget_ended(&mut self.registry, self.at.wall, SWEEP_PER_ENTRY_MAX);
            manual_suspension::forget_ended(&mut self.registry, self.at.wall);
            team::sweep(self);
            self.registry.lifetimes.sweep(self.history.oldest());
        }
    }
}
