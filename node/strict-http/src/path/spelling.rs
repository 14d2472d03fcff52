//! Spellings of a canonical path that differ in letter case or a final slash. Express, ASP.NET and many other servers
//! take them for one path. A path has too many to list, so only those that a pattern names are produced.

use super::{escape, escaped_byte};
use std::{borrow::Cow, collections::BTreeSet};

/// A canonical path or pattern with all its letters in lower case, also the percent-encoded ones.
pub fn folded(path: &str) -> Cow<'_, str> {
    if !path.bytes().any(may_fold) {
        return Cow::Borrowed(path);
    }
    let (mut out, mut encoded) = (String::with_capacity(path.len()), Vec::new());
    for (place, piece) in path.split('%').enumerate() {
        let plain = match escaped_byte(piece).zip(piece.get(2..)).filter(|_| place > 0) {
            Some((byte, "")) => {
                encoded.push(byte);
                continue;
            }
            Some((byte, plain)) => {
                encoded.push(byte);
                Cow::Borrowed(plain)
            }
            None if place > 0 => Cow::Owned(format!("%{piece}")),
            None => Cow::Borrowed(piece),
        };
        fold_encoded(&mut out, &mut encoded);
        let start = out.len();
        out.push_str(&plain);
        out.get_mut(start..).into_iter().for_each(str::make_ascii_lowercase);
    }
    fold_encoded(&mut out, &mut encoded);
    Cow::Owned(out)
}

/// Whether [`folded`] can change a text that has this byte.
#[inline]
pub const fn may_fold(byte: u8) -> bool {
    byte.is_ascii_uppercase() | (byte == b'%')
}

/// Moves the bytes of consecutive escapes to `out`.
fn fold_encoded(out: &mut String, encoded: &mut Vec<u8>) {
    for chunk in encoded.utf8_chunks() {
        for letter in chunk.valid().chars() {
            // By way of the capital, because Java takes `ſ` for `s`. `ß` has no single one.
            let mut capitals = letter.to_uppercase();
            let capital = capitals.next().filter(|_| capitals.len() == 0).unwrap_or(letter);
            match capital.to_lowercase().next().unwrap_or(letter) {
                small if small.is_ascii_lowercase() => out.push(small),
                small => small.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| escape(out, byte)),
            }
        }
        chunk.invalid().iter().for_each(|byte| escape(out, *byte));
    }
    encoded.clear();
}

/// The path without its final slash, or else with one. `None` for `/`.
pub fn other_ending(path: &str) -> Option<Cow<'_, str>> {
    match path.strip_suffix('/') {
        Some("") => None,
        Some(bare) => Some(Cow::Borrowed(bare)),
        None => Some(Cow::Owned(format!("{path}/"))),
    }
}

/// Whether two paths differ at most in letter case and a final slash.
pub fn are_alike(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|path| folded(path.strip_suffix('/').unwrap_or(path)));
    one == other
}

/// The other spellings of a path that match patterns which the path itself does not. A pattern is a list of texts with a
/// wildcard between each two. An empty list stands for an unknown text, which is taken to be in lower case and to
/// have no final slash that the path lacks.
pub fn matching(path: &str, patterns: &[&[String]]) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for ending in [Some(Cow::Borrowed(path)), other_ending(path)].into_iter().flatten() {
        let (small, adds_slash) = (folded(&ending), ending.len() > path.len());
        if !adds_slash && patterns.iter().any(|pieces| pieces.is_empty()) {
            found.insert(small.to_string());
        }
        // `/files/*/*` is about what lies below `/files/a`, but `/admin/*` is also about `/admin`.
        let names_ending = |pieces: &&[String]| {
            !adds_slash || pieces.iter().rfind(|it| !it.is_empty()).is_some_and(|last| last != "/")
        };
        let placed = |pieces| Some((pieces, places(&small, pieces, folded)?));
        let fitting: Vec<_> = patterns.iter().copied().filter(names_ending).filter_map(placed).collect();
        let is_matched = |text: &str, pieces| places(text, pieces, |piece| piece.into()).is_some();
        if fitting.iter().all(|(pieces, _)| is_matched(path, pieces)) {
            continue;
        }
        // One spelling for all patterns, because a condition may join several. One that another has displaced gets its own.
        let start = if ending.eq_ignore_ascii_case(&small) { &ending } else { &small };
        let joint = fitting.iter().fold(start.to_string(), |text, (pieces, at)| overwritten(text, pieces, at));
        let displaced = fitting.iter().filter(|(pieces, _)| !is_matched(&joint, pieces));
        found.extend(displaced.map(|(pieces, at)| overwritten(joint.clone(), pieces, at)));
        found.insert(joint);
    }
    found.remove(path);
    found
}

/// Where each piece of a pattern begins in a text that it matches, once `spell` has changed the pieces.
fn places(text: &str, pieces: &[String], spell: fn(&str) -> Cow<'_, str>) -> Option<Vec<usize>> {
    let (first, later) = pieces.split_first()?;
    let mut rest = text.strip_prefix(&*spell(first))?;
    let Some((last, middle)) = later.split_last() else { return rest.is_empty().then(|| vec![0]) };
    let mut starts = vec![0];
    for piece in middle {
        let (before, behind) = rest.split_once(&*spell(piece))?;
        starts.push(text.len() - rest.len() + before.len());
        rest = behind;
    }
    starts.push(text.len() - rest.len() + rest.strip_suffix(&*spell(last))?.len());
    Some(starts)
}

fn overwritten(mut text: String, pieces: &[String], starts: &[usize]) -> String {
    for (piece, start) in pieces.iter().zip(starts) {
        let range = *start..start + piece.len();
        if folded(piece).len() == piece.len() && text.get(range.clone()).is_some() {
            text.replace_range(range, piece);
        }
    }
    text
}
