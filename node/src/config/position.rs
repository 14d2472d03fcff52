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

/// The file's name, with the line and column of a setting if the file has it.
pub(super) fn of_setting(setting: &str, file: &Path, text: &str) -> String {
    let offset = DeTable::parse(text).ok().and_then(|table| offset_of(table.get_ref(), setting));
    let found = offset.map(|offset| place(text, offset)).map(|(line, column)| format!(":{line}:{column}"));
    format!("{}{}", file.display(), found.unwrap_or_default())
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
    let message = units::text::escaped_line(in_plain_words(message).trim_end());
    format!("{}{}", message, resources::tree::lookalike_note(line).unwrap_or_default())
}

/// Replaces the name of a Rust type in a message, and says what to write instead of a number in quotes.
fn in_plain_words(message: &str) -> String {
    let Some((found, kind)) = message.trim_end().rsplit_once(", expected ") else { return message.to_owned() };
    let largest = match kind {
        "u8" => u64::from(u8::MAX),
        "u16" => u64::from(u16::MAX),
        "u32" => u64::from(u32::MAX),
        "u64" | "usize" => u64::MAX,
        _ => return message.to_owned(),
    };
    let quoted = found.strip_prefix("invalid type: string ").map(|text| text.trim_matches('"'));
    match quoted.and_then(|text| text.parse::<u64>().ok()) {
        Some(number) => format!("must be a number without quotes: write {number}"),
        None => format!("{found}, expected a whole number from 0 to {largest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_in_quotes_is_explained_without_rust_types() {
        let error = |value: &str| {
            parse(Path::new("node.toml"), &format!("[gateway]\nrequests_max = {value}\n")).err().unwrap().to_string()
        };
        assert!(error("\"1500\"").ends_with("must be a number without quotes: write 1500"));
        assert!(error("-1").ends_with("expected a whole number from 0 to 4294967295"));
        assert!(error("1\n\"x\\nNo changes.\" = 1").contains(r"x\nNo changes."));
    }
}
