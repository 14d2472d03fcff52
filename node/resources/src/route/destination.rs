//! Where a route's requests go: to one upstream, to a split, or to a response of the gateway.

pub(crate) mod decide_only;

use crate::{
    compile::Compiled,
    document::{FixedResponse, Redirect, Route, TokenExchange},
    pattern::{HostPattern, PathPattern},
    read::{DocumentReader, Fields, Path},
    route::CompiledRoute,
    tree::{Value, YamlNode},
};
use machine::Name;
use serde::Serialize;
use std::collections::BTreeMap;

/// The fields that set a route's destination. A route has exactly one.
const DESTINATIONS: [&str; 8] =
    ["upstream", "split", "respond", "redirect", "exchange", "key_set", "usage", "decide_only"];

/// Limits in one `usage` route, which bounds the work of a request.
const REPORTED_LIMITS_MAX: usize = 16;

/// Where the requests of a route go.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Destination {
    /// To one upstream.
    Upstream(Name),
    /// To several upstreams, each with its weight.
    Split(BTreeMap<Name, u32>),
    /// No upstream: the gateway sends a fixed response.
    Respond(FixedResponse),
    /// No upstream: the gateway redirects the client.
    Redirect(Redirect),
    /// No upstream: the gateway exchanges the credential for a token.
    Exchange(TokenExchange),
    /// No upstream: the gateway responds with the keys of this issuer.
    #[serde(rename = "key_set")]
    KeySet(Name),
    /// No upstream: the gateway responds with the caller's use of these limits.
    Usage(Vec<Name>),
    /// No upstream: the gateway tells another proxy or an application whether to serve the request.
    #[serde(rename = "decide_only", serialize_with = "decide_only::serialize")]
    DecideOnly,
}

impl Destination {
    /// The upstreams and their weights. Empty if the gateway responds itself.
    pub fn parts(&self) -> Vec<(&Name, u32)> {
        match self {
            Self::Upstream(name) => vec![(name, 1)],
            Self::Split(parts) => parts.iter().map(|(name, weight)| (name, *weight)).collect(),
            Self::Respond(_)
            | Self::Redirect(_)
            | Self::Exchange(_)
            | Self::KeySet(_)
            | Self::Usage(_)
            | Self::DecideOnly => Vec::new(),
        }
    }

    /// The limits whose use the route reports.
    #[must_use]
    pub fn reported_limits(&self) -> &[Name] {
        if let Self::Usage(limits) = self { limits } else { &[] }
    }

    /// The issuer that the gateway needs for its response, and the field that names it.
    #[must_use]
    pub const fn issuer(&self) -> Option<(&Name, &'static str)> {
        match self {
            Self::Exchange(exchange) => Some((&exchange.issuer, "exchange.issuer")),
            Self::KeySet(issuer) => Some((issuer, "key_set")),
            _ => None,
        }
    }

    /// The field that names this upstream.
    #[must_use]
    pub fn field(&self, name: &Name) -> String {
        match self {
            Self::Split(_) => format!("split.{name}"),
            _ => "upstream".to_owned(),
        }
    }
}

impl Route {
    /// The upstreams that the route names, each with the field that names it.
    pub fn upstreams(&self) -> impl Iterator<Item = (&Name, String)> {
        let parts = self.destination.parts().into_iter().map(|(name, _)| (name, self.destination.field(name)));
        let service = self.forward_auth.iter().map(|service| (&service.upstream, "forward_auth.upstream".to_owned()));
        parts.chain(self.mirrored_upstreams()).chain(service)
    }
}

impl DocumentReader<'_> {
    /// `upstream: orders`, `split: { orders: 95, orders-next: 5 }`, or a response from the gateway itself.
    pub(crate) fn destination(
        &mut self,
        fields: &Fields<'_>,
        node: &YamlNode,
        path: &Path<'_>,
        (hosts, paths): (&[HostPattern], &[PathPattern]),
    ) -> Option<Destination> {
        let is_off = |key: &str, node: &YamlNode| key == "decide_only" && matches!(node.value, Value::Bool(false));
        let mut said =
            DESTINATIONS.into_iter().filter_map(|key| Some((key, fields.get(key).filter(|node| !is_off(key, node))?)));
        match (said.next(), said.next()) {
            (Some((first, _)), Some((second, node))) => {
                let message = match second {
                    "split" => "cannot be combined with upstream: name all upstreams in the split".to_owned(),
                    _ => format!("cannot be combined with {first}: keep one of the two"),
                };
                self.wrong(node.position, &Path::Key(path, second), message);
                None
            }
            (Some(("split", _)), None) => self.field(fields, path, "split", Self::split).map(Destination::Split),
            (Some(("respond", _)), None) => {
                self.without_upstream(fields, path);
                self.field(fields, path, "respond", Self::fixed_answer).map(Destination::Respond)
            }
            (Some(("redirect", _)), None) => {
                self.without_upstream(fields, path);
                let redirect = self
                    .field(fields, path, "redirect", |reader, node, path| reader.redirect(node, path, hosts, paths));
                redirect.map(Destination::Redirect)
            }
            (Some(("exchange", _)), None) => {
                self.without_upstream(fields, path);
                self.field(fields, path, "exchange", Self::exchange).map(Destination::Exchange)
            }
            (Some(("key_set", _)), None) => {
                self.without_upstream(fields, path);
                self.field(fields, path, "key_set", Self::name).map(Destination::KeySet)
            }
            (Some(("usage", _)), None) => {
                self.without_upstream(fields, path);
                self.field(fields, path, "usage", |reader, node, path| {
                    let limits = reader.list(node, path, Self::name)?;
                    if !(1..=REPORTED_LIMITS_MAX).contains(&limits.len()) {
                        reader.wrong(node.position, path, format!("must name from 1 to {REPORTED_LIMITS_MAX} limits"));
                    }
                    reader.reject_duplicates(node, path, &limits, ToString::to_string);
                    Some(Destination::Usage(limits))
                })
            }
            (Some(("decide_only", _)), None) => {
                self.field(fields, path, "decide_only", Self::switch).map(|_| Destination::DecideOnly)
            }
            _ => self.required(fields, node, path, "upstream", Self::upstream_name).map(Destination::Upstream),
        }
    }
}

impl Compiled {
    /// Whether the gateway signs tokens, for callers or for upstreams.
    pub fn signs_tokens(&self) -> bool {
        self.features.has_exchange() || self.upstreams.iter().any(|upstream| upstream.identity_token.is_some())
    }
}

impl CompiledRoute {
    /// Where the route's requests go, or how the gateway responds to them.
    pub fn destination(&self) -> &Destination {
        &self.source.1.destination
    }

    /// The redirect URL for a request to `host` (without port). `path` and `spelled` are as for [`Self::rewritten`].
    /// `None` if the route does not match the path.
    pub fn location(
        &self,
        redirect: &Redirect,
        host: &str,
        path: &str,
        spelled: &str,
        query: Option<&str>,
    ) -> Option<String> {
        let pattern = self.pattern(path)?;
        redirect.to.fill(host, query, |name| pattern.filling(name, spelled))
    }

    /// Whether a pattern that contains `text` matches this path.
    pub fn matches_by(&self, path: &str, text: &str) -> bool {
        self.source.1.paths.iter().any(|pattern| pattern.shape().contains(text) && pattern.captures(path).is_some())
    }
}
