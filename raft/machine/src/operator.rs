//! Operators: the people and programs that administer the cluster, identified by their client certificates.

pub(crate) mod amend;
pub mod subjects;

use crate::{
    Feature,
    apply::Effect,
    cap::{CERTIFICATES_PER_OPERATOR_MAX, OPERATORS_MAX},
    command::{Actor, Command},
    member::MemberStanding,
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    provisioner,
    registry::Registry,
    team::TeamItem,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::{cmp::Ordering, sync::Arc};

/// An operator's permissions. Roles are ordered by privilege, not by declaration. From [`Role::Viewer`] up, each
/// includes the lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Reads everything but secrets.
    Viewer,
    /// Changes keys, consumers and resources.
    Operator,
    /// Changes members, operators, settings and the cluster's certificates.
    Admin,
    /// Can also revoke operators and replace the cluster's keys. Ranks above [`Role::Operator`] and below
    /// [`Role::Admin`].
    Security,
    /// Manages the consumers of the owner `api` and nothing else: see [`crate::provisioner`]. Ranks below
    /// [`Role::Viewer`].
    Provisioner,
}

impl Role {
    /// All roles, least privileged first.
    pub const ALL: [Self; 5] = [Self::Provisioner, Self::Viewer, Self::Operator, Self::Security, Self::Admin];

    /// The role's name on the command line and in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Security => "security",
            Self::Admin => "admin",
            Self::Provisioner => "provisioner",
        }
    }

    /// The role with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str() == name)
    }

    fn rank(self) -> Option<usize> {
        Self::ALL.iter().position(|role| *role == self)
    }
}

impl Ord for Role {
    fn cmp(&self, other: &Self) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl PartialOrd for Role {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// An operator, as stored. A revoked operator is kept, because its name appears in the audit log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operator {
    /// Unique in the cluster.
    pub name: Name,
    /// The operator's role.
    pub role: Role,
    /// SHA-256 of the DER of its certificate. A certificate that no operator's record lists identifies no operator,
    /// even if the cluster signed it.
    pub certificate_sha256: [u8; 32],
    /// When the certificate expires.
    pub not_after: Wall,
    /// When it was created.
    pub created_at: Wall,
    /// When it was revoked.
    pub revoked_at: Option<Wall>,
    /// The cluster revision of the last change.
    pub revision: u64,
    /// Certificates replaced by renewals, oldest first. Each stays valid until it expires, because the operator may not
    /// have received the new one, or may use a copy of the old one elsewhere. Serialized separately, so that an
    /// operator without any keeps its original encoding.
    #[serde(skip)]
    pub replaced: Vec<OperatorCertificate>,
    /// Whether the operator logs in through an identity provider, which sets its role at each login. Serialized
    /// separately, like `replaced`.
    #[serde(skip)]
    pub logs_in: bool,
}

/// A certificate of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorCertificate {
    /// SHA-256 of its DER.
    pub sha256: [u8; 32],
    /// When it expires.
    pub not_after: Wall,
}

impl Operator {
    /// Whether the operator may act at `now`: it is neither revoked nor expired.
    #[must_use]
    pub fn is_in_force(&self, now: Wall) -> bool {
        self.revoked_at.is_none() && now < self.not_after
    }

    /// Whether an admin may free its name. An operator that an admin created must be revoked first.
    #[must_use]
    pub const fn is_releasable(&self) -> bool {
        self.logs_in || self.revoked_at.is_some()
    }

    /// All its certificates, oldest first.
    pub fn certificates(&self) -> impl Iterator<Item = OperatorCertificate> + '_ {
        let newest = OperatorCertificate { sha256: self.certificate_sha256, not_after: self.not_after };
        self.replaced.iter().copied().chain([newest])
    }

    /// When this certificate expires; `None` if it is not one of the operator's.
    #[must_use]
    pub fn end_of(&self, sha256: &[u8; 32]) -> Option<Wall> {
        self.certificates().find(|certificate| certificate.sha256 == *sha256).map(|certificate| certificate.not_after)
    }
}

/// Checks that the actor may propose this command now.
pub(crate) fn permit(
    registry: &Registry,
    now: Wall,
    actor: &Actor,
    command: &Command,
) -> Result<(), ProposalRejection> {
    let needed = command.role_needed();
    let may = match actor {
        Actor::Operator(name) => {
            let operator = registry.operators.get(name);
            let has_role = |role: Role| match role {
                Role::Provisioner => provisioner::may_propose(registry, name, command),
                role => role >= needed,
            };
            operator.is_some_and(|operator| operator.is_in_force(now) && has_role(operator.role))
                && !command.is_for_nodes_alone()
                && !matches!(command, Command::RenewOperator { name: renewed, .. } if renewed != name)
        }
        Actor::Node(id) => registry.members.get(id).is_some_and(|member| {
            // A node that may vote is trusted like an admin, so it can create an operator when no admin is left.
            let may_vote = member.standing == MemberStanding::Eligible;
            match command {
                Command::CreateOperator { .. } | Command::PutNote { .. } | Command::LogInOperator { .. } => may_vote,
                Command::IssueCanary { .. } | Command::RevokeCanary { .. } | Command::LogInTeamOperator(_) => may_vote,
                Command::LogInSubject(_) => may_vote,
                // For the cluster's token signing keys.
                Command::SetSecret { .. } => may_vote && registry.has(Feature::Signing),
                command => command.is_for_nodes(),
            }
        }),
        Actor::Bootstrap => matches!(command, Command::Initialize(_) | Command::Restore(_)),
    };
    if may { Ok(()) } else { Err(ProposalRejection::NotPermitted { needed }) }
}

/// Creates an operator.
pub(crate) fn create(
    registry: &mut Registry,
    now: Wall,
    name: &Name,
    role: Role,
    certificate_sha256: [u8; 32],
    not_after: Wall,
) -> Result<Effect, ProposalRejection> {
    if role == Role::Security && !registry.has(Feature::Logins) {
        return Err(ProposalRejection::NeedsFeatureLevel { needed: Feature::Logins.level() });
    }
    if role == Role::Provisioner {
        registry.require(Feature::Owners)?;
    }
    if registry.operators.contains_key(name) {
        return Err(ProposalRejection::already_exists(ObjectKind::Operator, name));
    }
    ProposalRejection::if_full(ObjectKind::Operator, registry.operators.len(), OPERATORS_MAX)?;
    if let Some(holder) = registry.operators_by_certificate.insert(certificate_sha256, name.clone()) {
        return Err(ProposalRejection::already_exists(ObjectKind::Operator, &holder));
    }
    let revision = registry.revision;
    let operator = Operator {
        name: name.clone(),
        role,
        certificate_sha256,
        not_after,
        created_at: now,
        revoked_at: None,
        revision,
        replaced: Vec::new(),
        logs_in: false,
    };
    registry.operators.insert(name.clone(), Arc::new(operator));
    Ok(Effect::changed(created(registry, name, role), None))
}

/// The audit subject of a new operator.
pub(crate) fn created(registry: &Registry, name: &Name, role: Role) -> String {
    if registry.has(Feature::DetailedAudit) { format!("{name} as {}", role.as_str()) } else { name.to_string() }
}

/// Gives an operator a new certificate, and drops its expired ones.
pub(crate) fn renew(
    registry: &mut Registry,
    now: Wall,
    name: &Name,
    used: &[u8; 32],
    new: OperatorCertificate,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Renewal)?;
    let operator =
        registry.operators.get(name).ok_or_else(|| ProposalRejection::not_found(ObjectKind::Operator, name))?;
    if operator.end_of(used).is_none_or(|end| now >= end) {
        return Err(ProposalRejection::NotPermitted { needed: operator.role });
    }
    if let Some(holder) = registry.operators_by_certificate.get(&new.sha256) {
        return Err(ProposalRejection::already_exists(ObjectKind::Operator, holder));
    }
    let mut replaced: Vec<_> = operator.certificates().filter(|certificate| now < certificate.not_after).collect();
    if replaced.len() >= CERTIFICATES_PER_OPERATOR_MAX
        && let Some(oldest) = replaced.iter().position(|certificate| certificate.sha256 != *used)
    {
        replaced.remove(oldest);
    }
    for certificate in operator.certificates() {
        registry.operators_by_certificate.remove(&certificate.sha256);
    }
    let renewed = Operator {
        certificate_sha256: new.sha256,
        not_after: new.not_after,
        revision: registry.revision,
        replaced,
        ..Operator::clone(operator)
    };
    for certificate in renewed.certificates() {
        registry.operators_by_certificate.insert(certificate.sha256, name.clone());
    }
    let from = operator.revision;
    let renewed = if registry.has(Feature::Reissue) { amend::ending_with_last_certificate(renewed) } else { renewed };
    registry.operators.insert(name.clone(), Arc::new(renewed));
    Ok(Effect::changed(name, Some(from)))
}

/// Records a new certificate and the current role for an operator that an identity provider has just identified.
/// Earlier certificates stay valid until they expire, with the new role.
pub(crate) fn log_in(
    registry: &mut Registry,
    now: Wall,
    name: &Name,
    role: Role,
    new: OperatorCertificate,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Logins)?;
    if let Some(holder) = registry.operators_by_certificate.get(&new.sha256) {
        return Err(ProposalRejection::already_exists(ObjectKind::Operator, holder));
    }
    let (created_at, mut replaced, from) = match registry.operators.get(name) {
        // A revoked operator stays revoked, whatever the provider says. A name that an admin created, or that is
        // bound to a user, belongs to a different operator.
        Some(operator)
            if operator.revoked_at.is_some() || !operator.logs_in || registry.subject_of_operator(name).is_some() =>
        {
            return Err(ProposalRejection::already_exists(ObjectKind::Operator, name));
        }
        Some(operator) => {
            let good = operator.certificates().filter(|certificate| now < certificate.not_after);
            (operator.created_at, good.collect::<Vec<_>>(), Some(operator.revision))
        }
        None => {
            make_room(registry, now);
            ProposalRejection::if_full(ObjectKind::Operator, registry.operators.len(), OPERATORS_MAX)?;
            (now, Vec::new(), None)
        }
    };
    replaced.drain(..(replaced.len() + 1).saturating_sub(CERTIFICATES_PER_OPERATOR_MAX));
    remove(registry, name);
    // The provider decides the team at each login too.
    registry.team_items.remove(&TeamItem::Operator(name.clone()));
    let operator = Operator {
        name: name.clone(),
        role,
        certificate_sha256: new.sha256,
        not_after: new.not_after,
        created_at,
        revoked_at: None,
        revision: registry.revision,
        replaced,
        logs_in: true,
    };
    for certificate in operator.certificates() {
        registry.operators_by_certificate.insert(certificate.sha256, name.clone());
    }
    registry.operators.insert(name.clone(), Arc::new(operator));
    Ok(Effect::changed(format_args!("{name} as {}", role.as_str()), from))
}

/// At the cap on operators, evicts the logged-in operator whose certificate expired first. Its next login recreates it.
fn make_room(registry: &mut Registry, now: Wall) {
    if registry.operators.len() >= OPERATORS_MAX {
        let is_gone = |one: &&Arc<Operator>| one.logs_in && one.revoked_at.is_none() && now >= one.not_after;
        let oldest = registry.operators.values().filter(is_gone).min_by_key(|one| (one.not_after, one.revision));
        if let Some(name) = oldest.map(|one| one.name.clone()) {
            subjects::forget(registry, &name);
        }
    }
}

/// Removes an operator and its certificate index entries from the registry.
fn remove(registry: &mut Registry, name: &Name) {
    if let Some(operator) = registry.operators.remove(name) {
        for certificate in operator.certificates() {
            registry.operators_by_certificate.remove(&certificate.sha256);
        }
    }
}

/// Revokes an operator's access.
pub(crate) fn revoke(registry: &mut Registry, now: Wall, name: &Name) -> Result<Effect, ProposalRejection> {
    let operator =
        registry.operators.get(name).ok_or_else(|| ProposalRejection::not_found(ObjectKind::Operator, name))?;
    if operator.revoked_at.is_some() {
        return Ok(Effect::Unchanged);
    }
    check_other_admin(registry, now, operator)?;
    let from = operator.revision;
    let revoked = Operator { revoked_at: Some(now), revision: registry.revision, ..Operator::clone(operator) };
    registry.operators.insert(name.clone(), Arc::new(revoked));
    Ok(Effect::changed(name, Some(from)))
}

/// Rejects taking access from an admin if it is the last one.
fn check_other_admin(registry: &Registry, now: Wall, operator: &Operator) -> Result<(), ProposalRejection> {
    // Admins with an expired certificate cannot act, and admins who log in depend on a provider, so neither counts.
    let counts = |one: &Operator| one.role == Role::Admin && !one.logs_in;
    let is_other_admin = |other: &Operator| counts(other) && other.is_in_force(now) && other.name != operator.name;
    if counts(operator) && !registry.operators.values().any(|other| is_other_admin(other)) {
        return Err(ProposalRejection::LastAdmin { name: operator.name.clone() });
    }
    Ok(())
}
