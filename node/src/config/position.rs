//! Finds the place and the cause of an error in a settings file.

use super::{ConfigError, parse, place, settle};
use std::path::Path;
use toml::de::{DeTable, DeValue};

/// Adds the line and column to the error of a setting, if the file causes it. A flag or a variable may do so instead.
pub(super) fn in_file(error: ConfigError, file: &Path, text: &str) -> ConfigError {
    let ConfigError::Setting { setting, .. } = &error else { return error };
    let message = error.to_string();
    let is_of_file = parse(file, text).and_then(settle).is_err_and(|alone| alone.to_string() == message);
    let table = DeTable::parse(text).ok().filter(|_| is_of_file);
    let Some(offset) = table.and_then(|table| offset_of(table.get_ref(), setting)) else { return error };
    let (line, column) = place(text, offset);
    ConfigError::Invalid { file: file.to_owned(), line, column, message }
}

/// Where the value of a setting such as `cluster.bind` begins.
fn offset_of(table: &DeTable<'_>, setting: &str) -> Option<usize> {
    let (name, rest) = setting.split_once('.').unwrap_or((setting, ""));
    let (_, value) = table.iter().find(|(key, _)| key.get_ref() == name)?;
    match value.get_ref() {
        DeValue::Table(inner) if !rest.is_empty() => offset_of(inner, rest),
        _ => Some(value.span().start),
    }
}

/// The parser's message for a line, with a cause that is hard to see.
pub(super) fn explained(message: &str, text: &str, line: usize) -> String {
    let line = text.lines().nth(line.saturating_sub(1)).unwrap_or_default();
    format!("{message}{}", resources::tree::lookalike_note(line).unwrap_or_default())
}
