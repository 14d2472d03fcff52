//! Files that exceed the budget, alone or together with what a cluster stores.

use super::*;
use crate::{AttachedFile, OwnerClaim, PlanError, compile::Compiled, plan_indexed, table::RouteMatch};
use machine::{Name, Tick, resource::Document};
use serde_json::{Value as Json, json};

/// A route whose table takes about 0.4 MiB for each of its paths.
fn wide(name: &str, paths: usize) -> Json {
    let hosts: Vec<_> = (0..64).map(|host| format!("{name}{host}")).collect();
    let paths: Vec<_> = (0..paths).map(|path| format!("/{path}{}", "/a".repeat(31))).collect();
    json!({"hosts": hosts, "paths": paths, "authenticate": ["none"], "respond": {}})
}

/// A schema of 70 KB that is estimated at about 190 MiB.
fn heavy_schema() -> Json {
    let values = json!({"enum": Vec::from_iter(0..10_000)});
    (0..20).fold(values, |inner, _| json!({"properties": {"k".repeat(1_000): inner}}))
}

fn store(registry: &mut Registry, kind: Kind, name: &str, document: &Json) {
    let document = Document { bytes: document.to_string().into_bytes().into(), revision: 1 };
    registry.documents.insert((kind, Name::new(name).unwrap()), document);
}

/// An index that has the charges of a registry, and no table.
fn charges(registry: &Registry) -> ResourceIndex {
    let mut index = ResourceIndex::default();
    for (key @ (kind, name), document) in &registry.documents {
        let resource = crate::resource_set::stored(*kind, name, document).unwrap();
        index.costs.set(key, DocumentCost::of_written(&resource, None));
    }
    index
}

fn refusal(registry: &Registry, file: &Json, removal: &Removal) -> Option<String> {
    let file = crate::parse("f", &file.to_string()).unwrap();
    let error = WorkBudget::for_plan(Some(&charges(registry)), registry, &file, removal).err()?;
    assert!(error.line == 1 && error.message.contains("compile budget of 256 MiB"), "{error}");
    Some(error.field)
}

#[test]
fn a_table_that_is_too_large_is_refused_before_it_is_built() {
    let file = json!({"routes": {"a": wide("a", 200), "b": wide("b", 256), "c": wide("c", 200)}});
    let file = crate::parse("f", &file.to_string()).unwrap();
    let memory = allocation_counter::measure(|| {
        let errors = crate::plan(&Registry::default(), &file, false).unwrap_err();
        assert_eq!(Vec::from_iter(errors.iter().map(|error| &error.field)), ["routes.b.paths"]);
        assert_eq!(file.offline_errors(), errors);
    });
    assert!(memory.bytes_max < 1 << 20, "{memory:?}");
}

#[test]
fn the_estimate_of_a_table_is_close_to_its_memory() {
    let file = crate::parse("f", &json!({"routes": {"a": wide("a", 4)}}).to_string()).unwrap();
    let Some(Resource::Route(route)) = file.resources.values().next() else { panic!() };
    let used = allocation_counter::measure(|| drop(crate::table::RouteTable::build([&**route].into_iter()))).bytes_max;
    let estimate = crate::table::RouteTable::bytes_of(route) as u64;
    assert!((used..2 * used).contains(&estimate), "{estimate} for {used}");
}

#[test]
fn small_changes_cannot_add_up_to_more_than_the_budget() {
    let mut registry = Registry::default();
    let file = json!({"routes": {"new": wide("new", 200)}});
    assert_eq!(refusal(&registry, &file, &Removal::Nothing), None);
    store(&mut registry, Kind::Schema, "s", &heavy_schema());
    assert_eq!(refusal(&registry, &file, &Removal::Nothing).unwrap(), "routes.new.paths");
    assert_eq!(refusal(&registry, &json!({"schemas": {"t": heavy_schema()}}), &Removal::Nothing).unwrap(), "schemas.t");
    assert_eq!(refusal(&registry, &file, &Removal::Unnamed), None, "the schema is deleted");
}

#[test]
fn a_cluster_above_the_budget_can_change_but_not_grow() {
    let mut registry = Registry::default();
    let stored: serde_json::Map<_, _> =
        ["a", "b", "c", "d"].map(|name| (name.to_owned(), wide(name, 256))).into_iter().collect();
    stored.iter().for_each(|(name, route)| store(&mut registry, Kind::Route, name, route));
    let with = |name: &str, route: Json| {
        let mut routes = stored.clone();
        routes.insert(name.to_owned(), route);
        refusal(&registry, &json!({"routes": routes, "consumers": {"c": {}}}), &Removal::Unnamed)
    };
    assert_eq!(with("plain", json!({"hosts": ["a", "b"], "paths": ["/api/v1/orders/{id}"], "respond": {}})), None);
    assert_eq!(with("a", wide("a", 255)), None);
    assert_eq!(with("e", wide("e", 1)).unwrap(), "routes.e.paths");
    let mut protected = wide("a", 256);
    protected.as_object_mut().unwrap().remove("authenticate");
    assert_eq!(with("a", protected), None, "other fields do not count");
}

#[test]
fn the_index_follows_the_charges_of_stored_documents() {
    let mut registry = Registry::default();
    let matched = json!({"paths": ["/m"], "respond": {}, "match": {"query": {"v": {"regex": "stored.{300}"}}}});
    store(&mut registry, Kind::Route, "m", &matched);
    let one = ResourceIndex::default().following(&registry);
    store(&mut registry, Kind::Route, "n", &matched);
    assert_eq!(one.following(&registry).costs.total(usize::MAX), one.costs.total(usize::MAX), "one expression");
    store(&mut registry, Kind::Route, "a", &wide("a", 2));
    store(&mut registry, Kind::Schema, "s", &heavy_schema());
    store(&mut registry, Kind::Schema, "t", &heavy_schema());
    let index = one.following(&registry);
    assert!(one.costs.total(usize::MAX) > 0 && index.costs.total(usize::MAX) > BYTES_MAX);
    assert_eq!(index.following(&Registry::default()).costs.total(usize::MAX), 0);

    let compiled = Compiled::new(&registry, &Compiled::default());
    let found = compiled.find("a7", &format!("/1{}", "/a".repeat(31)), &http::Method::GET);
    assert!(compiled.unreadable.is_empty() && matches!(found, RouteMatch::Route(_)), "stored documents serve");
    let plan = |file: Json| {
        let file = crate::parse("f", &file.to_string()).unwrap();
        plan_indexed(Some(&index), &registry, &file, &Removal::Nothing, &OwnerClaim::NONE)
    };
    assert!(matches!(plan(json!({"routes": {"b": wide("b", 1)}})), Err(PlanError::Invalid(_))));
    let changes = plan(json!({"routes": {"b": {"paths": ["/b"], "respond": {}}}})).unwrap().changes;
    assert!(registry.preview(&changes, Tick(0)).is_ok());
}

#[test]
fn reading_stops_at_the_expression_that_exceeds_the_budget() {
    let route = |number: usize| json!({"paths": ["/"], "respond": {}, "match": {"query": {"v": {"regex": format!("spent{number}.{{600}}")}}}});
    let read = |routes: serde_json::Map<String, Json>| {
        let budget = WorkBudget { bytes_left: Some(4_000_000), ..WorkBudget::default() };
        let mut reader = crate::read::DocumentReader::with_attached("f", &|_| Err(String::new()), budget);
        (reader.file(&crate::tree::from_json(json!({"routes": routes}))).len(), reader.places)
    };
    let (count, errors) = read((0..100).map(|number| (format!("r{number:02}"), route(number))).collect());
    assert!((5..30).contains(&count) && errors.len() == 1, "{count}: {errors:?}");
    assert_eq!(errors[0].field, format!("routes.r{count:02}.match.query.v.regex"));
    assert_eq!(read((0..100).map(|number| (format!("r{number}"), route(0))).collect()), (100, Vec::new()));
}

#[test]
#[ignore = "in-process"]
fn copies_are_charged_across_all_files_of_a_call() {
    let aliased = |section: &str, text: &str, uses: usize| {
        format!(
            "{section}:\n  a: &a {text}\n{}",
            String::from_iter((0..uses).map(|number| format!("  b{number}: *a\n")))
        )
    };
    let last_error = |files: &[&str]| {
        let attached = |_: &str, name: &str| {
            Ok(AttachedFile { name: name.to_owned(), text: format!("{{title: {}}}", "a".repeat(100_000)) })
        };
        crate::parse_all(files.iter().map(|text| ("f", *text)), attached)
            .err()
            .map(|mut all| all.pop().unwrap().to_string())
    };
    let titles = aliased("schemas", &format!("{{title: {}}}", "a".repeat(200_000)), 50);
    assert_eq!(last_error(&[&titles]), None);
    assert!(last_error(&[&titles, &titles]).unwrap().contains("copies that aliases make"));
    assert_eq!(last_error(&[&aliased("schemas", "{title: a}", 900)]), None);
    assert!(last_error(&[&aliased("policies", &"a".repeat(300_000), 0)]).unwrap().contains("is too large"));
    let policies = aliased("policies", &"a".repeat(100_000), 20);
    assert!(last_error(&[&policies]).unwrap().contains("copies that aliases make"));
    let named = String::from_iter((0..200).map(|number| format!("  s{number}: {{file: s.json}}\n")));
    let named = format!("schemas:\n{named}");
    assert!(last_error(&[&named]).unwrap().contains("the repeated files up to here exceed"));
}

#[test]
fn routes_that_share_many_paths_are_compared_once() {
    let ties = |paths: usize, steps_left: usize| {
        let paths = Vec::from_iter((0..paths).map(|path| format!("/{path}")));
        let route =
            |tenant: usize| json!({"paths": paths, "respond": {}, "match": {"headers": {"t": tenant.to_string()}}});
        let routes: serde_json::Map<_, _> = (0..20).map(|tenant| (format!("r{tenant}"), route(tenant))).collect();
        let file = crate::parse("f", &json!({"routes": routes}).to_string()).unwrap();
        let routes =
            file.resources.values().filter_map(|one| if let Resource::Route(it) = one { Some(&**it) } else { None });
        let mut budget = WorkBudget { steps_left, ..WorkBudget::default() };
        let (_, skipped) = crate::table::RouteTable::build(routes).0.ties(|_| true, &mut budget);
        (steps_left - budget.steps_left, skipped.is_some())
    };
    assert_eq!(ties(50, STEPS_MAX), ties(1, STEPS_MAX));
    assert!(!ties(1, 1_000).1 && ties(1, 100).1);
}

#[test]
fn above_the_budget_ordinary_resources_are_free_and_errors_name_the_largest() {
    let mut registry = Registry::default();
    for (name, paths) in [("a", 250), ("b", 256), ("c", 250)] {
        store(&mut registry, Kind::Route, name, &wide(name, paths));
    }
    let paths = Vec::from_iter((0..12).map(|number| format!("/api/v1/things{number}/{{id}}")));
    let route = json!({"paths": paths, "respond": {}, "match": {"params": {"id": {"regex": "[0-9]+"}}}});
    let ordinary = json!({"routes": {"r": route}, "schemas": {"s": {"pattern": "^[a-z]+-[0-9]+$"}}});
    assert_eq!(refusal(&registry, &ordinary, &Removal::Nothing), None);
    let file = crate::parse("f", &json!({"routes": {"e": wide("e", 1)}}).to_string()).unwrap();
    let error = WorkBudget::for_plan(Some(&charges(&registry)), &registry, &file, &Removal::Nothing).unwrap_err();
    assert!(error.message.contains("The largest is routes.b.paths:"), "{error}");
}

#[test]
fn a_policy_that_doubles_with_each_level_is_refused_before_it_is_parsed() {
    let condition = (0..30).fold("principal".to_owned(), |inner, _| format!("({inner} is Consumer in principal)"));
    let file = json!({"policies": {"p": format!("permit(principal, action, resource) when {{ {condition} }};")}});
    let errors = crate::parse("f", &file.to_string()).unwrap_err();
    assert!(errors[0].field == "policies.p" && errors[0].message.contains("doubles the work"), "{errors:?}");
}

#[test]
fn diagnostics_do_not_copy_a_long_file_name() {
    let errors = crate::parse(&format!("{}.yaml", "é".repeat(50_000)), "unknown: 1").unwrap_err();
    assert!(errors[0].file.len() <= 1024 && errors[0].file.ends_with("é.yaml"));
}
