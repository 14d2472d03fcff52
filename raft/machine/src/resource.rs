//! Named documents: routes, upstreams, policies and everything else that the data plane interprets. The core stores
//! them as bytes with a revision. Their typed form lives in the node, so a new option never touches consensus.
//! The exceptions are [`crate::limit_terms`], and the `iss` of an issuer for a [team](crate::team)'s audit log.

use crate::{
    Feature,
    apply::Effect,
    bucket::Limit,
    cap::{
        API_BYTES_MAX, APPLY_BYTES_MAX, CHANGES_PER_APPLY_MAX, DOCUMENT_BYTES_MAX, DOCUMENTS_PER_KIND_MAX,
        LABEL_BYTES_MAX,
    },
    consumer,
    limit::Rule,
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    owner::{self, Ownable},
    registry::Registry,
    secret,
    suspension::{self, SuspensionOptions, SuspensionRule},
    time::{Tick, Wall},
};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// The kind of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// Settings that routes inherit; one document, named `defaults`.
    Defaults,
    /// A destination for requests.
    Upstream,
    /// A rule for which requests go to an upstream.
    Route,
    /// A Cedar policy.
    Policy,
    /// A token bucket or quota.
    Limit,
    /// A trusted issuer of tokens.
    Issuer,
    /// A schema for request bodies.
    Schema,
    /// A description of a whole API's requests.
    Api,
    /// A rule that temporarily blocks callers after too many rejected requests.
    Suspension,
    /// A certificate that the gateway presents to TLS clients.
    Certificate,
    /// A team and its territory.
    Team,
    /// A further port on which every node accepts requests.
    Listener,
}

impl Kind {
    /// All kinds, in the order in which a file lists them.
    pub const ALL: [Self; 12] = [
        Self::Defaults,
        Self::Listener,
        Self::Upstream,
        Self::Limit,
        Self::Issuer,
        Self::Schema,
        Self::Api,
        Self::Route,
        Self::Policy,
        Self::Suspension,
        Self::Certificate,
        Self::Team,
    ];

    /// The singular name used in messages and JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Defaults => "defaults",
            Self::Upstream => "upstream",
            Self::Route => "route",
            Self::Policy => "policy",
            Self::Limit => "limit",
            Self::Issuer => "issuer",
            Self::Schema => "schema",
            Self::Api => "api",
            Self::Suspension => "suspension",
            Self::Certificate => "certificate",
            Self::Team => "team",
            Self::Listener => "listener",
        }
    }

    /// The maximum size of one document, in bytes.
    #[must_use]
    pub const fn bytes_max(self) -> usize {
        match self {
            Self::Api => API_BYTES_MAX,
            _ => DOCUMENT_BYTES_MAX,
        }
    }

    /// The feature level that adds this kind; 0 if it has always existed.
    #[must_use]
    pub const fn feature_level(self) -> u32 {
        match self {
            Self::Schema => Feature::Schemas.level(),
            Self::Api => Feature::Apis.level(),
            Self::Suspension => Feature::Suspensions.level(),
            Self::Certificate => Feature::Certificates.level(),
            Self::Team => Feature::Teams.level(),
            Self::Listener => Feature::Listeners.level(),
            _ => 0,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A document, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    /// The canonical JSON that the node wrote; opaque here.
    #[serde(with = "crate::octets")]
    pub bytes: Arc<[u8]>,
    /// The cluster revision of the last change.
    pub revision: u64,
}

/// One edit from a resource file. A file's edits are applied atomically.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Creates or replaces a document.
    PutDocument {
        /// The document's kind.
        kind: Kind,
        /// Unique within its kind.
        name: Name,
        /// Its bytes, at most [`Kind::bytes_max`].
        #[serde(with = "crate::octets")]
        bytes: Arc<[u8]>,
    },
    /// Deletes a document.
    DeleteDocument {
        /// The document's kind.
        kind: Kind,
        /// Its name.
        name: Name,
    },
    /// Creates a consumer or replaces its spec. Whether it is enabled does not change.
    PutConsumer {
        /// Unique in the cluster.
        name: Name,
        /// The consumer as the file defines it.
        spec: crate::consumer::ConsumerSpec,
    },
    /// Deletes a consumer and all its keys.
    DeleteConsumer {
        /// Its name.
        name: Name,
    },
    /// Creates or replaces a limit: its document, and its rule, which the core must interpret. This is the only way to
    /// write a document of [`Kind::Limit`]. Deleting the document also deletes the rule.
    PutLimit {
        /// Unique among limits.
        name: Name,
        /// Its document: what it counts by, its scope and its mode.
        #[serde(with = "crate::octets")]
        bytes: Arc<[u8]>,
        /// How much may be admitted.
        rule: Rule,
    },
    /// Like `PutLimit`, for a document of [`Kind::Suspension`]. Its rule counts rejected requests.
    PutSuspension {
        /// Unique among limits and suspensions.
        name: Name,
        /// Its document: which rejections count, and what they are counted by.
        #[serde(with = "crate::octets")]
        bytes: Arc<[u8]>,
        /// How many rejections are tolerated.
        rule: Rule,
        /// How long a suspension lasts, in milliseconds.
        lasts_ms: u64,
    },
    /// Like `PutLimit`, for a limit with plans or related settings. Only with [`crate::Feature::Plans`].
    PutPlannedLimit {
        /// Unique among limits.
        name: Name,
        /// Its document.
        #[serde(with = "crate::octets")]
        bytes: Arc<[u8]>,
        /// How much may be admitted without a listed plan.
        rule: Rule,
        /// The plans.
        plans: Arc<crate::plan::LimitPlans>,
    },
    /// Sets the owner of a resource that exists. Only with [`crate::Feature::Owners`].
    SetOwner {
        /// The resource.
        resource: Ownable,
        /// Its new owner; `None` for no owner.
        owner: Option<Name>,
    },
    /// Changes nothing, and tells the audit log that the edits after it are a rollback. Only with [`crate::Feature::Owners`].
    MarkRollback {
        /// The revision that they undo.
        revision: u64,
    },
    /// Changes nothing, and gives the other edits a message in the audit log. Only with [`crate::Feature::Messages`].
    Describe {
        /// At most [`crate::cap::LABEL_BYTES_MAX`] bytes.
        message: Arc<str>,
    },
    /// Like `PutSuspension`, for a rule with options. Only with [`crate::Feature::ResponseSuspensions`].
    PutSuspensionWithOptions {
        /// Unique among limits and suspensions.
        name: Name,
        /// Its document.
        #[serde(with = "crate::octets")]
        bytes: Arc<[u8]>,
        /// How many rejections are tolerated.
        rule: Rule,
        /// How long a suspension lasts, in milliseconds.
        lasts_ms: u64,
        /// What the rule does with a caller that exceeds it.
        options: SuspensionOptions,
    },
}

/// How the audit subject of a rollback begins. No resource is written like this. `units::audit` parses it.
const ROLLBACK_OF: &str = "rollback of ";

/// The total payload of the edits, in bytes.
pub(crate) fn bytes_of(changes: &[Change]) -> usize {
    changes.iter().map(Change::bytes).fold(0, usize::saturating_add)
}

/// Applies the edits of a resource file, if they fit in one entry and the resources have not changed since the file was
/// validated.
pub(crate) fn apply(
    registry: &mut Registry,
    now: Tick,
    validated_against: u64,
    changes: &[Change],
) -> Result<Effect, ProposalRejection> {
    ProposalRejection::check_at_most(Field::Changes, changes.len(), CHANGES_PER_APPLY_MAX)?;
    ProposalRejection::check_at_most(Field::ApplyBytes, bytes_of(changes), APPLY_BYTES_MAX)?;
    apply_all(registry, now, validated_against, changes)
}

/// Like `apply`, without the caps on one entry.
pub(crate) fn apply_all<'a>(
    registry: &mut Registry,
    now: Tick,
    validated_against: u64,
    changes: impl IntoIterator<Item = &'a Change>,
) -> Result<Effect, ProposalRejection> {
    let actual = registry.resources_revision;
    let is_later = registry.has(Feature::Owners) && (actual..registry.revision).contains(&validated_against);
    if validated_against != actual && !is_later {
        return Err(ProposalRejection::Conflict { object: ObjectKind::Resources, expected: validated_against, actual });
    }
    // The changes were checked against other rules than the cluster now enforces.
    if validated_against < registry.rules_revision {
        let (object, actual) = (ObjectKind::Resources, registry.rules_revision);
        return Err(ProposalRejection::Conflict { object, expected: validated_against, actual });
    }
    let mut done = Vec::new();
    for change in changes {
        let from = change.revision_in(registry);
        // `consumer::edit` changes a consumer without raising the revision of the resources.
        if let Some(actual) = from.filter(|from| validated_against < *from && *from < registry.revision) {
            let object = ObjectKind::Resources;
            return Err(ProposalRejection::Conflict { object, expected: validated_against, actual });
        }
        if change.make(registry, now)? {
            done.push((change, from));
        }
    }
    check_counts(registry)?;
    let from_revision = match done.as_slice() {
        [] => return Ok(Effect::Unchanged),
        [(_, from)] => *from,
        [..] => (actual > 0).then_some(actual),
    };
    registry.resources_revision = registry.revision;
    Ok(Effect::changed(subject(&done), from_revision))
}

impl Registry {
    /// The `validated_against` of changes that were planned against this registry. With [`crate::Feature::Owners`] it is the
    /// cluster's revision, which also covers the consumers that were edited one at a time.
    #[must_use]
    pub fn plan_revision(&self) -> u64 {
        if !self.has(Feature::Owners) {
            return self.resources_revision;
        }
        self.revision.max(self.resources_revision)
    }

    /// The registry as it would be after these changes, for evaluating a change without making it.
    ///
    /// # Errors
    /// The reason why the change would be rejected.
    pub fn preview(&self, changes: &[Change], now: Tick) -> Result<Self, ProposalRejection> {
        let mut after = self.clone();
        after.revision = after.revision.saturating_add(1);
        apply_all(&mut after, now, self.plan_revision(), changes)?;
        consumer::barred::follow(self, &mut after, None, changes);
        Ok(after)
    }
}

/// Rejects too many documents of one kind. Kinds are counted only when the total exceeds the cap.
fn check_counts(registry: &Registry) -> Result<(), ProposalRejection> {
    if registry.documents.len() <= DOCUMENTS_PER_KIND_MAX {
        return Ok(());
    }
    Kind::ALL.into_iter().try_for_each(|kind| {
        let others = registry.documents_of(kind).count().saturating_sub(1);
        ProposalRejection::if_full(ObjectKind::Document(kind), others, DOCUMENTS_PER_KIND_MAX)
    })
}

/// The audit subject, such as `route/orders, -upstream/old`.
fn subject(done: &[(&Change, Option<u64>)]) -> String {
    let mut subject = String::new();
    for (change, _) in done {
        if !subject.is_empty() {
            subject.push_str(crate::audit::SEPARATOR);
        }
        subject.push_str(&change.to_string());
    }
    subject
}

impl Change {
    /// Applies the edit. Returns `false` if there is nothing to change.
    fn make(&self, registry: &mut Registry, now: Tick) -> Result<bool, ProposalRejection> {
        match self {
            Self::PutDocument { kind: Kind::Limit | Kind::Suspension, name, .. } => {
                Err(ProposalRejection::LimitWithoutRule { name: name.clone() })
            }
            Self::PutDocument { kind, name, bytes } => put(registry, *kind, name, bytes),
            Self::DeleteDocument { kind, name } => delete(registry, *kind, name).map(|()| true),
            Self::PutConsumer { name, spec } => consumer::put(registry, name, spec),
            Self::DeleteConsumer { name } => consumer::delete(registry, name).map(|()| true),
            Self::PutLimit { name, bytes, rule } => crate::plan::put_limit(registry, now, name, bytes, (rule, None)),
            Self::PutPlannedLimit { name, bytes, rule, plans } => {
                crate::plan::put_limit(registry, now, name, bytes, (rule, Some(plans)))
            }
            Self::PutSuspension { name, bytes, rule, lasts_ms } => {
                let settings = SuspensionRule { lasts_ms: *lasts_ms, options: SuspensionOptions::default() };
                suspension::put_rule(registry, now, name, bytes, rule, settings)
            }
            Self::PutSuspensionWithOptions { name, bytes, rule, lasts_ms, options } => {
                let settings = SuspensionRule { lasts_ms: *lasts_ms, options: *options };
                suspension::put_rule(registry, now, name, bytes, rule, settings)
            }
            Self::SetOwner { resource, owner } => owner::set(registry, resource, owner.as_ref()),
            Self::MarkRollback { .. } => registry.require(Feature::Owners).map(|()| true),
            Self::Describe { message } => {
                registry.require(Feature::Messages)?;
                ProposalRejection::check_at_most(Field::LabelBytes, message.len(), LABEL_BYTES_MAX).map(|()| false)
            }
        }
    }

    /// The resource that the edit changes.
    #[must_use]
    pub fn resource(&self) -> Option<Ownable> {
        Some(match self {
            Self::PutDocument { kind, name, .. } | Self::DeleteDocument { kind, name } => {
                Ownable::Document(*kind, name.clone())
            }
            Self::PutLimit { name, .. } | Self::PutPlannedLimit { name, .. } => {
                Ownable::Document(Kind::Limit, name.clone())
            }
            Self::PutSuspension { name, .. } | Self::PutSuspensionWithOptions { name, .. } => {
                Ownable::Document(Kind::Suspension, name.clone())
            }
            Self::PutConsumer { name, .. } | Self::DeleteConsumer { name } => Ownable::Consumer(name.clone()),
            Self::SetOwner { resource, .. } => resource.clone(),
            Self::MarkRollback { .. } | Self::Describe { .. } => return None,
        })
    }

    /// The revision of the edited object, if it exists.
    fn revision_in(&self, registry: &Registry) -> Option<u64> {
        match self.resource()? {
            Ownable::Document(kind, name) => registry.document(kind, &name).map(|document| document.revision),
            Ownable::Consumer(name) => registry.consumers.get(&name).map(|consumer| consumer.revision),
        }
    }

    /// The edit's payload, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::PutDocument { bytes, .. }
            | Self::PutLimit { bytes, .. }
            | Self::PutSuspension { bytes, .. }
            | Self::PutSuspensionWithOptions { bytes, .. } => bytes.len(),
            Self::PutPlannedLimit { bytes, .. } => bytes.len().saturating_mul(2),
            Self::PutConsumer { spec, .. } => spec.bytes(),
            Self::DeleteDocument { .. } | Self::DeleteConsumer { .. } | Self::MarkRollback { .. } => 0,
            Self::Describe { message } => message.len(),
            Self::SetOwner { owner, .. } => owner.as_ref().map_or(0, |owner| owner.as_str().len()),
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PutDocument { kind, name, .. } => write!(f, "{kind}/{name}"),
            Self::DeleteDocument { kind, name } => write!(f, "-{kind}/{name}"),
            Self::PutConsumer { name, .. } => write!(f, "consumer/{name}"),
            Self::DeleteConsumer { name } => write!(f, "-consumer/{name}"),
            Self::PutLimit { name, .. } | Self::PutPlannedLimit { name, .. } => write!(f, "limit/{name}"),
            Self::PutSuspension { name, .. } | Self::PutSuspensionWithOptions { name, .. } => {
                write!(f, "suspension/{name}")
            }
            Self::SetOwner { resource, owner: Some(owner) } => write!(f, "{resource} owned by {owner}"),
            Self::SetOwner { resource, owner: None } => write!(f, "{resource} without an owner"),
            Self::MarkRollback { revision } => write!(f, "{ROLLBACK_OF}{revision}"),
            Self::Describe { .. } => f.write_str("message"),
        }
    }
}

fn put(registry: &mut Registry, kind: Kind, name: &Name, bytes: &Arc<[u8]>) -> Result<bool, ProposalRejection> {
    ProposalRejection::check_at_most(Field::DocumentBytes, bytes.len(), kind.bytes_max())?;
    if registry.feature_level < kind.feature_level() {
        return Err(ProposalRejection::NeedsFeatureLevel { needed: kind.feature_level() });
    }
    match registry.document(kind, name) {
        Some(document) if document.bytes == *bytes => return Ok(false),
        None if registry.has(Feature::Lifetimes) => {
            registry.lifetimes.begin(kind, name, registry.revision);
            if kind == Kind::Certificate {
                // The leader may have stored a key just after an earlier certificate was deleted.
                secret::forget_certificate(registry, name);
            }
        }
        Some(_) | None => {}
    }
    let document = Document { bytes: Arc::clone(bytes), revision: registry.revision };
    registry.documents.insert((kind, name.clone()), document);
    if kind == Kind::Route {
        registry.split_returns.remove(name);
    }
    Ok(true)
}

fn delete(registry: &mut Registry, kind: Kind, name: &Name) -> Result<(), ProposalRejection> {
    let missing = || ProposalRejection::not_found(ObjectKind::Document(kind), name);
    registry.documents.remove(&(kind, name.clone())).ok_or_else(missing)?;
    registry.owners.remove(&Ownable::Document(kind, name.clone()));
    registry.lifetimes.end(kind, name);
    match kind {
        Kind::Limit => crate::plan::forget_limit(registry, name),
        Kind::Suspension => {
            registry.limits.remove(name);
            suspension::forget_rule(registry, name);
        }
        Kind::Issuer => drop(registry.key_sets.remove(name)),
        // Purges can go: a recreated route has a new revision, and nodes key cached responses by that.
        Kind::Route => {
            registry.purges.remove(name);
            registry.split_returns.remove(name);
        }
        // The private key must not outlive its certificate.
        Kind::Certificate => secret::forget_certificate(registry, name),
        Kind::Team => crate::team::deletion::forget(registry, name),
        Kind::Upstream => registry.addresses.drop_set(name),
        Kind::Defaults | Kind::Policy | Kind::Schema | Kind::Api | Kind::Listener => {}
    }
    Ok(())
}

/// Creates or replaces a limit, or a suspension rule's limit. Returns `false` if nothing changed.
pub(crate) fn put_limit_rule(
    registry: &mut Registry,
    now: Tick,
    kind: Kind,
    name: &Name,
    bytes: &Arc<[u8]>,
    rule: &Rule,
) -> Result<bool, ProposalRejection> {
    rule.check_new(kind == Kind::Limit && registry.has(Feature::UsageLedger))?;
    if rule.is_in_flight() {
        registry.require(Feature::InFlight)?;
        if kind != Kind::Limit {
            return Err(crate::adjustment::AdjustmentRejection::OtherKind { limit: name.clone() }.into());
        }
    }
    // Bucket ids contain only the limit's name, so limits and suspension rules share one namespace.
    let other = if kind == Kind::Limit { Kind::Suspension } else { Kind::Limit };
    if registry.document(other, name).is_some() {
        return Err(ProposalRejection::already_exists(ObjectKind::Document(other), name));
    }
    let is_new_text = put(registry, kind, name, bytes)?;
    let spent_until = registry.limits.get(name).map_or(Wall(0), |limit| limit.spent_until);
    let generation = match registry.limits.get(name) {
        Some(limit) if limit.rule == *rule => return Ok(is_new_text),
        // INVARIANT: a generation never exceeds the revision that created it. A new limit starts at the current
        // revision, so its generation was never used, and leftover buckets of a deleted limit are not mistaken for
        // those of a recreated one. A limit written twice in one revision keeps one generation, because its first rule
        // was never visible.
        Some(limit) => limit.generation.saturating_add(1).min(registry.revision),
        None => registry.revision,
    };
    registry.limits.insert(name.clone(), Limit { rule: *rule, generation, changed: now, spent_until });
    if !is_new_text {
        let document = Document { bytes: Arc::clone(bytes), revision: registry.revision };
        registry.documents.insert((kind, name.clone()), document);
    }
    Ok(true)
}
