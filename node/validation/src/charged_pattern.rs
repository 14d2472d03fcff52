//! The keyword `pattern` in a schema with [wide patterns](crate::wide_pattern). The validator does not say which pattern
//! it applies to a text, so this takes the keyword's place: it charges the search, and then lets the validator run it.

use crate::{metered::MeteredJson, wide_pattern::SchemaPatterns};
use jsonschema::{Keyword, ValidationError, Validator, json::Json};
use serde_json::Value;
use std::sync::Arc;

type MeteredValue<'i> = <MeteredJson as Json>::Node<'i>;

/// One pattern of a schema.
#[derive(Clone, Debug)]
pub(crate) struct ChargedPattern {
    /// A validator for this pattern alone.
    pub(crate) search: Arc<Validator<MeteredJson>>,
    /// Its place among the schema's wide patterns, if it is one.
    pub(crate) place: Option<usize>,
}

/// The keyword for a value of `pattern`.
pub(crate) fn keyword(
    patterns: &SchemaPatterns,
    value: &Value,
) -> Result<Box<dyn for<'i> Keyword<'i, MeteredJson>>, ValidationError<'static>> {
    match value.as_str().and_then(|pattern| patterns.of_values.get(pattern)) {
        Some(known) => Ok(Box::new(known.clone())),
        None => Err(ValidationError::schema("invalid pattern")),
    }
}

impl<'i> Keyword<'i, MeteredJson> for ChargedPattern {
    fn validate(&self, value: MeteredValue<'i>) -> Result<(), ValidationError<'i>> {
        self.place.into_iter().for_each(|place| value.spend_on_search(place));
        self.search.validate(value).inspect_err(|_| value.spend_on_copy())
    }

    fn is_valid(&self, value: MeteredValue<'i>) -> bool {
        self.place.into_iter().for_each(|place| value.spend_on_search(place));
        self.search.is_valid(value)
    }
}
