//! Owners as a resource file and a request name them. `plan/ownership.rs` decides what an owner may change.

use crate::{
    ResourceKind,
    document::Resource,
    read::{DocumentReader, Path},
    tree::{Value, YamlNode},
};
use machine::{Name, Registry, owner::Ownable};
use std::collections::BTreeMap;

/// The section of a resource file that lists the resources of each owner.
pub(crate) const SECTION: &str = "owners";

/// On whose behalf a file is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnerClaim {
    /// Every resource may be changed, and keeps its owner.
    Keep,
    /// The file's resources belong to `owner` afterwards, unless the file itself names their owner.
    As {
        /// `None` for no owner.
        owner: Option<Name>,
        /// Whether that includes the resources that have another owner now.
        take_over: bool,
    },
}

impl OwnerClaim {
    /// The claim of a request that names no owner.
    pub const NONE: Self = Self::As { owner: None, take_over: false };

    /// The owner whose resources a prune deletes.
    #[must_use]
    pub const fn owner(&self) -> Option<&Name> {
        match self {
            Self::Keep => None,
            Self::As { owner, .. } => owner.as_ref(),
        }
    }
}

/// The owner of a resource, if it has one.
#[must_use]
pub fn owner_of<'r>(registry: &'r Registry, resource_kind: ResourceKind, name: &Name) -> Option<&'r Name> {
    registry.owners.get(&ownable(resource_kind, name))
}

pub(crate) fn ownable(resource_kind: ResourceKind, name: &Name) -> Ownable {
    match resource_kind {
        ResourceKind::Consumer => Ownable::Consumer(name.clone()),
        ResourceKind::Document(kind) => Ownable::Document(kind, name.clone()),
    }
}

/// The `owners` section of an export.
pub(crate) fn section(registry: &Registry) -> BTreeMap<&Name, Vec<String>> {
    let mut section: BTreeMap<&Name, Vec<String>> = BTreeMap::new();
    for (resource, owner) in &registry.owners {
        let is_exported = match resource {
            Ownable::Consumer(_) => true,
            Ownable::Document(kind, name) => {
                registry.document(*kind, name).is_some_and(|it| crate::resource_set::stored(*kind, name, it).is_ok())
            }
        };
        if is_exported {
            section.entry(owner).or_default().push(resource.to_string());
        }
    }
    section
}

impl DocumentReader<'_> {
    /// Reads the `owners` section of a file that defines `resources`. An entry for a resource that the file does not
    /// define is skipped, so that removing a resource from an export takes one edit.
    pub(crate) fn owners(
        &mut self,
        root: &YamlNode,
        resources: &[(ResourceKind, Name, Resource)],
    ) -> BTreeMap<(ResourceKind, Name), Name> {
        let mut owners = BTreeMap::new();
        let Value::Map(sections) = &root.value else { return owners };
        let Some(section) = sections.iter().find(|section| section.key == SECTION) else { return owners };
        let path = Path::Key(&Path::Root, SECTION);
        for entry in self.entries(&section.value, &path).unwrap_or_default() {
            let path = Path::Key(&path, &entry.key);
            let Ok(owner) = Name::new(&entry.key) else {
                self.wrong(entry.key_position, &path, machine::name::InvalidName.to_string());
                continue;
            };
            // Not `Self::list`, whose bound is far below the number of consumers.
            let Value::List(items) = &entry.value.value else {
                self.wrong(
                    entry.value.position,
                    &path,
                    format!("must be a list, not {}", entry.value.value.describe()),
                );
                continue;
            };
            for (index, item) in items.iter().enumerate() {
                let path = Path::Item(&path, index);
                let Some(resource) = self.parsed(item, &path, reference) else { continue };
                if let Some(first) = owners.insert(resource, owner.clone()) {
                    self.wrong(item.position, &path, format!("is also listed for {first}: a resource has one owner"));
                }
            }
        }
        let defined = resources.iter().map(|(resource_kind, name, _)| (*resource_kind, name.clone()));
        defined.filter_map(|resource| owners.remove_entry(&resource)).collect()
    }
}

/// Parses `route/orders`.
fn reference(text: &str) -> Result<(ResourceKind, Name), String> {
    let (kind, name) = text.split_once('/').ok_or("write the kind and the name of a resource, such as route/orders")?;
    let kind = kind.parse().map_err(|error: crate::UnknownResourceKind| error.to_string())?;
    Ok((kind, Name::new(name).map_err(|error| error.to_string())?))
}
