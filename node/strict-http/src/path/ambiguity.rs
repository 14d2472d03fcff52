//! Path features that upstreams read in different ways: an encoded slash, a semicolon, an empty segment. They are
//! allowed only where the route permits them (`paths_may_hold`).
//!
//! The gateway reads each as RFC 3986 does: `%2F` is part of its segment, `;` is an ordinary character, and `//`
//! contains an empty segment. An upstream may instead decode the slash, cut off the parameters or merge the slashes. So
//! [`readings`] lists every way a path may be read, and each is checked: see `access/src/readings.rs`.

use super::PathError;
use serde::{Serialize, Serializer};
use serde_saphyr::FlowSeq;
use std::ops::BitOr;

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
    /// Each feature with its name in resource files.
    pub const NAMED: [(&str, Self); 3] = [
        ("encoded-slash", Self::ENCODED_SLASH),
        ("semicolon", Self::SEMICOLON),
        ("empty-segment", Self::EMPTY_SEGMENT),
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
            _ => Err(PathError::EmptySegment),
        }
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
        let names: Vec<&str> = Self::NAMED.iter().filter(|(_, one)| self.has(*one)).map(|(name, _)| *name).collect();
        FlowSeq(names).serialize(serializer)
    }
}

/// The other ways an upstream may read a canonical path: with encoded slashes decoded, with the part after a semicolon
/// cut from each segment, with slashes merged, and any combination of these in any order. There are about a dozen at
/// most, since only merging can give a new result when repeated.
pub fn readings(path: &str) -> Vec<String> {
    let mut readings = vec![path.to_owned()];
    let mut next = 0;
    while let Some(reading) = readings.get(next) {
        for other in [decode_slashes(reading), strip_parameters(reading), merge_slashes(reading)] {
            if !readings.contains(&other) {
                readings.push(other);
            }
        }
        next += 1;
    }
    readings.remove(0);
    readings
}

fn decode_slashes(path: &str) -> String {
    path.replace("%2F", "/")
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
            let mut readings = readings(path);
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
    }

    proptest! {
        #[test]
        fn a_path_has_at_most_16_readings(path in "/(a|;|/|%2F|\\.){0,24}") {
            let readings = readings(&path);
            prop_assert!(readings.len() <= 16, "{}: {readings:?}", readings.len());
            // Whatever an upstream does first, its result is among the readings.
            prop_assert!(!path.contains("%2F") || readings.contains(&decode_slashes(&path)));
            prop_assert!(readings.iter().all(|reading| reading.starts_with('/')));
        }
    }
}
