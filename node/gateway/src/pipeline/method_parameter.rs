//! Watches a form for a `_method` that its caller may not use: see [`access::method_parameter`]. The form is read as it
//! is forwarded, and breaks off before the bytes that complete such a parameter.

use crate::{
    action::routed::RoutedRequest,
    admission::{isolation, standing::OUTDATED},
    forward::UploadBody,
    message::media,
    request::context::RequestContext,
};
use access::{
    AccessRequest, Presented, RouteLookup, Rules,
    method_parameter::{self, MethodScanner},
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use http::{HeaderMap, HeaderValue, Method, header::CONTENT_TYPE};
use reasons::Reason;
use std::sync::Arc;
use strict_http::path;

/// A form that cannot be read passes only if its caller may use all of these.
const USUAL_METHODS: [Method; 5] = [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE];
/// The beginnings of the character sets that spell `_method` as ASCII does.
const ASCII_CHARSETS: [&str; 12] =
    ["utf-8", "utf8", "us-ascii", "ascii", "iso", "latin", "windows-", "shift", "euc", "gb", "big5", "koi8"];

/// Begins to watch a body, if it is a form and some method could be denied. `headers` are those for the upstream.
///
/// # Errors
/// If the part that has been read names such a method, or the form cannot be read.
#[inline(never)]
pub(super) fn watch(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    headers: &HeaderMap,
    body: &mut UploadBody,
) -> Result<(), Rejection> {
    let mut types = headers.get_all(CONTENT_TYPE).iter().map(HeaderValue::as_bytes);
    let (first, second) = (types.next().unwrap_or_default(), types.next());
    let scanner = match second {
        None if first == media::JSON.as_bytes() => None,
        None => MethodScanner::of_form(first),
        // Upstreams differ in which of them counts, so the body may be a form of either kind.
        Some(_) => MethodScanner::of_form(b"multipart/"),
    };
    let Some(mut scanner) = scanner else { return Ok(()) };
    let target = isolation::target_of(&context.facts, Some(&routed.authority)).ok_or(OUTDATED)?;
    let table = &context.record.snapshot.plan.compiled.table;
    if routed.access.route.policies.is_none()
        && routed.access.other_paths.is_empty()
        && !table.reads_method(target.route_host(), &target.path)
    {
        return Ok(());
    }
    let allows = method_check(context, routed, target);
    let keeps_ascii = |label: &[u8]| {
        ASCII_CHARSETS.iter().any(|it| label.get(..it.len()).is_some_and(|own| own.eq_ignore_ascii_case(it.as_bytes())))
    };
    // Only Rack reads a body without a type, and it does not decompress one.
    let is_coded = media::is_coded(headers) && !first.is_empty();
    if (is_coded || !media::charsets(headers).all(keeps_ascii)) && !USUAL_METHODS.iter().all(&allows) {
        let reason = if is_coded { Reason::Compressed } else { Reason::Charset };
        return Err(Rejection::new(ProblemType::UnsupportedMediaType, reason)
            .telling("a form can name a method, so send it uncompressed and in UTF-8, or as another media type"));
    }
    body.check_form(Box::new(move |bytes, is_last| scanner.push(bytes, is_last, &allows)))
}

/// Whether the request may be run with another method. The result owns its inputs, because an upload can outlive the
/// stages of its request.
fn method_check(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    target: RequestTarget<'_>,
) -> impl Fn(&Method) -> bool + Send + Sync + use<> {
    let (worker, snapshot) = (Arc::clone(&context.connection.worker), Arc::clone(&context.record.snapshot));
    let (facts, access) = (&context.facts, &routed.access);
    let (route, identity) = (access.route.index, access.identity.clone());
    // These are kept wherever a condition tests a header.
    let headers = access.arrived.clone().unwrap_or_default();
    let (listener, authority, host) = (target.listener, target.authority, target.host.into_owned());
    let (uri, sent, certificate) = (facts.uri.clone(), facts.method.clone(), facts.certificate.clone());
    let (scheme, is_trusted, client) = (facts.client_scheme, facts.is_trusted, facts.client);
    move |method| {
        let compiled = &*snapshot.plan.compiled;
        let (Some(own), Ok(canonical)) = (compiled.routes.get(route), path::canonical(uri.path())) else {
            return false;
        };
        let rules = Rules {
            view: &snapshot.view,
            compiled,
            cache: Some(&snapshot.plan.decisions),
            keys: Some(&snapshot.keys),
            tokens: Some(&worker.tokens),
            resolved: Some(&worker.shared.resolver.known),
            proofs: None,
            is_exchange: false,
            has_lease: true,
        };
        let request = AccessRequest {
            target: &RequestTarget::new(&listener, authority.clone(), host.as_str().into(), &uri, canonical),
            method: &sent,
            presented: Presented::Headers(&headers),
            headers: &headers,
            scheme,
            is_trusted,
            client,
            certificate: certificate.as_ref(),
            mcp: None,
        };
        let lookup = RouteLookup { rules: &rules, request: &request, now: &|| worker.shared.clock.presumed() };
        method_parameter::allows(lookup, own, identity.as_ref(), method)
    }
}
