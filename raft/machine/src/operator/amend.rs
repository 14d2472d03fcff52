//! An admin's changes to an existing operator: a new certificate, or another role.

use super::{Operator, OperatorCertificate, Role, check_other_admin, remove};
use crate::{
    Feature,
    apply::Effect,
    cap::CERTIFICATES_PER_OPERATOR_MAX,
    command::Precondition,
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    provisioner,
    registry::Registry,
    time::Wall,
};
use std::{collections::BTreeSet, sync::Arc};

/// Gives an operator, expired or not, a new certificate. Its earlier ones stay valid unless `revoke_earlier` is set.
pub(crate) fn reissue(
    registry: &mut Registry,
    now: Wall,
    name: &Name,
    new: OperatorCertificate,
    revoke_earlier: bool,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let operator = find(registry, name, precondition)?;
    if let Some(holder) = registry.operators_by_certificate.get(&new.sha256).filter(|holder| *holder != name) {
        return Err(ProposalRejection::already_exists(ObjectKind::Operator, holder));
    }
    if revoke_earlier {
        // The response with the new certificate can be lost.
        check_other_admin(registry, now, &operator)?;
    }
    // An externally signed certificate can be registered twice.
    let stays = |old: &OperatorCertificate| !revoke_earlier && now < old.not_after && old.sha256 != new.sha256;
    let mut kept: Vec<_> = operator.certificates().filter(stays).collect();
    kept.sort_by_key(|certificate| certificate.not_after);
    kept.drain(..(kept.len() + 1).saturating_sub(CERTIFICATES_PER_OPERATOR_MAX));
    let changed = Operator {
        certificate_sha256: new.sha256,
        not_after: new.not_after,
        revision: registry.revision,
        replaced: kept,
        ..Operator::clone(&operator)
    };
    remove(registry, name);
    for certificate in changed.certificates() {
        registry.operators_by_certificate.insert(certificate.sha256, name.clone());
    }
    registry.operators.insert(name.clone(), Arc::new(ending_with_last_certificate(changed)));
    let remark = if revoke_earlier { ", earlier certificates revoked" } else { "" };
    Ok(Effect::changed(format_args!("{name}{remark}"), Some(operator.revision)))
}

/// Makes the certificate that expires last the operator's own, whose expiry ends its access. A certificate with a short
/// lifetime would otherwise cut a longer one short.
pub(super) fn ending_with_last_certificate(operator: Operator) -> Operator {
    let mut replaced: Vec<_> = operator.certificates().collect();
    replaced.sort_by_key(|certificate| certificate.not_after);
    let Some(last) = replaced.pop() else { return operator };
    Operator { certificate_sha256: last.sha256, not_after: last.not_after, replaced, ..operator }
}

/// Changes an operator's role. `allowed_roles` are the roles that it may give if it becomes a provisioner.
pub(crate) fn set_role(
    registry: &mut Registry,
    now: Wall,
    name: &Name,
    role: Role,
    allowed_roles: &BTreeSet<Name>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let operator = find(registry, name, precondition)?;
    registry.team_of_operator(name).map_or(Ok(()), |team| crate::team::check_role(role, team))?;
    match (operator.role, role) {
        (Role::Provisioner, Role::Provisioner) => {
            return provisioner::allow_roles(registry, name, allowed_roles, precondition);
        }
        (present, wanted) if present == wanted => return Ok(Effect::Unchanged),
        _ => check_other_admin(registry, now, &operator)?,
    }
    let mut subject = format!("{name} as {}", role.as_str());
    registry.allowed_roles.remove(name);
    if role == Role::Provisioner {
        provisioner::store(registry, name, allowed_roles)?;
        subject = provisioner::subject(&subject, allowed_roles);
    }
    let changed = Operator { role, revision: registry.revision, ..Operator::clone(&operator) };
    registry.operators.insert(name.clone(), Arc::new(changed));
    Ok(Effect::changed(subject, Some(operator.revision)))
}

/// The operator to change. A revocation is final, and an identity provider decides for operators who log in.
fn find(registry: &Registry, name: &Name, precondition: Precondition) -> Result<Arc<Operator>, ProposalRejection> {
    registry.require(Feature::Reissue)?;
    let found = registry.operators.get(name).filter(|operator| operator.revoked_at.is_none() && !operator.logs_in);
    let operator = found.ok_or_else(|| ProposalRejection::not_found(ObjectKind::Operator, name))?;
    precondition.check(ObjectKind::Operator, operator.revision)?;
    Ok(Arc::clone(operator))
}
