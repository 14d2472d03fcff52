//! Fills in environment variables before a configuration is parsed, as the gateways and `envsubst` do. Only the
//! variables that the operator names are read, so a configuration cannot copy others into the output.

mod defaults;
pub mod pem;
mod template;

pub use defaults::without_secret_defaults;

use crate::TEXT_BYTES_MAX;
use std::collections::BTreeMap;

/// Replaces each reference to one of these variables with its value. Values are not searched for references.
///
/// # Errors
/// If the result is too large.
pub fn fill(text: &str, values: &BTreeMap<String, String>) -> Result<String, String> {
    if values.is_empty() {
        return Ok(text.to_owned());
    }
    let mut filled = String::new();
    let mut rest = text;
    while let Some((before, from)) = rest.find(['$', '{']).and_then(|at| rest.split_at_checked(at)) {
        let unchanged = || from.split_at_checked(1).map(|(first, after)| (first.to_owned(), after));
        let (value, after) = reference(from, values).or_else(unchanged).unwrap_or_default();
        filled.extend([before, &value]);
        rest = after;
        if filled.len() > TEXT_BYTES_MAX {
            return Err(format!("file is too large with its variables (maximum {TEXT_BYTES_MAX} bytes)"));
        }
    }
    Ok(filled + rest)
}

/// Whether a text has a reference that was not filled in. `${1}` and `$name` are left to rewrites and header templates.
pub fn has_variable(text: &str) -> bool {
    let is_name = |rest: &str| rest.starts_with(|first: char| first == '{' || first.is_ascii_uppercase());
    let reads_environment = |rest: &str| {
        let action = rest.split("}}").next().unwrap_or(rest);
        action.split(|letter: char| letter.is_whitespace() || "(-".contains(letter)).any(|word| word.starts_with("env"))
    };
    text.split("${").skip(1).any(is_name)
        || text.split("{{").skip(1).any(reads_environment)
        || ["$env://", "$ENV://", "$secret://", "{vault://"].iter().any(|open| text.contains(open))
}

/// Like [`has_variable`], for a text in which `$name` is no part of a rewrite or a header template.
pub fn has_placeholder(text: &str) -> bool {
    has_reference(text, true)
}

/// Like [`has_placeholder`], for a text that may be one of nginx's variables, such as `$host`.
pub fn has_upper_case_placeholder(text: &str) -> bool {
    has_reference(text, false)
}

/// `takes_whole` says whether a text that is only `$name` counts in any case.
fn has_reference(text: &str, takes_whole: bool) -> bool {
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let is_reference = |(at, _): (usize, &str)| {
        let (before, after) = text.split_at(at);
        let name = after.get(1..).unwrap_or_default().trim_start_matches('{');
        let (name, rest) = name.split_at(name.find(|letter| !is_of_name(letter)).unwrap_or(name.len()));
        let is_all = takes_whole && before.is_empty() && matches!(rest, "" | "}");
        // Inside a word, as in a password's hash, a dollar sign is an ordinary character.
        let is_shouted = !before.ends_with(is_of_name) && !name.contains(|letter: char| letter.is_ascii_lowercase());
        name.starts_with(char::is_alphabetic) && (is_all || is_shouted)
    };
    has_variable(text) || text.match_indices('$').any(is_reference)
}

/// The value of the reference at the start of a text, and the text after it.
fn reference<'t>(text: &'t str, values: &BTreeMap<String, String>) -> Option<(String, &'t str)> {
    // Kong's vault writes the name in lower case, and with hyphens for underscores.
    if let Some(inside) = text.strip_prefix("{vault://env/") {
        let after = inside.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || "_-".contains(letter));
        let name = inside.strip_suffix(after)?.replace('-', "_").to_ascii_uppercase();
        return Some((values.get(&name)?.clone(), after.strip_prefix('}')?));
    }
    if let Some(rest) = text.strip_prefix("${{") {
        // APISIX writes a name and its default, and decK a Go template.
        let (inside, after) = enclosed(rest, "}}")?;
        let name = inside.split(":=").next().unwrap_or(inside).trim();
        return Some((values.get(name).cloned().or_else(|| template::evaluate(inside, values))?, after));
    }
    if let Some(rest) = text.strip_prefix("{{") {
        let (inside, after) = enclosed(rest, "}}")?;
        return Some((template::evaluate(inside, values)?, after));
    }
    if let Some(rest) = text.strip_prefix("${") {
        let (inside, after) = enclosed(rest, "}")?;
        return Some((of_shell(inside, values)?, after));
    }
    let (name, after) = split_name(["$env://", "$ENV://", "$"].iter().find_map(|open| text.strip_prefix(open))?);
    Some((values.get(name)?.clone(), after))
}

/// The value of the text between a shell's `${` and `}`: `NAME`, `NAME:-default` or `NAME:?message`.
fn of_shell(inside: &str, values: &BTreeMap<String, String>) -> Option<String> {
    let (name, rest) = split_name(inside);
    let value = values.get(name)?;
    match [":-", ":="].iter().find_map(|sign| rest.strip_prefix(sign)) {
        Some(default) if value.is_empty() => Some(default.to_owned()),
        None if !rest.is_empty() && !rest.starts_with(['-', '=', '?']) && !rest.starts_with(":?") => None,
        _ => Some(value.clone()),
    }
}

/// Splits a text at `close`. The search ends at a line break or a `{`, so no text is searched again and again.
fn enclosed<'t>(text: &'t str, close: &str) -> Option<(&'t str, &'t str)> {
    let (inside, rest) = text.split_at(text.find(['\n', '{', '}'])?);
    Some((inside, rest.strip_prefix(close)?))
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_').unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The text before and after a variable's name.
    const FORMS: [(&str, &str); 13] = [
        ("${{ env \"", "\" }}"),
        ("{{ env \"", "\"}}"),
        ("{{env \"", "\" | default \"x\"}}"),
        ("{{ default `x` (env `", "`) }}"),
        ("{{ or (env \"", "\") \"x\" | trim }}"),
        ("${{ ", " }}"),
        ("${{", "}}"),
        ("${{", ":=x}}"),
        ("${", "}"),
        ("$env://", ""),
        ("$ENV://", ""),
        ("$", ""),
        ("{{  env  \"", "\"  }}"),
    ];

    #[test]
    fn every_form_of_reference_is_filled_in() {
        let values = BTreeMap::from([("A".to_owned(), "a".to_owned()), ("E".to_owned(), String::new())]);
        for (open, close) in FORMS {
            assert_eq!(fill(&format!("<{open}A{close}>"), &values).unwrap(), "<a>", "{open}");
            let other = format!("{open}B{close}");
            assert_eq!(fill(&other, &values).unwrap(), other);
        }
        let text = r#"{{ env "E" | default "x" | upper | quote }} ${E:-y} ${E-y}. ${{E:=y}}."#;
        assert_eq!(fill(text, &values).unwrap(), r#""X" y . ."#);
        for text in [r#"{{ env "A" | b64enc }}"#, r#"{{ if env "A" }}"#, r#"{{ env "A }}"#, "${A%x}", "{{ é }}"] {
            assert_eq!(fill(text, &values).unwrap(), text);
        }
    }

    #[test]
    fn every_form_of_reference_is_a_placeholder() {
        for (open, close) in FORMS {
            for text in [format!("{open}name{close}"), format!("team-{open}NAME{close}.example")] {
                assert!(has_placeholder(&text), "{text}");
            }
        }
        for text in ["$1", "/${1}", "^/a$", "X-Client: $remote_addr", "ann:$apr1$SALT$HASH", "$(consumer)"] {
            assert!(!has_placeholder(text), "{text}");
        }
    }

    #[test]
    fn only_named_variables_are_filled_in() {
        let values = BTreeMap::from([("A".to_owned(), "$B".to_owned()), ("B".to_owned(), "b".to_owned())]);
        let text = r#"${{ env "B" }} {{ env "B" }} ${{B}} ${B} $env://B $B/é $A $BB ${C} ${B {"#;
        assert_eq!(fill(text, &values).unwrap(), "b b b b b b/é $B $BB ${C} ${B {");
        assert_eq!(fill("{vault://env/b} {vault://env/b/c}", &values).unwrap(), "b {vault://env/b/c}");
        let values = BTreeMap::from([("A".to_owned(), "a".repeat(TEXT_BYTES_MAX))]);
        assert!(fill("$A $A", &values).is_err());
    }
}
