//! Strict validation of wire input: HTTP/1 messages, HTTP/2 frames and request paths. They are checked before a lenient
//! parser or an upstream could read them differently. Plain values only: no I/O, no clock, no cluster state.

pub mod claims;
pub mod http1;
pub mod http2;
pub mod path;
pub mod query;
