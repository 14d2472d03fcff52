//! A single-pass parser for HTTP/1 responses. One pass over a head validates it, locates its parts and determines the
//! body framing. A bare LF is not accepted as a line ending, since downstream clients and caches need not accept it
//! either: text that an upstream lets slip into a value must not become a separate header. Quirks of old servers are
//! tolerated where all parsers agree on their meaning: whitespace before a colon or after a chunk size, a missing
//! reason phrase, and a repeated identical length.
//!
//! The caller buffers the received bytes. [`ResponseReader`] takes a head from the buffer once it is complete, and
//! [`ResponseBodyReader`] takes the available part of a body. Neither copies anything. Headers stay [`FieldLines`]
//! until a map is needed.

mod body;
mod fault;
mod fields;
mod head;
#[cfg(any(test, feature = "fuzzing"))]
pub mod oracle;

pub use body::{ResponseBodyReader, ResponsePiece};
pub use fault::ResponseFault;
pub use fields::FieldLines;
pub use head::{ResponseHead, ResponseReader};

#[cfg(test)]
mod tests;
