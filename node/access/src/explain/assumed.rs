//! Explains requests without real credentials, to test expected decisions before a change is applied. The caller is
//! given the credentials it could have, in a copy of the state, and [`crate::decide()`] runs as usual.

use super::{Explanation, HypotheticalRequest, explained};
use crate::decide::Stage;
use crate::identify::{ClientCertificate, Presented, TokenCache};
use machine::{
    Name, Registry, View, Wall,
    key::{Key, KeyFields, KeyId, KeyOrigin, KeyScope, Secret, SecretHash},
    resource::Kind,
};
use parking_lot::Mutex;
use resources::compile::Compiled;
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};
use tokens::Claims;

/// Placeholder for the text of a token. It is not an API key in any format.
const TOKEN: &str = "assumed";

/// The assumed caller. With neither a consumer nor a token, the request has no credential.
#[derive(Clone, Debug, Default)]
pub struct AssumedCaller {
    /// A consumer, with an API key and the certificates that it lists.
    pub consumer: Option<Name>,
    /// The scopes of the consumer's key.
    pub scopes: BTreeSet<KeyScope>,
    /// An issuer and the claims of its token. If a consumer is set too, the token is presented together with the
    /// consumer's other credentials.
    pub token: Option<(Name, Claims)>,
}

/// A request from an assumed caller.
#[derive(Clone, Debug)]
pub struct AssumedRequest {
    /// The caller.
    pub caller: AssumedCaller,
    /// The HTTP method, such as `GET`.
    pub method: String,
    /// A whole URL, or a path.
    pub url: String,
    /// The client's address. Defaults to loopback.
    pub client: Option<IpAddr>,
    /// Headers for the conditions of routes, each as `Name: value`.
    pub headers: Vec<String>,
    /// The MCP tool that the request calls.
    pub tool: Option<String>,
    /// The listener on which the request arrives. Defaults to the ports of the settings.
    pub listener: Option<String>,
}

/// Explains many requests against the same state, which is compiled once.
pub struct Explainer {
    compiled: Compiled,
    view: View,
    now: Wall,
    team: Option<Name>,
}

impl Explainer {
    /// Compiles the registry's resources.
    #[must_use]
    pub fn new(registry: &Registry, now: Wall) -> Self {
        Self::following(&Compiled::default(), registry, now)
    }

    /// Compiles only the resources that differ from those of `before`.
    #[must_use]
    pub fn following(before: &Compiled, registry: &Registry, now: Wall) -> Self {
        let compiled = Compiled::new(registry, before);
        Self { compiled, view: View { registry: registry.clone(), ..View::default() }, now, team: None }
    }

    /// Compiles [what a team may know](super::registry_of_team) of the registry's resources.
    #[must_use]
    pub fn of_team(registry: &Registry, team: &Name, now: Wall) -> Self {
        Self { team: Some(team.clone()), ..Self::new(&super::registry_of_team(registry, team), now) }
    }

    /// Whether the caller's consumer and issuer exist here.
    #[must_use]
    pub fn knows(&self, caller: &AssumedCaller) -> bool {
        let registry = &self.view.registry;
        caller.consumer.as_ref().is_none_or(|consumer| registry.consumers.contains_key(consumer))
            && caller.token.as_ref().is_none_or(|(issuer, _)| registry.document(Kind::Issuer, issuer).is_some())
    }

    /// Explains how a request would be handled.
    #[must_use]
    pub fn explain(&self, request: &AssumedRequest) -> Explanation {
        self.explained(request).unwrap_or_else(Explanation::none)
    }

    fn explained(&self, request: &AssumedRequest) -> Result<Explanation, String> {
        let AssumedRequest { caller, method, url, client, headers, tool, listener } = request;
        if caller.consumer.is_none() && !caller.scopes.is_empty() {
            return Err("`scopes` are those of a consumer's key: add `consumer`, or use the token's claims".to_owned());
        }
        let mut view = self.view.clone();
        let mut certificate = None;
        let mut credentials = Vec::new();
        if let Some(name) = &caller.consumer {
            let consumer = view.registry.consumers.get(name).ok_or_else(|| format!("there is no consumer {name}"))?;
            let key = key(name, &caller.scopes, KeyOrigin::Issued);
            credentials.extend([key.id, PASSWORD].map(Presented::Id));
            certificate = (!consumer.certificates.is_empty()).then(|| {
                Arc::new(ClientCertificate {
                    subject: String::new(),
                    names: consumer.certificates.iter().cloned().collect(),
                    has_several_roots: false,
                    sha256: [0; 32],
                    not_after: Wall(u64::MAX),
                })
            });
            view.registry.keys.insert(key);
            view.registry.keys.insert(self::key(name, &caller.scopes, KeyOrigin::Password));
        }
        let mut tokens = None;
        if let Some((issuer, claims)) = &caller.token {
            let trusted = self.compiled.issuers.iter().find(|trusted| trusted.settings.name == *issuer);
            let trusted = trusted.ok_or_else(|| format!("there is no issuer {issuer}"))?;
            let token = tokens::assume(claims.clone(), trusted, self.now)
                .map_err(|error| format!("{issuer} would issue no such token: {error}"))?;
            tokens = Some(Mutex::new(TokenCache::assuming(TOKEN, &self.compiled, trusted, token)));
            credentials.insert(0, Presented::Text(TOKEN));
        }
        let certificate = certificate.as_ref();
        let explain = |credentials: &[Presented<'_>]| {
            let credential = Presented::Several(credentials);
            let request = HypotheticalRequest { credential, certificate, method, url, client: *client };
            explained(
                &self.compiled,
                &view,
                tokens.as_ref(),
                self.now,
                &request,
                headers,
                (self.team.as_ref(), tool.as_deref(), listener.as_deref()),
            )
        };
        let explanation = explain(&credentials)?;
        if caller.token.is_none() && explanation.stage == Stage::Identify.name() {
            // The consumer could also have a password, so try again with that first.
            credentials.reverse();
            return explain(&credentials);
        }
        Ok(explanation)
    }
}

/// The id of an assumed password.
const PASSWORD: KeyId = KeyId([1; 10]);

/// A key that the consumer could have.
fn key(consumer: &Name, scopes: &BTreeSet<KeyScope>, origin: KeyOrigin) -> Key {
    Key::from(KeyFields {
        id: if origin == KeyOrigin::Password { PASSWORD } else { KeyId([0; 10]) },
        consumer: consumer.clone(),
        label: None,
        scopes: (!scopes.is_empty()).then(|| Arc::new(scopes.clone())),
        origin,
        current: Secret { hash: SecretHash([0; 32]), not_after: None },
        previous: None,
        created_at: Wall(0),
        revoked_at: None,
        revision: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::Tick;
    use serde_json::json;

    const RESOURCES: &str = r#"
issuers: { corp: { issuer: "https://id.test", audiences: [api], consumer: azp } }
upstreams: { u: { targets: [http://a] } }
consumers:
  acme: { roles: [reader], certificates: ["dns:orders.acme.test"] }
  plain: {}
routes:
  orders: { paths: [/orders], upstream: u, authenticate: [api_key, token] }
  certified: { paths: [/certified], upstream: u, authenticate: [client_certificate] }
  both: { paths: [/both], upstream: u, authenticate: { all: [client_certificate, token] } }
  open: { paths: [/open], upstream: u, authenticate: [none] }
  till: { paths: [/till], upstream: u, authenticate: [basic] }
policies:
  readers: permit(principal in Role::"reader", action == Action::"GET", resource);
  writers: permit(principal, action == Action::"POST", resource) when { context.scopes.contains("write") };
  tenants: permit(principal is Subject, action, resource) when { context.claims has tenant && context.claims.tenant == "a" };
  outside: forbid(principal, action, resource) when { !context.client.isInRange(ip("127.0.0.0/8")) };
"#;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    #[test]
    fn assumed_callers_are_evaluated_with_credentials_they_could_hold() {
        let file = resources::parse("f", RESOURCES).unwrap();
        let registry = Registry::default();
        let plan = resources::plan(&registry, &file, false).unwrap();
        let explainer = Explainer::new(&registry.preview(&plan.changes, Tick(0)).unwrap(), Wall(1_700_000_000_000));
        let consumer = |consumer: &str, scopes: &[&str]| AssumedCaller {
            consumer: Some(name(consumer)),
            scopes: scopes.iter().map(|scope| KeyScope::new(scope).unwrap()).collect(),
            token: None,
        };
        let token = |claims: serde_json::Value| AssumedCaller {
            token: Some((name("corp"), claims.as_object().unwrap().clone())),
            ..AssumedCaller::default()
        };
        let both = AssumedCaller { consumer: Some(name("acme")), ..token(json!({"sub": "alice"})) };
        let none = AssumedCaller::default;
        for (caller, method, url, client, allowed, reason) in [
            (consumer("acme", &[]), "GET", "/orders", "127.0.0.1", true, "permitted by readers"),
            (consumer("acme", &[]), "GET", "/orders", "192.0.2.1", false, "403 forbidden by outside"),
            (consumer("acme", &[]), "POST", "/orders", "127.0.0.1", false, "403 forbidden: no policy permits it"),
            (consumer("plain", &["write"]), "POST", "/orders", "127.0.0.1", true, "permitted by writers"),
            (consumer("plain", &[]), "GET", "/certified", "127.0.0.1", false, "401 unauthenticated: no-credential"),
            (consumer("acme", &[]), "GET", "/certified", "127.0.0.1", true, "permitted by readers"),
            (consumer("acme", &[]), "GET", "/till", "127.0.0.1", true, "permitted by readers"),
            (none(), "GET", "/till", "127.0.0.1", false, "401 unauthenticated: no-credential"),
            (consumer("gone", &[]), "GET", "/orders", "127.0.0.1", false, "there is no consumer gone"),
            (
                token(json!({"sub": "alice", "tenant": "a"})),
                "GET",
                "/orders",
                "127.0.0.1",
                true,
                "permitted by tenants",
            ),
            (token(json!({"sub": "alice", "tenant": "b"})), "GET", "/orders", "127.0.0.1", false, "403 forbidden"),
            (token(json!({"azp": "acme"})), "GET", "/orders", "127.0.0.1", true, "permitted by readers"),
            (token(json!({"sub": 7})), "GET", "/orders", "127.0.0.1", false, "corp would issue no such token"),
            (token(json!({"sub": "alice"})), "GET", "/both", "127.0.0.1", false, "401 unauthenticated"),
            (both, "GET", "/both", "127.0.0.1", true, "permitted by readers"),
            (none(), "GET", "/orders", "127.0.0.1", false, "401 unauthenticated: no-credential"),
            (none(), "GET", "/open", "127.0.0.1", true, "the route is open"),
        ] {
            let client = Some(client.parse().unwrap());
            let request = AssumedRequest {
                caller,
                method: method.to_owned(),
                url: url.to_owned(),
                client,
                headers: Vec::new(),
                tool: None,
                listener: None,
            };
            let explained = explainer.explain(&request);
            assert_eq!(explained.allowed, allowed, "{request:?}: {explained:?}");
            assert!(explained.reason.starts_with(reason), "{request:?}: {explained:?}");
        }
    }
}
