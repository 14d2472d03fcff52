//! Asks Quorate's own planner about one piece of the file, and remembers the result for the next translation.
//!
//! A piece has no names of its own object in it, so equal rules of many routes share one check.

use resources::ResourceKind;
use serde_json::Value;
use std::{collections::HashMap, fmt::Write};

/// Maximum bytes of a piece. A resource may have 256 KiB, and is made of a few pieces.
const PIECE_BYTES_MAX: usize = 64 * 1024;
/// The same for one without routes, which may have a bundle of all public CAs.
const BUNDLE_BYTES_MAX: usize = 240 * 1024;

/// The results of checks, by their text.
#[derive(Default)]
pub(crate) struct PlannerChecks {
    used: HashMap<String, Result<(), String>>,
    earlier: HashMap<String, Result<(), String>>,
    /// The feature level that the results hold for.
    level: u32,
}

impl PlannerChecks {
    /// Begins a translation.
    pub(crate) fn use_level(&mut self, level: u32) {
        if self.level != level {
            *self = Self { level, ..Self::default() };
        }
    }

    /// Checks a small resource file. An error is the first one, with its field.
    pub(crate) fn file(&mut self, file: &Value) -> Result<(), String> {
        let (level, most) = (self.level, if file.get("routes").is_some() { PIECE_BYTES_MAX } else { BUNDLE_BYTES_MAX });
        self.cached(text(file), |text| {
            if text.len() > most {
                return Err(format!("too large: {} bytes (maximum {most})", text.len()));
            }
            let errors = match resources::parse("", text) {
                Ok(file) if level_of(&file) > level => {
                    return Err("it needs a later feature level: run `quoratectl cluster finalize-upgrade`".to_owned());
                }
                Ok(file) => file.offline_errors(),
                Err(errors) => errors,
            };
            let Some(error) = errors.first() else { return Ok(()) };
            // The section and the name are those of the piece.
            Err(match error.field.splitn(3, '.').nth(2) {
                Some(field) => format!("{field}: {}", error.message),
                None => error.message.clone(),
            })
        })
    }

    /// Runs a check that depends only on its text.
    pub(crate) fn cached(
        &mut self,
        text: String,
        check: impl FnOnce(&str) -> Result<(), String>,
    ) -> Result<(), String> {
        let earlier = &mut self.earlier;
        self.used.entry(text).or_insert_with_key(|text| earlier.remove(text).unwrap_or_else(|| check(text))).clone()
    }

    /// Ends a translation, so that the memory follows the objects that exist.
    pub(crate) fn forget_unused(&mut self) {
        self.earlier = std::mem::take(&mut self.used);
    }
}

fn level_of(file: &resources::ResourceFile) -> u32 {
    let levels = file.resources.iter().map(|((kind, _), resource)| match kind {
        ResourceKind::Document(kind) => resources::fields_level(*kind, resource.json().as_bytes()),
        ResourceKind::Consumer => 0,
    });
    levels.max().unwrap_or_default()
}

/// JSON on one line that a YAML parser reads alike. YAML rejects or folds some characters that JSON leaves unescaped.
pub(crate) fn text(value: &Value) -> String {
    let json = value.to_string();
    if json.is_ascii() && !json.contains('\u{7f}') {
        return json;
    }
    json.chars().fold(String::new(), |mut text, letter| {
        match letter {
            // Writing to a string cannot fail.
            '\u{7f}'..='\u{ffff}' => drop(write!(text, "\\u{:04x}", u32::from(letter))),
            _ => text.push(letter),
        }
        text
    })
}
