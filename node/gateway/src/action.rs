//! What a route does with an admitted request: proxy it, serve it from the cache, or respond itself.

pub(crate) mod background;
pub(crate) mod caching;
pub(crate) mod caller_token;
pub(crate) mod cookie_affinity;
pub(crate) mod credentials;
pub(crate) mod decision;
pub(crate) mod header_rules;
pub(crate) mod mirror;
pub(crate) mod proxy;
pub(crate) mod public_url;
pub(crate) mod respond;
pub(crate) mod routed;
pub(crate) mod token_exchange;
pub(crate) mod usage;
