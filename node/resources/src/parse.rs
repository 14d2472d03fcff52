//! Parses resource files into typed resources and records the position of each field.

mod variables;

use super::{
    Diagnostic, ResourceKind,
    budget::{MemoryClaim, WorkBudget},
    document::Resource,
    read::{DocumentReader, PLACES_MAX, POLICY_TEXT, Path},
    tree::{self, Position, TEXT_BYTES_MAX},
};
use machine::Name;
use std::{
    cell::Cell,
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
};
use units::variables::FileVariables;
use variables::VariableFiller;

/// Maximum diagnostics of one call that point into the text of a policy, because each reads the file up to there.
/// Later ones point at the policy.
pub(crate) const OFFSETS_MAX: usize = 200;
/// Maximum bytes of a file's name in diagnostics, each of which has a copy. Paths are shorter.
const FILE_NAME_BYTES_MAX: usize = 1024;

/// One or more resource files, parsed as one. Every field is known and every value is in range. References are not
/// resolved yet.
#[derive(Clone)]
pub struct ResourceFile {
    /// Keyed by kind and name.
    pub resources: BTreeMap<(ResourceKind, Name), Resource>,
    /// The owners that the files name for their resources.
    pub(crate) owners: BTreeMap<(ResourceKind, Name), Name>,
    sources: Vec<SourceFile>,
    /// The index of the first source of each resource.
    source_of: BTreeMap<(ResourceKind, Name), usize>,
    /// Warnings about variables that stay text.
    pub unfilled: Vec<Diagnostic>,
    /// Held while the file is planned.
    memory: Arc<MemoryClaim>,
}

/// One of the files.
#[derive(Clone)]
struct SourceFile {
    /// The file name, as the client gave it.
    name: String,
    text: Arc<str>,
    /// The position of each field, keyed by its path.
    positions: HashMap<String, Position>,
    /// The revision in its heading, if it is an export.
    exported: Option<u64>,
}

/// A file that a resource file refers to, such as a schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedFile {
    /// The name to use in messages.
    pub name: String,
    /// The file's contents.
    pub text: String,
}

/// Parses a YAML or JSON resource file that refers to no other file.
///
/// # Errors
/// Every error found before parsing had to stop.
pub fn parse(file_name: &str, text: &str) -> Result<ResourceFile, Vec<Diagnostic>> {
    parse_all([(file_name, text)], |_, _| Err("references to other files are not supported here".to_owned()))
}

/// Parses resource files, given as name and text, as if they were one. Each resource may appear in only one of them.
/// `attached` loads a referenced file; its arguments are the name of the referring file and the referenced path.
///
/// # Errors
/// Every error found before parsing had to stop.
pub fn parse_all<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a str)>,
    attached: impl Fn(&str, &str) -> Result<AttachedFile, String>,
) -> Result<ResourceFile, Vec<Diagnostic>> {
    parse_filled(files, attached, None, MemoryClaim::default())
}

fn parse_filled<'a>(
    files: impl IntoIterator<Item = (&'a str, &'a str)>,
    attached: impl Fn(&str, &str) -> Result<AttachedFile, String>,
    variables: Option<&FileVariables>,
    memory: MemoryClaim,
) -> Result<ResourceFile, Vec<Diagnostic>> {
    let mut filler = variables.map(VariableFiller::new);
    let mut resource_set = ResourceFile::of(String::new(), BTreeMap::new(), BTreeMap::new());
    resource_set.sources.clear();
    let (mut wrong, mut unreadable) = (Vec::new(), 0);
    let mut budget = WorkBudget::for_files(memory);
    let attached_bytes = Cell::new(0);
    for (whole_name, text) in files {
        let name = shown_name(whole_name);
        let mut root = match tree::read_resources(name, text, budget.memory.values_left(text.len())) {
            Ok(root) => root,
            Err(place) => {
                // First, because the files that this one names were taken for resource files.
                wrong.insert(unreadable, variables::explain_syntax(place, text));
                unreadable += 1;
                continue;
            }
        };
        let whole = |message| Diagnostic { file: name.to_owned(), line: 0, column: 0, field: String::new(), message };
        if let Err(message) = budget.spend_on_aliases(&root, text.len()) {
            wrong.push(whole(message));
            break;
        }
        crate::kind::consumer::quote_whole_numbers(&mut root, text);
        if text.contains("${") && resource_set.unfilled.len() < PLACES_MAX {
            let mut warnings = DocumentReader::new(name);
            variables::note_unfilled(&mut warnings, &root, &Path::Root, variables.is_some());
            resource_set.unfilled.append(&mut warnings.places);
        }
        let attached = |path: &str| -> Result<AttachedFile, String> {
            // Each resource that names a file gets a copy of it.
            if attached_bytes.get() > TEXT_BYTES_MAX {
                return Err(format!(
                    "the files named before it have more than {TEXT_BYTES_MAX} bytes: apply them in parts"
                ));
            }
            let file = attached(whole_name, path)?;
            attached_bytes.set(attached_bytes.get() + file.text.len());
            Ok(AttachedFile { name: shown_name(&file.name).to_owned(), text: file.text })
        };
        let retyped = match filler.as_mut().map(|filler| filler.fill(name, text, &mut root, &attached)) {
            Some(Err(mut places)) => {
                wrong.append(&mut places);
                if wrong.len() >= PLACES_MAX {
                    break;
                }
                continue;
            }
            Some(Ok(retyped)) => retyped,
            None => Vec::new(),
        };
        if let Err(message) = budget.spend_on_tree(&root) {
            wrong.push(whole(message));
            break;
        }
        let mut reader = DocumentReader::with_attached(name, &attached, budget);
        let resources = reader.file(&root);
        variables::restore_messages(&mut reader.places, &retyped);
        if !reader.budget.is_spent() {
            resource_set.owners.extend(reader.owners(&root, &resources));
            let charged = reader.budget.spend_on_policies(resources.iter().map(|(.., one)| one), text.len());
            wrong.extend(charged.err().map(whole));
        }
        budget = reader.budget;
        reader.places.sort_by_key(|place| (place.line, place.column));
        tree::note_lookalikes(&mut reader.places, text);
        wrong.append(&mut reader.places);
        let (positions, exported) = (reader.positions, units::export::revision(text));
        let source = SourceFile { name: name.to_owned(), text: Arc::from(text), positions, exported };
        for (resource_kind, name, resource) in resources {
            let path = path_of(resource_kind, &name, "");
            if let Resource::Policy(text) = &resource
                && !budget.is_spent()
                && let Err(message) = budget.spend_on_policy(text)
            {
                wrong.push(source.place(path.clone(), None, message));
            }
            let first =
                *resource_set.source_of.entry((resource_kind, name.clone())).or_insert(resource_set.sources.len());
            // `None` also for a duplicate within this file, which the reader has already reported.
            if let Some(first) = resource_set.sources.get(first) {
                let first = first.place(path.clone(), None, String::new());
                let message =
                    format!("is also defined in {}:{}: define each resource in one file only", first.file, first.line);
                wrong.push(source.place(path, None, message));
            }
            resource_set.resources.insert((resource_kind, name), resource);
        }
        resource_set.sources.push(source);
        if budget.is_spent() || wrong.len() >= PLACES_MAX {
            break;
        }
    }
    resource_set.memory = Arc::new(budget.memory);
    if wrong.is_empty() { Ok(resource_set) } else { Err(wrong) }
}

/// The end of a file's name.
fn shown_name(name: &str) -> &str {
    (name.len().saturating_sub(FILE_NAME_BYTES_MAX)..).find_map(|start| name.get(start..)).unwrap_or(name)
}

impl ResourceFile {
    /// Like [`parse_all`]. With `variables`, it fills `${NAME}` in the values of the files, but not in attached files.
    ///
    /// # Errors
    /// Every error found before parsing had to stop.
    pub fn parse_with<'a>(
        files: impl IntoIterator<Item = (&'a str, &'a str)>,
        attached: impl Fn(&str, &str) -> Result<AttachedFile, String>,
        variables: Option<&FileVariables>,
    ) -> Result<Self, Vec<Diagnostic>> {
        parse_filled(files, attached, variables, MemoryClaim::default())
    }

    /// Like [`Self::parse_with`], on a node. The result holds the memory that planning it will take.
    ///
    /// # Errors
    /// Also if the node has too little.
    pub fn parse_claiming<'a>(
        files: impl IntoIterator<Item = (&'a str, &'a str)>,
        attached: impl Fn(&str, &str) -> Result<AttachedFile, String>,
        variables: Option<&FileVariables>,
        memory: MemoryClaim,
    ) -> Result<Self, Vec<Diagnostic>> {
        parse_filled(files, attached, variables, memory)
    }

    /// A file without a text, for resources that were stored before. Its diagnostics have no lines.
    pub(crate) fn of(
        name: String,
        resources: BTreeMap<(ResourceKind, Name), Resource>,
        owners: BTreeMap<(ResourceKind, Name), Name>,
    ) -> Self {
        let sources = vec![SourceFile { name, text: Arc::from(""), positions: HashMap::new(), exported: None }];
        Self { resources, owners, sources, source_of: BTreeMap::new(), unfilled: Vec::new(), memory: Arc::default() }
    }

    /// Whether the text of a resource has this field, even with its default value.
    pub(crate) fn has_field(&self, resource_kind: ResourceKind, name: &Name, field: &str) -> bool {
        let path = path_of(resource_kind, name, field);
        self.sources.iter().any(|source| source.positions.contains_key(&path))
    }

    /// The number of resources.
    #[must_use]
    pub fn len(&self) -> usize {
        self.resources.len()
    }

    /// Whether there are no resources.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.resources.is_empty()
    }

    /// The earliest revision that any of the files states.
    pub(crate) fn oldest_export(&self) -> Option<u64> {
        self.sources.iter().filter_map(|source| source.exported).min()
    }

    /// The revision that the file of a resource states, if it is an export.
    pub(crate) fn exported_at(&self, resource_kind: ResourceKind, name: &Name) -> Option<u64> {
        self.sources.get(*self.source_of.get(&(resource_kind, name.clone()))?)?.exported
    }

    /// The name and text of each policy.
    pub(crate) fn policy_texts(&self) -> Vec<(&Name, &str)> {
        let texts = self.resources.iter().filter_map(|((_, name), resource)| match resource {
            Resource::Policy(text) => Some((name, &**text)),
            _ => None,
        });
        texts.collect()
    }

    /// The name to use in messages about all files together.
    pub fn name(&self) -> String {
        match self.sources.as_slice() {
            [] => String::new(),
            [only] => only.name.clone(),
            [first, rest @ ..] => format!("{} and {} more", first.name, rest.len()),
        }
    }

    /// Builds a diagnostic at a field such as a route's `paths[1]`, or at its nearest enclosing field. `offset` points
    /// into a policy's text.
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
        let source = self.source_of.get(&(resource_kind, name.clone())).and_then(|index| self.sources.get(*index));
        let Some(source) = source.filter(|source| source.positions.contains_key(&resource)) else {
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
    /// Builds a diagnostic at `position`, or else at the field or its nearest enclosing field.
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

    /// Maps a byte offset in a policy to a position in the file. Exact if the file holds the text verbatim (a `|`
    /// block, or a one-line scalar without escapes). Otherwise returns the start of the policy.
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
