//! Converts a tree into resources. Checks that fields are known and values are valid, and reports every error with its
//! position. [`crate::field`] declares the fields.

pub(crate) mod header;
mod pem;

use crate::{
    AttachedFile, Diagnostic,
    budget::WorkBudget,
    field::FieldTable,
    tree::{Position, TreeEntry, Value, YamlNode},
};
use machine::Name;
use std::{collections::HashMap, fmt, str::FromStr};
use units::{ByteSize, Span};

/// Maximum errors recorded per file. No further file is read after this many. Bounds memory use when the file is not a
/// resource file at all. The code that sends the errors decides how many are reported at once.
pub(crate) const PLACES_MAX: usize = 10_000;
/// Maximum items in a list, such as an upstream's targets or a route's hosts and paths.
const LIST_MAX: usize = 256;
/// Maximum characters of a key in a path, which is copied for every field below it. Valid names are shorter.
const KEY_CHARS_MAX: usize = 256;
/// Maximum bytes of the path of a list item whose position is kept. Other items are reported at their list.
const NOTED_ITEM_BYTES_MAX: usize = 192;
/// One day. A longer timeout is a mistake.
pub(crate) const TIMEOUT_MAX: Span = Span::from_ms(86_400_000);
/// The pseudo-field that records the position of a policy's text. It cannot collide, because field names contain no
/// spaces.
pub const POLICY_TEXT: &str = "the text";

/// The path to a field: `routes.orders.paths[0]`.
#[derive(Clone, Copy)]
pub enum Path<'a> {
    Root,
    Key(&'a Path<'a>, &'a str),
    Item(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Key(parent, key) => {
                if !matches!(parent, Self::Root) {
                    write!(f, "{parent}.")?;
                }
                let key = key.char_indices().nth(KEY_CHARS_MAX).and_then(|(end, _)| key.get(..end)).unwrap_or(key);
                if key.contains('.') { write!(f, "{key:?}") } else { f.write_str(key) }
            }
            Self::Item(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

/// Loads a file that a resource file refers to, or returns why it cannot.
pub type Attached<'a> = &'a dyn Fn(&str) -> Result<AttachedFile, String>;

/// Reads resources, collecting errors and the position of every field.
pub struct DocumentReader<'a> {
    pub file: &'a str,
    /// `None` for stored documents, which have the contents of their files inlined.
    pub attached: Option<Attached<'a>>,
    pub places: Vec<Diagnostic>,
    /// What reading may still take.
    pub budget: WorkBudget,
    /// The position of each field, keyed by its path. Used for errors that only show when the file is checked as a
    /// whole.
    pub positions: HashMap<String, Position>,
}

/// The fields of a map whose keys have been checked.
pub(crate) struct Fields<'n> {
    pub entries: &'n [TreeEntry],
    pub table: &'static FieldTable,
}

impl<'n> Fields<'n> {
    /// The value of a field, under its name or its alias.
    pub(crate) fn get(&self, name: &str) -> Option<&'n YamlNode> {
        let key = self.spelling(name);
        self.entries.iter().find(|entry| entry.key == key).map(|entry| &entry.value)
    }

    /// The key under which this map has a field.
    pub(crate) fn spelling<'k>(&self, name: &'k str) -> &'k str {
        let field = self.table.find(name);
        debug_assert!(field.is_some(), "`{name}` is not in the field table `{}`", self.table.name);
        let alias = field.and_then(|field| field.alias);
        alias.filter(|alias| self.entries.iter().any(|entry| entry.key == *alias)).unwrap_or(name)
    }
}

impl<'a> DocumentReader<'a> {
    pub fn new(file: &'a str) -> Self {
        Self { file, attached: None, places: Vec::new(), budget: WorkBudget::for_stored(), positions: HashMap::new() }
    }

    /// Creates a reader for an operator's file, which may refer to other files.
    pub fn with_attached(file: &'a str, attached: Attached<'a>, budget: WorkBudget) -> Self {
        Self { attached: Some(attached), budget, ..Self::new(file) }
    }

    pub fn wrong(&mut self, position: Position, path: &Path<'_>, message: impl Into<String>) {
        if self.places.len() < PLACES_MAX {
            self.places.push(Diagnostic {
                file: self.file.to_owned(),
                line: position.line,
                column: position.column,
                field: path.to_string(),
                message: message.into(),
            });
        }
    }

    pub(crate) fn note(&mut self, position: Position, path: &Path<'_>) {
        if position.line > 0 {
            let text = path.to_string();
            if text.len() <= NOTED_ITEM_BYTES_MAX || !matches!(path, Path::Item(..)) {
                self.positions.insert(text, position);
            }
        }
    }

    /// The entries of a map. Reports duplicate keys. Null counts as an empty map.
    pub(crate) fn entries<'n>(&mut self, node: &'n YamlNode, path: &Path<'_>) -> Option<&'n [TreeEntry]> {
        let entries = match &node.value {
            Value::Map(entries) => entries.as_slice(),
            Value::Null => &[],
            other => {
                self.wrong(node.position, path, format!("must be a map, not {}", other.describe()));
                return None;
            }
        };
        let mut seen: HashMap<&str, Position> = HashMap::new();
        for entry in entries {
            if let Some(first) = seen.insert(&entry.key, entry.key_position) {
                self.wrong(
                    entry.key_position,
                    &Path::Key(path, &entry.key),
                    format!("duplicate key: first defined on line {}", first.line),
                );
            }
        }
        Some(entries)
    }

    pub(crate) fn fields<'n>(
        &mut self,
        node: &'n YamlNode,
        path: &Path<'_>,
        table: &'static FieldTable,
    ) -> Option<Fields<'n>> {
        let entries = self.entries(node, path)?;
        for entry in entries {
            if self.places.len() >= PLACES_MAX {
                break;
            }
            let path = Path::Key(path, &entry.key);
            match table.find(&entry.key) {
                None => self.wrong(entry.key_position, &path, table.unknown(&entry.key)),
                Some(field) if field.name != entry.key && entries.iter().any(|other| other.key == field.name) => {
                    let message =
                        format!("is the older name of `{}`, which is also set: remove one of them", field.name);
                    self.wrong(entry.key_position, &path, message);
                }
                Some(_) => {}
            }
        }
        Some(Fields { entries, table })
    }

    pub(crate) fn field<T>(
        &mut self,
        fields: &Fields<'_>,
        path: &Path<'_>,
        key: &str,
        read: impl FnOnce(&mut Self, &YamlNode, &Path<'_>) -> Option<T>,
    ) -> Option<T> {
        let node = fields.get(key)?;
        let path = Path::Key(path, fields.spelling(key));
        self.note(node.position, &path);
        read(self, node, &path)
    }

    pub(crate) fn required<T>(
        &mut self,
        fields: &Fields<'_>,
        resource_set: &YamlNode,
        path: &Path<'_>,
        key: &str,
        read: impl FnOnce(&mut Self, &YamlNode, &Path<'_>) -> Option<T>,
    ) -> Option<T> {
        if fields.get(key).is_none() {
            self.wrong(resource_set.position, &Path::Key(path, key), "is missing");
        }
        self.field(fields, path, key, read)
    }

    pub(crate) fn list<T>(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        mut item: impl FnMut(&mut Self, &YamlNode, &Path<'_>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let Value::List(items) = &node.value else {
            self.wrong(node.position, path, format!("must be a list, not {}", node.value.describe()));
            return None;
        };
        if items.len() > LIST_MAX {
            self.wrong(node.position, path, format!("too many items: {} (maximum {LIST_MAX})", items.len()));
            return None;
        }
        let mut list = Vec::with_capacity(items.len());
        for (index, node) in items.iter().enumerate() {
            let path = Path::Item(path, index);
            self.note(node.position, &path);
            list.extend(item(self, node, &path));
        }
        (list.len() == items.len()).then_some(list)
    }

    /// Reports an empty list in a field whose absence means "all". Both are stored in the same way, so the list would
    /// mean the opposite of what it says.
    pub(crate) fn reject_empty(&mut self, fields: &Fields<'_>, path: &Path<'_>, key: &str, all: &str) {
        if let Some(node) = fields.get(key)
            && matches!(&node.value, Value::List(items) if items.is_empty())
        {
            let message = format!("the list is empty: name at least one, or leave out the field for {all}");
            self.wrong(node.position, &Path::Key(path, key), message);
        }
    }

    /// Reports duplicates in a list. `describe` names an item in the message.
    pub(crate) fn reject_duplicates<T: PartialEq>(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        list: &[T],
        describe: impl Fn(&T) -> String,
    ) {
        let Value::List(nodes) = &node.value else { return };
        for (index, (item, node)) in list.iter().zip(nodes).enumerate() {
            if list.iter().take(index).any(|other| other == item) {
                self.wrong(node.position, &Path::Item(path, index), format!("duplicate value: {}", describe(item)));
            }
        }
    }

    pub(crate) fn text<'n>(&mut self, node: &'n YamlNode, path: &Path<'_>) -> Option<&'n str> {
        match &node.value {
            Value::Text(text) => Some(text),
            other @ (Value::Bool(_) | Value::Integer(_) | Value::Number(_)) => {
                self.wrong(node.position, path, format!("must be text, not {}: put it in quotes", other.describe()));
                None
            }
            other => {
                self.wrong(node.position, path, format!("must be text, not {}", other.describe()));
                None
            }
        }
    }

    pub(crate) fn parsed<T>(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        match read(self.text(node, path)?) {
            Ok(value) => Some(value),
            Err(message) => {
                self.wrong(node.position, path, message);
                None
            }
        }
    }

    pub(crate) fn name(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Name> {
        self.parsed(node, path, |text| Name::new(text).map_err(|error| error.to_string()))
    }

    pub(crate) fn integer(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<i64> {
        let found = match &node.value {
            Value::Integer(number) => return Some(*number),
            // Programs that write JSON often write 20 as `20.0`, whose printed form is `20`.
            Value::Number(text) => match text.parse::<i32>() {
                Ok(number) => return Some(number.into()),
                Err(_) if text.contains('.') => text.as_str(),
                Err(_) => "a number of this size",
            },
            other => other.describe(),
        };
        self.wrong(node.position, path, format!("must be a whole number, not {found}"));
        None
    }

    /// An integer from `min` to `max`, inclusive.
    pub(crate) fn number(&mut self, node: &YamlNode, path: &Path<'_>, min: u32, max: u32) -> Option<u32> {
        let number = u32::try_from(self.integer(node, path)?).ok().filter(|number| (min..=max).contains(number));
        if number.is_none() {
            self.wrong(node.position, path, format!("must be from {min} to {max}"));
        }
        number
    }

    pub(crate) fn timeout(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Span> {
        self.span(node, path, Span::from_ms(1), TIMEOUT_MAX)
    }

    /// A duration from `min` to `max`, inclusive.
    pub(crate) fn span(&mut self, node: &YamlNode, path: &Path<'_>, min: Span, max: Span) -> Option<Span> {
        self.written(node, path, |text| {
            let span = Span::from_str(text).map_err(|error| error.to_string())?;
            if (min..=max).contains(&span) { Ok(span) } else { Err(format!("must be from {min} to {max}")) }
        })
    }

    pub(crate) fn bytes(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<u64> {
        self.written(node, path, |text| ByteSize::from_str(text).map_err(|error| error.to_string())).map(|size| size.0)
    }

    /// Reads a number with a unit. A bare number is treated like a quoted one, so that both give the same result.
    pub(crate) fn written<T>(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Option<T> {
        let alone = match &node.value {
            Value::Integer(number) => number.to_string(),
            Value::Number(number) => number.clone(),
            _ => return self.parsed(node, path, read),
        };
        read(&alone).map_err(|message| self.wrong(node.position, path, message)).ok()
    }

    pub(crate) fn one_of<T: Copy>(&mut self, node: &YamlNode, path: &Path<'_>, choices: &[(&str, T)]) -> Option<T> {
        let written = match &node.value {
            Value::Text(text) => match choices.iter().find(|(name, _)| name == text) {
                Some((_, value)) => return Some(*value),
                None => format!("{text:?}"),
            },
            other => other.describe().to_owned(),
        };
        let mut names: Vec<&str> = choices.iter().map(|(name, _)| *name).collect();
        let last = names.pop().unwrap_or_default();
        let listed = if names.is_empty() { last.to_owned() } else { format!("{} or {last}", names.join(", ")) };
        self.wrong(node.position, path, format!("must be {listed}, not {written}"));
        None
    }
}

impl DocumentReader<'_> {
    pub(crate) fn switch(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<bool> {
        if let Value::Bool(value) = node.value {
            return Some(value);
        }
        self.wrong(node.position, path, format!("must be true or false, not {}", node.value.describe()));
        None
    }
}
