//! Builds the request that is sent to the upstream.

use crate::{
    action::{
        caller_token, credentials, header_rules,
        mirror::{self, MirroredRequest},
        proxy::UpstreamRequest,
        routed::RoutedRequest,
    },
    admission::limit::LimitsPassed,
    forward::{
        self, UploadBody, UpstreamHead, UpstreamPool,
        headers::{self, OwnFields},
    },
    io::memory::PooledBuffer,
    request::{context::RequestContext, diagnosis, grpc, tunnel},
};
use access::{CDN_LOOP, CredentialLocation, problem::Rejection};
use http::{HeaderValue, header::SEC_WEBSOCKET_PROTOCOL, request::Parts};

/// The state of an upstream request other than its head.
pub(crate) struct Outgoing {
    pub(crate) wants_websocket: bool,
    /// The gateway's own headers as raw lines. Empty if they were put into the header map.
    lines: PooledBuffer,
    /// Whether the request authenticates its whole connection: see [`forward::authenticates_connection`].
    logs_in: bool,
    /// The copy of the request for the mirror upstream.
    mirrored: Option<Box<MirroredRequest>>,
}

/// Writes the head for the upstream into `parts`.
///
/// # Errors
/// If the upstream's own credential is unavailable, or the values of the header rules are too long.
pub(crate) fn write_head(
    context: &mut RequestContext,
    routed: &RoutedRequest<'_>,
    pool: &UpstreamPool,
    parts: &mut Parts,
    has_body: bool,
    _: LimitsPassed,
) -> Result<Outgoing, Rejection> {
    context.record.confirm_admission();
    let seen = context.facts.seen;
    let wants_websocket =
        seen.upgrade && routed.access.state.filters.allows_websocket(context.record.masks) && tunnel::is_wanted(parts);
    let mut lines = can_write_raw_lines(context, routed, pool).then(PooledBuffer::take);
    clean_head(context, routed, pool, parts, lines.as_deref_mut());
    if let Some(public_url) = &routed.public_url {
        public_url.write_prefix(&mut parts.headers);
    }
    let is_mirrored = !routed.access.state.mirrors.is_empty() && !wants_websocket;
    let mirrored = if is_mirrored { mirror::copies(context, routed, &parts.headers) } else { None };
    header_rules::change_request(context, routed, pool.upstream(), &mut parts.headers)?;
    routed.access.state.filters.ask(context.record.masks, &mut parts.headers);
    if let Some(costs) = &routed.access.limits.told {
        costs.ask(&mut parts.headers);
    }
    if let Some(credential) = pool.targets().credential() {
        credential.write(&mut parts.headers)?;
    }
    caller_token::write(context, pool, routed.access.identity.as_ref(), &mut parts.headers)?;
    headers::frame_body(&mut parts.headers, &parts.method, !has_body);
    if wants_websocket {
        tunnel::write_upgrade(&mut parts.headers);
    }
    if let Some(name) = &context.record.snapshot.plan.compiled.cdn_name {
        lines.as_deref_mut().map_or(OwnFields::Map(&mut parts.headers), OwnFields::Lines).add(CDN_LOOP, name);
    }
    if seen.authorization && !matches!(routed.access.credential, CredentialLocation::Authorization) {
        let key = context.record.key.map_or(CredentialLocation::Nowhere, |_| routed.access.credential);
        context.record.clue = diagnosis::of_signature(&parts.headers, key, routed.forwarded_key.is_some());
    }
    let may_log_in = seen.authorization || !routed.access.state.caller_headers.keyed.is_empty();
    let logs_in = may_log_in && forward::authenticates_connection(&parts.headers);
    // A trusted proxy's login ends with its response, so it does not apply to later requests.
    if logs_in && !context.connection.is_trusted {
        context.connection.pinned.note_login();
    }
    Ok(Outgoing { wants_websocket, lines: lines.unwrap_or_default(), logs_in, mirrored })
}

/// Removes the credentials and the untrusted headers that `pool` must not get, and adds the gateway's own headers.
#[inline(always)]
pub(super) fn clean_head(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    pool: &UpstreamPool,
    parts: &mut Parts,
    lines: Option<&mut Vec<u8>>,
) {
    clean(context, routed, &context.connection.peer_header, pool.upstream().forwards_token, parts, lines);
}

/// Cleans the head of a decision, if its response is built from it. That could otherwise copy a credential or a client's
/// claim to the proxy's upstream.
#[inline(never)]
pub(super) fn clean_for_decision(context: &RequestContext, routed: &RoutedRequest<'_>, parts: &mut Parts) {
    let has_subprotocols = context.facts.seen.upgrade && parts.headers.contains_key(SEC_WEBSOCKET_PROTOCOL);
    if has_subprotocols || routed.access.route.headers().request.has_variables() {
        let client = HeaderValue::try_from(context.facts.client.to_string());
        clean(context, routed, client.as_ref().unwrap_or(&context.connection.peer_header), false, parts, None);
    }
    if has_subprotocols {
        // If a token was the only one, an empty value must replace it.
        parts.headers.entry(SEC_WEBSOCKET_PROTOCOL).or_insert(HeaderValue::from_static(""));
    }
}

#[inline(always)]
fn clean(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    peer: &HeaderValue,
    forwards_token: bool,
    parts: &mut Parts,
    lines: Option<&mut Vec<u8>>,
) {
    credentials::clean(context, routed, (&mut parts.headers, context.facts.seen), forwards_token);
    let caller_headers = &routed.access.state.caller_headers;
    if !caller_headers.checked.is_empty() {
        headers::remove_respelled(&mut parts.headers, &caller_headers.checked);
        headers::keep_counted(&mut parts.headers, &caller_headers.counted);
    }

    let facts = headers::ForwardedRequest {
        is_trusted: context.facts.is_trusted,
        peer,
        scheme: context.facts.scheme,
        version: parts.version,
        host: &routed.authority,
        caller: routed.caller(),
        request_id: &context.facts.request_id,
        trace: &context.facts.trace_parent,
    };
    headers::for_upstream(&mut parts.headers, lines, facts);
    if let Some(subject) = routed.access.identity.as_ref().and_then(access::Identity::subject_behind_consumer) {
        headers::add_subject(&mut parts.headers, subject);
    }
    let arrived = routed.access.arrived.as_ref().filter(|_| routed.access.route.keeps_request_id());
    if let Some(id) = arrived.and_then(|arrived| arrived.get(headers::REQUEST_ID)) {
        parts.headers.insert(headers::REQUEST_ID, id.clone());
    }
}

/// Whether the gateway's headers can be written as raw lines: nothing reads or changes them later, and the upstream
/// uses HTTP/1.
fn can_write_raw_lines(context: &RequestContext, routed: &RoutedRequest<'_>, pool: &UpstreamPool) -> bool {
    let upstream = pool.upstream();
    let is_changed = !routed.access.route.headers().request.is_empty()
        || routed.access.supplied.is_some()
        || !upstream.remove_headers.is_empty()
        || !upstream.request_headers.is_empty()
        || routed.access.route.metered_costs().has_preset()
        || upstream.title_case_headers
        || pool.targets().credential().is_some();
    let is_read =
        !routed.access.state.mirrors.is_empty() || routed.cache_target.is_some() || context.record.trace.is_some();
    !pool.can_share() && !is_changed && !is_read
}

impl Outgoing {
    /// Assembles the upstream request from the head that was written into `parts`.
    pub(crate) fn request<'r>(
        self,
        context: &RequestContext,
        routed: &'r RoutedRequest<'_>,
        pool: &UpstreamPool,
        parts: &'r mut Parts,
        (body, affinity): (UploadBody, u64),
    ) -> UpstreamRequest<'r> {
        let most = routed.access.route.response_timeout_of(pool.upstream());
        let deadline = if context.facts.is_grpc { grpc::deadline(&parts.headers) } else { None };
        // Written last, so that neither the mirror nor the cache has seen it.
        if let Some(key) = &routed.forwarded_key {
            key.write(&mut parts.headers);
        }
        UpstreamRequest {
            head: UpstreamHead {
                method: &parts.method,
                uri: &routed.uri,
                headers: &mut parts.headers,
                lines: self.lines,
            },
            // An HTTP/1.0 request may have no host.
            has_host: !routed.authority.is_empty(),
            logs_in: self.logs_in,
            body,
            affinity,
            response_timeout: deadline.map_or(most, |deadline| deadline.min(most)),
            is_timeout_shortened: deadline.is_some_and(|deadline| deadline < most),
            mirrored: self.mirrored,
            routed: Some(routed),
        }
    }
}
