//! Paths with a query, such as `/orders?beta=true`, which OpenAPI forbids and some authors write. Alone, such a path
//! loses its query. Beside `/orders`, it gets a route that tests the query, and a document of its own, because a document
//! describes each path once.

use super::without_query;
use crate::{
    budget::{BYTES_PER_OUTPUT_BYTE, ITEM_BYTES, ImportBudget},
    draft::TestDraft,
};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A path that only its query tells from another.
pub struct QueryVariant {
    /// Empty if no route can tell the two apart.
    pub tests: BTreeMap<String, TestDraft>,
    /// Its number among the variants of the path, and so that of its document.
    pub number: usize,
}

/// The variants, by their paths as written. The path without a query, or else the first, is no variant.
pub fn variants(document: &Value) -> BTreeMap<String, QueryVariant> {
    let mut alike: BTreeMap<Vec<&str>, Vec<&String>> = BTreeMap::new();
    for path in document.get("paths").and_then(Value::as_object).into_iter().flat_map(Map::keys) {
        alike.entry(without_query(path).split(['{', '}']).step_by(2).collect()).or_default().push(path);
    }
    let has_query = |path: &&String| without_query(path) != path.as_str();
    let mut found = BTreeMap::new();
    for mut paths in alike.into_values() {
        paths.sort_by_key(has_query);
        for (number, path) in paths.into_iter().skip(1).filter(has_query).enumerate() {
            let query =
                path.strip_prefix(without_query(path)).and_then(|rest| rest.strip_prefix('?')?.split('#').next());
            let tests = url::form_urlencoded::parse(query.unwrap_or_default().as_bytes()).map(|(name, value)| {
                let is_any = value.is_empty() || value.contains('{');
                (
                    name.into_owned(),
                    if is_any { TestDraft::Present(true) } else { TestDraft::OneOf(vec![value.into_owned()]) },
                )
            });
            found.insert(path.clone(), QueryVariant { tests: tests.collect(), number });
        }
    }
    found
}

/// Removes the queries from a document's paths, and moves the variants to other documents, by their numbers.
pub fn separate(
    document: &mut Value,
    variants: &BTreeMap<String, QueryVariant>,
    budget: &ImportBudget,
) -> BTreeMap<usize, Value> {
    let mut moved: BTreeMap<usize, Map<String, Value>> = BTreeMap::new();
    if let Some(paths) = document.get_mut("paths").and_then(Value::as_object_mut) {
        for (path, item) in std::mem::take(paths) {
            let home = match variants.get(&path) {
                Some(variant) if variant.tests.is_empty() => continue,
                Some(variant) => moved.entry(variant.number).or_default(),
                None => &mut *paths,
            };
            home.insert(without_query(&path).to_owned(), item);
        }
    }
    if moved.is_empty() || !budget.spend(moved.len(), BYTES_PER_OUTPUT_BYTE * (ITEM_BYTES + document.to_string().len()))
    {
        return BTreeMap::new();
    }
    let with = |(number, paths)| {
        let mut copy = document.clone();
        *copy.get_mut("paths")? = json!(paths);
        remove_unused_schemas(&mut copy);
        Some((number, copy))
    };
    let others = moved.into_iter().filter_map(with).collect();
    remove_unused_schemas(document);
    others
}

/// Keeps the documents together about as large as the original.
fn remove_unused_schemas(document: &mut Value) {
    let Some(Value::Object(schemas)) = document.pointer_mut("/components/schemas") else { return };
    let mut schemas = std::mem::take(schemas);
    let (mut used, mut waiting) = (BTreeSet::new(), vec![document.to_string()]);
    while let Some(text) = waiting.pop() {
        for name in text.split("#/components/schemas/").skip(1).filter_map(|rest| rest.split(['"', '/']).next()) {
            let name = url::form_urlencoded::parse(name.replace('+', "%2B").as_bytes())
                .map(|(name, _)| name)
                .collect::<String>();
            let name = name.replace("~1", "/").replace("~0", "~");
            waiting.extend(schemas.get(&name).filter(|_| used.insert(name)).map(Value::to_string));
        }
    }
    schemas.retain(|name, _| used.contains(name));
    if let Some(place) = document.pointer_mut("/components/schemas") {
        *place = Value::Object(schemas);
    }
}
