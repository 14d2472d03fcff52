//! The validation settings of a route.

use machine::{Name, resource::Kind};
use serde::Serialize;

/// The document that requests are validated against, and what happens to invalid ones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RequestValidation {
    /// The schema or API that describes requests.
    #[serde(flatten)]
    pub description: RequestDescription,
    /// The prefix of the API's paths, such as `/v1` or empty, if it overrides the one in the API's document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_path: Option<String>,
    /// What happens to an invalid request.
    #[serde(skip_serializing_if = "ValidationMode::is_default")]
    pub mode: ValidationMode,
    /// What happens to an invalid upstream response. With `None`, responses are not validated.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub responses: Option<ValidationMode>,
}

/// A document that describes requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RequestDescription {
    /// A schema for every body.
    Body(Name),
    /// A whole API: paths, parameters and bodies.
    Api(Name),
}

/// What happens to an invalid request or response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ValidationMode {
    /// The message is rejected.
    #[default]
    Block,
    /// The message passes, and is counted and logged.
    Report,
}

impl RequestDescription {
    /// The kind and name of the document.
    #[must_use]
    pub const fn document(&self) -> (Kind, &Name) {
        match self {
            Self::Body(name) => (Kind::Schema, name),
            Self::Api(name) => (Kind::Api, name),
        }
    }

    /// The route field that names the document.
    #[must_use]
    pub const fn field(&self) -> &'static str {
        match self {
            Self::Body(_) => "validate.body",
            Self::Api(_) => "validate.api",
        }
    }
}

impl ValidationMode {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}
