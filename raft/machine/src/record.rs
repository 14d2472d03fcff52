//! The state as a set of keyed records, from which checkpoints, snapshots and digests are built. A snapshot of a
//! million keys is written record by record, and a checkpoint writes only the records that changed.

mod keys;
mod load;

pub use load::{FiledRecords, IndexedRecords};

use crate::{
    allowance::{AcquireSession, BucketId, Division, PlaceBucket, PlaceUpkeep, Tenancy, insert_shared},
    audit::AuditEntry,
    authority::Authority,
    billing_record::{BillingKey, BillingRecord},
    bucket::{AllowanceId, Bucket, Limit, QuotaTally, Shares},
    consumer::{Consumer, barred},
    history::ReplacedResources,
    key::{Key, KeyId, KeyPause},
    key_set::StoredKeySet,
    member::{Member, NodeId},
    name::Name,
    note::StoredNote,
    operator::{Operator, OperatorCertificate, subjects},
    purge::RoutePurges,
    request::{Remembered, RequestId},
    resource::{Document, Kind},
    revocation::{Revocation, Revoked},
    secret::StoredSecret,
    settings::Settings,
    spare::Takeover,
    stage::StagedPart,
    state::State,
    suspension::{
        Suspended, Suspension, SuspensionKey, SuspensionOptions, SuspensionRule,
        notice::{NoticeWindow, SuspensionNotice},
        shadow,
    },
    time::At,
    token::StoredJoinToken,
    tree::{self, Difference},
};
use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The key of a record. The order of variants is the order on disk; add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RecordKey {
    /// The one [`Record::Cluster`].
    Cluster,
    /// A consumer.
    Consumer(Name),
    /// An API key.
    Key(KeyId),
    /// A document.
    Document(Kind, Name),
    /// An operator.
    Operator(Name),
    /// A member.
    Member(NodeId),
    /// A join token.
    JoinToken([u8; 32]),
    /// A certificate authority.
    Authority([u8; 32]),
    /// An audit entry.
    Audit(u64),
    /// A remembered request.
    Request(RequestId),
    /// The rule of a limit.
    Limit(Name),
    /// A bucket.
    Bucket(BucketId),
    /// A node's latest request for allowances.
    NodeSession(NodeId),
    /// The one [`Record::Ledger`].
    Ledger,
    /// One part of the staged edits.
    Staged(u32),
    /// The keys of an issuer.
    KeySet(Name),
    /// A revocation of a token or client certificate.
    Revocation(Revoked),
    /// A node's tenancy.
    Tenancy(NodeId),
    /// A secret.
    Secret(Name),
    /// The purges of a route.
    Purges(Name),
    /// The settings of a suspension rule other than its limit.
    SuspensionRule(Name),
    /// A suspended caller.
    Suspension(Suspended),
    /// A note of one of the cluster's internal tasks.
    Note(Name),
    /// A route whose split was rolled back.
    SplitReturn(Name),
    /// The values replaced by the resource change that created this revision.
    Replaced(u64),
    /// The canary key, as a [`Record::Key`].
    Canary,
    /// A record of plans, adjustments or usage.
    Billing(BillingKey),
    /// The owner of a resource.
    Owner(crate::owner::Ownable),
    /// The roles that a provisioner may give.
    AllowedRoles(Name),
    /// The [`Record::Takeover`], if there is one.
    Takeover,
    /// A bucket of places.
    Places(BucketId),
    /// The [`Record::PlaceUpkeep`], if there is one.
    PlaceUpkeep,
    /// The team of an operator, a secret or a sign-up, as a [`Record::Owner`].
    TeamItem(crate::team::TeamItem),
    /// A manual suspension.
    ManualSuspension(crate::manual_suspension::SuspensionTarget),
    /// The [`Record::Profile`], if there is one.
    Profile,
    /// The note of a revision in the audit log.
    AuditNote(u64),
    /// The [`Record::Day`] of a key's last use.
    KeyUse(KeyId),
    /// The [`Record::Day`] from which the uses of keys are known.
    KeyUsesSince,
    /// The [`Record::Revision`] that created a document.
    Created(Kind, Name),
    /// The [`Record::Revision`] that deleted a consumer.
    DeletedConsumer(u64, Name),
    /// The [`Record::LeaderZones`], if there are any.
    LeaderZones,
    /// A caller that a shadow rule would suspend, as a [`Record::Suspension`].
    ShadowSuspension(Name, Suspended),
    /// An undelivered notice of suspensions.
    SuspensionNotice(u64),
    /// The [`Record::NoticeWindow`], if one is open.
    NoticeWindow,
    /// The division of a rate.
    Division(Name),
    /// A caller that this rule has suspended, as a [`Record::Suspension`].
    RuleSuspension(Suspended, Name),
    /// The mark of a deleted consumer, with the team that had it.
    BarredName(barred::NameDigest, Option<Name>),
    /// A user from single sign-on.
    OperatorSubject(subjects::LoginSubject),
    /// The reported addresses of an upstream.
    AddressSet(Name),
    /// An operator's last report of addresses.
    AddressTerm(Name),
}

/// A record. Indexes are not stored; they are rebuilt from the records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The scalars of the state.
    Cluster(ClusterRecord),
    /// A consumer.
    Consumer(Arc<Consumer>),
    /// An API key.
    Key(Key),
    /// A document.
    Document(Document),
    /// An operator.
    Operator(Arc<Operator>),
    /// A member.
    Member(Arc<Member>),
    /// A join token.
    JoinToken(StoredJoinToken),
    /// A certificate authority.
    Authority(Arc<Authority>),
    /// An audit entry.
    Audit(Arc<AuditEntry>),
    /// A remembered request.
    Request(Remembered),
    /// The rule of a limit.
    Limit(Limit),
    /// A bucket.
    Bucket(Arc<Bucket>),
    /// A node's latest request for allowances.
    NodeSession(AcquireSession),
    /// The scalars of the buckets. Separate from the cluster's scalars because they change with each grant.
    Ledger(LedgerRecord),
    /// One part of the staged edits.
    Staged(Arc<StagedPart>),
    /// The keys of an issuer.
    KeySet(Arc<StoredKeySet>),
    /// A revocation of a token or client certificate.
    Revocation(Revocation),
    /// A node's tenancy.
    Tenancy(Tenancy),
    /// A bucket with standing shares, under [`RecordKey::Bucket`].
    SharedBucket(Arc<Bucket>, Shares),
    /// An operator with certificates that renewals have replaced, under [`RecordKey::Operator`].
    RenewedOperator(Arc<Operator>, Vec<OperatorCertificate>),
    /// A secret.
    Secret(Arc<StoredSecret>),
    /// The purges of a route.
    Purges(Arc<RoutePurges>),
    /// The settings of a suspension rule other than its limit.
    SuspensionRule(SuspensionRule),
    /// A suspension.
    Suspension(Suspension),
    /// A note of one of the cluster's internal tasks.
    Note(Arc<StoredNote>),
    /// An operator who logs in through an identity provider, with all certificates but the newest, under [`RecordKey::Operator`].
    LoggedInOperator(Arc<Operator>, Vec<OperatorCertificate>),
    /// The document revision of a route whose split was rolled back.
    SplitReturn(u64),
    /// An audit entry with the previous entry's digest, under [`RecordKey::Audit`].
    ChainedAudit(Arc<AuditEntry>, [u8; 32]),
    /// The values that a resource change replaced.
    Replaced(Arc<ReplacedResources>),
    /// A pool's join token and its maximum number of members, under [`RecordKey::JoinToken`].
    PoolToken(StoredJoinToken, u32),
    /// A member of a pool, and the public key of the pool's token, under [`RecordKey::Member`].
    PoolMember(Arc<Member>, [u8; 32]),
    /// A quota's bucket with its tally, under [`RecordKey::Bucket`].
    TalliedBucket(Arc<Bucket>, Shares, Box<QuotaTally>),
    /// A record of plans, adjustments or usage, or a bucket that keeps data for them.
    Billing(BillingRecord),
    /// The owner of a resource.
    Owner(Name),
    /// The roles that a provisioner may give.
    AllowedRoles(BTreeSet<Name>),
    /// The values that a resource change replaced, with the owners among them, under [`RecordKey::Replaced`].
    ReplacedWithOwners(Arc<ReplacedResources>, Vec<(crate::owner::Ownable, Option<Name>)>),
    /// The voter timeout and the former voters.
    Takeover(Takeover),
    /// A bucket of places.
    Places(Arc<PlaceBucket>),
    /// What is needed to free the places of dead processes.
    PlaceUpkeep(PlaceUpkeep),
    /// A manual suspension.
    ManualSuspension(crate::manual_suspension::ManualSuspension),
    /// The cluster's profile, and the revision of the last change of its rules.
    Profile(crate::profile::ClusterProfile, u64),
    /// The note of a revision in the audit log.
    AuditNote(crate::audit::AuditNote),
    /// A day, counted from 1970.
    Day(u32),
    /// A revision of the cluster.
    Revision(u64),
    /// The zones in which the leader should be.
    LeaderZones(BTreeSet<String>),
    /// A suspension rule with its options, under [`RecordKey::SuspensionRule`].
    SuspensionRuleWithOptions(SuspensionRule, SuspensionOptions),
    /// An undelivered notice of suspensions.
    SuspensionNotice(Arc<SuspensionNotice>),
    /// The current minute of notices of suspensions.
    NoticeWindow(NoticeWindow),
    /// The division of a rate that has a crowd.
    Division(Arc<Division>),
    /// The mark of a deleted consumer.
    NameMark(barred::NameMark),
    /// See [`crate::Registry::operator_subjects`].
    OperatorOfSubject(Option<Name>),
    /// A division with the promise of each seat's holder, under [`RecordKey::Division`].
    ShrunkDivision(Arc<Division>, Vec<u32>),
    /// The reported addresses of an upstream.
    AddressSet(Arc<crate::address_set::AddressSet>),
    /// An operator's last report of addresses.
    AddressTerm(crate::address_set::AddressTerm),
    /// An API key with its pause, under [`RecordKey::Key`].
    PausedKey(Key, KeyPause),
}

/// The scalars of the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// See [`crate::State::at`].
    pub at: At,
    /// See [`crate::Registry::cluster`].
    pub cluster: [u8; 16],
    /// See [`crate::Registry::revision`].
    pub revision: u64,
    /// See [`crate::Registry::resources_revision`].
    pub resources_revision: u64,
    /// See [`crate::Registry::feature_level`].
    pub feature_level: u32,
    /// See [`crate::Registry::settings`].
    pub settings: Settings,
    /// See [`crate::Registry::settings_revision`].
    pub settings_revision: u64,
    /// See [`crate::Registry::next_member`].
    pub next_member: NodeId,
    /// See [`crate::State::next_audit`].
    pub next_audit: u64,
}

/// The scalars of the buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerRecord {
    /// See [`crate::allowance::Buckets::next_allowance`].
    pub next_allowance: AllowanceId,
    /// See [`crate::State::swept`].
    pub swept: Option<BucketId>,
}

/// The error for records that do not form a valid state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stored records are inconsistent: {what}")]
pub struct InvalidRecords {
    /// What is wrong with them.
    pub what: &'static str,
}

/// Receives changed records: the new record, or `None` if it was removed.
pub type ChangeSink<'a> = &'a mut dyn FnMut(RecordKey, Option<Record>);

impl State {
    /// Every record of the state, in the order of their keys.
    pub fn records(&self) -> impl Iterator<Item = (RecordKey, Record)> + '_ {
        let registry = &self.registry;
        std::iter::once((RecordKey::Cluster, Record::Cluster(self.cluster_record())))
            .chain(registry.consumers.iter().map(consumer))
            .chain(registry.keys.iter().map(Key::record))
            .chain(registry.documents.iter().map(document))
            .chain(registry.operators.iter().map(operator))
            .chain(registry.members.iter().map(member))
            .chain(registry.join_tokens.iter().map(join_token))
            .chain(registry.authorities.iter().map(authority))
            .chain(self.audit.iter().map(audit))
            .chain(self.requests.iter().map(|(id, result)| (RecordKey::Request(id), Record::Request(result))))
            .chain(registry.limits.iter().map(limit))
            .chain(self.buckets.buckets.iter().map(bucket))
            .chain(self.buckets.sessions.iter().map(session))
            .chain(std::iter::once((RecordKey::Ledger, Record::Ledger(self.ledger_record()))))
            .chain(self.staged.iter().map(staged))
            .chain(registry.key_sets.iter().map(key_set))
            .chain(registry.revocations.iter().map(revocation))
            .chain(self.buckets.tenancies.iter().map(tenancy))
            .chain(registry.secrets.iter().map(secret))
            .chain(registry.purges.iter().map(purges))
            .chain(registry.suspension_rules.iter().map(suspension_rule))
            .chain(registry.suspensions.iter().filter(|((_, rule), _)| rule.is_none()).map(suspension))
            .chain(registry.notes.iter().map(note))
            .chain(registry.split_returns.iter().map(split_return))
            .chain(self.history.changes.iter().map(crate::history::record))
            .chain(registry.canary.iter().map(|key| (RecordKey::Canary, Record::Key(key.clone()))))
            .chain(self.billing_records())
            .chain(registry.owners.iter().map(crate::owner::record))
            .chain(registry.allowed_roles.iter().map(crate::provisioner::record))
            .chain(registry.takeover.record())
            .chain(self.buckets.places.buckets.iter().map(places))
            .chain(self.place_upkeep_record().map(|record| (RecordKey::PlaceUpkeep, record)))
            .chain(registry.team_items.iter().map(crate::team::record))
            .chain(registry.manual_suspensions.iter().map(crate::manual_suspension::record))
            .chain(registry.profile_record().map(|record| (RecordKey::Profile, record)))
            .chain(self.audit_notes.iter().map(crate::audit::note::record))
            .chain(self.key_uses.records())
            .chain(registry.lifetimes.records())
            .chain(registry.leader_zones_record().map(|record| (RecordKey::LeaderZones, record)))
            .chain(registry.shadow_suspensions.iter().map(shadow::record))
            .chain(self.suspension_notices.records())
            .chain(self.buckets.divisions.iter().map(division))
            .chain(registry.suspensions.iter().filter(|((_, rule), _)| rule.is_some()).map(suspension))
            .chain(registry.barred_names.records())
            .chain(registry.operator_subjects.iter().map(subjects::record))
            .chain(registry.addresses.records())
    }

    /// The changes since `earlier`, in key order: the record if it is new or different, or `None` if it was removed.
    /// Shared parts of the maps are skipped, so the cost is proportional to the number of changes.
    #[must_use]
    pub fn changes_since(&self, earlier: &Self) -> Vec<(RecordKey, Option<Record>)> {
        let mut changes = Vec::new();
        self.for_each_change(earlier, &mut |key, record| changes.push((key, record)));
        changes
    }

    /// Like [`State::changes_since`], without keeping all changes in memory.
    pub fn for_each_change(&self, earlier: &Self, each: ChangeSink<'_>) {
        let cluster = self.cluster_record();
        if cluster != earlier.cluster_record() {
            each(RecordKey::Cluster, Some(Record::Cluster(cluster)));
        }
        let (now, then) = (&self.registry, &earlier.registry);
        add_differences(each, &then.consumers, &now.consumers, consumer);
        tree::differences(&then.keys, &now.keys, |difference| match difference {
            Difference::Put(key) => each(RecordKey::Key(key.id), Some(key.record().1)),
            Difference::Gone(key) => each(RecordKey::Key(key.id), None),
        });
        add_differences(each, &then.documents, &now.documents, document);
        add_differences(each, &then.operators, &now.operators, operator);
        add_differences(each, &then.members, &now.members, member);
        add_differences(each, &then.join_tokens, &now.join_tokens, join_token);
        add_differences(each, &then.authorities, &now.authorities, authority);
        add_differences(each, &earlier.audit, &self.audit, audit);
        self.requests.changes_since(&earlier.requests, |id, result| {
            each(RecordKey::Request(id), result.map(Record::Request));
        });
        add_differences(each, &then.limits, &now.limits, limit);
        add_differences(each, &earlier.buckets.buckets, &self.buckets.buckets, bucket);
        add_differences(each, &earlier.buckets.sessions, &self.buckets.sessions, session);
        let ledger = self.ledger_record();
        if ledger != earlier.ledger_record() {
            each(RecordKey::Ledger, Some(Record::Ledger(ledger)));
        }
        add_differences(each, &earlier.staged, &self.staged, staged);
        add_differences(each, &then.key_sets, &now.key_sets, key_set);
        add_differences(each, &then.revocations, &now.revocations, revocation);
        add_differences(each, &earlier.buckets.tenancies, &self.buckets.tenancies, tenancy);
        add_differences(each, &then.secrets, &now.secrets, secret);
        add_differences(each, &then.purges, &now.purges, purges);
        add_differences(each, &then.suspension_rules, &now.suspension_rules, suspension_rule);
        add_differences(each, &then.suspensions, &now.suspensions, suspension);
        add_differences(each, &then.notes, &now.notes, note);
        add_differences(each, &then.split_returns, &now.split_returns, split_return);
        add_differences(each, &earlier.history.changes, &self.history.changes, crate::history::record);
        if then.canary != now.canary {
            each(RecordKey::Canary, now.canary.clone().map(Record::Key));
        }
        self.billing_changes(earlier, each);
        add_differences(each, &then.owners, &now.owners, crate::owner::record);
        add_differences(each, &then.allowed_roles, &now.allowed_roles, crate::provisioner::record);
        if then.takeover != now.takeover {
            each(RecordKey::Takeover, now.takeover.record().map(|(_, record)| record));
        }
        add_differences(each, &earlier.buckets.places.buckets, &self.buckets.places.buckets, places);
        if earlier.buckets.places.upkeep != self.buckets.places.upkeep {
            each(RecordKey::PlaceUpkeep, self.place_upkeep_record());
        }
        add_differences(each, &then.team_items, &now.team_items, crate::team::record);
        add_differences(each, &then.manual_suspensions, &now.manual_suspensions, crate::manual_suspension::record);
        if (&then.profile, then.rules_revision) != (&now.profile, now.rules_revision) {
            each(RecordKey::Profile, now.profile_record());
        }
        add_differences(each, &earlier.audit_notes, &self.audit_notes, crate::audit::note::record);
        self.key_uses.changes_since(&earlier.key_uses, each);
        now.lifetimes.changes_since(&then.lifetimes, each);
        now.leader_zones_since(then, each);
        add_differences(each, &then.shadow_suspensions, &now.shadow_suspensions, shadow::record);
        self.suspension_notices.changes_since(&earlier.suspension_notices, each);
        add_differences(each, &earlier.buckets.divisions, &self.buckets.divisions, division);
        now.barred_names.changes_since(&then.barred_names, each);
        add_differences(each, &then.operator_subjects, &now.operator_subjects, subjects::record);
        now.addresses.changes_since(&then.addresses, each);
    }

    /// Adds an operator. Returns whether its name was new.
    fn add_operator(&mut self, name: Name, operator: Arc<Operator>) -> bool {
        for certificate in operator.certificates() {
            self.registry.operators_by_certificate.insert(certificate.sha256, name.clone());
        }
        self.registry.operators.insert(name, operator).is_none()
    }

    /// Adds a bucket. Returns whether its id was new.
    pub(crate) fn add_bucket(&mut self, id: &BucketId, bucket: Arc<Bucket>) -> bool {
        insert_shared(&mut self.buckets.buckets, &self.registry, id, bucket)
    }

    fn cluster_record(&self) -> ClusterRecord {
        let registry = &self.registry;
        ClusterRecord {
            at: self.at,
            cluster: registry.cluster,
            revision: registry.revision,
            resources_revision: registry.resources_revision,
            feature_level: registry.feature_level,
            settings: registry.settings.clone(),
            settings_revision: registry.settings_revision,
            next_member: registry.next_member,
            next_audit: self.next_audit,
        }
    }

    fn ledger_record(&self) -> LedgerRecord {
        LedgerRecord { next_allowance: self.buckets.next_allowance, swept: self.swept.clone() }
    }

    fn place_upkeep_record(&self) -> Option<Record> {
        let upkeep = &self.buckets.places.upkeep;
        (*upkeep != PlaceUpkeep::default()).then(|| Record::PlaceUpkeep(upkeep.clone()))
    }

    fn set_cluster_record(&mut self, record: ClusterRecord) {
        let registry = &mut self.registry;
        ClusterRecord {
            at: self.at,
            cluster: registry.cluster,
            revision: registry.revision,
            resources_revision: registry.resources_revision,
            feature_level: registry.feature_level,
            settings: registry.settings,
            settings_revision: registry.settings_revision,
            next_member: registry.next_member,
            next_audit: self.next_audit,
        } = record;
    }
}

pub(crate) fn add_differences<K: Ord + Clone, V: PartialEq + Clone>(
    each: ChangeSink<'_>,
    earlier: &OrdMap<K, V>,
    now: &OrdMap<K, V>,
    entry: impl Fn((&K, &V)) -> (RecordKey, Record),
) {
    earlier.diff(now).for_each(|difference| match difference {
        DiffItem::Add(key, value) | DiffItem::Update { new: (key, value), .. } => {
            let (key, record) = entry((key, value));
            each(key, Some(record));
        }
        DiffItem::Remove(key, value) => each(entry((key, value)).0, None),
    });
}

fn consumer((name, consumer): (&Name, &Arc<Consumer>)) -> (RecordKey, Record) {
    (RecordKey::Consumer(name.clone()), Record::Consumer(Arc::clone(consumer)))
}

fn document(((kind, name), document): (&(Kind, Name), &Document)) -> (RecordKey, Record) {
    (RecordKey::Document(*kind, name.clone()), Record::Document(document.clone()))
}

fn operator((name, operator): (&Name, &Arc<Operator>)) -> (RecordKey, Record) {
    let record = match operator.replaced.as_slice() {
        replaced if operator.logs_in => Record::LoggedInOperator(Arc::clone(operator), replaced.to_vec()),
        [] => Record::Operator(Arc::clone(operator)),
        replaced => Record::RenewedOperator(Arc::clone(operator), replaced.to_vec()),
    };
    (RecordKey::Operator(name.clone()), record)
}

fn member((id, member): (&NodeId, &Arc<Member>)) -> (RecordKey, Record) {
    let record = match member.pool {
        None => Record::Member(Arc::clone(member)),
        Some(pool) => Record::PoolMember(Arc::clone(member), pool),
    };
    (RecordKey::Member(*id), record)
}

fn join_token((hash, token): (&[u8; 32], &StoredJoinToken)) -> (RecordKey, Record) {
    let record = match token.pool_max {
        None => Record::JoinToken(token.clone()),
        Some(nodes_max) => Record::PoolToken(token.clone(), nodes_max),
    };
    (RecordKey::JoinToken(*hash), record)
}

fn authority((hash, authority): (&[u8; 32], &Arc<Authority>)) -> (RecordKey, Record) {
    (RecordKey::Authority(*hash), Record::Authority(Arc::clone(authority)))
}

fn audit((number, entry): (&u64, &Arc<AuditEntry>)) -> (RecordKey, Record) {
    let record = match entry.previous {
        None => Record::Audit(Arc::clone(entry)),
        Some(previous) => Record::ChainedAudit(Arc::clone(entry), previous),
    };
    (RecordKey::Audit(*number), record)
}

fn places((id, bucket): (&BucketId, &Arc<PlaceBucket>)) -> (RecordKey, Record) {
    (RecordKey::Places(id.clone()), Record::Places(Arc::clone(bucket)))
}

fn division((name, division): (&Name, &Arc<Division>)) -> (RecordKey, Record) {
    let promises = division.seats.iter().map(|seat| seat.shrunk_to);
    let record = match promises.clone().all(|one_of| one_of == 0) {
        true => Record::Division(Arc::clone(division)),
        false => Record::ShrunkDivision(Arc::clone(division), promises.collect()),
    };
    (RecordKey::Division(name.clone()), record)
}

fn limit((name, limit): (&Name, &Limit)) -> (RecordKey, Record) {
    (RecordKey::Limit(name.clone()), Record::Limit(*limit))
}

fn bucket((id, bucket): (&BucketId, &Arc<Bucket>)) -> (RecordKey, Record) {
    let record = BillingRecord::of_bucket(bucket).unwrap_or_else(|| match (bucket.shares(), bucket.tally()) {
        (shares, Some(tally)) => Record::TalliedBucket(Arc::clone(bucket), shares.clone(), Box::new(tally.clone())),
        (shares, None) if shares.is_default() => Record::Bucket(Arc::clone(bucket)),
        (shares, None) => Record::SharedBucket(Arc::clone(bucket), shares.clone()),
    });
    (RecordKey::Bucket(id.clone()), record)
}

fn tenancy((node, tenancy): (&NodeId, &Tenancy)) -> (RecordKey, Record) {
    (RecordKey::Tenancy(*node), Record::Tenancy(*tenancy))
}

fn staged((number, part): (&u32, &Arc<StagedPart>)) -> (RecordKey, Record) {
    (RecordKey::Staged(*number), Record::Staged(Arc::clone(part)))
}

fn key_set((issuer, keys): (&Name, &Arc<StoredKeySet>)) -> (RecordKey, Record) {
    (RecordKey::KeySet(issuer.clone()), Record::KeySet(Arc::clone(keys)))
}

fn revocation((what, revocation): (&Revoked, &Revocation)) -> (RecordKey, Record) {
    (RecordKey::Revocation(what.clone()), Record::Revocation(*revocation))
}

fn secret((name, secret): (&Name, &Arc<StoredSecret>)) -> (RecordKey, Record) {
    (RecordKey::Secret(name.clone()), Record::Secret(Arc::clone(secret)))
}

fn purges((route, purges): (&Name, &Arc<RoutePurges>)) -> (RecordKey, Record) {
    (RecordKey::Purges(route.clone()), Record::Purges(Arc::clone(purges)))
}

fn suspension_rule((name, rule): (&Name, &SuspensionRule)) -> (RecordKey, Record) {
    let record = match rule.options == SuspensionOptions::default() {
        true => Record::SuspensionRule(*rule),
        false => Record::SuspensionRuleWithOptions(*rule, rule.options),
    };
    (RecordKey::SuspensionRule(name.clone()), record)
}

fn suspension(((who, rule), suspension): (&SuspensionKey, &Suspension)) -> (RecordKey, Record) {
    let key = match rule {
        Some(rule) => RecordKey::RuleSuspension(who.clone(), rule.clone()),
        None => RecordKey::Suspension(who.clone()),
    };
    (key, Record::Suspension(suspension.clone()))
}

fn note((name, note): (&Name, &Arc<StoredNote>)) -> (RecordKey, Record) {
    (RecordKey::Note(name.clone()), Record::Note(Arc::clone(note)))
}

fn split_return((route, revision): (&Name, &u64)) -> (RecordKey, Record) {
    (RecordKey::SplitReturn(route.clone()), Record::SplitReturn(*revision))
}

fn session((id, session): (&NodeId, &AcquireSession)) -> (RecordKey, Record) {
    (RecordKey::NodeSession(*id), Record::NodeSession(*session))
}
