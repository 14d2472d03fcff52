//! Masks values in JSON while it streams: fields by their path, and e-mail addresses, IBANs and card numbers wherever they
//! stand. All else stays as it was sent, byte for byte. What cannot be read is an error and never passes: a value must not
//! escape because a server writes JSON in an odd way.
//!
//! [`MaskRules`] are what a route says, [`MaskRules::masker`] is one answer's way through them.

mod events;
mod find;
mod hash;
mod json;

pub use find::ValueKind;
pub use hash::HASH_KEY_BYTES_MIN;
pub use json::{HELD_BYTES_MAX, JsonMasker};

use events::EventMasker;
use hash::HashKey;
use smallvec::SmallVec;
use std::{borrow::Cow, fmt, str::FromStr};

/// Rules of one route: a bit for each.
pub const RULES_MAX: usize = 64;
/// What stands for a value of which nothing may be shown.
const COVER: &str = "***";

/// What is masked, for whom not, and by what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaskRule {
    /// Values at these places.
    pub fields: Vec<FieldPath>,
    /// Values of these kinds, wherever they stand.
    pub find: Vec<ValueKind>,
    /// Header fields of answers, by their names in lower case.
    pub headers: Vec<String>,
    /// What stands there instead.
    pub with: Replacement,
}

/// Where a value stands: `customer.card`. `*` is any one name, `**` any number of them, none included. Elements of an array
/// are where the array is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldPath(Vec<PathSegment>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum PathSegment {
    Name(String),
    Any,
    Deep,
}

/// What stands in place of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replacement {
    /// This text.
    Text(String),
    /// Its last four characters, if it has more than eight.
    Last4,
    /// Its hash under a secret key: the same for the same value, and nothing that leads back to it.
    Hash,
}

/// Why an answer cannot be masked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MaskError {
    /// It is no JSON.
    #[error("it is not JSON")]
    NotJson,
    /// It ends too early.
    #[error("it ends within a value")]
    Truncated,
    /// Its values lie too deep in each other, or a name or an event is too long.
    #[error("it is nested too deep, or has a name or event that is too long")]
    TooLarge,
}

/// The rules of a route, each with the key of its hashes.
#[derive(Debug, Default)]
pub struct MaskRules(Vec<(MaskRule, HashKey)>);

/// What one answer goes through.
#[derive(Debug)]
pub enum Masker {
    /// One value of JSON, or several.
    Json(JsonMasker),
    /// Events (`text/event-stream`) with JSON in them.
    Events(EventMasker),
    /// Something that is not to pass at all.
    Nothing,
}

/// Places in patterns that the names so far have led to: the pattern, and its next segment.
type Positions = SmallVec<[(u16, u16); 4]>;

impl MaskRules {
    /// At most [`RULES_MAX`]; those behind are ignored.
    #[must_use]
    pub fn new(mut rules: Vec<MaskRule>) -> Self {
        rules.truncate(RULES_MAX);
        Self(rules.into_iter().map(|rule| (rule, HashKey::default())).collect())
    }

    /// Gives a rule the key of its hashes, or takes it away: until there is one, such values are covered. Whether that changes what
    /// the rule does, or it is the first that it is told.
    pub fn set_key(&self, rule: usize, key: Option<&[u8]>) -> bool {
        self.0.get(rule).is_some_and(|(_, held)| held.set(key))
    }

    /// The rules that are about bodies, a bit for each.
    #[must_use]
    pub fn of_bodies(&self) -> u64 {
        let of_bodies =
            |(_, (rule, _)): &(usize, &(MaskRule, HashKey))| !rule.fields.is_empty() || !rule.find.is_empty();
        self.0.iter().enumerate().filter(of_bodies).fold(0, |bits, (index, _)| bits | 1 << index)
    }

    /// The header fields that are masked by those of the rules that are in `active`, and by which.
    pub fn headers(&self, active: u64) -> impl Iterator<Item = (&str, usize)> {
        self.active(active).flat_map(|(index, rule)| rule.headers.iter().map(move |name| (name.as_str(), index)))
    }

    /// What stands for a value by a rule.
    #[must_use]
    pub fn replacement<'v>(&'v self, rule: usize, value: &'v str) -> Cow<'v, str> {
        self.0.get(rule).map_or(COVER.into(), |(rule, key)| rule.with.of(value, key))
    }

    /// A path for a log, with all covered that any rule looks for: who reads logs is no caller with a role. None if nothing is found.
    #[must_use]
    pub fn logged(&self, path: &str) -> Option<String> {
        if !self.finds(u64::MAX) {
            return None;
        }
        let segments: Vec<(&str, Option<String>)> =
            path.split('/').map(|segment| (segment, self.replaced(u64::MAX, segment))).collect();
        let is_found = segments.iter().any(|(_, covered)| covered.is_some());
        let texts = segments.iter().map(|(segment, covered)| covered.as_deref().unwrap_or(segment));
        is_found.then(|| texts.collect::<Vec<_>>().join("/"))
    }

    /// What an answer of this media type goes through, by those of the rules that are in `active` (a bit for each); none if it
    /// cannot be read.
    #[must_use]
    pub fn masker(self: &std::sync::Arc<Self>, active: u64, content_type: &str) -> Option<Masker> {
        let essence = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        let masker = || JsonMasker::new(std::sync::Arc::clone(self), active);
        match essence.as_str() {
            "text/event-stream" => Some(Masker::Events(EventMasker::new(masker()))),
            "application/json" | "text/json" | "application/x-ndjson" | "application/jsonl" => {
                Some(Masker::Json(masker()))
            }
            other => other.ends_with("+json").then(|| Masker::Json(masker())),
        }
    }

    fn get(&self, rule: usize) -> Option<&MaskRule> {
        self.0.get(rule).map(|(rule, _)| rule)
    }

    fn active(&self, active: u64) -> impl Iterator<Item = (usize, &MaskRule)> {
        let rules = self.0.iter().map(|(rule, _)| rule).enumerate();
        rules.filter(move |(index, _)| active & (1 << index) != 0)
    }

    /// Whether any of these rules looks into texts.
    fn finds(&self, active: u64) -> bool {
        self.active(active).any(|(_, rule)| !rule.find.is_empty())
    }

    /// A text with all that is found in it replaced; none if nothing is.
    fn replaced(&self, active: u64, text: &str) -> Option<String> {
        let mut changed: Option<String> = None;
        for (index, rule) in self.active(active) {
            let text = changed.as_deref().unwrap_or(text);
            let found = find::find(&rule.find, text);
            if found.is_empty() {
                continue;
            }
            let mut new = String::with_capacity(text.len());
            let mut end = 0;
            for range in found {
                new.push_str(text.get(end..range.start).unwrap_or_default());
                new.push_str(&self.replacement(index, text.get(range.clone()).unwrap_or_default()));
                end = range.end;
            }
            new.push_str(text.get(end..).unwrap_or_default());
            changed = Some(new);
        }
        changed
    }

    /// Where all patterns of these rules begin. A pattern is known by its rule and its place there.
    fn roots(&self, active: u64) -> Positions {
        let of_rule = |(index, rule): (usize, &MaskRule)| {
            (0..rule.fields.len()).filter_map(move |field| Some((u16::try_from((index << 8) | field).ok()?, 0)))
        };
        self.active(active).flat_map(of_rule).collect()
    }

    /// Where a name leads, and the rule that masks its value.
    fn step(&self, from: &Positions, name: &str) -> (Positions, Option<usize>) {
        let (mut to, mut masked) = (Positions::new(), None::<usize>);
        let mut add = |pattern: u16, next: u16, length: usize| {
            if usize::from(next) >= length {
                let rule = usize::from(pattern >> 8);
                masked = Some(masked.map_or(rule, |other| other.min(rule)));
            } else if !to.contains(&(pattern, next)) {
                to.push((pattern, next));
            }
        };
        for (pattern, first) in from {
            let rule = self.get(usize::from(pattern >> 8));
            let Some(FieldPath(path)) = rule.and_then(|rule| rule.fields.get(usize::from(pattern & 0xff))) else {
                continue;
            };
            let mut next = *first;
            while let Some(segment) = path.get(usize::from(next)) {
                match segment {
                    // It may stand for this name too, or be over.
                    PathSegment::Deep => {
                        add(*pattern, next, path.len());
                        next += 1;
                        if usize::from(next) == path.len() {
                            add(*pattern, next, path.len());
                        }
                        continue;
                    }
                    PathSegment::Any => add(*pattern, next + 1, path.len()),
                    PathSegment::Name(wanted) if wanted == name => add(*pattern, next + 1, path.len()),
                    PathSegment::Name(_) => {}
                }
                break;
            }
        }
        (to, masked)
    }
}

impl Masker {
    /// Takes the next piece of an answer, and adds to `out` what of it may pass already.
    ///
    /// # Errors
    /// Why nothing more may pass.
    pub fn push(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), MaskError> {
        match self {
            Self::Json(masker) => masker.push(piece, out),
            Self::Events(masker) => masker.push(piece, out),
            Self::Nothing => Ok(()),
        }
    }

    /// Adds what was held back, when the answer has ended.
    ///
    /// # Errors
    /// If it ended too early.
    pub fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), MaskError> {
        match self {
            Self::Json(masker) => masker.finish(out),
            Self::Events(masker) => masker.finish(out),
            Self::Nothing => Ok(()),
        }
    }
}

impl Replacement {
    fn of(&self, value: &str, key: &HashKey) -> Cow<'_, str> {
        match self {
            Self::Text(text) => text.into(),
            Self::Hash => key.hash(value).map_or(COVER.into(), Into::into),
            Self::Last4 => match value.char_indices().rev().nth(3) {
                Some((at, _)) if value.chars().nth(8).is_some() => {
                    format!("{COVER}{}", value.get(at..).unwrap_or_default()).into()
                }
                _ => COVER.into(),
            },
        }
    }

    /// What stands for something that is no text, or too long to be looked at.
    fn cover(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::Last4 | Self::Hash => COVER,
        }
    }
}

impl FromStr for FieldPath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const NAMES_MAX: usize = 32;
        const NAME_BYTES_MAX: usize = 256;
        let segments: Vec<PathSegment> = text
            .split('.')
            .map(|name| match name {
                "*" => PathSegment::Any,
                "**" => PathSegment::Deep,
                name => PathSegment::Name(name.to_owned()),
            })
            .collect();
        let is_name = |segment: &PathSegment| match segment {
            PathSegment::Name(name) => !name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.contains('*'),
            PathSegment::Any | PathSegment::Deep => true,
        };
        let is_some = segments.iter().any(|segment| *segment != PathSegment::Deep) || text == "**";
        if segments.len() > NAMES_MAX || !segments.iter().all(is_name) || !is_some {
            return Err(format!("{text:?} is not the path of a field: write customer.card, *.card or **.card"));
        }
        Ok(Self(segments))
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, segment) in self.0.iter().enumerate() {
            let dot = if index == 0 { "" } else { "." };
            match segment {
                PathSegment::Name(name) => write!(f, "{dot}{name}")?,
                PathSegment::Any => write!(f, "{dot}*")?,
                PathSegment::Deep => write!(f, "{dot}**")?,
            }
        }
        Ok(())
    }
}

impl From<String> for Replacement {
    fn from(text: String) -> Self {
        match text.as_str() {
            "last4" => Self::Last4,
            "hash" => Self::Hash,
            _ => Self::Text(text),
        }
    }
}

impl fmt::Display for Replacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text(text) => text,
            Self::Last4 => "last4",
            Self::Hash => "hash",
        })
    }
}
