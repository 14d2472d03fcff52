//! What admission knows about a request. Nothing here refers to the connection on which the request arrived.

use crate::{forward::headers::Trace, message::mcp::ids::SentIds};
use access::{
    AccessRequest, ClientCertificate, ExchangeOptions, FieldsSeen, Presented,
    mcp::{McpMessage, ShownTools},
    target::RequestTarget,
};
use connections::client_network::client_network;
use http::{HeaderMap, HeaderValue, Method, Uri};
use machine::Name;
use resources::route::mcp::McpRoute;
use smallvec::SmallVec;
use std::{net::IpAddr, sync::Arc};

/// The facts of one request. Its headers are passed separately, because later stages rewrite them.
pub(crate) struct AdmissionFacts {
    /// Whether the request is a gRPC call, which needs rejections in gRPC's format.
    pub(crate) is_grpc: bool,
    /// Which headers of interest the request arrived with.
    pub(crate) seen: FieldsSeen,
    /// Visible ASCII.
    pub(crate) request_id: SmallVec<u8, 32>,
    /// The trace that the request belongs to, sampled or not.
    pub(crate) trace_parent: Trace,
    pub(crate) client: IpAddr,
    /// The `Origin` header, if any route has a CORS policy.
    pub(crate) origin: Option<HeaderValue>,
    pub(crate) method: Method,
    /// The URI as the client sent it.
    pub(crate) uri: Uri,
    /// The normalized path used for routing, if it differs from the requested path.
    pub(crate) canonical: Option<Box<str>>,
    /// The options that the client requested in a token exchange.
    pub(crate) exchange: Option<Box<ExchangeOptions>>,
    /// The message to an MCP server, once it has been read.
    pub(crate) mcp: Option<Box<McpFacts>>,
    /// How a proxy or an application asked about this request. `None` unless it came to the decisions listener.
    pub(crate) asked: Option<super::asked::DecisionQuestion>,
    /// Where the request has arrived.
    pub(crate) listener: resources::document::ListenerName,
    /// `http` or `https`: that of the connection.
    pub(crate) scheme: &'static str,
    /// The scheme that the client used, to this gateway or to a trusted proxy.
    pub(crate) client_scheme: &'static str,
    /// The client's certificate, if it presented one.
    pub(crate) certificate: Option<Arc<ClientCertificate>>,
    /// Whether the peer is a trusted proxy.
    pub(crate) is_trusted: bool,
    /// The headers that routes on this path have conditions on, for the response's `Vary`.
    pub(crate) vary: Option<HeaderValue>,
    /// Whether `client` is a trusted proxy that does not name its own client.
    pub(crate) is_proxy: bool,
    /// The id of the connection that the worker ends if the request ignores a revocation.
    pub(crate) connection_id: u64,
}

/// What the body of a request to an MCP server has told.
pub(crate) struct McpFacts {
    pub(crate) message: McpMessage,
    /// The message's id, for an error response.
    pub(crate) id: serde_json::Value,
    pub(crate) errors: ErrorForm,
    /// If the message may begin or continue a session or a task, the hash of its caller. It chooses the target unless
    /// `ids` name one. Never 0.
    pub(crate) affinity: Option<u64>,
    pub(crate) ids: SentIds,
    /// Whether the response may name tasks that no session keeps on their target.
    pub(crate) has_tasks: bool,
    /// The tools that the caller is shown, if the response may list them.
    pub(crate) tools: Option<ShownTools>,
    /// Whether another caller may get another result, because of a mask, a split or the choice of the route.
    pub(crate) is_personal: bool,
    /// The settings of the server's base route.
    pub(crate) base: McpRoute,
    /// The name of the base route.
    pub(crate) base_name: Name,
}

impl AdmissionFacts {
    /// The path for the log. The query is omitted because it may contain anything.
    pub(crate) fn path(&self) -> &str {
        self.canonical.as_deref().unwrap_or_else(|| self.uri.path())
    }

    pub(crate) fn request_id(&self) -> &str {
        str::from_utf8(&self.request_id).unwrap_or_default()
    }

    /// The client network that per-client caps count this request against. `None` if the request comes from a trusted
    /// proxy that does not name the client.
    pub(crate) fn counted_client(&self) -> Option<IpAddr> {
        (!self.is_proxy).then(|| client_network(self.client))
    }

    /// The request as route lookup and the access decision take it.
    #[inline]
    pub(crate) fn access_request<'r>(
        &'r self,
        target: &'r RequestTarget<'r>,
        headers: &'r HeaderMap,
    ) -> AccessRequest<'r> {
        AccessRequest {
            target,
            method: &self.method,
            presented: Presented::Headers(headers),
            headers,
            scheme: self.client_scheme,
            is_trusted: self.is_trusted,
            client: self.client,
            certificate: self.certificate.as_ref(),
            mcp: self.mcp.as_ref().map(|facts| &facts.message),
        }
    }
}

/// How a client of an MCP server takes a rejection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorForm {
    Problem,
    /// A JSON-RPC error beside the members of the problem.
    Both,
    /// A JSON-RPC error alone. The schemas of MCP clients allow no further members.
    JsonRpc,
}
