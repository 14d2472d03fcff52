//! Bounds the work of compiling new schemas and API documents.
//!
//! A short document can compile to a lot: an operation gets its own copy of all that it refers to, a keyword its own
//! copy of its location, and a pattern of twenty bytes can take a megabyte. The memory is estimated before it is taken.
//! Stored documents are compiled without a bound, so that they keep working whichever release accepted them.

use crate::{
    ApiResponseRules, ApiRules, BodySchema, PATTERN_BYTES_MAX, SchemaError, groups, wide_pattern::KnownPatterns,
};
use jsonschema::PatternCache;
use jsonschema_regex::Search;
use regex_syntax::{
    hir::{Class, Hir, HirKind},
    utf8::Utf8Sequences,
};
use serde_json::Value;
use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::HashSet,
};

/// Maximum estimate for one document.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// What each byte of a document adds to the budget of all documents, so that any number of ordinary ones fits.
const BYTES_PER_INPUT_BYTE: usize = 1024;
/// Memory of a value, without its text and location.
pub(crate) const VALUE_BYTES: usize = 64;
/// How often the text of a schema is copied while it is compiled.
const TEXT_COPIES: usize = 3;
/// An `$id` up to this length is covered by [`VALUE_BYTES`].
const SHORT_ID_BYTES_MAX: usize = 256;
/// Memory of the smallest compiled pattern.
const PATTERN_BYTES: usize = 8 * 1024;
/// Memory of a transition in the automata of a pattern, which run forwards and backwards.
const TRANSITION_BYTES: usize = 48;
/// Memory of the largest Unicode class while a pattern is parsed.
const CLASS_BYTES: usize = 8 * 1024;

/// Checks documents that are submitted together, within one budget.
#[derive(Clone, Copy, Debug)]
pub struct CompileBudget {
    left: usize,
}

impl Default for CompileBudget {
    fn default() -> Self {
        Self { left: DOCUMENT_BYTES_MAX }
    }
}

impl CompileBudget {
    /// Checks a JSON Schema.
    ///
    /// # Errors
    /// As [`BodySchema::compile`], or if the schema exceeds the budget.
    pub fn check_schema(&mut self, schema: &Value) -> Result<(), SchemaError> {
        self.check(schema, BodySchema::compile_within)
    }

    /// Checks the requests of an OpenAPI document.
    ///
    /// # Errors
    /// As [`ApiRules::compile`], or if the document exceeds the budget.
    pub fn check_requests(&mut self, api: &Value) -> Result<(), SchemaError> {
        self.check(api, ApiRules::compile_within)
    }

    /// Checks the responses of an OpenAPI document.
    ///
    /// # Errors
    /// As [`ApiResponseRules::compile`], or if the document exceeds the budget.
    pub fn check_responses(&mut self, api: &Value) -> Result<(), SchemaError> {
        self.check(api, ApiResponseRules::compile_within)
    }

    /// The estimated memory of a compiled JSON Schema. Measuring ends at the maximum for one document.
    #[must_use]
    pub fn schema_bytes(schema: &Value) -> usize {
        measure(schema, BodySchema::compile_within)
    }

    /// The same for the requests of an OpenAPI document.
    #[must_use]
    pub fn requests_bytes(api: &Value) -> usize {
        measure(api, ApiRules::compile_within)
    }

    /// The same for its responses.
    #[must_use]
    pub fn responses_bytes(api: &Value) -> usize {
        measure(api, ApiResponseRules::compile_within)
    }

    fn check<T>(
        &mut self,
        document: &Value,
        compile: fn(&Value, &CompileMeter) -> Result<T, SchemaError>,
    ) -> Result<(), SchemaError> {
        self.left += document.to_string().len() * BYTES_PER_INPUT_BYTE;
        let bytes_max = self.left.min(DOCUMENT_BYTES_MAX);
        let meter = CompileMeter { bytes_max: Some(bytes_max), ..CompileMeter::default() };
        let compiled = compile(document, &meter).map(drop);
        self.left -= meter.spent.get().min(bytes_max);
        meter.spend(0).and(compiled)
    }
}

fn measure<T>(document: &Value, compile: fn(&Value, &CompileMeter) -> Result<T, SchemaError>) -> usize {
    let meter = CompileMeter { bytes_max: Some(DOCUMENT_BYTES_MAX), ..CompileMeter::default() };
    drop(compile(document, &meter));
    meter.spent.get().min(DOCUMENT_BYTES_MAX)
}

/// The work on one document so far. The default has no bound.
#[derive(Debug, Default)]
pub(crate) struct CompileMeter {
    bytes_max: Option<usize>,
    spent: Cell<usize>,
    /// What to do about the charge that exceeded the bound.
    remedy: OnceCell<&'static str>,
    /// All schemas of a document share their compiled patterns.
    pub(crate) patterns: PatternCache,
    pub(crate) known_patterns: RefCell<KnownPatterns>,
    /// Each with whether it is a pattern of names.
    counted_patterns: RefCell<HashSet<(String, bool)>>,
}

impl CompileMeter {
    pub(crate) const fn is_bounded(&self) -> bool {
        self.bytes_max.is_some()
    }

    /// Counts memory. Once it has failed, it always fails.
    pub(crate) fn spend(&self, bytes: usize) -> Result<(), SchemaError> {
        let remedy = "replace counted repetitions in patterns by maxLength, and let operations that share a large schema \
                      refer to it with nothing but a $ref";
        self.spend_with(bytes, remedy)
    }

    /// The same, for work that has a remedy of its own.
    pub(crate) fn spend_with(&self, bytes: usize, remedy: &'static str) -> Result<(), SchemaError> {
        self.spent.set(self.spent.get().saturating_add(bytes));
        let Some(bytes_max) = self.bytes_max.filter(|bytes_max| self.spent.get() > *bytes_max) else { return Ok(()) };
        let others = if bytes_max < DOCUMENT_BYTES_MAX { ", together with the documents before it" } else { "" };
        let (most, remedy) = (DOCUMENT_BYTES_MAX >> 20, self.remedy.get_or_init(|| remedy));
        Err(SchemaError::whole(format!("would take more than {most} MiB to compile{others}: {remedy}")))
    }

    /// Counts a schema whose location has `pointer_bytes` bytes.
    pub(crate) fn spend_on_schema(&self, schema: &Value, pointer_bytes: usize) -> Result<(), SchemaError> {
        if !self.is_bounded() {
            return Ok(());
        }
        self.spend(VALUE_BYTES + pointer_bytes + schema.as_str().map_or(0, str::len) * TEXT_COPIES)?;
        // The address of everything below an `$id` begins with it, and is parsed several times.
        let id_bytes = ["$id", "id"].iter().filter_map(|name| schema.get(name)?.as_str()).map(str::len).sum::<usize>();
        let pointer_bytes = pointer_bytes + id_bytes.saturating_sub(SHORT_ID_BYTES_MAX) * TEXT_COPIES;
        for item in schema.as_array().into_iter().flatten() {
            self.spend_on_schema(item, pointer_bytes)?;
        }
        for (name, value) in schema.as_object().into_iter().flatten() {
            self.spend(name.len() * TEXT_COPIES)?;
            match (name.as_str(), value) {
                ("pattern", Value::String(pattern)) => self.spend_on_pattern(pattern, false)?,
                ("patternProperties", Value::Object(patterns)) => {
                    patterns.keys().try_for_each(|pattern| self.spend_on_pattern(pattern, true))?;
                }
                _ => {}
            }
            self.spend_on_schema(value, pointer_bytes + name.len())?;
        }
        Ok(())
    }

    fn spend_on_pattern(&self, pattern: &str, is_of_names: bool) -> Result<(), SchemaError> {
        if !self.counted_patterns.borrow_mut().insert((pattern.to_owned(), is_of_names)) {
            return Ok(());
        }
        let classes = pattern.matches("\\p").count() + pattern.matches("\\P").count();
        // The translation can parse the pattern again after each escape that it replaces.
        let passes = 1 + pattern.matches('\\').count();
        self.spend(PATTERN_BYTES + classes * CLASS_BYTES + pattern.len() * (4 * VALUE_BYTES + 8 * passes))?;
        // The validator reports an invalid pattern, with its location.
        let Ok(translated) = jsonschema_regex::to_rust_regex(pattern) else { return Ok(()) };
        self.spend(crate::case_folding_bytes(&translated, true).unwrap_or(0))?;
        if matches!(jsonschema_regex::search_form(pattern, &translated), Some(Search::RepeatedClass(_))) {
            // The validator counts characters, and builds no automaton.
            return Ok(());
        }
        let Ok(parsed) = regex_syntax::parse(&translated) else { return Ok(()) };
        self.spend(transitions(&parsed).saturating_mul(TRANSITION_BYTES).min(2 * PATTERN_BYTES_MAX))?;
        // Only the keyword `pattern` is searched without its groups.
        let excess = groups::excess_bytes(&parsed);
        let keeps_groups = excess > 0 && (is_of_names || groups::without_groups(pattern).is_none());
        self.spend_with(if keeps_groups { excess } else { 0 }, "write the groups of patterns as (?:…)")
    }
}

/// The size of a pattern's automaton over bytes, in which counted repetitions are written out.
pub(crate) fn transitions(pattern: &Hir) -> usize {
    match pattern.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => {
            class.iter().flat_map(|range| Utf8Sequences::new(range.start(), range.end())).map(|bytes| bytes.len()).sum()
        }
        HirKind::Repetition(repeated) => {
            let copies = repeated.max.unwrap_or(repeated.min).max(1);
            transitions(&repeated.sub).saturating_add(1).saturating_mul(copies as usize)
        }
        other => other.subs().iter().map(transitions).fold(1, usize::saturating_add),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn members(count: usize, name: &str, value: impl Fn(usize) -> Value) -> Value {
        (0..count).map(|number| (format!("{name}{number}"), value(number))).collect()
    }

    fn is_too_large(checked: Result<(), SchemaError>) -> bool {
        checked.inspect_err(|error| assert!(error.message.contains("256 MiB"), "{error}")).is_err()
    }

    #[test]
    fn patterns_count_by_their_compiled_size_and_only_once() {
        let check = |pattern: &str| {
            let properties = members(200, "p", |number| json!({"pattern": pattern.replace('N', &number.to_string())}));
            CompileBudget::default().check_schema(&json!({"properties": properties}))
        };
        assert!(is_too_large(check(r"^\p{L}{1,18}N$")));
        for cheap in [r"^\p{L}{1,18}x$", r"^\w{1,18}N$"] {
            assert_eq!(check(cheap), Ok(()), "{cheap}");
        }
    }

    #[test]
    fn groups_are_charged_only_where_a_search_keeps_them() {
        let pattern = Vec::from_iter((0..1_500).map(|number| format!("(k{number}[a-z])"))).join("|");
        assert_eq!(CompileBudget::default().check_schema(&json!({"pattern": pattern})), Ok(()));
        let error = CompileBudget::default().check_schema(&json!({"patternProperties": {pattern: {}}})).unwrap_err();
        assert!(error.message.contains("(?:"), "{error}");
    }

    #[test]
    fn folding_the_case_of_wide_classes_is_charged_before_it_is_done() {
        let check = |pattern: String| CompileBudget::default().check_schema(&json!({"pattern": pattern}));
        assert!(is_too_large(check(format!("(?i){}", r"[\x{0}-\x{10FFFF}]".repeat(100)))));
        assert_eq!(check(format!("(?i){}", "[a-z]".repeat(100))), Ok(()));
    }

    #[test]
    fn ways_through_references_that_multiply_are_charged() {
        let refusal = |schema: Value| CompileBudget::default().check_schema(&schema).err().map(|error| error.message);
        let linked = |levels: usize| {
            let level = |name| {
                members(levels, name, move |at| {
                    let next = |name| json!({"$ref": format!("{name}{}", at + 1)});
                    let properties = if at + 1 < levels { json!({"a": next("a"), "b": next("b")}) } else { json!({}) };
                    json!({"$id": format!("{name}{at}"), "title": "x".repeat(2_000), "properties": properties})
                })
            };
            json!({"$id": "http://a.test/", "$ref": "a0", "$defs": {"a": {"$defs": level("a")}, "b": {"$defs": level("b")}}})
        };
        assert_eq!(refusal(linked(5)), None);
        assert!(refusal(linked(40)).unwrap().contains("remove $id"));
        let itself = json!({"$defs": {"a": {"$id": "a"}}, "$ref": "https://json-schema.org/draft/2020-12/schema"});
        assert_eq!(refusal(itself), None);

        let link = |at: usize| json!({"$ref": format!("#/$defs/d{at}")});
        let doubling = |width: usize| {
            let last = json!({"properties": {"kind": {"enum": Vec::from_iter(0..1_000)}}});
            let levels =
                members(7, "d", |at| if at < 6 { json!({"allOf": vec![link(at + 1); width]}) } else { last.clone() });
            json!({"$defs": levels, "oneOf": vec![link(0); 3]})
        };
        assert_eq!(refusal(doubling(1)), None);
        assert!(refusal(doubling(20)).unwrap().contains("each alternative"));
        let kinds = |from: usize| json!({"properties": {"kind": {"enum": Vec::from_iter(from..from + 5_000)}}});
        let open = [vec![kinds(0), kinds(5_000)], vec![json!({}); 10_000]].concat();
        assert!(refusal(json!({"anyOf": open})).unwrap().contains("each alternative"));

        let below = members(2_000, "d", |at| json!({"$id": at.to_string()}));
        assert!(refusal(json!({"$id": format!("http://a.test/{}/", "x".repeat(50_000)), "$defs": below})).is_some());
    }

    #[test]
    fn an_ordinary_list_of_alternatives_is_free() {
        let base = json!({"required": ["kind"], "properties": members(40, "b", |_| json!({"enum": ["x", "y"]}))});
        let kind = |at: usize| json!({"allOf": [{"$ref": "#/$defs/base"}, {"properties": {"kind": {"const": at}}}]});
        let (schema, meter) =
            (json!({"oneOf": Vec::from_iter((0..300).map(kind)), "$defs": {"base": base}}), CompileMeter::default());
        crate::references::charge(&schema, &meter).unwrap();
        assert_eq!(meter.spent.get(), 0);
    }

    #[test]
    fn documents_share_one_budget() {
        let long_name = json!({"properties": {"k".repeat(20_000): {"enum": (0..10_000).collect::<Vec<_>>()}}});
        let mut budget = CompileBudget::default();
        assert_eq!(budget.check_schema(&long_name), Ok(()));
        assert!((0..2).any(|_| is_too_large(budget.check_schema(&long_name))));
        assert_eq!(budget.check_schema(&json!({"type": "object"})), Ok(()));
    }

    #[test]
    #[ignore = "in-process"]
    fn a_stored_document_loads_however_many_parts_refine_its_lists() {
        let parts = vec![json!({"minItems": 1}); 500];
        let list = json!({"type": "array", "items": {"type": "integer"}});
        let item = json!({"get": {"parameters": [{"name": "ids", "in": "query", "schema": {"$ref": "#/c"}}]}});
        for schema in [
            json!({"type": "array", "allOf": parts}),
            json!({"items": {"allOf": parts}}),
            json!({"anyOf": [list, {"allOf": parts}]}),
        ] {
            let api = json!({"openapi": "3.1.0", "paths": members(500, "/p", |_| item.clone()), "c": schema});
            assert!(is_too_large(CompileBudget::default().check_requests(&api)));
            assert_eq!(ApiRules::compile(&api).err(), None);
        }
    }

    #[test]
    fn what_operations_share_counts_for_each_of_them() {
        let long = "x".repeat(300_000);
        let api = |count, item: &Value, shared: Value| json!({"openapi": "3.1.0", "paths": members(count, "/p", |_| item.clone()), "c": shared});
        let body = json!({"content": {"application/json": {"schema": {"items": {"$ref": "#/c"}}}}});
        let item = json!({"post": {"requestBody": body, "responses": {"200": body}}});
        assert_eq!(CompileBudget::default().check_requests(&api(200, &item, json!({"const": long}))), Ok(()));
        let large = api(320, &item, json!({"const": long}));
        assert!(is_too_large(CompileBudget::default().check_requests(&large)));
        assert!(is_too_large(CompileBudget::default().check_responses(&large)));
        assert!(ApiRules::compile(&large).is_ok(), "a stored document keeps working");

        let shared = json!({"get": {"parameters": [{"name": long, "in": "cookie"}]}});
        assert!(is_too_large(CompileBudget::default().check_requests(&api(1_000, &json!({"$ref": "#/c"}), shared))));
    }
}
