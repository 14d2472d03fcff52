//! `quorate snapshot inspect FILE` and `quorate snapshot audit FILE`: show a snapshot file's contents and its audit
//! log. `raft` and `storage` read the file. This module only formats the output.

use crate::{
    command_line::{BackupKeyOptions, Output},
    config, key_file,
};
use raft::{InspectError, Inspected};
use std::{
    fmt::Write,
    path::{Path, PathBuf},
};
use storage::encryption::{EncryptedBackup, EncryptionKeyId, KeyRing};

/// Reads a whole snapshot file and describes it.
///
/// # Errors
/// The file cannot be read, or no node would accept it. The message gives the reason, file and offset.
pub fn report(file: &Path, keys: BackupKeyOptions, output: Output) -> anyhow::Result<String> {
    let found = raft::inspect(file, keys_for(file, keys)?.as_ref()).map_err(explained)?;
    Ok(match output {
        Output::Json => format!("{}\n", json(file, &found)),
        Output::Text => text(file, &found),
    })
}

/// The audit log in a snapshot file: one JSON line per entry, in the format of `quoratectl audit -o json`.
///
/// # Errors
/// See [`report`].
pub fn audit(file: &Path, keys: BackupKeyOptions) -> anyhow::Result<String> {
    let mut lines = String::new();
    for (number, entry) in raft::audit_log(file, keys_for(file, keys)?.as_ref()).map_err(explained)? {
        let line = serde_json::json!({
            "number": number,
            "at": (entry.at.0 > 0).then(|| time(entry.at.0)),
            "actor": entry.actor.to_string(),
            "action": entry.action,
            "subject": entry.subject,
            "from_revision": entry.from_revision,
            "to_revision": entry.to_revision,
            "previous": entry.previous.map(hex::encode),
            "digest": entry.digest(number).map(hex::encode),
        });
        // Writing to a string cannot fail.
        let _ = writeln!(lines, "{line}");
    }
    Ok(lines)
}

/// Reads the settings and the key file only for an encrypted backup, so that neither can keep a plain one from being read.
fn keys_for(file: &Path, options: BackupKeyOptions) -> anyhow::Result<Option<KeyRing>> {
    if EncryptedBackup::open(file)?.is_none() {
        return Ok(None);
    }
    Ok(key_file::read(config::load_encryption(options.config.as_deref(), options.encryption)?.as_ref())?)
}

fn explained(error: InspectError) -> anyhow::Error {
    match error {
        InspectError::File(error) => anyhow::Error::msg(key_file::explained(&error)),
        error @ InspectError::Content { .. } => error.into(),
    }
}

fn key_ids(found: &Inspected) -> Vec<String> {
    found.key_ids.iter().map(EncryptionKeyId::to_string).collect()
}

fn json(file: &Path, found: &Inspected) -> serde_json::Value {
    let members: Vec<_> = found
        .members
        .iter()
        .map(|member| {
            serde_json::json!({
                "id": member.node,
                "name": member.name,
                "address": member.address,
                "voter": member.voter,
                "leaving": member.leaving,
            })
        })
        .collect();
    let counts: serde_json::Map<_, _> =
        found.counts.iter().map(|(object, count)| ((*object).to_owned(), (*count).into())).collect();
    serde_json::json!({
        "file": PathBuf::from(file),
        "whole": true,
        "format": found.format,
        "bytes": found.bytes,
        "encryption_key_ids": key_ids(found),
        "cluster": hex::encode(found.cluster),
        "history": {
            "id": hex::encode(found.fork.map_or(found.cluster, |fork| fork.id)),
            "parent": found.fork.map(|fork| hex::encode(fork.parent)),
            "forked_at_index": found.fork.map(|fork| fork.index),
        },
        "index": found.index,
        "term": found.term,
        "revision": found.revision,
        "at_ms": found.at.wall.0,
        "feature_level": found.feature_level,
        "members": members,
        "counts": counts,
    })
}

fn text(file: &Path, found: &Inspected) -> String {
    let history = found.fork.map(|fork| {
        let [id, parent] = [fork.id, fork.parent].map(hex::encode);
        format!("history   {id}, forked from {parent} after index {} at {}\n", fork.index, time(fork.began.0))
    });
    let keys = (!found.key_ids.is_empty()).then(|| format!("keys      {}\n", key_ids(found).join(", ")));
    let mut text = format!(
        "{}: a complete snapshot, format {}, {} bytes\n\ncluster   {}\nrevision  {}\ntime      {}\nindex     {} (term {})\n{}{}\nMembers\n",
        file.display(),
        found.format,
        found.bytes,
        hex::encode(found.cluster),
        found.revision,
        time(found.at.wall.0),
        found.index,
        found.term,
        history.unwrap_or_default(),
        keys.unwrap_or_default(),
    );
    for member in &found.members {
        let role = match (member.leaving, member.voter) {
            (true, _) => "leaving",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  {:<4} {:<20} {:<8} {}", member.node, member.name, role, member.address);
    }
    text.push_str("\nHolds\n");
    for (object, count) in &found.counts {
        let _ = writeln!(text, "  {:<14} {count}", object.replace('_', " "));
    }
    text
}

fn time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| format!("{ms} ms"), |time| time.to_string())
}
