//! Reads the headers that say what a body is: its media type, character set, content codings and range.

use http::{HeaderMap, HeaderValue, header};
use resources::document::BodyForm;
use validation::is_json;

pub(crate) const FORM: &str = "application/x-www-form-urlencoded";
pub(crate) const JSON: &str = "application/json";

/// The content codings of a body, without `identity`.
pub(crate) fn codings(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(header::CONTENT_ENCODING).iter();
    let codings = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    codings.filter(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"identity"))
}

pub(crate) fn is_coded(headers: &HeaderMap) -> bool {
    codings(headers).next().is_some()
}

/// Every `charset` parameter of every `Content-Type`. Recipients differ in which one they use.
pub(crate) fn charsets(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(header::CONTENT_TYPE).iter();
    values.flat_map(|value| value.as_bytes().split(|byte| b";,".contains(byte))).filter_map(|parameter| {
        let mut parts = parameter.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
        let name = parts.next()?;
        if is_extended_charset(name) {
            return Some(name);
        }
        name.eq_ignore_ascii_case(b"charset").then_some(())?;
        parts.next()?.split(|byte| b"\"'".contains(byte)).find(|label| !label.is_empty())
    })
}

/// Whether a parameter's name is that of RFC 2231, such as `charset*0`. Its character set counts as unknown.
fn is_extended_charset(name: &[u8]) -> bool {
    name.get(..8).is_some_and(|start| start.eq_ignore_ascii_case(b"charset*"))
}

/// Whether a `Range` or `Content-Range` counts bytes.
pub(crate) fn is_in_bytes(range: &HeaderValue) -> bool {
    range.as_bytes().windows(5).any(|unit| unit.eq_ignore_ascii_case(b"bytes"))
}

/// Whether a body is JSON or a form, in UTF-8.
pub(crate) fn body_form(headers: &HeaderMap) -> Option<BodyForm> {
    match media_type(headers) {
        (media, true) if media == FORM => Some(BodyForm::Form),
        (media, true) if is_json(&media) => Some(BodyForm::Json),
        _ => None,
    }
}

/// Whether `Content-Type` is repeated, a list or not ASCII. Such a type matches a range like `*/*`, while the upstream
/// may read it as JSON.
pub(crate) fn has_ambiguous_type(headers: &HeaderMap) -> bool {
    let is_one = |text: &str| !read_media_type(text).0.contains([',', ' ', '\t']);
    let mut types = headers.get_all(header::CONTENT_TYPE).iter();
    types.next().is_some_and(|value| !value.to_str().is_ok_and(is_one)) || types.next().is_some()
}

/// The media type of a body in lower case, and whether its charset is UTF-8 or unspecified. The type is empty if
/// `Content-Type` is missing or repeated.
pub(crate) fn media_type(headers: &HeaderMap) -> (String, bool) {
    let mut types = headers.get_all(header::CONTENT_TYPE).iter();
    match (types.next().and_then(|value| value.to_str().ok()), types.next()) {
        (Some(media), None) => read_media_type(media),
        _ => (String::new(), false),
    }
}

fn read_media_type(text: &str) -> (String, bool) {
    let mut parts = text.split(';').map(str::trim);
    let essence = parts.next().unwrap_or_default().to_ascii_lowercase();
    let is_utf_8 = parts.all(|parameter| match parameter.split_once('=') {
        Some((name, value)) if name.trim().eq_ignore_ascii_case("charset") => {
            value.trim().trim_matches('"').eq_ignore_ascii_case("utf-8")
        }
        _ => !is_extended_charset(parameter.as_bytes()),
    });
    (essence, is_utf_8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_utf_8_json_media_types_count_as_json() {
        for media in
            ["application/json", "Application/JSON; charset=UTF-8", "application/merge-patch+json;charset=\"utf-8\""]
        {
            let (essence, is_utf_8) = read_media_type(media);
            assert!(is_json(&essence) && is_utf_8, "{media}");
        }
        for media in ["", "text/json", "application/json; charset=utf-16", "application/jsonp", "application/x-ndjson"]
        {
            let (essence, is_utf_8) = read_media_type(media);
            assert!(!is_json(&essence) || !is_utf_8, "{media}");
        }
    }
}
