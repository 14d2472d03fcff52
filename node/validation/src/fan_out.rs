//! Tests of schemas that apply several subschemas to one value, each of which leads back to the whole schema.

use super::*;
use serde_json::json;

/// Every way in which a schema can reach the member `a`, or the first item, and apply `back` to it.
fn ways(back: &Value) -> Vec<Value> {
    let down = json!({"properties": {"a": back}, "prefixItems": [back]});
    vec![
        json!({"properties": {"a": back}}),
        json!({"patternProperties": {"a": back, "^a": back}}),
        json!({"additionalProperties": back}),
        json!({"items": back}),
        json!({"contains": back}),
        json!({"unevaluatedProperties": back, "unevaluatedItems": back}),
        json!({"allOf": [down, down]}),
        json!({"anyOf": [down, down]}),
        json!({"oneOf": [down, {"not": down}]}),
        json!({"if": down, "then": down, "else": down}),
        json!({"not": {"not": down}}),
        json!({"dependentSchemas": {"a": down}}),
    ]
}

/// Checks a body, and asserts that it took little more memory than was reserved for it.
fn checked(compiled: &BodySchema, schema: &Value, body: &str) -> Result<(), InvalidBody> {
    let (mut result, mut reserved) = (Ok(()), 0);
    let memory = allocation_counter::measure(|| {
        result = compiled.check_within(body.as_bytes(), |bytes| {
            reserved = bytes as u64;
            true
        });
    });
    assert!(
        memory.bytes_max < 4 * reserved + (1 << 20),
        "{memory:?} with {reserved} reserved for {body} under {schema}"
    );
    result
}

#[test]
#[ignore = "in-process"]
fn recursion_through_any_two_keywords_takes_bounded_memory() {
    for back in [json!({"$ref": "#"}), json!({"$dynamicRef": "#node"})] {
        let ways = ways(&back);
        for (one, other) in (0..).zip(&ways).flat_map(|(at, one)| ways[at..].iter().map(move |other| (one, other))) {
            let mut schema = json!({"$dynamicAnchor": "node", "type": ["object", "array"]});
            schema
                .as_object_mut()
                .unwrap()
                .extend([one, other].into_iter().flat_map(|way| way.as_object().unwrap().clone()));
            let compiled = BodySchema::compile(&schema).unwrap();
            let reference = jsonschema::validator_for(&schema).unwrap();
            for (open, close) in [(r#"{"a":"#, "}"), ("[", "]")] {
                let body = |depth: usize, leaf: &str| format!("{}{leaf}{}", open.repeat(depth), close.repeat(depth));
                for leaf in ["1", "{}"] {
                    let is_valid = reference.is_valid(&serde_json::from_str(&body(4, leaf)).unwrap());
                    assert_eq!(checked(&compiled, &schema, &body(4, leaf)).is_ok(), is_valid, "{schema}");
                    drop(checked(&compiled, &schema, &body(40, leaf)));
                }
            }
        }
    }
}

#[test]
fn a_listing_that_multiplies_still_gives_the_first_violation() {
    let back = json!({"$ref": "#"});
    let schema = json!({"type": "object", "properties": {"a": back}, "patternProperties": {"a": back}});
    let body = format!("{}1{}", r#"{"a":"#.repeat(18), "}".repeat(18));
    let result = checked(&BodySchema::compile(&schema).unwrap(), &schema, &body);
    let Err(InvalidBody::Mismatch(violations)) = result else { panic!("{result:?}") };
    assert_eq!(Vec::from_iter(violations.iter().map(|one| &one.pointer)), [&"/a".repeat(18)]);
}

#[test]
fn references_that_double_on_one_value_take_bounded_memory() {
    let link = |at: usize| json!({"$ref": format!("#n{}", at + 1)});
    let step = |at: usize| json!({"$anchor": format!("n{at}"), "allOf": [link(at), link(at)]});
    let mut links: serde_json::Map<_, _> = (0..40).map(|at| (at.to_string(), step(at))).collect();
    links.insert("end".to_owned(), json!({"$anchor": "n40", "type": "string"}));
    let schema = json!({"$ref": "#n0", "$defs": links});
    let compiled = BodySchema::compile(&schema).unwrap();
    assert_eq!(checked(&compiled, &schema, r#""a""#), Ok(()));
    assert!(checked(&compiled, &schema, "1").is_err());
}

#[test]
fn a_body_that_takes_too_many_steps_is_rejected() {
    let alternatives = |count: usize| {
        let each = (0..count).rev().map(|number| json!({"minimum": number, "maximum": number}));
        BodySchema::compile(&json!({"items": {"anyOf": Vec::from_iter(each)}})).unwrap()
    };
    let zeros = |count: usize| json!(vec![0; count]).to_string();
    assert_eq!(alternatives(300).check(zeros(4_000).as_bytes()), Ok(()));
    let wide = alternatives(5_000);
    assert_eq!(wide.check(zeros(1_000).as_bytes()), Err(InvalidBody::Unreadable(Violation::too_complex())));
    assert_eq!(wide.check(zeros(10).as_bytes()), Ok(()), "the next body starts with its own steps");
}

#[test]
fn long_locations_of_references_count_as_memory_of_violations() {
    let (back, name) = (json!({"$ref": "#"}), format!("a|{}", "x".repeat(1_000)));
    let schema = json!({"type": "object", "properties": {"a": back}, "patternProperties": {name: back}});
    let compiled = BodySchema::compile(&schema).unwrap();
    for (depth, values) in [(14, 0), (14, 100), (60, 30), (60, 1_500)] {
        let body =
            format!(r#"{{"z":{},"a":{}1{}}}"#, json!(vec![0; values]), r#"{"a":"#.repeat(depth), "}".repeat(depth));
        assert!(checked(&compiled, &schema, &body).is_err());
    }
}
