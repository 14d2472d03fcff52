//! The phases in which records become a state: filing, indexing and checking. A node logs the time of each.

use super::{InvalidRecords, Record, RecordKey, keys::Keys};
use crate::{
    allowance::PlaceUpkeep, audit::AuditEntry, history::ReplacedResources, invariant, member::Member,
    operator::Operator, spare::Takeover, state::State, suspension::SuspensionRule, token::StoredJoinToken,
};
use std::sync::Arc;

const MISFILED: InvalidRecords = InvalidRecords { what: "a record is not what its key says" };

/// Records in their maps, without indexes.
pub struct FiledRecords {
    pub(super) state: State,
    pub(super) keys: Keys,
}

/// A state whose invariants are not checked yet.
pub struct IndexedRecords(State);

impl State {
    /// Builds a state from records in any order.
    ///
    /// # Errors
    /// [`InvalidRecords`] if they do not form a valid state. Hostile input causes this error, never a panic.
    pub fn from_records(records: impl IntoIterator<Item = (RecordKey, Record)>) -> Result<Self, InvalidRecords> {
        Self::file_records(records)?.index()?.check()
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
                (RecordKey::Key(id), Record::PausedKey(key, pause)) if id == key.id && !key.is_blocked() => {
                    keys.add(key.with_pause(Some(pause)), &state.registry)
                }
                (RecordKey::Operator(name), Record::Operator(operator)) => state.add_operator(name, operator),
                (RecordKey::Operator(name), Record::RenewedOperator(operator, replaced)) => {
                    let operator = Operator { replaced, ..Arc::unwrap_or_clone(operator) };
                    state.add_operator(name, Arc::new(operator))
                }
                (RecordKey::Operator(name), Record::LoggedInOperator(operator, replaced)) => {
                    let operator = Operator { replaced, logs_in: true, ..Arc::unwrap_or_clone(operator) };
                    state.add_operator(name, Arc::new(operator))
                }
                (RecordKey::OperatorSubject(subject), Record::OperatorOfSubject(it)) => {
                    state.registry.operator_subjects.insert(subject, it).is_none()
                }
                (RecordKey::AddressSet(name), Record::AddressSet(it)) => {
                    state.registry.addresses.sets.insert(name, it).is_none()
                }
                (RecordKey::AddressTerm(name), Record::AddressTerm(it)) => {
                    state.registry.addresses.terms.insert(name, it).is_none()
                }
                (RecordKey::BarredName(digest, team), Record::NameMark(it)) => {
                    state.registry.barred_names.file((digest, team), it)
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
                (RecordKey::SuspensionRule(name), Record::SuspensionRuleWithOptions(it, options)) => {
                    state.registry.suspension_rules.insert(name, SuspensionRule { options, ..it }).is_none()
                }
                (RecordKey::ShadowSuspension(rule, who), Record::Suspension(it)) if it.rule == rule => {
                    state.registry.shadow_suspensions.insert((rule, who), it).is_none()
                }
                (RecordKey::SuspensionNotice(number), Record::SuspensionNotice(it)) => {
                    state.suspension_notices.queued.insert(number, it).is_none()
                }
                (RecordKey::NoticeWindow, Record::NoticeWindow(it)) => {
                    state.suspension_notices.window.replace(it).is_none()
                }
                (RecordKey::Suspension(who), Record::Suspension(it)) => state.registry.add_suspension((who, None), it),
                (RecordKey::RuleSuspension(who, rule), Record::Suspension(it)) if it.rule == rule => {
                    state.registry.add_suspension((who, Some(rule)), it)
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
                (RecordKey::Division(name), Record::Division(it)) => state.buckets.divisions.insert(name, it).is_none(),
                (RecordKey::Division(name), Record::ShrunkDivision(it, promises)) => {
                    let division = Arc::unwrap_or_clone(it).with_promises(&promises).ok_or(MISFILED)?;
                    state.buckets.divisions.insert(name, Arc::new(division)).is_none()
                }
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
}

impl FiledRecords {
    /// Builds the indexes.
    ///
    /// # Errors
    /// [`InvalidRecords`] if two records claim one entry of an index.
    pub fn index(self) -> Result<IndexedRecords, InvalidRecords> {
        let Self { mut state, keys } = self;
        keys.file_into(&mut state.registry)?;
        state.registry.derive_all_terms();
        if !state.buckets.ledger.index() {
            return Err(InvalidRecords { what: "two usage records have one number" });
        }
        Ok(IndexedRecords(state))
    }
}

impl IndexedRecords {
    /// Checks the invariants.
    ///
    /// # Errors
    /// [`InvalidRecords`] with the first one that does not hold.
    pub fn check(self) -> Result<State, InvalidRecords> {
        invariant::find_broken_record(&self.0).map_err(|broken| InvalidRecords { what: broken.rule })?;
        Ok(self.0)
    }
}
