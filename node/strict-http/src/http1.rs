//! A single-pass parser for HTTP/1 requests. One pass over a head validates it, locates its parts and determines where
//! the message ends. The same state machine removes the body's framing. Anything that two parsers could read
//! differently is a [`Fault`], and nothing after it is read. Plain values only: no I/O, no clock. The meaning of a
//! request (host, path, method) is decided in `gateway/src/pipeline/screen.rs` and `access`.
//!
//! The caller buffers the received bytes. [`RequestReader`] takes a head from the buffer once it is complete, and
//! [`BodyReader`] takes the available part of a body. Neither copies the data.

mod body;
mod chunked;
mod fault;
mod head;
mod names;
#[cfg(any(test, feature = "fuzzing"))]
pub mod oracle;
mod request;
pub mod response;
pub mod write;

pub use body::{BodyPiece, BodyReader};
pub use fault::Fault;
pub use head::{control_byte, is_method, is_named, is_token};
pub use request::{MalformedRequest, ReadRequest, RequestReader};

/// Size limits for a request head.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Maximum bytes from the request line to the empty line.
    pub head_bytes_max: usize,
    /// Maximum number of headers.
    pub fields_max: usize,
}

#[cfg(test)]
mod tests;
