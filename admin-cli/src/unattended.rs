//! The admin client for a program that keeps running. Each call has a timeout of its own, and the caller judges the
//! fence of each write.

pub use crate::client::{ANSWER_BYTES_MAX, fence::WriteReply};
pub use crate::exit::{Exit, Failure};

use crate::client::{AdminClient, WriteSettings};
use crate::context::Context;
use crate::render::{Format, Printer};
use crate::renewal;
use crate::session::Session;
use proto::admin::WriteOptions;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tonic::transport::Channel;
use tonic::{Response, Status};

/// The version of the programs.
pub const VERSION: &str = env!("QUORATE_VERSION");

/// A context and its connection to the cluster.
pub struct UnattendedSession {
    session: Session,
    /// When the context file was last changed before it was read.
    modified: Option<SystemTime>,
}

impl UnattendedSession {
    /// Reads a context file. The first call connects.
    pub fn open(path: &Path, timeout: Duration) -> Result<Self, Failure> {
        let modified = modified(path);
        let context = Context::read(path)?;
        let client = AdminClient::new(&context, Vec::new(), Some(timeout), WriteSettings::default())?;
        Ok(Self { session: Session { client, context, printer: Printer::new(Format::Json), yes: true }, modified })
    }

    /// Whether the context file has changed, as by a renewal. Only a new session uses its new contents.
    pub fn is_outdated(&self) -> bool {
        modified(&self.session.context.path) != self.modified
    }

    /// The operator's name. Empty if the context does not say.
    pub fn operator(&self) -> &str {
        &self.session.context.operator
    }

    /// Performs a read-only call.
    pub async fn read<T>(&self, call: impl AsyncFn(Channel) -> Result<Response<T>, Status>) -> Result<T, Failure> {
        self.session.client.restart();
        self.session.client.read(call).await
    }

    /// Performs a write, applied at most once. It succeeds once it is committed, even if a node is still pending.
    pub async fn write<T: WriteReply>(
        &self,
        call: impl AsyncFn(Channel, WriteOptions) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        self.session.client.restart();
        self.session.client.write("quoratectl history", call).await
    }

    /// Renews the certificate in the context file, if two thirds of its lifetime have passed.
    pub async fn renew_if_due(&self) -> Result<(), String> {
        renewal::try_renew_if_due(&self.session).await
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    std::fs::metadata(path).and_then(|metadata| metadata.modified()).ok()
}
