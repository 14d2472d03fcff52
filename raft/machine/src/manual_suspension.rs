//! Suspensions that an operator imposes. Kept with [`crate::Feature::ManualSuspensions`].
//!
//! They are apart from those of [rules](crate::suspension), so that a flood of automatic suspensions cannot evict one.

use crate::{
    Feature,
    apply::Effect,
    cap::{LABEL_BYTES_MAX, MANUAL_SUSPENSIONS_MAX, SUSPENSION_MS_MAX},
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    record::{Record, RecordKey},
    registry::Registry,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// The bits that precede an IPv4 address in its IPv6 form.
const MAPPED_BITS: u8 = 96;

/// The callers that a manual suspension rejects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SuspensionTarget {
    /// A consumer, whatever its credential.
    Consumer(Name),
    /// The clients of a network. An IPv4 network is written in its mapped form, `::ffff:192.0.2.0/120`.
    Network {
        /// The length of the prefix, at most 128.
        bits: u8,
        /// The network's first address.
        first: [u8; 16],
    },
}

/// An operator's request to suspend callers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewSuspension {
    /// The callers. A suspension that they already have is replaced.
    pub who: SuspensionTarget,
    /// How long it lasts, in milliseconds.
    pub lasts_ms: u64,
    /// Why.
    pub reason: String,
}

/// A manual suspension, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManualSuspension {
    /// The id that operators use: the cluster revision that the suspension created.
    pub id: u64,
    /// When it began.
    pub since: Wall,
    /// When it expires.
    pub until: Wall,
    /// Why.
    pub reason: Arc<str>,
    /// The operator that imposed it.
    pub by: Name,
    /// That operator's team at the time. Only this team, and operators without one, may end it.
    pub team: Option<Name>,
}

impl SuspensionTarget {
    /// The network of `bits` bits that contains an IPv6 address.
    #[must_use]
    pub fn network(address: [u8; 16], bits: u8) -> Self {
        let bits = bits.min(128);
        let mask = !u128::MAX.checked_shr(bits.into()).unwrap_or(0);
        Self::Network { bits, first: (u128::from_be_bytes(address) & mask).to_be_bytes() }
    }

    /// The consumer, if this is one.
    #[must_use]
    pub const fn consumer(&self) -> Option<&Name> {
        match self {
            Self::Consumer(name) => Some(name),
            Self::Network { .. } => None,
        }
    }

    /// The kind of caller: `ip` or `consumer`.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Consumer(_) => "consumer",
            Self::Network { .. } => "ip",
        }
    }
}

/// The caller without its kind: `192.0.2.0/24`, `acme`.
impl fmt::Display for SuspensionTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Consumer(name) => f.write_str(name.as_str()),
            Self::Network { bits, first: [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xff, 0xff, a, b, c, d] } => {
                write!(f, "{a}.{b}.{c}.{d}")?;
                if *bits < 128 { write!(f, "/{}", bits.saturating_sub(MAPPED_BITS)) } else { Ok(()) }
            }
            Self::Network { bits, first } => {
                let group = |pair: &[u8]| pair.iter().fold(0_u16, |group, octet| group << 8 | u16::from(*octet));
                let mut groups: Vec<String> = first.chunks(2).map(|pair| format!("{:x}", group(pair))).collect();
                while groups.pop_if(|last| last == "0").is_some() {}
                write!(f, "{}{}/{bits}", groups.join(":"), if groups.len() < 8 { "::" } else { "" })
            }
        }
    }
}

/// Imposes a suspension.
pub(crate) fn begin(
    registry: &mut Registry,
    now: Wall,
    by: &Name,
    NewSuspension { who, lasts_ms, reason }: &NewSuspension,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::ManualSuspensions)?;
    if !(1..=SUSPENSION_MS_MAX).contains(lasts_ms) {
        return Err(ProposalRejection::OutOfBounds { what: Field::SuspensionMs, max: SUSPENSION_MS_MAX });
    }
    ProposalRejection::check_at_most(Field::LabelBytes, reason.len(), LABEL_BYTES_MAX)?;
    let who = match who {
        SuspensionTarget::Consumer(name) if !registry.consumers.contains_key(name) => {
            return Err(ProposalRejection::not_found(ObjectKind::Consumer, name));
        }
        SuspensionTarget::Consumer(_) => who.clone(),
        SuspensionTarget::Network { bits, first } => SuspensionTarget::network(*first, *bits),
    };
    forget_ended(registry, now);
    let before = registry.manual_suspensions.remove(&who);
    // A team's operator must not replace, and so shorten, what an operator of the whole cluster imposed.
    let team = registry.team_of_operator(by).cloned();
    if let (Some(before), Some(consumer)) = (&before, who.consumer())
        && team.is_some()
        && before.team != team
    {
        return Err(ProposalRejection::SuspendedByOthers { consumer: consumer.clone() });
    }
    // The bound is for each team, and for the rest of the cluster, so that one team cannot use up another's.
    let team_of = |who: &SuspensionTarget| who.consumer().and_then(|name| registry.team_of_consumer(name));
    let imposed = registry.manual_suspensions.keys().filter(|other| team_of(other) == team_of(&who)).count();
    ProposalRejection::if_full(ObjectKind::Suspension, imposed, MANUAL_SUSPENSIONS_MAX)?;
    let subject = format!("{} {who}", who.kind());
    let (id, until, reason) = (registry.revision, now.plus_ms(*lasts_ms), reason.as_str().into());
    registry.manual_suspensions.insert(who, ManualSuspension { id, since: now, until, reason, by: by.clone(), team });
    Ok(Effect::changed(subject, before.map(|before| before.id)))
}

/// Lifts the manual suspension with this id, if there is one.
pub(crate) fn lift(registry: &mut Registry, id: u64) -> Option<Effect> {
    let who = registry.manual_suspensions.iter().find(|(_, one)| one.id == id)?.0.clone();
    registry.manual_suspensions.remove(&who);
    Some(Effect::changed(format_args!("{} {who}", who.kind()), Some(id)))
}

/// Drops the expired suspensions.
pub(crate) fn forget_ended(registry: &mut Registry, now: Wall) {
    let ended = registry.manual_suspensions.iter().filter(|(_, one)| one.until <= now);
    for who in ended.map(|(who, _)| who.clone()).collect::<Vec<SuspensionTarget>>() {
        registry.manual_suspensions.remove(&who);
    }
}

pub(crate) fn record((who, suspension): (&SuspensionTarget, &ManualSuspension)) -> (RecordKey, Record) {
    (RecordKey::ManualSuspension(who.clone()), Record::ManualSuspension(suspension.clone()))
}
