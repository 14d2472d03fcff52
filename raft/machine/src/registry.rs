//! The registry: the part of the state that the data plane and the admin services read. Its maps are persistent, so a
//! clone costs a few pointers and shares all data.

use crate::{
    authority::{Authority, Phase},
    bucket::Limit,
    consumer::Consumer,
    key::{Key, KeyId, KeyOrigin, SecretHash},
    key_set::StoredKeySet,
    manual_suspension::{ManualSuspension, SuspensionTarget},
    member::{Member, NodeId},
    name::Name,
    note::StoredNote,
    operator::Operator,
    purge::RoutePurges,
    resource::{Document, Kind},
    revocation::{Revocation, Revoked},
    secret::StoredSecret,
    settings::Settings,
    suspension::{Suspended, Suspension, SuspensionKey, SuspensionRule},
    time::Wall,
    token::StoredJoinToken,
    tree::{Keyed, Tree},
};
use imbl::{OrdMap, OrdSet};
use std::{
    cmp::Ordering,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

/// The cluster's configuration, credentials and members. All maps are ordered, so every listing is too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registry {
    /// The cluster's id; all zero before the first entry.
    pub cluster: [u8; 16],
    /// Incremented by each change to the registry.
    pub revision: u64,
    /// The revision of the last change to a document or consumer. Resource files are validated against it. Creating
    /// or updating a single consumer does not raise it: see [`Registry::plan_revision`].
    pub resources_revision: u64,
    /// The current feature level, which selects the behaviour of `apply`.
    pub feature_level: u32,
    /// Settings of the whole cluster.
    pub settings: Settings,
    /// The revision of the last change of the settings.
    pub settings_revision: u64,
    /// The voter timeout, which is one of the settings, and the voters that it has replaced.
    pub takeover: crate::spare::Takeover,
    /// Callers.
    pub consumers: OrdMap<Name, Arc<Consumer>>,
    /// The names of deleted consumers, whose tokens stay rejected.
    pub barred_names: crate::consumer::barred::BarredNames,
    /// API keys.
    pub keys: Tree<Key>,
    /// The keys of each consumer: see [`Registry::keys_of`].
    pub keys_by_consumer: Tree<KeyIndexEntry>,
    /// Imported keys, indexed by the hash of the whole credential: see [`Registry::key_of_hash`].
    pub keys_by_hash: Tree<KeyIndexEntry>,
    /// Unrevoked password keys, indexed by user name: see [`Registry::key_of_user`].
    pub keys_by_user: Tree<KeyIndexEntry>,
    /// Documents.
    pub documents: OrdMap<(Kind, Name), Document>,
    /// The rules of limits, one per limit or suspension document. The two kinds share one namespace.
    pub limits: OrdMap<Name, Limit>,
    /// The plans and related settings of the limits that have any.
    pub limit_plans: OrdMap<Name, Arc<crate::plan::LimitPlans>>,
    /// The terms of each limit, derived from its document.
    pub limit_terms: OrdMap<Name, Arc<crate::limit_terms::LimitTerms>>,
    /// The consumers that share buckets, derived from their attributes: see [`Registry::sharers_of`].
    pub sharers: crate::limit_terms::Sharers,
    /// Overrides, grants and credit. Their expiry and use change the registry without a new revision.
    pub adjustments: crate::adjustment::Adjustments,
    /// Operators, revoked ones included.
    pub operators: OrdMap<Name, Arc<Operator>>,
    /// Operators by the hashes of their certificates, revoked ones included.
    pub operators_by_certificate: OrdMap<[u8; 32], Name>,
    /// The operator of each user from single sign-on; `None` if it was revoked, and its name was released.
    pub operator_subjects: OrdMap<crate::operator::subjects::LoginSubject, Option<Name>>,
    /// Members, leaving ones included.
    pub members: OrdMap<NodeId, Arc<Member>>,
    /// The id of the next member.
    pub next_member: NodeId,
    /// Join tokens, by public key.
    pub join_tokens: OrdMap<[u8; 32], StoredJoinToken>,
    /// Certificate authorities.
    pub authorities: OrdMap<[u8; 32], Arc<Authority>>,
    /// The keys of each existing issuer, by the name of its document.
    pub key_sets: OrdMap<Name, Arc<StoredKeySet>>,
    /// The reported addresses of upstreams. They change without a new revision.
    pub addresses: crate::address_set::AddressSets,
    /// Revoked third-party tokens and client certificates.
    pub revocations: OrdMap<Revoked, Revocation>,
    /// The revocations, indexed by when they can be dropped.
    pub revocations_by_end: OrdSet<(Wall, Revoked)>,
    /// Sealed secrets that resources refer to.
    pub secrets: OrdMap<Name, Arc<StoredSecret>>,
    /// The cache purges of each route.
    pub purges: OrdMap<Name, Arc<RoutePurges>>,
    /// Routes whose split was rolled back, with their document's revision. Changing the document removes the entry.
    pub split_returns: OrdMap<Name, u64>,
    /// The settings of each suspension rule other than its limit.
    pub suspension_rules: OrdMap<Name, SuspensionRule>,
    /// Suspended callers. May include expired suspensions that have not been swept yet.
    pub suspensions: OrdMap<SuspensionKey, Suspension>,
    /// The suspensions, indexed by expiry.
    pub suspensions_by_end: OrdSet<(Wall, SuspensionKey)>,
    /// The callers that shadow rules would suspend, by rule. May include expired entries.
    pub shadow_suspensions: OrdMap<(Name, Suspended), Suspension>,
    /// The stored state of the cluster's internal tasks, by task.
    pub notes: OrdMap<Name, Arc<StoredNote>>,
    /// The key that the leader issues and revokes to prove that revocations work. It changes without a new revision.
    pub canary: Option<Key>,
    /// The owner of each resource that has one.
    pub owners: OrdMap<crate::owner::Ownable, Name>,
    /// The roles that each provisioner may give to consumers.
    pub allowed_roles: OrdMap<Name, std::collections::BTreeSet<Name>>,
    /// The team of each operator, secret and sign-up that has one.
    pub team_items: OrdMap<crate::team::TeamItem, Name>,
    /// The suspensions that operators imposed. May include expired ones that have not been swept yet.
    pub manual_suspensions: OrdMap<SuspensionTarget, ManualSuspension>,
    /// The cluster's name and enforced rules, which are two of the settings.
    pub profile: crate::profile::ClusterProfile,
    /// The revision of the last change of the enforced rules.
    pub rules_revision: u64,
    /// The zones in which the leader should be, which is a setting. Empty for any.
    pub leader_zones: std::collections::BTreeSet<String>,
    /// What tells a resource from an earlier one of its name.
    pub lifetimes: crate::lifetime::ResourceLifetimes,
}

/// An index entry for a key. It holds a digest of the indexed value. Digests can collide, so a caller must verify the
/// key it finds. An entry takes 18 bytes; a name and an id would take twice that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyIndexEntry {
    digest: [u8; 8],
    id: KeyId,
}

impl Ord for KeyIndexEntry {
    /// Byte order, compared as integers.
    fn cmp(&self, other: &Self) -> Ordering {
        let digest = u64::from_be_bytes(self.digest).cmp(&u64::from_be_bytes(other.digest));
        digest.then_with(|| self.id.cmp(&other.id))
    }
}

impl PartialOrd for KeyIndexEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl KeyIndexEntry {
    pub(crate) fn under(what: &(impl Hash + ?Sized), id: KeyId) -> Self {
        // Unseeded, so the same in every process. The digest never leaves the process, and only lookups depend on it.
        let mut hasher = DefaultHasher::new();
        what.hash(&mut hasher);
        Self { digest: hasher.finish().to_be_bytes(), id }
    }

    /// An entry with the same digest for another key.
    pub(crate) const fn with(self, id: KeyId) -> Self {
        Self { id, ..self }
    }

    pub(crate) const fn id(&self) -> KeyId {
        self.id
    }

    pub(crate) fn has_same_digest(&self, other: &Self) -> bool {
        self.digest == other.digest
    }

    fn all_under<'a, W: Hash + ?Sized>(index: &'a Tree<Self>, what: &W) -> impl Iterator<Item = KeyId> + use<'a, W> {
        let first = Self::under(what, KeyId([0; 10]));
        index.from(&first).take_while(move |filed| filed.digest == first.digest).map(|filed| filed.id)
    }
}

impl Keyed for KeyIndexEntry {
    type Key = Self;
    fn key(&self) -> Self {
        *self
    }
}

impl Registry {
    /// Whether the first entry has been applied.
    #[must_use]
    pub fn is_initialized(&self) -> bool {
        self.next_member > 0
    }

    /// The documents of a kind, by name.
    pub fn documents_of(&self, kind: Kind) -> impl Iterator<Item = (&Name, &Document)> {
        // Every name begins with a letter or digit, so this one sorts first.
        let first = Name::least();
        self.documents
            .range((kind, first)..)
            .take_while(move |((of, _), _)| *of == kind)
            .map(|((_, name), document)| (name, document))
    }

    /// A document, if there is one.
    #[must_use]
    pub fn document(&self, kind: Kind, name: &Name) -> Option<&Document> {
        self.documents.get(&(kind, name.clone()))
    }

    /// Adds a key and its index entries.
    pub fn add_key(&mut self, key: Key) {
        self.keys_by_consumer.insert(KeyIndexEntry::under(key.consumer(), key.id));
        if key.origin == KeyOrigin::Imported {
            for secret in key.secrets() {
                self.keys_by_hash.insert(KeyIndexEntry::under(&secret.hash, key.id));
            }
        }
        if let Some(user) = key.user() {
            self.keys_by_user.insert(KeyIndexEntry::under(user, key.id));
        }
        self.keys.insert(key);
    }

    /// The keys of a consumer, by id.
    pub fn keys_of<'a>(&'a self, consumer: &'a Name) -> impl Iterator<Item = &'a Key> {
        KeyIndexEntry::all_under(&self.keys_by_consumer, consumer)
            .filter_map(|id| self.keys.get(&id))
            .filter(move |key| key.consumer() == consumer)
    }

    /// The sorted ids of a consumer's keys. Digest collisions may add a few keys of other consumers.
    pub(crate) fn candidate_key_ids(&self, consumer: &Name) -> Vec<KeyId> {
        KeyIndexEntry::all_under(&self.keys_by_consumer, consumer).collect()
    }

    /// The imported key whose whole credential has this hash. Like any key, it may be revoked or expired.
    #[must_use]
    pub fn key_of_hash(&self, hash: &SecretHash) -> Option<&Key> {
        KeyIndexEntry::all_under(&self.keys_by_hash, hash)
            .filter_map(|id| self.keys.get(&id))
            .find(|key| key.secrets().any(|secret| secret.hash == *hash))
    }

    /// The password key with this user name. It may be expired, but is never revoked.
    #[must_use]
    pub fn key_of_user(&self, user: &str) -> Option<&Key> {
        KeyIndexEntry::all_under(&self.keys_by_user, user)
            .filter_map(|id| self.keys.get(&id))
            .find(|key| key.user() == Some(user))
    }

    /// The operator that owns this certificate, unless the operator is revoked. Expiry is not checked.
    #[must_use]
    pub fn operator_of_certificate(&self, sha256: &[u8; 32]) -> Option<&Arc<Operator>> {
        self.operators.get(self.operators_by_certificate.get(sha256)?).filter(|operator| operator.revoked_at.is_none())
    }

    /// The authority that signs new certificates.
    #[must_use]
    pub fn active_authority(&self) -> Option<&Arc<Authority>> {
        self.authorities.values().find(|authority| authority.phase == Phase::Active)
    }
}
