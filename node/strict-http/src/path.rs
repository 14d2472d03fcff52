//! Validates and normalises paths, in requests and in route patterns. One canonical form is routed, authorized and
//! logged, so that no two of these stages can disagree about which resource a request means. The upstream gets the
//! client's own spelling of that path: see [`forwarded`].
//!
//! Rejected (400), in the part before `?`:
//! - a path that does not begin with `/`;
//! - a segment `.` or `..`, also written as `%2e` or followed by `;` or `%3B`;
//! - a backslash, a control character, a space or a byte outside ASCII;
//! - encoded control characters;
//! - a percent sign without two hexadecimal digits, and escapes that are not UTF-8 (including overlong forms).
//!
//! Normalised: characters that RFC 3986 allows unencoded in a segment are decoded, and all others are encoded with
//! upper-case digits. From then on, two spellings of one path are identical. The exceptions are `+` and `;`: `%2B` and
//! `%3B` stay encoded, because some upstreams distinguish them from the plain character.
//!
//! Sequences that upstreams read in different ways (`%2F`, `;`, `//`, `%5C`, `%2541`) are kept and reported, and the
//! route decides whether to reject them. See [`ambiguity`].

pub mod ambiguity;
pub mod spelling;
pub mod stem;

use ambiguity::Ambiguities;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Why a path is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PathError {
    /// `*`, or empty.
    #[error("the path does not begin with a slash")]
    NotRooted,
    /// `//`, where the route does not permit it.
    #[error("the path has an empty segment")]
    EmptySegment,
    /// `%2F`, where the route does not permit it.
    #[error("the path has an encoded slash")]
    EncodedSlash,
    /// `;`, where the route does not permit it.
    #[error("the path has a semicolon")]
    Semicolon,
    /// `.` or `..`.
    #[error("the path has a dot segment")]
    DotSegment,
    /// An upstream may read the path as one that belongs to another route.
    #[error("the path is ambiguous: it could match another route")]
    OtherRoute,
    /// `%5C`, where the route does not permit it.
    #[error("the path has an encoded backslash")]
    EncodedBackslash,
    /// Only another reading has `.` or `..`.
    #[error("the path has a dot segment once it is decoded or rewritten")]
    DotSegmentAsRead,
    /// The readings of an ambiguous path are too many or too long to check one by one.
    #[error("the path is too long or too ambiguous for the routes and policies that it could reach")]
    TooLong,
    /// A backslash, a control character, …
    #[error("the path has a character that is not allowed there, plain or encoded")]
    Character,
    /// `%` without two digits, or bytes that are not UTF-8.
    #[error("the path has a broken percent-encoding")]
    Encoding,
    /// `%25` before two digits, where the route does not permit it.
    #[error("the path is percent-encoded twice")]
    EncodedTwice,
}

/// The canonical form of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canonical<'r> {
    /// The canonical path. It is borrowed only if it is the requested one, and has no escape.
    pub path: Cow<'r, str>,
    /// The ambiguities in the path, which a route must permit.
    pub holds: Ambiguities,
}

/// Validates a path and returns its canonical form.
///
/// # Errors
/// [`PathError`] says which rule is broken.
pub fn canonical(raw: &str) -> Result<Canonical<'_>, PathError> {
    if !raw.starts_with('/') {
        return Err(PathError::NotRooted);
    }
    let mut before = 0_u8;
    let mut has_dot = false;
    for &byte in raw.as_bytes() {
        match byte {
            b'/' if before == b'/' => return rewrite(raw),
            b'/' => {}
            b'.' => has_dot |= before == b'/',
            _ if is_plain(byte) => {}
            _ => return rewrite(raw),
        }
        before = byte;
    }
    if has_dot {
        check_segments(raw)?;
    }
    Ok(Canonical { path: Cow::Borrowed(raw), holds: Ambiguities::default() })
}

/// The spelling in which a valid path is forwarded: the client's, because a signature may cover it. Only escapes of
/// letters, digits and `-._~` are decoded. RFC 3986 makes those equivalent, and an upstream that routes before it
/// decodes would otherwise take `/%61dmin` for another path than the one that was authorized.
pub fn forwarded(raw: &str) -> Cow<'_, str> {
    decoding(raw, |byte| byte.is_ascii_alphanumeric() || b"-._~".contains(byte))
}

/// Decodes the escapes of some ASCII characters.
fn decoding(raw: &str, is_decoded: impl Fn(&u8) -> bool) -> Cow<'_, str> {
    let Some((first, escapes)) = raw.split_once('%') else { return Cow::Borrowed(raw) };
    let mut path = String::with_capacity(raw.len());
    path.push_str(first);
    for piece in escapes.split('%') {
        match escaped_byte(piece).filter(&is_decoded).zip(piece.get(2..)) {
            Some((byte, rest)) => {
                path.push(char::from(byte));
                path.push_str(rest);
            }
            None => {
                path.push('%');
                path.push_str(piece);
            }
        }
    }
    Cow::Owned(path)
}

/// Whether a byte may appear unencoded in a segment (RFC 3986, `pchar`), except for `;`.
const fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric()
        || matches!(
            byte,
            b'-' | b'.'
                | b'_'
                | b'~'
                | b'!'
                | b'$'
                | b'&'
                | b'\''
                | b'('
                | b')'
                | b'*'
                | b'+'
                | b','
                | b'='
                | b':'
                | b'@'
        )
}

fn rewrite(raw: &str) -> Result<Canonical<'_>, PathError> {
    let mut holds = Ambiguities::default();
    let mut path = String::with_capacity(raw.len() + 16);
    let mut decoded = Vec::with_capacity(raw.len());
    let mut bytes = raw.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'/' => {
                if path.ends_with('/') {
                    holds = holds | Ambiguities::EMPTY_SEGMENT;
                }
                path.push('/');
                decoded.push(byte);
            }
            b';' => {
                holds = holds | Ambiguities::SEMICOLON;
                path.push(';');
                decoded.push(byte);
            }
            b'%' => {
                let (Some(high), Some(low)) = (bytes.next().and_then(digit), bytes.next().and_then(digit)) else {
                    return Err(PathError::Encoding);
                };
                let byte = high << 4 | low;
                match byte {
                    0..b' ' | 0x7f => return Err(PathError::Character),
                    b'\\' => {
                        holds = holds | Ambiguities::ENCODED_BACKSLASH;
                        escape(&mut path, byte);
                    }
                    b'/' => {
                        holds = holds | Ambiguities::ENCODED_SLASH;
                        escape(&mut path, byte);
                    }
                    b'+' => escape(&mut path, byte),
                    _ if is_plain(byte) => path.push(char::from(byte)),
                    _ => escape(&mut path, byte),
                }
                decoded.push(byte);
            }
            b'\\' | 0..=b' ' | 0x7f.. => return Err(PathError::Character),
            _ => {
                if is_plain(byte) {
                    path.push(char::from(byte));
                } else {
                    escape(&mut path, byte);
                }
                decoded.push(byte);
            }
        }
    }
    if std::str::from_utf8(&decoded).is_err() {
        return Err(PathError::Encoding);
    }
    // Checked last, because encoded digits have now been decoded.
    if path.split("%25").skip(1).any(|rest| escaped_byte(rest).is_some()) {
        holds = holds | Ambiguities::ENCODED_PERCENT;
    }
    check_segments(&path)?;
    Ok(Canonical { path: Cow::Owned(path), holds })
}

pub(crate) fn escape(path: &mut String, byte: u8) {
    path.push('%');
    for half in [byte >> 4, byte & 15] {
        path.push(char::from_digit(u32::from(half), 16).unwrap_or('0').to_ascii_uppercase());
    }
}

fn check_segments(path: &str) -> Result<(), PathError> {
    let is_dots = |segment: &str| {
        let name = segment.split(';').next().and_then(|name| name.split("%3B").next());
        matches!(name, Some("." | ".."))
    };
    if path.split('/').any(is_dots) { Err(PathError::DotSegment) } else { Ok(()) }
}

/// The byte for the two digits with which a text begins.
fn escaped_byte(text: &str) -> Option<u8> {
    let mut digits = text.bytes().map(digit);
    Some(digits.next()?? << 4 | digits.next()??)
}

fn digit(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The canonical form on a route that permits no ambiguities.
    fn strict(raw: &str) -> Result<String, PathError> {
        let canonical = canonical(raw)?;
        canonical.holds.check(Ambiguities::default())?;
        Ok(canonical.path.into_owned())
    }

    #[test]
    fn plain_paths_stay_as_they_are() {
        for path in
            ["/", "/a", "/a/", "/a/b.c/.hidden/..x/x..", "/a/@b:c,d+e!$&'()*=~", "/a/...", "/%20%3B%2B", "/100%25"]
        {
            assert_eq!(strict(path).unwrap(), path);
        }
    }

    #[test]
    fn percent_escapes_are_normalized() {
        assert_eq!(strict("/%61dmin/%7Eu%2d%5F").unwrap(), "/admin/~u-_");
        assert_eq!(strict("/a%c3%bc%3b").unwrap(), "/a%C3%BC%3B");
        // Exactly the allowed characters end up unencoded, so a rule for one spelling covers the other.
        assert_eq!(strict("/%40me/%21%24%26%27%28%29%2A%2C%3D%3a").unwrap(), "/@me/!$&'()*,=:");
        assert_eq!(strict("/a|b\"{}[]^").unwrap(), "/a%7Cb%22%7B%7D%5B%5D%5E");
        assert_eq!(strict("/a%7cb").unwrap(), strict("/a|b").unwrap());
        assert_eq!(strict("/50%25%20off").unwrap(), "/50%25%20off");
        // But `+` and `;` differ from `%2B` and `%3B` for some upstreams.
        assert_eq!(strict("/a+b%2b%3b").unwrap(), "/a+b%2B%3B");
    }

    #[test]
    fn ambiguous_or_malformed_paths_are_rejected() {
        use PathError::*;
        for (path, error) in [
            ("", NotRooted),
            ("*", NotRooted),
            ("a/b", NotRooted),
            ("//", EmptySegment),
            ("/a//b", EmptySegment),
            ("/a/%2e//b", DotSegment),
            ("/.", DotSegment),
            ("/a/../b", DotSegment),
            ("/a/..", DotSegment),
            ("/a/./b", DotSegment),
            ("/a/%2e%2E/b", DotSegment),
            ("/a/.%2e", DotSegment),
            ("/a/..;x=1/b", DotSegment),
            ("/a/.;/b", DotSegment),
            ("/a;v=1/b", Semicolon),
            ("/a;", Semicolon),
            ("/a/..%3Bx=1/b", DotSegment),
            ("/a/%2e%3b/b", DotSegment),
            ("/%252e%252e/a", EncodedTwice),
            ("/a%252Fb", EncodedTwice),
            ("/a%25%32%66b", EncodedTwice),
            ("/a%2500", EncodedTwice),
            ("/a%c0%afb", Encoding),
            ("/a%c0%ae%c0%ae", Encoding),
            ("/a%e0%80%af", Encoding),
            ("/a%ff", Encoding),
            ("/a%c3/%bc", Encoding),
            ("/a%u002f", Encoding),
            ("/a%2fb", EncodedSlash),
            ("/a%2Fb", EncodedSlash),
            ("/a%5cb", EncodedBackslash),
            ("/a\\b", Character),
            ("/.a\\b", Character),
            ("/a%00", Character),
            ("/a%0d%0aX: y", Character),
            ("/a%7f", Character),
            ("/a b", Character),
            ("/ü", Character),
            ("/%61ü", Character),
            ("/a%", Encoding),
            ("/a%4", Encoding),
            ("/a%zz", Encoding),
            ("/a%+1", Encoding),
        ] {
            assert_eq!(strict(path), Err(error), "{path}");
        }
    }

    #[test]
    fn ambiguities_that_a_route_may_permit_are_reported() {
        let held = |raw| canonical(raw).map(|canonical| (canonical.path.into_owned(), canonical.holds));
        let all = Ambiguities::ALL;
        assert_eq!(held("/a%2fb"), Ok(("/a%2Fb".to_owned(), Ambiguities::ENCODED_SLASH)));
        assert_eq!(held("/%61;b=%31"), Ok(("/a;b=1".to_owned(), Ambiguities::SEMICOLON)));
        assert_eq!(held("//a//"), Ok(("//a//".to_owned(), Ambiguities::EMPTY_SEGMENT)));
        assert_eq!(held("/a;%2F//%3B%5C%2541"), Ok(("/a;%2F//%3B%5C%2541".to_owned(), all)));
        assert_eq!(all.check(Ambiguities::ENCODED_SLASH), Err(PathError::Semicolon));
        assert_eq!(all.check(all), Ok(()));
        // Rejected whatever the route permits.
        for path in ["/a/..;x/b", "/a//../b", "/a;\\", "/a;%00"] {
            assert!(canonical(path).is_err(), "{path}");
        }
    }

    proptest! {
        #[test]
        fn normalization_is_idempotent_and_keeps_the_decoded_path(path in "/([a-z0-9A-F./;~+@|]|%[0-9a-fA-F]{2}|%25|%){0,16}") {
            if let Ok(once) = canonical(&path) {
                let twice = canonical(&once.path);
                prop_assert_eq!(twice.as_ref(), Ok(&once));
                let sent = forwarded(&path);
                let of_sent = canonical(&sent);
                prop_assert_eq!(of_sent.as_ref(), Ok(&once));
                let decoded: Vec<u8> = percent_encoding::percent_decode_str(&once.path).collect();
                prop_assert_eq!(decoded, percent_encoding::percent_decode_str(&path).collect::<Vec<u8>>());
            }
        }

        #[test]
        fn normalization_never_panics(path in ".{0,40}") {
            let _ = canonical(&path);
        }
    }
}
