//! Strict parsing of untrusted JSON. Duplicate members are rejected at any depth, because two programs that keep
//! different duplicates would see two different tokens (RFC 8725, section 2.4).
//!
//! Parsed values borrow from the input. Most tokens are read once, for about a dozen members.

use serde::{
    Deserialize, Deserializer,
    de::{self, MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Number, Value};
use std::{borrow::Cow, collections::HashSet, fmt, str};

/// Up to this many names are compared pairwise to find duplicates. Larger objects use a hash set.
const COMPARED_MAX: usize = 32;
/// Initial capacity of an object: the registered claims and a few more.
const MEMBERS_USUAL: usize = 12;

/// Why a text is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InvalidJson {
    /// The text is not JSON, is not UTF-8, is nested too deeply, or has trailing data.
    Syntax,
    /// A member occurs twice.
    Duplicate,
    /// The value is not an object.
    NotAnObject,
}

/// A JSON value that borrows from its text.
#[derive(Debug)]
pub(crate) enum Json<'t> {
    Null,
    Bool(bool),
    Number(Number),
    /// An integer beyond 64 bits. As a `Number`, it would be rounded, and different ids would become one.
    Digits(&'t str),
    Text(Cow<'t, str>),
    List(Vec<Self>),
    Object(Members<'t>),
}

/// The members of an object, in text order. Names are unique.
#[derive(Debug)]
pub(crate) struct Members<'t>(Vec<(Cow<'t, str>, Json<'t>)>);

/// Parses an object that borrows from `bytes`.
pub(crate) fn members(bytes: &[u8]) -> Result<Members<'_>, InvalidJson> {
    let text = str::from_utf8(bytes).map_err(|_| InvalidJson::Syntax)?;
    match serde_json::from_str::<Json<'_>>(text).map(|value| value.with_digits_of(text)) {
        Ok(Json::Object(members)) => Ok(members),
        Ok(_) => Err(InvalidJson::NotAnObject),
        // The visitor below accepts every type of value, so its duplicate check is the only source of data errors.
        Err(error) if error.is_data() => Err(InvalidJson::Duplicate),
        Err(_) => Err(InvalidJson::Syntax),
    }
}

/// Parses an object into owned values.
pub(crate) fn object(bytes: &[u8]) -> Result<Map<String, Value>, InvalidJson> {
    members(bytes).map(|members| members.to_map())
}

impl<'t> Members<'t> {
    #[inline]
    pub(crate) fn get(&self, name: &str) -> Option<&Json<'t>> {
        self.0.iter().find(|(own, _)| is_same(own, name)).map(|(_, value)| value)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| &**name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Json<'t>)> {
        self.0.iter().map(|(name, value)| (&**name, value))
    }

    fn to_map(&self) -> Map<String, Value> {
        self.0.iter().map(|(name, value)| (name.clone().into_owned(), value.to_value())).collect()
    }

    fn has_duplicates(&self) -> bool {
        if self.0.len() > COMPARED_MAX {
            let mut names = HashSet::with_capacity(self.0.len());
            return !self.0.iter().all(|(name, _)| names.insert(&**name));
        }
        self.0.iter().enumerate().any(|(at, (name, _))| self.0.iter().take(at).any(|(before, _)| is_same(before, name)))
    }
}

/// Most claim names have three letters, so lengths rarely differ. Comparing the first byte avoids most calls to
/// `memcmp`.
#[inline]
fn is_same(one: &str, other: &str) -> bool {
    one.as_bytes().first() == other.as_bytes().first() && one == other
}

/// The numbers of a valid JSON text as they are written, in order.
fn written_numbers(text: &str) -> impl Iterator<Item = &str> {
    let (mut is_text, mut is_escaped) = (false, false);
    let pieces = text.split(move |letter: char| {
        let was_text = is_text;
        is_text ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        was_text || !(letter.is_ascii_alphanumeric() || matches!(letter, '-' | '+' | '.'))
    });
    pieces.filter(|piece| piece.starts_with(|first: char| first == '-' || first.is_ascii_digit()))
}

impl<'t> Json<'t> {
    /// Replaces the rounded integers of a value by their digits in `text`, from which it was parsed.
    fn with_digits_of(mut self, text: &'t str) -> Self {
        let mut has_float = false;
        self.each_number(&mut |value| has_float |= matches!(value, Self::Number(number) if number.is_f64()));
        if has_float {
            let mut written = written_numbers(text);
            self.each_number(&mut |value| {
                let digits = written.next().filter(|it| *it != "-0" && !it.contains(['.', 'e', 'E']));
                if let Some(digits) = digits.filter(|_| matches!(value, Self::Number(number) if number.is_f64())) {
                    *value = Self::Digits(digits);
                }
            });
        }
        self
    }

    /// Visits the numbers in text order. The parser has bounded the depth.
    fn each_number(&mut self, visit: &mut impl FnMut(&mut Self)) {
        match self {
            Self::Number(_) => visit(self),
            Self::List(items) => items.iter_mut().for_each(|item| item.each_number(visit)),
            Self::Object(members) => members.0.iter_mut().for_each(|(_, value)| value.each_number(visit)),
            Self::Null | Self::Bool(_) | Self::Digits(_) | Self::Text(_) => {}
        }
    }

    pub(crate) fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    pub(crate) fn to_value(&self) -> Value {
        match self {
            Self::Null => Value::Null,
            Self::Bool(value) => Value::Bool(*value),
            Self::Number(number) => Value::Number(number.clone()),
            Self::Digits(digits) => Value::from(*digits),
            Self::Text(text) => Value::String(text.clone().into_owned()),
            Self::List(items) => Value::Array(items.iter().map(Self::to_value).collect()),
            Self::Object(members) => Value::Object(members.to_map()),
        }
    }
}

impl<'de> Deserialize<'de> for Json<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Any;
        impl<'de> Visitor<'de> for Any {
            type Value = Json<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON value")
            }
            fn visit_unit<E: de::Error>(self) -> Result<Json<'de>, E> {
                Ok(Json::Null)
            }
            fn visit_bool<E: de::Error>(self, value: bool) -> Result<Json<'de>, E> {
                Ok(Json::Bool(value))
            }
            fn visit_u64<E: de::Error>(self, value: u64) -> Result<Json<'de>, E> {
                Ok(Json::Number(value.into()))
            }
            fn visit_i64<E: de::Error>(self, value: i64) -> Result<Json<'de>, E> {
                Ok(Json::Number(value.into()))
            }
            fn visit_f64<E: de::Error>(self, value: f64) -> Result<Json<'de>, E> {
                Ok(Number::from_f64(value).map_or(Json::Null, Json::Number))
            }
            fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<Json<'de>, E> {
                Ok(Json::Text(Cow::Borrowed(text)))
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Json<'de>, E> {
                Ok(Json::Text(Cow::Owned(text.to_owned())))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Json<'de>, A::Error> {
                let mut list = Vec::new();
                while let Some(item) = items.next_element()? {
                    list.push(item);
                }
                Ok(Json::List(list))
            }
            fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Json<'de>, A::Error> {
                let mut members = Members(Vec::with_capacity(MEMBERS_USUAL));
                while let Some((MemberName(name), value)) = entries.next_entry()? {
                    members.0.push((name, value));
                }
                if members.has_duplicates() {
                    return Err(de::Error::custom("duplicate member"));
                }
                Ok(Json::Object(members))
            }
        }
        deserializer.deserialize_any(Any)
    }
}

/// A member name that borrows if it can. Serde's own `Cow` never borrows.
struct MemberName<'t>(Cow<'t, str>);

impl<'de> Deserialize<'de> for MemberName<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl<'de> Visitor<'de> for Text {
            type Value = MemberName<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("the name of a member")
            }
            fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<MemberName<'de>, E> {
                Ok(MemberName(Cow::Borrowed(text)))
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<MemberName<'de>, E> {
                Ok(MemberName(Cow::Owned(text.to_owned())))
            }
        }
        deserializer.deserialize_str(Text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_integer_keeps_its_digits() {
        let text =
            r#"{"a\"1":"2","b":[1e30,108234567890123456781,{"c":-108234567890123456782}],"d":18446744073709551615}"#;
        let long = serde_json::json!([1e30, "108234567890123456781", { "c": "-108234567890123456782" }]);
        assert_eq!(
            Value::from(object(text.as_bytes()).unwrap()),
            serde_json::json!({ "a\"1": "2", "b": long, "d": u64::MAX })
        );
    }

    #[test]
    fn duplicate_members_and_invalid_json_are_rejected() {
        let told = |text: &str| object(text.as_bytes()).err();
        assert_eq!(told(r#"{"a":{"b":1},"c":[{"b":2.5},null,true,-1,"x"]}"#), None);
        assert_eq!(told(r#"{"a":1,"a":1}"#), Some(InvalidJson::Duplicate));
        assert_eq!(told(r#"{"a":1,"\u0061":2}"#), Some(InvalidJson::Duplicate));
        assert_eq!(told(r#"{"a":[{"b":1,"b":1}]}"#), Some(InvalidJson::Duplicate));
        assert_eq!(told(r#"[{"a":1}]"#), Some(InvalidJson::NotAnObject));
        assert_eq!(told(r#"{"a":1} "#), None);
        for text in
            ["", "{", r#"{"a":1}x"#, r#"{"a":01}"#, r#"{a:1}"#, r#"{"a":NaN}"#, r#"{"a":"\ud800"}"#, "\u{feff}{}"]
        {
            assert_eq!(told(text), Some(InvalidJson::Syntax), "{text}");
        }
        assert_eq!(told(&format!(r#"{{"a":{}1{}}}"#, "[".repeat(200), "]".repeat(200))), Some(InvalidJson::Syntax));
        assert_eq!(object(b"{\"a\":\"\xff\"}").err(), Some(InvalidJson::Syntax));
        let many = |last: usize| {
            let names: Vec<String> = (0..100).chain([last]).map(|name| format!("\"{name}\":1")).collect();
            told(&format!("{{{}}}", names.join(",")))
        };
        assert_eq!((many(100), many(99)), (None, Some(InvalidJson::Duplicate)));
    }
}
