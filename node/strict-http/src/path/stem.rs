//! What holds for all readings of a path that has too many to list. It is found in one pass over the path.
//!
//! Every reading of `/files/a%252Fb%5Cc;d` begins with `/files/a`, and only `/`, `%` or `;` follows that. So none matches
//! `/files/admin/{*rest}`, and all match `/files/{*rest}`.

use super::{PathError, digit, escaped_byte, is_plain};

/// The beginning that all readings of a path share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathStem<'p> {
    /// It begins with a slash, and may end inside a segment.
    pub text: &'p str,
    /// Whether a reading can continue it only with `/`, `%` or `;`.
    pub ends_word: bool,
}

impl<'p> PathStem<'p> {
    /// The stem of a valid path, in any spelling.
    ///
    /// INVARIANT: it holds for every step of `ambiguity::readings` (`a_stem_holds_for_every_listed_reading`).
    ///
    /// # Errors
    /// If a reading may have a dot segment, and so leave the stem.
    pub fn of(path: &'p str) -> Result<Self, PathError> {
        check_decoded(path)?;
        let plain = path.bytes().take_while(|byte| *byte == b'/' || (is_plain(*byte) && *byte != b'+')).count();
        let end = path.find("//").map_or(plain, |at| plain.min(at + 1));
        let (text, rest) = path.split_at_checked(end).ok_or(PathError::Character)?;
        let escaped = rest.strip_prefix('%').and_then(|digits| escaped_byte(digits.trim_start_matches("25")));
        let separates = rest.starts_with(';') || matches!(escaped, Some(b'/' | b'\\' | b' '));
        // After a slash, a separator can be merged away.
        Ok(Self { text, ends_word: separates && !text.ends_with('/') })
    }
}

/// Decodes a path until no escape is left, and looks for a dot segment wherever a reading can end a segment.
fn check_decoded(path: &str) -> Result<(), PathError> {
    let mut decoded = Vec::with_capacity(path.len());
    for mut byte in path.bytes().chain(*b"/") {
        while let [before @ .., b'%', high] = decoded.as_slice()
            && let Some((high, low)) = digit(*high).zip(digit(byte))
        {
            byte = high << 4 | low;
            decoded.truncate(before.len());
        }
        match (decoded.as_slice(), byte) {
            ([.., b'/', b'.'] | [.., b'/', b'.', b'.'], b'/' | b'\\' | b';' | 0..b' ' | 0x7f) => {
                return Err(PathError::DotSegmentAsRead);
            }
            // Overlong UTF-8 can hide a dot, and its meaning depends on the order of the steps.
            (_, 0xC0 | 0xC1) | ([.., 0xE0 | 0xF0], 0x80 | 0x81) => return Err(PathError::TooLong),
            (_, 0..b' ' | 0x7f) => {}
            (_, b'\\') => decoded.push(b'/'),
            _ => decoded.push(byte),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::path::{ambiguity::readings, canonical};
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]

        #[test]
        fn a_stem_holds_for_every_listed_reading(
            spelled in "/(a|2e|[./]|[./;+|]|%(25){0,2}(2e|2F|5c|3B|61|20|25|32)|%(25){1,2}(00|09)|%25c0%25a[ef]){0,7}"
        ) {
            if let (Ok(own), Ok(stem)) = (canonical(&spelled), PathStem::of(&spelled)) {
                let listed = readings(&own.path, Some(&spelled));
                prop_assert_ne!(&listed, &Err(PathError::DotSegmentAsRead));
                for reading in listed.unwrap_or_default() {
                    let goes_on = reading.strip_prefix(stem.text).map(|rest| rest.starts_with(|next| !"/%;".contains(next)));
                    prop_assert!(goes_on.is_some_and(|goes_on| !(goes_on && stem.ends_word)), "{}", reading);
                }
            }
        }

        #[test]
        fn a_name_without_a_dot_segment_has_a_stem(path in r"/(x\.|\.\.x|/|;|%(25){0,3}(2F|5C|41)|%250A|%C3%A9){0,30}") {
            prop_assert!(PathStem::of(&path).is_ok());
        }
    }
}
