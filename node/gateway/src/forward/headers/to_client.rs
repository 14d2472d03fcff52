//! Response headers: which of the upstream's are passed to the client, and which the gateway adds to every response.

use super::{KEY_EXPIRES, NODE, Names, OwnFields, REQUEST_ID, is_hop_by_hop, named_by_connection, remove, trailers};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, Version, header};
use jiff::Timestamp;
use machine::Wall;
use reasons::Reason;
use strict_http::http1::{is_named, response::FieldLines};

/// Whether the fast path [`pass_fields`] is equivalent to [`clean_answer`] for this response.
pub(crate) fn may_pass(status: StatusCode, fields: &FieldLines) -> bool {
    is_plain(status) && !fields.iter().any(|(name, value)| says_more(name, value))
}

/// Writes the response headers that the client gets. Omits those that the gateway replaces, and `Content-Length`, which
/// is written with the body. Returns whether `Date` is among them.
pub(crate) fn pass_fields(fields: &FieldLines, is_replaced: impl Fn(&[u8]) -> bool, lines: &mut Vec<u8>) -> bool {
    let mut has_date = false;
    fields.write(lines, |name| {
        has_date |= is_named(name, b"date");
        let is_written_later = is_named(name, b"content-length") || is_named(name, b"x-request-id");
        !is_written_later && !is_reserved_or_hop_by_hop(name) && !is_replaced(name)
    });
    has_date
}

/// Whether the response's `Content-Length` describes a body that follows, and it needs no hop-by-hop header.
fn is_plain(status: StatusCode) -> bool {
    status.is_success() || !matches!(status.as_u16(), ..200 | 304 | 407 | 426)
}

/// Whether a response with this status is incomplete without this header (RFC 9110, sections 7.8 and 15.5).
pub(crate) fn is_required_by(status: StatusCode, name: &HeaderName) -> bool {
    match status.as_u16() {
        407 => name == header::PROXY_AUTHENTICATE,
        416 => name == header::CONTENT_RANGE,
        426 => name == header::UPGRADE || name == header::CONNECTION,
        _ => false,
    }
}

/// Whether a header affects how other headers are handled. Such headers need [`clean_answer`] or a later stage.
fn says_more(name: &[u8], value: &[u8]) -> bool {
    let is_usual = |option: &[u8]| is_named(option, b"keep-alive") || is_named(option, b"close");
    is_named(name, b"trailer")
        || (is_named(name, b"connection") && !is_usual(value))
        || (is_named(name, b"vary") && may_name_caller(value))
}

/// Whether a value of `Vary` may name a header with which the gateway describes the caller. All of them begin with `X-`.
pub(crate) fn may_name_caller(vary: &[u8]) -> bool {
    vary.split(|byte| *byte == b',').any(|name| matches!(name.trim_ascii_start(), [b'x' | b'X', ..]))
}

/// Whether a header is never passed on: it is hop-by-hop, or reserved for the gateway.
fn is_reserved_or_hop_by_hop(name: &[u8]) -> bool {
    const OURS: &[u8; 10] = b"x-quorate-";
    is_hop_by_hop(name) || name.get(..OURS.len()).is_some_and(|begin| is_named(begin, OURS))
}

/// Cleans an upstream's response head for the client, or returns why it cannot be passed on.
///
/// Repeated lengths are reduced to one: the client frames the body by the headers it gets, not the way the gateway did.
pub(crate) fn clean_answer<B>(response: &mut Response<B>) -> Result<(), Reason> {
    // Each hop uses its own HTTP version (RFC 9112, 2.3), and hyper would use this one towards the client.
    *response.version_mut() = Version::HTTP_11;
    let status = response.status();
    let has_length = status != StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    let mut unwanted = Names::new();
    let (mut codings, mut lengths) = (0_usize, 0_usize);
    let mut length = None;
    let mut has_trailer = false;
    for (name, value) in &*headers {
        match *name {
            header::CONNECTION => unwanted.extend(named_by_connection(headers)),
            header::CONTENT_LENGTH => {
                lengths += 1;
                length = Some(value);
            }
            header::TRANSFER_ENCODING => {
                codings += 1;
                if codings > 1 || !value.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked") {
                    // No other coding was requested, and the client would get it undecoded and unannounced.
                    return Err(Reason::AnswerTransferEncoding);
                }
            }
            header::TRAILER => has_trailer = true,
            _ => {}
        }
        if is_reserved_or_hop_by_hop(name.as_str().as_bytes()) {
            unwanted.push(name.clone());
        }
    }
    let is_plain = lengths == 1
        && length.is_some_and(|value| !value.is_empty() && value.as_bytes().iter().all(u8::is_ascii_digit));
    if codings > 0 || !has_length {
        headers.remove(header::CONTENT_LENGTH);
    } else if lengths > 0 && !is_plain {
        let length = repeated_length(headers).ok_or(Reason::AnswerContentLength)?;
        headers.insert(header::CONTENT_LENGTH, length);
    }
    if has_trailer {
        trailers::clean_announcement(headers);
    }
    if status == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
        unwanted.retain(|name| !is_required_by(status, name));
    } else if status == StatusCode::UPGRADE_REQUIRED && headers.contains_key(header::UPGRADE) {
        unwanted.retain(|name| !is_required_by(status, name));
        headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    }
    remove(headers, &unwanted);
    Ok(())
}

/// The value of a repeated `Content-Length`, if all values are the same number.
fn repeated_length(headers: &HeaderMap) -> Option<HeaderValue> {
    let values = headers.get_all(header::CONTENT_LENGTH).iter();
    let mut lengths = values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    let first = lengths.next()?;
    let is_number = !first.is_empty() && first.iter().all(u8::is_ascii_digit);
    (is_number && lengths.all(|length| length == first)).then(|| HeaderValue::from_bytes(first).ok())?
}

/// Adds the headers that every response of the gateway carries.
pub(crate) fn add_ours(ours: &mut OwnFields<'_>, request_id: &[u8], node: Option<&HeaderValue>) {
    ours.set_text(REQUEST_ID, request_id);
    if let Some(node) = node {
        ours.set(NODE, node);
    }
}

/// Tells the caller when its key expires, as an HTTP date.
pub(crate) fn add_key_expiry_header(headers: &mut HeaderMap, end: Wall) {
    let time = i64::try_from(end.0).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let text = time.map(|time| time.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string());
    if let Some(value) = text.and_then(|text| HeaderValue::try_from(text).ok()) {
        headers.insert(KEY_EXPIRES, value);
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tests::map, *};
    use strict_http::http1::response::ResponseReader;

    fn cleaned(status: u16, fields: &[(&str, &str)]) -> Result<HeaderMap, &'static str> {
        let mut response = Response::builder().status(status).version(Version::HTTP_10).body(()).unwrap();
        *response.headers_mut() = map(fields);
        clean_answer(&mut response).map_err(Reason::code)?;
        assert_eq!(response.version(), Version::HTTP_11);
        Ok(std::mem::take(response.headers_mut()))
    }

    #[test]
    fn a_response_keeps_end_to_end_headers_and_gets_the_gateways() {
        let given = [
            ("connection", "x-a"),
            ("x-a", "1"),
            ("set-cookie", "a"),
            ("set-cookie", "b"),
            ("x-quorate-node", "7"),
            ("x-request-id", "u"),
        ];
        let mut headers = cleaned(200, &given).unwrap();
        add_ours(&mut OwnFields::Map(&mut headers), b"id", Some(&HeaderValue::from_static("1")));
        assert_eq!(
            headers,
            map(&[("set-cookie", "a"), ("set-cookie", "b"), ("x-request-id", "id"), ("x-quorate-node", "1")])
        );
    }

    /// For any response, the client gets the same headers whether or not they were parsed into a map.
    #[test]
    fn raw_and_parsed_headers_give_the_same_response() {
        let all = [
            "Server: a",
            "date: b",
            "Connection: keep-alive",
            "connection: X-Own",
            "Keep-Alive: timeout=5",
            "x-own: 1",
            "X-Quorate-Node: 7",
            "Content-Length: 2",
            "Trailer: x-sum, te",
            "set-cookie: a",
            "Set-Cookie: b",
            "X-Request-Id: theirs",
        ];
        let read = |lines: &[u8]| {
            let mut head = [b"HTTP/1.1 200 OK\r\n", lines, b"\r\n"].concat().into();
            let fields = ResponseReader::default().read(&mut head, false).unwrap().unwrap().fields;
            let mut answer = Response::new(());
            fields.read(answer.headers_mut());
            (fields, answer)
        };
        for places in 0..1_u32 << all.len() {
            let chosen = all.iter().enumerate().filter(|(place, _)| places >> place & 1 == 1);
            let sent: String = chosen.map(|(_, line)| format!("{line}\r\n")).collect();
            let (fields, mut cleaned) = read(sent.as_bytes());
            if !may_pass(StatusCode::OK, &fields) {
                assert!(sent.contains("Trailer") || sent.contains("X-Own"), "usual fields pass: {sent}");
                continue;
            }
            clean_answer(&mut cleaned).unwrap();
            cleaned.headers_mut().remove(header::CONTENT_LENGTH);
            add_ours(&mut OwnFields::Map(cleaned.headers_mut()), b"id", None);
            let mut lines = Vec::new();
            assert_eq!(pass_fields(&fields, |_| false, &mut lines), sent.contains("date"));
            add_ours(&mut OwnFields::Lines(&mut lines), b"id", None);
            assert_eq!(read(&lines).1.headers(), cleaned.headers(), "{sent}");
        }
    }

    #[test]
    fn at_most_one_valid_content_length_remains() {
        let length = |status, fields: &[(&str, &str)]| {
            let headers = cleaned(status, fields)?;
            let values: Vec<&str> =
                headers.get_all("content-length").iter().map(|value| value.to_str().unwrap()).collect();
            Ok::<_, &'static str>(values.join(" | "))
        };
        let chunked = ("transfer-encoding", "Chunked");
        assert_eq!(length(200, &[("content-length", "5")]).unwrap(), "5");
        assert_eq!(length(200, &[chunked, ("content-length", "3")]).unwrap(), "");
        assert_eq!(length(200, &[("content-length", "3"), chunked]).unwrap(), "");
        assert_eq!(length(200, &[("content-length", "5, 5")]).unwrap(), "5");
        assert_eq!(length(200, &[("content-length", "5"), ("content-length", "5")]).unwrap(), "5");
        assert_eq!(length(204, &[("content-length", "5")]).unwrap(), "");
        assert_eq!(length(304, &[("content-length", "5")]).unwrap(), "5");
        for wrong in ["5, 6", "+5", "", "5,", "a"] {
            assert_eq!(length(200, &[("content-length", wrong)]).unwrap_err(), "answer-content-length", "{wrong}");
        }
    }

    #[test]
    fn transfer_codings_other_than_chunked_are_rejected() {
        for wrong in ["gzip, chunked", "xchunked", "gzip", ""] {
            assert_eq!(cleaned(200, &[("transfer-encoding", wrong)]).unwrap_err(), "answer-transfer-encoding");
        }
        let twice = [("transfer-encoding", "chunked"), ("transfer-encoding", "chunked")];
        assert_eq!(cleaned(200, &twice).unwrap_err(), "answer-transfer-encoding");
    }
}
