//! A route whose protection has no equivalent is imported closed. Each configuration here has a route named `a`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use import::ImportSource;

fn imported(source: ImportSource, text: &str) -> String {
    let resources = import::translate(source, "input.yaml", text, &|_: &str| Ok(Vec::new())).unwrap().resources;
    let (_, routes) = resources.split_once("\nroutes:\n").unwrap();
    assert!(routes.lines().any(|line| line == "  a:"), "{resources}");
    resources
}

fn is_closed(resources: &str) -> bool {
    resources.contains(r#"forbid(principal, action, resource == Route::"a");"#)
}

/// Imports a proxying nginx location that has these directives.
fn nginx_location(directives: &str) -> String {
    let text = format!("server {{ location /a/ {{ {directives} proxy_pass http://10.0.0.5:8080; }} }}");
    imported(ImportSource::Nginx, &text)
}

#[test]
fn nginx_address_rules_end_at_the_first_all() {
    for (rules, closed) in [
        ("deny all; allow 10.0.0.0/8;", true),
        ("deny all; allow all;", true),
        ("allow 10.0.0.0/8; deny all; allow all;", true),
        ("allow 10.0.0.0/8; deny all; allow 192.0.2.7;", true),
        ("allow 10.0.0.1; deny 10.0.0.0/8; allow all;", true),
        ("deny 10.0.0.0/8; allow all;", true),
        ("allow all; deny all;", false),
        ("allow all; deny 10.0.0.0/8;", false),
        ("allow 10.0.0.0/8;", false),
    ] {
        assert_eq!(is_closed(&nginx_location(rules)), closed, "{rules}");
    }
}
