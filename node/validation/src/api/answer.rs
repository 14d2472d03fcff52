//! An API's response rules, by operation, status and media type. They are compiled separately from the request rules,
//! because few routes validate responses.

use super::{
    COMPILE_STACK_BYTES,
    body::{BodyRule, MediaSchemas},
    is_3_0, methods, path_items,
    place::DocumentNode,
    schema::{MessageSide, SchemaCompiler},
};
use crate::{SchemaError, budget::CompileMeter};
use serde_json::Value;

/// The compiled response rules of an API.
#[derive(Debug)]
pub struct ApiResponseRules(Vec<Vec<(StatusRange, MediaSchemas)>>);

/// A response that the document does not describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UndescribedResponse;

/// `200`, `2XX`, `default`; the most specific first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StatusRange {
    One(u16),
    /// All statuses with this first digit.
    Hundred(u16),
    All,
}

impl ApiResponseRules {
    /// Compiles the responses of an OpenAPI document.
    ///
    /// # Errors
    /// The first part of the document that is invalid or cannot be checked.
    pub fn compile(document: &Value) -> Result<Self, SchemaError> {
        Self::compile_within(document, &CompileMeter::default())
    }

    pub(crate) fn compile_within(document: &Value, meter: &CompileMeter) -> Result<Self, SchemaError> {
        stacker::grow(COMPILE_STACK_BYTES, || Self::read(&DocumentNode::root(document, meter)))
    }

    fn read(document: &DocumentNode<'_>) -> Result<Self, SchemaError> {
        let mut schemas = SchemaCompiler::new(is_3_0(document)?, MessageSide::Server);
        let mut operations = Vec::new();
        for (_, item) in path_items(document)? {
            for (_, operation) in methods(&item.resolved()?)? {
                let mut answers = Vec::new();
                for (status, answer) in operation.member("responses")?.into_iter().flat_map(DocumentNode::members) {
                    if status.starts_with("x-") {
                        continue;
                    }
                    let range =
                        StatusRange::new(status).ok_or_else(|| answer.wrong("must be a status, 2XX or default"))?;
                    answers.push((range, MediaSchemas::read(&answer.resolved()?, &mut schemas)?));
                }
                answers.sort_by_key(|(range, _)| *range);
                operations.push(answers);
            }
        }
        Ok(Self(operations))
    }

    pub(super) fn rule(&self, operation: usize, status: u16, media: &str) -> Result<BodyRule<'_>, UndescribedResponse> {
        let mut answers = self.0.get(operation).into_iter().flatten();
        let (_, content) = answers.find(|(range, _)| range.takes(status)).ok_or(UndescribedResponse)?;
        Ok(content.rule(media))
    }
}

impl StatusRange {
    fn new(text: &str) -> Option<Self> {
        match text.as_bytes() {
            b"default" => Some(Self::All),
            [first @ b'1'..=b'5', b'X' | b'x', b'X' | b'x'] => Some(Self::Hundred(u16::from(first - b'0'))),
            [b'1'..=b'9', _, _] => text.parse().ok().map(Self::One),
            _ => None,
        }
    }

    const fn takes(self, status: u16) -> bool {
        match self {
            Self::One(one) => one == status,
            Self::Hundred(first) => first == status / 100,
            Self::All => true,
        }
    }
}
