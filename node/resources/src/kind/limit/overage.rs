//! `overage`: what a quota admits after its amount and the subject's credit. The core enforces it and books it.

use super::{LimitMode, Scope, plans::UNLIMITED};
use crate::{
    field::FieldShape as Is,
    read::{DocumentReader, Fields, Path},
    tree::Value,
};
use machine::{cap::LIMIT_TOKENS_MAX, limit::Rule};
use serde::{Serialize, Serializer};

pub(super) const SHAPE: Is = Is::Either(&[Is::Integer(0, LIMIT_TOKENS_MAX), Is::Choice(&[UNLIMITED])]);

/// How much a quota admits beyond its amount in each window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Overage(u64);

impl Overage {
    /// No bucket holds more than this, so the largest number means the same.
    const UNLIMITED: Self = Self(LIMIT_TOKENS_MAX);

    /// The tokens to add to the amount.
    pub const fn tokens(self) -> u64 {
        self.0
    }

    /// Whether the quota never rejects.
    pub fn is_unlimited(self) -> bool {
        self == Self::UNLIMITED
    }
}

impl Serialize for Overage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.is_unlimited() { serializer.serialize_str(UNLIMITED) } else { serializer.serialize_u64(self.0) }
    }
}

/// Why such a limit and its plans cannot have an overage.
pub(super) fn misfit(rule: Option<Rule>, scope: Scope, mode: LimitMode) -> Option<&'static str> {
    match (rule, scope, mode) {
        (Some(Rule::Rate(_)), ..) => Some("applies only to a quota: raise the rate or its burst"),
        (Some(Rule::InFlight(_)), ..) => Some("applies only to a quota: remove it, or raise in_flight"),
        (_, Scope::Node, _) => Some("does not apply with scope: node, whose use the cluster does not record"),
        (.., LimitMode::Shadow) => Some("does not apply with mode: shadow, which admits every request: remove it"),
        _ => None,
    }
}

impl DocumentReader<'_> {
    /// Reads the field `overage` of a limit or a plan. With a `misfit`, the field is an error.
    pub(super) fn overage(&mut self, fields: &Fields<'_>, path: &Path<'_>, misfit: Option<&str>) -> Option<Overage> {
        self.field(fields, path, "overage", |reader, node, path| {
            if let Some(message) = misfit {
                reader.wrong(node.position, path, message);
                return None;
            }
            let tokens = match &node.value {
                Value::Text(text) => (text == UNLIMITED).then_some(LIMIT_TOKENS_MAX),
                _ => u64::try_from(reader.integer(node, path)?).ok().filter(|tokens| *tokens <= LIMIT_TOKENS_MAX),
            };
            if tokens.is_none() {
                let message = format!("must be unlimited, or a number from 0 to {LIMIT_TOKENS_MAX} for each window");
                reader.wrong(node.position, path, message);
            }
            tokens.map(Overage)
        })
    }
}
