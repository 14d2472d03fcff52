//! The body of a request, taken out of its frame.

use super::{
    Fault,
    chunked::{Chunks, Next, Strictness},
};
use bytes::{Buf, Bytes, BytesMut};
use http::HeaderMap;

/// What is still to come of a body.
#[derive(Debug)]
pub struct BodyReader(RequestBodyState);

#[derive(Debug)]
enum RequestBodyState {
    /// So many bytes.
    Length(u64),
    /// Boxed: readers are moved, and few bodies come in chunks.
    Chunked(Box<Chunks>),
    Over,
}

/// A part of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyPiece {
    /// Never empty.
    Data(Bytes),
    /// They come last.
    Trailers(HeaderMap),
    /// There is nothing more.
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

    /// Whether all of it has been read.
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

    /// Takes the next part out of what has come. None if more has to come first.
    ///
    /// # Errors
    /// The frame is broken there: the body has no end.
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

/// The first bytes of a buffer. What is taken as a whole needs no count of who shares it.
pub(super) fn take(come: &mut BytesMut, bytes: usize) -> Bytes {
    if bytes == come.len() { std::mem::take(come).freeze() } else { come.split_to(bytes).freeze() }
}
