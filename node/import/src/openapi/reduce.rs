//! Makes the copy of a large, generated document acceptable to the gateway, without changing which requests are valid.

use super::{METHODS, bundle};
use machine::cap::API_BYTES_MAX;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Joins paths that differ only in the names of their parameters and share no method. OpenAPI forbids such pairs, but
/// published documents have them.
pub fn join_paths(document: &mut Value) {
    let paths = document.get("paths").and_then(Value::as_object).into_iter().flat_map(Map::keys);
    let mut first_of: BTreeMap<Vec<&str>, &String> = BTreeMap::new();
    let pairs = paths.map(|path| (*first_of.entry(path.split(['{', '}']).step_by(2).collect()).or_insert(path), path));
    let pairs = Vec::from_iter(pairs.filter(|(first, path)| first != path).map(|(a, b)| (a.clone(), b.clone())));
    if !pairs.is_empty() {
        detach_from_paths(document);
    }
    for (first, path) in pairs {
        if let Some(joined) = joined(document, &first, &path)
            && let Some(paths) = document.get_mut("paths").and_then(Value::as_object_mut)
        {
            paths.insert(first, joined);
            paths.shift_remove(&path);
        }
    }
}

/// The operations of both paths, each with all its parameters, under the names that `first` has for them.
fn joined(document: &Value, first: &str, second: &str) -> Option<Value> {
    let names = |path: &str| Vec::from_iter(path.split(['{', '}']).skip(1).step_by(2).map(str::to_owned));
    let mut operations = Map::new();
    for path in [first, second] {
        let item = resolved(document, document.get("paths")?.get(path)?)?;
        for (method, operation) in METHODS.iter().filter_map(|method| Some((method, item.get(method)?))) {
            let listed = [item, operation].into_iter().filter_map(|owner| owner.get("parameters")?.as_array());
            // An operation's parameter replaces that of its path.
            let mut parameters = BTreeMap::new();
            for parameter in listed.flatten() {
                let mut parameter = resolved(document, parameter)?.clone();
                let key = (parameter.get("in")?.as_str()?.to_owned(), parameter.get("name")?.as_str()?.to_owned());
                if let Some(place) = names(path).iter().position(|name| key.0 == "path" && *name == key.1) {
                    *parameter.get_mut("name")? = names(first).get(place)?.as_str().into();
                }
                parameters.insert(key, parameter);
            }
            let mut operation = operation.as_object().filter(|members| !members.contains_key("$ref"))?.clone();
            operation.insert("parameters".to_owned(), parameters.into_values().collect());
            if operations.insert((*method).to_owned(), operation.into()).is_some() {
                return None;
            }
        }
    }
    Some(operations.into())
}

fn resolved<'d>(document: &'d Value, value: &'d Value) -> Option<&'d Value> {
    let next = |value: &&'d Value| document.pointer(&target_of(value.as_object()?)?);
    std::iter::successors(Some(value), next).take(super::HOPS_MAX).find(|value| value.get("$ref").is_none())
}

/// The pointer in an object's `$ref`. That is a URI fragment, so it is percent-encoded.
fn target_of(members: &Map<String, Value>) -> Option<String> {
    let fragment = members.get("$ref")?.as_str()?.strip_prefix('#')?;
    Some(percent_encoding::percent_decode_str(fragment).decode_utf8_lossy().into_owned())
}

/// Points the references into `paths` at copies among the bundled parts, so that paths can change without breaking them.
fn detach_from_paths(document: &mut Value) {
    let (original, mut targets) = (document.clone(), Vec::new());
    let mut numbers: BTreeMap<String, usize> = BTreeMap::new();
    let mut redirect = |value: &mut Value, targets: &mut Vec<Value>| {
        let Ok(()) = bundle::each_object::<std::convert::Infallible>(value, &mut |members| {
            let pointer = target_of(members).filter(|pointer| pointer.starts_with("/paths/"));
            if let Some((target, pointer)) = pointer.and_then(|it| Some((original.pointer(&it)?, it))) {
                let number = numbers.entry(pointer).or_insert_with(|| {
                    targets.push(target.clone());
                    targets.len()
                });
                members.insert("$ref".to_owned(), format!("#/{}/of-paths-{number}", bundle::PARTS).into());
            }
            Ok(())
        });
    };
    redirect(document, &mut targets);
    let mut copies = Map::new();
    while let Some(mut copy) = targets.get_mut(copies.len()).map(Value::take) {
        redirect(&mut copy, &mut targets);
        copies.insert(format!("of-paths-{}", copies.len() + 1), copy);
    }
    let parts = document.as_object_mut().filter(|_| !copies.is_empty());
    let parts = parts.map(|members| members.entry(bundle::PARTS).or_insert_with(|| Map::new().into()));
    parts.and_then(Value::as_object_mut).into_iter().for_each(|parts| parts.append(&mut copies));
}

/// Removes from a document that is too large what no path refers to, and then its responses. Returns whether those had
/// to go.
pub fn shrink(document: &mut Value) -> bool {
    let fits = |document: &Value| document.to_string().len() <= API_BYTES_MAX;
    if !fits(document) {
        remove_unused(document);
    }
    if fits(document) {
        return false;
    }
    detach_from_paths(document);
    let items = document.get_mut("paths").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut);
    for operation in items.filter_map(Value::as_object_mut).flat_map(Map::values_mut).filter_map(Value::as_object_mut) {
        operation.retain(|member, _| member != "responses" && member != "callbacks");
    }
    remove_unused(document);
    true
}

fn remove_unused(document: &mut Value) {
    let (mut used, mut pending) = (BTreeSet::new(), vec!["/paths".to_owned()]);
    while let Some(pointer) = pending.pop() {
        let Some(part) = document.pointer_mut(&pointer) else { continue };
        let Ok(()) = bundle::each_object::<std::convert::Infallible>(part, &mut |members| {
            if let Some(target) = target_of(members) {
                let steps = if target.starts_with("/components/") { 4 } else { 3 };
                let part = Vec::from_iter(target.split('/').take(steps)).join("/");
                pending.extend(used.insert(part.clone()).then_some(part));
            }
            Ok(())
        });
    }
    // A converted Swagger document keeps its parts at the top.
    let others = [bundle::PARTS, "definitions", "parameters", "responses"].map(|list| format!("/{list}"));
    let kinds = document.get("components").and_then(Value::as_object).into_iter().flat_map(Map::keys);
    for list in Vec::from_iter(kinds.map(|kind| format!("/components/{kind}")).chain(others)) {
        if let Some(parts) = document.pointer_mut(&list).and_then(Value::as_object_mut) {
            parts.retain(|name, _| used.contains(&format!("{list}/{}", name.replace('~', "~0").replace('/', "~1"))));
        }
    }
}

/// The steps to the deepest part of a value, the last one first.
pub fn deepest(value: &Value) -> Vec<String> {
    let below: Vec<(String, &Value)> = match value {
        Value::Object(members) => members.iter().map(|(name, member)| (name.clone(), member)).collect(),
        Value::Array(items) => items.iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect(),
        _ => Vec::new(),
    };
    let ways = below.into_iter().map(|(step, part)| [deepest(part), vec![step]].concat());
    ways.max_by_key(Vec::len).unwrap_or_default()
}
