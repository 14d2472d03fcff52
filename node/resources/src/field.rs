//! The field tables, which declare each field of a resource file once. A table stands beside the code that reads it.
//! The check for unknown fields, the feature-level gate, the JSON Schema and the reference page derive from the tables.
//! Rules that involve several fields are left to the readers.

mod protection;
mod reference;
mod schema;

pub use reference::field_reference;
pub use schema::json_schema;

use serde_json::Value;

/// Names that other gateways use, each with our field and the text that suggests it.
const NAMES_ELSEWHERE: [(&str, &str, &str); 3] = [
    ("public", "authenticate", "authenticate: [none]"),
    ("strip_prefix", "rewrite", "rewrite: { path: \"/{rest}\" }"),
    ("timeout", "response_timeout", "response_timeout"),
];

/// The fields of one kind of map.
pub(crate) struct FieldTable {
    /// The table's heading in the reference, and its name in the schema.
    pub name: &'static str,
    pub fields: &'static [FieldSpec],
    /// The shape of fields that the user names, if the map has such fields.
    pub others: Option<FieldShape>,
}

/// One field of a map.
pub(crate) struct FieldSpec {
    pub name: &'static str,
    /// An older name, which is accepted too. Stored documents use it, so that older releases can read them.
    pub alias: Option<&'static str>,
    pub shape: FieldShape,
    pub description: &'static str,
    pub is_required: bool,
    /// What applies without the field, as the reference shows it.
    pub default: &'static str,
    /// Whether a route without an upstream rejects the field.
    pub needs_upstream: bool,
    /// The feature level that adds the field, or 0 if every level that a node serves at has it.
    pub level: u32,
}

/// The values that a field can have. A reader may accept fewer.
#[derive(Clone, Copy)]
pub(crate) enum FieldShape {
    Text,
    /// The name of a resource, a role or a unit.
    Name,
    /// `secret:NAME`, `file:PATH` or `env:NAME`.
    Secret,
    /// PEM text, or `{ file: PATH }`. `units::folder::references` must know the field, so that the file is sent.
    Pem,
    Switch,
    /// From the first number to the second, inclusive.
    Integer(u64, u64),
    Duration,
    Size,
    /// A number, which may be written as a string.
    Numeric,
    Choice(&'static [&'static str]),
    /// A string, for which editors offer these values.
    Suggested(&'static [&'static str]),
    List(&'static FieldShape),
    /// A map whose keys the user chooses.
    Map(&'static FieldShape),
    Table(&'static FieldTable),
    Either(&'static [FieldShape]),
    /// A JSON Schema or an OpenAPI document.
    Embedded,
}

impl FieldTable {
    pub const fn new(name: &'static str, fields: &'static [FieldSpec]) -> Self {
        Self { name, fields, others: None }
    }

    /// Finds a field by its name or alias.
    pub fn find(&self, key: &str) -> Option<&'static FieldSpec> {
        self.fields.iter().find(|field| field.name == key || field.alias == Some(key))
    }

    /// The error for a key that is not in the table.
    pub fn unknown(&self, key: &str) -> String {
        const SHOWN_CHARS_MAX: usize = 64;
        let key: String = key.chars().take(SHOWN_CHARS_MAX).collect();
        let spellings = || self.fields.iter().flat_map(|field| field.spellings().map(move |text| (text, field.name)));
        let nearest = spellings().map(|(text, name)| (strsim::osa_distance(&key, text), name)).min_by_key(|one| one.0);
        let nearest = nearest.filter(|(edits, _)| *edits <= (key.len() / 3).max(1)).map(|(_, name)| name);
        let ours = NAMES_ELSEWHERE.iter().find(|(theirs, ours, _)| *theirs == key && self.find(ours).is_some());
        match ours.map(|(.., text)| *text).or(nearest) {
            Some(name) => format!("unknown field `{key}`; did you mean `{name}`?"),
            None => {
                let names: Vec<&str> = spellings().map(|(text, _)| text).collect();
                format!("unknown field `{key}`; expected one of: {}", names.join(", "))
            }
        }
    }
}

impl FieldSpec {
    pub const fn new(name: &'static str, shape: FieldShape, description: &'static str) -> Self {
        Self { name, alias: None, shape, description, is_required: false, default: "", needs_upstream: false, level: 0 }
    }

    pub const fn required(self) -> Self {
        Self { is_required: true, default: "required", ..self }
    }

    pub const fn or(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub const fn stored_as(self, alias: &'static str) -> Self {
        Self { alias: Some(alias), ..self }
    }

    pub const fn upstream_only(self) -> Self {
        Self { needs_upstream: true, ..self }
    }

    pub const fn since(self, feature: machine::Feature) -> Self {
        Self { level: feature.level(), ..self }
    }

    fn spellings(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.alias)
    }
}

impl FieldShape {
    /// The highest feature level among the fields of a stored value of this shape.
    pub fn level(&self, value: &Value) -> u32 {
        let level = match (self, value) {
            (Self::List(item), Value::Array(items)) => items.iter().map(|one| item.level(one)).max(),
            (Self::Map(item), Value::Object(map)) => map.values().map(|one| item.level(one)).max(),
            (Self::Either(shapes), _) => shapes.iter().map(|shape| shape.level(value)).max(),
            (Self::Table(table), Value::Object(map)) => {
                let known = map.iter().filter_map(|(key, value)| Some((table.find(key)?, value)));
                known.map(|(field, value)| field.level.max(field.shape.level(value))).max()
            }
            _ => None,
        };
        level.unwrap_or(0)
    }

    /// Adds the tables at and below this shape that are not in the list yet, each before those that it contains.
    fn collect_tables(&self, tables: &mut Vec<&'static FieldTable>) {
        match self {
            Self::List(item) | Self::Map(item) => item.collect_tables(tables),
            Self::Either(shapes) => shapes.iter().for_each(|shape| shape.collect_tables(tables)),
            Self::Table(table) if tables.iter().all(|known| known.name != table.name) => {
                tables.push(table);
                table.fields.iter().for_each(|field| field.shape.collect_tables(tables));
            }
            _ => {}
        }
    }
}

/// Every table, beginning with that of the file.
pub(crate) fn tables() -> Vec<&'static FieldTable> {
    let mut tables = Vec::new();
    FieldShape::Table(&crate::kind::FILE).collect_tables(&mut tables);
    tables
}
