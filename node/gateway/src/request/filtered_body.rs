//! A response body as the client gets it: its content, metered, passed through a chain of transforms, and compressed.

use crate::{
    admission::cost::Metering,
    forward::{UpstreamBody, upstream_body::ContentError},
    message::{BodyTransform, ResponseContent, encode::BodyEncoder},
};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

/// Where a response comes from, which decides the filters that apply to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ResponseOrigin {
    Upstream,
    Cache,
    /// The upstream's acceptance of a WebSocket.
    Upgrade,
    /// A route without an upstream.
    Route,
    /// A rejection, a preflight, or another response that is not the route's content.
    #[default]
    Gateway,
}

/// The body of a response. The default is empty.
#[derive(Default)]
pub(crate) struct FilteredBody {
    pub(crate) content: ResponseContent,
    pub(crate) origin: ResponseOrigin,
    /// `None` without transforms, and once they have seen the end of the content.
    chain: Option<Box<TransformChain>>,
    /// `None` without compression, and once the encoder has passed on its last frame.
    encoder: Option<Box<BodyEncoder>>,
}

#[derive(Default)]
struct TransformChain(Vec<Box<dyn BodyTransform>>);

impl FilteredBody {
    pub(crate) const fn new(content: ResponseContent, origin: ResponseOrigin) -> Self {
        Self { content, origin, chain: None, encoder: None }
    }

    /// Appends a transform, which gets the output of those before it.
    pub(crate) fn pipe(&mut self, transform: impl BodyTransform + 'static) {
        self.chain.get_or_insert_default().0.push(Box::new(transform));
    }

    /// Compresses the output of the transforms.
    pub(crate) fn encode(&mut self, encoder: BodyEncoder) {
        self.encoder = Some(Box::new(encoder));
    }

    #[inline]
    pub(crate) fn is_end_stream(&self) -> bool {
        self.chain.is_none() && self.encoder.is_none() && self.content.is_end_stream()
    }

    #[inline]
    pub(crate) fn size_hint(&self) -> SizeHint {
        if self.encoder.is_some() || self.is_changed() { SizeHint::default() } else { self.content.size_hint() }
    }

    /// The upstream's body, if the client gets it without a buffer, a transform or compression.
    pub(crate) fn untouched(&mut self) -> Option<&mut UpstreamBody> {
        self.content.unbuffered().filter(|_| self.chain.is_none() && self.encoder.is_none())
    }

    /// Whether the client would get these very bytes, without a transform.
    pub(crate) fn is(&self, bytes: &Bytes) -> bool {
        self.chain.is_none() && self.content.is(bytes)
    }

    fn is_changed(&self) -> bool {
        self.chain.as_ref().is_some_and(|chain| chain.0.iter().any(|transform| transform.changes_bytes()))
    }

    /// Polls the next frame. `call` sees the content before the transforms.
    #[inline]
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        mut call: Option<Metering<'_>>,
    ) -> Poll<Option<Result<Frame<Bytes>, ContentError>>> {
        if self.encoder.is_some() {
            return self.poll_encoded(cx, &mut call);
        }
        if (call.is_none() && self.chain.is_none()) || self.origin == ResponseOrigin::Gateway {
            return Pin::new(&mut self.content).poll_frame(cx);
        }
        self.poll_filtered(cx, &mut call)
    }

    #[inline(never)]
    fn poll_encoded(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Option<Metering<'_>>,
    ) -> Poll<Option<Result<Frame<Bytes>, ContentError>>> {
        let Some(mut encoder) = self.encoder.take() else { return Poll::Ready(None) };
        let polled = encoder.poll_frame(cx, |cx| self.poll_filtered(cx, call));
        if !encoder.is_end_stream() || matches!(polled, Poll::Ready(Some(Err(_)))) {
            // After an error, the body must not count as ended.
            self.encoder = Some(encoder);
        } else {
            *self = Self::default();
        }
        polled
    }

    #[inline(never)]
    fn poll_filtered(
        &mut self,
        cx: &mut Context<'_>,
        call: &mut Option<Metering<'_>>,
    ) -> Poll<Option<Result<Frame<Bytes>, ContentError>>> {
        loop {
            let frame = ready!(Pin::new(&mut self.content).poll_frame(cx)).transpose()?;
            if let (Some(call), Some(frame)) = (call.as_mut(), &frame) {
                if frame.data_ref().is_some_and(|data| !call.see(data)) {
                    return Poll::Ready(Some(Err(ContentError::Overrun)));
                }
                if let Some(trailers) = frame.trailers_ref() {
                    call.see_trailers(trailers);
                }
            }
            let is_changed = self.is_changed();
            let Some(chain) = &mut self.chain else { return Poll::Ready(frame.map(Ok)) };
            let data = frame.as_ref().and_then(Frame::data_ref).cloned();
            let is_last = data.is_none() || self.content.is_end_stream();
            let out = chain.0.iter_mut().try_fold(data.unwrap_or_default(), |data, next| next.push(data, is_last))?;
            if is_last {
                *self = Self::default();
            }
            if !is_changed {
                return Poll::Ready(frame.map(Ok));
            }
            if is_last || !out.is_empty() {
                return Poll::Ready((!out.is_empty()).then(|| Ok(Frame::data(out))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct ReadingTransform;

    impl BodyTransform for ReadingTransform {
        fn push(&mut self, data: Bytes, _: bool) -> Result<Bytes, ContentError> {
            Ok(data)
        }

        fn changes_bytes(&self) -> bool {
            false
        }
    }

    #[test]
    fn a_transform_that_only_reads_cannot_be_bypassed() {
        let mut body = FilteredBody::new(ResponseContent::upstream(UpstreamBody::default()), ResponseOrigin::Upstream);
        assert!(body.untouched().is_some());
        body.pipe(ReadingTransform);
        assert!(body.untouched().is_none());
    }
}
