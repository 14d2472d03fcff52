//! Parses `Cache-Control` (RFC 9111, section 5.2). Ambiguous input is read in the way that caches less.

use http::{HeaderMap, header};

/// The cache directives of a response. Durations are in seconds. A duration that is unparsable, or repeated with
/// different values, is 0 (section 4.2.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResponseDirectives {
    pub(crate) no_store: bool,
    /// Also set if the directive lists header names: the whole response is then revalidated before each use, as section
    /// 5.2.2.4 permits.
    pub(crate) no_cache: bool,
    /// Also set if the directive lists header names.
    pub(crate) private: bool,
    pub(crate) public: bool,
    pub(crate) must_revalidate: bool,
    pub(crate) must_understand: bool,
    pub(crate) max_age: Option<u64>,
    pub(crate) s_maxage: Option<u64>,
    pub(crate) stale_while_revalidate: Option<u64>,
    pub(crate) stale_if_error: Option<u64>,
}

impl ResponseDirectives {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let mut all = Self::default();
        for line in headers.get_all(header::CACHE_CONTROL) {
            each_directive(line.as_bytes(), |name, value| all.note(name, value));
        }
        all
    }

    fn note(&mut self, name: &[u8], value: Option<&[u8]>) {
        let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        // A space before `=` is invalid but shows the intent, so the duration counts as 0 rather than as absent.
        let is_duration = |known: &str| name.trim_ascii_end().eq_ignore_ascii_case(known.as_bytes());
        let duration = if name.ends_with(b" ") { 0 } else { value.and_then(seconds).unwrap_or(0) };
        let set = |place: &mut Option<u64>| *place = Some(place.map_or(duration, |before| same_or_0(before, duration)));
        if is("no-store") {
            self.no_store = true;
        } else if is("no-cache") {
            self.no_cache = true;
        } else if is("private") {
            self.private = true;
        } else if is("public") {
            self.public = true;
        } else if is("must-revalidate") || is("proxy-revalidate") {
            self.must_revalidate = true;
        } else if is("must-understand") {
            self.must_understand = true;
        } else if is_duration("max-age") {
            set(&mut self.max_age);
        } else if is_duration("s-maxage") {
            set(&mut self.s_maxage);
        } else if is_duration("stale-while-revalidate") {
            set(&mut self.stale_while_revalidate);
        } else if is_duration("stale-if-error") {
            set(&mut self.stale_if_error);
        }
    }
}

/// The request directives that this cache honours. The others (section 5.2.1) are optional for caches, and would let
/// any client force all its requests through to the upstream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestDirectives {
    /// The response must not be stored.
    pub no_store: bool,
    /// The upstream must not be contacted.
    pub only_if_cached: bool,
}

impl RequestDirectives {
    /// Parses the directives from the request headers.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Self {
        let mut all = Self::default();
        for line in headers.get_all(header::CACHE_CONTROL) {
            each_directive(line.as_bytes(), |name, _| {
                all.no_store |= name.eq_ignore_ascii_case(b"no-store");
                all.only_if_cached |= name.eq_ignore_ascii_case(b"only-if-cached");
            });
        }
        all
    }
}

const fn same_or_0(before: u64, now: u64) -> u64 {
    if before == now { now } else { 0 }
}

/// Parses delta-seconds (section 1.2.2). Saturates on overflow.
pub(crate) fn seconds(digits: &[u8]) -> Option<u64> {
    let is_number = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    is_number
        .then(|| digits.iter().fold(0_u64, |sum, digit| sum.saturating_mul(10).saturating_add(u64::from(digit - b'0'))))
}

/// Calls `note` with the name and unquoted value of each directive. Commas within quotes are not separators.
fn each_directive(line: &[u8], mut note: impl FnMut(&[u8], Option<&[u8]>)) {
    let mut rest = line;
    while !rest.is_empty() {
        let name_end = rest.iter().position(|byte| matches!(byte, b',' | b'=')).unwrap_or(rest.len());
        let (name, behind) = rest.split_at(name_end);
        let name = name.trim_ascii_start();
        let Some(value) = behind.strip_prefix(b"=") else {
            note(name.trim_ascii_end(), None);
            rest = behind.get(1..).unwrap_or_default();
            continue;
        };
        if let Some(quoted) = value.strip_prefix(b"\"") {
            let (text, after) = unquoted(quoted);
            // Text between the closing quote and the next comma belongs to no directive.
            let comma = after.iter().position(|byte| *byte == b',');
            let is_clean = after.get(..comma.unwrap_or(after.len())).unwrap_or_default().trim_ascii().is_empty();
            note(name, Some(if is_clean { &text } else { b"" }));
            rest = comma.and_then(|comma| after.get(comma + 1..)).unwrap_or_default();
        } else {
            let end = value.iter().position(|byte| *byte == b',').unwrap_or(value.len());
            let (text, after) = value.split_at(end);
            note(name, Some(text.trim_ascii_end()));
            rest = after.get(1..).unwrap_or_default();
        }
    }
}

/// Returns the text up to the closing quote, and the remainder. Without a closing quote, all input is text.
fn unquoted(quoted: &[u8]) -> (Vec<u8>, &[u8]) {
    let mut text = Vec::new();
    let mut bytes = quoted.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => return (text, quoted.get(at + 1..).unwrap_or_default()),
            b'\\' => text.extend(bytes.next().map(|(_, escaped)| *escaped)),
            other => text.push(*other),
        }
    }
    (text, &[])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(lines: &[&str]) -> ResponseDirectives {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(header::CACHE_CONTROL, line.parse().unwrap());
        }
        ResponseDirectives::of(&headers)
    }

    #[test]
    fn max_age_is_parsed_and_invalid_values_mean_stale() {
        for (line, seconds) in [
            ("max-age=3600", Some(3600)),
            ("MAX-AGE=\"3600\"", Some(3600)),
            ("public , max-age=003600,", Some(3600)),
            ("max-age=99999999999999999999999", Some(u64::MAX)),
            ("max-age=3600, max-age=3600", Some(3600)),
            // These values are not valid durations, so the response is stale.
            ("max-age=1, max-age=3600", Some(0)),
            ("max-age=-1", Some(0)),
            ("max-age='3600'", Some(0)),
            ("max-age=3600.0", Some(0)),
            ("max-age=3600a", Some(0)),
            ("max-age =3600", Some(0)),
            ("max-age= 3600", Some(0)),
            ("max-age=\"3600\"0", Some(0)),
            ("max-age", Some(0)),
            ("max-ages=1, x-max-age=1", None),
            ("extension=\"max-age=3600, no-store\"", None),
            ("extension=\"a\\\"b, max-age=3600\"", None),
            ("extension=\"max-age=3600", None),
            ("", None),
        ] {
            assert_eq!(read(&[line]).max_age, seconds, "{line}");
        }
        assert_eq!(read(&["extension=\"max-age=3600\", max-age=1"]).max_age, Some(1));
        assert_eq!(read(&["max-age=1", "max-age=2"]).max_age, Some(0));
    }

    #[test]
    fn directives_from_all_header_lines_are_combined() {
        let all =
            read(&["No-StOrE, private=\"a, b\"", "no-cache=a;public", "proxy-revalidate,must-understand,s-maxage=5"]);
        assert!(all.no_store && all.private && all.no_cache && all.must_revalidate && all.must_understand);
        assert!(!all.public && all.s_maxage == Some(5));
    }

    proptest! {
        #[test]
        fn a_quoted_text_is_never_a_directive(text in "[ -~]{0,30}", after in "[a-z]{1,8}") {
            let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
            let all = read(&[&format!("extension=\"{quoted}\", {after}, max-age=7")]);
            prop_assert_eq!(all, read(&[&format!("{after}, max-age=7")]));
        }

        #[test]
        fn printable_input_does_not_panic(line in "[ -~]{0,40}") {
            read(&[&line]);
        }
    }
}
