//! An admin API client that calls one node at a time, with a deadline. Failures distinguish "not applied" from "outcome
//! unknown": *unknown is not failed*.

use prost::Message as _;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tests::{admin, runtime::runtime};
use tonic::{Code, Request, Response, Status, transport::Channel};

/// A connection that is silent for this long is replaced.
const SILENCE: Duration = Duration::from_secs(2);

/// An operator with a connection to each node. Clones share the connections.
#[derive(Clone, Debug)]
pub struct Operator {
    context: PathBuf,
    channels: Vec<Channel>,
}

/// Why a call did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Definitely not applied. Holds the problem's stable type and its message.
    Refused(String, String),
    /// Not applied, for a reason unrelated to the request. A retry, later or on another node, may succeed.
    NotNow(String),
    /// The operation may have been applied, or may still be.
    Unknown(String),
}

impl Operator {
    /// Creates an operator from a context file, for nodes with these cluster listener addresses.
    #[must_use]
    pub fn new(context: &Path, addresses: &[String]) -> Self {
        let channels = addresses.iter().map(|address| admin::lazy(context, address, SILENCE)).collect();
        Self { context: context.to_owned(), channels }
    }

    /// The same operator with separate connections, for callers that must not queue behind others.
    #[must_use]
    pub fn again(&self, addresses: &[String]) -> Self {
        Self::new(&self.context, addresses)
    }

    /// Calls the node in a slot.
    ///
    /// # Errors
    /// [`Failure`].
    pub fn ask<T>(
        &self,
        place: usize,
        patience: Duration,
        call: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
    ) -> Result<T, Failure> {
        let Some(channel) = self.channels.get(place).cloned() else {
            return Err(Failure::NotNow(format!("there is no node {place}")));
        };
        runtime().block_on(async {
            match tokio::time::timeout(patience, call(channel)).await {
                Ok(Ok(response)) => Ok(response.into_inner()),
                Ok(Err(status)) => Err(Failure::of(&status)),
                Err(_) => Err(Failure::Unknown("no answer in time".to_owned())),
            }
        })
    }
}

impl Failure {
    fn of(status: &Status) -> Self {
        let problem = proto::admin::Problem::decode(status.details()).unwrap_or_default();
        let text = format!("{:?}: {}", status.code(), status.message());
        match (status.code(), problem.r#type.as_str()) {
            // Not a response from the product: the connection broke or was never established.
            (Code::Unavailable, "") if is_unsent(status) => Self::NotNow(text),
            (_, "" | "unavailable" | "unknown_outcome" | "transfer_timed_out" | "internal") => Self::Unknown(text),
            (_, "no_leader" | "no_key" | "overloaded" | "behind" | "stopping" | "disk_full") => Self::NotNow(text),
            (_, kind) => Self::Refused(kind.to_owned(), text),
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(kind, text) => write!(f, "refused ({kind}): {text}"),
            Self::NotNow(text) => write!(f, "not now: {text}"),
            Self::Unknown(text) => write!(f, "not known whether it was done: {text}"),
        }
    }
}

/// Whether the connection attempt failed, so that nothing was sent.
fn is_unsent(status: &Status) -> bool {
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        if error.to_string().contains("tcp connect error") || error.to_string().contains("connection refused") {
            return true;
        }
        source = error.source();
    }
    false
}

/// A request that carries its own deadline, so that a node stops working on it once the client has given up.
pub fn within<T>(message: T, patience: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(patience);
    request
}
