//! Settings that are imported only where the result allows no more than the original did.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use import::{
    ImportChoices,
    ImportSource::{self, Apisix, Kong, Nginx, Openapi, Traefik},
    RemarkKind, Translation,
};

fn translated(source: ImportSource, text: &str, choices: &ImportChoices) -> Translation {
    import::translate_with(source, "input.yaml", text, &|_: &str| Ok(Vec::new()), choices).unwrap()
}

fn resources(source: ImportSource, text: &str) -> String {
    translated(source, text, &ImportChoices::default()).resources
}

#[test]
fn upstream_certificates_and_health_check_hosts_are_imported() {
    let apisix = "routes: [{ id: s, uri: /a, upstream: { scheme: https, nodes: { 'a.test:443': 1 }, \
                  tls: { client_cert: c, client_key: tulip }, checks: { active: { host: up.test } } } }]";
    let kong = "{ services: [{ name: s, url: 'https://u', client_certificate: c, routes: [{ paths: [/a] }] }], \
                upstreams: [{ name: u, targets: [{ target: 'a.test:443' }], host_header: up.test, \
                healthchecks: { active: { healthy: { interval: 5 } } } }] }";
    for text in [resources(Apisix, apisix), resources(Kong, kong)] {
        assert!(text.contains(r#"client_certificate: "file:/etc/quorate/secrets/s-client.pem""#), "{text}");
        assert!(text.contains("host: up.test") && !text.contains("tulip"), "{text}");
    }
    let nginx = "server { proxy_ssl_certificate c.pem; proxy_ssl_name b.test; location / { proxy_pass https://s; } }";
    let text = resources(Nginx, nginx);
    assert!(text.contains("file:/etc/quorate/secrets/s-client.pem") && text.contains("server_name: b.test"), "{text}");
}

#[test]
fn a_route_that_is_repeated_on_many_paths_is_split() {
    let narrow: Vec<String> =
        (0..300).map(|number| format!("{{ uri: /p{number}, methods: [GET], upstream_id: u }}")).collect();
    let text = format!(
        "{{ upstreams: [{{ id: u, nodes: {{ 'a.test:80': 1 }} }}], routes: [{{ uri: '/*', upstream_id: u }}, {}] }}",
        narrow.join(", ")
    );
    let translation = translated(Apisix, &text, &ImportChoices::default());
    assert!(translation.remarks.iter().all(|remark| remark.kind == RemarkKind::Changed));
    assert_eq!(translation.counts.last(), Some(&("routes", 303)));
}

#[test]
fn certificates_are_ordered_only_if_the_terms_are_agreed() {
    let traefik = "http: { routers: { a: { rule: 'Host(`a.test`)', service: s, tls: { certResolver: le } } }, \
                   services: { s: { loadBalancer: { servers: [{ url: 'http://b.test' }] } } } }";
    let kong = "services: [{ url: 'http://b.test', routes: [{ paths: [/a] }], \
                plugins: [{ name: acme, config: { domains: [a.test, '*.a.test'] } }] }]";
    let ordered = "acme: { domains: [a.test], terms_agreed: true }";
    for (source, text) in [(Traefik, traefik), (Kong, kong)] {
        assert!(!resources(source, text).contains(ordered), "{source}");
        let agreed = translated(source, text, &ImportChoices { acme_terms_agreed: true, ..ImportChoices::default() });
        assert!(agreed.resources.contains(ordered), "{}", agreed.resources);
    }
    assert!(resources(Kong, &kong.replace("domains", "tos_accepted: true, domains")).contains(ordered));
}

#[test]
fn an_issuer_opens_operations_for_tokens_with_their_scopes() {
    let text = "{ openapi: 3.1.0, components: { securitySchemes: { o: { type: oauth2 }, k: { type: apiKey, in: header, \
                name: X-K } } }, paths: { /a: { get: { security: [{ o: [] }] } }, \
                /b: { get: { security: [{ o: [admin] }] } }, /c: { get: { security: [{ o: [admin] }, { k: [] }] } } } }";
    let issuer = Some("https://id.test".to_owned());
    let choices = ImportChoices { issuer, audience: vec!["shop".to_owned()], ..ImportChoices::default() };
    let text = translated(Openapi, text, &choices).resources;
    assert_eq!(text.matches("token:id.test").count(), 3, "{text}");
    assert!(text.matches("scopes.containsAll").count() == 2 && !text.contains("closed-by-import"), "{text}");
}

#[test]
fn dropped_filters_and_limits_are_listed_as_no_longer_protected() {
    let nginx = |inside: &str| format!("server {{ location / {{ {inside} proxy_pass http://u; }} }}");
    let kong = |fields: &str| format!("services: [{{ url: 'http://u', routes: [{{ paths: [/a/], {fields} }}] }}]");
    for (source, text) in [
        (Nginx, nginx("if ($invalid_referer) { return 403; }")),
        (Nginx, nginx("limit_req zone=elsewhere;")),
        (Kong, kong("plugins: [{ name: response-transformer, config: { remove: { json: [pin] } } }]")),
        (Kong, kong("plugins: [{ name: bot-detection }]")),
        (Apisix, "routes: [{ upstream: { nodes: { 'u:80': 1 } }, plugins: { ua-restriction: {} } }]".to_owned()),
    ] {
        let remarks = translated(source, &text, &ImportChoices::default()).remarks;
        assert!(remarks.iter().any(|remark| remark.kind == RemarkKind::Exposed), "{text}");
    }
}
