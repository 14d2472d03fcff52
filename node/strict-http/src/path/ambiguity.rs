//! Path features that upstreams read in different ways. They are allowed only where the route permits them
//! (`allow_in_path`).
//!
//! The gateway reads each as RFC 3986 does: `%2F` is part of its segment, `;` is an ordinary character, and `//`
//! contains an empty segment. An upstream may instead decode the slash, cut off the parameters or merge the slashes. So
//! [`readings`] lists every way a path may be read, and each is checked: see `access/src/readings.rs`.

use super::{PathError, check_segments, decoding, escape, escaped_byte, forwarded, is_plain};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_saphyr::FlowSeq;
use std::{fmt, ops::BitOr};

/// Each reading costs a route lookup and a policy evaluation. A path with all five features has about 32.
pub const READINGS_MAX: usize = 64;
/// The maximum length of a path that has other readings, for the same reason.
const PATH_BYTES_MAX: usize = 4096;

/// A set of path features that upstreams read in different ways.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ambiguities(u8);

impl Ambiguities {
    /// `%2F`.
    pub const ENCODED_SLASH: Self = Self(1);
    /// `;`.
    pub const SEMICOLON: Self = Self(2);
    /// `//`.
    pub const EMPTY_SEGMENT: Self = Self(4);
    /// `%5C`.
    pub const ENCODED_BACKSLASH: Self = Self(8);
    /// `%25` before two hexadecimal digits.
    pub const ENCODED_PERCENT: Self = Self(16);
    /// Every feature.
    pub const ALL: Self = Self(31);
    /// Each feature with its name in resource files.
    pub const NAMED: [(&str, Self); 5] = [
        ("encoded-slash", Self::ENCODED_SLASH),
        ("semicolon", Self::SEMICOLON),
        ("empty-segment", Self::EMPTY_SEGMENT),
        ("encoded-backslash", Self::ENCODED_BACKSLASH),
        ("encoded-percent", Self::ENCODED_PERCENT),
    ];

    /// Whether the path can be read in one way only.
    pub const fn is_empty(&self) -> bool {
        self.0 == 0
    }

    /// Rejects any feature that is not in `permitted`.
    pub fn check(self, permitted: Self) -> Result<(), PathError> {
        let left = Self(self.0 & !permitted.0);
        match left {
            Self(0) => Ok(()),
            _ if left.has(Self::ENCODED_SLASH) => Err(PathError::EncodedSlash),
            _ if left.has(Self::SEMICOLON) => Err(PathError::Semicolon),
            _ if left.has(Self::ENCODED_BACKSLASH) => Err(PathError::EncodedBackslash),
            _ if left.has(Self::ENCODED_PERCENT) => Err(PathError::EncodedTwice),
            _ => Err(PathError::EmptySegment),
        }
    }

    fn names(self) -> Vec<&'static str> {
        Self::NAMED.iter().filter(|(_, one)| self.has(*one)).map(|(name, _)| *name).collect()
    }

    const fn has(self, one: Self) -> bool {
        self.0 & one.0 != 0
    }
}

impl BitOr for Ambiguities {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// Serializes as a list of names.
impl Serialize for Ambiguities {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        FlowSeq(self.names()).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Ambiguities {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let names = Vec::<String>::deserialize(deserializer)?;
        let add = |all: Self, name: &String| {
            Self::NAMED.into_iter().find(|(known, _)| *known == name.as_str()).map(|(_, one)| all | one)
        };
        names.iter().try_fold(Self::default(), add).ok_or_else(|| D::Error::custom("unknown feature of a path"))
    }
}

/// The list as a resource file has it.
impl fmt::Display for Ambiguities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}]", self.names().join(", "))
    }
}

/// The other ways an upstream may read a canonical path, by any of the steps below in any order. `spelled` is the
/// client's spelling, if an upstream gets that unchanged and may route before it decodes.
///
/// # Errors
/// If a reading has a dot segment, or the readings would cost too much. [`super::stem`] describes those.
pub fn readings(path: &str, spelled: Option<&str>) -> Result<Vec<String>, PathError> {
    readings_within(path, spelled, READINGS_MAX)
}

/// Like [`readings`], with a lower maximum.
///
/// # Errors
/// As that function.
pub fn readings_within(path: &str, spelled: Option<&str>, count_max: usize) -> Result<Vec<String>, PathError> {
    if path.len() > PATH_BYTES_MAX {
        return Err(PathError::TooLong);
    }
    let steps: [fn(&str) -> String; 8] = [
        decode_slashes,
        decode_backslashes,
        strip_parameters,
        merge_slashes,
        decode_again,
        decode_overlong,
        cut_at_control,
        drop_controls,
    ];
    let mut readings = vec![path.to_owned()];
    let mut found: Vec<String> = spelled.into_iter().flat_map(partly_decoded).collect();
    found.extend(steps.map(|step| step(path)));
    while let Some(reading) = found.pop() {
        if readings.contains(&reading) {
            continue;
        }
        if readings.len() > count_max {
            return Err(PathError::TooLong);
        }
        check_reading(&reading)?;
        found.extend(steps.map(|step| step(&reading)));
        readings.push(reading);
    }
    readings.remove(0);
    Ok(readings)
}

/// Rejects a reading with a dot segment. It may break the other rules for paths: `50%de` is a valid name, although
/// decoding it again gives no text.
pub fn check_reading(reading: &str) -> Result<(), PathError> {
    check_segments(reading).map_err(|_| PathError::DotSegmentAsRead)
}

/// What routers decode before they match: nothing, the unreserved characters, or what JavaScript's `decodeURI` does.
fn partly_decoded(spelled: &str) -> [String; 3] {
    let as_uri = decoding(spelled, |byte| is_plain(*byte) && !b"$&+,:=@".contains(byte));
    let mut upper = String::with_capacity(as_uri.len());
    for (place, piece) in as_uri.split('%').enumerate() {
        let (digits, rest) = piece.split_at_checked(2).filter(|_| place > 0).unwrap_or(("", piece));
        escaped_byte(digits).into_iter().for_each(|byte| escape(&mut upper, byte));
        upper.push_str(rest);
    }
    [spelled.to_owned(), forwarded(spelled).into_owned(), upper]
}

fn decode_slashes(path: &str) -> String {
    decoding(path, |byte| *byte == b'/').into_owned()
}

/// Windows and the URL parsers of browsers take a backslash for a slash.
fn decode_backslashes(path: &str) -> String {
    path.replace("%5C", "/").replace("%5c", "/")
}

/// The canonical form of what a second decoder gets.
fn decode_again(path: &str) -> String {
    let mut pieces = path.split("%25");
    let mut decoded = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (byte, rest) = escaped_byte(piece).zip(piece.get(2..)).unwrap_or((b'%', piece));
        if is_plain(byte) && byte != b'+' {
            decoded.push(char::from(byte));
        } else {
            escape(&mut decoded, byte);
        }
        decoded.push_str(rest);
    }
    decoded
}

/// Only [`decode_again`] yields overlong UTF-8, which a lenient decoder takes for ASCII.
fn decode_overlong(path: &str) -> String {
    const LEADS: [(&str, u8); 6] =
        [("%C0%", 0), ("%C1%", 64), ("%E0%80%", 0), ("%E0%81%", 64), ("%F0%80%80%", 0), ("%F0%80%81%", 64)];
    let (mut decoded, mut rest) = (String::with_capacity(path.len()), path);
    while let Some((plain, escaped)) = rest.find('%').and_then(|at| rest.split_at_checked(at)) {
        decoded.push_str(plain);
        let overlong = LEADS.iter().find_map(|(lead, high)| {
            let last = escaped.strip_prefix(lead)?;
            Some((format!("%25{:02X}", high | (escaped_byte(last)? & 63)), last.get(2..)?))
        });
        rest = if let Some((twice, behind)) = overlong {
            decoded.push_str(&decode_again(&twice));
            behind
        } else {
            decoded.push('%');
            escaped.get(1..).unwrap_or_default()
        };
    }
    decoded + rest
}

/// Only [`decode_again`] yields control characters. A NUL or a line break can end a text.
fn cut_at_control(path: &str) -> String {
    let decoded = decoding(path, u8::is_ascii_control);
    decoded.chars().take_while(|character| !character.is_ascii_control()).collect()
}

/// URL parsers skip tabs and line breaks.
fn drop_controls(path: &str) -> String {
    decoding(path, u8::is_ascii_control).replace(|character: char| character.is_ascii_control(), "")
}

fn strip_parameters(path: &str) -> String {
    let names: Vec<&str> = path.split('/').map(|segment| segment.split(';').next().unwrap_or_default()).collect();
    names.join("/")
}

fn merge_slashes(path: &str) -> String {
    let mut merged = String::with_capacity(path.len());
    for character in path.chars() {
        if character != '/' || !merged.ends_with('/') {
            merged.push(character);
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn every_reading_of_an_ambiguous_path_is_listed() {
        let of = |path| {
            let mut readings = readings(path, None).unwrap();
            readings.sort();
            readings
        };
        assert_eq!(of("/a/b"), [""; 0]);
        assert_eq!(of("/a%2Fb"), ["/a/b"]);
        assert_eq!(of("/a;x=1/b"), ["/a/b"]);
        assert_eq!(of("//a//b/"), ["/a/b/"]);
        // Parameters may be cut before or after slashes are decoded.
        assert_eq!(of("/a;x%2Fb/c"), ["/a/b/c", "/a/c", "/a;x/b/c"]);
        assert_eq!(of("/a/;/b"), ["/a//b", "/a/b"]);
        assert_eq!(of("/a%5Cb"), ["/a/b"]);
        assert_eq!(of("/a%252fb%25"), ["/a%2Fb%25", "/a/b%25"]);
        assert_eq!(of("/%252561"), ["/%2561", "/a"]);
        assert_eq!(of("/50%25de"), ["/50%DE"]);
        for overlong in ["%25c0%25af", "%25C1%259C", "%25e0%2580%25af", "%25f0%2580%2581%259c"] {
            assert!(readings(&format!("/a{overlong}b"), None).unwrap().contains(&"/a/b".to_owned()), "{overlong}");
        }
        assert_eq!(of("/a%2500b"), ["/a", "/a%00b", "/ab"]);
        assert_eq!(of("/a%2Fb%5Cc//%2541;d").len(), 31);
    }

    #[test]
    fn a_spelling_is_read_with_none_or_some_of_its_escapes_decoded() {
        let all = readings("/a!@%C3%A9", Some("/%61%21%40%c3%a9")).unwrap();
        assert_eq!(all, ["/a!%40%C3%A9", "/a%21%40%c3%a9", "/%61%21%40%c3%a9"]);
    }

    #[test]
    fn hidden_dot_segments_and_endless_readings_are_rejected() {
        for path in ["/a%5C..%5Cb", "/%252e%252E/a", "/a%255c.", "/.%2509./a", "/..%253Bx/a", "/.%25c0%25ae/a"] {
            assert_eq!(readings(path, None), Err(PathError::DotSegmentAsRead), "{path}");
        }
        assert_eq!(readings(&format!("/%{}", "25".repeat(100)), None), Err(PathError::TooLong));
    }

    proptest! {
        #[test]
        fn a_path_has_at_most_16_readings(path in "/(a|;|/|%2F){0,24}") {
            let readings = readings(&path, None).unwrap();
            prop_assert!(readings.len() <= 16, "{}: {readings:?}", readings.len());
            // Whatever an upstream does first, its result is among the readings.
            prop_assert!(!path.contains("%2F") || readings.contains(&decode_slashes(&path)));
            prop_assert!(readings.iter().all(|reading| reading.starts_with('/')));
        }
    }
}
