//! Rejects a `*` that reads like a wildcard but is an ordinary character. It is valid in header names and values, so the
//! readers accept it, and a guard with such a name would match nothing.

use super::{Findings, finding};
use crate::{
    ResourceFile, ResourceKind,
    document::Resource,
    field::{FieldShape, FieldTable},
    header_pattern,
    kind::FILE,
    route::RouteIntent,
};
use machine::resource::Kind;
use serde_json::Value;

/// What the texts of a field are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TextRole {
    /// Names of headers, where a `*` at the end matches by prefix.
    Patterns,
    /// Texts that contain an exact name.
    Names,
    /// Methods of authentication. The place of a credential is an exact name, but an issuer's name can be a prefix.
    Methods,
    /// Exact names, or `*` alone for all.
    NamesOrAll,
    /// The keys of the map are exact names.
    Keys,
    /// Exact names in braces.
    Template,
    /// A map from exact names to exact values.
    Conditions,
}

/// The fields that take names of headers or the like, by their table.
///
/// INVARIANT: no field that takes a header name is missing: `every_field_about_headers_has_a_role`.
const ROLES: [(&str, &str, TextRole); 34] = [
    ("all_of", "all", TextRole::Methods),
    ("cache", "ignore_headers", TextRole::Patterns),
    ("cache", "vary", TextRole::Names),
    ("cors", "expose", TextRole::NamesOrAll),
    ("cors", "headers", TextRole::Names),
    ("cost", "reserve", TextRole::Names),
    ("cost", "settle", TextRole::Names),
    ("credential_header", "name", TextRole::Names),
    ("defaults", "key_headers", TextRole::Names),
    ("errors", "headers", TextRole::Keys),
    ("forward_auth", "client_headers", TextRole::Patterns),
    ("forward_auth", "copy_headers", TextRole::Patterns),
    ("header_changes", "append", TextRole::Keys),
    ("header_changes", "remove", TextRole::Patterns),
    ("header_changes", "set", TextRole::Keys),
    ("header_changes", "set_if_absent", TextRole::Keys),
    ("header_value", "from", TextRole::Names),
    ("header_value", "template", TextRole::Template),
    ("limit", "per", TextRole::Names),
    ("mask", "headers", TextRole::Patterns),
    ("match", "attributes", TextRole::Conditions),
    ("match", "claims", TextRole::Conditions),
    ("match", "headers", TextRole::Conditions),
    ("match", "params", TextRole::Conditions),
    ("match", "path", TextRole::Names),
    ("match", "plan", TextRole::Names),
    ("match", "query", TextRole::Conditions),
    ("match", "role", TextRole::Names),
    ("respond", "headers", TextRole::Keys),
    ("route", "authenticate", TextRole::Methods),
    ("route", "key_headers", TextRole::Names),
    ("route", "split_by", TextRole::Names),
    ("upstream", "balance", TextRole::Names),
    ("upstream", "remove_headers", TextRole::Patterns),
];

/// Adds the findings about the resources of a file.
pub(crate) fn check_wildcards(file: &ResourceFile, findings: &mut Findings) {
    for ((resource_kind, name), resource) in &file.resources {
        let ResourceKind::Document(kind @ (Kind::Defaults | Kind::Upstream | Kind::Route | Kind::Limit)) =
            resource_kind
        else {
            continue;
        };
        let Some(FieldShape::Table(table) | FieldShape::Map(&FieldShape::Table(table))) =
            FILE.find(resource_kind.section()).map(|section| section.shape)
        else {
            continue;
        };
        let json = resource.json();
        if json.contains('*')
            && let Ok(document) = serde_json::from_str(&json)
        {
            visit(&FieldShape::Table(table), &document, "", &mut |field, role, value| {
                for message in role.literal_stars(value) {
                    match resource {
                        Resource::Route(route) => {
                            findings.unless_intended(route, RouteIntent::Literal, finding(*kind, name, field, message));
                        }
                        _ => findings.unprotected(*kind, name, field, message),
                    }
                }
                let patterns = texts(value).filter(|_| role == TextRole::Patterns);
                let warnings = patterns.filter_map(|text| pattern_warning(text, header_pattern::prefix(text)?));
                warnings.for_each(|message| findings.warning(*kind, name, field, message));
            });
        }
    }
}

/// Calls `found` for each field at or below `path` that has a role.
fn visit(shape: &FieldShape, value: &Value, path: &str, found: &mut dyn FnMut(&str, TextRole, &Value)) {
    match (shape, value) {
        (FieldShape::List(item), Value::Array(items)) => {
            items.iter().enumerate().for_each(|(index, one)| visit(item, one, &format!("{path}[{index}]"), found));
        }
        (FieldShape::Map(item), Value::Object(map)) => {
            map.iter().for_each(|(key, one)| visit(item, one, &format!("{path}.{key}"), found));
        }
        (FieldShape::Either(shapes), _) => shapes.iter().for_each(|shape| visit(shape, value, path, found)),
        (FieldShape::Table(table), Value::Object(map)) => {
            for (field, value) in map.iter().filter_map(|(key, value)| Some((table.find(key)?, value))) {
                let path = if path.is_empty() { field.name.to_owned() } else { format!("{path}.{}", field.name) };
                if let Some(role) = role_of(table, field.name) {
                    found(&path, role, value);
                }
                visit(&field.shape, value, &path, found);
            }
        }
        _ => {}
    }
}

fn role_of(table: &FieldTable, field: &str) -> Option<TextRole> {
    ROLES.iter().find(|(of, name, _)| *of == table.name && *name == field).map(|(.., role)| *role)
}

impl TextRole {
    fn literal_stars(self, value: &Value) -> Vec<String> {
        const EXACT: &str = "this field takes exact names";
        let literal = |text: &str, remedy: &str| {
            text.contains('*')
                .then(|| format!("the `*` in {text:?} is not a wildcard and matches only itself: {remedy}"))
        };
        let entries = || value.as_object().into_iter().flatten();
        let keys = entries().filter_map(|(key, _)| literal(key, EXACT));
        let of_pattern = |text: &str| match header_pattern::prefix(text) {
            None => literal(text, "write it once, at the end of a prefix, as in X-Debug-*"),
            Some(_) => None,
        };
        match self {
            Self::Patterns => texts(value).filter_map(of_pattern).collect(),
            Self::Names => texts(value).filter_map(|text| literal(text, EXACT)).collect(),
            Self::Methods => texts(value).filter_map(|text| literal(text.split_once(" in ")?.1, EXACT)).collect(),
            Self::NamesOrAll => texts(value).filter(|it| *it != "*").filter_map(|it| literal(it, EXACT)).collect(),
            Self::Keys => keys.collect(),
            Self::Template => {
                let braced =
                    texts(value).flat_map(|text| text.split('{').skip(1)).filter_map(|rest| rest.split_once('}'));
                braced.filter(|(name, _)| name.contains(':')).filter_map(|(name, _)| literal(name, EXACT)).collect()
            }
            Self::Conditions => {
                // `Accept: */*` is a usual value.
                let values = entries().flat_map(|(_, test)| texts(test)).filter(|text| *text != "*/*");
                keys.chain(values.filter_map(|text| literal(text, "use `regex` or `present`"))).collect()
            }
        }
    }
}

fn pattern_warning(text: &str, prefix: &str) -> Option<String> {
    let skipped = header_pattern::skipped_by(prefix)?;
    Some(format!(
        "{text:?} does not match {skipped}, which the gateway sets, checks or removes itself: write a longer prefix, \
         or list the names that you mean"
    ))
}

/// A string, or the strings of a list.
fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(Value::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn takes_text(shape: &FieldShape) -> bool {
        match shape {
            FieldShape::Text | FieldShape::Suggested(_) | FieldShape::Map(_) => true,
            FieldShape::List(item) => takes_text(item),
            FieldShape::Either(shapes) => shapes.iter().any(takes_text),
            _ => false,
        }
    }

    #[test]
    fn every_field_about_headers_has_a_role() {
        let mut unknown: BTreeSet<_> = ROLES.iter().map(|(table, field, _)| (*table, *field)).collect();
        for table in crate::field::tables() {
            for field in table.fields {
                let is_listed = unknown.remove(&(table.name, field.name));
                let text = format!("{} {}", field.name, field.description).to_lowercase();
                let is_about_headers = text.contains("header") && takes_text(&field.shape);
                assert!(is_listed || !is_about_headers, "add {}.{} to ROLES", table.name, field.name);
            }
        }
        assert!(unknown.is_empty(), "no such fields: {unknown:?}");
    }

    /// A file in which the field holds `NAME`.
    fn example(table: &str, field: &str) -> String {
        let route = |options: &str| format!("routes: {{ r: {{ paths: ['/{{id}}'], upstream: u, {options} }} }}");
        let upstream = |options: &str| format!("upstreams: {{ u: {{ targets: ['http://a'], {options} }} }}");
        let rules = |rules: &str| route(&format!("headers: {{ request: {{ {rules} }} }}"));
        match (table, field) {
            ("all_of", _) => route("authenticate: { all: [api_key, 'token in NAME'] }"),
            ("cache", _) => route(&format!("cache: {{ {field}: ['NAME'] }}")),
            ("cors", _) => route(&format!("cors: {{ origins: ['*'], {field}: ['NAME'] }}")),
            ("cost", "reserve") => route("limits: [l], cost: { reserve: 'header:NAME or 1' }"),
            ("cost", _) => route("limits: [l], cost: { reserve: 1, settle: 'header:NAME' }"),
            ("credential_header", _) => upstream("credentials: { header: { name: 'NAME', value: 'env:A' } }"),
            ("defaults", _) => "defaults: { key_headers: ['NAME'] }".to_owned(),
            ("errors", _) => route("errors: { default: { headers: { 'NAME': '*' } } }"),
            ("forward_auth", _) => route(&format!("forward_auth: {{ upstream: u, {field}: ['NAME'] }}")),
            ("header_changes", "remove") => rules("remove: ['NAME']"),
            ("header_changes", _) => rules(&format!("{field}: {{ 'NAME': '*' }}")),
            ("header_value", "from") => rules("set: { A: { from: 'header:NAME' } }"),
            ("header_value", _) => rules("set: { A: { template: '* {header:NAME}' } }"),
            ("limit", _) => "limits: { l: { rate: 1/s, per: 'header:NAME', scope: node } }".to_owned(),
            ("mask", _) => route("mask: [{ headers: ['NAME'] }]"),
            ("match", "attributes" | "claims" | "params") => route(&format!("match: {{ {field}: {{ id: 'NAME' }} }}")),
            ("match", "path" | "plan" | "role") => route(&format!("match: {{ {field}: 'NAME' }}")),
            ("match", _) => route(&format!("match: {{ {field}: {{ 'NAME': {{ regex: 'a*' }} }} }}")),
            ("respond", _) => route("").replace("upstream: u,", "respond: { headers: { 'NAME': '*' } }"),
            ("route", "authenticate") => route("authenticate: ['token in NAME']"),
            ("route", "key_headers") => route("key_headers: ['NAME']"),
            ("route", _) => route("split_by: 'header:NAME'").replace("upstream: u", "split: { u: 1, v: 1 }"),
            ("upstream", "balance") => upstream("balance: 'hash:header:NAME'"),
            _ => upstream(&format!("{field}: ['NAME']")),
        }
    }

    #[test]
    fn a_star_matches_by_prefix_or_is_reported() {
        for (table, field, role) in ROLES {
            let warnings = |name: &str| {
                let text = example(table, field).replace("NAME", name);
                let mut findings = Findings::default();
                check_wildcards(&crate::parse("f", &text).expect(&text), &mut findings);
                assert!(findings.warnings.is_empty() || role == TextRole::Patterns, "{text}");
                assert!(name != "X-*-A" || findings.unprotected.len() == 1, "{text}");
                findings.warnings.extend(findings.unprotected);
                assert!(findings.warnings.iter().all(|warning| warning.field.ends_with(field)), "{text}");
                findings.warnings.len()
            };
            let found = ["X-A", "X-*-A", "X-A-*"].map(warnings);
            assert_eq!(found, [0, 1, usize::from(role != TextRole::Patterns)], "{table}.{field}");
            for reserved in ["X-Quorate*", "X.Quorate.C*", "X-Forward*", "X-Request-*", "Trace*", "Te*"] {
                assert_eq!(warnings(reserved), 1, "{table}.{field}: {reserved}");
            }
            // The reader rejects a pattern that would take `X-Api-Key` out of the cache key.
            for other in
                ["X-*", "X-Forwarded*", "X-Request-Id-*"].into_iter().skip(usize::from(field == "ignore_headers"))
            {
                assert_eq!(warnings(other), found[2], "{table}.{field}: {other}");
            }
        }
    }
}
