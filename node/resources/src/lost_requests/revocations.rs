//! Tells a withdrawal of access from a mistake, for `apply --watch`. A change that names the caller is meant: it edits
//! or deletes a consumer, excludes a caller in a policy, stops accepting a team, or takes away an issuer or its keys.
//! The watch does not count those rejections, and its rollback leaves those resources as they are.

use crate::{
    Diagnostic, Removal, ResourceKind,
    document::{Issuer, Resource},
    history::RollbackDraft,
    parse::path_of,
    resource_set,
    route::is_judged,
};
use machine::{
    Name, Registry,
    history::ReplacedResources,
    resource::{Document, Kind},
};
use policy::{NamedCaller, Policy, StatementCallers};
use std::collections::{BTreeMap, BTreeSet};

impl RollbackDraft {
    /// This draft without what could admit a caller again whose access the revision withdrew. `registry` is the
    /// current one.
    #[must_use]
    pub fn keeping_revocations(mut self, registry: &Registry) -> Self {
        let created = if let Removal::These(created) = &self.removal { Some(created) } else { None };
        let undone = self.file.resources.keys().chain(created.into_iter().flatten());
        let policies = undone.filter(|(kind, _)| *kind == ResourceKind::Document(Kind::Policy));
        let has_policies = policies.clone().next().is_some();
        let exclusions = Exclusions::of_all(policies.map(|id| (&id.1, self.file.resources.get(id).cloned())), registry);
        // A `forbid` holds whatever else is restored, but any restored `permit` could replace a narrowed one.
        let narrows_permit = exclusions.values().any(|found| found.narrows_permit);
        // Consumers are kept, and the earlier policies were not written for their new roles and attributes.
        let is_edited = |((_, name), earlier): (&(ResourceKind, Name), &Resource)| {
            matches!((earlier, registry.consumers.get(name).map(|it| it.spec())), (Resource::Consumer(old), Some(new))
                if (&old.roles, &old.attributes) != (&new.roles, &new.attributes))
        };
        let keeps_all_policies = narrows_permit || self.file.resources.iter().any(is_edited);
        let excluding: BTreeSet<Name> = exclusions.into_keys().cloned().collect();
        // The policies that are kept may lack the `forbid` for a deleted route, or for a route's earlier attributes.
        let is_unguarded = |((_, name), earlier): (&(ResourceKind, Name), &Resource)| {
            let Resource::Route(old) = earlier else { return false };
            let current = read(Kind::Route, name, registry.document(Kind::Route, name));
            is_judged(old) && !matches!(current, Some(Resource::Route(new)) if new.attributes == old.attributes)
        };
        let keeps_a_policy = (has_policies && keeps_all_policies) || !excluding.is_empty();
        let keeps_everything = keeps_a_policy && self.file.resources.iter().any(is_unguarded);
        let is_kept = |(kind, name): &(ResourceKind, Name), earlier: Option<&Resource>| match kind {
            _ if keeps_everything => true,
            ResourceKind::Consumer | ResourceKind::Document(Kind::Team) => true,
            ResourceKind::Document(Kind::Policy) => keeps_all_policies || excluding.contains(name),
            ResourceKind::Document(Kind::Issuer) => {
                revokes_tokens(earlier, read(Kind::Issuer, name, registry.document(Kind::Issuer, name)).as_ref())
            }
            ResourceKind::Document(Kind::Route) => matches!(
                (earlier, read(Kind::Route, name, registry.document(Kind::Route, name))),
                (Some(Resource::Route(old)), Some(Resource::Route(new)))
                    if old.accept_teams.iter().any(|team| !new.accept_teams.contains(team))
                        || (!excluding.is_empty() && is_judged(&new) && !is_judged(old))
            ),
            ResourceKind::Document(_) => false,
        };
        let restored = self.file.resources.iter().filter(|(id, earlier)| is_kept(id, Some(earlier)));
        let mut kept: BTreeSet<(ResourceKind, Name)> = restored.map(|(id, _)| id.clone()).collect();
        if let Removal::These(created) = &mut self.removal {
            kept.extend(created.iter().filter(|id| is_kept(id, None)).cloned());
            created.retain(|id| !kept.contains(id));
        }
        self.file.resources.retain(|id, _| !kept.contains(id));
        self.file.owners.retain(|id, _| !kept.contains(id));
        let fields: BTreeSet<String> = kept.iter().map(|(kind, name)| path_of(*kind, name, "")).collect();
        self.warnings.retain(|warning| !fields.contains(&warning.field));
        let (file, message) = (self.file.name(), "is not rolled back, so that no caller regains access");
        let warning = |field| Diagnostic { file: file.clone(), line: 0, column: 0, field, message: message.to_owned() };
        self.warnings.extend(fields.into_iter().map(warning));
        self
    }
}

/// The callers that a change excluded in a policy. `registry` is a later state.
#[must_use]
pub fn excluded_callers(change: &ReplacedResources, registry: &Registry) -> BTreeSet<NamedCaller> {
    let policies = change.documents.iter().filter(|(kind, ..)| *kind == Kind::Policy);
    let earlier = policies.map(|(kind, name, earlier)| (name, read(*kind, name, earlier.as_ref())));
    Exclusions::of_all(earlier, registry).into_values().flat_map(|found| found.callers).collect()
}

/// Whether an issuer is deleted, or may no longer trust a key that it trusted.
pub(super) fn revokes_tokens(before: Option<&Resource>, after: Option<&Resource>) -> bool {
    let keeps_keys = |old: &Issuer, new: &Issuer| {
        (&old.jwks_url, &old.shared_secret, &old.saml) == (&new.jwks_url, &new.shared_secret, &new.saml)
            && old.introspection.is_some() == new.introspection.is_some()
            && old.public_keys.is_empty() == new.public_keys.is_empty()
            && old.public_keys.iter().all(|key| new.public_keys.contains(key))
    };
    match (before, after) {
        (Some(Resource::Issuer(old)), Some(Resource::Issuer(new))) => !keeps_keys(old, new),
        (Some(Resource::Issuer(_)), _) => true,
        _ => false,
    }
}

pub(super) fn read(kind: Kind, name: &Name, document: Option<&Document>) -> Option<Resource> {
    resource_set::stored(kind, name, document?).ok()
}

/// The callers that the change of one policy excludes.
struct Exclusions {
    callers: BTreeSet<NamedCaller>,
    /// Whether one of them only lacks a `permit`, and no `forbid` names it.
    narrows_permit: bool,
}

impl Exclusions {
    /// Those of each policy that has any, compared with its `earlier` text. A `permit` that has only moved to another
    /// policy excludes no caller. A moved `forbid` does, because restoring only its new policy would lose it.
    fn of_all<'n>(
        earlier: impl Iterator<Item = (&'n Name, Option<Resource>)>,
        registry: &Registry,
    ) -> BTreeMap<&'n Name, Self> {
        let (mut policies, mut added) = (Vec::new(), BTreeMap::<String, i64>::new());
        for (name, earlier) in earlier {
            let current = read(Kind::Policy, name, registry.document(Kind::Policy, name));
            let versions = [(earlier, -1), (current, 1)].map(|(policy, step)| {
                let Some(Resource::Policy(text)) = policy else { return Vec::new() };
                let statements = Policy::read(name, &text).map(|it| it.named_callers()).unwrap_or_default();
                statements.iter().for_each(|statement| *added.entry(statement.form.clone()).or_default() += step);
                statements
            });
            policies.push((name, versions));
        }
        let found = policies.into_iter().map(|(name, [mut before, mut after])| {
            for statements in [&mut before, &mut after] {
                statements.retain(|statement| !statement.permits || added.get(&statement.form) != Some(&0));
            }
            (name, Self::between(&before, &after, registry))
        });
        found.filter(|(_, found)| !found.callers.is_empty()).collect()
    }

    /// A caller is excluded if a new or edited `forbid` names it, or if it is named less often in its favour or more often
    /// against it. If the policy also begins to favour a consumer that does not exist, a name may only be mistyped, so
    /// other consumers count only if they are named against.
    fn between(before: &[StatementCallers], after: &[StatementCallers], registry: &Registry) -> Self {
        let unchanged: BTreeSet<&str> = before.iter().map(|statement| statement.form.as_str()).collect();
        let forbids =
            after.iter().filter(|statement| !statement.permits && !unchanged.contains(statement.form.as_str()));
        let against = forbids.flat_map(|statement| &statement.mentions).filter(|(_, favours)| !favours);
        let mut callers: BTreeSet<NamedCaller> = against.map(|(caller, _)| caller.clone()).collect();
        let forbidden = callers.len();

        let (before, after) = (favour(before), favour(after));
        let is_unknown = |caller: &NamedCaller| {
            !before.contains_key(caller)
                && matches!(caller, NamedCaller::Consumer(name) if !registry.consumers.contains_key(name.as_str()))
        };
        let is_mistyped = !before.is_empty() && after.iter().any(|(caller, count)| *count > 0 && is_unknown(caller));
        for caller in before.keys().chain(after.keys()) {
            let [was, is] = [&before, &after].map(|counts| counts.get(caller).copied().unwrap_or(0));
            if is < was && (is < 0 || !is_mistyped || !matches!(caller, NamedCaller::Consumer(_))) {
                callers.insert(NamedCaller::clone(caller));
            }
        }
        Self { narrows_permit: callers.len() > forbidden, callers }
    }
}

/// For each caller, the mentions in its favour less those against it.
fn favour(statements: &[StatementCallers]) -> BTreeMap<&NamedCaller, i64> {
    let mut counts = BTreeMap::new();
    for (caller, favours) in statements.iter().flat_map(|statement| &statement.mentions) {
        *counts.entry(caller).or_default() += if *favours { 1 } else { -1 };
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &str = "permit(principal, action, resource)";

    fn excluded(before: &str, after: &str) -> Vec<NamedCaller> {
        let [before, after] =
            [before, after].map(|text| Policy::read(&Name::new("p").unwrap(), text).unwrap().named_callers());
        Exclusions::between(&before, &after, &Registry::default()).callers.into_iter().collect()
    }

    #[test]
    fn only_a_policy_that_turns_against_a_named_consumer_excludes_it() {
        let rule =
            |effect: &str, name: &str| format!(r#"{effect}(principal == Consumer::"{name}", action, resource);"#);
        let (acme, beta, barred) = (rule("permit", "acme"), rule("permit", "beta"), rule("forbid", "acme"));
        for (before, after, is_excluded) in [
            (format!("{acme}{beta}"), beta.clone(), true),
            (format!("{ALL};"), barred.clone(), true),
            (barred.replace("action", r#"action == Action::"PUT""#), barred.clone(), true),
            (barred.clone(), format!("// A comment.\n{barred}{ALL};"), false),
            (acme.clone(), rule("permit", "acne"), false),
            (beta.clone(), format!("{beta}{barred}{}", rule("permit", "new")), true),
            (acme.clone(), acme.replace("resource", r#"resource == Route::"typo""#), false),
            (format!("{ALL};"), "forbid(principal, action, resource);".to_owned(), false),
        ] {
            let expected = Vec::from_iter(is_excluded.then(|| NamedCaller::Consumer("acme".to_owned())));
            assert_eq!(excluded(&before, &after), expected, "{before} -> {after}");
        }
    }

    #[test]
    fn every_way_to_name_a_caller_excludes_it_in_every_form() {
        for (test, is_named) in [
            (r#"principal == Consumer::"a""#, true),
            (r#"!(Subject::"id/a" != principal)"#, true),
            (r#"principal in [Subject::"id/a"]"#, true),
            (r#"[Consumer::"a"].contains(principal)"#, true),
            (r#"principal.subject like "a*""#, true),
            (r#"context.claims["email"] == "a@example.com""#, true),
            (r#"context.key_id == "a""#, true),
            (r#"context.client.isInRange(ip("192.0.2.0/24"))"#, true),
            (r#"principal in Role::"a""#, false),
            (r#"context.path == "/Consumer::""#, false),
        ] {
            for form in [
                "forbid(principal, action, resource) when { TEST }",
                "forbid(principal, action, resource) unless { !(TEST) }",
                "ALL unless { false || TEST }",
                "ALL when { true && !(TEST) }",
                "ALL when { (TEST) == false }",
                "ALL when { if TEST then false else true }",
            ] {
                let (open, closed) = (format!("{ALL};"), form.replace("ALL", ALL).replace("TEST", test) + ";");
                assert_eq!(excluded(&open, &closed).len(), usize::from(is_named), "{closed}");
                assert_eq!(excluded(&closed, &open), [], "{closed}");
            }
        }
    }
}
