//! Recognizes secrets among the values that an import would copy: by the name that they are sent under, or by their
//! form.

use crate::{
    draft::{Draft, DraftBody, Section},
    remark::{Remark, RemarkKind},
};
use serde_json::Value;
use units::text::{is_secret_name, without_url_secrets};

/// Authentication schemes, which precede a credential.
const SCHEMES: [&str; 6] = ["bearer", "basic", "token", "apikey", "key", "negotiate"];
/// From this length, a run of letters mixed with digits is taken for a generated key. The groups of a UUID are shorter.
const RANDOM_BYTES_MIN: usize = 16;

/// Whether a header probably carries a secret.
pub fn is_in_header(name: &str, value: &str) -> bool {
    let is_token = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=:".contains(&byte));
    let is_random = |run: &str| {
        run.len() >= RANDOM_BYTES_MIN && run.contains(char::is_numeric) && run.contains(char::is_alphabetic)
    };
    let is_key = is_token(value) && !value.contains("://") && value.split(['-', '.', '_', ':']).any(is_random);
    let has_scheme = value.split_once(' ').is_some_and(|(scheme, _)| SCHEMES.contains(&&*scheme.to_ascii_lowercase()));
    let is_challenge = name.to_ascii_lowercase().ends_with("-authenticate");
    // A connection string or JSON. A URL loses only its secret parts.
    let fields = value.to_ascii_lowercase().replace(['"', ' '], "");
    let has_field = !value.contains("://")
        && ["password=", "password:", "pwd=", "secret=", "secret:"].iter().any(|field| fields.contains(field));
    !value.is_empty() && (is_secret_name(name) || has_field || is_key || (has_scheme && !is_challenge))
}

/// Whether a route's condition probably compares a header, query parameter or cookie with a secret. `written` is a
/// value, a part of one, or a regular expression.
pub fn is_compared(name: &str, written: &str) -> bool {
    let plain = ["(?i)", r"\s", r"\S"].iter().fold(written.to_owned(), |text, syntax| text.replace(syntax, " "));
    let words = || plain.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty());
    // `^Bearer .+` tests only the kind of credential.
    !words().all(|word| SCHEMES.contains(&&*word.to_ascii_lowercase()))
        && (is_in_header(&name.replace('_', "-"), written.trim_start_matches('^'))
            || words().any(|word| is_in_header("", word)))
}

/// Replaces the secrets in all URLs of the draft, such as the token in the query of a health check.
pub fn redact_urls(draft: &mut Draft) {
    // An API has no URLs that are requested, and its patterns must not change.
    for entry in draft.entries.iter_mut().filter(|(section, _)| **section != Section::Apis).flat_map(|(_, all)| all) {
        let DraftBody::Fields(fields) = &mut entry.body else { continue };
        for (field, value) in fields {
            if redact(value) > 0 {
                let message = format!(
                    "{} {field}: a secret in a URL is replaced with REDACTED: correct the URL before you apply this \
                     file",
                    entry.name
                );
                entry.remarks.push(Remark { kind: RemarkKind::Missing, file: draft.file.clone(), line: 0, message });
            }
        }
    }
}

/// Returns the number of strings that changed.
fn redact(value: &mut Value) -> usize {
    match value {
        Value::String(text) => {
            let redacted = without_url_secrets(text);
            usize::from(std::mem::replace(text, redacted) != *text)
        }
        Value::Array(items) => items.iter_mut().map(redact).sum(),
        Value::Object(fields) => fields.values_mut().map(redact).sum(),
        _ => 0,
    }
}
