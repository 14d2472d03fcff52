//! Cluster-wide commands: initializing, restoring, and raising the feature level.

use crate::{
    Feature,
    apply::Effect,
    authority::{self, Phase},
    command::{Initialize, Restore},
    member::{self, MemberStanding},
    operator::{self, Role},
    outcome::ProposalRejection,
    registry::Registry,
    spare::VOTER_TIMEOUT_MS,
    text::Hex,
    time::Wall,
    token,
};

/// Applies the first entry: a cluster with one member, one admin, one CA and one join token.
pub(crate) fn initialize(registry: &mut Registry, now: Wall, first: &Initialize) -> Result<Effect, ProposalRejection> {
    first.settings.check()?;
    registry.cluster = first.cluster;
    registry.settings = first.settings.clone();
    registry.settings_revision = registry.revision;
    registry.feature_level = first.feature_level;
    registry.next_member = 1;
    if registry.has(Feature::Spares) {
        registry.takeover.voter_timeout_ms = VOTER_TIMEOUT_MS;
    }
    begin(registry, now, first)
}

/// Creates a new cluster from an old cluster's state.
pub(crate) fn restore(registry: &mut Registry, now: Wall, restore: &Restore) -> Result<Effect, ProposalRejection> {
    let first = &restore.first;
    first.settings.check()?;
    (registry.members, registry.authorities, registry.join_tokens, registry.addresses) = Default::default();
    registry.takeover.former_voters.clear();
    operator::subjects::forget(registry, &first.operator);
    if restore.quotas_are_spent {
        registry.limits = registry.limits.iter().map(|(name, limit)| (name.clone(), limit.spent(now))).collect();
    }
    registry.cluster = first.cluster;
    registry.settings = first.settings.clone();
    registry.settings_revision = registry.revision;
    // Node ids keep counting up, so that a record of an old node is never mistaken for a new node's.
    begin(registry, now, first)
}

/// Adds the first member, admin, CA and join token.
fn begin(registry: &mut Registry, now: Wall, first: &Initialize) -> Result<Effect, ProposalRejection> {
    let id = registry.next_member;
    member::add(registry, now, &first.member, &first.public_key, MemberStanding::Eligible, None)?;
    authority::insert(registry, now, first.authority_sha256, &first.authority_pem, Phase::Active)?;
    let (certificate, end) = (first.operator_certificate_sha256, first.operator_not_after);
    operator::create(registry, now, &first.operator, Role::Admin, certificate, end)?;
    token::create(registry, now, &first.join_token, None)?;
    Ok(Effect::admitted(Hex(&first.cluster), id))
}

/// Raises the feature level; it never goes down. The check uses the levels that members have reported, because this
/// release's own maximum differs between nodes during an upgrade.
pub(crate) fn raise_feature_level(registry: &mut Registry, level: u32) -> Result<Effect, ProposalRejection> {
    let present = registry.feature_level;
    if level == present {
        return Ok(Effect::Unchanged);
    }
    let members = registry.members.values().filter(|member| !member.is_leaving());
    if let Some(least) = members.min_by_key(|member| (member.feature_level_max, member.id))
        && (level < present || least.feature_level_max < level)
    {
        return Err(ProposalRejection::FeatureLevel { level, node: least.id, supported: least.feature_level_max });
    }
    registry.feature_level = level;
    Ok(Effect::changed(format_args!("feature level {level}"), None))
}
