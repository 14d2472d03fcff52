//! Guests, address rules, credentials outside headers, and the headers and origins that real APIs need.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use import::{
    ImportSource::{self, Apisix, Kong, Nginx, Openapi, Traefik},
    RemarkKind::{self, Changed, Closed, Exposed, Missing},
    Translation,
};
use resources::tree;
use serde_json::{Value, json};

/// An import, and its resource file as JSON. The helpers call their first route `a`.
pub struct Imported(pub Translation, pub Value);

impl Imported {
    pub fn new(source: ImportSource, name: &str, text: &str) -> Self {
        let translation = import::translate(source, name, text, &|_: &str| Ok(Vec::new())).unwrap();
        let file = tree::to_json(&tree::read("output", &translation.resources).unwrap()).unwrap();
        Self(translation, file)
    }

    pub fn route(&self) -> &Value {
        assert!(self.1["routes"]["a"].is_object(), "{}", self.0.resources);
        &self.1["routes"]["a"]
    }

    pub fn upstream(&self) -> &Value {
        &self.1["upstreams"][self.route()["upstream"].as_str().unwrap()]
    }

    pub fn policy(&self) -> &str {
        self.1["policies"]["a"].as_str().unwrap_or_default()
    }

    pub fn says(&self, kind: RemarkKind, text: &str) -> bool {
        self.0.remarks.iter().any(|remark| remark.kind == kind && remark.message.contains(text))
    }

    #[track_caller]
    pub fn whole(self) -> Self {
        assert!(self.0.remarks.iter().all(|remark| remark.kind == Changed), "{}", self.0.resources);
        self
    }
}

pub fn kong(plugins: &str, sections: &str) -> Imported {
    let service = format!("{{ url: 'http://a.test', routes: [{{ name: a, paths: [/a/], plugins: [{plugins}] }}] }}");
    Imported::new(Kong, "in.yaml", &format!("_format_version: '3.0'\nservices: [{service}]\n{sections}"))
}

pub fn apisix(plugins: &str, sections: &str) -> Imported {
    let route =
        format!("{{ id: a, uri: /a/*, upstream: {{ nodes: {{ 'a.test:80': 1 }} }}, plugins: {{ {plugins} }} }}");
    Imported::new(Apisix, "in.yaml", &format!("routes: [{route}]\n{sections}"))
}

pub fn nginx(http: &str, location: &str, others: &str) -> Imported {
    let server = format!("server {{ location /a {{ {location} proxy_pass http://a.test; }} {others} }}");
    Imported::new(Nginx, "in.conf", &format!("http {{ {http} {server} }}"))
}

pub fn traefik(middlewares: &[&str]) -> Imported {
    let names: Vec<String> = (0..middlewares.len()).map(|number| format!("m{number}")).collect();
    let all: Vec<String> = names.iter().zip(middlewares).map(|(name, one)| format!("{name}: {{ {one} }}")).collect();
    let text = format!(
        "http:\n  routers: {{ a: {{ rule: 'PathPrefix(`/a`)', service: s, middlewares: [{}] }} }}\n  middlewares: {{ {} }}\n  \
         services: {{ s: {{ loadBalancer: {{ servers: [{{ url: 'http://a.test' }}] }} }} }}",
        names.join(", "),
        all.join(", ")
    );
    Imported::new(Traefik, "in.yaml", &text)
}

fn openapi(scheme: &str, schema: &str) -> Imported {
    let body = format!("requestBody: {{ content: {{ application/json: {{ schema: {schema} }} }} }}");
    let text = format!(
        "openapi: 3.1.0\nservers: [{{ url: 'http://a.test' }}]\nsecurity: [{{ k: [] }}]\n\
         components: {{ securitySchemes: {{ k: {scheme} }} }}\npaths: {{ /a: {{ post: {{ {body} }} }} }}"
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &text).unwrap();
    Imported::new(Openapi, file.path().to_str().unwrap(), &text)
}

const FORWARD: &str = "forwardAuth: { address: 'http://check.test', authResponseHeaders: [X-User] }";
const OPTIONAL: &str = "{ name: key-auth, config: { anonymous: guest-id } }";
const HEADER_KEY: &str = "{ type: apiKey, in: header, name: X-Key }";

#[test]
fn an_address_list_needs_no_authentication() {
    for imported in [
        kong("{ name: ip-restriction, config: { allow: [10.0.0.0/8] } }", ""),
        apisix("ip-restriction: { whitelist: [10.0.0.0/8] }", ""),
        nginx("", "allow 10.0.0.0/8; deny all;", ""),
        traefik(&["ipAllowList: { sourceRange: [10.0.0.0/8] }"]),
    ] {
        let imported = imported.whole();
        assert_eq!(imported.route()["authenticate"], json!(["anonymous"]));
        assert!(
            imported.policy().starts_with("permit(principal is Anonymous, action, resource == Route::\"a\");\nforbid(")
        );
        assert!(imported.policy().contains("unless { context.client.isInRange(ip(\"10.0.0.0/8\")) }"));
        assert!(imported.says(Changed, "gateway.trusted_proxies"));
    }
}

#[test]
fn two_address_lists_both_apply() {
    let lists = traefik(&["ipAllowList: { sourceRange: [10.0.0.0/8] }", "ipAllowList: { sourceRange: [10.1.0.0/16] }"]);
    assert_eq!(lists.whole().policy().matches("unless").count(), 2);
}

#[test]
fn an_address_list_that_read_a_forwarded_address_stays_closed() {
    for imported in [
        nginx("set_real_ip_from 10.0.0.1;", "allow 10.0.0.0/8; deny all;", ""),
        traefik(&["ipAllowList: { sourceRange: [10.0.0.0/8], ipStrategy: { depth: 1 } }"]),
        apisix("ip-restriction: { whitelist: [10.0.0.0/8] }, real-ip: { source: http_x_forwarded_for }", ""),
    ] {
        assert!(imported.says(Closed, "gateway.trusted_proxies") && !imported.policy().contains("permit"));
    }
}

#[test]
fn an_access_list_without_authentication_admits_no_guest() {
    let imported = kong("{ name: acl, config: { deny: [banned] } }", "");
    assert!(imported.says(Closed, "nothing identifies them") && imported.route()["authenticate"].is_null());
}

#[test]
fn satisfy_any_beside_a_service_asks_the_service_about_every_client() {
    let service = "location = /ask { internal; proxy_pass http://check.test; }";
    let imported = nginx("", "satisfy any; allow 10.0.0.0/8; deny all; auth_request /ask;", service);
    assert!(imported.route()["forward_auth"].is_object() && imported.says(Missing, "must pass that check"));
}

#[test]
fn guests_get_the_limits_of_the_anonymous_consumer() {
    let plugins = format!("{OPTIONAL}, {{ name: rate-limiting, config: {{ minute: 100 }} }}");
    let guest = "{ username: guest, id: guest-id, plugins: [{ name: rate-limiting, config: { minute: 5 } }] }";
    let imported = kong(&plugins, &format!("consumers: [{guest}]"));
    assert_eq!(imported.route()["authenticate"], json!(["api_key", "anonymous"]));
    let limits = imported.route()["anonymous_limits"].as_array().unwrap();
    let limits: Vec<&Value> = limits.iter().map(|name| &imported.1["limits"][name.as_str().unwrap()]).collect();
    assert!(limits.iter().any(|limit| limit["quota"] == "5/min" && limit["per"] == "route"), "{limits:?}");
    assert!(limits.len() == 1 && imported.says(Exposed, "X-Anonymous-Consumer") && imported.says(Changed, "gets 401"));
    let imported = apisix("key-auth: { anonymous_consumer: guest }", "consumers: [{ username: guest }]");
    assert_eq!(imported.route()["authenticate"], json!(["api_key", "anonymous"]));
}

#[test]
fn guests_are_admitted_only_where_the_anonymous_consumer_was() {
    let acl = |list: &str| format!("{OPTIONAL}, {{ name: acl, config: {{ {list} }} }}");
    for (plugins, own, is_admitted) in [
        (acl("allow: [free]"), "acls: [{ group: free }]", true),
        (acl("allow: [paid]"), "acls: [{ group: free }]", false),
        (acl("deny: [free]"), "acls: [{ group: free }]", false),
        (OPTIONAL.to_owned(), "plugins: [{ name: request-termination }]", false),
        (format!("{OPTIONAL}, {{ name: basic-auth }}"), "", false),
        (OPTIONAL.replace("guest-id", "unknown"), "", false),
    ] {
        let imported = kong(&plugins, &format!("consumers: [{{ username: guest, id: guest-id, {own} }}]"));
        assert_eq!(imported.route()["authenticate"].to_string().contains("anonymous"), is_admitted, "{plugins} {own}");
        assert_eq!(imported.policy().contains("principal is Anonymous"), is_admitted, "{plugins} {own}");
    }
}

#[test]
fn the_addresses_of_one_consumer_become_a_policy() {
    let of_kong =
        "keyauth_credentials: [{ key: k }], plugins: [{ name: ip-restriction, config: { allow: [10.0.0.0/8] } }]";
    let of_apisix = "plugins: { key-auth: { key: k }, ip-restriction: { whitelist: [10.0.0.0/8] } }";
    for imported in [
        kong("{ name: key-auth }", &format!("consumers: [{{ username: ann, {of_kong} }}]")),
        apisix("key-auth: {}", &format!("consumers: [{{ username: ann, {of_apisix} }}]")),
    ] {
        let imported = imported.whole();
        assert!(imported.0.key_count == 1 && imported.route()["policies"].is_null());
        assert!(imported.policy().contains("unless { !(principal in Consumer::\"ann\") || ("));
    }
}

#[test]
fn credentials_outside_headers_are_accepted_where_the_file_names_them() {
    let of_kong =
        "consumers: [{ username: ann, jwt_secrets: [{ key: app, secret: thirty-two-bytes-of-a-shared-secret }] }]";
    let of_apisix = "consumers: [{ username: ann, plugins: { jwt-auth: { key: app, secret: a-short-secret } } }]";
    let tokens = json!(["token:ann", "token:ann in query:t", "token:ann in cookie:c"]);
    for (imported, methods) in [
        (kong("{ name: key-auth }", ""), Value::Null),
        (kong("{ name: key-auth, config: { key_in_query: true } }", ""), json!(["api_key", "api_key in query:apikey"])),
        (
            kong("{ name: key-auth, config: { key_in_header: false, key_names: [k] } }", ""),
            json!(["api_key in query:k"]),
        ),
        (apisix("key-auth: { query: k }", ""), json!(["api_key", "api_key in query:k"])),
        (kong("{ name: jwt, config: { uri_param_names: [t], cookie_names: [c] } }", of_kong), tokens.clone()),
        (apisix("jwt-auth: { query: t, cookie: c }", of_apisix), tokens),
        (openapi("{ type: apiKey, in: query, name: k }", "{}"), json!(["api_key in query:k"])),
    ] {
        assert_eq!(imported.whole().route()["authenticate"], methods);
    }
}

#[test]
fn keys_that_nginx_compared_are_exported() {
    let map = "map $http_x_api_key $caller { default ''; tulip-1 shop; tulip-2 shop; tulip-3 ''; }";
    let asked = "location = /ask { internal; if ($http_x_api_key = '') { return 401; } if ($caller = '') { return 403; } return 204; }";
    for (imported, count) in [
        (nginx(map, "if ($caller = '') { return 403; }", ""), 2),
        (nginx(map, "auth_request /ask;", asked), 2),
        (nginx("", "if ($http_x_api_key != tulip) { return 403; }", ""), 1),
    ] {
        let imported = imported.whole();
        assert_eq!((imported.0.key_count, imported.policy().matches("Consumer::").count()), (count, count));
        assert_eq!(imported.route()["key_headers"], json!(["x-api-key"]));
        assert_eq!(imported.route()["errors"]["unauthenticated"]["status"], 403);
        assert!(!format!("{:?}", imported.0).contains("tulip"));
    }
    for (map, condition) in
        [(map.replace("default ''", "default all"), "$caller = ''"), (map.to_owned(), "$caller = shop")]
    {
        let imported = nginx(&map, &format!("if ({condition}) {{ return 403; }}"), "");
        assert!(imported.says(Closed, "$caller") && imported.0.key_count == 0);
    }
}

#[test]
fn each_list_of_passwords_admits_only_its_own_users() {
    let other = "location /b { auth_basic b; auth_basic_user_file /b/users; proxy_pass http://a.test; }";
    let imported = nginx("", "auth_basic a; auth_basic_user_file /a/users;", other).whole();
    assert_eq!(imported.route()["authenticate"], json!(["basic"]));
    assert_ne!(imported.policy().split('"').nth(1), imported.1["policies"]["b"].as_str().unwrap().split('"').nth(1));
    let imported = traefik(&["basicAuth: { users: ['ann:$apr1$tulip'], removeHeader: true }"]).whole();
    assert!(imported.0.user_count == 1 && imported.policy().contains("Consumer::\"ann-"));
    assert!(imported.route()["forward_key"].is_null() && !format!("{:?}", imported.0).contains("tulip"));
    assert!(traefik(&["basicAuth: { users: ['ann:a', 'ann:b'] }"]).says(Closed, "another password"));
}

#[test]
fn a_fixed_host_is_sent() {
    let upstream = "{ name: a.test, host_header: in.test, targets: [{ target: 'b.test:80' }] }";
    for imported in [
        kong("", &format!("upstreams: [{upstream}]")),
        kong("{ name: request-transformer, config: { replace: { headers: ['host:in.test'] } } }", ""),
        apisix("proxy-rewrite: { host: in.test }", ""),
        nginx("", "proxy_set_header Host in.test;", ""),
        traefik(&["headers: { customRequestHeaders: { Host: in.test } }"]),
    ] {
        let imported = imported.whole();
        assert_eq!(imported.upstream()["host"], json!({ "fixed": "in.test" }));
        assert_eq!(imported.1["upstreams"].as_object().unwrap().len(), 1);
    }
}

#[test]
fn a_secret_header_goes_to_the_credentials_of_its_route_alone() {
    let other = "location /b { proxy_pass http://a.test; }";
    for imported in [
        kong("{ name: request-transformer, config: { add: { headers: ['X-Token:tulip'] } } }", ""),
        apisix("proxy-rewrite: { headers: { set: { X-Token: tulip } } }", ""),
        nginx("", "proxy_set_header X-Token tulip;", other),
        traefik(&["headers: { customRequestHeaders: { X-Token: tulip } }"]),
    ] {
        let imported = imported.whole();
        assert_eq!(
            imported.upstream()["credentials"]["header"],
            json!({ "name": "X-Token", "value": "secret:header-x-token-6d307bfd" })
        );
        assert_eq!(imported.0.secrets[0].value.as_deref(), Some("tulip"));
        assert!(!imported.0.resources.contains("tulip"));
        assert_ne!(imported.1["routes"]["b"]["upstream"], imported.route()["upstream"]);
    }
    assert!(nginx("", "proxy_set_header X-Token a; proxy_set_header X-Secret b;", "").says(Missing, "only one header"));
}

#[test]
fn response_headers_stay_on_rejections_where_they_were() {
    let frames = "headers: { frameDeny: true }";
    for (imported, reach) in [
        (nginx("", "add_header X-Frame-Options DENY always;", ""), "always"),
        (nginx("", "add_header X-Frame-Options DENY;", ""), "response"),
        (traefik(&[frames, FORWARD]), "always"),
        (traefik(&[FORWARD, frames]), "response"),
        (
            kong("{ name: response-transformer, config: { replace: { headers: ['X-Frame-Options:DENY'] } } }", ""),
            "always",
        ),
        (apisix("response-rewrite: { headers: { set: { X-Frame-Options: DENY } } }", ""), "always"),
    ] {
        let imported = imported.whole();
        let rules = &imported.route()["headers"][reach];
        assert_eq!(rules.get("append").unwrap_or(&rules["set"])["X-Frame-Options"], "DENY");
    }
    for imported in [
        kong("{ name: rate-limiting, config: { minute: 5, hide_client_headers: true } }", ""),
        apisix("limit-count: { count: 5, time_window: 60, show_limit_quota_header: false }", ""),
    ] {
        assert_eq!(imported.whole().route()["headers"]["always"]["remove"], json!(["RateLimit", "RateLimit-Policy"]));
    }
}

#[test]
fn nginx_passes_on_the_request_id_the_port_and_the_headers_of_the_service() {
    let location =
        "proxy_set_header X-Request-Id $http_x_request_id; proxy_set_header X-Site $http_host; auth_request /ask;
        auth_request_set $c $upstream_http_set_cookie; add_header Set-Cookie $c;
        auth_request_set $l $upstream_http_x_left; add_header X-Left $l;";
    let imported = nginx("", location, "location = /ask { internal; proxy_pass http://check.test; }").whole();
    assert_eq!(imported.route()["keep_request_id"], true);
    assert_eq!(imported.route()["headers"]["request"]["set"]["X-Site"]["from"], "authority");
    assert_eq!(imported.route()["forward_auth"]["client_headers"], json!(["x-left"]));
}

#[test]
fn a_limit_counts_by_what_the_service_says() {
    let limit = "rateLimit: { average: 5, sourceCriterion: { requestHeaderName: x-user } }";
    let plugins = "forward-auth: { uri: 'http://check.test', upstream_headers: [X-User] }, \
                   limit-count: { count: 5, time_window: 60, key: http_x_user }";
    for imported in [traefik(&[FORWARD, limit]), apisix(plugins, "")] {
        let imported = imported.whole();
        assert_eq!(imported.1["limits"][imported.route()["limits"][0].as_str().unwrap()]["per"], "forward_auth:X-User");
    }
}

#[test]
fn origins_get_only_the_wildcards_that_they_had() {
    let (expression, star) = (r"'^http://localhost:\d+$'", "'http://dev.test:*'");
    for imported in [
        kong(&format!("{{ name: cors, config: {{ origins: [{expression}, {star}], exposed_headers: ['*'] }} }}"), ""),
        apisix(&format!("cors: {{ allow_origins_by_regex: [{expression}], expose_headers: '*' }}"), ""),
        traefik(&[&format!(
            "headers: {{ accessControlAllowOriginListRegex: [{expression}], accessControlAllowOriginList: [{star}], \
             accessControlExposeHeaders: ['*'] }}"
        )]),
    ] {
        let imported = imported.whole();
        assert_eq!(imported.route()["cors"]["origins"], json!(["http://localhost:*"]));
        assert_eq!(imported.route()["cors"]["expose"], json!(["*"]));
    }
}

#[test]
fn an_issuer_may_be_discovered_without_tls() {
    let plugin = "openid-connect: { discovery: 'http://id.test/.well-known/openid-configuration', client_id: shop, \
                  bearer_only: true, use_jwks: true }";
    let imported = apisix(plugin, "").whole();
    assert!(imported.1["issuers"]["id.test"]["issuer"] == "http://id.test" && imported.says(Changed, "without TLS"));
}

#[test]
fn a_rewrite_may_begin_with_a_literal_group() {
    let imported = apisix("proxy-rewrite: { regex_uri: ['(^/a)/old/(.*)', '$1/$2'] }", "").whole();
    assert!(imported.0.resources.contains("path: \"/a/{rest}\""), "{}", imported.0.resources);
}

#[test]
fn an_unsupported_keyword_leaves_the_other_checks_on() {
    let schema = "{ $recursiveAnchor: true, required: [a], properties: { a: { maxLength: 9, pattern: '^(?!x)' }, \
                  pattern: { oneOf: [{ pattern: '(?=y)' }, { pattern: '^z' }] } } }";
    let imported = openapi(HEADER_KEY, schema);
    assert_eq!(imported.route()["validate"], json!({ "api": "api" }));
    let left =
        &imported.1["apis"]["api"]["paths"]["/a"]["post"]["requestBody"]["content"]["application/json"]["schema"];
    let properties = json!({ "a": { "maxLength": 9 }, "pattern": { "anyOf": [{}, { "pattern": "^z" }] } });
    assert_eq!(*left, json!({ "required": ["a"], "properties": properties }));
    assert!(imported.says(Missing, "/properties/a/pattern is") && imported.says(Changed, "/$recursiveAnchor is"));
}

#[test]
fn a_document_that_is_too_large_is_copied_without_its_prose() {
    let imported = openapi(HEADER_KEY, &format!("{{ type: object, description: {} }}", "a".repeat(1_100_000))).whole();
    assert!(imported.route()["validate"].is_object());
}

#[test]
fn stars_and_queries_in_paths_lose_no_route() {
    let routes = "[{ name: a, paths: [/a], methods: [GET] }, { name: b, paths: ['/a/docs/*', '/b?c=d', '~/e/*'] }, { name: c, paths: ['~/*$'] }]";
    let text = format!("_format_version: '3.0'\nservices: [{{ url: 'http://a.test', routes: {routes} }}]");
    let imported = Imported::new(Kong, "in.yaml", &text).whole();
    assert!(imported.says(Changed, "literal star") && imported.says(Changed, "matched no request"));
    assert!(imported.0.resources.contains("\"/e/{*rest}\""), "{}", imported.0.resources);
    let text = "swagger: '2.0'\npaths: { '/a?q={q}': { get: { security: [] } } }";
    let imported = Imported::new(Openapi, "in.yaml", text).whole();
    assert!(imported.route()["paths"] == json!(["/a"]) && imported.route()["validate"].is_object());
}

#[test]
fn a_no_break_space_after_a_key_is_named() {
    for (source, text) in
        [(Kong, "services:\n- url:\u{a0}http://a.test\n  routes: []\n"), (Openapi, "openapi:\u{a0}3.0.0\n")]
    {
        let errors = import::translate(source, "in.yaml", text, &|_: &str| Ok(Vec::new())).unwrap_err();
        assert!(errors[0].message.contains("has a no-break space"), "{errors:?}");
    }
}

#[test]
fn a_placeholder_in_an_address_names_the_flag_that_fills_it() {
    let text = "routes: [{ id: a, uri: /a, upstream: { nodes: { '${{BACKEND}}:80': 1 } } }]";
    assert!(Imported::new(Apisix, "in.yaml", text).says(Closed, "--env"));
}
