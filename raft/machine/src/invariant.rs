//! The invariants that hold after every `apply`. Tests and simulations check them after each command. Records from a
//! file or another node are checked once, before they become a state. A running node does not check them otherwise.

use crate::{
    Feature,
    authority::Phase,
    cap::{
        AUDIT_ENTRIES_MAX, AUDIT_SUBJECT_BYTES_MAX, AUTHORITIES_MAX, BUCKETS_MAX, CERTIFICATE_BYTES_MAX,
        CERTIFICATES_PER_OPERATOR_MAX, CONSUMERS_MAX, DIVISIONS_MAX, DOCUMENTS_PER_KIND_MAX, HISTORY_BYTES_MAX,
        HISTORY_MAX, JOIN_TOKENS_MAX, KEY_SET_BYTES_MAX, KEY_SET_SOURCE_BYTES_MAX, KEYS_MAX, LABEL_BYTES_MAX,
        LABELS_MAX, MEMBER_TEXT_BYTES_MAX, MEMBERS_MAX, NOTE_BYTES_MAX, NOTES_MAX, OPERATOR_SUBJECTS_MAX,
        OPERATORS_MAX, PUBLIC_KEY_BYTES_MAX, PURGED_PATHS_MAX, REQUEST_AHEAD_MAX_MS, REQUESTS_MAX, REVOCATIONS_MAX,
        REVOKED_TEXT_BYTES_MAX, SEALED_BYTES_MAX, SECRETS_MAX, SHADOW_SUSPENSIONS_MAX, SHARES_MAX, STAGED_PARTS_MAX,
        SUBJECT_BYTES_MAX, SUSPENSION_NOTICES_MAX, SUSPENSIONS_MAX,
    },
    consumer::names::ConsumerNames,
    key::KeyOrigin,
    member::MemberStanding,
    operator::Role,
    registry::{KeyIndexEntry, Registry},
    resource::Kind,
    state::State,
    team::TeamItem,
};
use std::{collections::BTreeSet, fmt::Debug};

/// Checks the state for internal consistency.
///
/// # Errors
/// A description of the first violated invariant.
pub fn check(state: &State) -> Result<(), String> {
    find_broken(state)
        .map_err(|BrokenInvariant { rule, of }| if of.is_empty() { rule.to_owned() } else { format!("{rule}: {of}") })
}

/// A violated invariant.
#[derive(Debug)]
pub(crate) struct BrokenInvariant {
    pub(crate) rule: &'static str,
    /// The object that violates it.
    pub(crate) of: String,
}

/// Finds the first violated invariant.
fn find_broken(state: &State) -> Result<(), BrokenInvariant> {
    find_broken_record(state)?;
    audit_chain(state)?;
    key_indexes(&state.registry)
}

/// Finds the first invariant that the records violate. Derived data is not checked, because the caller that builds a
/// state from records derives it itself.
pub(crate) fn find_broken_record(state: &State) -> Result<(), BrokenInvariant> {
    let registry = &state.registry;
    if !registry.is_initialized() {
        let untouched = State { at: state.at, ..State::default() };
        return rule("before the first entry there is nothing", *state == untouched, &"");
    }
    let highest = registry.revision.max(registry.next_member).max(state.next_audit);
    rule("no counter is near its end", highest < u64::MAX / 2, &highest)?;
    cluster(registry)?;
    consumers(registry)?;
    keys(registry)?;
    documents(registry)?;
    operators(registry)?;
    members(registry)?;
    takeover(registry)?;
    authorities_and_tokens(registry)?;
    audit(state)?;
    history(state)?;
    requests(state)?;
    limits(registry)?;
    state.broken_billing_rule().map_or(Ok(()), |broken| rule(broken, false, &""))?;
    key_sets(registry)?;
    address_sets(registry)?;
    revocations(registry)?;
    secrets(registry)?;
    purges(registry)?;
    split_returns(registry)?;
    suspensions(registry)?;
    shadows_and_notices(state)?;
    notes(registry)?;
    owners(registry)?;
    teams(state)?;
    rule("creations and deletions fit the resources", registry.lifetimes.fits(registry), &"")?;
    staged(state)?;
    buckets(state)
}

fn staged(state: &State) -> Result<(), BrokenInvariant> {
    cap("there are not too many staged parts", state.staged.len(), STAGED_PARTS_MAX)?;
    let first = state.staged.values().next().map(|part| part.stage);
    (0..).zip(&state.staged).try_for_each(|(number, (filed, part))| {
        rule("staged parts are of one stage, and none is missing", *filed == number && Some(part.stage) == first, filed)
    })
}

fn rule(rule: &'static str, holds: bool, of: &dyn Debug) -> Result<(), BrokenInvariant> {
    if holds { Ok(()) } else { Err(BrokenInvariant { rule, of: format!("{of:?}") }) }
}

fn revision(registry: &Registry, revision: u64, of: &dyn Debug) -> Result<(), BrokenInvariant> {
    rule("nothing is newer than the cluster, or older than it", (1..=registry.revision).contains(&revision), of)
}

fn cap(what: &'static str, count: usize, cap: usize) -> Result<(), BrokenInvariant> {
    rule(what, count <= cap, &count)
}

fn cluster(registry: &Registry) -> Result<(), BrokenInvariant> {
    rule("the settings are valid", registry.settings.check().is_ok(), &registry.settings)?;
    revision(registry, registry.settings_revision, &"settings")?;
    rule("the resources are not newer than the cluster", registry.resources_revision <= registry.revision, &"")
}

fn consumers(registry: &Registry) -> Result<(), BrokenInvariant> {
    cap("there are not too many consumers", registry.consumers.len(), CONSUMERS_MAX)?;
    rule("barred names are within their bounds", registry.barred_names.fits(registry.revision), &"")?;
    registry.consumers.iter().try_for_each(|(name, consumer)| {
        rule("a consumer is filed under its name", consumer.name == *name, name)?;
        revision(registry, consumer.revision, name)?;
        rule("the resources are as new as each consumer", consumer.revision <= registry.plan_revision(), name)?;
        let labels = consumer.roles.len().max(consumer.attributes.len());
        let longest = consumer.attributes.values().map(String::len).max().unwrap_or(0);
        rule("a consumer has no more than its bounds", labels <= LABELS_MAX && longest <= LABEL_BYTES_MAX, name)
    })
}

fn keys(registry: &Registry) -> Result<(), BrokenInvariant> {
    cap("there are not too many keys", registry.keys.len(), KEYS_MAX)?;
    let names = ConsumerNames::of(registry);
    registry.keys.iter().try_for_each(|key| {
        revision(registry, key.revision, &key.id)?;

        rule("a key has a consumer", names.get(key.consumer()).is_some(), &key.id)?;
        let scopes = key.scopes().map_or(1, |scopes| scopes.len());
        rule("no scopes are stored as none", scopes > 0, &key.id)?;
        rule("a key has no more than its bounds", scopes <= LABELS_MAX, &key.id)?;
        let label = key.label().map_or(0, str::len);
        rule("a key has no more than its bounds", label <= LABEL_BYTES_MAX, &key.id)?;
        let is_found = key.origin != KeyOrigin::Password || key.label().is_some();
        rule("a password has a user name", is_found, &key.id)?;
        let ends = key.previous().is_none_or(|previous| previous.not_after.is_some());
        rule("the secret before has an end", ends, &key.id)
    })
}

/// Every key is in the indexes it belongs to, and the indexes hold nothing else.
fn key_indexes(registry: &Registry) -> Result<(), BrokenInvariant> {
    let (mut hashes, mut users) = (0, 0);
    registry.keys.iter().try_for_each(|key| {
        let listed = registry.keys_by_consumer.contains_key(&KeyIndexEntry::under(key.consumer(), key.id));
        rule("a key is listed under its consumer", listed, &key.id)?;
        if let Some(user) = key.user() {
            users += 1;
            let found = registry.key_of_user(user).map(|key| key.id);
            rule("a key with a password is found by its user name", found == Some(key.id), &key.id)?;
        }
        if key.origin != KeyOrigin::Imported {
            return Ok(());
        }
        key.secrets().try_for_each(|secret| {
            hashes += 1;
            let found = registry.key_of_hash(&secret.hash).map(|key| key.id);
            rule("an imported key is found by its hash", found == Some(key.id), &key.id)
        })
    })?;
    let listed = registry.keys_by_consumer.len();
    rule("no key is listed under a consumer that is not its own", listed == registry.keys.len(), &listed)?;
    rule("no user name finds a key that is not its own", registry.keys_by_user.len() == users, &users)?;
    rule("no hash finds a key that is not its own", registry.keys_by_hash.len() == hashes, &hashes)
}

fn documents(registry: &Registry) -> Result<(), BrokenInvariant> {
    for kind in Kind::ALL {
        cap("there are not too many documents", registry.documents_of(kind).count(), DOCUMENTS_PER_KIND_MAX)?;
    }
    registry.documents.iter().try_for_each(|(name, document)| {
        let (kind, _) = name;
        revision(registry, document.revision, name)?;
        rule("the resources are as new as each document", document.revision <= registry.resources_revision, name)?;
        rule("a document is not too long", document.bytes.len() <= kind.bytes_max(), name)
    })
}

fn operators(registry: &Registry) -> Result<(), BrokenInvariant> {
    cap("there are not too many operators", registry.operators.len(), OPERATORS_MAX)?;
    registry.operators.iter().try_for_each(|(name, operator)| {
        rule("an operator is filed under its name", operator.name == *name, name)?;
        revision(registry, operator.revision, name)?;
        let certificates = operator.certificates().count();
        rule("an operator has not too many certificates", certificates <= CERTIFICATES_PER_OPERATOR_MAX, name)?;
        let finds = |sha256: &[u8; 32]| registry.operators_by_certificate.get(sha256) == Some(name);
        let found = operator.certificates().all(|certificate| finds(&certificate.sha256));
        rule("an operator is found by its certificates", found, name)
    })?;
    cap("there are not too many users of operators", registry.operator_subjects.len(), OPERATOR_SUBJECTS_MAX)?;
    let mut bound = BTreeSet::new();
    registry.operator_subjects.values().flatten().try_for_each(|name| {
        let logs_in = registry.operators.get(name).is_some_and(|operator| operator.logs_in);
        rule("a user has an operator of its own, which logs in", logs_in && bound.insert(name), name)
    })?;
    let found = registry.operators_by_certificate.len();
    let certificates: usize = registry.operators.values().map(|operator| operator.certificates().count()).sum();
    rule("no certificate finds an operator that is not its own", found == certificates, &found)?;
    let mut present = registry.operators.values().filter(|operator| operator.revoked_at.is_none());
    rule("there is an admin", present.any(|operator| operator.role == Role::Admin), &"")
}

fn members(registry: &Registry) -> Result<(), BrokenInvariant> {
    cap("there are not too many members", registry.members.len(), MEMBERS_MAX)?;
    let mut names = BTreeSet::new();
    registry.members.iter().try_for_each(|(id, member)| {
        rule("a member is filed under its number", member.id == *id, id)?;
        revision(registry, member.revision, id)?;
        rule("a number is not used again", *id > 0 && *id < registry.next_member, id)?;
        rule("members have names of their own", member.is_leaving() || names.insert(&member.name), id)?;
        let supports = member.is_leaving() || member.feature_level_max >= registry.feature_level;
        rule("every member supports the feature level", supports, id)?;
        let zone = member.zone.as_deref().unwrap_or_default();
        let texts = [&member.address, &member.gateway_address, &member.gateway_tls_address, &member.ops_address];
        let mut texts = texts.map(String::as_str).into_iter().chain([zone, member.version.as_str()]);
        rule("a member's texts are not too long", texts.all(|text| text.len() <= MEMBER_TEXT_BYTES_MAX), id)?;
        rule("a member's public key is not too long", member.public_key.len() <= PUBLIC_KEY_BYTES_MAX, id)?;
        rule("no member of a pool may vote", member.pool.is_none() || member.standing != MemberStanding::Eligible, id)
    })?;
    let mut members = registry.members.values();
    rule("there is a member that may vote", members.any(|member| member.standing == MemberStanding::Eligible), &"")
}

fn authorities_and_tokens(registry: &Registry) -> Result<(), BrokenInvariant> {
    cap("there are not too many authorities", registry.authorities.len(), AUTHORITIES_MAX)?;
    registry.authorities.iter().try_for_each(|(sha256, authority)| {
        rule("an authority is filed under its hash", authority.sha256 == *sha256, sha256)?;
        revision(registry, authority.revision, sha256)?;
        let bytes = authority.certificate_pem.len();
        rule("a certificate is not too long", bytes <= CERTIFICATE_BYTES_MAX, sha256)
    })?;
    let active = registry.authorities.values().filter(|authority| authority.phase == Phase::Active).count();
    rule("exactly one authority is active", active == 1, &active)?;
    cap("there are not too many join tokens", registry.join_tokens.len(), JOIN_TOKENS_MAX)?;
    registry.join_tokens.iter().try_for_each(|(hash, token)| {
        rule("a join token is filed under its key", token.spec.public_key == *hash, hash)?;
        let used_by_a_member = token.used_by.is_none_or(|by| by > 0 && by < registry.next_member);
        rule("a join token was used by a node", used_by_a_member, hash)
    })
}

fn audit(state: &State) -> Result<(), BrokenInvariant> {
    let most = usize::try_from(AUDIT_ENTRIES_MAX).unwrap_or(usize::MAX);
    cap("the audit log is not too long", state.audit.len(), most)?;
    let first = state.next_audit.checked_sub(state.audit.len() as u64);
    rule("audit entries are counted", first.is_some(), &state.next_audit)?;
    let may_continue = state.registry.has(Feature::WholeSubjects);
    let mut last_revision = 0;
    for ((number, entry), expected) in state.audit.iter().zip(first.unwrap_or(0)..) {
        rule("the audit log has no gap", *number == expected, number)?;
        let continues = may_continue && entry.to_revision == last_revision;
        rule("audit entries are in order of revision", entry.to_revision > last_revision || continues, number)?;
        rule("the audit log is not newer than the cluster", entry.to_revision <= state.registry.revision, number)?;
        let before = entry.from_revision.is_none_or(|from| from < entry.to_revision);
        rule("a change makes a later revision", before, number)?;
        rule("an audit entry is not too long", entry.subject.len() <= AUDIT_SUBJECT_BYTES_MAX, number)?;
        last_revision = entry.to_revision;
    }
    Ok(())
}

fn history(state: &State) -> Result<(), BrokenInvariant> {
    let history = &state.history;
    cap("not too many changes are kept", history.changes.len(), HISTORY_MAX)?;
    let bytes = history.changes.values().map(|change| change.bytes()).fold(0, usize::saturating_add);
    rule("what changes have replaced is counted", bytes == history.bytes, &bytes)?;
    cap("not too much of the past is kept", bytes, HISTORY_BYTES_MAX)?;
    let newest = history.changes.get_max().map_or(0, |(revision, _)| *revision);
    rule("no change is newer than the cluster", newest <= state.registry.revision, &newest)?;
    let times = history.changes.values().map(|change| change.at);
    rule("changes are in order of time", times.is_sorted(), &"")
}

/// Checks only the last link. The state is checked after each command, so every link was once the last.
fn audit_chain(state: &State) -> Result<(), BrokenInvariant> {
    let mut newest = state.audit.iter().rev().map(|(number, entry)| (*number, entry));
    let Some((number, last)) = newest.next() else { return Ok(()) };
    let is_chained = last.previous.is_some() == (state.registry.has(Feature::AuditChain));
    rule("the newest audit entry is in the chain, if there is one", is_chained, &number)?;
    let is_linked = newest.next().is_none_or(|(before, entry)| last.previous == entry.digest(before));
    rule("an audit entry carries the digest of the one before it", is_linked, &number)
}

fn requests(state: &State) -> Result<(), BrokenInvariant> {
    cap("not too many requests are remembered", state.requests.len(), REQUESTS_MAX)?;
    let latest = state.at.wall.plus_ms(REQUEST_AHEAD_MAX_MS);
    let is_ahead = state.requests.has_any_after(latest);
    rule("no remembered request is far ahead of the cluster", !is_ahead, &"")
}

/// Every limit has its document and its rule.
fn limits(registry: &Registry) -> Result<(), BrokenInvariant> {
    let suspensions = registry.documents_of(Kind::Suspension);
    let documents: BTreeSet<_> = registry.documents_of(Kind::Limit).chain(suspensions).map(|(name, _)| name).collect();
    rule("every limit has a document and a rule", registry.limits.keys().eq(documents), &"")?;
    registry.limits.iter().try_for_each(|(name, limit)| {
        rule("a limit's rule is one", limit.rule.check().is_ok(), name)?;
        let generation = (1..=registry.revision).contains(&limit.generation);
        rule("each generation of a limit took a revision", generation, name)
    })
}

/// Every issuer has at most one key set, and no key set outlives its issuer.
fn key_sets(registry: &Registry) -> Result<(), BrokenInvariant> {
    registry.key_sets.iter().try_for_each(|(name, keys)| {
        let has_document = registry.document(Kind::Issuer, name).is_some();
        rule("keys belong to an issuer that is there", has_document, name)?;
        revision(registry, keys.revision, name)?;
        let fits = keys.keys.len() <= KEY_SET_BYTES_MAX && keys.source.len() <= KEY_SET_SOURCE_BYTES_MAX;
        rule("the keys of an issuer are not too long", fits, name)
    })
}

fn address_sets(registry: &Registry) -> Result<(), BrokenInvariant> {
    registry.addresses.sets.iter().try_for_each(|(name, set)| {
        rule("addresses belong to an upstream that is there", registry.document(Kind::Upstream, name).is_some(), name)?;
        rule("addresses have a term", registry.addresses.terms.contains_key(&set.operator), name)
    })
}

fn revocations(registry: &Registry) -> Result<(), BrokenInvariant> {
    cap("there are not too many revocations", registry.revocations.len(), REVOCATIONS_MAX)?;
    registry.revocations.iter().try_for_each(|(what, revocation)| {
        revision(registry, revocation.revision, what)?;
        rule("what is revoked is not too long", what.longest_text() <= REVOKED_TEXT_BYTES_MAX, what)?;
        let filed = registry.revocations_by_end.contains(&(revocation.kept_until, what.clone()));
        rule("a revocation is filed under its end", filed, what)
    })?;
    let filed = registry.revocations_by_end.len();
    rule("nothing else is filed under an end", filed == registry.revocations.len(), &filed)
}

fn secrets(registry: &Registry) -> Result<(), BrokenInvariant> {
    cap("there are not too many secrets", registry.secrets.len(), SECRETS_MAX)?;
    registry.secrets.iter().try_for_each(|(name, secret)| {
        revision(registry, secret.revision, name)?;
        rule("a secret is not too long", secret.sealed.len() <= SEALED_BYTES_MAX, name)
    })
}

fn purges(registry: &Registry) -> Result<(), BrokenInvariant> {
    registry.purges.iter().try_for_each(|(route, purges)| {
        let is_route = registry.document(Kind::Route, route).is_some();
        rule("only routes that exist have purges", is_route, route)?;
        rule("a route has not too many purges", purges.paths.len() <= PURGED_PATHS_MAX, route)?;
        let newest = purges.paths.values().fold(purges.all, |newest, purged| newest.max(*purged));
        revision(registry, newest, route)
    })
}

fn split_returns(registry: &Registry) -> Result<(), BrokenInvariant> {
    registry.split_returns.iter().try_for_each(|(route, revision)| {
        let is_its_own = registry.document(Kind::Route, route).is_some_and(|document| document.revision == *revision);
        rule("only a route that has not changed since has a split that went back", is_its_own, route)
    })
}

fn shadows_and_notices(state: &State) -> Result<(), BrokenInvariant> {
    let (registry, notices) = (&state.registry, &state.suspension_notices.queued);
    cap("there are not too many shadow suspensions", registry.shadow_suspensions.len(), SHADOW_SUSPENSIONS_MAX)?;
    registry.shadow_suspensions.iter().try_for_each(|((name, who), entry)| {
        revision(registry, entry.id, who)?;
        let has_rule = registry.suspension_rules.get(name).is_some_and(|it| it.options.is_shadow);
        rule("a shadow suspension has a shadow rule", has_rule, who)
    })?;
    cap("there are not too many notices of suspensions", notices.len(), SUSPENSION_NOTICES_MAX)?;
    let usage = &state.buckets.usage;
    notices.keys().try_for_each(|number| {
        let is_its_own = *number < usage.counters.next_notice && !usage.notices.contains_key(number);
        rule("a notice has a number of its own", is_its_own, number)
    })
}

fn suspensions(registry: &Registry) -> Result<(), BrokenInvariant> {
    let documents = registry.documents_of(Kind::Suspension).map(|(name, _)| name);
    rule("every suspension's document has a rule", registry.suspension_rules.keys().eq(documents), &"")?;
    cap("there are not too many suspensions", registry.suspensions.len(), SUSPENSIONS_MAX)?;
    registry.suspensions.iter().try_for_each(|(key @ (who, _), suspension)| {
        revision(registry, suspension.id, who)?;
        let has_rule = registry.suspension_rules.get(&suspension.rule).is_some_and(|it| !it.options.is_shadow);
        rule("no suspension outlives its rule", has_rule, who)?;
        let filed = registry.suspensions_by_end.contains(&(suspension.until, key.clone()));
        rule("a suspension is filed under its end", filed, who)
    })?;
    let filed = registry.suspensions_by_end.len();
    rule("nothing else is filed under the end of a suspension", filed == registry.suspensions.len(), &filed)
}

fn takeover(registry: &Registry) -> Result<(), BrokenInvariant> {
    let crate::spare::Takeover { voter_timeout_ms, former_voters } = &registry.takeover;
    rule("the voter timeout is in range", crate::spare::Takeover::accepts(*voter_timeout_ms), voter_timeout_ms)?;
    former_voters.iter().try_for_each(|id| rule("a former voter is a member", registry.members.contains_key(id), id))
}

fn teams(state: &State) -> Result<(), BrokenInvariant> {
    let registry = &state.registry;
    for (item, team) in &registry.team_items {
        let is_there = match item {
            TeamItem::Operator(name) => registry.operators.get(name).is_some_and(|it| it.role.fits_team()),
            // Below this level, deleting a certificate leaves the item of its key behind.
            TeamItem::Secret(name) if crate::secret::certificate_of(name).is_some() => {
                !registry.has(Feature::CertificateTeams)
            }
            TeamItem::Secret(name) | TeamItem::FormerSecret(name, _) => registry.secrets.contains_key(name),
            TeamItem::Disabled(name) => registry.consumers.get(name).is_some_and(|it| !it.enabled),
            TeamItem::SignUp(name) => registry.owner_of_consumer(name) == Some(team),
            TeamItem::FormerSignUp(revision, _) => *revision <= registry.revision,
            TeamItem::DeletedLimit(name) | TeamItem::FormerLimit(name, _) => {
                registry.document(Kind::Limit, name).is_none()
            }
        };
        rule("what a team has exists, and fits a team", is_there, team)?;
    }
    rule("the rules are not newer than the cluster", registry.rules_revision <= registry.revision, &"")?;
    cap("each audit note has an entry", state.audit_notes.len(), state.audit.len())
}

fn owners(registry: &Registry) -> Result<(), BrokenInvariant> {
    registry.owners.keys().try_for_each(|of| rule("an owner has its resource", registry.has_resource(of), of))?;
    registry.allowed_roles.iter().try_for_each(|(name, roles)| {
        let is_provisioner = registry.operators.get(name).is_some_and(|it| it.role == Role::Provisioner);
        rule("allowed roles are a provisioner's, and bounded", is_provisioner && roles.len() <= LABELS_MAX, name)
    })
}

fn notes(registry: &Registry) -> Result<(), BrokenInvariant> {
    cap("there are not too many notes", registry.notes.len(), NOTES_MAX)?;
    registry.notes.iter().try_for_each(|(name, note)| {
        revision(registry, note.revision, name)?;
        rule("a note is not too long", note.bytes.len() <= NOTE_BYTES_MAX, name)
    })
}

/// A bucket whose limit was deleted is swept a few entries later. Until then it must be consistent on its own.
fn buckets(state: &State) -> Result<(), BrokenInvariant> {
    let buckets = &state.buckets;
    cap("there are not too many buckets", buckets.buckets.len(), BUCKETS_MAX)?;
    rule("no allowance number is near its end", buckets.next_allowance < u64::MAX / 2, &buckets.next_allowance)?;
    buckets.buckets.iter().try_for_each(|(id, bucket)| {
        rule("a bucket's subject is not too long", id.subject.len() <= SUBJECT_BYTES_MAX, id)?;
        rule("a bucket holds no more than its burst", bucket.check(buckets.next_allowance, state.at), id)?;
        rule("a bucket is of a rule that there was", bucket.generation() <= state.registry.revision, id)
    })?;
    let shares = buckets.buckets.values().map(|bucket| bucket.shares().len()).sum::<usize>();
    let granted = || buckets.buckets.values().flat_map(|it| it.shares().iter()).filter(|it| !it.is_implicit()).count();
    let are_few = shares <= SHARES_MAX || granted() <= SHARES_MAX;
    rule("standing shares are counted", shares == buckets.shares && are_few, &shares)?;
    cap("there are not too many divisions", buckets.divisions.len(), DIVISIONS_MAX)?;
    buckets.divisions.iter().try_for_each(|(name, division)| {
        rule("a rate is divided as it can be", division.check(buckets.next_allowance, state.at.tick), name)?;
        let is_tenant = |node| buckets.tenancies.get(&node).is_some_and(|tenancy| tenancy.process.is_some());
        let mut holders = division.seats.iter().filter_map(|seat| seat.holder);
        rule("only tenants hold seats", holders.all(|(node, _)| is_tenant(node)), name)
    })?;
    let are_sound = buckets.places.check(buckets.next_allowance, state.at, &buckets.tenancies);
    rule("places are held as they can be granted", are_sound, &buckets.places.buckets.len())?;
    // This is a property of the code and not of stored bytes, so a starting node does not pay for it.
    let is_same = !cfg!(debug_assertions) || buckets.are_skipped_rightly(&state.registry, state.at);
    rule("a sweep skips only buckets that it would not change", is_same, &state.at)?;
    let mut known = buckets.sessions.keys().chain(buckets.tenancies.keys());
    known.try_for_each(|id| {
        rule("only members are known to ask for allowances", state.registry.members.contains_key(id), id)
    })
}
