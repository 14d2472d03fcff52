//! `quoratectl snapshot`: backups of the whole replicated state. The format is opaque here. Inspection is delegated to
//! the `quorate` program, which should be of the same release as the nodes.

use crate::exit::{Exit, Failure};
use crate::file::StagedFile;
use crate::render::{Block, CommandOutput, Format, Printer};
use crate::session::Session;
use aws_lc_rs::digest::{Context, SHA256};
use proto::admin::SaveSnapshotRequest;
use proto::admin::snapshots_client::SnapshotsClient;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

/// Writes a backup into a new file.
pub async fn save(session: &Session, path: PathBuf) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        file: String,
        bytes: u64,
        elapsed_ms: u64,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        encrypted: bool,
    }
    if path.symlink_metadata().is_ok() {
        return Err(Failure::usage(
            format!("{} already exists", path.display()),
            "choose a file name that does not exist yet",
        ));
    }
    let began = Instant::now();
    // A snapshot holds the hashes of all credentials.
    let aside = StagedFile::create(&path, 0o600)?;
    let call = async |channel| SnapshotsClient::new(channel).save(SaveSnapshotRequest {}).await;
    let mut pieces = session.client.read(call).await?;
    let (mut bytes, mut digest, mut announced) = (0u64, Context::new(&SHA256), Vec::new());
    // The timeout applies per chunk, so a snapshot of any size succeeds while data keeps arriving.
    while let Some(piece) = tokio::time::timeout(session.client.timeout(), pieces.message())
        .await
        .map_err(|_| broken_off("no data arrived within the timeout"))?
        .map_err(|status| broken_off(&session.client.failure(&status).message))?
    {
        aside.write(&piece.data)?;
        digest.update(&piece.data);
        announced = piece.encrypted_sha256;
        bytes = bytes.saturating_add(piece.data.len() as u64);
    }
    if bytes == 0 {
        return Err(broken_off("it is empty"));
    }
    let encrypted = !announced.is_empty();
    if encrypted && digest.finish().as_ref() != announced {
        return Err(broken_off("it does not match its checksum"));
    }
    aside.publish()?;
    let file = path.display().to_string();
    let elapsed_ms = crate::duration::millis(began.elapsed());
    let text = format!("{file}: {bytes} bytes{} ({elapsed_ms} ms).", if encrypted { ", encrypted" } else { "" });
    Ok(CommandOutput::new(Data { file, bytes, elapsed_ms, encrypted }, vec![Block::Text(text)]))
}

/// Runs `quorate` to inspect a snapshot file and prints its output.
pub fn inspect(file: &Path, printer: Printer) -> Result<(), Failure> {
    let output = if printer.format() == Format::Table { "text" } else { "json" };
    let said = ask_quorate(&["inspect", "--output", output], file)?;
    let said = String::from_utf8_lossy(&said);
    if output == "text" {
        return printer.raw(&said);
    }
    let data: serde_json::Value =
        serde_json::from_str(&said).map_err(|_| Failure::malformed("readable snapshot description"))?;
    printer.answer(&CommandOutput::new(data, Vec::new()))
}

/// Extracts the audit log from a snapshot file, as JSON lines.
pub fn audit(file: &Path) -> Result<Vec<u8>, Failure> {
    ask_quorate(&["audit"], file)
}

/// Runs `quorate snapshot` on a file and returns its standard output.
fn ask_quorate(verb: &[&str], file: &Path) -> Result<Vec<u8>, Failure> {
    let beside =
        std::env::current_exe().ok().map(|own| own.with_file_name("quorate")).filter(|program| program.is_file());
    let program = beside.unwrap_or_else(|| PathBuf::from("quorate"));
    let ran = Command::new(&program).arg("snapshot").args(verb).arg("--").arg(file).output();
    let ran = ran.map_err(|error| {
        let message = format!("cannot run {}, which is needed to read snapshots: {error}", program.display());
        Failure::local(message).with_hint("put quorate beside quoratectl or on the PATH, or run it on a node")
    })?;
    if !ran.status.success() {
        let said = String::from_utf8_lossy(&ran.stderr);
        let message = said.trim().trim_start_matches("quorate: ").to_owned();
        let hint = "restore or keep another backup; if it was saved by a newer release, use the quorate of that release; if it \
             is encrypted, name its key file in QUORATE_ENCRYPTION_KEY_FILE";
        return Err(Failure::new(Exit::Refused, "bad_snapshot", message, hint));
    }
    Ok(ran.stdout)
}

fn broken_off(why: &str) -> Failure {
    let hint = "no file was written; run the command again";
    Failure::new(Exit::Unreachable, "broken_off", format!("the snapshot download failed: {why}"), hint)
}
