//! Applies a content coding to a body while it streams. The encoder is flushed whenever its source has nothing more
//! ready, so a client never waits for bytes that the gateway already has.

use super::remove_body_headers;
use crate::{forward::upstream_body::ContentError, io::held::HeldBytes};
use bytes::Bytes;
use cache::{CacheKey, CachedResponse};
use compression_codecs::{
    BrotliEncoder, EncodeV2, GzipEncoder, ZstdEncoder,
    brotli::params::EncoderParams,
    core::{
        Level,
        util::{PartialBuffer, WriteBuffer},
    },
    zstd::params::CParameter,
};
use http_body::Frame;
use resources::document::ResponseCoding;
use std::{
    io,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
};

/// Maximum input of one encoding step, and the output that is collected before it is passed on.
const PIECE_BYTES: usize = 16 * 1024;
/// Input after which the worker's other requests get a turn: about a millisecond of work.
const TURN_BYTES: usize = 64 * 1024;
/// A frame counts as at least this much input, so that many small frames end a turn too.
const FRAME_BYTES_MIN: usize = 256;
/// More than gzip writes in one step. Its encoder can skip a flush while it has output left from an earlier step.
const BUFFER_BYTES: usize = 128 * 1024;

type KeepEncoded = Box<dyn FnOnce(Bytes) + Send>;
type NextFrame = Option<Result<Frame<Bytes>, ContentError>>;

/// The coding that a request's response gets if it is compressed.
pub(crate) struct NegotiatedCoding {
    pub(crate) coding: ResponseCoding,
    /// The original entity tags of the bodies that the client has stored in this coding.
    pub(crate) known_tags: Vec<Vec<u8>>,
    /// The cached response that the request gets, and its key.
    pub(crate) cached: Option<(CacheKey, Arc<CachedResponse>)>,
}

/// The state of compressing one body.
pub(crate) struct BodyEncoder {
    codec: Box<dyn EncodeV2 + Send>,
    input: Bytes,
    buffer: Vec<u8>,
    output: Vec<u8>,
    /// Whether the codec has taken input since it was last flushed.
    needs_flush: bool,
    turn_bytes: usize,
    /// Whether the source has ended or failed.
    is_closed: bool,
    /// The trailers or the error that follow the output.
    last: NextFrame,
    /// All output so far, and what gets it once it is complete.
    copy: Option<(Vec<u8>, KeepEncoded)>,
    held: HeldBytes,
}

impl BodyEncoder {
    /// Returns `None` if the node's buffer budget has no memory to spare.
    pub(crate) fn new(coding: ResponseCoding, mut held: HeldBytes) -> Option<Self> {
        held.grow_if_spare(memory_bytes(coding)).then(|| Self {
            codec: codec(coding),
            input: Bytes::new(),
            buffer: vec![0; BUFFER_BYTES],
            output: Vec::new(),
            needs_flush: false,
            turn_bytes: 0,
            is_closed: false,
            last: None,
            copy: None,
            held,
        })
    }

    /// Also passes the whole output for `plain_bytes` of input to `keep`, if the buffer budget has memory to spare.
    pub(crate) fn copy_to(&mut self, plain_bytes: usize, keep: impl FnOnce(Bytes) + Send + 'static) {
        if self.held.grow_if_spare(plain_bytes) {
            self.copy = Some((Vec::new(), Box::new(keep)));
        }
    }

    pub(crate) const fn is_end_stream(&self) -> bool {
        self.is_closed && self.output.is_empty() && self.last.is_none()
    }

    /// Polls the next frame of the encoded body. `source` polls the next frame of the plain one.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
        mut source: impl FnMut(&mut Context<'_>) -> Poll<NextFrame>,
    ) -> Poll<NextFrame> {
        while !self.is_closed && self.output.len() < PIECE_BYTES {
            if self.turn_bytes >= TURN_BYTES {
                self.turn_bytes = 0;
                // Unlike a plain wake-up, this lets the worker poll its sockets before the next turn.
                let _ = pin!(tokio::task::yield_now()).poll(cx);
                return Poll::Pending;
            }
            if !self.input.is_empty() {
                self.encode_piece()?;
            } else if let Poll::Ready(next) = source(cx) {
                self.accept(next)?;
            } else {
                self.flush()?;
                if self.output.is_empty() {
                    return Poll::Pending;
                }
                break;
            }
        }
        if self.output.is_empty() {
            return Poll::Ready(self.last.take());
        }
        Poll::Ready(Some(Ok(Frame::data(std::mem::take(&mut self.output).into()))))
    }

    fn accept(&mut self, next: NextFrame) -> Result<(), ContentError> {
        match next.transpose().map(|frame| frame.map(Frame::into_data)) {
            Ok(Some(Ok(data))) => {
                self.turn_bytes += FRAME_BYTES_MIN;
                self.input = data;
                Ok(())
            }
            Ok(end) => {
                let mut trailers = end.and_then(Result::err);
                if let Some(fields) = trailers.as_mut().and_then(Frame::trailers_mut) {
                    remove_body_headers(fields);
                }
                (self.is_closed, self.last) = (true, trailers.map(Ok));
                self.run(|codec, output| codec.finish(output))?;
                if let Some((output, keep)) = self.copy.take() {
                    keep(output.into_boxed_slice().into());
                }
                Ok(())
            }
            // The coding is left unfinished, so that a broken body does not look complete.
            Err(error) => {
                (self.is_closed, self.last) = (true, Some(Err(error)));
                self.flush()
            }
        }
    }

    fn encode_piece(&mut self) -> Result<(), ContentError> {
        let piece = self.input.split_to(self.input.len().min(PIECE_BYTES));
        self.turn_bytes += piece.len();
        self.needs_flush = true;
        let mut input = PartialBuffer::new(&*piece);
        self.run(|codec, output| codec.encode(&mut input, output).map(|()| input.unwritten().is_empty()))
    }

    fn flush(&mut self) -> Result<(), ContentError> {
        if std::mem::take(&mut self.needs_flush) { self.run(|codec, output| codec.flush(output)) } else { Ok(()) }
    }

    /// Repeats an operation until it reports that it is done, and collects its output.
    fn run(
        &mut self,
        mut operation: impl FnMut(&mut dyn EncodeV2, &mut WriteBuffer<'_>) -> io::Result<bool>,
    ) -> Result<(), ContentError> {
        loop {
            let mut buffer = WriteBuffer::new_initialized(&mut self.buffer);
            // Any input can be encoded, so a codec fails only if it cannot allocate.
            let is_done = operation(&mut *self.codec, &mut buffer).map_err(|_| ContentError::NoRoom)?;
            self.output.extend_from_slice(buffer.written());
            if let Some((output, _)) = &mut self.copy {
                output.extend_from_slice(buffer.written());
            }
            if is_done {
                return Ok(());
            }
        }
    }
}

/// The levels are fast and the windows small: the defaults need several times the time or memory to save a few percent.
fn codec(coding: ResponseCoding) -> Box<dyn EncodeV2 + Send> {
    match coding {
        ResponseCoding::Gzip => Box::new(GzipEncoder::new(Level::Precise(4).into())),
        ResponseCoding::Brotli => {
            Box::new(BrotliEncoder::new(EncoderParams::default().quality(Level::Precise(4)).window_size(16)))
        }
        ResponseCoding::Zstd => Box::new(ZstdEncoder::new_with_params(
            3,
            &[CParameter::window_log(17), CParameter::hash_log(15), CParameter::chain_log(15)],
        )),
    }
}

/// The measured peak memory of a [`codec`], plus the buffers around it.
const fn memory_bytes(coding: ResponseCoding) -> usize {
    match coding {
        ResponseCoding::Gzip => 768 * 1024,
        ResponseCoding::Brotli => 2560 * 1024,
        ResponseCoding::Zstd => 1536 * 1024,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::held::HeldBodies;
    use std::{sync::Arc, task::Waker};

    #[test]
    fn a_body_that_is_always_ready_is_encoded_in_turns() {
        let held = HeldBytes::new(&Arc::new(HeldBodies::new(u64::MAX)), None);
        let mut encoder = BodyEncoder::new(ResponseCoding::Zstd, held).unwrap();
        let mut body = Some(Bytes::from(vec![b'a'; 10 * TURN_BYTES]));
        let mut source = |_: &mut Context<'_>| Poll::Ready(body.take().map(|data| Ok(Frame::data(data))));
        let mut turns = 0;
        while !encoder.is_end_stream() {
            turns += usize::from(encoder.poll_frame(&mut Context::from_waker(Waker::noop()), &mut source).is_pending());
        }
        assert_eq!(turns, 10);
    }

    #[test]
    fn encoders_leave_half_of_the_budget_to_bodies_that_must_be_buffered() {
        let budget = 10 * memory_bytes(ResponseCoding::Gzip);
        let bodies = Arc::new(HeldBodies::new(8 * budget as u64));
        let encoders = |client| {
            std::iter::from_fn(|| BodyEncoder::new(ResponseCoding::Gzip, HeldBytes::new(&bodies, client))).collect()
        };
        let all: Vec<BodyEncoder> = encoders(None);
        assert_eq!(all.len(), 5);
        assert!(HeldBytes::new(&bodies, None).grow(budget / 2));
        drop(all);
        assert_eq!(encoders(Some([192, 0, 2, 1].into())).len(), 1);
    }
}
