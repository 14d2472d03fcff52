//! Reads the fields of a whole request body as the upstream will. The client chooses the body and its declared type, so
//! text that only resembles JSON must not set a price.

use crate::{amount::ValuePath, scan::ValueScanner};
use memchr::memchr;
use percent_encoding::{percent_decode, percent_decode_str};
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
        if format == RequestFormat::Form {
            check_form_readings(paths, body)?;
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

/// Rejects a form in which a lenient parser finds a field that a strict one, or a JSON parser, does not.
fn check_form_readings(paths: &[ValuePath], body: &[u8]) -> Result<(), &'static str> {
    let is_json = resembles_json(body);
    let is_read = |name: &str| {
        let mut flat = paths.iter().map(ValuePath::names).filter(|names| is_json || names.len() == 1);
        flat.any(|names| names.first().is_some_and(|first| first.eq_ignore_ascii_case(name)))
    };
    let lenient = form_names(body).filter(|name| is_read(name)).count();
    if is_json && lenient > 0 {
        return Err("the body can be read as JSON and as a form: declare it as application/json");
    }
    let names = body.split(|byte| *byte == b'&').filter_map(|pair| pair.get(..memchr(b'=', pair)?));
    if lenient > names.filter(|name| is_read(&percent_decode(name).decode_utf8_lossy())).count() {
        return Err("a field that determines the cost of the request must follow `&`, and have no brackets or spaces");
    }
    Ok(())
}

/// The fields that a lenient parser finds in a form: it also splits at `;`.
pub(crate) fn form_names(form: &[u8]) -> impl Iterator<Item = String> {
    let names = form.split(|byte| matches!(byte, b'&' | b';')).filter_map(|pair| pair.get(..memchr(b'=', pair)?));
    names.map(|name| field_of(&percent_decode(name).decode_utf8_lossy()).to_owned())
}

/// The field that a name in a form or a query sets. A lenient parser reads `a[]`, `[a]` and `+a` as `a`.
pub(crate) fn field_of(name: &str) -> &str {
    name.split(['[', ']', '+', ' ']).find(|word| !word.is_empty()).unwrap_or_default()
}

/// Whether a body opens an object or array in any Unicode encoding. Python's parser detects UTF-16 and UTF-32.
pub(crate) fn resembles_json(body: &[u8]) -> bool {
    let is_lead = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, 0 | 0xbb | 0xbf | 0xef | 0xfe | 0xff);
    matches!(body.iter().find(|byte| !is_lead(byte)), Some(b'{' | b'['))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_with_a_second_reading_of_a_field_is_rejected() {
        let paths = ["model", "options.max"].map(|text| text.parse().unwrap());
        let scan = |body: String| scan_request(&paths, RequestFormat::Form, body.as_bytes());
        for more in ["&x=1;model=b", "&model[]=b", "&%5Bmodel%5D=b", "&+model=b", "&x=;MODEL=b"] {
            assert!(scan(format!("model=a{more}")).is_err(), "{more}");
        }
        for more in ["&m%6Fdel=a", "&x=a;b=c", "&options[other]=1", "&car[model]=b"] {
            assert!(scan(format!("model=a{more}")).is_ok(), "{more}");
        }
    }
}
