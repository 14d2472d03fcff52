//! Schemas and APIs. A description from a file is compiled to find errors. Stored descriptions have already passed
//! this check.

use crate::{
    Diagnostic,
    budget::expanded_size,
    read::{DocumentReader, Path},
    tree::{self, TreeEntry, Value, YamlNode},
};
use machine::resource::Kind;
use validation::{CompileBudget, SchemaError};

/// A kind of description, and how to compile one only to check that it is valid.
type Compile = (Kind, fn(&mut CompileBudget, &serde_json::Value) -> Result<(), SchemaError>);

impl DocumentReader<'_> {
    /// A JSON Schema or an OpenAPI document, or `{ file: order.json }` for one in a file of its own.
    pub(crate) fn description(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        compile: Compile,
    ) -> Option<serde_json::Value> {
        let Some(attached) = self.attached else {
            return tree::to_json(node).map_err(|(position, message)| self.wrong(position, path, message)).ok();
        };
        let Some(file) = file_of(node) else { return self.compiled(node, path, None, compile) };
        let file = self.parsed(file, &Path::Key(path, "file"), attached)?;
        match tree::read_within(&file.name, &file.text, self.budget.memory.values_left(file.text.len())) {
            Ok(root) => {
                let charged = self.budget.spend_on_attached(&file.name, file.text.len());
                let charged = charged.and_then(|()| self.budget.spend_on_aliases(&root, file.text.len()));
                let charged = charged.and_then(|()| self.budget.spend_on_tree(&root));
                charged.map_err(|message| self.wrong(node.position, path, message)).ok()?;
                self.compiled(&root, path, Some(&file.name), compile)
            }
            Err(place) => {
                self.places.push(Diagnostic { field: path.to_string(), ..place });
                None
            }
        }
    }

    /// Returns the document if it compiles. `file` is its source, if that is not the resource file.
    fn compiled(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        file: Option<&str>,
        (kind, compile): Compile,
    ) -> Option<serde_json::Value> {
        // Its JSON has at least a byte for each key and value. The plan checks the exact size.
        let (values, keys, text) = expanded_size(node);
        if values + keys + text > kind.bytes_max() {
            let position = self.positions.get(&path.to_string()).copied().unwrap_or_default();
            self.wrong(position, path, format!("is too large (maximum {} bytes)", kind.bytes_max()));
            return None;
        }
        let compiled = tree::to_json(node).map_err(|(position, message)| (position, String::new(), message)).and_then(
            |document| {
                if !matches!(document, serde_json::Value::Object(_)) {
                    return Err((
                        node.position,
                        String::new(),
                        format!("must be a map, not {}", node.value.describe()),
                    ));
                }
                match compile(&mut self.budget.descriptions, &document) {
                    Ok(()) => Ok(document),
                    Err(error) => Err((tree::position_of(node, &error.pointer), error.pointer, error.message)),
                }
            },
        );
        let (position, pointer, message) = match compiled {
            Ok(document) => return Some(document),
            Err(error) => error,
        };
        self.places.push(Diagnostic {
            file: file.unwrap_or(self.file).to_owned(),
            line: position.line,
            column: position.column,
            field: format!("{path}{}", pointer.replace('/', ".").replace("~1", "/")),
            message,
        });
        None
    }
}

/// The file name in `{ file: order.json }`. This is unambiguous: `file` is neither a JSON Schema keyword nor an OpenAPI
/// field.
pub(crate) fn file_of(node: &YamlNode) -> Option<&YamlNode> {
    match &node.value {
        Value::Map(entries) => match entries.as_slice() {
            [TreeEntry { key, value, .. }] if key == "file" => Some(value),
            _ => None,
        },
        _ => None,
    }
}
