//! Building blocks that know nothing of requests: socket writers, buffers and their budget, and random numbers.

pub(crate) mod batch;
pub(crate) mod client_socket;
pub(crate) mod coalesced_writer;
pub(crate) mod destination;
pub(crate) mod gathered_writer;
pub(crate) mod held;
pub(crate) mod http2_stream;
pub(crate) mod memory;
pub(crate) mod output;
pub(crate) mod pipe;
pub(crate) mod process_memory;
pub(crate) mod random;
pub(crate) mod secret;
pub(crate) mod silence;
pub(crate) mod upstream_socket;

/// How much of a long body one system call reads or writes. With the overhead of TLS, it still fits into two of the
/// kernel's packets of 64 KiB. A client that stops reading holds up to twice as much memory.
pub(crate) const LONG_PIECE_BYTES: usize = 120 * 1024;
