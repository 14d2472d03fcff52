//! What separates the groups of a number. Typeset text has no-break spaces and dashes there, a query has `+`, JSON
//! within a string has escapes such as `\u00a0`, and HTML has character references such as `&nbsp;`.

/// Maximum separators between two groups, as in `4111 - 1111`.
const SEPARATORS_MAX: usize = 3;
/// The length of `\u00a0`.
pub(crate) const ESCAPE_BYTES: usize = 6;
/// Maximum length of a character reference, with its `&` and `;`. No separator is longer.
const REFERENCE_BYTES_MAX: usize = 11;
/// What follows the letter in a character reference such as `&uuml;`.
const ACCENTS: [&[u8]; 10] =
    [b"acute", b"caron", b"cedil", b"circ", b"grave", b"ring", b"slash", b"tilde", b"uml", b"zlig"];
/// Maximum length of a gap.
pub(crate) const GAP_BYTES_MAX: usize = SEPARATORS_MAX * REFERENCE_BYTES_MAX;

/// The offset after the separators at `at`, which is `at` if there are none. Tabs and line breaks count only if `wraps`:
/// they also separate unrelated numbers, and a card number has only one check digit.
pub(crate) fn skip(bytes: &[u8], mut at: usize, wraps: bool) -> usize {
    for _ in 0..SEPARATORS_MAX {
        match bytes.get(at..).and_then(first_char) {
            Some((letter, length)) if is_separator(letter) && (wraps || !letter.is_control()) => at += length,
            _ => break,
        }
    }
    at
}

/// Whether the text before `at` ends with the escape of a separator, whose last character looks like part of a word.
pub(crate) fn follows_escape(bytes: &[u8], at: usize) -> bool {
    [2, ESCAPE_BYTES].into_iter().any(|length| {
        let escape = at.checked_sub(length).and_then(|from| bytes.get(from..at)).unwrap_or_default();
        escape.starts_with(b"\\")
            && first_char(escape).is_some_and(|(letter, used)| used == length && is_separator(letter))
    })
}

/// Whether more text can turn the end of a text into an escape or a character reference.
pub(crate) fn begins_escape(end: &[u8]) -> bool {
    match end {
        [b'\\'] => true,
        [b'\\', b'u', digits @ ..] => end.len() < ESCAPE_BYTES && digits.iter().all(u8::is_ascii_hexdigit),
        [b'&', name @ ..] => {
            end.len() < REFERENCE_BYTES_MAX && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'#')
        }
        _ => false,
    }
}

/// The first character, escape or character reference, and its length.
pub(crate) fn first_char(bytes: &[u8]) -> Option<(char, usize)> {
    match bytes {
        [b'\\', b'n' | b'r' | b't', ..] => Some(('\n', 2)),
        [b'\\', b'u', rest @ ..] => {
            let mut unit = [0; 2];
            hex::decode_to_slice(rest.get(..4)?, &mut unit).ok()?;
            Some((char::from_u32(u16::from_be_bytes(unit).into())?, ESCAPE_BYTES))
        }
        [b'&', rest @ ..] => {
            let length = rest.iter().take(REFERENCE_BYTES_MAX - 1).position(|byte| *byte == b';')?;
            Some((referenced(rest.get(..length)?)?, length + 2))
        }
        [byte, ..] if byte.is_ascii() => Some((char::from(*byte), 1)),
        _ => {
            let letter = bytes.get(..4).unwrap_or(bytes).utf8_chunks().next()?.valid().chars().next()?;
            Some((letter, letter.len_utf8()))
        }
    }
}

/// The character for the text between `&` and `;`. Only separators and the characters of addresses are known by name. A
/// separator counts as a space, a hyphen or a plus sign, and a letter loses its accent.
fn referenced(name: &[u8]) -> Option<char> {
    let number = |digits, radix| char::from_u32(u32::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()?);
    match name {
        [b'#', b'x' | b'X', digits @ ..] => number(digits, 16),
        [b'#', digits @ ..] => number(digits, 10),
        b"nbsp" | b"ensp" | b"emsp" | b"emsp13" | b"emsp14" | b"numsp" | b"puncsp" | b"thinsp" | b"ThinSpace"
        | b"hairsp" | b"ndash" | b"mdash" | b"horbar" | b"minus" | b"lrm" | b"rlm" => Some(' '),
        b"hyphen" | b"dash" | b"shy" | b"zwnj" | b"zwj" | b"NoBreak" => Some('-'),
        b"plus" => Some('+'),
        b"commat" => Some('@'),
        b"period" => Some('.'),
        b"lowbar" => Some('_'),
        b"apos" => Some('\''),
        [letter, accent @ ..] if letter.is_ascii_alphabetic() && ACCENTS.contains(&accent) => Some(char::from(*letter)),
        _ => None,
    }
}

fn is_separator(letter: char) -> bool {
    // Unicode's category Pd, the hyphen bullet and the minus sign.
    let is_dash = matches!(
        letter,
        '-' | '\u{58a}' | '\u{5be}' | '\u{1400}' | '\u{1806}' | '\u{2010}'..='\u{2015}' | '\u{2043}' | '\u{2212}'
    ) || matches!(
        letter,
        '\u{2e17}' | '\u{2e1a}' | '\u{2e3a}' | '\u{2e3b}' | '\u{2e40}' | '\u{2e5d}' | '\u{301c}'
    ) || matches!(
        letter,
        '\u{3030}' | '\u{30a0}' | '\u{fe31}' | '\u{fe32}' | '\u{fe58}' | '\u{fe63}' | '\u{ff0d}'
    ) || matches!(letter, '\u{10d6e}' | '\u{10ead}');
    let is_invisible = matches!(letter, '\u{ad}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    letter == '+' || letter.is_whitespace() || is_dash || is_invisible
}
