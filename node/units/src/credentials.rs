//! Recognizes credentials by their form, so that a message does not repeat one that was pasted in the wrong place. An
//! imported key and a chosen password have no form, so the code that expects them must not quote its input.

use crate::text::REDACTED;
use std::{borrow::Cow, ops::Range};

/// The prefix of every API key.
pub const KEY_PREFIX: &str = "qk_";
/// Characters of a key's id.
pub const ID_CHARS: usize = 16;
/// Characters of a key's secret and its checksum.
pub const TAIL_CHARS: usize = 58;
/// Characters in a generated password: 130 random bits.
pub const PASSWORD_CHARS: usize = 26;
/// The 32 letters and digits of a generated password, which are not easily confused with one another.
pub const PASSWORD_ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

const JOIN_TOKEN_PREFIX: &str = "qj_";
/// Characters that a join token's secret is recognized by. It has 43, but may be mistyped or truncated.
const JOIN_SECRET_CHARS_MIN: usize = 32;
/// Characters other than white space that a token's header is recognized by. The shortest header has 14.
const OPENING_CHARS: usize = 12;
/// Characters of base64 in which they must be found. Keeps the search linear.
const OPENING_ENCODED_MAX: usize = 96;
/// Characters of the shortest signature of a token, which has 256 bits.
const SIGNATURE_CHARS_MIN: usize = 43;
/// A shorter text holds no more of a key than its id, and no token.
const SECRET_TEXT_BYTES_MIN: usize = KEY_PREFIX.len() + ID_CHARS + 1;

/// Redacts a message like [`without_secrets`], and also replaces generated passwords and the secret parts of keys.
/// A name that happens to have such a form is redacted too.
#[must_use]
pub fn redacted(text: &str) -> String {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let is_secret = |word: &str| is_password(word) || is_base32(word.as_bytes(), TAIL_CHARS);
    let mut shown = String::with_capacity(text.len());
    for piece in without_secrets(text).split_inclusive(is_separator) {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        // An escape such as `%3A` or `\n` runs into the word that follows it.
        let escaped = if shown.ends_with('%') { 2 } else { usize::from(shown.ends_with('\\')) };
        let (escape, rest) = word.split_at_checked(escaped).unwrap_or_default();
        if is_secret(word) || is_secret(rest) {
            shown.extend([escape, REDACTED, separator]);
        } else {
            shown.push_str(piece);
        }
    }
    shown
}

/// Cuts everything that looks like an API key after its id, and replaces join tokens and JSON Web Tokens. The result is
/// borrowed if nothing has changed.
#[must_use]
pub fn without_secrets(text: &str) -> Cow<'_, str> {
    let has_prefix = || text.contains('_') && text.as_bytes().windows(3).any(|it| matches!(it, [b'q' | b'Q', _, b'_']));
    let is_suspect = text.len() >= SECRET_TEXT_BYTES_MIN && (has_prefix() || text.matches('.').nth(1).is_some());
    if !is_suspect {
        return Cow::Borrowed(text);
    }
    // Tokens go first: one may contain the prefix of a key, and would not be recognized once it is cut there.
    let hidden = without_keys(&without_tokens(text));
    if hidden == text { Cow::Borrowed(text) } else { Cow::Owned(hidden) }
}

/// The API keys, join tokens and JSON Web Tokens in a text. Unlike [`redacted`], it takes no ordinary name for one.
pub fn whole(text: &str) -> impl Iterator<Item = &str> {
    found(text).filter_map(|range| text.get(range))
}

fn without_tokens(text: &str) -> String {
    let (mut hidden, mut from) = (String::with_capacity(text.len()), 0);
    for token in found(text).filter(|range| !text.as_bytes().get(range.clone()).is_some_and(has_key_prefix)) {
        hidden.extend([text.get(from..token.start).unwrap_or_default(), REDACTED]);
        from = token.end;
    }
    hidden.push_str(text.get(from..).unwrap_or_default());
    hidden
}

fn without_keys(text: &str) -> String {
    let (mut cut, mut rest) = (String::with_capacity(text.len()), text);
    while let Some(at) = rest.as_bytes().windows(KEY_PREFIX.len()).position(has_key_prefix) {
        let (before, found) = rest.split_at(at);
        // Skip to the end of the key, whatever it contains: its id may end with the letters of the prefix.
        let end = found.find(|character: char| !character.is_ascii_alphanumeric() && character != '_');
        let (key, after) = found.split_at(end.unwrap_or(found.len()));
        cut.push_str(before);
        match key.get(KEY_PREFIX.len()..) {
            Some(key) if key.len() > ID_CHARS => {
                cut.push_str(KEY_PREFIX);
                // A mistyped key may lack the separator between id and secret.
                cut.extend(key.chars().take(ID_CHARS).take_while(|character| *character != '_'));
                // A message may have been redacted before.
                cut.push_str(if after.starts_with('…') { "_" } else { "_…" });
            }
            _ => cut.push_str(key),
        }
        rest = after;
    }
    cut.push_str(rest);
    cut
}

/// The positions of whole credentials, in order. Each byte is read a bounded number of times.
fn found(text: &str) -> impl Iterator<Item = Range<usize>> {
    let (bytes, mut at, mut no_token_before) = (text.as_bytes(), 0, 0);
    std::iter::from_fn(move || {
        loop {
            let (start, rest) = (at, bytes.get(at..)?);
            at += 1;
            let length = match rest.first()? {
                b'q' | b'Q' => key_length(rest).or_else(|| join_token_length(rest)),
                // In base64, a brace or white space begins with one of these.
                b'e' | b'C' | b'D' | b'I' if start >= no_token_before && opens_object(rest) => {
                    let length = rest.iter().take_while(|byte| **byte == b'.' || is_base64(byte)).count();
                    // A later start among the same parts would have no more dots.
                    no_token_before = start + length;
                    let follows_dot = bytes.get(..start).is_some_and(|before| before.ends_with(b"."));
                    rest.get(..length).and_then(|parts| web_token_length(parts, follows_dot))
                }
                _ => None,
            };
            if let Some(length) = length {
                at = start + length;
                return Some(start..at);
            }
        }
    })
}

/// A key in another letter case is easily restored.
fn has_key_prefix(text: &[u8]) -> bool {
    text.get(..KEY_PREFIX.len()).is_some_and(|start| start.eq_ignore_ascii_case(KEY_PREFIX.as_bytes()))
}

fn key_length(text: &[u8]) -> Option<usize> {
    let (id, rest) = text.get(KEY_PREFIX.len()..).filter(|_| has_key_prefix(text))?.split_at_checked(ID_CHARS)?;
    let tail = rest.strip_prefix(b"_")?.get(..TAIL_CHARS)?;
    (is_base32(id, ID_CHARS) && is_base32(tail, TAIL_CHARS)).then_some(KEY_PREFIX.len() + ID_CHARS + 1 + TAIL_CHARS)
}

/// The rest of a join token is public.
fn join_token_length(text: &[u8]) -> Option<usize> {
    let secret = text.strip_prefix(JOIN_TOKEN_PREFIX.as_bytes())?.iter().take_while(|byte| is_base64(byte)).count();
    (secret >= JOIN_SECRET_CHARS_MIN).then_some(JOIN_TOKEN_PREFIX.len() + secret)
}

/// A header and at least two further parts. All parts count, so that no signature remains if tokens follow each other.
/// After a dot, claims and a signature are enough: a damaged or escaped header is easily restored.
fn web_token_length(parts: &[u8], follows_dot: bool) -> Option<usize> {
    // A dot at the end may be that of a sentence.
    let last = parts.iter().rposition(is_base64)?;
    let mut further = parts.split(|byte| *byte == b'.').skip(1);
    let is_signed = further.next()?.len() >= SIGNATURE_CHARS_MIN;
    (further.next().is_some() || (follows_dot && is_signed)).then_some(last + 1)
}

/// Whether a text begins with base64 that decodes to the start of a JSON object, with or without white space.
fn opens_object(text: &[u8]) -> bool {
    // Each of the first three digits in a group of four makes a byte together with the next digit.
    let pairs = text.iter().zip(text.iter().skip(1)).take(OPENING_ENCODED_MAX).zip([2_u8, 4, 6, 8].into_iter().cycle());
    let decoded = pairs
        .filter(|(_, shift)| *shift < 8)
        .map_while(|((high, low), shift)| Some((base64_digit(*high)? << shift) | (base64_digit(*low)? >> (6 - shift))));
    let mut visible = decoded.filter(|byte| !byte.is_ascii_whitespace()).take(OPENING_CHARS);
    visible.next() == Some(b'{')
        && visible.next() == Some(b'"')
        && visible.take_while(u8::is_ascii_graphic).count() == OPENING_CHARS - 2
}

fn is_password(word: &str) -> bool {
    word.len() == PASSWORD_CHARS && word.bytes().all(|byte| PASSWORD_ALPHABET.contains(&byte))
}

fn is_base32(text: &[u8], length: usize) -> bool {
    text.len() == length && text.iter().all(|byte| matches!(byte.to_ascii_lowercase(), b'a'..=b'z' | b'2'..=b'7'))
}

const fn is_base64(byte: &u8) -> bool {
    base64_digit(*byte).is_some()
}

/// The value of a digit in the URL alphabet of base64.
const fn base64_digit(byte: u8) -> Option<u8> {
    match byte {
        b'A'..=b'Z' => Some(byte - b'A'),
        b'a'..=b'z' => Some(byte - b'a' + 26),
        b'0'..=b'9' => Some(byte - b'0' + 52),
        b'-' => Some(62),
        b'_' => Some(63),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln";

    #[test]
    fn credentials_are_redacted_and_names_are_kept() {
        let tail = "s".repeat(TAIL_CHARS);
        for (pasted, shown, is_whole) in [
            (format!("qk_abcdefghijklmnop_{tail}"), "qk_abcdefghijklmnop_…", true),
            (format!("k_abcdefghijklmnop_{tail}"), "k_abcdefghijklmnop_REDACTED", false),
            (format!("qj_{}-.0a1b", "S".repeat(42)), "REDACTED.0a1b", true),
            ("Bearer%20eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln-_".to_owned(), "Bearer%20REDACTED", true),
            ("reset-eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln".to_owned(), "reset-REDACTED", true),
            ("%22eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln%22".to_owned(), "%22REDACTED%22", true),
            ("ann:abcdefghijkmnpqrstuvwxyz23".to_owned(), "ann:REDACTED", false),
            ("ann%3Aabcdefghijkmnpqrstuvwxyz23".to_owned(), "ann%3AREDACTED", false),
            (r"ann\nabcdefghijkmnpqrstuvwxyz23".to_owned(), r"ann\nREDACTED", false),
            (format!("Qk_abcdefghijklmnqj_{tail}"), "qk_abcdefghijklmnqj_…", true),
            (format!("QK_ABCDEFGHIJKLMNOP_{}", "S".repeat(50)), "qk_ABCDEFGHIJKLMNOP_…", false),
            (format!("qj_{}", "S".repeat(42)), "REDACTED", true),
            (format!("eyJa.{TOKEN}."), "eyJa.REDACTED.", true),
            (
                format!("%2565yJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhbm5hIn0.{}", "S".repeat(43)),
                "%2565yJhbGciOiJIUzI1NiJ9.REDACTED",
                true,
            ),
            (format!("{TOKEN}-{TOKEN}"), "REDACTED", true),
            ("eyJhbGciOiJIUzI1NiJ9.eyJqk_aaaaaaaaaaaaaaaaaaaa.c2ln".to_owned(), "REDACTED", true),
            ("ewogICJhbGciOiAiSFMyNTYiCn0.e30.c2ln".to_owned(), "REDACTED", true),
            ("CnsgImFsZyI6ICJkaXIiIH0..aXY.Y2lwaGVy.dGFn".to_owned(), "REDACTED", true),
            ("monkeyJumpingService.eyal.example".to_owned(), "monkeyJumpingService.eyal.example", false),
            ("qk_team eyJ.a.b qj_x é abcdefghijklmnop".to_owned(), "qk_team eyJ.a.b qj_x é abcdefghijklmnop", false),
        ] {
            let message = format!("there is no consumer “{pasted}”.");
            assert_eq!(redacted(&message), format!("there is no consumer “{shown}”."));
            assert_eq!(redacted(&redacted(&message)), redacted(&message));
            assert_eq!(whole(&message).count(), usize::from(is_whole), "{pasted}");
        }
    }
}
