//! What Kong, APISIX or an OpenAPI document refused or kept private stays so, or the report says that it does not.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "plugin_protection/handlers.rs"]
mod handlers;

use import::{
    ImportChoices,
    ImportSource::{self, Apisix, Kong, Openapi},
    RemarkKind, Translation,
    command::{ImportOptions, ReportFormat, run},
};
use std::{fs, process::Command};

fn imported(source: ImportSource, text: &str) -> Translation {
    import::translate(source, "input.yaml", text, &|_: &str| Ok(Vec::new())).unwrap()
}

/// An open route for all paths, a route with these fields, and more sections.
fn kong(fields: &str, sections: &str) -> Translation {
    let paths = if fields.starts_with("plugins") { "paths: [/a]," } else { "" };
    let routes = format!("[{{ name: rest, paths: [/] }}, {{ name: a, {paths} {fields} }}]");
    imported(
        Kong,
        &format!("_format_version: '3.0'\nservices: [{{ url: 'http://a.test', routes: {routes} }}]\n{sections}"),
    )
}

fn apisix(fields: &str, sections: &str) -> Translation {
    let upstreams = "upstreams: [{ id: u, nodes: { 'a.test:80': 1 } }]";
    imported(Apisix, &format!("{upstreams}\nroutes: [{{ id: a, uri: /a, upstream_id: u, {fields} }}]\n{sections}"))
}

/// The entries under "No longer protected".
fn exposed(translation: &Translation) -> String {
    let exposed = translation.remarks.iter().filter(|remark| remark.kind == RemarkKind::Exposed);
    exposed.map(|remark| remark.message.as_str()).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_value_of_the_wrong_shape_is_reported() {
    let plugin = "plugins: [{ name: response-transformer, config: { remove: [X-Secret] } }]";
    assert!(kong(plugin, "").resources.contains("route a: `remove` is not a map"));
    let translation = kong("paths: [/a]", "consumers: [{ username: ann, plugins: [request-termination] }]");
    assert!(translation.remarks.iter().any(|remark| remark.message.contains("has no `name`")));
}

#[test]
fn a_repeated_key_is_reported() {
    assert!(exposed(&apisix("plugins: {}, plugins: { key-auth: {} }", "")).contains("`plugins` is written twice"));
    assert!(exposed(&kong("plugins: [], plugins: [{ name: key-auth }]", "")).contains("`plugins` is written twice"));
}

#[test]
fn a_route_whose_status_is_not_known_is_closed() {
    for (status, is_closed) in [("'${{ON:=0}}'", true), ("false", true), ("1", false)] {
        let translation = apisix(&format!("status: {status}"), "");
        assert_eq!(translation.remarks.iter().any(|remark| remark.kind == RemarkKind::Closed), is_closed, "{status}");
    }
}

#[test]
fn secrets_in_conditions_are_not_copied() {
    for translation in [
        kong("headers: { authorization: ['Bearer tulip'] }", ""),
        kong("headers: { x-api-key: ['~*^tulip$'] }", ""),
        kong("headers: { x-door: [open, tulip0123456789abcdef] }", ""),
        kong("headers: { x-door: ['~*^(tulip0123456789abcdef)$'] }", ""),
        kong(r#"expression: 'http.path ^= "/e" && http.headers.x_api_key == "tulip"'"#, ""),
        kong(r#"expression: 'http.path ^= "/e" || http.queries.token ^= "tulip"'"#, ""),
        apisix("vars: [[http_x_api_key, '==', tulip]]", "consumers: [{ username: ada }]"),
        apisix("vars: [[OR, [arg_v, '==', '1'], [arg_token, in, [tulip]]]]", "consumers: [{ username: ada }]"),
        apisix("vars: [[cookie_token, '==', tulip]]", "consumers: [{ username: ada }]"),
    ] {
        let all = format!("{translation:?}");
        assert!(!all.contains("tulip") && all.contains("looks like a secret") && !all.contains(r"\n  a:"), "{all}");
    }
    for test in ["authorization: ['~*^Bearer\\s.+']", "x-version: [v2]"] {
        assert!(kong(&format!("headers: {{ {test} }}"), "").resources.contains("match: { headers"), "{test}");
    }
    let protected = kong("headers: { x-api-key: [tulip] }, plugins: [{ name: key-auth }]", "");
    assert!(exposed(&protected).contains("the open route rest"));
}

#[test]
fn callers_cannot_supply_identity_headers() {
    let all = "remove: [X-Anonymous-Consumer, X-Authenticated-Groups, X-Consumer-Custom-ID, X-Consumer-Groups, \
               X-Consumer-ID, X-Credential-Identifier]";
    let acl = "plugins: [{ name: key-auth }, { name: acl, config: { allow: [staff] } }]";
    let added = "plugins: [{ name: key-auth }, \
                 { name: request-transformer, config: { add: { headers: ['X-Consumer-Groups:all'] } } }]";
    let copied = "plugins: { key-auth: {}, forward-auth: { uri: 'http://b.test', upstream_headers: [x-consumer-id] } }";
    for (translation, kept) in [
        (kong("plugins: [{ name: basic-auth }]", ""), "none"),
        (apisix("plugins: { key-auth: {} }", ""), "none"),
        (kong(acl, ""), "X-Consumer-Groups, "),
        (kong(added, ""), "X-Consumer-Groups, "),
        (apisix(copied, ""), "X-Consumer-ID, "),
    ] {
        assert!(translation.resources.contains(&all.replace(kept, "")), "{}", translation.resources);
    }
}

#[test]
fn header_rules_do_not_read_a_callers_own_identity_headers() {
    let of_kong = |config: &str| {
        kong(&format!("plugins: [{{ name: key-auth }}, {{ name: request-transformer, config: {{ {config} }} }}]"), "")
    };
    let rewrite =
        "proxy-rewrite: { headers: { X-User: $http_x_consumer_username, X-Id: $http_x_credential_identifier } }";
    for Translation { resources, .. } in [
        of_kong("rename: { headers: ['X-Consumer-Username:X-User', 'X-Consumer-ID:X-Id'] }"),
        of_kong("replace: { headers: ['X-User:$(headers.x_consumer_username)', 'X-Id:$(headers.x_consumer_id)'] }"),
        apisix(&format!("plugins: {{ key-auth: {{}}, {rewrite} }}"), ""),
    ] {
        assert!(resources.contains("X-User: { from: consumer }") && resources.contains(", X-Id]"), "{resources}");
    }
}

#[test]
fn expired_tokens_get_only_the_old_grace_period() {
    let of_apisix = |grace: &str| {
        let consumers =
            format!("consumers: [{{ username: ada, plugins: {{ jwt-auth: {{ key: k, secret: s, {grace} }} }} }}]");
        apisix("plugins: { jwt-auth: {} }", &consumers)
    };
    let provider =
        "plugins: [{ name: openid-connect, config: { issuer: 'https://id.test', audience: [a], leeway: 5 } }]";
    for (translation, skew) in [
        (
            kong("plugins: [{ name: jwt }]", "consumers: [{ username: ada, jwt_secrets: [{ key: k, secret: s }] }]"),
            "0s",
        ),
        (kong(provider, ""), "5s"),
        (of_apisix(""), "0s"),
        (of_apisix("lifetime_grace_period: 7"), "7s"),
        (of_apisix("lifetime_grace_period: 86400"), "10min"),
    ] {
        let resources = translation.resources.replace('"', "");
        assert!(resources.contains(&format!("clock_skew: {skew}\n")), "{resources}");
    }
}

#[test]
fn an_authorization_service_gets_only_the_listed_credentials() {
    for (fields, removed) in [
        ("", Some("Authorization, Cookie")),
        ("request_headers: [authorization]", Some("Cookie")),
        ("request_headers: [Cookie]", Some("Authorization")),
        ("request_headers: [Cookie, Authorization]", None),
    ] {
        let resources =
            apisix(&format!("plugins: {{ forward-auth: {{ uri: 'http://b.test', {fields} }} }}"), "").resources;
        let service = resources.lines().find(|line| line.starts_with("    forward_auth:")).unwrap();
        assert_eq!(service.split_once("remove: [").and_then(|(_, rest)| rest.split(']').next()), removed);
    }
}

fn openapi(paths: &str) -> Translation {
    let schemes = "key: { type: apiKey, in: header, name: X-Key }, admin: { type: apiKey, in: header, name: X-Admin }";
    imported(
        Openapi,
        &format!("{{ openapi: 3.0.3, components: {{ securitySchemes: {{ {schemes} }} }}, paths: {{ {paths} }} }}"),
    )
}

#[test]
fn key_schemes_of_different_operations_are_reported() {
    let (key, admin, either) = ("[{ key: [] }]", "[{ admin: [] }]", "[{ key: [] }, { admin: [] }]");
    for (read, delete, is_reported) in
        [(key, admin, true), (either, admin, true), (either, either, false), ("[]", key, false)]
    {
        let said =
            exposed(&openapi(&format!("/a: {{ get: {{ security: {read} }}, delete: {{ security: {delete} }} }}")));
        assert_eq!(said.ends_with("The schemes are admin, key"), is_reported, "{read} {delete}: {said}");
    }
}

#[test]
fn an_operation_that_an_open_route_hides_is_named_as_in_the_document() {
    let paths = "'/a/{id}.{kind}': { get: { security: [] } }, '/a/{id}.csv': { get: { security: [{ key: [] }] } }";
    let said = exposed(&openapi(paths));
    assert!(said.starts_with("path /a/{id}.csv is now open"), "{said}");
}

#[test]
fn paths_that_only_an_unescaped_dot_protected_are_reported() {
    let key = "{ name: key-auth }";
    for (path, plugins, is_reported) in [
        ("~/v1.0/secret", key, true),
        (r"~/v1\.0/secret", key, false),
        ("~/v1[.]0/secret/.*", key, false),
        ("/v1.0/secret", key, false),
        ("~/v1.0/secret", "", false),
    ] {
        let said = exposed(&kong(&format!("paths: ['{path}'], plugins: [{plugins}]"), ""));
        assert_eq!(
            said.contains("such as /v1x0/secret, which now go to the open route rest"),
            is_reported,
            "{path}: {said}"
        );
    }
}

#[test]
fn a_short_password_is_replaced_and_a_failure_names_its_user() {
    let folder = tempfile::tempdir().unwrap();
    let (file, secrets) = (folder.path().join("kong.yaml"), folder.path().join("secrets"));
    let users = "[{ username: bob, password: tulip-7 }, { username: carol, password: tulip-78 }]";
    fs::write(&file, format!("consumers: [{{ username: acme, basicauth_credentials: {users} }}]")).unwrap();
    let report = run(&ImportOptions {
        source: Kong,
        file,
        output: Some(folder.path().join("new.yaml")),
        keys: None,
        report: ReportFormat::Text,
        env: Vec::new(),
        choices: ImportChoices { secrets: Some(secrets.clone()), ..ImportChoices::default() },
    })
    .unwrap();
    assert!(report.contains("user bob gets a new password") && !report.contains("carol"), "{report}");
    assert!(!report.contains("tulip"), "{report}");

    // Every command fails, after it has printed its arguments.
    let script = r#"quoratectl() { echo "$@"; return 1; }; . "$0""#;
    let output = Command::new("sh").args(["-c", script]).arg(secrets.join("after-apply.sh")).output().unwrap();
    let commands = String::from_utf8(output.stdout).unwrap();
    assert!(commands.contains("--basic-user=bob\n") && commands.contains("=carol --password-stdin\n"), "{commands}");
    let failures = String::from_utf8(output.stderr).unwrap();
    assert_eq!(failures, "could not create the user bob\ncould not create the user carol\n");
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_shared_count_is_reported_only_for_a_group_of_several() {
    let group = "consumer_groups: [{ id: g, plugins: { limit-count: { count: 5, time_window: 60 } } }]";
    let (ada, bob) = ("{ username: ada, group_id: g }", "{ username: bob, group_id: g }");
    for (members, is_reported) in [(ada.to_owned(), false), (format!("{ada}, {bob}"), true)] {
        let said = exposed(&apisix("plugins: { key-auth: {} }", &format!("{group}\nconsumers: [{members}]")));
        assert_eq!(said.contains("no longer share a count"), is_reported, "{said}");
    }
}
