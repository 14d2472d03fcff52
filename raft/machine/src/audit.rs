//! The audit log: one entry per change. It is bounded and drops its oldest entries, so export what must be kept.
//! With [`crate::Feature::WholeSubjects`], a subject that does not fit continues in further entries with the same revision.
//! Entries keep their size limit, so the cap on their number still bounds the log's memory.
//!
//! With [`crate::Feature::AuditChain`] it is a hash chain: each entry carries the digest of the previous entry, and its own
//! digest covers that. The newest digest therefore covers the whole log: changing, adding or omitting an older entry
//! produces a different one. The digest's input is fixed and described in `docs/audit.md`, so that other programs can
//! verify it.

pub(crate) mod note;

pub use note::AuditNote;

use crate::{
    Feature,
    cap::{AUDIT_CHAINED_AT_ONCE_MAX, AUDIT_SUBJECT_BYTES_MAX, EVICTED_PER_INSERT_MAX},
    command::Actor,
    state::State,
    text::Hex,
    time::Wall,
};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// What separates the resources in a subject.
pub(crate) const SEPARATOR: &str = ", ";

/// The `previous` digest of the first entry in a chain.
const CHAIN_START: [u8; 32] = [0; 32];

/// Who changed what, when, from which revision to which.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    /// When the change was made, in cluster time.
    pub at: Wall,
    /// The actor that made the change.
    pub actor: Actor,
    /// The action, as `object.verb`: `key.revoke`.
    pub action: String,
    /// The object's name or id. For a resource file, the resources it changed, as many as fit.
    pub subject: String,
    /// The subject's previous revision, if it existed.
    pub from_revision: Option<u64>,
    /// The cluster revision that the change created.
    pub to_revision: u64,
    /// The digest of the previous entry; `None` if this entry predates the chain. Serialized separately, so that such
    /// entries keep their original encoding.
    #[serde(skip)]
    pub previous: Option<[u8; 32]>,
}

impl AuditEntry {
    /// The digest of this entry, given its number. It also covers all earlier entries. `None` if the entry is not
    /// chained.
    #[must_use]
    pub fn digest(&self, number: u64) -> Option<[u8; 32]> {
        let Self { at, actor, action, subject, from_revision, to_revision, previous } = self;
        let previous = Hex(previous.as_ref()?);
        let from = from_revision.map(|from| from.to_string()).unwrap_or_default();
        // The subject comes last because it is the only field that may contain any character.
        let text = format!(
            "quorate-audit-1\n{previous}\n{number}\n{}\n{actor}\n{action}\n{from}\n{to_revision}\n{subject}",
            at.0
        );
        Some(Sha256::digest(text).into())
    }
}

impl State {
    /// Appends the entries for the change that created the current revision.
    pub(crate) fn record_change(&mut self, (actor, action): (&Actor, &str), subject: &str, from_revision: Option<u64>) {
        let is_whole = self.registry.has(Feature::WholeSubjects);
        let mut rest = subject;
        loop {
            let (part, later) = if is_whole { split(rest) } else { (rest, "") };
            self.record(actor.clone(), action, part, from_revision);
            if later.is_empty() {
                return;
            }
            rest = later;
        }
    }

    /// Appends an entry for the current revision. Called directly for changes that no proposal made.
    pub(crate) fn record(&mut self, actor: Actor, action: &str, subject: &str, from_revision: Option<u64>) {
        let previous = (self.registry.has(Feature::AuditChain)).then(|| self.newest_audit_digest());
        let entry = AuditEntry {
            at: self.at.wall,
            actor,
            action: action.to_owned(),
            subject: shorten(subject),
            from_revision,
            to_revision: self.registry.revision,
            previous,
        };
        self.audit.insert(self.next_audit, Arc::new(entry));
        self.next_audit = self.next_audit.saturating_add(1);
        self.trim_audit(EVICTED_PER_INSERT_MAX);
    }

    /// The next entry's [`AuditEntry::previous`].
    fn newest_audit_digest(&mut self) -> [u8; 32] {
        if self.audit.get_max().is_some_and(|(_, newest)| newest.previous.is_none()) {
            self.begin_audit_chain();
        }
        self.audit.get_max().and_then(|(number, newest)| newest.digest(*number)).unwrap_or(CHAIN_START)
    }

    /// Chains the existing entries, or the newest of them if there are too many. Runs once, when the feature level is
    /// raised.
    fn begin_audit_chain(&mut self) {
        let first = self.next_audit.saturating_sub(AUDIT_CHAINED_AT_ONCE_MAX);
        let entries: Vec<_> = self.audit.range(first..).map(|(number, entry)| (*number, Arc::clone(entry))).collect();
        let mut previous = CHAIN_START;
        for (number, entry) in entries {
            let entry = AuditEntry { previous: Some(previous), ..Arc::unwrap_or_clone(entry) };
            previous = entry.digest(number).unwrap_or(previous);
            self.audit.insert(number, Arc::new(entry));
        }
    }

    /// Drops at most `most` of the oldest entries while the log exceeds its configured size. The newest entry of a
    /// chain is always kept, because the next one links to it.
    pub(crate) fn trim_audit(&mut self, most: usize) {
        let allowed = usize::try_from(self.registry.settings.audit_entries_max).unwrap_or(usize::MAX);
        let kept = allowed.max(usize::from(self.registry.has(Feature::AuditChain)));
        for _ in 0..self.audit.len().saturating_sub(kept).min(most) {
            let Some(oldest) = self.audit.get_min().map(|(number, _)| *number) else { return };
            self.audit.remove(&oldest);
            self.trim_audit_notes();
        }
    }
}

/// Splits off as much of a subject as fits one entry. A list is split between two items, so that a search finds each.
fn split(subject: &str) -> (&str, &str) {
    if subject.len() <= AUDIT_SUBJECT_BYTES_MAX {
        return (subject, "");
    }
    let longest = (1..=AUDIT_SUBJECT_BYTES_MAX).rev().find_map(|end| subject.split_at_checked(end));
    let (head, tail) = longest.unwrap_or((subject, ""));
    let between_items = head
        .rsplit_once(SEPARATOR)
        .and_then(|(items, _)| Some((items, subject.strip_prefix(items)?.strip_prefix(SEPARATOR)?)));
    between_items.unwrap_or((head, tail))
}

/// Truncates a subject to fit an audit entry.
fn shorten(subject: &str) -> String {
    const ELLIPSIS: char = '…';
    if subject.len() <= AUDIT_SUBJECT_BYTES_MAX {
        return subject.to_owned();
    }
    let mut shortened = String::new();
    for letter in subject.chars() {
        if shortened.len() + letter.len_utf8() + ELLIPSIS.len_utf8() > AUDIT_SUBJECT_BYTES_MAX {
            break;
        }
        shortened.push(letter);
    }
    shortened.push(ELLIPSIS);
    shortened
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::Name;

    #[test]
    fn a_long_subject_that_is_no_list_is_split_between_characters() {
        let subject = "€".repeat(200);
        assert_eq!(split(&subject), subject.split_at(510));
    }

    /// The same value as in `quoratectl`, which computes digests to check them, and in `docs/audit.md`.
    #[test]
    fn the_digest_matches_the_documented_test_vector() {
        let entry = AuditEntry {
            at: Wall(1_700_000_000_000),
            actor: Actor::Operator(Name::new("ada").unwrap()),
            action: "resources.apply".to_owned(),
            subject: "route/orders".to_owned(),
            from_revision: Some(5),
            to_revision: 9,
            previous: Some([0x11; 32]),
        };
        let digest = entry.digest(7).map(|digest| Hex(&digest).to_string());
        assert_eq!(digest.as_deref(), Some("e4259d10c6042de5083566949fabdeb0515e9b0a8ecc26e7370563341d1ec433"));
        assert_eq!(AuditEntry { previous: None, ..entry }.digest(7), None);
    }
}
