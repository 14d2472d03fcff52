//! The field reference, `docs/fields.md`.

use super::{FieldShape, FieldSpec, tables};

const OPENING: &str = "\
# Field reference

Every field of a [resource file](resources.md). Durations and sizes use the
[usual format](settings.md#durations-and-sizes). A secret is a [reference](secrets.md).
PEM is the text itself, or [a file](resources.md#pem-files): `{ file: ca.pem }`.
During an upgrade, newer fields wait for their [feature level](upgrade.md#feature-levels).

<!-- Generated from the field tables: UPDATE_EXPECTED=1 cargo test --workspace --test documents field_tables -->
";

/// The reference of all fields, as a Markdown page.
#[must_use]
pub fn field_reference() -> String {
    let mut page = OPENING.to_owned();
    for table in tables() {
        page += &format!("\n## `{}`\n\n| field | value | default | meaning |\n| --- | --- | --- | --- |\n", table.name);
        page.extend(table.fields.iter().map(row));
        if let Some(shape) = &table.others {
            page += &format!("| any other | {} | | An attribute that policies can read. |\n", describe(shape));
        }
    }
    page
}

fn row(field: &FieldSpec) -> String {
    let mut meaning = field.description.to_owned();
    if field.needs_upstream {
        meaning += " Needs an upstream.";
    }
    if let Some(alias) = field.alias {
        meaning += &format!(" Also accepted, and exported, as `{alias}`.");
    }
    format!("| `{}` | {} | {} | {meaning} |\n", field.name, describe(&field.shape), field.default)
}

fn describe(shape: &FieldShape) -> String {
    match shape {
        FieldShape::Text | FieldShape::Suggested(_) => "string".to_owned(),
        FieldShape::Name => "name".to_owned(),
        FieldShape::Secret => "secret".to_owned(),
        FieldShape::Pem => "PEM".to_owned(),
        FieldShape::Switch => "boolean".to_owned(),
        FieldShape::Integer(min, max) => format!("{min} to {max}"),
        FieldShape::Duration => "duration".to_owned(),
        FieldShape::Size => "size".to_owned(),
        FieldShape::Numeric => "number or string".to_owned(),
        FieldShape::Choice(values) => format!("`{}`", values.join("`, `")),
        FieldShape::List(item) => format!("list of {}", describe(item)),
        FieldShape::Map(item) => format!("map of {}", describe(item)),
        FieldShape::Table(table) => format!("[`{0}`](#{0})", table.name),
        FieldShape::Either(shapes) => shapes.iter().map(describe).collect::<Vec<_>>().join(" or "),
        FieldShape::Embedded => "document".to_owned(),
    }
}
