//! Fills in environment variables before a configuration is parsed, as the gateways and `envsubst` do. Only the
//! variables that the operator names are read, so a configuration cannot copy others into the output.

use crate::TEXT_BYTES_MAX;
use std::collections::BTreeMap;

/// The text before and after a variable's name: decK, Traefik, APISIX and shell templates.
const FORMS: [(&str, &str); 10] = [
    ("${{ env \"", "\" }}"),
    ("{{ env \"", "\" }}"),
    ("{{env \"", "\"}}"),
    ("{{ env `", "` }}"),
    ("${{ ", " }}"),
    ("${{", "}}"),
    ("${", "}"),
    ("$env://", ""),
    ("$ENV://", ""),
    ("$", ""),
];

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
        let (value, after) = reference(from, values).or_else(|| from.split_at_checked(1)).unwrap_or_default();
        filled.extend([before, value]);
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
    text.split("${").skip(1).any(is_name)
        || ["{{ env", "{{env", "$env://", "$ENV://", "$secret://", "{vault://"].iter().any(|open| text.contains(open))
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
fn reference<'t>(text: &'t str, values: &'t BTreeMap<String, String>) -> Option<(&'t str, &'t str)> {
    // Kong's vault writes the name in lower case, and with hyphens for underscores.
    if let Some(inside) = text.strip_prefix("{vault://env/") {
        let after = inside.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || "_-".contains(letter));
        let name = inside.strip_suffix(after)?.replace('-', "_").to_ascii_uppercase();
        return Some((values.get(&name)?.as_str(), after.strip_prefix('}')?));
    }
    FORMS.iter().find_map(|(open, close)| {
        let inside = text.strip_prefix(open)?;
        let after = inside.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || letter == '_');
        let value = values.get(inside.get(..inside.len() - after.len())?)?;
        Some((value.as_str(), after.strip_prefix(close)?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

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
