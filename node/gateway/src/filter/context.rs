//! What a filter may know and do: the route, facts about the request, the node's budgets and the log record. It cannot
//! reach the client's connection or the limits.

use crate::{
    admission::{cost::Metering, facts::McpFacts, trace_notes::TracedStage},
    forward::{UploadBody, upstream_body::ContentError},
    io::held::HeldBytes,
    message::{ResponseContent, decode, encode::NegotiatedCoding, mcp::ids::TargetTag},
    request::{context::RequestContext, upload::read_whole},
    state::{filters::ActiveMasks, worker::Shared},
};
use access::{Stage, credential, problem::Rejection};
use bytes::Bytes;
use http::{Method, Response};
use reasons::Reason;
use resources::compile::{CHECKED_BYTES_DEFAULT, CHECKED_BYTES_MAX, CompiledRoute};
use std::{net::IpAddr, sync::Arc};

/// A filter's view of one request.
pub(crate) struct FilterContext<'c> {
    request: &'c mut RequestContext,
    pub(crate) route: &'c CompiledRoute,
}

/// Marks a response whose body the gateway has translated into a form.
#[derive(Clone, Copy)]
pub(super) struct TranslatedForm;

impl<'c> FilterContext<'c> {
    pub(crate) const fn new(request: &'c mut RequestContext, route: &'c CompiledRoute) -> Self {
        Self { request, route }
    }

    pub(super) const fn method(&self) -> &Method {
        &self.request.facts.method
    }

    /// The query as it arrived, with its credentials.
    pub(super) fn arrived_query(&self) -> Option<&str> {
        self.request.facts.uri.query()
    }

    /// The normalized path that the client requested.
    pub(super) fn path(&self) -> &str {
        self.request.facts.path()
    }

    pub(super) const fn client(&self) -> IpAddr {
        self.request.facts.client
    }

    /// The route's changes to response headers, with the values for this request.
    pub(super) fn response_rules(&self) -> &resources::document::HeaderChanges {
        self.request.response_rules.as_ref().unwrap_or(&self.route.headers().response)
    }

    pub(crate) const fn masks(&self) -> ActiveMasks {
        self.request.record.masks
    }

    /// Takes what [`super::compress::negotiate`] chose for the response.
    pub(super) const fn take_coding(&mut self) -> Option<Box<NegotiatedCoding>> {
        self.request.coding.take()
    }

    pub(super) fn mcp(&mut self) -> Option<&mut McpFacts> {
        self.request.facts.mcp.as_deref_mut()
    }

    /// Whether the response is to `tools/list`, or is a stream, which may resume such a response.
    pub(super) fn may_list_tools(&self) -> bool {
        let facts = self.request.facts.mcp.as_deref();
        facts.is_some_and(|facts| facts.message.method.as_deref().is_none_or(|method| method == "tools/list"))
    }

    /// The tag of the target that has responded.
    pub(super) fn target_tag(&self) -> Option<TargetTag> {
        let (target, registry) = (self.request.record.upstream.as_ref()?, &self.request.record.snapshot.view.registry);
        Some(TargetTag::of(&registry.cluster, target))
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.request.connection.worker.shared
    }

    pub(super) fn metering(&mut self) -> Option<Metering<'_>> {
        self.request.record.metering()
    }

    /// Maximum size of a body that is buffered in full.
    pub(super) fn bytes_max(&self) -> u64 {
        self.route.body_bytes_max.unwrap_or(CHECKED_BYTES_DEFAULT).min(CHECKED_BYTES_MAX)
    }

    /// An empty reservation in the client's part of the buffer budget.
    pub(super) fn held(&self) -> HeldBytes {
        HeldBytes::new(&self.shared().held_bodies, self.request.facts.counted_client())
    }

    /// Buffers a request body: see [`read_whole`].
    pub(super) async fn read_whole(&self, body: &mut UploadBody) -> Result<Result<Bytes, Rejection>, Rejection> {
        self.read_up_to(body, self.bytes_max()).await
    }

    /// The same with another maximum.
    pub(super) async fn read_up_to(
        &self,
        body: &mut UploadBody,
        bytes_max: u64,
    ) -> Result<Result<Bytes, Rejection>, Rejection> {
        // The whole phase is cancelled if the credential becomes invalid.
        read_whole(self.request, body, bytes_max, None).await
    }

    /// Removes the content coding of a response. Only the first filter that asks causes any work.
    pub(super) fn decode<B: AsMut<ResponseContent>>(&self, response: &mut Response<B>) -> Result<(), ContentError> {
        let mut headers = std::mem::take(response.headers_mut());
        let decoded = decode::decode(&mut headers, response.body_mut().as_mut(), || self.held());
        *response.headers_mut() = headers;
        decoded
    }

    /// Names the stage that the access log shows if the request ends now.
    pub(super) const fn set_stage(&mut self, stage: Stage) {
        self.request.record.stage = stage;
    }

    /// Opens a span of the request's trace.
    pub(super) fn enter(&mut self, stage: TracedStage) {
        self.request.enter(stage);
    }

    /// Closes the span, with the reason of a failure.
    pub(super) fn leave(&mut self, failure: Option<Reason>) {
        match failure {
            Some(reason) => self.request.leave_failed(reason),
            None => self.request.leave(),
        }
    }

    /// Logs why a response lost its body.
    pub(super) const fn log_reason(&mut self, reason: Reason) {
        self.request.record.reason = Some(reason);
    }

    /// Logs why validation would have rejected the request.
    pub(super) const fn log_invalid(&mut self, reason: Reason) {
        self.request.record.reported = Some(reason);
    }

    /// Logs the firewall's findings. They name parameters and cookies, and a client may send a key as such a name.
    pub(super) fn log_firewall(&mut self, findings: &serde_json::Value) {
        self.request.record.notes.get_or_insert_default().firewall =
            Some(units::text::escaped(&credential::without_secrets(&findings.to_string())).as_ref().into());
    }
}

impl AsMut<Self> for ResponseContent {
    fn as_mut(&mut self) -> &mut Self {
        self
    }
}

impl AsMut<ResponseContent> for crate::request::filtered_body::FilteredBody {
    fn as_mut(&mut self) -> &mut ResponseContent {
        &mut self.content
    }
}

/// Runs short work on the worker, and long work on a blocking thread, where it delays no other request. `None` if the
/// work could not be run.
pub(super) async fn compute<T: Send + 'static>(
    shared: &Shared,
    is_short: bool,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if is_short {
        return Some(work());
    }
    let permit = Arc::clone(&shared.validations).acquire_owned().await.ok()?;
    // The work continues if the client disconnects, so it owns the permit.
    let working = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    working.await.ok()
}
