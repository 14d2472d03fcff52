//! A request on its client's connection, from its head until it is recorded.

pub(crate) mod connection;
pub(crate) mod context;
pub(crate) mod diagnosis;
mod failure;
pub(crate) mod filtered_body;
pub(crate) mod grpc;
pub(crate) mod interrupted;
pub(crate) mod log_fields;
pub(crate) mod log_line;
pub(crate) mod record;
pub(crate) mod response_body;
pub(crate) mod traces;
pub(crate) mod tunnel;
pub(crate) mod upload;
