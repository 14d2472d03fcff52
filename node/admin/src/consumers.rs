//! Consumers, one at a time. Each write is one command with a precondition on that consumer alone. Nothing here plans
//! against the other resources or waits for a job, so its cost does not grow with their number.

mod erase;
mod organisations;

pub(super) use organisations::organisation_plans;

use super::{
    Admin, CallingOperator, caller, name, owners, resource_files::gains_of_deleted_consumer, usage, write::Write,
};
use machine::{
    Command, Name, Registry, cap,
    consumer::{Consumer, ConsumerEdit, ConsumerPatch, ConsumerSpec},
    outcome::ObjectKind,
    owner::{API, Ownable},
    plan::{ConsumerPart, LimitPlans},
    resource::{Change, Kind},
};
use pki::problem::Problem;
use proto::admin::{
    ConsumerInfo, ConsumerReply, CreateConsumerRequest, DeleteConsumerRequest, EraseConsumerReply,
    EraseConsumerRequest, GetConsumerRequest, ListConsumersReply, ListConsumersRequest, ReleaseConsumerRequest,
    UpdateConsumerRequest, WriteResult, consumers_server::Consumers,
};
use resources::{ResourceKind, resource_set};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};
use tonic::{Request, Response, Status};
use units::credentials::redacted;

/// Maximum consumers per response.
const PAGE_MAX: usize = 1_000;
/// Maximum owned resources among which a page is searched without a job.
const EXAMINED_MAX: usize = 10_000;

#[tonic::async_trait]
impl Consumers for Admin {
    async fn create(&self, request: Request<CreateConsumerRequest>) -> Result<Response<ConsumerReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        if write.if_revision.is_some_and(|revision| revision != 0) {
            return Err(Problem::invalid("write.if_revision: a new consumer has no revision yet: leave it out").into());
        }
        let name = name(&request.name).map_err(|problem| problem.prefix("name"))?;
        let roles = names("roles", &request.roles)?;
        let attributes = attributes("attributes", request.attributes)?;
        let edit = ConsumerEdit::Create { roles, attributes };
        Ok(Response::new(self.edit_consumer(&caller, &write, name, edit, false).await?))
    }

    async fn update(&self, request: Request<UpdateConsumerRequest>) -> Result<Response<ConsumerReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let name = name(&request.name).map_err(|problem| problem.prefix("name"))?;
        let patch = ConsumerPatch {
            set: attributes("set", request.set)?,
            unset: names("unset", &request.unset)?,
            add_roles: names("add_roles", &request.add_roles)?,
            remove_roles: names("remove_roles", &request.remove_roles)?,
        };
        if let Some(both) = patch.unset.iter().find(|attribute| patch.set.contains_key(*attribute)) {
            return Err(Problem::invalid(format!("the attribute {both:?} is both set and unset: choose one")).into());
        }
        if let Some(both) = patch.add_roles.intersection(&patch.remove_roles).next() {
            return Err(Problem::invalid(format!("the role {both:?} is both added and removed: choose one")).into());
        }
        let edit = ConsumerEdit::Update { patch, precondition: write.precondition() };
        Ok(Response::new(self.edit_consumer(&caller, &write, name, edit, false).await?))
    }

    async fn get(&self, request: Request<GetConsumerRequest>) -> Result<Response<ConsumerInfo>, Status> {
        let caller = caller(&request)?;
        let name = name(&request.into_inner().name)?;
        let registry = &self.read().await?.registry;
        caller.check_consumer(registry, &name)?;
        let consumer = registry.consumers.get(&name);
        let consumer = consumer.ok_or_else(|| Problem::not_found(ObjectKind::Consumer, name.as_str()))?;
        Ok(Response::new(info(registry, consumer)))
    }

    async fn list(&self, request: Request<ListConsumersRequest>) -> Result<Response<ListConsumersReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let owner = match request.owner.as_str() {
            "" | API if caller.is_provisioner() => Some(name(API)?),
            _ if caller.is_provisioner() => return Err(caller.not_managed("the consumers of other owners").into()),
            text => owners::owner(text)?,
        };
        owners::check_acting(&caller, owner.as_ref())?;
        let owner = caller.team.clone().or(owner);
        let after = (!request.after.is_empty()).then(|| name(&request.after)).transpose();
        let after = after.map_err(|problem| problem.prefix("after"))?;
        let limit = usize::try_from(request.limit).ok().filter(|limit| (1..=PAGE_MAX).contains(limit));
        let view = self.read().await?;
        // A deleted team has nothing, whatever an owner of its name has.
        if caller.team.as_ref().is_some_and(|team| !view.registry.is_team(team)) {
            return Ok(Response::new(ListConsumersReply::default()));
        }
        let is_quick = owner.is_none() || view.registry.owners.len() <= EXAMINED_MAX;
        let page = move || page(&view.registry, owner.as_ref(), after, limit.unwrap_or(PAGE_MAX));
        Ok(Response::new(if is_quick { page() } else { self.jobs.run(&caller, move |_| page()).await? }))
    }

    async fn delete(&self, request: Request<DeleteConsumerRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let (write, name) = (Write::new(request.write)?, name(&request.name)?);
        Ok(Response::new(self.delete_consumer(&caller, &write, name, request.delete_credit).await?))
    }

    async fn erase(&self, request: Request<EraseConsumerRequest>) -> Result<Response<EraseConsumerReply>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.erase_consumer(&caller, request.into_inner()).await?))
    }

    async fn release(&self, request: Request<ReleaseConsumerRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let name = name(&request.name)?;
        let write = Write::new(request.write)?.without_digest().step(&format!("release consumer {name}"));
        Ok(Response::new(self.write(&caller, &write, Command::ReleaseConsumer { name }).await?.result()))
    }
}

impl Admin {
    /// Deletes a consumer of the caller's team, or else one of `api` or without an owner.
    pub(super) async fn delete_consumer(
        &self,
        caller: &CallingOperator,
        write: &Write,
        name: Name,
        delete_credit: bool,
    ) -> Result<WriteResult, Problem> {
        let edit = ConsumerEdit::Delete { precondition: write.precondition() };
        Ok(self.edit_consumer(caller, write, name, edit, delete_credit).await?.result.unwrap_or_default())
    }

    async fn check_consumer_deletion(
        &self,
        caller: &CallingOperator,
        view: &std::sync::Arc<machine::View>,
        name: &Name,
        is_agreed: bool,
    ) -> Result<(), Problem> {
        let changes = &[Change::DeleteConsumer { name: name.clone() }];
        self.check_consent(caller, view, crate::consent::RiskyWrite::Delete { changes, is_agreed, is_by_tool: false })
            .await
    }

    async fn edit_consumer(
        &self,
        caller: &CallingOperator,
        write: &Write,
        name: Name,
        edit: ConsumerEdit,
        delete_credit: bool,
    ) -> Result<ConsumerReply, Problem> {
        // An idempotency key that is reused for another edit must not make that edit a retry.
        let write = &write.without_digest().step(&format!("{} consumer {name}", verb(&edit)));
        let view = self.read().await?;
        if !self.is_retry(write) {
            check(caller, &view.registry, &name, &edit)?;
            check_attributes(caller, &view.registry, &name, &edit)?;
            organisations::check_entry(caller, &view, &name, &edit)?;
            if matches!(edit, ConsumerEdit::Delete { .. }) {
                self.check_consumer_deletion(caller, &view, &name, delete_credit).await?;
            }
        }
        let mut notices = warnings(caller, &view.registry, &edit);
        if matches!(edit, ConsumerEdit::Delete { .. }) && !self.is_retry(write) {
            notices.extend(gains_of_deleted_consumer(&view, &name));
        }
        let done = self.write(caller, write, Command::EditConsumer { name: name.clone(), edit }).await?;
        let registry = &self.applied(done.index).await?.registry;
        // Before a retry, the consumer may have passed to another owner.
        let consumer = registry.consumers.get(&name).filter(|_| caller.check_consumer(registry, &name).is_ok());
        notices.extend(consumer.into_iter().flat_map(|consumer| sharing_warnings(caller, registry, consumer)));
        let notices = notices.iter().map(|text| redacted(text)).collect();
        let result = Some(WriteResult { notices, ..done.result() });
        Ok(ConsumerReply { result, consumer: consumer.map(|consumer| info(registry, consumer)) })
    }
}

/// Names an edit by its contents. It is part of request ids, so it must stay the same in every release.
fn verb(edit: &ConsumerEdit) -> String {
    match edit {
        ConsumerEdit::Create { .. } => "create".to_owned(),
        ConsumerEdit::Update { patch, .. } => {
            format!("update {}", serde_json::json!([patch.set, patch.unset, patch.add_roles, patch.remove_roles]))
        }
        ConsumerEdit::Delete { .. } => "delete".to_owned(),
    }
}

/// Checks that the caller may make this edit, and that it leaves the consumers of other owners alone.
fn check(caller: &CallingOperator, registry: &Registry, name: &Name, edit: &ConsumerEdit) -> Result<(), Problem> {
    match edit {
        ConsumerEdit::Create { roles, .. } => return caller.check_roles(registry, roles),
        ConsumerEdit::Update { patch, .. } => caller.check_roles(registry, &patch.add_roles)?,
        ConsumerEdit::Delete { .. } => {}
    }
    caller.check_consumer(registry, name)?;
    // A team's sign-up is in no file either.
    if registry.is_sign_up(name) {
        return Ok(());
    }
    owners::check_own(registry, ResourceKind::Consumer, name, caller.team.as_ref().map_or(API, Name::as_str))
}

/// Rejects an attribute that looks like a setting and would have no effect.
fn check_attributes(
    caller: &CallingOperator,
    registry: &Registry,
    name: &Name,
    edit: &ConsumerEdit,
) -> Result<(), Problem> {
    let team = caller.team.as_ref().or_else(|| registry.team_of_consumer(name));
    let error = |attribute| Some(format!("`{attribute}` {}", resources::attribute_error(registry, team, attribute)?));
    let first = written_attributes(edit).into_iter().flat_map(BTreeMap::keys).find_map(error);
    first.map_or(Ok(()), |message| Err(Problem::invalid(message)))
}

const fn written_attributes(edit: &ConsumerEdit) -> Option<&BTreeMap<Name, String>> {
    match edit {
        ConsumerEdit::Create { attributes, .. } => Some(attributes),
        ConsumerEdit::Update { patch, .. } => Some(&patch.set),
        ConsumerEdit::Delete { .. } => None,
    }
}

/// How many consumers a sign-up with an unlisted plan is compared with. The search runs for each such sign-up.
const COMPARED_CONSUMERS_MAX: usize = 10_000;

/// A warning for each attribute of the edit that names a plan or a day that no limit can use.
fn warnings(caller: &CallingOperator, registry: &Registry, edit: &ConsumerEdit) -> Vec<String> {
    let Some(attributes) = written_attributes(edit) else { return Vec::new() };
    let limits = registry.limit_plans.iter().filter(|(name, _)| may_read(caller, registry, Kind::Limit, name));
    let limits: Vec<_> = limits.filter_map(|(name, _)| usage::find(registry, name).ok()).collect();
    let spec = ConsumerSpec { attributes: attributes.clone(), ..ConsumerSpec::default() };
    let unusable = resource_set::plan_warnings(&Vec::from_iter(&limits), &spec).into_iter();
    // A plan that other customers have is no typo: it is the name of the default amounts, such as `free`.
    let is_in_use = |attribute: &Name| {
        let mut some = consumers_of(registry, caller.team.as_ref(), None).take(COMPARED_CONSUMERS_MAX);
        some.any(|other| other.attributes.get(attribute) == attributes.get(attribute))
    };
    let selects_plan =
        |attribute: &Name| limits.iter().any(|limit| limit.plans.attribute().as_ref() == Some(attribute));
    let unusable = unusable.filter(|(attribute, _)| !(selects_plan(attribute) && is_in_use(attribute)));
    unusable.map(|(name, text)| format!("`{name}`: {text}")).collect()
}

/// A warning for each bucket that the consumer shares, and whose consumers differ in their plan or billing day.
fn sharing_warnings(caller: &CallingOperator, registry: &Registry, consumer: &Consumer) -> Vec<String> {
    let is_shared = |plans: &LimitPlans| matches!(plans.consumer_part, Some(ConsumerPart::Attribute(..)));
    let warning = |(name, _)| {
        // Neither a provisioner nor a team may learn the names of other owners' consumers.
        resources::sharing_warning(
            registry,
            (name, &usage::find(registry, name).ok()?),
            consumer,
            !caller.is_provisioner() && caller.team.is_none(),
        )
    };
    let shared = registry.limit_plans.iter().filter(|(_, plans)| is_shared(plans));
    shared.filter(|(name, _)| may_read(caller, registry, Kind::Limit, name)).filter_map(warning).collect()
}

/// Whether a message to this operator may depend on a document.
fn may_read(caller: &CallingOperator, registry: &Registry, kind: Kind, name: &Name) -> bool {
    caller.team.is_none() || registry.team_of_document(kind, name) == caller.team.as_ref()
}

/// Parses the list of names in a field of a request.
pub(super) fn names(field: &str, texts: &[String]) -> Result<BTreeSet<Name>, Problem> {
    check_count(field, texts.len())?;
    texts.iter().map(|text| name(text).map_err(|problem| problem.prefix(field))).collect()
}

fn attributes(field: &str, written: BTreeMap<String, String>) -> Result<BTreeMap<Name, String>, Problem> {
    check_count(field, written.len())?;
    let attribute = |(key, value): (String, String)| {
        let key = name(&key).map_err(|problem| problem.prefix(field))?;
        if resources::is_consumer_field(&key) {
            return Err(Problem::invalid(format!("{field}.{key}: is a field of a consumer, not an attribute"))
                .hint("give roles in their own field (`--role`); only resource files set certificates"));
        }
        if value.len() > cap::LABEL_BYTES_MAX {
            let message = format!("{field}.{key}: an attribute value must have at most {} bytes", cap::LABEL_BYTES_MAX);
            return Err(Problem::invalid(message));
        }
        Ok((key, value))
    };
    written.into_iter().map(attribute).collect()
}

fn check_count(field: &str, count: usize) -> Result<(), Problem> {
    if count > cap::LABELS_MAX {
        return Err(Problem::invalid(format!("{field}: too many entries: {count} (maximum {})", cap::LABELS_MAX)));
    }
    Ok(())
}

/// INVARIANT: neither a page nor its `next` depends on the consumers of other owners, which a provisioner must not see.
/// All pages together pass over the owners at most twice. Watched by `pages_show_nothing_of_other_owners`.
fn page(registry: &Registry, owner: Option<&Name>, after: Option<Name>, limit: usize) -> ListConsumersReply {
    let mut rest = consumers_of(registry, owner, after);
    let consumers: Vec<_> = rest.by_ref().take(limit).map(|consumer| info(registry, consumer)).collect();
    let last = consumers.last().filter(|_| consumers.len() == limit && rest.next().is_some());
    ListConsumersReply { next: last.map(|last| last.name.clone()).unwrap_or_default(), consumers }
}

/// The consumers of an owner, or all of them, in the order of their names.
fn consumers_of<'r>(
    registry: &'r Registry,
    owner: Option<&'r Name>,
    after: Option<Name>,
) -> Box<dyn Iterator<Item = &'r Arc<Consumer>> + 'r> {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let Some(owner) = owner else {
        return Box::new(registry.consumers.range::<_, Name>((from, Bound::Unbounded)).map(|(_, consumer)| consumer));
    };
    let owners = registry.owners.range::<_, Ownable>((from.map(Ownable::Consumer), Bound::Unbounded));
    Box::new(owners.filter(move |(_, of)| *of == owner).map_while(|(resource, _)| match resource {
        Ownable::Consumer(name) => registry.consumers.get(name),
        Ownable::Document(..) => None,
    }))
}

fn info(registry: &Registry, consumer: &Consumer) -> ConsumerInfo {
    let Consumer { name, roles, attributes, certificates, enabled, revision } = consumer;
    ConsumerInfo {
        name: name.to_string(),
        roles: roles.iter().map(ToString::to_string).collect(),
        attributes: attributes.iter().map(|(name, value)| (name.to_string(), value.clone())).collect(),
        certificates: certificates.iter().cloned().collect(),
        enabled: *enabled,
        owner: registry.owner_of_consumer(name).map(ToString::to_string).unwrap_or_default(),
        keys: u64::try_from(registry.keys_of(name).count()).unwrap_or(u64::MAX),
        revision: *revision,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(mut registry: Registry, owner: &str, names: impl IntoIterator<Item = String>) -> Registry {
        for name in names.into_iter().map(|text| Name::new(&text).unwrap()) {
            let (roles, attributes, certificates) = (BTreeSet::new().into(), BTreeMap::new().into(), BTreeSet::new());
            let consumer = Consumer { name: name.clone(), roles, attributes, certificates, enabled: true, revision: 1 };
            registry.owners.insert(Ownable::Consumer(name.clone()), Name::new(owner).unwrap());
            registry.consumers.insert(name, Arc::new(consumer));
        }
        registry
    }

    #[test]
    fn pages_show_nothing_of_other_owners() {
        let alone = with(Registry::default(), API, ["a", "q", "r"].map(str::to_owned));
        let others = (0..=EXAMINED_MAX).map(|number| format!("p{number}")).chain(["z".to_owned()]);
        let shared = with(alone.clone(), "team", others);
        let ask = |registry, after, limit| page(registry, Name::new(API).ok().as_ref(), Name::new(after).ok(), limit);
        for (after, limit, count, next) in
            [("", 2, 2, "q"), ("q", 1, 1, ""), ("a", 9, 2, ""), ("p1", 1, 1, "q"), ("r", 1, 0, "")]
        {
            let found = ask(&shared, after, limit);
            assert_eq!((found.consumers.len(), found.next.as_str()), (count, next), "{after} {limit}");
            assert_eq!(found, ask(&alone, after, limit));
        }
    }
}
