//! Replaces values in the messages of an MCP response, which is one JSON text or a stream of events. All other values
//! keep their bytes, and a message that is not JSON passes unchanged.

use crate::{forward::upstream_body::ContentError, io::held::HeldBytes, message::BodyTransform};
use bytes::Bytes;
use costs::JsonSpan;
use serde_json::Value;
use std::ops::Range;

/// New JSON text for one value.
pub(crate) struct TextEdit(Range<usize>, Vec<u8>);

/// Buffers one message at a time, within the node's budget, and applies the edits that a function returns for it.
pub(crate) struct MessageEditor<F> {
    edits_of: F,
    is_stream: bool,
    message: Vec<u8>,
    /// The last byte of the stream so far.
    last: u8,
    held: HeldBytes,
}

impl TextEdit {
    pub(crate) const fn new(value: JsonSpan<'_>, json: Vec<u8>) -> Self {
        Self(value.start..value.start + value.text.len(), json)
    }

    pub(crate) fn string(value: JsonSpan<'_>, text: &str) -> Self {
        Self::new(value, Value::from(text).to_string().into_bytes())
    }
}

/// The value at a path of names.
pub(crate) fn member<'t>(object: JsonSpan<'t>, path: &[&str]) -> Option<JsonSpan<'t>> {
    path.iter().try_fold(object, |object, wanted| Some(object.members().find(|(name, _)| name == wanted)?.1))
}

/// Applies edits that do not overlap. `None` if there are none.
pub(crate) fn edited(text: &[u8], mut edits: Vec<TextEdit>) -> Option<Vec<u8>> {
    if edits.is_empty() {
        return None;
    }
    edits.sort_by_key(|edit| edit.0.start);
    let (mut out, mut end) = (Vec::with_capacity(text.len()), 0);
    for TextEdit(range, json) in edits {
        out.extend_from_slice(text.get(end..range.start)?);
        out.extend(json);
        end = range.end;
    }
    out.extend_from_slice(text.get(end..)?);
    Some(out)
}

impl<F: Fn(JsonSpan<'_>) -> Vec<TextEdit>> MessageEditor<F> {
    pub(crate) const fn new(is_stream: bool, held: HeldBytes, edits_of: F) -> Self {
        Self { edits_of, is_stream, message: Vec::new(), last: b'\n', held }
    }

    fn push_events(&mut self, data: &[u8], out: &mut Vec<u8>) {
        for piece in data.split_inclusive(|byte| ends_line(*byte)) {
            let before = std::mem::replace(&mut self.last, piece.last().copied().unwrap_or_default());
            self.message.extend_from_slice(piece);
            let ends_event = match piece {
                // The second half of a CRLF. If its first half has ended an event, it must not wait for the next.
                b"\n" if before == b'\r' => self.message.len() == 1,
                b"\n" | b"\r" => ends_line(before),
                _ => false,
            };
            if ends_event {
                let event = std::mem::take(&mut self.message);
                out.extend(self.event(&event).unwrap_or(event));
                self.held.release();
            }
        }
    }

    fn event(&self, event: &[u8]) -> Option<Vec<u8>> {
        let event = event.strip_prefix("\u{feff}".as_bytes()).unwrap_or(event);
        let (mut out, mut data) = (Vec::new(), Vec::new());
        for line in event.split(|byte| ends_line(*byte)).filter(|line| !line.is_empty()) {
            match line.strip_prefix(b"data:") {
                // JSON has line breaks only between its tokens, so the data fits on one line.
                Some(more) => data.extend_from_slice(more),
                None => out.extend(line.iter().chain(b"\n")),
            }
        }
        out.extend_from_slice(b"data:");
        out.extend(self.json(&data)?);
        out.extend_from_slice(if self.last == b'\r' { b"\r\n\r" } else { b"\n\n" });
        Some(out)
    }

    fn json(&self, text: &[u8]) -> Option<Vec<u8>> {
        edited(text, (self.edits_of)(JsonSpan::object(text)?))
    }
}

impl<F: Fn(JsonSpan<'_>) -> Vec<TextEdit> + Send> BodyTransform for MessageEditor<F> {
    fn push(&mut self, data: Bytes, is_last: bool) -> Result<Bytes, ContentError> {
        let mut out = Vec::new();
        if self.is_stream {
            self.push_events(&data, &mut out);
        } else {
            self.message.extend_from_slice(&data);
        }
        if is_last {
            let rest = std::mem::take(&mut self.message);
            let changed = if self.is_stream { self.event(&rest) } else { self.json(&rest) };
            out.extend(changed.unwrap_or(rest));
        }
        self.held.grow_to(self.message.len()).then(|| out.into()).ok_or(ContentError::NoRoom)
    }
}

const fn ends_line(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::held::HeldBodies;
    use std::sync::Arc;

    fn editor() -> impl BodyTransform {
        let held = HeldBytes::new(&Arc::new(HeldBodies::new(8_000)), None);
        MessageEditor::new(true, held, |it| Vec::from_iter(member(it, &["a"]).map(|it| TextEdit::string(it, "x"))))
    }

    #[test]
    fn an_event_is_sent_as_soon_as_it_ends_however_it_is_split() {
        for end in ["\n", "\r\n", "\r"] {
            let kept = ": ping\n\nid: 1\ndata: \n\ndata: {\"a\":\n\n".replace('\n', end);
            let stream = kept.clone() + &"id: 2\ndata: {\"a\": 1,\ndata: \"b\": 1.10}\n\n".replace('\n', end);
            for size in 1..=stream.len() {
                let mut editor = editor();
                let out = stream.as_bytes().chunks(size).flat_map(|it| editor.push(it.to_vec().into(), false).unwrap());
                let expected = format!("{kept}id: 2\ndata: {{\"a\": \"x\", \"b\": 1.10}}\n\n");
                let lines = |text: String| text.replace("\r\n", "\n").replace('\r', "\n");
                assert_eq!(lines(String::from_utf8(out.collect()).unwrap()), lines(expected));
            }
        }
    }

    #[test]
    fn only_an_unfinished_message_counts_against_the_budget() {
        let mut editor = editor();
        assert!(editor.push(": ping\n\n".repeat(500).into(), false).is_ok());
        assert!(matches!(editor.push(vec![b'a'; 2_000].into(), false), Err(ContentError::NoRoom)));
    }
}
