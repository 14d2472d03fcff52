//! JSON bodies. Each string becomes an argument named by its path: `json.order.note`. Array items share the array's
//! name, so that an exclusion can name them. Duplicates are inspected once. Numbers cannot carry an attack, so only
//! their names need inspecting.

use std::{
    borrow::Cow,
    collections::{HashMap, HashSet},
};

/// Maximum nesting depth.
const DEPTH_MAX: usize = 64;
/// Maximum path length in bytes, because the path is repeated in the name of every value below it.
const PATH_BYTES_MAX: usize = 512;
/// Maximum distinct arguments. It bounds memory; that many short ones use a third of the gateway's search budget.
const VALUES_MAX: usize = 20_000;
/// Maximum bytes of all distinct names together. Names can be much longer than the body, because they repeat the path.
const NAMES_BYTES_MAX: usize = 1024 * 1024;

/// Why a body was not read to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonBodyError {
    /// It is not JSON, or is nested too deeply.
    Malformed,
    TooManyValues,
}

/// Receives the name and the value of an argument.
type JsonArgumentSink<'a, 'r> = &'r mut dyn FnMut(&[u8], Cow<'a, [u8]>);

/// Passes each argument of the documents to `argument`.
///
/// # Errors
/// If a document is not JSON or is nested too deeply, or if all together have too many values.
pub(crate) fn read<'a>(
    documents: impl IntoIterator<Item = &'a [u8]>,
    argument: JsonArgumentSink<'a, '_>,
) -> Result<(), JsonBodyError> {
    let (path, named) = (b"json".to_vec(), HashMap::new());
    let mut reader = JsonBodyReader { text: "", at: 0, path, named, told: 0, distinct: 0, names_bytes: 0, argument };
    for document in documents {
        let text = std::str::from_utf8(document).map_err(|_| MALFORMED)?;
        // RFC 8259 lets a parser ignore a byte order mark, and some Windows clients send one.
        (reader.text, reader.at) = (text.strip_prefix('\u{feff}').unwrap_or(text), 0);
        reader.value(0)?;
        reader.space();
        if reader.peek().is_some() {
            return Err(MALFORMED);
        }
    }
    Ok(())
}

struct JsonBodyReader<'a, 'r> {
    text: &'a str,
    at: usize,
    path: Vec<u8>,
    /// The names reported so far, with their values.
    named: HashMap<Vec<u8>, HashSet<Cow<'a, [u8]>>>,
    /// Number of arguments so far, including duplicates.
    told: usize,
    /// The same without duplicates.
    distinct: usize,
    /// Total length of the keys of `named`.
    names_bytes: usize,
    argument: JsonArgumentSink<'a, 'r>,
}

const MALFORMED: JsonBodyError = JsonBodyError::Malformed;

impl<'a> JsonBodyReader<'a, '_> {
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn space(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
    }

    fn take(&mut self, byte: u8) -> bool {
        let taken = self.peek() == Some(byte);
        self.at += usize::from(taken);
        taken
    }

    fn value(&mut self, depth: usize) -> Result<(), JsonBodyError> {
        self.space();
        match self.peek() {
            Some(b'{' | b'[') if depth >= DEPTH_MAX || self.path.len() > PATH_BYTES_MAX => Err(MALFORMED),
            Some(b'{') => self.object(depth),
            Some(b'[') => self.list(depth),
            Some(b'"') => {
                let value = self.string()?;
                self.tell(value)
            }
            _ => {
                let start = self.at;
                while matches!(self.peek(), Some(b'0'..=b'9' | b'a'..=b'z' | b'E' | b'+' | b'-' | b'.')) {
                    self.at += 1;
                }
                let scalar = self.text.as_bytes().get(start..self.at).unwrap_or_default();
                if !is_scalar(scalar) {
                    return Err(MALFORMED);
                }
                if self.named.contains_key(&self.path) { Ok(()) } else { self.tell(scalar.into()) }
            }
        }
    }

    fn tell(&mut self, value: Cow<'a, [u8]>) -> Result<(), JsonBodyError> {
        self.told += 1;
        let is_new = match self.named.get_mut(&self.path) {
            Some(values) => values.insert(value.clone()),
            None => {
                self.names_bytes += self.path.len();
                self.named.insert(self.path.clone(), HashSet::from([value.clone()])).is_none()
            }
        };
        if !is_new {
            return Ok(());
        }
        self.distinct += 1;
        if self.distinct > VALUES_MAX || self.names_bytes > NAMES_BYTES_MAX {
            return Err(JsonBodyError::TooManyValues);
        }
        (self.argument)(&self.path, value);
        Ok(())
    }

    fn object(&mut self, depth: usize) -> Result<(), JsonBodyError> {
        self.at += 1;
        self.space();
        if self.take(b'}') {
            return Ok(());
        }
        loop {
            self.space();
            let name = self.string()?;
            self.space();
            if !self.take(b':') {
                return Err(MALFORMED);
            }
            let length = self.path.len();
            self.path.push(b'.');
            self.path.extend_from_slice(&name);
            let told = self.told;
            self.value(depth + 1)?;
            // A member that produced no argument still has a name to inspect.
            if self.told == told && !self.named.contains_key(&self.path) {
                self.tell(Cow::Borrowed(&[]))?;
            }
            self.path.truncate(length);
            self.space();
            if self.take(b'}') {
                return Ok(());
            }
            if !self.take(b',') {
                return Err(MALFORMED);
            }
        }
    }

    fn list(&mut self, depth: usize) -> Result<(), JsonBodyError> {
        self.at += 1;
        self.space();
        if self.take(b']') {
            return Ok(());
        }
        loop {
            self.value(depth + 1)?;
            self.space();
            if self.take(b']') {
                return Ok(());
            }
            if !self.take(b',') {
                return Err(MALFORMED);
            }
        }
    }

    fn string(&mut self) -> Result<Cow<'a, [u8]>, JsonBodyError> {
        if !self.take(b'"') {
            return Err(MALFORMED);
        }
        let bytes = self.text.as_bytes();
        let mut decoded: Option<Vec<u8>> = None;
        loop {
            let rest = bytes.get(self.at..).unwrap_or_default();
            let length = memchr::memchr2(b'"', b'\\', rest).ok_or(MALFORMED)?;
            let plain = rest.get(..length).unwrap_or_default();
            let ends = rest.get(length) == Some(&b'"');
            self.at += length + 1;
            match (&mut decoded, ends) {
                (None, true) => return Ok(plain.into()),
                (Some(decoded), _) => decoded.extend_from_slice(plain),
                (None, false) => decoded = Some(plain.to_vec()),
            }
            if ends {
                return Ok(decoded.unwrap_or_default().into());
            }
            let character = self.escape()?;
            let mut utf_8 = [0; 4];
            decoded.get_or_insert_default().extend_from_slice(character.encode_utf8(&mut utf_8).as_bytes());
        }
    }

    /// Parses the escape sequence after a backslash.
    fn escape(&mut self) -> Result<char, JsonBodyError> {
        let letter = self.peek().ok_or(MALFORMED)?;
        self.at += 1;
        Ok(match letter {
            b'"' | b'\\' | b'/' => char::from(letter),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let high = self.unit()?;
                let low = if (0xd800..0xdc00).contains(&high) && self.text.get(self.at..self.at + 2) == Some("\\u") {
                    self.at += 2;
                    Some(self.unit()?)
                } else {
                    None
                };
                char::decode_utf16([high].into_iter().chain(low)).next().ok_or(MALFORMED)?.map_err(|_| MALFORMED)?
            }
            _ => return Err(MALFORMED),
        })
    }

    fn unit(&mut self) -> Result<u16, JsonBodyError> {
        let digits = self.text.get(self.at..self.at + 4).filter(|digits| !digits.starts_with('+')).ok_or(MALFORMED)?;
        self.at += 4;
        u16::from_str_radix(digits, 16).map_err(|_| MALFORMED)
    }
}

/// Whether the text is `true`, `false`, `null` or looks like a number. The check is loose because a malformed number
/// cannot carry an attack either.
fn is_scalar(text: &[u8]) -> bool {
    matches!(text, b"true" | b"false" | b"null")
        || text.iter().any(u8::is_ascii_digit)
            && text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'e' | b'E' | b'+' | b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(text: &str) -> Result<Vec<String>, JsonBodyError> {
        let mut all = Vec::new();
        read([text.as_bytes()], &mut |name, value| {
            all.push(format!("{}={}", String::from_utf8_lossy(name), String::from_utf8_lossy(&value)));
        })?;
        Ok(all)
    }

    #[test]
    fn arguments_are_named_by_their_json_path() {
        let text =
            r#" {"a":{"b":[1,2,"x\u003c\ud83d\ude00",{"c":null}],"d":true},"e":[],"f":[[{"c":"y"},{"c":"z"}]]} "#;
        let all = arguments(text).unwrap();
        assert_eq!(
            all,
            ["json.a.b=1", "json.a.b=x<😀", "json.a.b.c=null", "json.a.d=true", "json.e=", "json.f.c=y", "json.f.c=z"]
        );
    }

    #[test]
    fn invalid_or_oversized_json_is_an_error() {
        let deep = "[".repeat(100_000);
        let long = format!("{{\"{}\":{{\"a\":{{\"a\":1}}}}}}", "x".repeat(PATH_BYTES_MAX));
        for text in
            ["", "{", "{\"a\"}", "[1,]", "[1 2]", "1 2", "\"\\x\"", "\"\\ud800\"", "nul", "{a:1}", "'a'", &deep, &long]
        {
            assert!(arguments(text).is_err(), "{text}");
        }
        let nested = |levels| arguments(&format!("{}1{}", "[".repeat(levels), "]".repeat(levels)));
        assert!(nested(64).is_ok() && nested(65).is_err());
        assert_eq!(arguments(&format!("[{}1]", "\"a\",".repeat(200))).unwrap(), ["json=a"]);
        let many: Vec<String> = (0..=VALUES_MAX).map(|one| format!("\"{one}\"")).collect();
        assert_eq!(arguments(&format!("[{}]", many.join(","))), Err(JsonBodyError::TooManyValues));
        let members: Vec<String> = (0..3_000).map(|one| format!("\"{one}\":1")).collect();
        let long_names = format!("{{\"{}\":{{{}}}}}", "x".repeat(500), members.join(","));
        assert_eq!(arguments(&long_names), Err(JsonBodyError::TooManyValues));
    }
}
