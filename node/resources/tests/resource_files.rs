//! Resource files as operators write them, and the resulting plans and diagnostics. Each `.yaml` file in
//! `tests/resource_files` has a `.snap` file next to it. `INSTA_UPDATE=always` rewrites them; review the diff before
//! you commit it.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use machine::{
    Registry, Tick,
    bucket::Limit,
    consumer::Consumer,
    resource::{Change, Document, Kind},
};
use resources::ResourceKind;
use std::{fmt::Write, fs, path::Path, sync::Arc};

/// Applies changes as the core would, but without its checks.
fn apply(registry: &mut Registry, changes: &[Change]) {
    registry.resources_revision += 1;
    let revision = registry.resources_revision;
    for change in changes.iter().cloned() {
        match change {
            Change::PutDocument { kind, name, bytes } => {
                registry.documents.insert((kind, name), Document { bytes, revision });
            }
            Change::DeleteDocument { kind, name } => {
                registry.documents.remove(&(kind, name));
            }
            Change::PutConsumer { name, spec } => {
                let consumer = Consumer {
                    name: name.clone(),
                    roles: spec.roles.into(),
                    attributes: spec.attributes.into(),
                    certificates: spec.certificates,
                    enabled: true,
                    revision,
                };
                registry.consumers.insert(name, Arc::new(consumer));
            }
            Change::DeleteConsumer { name } => {
                registry.consumers.remove(&name);
            }
            Change::SetOwner { resource, owner: Some(owner) } => drop(registry.owners.insert(resource, owner)),
            Change::SetOwner { resource, owner: None } => drop(registry.owners.remove(&resource)),
            Change::MarkRollback { .. } | Change::Describe { .. } => {}
            Change::PutSuspension { name, bytes, .. } | Change::PutSuspensionWithOptions { name, bytes, .. } => {
                registry.documents.insert((Kind::Suspension, name), Document { bytes, revision });
            }
            Change::PutLimit { name, bytes, rule } | Change::PutPlannedLimit { name, bytes, rule, .. } => {
                registry.documents.insert((Kind::Limit, name.clone()), Document { bytes, revision });
                registry
                    .limits
                    .insert(name, Limit { rule, generation: 1, changed: Tick(0), spent_until: machine::Wall(0) });
            }
        }
    }
}

fn planned(registry: &Registry, file_name: &str, text: &str, prune: bool) -> (String, Vec<Change>) {
    let mut out = String::new();
    let plan = resources::parse(file_name, text).and_then(|file| resources::plan(registry, &file, prune));
    match plan {
        Ok(plan) => {
            for warning in &plan.warnings {
                writeln!(out, "warning: {warning}").unwrap();
            }
            for listing in &plan.listing {
                writeln!(out, "{} {} {}", listing.action.as_str(), listing.resource_kind, listing.name).unwrap();
                out.push_str(&listing.diff);
            }
            (out, plan.changes)
        }
        Err(places) => {
            for place in places {
                writeln!(out, "{place}").unwrap();
            }
            (out, Vec::new())
        }
    }
}

/// A file may hold several steps, each applied to the result of the previous ones. A step starts with `# --- step` or
/// `# --- step, prune`.
fn run(file_name: &str, text: &str) -> String {
    let mut registry = Registry::default();
    let mut out = String::new();
    for (index, step) in text.split("# --- step").enumerate() {
        let (head, body) = if index == 0 { ("", step) } else { step.split_once('\n').unwrap_or((step, "")) };
        if index == 0 && body.trim().is_empty() {
            continue;
        }
        if !out.is_empty() {
            out.push_str("---\n");
        }
        let (said, changes) = planned(&registry, file_name, body, head.contains("prune"));
        out.push_str(&said);
        apply(&mut registry, &changes);
    }
    out
}

#[test]
fn files_are_read_as_expected() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/resource_files");
    let mut files: Vec<_> = fs::read_dir(&folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "yaml"));
    files.sort();
    assert!(!files.is_empty());
    for path in files {
        let file_name = path.file_name().unwrap().to_str().unwrap();
        let said = run(file_name, &fs::read_to_string(&path).unwrap());
        insta::with_settings!({ snapshot_path => "resource_files", prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!(path.file_stem().unwrap().to_str().unwrap(), said);
        });
    }
}

#[test]
fn referenced_resources_cannot_be_deleted() {
    let mut registry = Registry::default();
    let text = "upstreams: {u: {targets: [http://a]}}\nconsumers: {c: {}}\n\
                limits: {l: {rate: 5/s, per: key}, unused: {quota: 5/day, per: key, scope: node}}\n\
                routes: {r: {paths: [/], upstream: u, limits: [l]}}\n\
                policies: {p: 'permit(principal, action, resource == Route::\"r\");'}";
    let (said, changes) = planned(&registry, "f", text, false);
    assert!(!changes.is_empty(), "{said}");
    apply(&mut registry, &changes);
    let refused = |resource_kind: &str, name| {
        let resource_kind: ResourceKind = resource_kind.parse().unwrap();
        match resources::delete(&registry, resource_kind, name) {
            Ok(changes) => format!("{} change", changes.len()),
            Err(resources::DeleteError::NotFound) => "not found".to_owned(),
            Err(resources::DeleteError::Referenced(places)) => {
                places.iter().map(|place| format!("{}: {}", place.field, place.message)).collect::<Vec<_>>().join("; ")
            }
        }
    };
    assert_eq!(refused("upstreams", "u"), "routes.r.upstream: needs the upstream \"u\"");
    assert_eq!(refused("route", "r"), "policies.p: needs the route \"r\"");
    assert_eq!(refused("limits", "l"), "routes.r.limits[0]: needs the limit \"l\"");
    assert_eq!(refused("limit", "unused"), "1 change");
    assert_eq!(refused("policy", "p"), "1 change");
    assert_eq!(refused("consumer", "c"), "1 change");
    assert_eq!(refused("consumer", "d"), "not found");
    assert_eq!(refused("route", "no such name!"), "not found");
}

#[test]
fn an_issuer_that_signs_identity_tokens_is_not_deleted() {
    let mut registry = Registry::default();
    let text = "issuers: {own: {issuer: 'https://api.example.com', jwks_url: cluster, audiences: [api]}}\n\
                upstreams: {u: {targets: [http://a], identity_token: own}}";
    let (said, changes) = planned(&registry, "f", text, false);
    assert!(!changes.is_empty(), "{said}");
    apply(&mut registry, &changes);
    let deleted = resources::delete(&registry, "issuers".parse().unwrap(), "own");
    let Err(resources::DeleteError::Referenced(places)) = deleted else { panic!("the issuer can be deleted") };
    let fields: Vec<&str> = places.iter().map(|place| place.field.as_str()).collect();
    assert_eq!(fields, ["upstreams.u.identity_token"]);
}

#[test]
fn an_empty_list_that_would_mean_everything_is_rejected() {
    let wrong_fields = |option: &str| {
        let text = format!("routes: {{r: {{paths: [/], upstream: u, {option}}}}}");
        let places = resources::parse("f", &text).err().unwrap_or_default();
        places.into_iter().map(|place| place.field).collect::<Vec<_>>().join(" ")
    };
    for (option, field) in [
        ("firewall: {exclude: [{rules: [942100], targets: []}]}", "routes.r.firewall.exclude[0].targets"),
        ("firewall: {exclude: [{rules: [], targets: ['ARGS:a']}]}", "routes.r.firewall.exclude[0].rules"),
        ("firewall: {exclude: [{tags: [], targets: ['ARGS:a']}]}", "routes.r.firewall.exclude[0].tags"),
        ("cors: {origins: ['https://a.test'], methods: []}", "routes.r.cors.methods"),
        ("cors: {origins: ['https://a.test'], headers: []}", "routes.r.cors.headers"),
        // These empty lists select nothing, as written.
        ("firewall: {exclude: [{rules: [942100], tags: []}]}", ""),
        ("cors: {origins: ['https://a.test'], expose: []}", ""),
    ] {
        assert_eq!(wrong_fields(option), field, "{option}");
    }
}

#[test]
fn names_that_look_like_numbers_are_kept_as_written() {
    let file = resources::parse("f", "consumers:\n  007: {}\n  1.10: {}\n  12e3: {}\n  200: {}\n  True: {}\n").unwrap();
    let mut names: Vec<&str> = file.resources.keys().map(|(_, name)| name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names, ["007", "1.10", "12e3", "200", "True"]);
}

#[test]
fn a_header_that_is_set_twice_in_different_case_is_rejected() {
    for option in [
        "respond: {headers: {Set-Cookie: a=1, set-cookie: b=2}}",
        "upstream: u, headers: {response: {set: {Set-Cookie: a=1, set-cookie: b=2}}}",
    ] {
        let places = resources::parse("f", &format!("routes: {{r: {{paths: [/], {option}}}}}")).unwrap_err();
        assert_eq!(places[0].message, "duplicate header \"set-cookie\"", "{option}");
    }
}

#[test]
fn one_resource_is_shown_as_it_is_stored() {
    let mut registry = Registry::default();
    let text = "upstreams: {u: {targets: ['HTTP://A:80/'], response_timeout: 1000ms}}\nconsumers: {c: {env: prod, roles: [b, a]}}\n\
                limits: {rate: {per: [key], burst: 100, rate: 100/s}, quota: {mode: shadow, quota: 5/day, per: [ip, 'header:X-A'], max_subjects: 7}}\n\
                routes: {r: {paths: [/], upstream: u, limits: [rate, quota], cost: 2}}";
    let (_, changes) = planned(&registry, "f", text, false);
    apply(&mut registry, &changes);
    let json = |resource_kind: &str, name| {
        resources::document_json(&registry, resource_kind.parse().unwrap(), name).map(|one| one.json)
    };
    assert_eq!(json("upstream", "u").unwrap(), r#"{"targets":["http://a"],"response_timeout":"1s"}"#);
    assert_eq!(json("consumer", "c").unwrap(), r#"{"roles":["a","b"],"env":"prod"}"#);
    assert_eq!(json("limit", "rate").unwrap(), r#"{"rate":"100/s","per":"key"}"#);
    assert_eq!(
        json("limit", "quota").unwrap(),
        r#"{"quota":"5/day","per":["ip","header:x-a"],"mode":"shadow","max_subjects":7}"#
    );
    assert_eq!(json("route", "r").unwrap(), r#"{"paths":["/"],"upstream":"u","limits":["rate","quota"],"cost":2}"#);
    assert_eq!(json("route", "u"), None);
}

/// The core stores a rule next to each limit document, for every scope and on every change.
#[test]
fn a_limit_comes_with_its_rule() {
    let mut registry = Registry::default();
    let mut rules = |text: &str, prune: bool| {
        let (said, changes) = planned(&registry, "f", text, prune);
        apply(&mut registry, &changes);
        let line = |change: &Change| match change {
            Change::PutLimit { name, rule, .. } => Some(format!("{name} {rule:?}")),
            Change::DeleteDocument { kind: Kind::Limit, name } => Some(format!("{name} goes")),
            Change::PutDocument { kind: Kind::Limit, name, .. } => panic!("{name} has no rule: {said}"),
            _ => None,
        };
        changes.iter().filter_map(line).collect::<Vec<_>>()
    };
    let text = "limits: {a: {rate: 30/min, per: key}, b: {quota: 7/month, per: route, scope: node}}";
    let a = "a Rate(Rate { tokens: 30, period_us: 60000000, burst: 1 })";
    let b = "b Quota(Quota { amount: 7, window: Month })";
    assert_eq!(rules(text, false), [a, b]);
    assert!(rules(text, false).is_empty());
    assert_eq!(rules("limits: {b: {quota: 7/month, per: route, mode: shadow}}", true), [b, "a goes"]);
}

mod hostile {
    use super::*;
    use proptest::prelude::*;

    /// Keywords of resource files and YAML punctuation, in random order.
    fn soup() -> impl Strategy<Value = String> {
        let word = prop_oneof![
            prop::sample::select(vec![
                "defaults",
                "upstreams",
                "consumers",
                "routes",
                "policies",
                "limits",
                "targets",
                "paths",
                "hosts",
                "methods",
                "upstream",
                "authenticate",
                "api_key",
                "none",
                "u",
                "http://a",
                "/{*r}",
                "/{a}",
                "GET",
                "off",
                "rate",
                "quota",
                "burst",
                "per",
                "scope",
                "max_subjects",
                "5/s",
                "7/day",
                "ip",
                "header:x",
                "permit(",
                "principal",
                "action",
                "resource",
                ");",
                "Route::\"u\"",
                "1s",
                "10MiB",
                "-1",
                "1e400",
                "~",
                "null",
                "&a",
                "*a",
                "<<",
            ])
            .prop_map(str::to_owned),
            "[ \\n:,{}\\[\\]|>'\"#?!%@`\t-]{1,3}",
            "\\PC{0,3}",
        ];
        prop::collection::vec(word, 0..40).prop_map(|words| words.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]
        #[test]
        fn arbitrary_text_yields_a_stable_plan_or_diagnostics(text in soup()) {
            let registry = Registry::default();
            match resources::parse("f", &text).and_then(|file| resources::plan(&registry, &file, true)) {
                Ok(plan) => {
                    // An accepted file can be stored, exported and applied again.
                    let mut registry = registry;
                    apply(&mut registry, &plan.changes);
                    let again = resources::parse("f", &resources::export(&registry)).unwrap();
                    prop_assert!(resources::plan(&registry, &again, true).unwrap().changes.is_empty());
                }
                Err(places) => prop_assert!(!places.is_empty() && places.iter().all(|place| !place.message.is_empty())),
            }
        }
    }
}

#[test]
fn aliases_that_expand_to_too_much_get_a_plain_error() {
    for (bytes, uses) in [(200_000, 400), (1, 600), (1, 2_000)] {
        let text = format!("a: &a {}\nb: &b [{}]\nc: [{}]\n", "x".repeat(bytes), "*a,".repeat(100), "*b,".repeat(uses));
        let said = run("f", &text);
        assert!(said.contains("aliases") && said.contains("split") && !said.contains('('), "{said}");
    }
}

#[test]
fn errors_in_policies_are_found_without_a_cluster() {
    let text =
        format!("policies:\n  good: permit(principal, action, resource);\n  deep: permit{}\n", "(".repeat(5_000));
    let errors = resources::parse("f", &text).unwrap().offline_errors();
    assert_eq!(errors.iter().map(|error| (error.line, &*error.field)).collect::<Vec<_>>(), [(3, "policies.deep")]);
}

#[test]
fn a_mask_path_that_cannot_match_is_rejected() {
    let route = "{ paths: [/a], upstream: a, policies: off, mask: [{ fields: [$.ssn, items.0.ssn] }] }";
    let said = run("f", &format!("upstreams: {{ a: {{ targets: ['http://a.test'] }} }}\nroutes: {{ a: {route} }}"));
    assert!(said.lines().count() == 1 && said.starts_with("f:2:82: routes.a.mask[0].fields[1]"), "{said}");
}

#[test]
fn only_a_stored_upstream_may_refer_to_the_credential_of_the_collector() {
    let upstream = r#"{"targets":["http://a.test"],"credentials":{"bearer":"env:OTEL_EXPORTER_OTLP_HEADERS"}}"#;
    assert!(run("f", &format!("upstreams: {{ a: {upstream} }}")).contains("the node's own credential"));
    let document = Document { bytes: upstream.as_bytes().to_vec().into(), revision: 1 };
    assert!(resources::resource_set::stored(Kind::Upstream, &machine::Name::new("a").unwrap(), &document).is_ok());
}
