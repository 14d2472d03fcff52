//! The steps of applying a proposal, in order: advance the time, check the request id, authorize the actor, dispatch
//! the command, and commit its [`Transaction`]. Each command is implemented in the file for its kind of object.

mod transaction;

pub(crate) use transaction::{Effect, ExtraStep};

use crate::{
    Feature, address_set, adjustment,
    allowance::{self, Acquire, BucketId, Served, Sharing},
    authority,
    bucket::{BucketReport, CrowdReport, PlaceReport, QuotaReport, Terms},
    canary,
    cap::{BUCKETS_MAX, CROWDED_SWEEP_PER_ENTRY_MAX, EVICTED_PER_INSERT_MAX, SWEEP_PER_ENTRY_MAX},
    cluster,
    command::{Actor, Command, Proposal, Restore},
    consumer, isolation,
    key::{
        KeyOrigin, edit as key_edit, last_use,
        lifecycle::{self as key, NewKey},
    },
    key_set, manual_suspension, member, note,
    operator::{self, OperatorCertificate, Role},
    outcome::{Applied, Outcome, ProposalRejection},
    purge,
    registry::Registry,
    revocation, secret, settings, split_return,
    state::State,
    suspension, team,
    time::At,
    token,
    usage_ledger::{self, Bookkeeper},
};
use std::collections::BTreeMap;
use transaction::Transaction;

/// Notices that one command forgets.
const NOTICES_PER_ENTRY_MAX: usize = 4_096;

/// Applies one proposal; see [`State::apply`].
pub(crate) fn apply(state: &mut State, index: u64, at: At, proposal: &Proposal) -> Applied {
    state.advance(at);
    if let Some(remembered) = state.requests.get(&proposal.request) {
        return Applied { outcome: remembered.outcome, index: remembered.index };
    }
    let outcome = match admit(state, proposal) {
        Ok(()) => {
            let outcome = carry_out(state, proposal).unwrap_or_else(Outcome::Refused);
            state.remember(index, proposal, &outcome);
            state.audit_take_backs();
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

fn carry_out(state: &mut State, proposal: &Proposal) -> Result<Outcome, ProposalRejection> {
    let mut transaction = Transaction::begin(state, proposal);
    let effect = dispatch(&mut transaction)?;
    transaction.commit(effect)
}

/// Calls the handler of a command.
///
/// INVARIANT: no arm is a default or a list of commands, so a command without a handler does not compile.
fn dispatch(transaction: &mut Transaction<'_>) -> Result<Effect, ProposalRejection> {
    let Transaction { state, registry, proposal, .. } = transaction;
    let (at @ At { wall: now, .. }, Proposal { actor, command, .. }) = (state.at, *proposal);
    let team = state.registry.team_of_actor(actor);
    match command {
        Command::Initialize(first) => cluster::initialize(registry, now, first),
        Command::ApplyResources { validated_against, changes } => transaction.apply(*validated_against, changes),
        Command::ApplyStaged { stage, parts, validated_against } => {
            transaction.apply_staged(*validated_against, *stage, *parts)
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
        Command::ImportKeys(keys) => key::import(registry, now, keys, &BTreeMap::new()),
        Command::ImportKeysWithPauses { keys, pauses } => key::import(registry, now, keys, pauses),
        Command::SetKeyPause { id, pause, precondition } => key_edit::set_pause(registry, *id, *pause, *precondition),
        Command::UpdateKey { id, label, scopes, precondition } => {
            key_edit::update(registry, *id, label.as_deref(), scopes.as_ref(), *precondition)
        }
        Command::CreateOperator { name, role, certificate_sha256, not_after } => {
            operator::create(registry, now, name, *role, *certificate_sha256, *not_after)
        }
        Command::EditConsumer { name, edit } => consumer::edit(registry, name, edit),
        Command::EraseConsumer { name, precondition } => {
            consumer::erase::delete(registry, &state.history, (name, team), *precondition)
        }
        Command::ReleaseConsumer { name } => consumer::barred::release(registry, name),
        Command::SetConsumerEnabled { name, enabled, precondition } => {
            consumer::set_enabled(registry, (name, team), *enabled, *precondition)
        }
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
        Command::ReleaseOperator { name } => operator::subjects::release(registry, name),
        Command::LogInSubject(login) => operator::subjects::log_in(registry, now, login),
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
        Command::ForgetMember { id } => member::forget(registry, *id).map(|it| it.then(ExtraStep::Forget(*id))),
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
        Command::Restore(restore) => state.restore(registry, restore),
        Command::PutKeySet { issuer, source, keys } => key_set::put(registry, now, issuer, source, keys),
        Command::SetSecret { name, key, sealed, precondition } => {
            secret::set(registry, now, name, *key, sealed, *precondition)
        }
        Command::DeleteSecret { name, validated_against, precondition } => {
            secret::delete(registry, name, *validated_against, *precondition)
        }
        Command::PurgeCache { route, path } => purge::purge(registry, route, path.as_ref()),
        Command::Revoke { what, issued_before, ends } => revocation::revoke(registry, now, what, *issued_before, *ends),
        Command::AcceptUndatedTokens(what) => revocation::accept_undated(registry, what),
        Command::RecordServeIsolated { began, ended } => isolation::record(registry, now, *began, *ended),
        Command::LiftSuspension { id } => suspension::lift(registry, *id),
        Command::LogInOperator { name, role, certificate_sha256, not_after } => {
            let new = OperatorCertificate { sha256: *certificate_sha256, not_after: *not_after };
            operator::log_in(registry, now, name, *role, new)
        }
        Command::PutNote { name, bytes, precondition } => {
            let effect = note::put(registry, name, bytes, *precondition)?;
            Ok(match name.as_str() {
                usage_ledger::DATE_ACCEPTED_NOTE => effect.then(ExtraStep::ConfirmDate),
                usage_ledger::DATE_PENDING_NOTE => effect.then(ExtraStep::NoteLag(usage_ledger::noted_ahead_ms(bytes))),
                _ => effect,
            })
        }
        Command::ReturnSplit { route, revision, evidence } => {
            split_return::return_split(registry, route, *revision, evidence)
        }
        Command::Suspend(wanted) => match actor {
            Actor::Operator(by) => manual_suspension::begin(registry, now, by, wanted),
            Actor::Node(_) | Actor::Bootstrap => Err(ProposalRejection::NotPermitted { needed: Role::Operator }),
        },
        Command::ForgiveUnconfirmed { bucket, subject } => {
            allowance::forgive_unconfirmed(registry, &mut state.buckets, at, bucket, subject)
        }
        Command::ForgiveSubjects { limit, subjects } => {
            allowance::forgive_subjects(registry, &mut state.buckets, at, limit, subjects)
        }
        Command::AdjustLimit(wanted) => adjustment::adjust(registry, &mut state.buckets, at, (actor, wanted)),
        Command::CorrectUsage(wanted) => usage_ledger::correct(registry, &mut state.buckets, at, wanted),
        Command::Nothing => Ok(Effect::Unchanged),
        Command::StageChanges { stage, part, changes } => unaudited(state.stage(*stage, *part, changes)),
        Command::EndTenancy { node, number } => {
            state.buckets.end_tenancy(*node, *number, at.tick);
            Ok(Effect::Unchanged)
        }
        Command::IssueCanary { id, hash } => unaudited(canary::issue(&mut state.registry, now, *id, *hash)),
        Command::RevokeCanary { id } => unaudited(canary::revoke(&mut state.registry, now, *id)),
        Command::BookLocalUse(uses) => unaudited(isolation::book(state, uses)),
        Command::BookLocalUseSince(uses) => unaudited(isolation::book_since(state, uses)),
        Command::ForgetUsageNotices { below } => {
            state.buckets.usage.forget_notices(crate::usage::NOTICES_MAX, |number, _| number < *below);
            Ok(Effect::Unchanged)
        }
        Command::ForgetNotices(numbers) => unaudited(state.forget_notices(numbers)),
        Command::RecordKeyUses(uses) => unaudited(last_use::report(state, uses)),
        Command::ReportAddresses(report) => unaudited(address_set::report(&mut state.registry, now, actor, report)),
        Command::ClosePeriods => unaudited(state.close_periods()),
    }
}

/// For a handler that changes the state itself. It raises no revision and leaves no audit entry.
fn unaudited(result: Result<(), ProposalRejection>) -> Result<Effect, ProposalRejection> {
    result.map(|()| Effect::Unchanged)
}

impl State {
    fn restore(&mut self, registry: &mut Registry, restore: &Restore) -> Result<Effect, ProposalRejection> {
        let effect = cluster::restore(registry, self.at.wall, restore)?;
        // The import reads the buckets, which a restore forgets.
        self.keep_ledger(|keeper| keeper.continue_import(usize::MAX));
        Ok(effect.then(ExtraStep::Restart { quotas_are_spent: restore.quotas_are_spent }))
    }

    fn forget_notices(&mut self, numbers: &[u64]) -> Result<(), ProposalRejection> {
        self.registry.require(Feature::UsageLedger)?;
        for number in numbers.iter().take(NOTICES_PER_ENTRY_MAX) {
            self.buckets.usage.notices.remove(number);
            self.suspension_notices.queued.remove(number);
        }
        Ok(())
    }

    fn close_periods(&mut self) -> Result<(), ProposalRejection> {
        self.keep_ledger(|keeper| keeper.sweep(CROWDED_SWEEP_PER_ENTRY_MAX));
        self.registry.require(Feature::UsageLedger)
    }

    /// Books the nodes' reports in the ledger, and serves their requests.
    pub(crate) fn acquire(&mut self, terms: Terms, acquires: &[Acquire]) -> Served {
        let keeper = Bookkeeper::of(&mut self.registry, &mut self.buckets, self.at);
        let Some(rest) = keeper.and_then(|mut keeper| keeper.book_plain_reports(acquires)) else {
            return self.acquire_in_full(terms, acquires);
        };
        let mut served = self.acquire_in_full(terms, &rest.acquires);
        for (request, remainder) in rest.remainders {
            if let Some(answer) = served.answers.get_mut(request) {
                answer.grants.push(remainder);
            }
        }
        served
    }

    /// The same without the short way for plain reports.
    pub(crate) fn acquire_in_full(&mut self, terms: Terms, acquires: &[Acquire]) -> Served {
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
        let is_barred = |(_, spent): &(BucketId, BucketReport), is_member: bool| match *spent {
            BucketReport::Quota(QuotaReport::Void { .. }) => !is_member && registry.has(Feature::Tallies),
            BucketReport::Places(PlaceReport::Keeps { places, .. }) => !is_member && places > 0,
            BucketReport::Places(PlaceReport::Wants { .. }) | BucketReport::Crowd(CrowdReport::Join { .. }) => true,
            _ => false,
        };
        let may_have = |acquire: &Acquire| match registry.members.get(&acquire.node) {
            Some(member) if !member.is_leaving() => true,
            member => acquire.wants.is_empty() && !acquire.reports.iter().any(|it| is_barred(it, member.is_some())),
        };
        let knows_holds = registry.has(Feature::Holds);
        let is_known =
            |(_, spent): &(BucketId, BucketReport)| knows_holds || !matches!(spent, BucketReport::Held { .. });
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
        self.audit_take_backs();
        // Sweeping a bucket ends its window, whose use the import must read first.
        if !self.buckets.ledger.is_importing() {
            self.sweep_buckets(buckets_before);
        }
        self.buckets.sweep_divisions(&self.registry, self.at.tick);
        self.buckets.sweep_places(self.at, SWEEP_PER_ENTRY_MAX);
        self.buckets.usage.sweep(self.at.wall, SWEEP_PER_ENTRY_MAX);
        self.registry.adjustments.forget_ended(self.at.wall, SWEEP_PER_ENTRY_MAX);
        self.forget_requests(SWEEP_PER_ENTRY_MAX);
        self.trim_audit(SWEEP_PER_ENTRY_MAX);
        self.forget_stage();
        revocation::forget_ended(&mut self.registry, self.at.wall, SWEEP_PER_ENTRY_MAX);
        suspension::forget_ended(&mut self.registry, self.at.wall, SWEEP_PER_ENTRY_MAX);
        self.sweep_suspension_notices(SWEEP_PER_ENTRY_MAX);
        // Scanning all join tokens costs more than the rest, so it runs once per minute of cluster time.
        if before.wall.minute() != self.at.wall.minute() {
            token::forget_ended(&mut self.registry, self.at.wall, SWEEP_PER_ENTRY_MAX);
            manual_suspension::forget_ended(&mut self.registry, self.at.wall);
            suspension::shadow::forget(&mut self.registry, |_, one| one.until <= self.at.wall);
            team::sweep(self);
            self.registry.lifetimes.sweep(self.history.oldest());
        }
    }
}
