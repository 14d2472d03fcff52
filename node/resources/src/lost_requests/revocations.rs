//! Tells a withdrawal of access from a mistake, for `apply --watch`. A change that names the caller is meant: it edits
//! or deletes a consumer, excludes a consumer in a policy, stops accepting a team, or takes away an issuer or its keys.
//! The watch does not count those rejections, and its rollback leaves those resources as they are.

use crate::{
    Diagnostic, Removal, ResourceKind,
    document::{Issuer, Resource},
    history::RollbackDraft,
    parse::path_of,
    resource_set,
};
use machine::{
    Name, Registry,
    history::ReplacedResources,
    resource::{Document, Kind},
};
use std::collections::{BTreeMap, BTreeSet};

impl RollbackDraft {
    /// This draft without what could admit a caller again whose access the revision withdrew. `registry` is the
    /// current one.
    #[must_use]
    pub fn keeping_revocations(mut self, registry: &Registry) -> Self {
        let is_kept = |(kind, name): &(ResourceKind, Name), earlier: Option<&Resource>| match kind {
            ResourceKind::Consumer | ResourceKind::Document(Kind::Team) => true,
            ResourceKind::Document(kind @ (Kind::Issuer | Kind::Policy)) => {
                let current = read(*kind, name, registry.document(*kind, name));
                revokes_tokens(earlier, current.as_ref()) || !excluded(earlier, current.as_ref(), registry).is_empty()
            }
            ResourceKind::Document(Kind::Route) => matches!(
                (earlier, read(Kind::Route, name, registry.document(Kind::Route, name))),
                (Some(Resource::Route(old)), Some(Resource::Route(new)))
                    if old.accept_teams.iter().any(|team| !new.accept_teams.contains(team))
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

/// The consumers that a change excluded by name in a policy. `registry` is a later state.
#[must_use]
pub fn excluded_consumers(change: &ReplacedResources, registry: &Registry) -> BTreeSet<String> {
    let policies = change.documents.iter().filter(|(kind, ..)| *kind == Kind::Policy);
    let names = policies.flat_map(|(kind, name, earlier)| {
        let [earlier, current] = [earlier.as_ref(), registry.document(*kind, name)].map(|it| read(*kind, name, it));
        excluded(earlier.as_ref(), current.as_ref(), registry)
    });
    names.collect()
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

/// The consumers that a policy names less often in its favour, or more often against it. If it also begins to favour
/// a consumer that does not exist, a name may only be mistyped, so only those count that it names against them.
fn excluded(before: Option<&Resource>, after: Option<&Resource>, registry: &Registry) -> Vec<String> {
    let [before, after] = [before, after].map(|policy| match policy {
        Some(Resource::Policy(text)) => favour(text),
        _ => BTreeMap::new(),
    });
    let is_unknown = |name: &str| !before.contains_key(name) && !registry.consumers.contains_key(name);
    let is_mistyped = !before.is_empty() && after.iter().any(|(name, count)| *count > 0 && is_unknown(name));
    let count = |counts: &BTreeMap<&str, i64>, name: &str| counts.get(name).copied().unwrap_or(0);
    let names = before.keys().chain(after.keys()).filter(|name| count(&after, name) < count(&before, name));
    names.filter(|name| !is_mistyped || count(&after, name) < 0).map(|name| (*name).to_owned()).collect()
}

/// For each consumer in a policy, its mentions in a `permit` less those in a `forbid`. `unless` turns the sign.
fn favour(policy: &str) -> BTreeMap<&str, i64> {
    let mut counts = BTreeMap::new();
    let (mut effect, mut sign) = (1, 1);
    for line in policy.lines().filter(|line| !line.trim_start().starts_with("//")) {
        // Code and string literals alternate.
        let mut parts = line.split('"');
        while let Some(code) = parts.next() {
            for word in code.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_') {
                match word {
                    "permit" => (effect, sign) = (1, 1),
                    "forbid" => (effect, sign) = (-1, -1),
                    "when" => sign = effect,
                    "unless" => sign = -effect,
                    _ => {}
                }
            }
            if let Some(name) = parts.next().filter(|_| code.trim_end().ends_with("Consumer::")) {
                *counts.entry(name).or_default() += sign;
            }
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_policy_that_turns_against_a_named_consumer_excludes_it() {
        let rule =
            |effect: &str, name: &str| format!(r#"{effect}(principal == Consumer::"{name}", action, resource);"#);
        let (acme, beta) = (rule("permit", "acme"), rule("permit", "beta"));
        let all = "permit(principal, action, resource)";
        for (before, after, expected) in [
            (format!("{acme}{beta}"), beta.clone(), vec!["acme"]),
            (String::new(), rule("forbid", "acme"), vec!["acme"]),
            (format!("{all};"), format!(r#"{all} unless {{ principal == Consumer::"acme" }};"#), vec!["acme"]),
            (acme.clone(), rule("permit", "acne"), vec![]),
            (beta.clone(), format!("{beta}{}{}", rule("forbid", "acme"), rule("permit", "new")), vec!["acme"]),
            (acme.clone(), acme.replace("resource", r#"resource == Route::"typo""#), vec![]),
            (format!("{all};"), "forbid(principal, action, resource);".to_owned(), vec![]),
        ] {
            let [old, new] = [&before, &after].map(|text| Resource::Policy(text.as_str().into()));
            assert_eq!(excluded(Some(&old), Some(&new), &Registry::default()), expected, "{before} -> {after}");
        }
    }
}
