//! Violations as reported to a client: the location, the rule, and the expected form. Values from the body are never
//! echoed. Text from the schema is truncated, because it may be long.

use crate::scan::{DEPTH_MAX, Flaw, VALUES_MAX};
use jsonschema::{
    ValidationError,
    error::{TypeKind, ValidationErrorKind},
};
use serde::Serialize;
use serde_json::Value;

/// Maximum length of a pointer, because member names come from the body.
const POINTER_BYTES_MAX: usize = 256;
/// Maximum length of the detail text.
const DETAIL_BYTES_MAX: usize = 256;

/// One validation error in a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The parameter; `None` for the body.
    #[serde(flatten)]
    pub parameter: Option<ParameterName>,
    /// The location in the parameter or body, as a JSON pointer; empty for the whole value.
    pub pointer: String,
    /// The schema keyword, or `json`, `duplicate`, `depth` or `size` for errors that do not depend on the schema.
    pub rule: String,
    /// Describes what is expected.
    pub detail: String,
}

/// A parameter that a document describes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ParameterName {
    /// The part of the request that holds the parameter.
    #[serde(rename = "in")]
    pub place: ParameterPlace,
    /// The parameter's name.
    #[serde(rename = "parameter")]
    pub name: String,
}

/// A part of a request that holds parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ParameterPlace {
    /// The path.
    Path,
    /// The query.
    Query,
    /// The headers.
    Header,
}

impl Violation {
    fn new(pointer: &str, rule: &str, detail: String) -> Self {
        Self {
            parameter: None,
            pointer: truncated(pointer.to_owned(), POINTER_BYTES_MAX),
            rule: rule.to_owned(),
            detail: truncated(detail, DETAIL_BYTES_MAX),
        }
    }

    pub(crate) fn parameter(rule: &str, detail: &str) -> Self {
        Self::new("", rule, detail.to_owned())
    }

    pub(crate) fn of_parameter(self, place: ParameterPlace, name: &str) -> Self {
        Self { parameter: Some(ParameterName { place, name: name.to_owned() }), ..self }
    }

    /// A JSON syntax error. Its message names what was expected, never the actual content.
    pub(crate) fn syntax(error: &serde_json::Error) -> Self {
        Self::new("", "json", error.to_string())
    }

    pub(crate) fn flaw(flaw: Flaw, error: &serde_json::Error) -> Self {
        let (rule, detail) = match flaw {
            Flaw::Duplicate => ("duplicate", "an object has a duplicate member".to_owned()),
            Flaw::Depth => ("depth", format!("is nested more than {DEPTH_MAX} levels deep")),
            Flaw::Values => ("size", format!("has more than {VALUES_MAX} values")),
        };
        Self::new("", rule, format!("{detail}, at line {} column {}", error.line(), error.column()))
    }

    pub(crate) fn too_complex() -> Self {
        Self::new(
            "",
            "size",
            "takes too many steps to validate: send fewer values, or nest them less deeply".to_owned(),
        )
    }

    pub(crate) fn of(error: &ValidationError<'_>) -> Self {
        Self::new(error.instance_path().as_str(), error.kind().keyword(), detail(error.kind()))
    }
}

/// Describes the schema's requirement, with specifics if they are short.
fn detail(kind: &ValidationErrorKind) -> String {
    use ValidationErrorKind as Kind;
    match kind {
        Kind::Type { kind: TypeKind::Single(wanted) } => format!("must be of type {wanted}"),
        Kind::Type { kind: TypeKind::Multiple(wanted) } => {
            let names: Vec<String> = wanted.iter().map(|wanted| wanted.to_string()).collect();
            format!("must be of type {}", names.join(" or "))
        }
        Kind::Required { property: Value::String(name) } => format!("{name:?} is missing"),
        Kind::AdditionalProperties { .. } | Kind::UnevaluatedProperties { .. } => {
            "has a member that the schema does not allow".to_owned()
        }
        Kind::AdditionalItems { .. } | Kind::UnevaluatedItems { .. } => {
            "has more items than the schema allows".to_owned()
        }
        Kind::Minimum { limit } => format!("must be at least {limit}"),
        Kind::Maximum { limit } => format!("must be at most {limit}"),
        Kind::ExclusiveMinimum { limit } => format!("must be more than {limit}"),
        Kind::ExclusiveMaximum { limit } => format!("must be less than {limit}"),
        Kind::MultipleOf { multiple_of } => format!("must be a multiple of {multiple_of}"),
        Kind::MinLength { limit } => format!("must have at least {limit} characters"),
        Kind::MaxLength { limit } => format!("must have at most {limit} characters"),
        Kind::MinItems { limit } => format!("must have at least {limit} items"),
        Kind::MaxItems { limit } => format!("must have at most {limit} items"),
        Kind::MinProperties { limit } => format!("must have at least {limit} members"),
        Kind::MaxProperties { limit } => format!("must have at most {limit} members"),
        Kind::Pattern { pattern } => format!("must match {pattern}"),
        Kind::Format { format } => format!("must be a valid {format}"),
        Kind::UniqueItems => "has a duplicate item".to_owned(),
        Kind::Enum { .. } | Kind::Constant { .. } => "must be a value that the schema lists".to_owned(),
        Kind::AnyOf { .. } | Kind::OneOfNotValid { .. } => "matches none of the alternatives".to_owned(),
        Kind::OneOfMultipleValid { .. } => "matches more than one of the alternatives".to_owned(),
        Kind::FalseSchema => "is not allowed".to_owned(),
        _ => "does not match the schema".to_owned(),
    }
}

fn truncated(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        let end = (0..=bytes_max).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
        text.truncate(end);
        text.push('…');
    }
    text
}
