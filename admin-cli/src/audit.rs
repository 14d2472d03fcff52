//! `quoratectl audit`: who changed what, when, from which revision to which.

use crate::command_line::Audit;
use crate::exit::{Exit, Failure};
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use proto::admin::audit_client::AuditClient;
use proto::admin::{AuditEntry, ReadAuditRequest};
use serde::{Deserialize, Serialize};
use tonic::Streaming;

/// An entry as `-o json` prints it.
#[derive(Deserialize, Serialize)]
pub struct EntryData {
    number: u64,
    at: Option<String>,
    actor: String,
    action: String,
    subject: String,
    from_revision: Option<u64>,
    to_revision: u64,
    /// The previous entry's digest; `digest` is this entry's own. Both are `None` for entries written before the log
    /// became a hash chain.
    #[serde(default)]
    previous: Option<String>,
    #[serde(default)]
    digest: Option<String>,
    /// The digests do not cover the next three fields.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    consumer: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    team: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    message: String,
}

impl From<AuditEntry> for EntryData {
    fn from(entry: AuditEntry) -> Self {
        Self {
            number: entry.number,
            at: moment::text(entry.at_ms),
            actor: entry.actor,
            action: entry.action,
            subject: entry.subject,
            from_revision: entry.from_revision,
            to_revision: entry.to_revision,
            previous: Some(entry.previous).filter(|digest| !digest.is_empty()),
            digest: Some(entry.digest).filter(|digest| !digest.is_empty()),
            consumer: entry.consumer,
            team: entry.team,
            message: entry.message,
        }
    }
}

impl TryFrom<EntryData> for AuditEntry {
    type Error = Failure;

    fn try_from(data: EntryData) -> Result<Self, Failure> {
        let at = data.at.as_deref().map(moment::parse).transpose();
        let at = at.map_err(|error| Failure::usage(format!("entry {}: {error}", data.number), ""))?;
        Ok(Self {
            number: data.number,
            at_ms: at.unwrap_or(0),
            actor: data.actor,
            action: data.action,
            subject: data.subject,
            from_revision: data.from_revision,
            to_revision: data.to_revision,
            previous: data.previous.unwrap_or_default(),
            digest: data.digest.unwrap_or_default(),
            consumer: data.consumer,
            team: data.team,
            message: data.message,
        })
    }
}

/// Lists the existing entries.
pub async fn read(session: &Session, audit: Audit) -> Result<CommandOutput, Failure> {
    let mut entries = open(session, &audit, 0).await?;
    let (mut rows, mut data) = (Vec::new(), Vec::new());
    let mut truncated = 0;
    while let Some(entry) = tokio::time::timeout(session.client.timeout(), entries.message())
        .await
        .map_err(|_| Failure::new(Exit::Unreachable, "timed_out", "the audit stream stalled", "try again"))?
        .map_err(|status| session.client.failure(&status))?
    {
        if !is_wanted(&audit, &entry) {
            truncated += usize::from(entry.subject.ends_with('…'));
            continue;
        }
        rows.push(vec![
            entry.number.to_string(),
            moment::text_or(entry.at_ms, "-"),
            entry.actor.clone(),
            entry.action.clone(),
            entry.subject.clone(),
            revisions(&entry),
        ]);
        data.push(EntryData::from(entry));
    }
    if truncated > 0 {
        session.printer.notice(&format!(
            "warning: the search may miss changes from before feature level 11; entries with a truncated subject: {truncated}"
        ));
    }
    let mut columns = vec!["NUMBER", "AT", "ACTOR", "ACTION", "SUBJECT", "REVISION"];
    let mut add_if_used = |column, cell: fn(&EntryData) -> &String| {
        if data.iter().any(|entry| !cell(entry).is_empty()) {
            columns.push(column);
            for (row, text) in rows.iter_mut().zip(data.iter().map(cell)) {
                row.push(if text.is_empty() { "-".to_owned() } else { text.clone() });
            }
        }
    };
    add_if_used("CONSUMER", |entry| &entry.consumer);
    add_if_used("TEAM", |entry| &entry.team);
    add_if_used("MESSAGE", |entry| &entry.message);
    Ok(CommandOutput::new(data, vec![Block::Ragged(columns, rows, "no entries")]))
}

/// Prints existing and new entries, one per line, until the program is stopped. Fails over to another node if the
/// stream is lost.
pub async fn follow(session: &Session, audit: Audit) -> Result<(), Failure> {
    let mut after = None;
    loop {
        let mut entries = open(session, &audit, after.unwrap_or(0)).await?;
        let ended = loop {
            match entries.message().await {
                // A request cannot ask for the entries after number 0.
                Ok(Some(entry)) if after >= Some(entry.number) => {}
                Ok(Some(entry)) => {
                    after = Some(entry.number);
                    if !is_wanted(&audit, &entry) {
                        continue;
                    }
                    let line = format!(
                        "{}  {:<16}  {:<20}  {}  {}{}",
                        moment::text_or(entry.at_ms, "-"),
                        entry.actor,
                        entry.action,
                        entry.subject,
                        revisions(&entry),
                        notes(&entry)
                    );
                    session.printer.item(&CommandOutput::new(EntryData::from(entry), vec![Block::Text(line)]))?;
                }
                Ok(None) => break None,
                Err(status) => break Some(session.client.failure(&status)),
            }
        };
        if let Some(failure) = ended.filter(|failure| failure.exit != Exit::Unreachable) {
            return Err(failure);
        }
        session.client.elsewhere();
        // Pause to avoid a busy loop against a node that closes every stream immediately.
        tokio::time::sleep(crate::client::PAUSE_MAX).await;
        session.client.restart();
    }
}

async fn open(session: &Session, audit: &Audit, after: u64) -> Result<Streaming<AuditEntry>, Failure> {
    let request = ReadAuditRequest {
        since_ms: audit.since.unwrap_or(0),
        actor: audit.actor.clone(),
        follow: audit.follow,
        after,
        ..ReadAuditRequest::default()
    };
    session.client.read(async |channel| AuditClient::new(channel).read(request.clone()).await).await
}

fn is_wanted(audit: &Audit, entry: &AuditEntry) -> bool {
    audit.subject.as_ref().is_none_or(|text| entry.subject.contains(text) || entry.consumer.contains(text))
}

/// What an entry says besides its subject, for the end of its line.
fn notes(entry: &AuditEntry) -> String {
    let notes = [("consumer", &entry.consumer), ("team", &entry.team), ("message", &entry.message)];
    let notes = notes.into_iter().filter(|(_, text)| !text.is_empty());
    notes.map(|(name, text)| format!("  {name}: {}", text.replace('\n', " "))).collect()
}

fn revisions(entry: &AuditEntry) -> String {
    match entry.from_revision {
        Some(from) => format!("{from} -> {}", entry.to_revision),
        None => format!("-> {}", entry.to_revision),
    }
}
