//! Translates patterns from PCRE in byte mode, for which the rules are written, to the `regex` crate. The syntax is
//! mostly the same. Constructs that are literals in PCRE but special in `regex` are rewritten to stay literals.

use std::iter::Peekable;
use std::str::Chars;

/// Translates a PCRE pattern. Look-around and back-references are left unchanged and rejected later.
pub(crate) fn portable(pattern: &str) -> String {
    let mut out = String::with_capacity(pattern.len() + 16);
    let mut rest = pattern.chars().peekable();
    while let Some(character) = rest.next() {
        match character {
            '\\' => escape(&mut rest, &mut out),
            '[' => class(&mut rest, &mut out),
            // A brace that does not start a quantifier is a literal.
            '{' if !is_quantifier(rest.clone()) => out.push_str("\\{"),
            _ => push(character, &mut out),
        }
    }
    out
}

/// Translates the escape sequence after a backslash.
fn escape(rest: &mut Peekable<Chars<'_>>, out: &mut String) {
    match rest.next() {
        // In `regex`, `\<` and `\>` would be word boundaries.
        Some(sign @ ('<' | '>')) => out.push(sign),
        // `\x{ff}` is a byte in PCRE but a character in `regex`.
        Some('x') if rest.peek() == Some(&'{') => {
            let inside: String = rest.clone().skip(1).take_while(|character| *character != '}').collect();
            match u8::from_str_radix(&inside, 16) {
                Ok(byte) => {
                    rest.by_ref().take(inside.len() + 2).for_each(drop);
                    push_byte(byte, out);
                }
                Err(_) => out.push_str("\\x"),
            }
        }
        Some(other) if other.is_ascii() => out.extend(['\\', other]),
        Some(other) => push(other, out),
        None => out.push('\\'),
    }
}

/// Translates a character class. In PCRE, a nested `[` is a literal, and `&&` and `~~` are not set operations.
fn class(rest: &mut Peekable<Chars<'_>>, out: &mut String) {
    out.push('[');
    if rest.next_if_eq(&'^').is_some() {
        out.push('^');
    }
    if rest.next_if_eq(&']').is_some() {
        out.push_str("\\]");
    }
    while let Some(character) = rest.next() {
        match character {
            ']' => {
                out.push(']');
                return;
            }
            '\\' => escape(rest, out),
            // `[:alpha:]`
            '[' if rest.peek() == Some(&':') => {
                out.push('[');
                for character in rest.by_ref() {
                    out.push(character);
                    if character == ']' {
                        break;
                    }
                }
            }
            '[' | '&' | '~' => out.extend(['\\', character]),
            _ => push(character, out),
        }
    }
}

/// Whether `3}`, `3,}` or `3,5}` follows.
fn is_quantifier(mut rest: Peekable<Chars<'_>>) -> bool {
    let mut digits = 0;
    while rest.next_if(char::is_ascii_digit).is_some() {
        digits += 1;
    }
    if rest.next_if_eq(&',').is_some() {
        while rest.next_if(char::is_ascii_digit).is_some() {}
    }
    digits > 0 && rest.next() == Some('}')
}

/// Appends a character. A non-ASCII character is written as its UTF-8 bytes.
fn push(character: char, out: &mut String) {
    if character.is_ascii() {
        out.push(character);
    } else {
        character.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| push_byte(byte, out));
    }
}

fn push_byte(byte: u8, out: &mut String) {
    out.push_str(&format!("\\x{byte:02x}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_keep_their_pcre_meaning() {
        for (from, to) in [
            (r"a{2,3}b{,2}{{.*?}}", r"a{2,3}b\{,2}\{\{.*?}}"),
            (r"[^]a][[(&&~~][[:alpha:]_]", r"[^\]a][\[(\&\&\~\~][[:alpha:]_]"),
            (r"\<a\>\x{e2}\x3c\x{100}\[", r"<a>\xe2\x3c\x{100}\["),
            ("´[’]", r"\xc2\xb4[\xe2\x80\x99]"),
        ] {
            assert_eq!(portable(from), to);
        }
    }
}
