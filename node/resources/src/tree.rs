//! Parses YAML or JSON into a tree in which every node has its line and column. Only size, depth and syntax are checked
//! here. [`super::read`] interprets the nodes.

mod causes;

pub use causes::lookalike_note;
pub(crate) use causes::note_lookalikes;

use super::{Diagnostic, budget::NO_MEMORY};
use machine::cap::{CONSUMERS_MAX, DOCUMENTS_PER_KIND_MAX};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Location, Spanned};
use std::fmt;

/// Maximum total bytes of resource files parsed at once: enough for an export of the largest reasonable cluster, about
/// 100,000 resources. A [`crate::MemoryClaim`] bounds the memory that they take.
pub const TEXT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Maximum nesting depth. Resources are four levels deep, a schema needs two to four per level of a body, and an API
/// description ten more.
const DEPTH_MAX: usize = 64;
/// Stack size for the deepest text, even in unoptimised builds. This is more than a normal thread has.
const STACK_BYTES: usize = 16 * 1024 * 1024;
/// Maximum scalars, lists and maps in one text. A file of the maximum size has fewer.
const NODES_MAX: usize = 4_000_000;
/// Anchors are meant for a handful of shared lines. More aliases indicate a memory exhaustion attack.
const ALIASES_MAX: usize = 1_000;
/// Maximum nodes that all aliases together may expand to.
const ALIAS_NODES_MAX: usize = 50_000;

/// A position in the text, counted in characters from 1. Zero if there is no text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// Starts at 1.
    pub line: u32,
    /// Starts at 1.
    pub column: u32,
    /// Bytes from the beginning of the text, if known. For an alias, those to the value that it stands for.
    pub offset: Option<usize>,
}

/// A node and its position.
#[derive(Clone, Debug)]
pub struct YamlNode {
    /// The node's value.
    pub value: Value,
    /// Where the node begins.
    pub position: Position,
}

/// The value of a node.
#[derive(Clone, Debug)]
pub enum Value {
    /// `null`, or nothing.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A whole number.
    Integer(i64),
    /// A number that is not an `i64`, in its printed form.
    Number(String),
    /// A string.
    Text(String),
    /// A list.
    List(Vec<YamlNode>),
    /// Entries in text order. A key may occur twice.
    Map(Vec<TreeEntry>),
}

/// An entry of a map.
#[derive(Clone, Debug)]
pub struct TreeEntry {
    /// The key, as text.
    pub key: String,
    /// The key's position.
    pub key_position: Position,
    /// The entry's value.
    pub value: YamlNode,
}

impl Value {
    /// The value's type, for messages.
    pub const fn describe(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Bool(_) => "a boolean",
            Self::Integer(_) | Self::Number(_) => "a number",
            Self::Text(_) => "text",
            Self::List(_) => "a list",
            Self::Map(_) => "a map",
        }
    }
}

/// Parses YAML or JSON that was written for another product.
///
/// # Errors
/// The first syntax error, or the size limit that was exceeded.
pub fn read(file: &str, text: &str) -> Result<YamlNode, Diagnostic> {
    read_within(file, text, NODES_MAX)
}

/// Like [`read`], for at most `nodes_max` keys and values.
pub(crate) fn read_within(file: &str, text: &str, nodes_max: usize) -> Result<YamlNode, Diagnostic> {
    parse::<Value>(file, text, nodes_max).map_err(|error| noted(error, text))
}

/// Parses a resource file of at most `nodes_max` keys and values. YAML includes JSON.
pub(crate) fn read_resources(file: &str, text: &str, nodes_max: usize) -> Result<YamlNode, Diagnostic> {
    parse::<FileRoot>(file, text, nodes_max).map_err(|error| noted(error, text))
}

fn noted(mut error: Diagnostic, text: &str) -> Diagnostic {
    note_lookalikes(std::slice::from_mut(&mut error), text);
    error
}

fn parse<T: DeserializeOwned + Into<Value>>(file: &str, text: &str, nodes_max: usize) -> Result<YamlNode, Diagnostic> {
    let place = |line, column, message: String| Diagnostic {
        file: file.to_owned(),
        line,
        column,
        field: String::new(),
        message,
    };
    let nodes_max = nodes_max.min(NODES_MAX);
    if text.len() > TEXT_BYTES_MAX {
        return Err(place(0, 0, format!("the file is too large: {} bytes (maximum {TEXT_BYTES_MAX})", text.len())));
    }
    if nodes_max == 0 {
        return Err(place(0, 0, NO_MEMORY.to_owned()));
    }
    // YAML would read such a comment as part of the next key, and the field would count as absent.
    if let Some((line, column)) = causes::json_comment(text) {
        return Err(place(line, column, "JSON has no comments: remove this one".to_owned()));
    }
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_documents: 1,
            max_depth: DEPTH_MAX,
            flow_nesting_limit: DEPTH_MAX,
            max_events: 4 * NODES_MAX,
            max_nodes: nodes_max,
            max_aliases: ALIASES_MAX,
            max_anchors: ALIASES_MAX,
            // Many routes often share one anchor.
            enforce_alias_anchor_ratio: false,
            max_merge_keys: ALIASES_MAX,
            max_recorded_anchor_events: ALIAS_NODES_MAX,
            max_recorded_anchor_bytes: TEXT_BYTES_MAX,
        },
        alias_limits: serde_saphyr::alias_limits! {
            max_total_replayed_events: ALIAS_NODES_MAX,
            max_replay_stack_depth: DEPTH_MAX,
        },
        // Duplicate keys are reported later, with their field and together with other errors.
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::PassThrough,
        strict_booleans: true,
        reject_unsupported_tags: true,
        emit_comments: false,
        with_snippet: false,
    };
    match stacker::grow(STACK_BYTES, || serde_saphyr::from_str_with_options::<Spanned<T>>(text, options)) {
        Ok(root) => Ok(YamlNode { position: position(root.referenced), value: root.value.into() }),
        Err(error) => {
            let position = error.location().map(position).unwrap_or_default();
            Err(place(position.line, position.column, message(error.without_snippet(), nodes_max)))
        }
    }
}

/// Converts a subtree to JSON.
///
/// # Errors
/// The position and description of something JSON cannot represent: a duplicate key or a non-finite number.
pub fn to_json(node: &YamlNode) -> Result<serde_json::Value, (Position, String)> {
    Ok(match &node.value {
        Value::Null => serde_json::Value::Null,
        Value::Bool(truth) => (*truth).into(),
        Value::Integer(number) => (*number).into(),
        Value::Number(text) => {
            let whole = text.parse::<u64>().ok().map(serde_json::Number::from);
            let number = whole.or_else(|| serde_json::Number::from_f64(text.parse().ok()?));
            number.ok_or_else(|| (node.position, format!("{text} is not a JSON number")))?.into()
        }
        Value::Text(text) => text.as_str().into(),
        Value::List(items) => items.iter().map(to_json).collect::<Result<Vec<_>, _>>()?.into(),
        Value::Map(entries) => {
            let mut map = serde_json::Map::new();
            for entry in entries {
                if map.insert(entry.key.clone(), to_json(&entry.value)?).is_some() {
                    return Err((entry.key_position, format!("duplicate key {:?}", entry.key)));
                }
            }
            map.into()
        }
    })
}

/// The position that a JSON pointer refers to, or that of its deepest existing prefix.
pub fn position_of(node: &YamlNode, pointer: &str) -> Position {
    let mut node = node;
    for segment in pointer.split('/').skip(1) {
        let name = segment.replace("~1", "/").replace("~0", "~");
        let below = match &node.value {
            Value::Map(entries) => entries.iter().find(|entry| entry.key == name).map(|entry| &entry.value),
            Value::List(items) => name.parse().ok().and_then(|index: usize| items.get(index)),
            _ => None,
        };
        match below {
            Some(below) => node = below,
            None => break,
        }
    }
    node.position
}

/// Converts a stored document to a tree without positions.
pub fn from_json(json: serde_json::Value) -> YamlNode {
    let value = match json {
        serde_json::Value::Null => Value::Null,
        serde_json::Value::Bool(truth) => Value::Bool(truth),
        serde_json::Value::Number(number) => {
            number.as_i64().map_or_else(|| Value::Number(number.to_string()), Value::Integer)
        }
        serde_json::Value::String(text) => Value::Text(text),
        serde_json::Value::Array(items) => Value::List(items.into_iter().map(from_json).collect()),
        serde_json::Value::Object(fields) => Value::Map(
            fields
                .into_iter()
                .map(|(key, value)| TreeEntry { key, key_position: Position::default(), value: from_json(value) })
                .collect(),
        ),
    };
    YamlNode { value, position: Position::default() }
}

fn position(location: Location) -> Position {
    let number = |value: u64| u32::try_from(value).unwrap_or(u32::MAX);
    Position {
        line: number(location.line()),
        column: number(location.column()),
        offset: location.span().byte_offset().and_then(|offset| usize::try_from(offset).ok()),
    }
}

/// The message for a section with more resources than a cluster can have.
pub(crate) fn too_many(most: usize) -> String {
    format!("too many resources of this kind (maximum {most})")
}

fn message(error: &serde_saphyr::Error, nodes_max: usize) -> String {
    let too_deep = || format!("is nested more than {DEPTH_MAX} levels deep");
    use serde_saphyr::{Error, budget::BudgetBreach};
    match error {
        Error::MultipleDocuments { .. } | Error::Budget { breach: BudgetBreach::Documents { .. }, .. } => {
            "the file must contain one YAML document: remove the '---' separator, or split the file".to_owned()
        }
        Error::Budget { breach: BudgetBreach::Depth { .. }, .. } => too_deep(),
        Error::Budget { breach: BudgetBreach::Nodes { .. }, .. } if nodes_max < NODES_MAX => NO_MEMORY.to_owned(),
        Error::AliasError { error, .. } => message(error, nodes_max),
        Error::Budget { breach: BudgetBreach::Aliases { .. } | BudgetBreach::Anchors { .. }, .. } => {
            format!("has more than {ALIASES_MAX} anchors or aliases: write the values out, or split the file")
        }
        Error::AliasReplayLimitExceeded { .. } => {
            format!("its aliases expand to more than {ALIAS_NODES_MAX} values: write them out, or split the file")
        }
        Error::Budget { .. } => "is too large or complex for one file, with its aliases expanded: split it".to_owned(),
        Error::NullIntoString { .. } => "a key must be text".to_owned(),
        other => {
            // The parser ends its messages with ` at line L, column C`, which the diagnostic already shows.
            let text = other.to_string();
            match text.rsplit_once(" at line ").map_or(text.as_str(), |(before, _)| before) {
                // Brackets are counted by the scanner, whose errors have no variants here.
                "recursion limit exceeded" => too_deep(),
                text => text.to_owned(),
            }
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor::Any)
    }
}

/// The root of a resource file.
struct FileRoot(Value);

/// A section of a resource file. Parsing ends at the first entry beyond the maximum.
struct FileSection<const ENTRIES_MAX: usize>(Value);

impl<'de> Deserialize<'de> for FileRoot {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor::Root).map(Self)
    }
}

impl<'de, const ENTRIES_MAX: usize> Deserialize<'de> for FileSection<ENTRIES_MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor::Section(ENTRIES_MAX)).map(Self)
    }
}

impl From<FileRoot> for Value {
    fn from(root: FileRoot) -> Self {
        root.0
    }
}

impl<const ENTRIES_MAX: usize> From<FileSection<ENTRIES_MAX>> for Value {
    fn from(section: FileSection<ENTRIES_MAX>) -> Self {
        section.0
    }
}

fn node(spanned: Spanned<impl Into<Value>>) -> YamlNode {
    let position = Position { offset: position(spanned.defined).offset, ..position(spanned.referenced) };
    YamlNode { position, value: spanned.value.into() }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ValueVisitor {
    Root,
    Section(usize),
    Any,
}

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }
    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }
    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Integer(value))
    }
    fn visit_i128<E>(self, value: i128) -> Result<Value, E> {
        Ok(i64::try_from(value).map_or_else(|_| Value::Number(value.to_string()), Value::Integer))
    }
    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(i64::try_from(value).map_or_else(|_| Value::Number(value.to_string()), Value::Integer))
    }
    fn visit_u128<E>(self, value: u128) -> Result<Value, E> {
        Ok(i64::try_from(value).map_or_else(|_| Value::Number(value.to_string()), Value::Integer))
    }
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Value::Number(value.to_string()))
    }
    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::Text(value.to_owned()))
    }
    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(Value::Text(value))
    }
    fn visit_bytes<E: serde::de::Error>(self, _: &[u8]) -> Result<Value, E> {
        Err(E::custom("binary values are not supported"))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element::<Spanned<Value>>()? {
            list.push(node(item));
        }
        list.shrink_to_fit();
        Ok(Value::List(list))
    }
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Vec::new();
        // Keys are read as strings. Read as numbers, `007` would become `7` and `1.10` would become `1.1`.
        while let Some(key) = entries.next_key::<Spanned<String>>()? {
            if self == Self::Section(map.len()) {
                return Err(serde::de::Error::custom(too_many(map.len())));
            }
            let value = match (self, key.value.as_str()) {
                (Self::Root, "consumers" | crate::owner::SECTION) => {
                    node(entries.next_value::<Spanned<FileSection<CONSUMERS_MAX>>>()?)
                }
                (Self::Root, _) => node(entries.next_value::<Spanned<FileSection<DOCUMENTS_PER_KIND_MAX>>>()?),
                _ => node(entries.next_value::<Spanned<Value>>()?),
            };
            map.push(TreeEntry { key: key.value, key_position: position(key.referenced), value });
        }
        // Most maps have fewer entries than the smallest allocation.
        map.shrink_to_fit();
        Ok(Value::Map(map))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(node: &YamlNode, path: &str, out: &mut Vec<String>) {
        out.push(format!("{path} {}:{} {}", node.position.line, node.position.column, node.value.describe()));
        match &node.value {
            Value::Map(entries) => {
                for entry in entries {
                    places(
                        &entry.value,
                        &format!("{path}.{}@{}:{}", entry.key, entry.key_position.line, entry.key_position.column),
                        out,
                    );
                }
            }
            Value::List(items) => items.iter().for_each(|item| places(item, &format!("{path}[]"), out)),
            _ => {}
        }
    }

    #[test]
    fn every_node_has_its_position() {
        let text =
            "routes:\n  orders: { paths: [\"/a\", '/ü', b], upstream: 7 }\npolicies:\n  p: |\n    permit\n  q: off\n";
        let mut out = Vec::new();
        places(&read("f", text).unwrap(), "", &mut out);
        assert_eq!(
            out,
            [
                " 1:1 a map",
                ".routes@1:1 2:3 a map",
                ".routes@1:1.orders@2:3 2:11 a map",
                ".routes@1:1.orders@2:3.paths@2:13 2:20 a list",
                ".routes@1:1.orders@2:3.paths@2:13[] 2:21 text",
                ".routes@1:1.orders@2:3.paths@2:13[] 2:27 text",
                ".routes@1:1.orders@2:3.paths@2:13[] 2:33 text",
                ".routes@1:1.orders@2:3.upstream@2:37 2:47 a number",
                ".policies@3:1 4:3 a map",
                ".policies@3:1.p@4:3 5:5 text",
                ".policies@3:1.q@6:3 6:6 text",
            ]
        );
    }

    #[test]
    fn json_is_yaml() {
        let node = read("f", "{\"a\": [1, true, null, \"x\\u00fc\\ud83d\\ude00\"]}").unwrap();
        let Value::Map(entries) = node.value else { panic!() };
        let Value::List(items) = &entries[0].value.value else { panic!() };
        assert!(matches!(&items[3].value, Value::Text(text) if text == "xü😀"));
    }

    #[test]
    fn syntax_errors_have_a_position() {
        for (text, line) in
            [("a: [1, 2\nb: 3\n", 2), ("a:\n  b: 1\n c: 2\n", 3), ("a: 1\n---\nb: 2\n", 2), ("a: *x\n", 1)]
        {
            let place = read("f", text).unwrap_err();
            assert_eq!(place.line, line, "{text:?}: {place}");
        }
    }

    #[test]
    fn hostile_texts_are_bounded() {
        let mut bomb = "a: &a [x,x,x,x,x,x,x,x,x,x]\n".to_owned();
        for (this, before) in ('b'..='j').zip('a'..) {
            bomb.push_str(&format!("{this}: &{this} [*{before},*{before},*{before},*{before},*{before},*{before},*{before},*{before},*{before}]\n"));
        }
        assert!(read("f", &bomb).is_err());
        assert!(read("f", &"[".repeat(100_000)).is_err());
        assert!(read("f", &"- ".repeat(100_000)).is_err());
        assert!(read("f", &" ".repeat(TEXT_BYTES_MAX + 1)).is_err());
        assert!(read("f", "a: !ruby/object 1").is_err());
    }

    #[test]
    fn parsing_ends_at_the_first_resource_beyond_the_maximum() {
        let routes: String = (0..=DOCUMENTS_PER_KIND_MAX).map(|number| format!("  r{number}:\n")).collect();
        let error = read_resources("f", &format!("routes:\n{routes}  a: b\n  c: d\n]"), NODES_MAX).unwrap_err();
        assert_eq!(error.message, too_many(DOCUMENTS_PER_KIND_MAX));
        assert!(error.line > 0, "{error}");
    }

    #[test]
    fn the_error_for_deep_nesting_names_its_place_and_the_maximum() {
        let indented: String = (0..99).map(|depth| format!("{}a:\n", " ".repeat(depth))).collect();
        for (text, place) in [(format!("\n{}", "[".repeat(99)), "f:2:65"), (indented, "f:65:65")] {
            assert_eq!(
                read("f", &text).unwrap_err().to_string(),
                format!("{place}: is nested more than 64 levels deep")
            );
        }
    }

    #[test]
    fn an_error_is_one_line_whatever_a_name_contains() {
        let errors = crate::parse("f", r#"{"a\nNo changes.\u009b": {}}"#).unwrap_err();
        assert!(!errors[0].to_string().contains(['\n', '\u{9b}']), "{}", errors[0]);
    }
}
