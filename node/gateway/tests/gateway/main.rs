//! Tests of the data plane over real connections: a gateway in this process, upstreams that misbehave on request, and
//! views built by the real core from real commands. Every test has its own gateway, upstream and ports.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod answers;
mod attacks;
mod bad_clients;
mod bank;
mod bodies;
mod caching;
mod client_shares;
mod combinations;
mod compression;
mod conditions;
mod connections;
mod cors;
mod costs;
mod custom_errors;
mod explained;
mod failures;
mod filters;
mod firewalled;
mod floods;
mod forward_auth;
mod forwarding;
mod harness;
mod header_rules;
mod http1;
mod http2_upstreams;
mod intermediary;
mod introspection;
mod isolated;
mod keys;
mod layers;
mod limits;
mod loops;
mod masking;
mod passwords;
mod paths;
mod problems;
mod proxied;
mod public_urls;
mod refused_uploads;
mod revoked;
mod routing;
mod spellings;
mod suspensions;
mod throttling;
mod tls;
mod tls_sessions;
mod tokens;
mod upstream_connections;
mod upstream_logins;
mod upstreams;
mod validation;
mod websockets;
