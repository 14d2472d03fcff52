//! Converts between a [`PathMap`] and a [`PathRule`], whose parameters have names. Header rules and policies read those
//! names, so a conversion keeps them.

use super::{PathMap, PathPart, PathTarget, SLASH, TargetPiece, TextSet, decoded};
use crate::{path::PathRule, shape};
use resources::document::PathTemplate;
use std::collections::BTreeMap;

impl PathMap {
    pub fn of_rule(rule: &PathRule) -> Self {
        let (mut parts, mut indexes) = (Vec::new(), BTreeMap::new());
        for (text, parameter) in stretches(&rule.pattern) {
            parts.extend(text.into_iter().map(PathPart::Byte));
            let Some(parameter) = parameter else { continue };
            let name = parameter.trim_start_matches('*');
            let texts = rule.params.get(name).cloned();
            indexes.insert(name, parts.len());
            parts.push(match name == parameter {
                true => PathPart::Segment(texts.unwrap_or_else(|| TextSet::segment(1))),
                false => PathPart::Rest(texts.unwrap_or_else(TextSet::any)),
            });
        }
        let pieces = |template: &str| {
            let mut pieces = Vec::new();
            for (text, parameter) in stretches(template) {
                pieces.extend(text.into_iter().map(TargetPiece::Byte));
                if let Some(parameter) = parameter {
                    pieces.push(TargetPiece::Part(*indexes.get(parameter.trim_start_matches('*'))?));
                }
            }
            Some(pieces)
        };
        let target = match &rule.rewrite {
            _ if rule.is_doubtful => PathTarget::Unknown,
            Some(template) => pieces(template).map_or(PathTarget::Unknown, PathTarget::Pieces),
            None => PathTarget::Same,
        };
        Self::new(parts, target)
    }

    /// The rule for this part of the paths of `whole`.
    pub fn part_of(&self, whole: &PathRule) -> PathRule {
        let last = |pattern: &str| (pattern.matches('/').count(), pattern.rsplit('/').next().map(shape::of));
        let has_same_end = last(&self.pattern()) == last(&whole.pattern);
        let name = |index: usize| {
            let (_, name) = shape::parameters(&whole.pattern).find(|(place, _)| *place == self.place(index))?;
            // A rest that begins elsewhere has another value.
            (has_same_end || !whole.pattern.ends_with(&format!("*{name}}}"))).then(|| name.to_owned())
        };
        PathRule { rank: whole.rank, prefix: whole.prefix.clone(), ..self.rule(name) }
    }

    /// `given` names the parameter with an index. By default, that of the second segment is `p2`.
    pub fn rule(&self, given: impl Fn(usize) -> Option<String>) -> PathRule {
        let name = |index: usize| {
            given(index).unwrap_or_else(|| match self.parts.get(index) {
                Some(PathPart::Rest(_)) => "rest".to_owned(),
                _ => format!("p{}", self.place(index)),
            })
        };
        // The draft has its own response for a literal star.
        let is_valid = |text: &String| {
            PathTemplate::new(&text.replace('*', "x").replace("{x", "{*")).is_ok() || PathTemplate::new(text).is_ok()
        };
        let rewrite = self.template_with(&name).filter(|text| !self.is_unchanged() && is_valid(text));
        PathRule {
            params: self.tests_with(&name).into_iter().map(|(name, texts)| (name, texts.clone())).collect(),
            is_doubtful: rewrite.is_none() && !self.is_unchanged(),
            rewrite,
            ..PathRule::new(&self.pattern_with(&name))
        }
    }

    /// The number of the segment that has a part.
    fn place(&self, index: usize) -> usize {
        self.parts.iter().take(index).filter(|part| **part == SLASH).count()
    }
}

/// The literal texts of a pattern or template, decoded, each with the parameter that follows it.
fn stretches(text: &str) -> impl Iterator<Item = (Vec<u8>, Option<&str>)> {
    text.split_inclusive('}').map(|stretch| {
        let split = stretch.strip_suffix('}').and_then(|stretch| stretch.rsplit_once('{'));
        let (literal, name) = split.map_or((stretch, None), |(literal, name)| (literal, Some(name)));
        (decoded(&literal.replace('$', "%24")).unwrap_or_else(|| literal.into()), name)
    })
}
