//! The grammar of schemas, APIs and a route's `validate`. A description from a file is compiled to find errors. Stored
//! descriptions have already passed this check.

use super::{DocumentReader, Path};
use crate::{
    Diagnostic,
    document::{RequestDescription, RequestValidation, ValidationMode},
    tree::{self, TreeEntry, Value, YamlNode},
};
use validation::{CompileBudget, SchemaError};

/// Compiles a description only to check that it is valid.
type Compile = fn(&mut CompileBudget, &serde_json::Value) -> Result<(), SchemaError>;

impl DocumentReader<'_> {
    /// A JSON Schema or an OpenAPI document, or `{ file: order.json }` for one in a file of its own.
    pub(super) fn description(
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
        match tree::read(&file.name, &file.text) {
            Ok(root) => self.compiled(&root, path, Some(&file.name), compile),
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
        compile: Compile,
    ) -> Option<serde_json::Value> {
        let compiled = tree::to_json(node).map_err(|(position, message)| (position, String::new(), message)).and_then(
            |document| {
                if !matches!(document, serde_json::Value::Object(_)) {
                    return Err((
                        node.position,
                        String::new(),
                        format!("must be a map, not {}", node.value.describe()),
                    ));
                }
                match compile(&mut self.compile_budget, &document) {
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

    /// `{ body: order, mode: report }`, `{ api: orders, base_path: /v1, responses: report }`
    pub(super) fn request_validation(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<RequestValidation> {
        let fields = self.fields(node, path, &["body", "api", "base_path", "mode", "responses"])?;
        let before = self.places.len();
        let body = self.field(&fields, path, "body", Self::name);
        let api = self.field(&fields, path, "api", Self::name);
        let base_path = self.field(&fields, path, "base_path", |reader, node, path| {
            reader.parsed(node, path, |text| match text {
                "" | "/" => Ok(String::new()),
                text if text.starts_with('/') && !text.ends_with('/') => Ok(text.to_owned()),
                _ => Err("must begin with '/' and not end with it".to_owned()),
            })
        });
        let modes = [("block", ValidationMode::Block), ("report", ValidationMode::Report)];
        let mode = self.field(&fields, path, "mode", |reader, node, path| reader.one_of(node, path, &modes));
        let responses = self.field(&fields, path, "responses", |reader, node, path| reader.one_of(node, path, &modes));
        let description = match (body, api) {
            (Some(name), None) => RequestDescription::Body(name),
            (None, Some(name)) => RequestDescription::Api(name),
            _ => {
                if self.places.len() == before {
                    self.wrong(node.position, path, "must name either a schema as body, or an api");
                }
                return None;
            }
        };
        for name in ["base_path", "responses"] {
            if let (RequestDescription::Body(_), Some(node)) = (&description, fields.get(name)) {
                let message = "applies only to an api: a schema describes only request bodies";
                self.wrong(node.position, &Path::Key(path, name), message);
            }
        }
        (self.places.len() == before).then(|| RequestValidation {
            description,
            base_path,
            mode: mode.unwrap_or_default(),
            responses,
        })
    }
}

/// The file name in `{ file: order.json }`. This is unambiguous: `file` is neither a JSON Schema keyword nor an OpenAPI
/// field.
pub(super) fn file_of(node: &YamlNode) -> Option<&YamlNode> {
    match &node.value {
        Value::Map(entries) => match entries.as_slice() {
            [TreeEntry { key, value, .. }] if key == "file" => Some(value),
            _ => None,
        },
        _ => None,
    }
}
