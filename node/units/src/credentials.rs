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
/// Characters of a join token's secret, which follows the prefix.
const JOIN_SECRET_CHARS: usize = 43;
/// The start of a JSON object in base64, and so of a JSON Web Token.
const SIGNED_TOKEN_PREFIX: &str = "eyJ";

/// Redacts a message: API keys after their id, and join tokens, signed tokens, generated passwords and the secret parts
/// of keys entirely. A name that happens to have such a form is redacted too.
#[must_use]
pub fn redacted(text: &str) -> String {
    let text = without_keys(text);
    let mut without_tokens = String::with_capacity(text.len());
    let mut from = 0;
    for token in found(&text) {
        without_tokens.extend([text.get(from..token.start).unwrap_or_default(), REDACTED]);
        from = token.end;
    }
    without_tokens.push_str(text.get(from..).unwrap_or_default());
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric();
    let pieces = without_tokens.split_inclusive(is_separator).flat_map(|piece| {
        let (word, separator) = piece.split_at(piece.trim_end_matches(is_separator).len());
        [if is_password(word) || is_base32(word.as_bytes(), TAIL_CHARS) { REDACTED } else { word }, separator]
    });
    pieces.collect()
}

/// The API keys, join tokens and signed tokens in a text. Unlike [`redacted`], it takes no ordinary name for one.
pub fn whole(text: &str) -> impl Iterator<Item = &str> {
    found(text).filter_map(|range| text.get(range))
}

/// Cuts off everything that looks like an API key after its id.
#[must_use]
pub fn without_keys(text: &str) -> Cow<'_, str> {
    if !text.contains(KEY_PREFIX) {
        return Cow::Borrowed(text);
    }
    let (mut cut, mut rest) = (String::new(), text);
    while let Some(at) = rest.find(KEY_PREFIX) {
        let (before, found) = rest.split_at(at);
        // Skip to the end of the key, whatever it contains: its id may end with the letters of the prefix.
        let end = found.find(|character: char| !character.is_ascii_alphanumeric() && character != '_');
        let (key, after) = found.split_at(end.unwrap_or(found.len()));
        cut.push_str(before);
        match key.strip_prefix(KEY_PREFIX) {
            Some(key) if key.len() > ID_CHARS => {
                cut.push_str(KEY_PREFIX);
                // A mistyped key may lack the separator between id and secret.
                cut.extend(key.chars().take(ID_CHARS).take_while(|character| *character != '_'));
                cut.push_str("_…");
            }
            _ => cut.push_str(key),
        }
        rest = after;
    }
    cut.push_str(rest);
    Cow::Owned(cut)
}

/// The positions of whole credentials, in order. Each byte is read a bounded number of times.
fn found(text: &str) -> impl Iterator<Item = Range<usize>> {
    let (bytes, mut at, mut no_token_before) = (text.as_bytes(), 0, 0);
    std::iter::from_fn(move || {
        loop {
            let (start, rest) = (at, bytes.get(at..).filter(|rest| !rest.is_empty())?);
            let mut length = key_length(rest).or_else(|| join_token_length(rest));
            at += 1;
            if rest.starts_with(SIGNED_TOKEN_PREFIX.as_bytes()) && start >= no_token_before {
                length = signed_token_length(rest);
                // A later start in the same word would fail at the same dot.
                no_token_before = start + rest.iter().take_while(|byte| is_base64(byte)).count();
            }
            if let Some(length) = length {
                at = start + length;
                return Some(start..at);
            }
        }
    })
}

fn key_length(text: &[u8]) -> Option<usize> {
    let (id, rest) = text.strip_prefix(KEY_PREFIX.as_bytes())?.split_at_checked(ID_CHARS)?;
    let tail = rest.strip_prefix(b"_")?.get(..TAIL_CHARS)?;
    (is_base32(id, ID_CHARS) && is_base32(tail, TAIL_CHARS)).then_some(KEY_PREFIX.len() + ID_CHARS + 1 + TAIL_CHARS)
}

/// The rest of a join token is public.
fn join_token_length(text: &[u8]) -> Option<usize> {
    let (secret, rest) = text.strip_prefix(JOIN_TOKEN_PREFIX.as_bytes())?.split_at_checked(JOIN_SECRET_CHARS)?;
    let is_token = secret.iter().all(is_base64) && !rest.first().is_some_and(is_base64);
    is_token.then_some(JOIN_TOKEN_PREFIX.len() + JOIN_SECRET_CHARS)
}

/// A header, claims that are JSON too, and a signature.
fn signed_token_length(text: &[u8]) -> Option<usize> {
    let part = |text: &[u8]| text.iter().take_while(|byte| is_base64(byte)).count();
    let claims = text.get(part(text)..)?.strip_prefix(b".").filter(|claims| claims.starts_with(b"ey"))?;
    let signature = claims.get(part(claims)..)?.strip_prefix(b".")?;
    Some(text.len() - signature.len() + part(signature))
}

fn is_password(word: &str) -> bool {
    word.len() == PASSWORD_CHARS && word.bytes().all(|byte| PASSWORD_ALPHABET.contains(&byte))
}

fn is_base32(text: &[u8], length: usize) -> bool {
    text.len() == length && text.iter().all(|byte| matches!(byte.to_ascii_lowercase(), b'a'..=b'z' | b'2'..=b'7'))
}

const fn is_base64(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

#[cfg(test)]
mod tests {
    use super::*;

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
            ("qk_team eyJ.a.b qj_x é abcdefghijklmnop".to_owned(), "qk_team eyJ.a.b qj_x é abcdefghijklmnop", false),
        ] {
            let message = format!("there is no consumer “{pasted}”.");
            assert_eq!(redacted(&message), format!("there is no consumer “{shown}”."));
            assert_eq!(whole(&message).count(), usize::from(is_whole), "{pasted}");
        }
    }
}
