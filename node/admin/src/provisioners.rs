//! What a provisioner may see and change: the consumers of the owner `api`, their keys and their usage. The cluster
//! port admits a provisioner to a few methods only, and each of them calls a check from here. The checks of a
//! consumer, a key or a subject also confine an operator of a team, and pass for all others. The replicated state checks
//! writes again.

use super::{Admin, CallingOperator, name, usage};
use machine::{
    Name, Outcome, ProposalRejection, Registry,
    key::KeyId,
    operator::Role,
    outcome::ObjectKind,
    owner::API,
    plan::{ConsumerPart, OWN_PART_PREFIX},
};
use pki::problem::Problem;
use resources::{
    ResourceKind,
    document::{LimitDocument, Per},
};
use std::collections::BTreeSet;
use tonic::Code;

impl CallingOperator {
    pub(super) fn is_provisioner(&self) -> bool {
        self.role == Role::Provisioner
    }

    /// Whether the operator may see only some consumers.
    pub(super) fn is_confined(&self) -> bool {
        self.is_provisioner() || self.team.is_some()
    }

    /// Checks that the operator may act on resources of this kind.
    pub(super) fn check_kind(&self, kind: ResourceKind) -> Result<(), Problem> {
        if self.is_provisioner() && kind != ResourceKind::Consumer {
            return Err(self.not_managed(kind.section()));
        }
        Ok(())
    }

    /// Checks that the operator may act on this consumer. Passes if there is none, which the caller then reports.
    pub(super) fn check_consumer(&self, registry: &Registry, name: &Name) -> Result<(), Problem> {
        if !registry.consumers.contains_key(name) {
            return Ok(());
        }
        self.check_holder(registry, name, || format!("the consumer {name:?}"))
    }

    /// Like [`Self::check_consumer`], for a key. The error does not name its consumer.
    pub(super) fn check_key(&self, registry: &Registry, id: KeyId) -> Result<(), Problem> {
        registry
            .keys
            .get(&id)
            .map_or(Ok(()), |key| self.check_holder(registry, key.consumer(), || format!("the key {id}")))
    }

    fn check_holder(&self, registry: &Registry, consumer: &Name, what: impl FnOnce() -> String) -> Result<(), Problem> {
        if self.is_provisioner() && !registry.is_api_consumer(consumer) {
            return Err(self.not_managed(&what()));
        }
        self.check_team(registry.team_of_consumer(consumer), what)
    }

    /// Checks that an outcome names no key that the operator may not see. The replicated state names the holder of a
    /// user name, which another write can take after [`Admin::check_user`].
    pub(super) fn check_outcome(&self, registry: &Registry, outcome: &Outcome) -> Result<(), Problem> {
        let Outcome::Refused(ProposalRejection::AlreadyExists { object: ObjectKind::Key, name }) = outcome else {
            return Ok(());
        };
        // This node may not have applied the other write yet, so an unknown key is hidden too.
        let key = name.parse::<KeyId>().ok().and_then(|id| registry.keys.get(&id));
        let is_managed = key.is_some_and(|key| self.check_key(registry, key.id).is_ok());
        if self.is_confined() && !is_managed { Err(user_is_taken()) } else { Ok(()) }
    }

    /// Checks that the operator may give a consumer these roles.
    pub(super) fn check_roles(&self, registry: &Registry, roles: &BTreeSet<Name>) -> Result<(), Problem> {
        let name = &self.name;
        match roles.iter().find(|role| self.is_provisioner() && !registry.may_give_role(name, role)) {
            None => Ok(()),
            Some(role) => Err(not_permitted(format!("{name} may not give consumers the role {role:?}")).hint(format!(
                "an admin sets the allowed roles with `quoratectl operators update {name} --allow-role`"
            ))),
        }
    }

    /// Whether the operator may read or change what a limit counts for a subject, given as its parts in the order of
    /// `per`. For a provisioner, one part must be a consumer of `api` or one of its keys, and none may name another
    /// caller. The shared overflow bucket and the bucket of an organisation belong to no consumer, so they are denied.
    pub(super) fn may_act_on_subject(&self, registry: &Registry, limit: &LimitDocument, subject: &[String]) -> bool {
        if self.is_provisioner()
            && let Some(ConsumerPart::Attribute(place, _)) = limit.consumer_part()
        {
            let own = subject.get(usize::from(place)).and_then(|part| part.strip_prefix(OWN_PART_PREFIX));
            return own.is_some_and(|own| Name::new(own).is_ok_and(|name| registry.is_api_consumer(&name)));
        }
        let is_managed = |(per, text): (&Per, &String)| match per {
            Per::Consumer => Some(Name::new(text).is_ok_and(|name| registry.is_api_consumer(&name))),
            Per::Key => {
                let key = text.parse::<KeyId>().ok().and_then(|id| registry.keys.get(&id));
                Some(key.is_some_and(|key| registry.is_api_consumer(key.consumer())))
            }
            _ => None,
        };
        let mut callers = limit.per.iter().zip(subject).filter_map(is_managed).peekable();
        !self.is_provisioner() || (callers.peek().is_some() && callers.all(|is_managed| is_managed))
    }

    /// The error for a provisioner that asks for `what`.
    pub(super) fn not_managed(&self, what: &str) -> Problem {
        not_permitted(format!("{} is a provisioner, and has no access to {what}", self.name))
            .hint(format!("a provisioner manages the consumers of the owner {API}, their keys and their usage"))
    }
}

impl Admin {
    /// Checks [`CallingOperator::may_act_on_subject`] for the fields of a request, or that they are those of the caller's
    /// team.
    pub(super) async fn check_limit_subject(
        &self,
        caller: &CallingOperator,
        limit: &str,
        subject: &[String],
        overflow: bool,
    ) -> Result<(), Problem> {
        if caller.team.is_some() {
            self.read().await?;
            return caller.check_team_subject(&self.raft().state(), &name(limit)?, subject, overflow);
        }
        if !caller.is_provisioner() {
            return Ok(());
        }
        let registry = &self.read().await?.registry;
        if overflow || !caller.may_act_on_subject(registry, &usage::find(registry, &name(limit)?)?, subject) {
            return Err(caller.not_managed("this subject"));
        }
        Ok(())
    }

    /// Checks [`CallingOperator::check_consumer`] against the current state.
    pub(super) async fn check_consumer(&self, caller: &CallingOperator, consumer: &Name) -> Result<(), Problem> {
        if caller.is_confined() { caller.check_consumer(&self.read().await?.registry, consumer) } else { Ok(()) }
    }

    /// Checks [`CallingOperator::check_key`] against the current state.
    pub(super) async fn check_key(&self, caller: &CallingOperator, id: KeyId) -> Result<(), Problem> {
        if caller.is_confined() { caller.check_key(&self.read().await?.registry, id) } else { Ok(()) }
    }
}

/// The error for a user name whose password belongs to a consumer that the caller may not see.
pub(super) fn user_is_taken() -> Problem {
    Problem::new(Code::AlreadyExists, "already_exists", "this user name already has a password")
        .hint("choose another one")
}

fn not_permitted(message: String) -> Problem {
    Problem::new(Code::PermissionDenied, "not_permitted", message)
}
