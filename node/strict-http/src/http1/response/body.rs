//! Removes the framing from a response body.

use super::ResponseFault;
use crate::http1::chunked::{Chunks, Next, Strictness};
use bytes::{Buf, Bytes};
use http::HeaderMap;

/// Reads the remaining part of a response body.
#[derive(Debug)]
pub struct ResponseBodyReader(ResponseBodyState);

#[derive(Debug)]
enum ResponseBodyState {
    /// The body has ended.
    Over,
    /// This many bytes remain.
    Length(u64),
    /// The body lasts until the connection closes.
    UntilClose,
    /// Boxed because readers are moved.
    Chunked(Box<Chunks>),
    /// The body has ended, with trailers that are still to be returned.
    Trailers(Box<HeaderMap>),
    /// The framing is malformed. The data before that point was valid.
    Broken,
}

/// A part of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponsePiece {
    /// Body data, never empty.
    Data(Bytes),
    /// The trailers, which come last.
    Trailers(HeaderMap),
}

impl Default for ResponseBodyReader {
    /// A reader for a response without a body.
    fn default() -> Self {
        Self(ResponseBodyState::Over)
    }
}

impl ResponseBodyReader {
    pub(super) const fn none() -> Self {
        Self(ResponseBodyState::Over)
    }

    pub(super) const fn length(bytes: u64) -> Self {
        Self(if bytes == 0 { ResponseBodyState::Over } else { ResponseBodyState::Length(bytes) })
    }

    pub(super) const fn until_close() -> Self {
        Self(ResponseBodyState::UntilClose)
    }

    pub(super) fn chunked() -> Self {
        Self(ResponseBodyState::Chunked(Box::new(Chunks::new(Strictness::Lenient))))
    }

    /// Whether the whole body has been read.
    pub const fn is_over(&self) -> bool {
        matches!(self.0, ResponseBodyState::Over)
    }

    /// Whether the body ends only when the connection closes.
    pub const fn lasts_until_close(&self) -> bool {
        matches!(self.0, ResponseBodyState::UntilClose)
    }

    /// How many bytes are still to come, if that is known.
    pub const fn bytes_left(&self) -> Option<u64> {
        match self.0 {
            ResponseBodyState::Over => Some(0),
            ResponseBodyState::Length(left) => Some(left),
            _ => None,
        }
    }

    /// Takes the next part from the buffer. `None` if the body has ended or more input is needed. The framing after the
    /// part is parsed too, so that the last part is known to be the last.
    ///
    /// # Errors
    /// If the chunked framing is malformed. The body cannot be completed.
    pub fn read(&mut self, come: &mut Bytes) -> Result<Option<ResponsePiece>, ResponseFault> {
        self.pass_frame(come);
        let most = match &mut self.0 {
            ResponseBodyState::Over => return Ok(None),
            ResponseBodyState::Broken => return Err(ResponseFault::Chunk),
            ResponseBodyState::Trailers(trailers) => {
                let trailers = std::mem::take(&mut **trailers);
                self.0 = ResponseBodyState::Over;
                return Ok(Some(ResponsePiece::Trailers(trailers)));
            }
            ResponseBodyState::Length(left) => *left,
            ResponseBodyState::UntilClose => u64::MAX,
            ResponseBodyState::Chunked(chunks) => chunks.data_left(),
        };
        let taken = usize::try_from(most).map_or(come.len(), |most| most.min(come.len()));
        if taken == 0 {
            return Ok(None);
        }
        let data = come.split_to(taken);
        match &mut self.0 {
            ResponseBodyState::Length(left) if *left == taken as u64 => self.0 = ResponseBodyState::Over,
            ResponseBodyState::Length(left) => *left -= taken as u64,
            ResponseBodyState::Chunked(chunks) => {
                chunks.take(taken as u64);
                self.pass_frame(come);
            }
            _ => {}
        }
        Ok(Some(ResponsePiece::Data(data)))
    }

    /// Counts bytes that were taken from the connection without [`Self::read`]: at most [`Self::bytes_left`].
    pub fn skip(&mut self, bytes: u64) {
        if let ResponseBodyState::Length(left) = self.0 {
            *self = Self::length(left.saturating_sub(bytes));
        }
    }

    /// Called when the connection has closed. Returns whether the body is complete.
    pub fn close(&mut self) -> bool {
        if self.lasts_until_close() {
            self.0 = ResponseBodyState::Over;
        }
        self.is_over()
    }

    /// Parses the framing between two pieces of data.
    fn pass_frame(&mut self, come: &mut Bytes) {
        let ResponseBodyState::Chunked(chunks) = &mut self.0 else { return };
        let (framing, next) = chunks.pass(come);
        come.advance(framing);
        match next {
            Next::More | Next::Data => {}
            Next::End(None) => self.0 = ResponseBodyState::Over,
            Next::End(Some(trailers)) => self.0 = ResponseBodyState::Trailers(trailers),
            Next::Malformed(_) => self.0 = ResponseBodyState::Broken,
        }
    }
}
