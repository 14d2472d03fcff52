//! Audit entries as sentences: "ada revoked a key of acme".

use crate::{
    html::{Html, html},
    parts::{code, link},
};
use proto::admin::{AuditEntry, NodeStatus};
use units::Span;
use units::audit::{self, AuditAdjustment, AuditItem};

/// Ends the subject of a change whose further entries are left out.
pub(super) const CONTINUED: &str = " and more";

/// How an action's subject is shown after its words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SubjectForm {
    /// As it is, in monospace.
    Code,
    /// As it is, as a part of the sentence.
    Text,
    /// Not at all, because the words say everything.
    Omitted,
    /// A consumer's name, possibly after a sign and `consumer/`, and before what has changed.
    Consumer,
    /// A key's id. The entry names its consumer.
    Key,
    /// `limit/NAME for SUBJECT: WHAT`
    Adjustment,
    /// A list of resources.
    Resources,
}

use SubjectForm::{Adjustment, Code, Consumer, Key, Omitted, Resources, Text};

/// The words of each action. INVARIANT: every action of the core has a row. Watched by `every_action_has_words`.
const WORDS: &[(&str, &str, SubjectForm)] = &[
    ("authority.add", "added the certificate authority", Code),
    ("authority.remove", "removed the certificate authority", Code),
    ("authority.set_phase", "advanced the rotation of the certificate authority", Code),
    ("cache.purge", "purged the cache of the route", Code),
    ("canary.issue", "issued a canary key", Omitted),
    ("canary.revoke", "revoked the canary key", Omitted),
    ("certificate.revoke", "revoked the client certificate", Code),
    ("cluster.finalize_upgrade", "finalized the upgrade to", Text),
    ("cluster.initialize", "created the cluster", Omitted),
    ("cluster.restore", "restored a backup as the cluster", Code),
    ("consumer.create", "signed up", Consumer),
    ("consumer.delete", "deleted the consumer", Consumer),
    ("consumer.disable", "disabled the consumer", Consumer),
    ("consumer.enable", "enabled the consumer", Consumer),
    ("consumer.erase", "erased the consumer", Consumer),
    ("consumer.release", "released the name of the deleted consumer", Text),
    ("consumer.update", "changed the consumer", Consumer),
    ("issuer.keys", "stored new keys of the issuer", Code),
    ("join_token.create", "created the join token", Code),
    ("join_token.revoke", "revoked the join token", Code),
    ("key.create", "created", Key),
    ("key.import", "imported", Key),
    ("key.pause", "paused", Key),
    ("key.resume", "resumed", Key),
    ("key.revoke", "revoked", Key),
    ("key.rotate", "rotated", Key),
    ("key.update", "changed", Key),
    ("key.used", "recorded the last use of keys", Omitted),
    ("limit.book_local", "booked the use that a node counted without the cluster", Omitted),
    ("limit.grant", "made a grant to", Adjustment),
    ("limit.notified", "delivered usage notices", Omitted),
    ("limit.override", "changed the override of", Adjustment),
    ("limit.reset", "reset the use of", Adjustment),
    ("limit.take_back", "took back a grant from", Adjustment),
    ("member.admit", "admitted node", Text),
    ("member.demote", "took the right to vote from node", Text),
    ("member.forget", "finished the removal of node", Text),
    ("member.promote", "gave the right to vote to node", Text),
    ("member.remove", "removed node", Text),
    ("member.serve_isolated", "served without the cluster:", Text),
    ("member.update", "reported a new address, zone or version of node", Text),
    ("member.vote_moved", "moved the vote of node", Text),
    ("note.put", "saved the progress of the job", Code),
    ("operator.create", "created the operator", Text),
    ("operator.log_in", "logged in the operator", Text),
    ("operator.reissue", "issued a new certificate to the operator", Text),
    ("operator.release", "released the name of the operator", Text),
    ("operator.renew", "renewed the certificate of the operator", Text),
    ("operator.revoke", "revoked the operator", Text),
    ("operator.update", "changed the operator", Text),
    ("resources.apply", "changed", Resources),
    ("resources.stage", "uploaded a part of a large change", Omitted),
    ("secret.delete", "deleted the secret", Code),
    ("secret.set", "set the secret", Code),
    ("settings.put", "changed the cluster's settings", Omitted),
    ("split.return", "took back the traffic split of the route", Text),
    ("suspension.add", "suspended the", Text),
    ("suspension.begin", "suspended the", Text),
    ("suspension.lift", "lifted the suspension of the", Text),
    ("tenancy.end", "ended the lease of a stopped node", Omitted),
    ("token.accept_undated", "accepted tokens without an issue time again:", Text),
    ("token.revoke", "revoked tokens:", Text),
    ("upstream.addresses", "reported the addresses of upstreams", Omitted),
    ("usage.close", "closed the usage periods that had ended", Omitted),
    ("usage.correct", "corrected the usage", Text),
];

/// The entry as a sentence, followed by its message.
pub(in crate::pages) fn told(entry: &AuditEntry) -> Html {
    let subject = entry.subject.as_str();
    let (words, form) = words(&entry.action);
    let rest = match form {
        Code => html!("{} {}", words, code(subject)),
        Text => html!("{} {}", words, subject),
        Omitted => html!("{}", words),
        Consumer => {
            let (name, changes) = audit::consumer(subject);
            html!("{} {}{}", words, consumer(entry, name), changes)
        }
        Key => html!("{} {}", words, key(entry)),
        Adjustment => html!("{} {}", words, adjustment(subject)),
        Resources => resources(subject),
    };
    by(&entry.actor, &rest, &entry.message)
}

/// A sentence about what an actor did, followed by the actor's own message.
pub(in crate::pages) fn by(actor: &str, did: &Html, message: &str) -> Html {
    let message = (!message.is_empty()).then(|| html!("<q class=\"message\">{}</q>", message));
    html!("<b>{}</b> {}{}", actor, did, message)
}

/// Names the current members that an entry has by their ids. An update does not record what it changed, so it gets the
/// member's present address.
pub(super) fn with_node_names(mut entry: AuditEntry, nodes: &[NodeStatus]) -> AuditEntry {
    if !entry.action.starts_with("member.") {
        return entry;
    }
    let node = |id: &str| nodes.iter().find(|node| id.parse() == Ok(node.id));
    if let Some(actor) = entry.actor.strip_prefix("node-").and_then(node) {
        entry.actor.clone_from(&actor.name);
    }
    if let Some(NodeStatus { name, address, .. }) = node(&entry.subject) {
        entry.subject =
            if entry.action == "member.update" { format!("{name} (now at {address})") } else { name.clone() };
    }
    entry
}

/// The text in which a search looks, in lower case.
pub(super) fn searched(entry: &AuditEntry) -> String {
    let AuditEntry { action, subject, consumer, message, .. } = entry;
    format!("{action} {} {subject} {consumer} {message}", words(action).0).to_lowercase()
}

/// Whether the entry is about the resource `KIND/NAME`.
pub(super) fn names(entry: &AuditEntry, object: &str) -> bool {
    let is_own = |name| entry.consumer == name || (words(&entry.action).1 == Consumer && entry.subject == name);
    audit::names(&entry.subject, object) || object.strip_prefix("consumer/").is_some_and(is_own)
}

/// An action of a later release is shown by its name.
fn words(action: &str) -> (&str, SubjectForm) {
    WORDS.iter().find(|(name, ..)| *name == action).map_or((action, Code), |(_, words, form)| (*words, *form))
}

fn consumer(entry: &AuditEntry, name: &str) -> Html {
    match entry.action.as_str() {
        "consumer.delete" | "consumer.erase" => html!("{}", name),
        _ => link("/consumers", &[("name", name)], name),
    }
}

/// Entries from before feature level 20, and imports for several consumers, name no consumer.
fn key(entry: &AuditEntry) -> Html {
    let to = |id: &str| link("/keys", &[("id", id)], id);
    let of = (!entry.consumer.is_empty()).then(|| html!(" of {}", consumer(entry, &entry.consumer)));
    match audit::imported_keys(&entry.subject) {
        Some((keys, first)) => html!("{}{} <small>first {}</small>", keys, of, to(first)),
        None => {
            let id = audit::leading_name(&entry.subject);
            html!("a key{} <small>{}{}</small>", of, to(id), entry.subject.strip_prefix(id).unwrap_or_default())
        }
    }
}

fn adjustment(subject: &str) -> Html {
    let Some(AuditAdjustment { limit, subject: who, change: what }) = audit::adjustment(subject) else {
        return code(subject);
    };
    // The log has the duration of an override in seconds.
    let lasting = what.strip_suffix(" s").and_then(|start| start.rsplit_once(" for "));
    let lasting = lasting.and_then(|(rule, seconds)| Some((rule, seconds.parse::<u64>().ok()?.saturating_mul(1_000))));
    let what = lasting.map_or_else(|| what.to_owned(), |(rule, ms)| format!("{rule} for {}", Span::from_ms(ms)));
    html!("{} in the limit {}: {}", who, link("/limits", &[("name", limit)], limit), what)
}

/// `changed route/a, route/b; deleted upstream/c`
fn resources(subject: &str) -> Html {
    let (subject, more) = subject.strip_suffix(CONTINUED).map_or((subject, ""), |start| (start, CONTINUED));
    let items = Vec::from_iter(audit::items(subject));
    let (mut text, mut last_verb) = (Html::default(), "");
    for item in &items {
        let (verb, object) = match *item {
            AuditItem::Changed(resource) => ("changed", code(resource)),
            AuditItem::Deleted(resource) => ("deleted", code(resource)),
            // A new resource has a second item for its owner.
            AuditItem::Owned(resource, _) if items.contains(&AuditItem::Changed(resource)) => continue,
            AuditItem::Owned(resource, None) => ("removed the owner of", code(resource)),
            AuditItem::Owned(resource, Some(owner)) => ("gave", html!("{} to {}", code(resource), owner)),
            AuditItem::Rollback(revision) => ("rolled back", html!("revision {}", revision)),
        };
        text.push(&match last_verb {
            "" => html!("{} {}", verb, object),
            same if same == verb => html!(", {}", object),
            _ => html!("; {} {}", verb, object),
        });
        last_verb = verb;
    }
    html!("{}{}", text, more)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{collections::BTreeSet, fs, path::Path};

    /// The string literals of the form `object.verb` in the sources below a folder.
    fn actions_in(folder: &Path, found: &mut BTreeSet<String>) {
        let is_word = |word: &str| !word.is_empty() && word.bytes().all(|it| it.is_ascii_lowercase() || it == b'_');
        for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
            if path.is_dir() {
                actions_in(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).unwrap();
                let pieces = text.split("#[cfg(test)]\nmod tests {").next().unwrap().split('"');
                let is_action = |it: &&str| it.split_once('.').is_some_and(|(a, b)| is_word(a) && is_word(b));
                found.extend(pieces.filter(is_action).map(str::to_owned));
            }
        }
    }

    #[test]
    fn every_action_has_words() {
        let mut actions = BTreeSet::new();
        actions_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../raft/machine/src"), &mut actions);
        assert_eq!(actions, WORDS.iter().map(|(action, ..)| (*action).to_owned()).collect::<BTreeSet<_>>());
    }

    #[test]
    fn a_member_is_named_with_its_address() {
        let [actor, action, subject, name, address] =
            ["node-7", "member.update", "7", "west", "west:7400"].map(str::to_owned);
        let entry = AuditEntry { actor, action, subject, ..AuditEntry::default() };
        assert_eq!(with_node_names(entry.clone(), &[]), entry);
        let named = with_node_names(entry, &[NodeStatus { id: 7, name, address, ..NodeStatus::default() }]);
        assert_eq!([named.actor, named.subject], ["west", "west (now at west:7400)"]);
    }

    #[test]
    fn entries_read_as_sentences() {
        let read = |action: &str, subject: &str, consumer: &str| {
            let [actor, action, subject, consumer] = ["ada", action, subject, consumer].map(str::to_owned);
            let markup = told(&AuditEntry { actor, action, subject, consumer, ..AuditEntry::default() }).into_string();
            markup.split('<').map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text)).collect::<String>()
        };
        assert_eq!(read("key.revoke", "k1", "acme"), "ada revoked a key of acme k1");
        assert_eq!(read("key.import", "3 keys from k1", ""), "ada imported 3 keys first k1");
        assert_eq!(read("consumer.create", "consumer/acme", "acme"), "ada signed up acme");
        assert_eq!(
            read("limit.grant", "limit/monthly for acme: 5 of credit", "acme"),
            "ada made a grant to acme in the limit monthly: 5 of credit"
        );
        assert_eq!(
            read("resources.apply", "route/a, route/a owned by x, route/b, -api/c, api/d owned by x and more", ""),
            "ada changed route/a, route/b; deleted api/c; gave api/d to x and more"
        );
        assert_eq!(read("later.action", "<x", ""), "ada later.action &lt;x");
    }
}
