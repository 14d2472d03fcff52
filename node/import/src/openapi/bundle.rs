//! Joins a document and the files that it refers to into one document, which the resource file then holds.

use crate::{FindIncluded, budget::ImportBudget};
use resources::tree;
use serde_json::{Map, Value, json};
use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

/// Maximum files that one document may refer to.
const FILES_MAX: usize = 2_000;
/// The member of the document that holds the parts of other files.
pub const PARTS: &str = "x-bundled";
/// Members whose values are data, in which `$ref` means nothing.
const DATA: [&str; 5] = ["example", "examples", "default", "const", "enum"];
/// Members whose keys are names that the document's author chose.
const NAMED: [&str; 12] = [
    "properties",
    "patternProperties",
    "schemas",
    "definitions",
    "$defs",
    "responses",
    "parameters",
    "requestBodies",
    "headers",
    "securitySchemes",
    "securityDefinitions",
    PARTS,
];

struct DocumentBundle<'b> {
    /// The document's own path. All paths are absolute.
    main: PathBuf,
    included: FindIncluded<'b>,
    budget: &'b ImportBudget,
    files: BTreeMap<PathBuf, Value>,
    /// The name of each part, by its file and its pointer there.
    names: BTreeMap<(PathBuf, String), String>,
    pending: Vec<(PathBuf, String, String)>,
}

/// Replaces references to other files. Returns whether there were any.
///
/// # Errors
/// The reference that cannot be followed, and why.
pub fn bundle(
    document: &mut Value,
    file: &str,
    included: FindIncluded<'_>,
    budget: &ImportBudget,
) -> Result<bool, String> {
    let main = normalized(&std::path::absolute(file).map_err(|error| error.to_string())?);
    let (files, names, pending) = Default::default();
    let mut bundle = DocumentBundle { main: main.clone(), included, budget, files, names, pending };
    bundle.redirect(document, &main)?;
    let mut parts = Map::new();
    while let Some((file, pointer, name)) = bundle.pending.pop() {
        let part = bundle.file(&file)?.pointer(&pointer).cloned();
        let mut part = part.ok_or_else(|| format!("{}#{pointer} does not exist", file.display()))?;
        if !budget.spend(4, part.to_string().len()) {
            break;
        }
        bundle.redirect(&mut part, &file)?;
        parts.insert(name, part);
    }
    let is_bundled = !parts.is_empty();
    if let Some(members) = document.as_object_mut().filter(|_| is_bundled) {
        members.insert(PARTS.to_owned(), Value::Object(parts));
    }
    Ok(is_bundled)
}

/// Calls `visit` for each object that the specification defines, as opposed to data and maps of names.
pub fn each_object<E>(
    value: &mut Value,
    visit: &mut impl FnMut(&mut Map<String, Value>) -> Result<(), E>,
) -> Result<(), E> {
    match value {
        Value::Array(items) => items.iter_mut().try_for_each(|item| each_object(item, visit)),
        Value::Object(members) => {
            visit(members)?;
            members.iter_mut().try_for_each(|(key, member)| match member {
                Value::Object(named) if NAMED.contains(&key.as_str()) => {
                    named.values_mut().try_for_each(|one| each_object(one, visit))
                }
                _ if DATA.contains(&key.as_str()) || key.starts_with("x-") => Ok(()),
                _ => each_object(member, visit),
            })
        }
        _ => Ok(()),
    }
}

/// Removes what validation does not read. Examples may hold secrets, and prose is most of a document's size.
pub fn remove_prose(document: &mut Value) {
    let prose = ["description", "summary", "example", "examples", "externalDocs", "tags", "servers", "$id", "$schema"];
    let Ok(()) = each_object::<std::convert::Infallible>(document, &mut |members| {
        members.retain(|key, _| !prose.contains(&key.as_str()) && (key == PARTS || !key.starts_with("x-")));
        Ok(())
    });
}

impl DocumentBundle<'_> {
    /// Points the references in a value from `file` at their places in the joined document.
    fn redirect(&mut self, value: &mut Value, file: &Path) -> Result<(), String> {
        each_object(value, &mut |members| {
            let Some(reference) = members.get("$ref").and_then(Value::as_str) else { return Ok(()) };
            let (path, pointer) = reference.split_once('#').unwrap_or((reference, ""));
            if path.contains([':', '*', '?']) {
                return Err(format!("{path} is not a plain file name, and nothing is fetched"));
            }
            let target = if path.is_empty() { file.to_path_buf() } else { normalized(&file.with_file_name(path)) };
            let place = if target == self.main { pointer.to_owned() } else { self.place_of(target, pointer) };
            members.insert("$ref".to_owned(), json!(format!("#{place}")));
            Ok(())
        })
    }

    fn place_of(&mut self, file: PathBuf, pointer: &str) -> String {
        let number = self.names.len() + 1;
        let name = self.names.entry((file.clone(), pointer.to_owned())).or_insert_with(|| {
            let last =
                pointer.rsplit('/').next().filter(|last| !last.is_empty()).or_else(|| file.file_stem()?.to_str());
            let name: String = last.unwrap_or_default().chars().filter(char::is_ascii_alphanumeric).collect();
            self.pending.push((file.clone(), pointer.to_owned(), format!("{name}-{number}")));
            format!("{name}-{number}")
        });
        format!("/{PARTS}/{name}")
    }

    /// Reads a file. A document must not be able to copy arbitrary files into the output, so only those below its own
    /// folder or the current one are read.
    fn file(&mut self, path: &Path) -> Result<&Value, String> {
        if !self.files.contains_key(path) {
            let shown = path.display().to_string();
            let folders = [self.main.parent().map(Path::to_path_buf), std::env::current_dir().ok()];
            if !folders.into_iter().flatten().any(|folder| path.starts_with(folder)) {
                return Err(format!("{shown} is outside the document's folder and the current folder"));
            }
            if self.files.len() >= FILES_MAX {
                return Err(format!("the document has too many files (maximum {FILES_MAX})"));
            }
            let (_, text) = (self.included)(&shown)?.pop().ok_or_else(|| format!("{shown} does not exist"))?;
            if !self.budget.spend(8, text.len()) {
                return Err(crate::budget::TOO_LARGE.to_owned());
            }
            let node = tree::read(&shown, &text).map_err(|place| place.to_string())?;
            self.files
                .insert(path.to_path_buf(), tree::to_json(&node).map_err(|(_, reason)| format!("{shown}: {reason}"))?);
        }
        self.files.get(path).ok_or_else(String::new)
    }
}

/// A path without `.` and `..`.
fn normalized(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(component);
        }
    }
    plain
}
