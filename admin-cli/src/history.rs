//! `history` and `rollback`: earlier versions of resources, and undoing one revision. `export --revision` is in
//! `resource_file.rs`, which also formats a rollback's preview and result.

use crate::command_line::{HistoryQuery, Rollback};
use crate::exit::Failure;
use crate::render::{Block, CommandOutput, Format};
use crate::session::Session;
use crate::{client, moment, resource_file};
use proto::admin::history_client::HistoryClient;
use proto::admin::{GetRevisionRequest, ListHistoryRequest, ResourceChange, RevisionInfo, RollbackRequest};
use serde::Serialize;
use tonic::transport::Channel;

/// Maximum resources named in a row of `--brief`; the rest are only counted.
const NAMED_MAX: usize = 3;

#[derive(Serialize)]
struct HistoryData {
    revisions: Vec<RevisionData>,
    /// The `--before` of the next page.
    next_before: Option<u64>,
    oldest_revision: Option<u64>,
    oldest_at: Option<String>,
}

#[derive(Serialize)]
struct RevisionData {
    revision: u64,
    at: Option<String>,
    /// `None` if the audit log no longer has the revision.
    actor: Option<String>,
    action: Option<String>,
    rollback_of: Option<u64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    message: String,
    changes: Vec<ResourceChange>,
    changes_count: u64,
}

/// Creates the service's client with a raised response size limit.
pub fn history(channel: Channel) -> HistoryClient<Channel> {
    HistoryClient::new(channel).max_decoding_message_size(client::ANSWER_BYTES_MAX)
}

/// Lists revisions, or shows one whole.
pub async fn show(session: &Session, query: HistoryQuery) -> Result<CommandOutput, Failure> {
    let HistoryQuery { kind, name, revision, before, limit, brief, no_sign_ups } = query;
    if let Some(revision) = revision {
        let data = RevisionData::from(whole(session, revision).await?);
        let people = data.blocks();
        return Ok(CommandOutput::new(data, people));
    }
    let (kind, name) = (kind.unwrap_or_default(), name.unwrap_or_default());
    let (before, without_sign_ups) = (before.unwrap_or(0), no_sign_ups);
    let request = ListHistoryRequest { kind, name, before, limit, brief, without_sign_ups, ..Default::default() };
    let reply = session.client.read(async |channel| history(channel).list(request.clone()).await).await?;
    let data = HistoryData {
        revisions: reply.revisions.into_iter().map(RevisionData::from).collect(),
        next_before: present(reply.next_before),
        oldest_revision: present(reply.oldest_revision),
        oldest_at: moment::text(reply.oldest_at_ms),
    };
    let people = match (data.revisions.as_slice(), data.oldest_revision.zip(data.oldest_at.as_ref())) {
        ([], Some((revision, at))) => vec![Block::Text(format!("no changes since revision {revision} ({at})"))],
        ([], None) => vec![Block::Text("no history yet: run `quoratectl cluster finalize-upgrade`".to_owned())],
        (revisions, _) if brief => {
            let has_messages = revisions.iter().any(|one| !one.message.is_empty());
            let rows = revisions.iter().map(|one| one.row(has_messages)).collect();
            let mut columns = vec!["REVISION", "AT", "ACTOR", "CHANGES"];
            columns.extend(has_messages.then_some("MESSAGE"));
            vec![Block::Table(columns, rows, "")]
        }
        (revisions, _) => revisions.iter().flat_map(RevisionData::blocks).collect(),
    };
    let more = data.next_before.map(|before| format!("note: there are earlier revisions: add --before {before}"));
    Ok(CommandOutput::new(data, people).with_notices(more))
}

/// Fetches all changes of a revision, a page at a time.
async fn whole(session: &Session, revision: u64) -> Result<RevisionInfo, Failure> {
    let mut changes = Vec::new();
    loop {
        let request = GetRevisionRequest { revision, skip: count(changes.len()), compare_access: false };
        session.client.restart();
        let mut page = session.client.read(async |channel| history(channel).get(request).await).await?;
        let is_empty = page.changes.is_empty();
        changes.append(&mut page.changes);
        if is_empty || count(changes.len()) >= page.changes_count {
            return Ok(RevisionInfo { changes, ..page });
        }
    }
}

/// Undoes a revision. On a terminal, it shows the preview and asks first.
pub async fn rollback(session: &Session, rollback: Rollback) -> Result<CommandOutput, Failure> {
    let Rollback { revision, owner, dry_run } = rollback;
    let (owner, delete_credit) = (owner.unwrap_or_default(), session.yes);
    let request = RollbackRequest { revision, owner, delete_credit, ..RollbackRequest::default() };
    let mut deletions_agreed = if session.yes { u64::MAX } else { 0 };
    // The user agrees to the preview at this revision. At a later one, other consumers can gain or lose access.
    let mut shown_revision = None;
    if dry_run || session.asks() {
        let write = session.client.precondition();
        let request = RollbackRequest { write, deletions_agreed, dry_run: true, ..request.clone() };
        let planned = session.client.read(async |channel| history(channel).rollback(request.clone()).await).await?;
        if dry_run {
            return resource_file::previewed(session, planned);
        }
        shown_revision = planned.result.as_ref().map(|result| result.revision);
        deletions_agreed = u64::MAX;
        if !planned.changes.is_empty() {
            // On standard error, so that the output has only the result.
            let warnings = resource_file::warnings(&planned.warnings);
            let notes: Vec<String> = planned.access_notes.iter().map(|note| format!("note: {note}")).collect();
            let preview = resource_file::shown(planned)?.text(Format::Table)?;
            let lines = preview.lines().chain(warnings.iter().chain(&notes).map(String::as_str));
            lines.for_each(|line| session.printer.notice(line));
            session.confirm(&format!("Roll back revision {revision}?"))?;
        }
    }
    let check = format!("quoratectl rollback {revision} --dry-run (no changes: it was applied)");
    let reply = session
        .client
        .write(&check, async |channel, mut write| {
            write.if_revision = write.if_revision.or(shown_revision);
            history(channel).rollback(RollbackRequest { write: Some(write), deletions_agreed, ..request.clone() }).await
        })
        .await?;
    resource_file::applied(reply)
}

impl RevisionData {
    /// A heading, and the diff of each change.
    fn blocks(&self) -> Vec<Block> {
        let at = self.at.as_deref().unwrap_or("-");
        let actor = self.actor.as_ref().map(|actor| format!(" by {actor}")).unwrap_or_default();
        let undone = self.rollback_of.map(|undone| format!(", rollback of revision {undone}")).unwrap_or_default();
        let mut heading = format!("Revision {} at {at}{actor}{undone}", self.revision);
        // Indented, so that no line of it can pass for a heading or a change.
        heading.extend(self.message.lines().flat_map(|line| ["\n    ", line]));
        let mut blocks = vec![Block::Text(heading)];
        blocks.extend(self.changes.iter().map(resource_file::change_block));
        let more = self.changes_count.saturating_sub(count(self.changes.len()));
        let rest = format!("and {more} more: `quoratectl history --revision {}` shows all", self.revision);
        blocks.extend((more > 0).then_some(Block::Text(rest)));
        blocks
    }

    fn row(&self, has_messages: bool) -> Vec<String> {
        let named = self.changes.iter().take(NAMED_MAX);
        let named: Vec<String> = named.map(|one| format!("{} {}/{}", one.action, one.kind, one.name)).collect();
        let more = present(self.changes_count.saturating_sub(count(named.len())));
        let more = more.map(|more| format!(" and {more} more")).unwrap_or_default();
        let undone = self.rollback_of.map(|undone| format!(" (rollback of revision {undone})")).unwrap_or_default();
        let cell = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
        let mut row = vec![
            self.revision.to_string(),
            cell(&self.at),
            cell(&self.actor),
            format!("{}{more}{undone}", named.join(", ")),
        ];
        row.extend(has_messages.then(|| self.message.lines().next().unwrap_or("-").to_owned()));
        row
    }
}

impl From<RevisionInfo> for RevisionData {
    fn from(info: RevisionInfo) -> Self {
        let RevisionInfo { revision, at_ms, actor, action, rollback_of, changes, changes_count, message, .. } = info;
        let [actor, action] = [actor, action].map(|text| Some(text).filter(|text| !text.is_empty()));
        let (at, rollback_of) = (moment::text(at_ms), present(rollback_of));
        Self { revision, at, actor, action, rollback_of, message, changes, changes_count }
    }
}

/// The API writes 0 for an absent number.
fn present(number: u64) -> Option<u64> {
    (number > 0).then_some(number)
}

fn count(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}
