//! What derives from the field tables: the JSON Schema, the reference page, suggestions, aliases and feature levels.
//! `UPDATE_EXPECTED=1` rewrites the schema and the page.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use machine::{Feature, resource::Kind};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn schema() -> Value {
    serde_json::from_str(&resources::json_schema()).unwrap()
}

fn as_json(text: &str) -> Option<Value> {
    resources::tree::to_json(&resources::tree::read("f", text).ok()?).ok()
}

fn route(options: &str) -> String {
    format!("routes: {{ r: {{ paths: [/], {options} }} }}")
}

fn messages(text: &str) -> Vec<String> {
    let errors = resources::parse("f", text).err().unwrap_or_default();
    errors.into_iter().map(|error| format!("{}: {}", error.field, error.message)).collect()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// The code blocks of a page, cut at shell commands and empty lines.
fn blocks(page: &str) -> Vec<String> {
    let (mut blocks, mut block, mut is_fenced) = (Vec::new(), String::new(), false);
    for line in page.lines().chain([""]) {
        is_fenced ^= line.starts_with("```");
        let code = if is_fenced { Some(line) } else { line.strip_prefix("    ") };
        match code.filter(|code| !code.is_empty() && !code.starts_with("$ ") && !code.starts_with("```")) {
            Some(code) => block.extend([code, "\n"]),
            None => blocks.push(std::mem::take(&mut block)),
        }
    }
    blocks
}

#[test]
fn the_committed_schema_and_reference_are_current() {
    for (file, text) in
        [("deploy/resources.schema.json", resources::json_schema()), ("docs/fields.md", resources::field_reference())]
    {
        if std::env::var_os("UPDATE_EXPECTED").is_some() {
            fs::write(root().join(file), &text).unwrap();
        }
        assert!(fs::read_to_string(root().join(file)).unwrap() == text, "{file} is outdated: set UPDATE_EXPECTED=1");
    }
}

#[test]
fn every_documented_example_matches_the_schema() {
    let schema = schema();
    let validator = jsonschema::validator_for(&schema).unwrap();
    let sections = &schema["definitions"]["file"]["properties"];
    let (mut checked, mut wrong) = (0, Vec::new());
    for page in files(&root().join("docs")).into_iter().chain([root().join("README.md")]) {
        if page.extension().is_none_or(|extension| extension != "md") {
            continue;
        }
        for example in blocks(&fs::read_to_string(&page).unwrap()).iter().filter_map(|block| as_json(block)) {
            let Some(map) = example.as_object().filter(|map| !map.is_empty()) else { continue };
            if map.iter().all(|(key, value)| sections.get(key).is_some() && (value.is_object() || key == "$schema")) {
                checked += 1;
                wrong.extend(validator.iter_errors(&example).map(|error| format!("{}: {error}", page.display())));
            }
        }
    }
    assert!(checked > 50 && wrong.is_empty(), "{checked} examples: {wrong:#?}");
}

#[test]
fn the_schema_accepts_every_example_that_the_reader_accepts() {
    let validator = jsonschema::validator_for(&schema()).unwrap();
    let folders = ["node/resources/tests/resource_files", "node/import/tests", "chaos/fuzz/seeds", "deploy"];
    let (mut checked, mut wrong) = (0, Vec::new());
    for file in folders.iter().flat_map(|folder| files(&root().join(folder))) {
        let text = fs::read_to_string(&file).unwrap_or_default().replace("# --- step", "\0#");
        for sections in text.split('\0').filter_map(|step| as_json(step)?.as_object().cloned()) {
            // Each resource alone, because many files mix valid and invalid ones.
            for (section, named) in sections.iter().filter_map(|(key, value)| Some((key, value.as_object()?))) {
                for example in named.iter().map(|(name, resource)| json!({ section: { name: resource } })) {
                    if resources::parse("f", &example.to_string()).is_ok() {
                        checked += 1;
                        wrong.extend(validator.iter_errors(&example).map(|error| format!("{example}: {error}")));
                    }
                }
            }
        }
    }
    assert!(checked > 200 && wrong.is_empty(), "{checked} examples: {wrong:#?}");
}

#[test]
fn the_schema_and_the_reader_agree_on_short_forms_and_mistakes() {
    let validator = jsonschema::validator_for(&schema()).unwrap();
    for (text, is_valid) in [
        ("{ $schema: resources.schema.json, consumers: { a: null, b: { env: prod } }, limits: null }".to_owned(), true),
        (route("upstream: u, policies: false, cache: null, body_bytes_max: 100, cost: 2"), true),
        (route("upstream: u, key_headers: [{ Authorization: Bearer }], paths_may_hold: [semicolon]"), true),
        (route("upstream: u, firewall: { exclude: [{ rules: [942100] }] }"), true),
        ("{ $schema: 7 }".to_owned(), false),
        ("route: {}".to_owned(), false),
        ("consumers: { a: { env: [prod] } }".to_owned(), false),
        ("upstreams: { u: {} }".to_owned(), false),
        (route("upstrem: u"), false),
        (route("upstream: [u]"), false),
        (route("upstream: u, priority: urgent"), false),
        (route("upstream: u, cache: { tll: 1s }"), false),
        (route("upstream: u, mirror: { upstream: v, percent: 101 }"), false),
        (route("upstream: u, allow_in_path: [semicolon], paths_may_hold: [semicolon]"), false),
    ] {
        assert_eq!(validator.is_valid(&as_json(&text).unwrap()), is_valid, "{text}");
        assert_eq!(messages(&text).is_empty(), is_valid, "{text}");
    }
}

#[test]
fn a_name_of_other_gateways_gets_our_field_where_the_table_has_it() {
    assert_eq!(
        messages(&route(
            "upstream: u, strip_prefix: true, public: true, timeout: 3s, mirror: { upstream: v, timeout: 3s }"
        )),
        [
            "routes.r.strip_prefix: unknown field `strip_prefix`; did you mean `rewrite: { path: \"/{rest}\" }`?",
            "routes.r.public: unknown field `public`; did you mean `authenticate: [none]`?",
            "routes.r.timeout: unknown field `timeout`; did you mean `response_timeout`?",
            "routes.r.mirror.timeout: unknown field `timeout`; expected one of: upstream, percent, fraction"
        ]
    );
}

#[test]
fn an_unknown_field_gets_a_suggestion_or_the_list() {
    assert_eq!(
        messages(&route("upstream: u, upstrem: u, mirror: { upstream: v, zzz: 1 }")),
        [
            "routes.r.upstrem: unknown field `upstrem`; did you mean `upstream`?",
            "routes.r.mirror.zzz: unknown field `zzz`; expected one of: upstream, percent, fraction"
        ]
    );
}

#[test]
fn new_names_are_stored_under_the_old_ones() {
    let stored = |paths: &str, rollback: &str| {
        let text =
            route(&format!("{paths}: [semicolon], split: {{ a: 1, b: 1 }}, {rollback}: {{ to: a, errors: 5% }}"));
        resources::parse("f", &text).unwrap().resources.values().next().unwrap().json()
    };
    let old = stored("paths_may_hold", "split_return");
    assert!(old.contains("\"paths_may_hold\":") && old.contains("\"split_return\":"), "{old}");
    assert_eq!(stored("allow_in_path", "rollback"), old);
    assert_eq!(
        messages(&route("upstream: u, allow_in_path: [], paths_may_hold: []")),
        ["routes.r.paths_may_hold: is the older name of `allow_in_path`, which is also set: remove one of them"]
    );
}

#[test]
fn newer_fields_need_their_feature_level() {
    for (kind, document, level) in [
        (Kind::Upstream, json!({ "health": { "statuses": [401] } }), Feature::HealthyStatuses.level()),
        (Kind::Upstream, json!({ "total_timeout": "1s" }), Feature::TotalTimeouts.level()),
        (Kind::Upstream, json!({ "subject_alt_names": ["*.a.test"] }), Feature::AnyHostPatterns.level()),
        (Kind::Route, json!({ "cors": { "origins": ["https://*"] } }), Feature::AnyHostPatterns.level()),
        (Kind::Route, json!({ "cors": { "origins": ["https://*.a.test"] } }), 0),
        (Kind::Limit, json!({ "unbilled_statuses": ["5xx"] }), Feature::UnbilledStatuses.level()),
        (Kind::Route, json!({ "log": "failures" }), Feature::FailureLogs.level()),
        (Kind::Route, json!({ "log": "required" }), 0),
        (Kind::Issuer, json!({ "allowed_roles": ["a"] }), Feature::AllowedRoles.level()),
        (Kind::Issuer, json!({ "audiences": ["allowed_roles"] }), 0),
        (Kind::Route, json!({ "attributes": { "allowed_roles": "a" } }), 0),
        (Kind::Schema, json!({ "allowed_roles": 1 }), 0),
    ] {
        assert_eq!(resources::fields_level(kind, document.to_string().as_bytes()), level, "{document}");
    }
}

#[test]
fn only_a_quota_of_the_cluster_leaves_errors_unbilled() {
    let limit = |fields: &str| format!("limits: {{ l: {{ per: key, {fields} }} }}");
    let text = limit("quota: 9/day, mode: shadow, unbilled_statuses: [429, 5xx, 429]");
    let stored = resources::parse("f", &text).unwrap().resources.values().next().unwrap().json();
    assert!(stored.contains(r#""unbilled_statuses":["5xx",429]"#), "{stored}");
    for (fields, expected) in [
        ("rate: 9/s, unbilled_statuses: [5xx]", "applies only to a quota"),
        ("in_flight: 9, unbilled_statuses: [5xx]", "applies only to a quota"),
        ("quota: 9/day, scope: node, unbilled_statuses: [5xx]", "does not apply with scope: node"),
        ("quota: 9/day, unbilled_statuses: [200]", "must be from 400 to 599"),
        ("quota: 9/day, unbilled_statuses: [2xx]", "must be 4xx, 5xx, or a number"),
        ("quota: 9/day, unbilled_statuses: 5xx", "must be a list"),
    ] {
        let errors = messages(&limit(fields));
        assert!(matches!(errors.as_slice(), [only] if only.contains(expected)), "{fields}: {errors:?}");
    }
}
