//! `quoratectl audit verify`: checks the integrity of the audit log's hash chain. The entries come from the cluster, a
//! backup or an export. Every digest is recomputed here, so the source is not trusted. docs/audit.md describes what a
//! digest covers.

use crate::audit::EntryData;
use crate::client::sha256;
use crate::exit::{Exit, Failure};
use crate::moment;
use crate::render::{Block, CommandOutput, Printer};
use crate::session::Session;
use crate::snapshot;
use proto::admin::audit_client::AuditClient;
use proto::admin::{AuditEntry, ReadAuditRequest};
use serde::Serialize;
use serde_json::Deserializer;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

/// The part of the log that has been verified so far.
#[derive(Debug, Default)]
struct VerifiedChain {
    /// Number of chained entries.
    entries: u64,
    /// Number of older entries, written before the log became a hash chain.
    unchained: u64,
    first: Option<AuditEntry>,
    last: Option<AuditEntry>,
    /// Digest of the last entry.
    digest: String,
    /// An earlier digest to look for (`--since`). `found` is the entry that has it.
    since: Option<String>,
    found: Option<EntryPlace>,
}

/// Identifies an entry in the output.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct EntryPlace {
    number: u64,
    at: Option<String>,
}

#[derive(Debug, Serialize)]
struct Verified {
    entries: u64,
    first: EntryPlace,
    last: EntryPlace,
    /// The newest digest, for the operator to record.
    digest: String,
    /// The entry whose digest was given.
    since: Option<EntryPlace>,
    unchained: u64,
}

/// Verifies the cluster's log.
pub async fn verify_cluster(session: &Session, since: Option<String>) -> Result<CommandOutput, Failure> {
    let mut chain = VerifiedChain::new(since);
    let request = ReadAuditRequest::default();
    let open = async |channel| {
        let response = AuditClient::new(channel).read(request.clone()).await?;
        let is_partial = response.metadata().contains_key(proto::PARTIAL_AUDIT);
        Ok::<_, tonic::Status>(response.map(|entries| (entries, is_partial)))
    };
    let (mut entries, is_partial) = session.client.read(open).await?;
    if is_partial {
        return Err(partial());
    }
    while let Some(entry) = tokio::time::timeout(session.client.timeout(), entries.message())
        .await
        .map_err(|_| Failure::new(Exit::Unreachable, "timed_out", "the audit stream stalled", "try again"))?
        .map_err(|status| session.client.failure(&status))?
    {
        chain.add(entry)?;
    }
    chain.finish("the cluster")
}

/// Verifies the log in a file: a backup, or the output of `quoratectl audit -o json`.
pub fn verify_file(path: &Path, since: Option<String>, printer: Printer) -> Result<(), Failure> {
    let name = path.display().to_string();
    let unreadable = |error: std::io::Error| Failure::usage(format!("{name} cannot be read: {error}"), "");
    let mut file = BufReader::new(File::open(path).map_err(unreadable)?);
    let mut chain = VerifiedChain::new(since);
    let entries = match file.fill_buf().map_err(unreadable)? {
        // Every backup begins so, also an encrypted one.
        [] | [b'Q', b'U', b'O', b'R', ..] => snapshot::audit(path)?,
        _ => units::text_file::read(file, u64::MAX).map_err(unreadable)?.into_bytes(),
    };
    chain.add_all(&entries, &name)?;
    printer.answer(&chain.finish(&name)?)
}

/// Parses a digest given on the command line.
pub fn parse_digest(text: &str) -> Result<String, String> {
    let digest = text.trim().to_ascii_lowercase();
    match digest.len() == 64 && digest.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        true => Ok(digest),
        false => Err("expected a digest of 64 hexadecimal digits, as printed by `quoratectl audit verify`".to_owned()),
    }
}

impl VerifiedChain {
    fn new(since: Option<String>) -> Self {
        Self { since, ..Self::default() }
    }

    /// Adds entries from JSON: either one array or a stream of objects.
    fn add_all(&mut self, source: &[u8], name: &str) -> Result<(), Failure> {
        let malformed = |error: serde_json::Error| {
            Failure::usage(
                format!("{name} is not an audit log: {error}"),
                "give a backup, or the output of quoratectl audit -o json",
            )
        };
        let entries = Deserializer::from_slice(source);
        if source.trim_ascii_start().starts_with(b"[") {
            let list = entries.into_iter::<Vec<EntryData>>().next().transpose().map_err(malformed)?;
            return list.into_iter().flatten().try_for_each(|entry| self.add(entry.try_into()?));
        }
        entries.into_iter::<EntryData>().try_for_each(|entry| self.add(entry.map_err(malformed)?.try_into()?))
    }

    /// Adds the next entry, or reports how it breaks the chain.
    fn add(&mut self, entry: AuditEntry) -> Result<(), Failure> {
        let number = entry.number;
        if self.last.is_none() && entry.digest.is_empty() && !entry.team.is_empty() {
            return Err(partial());
        }
        if let Some(last) = &self.last {
            match number.checked_sub(last.number) {
                Some(1) => {}
                Some(2) => return Err(broken(format!("entry {} is missing", last.number + 1))),
                Some(3..) => return Err(broken(format!("entries {} to {} are missing", last.number + 1, number - 1))),
                _ => return Err(broken(format!("entry {number} comes after entry {}", last.number))),
            }
        }
        if entry.previous.is_empty() {
            if self.entries > 0 {
                return Err(broken(format!("entry {number} has no digest, although the previous entry has one")));
            }
            self.unchained += 1;
            self.last = Some(entry);
            return Ok(());
        }
        let digest = digest_of(&entry);
        if entry.digest != digest {
            return Err(broken(format!("entry {number} was changed: its digest does not match its content")));
        }
        if self.entries > 0 && entry.previous != self.digest {
            let before = number - 1;
            return Err(broken(format!(
                "entry {before} was changed after entry {number} was written: its digest is {}, but entry {number} \
                 records {}",
                self.digest, entry.previous
            )));
        }
        if self.since.as_ref() == Some(&digest) {
            self.found = Some(EntryPlace::of(&entry));
        } else if self.entries == 0 && number > 0 && self.since.as_ref() == Some(&entry.previous) {
            // The digest belongs to the newest entry that was dropped from the log.
            self.found = Some(EntryPlace { number: number - 1, at: None });
        }
        self.entries += 1;
        self.digest = digest;
        self.first.get_or_insert_with(|| entry.clone());
        self.last = Some(entry);
        Ok(())
    }

    /// Builds the report for an unbroken log. Fails if the log has no digests or lacks the `since` digest.
    fn finish(self, name: &str) -> Result<CommandOutput, Failure> {
        let (Some(first), Some(last)) = (&self.first, &self.last) else {
            let message = format!("the audit log of {name} has no digests: it predates hash chaining");
            let hint = "upgrade all nodes, then enable hash chaining with quoratectl cluster finalize-upgrade";
            return Err(Failure::new(Exit::Refused, "no_audit_chain", message, hint));
        };
        if let (Some(since), None) = (&self.since, &self.found) {
            let message = format!(
                "no entry from {} to {} has the digest {since}: the log was rewritten since, or the entry is older",
                first.number, last.number
            );
            let hint = "older entries are in older backups: quoratectl audit verify BACKUP --since DIGEST";
            return Err(Failure::new(Exit::Refused, "not_in_audit_chain", message, hint));
        }
        let verified = Verified {
            entries: self.entries,
            first: EntryPlace::of(first),
            last: EntryPlace::of(last),
            digest: self.digest,
            since: self.found,
            unchained: self.unchained,
        };
        let people = vec![Block::Text(verified.text())];
        Ok(CommandOutput::new(verified, people))
    }
}

impl EntryPlace {
    fn of(entry: &AuditEntry) -> Self {
        Self { number: entry.number, at: moment::text(entry.at_ms) }
    }

    fn text(&self) -> String {
        self.at.as_ref().map_or_else(|| self.number.to_string(), |at| format!("{} ({at})", self.number))
    }
}

impl Verified {
    fn text(&self) -> String {
        let Self { entries, first, last, digest, since, unchained } = self;
        let mut text =
            format!("{entries} entries from {} to {}, unbroken; newest digest {digest}\n", first.text(), last.text());
        if let Some(since) = since {
            let later = last.number - since.number;
            text.push_str(&format!("Entry {} has the digest that you gave; {later} came after it.\n", since.text()));
        }
        if *unchained > 0 {
            text.push_str(&format!("{unchained} older entries predate hash chaining and are not checked.\n"));
        }
        text
    }
}

/// Computes an entry's expected digest, which covers the previous entry's digest.
fn digest_of(entry: &AuditEntry) -> String {
    let AuditEntry { number, at_ms, actor, action, subject, from_revision, to_revision, previous, .. } = entry;
    let from = from_revision.map(|from| from.to_string()).unwrap_or_default();
    let text =
        format!("quorate-audit-1\n{previous}\n{number}\n{at_ms}\n{actor}\n{action}\n{from}\n{to_revision}\n{subject}");
    sha256(text.as_bytes())
}

fn partial() -> Failure {
    let message = "a team reads only its own audit entries, and the hash chain covers all of them";
    Failure::new(Exit::NotPermitted, "not_permitted", message, "ask an operator without a team to verify the log")
}

fn broken(what: String) -> Failure {
    let hint = "find the last digest that you recorded, and verify the backups taken since: see docs/audit.md";
    Failure::new(Exit::Refused, "audit_broken", format!("the audit log is not intact: {what}"), hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The audit entries of three changes, numbered 4 to 6.
    fn log() -> Vec<AuditEntry> {
        let mut previous = "0".repeat(64);
        let entry = |number: u64| {
            let mut entry = AuditEntry {
                number,
                at_ms: 1_700_000_000_000 + number,
                actor: "ada".to_owned(),
                action: "key.revoke".to_owned(),
                subject: format!("k{number}"),
                from_revision: (number > 4).then_some(3),
                to_revision: number + 10,
                previous: previous.clone(),
                ..AuditEntry::default()
            };
            entry.digest = digest_of(&entry);
            previous.clone_from(&entry.digest);
            entry
        };
        (4..=6).map(entry).collect()
    }

    fn check(entries: Vec<AuditEntry>, since: Option<&str>) -> Result<String, String> {
        let mut chain = VerifiedChain::new(since.map(str::to_owned));
        let added = entries.into_iter().try_for_each(|entry| chain.add(entry));
        let answer = added.and_then(|()| chain.finish("the cluster")).map_err(|failure| failure.message)?;
        answer.text(crate::render::Format::Table).map_err(|failure| failure.message)
    }

    /// The audit log tests in `raft/machine` expect the same value, because both sides compute the digest.
    #[test]
    fn digest_matches_the_one_the_cluster_computes() {
        let entry = AuditEntry {
            number: 7,
            at_ms: 1_700_000_000_000,
            actor: "ada".to_owned(),
            action: "resources.apply".to_owned(),
            subject: "route/orders".to_owned(),
            from_revision: Some(5),
            to_revision: 9,
            previous: "11".repeat(32),
            ..AuditEntry::default()
        };
        assert_eq!(digest_of(&entry), "e4259d10c6042de5083566949fabdeb0515e9b0a8ecc26e7370563341d1ec433");
    }

    #[test]
    fn an_intact_log_verifies_and_reports_its_newest_digest() {
        let entries = log();
        let text = check(entries.clone(), None).unwrap();
        assert!(text.starts_with("3 entries from 4 (2023-11-14T22:13:20.004Z) to 6"), "{text}");
        assert!(text.contains(&entries[2].digest), "{text}");
        let text = check(entries.clone(), Some(&entries[0].digest)).unwrap();
        assert!(text.contains("Entry 4 (2023-11-14T22:13:20.004Z) has the digest that you gave; 2 came"), "{text}");
        let text = check(entries[1..].to_vec(), Some(&entries[0].digest)).unwrap();
        assert!(text.contains("Entry 4 has the digest"), "known by the entry after it: {text}");
        assert!(check(entries[2..].to_vec(), Some(&entries[0].digest)).unwrap_err().contains("the entry is older"));
        let old = AuditEntry { number: 3, ..AuditEntry::default() };
        assert!(check([vec![old.clone()], log()].concat(), None).unwrap().contains("\n1 older entries"));
        assert!(check(vec![old], None).unwrap_err().contains("has no digests"));
    }

    #[test]
    fn tampering_is_reported_with_the_entry_number() {
        let changed = |change: fn(&mut Vec<AuditEntry>)| {
            let mut entries = log();
            change(&mut entries);
            check(entries, None).unwrap_err()
        };
        assert!(changed(|log| log[1].actor = "eve".to_owned()).contains("entry 5 was changed: its digest"));
        assert!(changed(|log| log[1].previous = String::new()).contains("entry 5 has no digest"));
        assert!(changed(|log| drop(log.remove(1))).contains("entry 5 is missing"));
        assert!(changed(|log| log.swap(0, 1)).contains("entry 4 comes after entry 5"));
        // If a forger also recomputes the digest, the next entry reveals the change.
        let forged = changed(|log| {
            log[1].actor = "eve".to_owned();
            log[1].digest = digest_of(&log[1]);
        });
        assert!(forged.contains("entry 5 was changed after entry 6 was written"), "{forged}");
    }

    #[test]
    fn an_export_can_be_a_json_array_or_json_lines() {
        let entries: Vec<EntryData> = log().into_iter().map(EntryData::from).collect();
        let list = serde_json::to_string_pretty(&entries).unwrap();
        let lines: String = entries.iter().map(|entry| serde_json::to_string(entry).unwrap() + "\n").collect();
        for export in [list, lines] {
            let mut chain = VerifiedChain::default();
            chain.add_all(export.as_bytes(), "f").unwrap();
            assert_eq!((chain.entries, chain.digest), (3, log()[2].digest.clone()));
        }
        let failure = VerifiedChain::default().add_all("[1]".as_bytes(), "f").unwrap_err();
        assert!(failure.message.starts_with("f is not an audit log"), "{failure:?}");
    }
}
