//! Validates request bodies against JSON Schema. A schema is compiled once, when the configuration changes
//! ([`BodySchema::compile`]). A body is then validated from its raw bytes ([`BodySchema::check`]), without building a
//! tree of values.
//!
//! Bodies are untrusted. Input that two parsers could interpret differently, such as a duplicate member, is rejected
//! regardless of the schema. Depth and number of values are bounded ([`scan`]), and pattern matching takes linear time.
//! The validator's steps are bounded by the size of the body ([`metered`]).
//! Errors name locations and rules, never the body's values.

mod api;
mod budget;
mod charged_pattern;
mod folding;
mod listing;
mod metered;
mod open_matches;
mod scan;
mod violation;
mod wide_pattern;

pub use api::{ApiResponseRules, ApiRules, BodyRule, DescribedRequest, NotDescribed, UndescribedResponse};
pub use budget::CompileBudget;
pub use folding::case_folding_bytes;
pub use scan::{DEPTH_MAX, VALUES_MAX};
pub use violation::{ParameterName, ParameterPlace, Violation};

use budget::CompileMeter;
use jsonschema::{
    PatternOptions, ReferencingError, ValidationError, Validator,
    error::ValidationErrorKind,
    json::{JsonText, JsonTextNode},
};
use listing::ViolationsPerValue;
use metered::{ChargedPatterns, MeteredJson, RunLimits, STEP_BYTES};
use scan::Extent;
use serde_json::Value;
use std::sync::Arc;
use wide_pattern::SchemaPatterns;

/// Maximum violations reported to a client at once.
const VIOLATIONS_MAX: usize = 5;
/// Maximum values in a body for which several violations are listed. The validator collects all violations first, at a
/// few hundred bytes each. Larger bodies get at most one.
const LISTED_VALUES_MAX: usize = 4_096;
/// Maximum body depth at which violations are listed if each level multiplies the work.
const MULTIPLIED_DEPTH_MAX: usize = 4;
/// The steps that validating any body may take: a few milliseconds.
const STEPS_MIN: usize = 1_000_000;
/// Further steps for each value, and for each [`STEP_BYTES`] bytes. An ordinary schema takes fewer than ten, and one
/// that tries some hundred alternatives on every value still fits.
const STEPS_PER_VALUE: usize = 1_000;
/// Maximum schema depth, because each level uses stack during compilation.
const SCHEMA_DEPTH_MAX: usize = 64;
/// Maximum applicators per schema: keywords that apply another schema to the same value. They can all be nested in each
/// other, so their number determines the stack used per body level.
const APPLICATORS_MAX: usize = 2_000;
/// Stack used per nested schema application, sized for unoptimised builds, which use the most.
const FRAME_BYTES: usize = 2 * 1024;
/// Stack that must always remain free.
const RED_ZONE_BYTES: usize = 128 * 1024;
/// Stack size for compiling: enough for the deepest schema.
const COMPILE_STACK_BYTES: usize = 16 * 1024 * 1024;
/// Maximum size of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 1024 * 1024;

/// Keywords that apply a subschema to the same value.
const APPLICATORS: [&str; 12] = [
    "$ref",
    "$dynamicRef",
    "$recursiveRef",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "then",
    "else",
    "dependentSchemas",
    "dependencies",
];

/// A compiled schema.
#[derive(Debug)]
pub struct BodySchema {
    validator: Validator<MeteredJson>,
    /// Upper bound on the nested schemas applied to one value.
    nesting: usize,
    /// Whether combined schemas may be recursive. Listing violations can then take at least twice as long with each
    /// body level. The plain validity check is not affected.
    multiplies: bool,
    /// Whether the schema has `anyOf` or `oneOf`. Finding the first violation may then collect those of every
    /// alternative.
    has_alternatives: bool,
    violations: ViolationsPerValue,
    patterns: Option<Arc<SchemaPatterns>>,
}

/// Why a schema cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SchemaError {
    /// The location in the schema, as a JSON pointer; empty for the whole schema.
    pub pointer: String,
    /// What is wrong, for the author of the schema.
    pub message: String,
}

/// Why a body is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidBody {
    /// The body is not JSON, is JSON that is rejected regardless of the schema, or takes too many steps to validate.
    Unreadable(Violation),
    /// The body does not match the schema. Holds the first few violations, or none if finding them would be too
    /// expensive.
    Mismatch(Vec<Violation>),
}

impl BodySchema {
    /// Compiles a schema of draft 4, 6, 7, 2019-09 or 2020-12.
    ///
    /// # Errors
    /// The first error in the schema. External references are errors: nothing is ever fetched.
    pub fn compile(schema: &Value) -> Result<Self, SchemaError> {
        Self::compile_within(schema, &CompileMeter::default())
    }

    fn compile_within(schema: &Value, meter: &CompileMeter) -> Result<Self, SchemaError> {
        let mut shape = Shape::default();
        shape.measure(schema, 0);
        if shape.depth > SCHEMA_DEPTH_MAX {
            return Err(SchemaError::whole(format!("is nested more than {SCHEMA_DEPTH_MAX} levels deep")));
        }
        if shape.applicators > APPLICATORS_MAX {
            let count = shape.applicators;
            return Err(SchemaError::whole(format!(
                "too many references and combinations: {count} (maximum {APPLICATORS_MAX})"
            )));
        }
        stacker::maybe_grow(COMPILE_STACK_BYTES / 4, COMPILE_STACK_BYTES, || meter.spend_on_schema(schema, 0))?;
        let options = || {
            jsonschema::options_for::<MeteredJson>()
                .with_pattern_options(PatternOptions::regex().size_limit(PATTERN_BYTES_MAX))
                .with_pattern_cache(meter.patterns.clone())
                .offline()
                .should_validate_formats(true)
                // Both features would parse a string from the body as a regular expression or a nested document.
                .with_format("regex", |_: &str| true)
                .without_content_media_type_support("application/json")
        };
        let (patterns, validator) = stacker::grow(COMPILE_STACK_BYTES, || {
            let alone = |pattern: &str| options().build(&serde_json::json!({ "pattern": pattern })).ok();
            let patterns = meter.known_patterns.borrow_mut().of_schema(schema, alone);
            let charged = patterns.clone().filter(|patterns| !patterns.of_values.is_empty()).and_then(|patterns| {
                let options =
                    options().with_keyword("pattern", move |_, value, _| charged_pattern::keyword(&patterns, value));
                options.build(schema).ok()
            });
            // Only the validator's own keyword says where an invalid pattern is.
            (patterns, charged.map_or_else(|| options().build(schema), Ok))
        });
        let validator = validator.map_err(|error| SchemaError::of(schema, &error))?;
        let multiplies = shape.has_references && shape.has_combinations;
        Ok(Self {
            validator,
            nesting: shape.applicators + 1,
            multiplies,
            has_alternatives: shape.has_alternatives,
            violations: ViolationsPerValue::of(schema),
            patterns,
        })
    }

    /// Checks a body.
    ///
    /// # Errors
    /// [`InvalidBody`], with the locations of the violations.
    pub fn check(&self, body: &[u8]) -> Result<(), InvalidBody> {
        self.check_within(body, |_| true)
    }

    /// Checks a body, and lists several violations only if `reserve` grants the bytes that this may take.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn check_within(&self, body: &[u8], reserve: impl FnOnce(usize) -> bool) -> Result<(), InvalidBody> {
        let extent = scan::scan(body).map_err(InvalidBody::Unreadable)?;
        // `scan` has just accepted this body with the same grammar.
        let document = JsonText::parse(body).map_err(|error| InvalidBody::Unreadable(Violation::syntax(&error)))?;
        let stack = RED_ZONE_BYTES + (extent.depth + 1) * self.nesting * FRAME_BYTES;
        let steps = STEPS_MIN.saturating_add((extent.values + body.len() / STEP_BYTES).saturating_mul(STEPS_PER_VALUE));
        let limits = RunLimits { steps, bytes: usize::MAX, violation_bytes: 0, copy_factor: 0 };
        let _charged = self.patterns.as_ref().map(|patterns| ChargedPatterns::new(patterns, steps));
        stacker::maybe_grow(stack, stack, || match limits.run(document.root(), |root| self.validator.is_valid(root)) {
            Ok(true) => Ok(()),
            Ok(false) => Err(InvalidBody::Mismatch(self.list(document.root(), (extent, body.len()), limits, reserve))),
            Err(_) => Err(InvalidBody::Unreadable(Violation::too_complex())),
        })
    }

    /// The first violations of an invalid body, as far as they can be found within the limits.
    fn list(
        &self,
        root: JsonTextNode<'_>,
        (extent, bytes): (Extent, usize),
        limits: RunLimits,
        reserve: impl FnOnce(usize) -> bool,
    ) -> Vec<Violation> {
        if self.multiplies && extent.depth > MULTIPLIED_DEPTH_MAX {
            return Vec::new();
        }
        let needed = self.violations.listing_bytes(extent, bytes, self.has_alternatives);
        let reserved = needed.filter(|needed| extent.values <= LISTED_VALUES_MAX && reserve(*needed));
        let several = reserved.and_then(|reserved| {
            let limits = self.violations.limits(limits.steps, reserved, (extent, bytes), self.has_alternatives);
            let listed = limits.run(root, |root| {
                self.validator.iter_errors(root).take(VIOLATIONS_MAX).map(|error| Violation::of(&error)).collect()
            });
            listed.ok()
        });
        let first = || limits.run(root, |root| self.validator.validate(root).err().iter().map(Violation::of).collect());
        several.or_else(|| if self.has_alternatives { None } else { first().ok() }).unwrap_or_default()
    }
}

/// Whether a media type is JSON. The type must be in lower case and have no parameters.
#[must_use]
pub fn is_json(media: &str) -> bool {
    media == "application/json" || (media.starts_with("application/") && media.ends_with("+json"))
}

/// The properties of a schema that determine the cost of validation.
#[derive(Default)]
struct Shape {
    depth: usize,
    applicators: usize,
    has_references: bool,
    has_combinations: bool,
    has_alternatives: bool,
}

impl Shape {
    fn measure(&mut self, schema: &Value, depth: usize) {
        self.depth = self.depth.max(depth);
        if depth > SCHEMA_DEPTH_MAX {
            return;
        }
        match schema {
            Value::Array(items) => items.iter().for_each(|item| self.measure(item, depth + 1)),
            Value::Object(fields) => {
                for (name, value) in fields {
                    // A property may have such a name too. That only makes the estimate slightly too high.
                    if APPLICATORS.contains(&name.as_str()) {
                        self.applicators += 1;
                        let is_reference = name.starts_with('$');
                        self.has_references |= is_reference;
                        self.has_combinations |= !is_reference;
                    }
                    self.has_alternatives |= matches!(name.as_str(), "anyOf" | "oneOf");
                    self.measure(value, depth + 1);
                }
            }
            _ => {}
        }
    }
}

impl SchemaError {
    const fn whole(message: String) -> Self {
        Self { pointer: String::new(), message }
    }

    fn of(schema: &Value, error: &ValidationError<'_>) -> Self {
        match error.kind() {
            ValidationErrorKind::Referencing(ReferencingError::Unretrievable { uri, .. }) => Self {
                pointer: reference_to(schema, uri, "").unwrap_or_default(),
                message: format!(
                    "{uri:?} is outside of the schema, and nothing is fetched: put it under $defs and write \"#/$defs/NAME\""
                ),
            },
            ValidationErrorKind::Referencing(ReferencingError::PointerToNowhere { pointer }) => Self {
                pointer: reference_to(schema, pointer, "").unwrap_or_default(),
                message: format!("unresolved reference {pointer:?} in the schema"),
            },
            ValidationErrorKind::Format { format } if format == "regex" => Self {
                pointer: error.instance_path().as_str().to_owned(),
                message: format!(
                    "{error}, or too large for one: use no look-around or back-reference, and replace large counted \
                     repetitions by maxLength"
                ),
            },
            _ => Self { pointer: error.instance_path().as_str().to_owned(), message: error.to_string() },
        }
    }
}

/// Finds the JSON pointer of a reference to `target`, which is a pointer or a URI. The reference may contain only the
/// end of the URI.
fn reference_to(schema: &Value, target: &str, pointer: &str) -> Option<String> {
    let below = |name: &str, value: &Value| {
        let pointer = format!("{pointer}/{}", name.replace('~', "~0").replace('/', "~1"));
        match value {
            Value::String(text) if matches!(name, "$ref" | "$dynamicRef" | "$recursiveRef" | "$schema") => {
                let (address, fragment) = text.split_once('#').unwrap_or((text, ""));
                let leads_there = if address.is_empty() { fragment == target } else { target.ends_with(address) };
                leads_there.then_some(pointer)
            }
            _ => reference_to(value, target, &pointer),
        }
    };
    match schema {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| below(name, value)),
        Value::Array(items) => items.iter().enumerate().find_map(|(index, value)| below(&index.to_string(), value)),
        _ => None,
    }
}

#[cfg(test)]
mod fan_out;
#[cfg(test)]
mod tests;
