//! Finds values that can be recognized by their format. A number matches only if its check digits are valid. Otherwise
//! many order numbers would be mistaken for card numbers.

use crate::{
    decoded::DecodedText,
    gap::{self, ESCAPE_BYTES, GAP_BYTES_MAX},
};
use smallvec::SmallVec;
use std::{fmt, ops::Range, str::FromStr};

/// A kind of value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// An e-mail address.
    Email,
    /// An International Bank Account Number (ISO 13616).
    Iban,
    /// The number of a payment card (ISO/IEC 7812).
    Card,
}

/// The length of an IBAN by country, from the SWIFT registry.
const IBAN_LENGTHS: &str = "AD24AE23AL28AT20AZ28BA20BE16BG22BH22BI27BR29BY28CH21CR22CY28CZ24DE22DJ27DK18DO28EE20EG29ES24FI18FK18\
FO18FR27GB22GE22GI23GL18GR27GT28HN28HR21HU28IE22IL23IQ23IS26IT27JO30KW30KZ20LB28LC32LI21LT20LU20LV21LY25MC27MD24ME22MK19MN20MR27\
MT31MU30NI28NL18NO15OM23PK24PL28PS29PT25QA29RO24RS22RU33SA24SC31SD18SE24SI19SK24SM27SO23ST25SV28TL23TN24TR26UA29VA22VG24XK20YE30";

/// The number of digits in a card number.
const CARD_DIGITS: std::ops::RangeInclusive<usize> = 13..=19;
/// Maximum length of the part of an address before its `@` (RFC 5321).
const LOCAL_CHARS_MAX: usize = 64;
/// Maximum length of an address, with its domain.
const ADDRESS_CHARS_MAX: usize = 320;
/// Maximum letters and digits in an IBAN.
const IBAN_CHARS_MAX: usize = 34;
/// Maximum length of an IBAN or a card number, written in groups.
const NUMBER_BYTES_MAX: usize = IBAN_CHARS_MAX * (1 + GAP_BYTES_MAX);

/// The byte ranges of the values of these kinds in a text, in order and without overlaps.
pub(crate) fn find(kinds: &[ValueKind], text: &str) -> Vec<Range<usize>> {
    let mut found: Vec<Range<usize>> = kinds.iter().flat_map(|kind| kind.ranges(text)).collect();
    if !kinds.is_empty()
        && let Some(plain) = DecodedText::of(text)
    {
        found.extend(kinds.iter().flat_map(|kind| kind.ranges(&plain.text)).filter_map(|range| plain.original(range)));
    }
    found.sort_by_key(|range| range.start);
    let mut apart: Vec<Range<usize>> = Vec::with_capacity(found.len());
    for range in found {
        match apart.last_mut() {
            Some(last) if range.start < last.end => last.end = last.end.max(range.end),
            _ => apart.push(range),
        }
    }
    apart
}

/// The offset from which the end of a text may belong to a value, if more text follows.
pub(crate) fn unfinished_from(kinds: &[ValueKind], text: &str) -> usize {
    let decoded = DecodedText::of(text).and_then(|plain| {
        let from = unfinished_as_written(kinds, &plain.text);
        plain.original(from..from)
    });
    unfinished_as_written(kinds, text).min(decoded.map_or(text.len(), |range| range.start))
}

fn unfinished_as_written(kinds: &[ValueKind], text: &str) -> usize {
    let bytes = text.as_bytes();
    let is_of_word = |letter: &char| is_local(letter) || matches!(letter, '@' | '\\');
    let word = text.char_indices().rev().take(ADDRESS_CHARS_MAX).take_while(|(_, letter)| is_of_word(letter));
    let has_domain = word.clone().any(|(_, letter)| matches!(letter, '@' | '%' | '&' | '\\'));
    let word = word.take(if has_domain { ADDRESS_CHARS_MAX } else { LOCAL_CHARS_MAX });
    let begins_number = |at: &usize| match bytes.get(*at..).unwrap_or_default() {
        [b'0'..=b'9', ..] => kinds.contains(&ValueKind::Card) && may_go_on(bytes, *at, ValueKind::Card),
        [first, second, b'0'..=b'9', ..] if first.is_ascii_alphabetic() && second.is_ascii_alphabetic() => {
            kinds.contains(&ValueKind::Iban) && may_go_on(bytes, *at, ValueKind::Iban)
        }
        _ => false,
    };
    let number = (bytes.len().saturating_sub(NUMBER_BYTES_MAX)..bytes.len()).find(begins_number);
    let from = word.map(|(at, _)| at).chain(number).min().unwrap_or(text.len());
    // An escape is held back whole, because it decides whether a number after it begins inside a word.
    (from.saturating_sub(ESCAPE_BYTES)..from).find(|at| bytes.get(*at) == Some(&b'\\')).unwrap_or(from)
}

/// Whether the groups that begin at `at` reach the end of the text, and are short enough for a number of this kind.
fn may_go_on(bytes: &[u8], mut at: usize, kind: ValueKind) -> bool {
    let is_iban = kind == ValueKind::Iban;
    for _ in 0..if is_iban { IBAN_CHARS_MAX } else { *CARD_DIGITS.end() } {
        if !bytes.get(at).is_some_and(|byte| byte.is_ascii_digit() || (is_iban && byte.is_ascii_alphabetic())) {
            return false;
        }
        at = gap::skip(bytes, at + 1, is_iban);
        if bytes.get(at..).is_none_or(|end| end.is_empty() || gap::begins_escape(end)) {
            return true;
        }
    }
    false
}

fn is_local(letter: &char) -> bool {
    is_of_name(*letter) || ".!#$%&'*+/=?^_`{|}~-".contains(*letter)
}

/// Whether a character is a letter or a digit, or a mark on one: a combining accent, a joiner, or a sign of an Indian
/// script or of Thai.
fn is_of_name(letter: char) -> bool {
    letter.is_alphanumeric()
        || matches!(letter, '\u{300}'..='\u{36f}' | '\u{900}'..='\u{e4e}' | '\u{200c}' | '\u{200d}' | '\u{3099}' | '\u{309a}')
}

/// The length of the part of an address before its `@`, at the end of `before`. It may be quoted: `"ann lee"`.
fn local_length(before: &str) -> usize {
    let last = before.chars().rev().take(LOCAL_CHARS_MAX);
    if !before.ends_with('"') {
        return last.take_while(is_local).map(char::len_utf8).sum();
    }
    let quoted: usize = last.skip(1).take_while(|letter| *letter != '"').map(char::len_utf8).sum();
    let is_opened = before.get(..before.len() - 1 - quoted).is_some_and(|start| start.ends_with('"'));
    // In `"to":"@example.com"`, the quotation marks belong to two strings.
    let is_name = before.chars().nth_back(1).is_some_and(is_of_name);
    if is_opened && is_name { quoted + 2 } else { 0 }
}

fn emails(text: &str) -> Vec<Range<usize>> {
    let is_domain = |letter: &char| is_of_name(*letter) || matches!(letter, '-' | '.');
    let mut found = Vec::new();
    for (at, _) in text.match_indices('@') {
        let (before, after) = (text.get(..at).unwrap_or_default(), text.get(at + 1..).unwrap_or_default());
        let local = local_length(before);
        // The end of an escape such as `\n` is not part of the address.
        let start = (at - local).checked_sub(1).and_then(|from| before.as_bytes().get(from..));
        let escape = start.filter(|start| start.starts_with(b"\\")).and_then(gap::first_char);
        let local = local.saturating_sub(escape.map_or(0, |(_, length)| length - 1));
        let domain: usize = after.chars().take_while(is_domain).map(char::len_utf8).sum();
        let domain = after.get(..domain).unwrap_or_default().trim_end_matches(['.', '-']);
        // A top-level domain begins with a letter, unlike the parts of `widget@4.17.21`.
        let is_top = |label: &str| label.starts_with(char::is_alphabetic) && label.chars().count() > 1;
        let has_top = domain.trim_start_matches('.').split('.').skip(1).any(is_top);
        if local > 0 && has_top {
            found.push(at - local..at + 1 + domain.len());
        }
    }
    found
}

fn ibans(text: &str) -> Vec<Range<usize>> {
    let bytes = text.as_bytes();
    let mut found = Vec::new();
    let mut at = 0;
    while let Some([first, second, third, ..]) = bytes.get(at..) {
        let begins = third.is_ascii_digit() && first.is_ascii_alphabetic() && is_edge(bytes, at);
        let country = [first.to_ascii_uppercase(), second.to_ascii_uppercase()];
        if let Some(length) = begins.then(|| iban_length(country)).flatten()
            && let Some((letters, end)) = spaced(bytes, at, length)
            && is_edge(bytes, end)
            && has_iban_check(&letters)
        {
            found.push(at..end);
            at = end;
        } else {
            at += 1;
        }
    }
    found
}

fn iban_length(country: [u8; 2]) -> Option<usize> {
    let (entries, _) = IBAN_LENGTHS.as_bytes().as_chunks::<4>();
    let entry = entries.iter().find(|[first, second, ..]| [*first, *second] == country)?;
    let [_, _, tens, ones] = entry;
    Some(usize::from(tens - b'0') * 10 + usize::from(ones - b'0'))
}

/// The `count` letters and digits that start at `at`, without the gaps between them, and their end offset.
fn spaced(bytes: &[u8], at: usize, count: usize) -> Option<(SmallVec<u8, 36>, usize)> {
    let (mut letters, mut end) = (SmallVec::new(), at);
    for _ in 0..count {
        let next = gap::skip(bytes, end, true);
        letters.push(bytes.get(next).copied().filter(u8::is_ascii_alphanumeric)?);
        end = next + 1;
    }
    Some((letters, end))
}

/// Whether the IBAN modulo 97 is 1, with its first four characters moved to the end and A as 10, B as 11, and so on.
fn has_iban_check(letters: &[u8]) -> bool {
    let (head, tail) = letters.split_at_checked(4).unwrap_or_default();
    let rest = tail.iter().chain(head).filter_map(|letter| char::from(*letter).to_digit(36));
    rest.fold(0, |rest, value| if value < 10 { (rest * 10 + value) % 97 } else { (rest * 100 + value) % 97 }) == 1
}

fn cards(text: &str) -> Vec<Range<usize>> {
    let bytes = text.as_bytes();
    let mut found = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let begins = matches!(bytes.get(at), Some(b'2'..=b'6' | b'8' | b'9')) && is_edge(bytes, at);
        // Candidates may overlap: a number before a card can pass the check together with the card's first groups.
        found.extend(begins.then(|| card_end(bytes, at)).flatten().map(|end| at..end));
        at += 1;
    }
    found
}

/// The end offset of the longest card number that starts at `at`, allowing gaps between its groups.
fn card_end(bytes: &[u8], at: usize) -> Option<usize> {
    let mut digits = Vec::with_capacity(*CARD_DIGITS.end());
    let mut end = None;
    let mut place = at;
    while let Some(byte @ b'0'..=b'9') = bytes.get(place).filter(|_| digits.len() < *CARD_DIGITS.end()) {
        digits.push(byte - b'0');
        if CARD_DIGITS.contains(&digits.len())
            && is_edge(bytes, place + 1)
            && is_issued(&digits)
            && has_luhn_check(&digits)
        {
            end = Some(place + 1);
        }
        place = gap::skip(bytes, place + 1, false);
    }
    end
}

/// Whether a card network uses this prefix at this length. One number in ten has a valid check digit by chance.
fn is_issued(digits: &[u8]) -> bool {
    let prefix = digits.iter().take(4).fold(0_u16, |prefix, digit| prefix * 10 + u16::from(*digit));
    match prefix {
        // Mastercard.
        2221..=2720 | 5100..=5599 => digits.len() == 16,
        // UnionPay, Uzcard, NAPAS, Troy and Humo.
        8100..=8171 | 8600 | 9704 | 9792 | 9860 => digits.len() >= 16,
        // Mir and BORICA; JCB and others.
        2200..=2205 | 3100..=3399 | 3500..=3599 => digits.len() >= 16,
        // American Express.
        3400..=3499 | 3700..=3799 => digits.len() == 15,
        // Diners Club.
        3000..=3099 | 3600..=3699 | 3800..=3999 => digits.len() >= 14,
        // Visa.
        4000..=4999 => matches!(digits.len(), 13 | 16 | 18 | 19),
        // Maestro, which has every length, shares these with Discover, UnionPay and national networks.
        5000..=5099 | 5600..=6999 => true,
        _ => false,
    }
}

fn has_luhn_check(digits: &[u8]) -> bool {
    let value = |(place, digit): (usize, &u8)| match (place % 2, digit * 2) {
        (0, _) => u32::from(*digit),
        (_, double) => u32::from(if double > 9 { double - 9 } else { double }),
    };
    digits.iter().rev().enumerate().map(value).sum::<u32>() % 10 == 0
}

/// Whether a number can begin or end at `at`: not inside a word, and not right after a decimal point.
fn is_edge(bytes: &[u8], at: usize) -> bool {
    let before = at.checked_sub(1).and_then(|before| bytes.get(before));
    let is_word = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let is_digit = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_digit);
    let is_fraction = before == Some(&b'.') && is_digit(at) && at.checked_sub(2).is_some_and(is_digit);
    !(is_fraction || (is_word(before) && is_word(bytes.get(at)))) || gap::follows_escape(bytes, at)
}

impl ValueKind {
    const ALL: [(&'static str, Self); 3] = [("email", Self::Email), ("iban", Self::Iban), ("card", Self::Card)];

    fn ranges(self, text: &str) -> Vec<Range<usize>> {
        match self {
            Self::Email => emails(text),
            Self::Iban => ibans(text),
            Self::Card => cards(text),
        }
    }
}

impl FromStr for ValueKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL.iter().find(|(name, _)| *name == text);
        known
            .map(|(_, kind)| *kind)
            .ok_or_else(|| format!("unknown kind of value {text:?}: expected email, iban or card"))
    }
}

impl fmt::Display for ValueKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL.iter().find(|(_, kind)| kind == self).map_or("", |(name, _)| name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(kind: ValueKind, text: &str) -> Vec<&str> {
        find(&[kind], text).into_iter().map(|range| &text[range]).collect()
    }

    #[test]
    fn addresses() {
        let text =
            "Ask alice@example.com, <b.o'b+x@mail.example.co.uk>. or jürgen@müller.de; not a@b, @x.com, x@, a@b.c";
        let expected = ["alice@example.com", "b.o'b+x@mail.example.co.uk", "jürgen@müller.de"];
        assert_eq!(found(ValueKind::Email, text), expected);
    }

    #[test]
    fn what_precedes_a_value_neither_hides_it_nor_is_broken() {
        assert_eq!(found(ValueKind::Email, r"Hi\nann@example.com"), ["ann@example.com"]);
        for area in 610..620 {
            let text = format!("{area}-555-0123 4111 1111 1111 1111");
            assert!(found(ValueKind::Card, &text).concat().ends_with("4111 1111 1111 1111"), "{text}");
        }
    }

    #[test]
    fn ibans_are_found_only_with_valid_check_digits() {
        for iban in
            ["DE89370400440532013000", "GB82 WEST 1234 5698 7654 32", "fr1420041010050500013M02606", "NO9386011117947"]
        {
            assert_eq!(found(ValueKind::Iban, &format!("to {iban}, please")), [iban]);
            assert_eq!(found(ValueKind::Iban, &iban.replacen('3', "4", 1)), [""; 0], "{iban}");
        }
        assert_eq!(found(ValueKind::Iban, "xDE89370400440532013000 DE893704004405320130001"), [""; 0]);
    }

    #[test]
    fn groups_may_be_separated_by_any_space_or_dash() {
        let gaps = [
            "\u{a0}", "\u{202f}", "\u{2009}", "\u{3000}", "\u{2011}", "\u{2013}", "\u{2212}", "\u{200b}", "\u{301c}",
            "\u{5be}", "-",
        ];
        let references =
            ["&nbsp;", "&#160;", "&#xA0;", "&#X00a0;", "&thinsp;", "&#8239;", "&#32;", "&ThinSpace;&ndash;&ThinSpace;"];
        for gap in
            gaps.into_iter().chain(references).chain(["  ", " \u{2013} ", "%C2%A0", "%E2%80%AF", r"\u00a0", r"\u202F"])
        {
            for (kind, value) in
                [(ValueKind::Iban, "GB82 WEST 1234 5698 7654 32"), (ValueKind::Card, "5500 0000 0000 0004")]
            {
                let value = value.replace(' ', gap);
                assert_eq!(found(kind, &format!("to{gap}{value}{gap}now")), [&value]);
                assert_eq!(found(kind, &value.replacen('5', "6", 2)), [""; 0], "{value}");
                for (cut, _) in value.char_indices().skip(1) {
                    assert_eq!(unfinished_from(&[kind], &format!("to: {}", &value[..cut])), 4, "{value} at {cut}");
                }
            }
        }
        for other in ["&", "&amp;", "&#65;", "&#10;", "&#;", "&#xD800;", "&#000000160;", "&nbsp;&nbsp;&nbsp;&nbsp;"] {
            assert_eq!(found(ValueKind::Card, &"5500 0000 0000 0004".replace(' ', other)), [""; 0], "{other}");
        }
        assert_eq!(found(ValueKind::Iban, "GB82 WEST 1234\r\n5698 7654 32").len(), 1);
        assert_eq!(found(ValueKind::Card, "5500\n0000\n0000\n0004 5500    0000 0000 0004"), [""; 0]);
    }

    #[test]
    fn a_full_stop_after_a_word_is_not_a_decimal_point() {
        assert_eq!(found(ValueKind::Card, "card no.4111111111111111"), ["4111111111111111"]);
        assert_eq!(found(ValueKind::Iban, "statement.DE89370400440532013000.pdf"), ["DE89370400440532013000"]);
        assert_eq!(found(ValueKind::Iban, "2026.DE89370400440532013000"), ["DE89370400440532013000"]);
    }

    #[test]
    fn card_numbers_are_found_only_with_a_valid_check_digit() {
        for card in ["4111111111111111", "5500 0000 0000 0004", "3400-0000-0000-009", "6011000000000004"] {
            assert_eq!(found(ValueKind::Card, &format!("card: {card}.")), [card]);
            assert_eq!(found(ValueKind::Card, &format!("12 {card} and 34")), [card]);
        }
        for other in
            ["4111111111111112", "x4111111111111111", "0.4111111111111111", "41111111111111110000000", "1234567890123"]
        {
            assert_eq!(found(ValueKind::Card, other), [""; 0], "{other}");
        }
    }

    #[test]
    fn percent_encoded_values_are_found() {
        for (kind, value) in [
            (ValueKind::Email, "ann%40example.com"),
            (ValueKind::Email, "ann%2540example%252Ecom"),
            (ValueKind::Email, "j%C3%BCrgen%2Bx@example.com"),
            (ValueKind::Email, "j%FCrgen%40example.com"),
            (ValueKind::Card, "5500%200000%200000%200004"),
            (ValueKind::Card, "5500+0000+0000+0004"),
            (ValueKind::Iban, "GB82+WEST+1234%205698+7654+32"),
        ] {
            assert_eq!(found(kind, &format!("é%20100%, to:{value}/%")), [value]);
        }
        assert_eq!(found(ValueKind::Card, "card%3D4111111111111111"), ["4111111111111111"]);
    }

    #[test]
    fn values_are_found_as_their_reader_sees_them() {
        for (kind, value) in [
            (ValueKind::Email, "ann&#64;example&#x2e;com"),
            (ValueKind::Email, "&#97;nn&commat;example&period;com"),
            (ValueKind::Email, "ann%26%2364%3Bexample.com"),
            (ValueKind::Email, "j&uuml;rgen@m&uuml;ller.de"),
            (ValueKind::Email, r"ann\u0040example.com"),
            (ValueKind::Email, r"j\u00fcrgen@m\u00fcller.de"),
            (ValueKind::Email, "jose\u{301}@cafe\u{301}.example"),
            (ValueKind::Email, "ann＠example．com"),
            (ValueKind::Email, "ａｎｎ＿ｌｅｅ＋ｘ＠ｍｙ－ｓｈｏｐ．ｃｏｍ"),
            (ValueKind::Card, "４１１１ １１１１ １１１１ １１１１"),
            (ValueKind::Card, "&#52;111111111111111"),
            (ValueKind::Card, "9792000000000003"),
            (ValueKind::Iban, "ＤＥ89370400440532013000"),
        ] {
            assert_eq!(found(kind, &format!("é&nbsp;& \\ ，to:{value}, &#")), [value]);
            for (cut, _) in value.char_indices().skip(1) {
                assert_eq!(unfinished_from(&[kind], &format!("to: {}", &value[..cut])), 4, "{value} at {cut}");
            }
        }
        let quoted = r#"<"ann lee"@example.com> {"to":"@example.com"} "@example.com"#;
        assert_eq!(found(ValueKind::Email, quoted), [r#""ann lee"@example.com"#]);
    }

    #[test]
    fn timestamps_and_versions_are_not_found() {
        for time in 20_261_227_100_000_u64..20_261_227_100_060 {
            assert_eq!(found(ValueKind::Card, &format!("{time}, {time}123")), [""; 0]);
        }
        for card in ["2223003122003222", "30569309025904", "3530111333300000", "4222222222222", "6200000000000005"] {
            assert_eq!(found(ValueKind::Card, card), [card]);
        }
        assert_eq!(found(ValueKind::Email, "widget@4.17.21 a@163.com b@c.org.2026"), ["a@163.com", "b@c.org.2026"]);
    }
}
