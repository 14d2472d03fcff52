//! Provisioners: operators, such as a sign-up service, that manage the consumers of the owner [`crate::owner::API`] and
//! nothing else. [`Role::Provisioner`] ranks below every other role, so a command is denied unless [`may_propose`]
//! lists it.

use crate::{
    apply::Effect,
    cap::LABELS_MAX,
    command::{Command, Precondition},
    consumer::ConsumerEdit,
    key::KeyPause,
    name::Name,
    operator::{self, Operator, OperatorCertificate, Role},
    outcome::{Field, ObjectKind, ProposalRejection},
    record::{Record, RecordKey},
    registry::Registry,
    time::Wall,
};
use std::{collections::BTreeSet, sync::Arc};

impl Registry {
    /// Whether an admin has allowed this provisioner to give consumers this role.
    #[must_use]
    pub fn may_give_role(&self, provisioner: &Name, role: &Name) -> bool {
        self.allowed_roles.get(provisioner).is_some_and(|allowed| allowed.contains(role))
    }
}

/// Whether the provisioner with this name may propose the command.
pub(crate) fn may_propose(registry: &Registry, provisioner: &Name, command: &Command) -> bool {
    // A command for a missing consumer or key is let through, and fails with the more helpful "not found".
    let manages = |consumer: &Name| registry.is_api_consumer(consumer) || !registry.consumers.contains_key(consumer);
    let may_give = |roles: &BTreeSet<Name>| roles.iter().all(|role| registry.may_give_role(provisioner, role));
    match command {
        Command::EditConsumer { name, edit } => match edit {
            ConsumerEdit::Create { roles, .. } => may_give(roles),
            ConsumerEdit::Update { patch, .. } => manages(name) && may_give(&patch.add_roles),
            ConsumerEdit::Delete { .. } => manages(name),
        },
        Command::SetConsumerEnabled { name: consumer, .. }
        | Command::CreateKey { consumer, .. }
        | Command::CreatePassword { consumer, .. } => manages(consumer),
        Command::RotateKey { id, .. } | Command::RevokeKey { id, .. } | Command::UpdateKey { id, .. } => {
            registry.keys.get(id).is_none_or(|key| manages(key.consumer()))
        }
        // It can neither impose an operator's pause nor end one.
        Command::SetKeyPause { id, pause, .. } => registry
            .keys
            .get(id)
            .is_none_or(|key| manages(key.consumer()) && pause.or_else(|| key.pause()) != Some(KeyPause::Operator)),
        // Changes nothing. A node proposes it to learn the outcome of an earlier attempt.
        Command::ImportKeys(keys) => keys.is_empty(),
        // `operator::permit` checks that the certificate is its own.
        Command::RenewOperator { .. } => true,
        // A bucket's subject is opaque here. The proposing node has checked that it belongs to a managed consumer.
        Command::ForgiveUnconfirmed { .. } => true,
        Command::AdjustLimit(adjustment) => {
            adjustment.consumer.as_ref().is_some_and(|consumer| registry.is_api_consumer(consumer))
        }
        _ => false,
    }
}

/// Creates a provisioner that may give consumers these roles.
pub(crate) fn create(
    registry: &mut Registry,
    now: Wall,
    name: &Name,
    certificate: OperatorCertificate,
    roles: &BTreeSet<Name>,
) -> Result<Effect, ProposalRejection> {
    operator::create(registry, now, name, Role::Provisioner, certificate.sha256, certificate.not_after)?;
    store(registry, name, roles)?;
    Ok(Effect::changed(subject(&operator::created(registry, name, Role::Provisioner), roles), None))
}

/// Replaces the roles that a provisioner may give. Consumers keep the roles that they have.
pub(crate) fn allow_roles(
    registry: &mut Registry,
    name: &Name,
    roles: &BTreeSet<Name>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let found = registry.operators.get(name).filter(|operator| operator.role == Role::Provisioner);
    let operator = Arc::clone(found.ok_or_else(|| ProposalRejection::not_found(ObjectKind::Operator, name))?);
    precondition.check(ObjectKind::Operator, operator.revision)?;
    if !store(registry, name, roles)? {
        return Ok(Effect::Unchanged);
    }
    let changed = Operator { revision: registry.revision, ..Operator::clone(&operator) };
    registry.operators.insert(name.clone(), Arc::new(changed));
    Ok(Effect::changed(subject(name, roles), Some(operator.revision)))
}

/// Returns `false` if nothing changed.
pub(crate) fn store(registry: &mut Registry, name: &Name, roles: &BTreeSet<Name>) -> Result<bool, ProposalRejection> {
    ProposalRejection::check_at_most(Field::Labels, roles.len(), LABELS_MAX)?;
    Ok(registry.allowed_roles.insert(name.clone(), roles.clone()).as_ref() != Some(roles))
}

/// The audit subject, such as `signup, may give role/customer`.
pub(crate) fn subject(name: &impl ToString, roles: &BTreeSet<Name>) -> String {
    let given = roles.iter().map(|role| format!("may give role/{role}"));
    std::iter::once(name.to_string()).chain(given).collect::<Vec<_>>().join(crate::audit::SEPARATOR)
}

pub(crate) fn record((name, roles): (&Name, &BTreeSet<Name>)) -> (RecordKey, Record) {
    (RecordKey::AllowedRoles(name.clone()), Record::AllowedRoles(roles.clone()))
}
