//! Who may propose each command, and its name in the audit log.

use super::Command;
use crate::{member::MemberStanding, name::Name, operator::Role, registry::Registry, revocation::Revoked};

impl Command {
    /// The lowest operator role that may propose this command.
    #[must_use]
    pub const fn role_needed(&self) -> Role {
        match self {
            Self::ApplyResources { .. }
            | Self::StageChanges { .. }
            | Self::ApplyStaged { .. }
            | Self::SetConsumerEnabled { .. }
            | Self::EditConsumer { .. }
            | Self::CreateKey { .. }
            | Self::CreatePassword { .. }
            | Self::RotateKey { .. }
            | Self::RevokeKey { .. }
            | Self::ImportKeys(_)
            | Self::ImportKeysWithPauses { .. }
            | Self::SetKeyPause { .. }
            | Self::UpdateKey { .. }
            | Self::SetSecret { .. }
            | Self::DeleteSecret { .. }
            | Self::PurgeCache { .. }
            | Self::ReportAddresses(_)
            | Self::LiftSuspension { .. }
            | Self::ForgiveUnconfirmed { .. }
            | Self::ForgiveSubjects { .. }
            | Self::AdjustLimit(_)
            | Self::CorrectUsage(_)
            | Self::EraseConsumer { .. }
            | Self::ReleaseConsumer { .. }
            | Self::Suspend(_)
            | Self::AcceptUndatedTokens(_)
            | Self::Revoke { .. } => Role::Operator,
            Self::Initialize(_)
            | Self::CreateOperator { .. }
            | Self::CreateProvisioner { .. }
            | Self::AllowRoles { .. }
            | Self::CreateJoinToken(_)
            | Self::CreatePoolToken { .. }
            | Self::RevokeJoinToken { .. }
            | Self::AdmitMember { .. }
            | Self::UpdateMember { .. }
            | Self::SetStanding { .. }
            | Self::RemoveMember { .. }
            | Self::ForgetMember { .. }
            | Self::PutSettings { .. }
            | Self::PutSettingsWithTimeout { .. }
            | Self::MoveVote { .. }
            | Self::ReissueOperator { .. }
            | Self::ReleaseOperator { .. }
            | Self::SetOperatorRole { .. }
            | Self::RaiseFeatureLevel { .. }
            | Self::LogInOperator { .. }
            | Self::Restore(_)
            | Self::PutKeySet { .. }
            | Self::EndTenancy { .. }
            | Self::PutNote { .. }
            | Self::ReturnSplit { .. }
            | Self::IssueCanary { .. }
            | Self::BookLocalUse(_)
            | Self::BookLocalUseSince(_)
            | Self::RecordServeIsolated { .. }
            | Self::ForgetUsageNotices { .. }
            | Self::ForgetNotices(_)
            | Self::ClosePeriods
            | Self::RevokeCanary { .. }
            | Self::CreateTeamOperator(_)
            | Self::LogInTeamOperator(_)
            | Self::LogInSubject(_)
            | Self::MoveOperator { .. }
            | Self::PutSettingsWithProfile { .. }
            | Self::PutSettingsWithZones { .. }
            | Self::RecordKeyUses(_)
            | Self::Nothing => Role::Admin,
            // This role exists with [`crate::Feature::Logins`]. Before that, only admins qualify.
            Self::RevokeOperator { .. }
            | Self::AddAuthority { .. }
            | Self::SetAuthorityPhase { .. }
            | Self::RemoveAuthority { .. } => Role::Security,
            // Only for the operator's own certificate: see `operator::permit`.
            Self::RenewOperator { .. } => Role::Viewer,
        }
    }

    /// Whether a node may propose this command on behalf of the cluster.
    #[must_use]
    pub const fn is_for_nodes(&self) -> bool {
        matches!(
            self,
            Self::AdmitMember { .. }
                | Self::UpdateMember { .. }
                | Self::MoveVote { .. }
                | Self::SetStanding { .. }
                | Self::ForgetMember { .. }
                | Self::PutKeySet { .. }
                | Self::EndTenancy { .. }
                | Self::PutNote { .. }
                | Self::LogInOperator { .. }
                | Self::ReturnSplit { .. }
                | Self::IssueCanary { .. }
                | Self::BookLocalUse(_)
                | Self::BookLocalUseSince(_)
                | Self::RecordServeIsolated { .. }
                | Self::ForgetUsageNotices { .. }
                | Self::ForgetNotices(_)
                | Self::ClosePeriods
                | Self::LogInTeamOperator(_)
                | Self::LogInSubject(_)
                | Self::RecordKeyUses(_)
                | Self::RevokeCanary { .. }
                | Self::Nothing
        )
    }

    /// Whether only a node may propose this command. An operator must not supply keys that an issuer does not have, and
    /// cannot know that a process has lost its lease, how requests fared, or what the cluster's tasks have done.
    pub(crate) const fn is_for_nodes_alone(&self) -> bool {
        matches!(
            self,
            Self::PutKeySet { .. }
                | Self::MoveVote { .. }
                | Self::EndTenancy { .. }
                | Self::PutNote { .. }
                | Self::LogInOperator { .. }
                | Self::ReturnSplit { .. }
                | Self::IssueCanary { .. }
                | Self::BookLocalUse(_)
                | Self::BookLocalUseSince(_)
                | Self::RecordServeIsolated { .. }
                | Self::ForgetUsageNotices { .. }
                | Self::ForgetNotices(_)
                | Self::ClosePeriods
                | Self::LogInTeamOperator(_)
                | Self::LogInSubject(_)
                | Self::RecordKeyUses(_)
                | Self::RevokeCanary { .. }
        )
    }

    /// Whether the command reports what its proposer has served. Learners serve too, so they may propose it.
    #[must_use]
    pub const fn is_own_report(&self) -> bool {
        matches!(
            self,
            Self::BookLocalUse(_)
                | Self::BookLocalUseSince(_)
                | Self::RecordServeIsolated { .. }
                | Self::RecordKeyUses(_)
        )
    }

    /// Whether the command permanently revokes something, which makes it idempotent.
    pub(crate) const fn is_final(&self) -> bool {
        matches!(self, Self::RevokeKey { .. } | Self::RevokeOperator { .. } | Self::Revoke { .. })
    }

    /// The one consumer that the command concerns, in the registry that it is applied to.
    pub(crate) fn consumer<'a>(&'a self, registry: &'a Registry) -> Option<&'a Name> {
        match self {
            Self::EditConsumer { name, .. }
            | Self::EraseConsumer { name, .. }
            | Self::SetConsumerEnabled { name, .. }
            | Self::CreateKey { consumer: name, .. }
            | Self::CreatePassword { consumer: name, .. } => Some(name),
            Self::RotateKey { id, .. }
            | Self::RevokeKey { id, .. }
            | Self::SetKeyPause { id, .. }
            | Self::UpdateKey { id, .. } => Some(registry.keys.get(id)?.consumer()),
            Self::ImportKeys(keys) | Self::ImportKeysWithPauses { keys, .. } => {
                keys.first().map(|key| &key.consumer).filter(|first| keys.iter().all(|key| key.consumer == **first))
            }
            Self::AdjustLimit(wanted) => wanted.consumer.as_ref(),
            Self::Suspend(wanted) => wanted.who.consumer(),
            Self::LiftSuspension { id } => {
                registry.manual_suspensions.iter().find(|(_, one)| one.id == *id)?.0.consumer()
            }
            _ => None,
        }
    }

    /// The command's name in the audit log and metrics: `object.verb`.
    #[must_use]
    pub const fn action(&self) -> &'static str {
        match self {
            Self::Initialize(_) => "cluster.initialize",
            Self::ApplyResources { .. } | Self::ApplyStaged { .. } => "resources.apply",
            Self::StageChanges { .. } => "resources.stage",
            Self::SetConsumerEnabled { enabled: true, .. } => "consumer.enable",
            Self::SetConsumerEnabled { enabled: false, .. } => "consumer.disable",
            Self::CreateKey { .. } | Self::CreatePassword { .. } => "key.create",
            Self::RotateKey { .. } => "key.rotate",
            Self::RevokeKey { .. } => "key.revoke",
            Self::ImportKeys(_) | Self::ImportKeysWithPauses { .. } => "key.import",
            Self::SetKeyPause { pause: Some(_), .. } => "key.pause",
            Self::SetKeyPause { pause: None, .. } => "key.resume",
            Self::UpdateKey { .. } => "key.update",
            Self::EditConsumer { edit, .. } => edit.action(),
            Self::CreateOperator { .. } | Self::CreateProvisioner { .. } | Self::CreateTeamOperator(_) => {
                "operator.create"
            }
            Self::AllowRoles { .. } | Self::SetOperatorRole { .. } | Self::MoveOperator { .. } => "operator.update",
            Self::ReissueOperator { .. } => "operator.reissue",
            Self::RevokeOperator { .. } => "operator.revoke",
            Self::RenewOperator { .. } => "operator.renew",
            Self::CreateJoinToken(_) | Self::CreatePoolToken { .. } => "join_token.create",
            Self::RevokeJoinToken { .. } => "join_token.revoke",
            Self::AdmitMember { .. } => "member.admit",
            Self::UpdateMember { .. } => "member.update",
            Self::SetStanding { standing: MemberStanding::Eligible, .. } => "member.promote",
            Self::SetStanding { standing: MemberStanding::Learner, .. } => "member.demote",
            Self::SetStanding { standing: MemberStanding::Leaving, .. } | Self::RemoveMember { .. } => "member.remove",
            Self::ForgetMember { .. } => "member.forget",
            Self::MoveVote { .. } => "member.vote_moved",
            Self::PutSettings { .. }
            | Self::PutSettingsWithTimeout { .. }
            | Self::PutSettingsWithProfile { .. }
            | Self::PutSettingsWithZones { .. } => "settings.put",
            Self::RaiseFeatureLevel { .. } => "cluster.finalize_upgrade",
            Self::AddAuthority { .. } => "authority.add",
            Self::SetAuthorityPhase { .. } => "authority.set_phase",
            Self::RemoveAuthority { .. } => "authority.remove",
            Self::Nothing => "nothing",
            Self::Restore(_) => "cluster.restore",
            Self::PutKeySet { .. } => "issuer.keys",
            Self::Revoke { what: Revoked::Certificate(_), .. } => "certificate.revoke",
            Self::Revoke { .. } => "token.revoke",
            Self::AcceptUndatedTokens(_) => "token.accept_undated",
            Self::EndTenancy { .. } => "tenancy.end",
            Self::SetSecret { .. } => "secret.set",
            Self::DeleteSecret { .. } => "secret.delete",
            Self::PurgeCache { .. } => "cache.purge",
            Self::LiftSuspension { .. } => "suspension.lift",
            Self::ForgiveUnconfirmed { .. } | Self::ForgiveSubjects { .. } => "limit.reset",
            Self::AdjustLimit(adjustment) => adjustment.action.name(),
            Self::ForgetUsageNotices { .. } | Self::ForgetNotices(_) => "limit.notified",
            Self::CorrectUsage(_) => "usage.correct",
            Self::ClosePeriods => "usage.close",
            Self::PutNote { .. } => "note.put",
            Self::LogInOperator { .. } | Self::LogInTeamOperator(_) | Self::LogInSubject(_) => "operator.log_in",
            Self::ReleaseOperator { .. } => "operator.release",
            Self::ReleaseConsumer { .. } => "consumer.release",
            Self::EraseConsumer { .. } => "consumer.erase",
            Self::Suspend(_) => "suspension.add",
            Self::RecordKeyUses(_) => "key.used",
            Self::ReportAddresses(_) => "upstream.addresses",
            Self::ReturnSplit { .. } => "split.return",
            Self::IssueCanary { .. } => "canary.issue",
            Self::RevokeCanary { .. } => "canary.revoke",
            Self::BookLocalUse(_) | Self::BookLocalUseSince(_) => "limit.book_local",
            Self::RecordServeIsolated { .. } => "member.serve_isolated",
        }
    }
}
