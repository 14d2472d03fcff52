//! A cluster with 500 of each kind and long names, and the browser that walks all of its console.

use super::{
    super::{customer_view::status, rows},
    Chromium,
    lists::{self, href},
    truth::Desk,
};
use crate::dated::{DatedCluster, HOUR_MS, obey_faults};
use rcgen::{CertificateParams, KeyPair};
use std::{collections::BTreeSet, fs};
use tests::{
    Cluster, Ctl, Upstream,
    cluster::PATIENT,
    free_port::free_port,
    json::{Value, json},
};

const ENTRIES: usize = 500;
/// More than a page, for what takes a command each.
const COMMANDS: usize = 55;

/// A self-signed certificate, in PEM.
fn certificate(host: &str, key: &KeyPair) -> String {
    CertificateParams::new([host.to_owned()]).unwrap().self_signed(key).unwrap().pem()
}

/// The first name of each kind is as long as a name can be in practice, and has no place at which it could wrap.
fn name(number: usize) -> String {
    format!("n{number:03}{}", "w".repeat(if number == 0 { 56 } else { 0 }))
}

/// Applies 500 resources of each kind that can have as many.
fn fill(ctl: &Ctl, upstream: &Upstream) {
    let key = KeyPair::generate().unwrap();
    let stored = ctl.run_with_input(["secrets", "set", "tls-key"], &key.serialize_pem());
    assert_eq!(stored.code, 0, "{stored}");
    let public_key = json!({ "kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" });
    let mut file = json!({});
    for name in (0..ENTRIES).map(name) {
        let policy = format!(r#"permit(principal in Role::"{name}", action, resource == Route::"{name}");"#);
        let kinds: [(&str, Value); 7] = [
            ("upstreams", json!({ "targets": [upstream.url()] })),
            ("routes", json!({ "paths": [format!("/{name}")], "upstream": name, "limits": [name] })),
            ("limits", json!({ "quota": "1/month", "per": "consumer" })),
            ("consumers", json!({ "roles": [name] })),
            ("policies", json!(policy)),
            ("issuers", json!({ "issuer": name, "audiences": ["a"], "public_keys": [public_key] })),
            ("certificates", json!({ "key": "secret:tls-key", "chain": certificate(&format!("{name}.test"), &key) })),
        ];
        kinds.into_iter().for_each(|(kind, spec)| file[kind][&name] = spec);
    }
    apply_patiently(ctl, &file.to_string());
}

/// Every apply compiles all resources, which takes a busy machine longer than the default timeout.
fn apply_patiently(ctl: &Ctl, file: &str) {
    ctl.run_file("apply", file, &["--yes", "--timeout", "5min"]).done();
}

#[test]
#[ignore = "nodes"]
fn every_entry_of_a_long_list_is_on_some_page_and_can_be_searched_for() {
    let upstream = Upstream::echo();
    let desk = &Desk::start(1, "consumers: { n001: {} }");
    fill(&desk.ctl, &upstream);
    rows(&[
        ("issuers", &|| one_list_has_every_resource(desk, "/issuers")),
        ("certificates", &|| one_list_has_every_resource(desk, "/certificates")),
        ("upstreams", &|| one_list_has_every_resource(desk, "/upstreams")),
        ("operators and the audit log", &|| each_operator_is_on_one_page(desk)),
    ]);
}

/// All pages of a list.
fn pages(desk: &Desk, path: &str) -> Vec<String> {
    let next = |page: &String| href(page, "Next page").map(|next| desk.browser.get(&next).ok().text());
    Vec::from_iter(std::iter::successors(Some(desk.browser.get(path).ok().text()), next))
}

fn one_list_has_every_resource(desk: &Desk, path: &str) {
    let all = pages(desk, path);
    assert_eq!(all[0].matches("<table>").count(), 1, "{path} has one list");
    let names: BTreeSet<String> = all.iter().flat_map(|page| lists::rows(page)).collect();
    assert_eq!(names.len(), ENTRIES, "{path}");
    assert_eq!(names, (0..ENTRIES).map(name).collect::<BTreeSet<_>>(), "{path}");
    assert_eq!(lists::rows(&desk.browser.get(&format!("{path}?search=N499")).text()), ["n499"], "{path}");
}

fn each_operator_is_on_one_page(desk: &Desk) {
    let folder = tempfile::tempdir().unwrap();
    for number in 0..COMMANDS {
        let context = folder.path().join(format!("{number}.toml"));
        desk.run(&format!("operators create reader-{number:02} --role viewer --out {}", context.display()));
    }
    for path in ["/operators", "/audit", "/audit?about=reader-"] {
        let all = pages(desk, path);
        assert!(all.len() > 1, "{path} has no next page");
        for number in 0..COMMANDS {
            let wanted = format!("reader-{number:02}");
            assert_eq!(all.iter().filter(|page| page.contains(&wanted)).count(), 1, "{path}: {wanted}");
        }
    }
    assert!(!desk.browser.showing("/operators?search=reader-54", &["reader-54"]).contains("reader-53"));
}

const TEAM: &str = r#"
consumers: { shop-buyer: { roles: [customer] } }
limits: { shop-monthly: { quota: 9/month, per: consumer } }
routes: { shop-api: { hosts: [shop.test], paths: [/shop], respond: { body: ok }, limits: [shop-monthly] } }
policies: { shop-customers: 'permit(principal in Role::"customer", action, resource);' }
"#;

#[test]
#[ignore = "tools"]
fn a_browser_walks_every_list_and_form_over_https_in_each_role() {
    let Some(chromium) = Chromium::installed() else { return };
    let upstream = Upstream::echo();
    let cluster = Cluster::start_changed(1, |node| {
        let key = KeyPair::generate().unwrap();
        let [chain_file, key_file] = ["own.pem", "own.key"].map(|file| node.directory.join(file));
        fs::write(&chain_file, certificate("127.0.0.1", &key)).unwrap();
        fs::write(&key_file, key.serialize_pem()).unwrap();
        let port = free_port();
        node.environment.extend([
            (PATIENT.0, PATIENT.1.to_owned()),
            ("QUORATE_GATEWAY_TLS_BIND", format!("127.0.0.1:{}", free_port())),
            ("QUORATE_GATEWAY_TLS_CERTIFICATES", format!("{}:{}", chain_file.display(), key_file.display())),
            // Only this machine reaches this address, and yet the console uses TLS on it.
            ("QUORATE_CONSOLE_BIND", format!("[::ffff:127.0.0.1]:{port}")),
            ("QUORATE_CONSOLE_ADVERTISE", format!("127.0.0.1:{port}")),
        ]);
    });
    let ctl = cluster.ctl_at(1);
    fill(&ctl, &upstream);
    apply_patiently(
        &ctl,
        "teams: { shop: { hosts: [shop.test] } }\n\
         policies: { no-deletions: 'forbid(principal, action == Action::\"DELETE\", resource);' }",
    );
    let contexts = [("viewer", "viewer", None), ("ada", "operator", Some("shop"))].map(|(name, role, team)| {
        let context = cluster.node(1).directory.join(format!("{name}.toml")).display().to_string();
        let arguments = ["operators", "create", name, "--role", role, "--out", context.as_str()];
        ctl.json(arguments.into_iter().chain(team.into_iter().flat_map(|team| ["--team", team])));
        context
    });
    apply_patiently(&Ctl::new(&contexts[1]), TEAM);
    ctl.key("shop-buyer");
    let key = ctl.key(&name(0));
    let gateway = cluster.node(1).client();
    assert_eq!(status(&gateway, &name(0), &key), 200);
    (0..COMMANDS).for_each(|_| assert_eq!(status(&gateway, &name(0), &key), 429));
    ctl.json(["suspensions", "add", "--consumer", "n001", "--for", "1h"]);
    chromium.walk_at(&cluster.node(1).cluster, &ctl, "walk.mjs", &["everything", &contexts[0], &contexts[1]]);
}

#[test]
#[ignore = "tools"]
fn a_browser_finds_the_window_that_a_billing_day_has_ended() {
    let Some(chromium) = Chromium::installed() else { return };
    let mut dated = DatedCluster::of(Cluster::start_changed(1, |node| {
        obey_faults(node);
        node.environment.push(("QUORATE_CONSOLE_BIND", format!("127.0.0.1:{}", free_port())));
    }));
    let ctl = dated.ctl();
    let midnight_ms = dated.midnight_ms();
    let date = jiff::Timestamp::from_millisecond(i64::try_from(midnight_ms).unwrap()).unwrap().to_string();
    let day = date[8..10].trim_start_matches('0');
    ctl.apply(&format!(
        "consumers: {{ acme: {{ billing_day: '{day}' }} }}\n\
         limits: {{ monthly: {{ quota: 9/month, per: consumer, window_start: billing_day }} }}\n\
         routes: {{ api: {{ paths: [/api], respond: {{ body: ok }}, limits: [monthly], policies: off }} }}"
    ));
    assert_eq!(status(&dated.cluster.node(1).client(), "api", &ctl.key("acme")), 200);
    dated.go_to(midnight_ms + HOUR_MS);
    super::Browser::following(&ctl).showing("/usage?window=previous", &[">acme<"]);
    chromium.walk_at(&dated.cluster.node(1).cluster, &ctl, "walk.mjs", &["billing-day", "acme"]);
}
