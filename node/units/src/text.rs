//! Untrusted text on its way to a log, a terminal or a generated file.

use std::{borrow::Cow, fmt::Write};

/// The replacement for a secret. It is valid in URLs, JSON and YAML.
pub(crate) const REDACTED: &str = "REDACTED";
/// Parts of the names of headers and query parameters whose values are almost always secrets.
const SECRET_PARTS: [&str; 12] = [
    "authorization",
    "apikey",
    "api-key",
    "api_key",
    "token",
    "secret",
    "password",
    "passwd",
    "passphrase",
    "cookie",
    "credential",
    "signature",
];
/// Words that mean the same at the end of a name: `X-Auth-Key`, but not `X-Key-Version`.
const SECRET_ENDS: [&str; 14] = [
    "key",
    "accesskey",
    "authkey",
    "auth",
    "authentication",
    "bearer",
    "jwt",
    "hmac",
    "sig",
    "dsn",
    "pass",
    "pw",
    "pwd",
    "session",
];

/// Whether `c` is a control character other than newline and tab, or a bidirectional or invisible Unicode character
/// (UTS 39, UAX 9).
#[must_use]
pub fn is_deceptive(c: char) -> bool {
    let is_format = matches!(c,
        '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}'
        | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}');
    is_format || (c.is_control() && c != '\n' && c != '\t')
}

/// A CSV field that a spreadsheet shows as text. A leading apostrophe keeps it from being run as a formula.
#[must_use]
pub fn csv_field(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    let guard = if text.trim_start().starts_with(['=', '+', '-', '@']) { "'" } else { "" };
    // Some locales split at semicolons, and would start a formula in the middle of the field.
    if text.contains([',', '"', ';']) {
        format!("\"{guard}{}\"", text.replace('"', "\"\""))
    } else {
        format!("{guard}{text}")
    }
}

/// Writes deceptive characters as JSON escapes, such as `\u001b`. JSON text keeps its meaning.
#[must_use]
pub fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(is_deceptive) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_deceptive(c) {
            for unit in c.encode_utf16(&mut [0; 2]) {
                // Writing to a string cannot fail.
                let _ = write!(out, "\\u{unit:04x}");
            }
        } else {
            out.push(c);
        }
    }
    out.into()
}

/// Like [`escaped`], and writes a newline as `\n`, so that the text cannot forge a line.
#[must_use]
pub fn escaped_line(text: &str) -> String {
    escaped(text).replace('\n', "\\n")
}

/// Names the first character of a line that word processors and web pages put in place of a space or a quotation mark.
/// The text continues an error message.
#[must_use]
pub fn lookalike_note(line: &str) -> Option<String> {
    let mut letters = (1_usize..).zip(line.split(" #").next().unwrap_or_default().chars());
    letters.find_map(|(column, letter)| {
        let (name, remedy) = match letter {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "replace it with an ordinary space"),
            '\u{2000}'..='\u{200a}' | '\u{3000}' => ("a typographic space", "replace it with an ordinary space"),
            '\u{200b}' | '\u{2060}' => ("an invisible character", "remove it"),
            '\u{feff}' if column > 1 => ("an invisible character", "remove it"),
            '\u{2018}' | '\u{2019}' | '\u{201c}'..='\u{201e}' => ("a curly quote", "use a straight one"),
            _ => return None,
        };
        Some(format!(" (column {column} has {name}, U+{:04X}: {remedy})", u32::from(letter)))
    })
}

/// The [`lookalike_note`] of a line of `text`, counted from 1. Empty if it has none.
#[must_use]
pub fn lookalike_at(text: &str, line: usize) -> String {
    line.checked_sub(1).and_then(|index| lookalike_note(text.lines().nth(index)?)).unwrap_or_default()
}

/// Whether a header or query parameter of this name probably holds a secret.
#[must_use]
pub fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let is_of_cache = name.ends_with("cache-key") || name == "surrogate-key";
    let has_end = name.rsplit(['-', '_']).next().is_some_and(|end| SECRET_ENDS.contains(&end));
    (has_end && !is_of_cache) || SECRET_PARTS.iter().any(|part| name.contains(part))
}

/// Replaces the user information of the URLs in a text, and the values of query parameters with a secret name.
#[must_use]
pub fn without_url_secrets(text: &str) -> String {
    let ends_url = |c: char| c.is_whitespace() || matches!(c, '"' | '\\' | '`' | '#');
    let mut without_users = String::with_capacity(text.len());
    for (index, part) in text.split_inclusive("://").enumerate() {
        let authority = part.split(|c| ends_url(c) || matches!(c, '/' | '?')).next().unwrap_or_default();
        match authority.rfind('@').filter(|_| index > 0).and_then(|at| part.get(at..)) {
            Some(rest) => without_users.extend([REDACTED, rest]),
            None => without_users.push_str(part),
        }
    }
    let mut out = String::with_capacity(text.len());
    for (index, part) in without_users.split_inclusive(['?', '&']).enumerate() {
        let (pair, rest) = part.split_at(part.find(|c| ends_url(c) || matches!(c, '?' | '&')).unwrap_or(part.len()));
        match pair.split_once('=') {
            Some((name, value)) if index > 0 && !value.is_empty() && is_secret_name(name) => {
                out.extend([name, "=", REDACTED, rest]);
            }
            _ => out.push_str(part),
        }
    }
    out
}

/// One word for a POSIX shell.
#[must_use]
pub fn shell_word(text: &str) -> String {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.,:/@+".contains(&byte)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deceptive_characters_become_json_escapes() {
        assert_eq!(
            escaped("é\u{1b}[2J\r\u{9b}\u{202e}\u{e0041}\n"),
            "é\\u001b[2J\\u000d\\u009b\\u202e\\udb40\\udc41\n"
        );
    }

    #[test]
    fn only_the_secrets_of_urls_are_replaced() {
        assert_eq!(
            without_url_secrets(r#"url="https://ann:p@ss@a.test/x?page=1&api_key=abc" key=7"#),
            r#"url="https://REDACTED@a.test/x?page=1&api_key=REDACTED" key=7"#
        );
        let plain = "ann@a.test asks http://a.test/@ann?monkey=1, why? key=7";
        assert_eq!(without_url_secrets(plain), plain);
    }
}
