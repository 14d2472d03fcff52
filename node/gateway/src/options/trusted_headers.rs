//! The headers of proxies that a node accepts from its trusted ones.

use super::GatewayOptions;
use http::HeaderName;
use resources::compile::Compiled;
use std::collections::BTreeSet;
use strict_http::claims;

/// The headers for which a trusted proxy is trusted, besides those of the address and the scheme.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedHeaders(pub(crate) Vec<HeaderName>);

impl TrustedHeaders {
    /// The headers of these names.
    ///
    /// # Errors
    /// What is wrong with `names`, for the operator.
    pub fn new(names: &[impl AsRef<str>]) -> Result<Self, String> {
        let read = |(place, text): (usize, &str)| match HeaderName::try_from(text.trim()) {
            // The text is not quoted, because it may be a whole header with its value.
            Err(_) => Err(format!("entry {place} is not the name of a header: write a name such as X-Forwarded-Host")),
            Ok(name) if claims::is_untrusted_header(&name, true) => {
                Err(format!("{name} is dropped from every sender: remove it, or write one whole name with hyphens"))
            }
            Ok(name) if !claims::is_of_proxies(&name) => {
                Err(format!("{name} is not a header of proxies, so every client can send it: remove it"))
            }
            Ok(name) => Ok(name),
        };
        let names: Vec<HeaderName> = (1..).zip(names.iter().map(AsRef::as_ref)).map(read).collect::<Result<_, _>>()?;
        Ok(Self(names.into_iter().filter(claims::needs_listing).collect()))
    }

    /// Whether this header is dropped although a trusted proxy has sent it.
    #[must_use]
    pub fn drops(&self, name: &HeaderName) -> bool {
        claims::needs_listing(name) && !self.0.contains(name)
    }
}

impl GatewayOptions {
    /// See [`crate::GatewayHandle::dropped_headers`].
    pub(crate) fn dropped_headers(&self, compiled: &Compiled) -> Vec<String> {
        let routes = compiled.routes.iter().filter(|route| !self.trusted_proxies.is_empty() && !route.decides_only());
        let read = routes.flat_map(|route| route.proxy_headers());
        let dropped = read.filter(|(.., header)| self.trusted_headers.drops(header)).map(|(kind, name, header)| {
            format!("the {} {name} reads the header {header}, which the node drops", kind.as_str())
        });
        BTreeSet::from_iter(dropped).into_iter().collect()
    }
}
