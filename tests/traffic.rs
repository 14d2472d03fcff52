//! Requests through real nodes: protocols, filters, limits and upstreams.

mod combined;
mod connection_floods;
mod costs;
mod express;
mod firewall;
pub mod grpc;
mod http_cache;
pub mod https;
mod https_certificates;
mod in_flight;
mod leaks;
mod limit_usage;
mod limits;
mod masks;
mod mcp;
mod notices;
mod ops;
mod plans;
mod quota_accounts;
mod quota_errors;
mod request_flow;
mod subjects;
mod upstreams;
mod validation;
