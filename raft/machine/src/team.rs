//! Teams: owners that are a security boundary. Kept with [`crate::Feature::Teams`].
//!
//! A team is a document of [`Kind::Team`], and has the resources whose owner has its name. The core checks that an
//! operator of a team changes only what that team has. Whether a document lies inside the team's territory is decided
//! by the node that plans the change. That holds at the change's place in the log, because a change of the territory
//! raises [`Registry::resources_revision`], which makes every earlier plan conflict.

mod audit;
pub(crate) mod deletion;
pub(crate) mod upgrade;

pub use audit::PastTeams;
pub(crate) use audit::concerned;

use crate::{
    Feature,
    apply::Effect,
    command::{Actor, Command, Precondition, Proposal},
    consumer::ConsumerEdit,
    key::KeyId,
    manual_suspension::SuspensionTarget,
    name::Name,
    operator::{self, Operator, OperatorCertificate, Role},
    outcome::{ObjectKind, ProposalRejection},
    owner::{self, Ownable},
    record::{Record, RecordKey},
    registry::Registry,
    resource::{Change, Kind},
    revocation::Revoked,
    secret,
    state::State,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Former sign-ups that one sweep forgets. It runs once a minute.
const FORGOTTEN_PER_SWEEP_MAX: usize = 10_000;

/// What a team can have besides the resources that it owns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TeamItem {
    /// An operator that is confined to the team.
    Operator(Name),
    /// A secret that one of its operators created.
    Secret(Name),
    /// One of its consumers that was created without a resource file, and that no prune deletes.
    SignUp(Name),
    /// A sign-up that was deleted or taken over in this revision. Kept while that revision can be rolled back.
    FormerSignUp(u64, Name),
    /// A limit that it has deleted, and whose usage records are still kept.
    DeletedLimit(Name),
    /// A [`Self::DeletedLimit`] of a team that was deleted in this revision. Only with [`Feature::TeamRollbacks`].
    FormerLimit(Name, u64),
    /// A secret of a team that was deleted in this revision. Only with [`Feature::TeamRollbacks`].
    FormerSecret(Name, u64),
    /// A consumer that only the team's own operators have disabled. Only with [`Feature::BarredConsumers`].
    Disabled(Name),
}

/// An operator of a team, as a command creates it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamOperator {
    /// The operator's name.
    pub name: Name,
    /// A role that [fits a team](Role::fits_team).
    pub role: Role,
    /// The team, which must exist.
    pub team: Name,
    /// The operator's certificate.
    pub certificate: OperatorCertificate,
}

impl Role {
    /// Whether an operator of a team can have this role. The higher roles act on the whole cluster.
    #[must_use]
    pub const fn fits_team(self) -> bool {
        matches!(self, Self::Viewer | Self::Operator)
    }
}

impl Kind {
    /// Whether a team can own such a document. The other kinds reach the routes of all teams.
    #[must_use]
    pub const fn fits_team(self) -> bool {
        match self {
            Self::Defaults | Self::Suspension | Self::Team | Self::Listener => false,
            Self::Upstream
            | Self::Route
            | Self::Policy
            | Self::Limit
            | Self::Issuer
            | Self::Schema
            | Self::Api
            | Self::Certificate => true,
        }
    }
}

impl Registry {
    /// Whether the cluster has any team.
    #[must_use]
    pub fn has_teams(&self) -> bool {
        // Only listeners sort after teams, so most clusters need no search.
        match self.documents.get_max() {
            Some(((Kind::Listener, _), _)) => self.documents_of(Kind::Team).next().is_some(),
            last => last.is_some_and(|((kind, _), _)| *kind == Kind::Team),
        }
    }

    /// Whether a team has this name.
    #[must_use]
    pub fn is_team(&self, name: &Name) -> bool {
        self.document(Kind::Team, name).is_some()
    }

    /// The owner of a resource, if that is a team.
    #[must_use]
    pub fn team_of(&self, resource: &Ownable) -> Option<&Name> {
        self.has_teams().then(|| self.owners.get(resource).filter(|owner| self.is_team(owner)))?
    }

    /// The team of a consumer, if it has one.
    #[must_use]
    pub fn team_of_consumer(&self, name: &Name) -> Option<&Name> {
        self.team_of(&Ownable::Consumer(name.clone()))
    }

    /// The team of a document, if it has one.
    #[must_use]
    pub fn team_of_document(&self, kind: Kind, name: &Name) -> Option<&Name> {
        self.team_of(&Ownable::Document(kind, name.clone()))
    }

    /// The team of a key's consumer, if it has one.
    #[must_use]
    pub fn team_of_key(&self, id: KeyId) -> Option<&Name> {
        self.team_of_consumer(self.keys.get(&id)?.consumer())
    }

    /// The team to which an operator is confined. It stays confined if the team is deleted, and can then change nothing.
    #[must_use]
    pub fn team_of_operator(&self, name: &Name) -> Option<&Name> {
        self.team_items.get(&TeamItem::Operator(name.clone()))
    }

    /// The team of a secret, if it has one.
    #[must_use]
    pub fn team_of_secret(&self, name: &Name) -> Option<&Name> {
        match self.certificate_owning(name) {
            Some(certificate) => self.team_of_document(Kind::Certificate, &certificate),
            None => self.team_items.get(&TeamItem::Secret(name.clone())),
        }
    }

    /// The certificate whose team a secret has, whichever operator or node wrote it.
    fn certificate_owning(&self, secret: &Name) -> Option<Name> {
        secret::certificate_of(secret).filter(|_| self.has(Feature::CertificateTeams))
    }

    /// Whether a consumer is disabled, and not only by its own team. Tokens that name it are then rejected even on the
    /// routes that do not accept the team. A team must not have that reach, because it can take the name of any caller.
    #[must_use]
    pub fn is_barred(&self, name: &Name) -> bool {
        self.has(Feature::BarredConsumers)
            && self.consumers.get(name).is_some_and(|consumer| !consumer.enabled)
            && self
                .team_items
                .get(&TeamItem::Disabled(name.clone()))
                .is_none_or(|by| self.team_of_consumer(name) != Some(by))
    }

    /// The team of a limit, or of the usage records that a deleted limit has left.
    #[must_use]
    pub fn team_of_limit(&self, name: &Name) -> Option<&Name> {
        self.team_of_document(Kind::Limit, name).or_else(|| self.team_items.get(&TeamItem::DeletedLimit(name.clone())))
    }

    /// Whether this consumer was created without a resource file, for the owner `api` or by an operator of a team.
    #[must_use]
    pub fn is_sign_up(&self, name: &Name) -> bool {
        self.is_api_consumer(name) || self.team_items.contains_key(&TeamItem::SignUp(name.clone()))
    }

    /// Whether a consumer can decide the plan of a bucket that it shares in this limit. A team's consumer can do so
    /// only in that team's limits. Otherwise a team could change the plan of another team's customer.
    #[must_use]
    pub fn may_share_in(&self, limit: &Name, consumer: &Name) -> bool {
        self.team_of_consumer(consumer).is_none_or(|team| self.team_of_document(Kind::Limit, limit) == Some(team))
    }

    pub(crate) fn team_of_actor(&self, actor: &Actor) -> Option<&Name> {
        match actor {
            Actor::Operator(name) => self.team_of_operator(name),
            Actor::Node(_) | Actor::Bootstrap => None,
        }
    }
}

/// Checks that the actor's team, if it has one, may make this proposal.
pub(crate) fn permit(state: &State, proposal: &Proposal) -> Result<(), ProposalRejection> {
    state.registry.team_of_actor(&proposal.actor).map_or(Ok(()), |team| check_command(state, team, &proposal.command))
}

/// Checks that an operator of `team` may propose the command. A command for something that does not exist is let through,
/// and fails with the more helpful "not found". [`confine`] checks the rest.
fn check_command(state: &State, team: &Name, command: &Command) -> Result<(), ProposalRejection> {
    let (registry, outside) = (&state.registry, ProposalRejection::OutsideTeam { team: team.clone() });
    let may_edit =
        |resource: Ownable| !registry.has_resource(&resource) || registry.owners.get(&resource) == Some(team);
    let consumer = |name: &Name| may_edit(Ownable::Consumer(name.clone()));
    let document = |kind: Kind, name: &Name| may_edit(Ownable::Document(kind, name.clone()));
    let is_allowed = match command {
        // `operator::permit` checks that the certificate is its own.
        Command::RenewOperator { .. } => return Ok(()),
        Command::ApplyResources { .. } | Command::StageChanges { .. } | Command::ApplyStaged { .. } => true,
        // A name that is taken fails with "already exists".
        Command::EditConsumer { edit: ConsumerEdit::Create { .. }, .. } => true,
        Command::EditConsumer { name, .. }
        | Command::SetConsumerEnabled { name, .. }
        | Command::CreateKey { consumer: name, .. }
        | Command::CreatePassword { consumer: name, .. } => consumer(name),
        // Erasing a deleted consumer changes only the history, and only the versions that were the team's.
        Command::EraseConsumer { name, .. } => consumer(name),
        Command::RotateKey { id, .. }
        | Command::RevokeKey { id, .. }
        | Command::SetKeyPause { id, .. }
        | Command::UpdateKey { id, .. } => registry.keys.get(id).is_none_or(|key| consumer(key.consumer())),
        Command::ImportKeys(keys) | Command::ImportKeysWithPauses { keys, .. } => {
            keys.iter().all(|key| consumer(&key.consumer))
        }
        Command::SetSecret { name, .. } | Command::DeleteSecret { name, .. } => {
            !registry.secrets.contains_key(name) || registry.team_of_secret(name) == Some(team)
        }
        Command::PurgeCache { route, .. } => document(Kind::Route, route),
        Command::ForgiveUnconfirmed { bucket, .. } => {
            registry.team_of_document(Kind::Limit, &bucket.limit) == Some(team)
        }
        Command::ForgiveSubjects { limit, .. } => registry.team_of_document(Kind::Limit, limit) == Some(team),
        Command::AdjustLimit(wanted) => registry.team_of_document(Kind::Limit, &wanted.bucket.limit) == Some(team),
        Command::CorrectUsage(wanted) => {
            let limit = state.buckets.ledger.limit_of_record(wanted.record);
            limit.is_some_and(|limit| registry.team_of_limit(&limit) == Some(team))
        }
        // An issuer's document is opaque here. The proposing node has checked that only this team trusts the issuer.
        Command::Revoke { what, .. } => !matches!(what, Revoked::Certificate(_)),
        Command::Suspend(wanted) => wanted.who.consumer().is_some_and(consumer),
        Command::LiftSuspension { id } => {
            let lifted = registry.manual_suspensions.iter().find(|(_, one)| one.id == *id);
            let Some((who, one)) = lifted else { return Err(outside) };
            match who.consumer().filter(|name| consumer(name)) {
                Some(name) if one.team.as_ref() != Some(team) => {
                    return Err(ProposalRejection::SuspendedByOthers { consumer: name.clone() });
                }
                own => own.is_some(),
            }
        }
        _ => false,
    };
    if is_allowed && registry.is_team(team) { Ok(()) } else { Err(outside) }
}

/// Finishes a command that turned the registry of `state` into `after`: checks who changed which documents and consumers, and gives a
/// team what its operator created.
pub(crate) fn confine(
    state: &State,
    after: &mut Registry,
    Proposal { actor, command, .. }: &Proposal,
    changes: &[&Change],
) -> Result<(), ProposalRejection> {
    let before = &state.registry;
    let undone = changes.iter().find_map(|change| match change {
        Change::MarkRollback { revision } => Some(*revision),
        _ => None,
    });
    undone.into_iter().for_each(|revision| deletion::undo(after, revision));
    follow_limits(state, after, changes)?;
    let changed = changes.iter().filter_map(|change| match change.resource()? {
        Ownable::Consumer(name) => Some(name),
        Ownable::Document(..) => None,
    });
    let consumers: Vec<Name> = changed.chain(command.consumer(before).cloned()).collect();
    follow_sign_ups(before, after, &consumers, undone);
    let mut resources = changes.iter().filter_map(|change| change.resource());
    let Some(team) = before.team_of_actor(actor) else {
        let is_admin = |name: &Name| before.operators.get(name).is_some_and(|operator| operator.role == Role::Admin);
        let may_write_teams = matches!(actor, Actor::Operator(name) if is_admin(name));
        if !may_write_teams && resources.any(|resource| matches!(resource, Ownable::Document(Kind::Team, _))) {
            return Err(ProposalRejection::NotPermitted { needed: Role::Admin });
        }
        return Ok(());
    };
    let is_own = |resource: &Ownable| {
        let has = |registry: &Registry| !registry.has_resource(resource) || registry.owners.get(resource) == Some(team);
        !matches!(resource, Ownable::Document(kind, _) if !kind.fits_team()) && has(before) && has(after)
    };
    if !resources.all(|resource| is_own(&resource)) {
        return Err(ProposalRejection::OutsideTeam { team: team.clone() });
    }
    // A suspension ends with its consumer, so deleting that and rolling back would lift it.
    for consumer in consumers.into_iter().filter(|name| !after.consumers.contains_key(name)) {
        let suspension = before.manual_suspensions.get(&SuspensionTarget::Consumer(consumer.clone()));
        if suspension.is_some_and(|one| one.until > state.at.wall && one.team.as_ref() != Some(team)) {
            return Err(ProposalRejection::SuspendedByOthers { consumer });
        }
    }
    match command {
        Command::EditConsumer { name, edit: ConsumerEdit::Create { .. } } => {
            owner::set(after, &Ownable::Consumer(name.clone()), Some(team))?;
            after.team_items.insert(TeamItem::SignUp(after.shared_consumer_name(name)), team.clone());
        }
        Command::SetSecret { name, .. } if after.certificate_owning(name).is_none() => {
            after.team_items.insert(TeamItem::Secret(name.clone()), team.clone());
        }
        _ => {}
    }
    Ok(())
}

/// A consumer is a sign-up only while its team has it, and again if its deletion or take-over is rolled back.
fn follow_sign_ups(before: &Registry, after: &mut Registry, consumers: &[Name], undone: Option<u64>) {
    for name in consumers.iter().take_while(|_| !before.team_items.is_empty()) {
        let (item, owner) = (TeamItem::SignUp(name.clone()), after.owner_of_consumer(name).cloned());
        let former = undone.and_then(|revision| after.team_items.get(&TeamItem::FormerSignUp(revision, name.clone())));
        match (after.team_items.get(&item).cloned(), former.cloned()) {
            (Some(team), _) if owner.as_ref() != Some(&team) => {
                after.team_items.remove(&item);
                after.team_items.insert(TeamItem::FormerSignUp(after.revision, name.clone()), team);
            }
            (None, Some(team)) if owner.as_ref() == Some(&team) => drop(after.team_items.insert(item, team)),
            _ => {}
        }
    }
}

/// Keeps the usage records of a deleted limit with its team. Records are filed under the limit's name, so another team
/// that took the name would read them.
fn follow_limits(state: &State, after: &mut Registry, changes: &[&Change]) -> Result<(), ProposalRejection> {
    let before = &state.registry;
    if !before.has_teams() && !after.has_teams() && !after.has(Feature::TeamRollbacks) {
        return Ok(());
    }
    // With the items that a rollback has just returned.
    let items = after.team_items.clone();
    for resource in changes.iter().filter_map(|change| change.resource()) {
        let Ownable::Document(Kind::Limit, name) = &resource else { continue };
        let item = TeamItem::DeletedLimit(name.clone());
        let had = before.team_of_limit(name).or_else(|| items.get(&item));
        match (before.has_resource(&resource), after.has_resource(&resource)) {
            (true, false) => {
                if let Some(team) = had.filter(|team| after.is_team(team)) {
                    after.team_items.insert(item, team.clone());
                } else if let Some(team) = had.filter(|_| after.has(Feature::TeamRollbacks)) {
                    after.team_items.insert(TeamItem::FormerLimit(name.clone(), after.revision), team.clone());
                }
            }
            (false, true) => {
                let is_foreign = after.team_of(&resource).is_some_and(|team| Some(team) != had);
                if is_foreign && state.buckets.ledger.knows_limit(name) {
                    return Err(ProposalRejection::LimitHasRecords { name: name.clone() });
                }
                after.team_items.remove(&item);
                deletion::release(after, TeamItem::FormerLimit, name);
            }
            _ => {}
        }
    }
    Ok(())
}

/// Forgets the former sign-ups that have left the history, and the deleted limits whose records have expired.
pub(crate) fn sweep(state: &mut State) {
    let oldest = state.history.oldest();
    let past = TeamItem::FormerSignUp(0, Name::least())..TeamItem::FormerSignUp(oldest, Name::least());
    let past = state.registry.team_items.range(past).take(FORGOTTEN_PER_SWEEP_MAX).map(|(item, _)| item.clone());
    for item in past.collect::<Vec<TeamItem>>() {
        state.registry.team_items.remove(&item);
    }
    let limits = TeamItem::DeletedLimit(Name::least())..TeamItem::FormerSecret(Name::least(), 0);
    let deleted = state.registry.team_items.range(limits).map(|(item, _)| item);
    let is_gone = |item: &&TeamItem| match item {
        TeamItem::DeletedLimit(name) | TeamItem::FormerLimit(name, _) => !state.buckets.ledger.knows_limit(name),
        _ => false,
    };
    for item in deleted.filter(is_gone).cloned().collect::<Vec<TeamItem>>() {
        state.registry.team_items.remove(&item);
    }
}

/// Creates an operator of a team, or records the login of one.
pub(crate) fn add_operator(
    registry: &mut Registry,
    now: Wall,
    TeamOperator { name, role, team, certificate }: &TeamOperator,
    logs_in: bool,
) -> Result<Effect, ProposalRejection> {
    let from = registry.operators.get(name).map(|operator| operator.revision);
    if logs_in {
        operator::log_in(registry, now, name, *role, *certificate)?;
    } else {
        operator::create(registry, now, name, *role, certificate.sha256, certificate.not_after)?;
    }
    join(registry, name, *role, team)?;
    Ok(Effect::changed(format_args!("{name} as {} of {team}", role.as_str()), from))
}

/// Gives an operator a role and a team at once, so that it never has the role without the team.
pub(crate) fn move_operator(
    registry: &mut Registry,
    now: Wall,
    (name, role): (&Name, Role),
    team: Option<&Name>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Teams)?;
    let from = registry.operators.get(name).map(|operator| operator.revision);
    let left = registry.team_items.remove(&TeamItem::Operator(name.clone()));
    let roles = registry.allowed_roles.get(name).cloned().unwrap_or_default();
    let effect = operator::amend::set_role(registry, now, name, role, &roles, precondition)?;
    if matches!(effect, Effect::Unchanged) && left.as_ref() == team {
        return Ok(Effect::Unchanged);
    }
    team.map_or(Ok(()), |team| join(registry, name, role, team))?;
    if let Some(operator) = registry.operators.get_mut(name) {
        *operator = Arc::new(Operator { revision: registry.revision, ..Operator::clone(operator) });
    }
    let team = team.map_or("no team", Name::as_str);
    Ok(Effect::changed(format_args!("{name} as {} of {team}", role.as_str()), from))
}

fn join(registry: &mut Registry, operator: &Name, role: Role, team: &Name) -> Result<(), ProposalRejection> {
    registry.require(Feature::Teams)?;
    if !registry.is_team(team) {
        return Err(ProposalRejection::not_found(ObjectKind::Document(Kind::Team), team));
    }
    check_role(role, team)?;
    registry.team_items.insert(TeamItem::Operator(operator.clone()), team.clone());
    Ok(())
}

/// Rejects a role that an operator of a team cannot have.
pub(crate) fn check_role(role: Role, team: &Name) -> Result<(), ProposalRejection> {
    if role.fits_team() { Ok(()) } else { Err(ProposalRejection::RoleInTeam { team: team.clone() }) }
}

pub(crate) fn record((item, team): (&TeamItem, &Name)) -> (RecordKey, Record) {
    (RecordKey::TeamItem(item.clone()), Record::Owner(team.clone()))
}
