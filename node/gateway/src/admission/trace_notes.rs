//! The stages that a sampled request has passed. `request/traces.rs` turns them into a trace.

use crate::{
    admission::record::AccessRecord,
    forward::headers::{SpanPlace, Trace},
    state::worker::Worker,
};
use http::{HeaderName, HeaderValue, StatusCode, Version, header, request::Parts};
use machine::Name;
use reasons::Reason;
use std::sync::Arc;

/// Maximum stages recorded for one request. A request is sent to an upstream at most six times.
const STAGES_MAX: usize = 16;

const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// A stage that can be slow and gets its own span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TracedStage {
    /// Waiting for token introspection or for a password hash.
    Authenticate,
    /// Waiting for tokens of a limit.
    Limit,
    Firewall,
    Validate,
    /// Waiting for a response that another request is fetching.
    Cache,
    /// One attempt to get a response from a target.
    Upstream,
}

/// The trace data that a sampled request collects.
pub(crate) struct TraceNotes {
    pub(crate) place: SpanPlace,
    pub(crate) state: Option<HeaderValue>,
    pub(crate) host: Option<HeaderValue>,
    pub(crate) version: Version,
    pub(crate) stages: Vec<StageNotes>,
}

pub(crate) struct StageNotes {
    pub(crate) stage: TracedStage,
    pub(crate) span: u64,
    pub(crate) began_us: u64,
    /// 0 while the stage is running.
    pub(crate) ended_us: u64,
    pub(crate) upstream: Option<Name>,
    pub(crate) target: Option<Arc<str>>,
    pub(crate) status: Option<StatusCode>,
    pub(crate) failure: Option<Reason>,
}

impl TraceNotes {
    #[cold]
    pub(crate) fn new(place: SpanPlace, trace: &Trace, parts: &Parts) -> Self {
        let authority = || parts.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
        Self {
            place,
            state: parts.headers.get(TRACESTATE).filter(|_| trace.continues).cloned(),
            host: parts.headers.get(header::HOST).cloned().or_else(authority),
            version: parts.version,
            stages: Vec::new(),
        }
    }

    pub(crate) fn last(&mut self) -> Option<&mut StageNotes> {
        self.stages.last_mut().filter(|stage| stage.ended_us == 0)
    }
}

impl AccessRecord {
    /// Begins a stage, ending any that is still running. Does nothing unless the request is sampled.
    pub(crate) fn enter(&mut self, worker: &Worker, stage: TracedStage) {
        if self.trace.is_some() {
            self.leave(worker);
            let (span, began_us) = (worker.random.next() | 1, worker.shared.clock.boot_us());
            if let Some(notes) = self.trace.as_mut().filter(|notes| notes.stages.len() < STAGES_MAX) {
                let (upstream, target, status, failure) = (None, None, None, None);
                notes.stages.push(StageNotes { stage, span, began_us, ended_us: 0, upstream, target, status, failure });
            }
        }
    }

    /// Ends the stage that was entered last.
    pub(crate) fn leave(&mut self, worker: &Worker) {
        if let Some(last) = self.trace.as_mut().and_then(|notes| notes.last()) {
            last.ended_us = worker.shared.clock.boot_us();
            last.target = self.upstream.clone().filter(|_| last.stage == TracedStage::Upstream);
        }
    }
}

impl TracedStage {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Authenticate => "authenticate",
            Self::Limit => "limit",
            Self::Firewall => "firewall",
            Self::Validate => "validate",
            Self::Cache => "cache",
            Self::Upstream => "upstream",
        }
    }
}
