//! Teams in the audit log: which team may read an entry, and which team its operator had.

use super::TeamOperator;
use crate::{
    Feature,
    audit::AuditEntry,
    command::{Actor, Command, Proposal},
    name::Name,
    operator::subjects::SubjectLogin,
    owner::Ownable,
    registry::Registry,
    resource::{Change, Kind},
    revocation::Revoked,
    state::State,
};
use serde::Deserialize;
use std::{cell::OnceCell, collections::BTreeMap};

/// Finds the team that an operator had when it made a change. It may have moved since.
#[derive(Debug)]
pub struct PastTeams<'s> {
    state: &'s State,
    /// Whether an operator had a team from a revision on. Read from the whole log when it is first needed.
    moves: OnceCell<BTreeMap<(&'s str, u64), bool>>,
}

/// The one field of an issuer's document that the core reads. It is therefore as frozen as any record.
#[derive(Deserialize)]
struct IssuerIdentifier {
    issuer: String,
}

impl<'s> PastTeams<'s> {
    /// For the entries of this state.
    #[must_use]
    pub const fn of(state: &'s State) -> Self {
        Self { state, moves: OnceCell::new() }
    }

    /// The team of an entry's operator at that time. If the log no longer tells, the team that the entry concerns.
    #[must_use]
    pub fn of_actor(&self, entry: &'s AuditEntry) -> Option<&'s Name> {
        let (registry, revision) = (&self.state.registry, entry.to_revision);
        let Actor::Operator(by) = &entry.actor else { return None };
        // The note has the operator's team. For an operator without one, it has the team of what was changed.
        let noted = self.state.audit_notes.get(&revision)?.team.as_ref()?;
        let moves =
            || self.moves.get_or_init(|| self.state.audit.values().filter_map(|it| operator_move(it)).collect());
        let name = by.as_str();
        let has_stayed = registry.operators.get(by).is_some_and(|operator| {
            operator.revision < revision || moves().range((name, revision)..=(name, u64::MAX)).next().is_none()
        });
        let had_team = match has_stayed {
            true => registry.team_of_operator(by).is_some(),
            false => moves().range((name, 0)..(name, revision)).next_back().is_none_or(|(_, has_team)| *has_team),
        };
        had_team.then_some(noted)
    }
}

/// Reads an entry that decides an operator's team, such as `ada as viewer of shop`. Digests cover these subjects, so
/// their form never changes.
fn operator_move(entry: &AuditEntry) -> Option<((&str, u64), bool)> {
    let verb = entry.action.strip_prefix("operator.")?;
    let team = entry.subject.split_once(" of ").map(|(_, team)| team);
    let decides = matches!(verb, "create" | "log_in") || (verb == "update" && team.is_some());
    let name = entry.subject.split(' ').next().filter(|_| decides)?;
    Some(((name, entry.to_revision), team.is_some_and(|team| team != "no team")))
}

/// The team that may read the audit entries of a change: that of its actor, or the one that has all that it changed.
/// The change turned `before` into the registry of `state`.
pub(crate) fn concerned(before: &Registry, state: &State, proposal: &Proposal, changes: &[&Change]) -> Option<Name> {
    if let Some(team) = before.team_of_actor(&proposal.actor) {
        return Some(team.clone());
    }
    if !before.has_teams() {
        return None;
    }
    let after = &state.registry;
    let of = |resource: Ownable| {
        let versions = [before, after].into_iter().filter(|registry| registry.has_resource(&resource));
        one_team(versions.map(|registry| registry.team_of(&resource)))
    };
    // INVARIANT: no arm is a default, so a new command does not compile until it is in one of these groups.
    let team = match &proposal.command {
        Command::ApplyResources { .. } | Command::ApplyStaged { .. } => {
            one_team(changes.iter().filter_map(|change| change.resource()).map(of))
        }
        Command::ImportKeys(keys) | Command::ImportKeysWithPauses { keys, .. } => {
            one_team(keys.iter().map(|key| after.team_of_consumer(&key.consumer)))
        }
        Command::SetSecret { name, .. } | Command::DeleteSecret { name, .. } => before.team_of_secret(name),
        Command::PurgeCache { route, .. } | Command::ReturnSplit { route, .. } => {
            after.team_of_document(Kind::Route, route)
        }
        Command::ForgiveUnconfirmed { bucket, .. } => after.team_of_document(Kind::Limit, &bucket.limit),
        Command::ForgiveSubjects { limit, .. } => after.team_of_document(Kind::Limit, limit),
        Command::AdjustLimit(wanted) => after.team_of_document(Kind::Limit, &wanted.bucket.limit),
        Command::EditConsumer { .. }
        | Command::EraseConsumer { .. }
        | Command::SetConsumerEnabled { .. }
        | Command::CreateKey { .. }
        | Command::CreatePassword { .. }
        | Command::RotateKey { .. }
        | Command::RevokeKey { .. }
        | Command::SetKeyPause { .. }
        | Command::UpdateKey { .. }
        | Command::Suspend(_)
        | Command::LiftSuspension { .. } => of(Ownable::Consumer(proposal.command.consumer(before)?.clone())),
        _ if !after.has(Feature::WholeTeamAudit) => None,
        Command::CorrectUsage(wanted) => after.team_of_limit(&state.buckets.ledger.limit_of_record(wanted.record)?),
        Command::Revoke { what, .. } | Command::AcceptUndatedTokens(what) => team_of_revoked(after, what),
        Command::PutKeySet { issuer, .. } => after.team_of_document(Kind::Issuer, issuer),
        Command::LogInSubject(SubjectLogin { team: None, .. }) => None,
        Command::CreateTeamOperator(TeamOperator { name, .. })
        | Command::LogInTeamOperator(TeamOperator { name, .. })
        | Command::LogInSubject(SubjectLogin { name, .. })
        | Command::ReleaseOperator { name }
        | Command::MoveOperator { name, .. }
        | Command::SetOperatorRole { name, .. }
        | Command::ReissueOperator { name, .. }
        | Command::RenewOperator { name, .. }
        | Command::RevokeOperator { name } => {
            let versions = [before, after].into_iter().filter(|registry| registry.operators.contains_key(name));
            one_team(versions.map(|registry| registry.team_of_operator(name)))
        }
        // These concern the whole cluster, or leave no entry.
        Command::Initialize(_)
        | Command::Restore(_)
        | Command::RaiseFeatureLevel { .. }
        | Command::CreateOperator { .. }
        | Command::LogInOperator { .. }
        | Command::ReleaseConsumer { .. }
        | Command::ReportAddresses(_)
        | Command::CreateProvisioner { .. }
        | Command::AllowRoles { .. }
        | Command::CreateJoinToken(_)
        | Command::CreatePoolToken { .. }
        | Command::RevokeJoinToken { .. }
        | Command::AdmitMember { .. }
        | Command::UpdateMember { .. }
        | Command::SetStanding { .. }
        | Command::RemoveMember { .. }
        | Command::ForgetMember { .. }
        | Command::MoveVote { .. }
        | Command::RecordServeIsolated { .. }
        | Command::PutSettings { .. }
        | Command::PutSettingsWithTimeout { .. }
        | Command::PutSettingsWithProfile { .. }
        | Command::PutSettingsWithZones { .. }
        | Command::AddAuthority { .. }
        | Command::SetAuthorityPhase { .. }
        | Command::RemoveAuthority { .. }
        | Command::PutNote { .. }
        | Command::Nothing
        | Command::StageChanges { .. }
        | Command::EndTenancy { .. }
        | Command::IssueCanary { .. }
        | Command::RevokeCanary { .. }
        | Command::BookLocalUse(_)
        | Command::BookLocalUseSince(_)
        | Command::ForgetUsageNotices { .. }
        | Command::ForgetNotices(_)
        | Command::ClosePeriods
        | Command::RecordKeyUses(_) => None,
    };
    team.cloned()
}

/// The team that has every issuer of the revoked tokens.
fn team_of_revoked<'r>(registry: &'r Registry, what: &Revoked) -> Option<&'r Name> {
    let (Revoked::Issuer { issuer } | Revoked::Subject { issuer, .. } | Revoked::Token { issuer, .. }) = what else {
        return None;
    };
    let trusting = registry.documents_of(Kind::Issuer).filter(|(_, document)| {
        serde_json::from_slice::<IssuerIdentifier>(&document.bytes).is_ok_and(|read| *read.issuer == **issuer)
    });
    one_team(trusting.map(|(name, _)| registry.team_of_document(Kind::Issuer, name)))
}

fn one_team<'r>(mut teams: impl Iterator<Item = Option<&'r Name>>) -> Option<&'r Name> {
    let first = teams.next()??;
    teams.all(|team| team == Some(first)).then_some(first)
}
