//! Finds the models in a `multipart/form-data` body (RFC 7578). A form is rejected if another parser may find other
//! fields in it.

use super::{
    models::{ModelRole, NamedModels, check_name, configures_server, lists_substitutes},
    request::VALUE_BYTES_MAX,
};
use crate::request::field_of;
use http::{HeaderMap, header};
use memchr::memmem;

/// Maximum length of the headers of one part.
const HEAD_BYTES_MAX: usize = 16 * 1024;

const MALFORMED: &str = "the form determines the cost of the request, so it must be well-formed multipart/form-data";
const AMBIGUOUS: &str = "model determines the cost of the request: state it once, in this spelling, as a text field";
const SUBSTITUTES: &str = "an upload with substitutes for its model cannot be metered: omit fallbacks and models";
const CHOICES: &str = "n and best_of determine the cost of the request, so they must be whole numbers";
const DEFERRED: &str = "a call that does not report its usage cannot be metered: omit background and deferred";

/// One part of a form.
struct UploadPart<'b> {
    name: String,
    /// Whether `content` is the field's value: the part is neither a file nor encoded.
    is_text: bool,
    content: &'b [u8],
}

/// Adds the models that a form names, and returns the number of results that it asks for.
pub(super) fn read(headers: &HeaderMap, body: &[u8], is_image: bool, models: &mut NamedModels) -> Result<u64, String> {
    let mut choices = 1;
    let delimiter = format!("--{}", boundary(headers).ok_or(MALFORMED)?);
    // Every occurrence must be a proper delimiter, because lenient parsers accept others too.
    let mut starts = memmem::find_iter(body, &delimiter);
    let mut from = starts.next().ok_or(MALFORMED)?;
    if from > 0 && !body.get(..from).is_some_and(|preamble| preamble.ends_with(b"\r\n")) {
        return Err(MALFORMED.into());
    }
    for to in starts {
        let part = body.get(from + delimiter.len()..to).and_then(UploadPart::read).ok_or(MALFORMED)?;
        from = to;
        let name = part.name.to_ascii_lowercase();
        let text = str::from_utf8(part.content).ok().filter(|_| part.is_text).map(str::trim);
        let field = field_of(&name).split('.').next().unwrap_or_default();
        match field {
            list if lists_substitutes(list) => return Err(SUBSTITUTES.into()),
            other if configures_server(other) => {
                return Err(format!("an upload with {other} cannot be metered: omit it"));
            }
            "_charset_" if !text.is_some_and(is_utf8_label) => return Err(MALFORMED.into()),
            // The background of an image is a colour.
            "background" if is_image => {}
            "background" | "deferred" if !matches!(text, Some("false" | "False" | "0")) => {
                return Err(DEFERRED.into());
            }
            "n" | "best_of" => choices = choices.max(text.and_then(|text| text.parse().ok()).ok_or(CHOICES)?),
            _ => {}
        }
        let is_own = field == "model";
        if !is_own && !name.ends_with("[model]") && !name.ends_with(".model") {
            continue;
        }
        let model = str::from_utf8(part.content).ok().filter(|model| part.is_text && model.len() <= VALUE_BYTES_MAX);
        let model = model.ok_or(AMBIGUOUS)?;
        check_name(model)?;
        if !is_own {
            models.add(model, ModelRole::Helper)?;
        } else if part.name != "model" || models.in_body.replace(model.to_owned()).is_some() {
            return Err(AMBIGUOUS.into());
        }
    }
    let is_closed = body.get(from + delimiter.len()..).is_some_and(|rest| rest.starts_with(b"--"));
    if is_closed { Ok(choices) } else { Err(MALFORMED.into()) }
}

/// Whether the value of `charset`, with any `=` before it and parameters after it, names UTF-8 or a part of it.
fn is_utf8_label(text: &str) -> bool {
    let label = text.split(';').next().unwrap_or_default().trim_matches(['=', '"', ' ', '\t']);
    ["utf-8", "utf8", "us-ascii", "iso-8859-1"].iter().any(|known| label.eq_ignore_ascii_case(known))
}

/// The boundary, unless a parser may find another: in a further parameter, or by ending it at a comma or a space.
fn boundary(headers: &HeaderMap) -> Option<&str> {
    let declared = only(headers.get_all(header::CONTENT_TYPE).iter())?.to_str().ok()?;
    let (media_type, parameters) = declared.split_once(';')?;
    let is_plain = |text: &str| match text.to_ascii_lowercase().split_once('=') {
        Some(("boundary", value)) => value.starts_with('"') || !value.contains([',', ' ', '\t']),
        Some(("charset", value)) => !value.contains([',', '=']),
        _ => text.is_empty(),
    };
    let is_form = media_type.trim().eq_ignore_ascii_case("multipart/form-data");
    parameter(declared, "boundary").filter(|_| is_form && parameters.split(';').map(str::trim).all(is_plain))
}

impl<'b> UploadPart<'b> {
    /// Reads what lies between two delimiters.
    fn read(text: &'b [u8]) -> Option<Self> {
        let text = text.strip_prefix(b"\r\n")?;
        let length = memmem::find(text, b"\r\n\r\n").filter(|length| *length <= HEAD_BYTES_MAX)?;
        let head = String::from_utf8_lossy(text.get(..length)?);
        let (mut name, mut is_text) = (None, true);
        for line in head.split("\r\n") {
            let (header, value) = line.split_once(':').filter(|_| !line.contains(['\r', '\n']))?;
            let value_is = |known: &str| value.trim().eq_ignore_ascii_case(known);
            match header.to_ascii_lowercase().as_str() {
                "content-disposition" if name.is_some() => return None,
                "content-disposition" => {
                    name = Some(field_name(value)?);
                    is_text &= !value.to_ascii_lowercase().contains("filename");
                }
                "content-transfer-encoding" => is_text &= ["binary", "8bit", "7bit"].into_iter().any(value_is),
                "content-type" => is_text &= value.to_ascii_lowercase().split("charset").skip(1).all(is_utf8_label),
                other if other.contains(char::is_whitespace) => return None,
                _ => {}
            }
        }
        let content = text.get(length + 4..)?;
        // An empty part may share its last line end with the delimiter.
        let content = if content.is_empty() { content } else { content.strip_suffix(b"\r\n")? };
        Some(Self { name: name?, is_text, content })
    }
}

/// The name in a `Content-Disposition`. A quoted file name may contain `; name=`, which a parser that ignores quotes takes
/// for the field's name. That is accepted only if neither reading can be a model.
fn field_name(header: &str) -> Option<String> {
    let (mut is_quoted, mut is_escaped, mut other_reading) = (false, false, None);
    let mut masked = String::with_capacity(header.len());
    for (at, letter) in header.char_indices() {
        let is_hidden = is_quoted && letter == ';';
        if is_hidden && other_reading.is_none() {
            let rest = header.get(at + 1..)?;
            other_reading = is_called(rest.split([';', '=']).next()?, "name").then_some(rest);
        }
        // `parameter` rejects a value with a quote in it.
        masked.push(if is_hidden { '"' } else { letter });
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = is_quoted && letter == '\\' && !is_escaped;
    }
    let name = parameter(&masked, "name")?;
    let may_be_model = |text: &str| {
        ["model", "fallbacks"].iter().any(|word| text.to_ascii_lowercase().contains(word))
            || text.contains(['\\', '%', '*', '?'])
    };
    (!other_reading.is_some_and(|other| may_be_model(other) || may_be_model(name))).then(|| name.to_owned())
}

/// Whether a parameter has this name, in the plain or the extended form.
fn is_called(name: &str, wanted: &str) -> bool {
    name.split('*').next().is_some_and(|name| name.trim().eq_ignore_ascii_case(wanted))
}

/// The value of a header's parameter. `None` if it is missing, repeated, escaped or in the extended form of RFC 8187.
fn parameter<'h>(header: &'h str, wanted: &str) -> Option<&'h str> {
    let pairs = header.split(';').filter_map(|pair| pair.split_once('='));
    let (name, value) = only(pairs.filter(|(name, _)| is_called(name, wanted)))?;
    let value = value.trim();
    let value = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
    let is_plain = !name.contains('*') && !value.contains(['"', '\\', '%']) && value.trim() == value;
    (is_plain && !value.is_empty()).then_some(value)
}

fn only<T>(mut all: impl Iterator<Item = T>) -> Option<T> {
    all.next().filter(|_| all.next().is_none())
}
