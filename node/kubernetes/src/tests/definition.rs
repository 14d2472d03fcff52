//! The definition of `RouteGuard` and the manual have the fields and features of the code.

use super::*;
use crate::guard::{GuardLimit, GuardSpec};
use std::{collections::BTreeSet, fs, path::Path};

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).unwrap()
}

/// A value that has every field of a schema.
fn example(schema: &Value) -> Value {
    match schema["type"].as_str().unwrap() {
        "object" => {
            schema["properties"].as_object().unwrap().iter().map(|(name, it)| (name.clone(), example(it))).collect()
        }
        "array" => json!([example(&schema["items"])]),
        "integer" => json!(1),
        _ => json!("text"),
    }
}

#[test]
fn the_definition_has_the_names_fields_and_types_of_the_code() {
    let (definition, kind) = (yaml(&read("deploy/helm/quorate/files/routeguards.yaml")), KubeKind::RouteGuard);
    let names = ["/spec/group", "/spec/versions/0/name", "/spec/names/kind", "/spec/names/plural"];
    assert_eq!(
        names.map(|it| spec::field(&definition, it).as_str().unwrap()),
        [kind.group(), kind.version(), kind.kind(), kind.plural()]
    );
    let all = example(spec::field(&definition, "/spec/versions/0/schema/openAPIV3Schema/properties/spec"));
    let root = "/spec/versions/0/schema/openAPIV3Schema";
    let lists = ["limits", "targetRefs"].map(|list| format!("{root}/properties/spec/properties/{list}/items"));
    for place in [root.to_owned(), format!("{root}/properties/spec")].into_iter().chain(lists) {
        assert_eq!(spec::field(&definition, &place)["x-kubernetes-preserve-unknown-fields"], true, "{place}");
    }
    // The code rejects an unknown field, and writes each of its own.
    assert_eq!(json!(spec::decode::<GuardSpec>(&all).unwrap()), all);
}

#[test]
fn the_manual_has_every_field_and_feature() {
    let page = read("docs/rules/gateway-api.md");
    let fields = [json!(GuardSpec::default()), json!(GuardLimit::default())];
    let fields = fields.iter().flat_map(|it| it.as_object().unwrap().keys());
    assert_eq!(Vec::from_iter(fields.filter(|name| !page.contains(&format!("| `{name}` |")))), [""; 0]);
    let section = page.split("## Supported features").nth(1).unwrap().split("\n## ").next().unwrap();
    let listed: BTreeSet<&str> = section
        .lines()
        .filter(|line| line.starts_with('|'))
        .flat_map(|line| line.split('`').skip(1).step_by(2))
        .collect();
    assert_eq!(Vec::from_iter(listed), SUPPORTED_FEATURES);
}
