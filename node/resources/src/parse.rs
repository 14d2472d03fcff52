//! Resource files, read: typed resources, and where in the text each of their fields stands.

use super::{
    Diagnostic, ResourceKind,
    document::Resource,
    read::{DocumentReader, POLICY_TEXT, Path},
    tree::{self, Position},
};
use machine::Name;
use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
};

/// One or several resource files that have been read as one: every field known, every value in its range. References are
/// not followed yet.
#[derive(Clone)]
pub struct ResourceFile {
    /// By kind and name.
    pub resources: BTreeMap<(ResourceKind, Name), Resource>,
    sources: Vec<SourceFile>,
}

/// One of the files.
#[derive(Clone)]
struct SourceFile {
    /// As the client named it.
    name: String,
    text: Arc<str>,
    /// Where each field is, by its path.
    positions: HashMap<String, Position>,
}

/// A file that a resource file names: a schema, say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedFile {
    /// As messages name it.
    pub name: String,
    /// What it holds.
    pub text: String,
}

/// Reads a resource file, YAML or JSON, that names no other file.
///
/// # Errors
/// Every place that is wrong, as far as reading could go.
pub fn parse(file_name: &str, text: &str) -> Result<ResourceFile, Vec<Diagnostic>> {
    parse_all([(file_name, text)], |_, _| Err("other files are not read here".to_owned()))
}

/// Reads resource files, each with its name, as if they were one. A resource stands in one of them only. `attached` gives
/// the file that one of them (the first argument) names (the second), or says why it cannot.
///
/// # Errors
/// Every place that is wrong, as far as reading could go.
pub fn parse_all<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a str)>,
    attached: impl Fn(&str, &str) -> Result<AttachedFile, String>,
) -> Result<ResourceFile, Vec<Diagnostic>> {
    let mut resource_set = ResourceFile { resources: BTreeMap::new(), sources: Vec::new() };
    let mut wrong = Vec::new();
    for (name, text) in files {
        let root = match tree::read(name, text) {
            Ok(root) => root,
            Err(place) => {
                wrong.push(place);
                continue;
            }
        };
        let attached = |path: &str| attached(name, path);
        let mut reader = DocumentReader::with_attached(name, &attached);
        let resources = reader.file(&root);
        reader.places.sort_by_key(|place| (place.line, place.column));
        wrong.append(&mut reader.places);
        let source = SourceFile { name: name.to_owned(), text: Arc::from(text), positions: reader.positions };
        for (resource_kind, name, resource) in resources {
            let path = path_of(resource_kind, &name, "");
            let first = match resource_set.resources.contains_key(&(resource_kind, name.clone())) {
                // None if it stands twice in this file, which the reader has said.
                true => resource_set.sources.iter().find(|source| source.positions.contains_key(&path)),
                false => None,
            };
            if let Some(first) = first {
                let first = first.place(path.clone(), None, String::new());
                let message = format!("is in {}:{} too: a resource stands in one file", first.file, first.line);
                wrong.push(source.place(path, None, message));
            }
            resource_set.resources.insert((resource_kind, name), resource);
        }
        resource_set.sources.push(source);
    }
    if wrong.is_empty() { Ok(resource_set) } else { Err(wrong) }
}

impl ResourceFile {
    /// How many resources it names.
    #[must_use]
    pub fn len(&self) -> usize {
        self.resources.len()
    }

    /// Whether it names none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    /// What messages about all of it call it.
    pub fn name(&self) -> String {
        match self.sources.as_slice() {
            [] => String::new(),
            [only] => only.name.clone(),
            [first, rest @ ..] => format!("{} and {} more", first.name, rest.len()),
        }
    }

    /// The place of a field, or of what encloses it: `paths[1]` of a route, or an offset into the text of a policy.
    pub fn place(
        &self,
        resource_kind: ResourceKind,
        name: &Name,
        field: &str,
        offset: Option<usize>,
        message: String,
    ) -> Diagnostic {
        let resource_set = path_of(resource_kind, name, field);
        let resource = path_of(resource_kind, name, "");
        let Some(source) = self.sources.iter().find(|source| source.positions.contains_key(&resource)) else {
            return Diagnostic { file: self.name(), line: 0, column: 0, field: resource_set, message };
        };
        let position = offset.and_then(|offset| match self.resources.get(&(resource_kind, name.clone())) {
            Some(Resource::Policy(policy)) => {
                source.inside_policy(&path_of(resource_kind, name, POLICY_TEXT), policy, offset)
            }
            _ => None,
        });
        source.place(resource_set, position, message)
    }
}

impl SourceFile {
    /// The place of a field, or of what encloses it.
    fn place(&self, field: String, position: Option<Position>, message: String) -> Diagnostic {
        let position = position.or_else(|| {
            let mut path = field.as_str();
            loop {
                if let Some(position) = self.positions.get(path) {
                    return Some(*position);
                }
                path = path.get(..path.rfind(['.', '['])?)?;
            }
        });
        let position = position.unwrap_or_default();
        Diagnostic { file: self.name.clone(), line: position.line, column: position.column, field, message }
    }

    /// Where a byte of a policy stands in the file. Exact where the file holds the text as it is (a block `|`, or a scalar
    /// of one line without escapes); else the beginning of the policy.
    fn inside_policy(&self, path: &str, policy: &str, offset: usize) -> Option<Position> {
        let position = *self.positions.get(path)?;
        let before = policy.get(..offset.min(policy.len()))?;
        let line = before.matches('\n').count();
        let line_start = before.rfind('\n').map_or(0, |end| end + 1);
        let policy_line = policy.get(line_start..)?.lines().next().unwrap_or("");
        let line_number = position.line.checked_add(u32::try_from(line).ok()?)?;
        let file_line = self.text.lines().nth(usize::try_from(line_number).ok()?.checked_sub(1)?)?;
        let Some(start) = file_line.find(policy_line.trim_end()) else { return Some(position) };
        let start = file_line.get(..start)?.chars().count();
        let within = policy.get(line_start..offset.min(policy.len()))?.chars().count();
        Some(Position { line: line_number, column: u32::try_from(start + within + 1).ok()?, offset: None })
    }
}

/// `routes.orders.paths[1]`.
pub fn path_of(resource_kind: ResourceKind, name: &Name, field: &str) -> String {
    let section = Path::Key(&Path::Root, resource_kind.section());
    let resource = Path::Key(&section, name.as_str());
    let enclosing =
        if resource_kind == ResourceKind::Document(machine::resource::Kind::Defaults) { &section } else { &resource };
    if field.is_empty() { enclosing.to_string() } else { format!("{enclosing}.{field}") }
}

impl fmt::Debug for ResourceFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ResourceFile({}, {} resources)", self.name(), self.resources.len())
    }
}
