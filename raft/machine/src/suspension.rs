//! Suspensions: callers that are temporarily blocked because too many of their requests were rejected.
//!
//! A rule (a document of [`Kind::Suspension`]) counts rejections in buckets, as a limit counts requests. Nodes take a
//! token for each rejection they see. An entry suspends the caller when a rejection is waiting for a token, the bucket
//! is empty, and no other node holds a token. Neither a rejection nor a suspension needs its own log entry.
//!
//! With [`Feature::ResponseSuspensions`], a node gets tokens only for the rejections that it has seen. A node that dies
//! then holds none in reserve, and cannot delay a suspension.
//!
//! With [`Feature::SeveralSuspensions`], each rule suspends a caller on its own. Otherwise a rule that exempts a route
//! would keep every other rule from protecting that route.

pub mod notice;
mod options;
pub(crate) mod shadow;

pub use options::SuspensionOptions;

use crate::{
    Feature,
    allowance::{Acquire, AcquireReply, BucketId, DeniedBucket},
    apply::Effect,
    audit::AuditEntry,
    bucket::Bucket,
    cap::{SUSPENSION_MS_MAX, SUSPENSIONS_AUDITED_MAX, SUSPENSIONS_MAX},
    command::Actor,
    key::KeyId,
    limit::Rule,
    member::NodeId,
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
    resource::{self, Kind},
    state::State,
    text::Hex,
    time::{Tick, Wall},
};
use options::SuspensionCounts;
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// The audit action for the start of a suspension.
const BEGIN: &str = "suspension.begin";
/// At most [`SUSPENSIONS_AUDITED_MAX`] consecutive suspensions are written to the audit log within this time.
const AUDITED_WITHIN_MS: u64 = 60_000;

/// The key of a suspension: the caller and the rule. One from before [`Feature::SeveralSuspensions`] is stored under its
/// caller alone.
pub type SuspensionKey = (Suspended, Option<Name>);

/// A suspended caller.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Suspended {
    /// An IPv4 address.
    Ipv4([u8; 4]),
    /// An IPv6 /64, as the first 8 bytes of the address.
    Ipv6Network([u8; 8]),
    /// An API key.
    Key(KeyId),
    /// A consumer.
    Consumer(Name),
    /// A token's subject that is not a consumer: `corp/alice`.
    Subject(Arc<str>),
    /// A rejected credential, as the first half of its SHA-256. INVARIANT: this is the last variant, so that the data
    /// plane can check the end of the map to see whether any is suspended.
    Credential([u8; 16]),
}

/// The core's settings for a rule, in addition to its limit in [`Registry::limits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SuspensionRule {
    /// How long a suspension lasts, in milliseconds.
    pub lasts_ms: u64,
    /// Stored beside the rule, so that a rule without options keeps its encoding.
    #[serde(skip)]
    pub options: SuspensionOptions,
}

/// A suspension, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspension {
    /// The id that operators use: the cluster revision that the suspension created.
    pub id: u64,
    /// The rule that counted the rejections.
    pub rule: Name,
    /// When it began.
    pub since: Wall,
    /// When it expires.
    pub until: Wall,
    /// The node that saw the triggering rejection.
    pub node: NodeId,
}

impl Suspended {
    /// The subject of the bucket that counts this caller's rejections.
    #[must_use]
    pub fn bucket_subject(&self) -> Arc<[u8]> {
        let (tag, bytes): (u8, &[u8]) = match self {
            Self::Ipv4(octets) => (b'4', octets),
            Self::Ipv6Network(octets) => (b'6', octets),
            Self::Key(id) => (b'k', &id.0),
            Self::Consumer(name) => (b'c', name.as_str().as_bytes()),
            Self::Subject(subject) => (b's', subject.as_bytes()),
            Self::Credential(hash) => (b'h', hash),
        };
        std::iter::once(tag).chain(bytes.iter().copied()).collect()
    }

    /// The caller whose rejections a bucket counts; `None` for any other kind of subject.
    fn of_bucket(subject: &[u8]) -> Option<Self> {
        let (tag, bytes) = subject.split_first()?;
        let text = || std::str::from_utf8(bytes).ok();
        Some(match tag {
            b'4' => Self::Ipv4(bytes.try_into().ok()?),
            b'6' => Self::Ipv6Network(bytes.try_into().ok()?),
            b'k' => Self::Key(KeyId(bytes.try_into().ok()?)),
            b'c' => Self::Consumer(Name::new(text()?).ok()?),
            b's' => Self::Subject(text()?.into()),
            b'h' => Self::Credential(bytes.try_into().ok()?),
            _ => return None,
        })
    }

    /// The kind of caller: `ip`, `key`, `consumer`, `subject` or `credential`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Ipv4(_) | Self::Ipv6Network(_) => "ip",
            Self::Key(_) => "key",
            Self::Consumer(_) => "consumer",
            Self::Subject(_) => "subject",
            Self::Credential(_) => "credential",
        }
    }
}

/// The caller without its kind: `192.0.2.1`, `2001:db8::/64`, `acme`. A credential's digest is not shown, because a
/// reader could test guesses against it.
impl fmt::Display for Suspended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ipv4([a, b, c, d]) => write!(f, "{a}.{b}.{c}.{d}"),
            Self::Ipv6Network(octets) => {
                let groups = octets.as_chunks().0.iter().map(|pair| u16::from_be_bytes(*pair));
                let mut groups: Vec<u16> = groups.collect();
                while groups.last() == Some(&0) {
                    groups.pop();
                }
                for (index, group) in groups.iter().enumerate() {
                    write!(f, "{}{group:x}", if index == 0 { "" } else { ":" })?;
                }
                f.write_str("::/64")
            }
            Self::Key(id) => write!(f, "{id}"),
            Self::Consumer(name) => f.write_str(name.as_str()),
            Self::Subject(subject) => f.write_str(subject),
            Self::Credential(_) => f.write_str("(hidden)"),
        }
    }
}

impl Registry {
    /// The suspensions of a caller, at most one for each rule. Expiry is not checked.
    pub fn suspensions_of(&self, who: &Suspended) -> impl Iterator<Item = &Suspension> {
        self.entries_of(who).map(|(_, suspension)| suspension)
    }

    /// Whether any rejected credential is suspended.
    #[must_use]
    pub fn suspends_credentials(&self) -> bool {
        self.suspensions.get_max().is_some_and(|((who, _), _)| matches!(who, Suspended::Credential(_)))
    }

    /// Adds a suspension. Returns whether its key is new.
    pub(crate) fn add_suspension(&mut self, key: SuspensionKey, suspension: Suspension) -> bool {
        self.suspensions_by_end.insert((suspension.until, key.clone()));
        self.suspensions.insert(key, suspension).is_none()
    }

    /// Removes all suspensions of a caller.
    pub(crate) fn end_suspensions_of(&mut self, who: &Suspended) {
        for key in Vec::from_iter(self.entries_of(who).map(|(key, _)| key.clone())) {
            self.end_suspension(&key);
        }
    }

    fn end_suspension(&mut self, key: &SuspensionKey) {
        if let Some(ended) = self.suspensions.remove(key) {
            self.suspensions_by_end.remove(&(ended.until, key.clone()));
        }
    }

    /// The entry whose place a new suspension of `who` by `rule` would take.
    fn replaced_by(&self, rule: &Name, who: &Suspended) -> Option<(&SuspensionKey, &Suspension)> {
        self.entries_of(who).find(|(_, one)| one.rule == *rule || !self.has(Feature::SeveralSuspensions))
    }

    fn entries_of(&self, who: &Suspended) -> impl Iterator<Item = (&SuspensionKey, &Suspension)> {
        // Almost no caller is suspended, and one lookup costs less than a range.
        let first = self.suspensions.get_next(&(who.clone(), None)).filter(|((found, _), _)| found == who);
        first.into_iter().flat_map(|(first, _)| {
            self.suspensions.range(first.clone()..).take_while(move |((found, _), _)| *found == first.0)
        })
    }
}

/// Creates or replaces a rule. Returns `false` if nothing changed. Only a change of its mode affects the rule's existing
/// suspensions: a shadow rule has none, and its entries never become suspensions.
pub(crate) fn put_rule(
    registry: &mut Registry,
    now: Tick,
    name: &Name,
    bytes: &Arc<[u8]>,
    rule: &Rule,
    settings: SuspensionRule,
) -> Result<bool, ProposalRejection> {
    settings.options.check(registry)?;
    if !(1..=SUSPENSION_MS_MAX).contains(&settings.lasts_ms) {
        return Err(ProposalRejection::OutOfBounds { what: Field::SuspensionMs, max: SUSPENSION_MS_MAX });
    }
    let is_new = resource::put_limit_rule(registry, now, Kind::Suspension, name, bytes, rule)?;
    let before = registry.suspension_rules.insert(name.clone(), settings);
    match (before.map(|before| before.options.is_shadow), settings.options.is_shadow) {
        (Some(false), true) => {
            for (who, suspension) in take_suspensions(registry, |_, one| one.rule == *name) {
                shadow::add(registry, who, suspension);
            }
        }
        (Some(true), false) => shadow::forget(registry, |_, one| one.rule == *name),
        _ => {}
    }
    Ok(is_new || before != Some(settings))
}

/// Removes a deleted rule and lifts its suspensions.
pub(crate) fn forget_rule(registry: &mut Registry, name: &Name) {
    registry.suspension_rules.remove(name);
    take_suspensions(registry, |_, one| one.rule == *name);
    shadow::forget(registry, |_, one| one.rule == *name);
}

/// Ends the suspensions for which `is_taken` holds, and returns them.
fn take_suspensions(
    registry: &mut Registry,
    is_taken: impl Fn(&Suspended, &Suspension) -> bool,
) -> Vec<(Suspended, Suspension)> {
    let taken = registry.suspensions.iter().filter(|((who, _), one)| is_taken(who, one));
    let taken: Vec<_> = taken.map(|(key, one)| (key.clone(), one.clone())).collect();
    for (key, _) in &taken {
        registry.end_suspension(key);
    }
    taken.into_iter().map(|((who, _), one)| (who, one)).collect()
}

/// Lifts a suspension before it expires.
pub(crate) fn lift(registry: &mut Registry, id: u64) -> Result<Effect, ProposalRejection> {
    if let Some(effect) = crate::manual_suspension::lift(registry, id).or_else(|| shadow::lift(registry, id)) {
        return Ok(effect);
    }
    let found = registry.suspensions.iter().find(|(_, one)| one.id == id).map(|(key, _)| key.clone());
    let key = found.ok_or_else(|| ProposalRejection::not_found(ObjectKind::Suspension, &id))?;
    registry.end_suspension(&key);
    Ok(Effect::changed(audited(registry, &key.0), Some(id)))
}

/// A caller with its kind, for the audit log. The entries of earlier levels must replay with the same hash.
fn audited(registry: &Registry, who: &Suspended) -> String {
    match who {
        Suspended::Credential(digest) if !registry.has(Feature::SeveralSuspensions) => {
            format!("{} {}", who.kind(), Hex(digest))
        }
        _ => format!("{} {who}", who.kind()),
    }
}

/// Drops at most `most` expired suspensions.
pub(crate) fn forget_ended(registry: &mut Registry, now: Wall, most: usize) {
    for _ in 0..most {
        let Some((until, key)) = registry.suspensions_by_end.get_min().cloned() else { return };
        if until > now {
            return;
        }
        registry.end_suspension(&key);
    }
}

impl State {
    /// Suspends each caller whose bucket had no token for a rejection that a node saw. Called after an entry's requests
    /// are served: `answers` are the replies to `acquires`, in order.
    pub(crate) fn suspend(&mut self, acquires: &[Acquire], answers: &[AcquireReply]) {
        if self.registry.suspension_rules.is_empty() {
            return;
        }
        // Counted at most once for an entry, and only if a rule with a cap needs it.
        let mut counts = None;
        let has_reserves = !self.registry.has(Feature::ResponseSuspensions);
        for (acquire, answer) in acquires.iter().zip(answers) {
            for DeniedBucket { bucket: id, .. } in &answer.denied {
                let Some(rule) = self.registry.suspension_rules.get(&id.limit).copied() else { continue };
                // An absent bucket is full. It was denied because of the cap on buckets, not because of the caller.
                let bucket = self.buckets.buckets.get(id);
                let is_used_up = bucket.is_some_and(|bucket| !is_held(bucket, acquires, has_reserves));
                if let (true, Some(who)) = (is_used_up, Suspended::of_bucket(&id.subject))
                    && self.may_suspend((&id.limit, rule.options), &who, &mut counts)
                {
                    self.begin_suspension(acquire.node, &id.limit, rule, &who);
                    counts.iter_mut().for_each(|counts| counts.add(&id.limit, &who));
                }
            }
        }
    }

    /// Drops the shadow entries of the consumers that a change has deleted, and all that rules hold against their keys.
    pub(crate) fn forget_deleted_callers(&mut self, before: &Registry) {
        let registry = &mut self.registry;
        let is_empty = registry.suspensions.is_empty() && registry.shadow_suspensions.is_empty();
        if is_empty || !registry.has(Feature::ResponseSuspensions) {
            return;
        }
        let deleted = registry.consumers_deleted_since(before);
        if deleted.is_empty() {
            return;
        }
        let is_deleted = |who: &Suspended| match who {
            Suspended::Key(id) => before.keys.get(id).is_some_and(|key| deleted.contains(key.consumer())),
            Suspended::Consumer(name) => deleted.contains(name),
            Suspended::Ipv4(_) | Suspended::Ipv6Network(_) | Suspended::Subject(_) | Suspended::Credential(_) => false,
        };
        shadow::forget(registry, |who, _| is_deleted(who));
        take_suspensions(registry, |who, _| is_deleted(who));
    }

    /// Clears what the rules have counted against the consumers that a change has deleted.
    pub(crate) fn forget_rejections(&mut self, before: &Registry) {
        let (registry, buckets) = (&self.registry, &mut self.buckets.buckets);
        if !registry.has(Feature::Lifetimes) || registry.suspension_rules.is_empty() {
            return;
        }
        let deleted = registry.consumers_deleted_since(before).into_iter();
        let subjects: Vec<_> = deleted.map(|name| Suspended::Consumer(name).bucket_subject()).collect();
        let Some((first, last)) = subjects.first().zip(subjects.last()) else { return };
        for (rule, limit) in registry.suspension_rules.keys().filter_map(|rule| registry.limits.get_key_value(rule)) {
            let id = |subject: &Arc<[u8]>| BucketId { limit: rule.clone(), subject: Arc::clone(subject) };
            // Each bucket is visited at most once, however many rules and consumers there are.
            let counted = buckets.range(id(first)..=id(last)).map(|(id, _)| id);
            let counted: Vec<BucketId> =
                counted.filter(|id| subjects.binary_search(&id.subject).is_ok()).cloned().collect();
            for id in counted {
                // A standing share must stay recorded, or it could not be recalled.
                if let Some(mut bucket) = buckets.remove(&id).filter(|bucket| !bucket.shares().is_empty()) {
                    Arc::make_mut(&mut bucket).start_afresh(limit, self.at);
                    buckets.insert(id, bucket);
                }
            }
        }
    }

    /// Whether a caller is not yet suspended, or listed by a shadow rule, and the rule has room for it.
    fn may_suspend(
        &mut self,
        (name, options): (&Name, SuspensionOptions),
        who: &Suspended,
        counts: &mut Option<SuspensionCounts>,
    ) -> bool {
        let (registry, now) = (&mut self.registry, self.at.wall);
        let there = match options.is_shadow {
            true => registry.shadow_suspensions.get(&(name.clone(), who.clone())),
            false => registry.replaced_by(name, who).map(|(_, suspension)| suspension),
        };
        if there.is_some_and(|there| there.until > now) {
            return false;
        }
        if !options.is_shadow && options.suspended_max.is_none() {
            return true;
        }
        let counts = counts.get_or_insert_with(|| {
            shadow::forget(registry, |_, one| one.until <= now);
            SuspensionCounts::of(registry, now)
        });
        counts.has_room(registry, name, who) && (!options.is_shadow || shadow::has_room(registry))
    }

    /// Suspends a caller, or lists it for a shadow rule. At the cluster's cap, a suspension evicts the one that expires
    /// first.
    fn begin_suspension(&mut self, node: NodeId, name: &Name, rule: SuspensionRule, who: &Suspended) {
        let now = self.at.wall;
        self.registry.revision = self.registry.revision.saturating_add(1);
        let (id, until) = (self.registry.revision, now.plus_ms(rule.lasts_ms));
        let suspension = Suspension { id, rule: name.clone(), since: now, until, node };
        if rule.options.notifies {
            self.announce_suspension(who, &suspension, rule.options.is_shadow);
        }
        let registry = &mut self.registry;
        if rule.options.is_shadow {
            return shadow::add(registry, who.clone(), suspension);
        }
        if let Some(expired) = registry.replaced_by(name, who).map(|(key, _)| key.clone()) {
            registry.end_suspension(&expired);
        }
        if registry.suspensions.len() >= SUSPENSIONS_MAX
            && let Some((_, first)) = registry.suspensions_by_end.get_min().cloned()
        {
            registry.end_suspension(&first);
        }
        let key = (who.clone(), registry.has(Feature::SeveralSuspensions).then(|| name.clone()));
        registry.add_suspension(key, suspension);
        if !self.has_audited_enough() {
            let subject = format!("{} by {name}", audited(&self.registry, who));
            self.record(Actor::Node(node), BEGIN, &subject, None);
        }
    }

    /// Whether the latest audit entries are all recent suspension starts. An attacker with many addresses must not push
    /// operators' actions out of the audit log.
    fn has_audited_enough(&self) -> bool {
        let recent =
            |entry: &Arc<AuditEntry>| entry.action == BEGIN && entry.at.plus_ms(AUDITED_WITHIN_MS) > self.at.wall;
        let last = self.audit.values().rev().take(SUSPENSIONS_AUDITED_MAX);
        last.filter(|entry| recent(entry)).count() == SUSPENSIONS_AUDITED_MAX
    }
}

/// Whether a node holds tokens of a bucket for future rejections. Tokens granted to `acquires` do not count: the bucket
/// could not serve all waiting rejections, so those tokens are already taken.
/// Without `has_reserves` that holds for every allowance, and only a share from before the upgrade can be left.
fn is_held(bucket: &Bucket, acquires: &[Acquire], has_reserves: bool) -> bool {
    let is_of_these = |node, request| acquires.iter().any(|acquire| (acquire.node, acquire.request) == (node, request));
    let mut allowances = bucket.allowances().values().filter(|allowance| !allowance.expired && allowance.left() > 0);
    (has_reserves && allowances.any(|allowance| !is_of_these(allowance.node, allowance.request)))
        || bucket.shares().iter().any(|share| !is_of_these(share.node, share.request))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callers_round_trip_through_bucket_subjects() {
        for (who, kind, text) in [
            (Suspended::Ipv4([192, 0, 2, 1]), "ip", "192.0.2.1"),
            (Suspended::Ipv6Network([0x20, 1, 0xd, 0xb8, 0, 0, 0, 0]), "ip", "2001:db8::/64"),
            (Suspended::Ipv6Network([0x20, 1, 0, 0, 0, 0, 0, 7]), "ip", "2001:0:0:7::/64"),
            (Suspended::Ipv6Network([0; 8]), "ip", "::/64"),
            (Suspended::Key(KeyId([0; 10])), "key", "aaaaaaaaaaaaaaaa"),
            (Suspended::Consumer(Name::new("acme").unwrap()), "consumer", "acme"),
            (Suspended::Subject("corp/alice".into()), "subject", "corp/alice"),
            (Suspended::Credential([0xab; 16]), "credential", "(hidden)"),
        ] {
            assert_eq!(Suspended::of_bucket(&who.bucket_subject()).as_ref(), Some(&who));
            assert_eq!((who.kind(), who.to_string().as_str()), (kind, text));
        }
        for other in [b"".as_slice(), b"4123", b"c no name", b"s\xff", b"x1", b"k1"] {
            assert_eq!(Suspended::of_bucket(other), None, "{other:?}");
        }
    }
}
