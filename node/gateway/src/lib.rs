//! The data plane: accepts requests, decides on them by an immutable view of the replicated state, forwards and records
//! them. It never writes to the cluster. A request waits for the cluster only to get an allowance when the node holds
//! none.
//!
//! `pipeline.rs` lists the stages of a request. The folders are layers, and each imports only from those below it:
//! `tests/gateway/layers.rs` has their order.

mod action;
mod admission;
mod client;
mod filter;
mod forward;
#[cfg(any(test, feature = "fuzzing"))]
pub mod head_invariants;
mod io;
pub mod listen;
mod message;
mod options;
mod pipeline;
mod request;
mod runtime;
mod state;
mod tls;

pub use client::key_use::KeyUseReport;
pub use forward::{UpstreamLoad, connect_cause::ConnectCause, health::TargetStatus};
pub use io::process_memory::memory_default;
pub use io::{
    destination::LogDestination,
    output::{LogDisk, LogFlush, LogProgress},
    secret::SecretSource,
};
pub use options::{
    AccessLogTarget, ClientCaps, DecisionOptions, GatewayClock, GatewayOptions, GatewayStartError, ListenerOptions,
    TokenIntrospector,
    log_fields::AccessLogFields,
    log_writer::{LogRoom, LogSpace, LogWriterOptions},
    node_ports::{NodeAddresses, NodePorts},
    traces::{RequestSpan, RequestTrace, SpanSide, SpanValue, TraceOptions},
    trusted_headers::TrustedHeaders,
};
pub use runtime::ports::PortStatus;
pub use runtime::running::{FirewallStatus, GatewayHandle, Status, start};
pub use state::{
    cache::invalidations::OutdatedUrl,
    failures::{FailureClue, FailureFilter, FailureReport, LimitRejection, RequestFailure, erased_consumer},
    latency::{Latency, LatencyOutcome, LatencyReading, LatencySample, SLOW_MIN_US},
    splits::SplitStatus,
};
