//! Parses the subjects of audit entries. The core writes them as text, and digests cover them, so their forms never change.
//! The parser is here because the console sees entries only through the admin API, and cannot depend on the core.

/// What separates the items of a subject.
const SEPARATOR: &str = ", ";

/// One item of a subject that lists resources, such as `route/orders, -upstream/old`. A resource is `KIND/NAME`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditItem<'s> {
    /// A resource that was created or changed, or an item of an unknown form.
    Changed(&'s str),
    /// `-RESOURCE`
    Deleted(&'s str),
    /// `RESOURCE owned by OWNER` or `RESOURCE without an owner`: the resource and its new owner.
    Owned(&'s str, Option<&'s str>),
    /// `rollback of REVISION`
    Rollback(u64),
}

/// The subject of a grant, an override or a reset, such as `limit/monthly for acme: 5 of credit`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AuditAdjustment<'s> {
    /// The limit's name.
    pub limit: &'s str,
    /// The subject of the limit.
    pub subject: &'s str,
    /// What was done, in words.
    pub change: &'s str,
}

/// The items of a subject that lists resources.
pub fn items(subject: &str) -> impl Iterator<Item = AuditItem<'_>> {
    subject.split(SEPARATOR).map(item)
}

/// The text of the first `count` items. `None` unless the subject has more.
#[must_use]
pub fn first_items(subject: &str, count: usize) -> Option<&str> {
    let (end, _) = subject.match_indices(SEPARATOR).nth(count.checked_sub(1)?)?;
    subject.get(..end)
}

/// Whether a subject of any form names this resource.
#[must_use]
pub fn names(subject: &str, resource: &str) -> bool {
    subject.split([' ', ',']).any(|word| word.trim_start_matches('-') == resource)
}

/// The name or id with which a subject begins: `ci` of `ci as viewer of shop`.
#[must_use]
pub fn leading_name(subject: &str) -> &str {
    subject.split([' ', ',', ':']).next().unwrap_or_default()
}

/// The consumer's name in the subject of an action `consumer.*`, and the text after it.
#[must_use]
pub fn consumer(subject: &str) -> (&str, &str) {
    let (first, rest) = subject.split_at(subject.find(' ').unwrap_or(subject.len()));
    (first.rsplit('/').next().unwrap_or(first), rest)
}

/// The consumers that an entry deletes or erases.
pub fn deleted_consumers<'s>(action: &str, subject: &'s str) -> impl Iterator<Item = &'s str> {
    let can_delete = matches!(action, "resources.apply" | "consumer.delete" | "consumer.erase");
    items(subject).filter_map(move |item| match item {
        AuditItem::Deleted(resource) if can_delete => resource.strip_prefix("consumer/"),
        _ => None,
    })
}

/// The consumer that an entry erases.
#[must_use]
pub fn erased_consumer<'s>(action: &str, subject: &'s str) -> Option<&'s str> {
    if action == "consumer.erase" { deleted_consumers(action, subject).next() } else { None }
}

/// The revision that a change undid, given its first entry.
#[must_use]
pub fn rolled_back(action: &str, subject: &str) -> Option<u64> {
    match items(subject).next()? {
        AuditItem::Rollback(revision) if action == "resources.apply" => Some(revision),
        _ => None,
    }
}

/// Splits the subject of an import of several keys, `3 keys from ID`, into `3 keys` and the first id.
#[must_use]
pub fn imported_keys(subject: &str) -> Option<(&str, &str)> {
    subject.split_once(" from ")
}

/// Parses the subject of an adjustment. The change follows a colon, or precedes the limit.
#[must_use]
pub fn adjustment(subject: &str) -> Option<AuditAdjustment<'_>> {
    let (before, rest) = subject.split_once("limit/")?;
    let (limit, rest) = rest.split_once(" for ")?;
    let (subject, change) = rest.split_once(": ").unwrap_or((rest, before.trim_end_matches(" of ")));
    Some(AuditAdjustment { limit, subject, change })
}

fn item(text: &str) -> AuditItem<'_> {
    if let Some(revision) = text.strip_prefix("rollback of ").and_then(|revision| revision.parse().ok()) {
        AuditItem::Rollback(revision)
    } else if let Some((resource, owner)) = text.split_once(" owned by ") {
        AuditItem::Owned(resource, Some(owner))
    } else if let Some(resource) = text.strip_suffix(" without an owner") {
        AuditItem::Owned(resource, None)
    } else {
        text.strip_prefix('-').map_or(AuditItem::Changed(text), AuditItem::Deleted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUBJECT: &str = "rollback of 12, route/a, route/a owned by x, api/b without an owner, -consumer/acme";

    #[test]
    fn every_form_of_an_item_is_parsed() {
        let expected = [
            AuditItem::Rollback(12),
            AuditItem::Changed("route/a"),
            AuditItem::Owned("route/a", Some("x")),
            AuditItem::Owned("api/b", None),
            AuditItem::Deleted("consumer/acme"),
        ];
        assert_eq!(Vec::from_iter(items(SUBJECT)), expected);
        assert_eq!([first_items(SUBJECT, 2), first_items(SUBJECT, 5)], [Some("rollback of 12, route/a"), None]);
    }

    #[test]
    fn a_subject_counts_only_with_its_action() {
        assert_eq!([rolled_back("resources.apply", SUBJECT), rolled_back("secret.set", SUBJECT)], [Some(12), None]);
        assert_eq!(Vec::from_iter(deleted_consumers("resources.apply", SUBJECT)), ["acme"]);
        assert_eq!(deleted_consumers("token.revoke", SUBJECT).next(), None);
        assert_eq!(erased_consumer("consumer.erase", "-consumer/acme"), Some("acme"));
        assert_eq!(erased_consumer("consumer.delete", "-consumer/acme"), None);
    }
}
