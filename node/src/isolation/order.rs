//! `quorate serve-isolated`. The command leaves its order as a file in the data directory, and the running node replies
//! with another. The right to write there is the authorization, so it works without a majority or a certificate.

use anyhow::{Context, bail, ensure};
use clock::SystemClock;
use pki::{
    PkiError,
    store::{self, Permissions},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    fs::{self, File},
    io::{self, Read},
    path::Path,
    time::Duration,
};
use units::Span;

const ORDER: &str = "serve-isolated-order.json";
const REPLY: &str = "serve-isolated-reply.json";
/// Both files have one short line.
const FILE_BYTES_MAX: u64 = 256;
/// The longest order, so that a forgotten one ends.
const DURATION_MAX: Span = Span::from_ms(24 * 3_600_000);
/// How long the command waits for the node. The node ignores an older order, which an interrupted command has left.
const TIMEOUT_MS: u64 = 10_000;
const POLL_MS: u64 = 50;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ServingOrder {
    issued_ms: u64,
    duration_ms: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum OrderReply {
    Done,
    HasLease,
    NoMember,
    OldLevel,
    Unsaved,
}

/// Orders the node that runs in `folder` to serve all routes for `duration`, and returns the text for the operator.
///
/// # Errors
/// No node runs there, or it refuses.
pub fn give(folder: &Path, duration: Span) -> anyhow::Result<String> {
    ensure!(duration <= DURATION_MAX, "--for may be at most {DURATION_MAX}: repeat the command to extend it");
    let shown = folder.display();
    fs::metadata(storage::layout::identity(folder)).map_err(|error| {
        anyhow::anyhow!(
            "{shown}: no node's data can be read here ({error}): check --config, and run as the node's user"
        )
    })?;
    let order = ServingOrder { issued_ms: SystemClock.utc_ms(), duration_ms: duration.ms() };
    let owner = crate::ownership::DirectoryOwner::of(folder);
    write(&folder.join(ORDER), &order)?;
    // Under the usual umask the order is readable even if this fails.
    let _ = owner.take_over();
    let reply = (0..TIMEOUT_MS / POLL_MS).find_map(|_| {
        std::thread::sleep(Duration::from_millis(POLL_MS));
        consume::<(ServingOrder, OrderReply)>(&folder.join(REPLY)).filter(|(to, _)| *to == order)
    });
    let (_, reply) = reply.with_context(|| match fs::remove_file(folder.join(ORDER)) {
        Ok(()) => format!("{shown}: no node received the command: start the node, and repeat the command"),
        Err(_) => format!("{shown}: the node received the command but has not confirmed it: see its log"),
    })?;
    match reply {
        OrderReply::Done if duration.ms() == 0 => Ok("This node follows its routes and limits again.\n".to_owned()),
        OrderReply::Done => Ok(format!(
            "This node serves all routes from its last known state for {duration}, or until it gets a lease.\n\
             It may accept revoked credentials, and fence reports cannot know of that: they may list it as expired.\n\
             It admits its part of each cluster limit by itself, so limits may be exceeded.\n\
             The audit log records this when the cluster is back. To end it sooner, repeat with --for 0s.\n"
        )),
        OrderReply::HasLease => bail!("this node has a lease and serves all routes: the command is for an outage"),
        OrderReply::NoMember => bail!("this node was removed or has no state yet, so it serves nothing: let it join"),
        OrderReply::OldLevel => {
            bail!("this node serves nothing until its migration has ended with `quoratectl cluster finalize-upgrade`")
        }
        OrderReply::Unsaved => bail!("{shown}: the node cannot record the command for the audit log: see its log"),
    }
}

/// Takes the waiting order, if there is one.
pub(super) fn take(folder: &Path) -> Option<ServingOrder> {
    let order: ServingOrder = consume(&folder.join(ORDER))?;
    (SystemClock.utc_ms().abs_diff(order.issued_ms) <= TIMEOUT_MS).then_some(order)
}

impl ServingOrder {
    pub(super) fn duration(self) -> Duration {
        Span::from_ms(self.duration_ms).min(DURATION_MAX).duration()
    }

    pub(super) fn reply(self, folder: &Path, reply: OrderReply) -> Result<(), PkiError> {
        write(&folder.join(REPLY), &(self, reply))
    }
}

fn write(file: &Path, value: &impl Serialize) -> Result<(), PkiError> {
    let failed = |error| PkiError::File { file: file.to_owned(), source: io::Error::other(error) };
    store::write(file, &serde_json::to_vec(value).map_err(failed)?, Permissions::Readable)
}

/// Reads a file and deletes it.
fn consume<T: DeserializeOwned>(file: &Path) -> Option<T> {
    let opened = File::open(file).ok()?;
    fs::remove_file(file).ok()?;
    serde_json::from_reader(opened.take(FILE_BYTES_MAX)).ok()
}
