//! Filters a response on its way to the client by the route's masks that apply to the caller. A response that cannot be
//! parsed is stopped: where a mask applies, nothing passes uninspected.

use crate::{
    SecretSource,
    caching::FillingBody,
    cost::Metering,
    forward::{ContinuedBody, UpstreamBody, credential::one_line},
    validate::ResponseCheck,
};
use access::{
    AccessRequest, Identity,
    problem::{ProblemType, Rejection},
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use http_body::{Body, Frame, SizeHint};
use machine::Registry;
use masking::{HASH_KEY_BYTES_MIN, MaskRules, Masker};
use policy::RoutePolicies;
use resources::compile::{Compiled, CompiledRoute};
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use zeroize::Zeroizing;

/// Headers that describe the whole body and become wrong when it is masked.
const OF_BODY: [HeaderName; 8] = [
    header::ACCEPT_RANGES,
    header::CONTENT_LENGTH,
    header::ETAG,
    header::TRAILER,
    HeaderName::from_static("content-digest"),
    HeaderName::from_static("content-md5"),
    HeaderName::from_static("digest"),
    HeaderName::from_static("repr-digest"),
];

/// The masks of a route that apply to a caller, one bit for each.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ActiveMasks {
    /// The masks that apply to bodies. If any is set, a body that cannot be parsed is stopped.
    pub(crate) bodies: u64,
    /// All masks that apply.
    all: u64,
}

impl ActiveMasks {
    pub(crate) fn of(route: &CompiledRoute, identity: Option<&Identity>, request: &AccessRequest<'_>) -> Self {
        let Some(rules) = &route.masks else { return Self::default() };
        let roles = identity.map(Identity::roles).unwrap_or_default();
        let is_permitted = |policies: &RoutePolicies, action: &str| {
            identity.is_some_and(|identity| access::may(policies, identity, action, request))
        };
        let all = route.masks_for(|role| roles.contains(&role.as_str()), is_permitted);
        Self { bodies: all & rules.of_bodies(), all }
    }

    /// Masks the headers or trailers of a response.
    pub(crate) fn cover_headers(self, route: &CompiledRoute, headers: &mut HeaderMap) {
        let Some(rules) = route.masks.as_ref().filter(|_| self.all != 0) else { return };
        for (name, rule) in rules.headers(self.all) {
            let name = HeaderName::from_bytes(name.as_bytes()).ok();
            let Some(header::Entry::Occupied(mut values)) = name.map(|name| headers.entry(name)) else { continue };
            for value in values.iter_mut() {
                let text = String::from_utf8_lossy(value.as_bytes());
                let cover = HeaderValue::from_bytes(rules.replacement(rule, &text).as_bytes());
                *value = cover.unwrap_or(HeaderValue::from_static("***"));
            }
        }
    }
}

/// Loads the keys of all hash masks. May read files.
pub(crate) fn find_mask_keys(compiled: &Compiled, registry: &Registry, source: &dyn SecretSource) {
    for (route, rules) in compiled.routes.iter().filter_map(|route| Some((route, route.masks.as_ref()?))) {
        for (rule, reference) in route.mask_keys() {
            let found = source.value(registry, reference).and_then(|secret| {
                let key = one_line(&secret)?;
                let is_long = key.len() >= HASH_KEY_BYTES_MIN;
                is_long.then(|| Zeroizing::new(key.to_vec())).ok_or_else(|| {
                    format!(
                        "it is too short: the minimum is {HASH_KEY_BYTES_MIN} bytes; \
                         create one with `openssl rand -hex 32`"
                    )
                })
            });
            let is_news = rules.set_key(rule, found.as_ref().ok().map(|key| key.as_slice()));
            if let (true, Err(reason)) = (is_news, found) {
                let route = &route.name;
                tracing::error!(
                    %route,
                    %reference,
                    %reason,
                    "cannot load the hash key of a mask: its values are replaced by *** instead of hashed"
                );
            }
        }
    }
}

/// Asks the upstream for a response that can be parsed: complete and uncompressed.
pub(crate) fn ask_for_readable(headers: &mut HeaderMap) {
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    headers.remove(header::RANGE);
    headers.remove(header::IF_RANGE);
}

/// The masker for a response body, or `None` if the response has no body.
///
/// # Errors
/// If the body cannot be parsed. An upstream error response keeps its status instead, and loses its body.
pub(crate) fn masker<B: Body>(
    rules: &Arc<MaskRules>,
    active: u64,
    response: &mut Response<B>,
    has_body: bool,
) -> Result<Option<Masker>, Rejection> {
    let headers = response.headers_mut();
    for name in &OF_BODY {
        headers.remove(name);
    }
    if !has_body {
        return Ok(None);
    }
    let headers = response.headers();
    let is_plain = headers.get(header::CONTENT_ENCODING).is_none_or(|coding| coding == "identity");
    let is_whole = is_plain && response.status() != StatusCode::PARTIAL_CONTENT;
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    match rules.masker(active, content_type).filter(|_| is_whole) {
        Some(masker) => Ok(Some(masker)),
        None if response.status().as_u16() >= 400 => {
            response.headers_mut().remove(header::CONTENT_TYPE);
            response.headers_mut().remove(header::CONTENT_ENCODING);
            Ok(Some(Masker::Nothing))
        }
        None => Err(Rejection::new(ProblemType::UpstreamUnavailable { sent: true }, "answer-not-maskable")),
    }
}

/// The chunk size for masking a cached response. Other requests can run between two chunks.
const PIECE_BYTES: usize = 64 * 1024;

/// The source of a response body.
pub(crate) enum ResponseSource {
    /// The upstream.
    Upstream(UpstreamBody),
    /// The upstream, after the start of the body has already been read.
    Continued(Box<ContinuedBody>),
    /// The upstream, while the body is also written to the cache.
    Filling(FillingBody),
    /// The cache.
    Stored(Bytes),
}

impl Body for ResponseSource {
    type Data = Bytes;
    type Error = FilterError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, FilterError>>> {
        match self.get_mut() {
            Self::Upstream(body) => Pin::new(body).poll_frame(cx),
            Self::Continued(continued) => Pin::new(&mut **continued).poll_frame(cx),
            Self::Filling(filling) => Pin::new(filling).poll_frame(cx),
            Self::Stored(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Stored(bytes) => Poll::Ready(Some(Ok(Frame::data(bytes.split_to(bytes.len().min(PIECE_BYTES)))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Upstream(body) => body.is_end_stream(),
            Self::Continued(continued) => continued.is_end_stream(),
            Self::Filling(filling) => filling.is_end_stream(),
            Self::Stored(bytes) => bytes.is_empty(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Upstream(body) => body.size_hint(),
            Self::Continued(continued) => continued.size_hint(),
            Self::Filling(_) => SizeHint::default(),
            Self::Stored(bytes) => SizeHint::with_exact(bytes.len() as u64),
        }
    }
}

/// The filters that a response body passes through.
#[derive(Default)]
pub(crate) struct ResponseFilters {
    /// Masks the body.
    pub(crate) masker: Option<Masker>,
    /// Validates the body.
    pub(crate) check: Option<Box<ResponseCheck>>,
}

/// The body of an upstream response, masked where required.
pub(crate) struct FilteredBody {
    incoming: ResponseSource,
    masker: Option<Box<Masker>>,
    check: Option<Box<ResponseCheck>>,
}

/// Why a body ends early.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FilterError {
    /// The upstream aborted the body.
    Upstream,
    /// No data arrived within the idle timeout.
    Standstill,
    /// The body cannot be parsed, so it cannot be masked.
    Unreadable,
    /// The cost exceeded the reservation, and the route cuts the response on overrun.
    Overrun,
}

impl FilteredBody {
    #[inline]
    pub(crate) fn new(incoming: ResponseSource, filters: ResponseFilters) -> Self {
        Self { incoming, masker: filters.masker.map(Box::new), check: filters.check }
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        if self.masker.is_some() { SizeHint::default() } else { self.incoming.size_hint() }
    }

    /// Polls the next frame as the client gets it. `call` sees the frame before masking.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        mut call: Option<Metering<'_>>,
    ) -> Poll<Option<Result<Frame<Bytes>, FilterError>>> {
        loop {
            let frame = match ready!(Pin::new(&mut self.incoming).poll_frame(cx)) {
                Some(Ok(frame)) => Some(frame),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => None,
            };
            if let (Some(call), Some(frame)) = (&mut call, &frame) {
                if frame.data_ref().is_some_and(|data| !call.see(data)) {
                    return Poll::Ready(Some(Err(FilterError::Overrun)));
                }
                if let Some(trailers) = frame.trailers_ref() {
                    call.see_trailers(trailers);
                }
            }
            if let Some(check) = self.check.take() {
                let check = match frame.as_ref().and_then(Frame::data_ref) {
                    Some(data) => check.see(data),
                    None => Some(check),
                };
                if frame.is_none() || self.incoming.is_end_stream() {
                    check.into_iter().for_each(|check| check.finish());
                } else {
                    self.check = check;
                }
            }
            let Some(masker) = &mut self.masker else { return Poll::Ready(frame.map(Ok)) };
            let mut out = Vec::new();
            // Trailers are dropped, because they would describe the unmasked body.
            let data = frame.and_then(|frame| frame.into_data().ok());
            let is_last = data.is_none() || self.incoming.is_end_stream();
            let pushed = data.map_or(Ok(()), |data| masker.push(&data, &mut out));
            let masked = pushed.and_then(|()| if is_last { masker.finish(&mut out) } else { Ok(()) });
            if let Err(error) = masked {
                tracing::warn!(%error, "a response cannot be masked and is aborted");
                return Poll::Ready(Some(Err(FilterError::Unreadable)));
            }
            if !out.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(out.into()))));
            }
            if is_last {
                return Poll::Ready(None);
            }
        }
    }
}
