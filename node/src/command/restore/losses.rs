//! What surviving directories show to be lost by a restore. It is only named: taking it over would also repeat the
//! change that the restore may be meant to undo.

use super::{erasures, keys, revocations, survivor::Survivor};
use machine::{
    Feature, Name, Registry, State, Wall,
    adjustment::Adjustment,
    consumer::Consumer,
    key::Key,
    operator::{Operator, OperatorCertificate},
    owner::Ownable,
    resource::Document,
};
use pki::outside::time;
use resources::document::OWN_KEYS;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The keys that clients hold and the restored cluster rejects, because they were created or rotated after the backup.
/// Sorted by consumer.
pub(super) fn lost_keys(backup: &Registry, survivors: &[Survivor], now: Wall) -> Vec<Key> {
    let is_revoked = |key: &Key| {
        let mut known = survivors.iter().filter_map(|survivor| survivor.state.registry.keys.get(&key.id));
        known.any(|known| known.revoked_at().is_some())
    };
    let blocked = revocations::blocked_imports(backup, survivors).kept.into_iter();
    let paused = BTreeSet::from_iter(blocked.filter(|_| backup.has(Feature::KeyEdits)).map(|key| key.id));
    let mut lost = BTreeMap::new();
    for survivor in survivors {
        for key in survivor.state.registry.keys.iter().filter(|key| survivor.is_news(key.revision)) {
            // An earlier restore revokes a rotated key too, but its owner still needs a new one.
            let is_lost = match backup.keys.get(&key.id) {
                Some(old) => {
                    key.revoked_at().is_none()
                        && (revocations::is_void(old, survivor) || keys::is_revoked_instead(backup, old, survivor))
                }
                None => !is_revoked(key) && !paused.contains(&key.id),
            };
            if is_lost && !key.current().has_ended(now) {
                lost.insert((key.consumer(), key.id), key.clone());
            }
        }
    }
    lost.into_values().collect()
}

/// Whether a survivor has replaced a sealing key that the backup uses.
pub(super) fn was_resealed(backup: &Registry, survivor: &Survivor) -> bool {
    let newest = survivor.state.registry.secrets.values().max_by_key(|secret| secret.revision);
    newest.is_some_and(|new| survivor.is_news(new.revision) && backup.secrets.values().any(|old| old.key != new.key))
}

/// What a survivor has created, changed or deleted and the backup has not, as `kind/name`, some with a remark.
/// `first_operator` is the operator that the restore replaces.
pub(super) fn lost_changes(backup: &Registry, survivors: &[Survivor], first_operator: &Name, now: Wall) -> Vec<String> {
    let mut lost = BTreeSet::new();
    for survivor in survivors {
        lost.extend(Comparison { backup, later: &survivor.state.registry, survivor, now }.all(first_operator));
    }
    for name in erasures::erased(backup, survivors).into_iter().map(|(name, _)| name) {
        if !backup.has(Feature::Erasure) {
            lost.insert(format!("erasure/{name} (its attributes are back: erase it again after the upgrade)"));
        } else if survivors
            .iter()
            .all(|survivor| !survivor.state.registry.consumers.contains_key(&name) || survivor.is_stale)
        {
            lost.remove(&format!("consumer/{name}"));
        }
    }
    for later in survivors.iter().map(|survivor| &survivor.state.registry) {
        if !backup.has(Feature::BarredNames) && !later.barred_names.is_empty() {
            lost.insert("barred-names (the tokens of consumers that the backup lacks pass as subjects)".to_owned());
        }
        if !backup.has(Feature::OperatorSubjects)
            && later.operator_subjects.keys().any(|it| later.is_subject_revoked(it))
        {
            lost.insert("operator-subjects (revoked users can log in under another name)".to_owned());
        }
    }
    let names = revocations::blocked_names(backup, survivors, first_operator).left_out.into_iter();
    lost.extend(names.map(|one| format!("operator/{} (revoked, but can log in again)", one.name)));
    let keys = revocations::blocked_imports(backup, survivors).left_out.into_iter();
    lost.extend(keys.map(|key| {
        let state = if key.pause().is_some() { "paused" } else { "revoked" };
        format!("key/{} of {} ({state}, but can be imported again)", key.id, key.consumer())
    }));
    let consumers = revocations::blocked_consumers(backup, survivors).left_out.into_iter();
    lost.extend(consumers.map(|(name, _)| format!("consumer/{name} (disabled, but its tokens are accepted again)")));
    lost.into_iter().collect()
}

/// A backup and one survivor.
struct Comparison<'a> {
    backup: &'a Registry,
    later: &'a Registry,
    survivor: &'a Survivor,
    now: Wall,
}

impl Comparison<'_> {
    /// INVARIANT: a restore keeps or names every change that removed access. The patterns here have no `..`, so a new
    /// field of the state does not compile until it is in one of their groups.
    fn all(&self, first_operator: &Name) -> Vec<String> {
        // `quotas` takes over the counts. The other fields give no access.
        let State {
            registry,
            at: _,
            buckets: _,
            swept: _,
            audit: _,
            next_audit: _,
            requests: _,
            staged: _,
            history: _,
            audit_notes: _,
            key_uses: _,
            suspension_notices: _,
        } = &self.survivor.state;
        let Registry {
            // Named here. `revocations` also keeps some changes of consumers, operators and owners.
            documents: _,
            consumers: _,
            owners: _,
            operators: _,
            allowed_roles: _,
            adjustments: _,
            secrets: _,
            key_sets: _,
            suspensions: _,
            manual_suspensions: _,
            team_items: _,
            profile: _,
            split_returns: _,
            settings: _,
            takeover: _,
            leader_zones: _,
            // Kept by `revocations`. `keys` names the edits that it does not keep.
            keys: _,
            revocations: _,
            barred_names: _,
            operator_subjects: _,
            // They change only with a document or a consumer.
            limits: _,
            limit_plans: _,
            limit_terms: _,
            sharers: _,
            suspension_rules: _,
            // The new cluster has its own, so no old node, join token or CA is accepted.
            cluster: _,
            members: _,
            next_member: _,
            join_tokens: _,
            authorities: _,
            // They give no access. The new nodes start with empty caches.
            purges: _,
            addresses: _,
            shadow_suspensions: _,
            notes: _,
            canary: _,
            feature_level: _,
            // Revisions and indexes.
            revision,
            resources_revision: _,
            settings_revision: _,
            rules_revision: _,
            lifetimes: _,
            keys_by_consumer: _,
            keys_by_hash: _,
            keys_by_user: _,
            operators_by_certificate: _,
            revocations_by_end: _,
            suspensions_by_end: _,
        } = registry;
        if !self.survivor.is_news(*revision) {
            return Vec::new();
        }
        let mut lost = self.adjustments();
        lost.extend(self.documents().chain(self.consumers()).chain(self.owners()).chain(self.secrets()));
        lost.extend(self.operators(first_operator).chain(self.issuer_keys()).chain(self.suspensions()));
        lost.extend(keys::lost_edits(self.backup, self.survivor));
        lost.extend(self.split_returns().chain(self.settings()));
        lost
    }

    /// Whether the survivor changed or deleted an object, given its revision in the backup and in the survivor.
    fn is_its_change(&self, old: Option<u64>, new: Option<u64>) -> bool {
        match new {
            Some(revision) => self.survivor.is_news(revision),
            None => old.is_some_and(|revision| self.survivor.has_seen(revision)),
        }
    }

    fn documents(&self) -> impl Iterator<Item = String> {
        let keys = self.backup.documents.keys().chain(self.later.documents.keys());
        let changed = keys.filter(|key| {
            let [old, new] = [self.backup, self.later].map(|of| of.documents.get(*key));
            let [old, new] = [old, new].map(|one| one.map(|Document { bytes, revision }| (bytes, *revision)).unzip());
            self.is_its_change(old.1, new.1) && old.0 != new.0
        });
        changed.map(|(kind, name)| format!("{kind}/{name}"))
    }

    fn consumers(&self) -> impl Iterator<Item = String> {
        let names = self.backup.consumers.keys().chain(self.later.consumers.keys());
        let changed = names.filter(|name| {
            let [old, new] = [self.backup, self.later].map(|of| {
                let consumer = of.consumers.get(*name).map(|consumer| {
                    // `revocations` keeps a consumer disabled.
                    let Consumer { name: _, roles, attributes, certificates, enabled: _, revision } = &**consumer;
                    ((roles, attributes, certificates), *revision)
                });
                consumer.unzip()
            });
            self.is_its_change(old.1, new.1) && old.0 != new.0
        });
        changed.map(|name| format!("consumer/{name}"))
    }

    /// A change of owner has no revision, so on another branch of the history this can also name the backup's own.
    fn owners(&self) -> impl Iterator<Item = String> {
        let is_in_both = |resource: &&Ownable| {
            [self.backup, self.later].iter().all(|of| match resource {
                Ownable::Consumer(name) => of.consumers.contains_key(name),
                Ownable::Document(kind, name) => of.document(*kind, name).is_some(),
            })
        };
        self.backup.owners.keys().chain(self.later.owners.keys()).filter(is_in_both).filter_map(|resource| {
            let (old, new) = (self.backup.owners.get(resource), self.later.owners.get(resource));
            (old != new).then(|| format!("owner/{resource} (last {})", new.map_or("none", Name::as_str)))
        })
    }

    fn operators(&self, first_operator: &Name) -> impl Iterator<Item = String> {
        let kept = self.backup.operators.values().filter(move |old| old.name != *first_operator);
        kept.filter(|old| old.is_in_force(self.now)).filter_map(|old| {
            let new = self.later.operators.get(&old.name)?;
            // `certificates` has the current certificate and the replaced ones.
            let Operator {
                name,
                role,
                not_after,
                revoked_at,
                revision,
                certificate_sha256: _,
                replaced: _,
                created_at: _,
                logs_in: _,
            } = &**new;
            let allowed = self.later.allowed_roles.get(name);
            let is_withdrawn = |one: OperatorCertificate| self.now < one.not_after && new.end_of(&one.sha256).is_none();
            let is_kept = super::operators::is_amendable(self.backup, old);
            let team = self.later.team_of_operator(name);
            let remark = if revoked_at.is_some() || !self.survivor.is_news(*revision) {
                return None;
            } else if team != self.backup.team_of_operator(name) {
                match team {
                    Some(team) if is_kept && self.backup.is_team(team) && *role <= old.role => return None,
                    None if is_kept && !role.fits_team() && *role < old.role => return None,
                    Some(team) if is_kept && !self.backup.is_team(team) => {
                        format!("revoked, because its team {team} is lost")
                    }
                    Some(team) => format!("last was {} of the team {team}", role.as_str()),
                    None => "last had no team".to_owned(),
                }
            } else if *role > old.role || (*role < old.role && !is_kept) {
                format!("last had the role {}", role.as_str())
            } else if *role == old.role && allowed != self.backup.allowed_roles.get(name) {
                let roles: Vec<&str> = allowed.into_iter().flatten().map(Name::as_str).collect();
                format!("last could give the roles [{}]", roles.join(", "))
            } else if old.certificates().any(is_withdrawn) {
                if is_kept {
                    return None;
                }
                "a replaced certificate is accepted again".to_owned()
            } else if *not_after < old.not_after {
                format!("last expired at {}", time(not_after.0))
            } else {
                return None;
            };
            Some(format!("operator/{name} ({remark})"))
        })
    }

    fn adjustments(&self) -> Vec<String> {
        let (at, mut lost) = (self.survivor.state.at.wall, Vec::new());
        for id in self.later.adjustments.changed_since(&self.backup.adjustments) {
            let [old, new] =
                [self.backup, self.later].map(|of| of.adjustments.get(&id.limit, &id.subject).map(Arc::as_ref));
            if !self.is_its_change(old.map(|one| one.revision), new.map(|one| one.revision)) {
                continue;
            }
            let overridden = |one: &Adjustment| one.override_at(at).map(|rule| (rule, one.rule_until));
            let granted = |one: Option<&Adjustment>| one.map_or(0, |one| one.granted_at(at));
            let subject = resources::subject::text(&id.subject);
            if old.and_then(overridden) != new.and_then(overridden) {
                lost.push(format!("override/{} for {subject}", id.limit));
            }
            if granted(old) != granted(new) && !self.backup.takes_grants_of(self.later, &id, &self.survivor.deleted) {
                lost.push(format!("grant/{} for {subject} ({} instead of {})", id.limit, granted(old), granted(new)));
            }
        }
        lost
    }

    fn secrets(&self) -> impl Iterator<Item = String> {
        let changed = self.backup.secrets.keys().chain(self.later.secrets.keys()).filter(|name| {
            let [old, new] = [self.backup, self.later].map(|of| of.secrets.get(*name).map(|one| one.revision));
            self.is_its_change(old, new) && !resources::is_internal_secret(name)
        });
        changed.map(|name| format!("secret/{name}"))
    }

    /// A provider may have withdrawn a compromised key. `revocations` replaces the cluster's own keys.
    fn issuer_keys(&self) -> impl Iterator<Item = String> {
        let changed = self.backup.key_sets.iter().filter(|(issuer, old)| {
            let new = self.later.key_sets.get(*issuer);
            &*old.source != OWN_KEYS
                && new.is_some_and(|new| self.survivor.is_news(new.revision) && new.keys != old.keys)
        });
        changed.map(|(issuer, _)| format!("issuer-keys/{issuer} (the earlier keys apply until the next fetch)"))
    }

    fn suspensions(&self) -> impl Iterator<Item = String> {
        let begun =
            self.later.suspensions.iter().filter(|(_, one)| self.survivor.is_news(one.id) && self.now < one.until);
        let by_rule = begun.map(|((who, _), one)| {
            let who = format!("{} {}", who.kind(), units::text::escaped(&who.to_string()));
            format!("suspended/{who} (by {} until {})", one.rule, time(one.until.0))
        });
        let added = self.later.manual_suspensions.iter();
        let by_hand =
            added.filter(|(_, one)| self.survivor.is_news(one.id) && self.now < one.until).map(|(who, one)| {
                format!("suspended/{} {who} (by the operator {} until {})", who.kind(), one.by, time(one.until.0))
            });
        by_rule.chain(by_hand)
    }

    fn split_returns(&self) -> impl Iterator<Item = String> {
        let routes = self.later.split_returns.keys().filter(|route| !self.backup.split_returns.contains_key(*route));
        routes.map(|route| format!("split/{route} (was rolled back)"))
    }

    fn settings(&self) -> Option<String> {
        let [old, new] = [self.backup, self.later]
            .map(|of| (&of.settings, of.takeover.voter_timeout_ms, &of.profile, &of.leader_zones));
        let is_changed = self.survivor.is_news(self.later.settings_revision) && old != new;
        is_changed.then(|| "settings/cluster".to_owned())
    }
}
