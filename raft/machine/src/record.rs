//! The state as a set of keyed records, from which checkpoints, snapshots and digests are built. A snapshot of a
//! million keys is written record by record, and a checkpoint writes only the records that changed.

mod keys;
mod load;

pub use load::{FiledRecords, IndexedRecords};

use crate::{
    allowance::{AcquireSession, BucketId, PlaceBucket, PlaceUpkeep, Tenancy, insert_shared},
    audit::AuditEntry,
    authority::Authority,
    billing_record::{BillingKey, BillingRecord},
    bucket::{AllowanceId, Bucket, Limit, QuotaTally, Shares},
    consumer::Consumer,
    history::ReplacedResources,
    key::{Key, KeyId},
    key_set::StoredKeySet,
    member::{Member, NodeId},
    name::Name,
    note::StoredNote,
    operator::{Operator, OperatorCertificate},
    purge::RoutePurges,
    request::{Remembered, RequestId},
    resource::{Document, Kind},
    revocation::{Revocation, Revoked},
    secret::StoredSecret,
    settings::Settings,
    spare::Takeover,
    stage::StagedPart,
    state::State,
    suspension::{Suspended, Suspension, SuspensionRule},
    time::At,
    token::StoredJoinToken,
    tree::{self, Difference},
};
use imbl::{OrdMap, ordmap::DiffItem};
use keys::Keys;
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

const MISFILED: InvalidRecords = InvalidRecords { what: "a record is not what its key says" };

impl State {
    /// Every record of the state, in the order of their keys.
    pub fn records(&self) -> impl Iterator<Item = (RecordKey, Record)> + '_ {
        let registry = &self.registry;
        std::iter::once((RecordKey::Cluster, Record::Cluster(self.cluster_record())))
            .chain(registry.consumers.iter().map(consumer))
            .chain(registry.keys.iter().map(|key| (RecordKey::Key(key.id), Record::Key(key.clone()))))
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
            .chain(registry.suspensions.iter().map(suspension))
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
            Difference::Put(key) => each(RecordKey::Key(key.id), Some(Record::Key(key.clone()))),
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
    }

    /// The first phase of [`State::from_records`].
    ///
    /// # Errors
    /// [`InvalidRecords`] if a record is missing, comes twice or does not fit its key.
    pub fn file_records(
        records: impl IntoIterator<Item = (RecordKey, Record)>,
    ) -> Result<FiledRecords, InvalidRecords> {
        let mut state = Self::default();
        let (mut has_cluster, mut has_ledger) = (false, false);
        let mut keys = Keys::default();
        for (key, record) in records {
            let is_new = match (key, record) {
                (RecordKey::Cluster, Record::Cluster(cluster)) => {
                    state.set_cluster_record(cluster);
                    !std::mem::replace(&mut has_cluster, true)
                }
                (RecordKey::Key(id), Record::Key(key)) if id == key.id => keys.add(key, &state.registry),
                (RecordKey::Operator(name), Record::Operator(operator)) => state.add_operator(name, operator),
                (RecordKey::Operator(name), Record::RenewedOperator(operator, replaced)) => {
                    let operator = Operator { replaced, ..Arc::unwrap_or_clone(operator) };
                    state.add_operator(name, Arc::new(operator))
                }
                (RecordKey::Operator(name), Record::LoggedInOperator(operator, replaced)) => {
                    let operator = Operator { replaced, logs_in: true, ..Arc::unwrap_or_clone(operator) };
                    state.add_operator(name, Arc::new(operator))
                }
                (RecordKey::Consumer(name), Record::Consumer(it)) => state.registry.add_consumer(name, it),
                (RecordKey::Document(kind, name), Record::Document(it)) => {
                    state.registry.documents.insert((kind, name), it).is_none()
                }
                (RecordKey::Member(id), Record::Member(it)) => state.registry.members.insert(id, it).is_none(),
                (RecordKey::Member(id), Record::PoolMember(it, pool)) => {
                    let member = Member { pool: Some(pool), ..Arc::unwrap_or_clone(it) };
                    state.registry.members.insert(id, Arc::new(member)).is_none()
                }
                (RecordKey::JoinToken(hash), Record::JoinToken(it)) => {
                    state.registry.join_tokens.insert(hash, it).is_none()
                }
                (RecordKey::JoinToken(hash), Record::PoolToken(it, nodes_max)) => {
                    let token = StoredJoinToken { pool_max: Some(nodes_max), ..it };
                    state.registry.join_tokens.insert(hash, token).is_none()
                }
                (RecordKey::Authority(hash), Record::Authority(it)) => {
                    state.registry.authorities.insert(hash, it).is_none()
                }
                (RecordKey::Audit(number), Record::Audit(it)) => state.audit.insert(number, it).is_none(),
                (RecordKey::Audit(number), Record::ChainedAudit(it, previous)) => {
                    let entry = AuditEntry { previous: Some(previous), ..Arc::unwrap_or_clone(it) };
                    state.audit.insert(number, Arc::new(entry)).is_none()
                }
                (RecordKey::Request(id), Record::Request(it)) => state.requests.insert(id, it),
                (RecordKey::Limit(name), Record::Limit(it)) => state.registry.limits.insert(name, it).is_none(),
                (RecordKey::Bucket(id), Record::Bucket(it)) => state.add_bucket(&id, it),
                (RecordKey::Bucket(id), Record::SharedBucket(it, shares)) => {
                    state.buckets.shares = state.buckets.shares.saturating_add(shares.len());
                    state.add_bucket(&id, Arc::new(Arc::unwrap_or_clone(it).with_shares(shares)))
                }
                (RecordKey::Bucket(id), Record::TalliedBucket(it, shares, tally)) => {
                    state.buckets.shares = state.buckets.shares.saturating_add(shares.len());
                    state.add_bucket(&id, Arc::new(Arc::unwrap_or_clone(it).with_shares(shares).with_tally(*tally)))
                }
                (RecordKey::Tenancy(id), Record::Tenancy(it)) => state.buckets.tenancies.insert(id, it).is_none(),
                (RecordKey::NodeSession(id), Record::NodeSession(it)) => {
                    state.buckets.sessions.insert(id, it).is_none()
                }
                (RecordKey::Ledger, Record::Ledger(ledger)) => {
                    state.buckets.next_allowance = ledger.next_allowance;
                    state.swept = ledger.swept;
                    !std::mem::replace(&mut has_ledger, true)
                }
                (RecordKey::Staged(number), Record::Staged(it)) => state.staged.insert(number, it).is_none(),
                (RecordKey::KeySet(issuer), Record::KeySet(it)) => state.registry.key_sets.insert(issuer, it).is_none(),
                (RecordKey::Revocation(what), Record::Revocation(it)) => {
                    state.registry.revocations_by_end.insert((it.kept_until, what.clone()));
                    state.registry.revocations.insert(what, it).is_none()
                }
                (RecordKey::Secret(name), Record::Secret(it)) => state.registry.secrets.insert(name, it).is_none(),
                (RecordKey::Purges(name), Record::Purges(it)) => state.registry.purges.insert(name, it).is_none(),
                (RecordKey::SuspensionRule(name), Record::SuspensionRule(it)) => {
                    state.registry.suspension_rules.insert(name, it).is_none()
                }
                (RecordKey::Suspension(who), Record::Suspension(it)) => {
                    state.registry.suspensions_by_end.insert((it.until, who.clone()));
                    state.registry.suspensions.insert(who, it).is_none()
                }
                (RecordKey::Note(name), Record::Note(it)) => state.registry.notes.insert(name, it).is_none(),
                (RecordKey::SplitReturn(route), Record::SplitReturn(revision)) => {
                    state.registry.split_returns.insert(route, revision).is_none()
                }
                (RecordKey::Replaced(revision), Record::Replaced(change)) => {
                    state.history.add(revision, Arc::unwrap_or_clone(change))
                }
                (RecordKey::Replaced(revision), Record::ReplacedWithOwners(change, owners)) => {
                    state.history.add(revision, ReplacedResources { owners, ..Arc::unwrap_or_clone(change) })
                }
                (RecordKey::Canary, Record::Key(key)) => state.registry.canary.replace(key).is_none(),
                (key, Record::Billing(it)) => state.add_billing_record(key, it).ok_or(MISFILED)?,
                (RecordKey::Owner(of), Record::Owner(it)) => state.registry.add_owner(&of, &it).is_none(),
                (RecordKey::AllowedRoles(of), Record::AllowedRoles(it)) => {
                    state.registry.allowed_roles.insert(of, it).is_none()
                }
                (RecordKey::Takeover, Record::Takeover(it)) if it != Takeover::default() => {
                    std::mem::replace(&mut state.registry.takeover, it) == Takeover::default()
                }
                (RecordKey::Places(id), Record::Places(it)) => state.buckets.places.buckets.insert(id, it).is_none(),
                (RecordKey::PlaceUpkeep, Record::PlaceUpkeep(it)) if it != PlaceUpkeep::default() => {
                    std::mem::replace(&mut state.buckets.places.upkeep, it) == PlaceUpkeep::default()
                }
                (RecordKey::TeamItem(item), Record::Owner(team)) => {
                    state.registry.team_items.insert(item, team).is_none()
                }
                (RecordKey::ManualSuspension(who), Record::ManualSuspension(it)) => {
                    state.registry.manual_suspensions.insert(who, it).is_none()
                }
                (RecordKey::Profile, Record::Profile(profile, rules_revision)) => {
                    let is_new = state.registry.profile_record().is_none();
                    (state.registry.profile, state.registry.rules_revision) = (profile, rules_revision);
                    state.registry.profile_record().ok_or(MISFILED).map(|_| is_new)?
                }
                (RecordKey::AuditNote(revision), Record::AuditNote(it)) => {
                    state.audit_notes.insert(revision, it).is_none()
                }
                (RecordKey::KeyUse(id), Record::Day(day)) => state.key_uses.days.insert(id, day).is_none(),
                (RecordKey::KeyUsesSince, Record::Day(day)) => state.key_uses.since.replace(day).is_none(),
                (RecordKey::LeaderZones, Record::LeaderZones(it)) if !it.is_empty() => state.registry.add_zones(it),
                (key, Record::Revision(it)) => state.registry.lifetimes.add(key, it).ok_or(MISFILED)?,
                _ => return Err(MISFILED),
            };
            if !is_new {
                return Err(InvalidRecords { what: "a record comes twice" });
            }
        }
        if !has_cluster {
            return Err(InvalidRecords { what: "the record of the cluster is missing" });
        }
        if !has_ledger {
            return Err(InvalidRecords { what: "the record of the ledger is missing" });
        }
        Ok(FiledRecords { state, keys })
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
    (RecordKey::SuspensionRule(name.clone()), Record::SuspensionRule(*rule))
}

fn suspension((who, suspension): (&Suspended, &Suspension)) -> (RecordKey, Record) {
    (RecordKey::Suspension(who.clone()), Record::Suspension(suspension.clone()))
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
