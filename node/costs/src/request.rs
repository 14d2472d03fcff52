//! Reads the fields of a whole request body as the upstream will. The client chooses the body and its declared type, so
//! text that only resembles JSON must not set a price.

use crate::{amount::ValuePath, scan::ValueScanner};
use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;

/// The declared format of a request body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFormat {
    /// JSON, or a sequence of JSON values.
    Json,
    /// A URL-encoded form. It may be JSON all the same, because this is curl's default type.
    Form,
    /// A form that the gateway translates to JSON.
    TranslatedForm,
    /// Anything else. Many servers parse JSON whatever its declared type.
    Other,
}

/// Finds the values at `paths` in a request body.
///
/// # Errors
/// A sentence for the client, if the upstream may read other values.
pub fn scan_request(paths: &[ValuePath], format: RequestFormat, body: &[u8]) -> Result<ValueScanner, &'static str> {
    let mut scanner = ValueScanner::new(paths).taking_largest();
    if paths.is_empty() {
        return Ok(scanner);
    }
    if format == RequestFormat::Json || (format != RequestFormat::TranslatedForm && resembles_json(body)) {
        let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        if serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>().any(|value| value.is_err()) {
            return Err("the body determines the cost of the request, so it must be valid JSON in UTF-8");
        }
        scanner.push(text);
        scanner.finish();
    }
    if matches!(format, RequestFormat::Form | RequestFormat::TranslatedForm) {
        let is_read = |name: String| paths.iter().any(|path| path.names().first().is_some_and(|first| *first == name));
        if format == RequestFormat::Form && resembles_json(body) && form_names(body).any(is_read) {
            return Err("the body can be read as JSON and as a form: declare it as application/json");
        }
        for pair in String::from_utf8_lossy(body).replace('+', " ").split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let [name, value] = [name, value].map(|part| percent_decode_str(part).decode_utf8_lossy());
            scanner.push_field(&name, &value);
        }
    }
    if scanner.is_ambiguous() {
        return Err("a field that determines the cost of the request is too long, or has conflicting values");
    }
    Ok(scanner)
}

/// The fields that a lenient parser finds in a form or a query: it also splits at `;`, and reads `a[]` and `[a]` as `a`.
pub(crate) fn form_names(form: &[u8]) -> impl Iterator<Item = String> {
    let names =
        form.split(|byte| matches!(byte, b'&' | b';')).filter_map(|pair| pair.get(..memchr::memchr(b'=', pair)?));
    names.filter_map(|name| {
        let name = percent_encoding::percent_decode(name).decode_utf8_lossy();
        name.split(['[', ']', '+', ' ']).find(|word| !word.is_empty()).map(str::to_owned)
    })
}

/// Whether a body opens an object or array in any Unicode encoding. Python's parser detects UTF-16 and UTF-32.
pub(crate) fn resembles_json(body: &[u8]) -> bool {
    let is_lead = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, 0 | 0xbb | 0xbf | 0xef | 0xfe | 0xff);
    matches!(body.iter().find(|byte| !is_lead(byte)), Some(b'{' | b'['))
}
