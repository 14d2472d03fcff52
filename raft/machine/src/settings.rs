//! Settings of the whole cluster.

use crate::{
    Feature,
    apply::Effect,
    audit::SEPARATOR,
    cap::{AUDIT_ENTRIES_MAX, LEADER_ZONES_MAX, MEMBER_TEXT_BYTES_MAX},
    command::Precondition,
    outcome::{Field, ObjectKind, ProposalRejection},
    profile::{self, ClusterProfile},
    record::{ChangeSink, Record, RecordKey},
    registry::Registry,
    spare,
    text::Hex,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// Settings that apply to every node and can change at run time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// How many nodes vote: 1, 3, 5 or 7. More nodes stay learners.
    pub voters: u8,
    /// A learner that is silent for longer than this is removed; in milliseconds, 0 for never.
    pub learner_expiry_ms: u64,
    /// How many audit entries are kept; at most [`crate::cap::AUDIT_ENTRIES_MAX`].
    pub audit_entries_max: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self { voters: 3, learner_expiry_ms: 24 * 60 * 60 * 1000, audit_entries_max: 100_000 }
    }
}

impl Settings {
    /// Rejects values that a cluster cannot run with.
    pub(crate) fn check(&self) -> Result<(), ProposalRejection> {
        if !matches!(self.voters, 1 | 3 | 5 | 7) {
            return Err(ProposalRejection::OutOfBounds { what: Field::Voters, max: 7 });
        }
        if self.audit_entries_max > AUDIT_ENTRIES_MAX {
            return Err(ProposalRejection::OutOfBounds { what: Field::AuditEntries, max: AUDIT_ENTRIES_MAX });
        }
        Ok(())
    }
}

impl Registry {
    pub(crate) fn leader_zones_record(&self) -> Option<Record> {
        (!self.leader_zones.is_empty()).then(|| Record::LeaderZones(self.leader_zones.clone()))
    }

    pub(crate) fn leader_zones_since(&self, earlier: &Self, each: ChangeSink<'_>) {
        if self.leader_zones != earlier.leader_zones {
            each(RecordKey::LeaderZones, self.leader_zones_record());
        }
    }

    /// Loads the record of the leader zones. Returns whether it is the first.
    pub(crate) fn add_zones(&mut self, zones: BTreeSet<String>) -> bool {
        std::mem::replace(&mut self.leader_zones, zones).is_empty()
    }
}

/// Replaces all settings, and the voter timeout, the profile and the leader zones if they are given.
pub(crate) fn put(
    registry: &mut Registry,
    settings: &Settings,
    (voter_timeout_ms, profile, zones): (Option<u64>, Option<&ClusterProfile>, Option<&BTreeSet<String>>),
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    settings.check()?;
    let (from, before) = (registry.settings_revision, described(registry));
    precondition.check(ObjectKind::Settings, from)?;
    let has_new_timeout = voter_timeout_ms.map_or(Ok(false), |timeout_ms| spare::set_timeout(registry, timeout_ms))?;
    let has_new_profile = profile.map_or(Ok(false), |wanted| profile::set(registry, wanted))?;
    let has_new_zones = zones.map_or(Ok(false), |zones| set_leader_zones(registry, zones))?;
    if registry.settings == *settings && !has_new_timeout && !has_new_profile && !has_new_zones {
        return Ok(Effect::Unchanged);
    }
    registry.settings = settings.clone();
    registry.settings_revision = registry.revision;
    if !registry.has(Feature::DetailedAudit) {
        return Ok(Effect::changed("settings", Some(from)));
    }
    let changed = before.into_iter().zip(described(registry)).filter(|(old, new)| old != new);
    let changed: Vec<String> = changed.map(|((name, old), (_, new))| format!("{name} {old} -> {new}")).collect();
    Ok(Effect::changed(format_args!("settings: {}", changed.join(SEPARATOR)), Some(from)))
}

/// Each setting's name and value, for the audit log. The rules are too long for it, and appear as their SHA-256.
fn described(registry: &Registry) -> [(&'static str, String); 7] {
    // Destructured, so that a new setting does not compile until it has a row.
    let Settings { voters, learner_expiry_ms, audit_entries_max } = &registry.settings;
    let ClusterProfile { name, rules } = &registry.profile;
    let none = || "none".to_owned();
    [
        ("voters", voters.to_string()),
        ("learner_expiry_ms", learner_expiry_ms.to_string()),
        ("audit_entries_max", audit_entries_max.to_string()),
        ("voter_timeout_ms", registry.takeover.voter_timeout_ms.to_string()),
        ("leader_zones", format!("{:?}", Vec::from_iter(&registry.leader_zones))),
        ("name", name.as_ref().map_or_else(none, |name| format!("{name:?}"))),
        ("rules", rules.as_ref().map_or_else(none, |rules| Hex(&Sha256::digest(rules.as_bytes())).to_string())),
    ]
}

/// Replaces the leader zones. Returns whether they changed.
fn set_leader_zones(registry: &mut Registry, zones: &BTreeSet<String>) -> Result<bool, ProposalRejection> {
    registry.require(Feature::LeaderZones)?;
    ProposalRejection::check_at_most(Field::LeaderZones, zones.len(), LEADER_ZONES_MAX)?;
    for zone in zones {
        ProposalRejection::check_at_most(Field::MemberText, zone.len(), MEMBER_TEXT_BYTES_MAX)?;
    }
    Ok(std::mem::replace(&mut registry.leader_zones, zones.clone()) != *zones)
}
