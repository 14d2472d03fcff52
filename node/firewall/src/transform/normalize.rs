//! Transformations that remove padding which the attacked system ignores but which splits the words that rules search
//! for.

/// Whitespace, including the non-breaking space.
pub(super) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c | 0xa0)
}

pub(super) fn compress_whitespace(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut after_space = false;
    for &byte in text {
        let space = is_space(byte);
        if !space || !after_space {
            out.push(if space { b' ' } else { byte });
        }
        after_space = space;
    }
    out
}

/// Normalizes a shell command: drops quotes, carets and backslashes, collapses spaces, and converts to lower case.
pub(super) fn command_line(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut after_space = false;
    for &byte in text {
        match byte {
            b'"' | b'\'' | b'\\' | b'^' => {}
            b' ' | b',' | b';' | b'\t' | b'\r' | b'\n' => {
                if !after_space {
                    out.push(b' ');
                }
                after_space = true;
            }
            b'/' | b'(' => {
                if after_space {
                    out.pop();
                }
                after_space = false;
                out.push(byte);
            }
            _ => {
                after_space = false;
                out.push(byte.to_ascii_lowercase());
            }
        }
    }
    out
}

/// Replaces each `/* … */` with `with`. An unterminated comment extends to the end of the text.
pub(super) fn replace_comments(text: &[u8], with: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = memchr::memmem::find(rest, b"/*") {
        out.extend_from_slice(rest.get(..start).unwrap_or_default());
        out.extend_from_slice(with);
        let comment = rest.get(start + 2..).unwrap_or_default();
        rest = memchr::memmem::find(comment, b"*/").and_then(|end| comment.get(end + 2..)).unwrap_or_default();
    }
    out.extend_from_slice(rest);
    out
}

/// Removes comment markers but keeps the comments' contents.
pub(super) fn remove_comment_characters(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((&first, after)) = rest.split_first() {
        let sign: Option<&[u8]> =
            [&b"/*"[..], b"*/", b"<!--", b"-->", b"--", b"#"].into_iter().find(|sign| rest.starts_with(sign));
        match sign {
            Some(sign) => rest = rest.get(sign.len()..).unwrap_or_default(),
            None => {
                out.push(first);
                rest = after;
            }
        }
    }
    out
}

/// Resolves `.`, `..` and empty segments. Excess `..` segments are dropped in an absolute path and kept in a relative
/// one.
pub(super) fn path(text: &[u8]) -> Vec<u8> {
    let absolute = text.first() == Some(&b'/');
    let mut parts: Vec<&[u8]> = Vec::new();
    let mut is_folder = false;
    for part in text.split(|byte| *byte == b'/') {
        is_folder = matches!(part, b"" | b"." | b"..");
        match part {
            b"" | b"." => {}
            b".." => match parts.last() {
                Some(last) if *last != b".." => {
                    parts.pop();
                }
                _ if absolute => {}
                _ => parts.push(part),
            },
            _ => parts.push(part),
        }
    }
    let mut out = Vec::with_capacity(text.len() + 1);
    for part in parts {
        if absolute || !out.is_empty() {
            out.push(b'/');
        }
        out.extend_from_slice(part);
    }
    if is_folder && !text.is_empty() && (absolute || !out.is_empty()) {
        out.push(b'/');
    }
    out
}
