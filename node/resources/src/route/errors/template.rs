//! The body of a custom error: text with placeholders, whose values are escaped for the body's media type.
//!
//! Only `{word}` is a placeholder, and `{{word}}` is the literal text `{word}`. All other braces are literal, so JSON
//! and CSS need no escapes.

use http::StatusCode;
use serde::de::IgnoredAny;

/// Any client can cause a rejection, so its response must stay cheap.
const BYTES_MAX: usize = 16 * 1024;
const PLACEHOLDERS: [(&str, ErrorPiece); 6] = [
    ("request_id", ErrorPiece::RequestId),
    ("status", ErrorPiece::Status),
    ("type", ErrorPiece::Problem),
    ("title", ErrorPiece::Title),
    ("detail", ErrorPiece::Detail),
    ("retry_after", ErrorPiece::RetryAfter),
];

/// The values of the placeholders for one rejection.
#[derive(Clone, Copy, Debug)]
pub struct ErrorValues<'a> {
    /// The value of `X-Request-Id`.
    pub request_id: &'a str,
    /// The status that is sent.
    pub status: StatusCode,
    /// The name of the problem type.
    pub problem: &'a str,
    /// The summary of the problem type.
    pub title: &'a str,
    /// The details of this rejection, which may be empty and may quote the request.
    pub detail: &'a str,
    /// The seconds in `Retry-After`, or 0 without that header.
    pub retry_after: u64,
}

/// A parsed body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ErrorTemplate {
    text: String,
    pieces: Vec<ErrorPiece>,
    escaping: ErrorEscaping,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ErrorPiece {
    Literal(String),
    RequestId,
    Status,
    Problem,
    Title,
    Detail,
    RetryAfter,
}

/// How text is written into a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorEscaping {
    Plain,
    /// As part of a string, without the quotes.
    Json,
    /// As HTML or XML text, or as part of a quoted attribute.
    Markup,
    /// The format's escapes are unknown, so it gets no text that comes from the request.
    Unknown,
}

impl ErrorTemplate {
    /// Parses a body, and checks that it is valid for any values.
    pub(super) fn new(text: &str, escaping: ErrorEscaping) -> Result<Self, String> {
        if text.len() > BYTES_MAX {
            return Err(format!("the body is too long: {} bytes (maximum {BYTES_MAX})", text.len()));
        }
        let template = Self { text: text.to_owned(), pieces: pieces(text)?, escaping };
        let quotes_request = |piece: &ErrorPiece| matches!(piece, ErrorPiece::RequestId | ErrorPiece::Detail);
        match escaping {
            ErrorEscaping::Json => template.check_json()?,
            ErrorEscaping::Unknown if template.pieces.iter().any(quotes_request) => {
                return Err("{request_id} and {detail} cannot be escaped for this content type: remove them, or use \
                            JSON, HTML, XML or text/plain"
                    .to_owned());
            }
            _ => {}
        }
        Ok(template)
    }

    pub(super) fn text(&self) -> &str {
        &self.text
    }

    pub(super) fn fill(&self, values: &ErrorValues<'_>) -> String {
        let mut body = String::with_capacity(self.text.len());
        for piece in &self.pieces {
            match piece {
                ErrorPiece::Literal(text) => body.push_str(text),
                ErrorPiece::RequestId => self.escaping.write(values.request_id, &mut body),
                ErrorPiece::Status => body.push_str(values.status.as_str()),
                ErrorPiece::Problem => self.escaping.write(values.problem, &mut body),
                ErrorPiece::Title => self.escaping.write(values.title, &mut body),
                ErrorPiece::Detail => self.escaping.write(values.detail, &mut body),
                ErrorPiece::RetryAfter => body.push_str(&values.retry_after.to_string()),
            }
        }
        body
    }

    /// Two samples cover all values. `x` is valid only inside a string and outside an escape, where any escaped text
    /// is. A number is valid wherever both 0 and 10 are.
    fn check_json(&self) -> Result<(), String> {
        [0, 10].into_iter().try_for_each(|retry_after| {
            let status = StatusCode::BAD_REQUEST;
            let sample = ErrorValues { request_id: "x", status, problem: "x", title: "x", detail: "x", retry_after };
            serde_json::from_str::<IgnoredAny>(&self.fill(&sample)).map(drop).map_err(|error| {
                format!(
                    "the body is not valid JSON once its placeholders are filled ({error}): correct it, and put \
                     all placeholders except {{status}} and {{retry_after}} inside double quotes"
                )
            })
        })
    }
}

fn pieces(text: &str) -> Result<Vec<ErrorPiece>, String> {
    let (mut pieces, mut literal, mut rest) = (Vec::new(), String::new(), text);
    while let Some((before, after)) = rest.split_once('{') {
        literal.push_str(before);
        if let Some((word, behind)) = after.strip_prefix('{').and_then(|inner| word_before(inner, "}}")) {
            literal.extend(["{", word, "}"]);
            rest = behind;
        } else if let Some((word, behind)) = word_before(after, "}") {
            pieces.extend([ErrorPiece::Literal(std::mem::take(&mut literal)), placeholder(word)?]);
            rest = behind;
        } else {
            literal.push('{');
            rest = after;
        }
    }
    pieces.push(ErrorPiece::Literal(literal + rest));
    Ok(pieces)
}

/// The lowercase word that begins `text` and is followed by `close`, and the text after both.
fn word_before<'t>(text: &'t str, close: &str) -> Option<(&'t str, &'t str)> {
    let end = text.find(|next| !matches!(next, 'a'..='z' | '0'..='9' | '_' | '-'))?;
    let (word, rest) = text.split_at(end);
    word.starts_with(|first: char| first.is_ascii_lowercase()).then_some((word, rest.strip_prefix(close)?))
}

fn placeholder(word: &str) -> Result<ErrorPiece, String> {
    PLACEHOLDERS.into_iter().find(|(name, _)| *name == word).map(|(_, piece)| piece).ok_or_else(|| {
        let names = PLACEHOLDERS.map(|(name, _)| name);
        match super::nearest(word, names.into_iter()) {
            Some(name) => format!("unknown placeholder {{{word}}}; did you mean {{{name}}}?"),
            None => format!(
                "unknown placeholder {{{word}}}: write {{{{{word}}}}} for the literal text, or one of {{{}}}",
                names.join("}, {")
            ),
        }
    })
}

impl ErrorEscaping {
    /// `media` is in lower case and has no parameters.
    pub(super) fn of(media: &str) -> Self {
        match media.rsplit(['/', '+']).next() {
            Some("json") => Self::Json,
            Some("html" | "xml") => Self::Markup,
            Some("plain") => Self::Plain,
            _ => Self::Unknown,
        }
    }

    fn write(self, value: &str, body: &mut String) {
        for next in value.chars() {
            match (self, next) {
                (Self::Json, '"' | '\\') => body.extend(['\\', next]),
                (Self::Json, ..' ') => body.push_str(&format!("\\u{:04x}", u32::from(next))),
                (Self::Markup, '&') => body.push_str("&amp;"),
                (Self::Markup, '<') => body.push_str("&lt;"),
                (Self::Markup, '>') => body.push_str("&gt;"),
                (Self::Markup, '"') => body.push_str("&quot;"),
                (Self::Markup, '\'') => body.push_str("&#39;"),
                // XML cannot represent most of these, even as references.
                (Self::Markup, ..' ' | '\u{fffe}' | '\u{ffff}') => body.push(' '),
                _ => body.push(next),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn filled(media: &str, text: &str, detail: &str) -> String {
        let status = StatusCode::TOO_MANY_REQUESTS;
        let values = ErrorValues { request_id: "id", status, problem: "p", title: "t", detail, retry_after: 7 };
        ErrorTemplate::new(text, ErrorEscaping::of(media)).unwrap().fill(&values)
    }

    #[test]
    fn only_a_word_in_braces_is_a_placeholder() {
        for (text, expected) in [
            ("{request_id} {status} {type} {title} {detail} {retry_after}", "id 429 p t d 7"),
            (r#"{"a":{"b":{status}},"c":{}}"#, r#"{"a":{"b":429},"c":{}}"#),
            ("p{color:red} { status } {Status} {1} {status", "p{color:red} { status } {Status} {1} {status"),
            ("{{status}} {{other}} {{{other}}} {{status}", "{status} {other} {{other}} {429"),
        ] {
            assert_eq!(filled("text/plain", text, "d"), expected);
        }
    }

    #[test]
    fn values_are_escaped_for_the_media_type() {
        for (media, expected) in [
            ("text/plain", "\"<a b='\\'>&\"\n\""),
            ("application/problem+json", r#""<a b='\\'>&\"\u000a""#),
            ("text/html", r#""&lt;a b=&#39;\&#39;&gt;&amp;&quot; ""#),
            ("application/soap+xml", r#""&lt;a b=&#39;\&#39;&gt;&amp;&quot; ""#),
        ] {
            assert_eq!(filled(media, "\"{detail}\"", "<a b='\\'>&\"\n"), expected);
        }
    }

    #[test]
    fn json_that_some_value_would_break_is_refused() {
        for text in ["", "{", "{detail}", r#""\{detail}""#, "{retry_after}0", "tr{detail}ue", r#"{"a":1,}"#] {
            assert!(ErrorTemplate::new(text, ErrorEscaping::Json).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn json_carries_any_value_unchanged(detail in any::<Vec<char>>().prop_map(String::from_iter)) {
            let body = filled("application/json", r#"{"d":"{detail}"}"#, &detail);
            prop_assert_eq!(serde_json::from_str::<serde_json::Value>(&body).unwrap(), serde_json::json!({ "d": detail }));
        }
    }
}
