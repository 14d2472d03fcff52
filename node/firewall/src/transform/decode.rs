//! Decoding transformations. Invalid sequences are left unchanged, so that they cannot hide the text that follows.

/// The value of a hexadecimal digit.
fn digit(byte: Option<&u8>) -> Option<u8> {
    byte.and_then(|byte| char::from(*byte).to_digit(16)).and_then(|digit| u8::try_from(digit).ok())
}

/// Decodes the two hexadecimal digits at `at`.
fn pair(text: &[u8], at: usize) -> Option<u8> {
    Some(digit(text.get(at))? << 4 | digit(text.get(at + 1))?)
}

/// Decodes four hexadecimal digits to their low byte. Full-width characters map to ASCII, because some servers read
/// them that way.
fn quad(text: &[u8], at: usize) -> Option<u8> {
    let (high, low) = (pair(text, at)?, pair(text, at + 2)?);
    Some(full_width(high, low))
}

fn full_width(high: u8, low: u8) -> u8 {
    if high == 0xff && (0x01..0x5f).contains(&low) { low + 0x20 } else { low }
}

/// Decodes `%3c` and `+`; with `unicode`, also `%u003c`.
pub(super) fn url(text: &[u8], unicode: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        let (decoded, taken) = match (byte, text.get(at + 1)) {
            (b'+', _) => (b' ', 1),
            (b'%', Some(b'u' | b'U')) if unicode => quad(text, at + 2).map_or((byte, 1), |byte| (byte, 6)),
            (b'%', _) => pair(text, at + 1).map_or((byte, 1), |byte| (byte, 3)),
            _ => (byte, 1),
        };
        out.push(decoded);
        at += taken;
    }
    out
}

/// Decodes only the `%3c` form.
pub(super) fn percent(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        let (decoded, taken) = match byte {
            b'%' => pair(text, at + 1).map_or((byte, 1), |byte| (byte, 3)),
            _ => (byte, 1),
        };
        out.push(decoded);
        at += taken;
    }
    out
}

pub(super) fn hex(text: &[u8]) -> Vec<u8> {
    (0..text.len() / 2).map_while(|index| pair(text, index * 2)).collect()
}

/// Decodes up to the first non-base64 character, as the servers under attack do.
pub(super) fn base64(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len() * 3 / 4 + 3);
    let (mut bits, mut count) = (0u32, 0);
    for byte in text {
        let value = match byte {
            b'A'..=b'Z' => byte - b'A',
            b'a'..=b'z' => byte - b'a' + 26,
            b'0'..=b'9' => byte - b'0' + 52,
            b'+' | b'-' => 62,
            b'/' | b'_' => 63,
            _ => break,
        };
        bits = bits << 6 | u32::from(value);
        count += 6;
        if count >= 8 {
            count -= 8;
            out.push((bits >> count & 0xff) as u8);
        }
    }
    out
}

/// The named HTML entities that attacks use.
const ENTITIES: [(&[u8], u8); 20] = [
    (b"quot", b'"'),
    (b"amp", b'&'),
    (b"lt", b'<'),
    (b"gt", b'>'),
    (b"nbsp", 0xa0),
    (b"apos", b'\''),
    (b"colon", b':'),
    (b"tab", b'\t'),
    (b"newline", b'\n'),
    (b"lpar", b'('),
    (b"rpar", b')'),
    (b"sol", b'/'),
    (b"bsol", b'\\'),
    (b"semi", b';'),
    (b"equals", b'='),
    (b"grave", b'`'),
    (b"period", b'.'),
    (b"comma", b','),
    (b"lbrace", b'{'),
    (b"rbrace", b'}'),
];

/// Decodes `&lt;`, `&#60;` and `&#x3c;`, with or without the semicolon.
pub(super) fn html(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut at = 0;
    while let Some(&byte) = text.get(at) {
        match (byte == b'&').then(|| entity(text.get(at + 1..).unwrap_or_default())).flatten() {
            Some((decoded, taken)) => {
                out.push(decoded);
                at += 1 + taken;
                if text.get(at) == Some(&b';') {
                    at += 1;
                }
            }
            None => {
                out.push(byte);
                at += 1;
            }
        }
    }
    out
}

/// Parses the reference after an ampersand. Returns the decoded byte and the reference's length.
fn entity(text: &[u8]) -> Option<(u8, usize)> {
    if text.first() == Some(&b'#') {
        let (radix, start) = if matches!(text.get(1), Some(b'x' | b'X')) { (16, 2) } else { (10, 1) };
        let digits = text.get(start..)?.iter().map_while(|byte| char::from(*byte).to_digit(radix));
        let (code, count) =
            digits.fold((0u32, 0), |(code, count), digit| (code.wrapping_mul(radix).wrapping_add(digit), count + 1));
        return (count > 0).then_some((full_width((code >> 8) as u8, code as u8), start + count));
    }
    let length = text.iter().take(8).take_while(|byte| byte.is_ascii_alphanumeric()).count();
    let name = text.get(..length)?;
    let found = ENTITIES.iter().find(|(entity, _)| entity.eq_ignore_ascii_case(name))?;
    Some((found.1, length))
}

/// Decodes `\x3c`, `\u003c`, `\74` and JavaScript's single-letter escapes. Other backslashes have no meaning there and
/// are dropped.
pub(super) fn javascript(text: &[u8]) -> Vec<u8> {
    unescaped(text, |text| match text.first()? {
        b'u' => quad(text, 1).map(|byte| (byte, 5)),
        b'x' => pair(text, 1).map(|byte| (byte, 3)),
        b'0'..=b'7' => octal(text),
        letter => short(*letter).map(|byte| (byte, 1)),
    })
}

/// Decodes `\x2f`, `\057` and C's single-letter escapes.
pub(super) fn ansi_c(text: &[u8]) -> Vec<u8> {
    unescaped(text, |text| match text.first()? {
        b'x' | b'X' => pair(text, 1).map(|byte| (byte, 3)),
        b'0'..=b'7' => octal(text),
        letter => short(*letter).map(|byte| (byte, 1)),
    })
}

/// Decodes `\3c ` and `\00003c`: up to six digits and one optional terminating space.
pub(super) fn css(text: &[u8]) -> Vec<u8> {
    unescaped(text, |text| {
        let digits = text.iter().take(6).take_while(|byte| byte.is_ascii_hexdigit()).count();
        let last = digits.checked_sub(1)?;
        let low = digit(text.get(last))? | last.checked_sub(1).and_then(|at| digit(text.get(at))).unwrap_or(0) << 4;
        let high = last.checked_sub(3).and_then(|at| pair(text, at)).unwrap_or(0);
        let space = text.get(digits).is_some_and(u8::is_ascii_whitespace);
        Some((full_width(high, low), digits + usize::from(space)))
    })
}

/// Decodes each backslash escape with `read`. If `read` returns `None`, only the backslash is dropped.
fn unescaped(text: &[u8], read: impl Fn(&[u8]) -> Option<(u8, usize)>) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = memchr::memchr(b'\\', rest) {
        let (before, escaped) = rest.split_at_checked(at).unwrap_or((rest, &[]));
        out.extend_from_slice(before);
        rest = escaped.get(1..).unwrap_or_default();
        match read(rest) {
            Some((byte, taken)) => {
                out.push(byte);
                rest = rest.get(taken..).unwrap_or_default();
            }
            None => {
                // An escaped backslash must not escape the next character.
                let Some((first, after)) = rest.split_first() else {
                    out.push(b'\\');
                    break;
                };
                out.push(*first);
                rest = after;
            }
        }
    }
    out.extend_from_slice(rest);
    out
}

fn octal(text: &[u8]) -> Option<(u8, usize)> {
    // Three digits only if they fit into a byte.
    let most = if matches!(text.first(), Some(b'0'..=b'3')) { 3 } else { 2 };
    let digits = text.iter().take(most).take_while(|byte| matches!(byte, b'0'..=b'7'));
    let (value, count) = digits.fold((0u32, 0), |(value, count), byte| (value * 8 + u32::from(byte - b'0'), count + 1));
    (count > 0).then_some((value as u8, count))
}

fn short(letter: u8) -> Option<u8> {
    Some(match letter {
        b'a' => 0x07,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        _ => return None,
    })
}

/// Encodes non-ASCII characters as `%uff1c`, for `urlDecodeUni` to decode.
pub(super) fn utf_8_to_unicode(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_ascii() {
                out.push(character as u8);
            } else {
                out.extend(format!("%u{:04x}", u32::from(character)).into_bytes());
            }
        }
        out.extend_from_slice(chunk.invalid());
    }
    out
}
