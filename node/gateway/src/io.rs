//! Building blocks that know nothing of requests: socket writers, buffers and their budget, and random numbers.

pub(crate) mod batch;
pub(crate) mod client_socket;
pub(crate) mod coalesced_writer;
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
