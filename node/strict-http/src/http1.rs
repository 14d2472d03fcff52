//! Requests of HTTP/1, read once: one pass over the bytes of a head judges them, finds its parts and says where the message
//! ends, and the same state machine takes the body out of its frame. What two readers could see differently is a
//! [`Fault`], and nothing behind it is read. Values alone: no I/O, no clock. What a request means (host, path, method) is
//! decided in `gateway/route.rs`.
//!
//! The caller keeps what has come in a buffer. [`RequestReader`] takes a head out of it when that is whole, and
//! [`BodyReader`] takes out what there is of a body; neither copies it.

pub mod answer;
mod body;
mod chunked;
mod fault;
mod head;
#[cfg(any(test, feature = "fuzzing"))]
pub mod oracle;
mod request;
pub mod write;

pub use body::{BodyPiece, BodyReader};
pub use fault::Fault;
pub use head::{control_byte, is_method, is_named, is_token};
pub use request::{MalformedRequest, ReadRequest, RequestReader};

/// What a head may take.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Bytes from the request line to the empty line.
    pub head_bytes_max: usize,
    /// Header fields.
    pub fields_max: usize,
}

#[cfg(test)]
mod tests;
