//! Accepts the queries that scripts send unescaped, such as `?filter={"id":1}`. [`http::Uri`] cannot hold `"`, `<`, `>`
//! or bytes that are not UTF-8, so those are percent-encoded, as a browser would have done. This covers
//! HTTP/1 only: `h2` parses the target of an HTTP/2 request itself, and resets the stream.

use crate::path::escape;

/// The target with those bytes of its query encoded. `None` if there are none, or the rest is not text.
pub fn escaped(target: &[u8]) -> Option<String> {
    let (path, query) = target.split_at(target.iter().position(|byte| *byte == b'?')?);
    let is_unusual = |byte: &u8| matches!(byte, b'"' | b'<' | b'>');
    if !query.iter().any(is_unusual) && str::from_utf8(query).is_ok() {
        return None;
    }
    let mut escaped = str::from_utf8(path).ok()?.to_owned();
    for chunk in query.utf8_chunks() {
        for character in chunk.valid().chars() {
            match u8::try_from(character).ok().filter(is_unusual) {
                Some(byte) => escape(&mut escaped, byte),
                None => escaped.push(character),
            }
        }
        chunk.invalid().iter().for_each(|byte| escape(&mut escaped, *byte));
    }
    Some(escaped)
}
