//! Everything that the node and its workers keep between requests. [`worker`] ties it together. No type here
//! refers to a request or to a client connection.

pub(crate) mod anomalies;
pub(crate) mod cache;
pub(crate) mod challenges;
pub(crate) mod connections;
pub(crate) mod consumer_meters;
pub(crate) mod date;
pub(crate) mod draining;
pub(crate) mod failures;
pub(crate) mod filters;
pub(crate) mod forward_auth;
pub(crate) mod header_rules;
pub(crate) mod latency;
pub(crate) mod limit;
pub(crate) mod listener;
pub(crate) mod log;
pub(crate) mod meter;
pub(crate) mod mirror;
pub(crate) mod overload;
pub(crate) mod rejections;
pub(crate) mod resolve;
pub(crate) mod splits;
pub(crate) mod vary;
pub(crate) mod worker;
