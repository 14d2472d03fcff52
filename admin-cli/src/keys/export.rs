//! `quoratectl keys export`: prints the hashes of the valid and paused keys, in the JSON lines that `keys import` reads.

use super::keys;
use crate::exit::Failure;
use crate::moment;
use crate::render::{Block, CommandOutput, Format};
use crate::session::Session;
use proto::admin::{ExportKeysRequest, ExportedKey};
use serde_json::{Value, json};

/// Exports all keys, or those of a consumer. Nothing is printed before the last page, so no export is partial.
pub async fn run(session: &Session, consumer: String) -> Result<CommandOutput, Failure> {
    if session.printer.format() != Format::Table {
        return Err(Failure::usage("the export has one format, so it cannot be used with --output", "omit --output"));
    }
    let mut request = ExportKeysRequest { consumer, after: String::new(), with_paused: true };
    let (mut lines, mut passwords, mut rotating) = (Vec::new(), 0_u32, 0_u32);
    loop {
        let page = session.client.read(async |channel| keys(channel).export(request.clone()).await).await?;
        lines.extend(page.keys.into_iter().map(|key| units::text::escaped(&line(key)).into_owned()));
        (passwords, rotating) = (passwords.saturating_add(page.passwords), rotating.saturating_add(page.rotating));
        if page.next.is_empty() || page.next == request.after {
            break;
        }
        request.after = page.next;
        session.client.restart();
    }
    let notices = [
        Some(format!("Keys exported: {}.", lines.len())),
        (passwords > 0).then(|| format!("warning: passwords cannot be exported, and are left out: {passwords}")),
        (rotating > 0).then(|| format!("warning: previous secrets of rotating keys are left out: {rotating}")),
    ];
    let text = (!lines.is_empty()).then(|| Block::Text(lines.join("\n")));
    Ok(CommandOutput::new(Value::Null, Vec::from_iter(text)).with_notices(notices.into_iter().flatten()))
}

fn line(ExportedKey { consumer, name, scopes, sha256, expires_at_ms, id, paused_by }: ExportedKey) -> String {
    let expires = moment::text(expires_at_ms);
    let mut line =
        json!({ "id": id, "consumer": consumer, "name": name, "scopes": scopes, "expires": expires, "sha256": sha256 });
    // An older release rejects a line with this field, so only a paused key has it.
    if let Some(fields) = line.as_object_mut().filter(|_| !paused_by.is_empty()) {
        fields.insert("paused_by".to_owned(), paused_by.into());
    }
    line.to_string()
}
