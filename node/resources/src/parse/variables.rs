//! Fills `${NAME}` in the values of a parsed file. A value stays one scalar at its position, so a variable cannot add
//! structure, and errors point at the line that uses it.
//!
//! Quotes cannot tell a number from text here, because YAML needs them around `${NAME}` inside `{ }` and `[ ]`. So a
//! filled value is text, unless its field rejects text and it spells a number or a boolean.

use crate::{
    Diagnostic,
    budget::WorkBudget,
    read::{Attached, DocumentReader, PLACES_MAX, Path},
    tree::{TEXT_BYTES_MAX, Value, YamlNode},
};
use std::collections::{HashMap, HashSet};
use units::variables::FileVariables;

/// Maximum bytes that variables add to the files of one call.
const ADDED_BYTES_MAX: usize = TEXT_BYTES_MAX / 4;
/// Maximum trial readings of a file. A field can hide the errors of the fields below it, so one is not always enough.
const TRIALS_MAX: usize = 3;

/// The fields whose filled values spell a number or a boolean, by line and column. All values behind an alias have the
/// position of the alias.
type Spelled = HashMap<(u32, u32), HashSet<String>>;

/// Fills the files of one call.
pub(super) struct VariableFiller<'v> {
    variables: &'v FileVariables,
    bytes_left: usize,
    /// What the trial readings may still take.
    budget: WorkBudget,
}

/// What a pass over one file finds.
struct FilledFile<'f> {
    text: &'f str,
    /// Collects the errors.
    reader: DocumentReader<'f>,
    spelled: Spelled,
}

impl<'v> VariableFiller<'v> {
    pub(super) fn new(variables: &'v FileVariables) -> Self {
        Self { variables, bytes_left: ADDED_BYTES_MAX, budget: WorkBudget::default() }
    }

    /// Fills the tree of a file. Returns the errors that turned values into numbers or booleans, for
    /// [`restore_messages`].
    pub(super) fn fill(
        &mut self,
        name: &str,
        text: &str,
        root: &mut YamlNode,
        attached: Attached<'_>,
    ) -> Result<Vec<Diagnostic>, Vec<Diagnostic>> {
        let mut file = FilledFile { text, reader: DocumentReader::new(name), spelled: Spelled::new() };
        if let Value::Map(sections) = &mut root.value {
            for section in sections {
                self.fill_node(&mut file, &section.key, &mut section.value, &Path::Key(&Path::Root, &section.key));
            }
        }
        if !file.reader.places.is_empty() {
            return Err(file.reader.places);
        }
        let (mut retyped, mut rejected) = (Vec::new(), Spelled::new());
        for _ in 0..TRIALS_MAX {
            if file.spelled == rejected {
                break;
            }
            let mut trial = DocumentReader::with_attached(name, attached, std::mem::take(&mut self.budget));
            trial.file(root);
            self.budget = trial.budget;
            let known = retyped.len();
            for place in trial.places {
                let at = (place.line, place.column);
                let Some(fields) = file.spelled.get(&at) else { continue };
                // An error may name the field otherwise than the tree does, which matters only behind an alias.
                let field = fields.get(&place.field).or_else(|| fields.iter().next().filter(|_| fields.len() == 1));
                if field.is_some_and(|field| rejected.entry(at).or_default().insert(field.clone())) {
                    retyped.push(place);
                }
            }
            if retyped.len() == known {
                break;
            }
            retype(root, &Path::Root, &rejected);
        }
        Ok(retyped)
    }

    fn fill_node(&mut self, file: &mut FilledFile<'_>, section: &str, node: &mut YamlNode, path: &Path<'_>) {
        match &mut node.value {
            Value::Map(entries) => {
                for entry in entries {
                    self.fill_node(file, section, &mut entry.value, &Path::Key(path, &entry.key));
                }
            }
            Value::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    self.fill_node(file, section, item, &Path::Item(path, index));
                }
            }
            Value::Text(written) if written.contains("${") && file.reader.places.len() < PLACES_MAX => {
                let filled = match self.variables.fill(written, &mut self.bytes_left) {
                    Ok(filled) if section == "policies" && adds_syntax(written, &filled) => {
                        let message = "a variable in a policy must not contain \", \\, ; or a line break";
                        return file.reader.wrong(node.position, path, message);
                    }
                    Ok(filled) => filled,
                    Err(message) => return file.reader.wrong(node.position, path, message),
                };
                let start = node.position.offset.and_then(|offset| file.text.get(offset..));
                let is_plain = start.is_some_and(|start| start.starts_with('$'));
                node.value = match scalar(&filled) {
                    // A schema accepts any type in `const` or `enum`, so only quotes can tell.
                    Some(value) if is_plain && matches!(section, "schemas" | "apis") => value,
                    value => {
                        if value.is_some() {
                            let at = (node.position.line, node.position.column);
                            file.spelled.entry(at).or_default().insert(path.to_string());
                        }
                        Value::Text(filled)
                    }
                };
            }
            _ => {}
        }
    }
}

/// Warns about each `${NAME}` in upper case that stays text: in a key, or in a value unless the file `is_filled`.
pub(super) fn note_unfilled(warnings: &mut DocumentReader<'_>, node: &YamlNode, path: &Path<'_>, is_filled: bool) {
    match &node.value {
        _ if warnings.places.len() >= PLACES_MAX => {}
        Value::Map(entries) => {
            for entry in entries {
                let path = Path::Key(path, &entry.key);
                if let Some(name) = variable_in(&entry.key) {
                    warnings.wrong(
                        entry.key_position,
                        &path,
                        format!("the variable {name} stays text: keys are not filled"),
                    );
                }
                note_unfilled(warnings, &entry.value, &path, is_filled);
            }
        }
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                note_unfilled(warnings, item, &Path::Item(path, index), is_filled);
            }
        }
        Value::Text(text) if !is_filled => {
            if let Some(name) = variable_in(text) {
                warnings.wrong(
                    node.position,
                    path,
                    format!("the variable {name} stays text: set it with --var or --var-file"),
                );
            }
        }
        _ => {}
    }
}

fn variable_in(text: &str) -> Option<&str> {
    let is_name = |name: &&str| {
        name.starts_with(|c: char| c.is_ascii_uppercase())
            && name.bytes().all(|it| matches!(it, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
    };
    text.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0)).find(is_name)
}

/// A field that wants text rejects a retyped value for its type. The trial's error says what is really wrong.
pub(super) fn restore_messages(places: &mut [Diagnostic], retyped: &[Diagnostic]) {
    let first: HashMap<_, _> =
        retyped.iter().map(|place| ((place.line, place.column, place.field.clone()), &place.message)).collect();
    for place in places.iter_mut().filter(|place| place.message.starts_with("must be text")) {
        if let Some(message) = first.get(&(place.line, place.column, place.field.clone())) {
            place.message.clone_from(message);
        }
    }
}

/// Adds the remedy to a syntax error on a line with a variable that has no quotes.
pub(super) fn explain_syntax(mut place: Diagnostic, text: &str) -> Diagnostic {
    let line = usize::try_from(place.line).ok().and_then(|line| text.lines().nth(line.checked_sub(1)?));
    let is_bare = |before: &str| before.contains(['[', '{']) && before.matches(['"', '\'']).count().is_multiple_of(2);
    if line.is_some_and(|line| line.split_once("${").is_some_and(|(before, _)| is_bare(before))) {
        place.message.push_str(": inside [ ] and { }, put a value with ${NAME} in quotes");
    }
    place
}

/// Whether the values could end a string or a statement of Cedar.
fn adds_syntax(written: &str, filled: &str) -> bool {
    let count = |text: &str| text.matches(['"', '\\', ';', '\n', '\r']).count();
    count(filled) > count(written)
}

/// The number or boolean that a text spells exactly.
fn scalar(text: &str) -> Option<Value> {
    match text {
        "true" | "True" | "TRUE" => return Some(Value::Bool(true)),
        "false" | "False" | "FALSE" => return Some(Value::Bool(false)),
        _ => {}
    }
    let number: serde_json::Number = text.parse().ok()?;
    Some(number.as_i64().map_or_else(|| Value::Number(text.to_owned()), Value::Integer))
}

fn retype(node: &mut YamlNode, path: &Path<'_>, values: &Spelled) {
    let here = values.get(&(node.position.line, node.position.column));
    match &mut node.value {
        Value::Map(entries) => {
            entries.iter_mut().for_each(|entry| retype(&mut entry.value, &Path::Key(path, &entry.key), values));
        }
        Value::List(items) => {
            items.iter_mut().enumerate().for_each(|(index, item)| retype(item, &Path::Item(path, index), values));
        }
        Value::Text(text) if here.is_some_and(|fields| fields.contains(&path.to_string())) => {
            if let Some(value) = scalar(text) {
                node.value = value;
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::FileVariables;
    use crate::ResourceFile;

    #[test]
    fn each_value_behind_an_alias_gets_the_type_of_its_field() {
        let text = "routes:
  a: { paths: [/a], respond: &same { status: '${CODE}', body: '${CODE}' } }
  b: { paths: [/b], respond: *same }";
        let variables = FileVariables::new([("CODE".to_owned(), "410".to_owned())]).unwrap();
        let filled = ResourceFile::parse_with([("f", text)], |_, _| Err(String::new()), Some(&variables)).unwrap();
        let written = text.replace("status: '${CODE}'", "status: 410").replace("${CODE}", "410");
        assert_eq!(filled.resources, crate::parse("f", &written).unwrap().resources);
    }
}
