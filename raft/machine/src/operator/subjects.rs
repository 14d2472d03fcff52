//! The person behind an operator from single sign-on. Kept with [`Feature::OperatorSubjects`].
//!
//! Users can change their address, and a provider can give an address to another user. Only the issuer and the subject
//! identify a person (OpenID Connect Core, section 5.7). So the first login binds them to an operator, whose name then
//! stays.

use super::{OperatorCertificate, Role};
use crate::{
    Feature,
    apply::Effect,
    cap::OPERATOR_SUBJECTS_MAX,
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    record::{Record, RecordKey},
    registry::Registry,
    team::{self, TeamItem, TeamOperator},
    time::Wall,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// A digest of an issuer and one of its subjects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoginSubject(pub [u8; 32]);

/// A login, as the proposing node has verified it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubjectLogin {
    /// The user.
    pub subject: LoginSubject,
    /// The name in the certificate: that of the user's operator, or a free one at the first login.
    pub name: Name,
    /// The role that the user's groups map to.
    pub role: Role,
    /// The team that they map to, if any.
    pub team: Option<Name>,
    /// The new certificate.
    pub certificate: OperatorCertificate,
}

impl LoginSubject {
    /// The digest of a token's `iss` and `sub`. It is stored, so it must never change.
    #[must_use]
    pub fn new(issuer: &str, subject: &str) -> Self {
        Self(Sha256::new().chain_update(Sha256::digest(issuer)).chain_update(subject).finalize().into())
    }
}

impl Registry {
    /// Whether a user's operator was revoked, even if its name was released since.
    #[must_use]
    pub fn is_subject_revoked(&self, subject: &LoginSubject) -> bool {
        let is_revoked = |name: &Name| self.operators.get(name).is_some_and(|operator| operator.revoked_at.is_some());
        self.operator_subjects.get(subject).is_some_and(|name| name.as_ref().is_none_or(is_revoked))
    }

    /// The user that an operator is bound to. It scans all users.
    #[must_use]
    pub fn subject_of_operator(&self, name: &Name) -> Option<LoginSubject> {
        self.operator_subjects.iter().find(|(_, bound)| bound.as_ref() == Some(name)).map(|(subject, _)| *subject)
    }

    /// For a restore: takes over the users that a surviving copy has revoked, and that have no operator here.
    pub fn take_revoked_subjects(&mut self, survivor: &Self) {
        for subject in survivor.operator_subjects.keys().filter(|subject| survivor.is_subject_revoked(subject)) {
            if self.has(Feature::OperatorSubjects) && self.operator_subjects.len() < OPERATOR_SUBJECTS_MAX {
                self.operator_subjects.entry(*subject).or_insert(None);
            }
        }
    }
}

/// Records a login, unless the user is revoked or the name is another user's.
pub(crate) fn log_in(registry: &mut Registry, now: Wall, login: &SubjectLogin) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::OperatorSubjects)?;
    let SubjectLogin { subject, ref name, role, ref team, certificate } = *login;
    // The binding is taken out for the login, because `super::log_in` rejects every name that has one.
    let is_first = match registry.operator_subjects.remove(&subject) {
        Some(own) if own.as_ref() == Some(name) => false,
        Some(_) => return Err(ProposalRejection::already_exists(ObjectKind::Operator, name)),
        None => true,
    };
    ProposalRejection::if_full(ObjectKind::Operator, registry.operator_subjects.len(), OPERATOR_SUBJECTS_MAX)?;
    let effect = match team.clone() {
        None => super::log_in(registry, now, name, role, certificate),
        Some(team) => {
            team::add_operator(registry, now, &TeamOperator { name: name.clone(), role, team, certificate }, true)
        }
    }?;
    // Certificates from before the binding may be those of another user, who must not get this user's role.
    if is_first && let Some(operator) = registry.operators.get_mut(name) {
        for earlier in std::sync::Arc::make_mut(operator).replaced.drain(..) {
            registry.operators_by_certificate.remove(&earlier.sha256);
        }
    }
    registry.operator_subjects.insert(subject, Some(name.clone()));
    Ok(effect)
}

/// Deletes an operator that logs in or is revoked, so that another user can have its name.
pub(crate) fn release(registry: &mut Registry, name: &Name) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::OperatorSubjects)?;
    let found = registry.operators.get(name).filter(|operator| operator.is_releasable());
    let from = found.ok_or_else(|| ProposalRejection::not_found(ObjectKind::Operator, name))?.revision;
    forget(registry, name);
    Ok(Effect::changed(name, Some(from)))
}

/// Deletes an operator with all that is filed under its name. If it was revoked, its user stays revoked.
pub(crate) fn forget(registry: &mut Registry, name: &Name) {
    match registry.subject_of_operator(name) {
        Some(subject) if registry.is_subject_revoked(&subject) => {
            drop(registry.operator_subjects.insert(subject, None))
        }
        Some(subject) => drop(registry.operator_subjects.remove(&subject)),
        None => {}
    }
    super::remove(registry, name);
    registry.allowed_roles.remove(name);
    registry.team_items.remove(&TeamItem::Operator(name.clone()));
}

pub(crate) fn record((subject, name): (&LoginSubject, &Option<Name>)) -> (RecordKey, Record) {
    (RecordKey::OperatorSubject(*subject), Record::OperatorOfSubject(name.clone()))
}
