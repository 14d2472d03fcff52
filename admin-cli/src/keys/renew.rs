//! `quoratectl keys renew`: rotates all keys that expire soon. The caller does the scheduling (cron, a pipeline)
//! because it must hand the new secrets to their clients: the cluster stores only hashes.

use super::{all, rotate};
use crate::command_line::RenewKeys;
use crate::exit::{Exit, Failure};
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::{duration, moment};
use proto::admin::{CreateKeyReply, ListKeysRequest, RotateKeyRequest};
use serde::Serialize;

#[derive(Serialize)]
struct RenewedData {
    id: String,
    consumer: String,
    name: String,
    key: String,
    expires_at: Option<String>,
    /// When the previous secret expires.
    previous_expires_at: Option<String>,
}

/// Prints each new secret immediately, so that none is lost if the command is interrupted. A key in its overlap has no
/// room for a third secret, so its current one is extended.
pub(super) async fn run(session: &Session, which: RenewKeys) -> Result<CommandOutput, Failure> {
    let RenewKeys { ending_within, expires, consumer } = which;
    let until = moment::now_ms().saturating_add(duration::millis(ending_within));
    let found = all(session, ListKeysRequest { consumer, ..ListKeysRequest::default() }, usize::MAX).await?.keys;
    let is_good = |state: &str| matches!(state, "active" | "rotating" | "paused");
    let ending = found.into_iter().filter(|key| is_good(&key.state) && (1..=until).contains(&key.expires_at_ms));
    let (mut renewed, mut extended) = (0, 0);
    let mut imported = Vec::new();
    for key in ending {
        if key.imported {
            imported.push(key.id);
            continue;
        }
        session.client.restart();
        let extend = key.state == "rotating" || key.previous_expires_at_ms != 0;
        let request = RotateKeyRequest {
            write: None,
            id: key.id.clone(),
            // The overlap never extends the old secret beyond its original expiry.
            overlap_ms: duration::millis(ending_within),
            password: String::new(),
            ttl_ms: duration::millis(expires),
            extend,
        };
        let CreateKeyReply { key: secret, expires_at_ms, .. } = rotate(session, &request).await?;
        if extend {
            // Not on standard output, whose reader hands each line's secret to a client.
            let until = moment::text_or(expires_at_ms, "-");
            session.printer.notice(&format!("key {} has two secrets: its current one now lasts until {until}", key.id));
            extended += 1;
            continue;
        }
        let line = format!(
            "{}  {}  {}  {secret}  until {}",
            key.id,
            key.consumer,
            key.name,
            moment::text_or(expires_at_ms, "-")
        );
        let data = RenewedData {
            id: key.id,
            consumer: key.consumer,
            name: key.name,
            key: secret,
            expires_at: moment::text(expires_at_ms),
            previous_expires_at: moment::text(key.expires_at_ms),
        };
        session.printer.item(&CommandOutput::new(data, vec![Block::Text(line)]))?;
        renewed += 1;
    }
    if !imported.is_empty() {
        let message = format!(
            "imported keys expire soon and cannot be renewed: {}; other keys renewed: {renewed}",
            imported.join(", ")
        );
        return Err(Failure::new(
            Exit::Refused,
            "imported_key",
            message,
            "create a new key for each, then revoke the imported one",
        ));
    }
    let told = match renewed {
        0 if extended > 0 => "no key has a new secret".to_owned(),
        0 => "no key expires within that time".to_owned(),
        1 => "1 key has a new secret".to_owned(),
        more => format!("{more} keys have new secrets"),
    };
    Ok(CommandOutput::printed(vec![told]))
}
