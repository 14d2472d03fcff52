//! Translates bodies on routes with `translate`: from JSON clients to upstreams that read URL-encoded forms, or the
//! reverse. A request is translated last, just before it is sent, and a response first, as it arrives, so all other
//! stages see the client's format. The whole body is buffered, within the same bounds as for validation.
//!
//! A form is a list of named strings, so it can express only one flat JSON object. Any other JSON is rejected rather
//! than approximated.

use crate::{
    context::RequestContext,
    forward::{UploadBody, UpstreamResponse},
    in_flight::RevocationGuard,
    validate::{self, HeldBytes, read_whole},
};
use access::problem::{ProblemType, Rejection};
use http::{HeaderMap, HeaderValue, header, request::Parts};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};
use resources::{
    compile::{CHECKED_BYTES_DEFAULT, CHECKED_BYTES_MAX, CompiledRoute},
    document::BodyForm,
};
use serde_json::{Deserializer, Map, Value};
use std::collections::HashSet;
use validation::is_json;

const FORM: &str = "application/x-www-form-urlencoded";
const JSON: &str = "application/json";
/// The characters that are percent-encoded in forms (WHATWG URL, section 5.1).
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'*').remove(b'-').remove(b'.').remove(b'_');

/// Translates a request body. A body that is not in the client-side format passes unchanged.
///
/// # Errors
/// If the body cannot be expressed in the upstream's format, or cannot be buffered.
pub(crate) async fn request(
    context: &RequestContext,
    route: &CompiledRoute,
    parts: &mut Parts,
    body: &mut UploadBody,
    guard: Option<&RevocationGuard>,
) -> Result<(), Rejection> {
    let Some(upstream) = route.translation().filter(|_| !body.is_empty()) else { return Ok(()) };
    if form_of(&parts.headers) != Some(upstream.other()) {
        return Ok(());
    }
    let text = read_whole(context, body, bytes_max(route), guard).await??;
    let invalid = |told| Rejection::new(ProblemType::InvalidBody, "not-translatable").telling(told);
    let translated = translated(&text, upstream).map_err(invalid)?;
    describe(&mut parts.headers, upstream, translated.len());
    body.replace(translated.into());
    Ok(())
}

/// Translates a response.
///
/// # Errors
/// A one-word reason if the response cannot be expressed in the client's format.
pub(crate) async fn answer(
    context: &RequestContext,
    route: &CompiledRoute,
    answer: &mut UpstreamResponse,
) -> Result<(), &'static str> {
    let Some(upstream) = route.translation() else { return Ok(()) };
    if form_of(answer.response.headers()) != Some(upstream) {
        return Ok(());
    }
    let held = HeldBytes::new(&context.connection.worker.shared.held_bodies, context.counted_client());
    // Read one extra byte to detect a body over the limit.
    let bytes_max = usize::try_from(bytes_max(route)).unwrap_or(usize::MAX).saturating_add(1);
    let (text, is_whole) = answer.read_body_prefix(bytes_max, held).await?;
    if !is_whole {
        return Err("answer-too-long-to-translate");
    }
    if !text.is_empty() {
        let translated = translated(&text, upstream.other()).map_err(|_| "answer-not-translatable")?;
        let headers = answer.response.headers_mut();
        describe(headers, upstream.other(), translated.len());
        headers.remove(header::ETAG);
        answer.replace_body(translated.into());
    }
    Ok(())
}

fn bytes_max(route: &CompiledRoute) -> u64 {
    route.body_bytes_max.unwrap_or(CHECKED_BYTES_DEFAULT).min(CHECKED_BYTES_MAX)
}

/// The format of a body, or `None` if it cannot be translated.
fn form_of(headers: &HeaderMap) -> Option<BodyForm> {
    let is_plain = headers.get(header::CONTENT_ENCODING).is_none_or(|coding| coding == "identity");
    match validate::media_type(headers) {
        (media, true) if is_plain && media == FORM => Some(BodyForm::Form),
        (media, true) if is_plain && is_json(&media) => Some(BodyForm::Json),
        _ => None,
    }
}

fn describe(headers: &mut HeaderMap, form: BodyForm, length: usize) {
    let media = if form == BodyForm::Form { FORM } else { JSON };
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(media));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
}

fn translated(text: &[u8], to: BodyForm) -> Result<String, &'static str> {
    match to {
        BodyForm::Form => form_of_json(text),
        BodyForm::Json => json_of_form(text),
    }
}

/// `{"a": 1, "b": ["x y", true], "c": null}` to `a=1&b=x+y&b=true&c=`. Numbers stay as they are written.
fn form_of_json(text: &[u8]) -> Result<String, &'static str> {
    const FLAT: &str =
        "the body must be a JSON object whose members are strings, numbers, true, false, null, or lists of these";
    let text = std::str::from_utf8(text).map_err(|_| FLAT)?;
    // Validate the JSON first: the code below only looks for where its parts begin.
    serde_json::from_str::<Value>(text).map_err(|_| FLAT)?;
    let mut rest = text.trim_start().strip_prefix('{').ok_or(FLAT)?.trim_start();
    let (mut form, mut names) = (String::new(), HashSet::new());
    while let Some(name) = next(&mut rest) {
        let Some((Value::String(name), _)) = name else { return Err(FLAT) };
        rest = rest.trim_start().strip_prefix(':').ok_or(FLAT)?.trim_start();
        if !names.insert(name.clone()) {
            return Err("a member is given twice");
        }
        match rest.strip_prefix('[') {
            Some(list) => {
                rest = list.trim_start();
                while let Some(value) = next(&mut rest) {
                    let (value, written) = value.ok_or(FLAT)?;
                    push(&mut form, &name, &value, written).ok_or(FLAT)?;
                    rest = rest.trim_start().trim_start_matches(',').trim_start();
                }
                rest = rest.strip_prefix(']').ok_or(FLAT)?;
            }
            None => {
                let (value, written) = next(&mut rest).flatten().ok_or(FLAT)?;
                push(&mut form, &name, &value, written).ok_or(FLAT)?;
            }
        }
        rest = rest.trim_start().trim_start_matches(',').trim_start();
    }
    Ok(form)
}

/// Parses one JSON value and returns it with its source text. `None` at the end of an object or array.
fn next<'t>(rest: &mut &'t str) -> Option<Option<(Value, &'t str)>> {
    if rest.starts_with(['}', ']']) {
        return None;
    }
    let mut values = Deserializer::from_str(rest).into_iter::<Value>();
    let value = values.next()?.ok();
    let (written, behind) = rest.split_at_checked(values.byte_offset())?;
    *rest = behind;
    Some(value.map(|value| (value, written.trim())))
}

fn push(form: &mut String, name: &str, value: &Value, written: &str) -> Option<()> {
    let text = match value {
        Value::Null => "",
        Value::Bool(_) | Value::Number(_) => written,
        Value::String(text) => text,
        Value::Array(_) | Value::Object(_) => return None,
    };
    if !form.is_empty() {
        form.push('&');
    }
    for (text, end) in [(name, "="), (text, "")] {
        form.extend(utf8_percent_encode(text, ESCAPED).map(|part| if part == "%20" { "+" } else { part }));
        form.push_str(end);
    }
    Some(())
}

/// `a=1&b=x+y&b=true` to `{"a":"1","b":["x y","true"]}`. A form has no types, so all values become strings.
fn json_of_form(text: &[u8]) -> Result<String, &'static str> {
    let decoded = |part: &[u8]| {
        let spaced: Vec<u8> = part.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
        percent_decode(&spaced).decode_utf8().map(|text| text.into_owned()).map_err(|_| "the form must be UTF-8")
    };
    let mut object = Map::new();
    for pair in text.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty()) {
        let equals = pair.iter().position(|byte| *byte == b'=').unwrap_or(pair.len());
        let name = decoded(pair.get(..equals).unwrap_or_default())?;
        let value = Value::String(decoded(pair.get(equals + 1..).unwrap_or_default())?);
        match object.get_mut(&name) {
            None => drop(object.insert(name, value)),
            Some(Value::Array(values)) => values.push(value),
            Some(first) => *first = Value::Array(vec![first.take(), value]),
        }
    }
    Ok(Value::Object(object).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flat_objects_convert_to_forms_and_back_with_string_values() {
        for (json, form, back) in [
            ("{}", "", "{}"),
            (
                r#" { "a" : 1.10 , "b":["x y", true,null ],"c":null,"d":[] } "#,
                "a=1.10&b=x+y&b=true&b=&c=",
                r#"{"a":"1.10","b":["x y","true",""],"c":""}"#,
            ),
            (
                r#"{"n":12345678901234567890123,"é&=":"\u00e9+%\n"}"#,
                "n=12345678901234567890123&%C3%A9%26%3D=%C3%A9%2B%25%0A",
                "{\"n\":\"12345678901234567890123\",\"é&=\":\"é+%\\n\"}",
            ),
        ] {
            assert_eq!(form_of_json(json.as_bytes()).as_deref(), Ok(form), "{json}");
            assert_eq!(json_of_form(form.as_bytes()).as_deref(), Ok(back), "{form}");
        }
        assert_eq!(json_of_form(b"a&&b=1=2").as_deref(), Ok(r#"{"a":"","b":"1=2"}"#));
        for json in [
            "",
            "[1]",
            "7",
            r#"{"a":{}}"#,
            r#"{"a":[[1]]}"#,
            r#"{"a":1,"\u0061":2}"#,
            r#"{"a":1"#,
            r#"{"a":1,}"#,
            "{\"a\":1} {}",
        ] {
            assert!(form_of_json(json.as_bytes()).is_err(), "{json}");
        }
        assert!(json_of_form(b"a=%ff").is_err());
    }
}
