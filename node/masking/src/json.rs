//! A streaming JSON (RFC 8259) masker that accepts chunks of any size. It buffers names, and the values that a rule
//! inspects. Everything else passes straight through. Several values may follow each other, as in newline-delimited
//! JSON.

mod embedded;

use crate::{
    COVER, MaskError, MaskRules, ValueKind,
    positions::Positions,
    tool_result::{MessagePart, ToolMessage},
};
use memchr::memchr2;
use std::{borrow::Cow, sync::Arc};

/// The default maximum of a buffered string or event. A longer string that needs inspection is masked entirely.
pub const HELD_BYTES_MAX: usize = 256 * 1024;
/// Maximum nesting depth. The parsers that clients use give up earlier.
const LEVELS_MAX: usize = 512;

/// The masking state of one JSON response.
#[derive(Debug)]
pub struct JsonMasker {
    rules: Arc<MaskRules>,
    active: u64,
    finds: bool,
    /// The pattern positions of a top-level value, and its part of an MCP message.
    roots: Positions,
    root_part: MessagePart,
    /// Set for the response of an MCP server.
    pub(crate) tool: Option<Box<ToolMessage>>,
    /// How many strings enclose the input.
    strings: usize,
    /// How many values paths have selected.
    masked: usize,
    levels: Vec<JsonLevel>,
    expected: ExpectedToken,
    /// The pattern positions after the last member name, and the rule that masks the next value.
    next: (Positions, Option<usize>),
    next_part: MessagePart,
    /// The level and rule of the masked array or object that is being skipped, if any.
    muted: Option<(usize, usize)>,
    /// A path below which only the patterns apply that name its last member.
    pub(crate) spared: &'static [&'static str],
    /// The rest of that path after the last member name, if the names so far begin it.
    next_spared: &'static [&'static str],
    holding: StringHolding,
    held: Vec<u8>,
    /// Maximum bytes of a buffered string or event.
    pub(crate) bytes_max: usize,
    /// Whether the current string was too long to buffer.
    is_over: bool,
    /// Whether the last byte was a backslash.
    is_escaped: bool,
}

#[derive(Debug)]
struct JsonLevel {
    is_object: bool,
    /// For an array, those of its elements.
    positions: Positions,
    part: MessagePart,
    /// The rest of the spared path, if this level is on it.
    spared: &'static [&'static str],
}

/// Whether the current string is buffered, to be inspected when it is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StringHolding {
    Held,
    Passed,
    /// A path leads into the string, and its first byte shows whether it can be JSON.
    Undecided,
}

/// The token that the parser expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpectedToken {
    Value,
    /// The first element of an array, or its end.
    ValueOrEnd,
    Name,
    /// The first name of an object, or its end.
    NameOrEnd,
    Colon,
    /// A comma, or the end of the enclosing array or object.
    Comma,
    /// The rest of a name.
    NameText,
    /// The rest of a string.
    Text,
    /// The rest of a number, or of `true`, `false` or `null`.
    Scalar,
}

impl JsonMasker {
    pub(crate) fn new(rules: Arc<MaskRules>, active: u64) -> Self {
        Self {
            finds: rules.finds(active),
            roots: rules.roots(active),
            root_part: MessagePart::Other,
            tool: None,
            strings: 0,
            masked: 0,
            rules,
            active,
            levels: Vec::new(),
            expected: ExpectedToken::Value,
            next: (Positions::new(), None),
            next_part: MessagePart::Other,
            muted: None,
            spared: &[],
            next_spared: &[],
            holding: StringHolding::Passed,
            held: Vec::new(),
            bytes_max: HELD_BYTES_MAX,
            is_over: false,
            is_escaped: false,
        }
    }

    /// Masks the values found in text that is not JSON. Returns `None` if none are found.
    pub(crate) fn plain(&self, text: &str) -> Option<String> {
        self.rules.replaced(self.active, text)
    }

    /// Whether a rule selects values by their path, which only JSON has.
    pub(crate) fn has_fields(&self) -> bool {
        self.rules.active(self.active).any(|(_, rule)| !rule.fields.is_empty())
    }

    /// The kinds of values that the rules search for.
    pub(crate) fn kinds(&self) -> Vec<ValueKind> {
        self.rules.active(self.active).flat_map(|(_, rule)| rule.find.iter().copied()).collect()
    }

    /// Resets the parser, discarding any incomplete value.
    pub(crate) fn restart(&mut self) {
        self.forget_value();
        self.held = Vec::new();
        if let Some(tool) = &mut self.tool {
            **tool = ToolMessage::default();
        }
    }

    pub(crate) fn held_bytes(&self) -> usize {
        self.held.capacity() + self.tool.as_ref().map_or(0, |tool| tool.held_bytes())
    }

    /// Masks the next chunk and appends to `out` the output that is ready.
    ///
    /// # Errors
    /// If the input cannot be masked. Nothing more may be sent.
    pub fn push(&mut self, mut piece: &[u8], out: &mut Vec<u8>) -> Result<(), MaskError> {
        if self.tool.is_some() {
            return self.push_messages(piece, out);
        }
        while !piece.is_empty() {
            self.push_value(&mut piece, out)?;
        }
        Ok(())
    }

    /// Appends the buffered output at the end of the response.
    ///
    /// # Errors
    /// If the response is truncated.
    pub fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), MaskError> {
        if self.expected == ExpectedToken::Scalar && self.levels.is_empty() {
            self.end_scalar(out)?;
        }
        if self.is_between_values() { Ok(()) } else { Err(MaskError::Truncated) }
    }

    /// Consumes input up to the end of a top-level value. After an error, `rest` begins at or before its cause.
    fn push_value(&mut self, rest: &mut &[u8], out: &mut Vec<u8>) -> Result<(), MaskError> {
        while let Some((byte, behind)) = rest.split_first() {
            *rest = match self.expected {
                ExpectedToken::NameText | ExpectedToken::Text => self.text(rest, out)?,
                ExpectedToken::Scalar => self.scalar(rest, out)?,
                _ if byte.is_ascii_whitespace() => {
                    self.pass(&[*byte], out);
                    behind
                }
                _ => {
                    if self.begin(*byte, out)? {
                        behind
                    } else {
                        rest
                    }
                }
            };
            if self.levels.is_empty() && self.expected == ExpectedToken::Comma {
                self.expected = ExpectedToken::Value;
                break;
            }
        }
        Ok(())
    }

    fn is_between_values(&self) -> bool {
        self.levels.is_empty() && matches!(self.expected, ExpectedToken::Value | ExpectedToken::Comma)
    }

    /// Consumes a byte that is neither whitespace nor inside a value. Returns false, without consuming the byte, if it
    /// starts a number or literal.
    fn begin(&mut self, byte: u8, out: &mut Vec<u8>) -> Result<bool, MaskError> {
        let is_in_object = self.levels.last().map(|level| level.is_object);
        match (self.expected, byte) {
            (ExpectedToken::Name | ExpectedToken::NameOrEnd, b'"') => {
                self.expected = ExpectedToken::NameText;
                self.holding = if self.muted.is_some() { StringHolding::Passed } else { StringHolding::Held };
            }
            (ExpectedToken::Colon, b':') => {
                self.pass(b":", out);
                self.expected = ExpectedToken::Value;
            }
            (ExpectedToken::Comma, b',') if is_in_object.is_some() => {
                self.pass(b",", out);
                self.expected = if is_in_object == Some(true) { ExpectedToken::Name } else { ExpectedToken::Value };
            }
            (ExpectedToken::Comma | ExpectedToken::NameOrEnd, b'}') if is_in_object == Some(true) => {
                self.close(b"}", out)
            }
            (ExpectedToken::Comma | ExpectedToken::ValueOrEnd, b']') if is_in_object == Some(false) => {
                self.close(b"]", out)
            }
            (ExpectedToken::Value | ExpectedToken::ValueOrEnd, b'{') => self.open(true, out)?,
            (ExpectedToken::Value | ExpectedToken::ValueOrEnd, b'[') => self.open(false, out)?,
            (ExpectedToken::Value | ExpectedToken::ValueOrEnd, b'"') => {
                self.expected = ExpectedToken::Text;
                self.begin_leaf();
                self.holding = self.holding_of_value();
                if self.holding == StringHolding::Passed {
                    self.pass(b"\"", out);
                }
            }
            (ExpectedToken::Value | ExpectedToken::ValueOrEnd, b'-' | b'0'..=b'9' | b't' | b'f' | b'n') => {
                self.expected = ExpectedToken::Scalar;
                self.begin_leaf();
                return Ok(false);
            }
            _ => return Err(MaskError::NotJson),
        }
        Ok(true)
    }

    fn open(&mut self, is_object: bool, out: &mut Vec<u8>) -> Result<(), MaskError> {
        if self.levels.len() >= LEVELS_MAX {
            return Err(MaskError::TooLarge);
        }
        let part = self.value_part();
        if let (None, Some(rule)) = (self.muted, self.next.1) {
            self.muted = Some((self.levels.len(), rule));
            self.masked += 1;
        }
        let positions = match self.value_positions() {
            _ if self.muted.is_some() => Positions::new(),
            positions if is_object => positions.clone(),
            positions => self.rules.of_elements(positions),
        };
        (self.next, self.next_part) = (Default::default(), part);
        self.pass(if is_object { b"{" } else { b"[" }, out);
        let spared =
            self.levels.last().map_or(self.spared, |level| if level.is_object { self.next_spared } else { &[] });
        self.levels.push(JsonLevel { is_object, positions, part, spared });
        self.expected = if is_object { ExpectedToken::NameOrEnd } else { ExpectedToken::ValueOrEnd };
        Ok(())
    }

    fn close(&mut self, byte: &[u8], out: &mut Vec<u8>) {
        self.pass(byte, out);
        self.levels.pop();
        self.expected = ExpectedToken::Comma;
        if let Some((level, rule)) = self.muted
            && level == self.levels.len()
        {
            self.muted = None;
            let cover = self.rules.get(rule).map_or(COVER, |rule| rule.with.cover());
            write_text(cover, out);
        }
    }

    /// The pattern positions of the current value.
    fn value_positions(&self) -> &Positions {
        self.levels.last().map_or(&self.roots, |level| if level.is_object { &self.next.0 } else { &level.positions })
    }

    fn value_part(&self) -> MessagePart {
        match self.levels.last() {
            None if self.tool.is_some() && self.strings == 0 => MessagePart::Message,
            None => self.root_part,
            Some(level) if level.is_object && self.muted.is_none() => self.next_part,
            Some(level) => level.part,
        }
    }

    /// Finds the rule that masks a string, number or literal.
    fn begin_leaf(&mut self) {
        let is_element = self.levels.last().is_some_and(|level| !level.is_object);
        self.next.1 = self.next.1.into_iter().chain(self.rules.of_leaf(self.value_positions(), is_element)).min();
        self.masked += usize::from(self.next.1.is_some());
    }

    fn holding_of_value(&self) -> StringHolding {
        match (self.muted, self.value_part()) {
            (Some(_), part) if part.is_data() => StringHolding::Held,
            (None, MessagePart::Text | MessagePart::Wrapped) => StringHolding::Held,
            (Some(_), _) => StringHolding::Passed,
            _ if self.finds || self.next.1.is_some() => StringHolding::Held,
            _ if self.value_positions().is_empty() => StringHolding::Passed,
            _ => StringHolding::Undecided,
        }
    }

    fn holds(&self) -> bool {
        self.holding == StringHolding::Held
    }

    fn pass(&self, bytes: &[u8], out: &mut Vec<u8>) {
        if self.muted.is_none() {
            out.extend_from_slice(bytes);
        }
    }

    /// Consumes more of a string. Returns the bytes after the string.
    fn text<'b>(&mut self, bytes: &'b [u8], out: &mut Vec<u8>) -> Result<&'b [u8], MaskError> {
        if self.holding == StringHolding::Undecided {
            self.holding = StringHolding::Held;
            if !matches!(bytes.first(), Some(b'{' | b'[')) {
                self.holding = StringHolding::Passed;
                out.push(b'"');
            }
        }
        let mut end = 0;
        let is_whole = loop {
            if self.is_escaped {
                self.is_escaped = false;
                end += 1;
            }
            let rest = bytes.get(end..).unwrap_or_default();
            match memchr2(b'"', b'\\', rest) {
                None => {
                    end = bytes.len();
                    break false;
                }
                Some(at) if rest.get(at) == Some(&b'"') => {
                    end += at;
                    break true;
                }
                Some(at) => {
                    end += at + 1;
                    if end == bytes.len() {
                        self.is_escaped = true;
                        break false;
                    }
                    end += 1;
                }
            }
        };
        let (content, behind) = bytes.split_at_checked(end).unwrap_or((bytes, &[]));
        if !self.holds() {
            self.pass(content, out);
        } else if self.is_over || self.held.len() + content.len() > self.bytes_max {
            if self.expected == ExpectedToken::NameText {
                return Err(MaskError::TooLarge);
            }
            self.is_over = true;
        } else {
            self.held.extend_from_slice(content);
        }
        if !is_whole {
            return Ok(&[]);
        }
        if self.holds() {
            self.end_text(out)?;
        } else {
            self.pass(b"\"", out);
        }
        self.expected =
            if self.expected == ExpectedToken::NameText { ExpectedToken::Colon } else { ExpectedToken::Comma };
        self.next.1 = self.next.1.filter(|_| self.expected == ExpectedToken::Colon);
        Ok(behind.get(1..).unwrap_or_default())
    }

    /// Writes a buffered string, either unchanged or masked.
    fn end_text(&mut self, out: &mut Vec<u8>) -> Result<(), MaskError> {
        let held = std::mem::take(&mut self.held);
        // A string that was too long is cut off, possibly inside a character.
        let text = if self.is_over { Cow::default() } else { unescaped(&held)? };
        if self.expected == ExpectedToken::NameText {
            self.follow_name(&text);
            self.write_searched(&text, Some(&held), out);
        } else if self.muted.is_some() || self.next.1.is_some() {
            self.write_masked(&text, self.is_over, out);
        } else if self.is_over {
            write_text(COVER, out);
        } else {
            self.write_string(&text, &held, out);
        }
        drop(text);
        self.forget(held);
        Ok(())
    }

    /// Replaces a value that a path selects, or that is inside such a value. With `is_covered`, the replacement does not
    /// depend on it.
    fn write_masked(&mut self, value: &str, is_covered: bool, out: &mut Vec<u8>) {
        let Some(rule) = self.muted.map(|(_, rule)| rule).or(self.next.1) else { return };
        let is_data = self.value_part().is_data();
        let replacement = match is_covered || self.muted.is_some() {
            true => self.rules.get(rule).map_or(COVER, |rule| rule.with.cover()).into(),
            false => self.rules.replacement(rule, value),
        };
        if let Some(tool) = self.tool.as_mut().filter(|_| is_data) {
            tool.is_incomplete |= self.is_over;
            tool.add_value(value, &replacement);
        }
        if self.muted.is_none() {
            write_text(&replacement, out);
        }
    }

    /// Advances the patterns by a member name.
    fn follow_name(&mut self, name: &str) {
        let Some(level) = self.levels.last() else { return };
        let rest = level.spared.split_first().filter(|(first, _)| **first == name).map(|(_, rest)| rest);
        self.next_spared = rest.unwrap_or_default();
        self.next_part = level.part.of_member(name);
        self.next = match (rest, level.part, self.next_part) {
            (Some([]), ..) => self.rules.step(&self.rules.naming(&level.positions, name), name),
            (_, MessagePart::Result, MessagePart::Content | MessagePart::Structured) => {
                self.rules.step_in_result(&self.roots, &level.positions, name)
            }
            (.., MessagePart::Wrapped) => self.rules.step_into_wrapper(&level.positions, name),
            _ => self.rules.step(&level.positions, name),
        };
    }

    fn forget(&mut self, mut held: Vec<u8>) {
        held.clear();
        self.held = held;
        self.is_over = false;
    }

    /// Consumes more of a number or literal. Returns the bytes after it.
    fn scalar<'b>(&mut self, bytes: &'b [u8], out: &mut Vec<u8>) -> Result<&'b [u8], MaskError> {
        const BYTES_MAX: usize = 1024;
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        let end = bytes.iter().position(|byte| !is_part(byte));
        let (content, behind) = bytes.split_at_checked(end.unwrap_or(bytes.len())).unwrap_or((bytes, &[]));
        if self.held.len() + content.len() > BYTES_MAX {
            return Err(MaskError::TooLarge);
        }
        self.held.extend_from_slice(content);
        if end.is_some() {
            self.end_scalar(out)?;
        }
        Ok(behind)
    }

    fn end_scalar(&mut self, out: &mut Vec<u8>) -> Result<(), MaskError> {
        let held = std::mem::take(&mut self.held);
        let text = std::str::from_utf8(&held).map_err(|_| MaskError::NotJson)?;
        let is_word = matches!(text, "true" | "false" | "null");
        // As lenient as client parsers may be. The numeric value does not matter here.
        let is_number =
            text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) && text.parse::<f64>().is_ok();
        if !is_word && !is_number {
            return Err(MaskError::NotJson);
        }
        if text == "null" {
            self.pass(&held, out);
        } else if self.muted.is_some() || self.next.1.is_some() {
            // With only two possible values, a hash would hide nothing.
            self.write_masked(text, is_word, out);
        } else if let Some(text) = if self.finds && is_number { self.rules.replaced(self.active, text) } else { None } {
            write_text(&text, out);
        } else {
            out.extend_from_slice(&held);
        }
        self.next.1 = None;
        self.forget(held);
        self.expected = ExpectedToken::Comma;
        Ok(())
    }
}

/// Writes `text` as a JSON string.
fn write_text(text: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(serde_json::Value::from(text).to_string().as_bytes());
}

/// Unescapes a JSON string. A lone surrogate becomes the replacement character.
///
/// # Errors
/// If the string has other bytes than UTF-8 or other escapes than JSON. A client may read it as a masked name or value.
fn unescaped(raw: &[u8]) -> Result<Cow<'_, str>, MaskError> {
    let text = std::str::from_utf8(raw).map_err(|_| MaskError::NotUtf8)?;
    if !raw.contains(&b'\\') {
        return Ok(text.into());
    }
    let mut units: Vec<u16> = Vec::with_capacity(text.len());
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        if letter != '\\' {
            units.extend(letter.encode_utf16(&mut [0; 2]).iter());
            continue;
        }
        let unit = match letters.next() {
            Some('b') => 8,
            Some('f') => 12,
            Some('n') => 10,
            Some('r') => 13,
            Some('t') => 9,
            Some('u') => {
                let digits = letters.as_str().get(..4).and_then(|digits| u16::from_str_radix(digits, 16).ok());
                letters.nth(3);
                digits.ok_or(MaskError::NotJson)?
            }
            // JSON escapes only `"`, `/` and `\`, but other punctuation has no second meaning either.
            Some(other) if other.is_ascii_punctuation() => other as u16,
            _ => return Err(MaskError::NotJson),
        };
        units.push(unit);
    }
    Ok(String::from_utf16_lossy(&units).into())
}

#[cfg(test)]
mod tests;
