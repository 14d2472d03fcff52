//! The one budget for work that is out of proportion to its input.
//!
//! Most of a resource file costs time and memory in proportion to its length, and is not charged. The rest is a
//! product: hosts times paths, the automaton of an expression, what a schema refers to, the copies that an alias makes.
//! Such work is estimated in bytes before it is done. Reading a file charges a [`WorkBudget`] for what it builds. A plan
//! gets its budget only from [`WorkBudget::for_plan`], which first checks what every node would hold afterwards
//! ([`CostLedger`]), so many small changes cannot add up to more than one large one.
//!
//! Stored documents are never refused. `work_grows_no_faster_than_the_file_or_the_budget` searches for products that
//! are not charged.

#[cfg(test)]
mod growth;
mod ledger;
mod memory;
#[cfg(test)]
mod tests;

pub(crate) use ledger::{CostLedger, DocumentCost};
pub use memory::{MemoryClaim, NO_MEMORY};

use crate::{
    Diagnostic, Removal, ResourceFile, ResourceKind,
    document::Resource,
    parse::path_of,
    resource_set::ResourceIndex,
    tree::{Value, YamlNode},
};
use machine::{Registry, resource::Kind};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};
use validation::CompileBudget;

/// Maximum charge for reading the files of one call, and for all documents of a cluster.
pub(crate) const BYTES_MAX: usize = 256 * 1024 * 1024;
/// Maximum steps of one plan for warnings that compare routes in pairs. A step takes some nanoseconds. 10,000 routes in
/// groups of 256 take about a fifth.
const STEPS_MAX: usize = 20_000_000;
/// Memory of a byte of text, which is read, stored as JSON and shown as a difference.
const TEXT_BYTES: usize = 16;
/// The same for a value.
const VALUE_BYTES: usize = 512;
/// Memory of a byte of a policy while it is parsed.
const POLICY_BYTES: usize = 256;

/// What one call may still take.
#[derive(Debug)]
pub struct WorkBudget {
    /// `None` once a charge was refused.
    bytes_left: Option<usize>,
    steps_left: usize,
    /// Schemas and APIs are compiled one at a time and dropped, so their charges do not add to the others here.
    pub(crate) descriptions: CompileBudget,
    /// The files that resources have named.
    attached: BTreeSet<String>,
    /// The resources of each kind so far.
    counts: BTreeMap<ResourceKind, usize>,
    pub(crate) memory: MemoryClaim,
}

impl Default for WorkBudget {
    fn default() -> Self {
        let (descriptions, attached) = (CompileBudget::default(), BTreeSet::new());
        Self {
            bytes_left: Some(BYTES_MAX),
            steps_left: STEPS_MAX,
            descriptions,
            attached,
            counts: BTreeMap::new(),
            memory: MemoryClaim::default(),
        }
    }
}

impl WorkBudget {
    /// The budget for reading a stored document, which must load whichever release accepted it.
    pub(crate) fn for_stored() -> Self {
        Self { bytes_left: Some(usize::MAX), ..Self::default() }
    }

    /// The budget for reading the files of a call.
    pub(crate) fn for_files(memory: MemoryClaim) -> Self {
        Self { memory, ..Self::default() }
    }

    /// The budget for planning a change. `index` is that of `registry`, if there is one.
    ///
    /// # Errors
    /// The change takes the cluster above [`BYTES_MAX`], or further above it. The error names the largest cause.
    pub(crate) fn for_plan(
        index: Option<&ResourceIndex>,
        registry: &Registry,
        file: &ResourceFile,
        removal: &Removal,
    ) -> Result<Self, Diagnostic> {
        let written = file.resources.iter().filter_map(|((resource_kind, name), resource)| {
            let ResourceKind::Document(kind) = *resource_kind else { return None };
            Some(((kind, name.clone()), DocumentCost::of_written(resource, registry.document(kind, name))?))
        });
        let written: Vec<_> = written.collect();
        if written.iter().all(|(_, cost)| cost.is_free()) {
            return Ok(Self::default());
        }
        let index = index.map_or_else(|| Cow::Owned(ResourceIndex::default().following(registry)), Cow::Borrowed);
        let (before, mut after) = (&index.costs, index.costs.clone());
        let stored = registry.documents.keys().take_while(|_| *removal != Removal::Nothing);
        for key in stored.filter(|(kind, name)| removal.removes(file, ResourceKind::Document(*kind), name)) {
            after.set(key, None);
        }
        written.iter().for_each(|(key, cost)| after.set(key, Some(cost.clone())));
        if after.total(BYTES_MAX) <= BYTES_MAX {
            return Ok(Self::default());
        }
        let held = before.total(usize::MAX);
        if after.total(held) <= held {
            return Ok(Self::default());
        }
        let growth = written.iter().map(|(key, _)| {
            let (bytes, field) = after.largest_part(key);
            (bytes.saturating_sub(before.largest_part(key).0), std::cmp::Reverse(key), field)
        });
        let Some((_, std::cmp::Reverse((kind, name)), field)) = growth.max() else { return Ok(Self::default()) };
        // Above the budget, the smallest addition is refused, and the cause is what the cluster stores.
        let stored = before.largest().filter(|_| held > BYTES_MAX);
        let stored = stored.map(|key| (before.largest_part(&key).1, key));
        let cause = stored.as_ref().map_or((*kind, field), |(field, (kind, _))| (*kind, *field));
        let remedy = match cause {
            (Kind::Route, "paths") => {
                "each host has its own copy of each path, so use `*.domain`, `{name}` or `{*rest}`"
            }
            (Kind::Route, "match") => {
                "use smaller repetition counts, lists of values, or the same expression in many routes"
            }
            _ => {
                "replace counted repetitions in patterns by maxLength, and share large schemas with nothing but a $ref"
            }
        };
        let (budget, held) = (BYTES_MAX >> 20, held >> 20);
        let message = match stored {
            Some((field, (kind, name))) => format!(
                "this adds to the cluster's resources, which already exceed the compile budget of {budget} MiB (they \
                 use {held} MiB). The largest is {}: {remedy}, or delete it",
                path_of(ResourceKind::Document(kind), &name, field)
            ),
            None => format!(
                "the cluster's resources would exceed the compile budget of {budget} MiB (they use {held} MiB now), \
                 and this is a main cause: {remedy}, or delete other resources"
            ),
        };
        Err(file.place(ResourceKind::Document(*kind), name, field, None, message))
    }

    /// Whether a charge was refused. Reading then stops, because all further errors would say the same.
    pub(crate) const fn is_spent(&self) -> bool {
        self.bytes_left.is_none()
    }

    pub(crate) fn spend_on_expression(&mut self, bytes: usize) -> Result<(), String> {
        let remedy = "use smaller repetition counts, lists of values, or the same expression in many routes";
        self.spend(bytes, "regular expressions", remedy)
    }

    /// Charges what aliases have added to a text of `bytes` bytes.
    pub(crate) fn spend_on_aliases(&mut self, root: &YamlNode, bytes: usize) -> Result<(), String> {
        let (values, _, text) = expanded_size(root);
        // Without aliases, a value and a byte of text each take at least a byte.
        self.spend_on_copies(values.saturating_sub(bytes) * VALUE_BYTES + text.saturating_sub(bytes) * TEXT_BYTES)
    }

    /// Claims the memory for a tree whose aliases and variables are expanded.
    pub(crate) fn spend_on_tree(&mut self, root: &YamlNode) -> Result<(), String> {
        let (values, keys, text) = expanded_size(root);
        if self.memory.take_tree(values + keys, text) { Ok(()) } else { self.end(NO_MEMORY.to_owned()) }
    }

    /// Counts the resources of a section, before they are read.
    pub(crate) fn spend_on_section(&mut self, kind: ResourceKind, resources: usize) -> Result<(), String> {
        let count = self.counts.entry(kind).or_default();
        *count += resources;
        if *count <= kind.count_max() { Ok(()) } else { self.end(crate::tree::too_many(kind.count_max())) }
    }

    /// Claims the memory for planning a resource.
    pub(crate) fn spend_on_resource(&mut self, resource: &Resource) -> Result<(), String> {
        if self.memory.take_resource(resource) { Ok(()) } else { self.end(NO_MEMORY.to_owned()) }
    }

    fn end(&mut self, message: String) -> Result<(), String> {
        self.bytes_left = None;
        Err(message)
    }

    /// Charges what aliases have added to the policies of a text of `bytes` bytes.
    pub(crate) fn spend_on_policies<'r>(
        &mut self,
        resources: impl Iterator<Item = &'r Resource>,
        bytes: usize,
    ) -> Result<(), String> {
        let length = |resource: &Resource| if let Resource::Policy(text) = resource { text.len() } else { 0 };
        self.spend_on_copies(resources.map(length).sum::<usize>().saturating_sub(bytes) * POLICY_BYTES)
    }

    /// Charges the copies that Cedar makes of parts of a policy.
    pub(crate) fn spend_on_policy(&mut self, text: &str) -> Result<(), String> {
        let remedy = "each `is` in the left operand of another doubles the work, so test them one after another";
        self.spend(policy::copied_bytes(text).saturating_mul(POLICY_BYTES), "policies", remedy)
    }

    /// Charges a file that a resource names, unless this is its first use.
    pub(crate) fn spend_on_attached(&mut self, name: &str, bytes: usize) -> Result<(), String> {
        if self.attached.insert(name.to_owned()) {
            return Ok(());
        }
        self.spend(bytes * TEXT_BYTES, "repeated files", "name each file once, and let routes share that resource")
    }

    /// Counts steps before they are taken. `None` if too few are left.
    pub(crate) fn take_steps(&mut self, steps: usize) -> Option<()> {
        self.steps_left = self.steps_left.checked_sub(steps)?;
        Some(())
    }

    fn spend_on_copies(&mut self, bytes: usize) -> Result<(), String> {
        self.spend(bytes, "copies that aliases make", "write the values out, or split the file and apply it in parts")
    }

    fn spend(&mut self, bytes: usize, what: &str, remedy: &str) -> Result<(), String> {
        self.bytes_left = self.bytes_left.and_then(|left| left.checked_sub(bytes));
        match self.bytes_left {
            Some(_) => Ok(()),
            None => {
                Err(format!("the {what} up to here exceed the compile budget of {} MiB: {remedy}", BYTES_MAX >> 20))
            }
        }
    }
}

/// The values in a tree, its keys, and the bytes of its text.
pub(crate) fn expanded_size(node: &YamlNode) -> (usize, usize, usize) {
    let add = |sum: (usize, usize, usize), (values, keys, text): (usize, usize, usize)| {
        (sum.0 + values, sum.1 + keys, sum.2 + text)
    };
    match &node.value {
        Value::Text(text) | Value::Number(text) => (1, 0, text.len()),
        Value::List(items) => items.iter().map(expanded_size).fold((1, 0, 0), add),
        Value::Map(entries) => {
            entries.iter().map(|entry| add((0, 1, entry.key.len()), expanded_size(&entry.value))).fold((1, 0, 0), add)
        }
        Value::Null | Value::Bool(_) | Value::Integer(_) => (1, 0, 0),
    }
}
