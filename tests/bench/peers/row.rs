//! The rows of the comparison, each a scenario for a gateway. Each peer's own file defines which it supports, and how.

use crate::load::{Pace, Protocol, Shape};

/// The work that a gateway does for each request, besides proxying.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stack {
    /// Nothing.
    #[default]
    Plain,
    /// TLS 1.3 towards the client.
    Tls,
    /// Authenticates the client by its API key, one of many.
    Keys,
    /// Limits each client's requests on each gateway separately.
    LocalLimit,
    /// Limits each client's requests across all gateways.
    GlobalLimit,
    /// TLS, key, policy, global limit and access log, as far as the peer supports them.
    Full,
    /// Protects the upstream from overload.
    Throttled,
    /// Speaks HTTP/2 to the upstream.
    Http2Upstream,
    /// HTTP/2 to the upstream, and TLS 1.3 towards the client.
    Http2Both(AddedHeaders),
    /// The same for gRPC, which nginx proxies with another module.
    Grpc(AddedHeaders),
}

/// The headers that a gateway adds. Over HTTP/2, each must be compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddedHeaders {
    /// Those that it adds by default.
    Default,
    /// Those that Quorate adds: seven to a request, and two to a response.
    Equal,
}

/// A row: a stack and its load.
#[derive(Debug)]
pub struct Row {
    /// The name on the command line.
    pub name: &'static str,
    /// The title of its table.
    pub title: &'static str,
    /// What the gateway does.
    pub stack: Stack,
    /// The client protocol.
    pub protocol: Protocol,
    /// The size and form of the messages.
    pub shape: Shape,
    /// How many clients send requests in turn, each with its own key; 0 for requests without a key.
    pub callers: usize,
    /// The request pacing.
    pub pace: Pace,
}

/// Requests per second in the latency row, far below any peer's capacity.
const CALM: u32 = 2_000;

/// Clients with a key of their own.
pub const CLIENTS: usize = 10_000;
/// The number of busy clients: few enough that a gateway's allowances for them are always in use.
const BUSY: usize = 100;

/// All rows.
pub const ROWS: [Row; 21] = [
    row("plain", "Plain proxying, HTTP/1.1", Stack::Plain, Protocol::Plain, 0),
    shaped("connections", "A new connection for each request", Shape::NewConnection),
    shaped("post", "POST of 2 KiB", Shape::Post),
    shaped("headers", "20 request headers", Shape::ManyHeaders),
    shaped("64k", "Responses of 64 KiB", Shape::Download(64 << 10)),
    shaped("1m", "Responses of 1 MiB", Shape::Download(1 << 20)),
    row("tls", "TLS 1.3, HTTP/1.1", Stack::Tls, Protocol::Tls, 0),
    row("h2", "TLS 1.3, HTTP/2", Stack::Tls, Protocol::Http2, 0),
    row("h2-upstream", "HTTP/1.1, and HTTP/2 to the upstream", Stack::Http2Upstream, Protocol::Plain, 0),
    row("h2-both", "TLS 1.3, HTTP/2 on both sides", Stack::Http2Both(AddedHeaders::Default), Protocol::Http2, 0),
    row(
        "h2-both-equal",
        "HTTP/2 on both sides, equal headers",
        Stack::Http2Both(AddedHeaders::Equal),
        Protocol::Http2,
        0,
    ),
    row("grpc", "Unary calls of gRPC over TLS 1.3", Stack::Grpc(AddedHeaders::Default), Protocol::Grpc, 0),
    row("grpc-equal", "Unary calls of gRPC, equal headers", Stack::Grpc(AddedHeaders::Equal), Protocol::Grpc, 0),
    row("keys", "API key, 10,000 callers", Stack::Keys, Protocol::Plain, CLIENTS),
    row("local", "Limit of each gateway by itself, 10,000 callers", Stack::LocalLimit, Protocol::Plain, CLIENTS),
    row("global", "Limit over all gateways, 10,000 callers", Stack::GlobalLimit, Protocol::Plain, CLIENTS),
    row("global-busy", "Limit over all gateways, 100 callers of 10,000", Stack::GlobalLimit, Protocol::Plain, BUSY),
    row(
        "full",
        "Full stack (TLS, key, policy, global limit, access log), 10,000 callers",
        Stack::Full,
        Protocol::Tls,
        CLIENTS,
    ),
    row("full-busy", "Full stack, 100 callers of 10,000", Stack::Full, Protocol::Tls, BUSY),
    row("full-busy-h2", "Full stack, 100 callers of 10,000, HTTP/2", Stack::Full, Protocol::Http2, BUSY),
    Row {
        pace: Pace::Open(CALM),
        ..row("latency", "Plain proxying at 2,000 requests a second", Stack::Plain, Protocol::Plain, 0)
    },
];

const fn row(name: &'static str, title: &'static str, stack: Stack, protocol: Protocol, callers: usize) -> Row {
    Row { name, title, stack, protocol, shape: Shape::Small, callers, pace: Pace::Closed }
}

/// Plain proxying of other messages than small GETs.
const fn shaped(name: &'static str, title: &'static str, shape: Shape) -> Row {
    Row { shape, ..row(name, title, Stack::Plain, Protocol::Plain, 0) }
}

impl Stack {
    /// All stacks.
    pub const ALL: [Self; 12] = [
        Self::Plain,
        Self::Tls,
        Self::Keys,
        Self::LocalLimit,
        Self::GlobalLimit,
        Self::Full,
        Self::Throttled,
        Self::Http2Upstream,
        Self::Http2Both(AddedHeaders::Default),
        Self::Http2Both(AddedHeaders::Equal),
        Self::Grpc(AddedHeaders::Default),
        Self::Grpc(AddedHeaders::Equal),
    ];

    /// Whether clients connect with TLS.
    pub fn is_tls(self) -> bool {
        matches!(self, Self::Tls | Self::Full | Self::Http2Both(_) | Self::Grpc(_))
    }

    /// Whether HTTP/2 is spoken to the upstream.
    pub fn speaks_http2(self) -> bool {
        matches!(self, Self::Http2Upstream | Self::Http2Both(_) | Self::Grpc(_))
    }

    /// Whether a peer must add the headers that Quorate adds.
    pub fn has_equal_headers(self) -> bool {
        matches!(self, Self::Http2Both(AddedHeaders::Equal) | Self::Grpc(AddedHeaders::Equal))
    }

    /// Whether requests rotate over many clients.
    pub fn has_clients(self) -> bool {
        matches!(self, Self::Keys | Self::LocalLimit | Self::GlobalLimit | Self::Full)
    }

    /// Whether unknown clients must be rejected.
    pub fn checks_keys(self) -> bool {
        matches!(self, Self::Keys | Self::Full)
    }
}
