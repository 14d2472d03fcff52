//! Servers and routers on ports of their own become listeners, and `add_header` appends.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use import::{
    ImportSource::{self, Nginx, Traefik},
    RemarkKind, Translation,
};
use resources::{
    compile::Compiled,
    document::ListenerName,
    route::conditions::ConditionInputs,
    table::{RouteHost, RouteMatch},
};

fn translated(source: ImportSource, text: &str) -> Translation {
    import::translate(source, "input.yaml", text, &|_: &str| Ok(Vec::new())).unwrap()
}

fn compiled(translation: &Translation) -> Compiled {
    let cluster = machine::Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..translation.prepared_cluster() };
    let plan = resources::plan(&cluster, &resources::parse("f", &translation.resources).unwrap(), false).unwrap();
    Compiled::new(&cluster.preview(&plan.changes, machine::Tick(0)).unwrap(), &Compiled::default())
}

/// Each listener as `name:port`, with `s` after a port that has TLS.
fn ports(compiled: &Compiled) -> Vec<String> {
    compiled.listeners.iter().map(|(name, it)| format!("{name}:{}{}", it.port, if it.tls { "s" } else { "" })).collect()
}

/// The upstream of a request for `a.test`, or `-` if it has none.
fn upstream(compiled: &Compiled, listener: &str, path: &str) -> String {
    let is_tls = compiled.listeners.iter().any(|(name, it)| name.as_str() == listener && it.tls);
    let inputs = ConditionInputs { is_tls, ..ConditionInputs::default() };
    let host = RouteHost { listener: &ListenerName::new(machine::Name::new(listener).unwrap()), name: "a.test" };
    match compiled.table.find_by(host, path, &"GET".parse().unwrap(), |route| route.check(path, &inputs)) {
        RouteMatch::Route(index) => {
            let upstream = compiled.routes.get(index).unwrap().upstream.as_ref().unwrap();
            upstream.as_ref().map_or("-".to_owned(), |upstream| upstream.name.to_string())
        }
        _ => "-".to_owned(),
    }
}

fn is_exposed(translation: &Translation) -> bool {
    translation.remarks.iter().any(|remark| remark.kind == RemarkKind::Exposed)
}

fn nginx(servers: &[(&str, &str)]) -> Translation {
    let server = |(listen, upstream): &(&str, &str)| {
        format!("server {{ listen {listen}; server_name a.test; location / {{ proxy_pass http://{upstream}; }} }}")
    };
    translated(Nginx, &String::from_iter(servers.iter().map(server)))
}

#[test]
fn nginx_servers_of_one_name_keep_their_ports() {
    let translation = nginx(&[("80", "shop"), ("9000", "admin"), ("8443 ssl", "office")]);
    let compiled = compiled(&translation);
    assert_eq!(ports(&compiled), ["port-8443:18443s", "port-9000:9000"]);
    let found = ["default", "port-9000", "port-8443"].map(|listener| upstream(&compiled, listener, "/x"));
    assert_eq!(found, ["shop", "admin", "office"]);
    assert!(!is_exposed(&translation), "{}", translation.resources);
}

#[test]
fn an_nginx_port_needs_a_server_of_its_own_to_become_a_listener() {
    for servers in [
        &[("8080", "shop")][..],
        &[("80; listen 8080", "shop")],
        &[("8080", "shop"), ("8443 ssl", "office")],
        &[("80", "shop"), ("127.0.0.1:9000", "admin")],
    ] {
        assert!(!nginx(servers).resources.contains("listeners"), "{servers:?}");
    }
}

#[test]
fn a_listener_cannot_keep_the_private_address_of_an_nginx_server() {
    let translation = nginx(&[("80", "shop"), ("10.0.0.5:9000", "admin")]);
    assert_eq!(upstream(&compiled(&translation), "port-9000", "/x"), "admin");
    assert!(is_exposed(&translation));
}

#[test]
fn add_header_appends_unless_the_upstreams_header_is_hidden() {
    let rules = "add_header X-A 1; add_header X-B 2; proxy_hide_header X-B; proxy_pass http://u;";
    let text = translated(Nginx, &format!("server {{ location / {{ {rules} }} }}")).resources;
    assert!(text.contains(r#"set: { X-B: "2" }"#) && text.contains(r#"append: { X-A: "1" }"#), "{text}");
}

fn traefik(routers: &[(&str, &str, &str)]) -> Translation {
    let (mut all, mut services) = (String::new(), String::new());
    for (name, rule, more) in routers {
        all += &format!("{name}: {{ rule: '{rule}', service: {name}, {more} }}, ");
        services += &format!("{name}: {{ loadBalancer: {{ servers: [{{ url: 'http://{name}' }}] }} }}, ");
    }
    translated(Traefik, &format!("http: {{ routers: {{ {all} }}, services: {{ {services} }} }}"))
}

#[test]
fn traefik_routers_keep_their_entry_points() {
    let translation = traefik(&[
        ("shop", "PathPrefix(`/`)", "entryPoints: [web]"),
        ("admin", "PathPrefix(`/`) && !Path(`/hole`)", "entryPoints: [internal], priority: 1"),
        ("office", "PathPrefix(`/`)", "entryPoints: [internal], tls: {}"),
        ("both", "Path(`/both`)", "entryPoints: [web, internal]"),
        ("any", "Path(`/anywhere`)", ""),
    ]);
    let compiled = compiled(&translation);
    assert_eq!(ports(&compiled), ["internal:10080", "internal-tls:10081s"]);
    for (path, expected) in [
        ("/x", ["shop", "admin", "office"]),
        ("/hole", ["shop", "-", "office"]),
        ("/anywhere", ["any", "any", "office"]),
        ("/both", ["shop", "both", "office"]),
    ] {
        let found = ["default", "internal", "internal-tls"].map(|listener| upstream(&compiled, listener, path));
        assert_eq!(found, expected, "{path}");
    }
    assert!(!is_exposed(&translation), "{}", translation.resources);
}

#[test]
fn one_traefik_entry_point_needs_no_listener() {
    let clients = "entryPoints: [clients]";
    let translation = traefik(&[("shop", "PathPrefix(`/`)", clients), ("admin", "Path(`/admin`)", clients)]);
    assert!(!translation.resources.contains("listeners") && is_exposed(&translation));
}
