//! Removes the framing from a request body.

use super::{
    Fault,
    chunked::{Chunks, Next, Strictness},
};
use bytes::{Buf, Bytes, BytesMut};
use http::HeaderMap;

/// Reads the remaining part of a request body.
#[derive(Debug)]
pub struct BodyReader(RequestBodyState);

#[derive(Debug)]
enum RequestBodyState {
    /// This many bytes remain.
    Length(u64),
    /// Boxed because readers are moved, and few bodies are chunked.
    Chunked(Box<Chunks>),
    Over,
}

/// A part of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyPiece {
    /// Body data, never empty.
    Data(Bytes),
    /// The trailers, which come last.
    Trailers(HeaderMap),
    /// The body has ended.
    End,
}

impl BodyReader {
    pub(super) const fn none() -> Self {
        Self(RequestBodyState::Over)
    }

    pub(super) const fn length(bytes: u64) -> Self {
        Self(if bytes == 0 { RequestBodyState::Over } else { RequestBodyState::Length(bytes) })
    }

    pub(super) fn chunked() -> Self {
        Self(RequestBodyState::Chunked(Box::new(Chunks::new(Strictness::Strict))))
    }

    /// Whether the whole body has been read.
    pub const fn is_over(&self) -> bool {
        matches!(self.0, RequestBodyState::Over)
    }

    /// How many bytes are still to come, if that is known.
    pub const fn bytes_left(&self) -> Option<u64> {
        match self.0 {
            RequestBodyState::Length(left) => Some(left),
            RequestBodyState::Chunked(_) => None,
            RequestBodyState::Over => Some(0),
        }
    }

    /// Takes the next part from the buffer. `None` if more input is needed.
    ///
    /// # Errors
    /// If the chunked framing is malformed. The body cannot be completed.
    pub fn read(&mut self, come: &mut BytesMut) -> Result<Option<BodyPiece>, Fault> {
        match &mut self.0 {
            RequestBodyState::Over => Ok(Some(BodyPiece::End)),
            RequestBodyState::Length(_) if come.is_empty() => Ok(None),
            RequestBodyState::Length(left) => {
                let taken = usize::try_from(*left).map_or(come.len(), |left| left.min(come.len()));
                *left -= taken as u64;
                if *left == 0 {
                    self.0 = RequestBodyState::Over;
                }
                Ok(Some(BodyPiece::Data(take(come, taken))))
            }
            RequestBodyState::Chunked(chunks) => {
                let (framing, next) = chunks.pass(come);
                come.advance(framing);
                match next {
                    Next::More => Ok(None),
                    Next::Data => {
                        let taken = usize::try_from(chunks.data_left()).map_or(come.len(), |left| left.min(come.len()));
                        chunks.take(taken as u64);
                        Ok(Some(BodyPiece::Data(take(come, taken))))
                    }
                    Next::End(trailers) => {
                        self.0 = RequestBodyState::Over;
                        Ok(Some(trailers.map_or(BodyPiece::End, |trailers| BodyPiece::Trailers(*trailers))))
                    }
                    Next::Malformed(fault) => Err(fault),
                }
            }
        }
    }
}

/// Takes the first bytes of a buffer. Taking the whole buffer avoids a reference count.
pub(super) fn take(come: &mut BytesMut, bytes: usize) -> Bytes {
    if bytes == come.len() { std::mem::take(come).freeze() } else { come.split_to(bytes).freeze() }
}
