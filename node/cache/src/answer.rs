//! Builds a client's response from a cached one: the whole body, a range, or a 304 (RFC 9110, sections 13 and 14; RFC
//! 9111, section 4.3.2).

use crate::{CachedResponse, control::seconds, date};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header};

/// A response to one request, served from the cache.
#[derive(Clone, Debug)]
pub struct ServedResponse {
    /// The status code.
    pub status: StatusCode,
    /// The headers, with the current `Age`.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

/// The part of the body that the client requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestedRange {
    Whole,
    /// Byte offsets: the start (inclusive) and the end (exclusive).
    Part(usize, usize),
    /// A range outside the body.
    Beyond,
}

impl CachedResponse {
    /// Returns a 304 if the client already has this response, otherwise `None`. Does not need the body.
    #[must_use]
    pub fn answer_if_known(&self, conditions: &HeaderMap, now_ms: u64) -> Option<ServedResponse> {
        let is_known = self.status == StatusCode::OK && self.is_known(conditions);
        is_known.then(|| self.answer(Some(conditions), now_ms))
    }

    /// Builds the response to a request. `conditions` are the client's conditional and range headers; with `None` the
    /// client gets the whole response.
    #[must_use]
    pub fn answer(&self, conditions: Option<&HeaderMap>, now_ms: u64) -> ServedResponse {
        let mut headers = self.headers.clone();
        // Round to the nearest second: the cluster clock is occasionally corrected by a few milliseconds.
        headers.insert(header::AGE, HeaderValue::from(self.lifetime.age_ms(now_ms).saturating_add(500) / 1000));
        let (mut status, mut body) = (self.status, self.body.clone());
        let Some(conditions) = conditions.filter(|_| status == StatusCode::OK) else {
            return ServedResponse { status, headers, body };
        };
        if self.is_known(conditions) {
            for name in [header::CONTENT_ENCODING, header::CONTENT_LENGTH, header::CONTENT_RANGE, header::CONTENT_TYPE]
            {
                headers.remove(name);
            }
            return ServedResponse { status: StatusCode::NOT_MODIFIED, headers, body: Bytes::new() };
        }
        let length = body.len();
        let range = match self.wanted(conditions) {
            RequestedRange::Whole => return ServedResponse { status, headers, body },
            RequestedRange::Part(from, to) => {
                status = StatusCode::PARTIAL_CONTENT;
                body = body.slice(from..to);
                format!("bytes {from}-{}/{length}", to.saturating_sub(1))
            }
            RequestedRange::Beyond => {
                status = StatusCode::RANGE_NOT_SATISFIABLE;
                body = Bytes::new();
                format!("bytes */{length}")
            }
        };
        headers.insert(header::CONTENT_LENGTH, HeaderValue::from(body.len()));
        if let Ok(range) = HeaderValue::from_str(&range) {
            headers.insert(header::CONTENT_RANGE, range);
        }
        ServedResponse { status, headers, body }
    }

    /// Whether the client already has this response. If it sends entity tags, they alone decide.
    fn is_known(&self, conditions: &HeaderMap) -> bool {
        if conditions.contains_key(header::IF_NONE_MATCH) {
            let Some(etag) = self.headers.get(header::ETAG).map(|etag| opaque(etag.as_bytes())) else { return false };
            let lines = conditions.get_all(header::IF_NONE_MATCH).iter();
            return lines
                .into_iter()
                .any(|line| line == "*" || each_tag(line.as_bytes()).any(|tag| opaque(tag) == etag));
        }
        let Some(since_ms) = date::field(conditions, &header::IF_MODIFIED_SINCE) else { return false };
        // Without `Last-Modified`, a response whose `Date` is later counts as modified.
        let changed_ms = [header::LAST_MODIFIED, header::DATE].iter().find_map(|name| date::field(&self.headers, name));
        changed_ms.is_some_and(|changed_ms| changed_ms <= since_ms)
    }

    /// The single requested range. Multiple ranges, or an unparsable one, get the whole body.
    fn wanted(&self, conditions: &HeaderMap) -> RequestedRange {
        let Some(range) = conditions.get(header::RANGE).filter(|_| self.if_range_matches(conditions)) else {
            return RequestedRange::Whole;
        };
        read_range(range.as_bytes(), self.body.len())
    }

    /// Whether `If-Range` is absent or matches this response by strong comparison (RFC 9110, section 13.1.5).
    fn if_range_matches(&self, conditions: &HeaderMap) -> bool {
        let Some(wanted) = conditions.get(header::IF_RANGE) else { return true };
        let is_strong = !wanted.as_bytes().starts_with(b"W/");
        let name = if wanted.as_bytes().contains(&b'"') { header::ETAG } else { header::LAST_MODIFIED };
        is_strong && self.headers.get(name) == Some(wanted)
    }
}

/// Parses `bytes=0-1`, `bytes=5-` or `bytes=-5` for a body of `length` bytes.
fn read_range(range: &[u8], length: usize) -> RequestedRange {
    let unit = range.get(..6).unwrap_or_default();
    let Some(range) = range.get(6..).filter(|_| unit.eq_ignore_ascii_case(b"bytes=")).map(<[u8]>::trim_ascii) else {
        return RequestedRange::Whole;
    };
    let Some(dash) = range.iter().position(|byte| *byte == b'-') else { return RequestedRange::Whole };
    let (first, last) = range.split_at(dash);
    let last = last.get(1..).unwrap_or_default();
    let number = |digits: &[u8]| seconds(digits).map(|number| usize::try_from(number).unwrap_or(usize::MAX));
    let (from, to) = match (number(first), number(last)) {
        (Some(from), Some(last)) if from <= last => (from, last.saturating_add(1).min(length)),
        (Some(from), None) if last.is_empty() => (from, length),
        (None, Some(0)) if first.is_empty() => return RequestedRange::Beyond,
        (None, Some(last)) if first.is_empty() => (length.saturating_sub(last), length),
        _ => return RequestedRange::Whole,
    };
    if from < length { RequestedRange::Part(from, to) } else { RequestedRange::Beyond }
}

/// Splits a list of entity tags. A comma within quotes belongs to its tag.
fn each_tag(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    line.split(move |byte| {
        is_quoted ^= *byte == b'"';
        *byte == b',' && !is_quoted
    })
    .map(<[u8]>::trim_ascii)
}

/// The part of an entity tag that weak comparison uses (RFC 9110, section 8.8.3.2).
fn opaque(tag: &[u8]) -> &[u8] {
    tag.strip_prefix(b"W/").unwrap_or(tag)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn single_byte_ranges_are_parsed_and_others_ignored() {
        for (range, wanted) in [
            ("bytes=0-1", RequestedRange::Part(0, 2)),
            ("Bytes=1-", RequestedRange::Part(1, 10)),
            ("bytes=-3", RequestedRange::Part(7, 10)),
            ("bytes=-30", RequestedRange::Part(0, 10)),
            ("bytes=9-99999999999999999999999", RequestedRange::Part(9, 10)),
            ("bytes=10-", RequestedRange::Beyond),
            ("bytes=-0", RequestedRange::Beyond),
            ("bytes=3-2", RequestedRange::Whole),
            ("bytes=0-1,4-5", RequestedRange::Whole),
            ("bytes=-", RequestedRange::Whole),
            ("bytes=", RequestedRange::Whole),
            ("rows=0-1", RequestedRange::Whole),
        ] {
            assert_eq!(read_range(range.as_bytes(), 10), wanted, "{range}");
        }
        assert_eq!(read_range(b"bytes=0-", 0), RequestedRange::Beyond);
        assert_eq!(read_range(b"bytes=-5", 0), RequestedRange::Beyond);
    }

    #[test]
    fn etag_lists_are_split_only_outside_quotes() {
        let tags: Vec<&[u8]> = each_tag(b"\"a,b\", W/\"c\" ,d").collect();
        assert_eq!(tags, [b"\"a,b\"".as_slice(), b"W/\"c\"", b"d"]);
    }

    proptest! {
        #[test]
        fn a_parsed_range_lies_within_the_body(range in "bytes=[0-9]{0,3}-[0-9]{0,3}", length in 0_usize..300) {
            if let RequestedRange::Part(from, to) = read_range(range.as_bytes(), length) {
                prop_assert!(from < to && to <= length);
            }
        }
    }
}
