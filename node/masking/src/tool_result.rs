//! The result of an MCP tool has its data twice: in `structuredContent`, and as text in `content`, which a model reads.
//! A text that is the same JSON is masked by the same paths. Any other text waits for the end of its message, and then
//! loses the values that were masked in the result.

use crate::{
    COVER, MaskRules,
    decoded::DecodedText,
    positions::{Positions, united},
};
use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use std::{collections::BTreeMap, ops::Range};

const STRUCTURED: &str = "structuredContent";
/// Maximum bytes of the distinct masked values of a message. The automaton that finds them takes 30 times as much.
const VALUES_BYTES_MAX: usize = 64 * 1024;
/// A shorter value is replaced only as a whole word, because `7` is part of many others.
const DISTINCT_BYTES_MIN: usize = 6;

/// Where a value is in a JSON-RPC message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessagePart {
    Message,
    /// Another member of the message than its result. A task has its own result there.
    Envelope,
    Result,
    /// A block of `content` or `contents`, or the resource in one.
    Content,
    /// The text of such a block.
    Text,
    Structured,
    /// `structuredContent.result`, in which Python's SDK wraps a list or a text.
    Wrapped,
    /// All else below `structuredContent`, and the JSON in a text.
    Data,
    Other,
}

impl MessagePart {
    pub(crate) fn of_member(self, name: &str) -> Self {
        match (self, name) {
            (Self::Message | Self::Envelope | Self::Result, "result") => Self::Result,
            (Self::Message, _) => Self::Envelope,
            (Self::Result, "content" | "contents") | (Self::Content, "resource") => Self::Content,
            (Self::Content, "text") => Self::Text,
            (Self::Result, STRUCTURED) => Self::Structured,
            (Self::Structured, "result") => Self::Wrapped,
            _ if self.is_data() => Self::Data,
            _ => Self::Other,
        }
    }

    pub(crate) const fn is_data(self) -> bool {
        matches!(self, Self::Structured | Self::Wrapped | Self::Data)
    }
}

impl MaskRules {
    /// As [`Self::step`], for the content and the data of a result. Authors also begin a path at the result or at the
    /// tool's data, and leave out `structuredContent`.
    pub(crate) fn step_in_result(&self, roots: &Positions, from: &Positions, name: &str) -> (Positions, Option<usize>) {
        let (begun_here, masked_here) = self.step(&self.naming(roots, name), name);
        let (to, masked) = self.step(from, name);
        match name {
            STRUCTURED => (united([&to, &begun_here, from, roots]), masked.or(masked_here)),
            _ => (united([&to, &begun_here]), masked),
        }
    }

    /// As [`Self::step`], into [`MessagePart::Wrapped`]. A path may leave the wrapper out, as the text does.
    pub(crate) fn step_into_wrapper(&self, from: &Positions, name: &str) -> (Positions, Option<usize>) {
        let (to, masked) = self.step(from, name);
        (united([&to, from]), masked)
    }

    /// The positions of JSON in a text of the result at `of_result`. Python's SDK wraps a list as `{"result": […]}` only
    /// in `structuredContent`.
    pub(crate) fn of_text(&self, roots: &Positions, of_result: &Positions, own: &Positions) -> Positions {
        let (of_data, _) = self.step_in_result(roots, of_result, STRUCTURED);
        united([own, &of_data, &self.step(&of_data, "result").0])
    }
}

/// A text that may have masked values in another form than JSON.
#[derive(Debug)]
pub(crate) struct WaitingText {
    /// Its place in [`ToolMessage::output`].
    pub(crate) offset: usize,
    pub(crate) text: String,
    /// The string as it was sent, unless a path has changed it.
    pub(crate) sent: Option<Vec<u8>>,
}

/// What is known of the current message.
#[derive(Debug, Default)]
pub(crate) struct ToolMessage {
    /// The output from the first waiting text on, without those texts.
    pub(crate) output: Vec<u8>,
    pub(crate) texts: Vec<WaitingText>,
    texts_bytes: usize,
    /// The masked values, each with its replacement.
    values: BTreeMap<String, String>,
    values_bytes: usize,
    /// Whether `values` lacks one, so that no text can be cleared.
    pub(crate) is_incomplete: bool,
}

impl ToolMessage {
    pub(crate) const fn held_bytes(&self) -> usize {
        self.output.len() + self.texts_bytes
    }

    pub(crate) fn add_text(&mut self, text: WaitingText) {
        self.texts_bytes += size_of::<WaitingText>() + text.text.len().max(text.sent.as_ref().map_or(0, Vec::len));
        self.texts.push(text);
    }

    pub(crate) fn take_texts(&mut self) -> Vec<WaitingText> {
        self.texts_bytes = 0;
        std::mem::take(&mut self.texts)
    }

    pub(crate) fn add_value(&mut self, value: &str, replacement: &str) {
        let value = value.trim();
        if self.is_incomplete || value.is_empty() || self.values.contains_key(value) {
            return;
        }
        self.values_bytes += value.len();
        self.is_incomplete = self.values_bytes > VALUES_BYTES_MAX;
        if !self.is_incomplete {
            let quoted = serde_json::Value::from(value).to_string();
            for spelling in [value, quoted.get(1..quoted.len() - 1).unwrap_or(value)] {
                self.values.insert(spelling.to_owned(), replacement.to_owned());
            }
        }
    }

    /// Replaces the masked values in the waiting texts, or the whole texts if those values are not all known.
    pub(crate) fn clear_texts(&mut self) {
        if self.texts.is_empty() || (self.values.is_empty() && !self.is_incomplete) {
            return;
        }
        let mut builder = AhoCorasick::builder();
        builder.kind(Some(AhoCorasickKind::NoncontiguousNFA)).match_kind(MatchKind::LeftmostLongest);
        let search =
            builder.ascii_case_insensitive(true).build(self.values.keys()).ok().filter(|_| !self.is_incomplete);
        let replacements = Vec::from_iter(self.values.values().map(String::as_str));
        for waiting in &mut self.texts {
            let cleared = match &search {
                Some(search) => without_values(&waiting.text, search, &replacements),
                None => Some(COVER.to_owned()),
            };
            if let Some(text) = cleared {
                (waiting.text, waiting.sent) = (text, None);
            }
        }
    }
}

/// Replaces the values that a text has as it is written, or with its escapes decoded. `None` if it has none.
fn without_values(text: &str, search: &AhoCorasick, replacements: &[&str]) -> Option<String> {
    let mut found = Vec::from_iter(values_in(text, search));
    if let Some(decoded) = DecodedText::of(text) {
        found.extend(values_in(&decoded.text, search).filter_map(|(range, at)| Some((decoded.original(range)?, at))));
    }
    found.sort_by_key(|(range, _)| range.start);
    let (mut cleared, mut end) = (String::new(), 0);
    for (range, value) in &found {
        if let Some(before) = text.get(end..range.start) {
            cleared.extend([before, replacements.get(*value).unwrap_or(&COVER)]);
        }
        end = end.max(range.end);
    }
    (!found.is_empty()).then(|| cleared + text.get(end..).unwrap_or_default())
}

/// The range and the index of each value in a text. A short number may stand beside letters, as in `65kg`.
fn values_in<'t>(text: &'t str, search: &'t AhoCorasick) -> impl Iterator<Item = (Range<usize>, usize)> + 't {
    let continues = move |at: usize| match at.checked_sub(1).and_then(|before| text.as_bytes().get(before..=at)) {
        Some(pair) => pair.iter().all(u8::is_ascii_digit) || pair.iter().all(u8::is_ascii_alphabetic),
        None => false,
    };
    let found = search.find_iter(text);
    let whole =
        found.filter(move |one| one.len() >= DISTINCT_BYTES_MIN || !(continues(one.start()) || continues(one.end())));
    whole.map(|one| (one.range(), one.pattern().as_usize()))
}

#[cfg(test)]
mod tests {
    use crate::{MaskRule, MaskRules, Replacement};
    use serde_json::{Value, json};
    use std::sync::Arc;

    const SSN: &str = "078-05-1120";

    /// The masked message, which must be the same as a body and as an event, in chunks of any size.
    fn masked(path: &str, message: &str, bytes_max: usize) -> Value {
        let fields = vec![path.parse::<crate::FieldPath>().unwrap().also_nested(&["result", "error"])];
        let rule = MaskRule { fields, find: Vec::new(), headers: Vec::new(), with: Replacement::Text("#".into()) };
        let rules = Arc::new(MaskRules::new(vec![rule]));
        let run = |media, text: String, piece| {
            let (mut masker, mut out) = (rules.masker(1, media).unwrap(), Vec::new());
            masker.expect_tool_results();
            masker.set_bytes_max(bytes_max);
            text.as_bytes().chunks(piece).for_each(|piece| masker.push(piece, &mut out).unwrap());
            masker.finish(&mut out).unwrap();
            String::from_utf8(out).unwrap()
        };
        let body = run("application/json", message.to_owned(), 1);
        if message.len() < bytes_max {
            assert_eq!(run("application/json", format!("{message}\n{message}"), usize::MAX), format!("{body}\n{body}"));
            let events = run("text/event-stream", format!("data: {message}\n\n").repeat(2), 50);
            assert_eq!(events, format!("data: {body}\n\n").repeat(2));
        }
        serde_json::from_str(&body).unwrap()
    }

    /// The masked text, which must not depend on whether the data comes before it.
    fn text_beside(path: &str, text: &str, data: &Value) -> String {
        let content = format!(r#""content":{}"#, json!([{ "type": "text", "text": text }]));
        let data = format!(r#""structuredContent":{data}"#);
        let [first, second] = [[&content, &data], [&data, &content]]
            .map(|[one, other]| masked(path, &format!(r#"{{"result":{{{one},{other}}}}}"#), 1 << 20));
        assert_eq!(first, second);
        assert!(!first.to_string().contains(SSN), "{path}: {first}");
        first["result"]["content"][0]["text"].as_str().unwrap().to_owned()
    }

    #[test]
    fn a_field_is_masked_in_both_copies_wherever_its_path_begins() {
        let data = json!({ "ssn": SSN, "age": 7 });
        for path in ["result.structuredContent.ssn", "structuredContent.ssn", "result.ssn", "ssn", "**.ssn"] {
            assert_eq!(text_beside(path, &data.to_string(), &data), data.to_string().replace(SSN, "#"), "{path}");
            assert_eq!(text_beside(path, &format!("Ann ({SSN}) is 7"), &data), "Ann (#) is 7", "{path}");
            let fenced = format!("```json\n{data}\n```");
            assert_eq!(text_beside(path, &fenced, &Value::Null), fenced.replace(SSN, "#"), "{path}");
        }
        let fenced = format!("Ann:\n```json\n{data}\n```");
        for path in ["result.structuredContent.ssn", "ssn", "**.ssn"] {
            for wrapped in [json!([data]), json!(data.to_string()), json!(fenced)] {
                assert!(text_beside(path, &data.to_string(), &json!({ "result": wrapped })).contains("age"));
            }
        }
        let wrapped = json!({ "result": [data] });
        assert!(text_beside("result.structuredContent.result.ssn", &data.to_string(), &wrapped).contains("age"));
    }

    #[test]
    fn a_text_loses_each_masked_value_in_any_spelling() {
        let data = json!({ "who": { "name": "José \"Pepe\"", "kilos": 65, "ill": true, "ids": [SSN] }, "town": "Ulm" });
        for (text, expected) in [
            ("José \"Pepe\" of Ulm, 65kg, room 165, ill: True", "# of Ulm, #kg, room 165, ill: #"),
            (r#"{"n": "José \"Pepe\""}"#, r##"{"n": "#"}"##),
            ("id=078%2D05%2D1120&x078-05-11200", "id=#&x#0"),
            ("nothing [of] that {", "nothing [of] that {"),
        ] {
            assert_eq!(text_beside("who", text, &data), expected);
        }
        assert_eq!(text_beside("result.structuredContent", "Ulm", &data), "#");
        assert_eq!(text_beside("a", r#"{"b":"Jos\u00e9"}"#, &json!({ "a": "José" })), r##"{"b":"#"}"##);
    }

    #[test]
    fn the_texts_of_tasks_and_resources_are_masked() {
        let text = json!({ "ssn": SSN }).to_string();
        let result = json!({ "content": [{ "resource": { "text": text } }], "contents": [{ "text": text }] });
        for message in [json!({ "result": { "result": result } }), json!({ "params": { "result": result } })] {
            let masked = masked("result.structuredContent.ssn", &message.to_string(), 1 << 20);
            assert_eq!(masked.to_string(), message.to_string().replace(SSN, "#"));
        }
    }

    #[test]
    fn a_text_is_masked_entirely_if_its_values_cannot_all_be_known() {
        let many = json!({ "ssn": Vec::from_iter((0..20_000).map(|number| number + 100_000)) });
        assert_eq!(text_beside("ssn", "a list", &many), "***");
        let content = json!([{ "text": SSN }, { "data": "x".repeat(2_000) }, { "text": SSN }]);
        let message = format!(r#"{{"result":{{"content":{content},"structuredContent":{{"ssn":"{SSN}"}}}}}}"#);
        assert!(!masked("ssn", &message, 1_000).to_string().contains(SSN));
    }
}
