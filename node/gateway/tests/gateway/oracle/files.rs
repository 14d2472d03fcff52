//! The resource file of a case, and which options a route can have together.

use super::{
    case::*,
    content, inherited,
    model::{ModelState, SEE},
};
use crate::tokens::shared_secrets::SECRET;
use serde_json::{Value, json};

pub const MCP_URL: &str = "https://a.test/a/b";
/// The origin that `cors` lists.
pub const PAGE: &str = "https://app.test";
/// What a header rule must not send.
pub const SECRET_REFERENCE: &str = "secret:erp";

/// The fields of a route that no case has, each with the reason.
const NOT_DRAWN: [(&str, &str); 9] = [
    ("paths_may_hold", "is the older name of `allow_in_path`"),
    ("split_return", "is the older name of `rollback`"),
    ("exchange", "needs the cluster's signing keys, so the history oracle has it"),
    ("key_set", "needs the cluster's signing keys"),
    ("rollback", "is decided by the leader"),
    ("log", "changes no response on a working disk, and `combinations.rs` crosses it with all options"),
    ("limit_headers", "only repeats the figures of `RateLimit`, and `combinations.rs` crosses it with all options"),
    ("limit_messages", "concerns messages, and the oracle sends only handshakes"),
    ("translate", "the readers know only JSON, and `combinations.rs` crosses it with all options"),
];

/// The name and the amount of an option's quota.
pub fn quota(option: Opt) -> (String, u64) {
    (format!("{option:?}").to_lowercase(), if option < Opt::ClusterQuota { 3 } else { 100_000 })
}

impl Opt {
    fn fields(self) -> Value {
        let limit = quota(self).0;
        let request = |rules: Value| json!({ "headers": { "request": rules } });
        let public = json!({ "set": { "Cache-Control": "public, max-age=60" } });
        match self {
            Self::TenantQuota | Self::CallerQuota | Self::ClusterQuota | Self::OnePlace => json!({ "limits": [limit] }),
            Self::CostInHeader => {
                json!({ "limits": [limit], "cost": [{ "limit": limit, "reserve": "header:x-cost or 1" }] })
            }
            Self::CostInBody => json!({ "limits": [limit], "cost": [{ "limit": limit, "reserve": "amount or 1" }] }),
            Self::SetUser => {
                request(json!({ "set": { "X-User": { "from": "consumer" }, "X-Used-Scheme": { "from": "scheme" } } }))
            }
            Self::DefaultUser => request(json!({ "set_if_absent": { "X-User": "guest" } })),
            Self::CopyKey => {
                request(json!({ "set": { "X-Copy": { "from": "header:x-api-key" }, "X-Uri": { "from": "uri" } } }))
            }
            Self::RemoveSpelledKey => request(json!({ "remove": ["X_Api_Key"] })),
            Self::Public => json!({ "headers": { "response": public } }),
            Self::AlwaysPublic => json!({ "headers": { "always": public } }),
            Self::SetVary => json!({ "headers": { "response": { "set": { "Vary": "Accept" } } } }),
            Self::Mask => json!({ "mask": [{ "fields": content::MASKED }] }),
            Self::MaskUnlessRole => json!({ "mask": [{ "fields": content::MASKED, "unless_roles": ["beta"] }] }),
            Self::MaskUnlessPermitted => json!({ "mask": [{ "fields": content::MASKED, "unless_permitted": SEE }] }),
            Self::MaskVary => json!({ "mask": [{ "headers": ["V*"] }] }),
            Self::Cache => json!({ "cache": {} }),
            Self::SharedCache => json!({ "cache": { "shared": true, "vary": ["X_Api_Key"] } }),
            Self::Compress => json!({ "compress": { "types": ["*/*"], "bytes_min": 0 } }),
            Self::Mirror => json!({ "mirror": { "upstream": "mirror" } }),
            Self::Service => json!({ "forward_auth": {
                "upstream": "service", "copy_headers": ["X-User"], "headers": { "set": { "X-Plan": { "from": "attribute:plan" } } },
            } }),
            Self::ForwardKey => json!({ "forward_key": true }),
            Self::SecretRule => request(json!({ "set": { "X-Erp": format!("Bearer {SECRET_REFERENCE}") } })),
            Self::KeyHeader => json!({ "key_headers": ["X-App", "X-Api-Key"] }),
            Self::Schema => json!({ "validate": { "body": "order" } }),
            Self::Api => json!({ "validate": { "api": "orders" } }),
            Self::Firewall => json!({ "firewall": {} }),
            Self::OddPaths => json!({ "allow_in_path": ["encoded-slash", "semicolon", "empty-segment"] }),
            Self::EncodedPaths => json!({ "allow_in_path": ["encoded-backslash", "encoded-percent"] }),
            Self::Rewrite => json!({ "rewrite": { "path": "/v2/{rest}" } }),
            Self::Finish => json!({ "on_revoke": "finish" }),
            Self::AcceptShop => json!({ "accept_teams": ["shop"] }),
            Self::ToolScopes => json!({ "mcp": { "scopes": ["write"] } }),
            Self::KeepId => json!({ "keep_request_id": true }),
            Self::Cors => json!({ "cors": { "origins": [PAGE] } }),
            Self::Errors => json!({ "errors": { "401": { "body": "no {status}" } } }),
            Self::Override => json!({ "method_override": true }),
            Self::CookiePaths => json!({ "rewrite": { "cookies": true } }),
            Self::ServiceErrors => {
                json!({ "forward_auth": { "use_errors": true }, "errors": { "403": { "body": "refused" } } })
            }
            Self::ModelCut => {
                json!({ "limits": [limit], "cost": [{ "limit": limit, "preset": "openai", "on_disconnect": "cut" }] })
            }
            Self::Harmless => json!({
                "deprecated": { "since": "2026-01-01" }, "attributes": { "a": "b" }, "priority": "low", "response_timeout": "25s",
                "when_isolated": "serve", "isolated_max": "1h", "body_bytes_max": 4096,
                "listeners": ["second", "default"], "headers": { "request": { "append": { "X-Trail": "a" } } },
            }),
            // These are in the policy, the upstream or the owners.
            Self::Reveal
            | Self::ShopForwards
            | Self::Unnamed
            | Self::Named
            | Self::ForwardToken
            | Self::Http2Upstream
            | Self::RetryOn
            | Self::Sticky
            | Self::ExactPaths
            | Self::Elsewhere => json!({}),
        }
    }

    pub const fn decides(self) -> bool {
        use Opt::*;
        matches!(
            self,
            TenantQuota
                | CallerQuota
                | ClusterQuota
                | OddPaths
                | EncodedPaths
                | ExactPaths
                | SetUser
                | CopyKey
                | KeyHeader
                | AcceptShop
                | Errors
        )
    }

    /// Whether a route can take this option beside those that it has.
    pub fn suits(self, route: &RouteSketch) -> bool {
        use Opt::*;
        let is_of_any = matches!(
            self,
            TenantQuota
                | CallerQuota
                | KeyHeader
                | AcceptShop
                | Errors
                | Public
                | AlwaysPublic
                | SetVary
                | Service
                | Cors
        );
        let has_goal = route.forwards() || if route.goal == Goal::Decide { self.decides() } else { is_of_any };
        let rivals: [&[Self]; 7] = [
            &[AcceptShop, ShopForwards],
            &[Unnamed, Named],
            &[Mask, MaskUnlessRole, MaskUnlessPermitted],
            &[Cache, SharedCache],
            &[Schema, Api],
            &[SetUser, DefaultUser],
            &[CostInHeader, CostInBody, ModelCut],
        ];
        has_goal
            && !rivals.iter().any(|set| set.contains(&self) && route.has_any(set))
            && match self {
                CallerQuota => route.needs_caller(),
                MaskUnlessRole | MaskUnlessPermitted | AcceptShop => !route.logins.is_empty(),
                Reveal => route.has(MaskUnlessPermitted),
                ToolScopes => route.is_group,
                MaskVary => !route.is_mcp,
                CookiePaths => route.has(Rewrite),
                ServiceErrors => route.has(Service) && !route.is_mcp,
                ModelCut => !route.is_mcp,
                ShopForwards => {
                    let has_key =
                        route.logins.iter().any(|it| matches!(it, Login::Key | Login::KeyInQuery | Login::Pair));
                    has_key && route.host.is_some() && !route.has(MaskUnlessPermitted)
                }
                // Only an edit adds it, because `apply` must refuse it.
                SecretRule => false,
                Rewrite => route.path == "/{*rest}",
                _ => true,
            }
    }
}

/// The targets are two of the upstream, and those of a second upstream, the mirror and the authorization service.
pub fn file(state: &ModelState, [upstream, second, elsewhere, mirror, service]: &[String; 5]) -> Value {
    let port = |url: &str| url.parse::<http::Uri>().ok()?.port_u16();
    let mut file = json!({
        "teams": { "shop": {} },
        "owners": { "shop": ["consumer/cora"] },
        // No request arrives there, because the ports are taken. So this route must never serve or guard one.
        "listeners": { "side": { "port": port(upstream).unwrap_or(1) }, "second": { "port": port(second).unwrap_or(2) } },
        "routes": { "decoy": {
            "listeners": ["side"], "hosts": ["a.test"], "paths": ["/a/b/c", "/A/{rest}/", "/d"], "methods": ["DELETE", "GET"],
            "match": { "headers": { "X-Decoy": { "present": false } } }, "respond": { "status": 418 }, "authenticate": ["none"],
        } },
        "upstreams": { "mirror": { "targets": [mirror], "exact_paths": true }, "service": { "targets": [service] } },
        "defaults": { "allowance_wait": "10s" },
        "issuers": { "app": { "issuer": "app", "shared_secret": format!("env:{SECRET}"), "audiences": ["api", MCP_URL], "consumer": "azp" } },
        "limits": {
            "clusterquota": { "quota": "100000/day", "per": "route" },
            "shown": { "quota": "5/day", "per": "consumer" },
            "oneplace": { "in_flight": 1, "per": "route", "scope": "node" },
        },
    });
    for (option, per) in [
        (Opt::TenantQuota, "header:x-tenant"),
        (Opt::CallerQuota, "consumer"),
        (Opt::CostInHeader, "ip"),
        (Opt::CostInBody, "ip"),
        (Opt::ModelCut, "ip"),
    ] {
        let (name, amount) = quota(option);
        file["limits"][name] = json!({ "quota": format!("{amount}/day"), "per": per, "scope": "node" });
    }
    for (who, consumer) in &state.consumers {
        file["consumers"][who.name()] = json!({ "roles": consumer.roles, "plan": consumer.plan });
    }
    for route in &state.routes {
        let protocol = if route.has(Opt::Http2Upstream) { "http2" } else { "http1" };
        file["upstreams"][&route.name] = json!({
            "targets": [if route.has(Opt::Elsewhere) { elsewhere } else { upstream }], "retries": 1, "protocol": protocol,
            "forward_token": route.has(Opt::ForwardToken), "exact_paths": route.has(Opt::ExactPaths),
        });
        if route.has(Opt::RetryOn) {
            merge(&mut file["upstreams"][&route.name], json!({ "targets": [second], "retry_on": [503] }));
        }
        if route.has(Opt::Unnamed) {
            file["upstreams"][&route.name]["remove_headers"] = json!(["X-Quorate-Consumer", "X-Quorate-Subject"]);
        }
        if route.has(Opt::Named) {
            file["upstreams"][&route.name]["forward_caller"] = true.into();
        }
        if route.has(Opt::ShopForwards) {
            merge(&mut file["owners"]["shop"], json!([format!("route/{}", route.name)]));
        }
        if route.has(Opt::Sticky) {
            file["upstreams"][&route.name]["balance"] = "hash:cookie:auth".into();
        }
        file["routes"][&route.name] = fields(&content::as_written(route, &state.routes));
        file["routes"][&route.name]["attributes"]["intended"] = "fallback client_header".into();
        file["policies"][&route.name] = policy(route).into();
        if route.has(Opt::Schema) {
            file["schemas"]["order"] = json!({ "required": ["id"] });
        }
        if route.has(Opt::Api) {
            file["apis"]["orders"] = api();
        }
    }
    if state.inherits {
        inherited::move_limits_to_defaults(&mut file);
        state.routes.iter().for_each(|route| inherited::move_rules_to_upstream(&mut file, route));
    }
    if state.routes.iter().any(|route| route.has(Opt::ShopForwards)) {
        let names = |kind: &str| {
            Vec::from_iter(
                file[format!("{kind}s")].as_object().into_iter().flatten().map(|(name, _)| format!("{kind}/{name}")),
            )
        };
        let uses = ["upstream", "limit", "issuer", "schema", "api", "listener"].map(names).concat();
        file["teams"]["shop"] = json!({ "hosts": ["a.test"], "uses": uses });
    }
    file
}

fn fields(route: &RouteSketch) -> Value {
    let mut logins = Vec::from_iter(route.logins.iter().map(|login| match login {
        Login::Key => json!("api_key"),
        Login::KeyInQuery => json!("api_key in query:k"),
        Login::Token => json!("token:app"),
        Login::TokenInHeader => json!("token:app in X-App"),
        Login::TokenInCookie => json!("token:app in cookie:auth"),
        Login::TokenInQuery => json!("token:app in query:k"),
        Login::Pair => json!({ "all": ["api_key", "token:app in X-App"] }),
    }));
    logins.extend(route.is_anonymous.then(|| json!("anonymous")).or(route.is_open().then(|| json!("none"))));
    let mut all = json!({
        "paths": [route.path],
        "hosts": route.host.as_ref().map(|host| [host]),
        "methods": route.method.as_ref().map(|method| [method]),
        "authenticate": logins,
        "forward_key": (route.has(Opt::ShopForwards) && route.forwards()).then_some(true),
        "policies": (route.permits == Permits::Off).then_some("off"),
        "mcp": route.is_mcp.then(|| if route.is_group { json!({ "tools": ["search"] }) } else { json!({ "resource": MCP_URL }) }),
        "match": route.when.map(|when| match when {
            When::Tenant => json!({ "headers": { "X-Tenant": "red" } }),
            When::Version => json!({ "query": { "version": "1" } }),
            When::Https => json!({ "scheme": "https" }),
            When::Beta => json!({ "role": "beta" }),
            When::Pro => json!({ "plan": "pro" }),
        }),
    });
    let goal = match route.goal {
        Goal::Upstream => json!({ "upstream": route.name }),
        Goal::Split => json!({ "split": { &route.name: 1, "mirror": 0 }, "split_by": "header:x-tenant" }),
        Goal::Respond => json!({ "respond": { "body": "fixed" } }),
        Goal::Redirect => json!({ "redirect": { "to": "/new" } }),
        Goal::Usage => json!({ "usage": ["shown"] }),
        Goal::Decide => json!({ "decide_only": true, "exact_paths": route.has(Opt::ExactPaths) }),
    };
    route.options.iter().map(|option| option.fields()).chain([goal]).for_each(|more| merge(&mut all, more));
    if route.is_anonymous && !route.logins.is_empty() && route.has(Opt::TenantQuota) {
        all["anonymous_limits"] = all["limits"].clone();
    }
    if route.is_mcp && route.is_group {
        // A group needs a base route on each of its listeners.
        all["listeners"] = Value::Null;
    }
    all.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    all
}

fn merge(into: &mut Value, more: Value) {
    match (into, more) {
        (into @ Value::Object(_), Value::Object(more)) => {
            more.into_iter().for_each(|(key, value)| merge(&mut into[key], value))
        }
        (Value::Array(into), Value::Array(more)) => into.extend(more),
        (into, more) => *into = more,
    }
}

fn policy(route: &RouteSketch) -> String {
    let mut text = match route.permits {
        Permits::Off | Permits::Callers => "permit(principal, action, ROUTE);",
        Permits::Anyone => "permit(principal, action, ROUTE); permit(principal is Anonymous, action, ROUTE);",
        Permits::Readers => r#"permit(principal in Role::"reader", action, ROUTE);"#,
        Permits::Gets => r#"permit(principal, action == Action::"GET", ROUTE);"#,
        Permits::Acme => r#"permit(principal == Consumer::"acme", action, ROUTE);"#,
        Permits::NotPath => r#"permit(principal, action, ROUTE) unless { context.path == "/a/c" };"#,
        Permits::Https => r#"permit(principal, action, ROUTE) when { context.scheme == "https" };"#,
    }
    .to_owned();
    if route.has(Opt::Reveal) && route.has(Opt::MaskUnlessPermitted) {
        text += &format!(r#"permit(principal in Role::"beta", action == Action::"{SEE}", ROUTE);"#);
    }
    text.replace("ROUTE", &format!("resource == Route::{:?}", route.name))
}

fn api() -> Value {
    let listed =
        |name, place, values| json!({ "name": name, "in": place, "schema": { "type": "string", "enum": values } });
    let get = json!({ "parameters": [listed("X-Tenant", "header", ["red", "blue"]), listed("version", "query", ["1", "2"])] });
    let mut item = json!({ "get": get, "post": get });
    item["post"]["requestBody"] = json!({ "content": { "application/json": { "schema": { "required": ["id"] } } } });
    content::add_form(&mut item["post"]["requestBody"]["content"]);
    json!({ "openapi": "3.1.0", "paths": { "/a/b": item, "/a/c": item, "/a/b/c": item, "/c/b": item, "/d": item } })
}

#[test]
fn every_field_of_a_route_is_drawn_or_has_a_reason() {
    let routes = (0..300).flat_map(|seed| super::draw::case(seed).routes);
    let drawn = Vec::from_iter(routes.map(|route| fields(&route)));
    let listed =
        resources::parse("test", "routes: { a: { paths: [/], upstream: u, zzz: 1 } }").err().unwrap()[0].to_string();
    for field in listed.split_once("expected one of: ").unwrap().1.split(", ") {
        let is_drawn = drawn.iter().any(|route| route.get(field).is_some());
        assert_ne!(is_drawn, NOT_DRAWN.iter().any(|(name, _)| *name == field), "add `{field}` to oracle/files.rs");
    }
}
