//! What an upgrade from the previous release breaks. `upgrade/notes.rs` has a row for each break: its note in the
//! changelog, the checks that find it, and its case. `quorate check --upgrade` runs the checks on files, and
//! `finalize-upgrade` runs those that wait for it on the stored resources.
//!
//! A warning needs a step that ends it without the loss of a protection. If only some clients need that step, the note
//! stays open for the operator to judge.

mod find;
mod notes;
mod reviewed;
#[cfg(test)]
mod tests;

pub use notes::{COMMAND_NOTES, PREVIOUS_VERSION, TEXT_SECRETS};

use crate::{
    Diagnostic, ResourceFile,
    parse::path_of,
    resource_set::{Finding, ResourceSet},
};
use machine::{Feature, Registry, resource::Kind};
use notes::{OPT_OUTS, request_notes};
use reviewed::{AffectedFields, ReviewedResources};

/// One break.
#[derive(Debug)]
pub struct UpgradeNote {
    /// The name by which findings and the changelog refer to it.
    pub name: &'static str,
    /// The note in the changelog.
    pub text: NoteText,
    /// The test that shows the new behaviour.
    pub case: NoteCase,
    checks: &'static [NoteCheck],
    /// The feature from which requests can fail. `None` if an upgraded node suffices.
    waits_for: Option<Feature>,
}

/// What the changelog says of a break. Each text is Markdown, in whole sentences.
#[derive(Clone, Copy, Debug)]
pub struct NoteText {
    /// The heading under which it stands.
    pub topic: NoteTopic,
    /// The situation of the users that it affects.
    pub applies_if: &'static str,
    /// What the previous release does.
    pub before: &'static str,
    /// What this release does.
    pub now: &'static str,
    /// What those users must do, and when.
    pub step: &'static str,
}

/// The groups of notes, in the order of the changelog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoteTopic {
    /// Old feature levels.
    Levels,
    /// Issuers, and routes with several credentials.
    Tokens,
    /// API keys and secrets.
    Keys,
    /// Policies, and the routes that guard a path.
    Routes,
    /// The header rules of routes and upstreams.
    Headers,
    /// The gateway's cache, and caches in front of it.
    Caches,
    /// Balancing among targets, and among nodes.
    Balancing,
    /// Schemas and OpenAPI documents.
    Validation,
    /// Presets, other costs and MCP.
    Models,
    /// Quotas, their records, and suspensions.
    Limits,
    /// The Gateway API controller.
    Kubernetes,
    /// `quorate import`.
    Imports,
    /// Health and alerts.
    Monitoring,
    /// The other commands, and the admin API.
    Scripts,
}

/// Where a break is tested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoteCase {
    /// By requests during a rolling upgrade, in `tests/upgrade_notes`.
    Rolling,
    /// By the test in this file and of this name.
    Test(&'static str, &'static str),
}

/// One way to find a break.
#[derive(Clone, Copy, Debug)]
enum NoteCheck {
    /// An error of a plan whose field contains the first text, and whose message contains the second. Errors have no
    /// codes, so the note's case holds both texts to the planner's.
    Error(&'static str, &'static str),
    /// Fields that need this step.
    Warning(FieldFinder, &'static str),
    /// Fields at which only some traffic needs this step.
    Traffic(FieldFinder, &'static str),
    /// A step that no resource gives a hint of.
    Question(&'static str),
}

type FieldFinder = fn(&ReviewedResources<'_>) -> AffectedFields;

/// A note that files cannot decide.
#[derive(Debug)]
pub struct OpenNote {
    /// Who must do what, with the note's name.
    pub step: String,
    /// The only fields that it can concern, without messages. Empty if it can concern any.
    pub places: Vec<Diagnostic>,
}

/// What an operator must know of the stored resources before finalizing.
#[derive(Debug, Default)]
pub struct UpgradeFindings {
    /// The protections that do not apply as they are written.
    pub unprotected: Vec<Diagnostic>,
    /// The resources that finalizing makes stricter. One line for each.
    pub stricter: Vec<String>,
}

impl ResourceFile {
    /// The [errors](Self::offline_errors) of the files. One that this release adds names its note.
    #[must_use]
    pub fn upgrade_errors(&self) -> Vec<Diagnostic> {
        let mut errors = self.offline_errors();
        for error in &mut errors {
            let cause = checks().find(|(_, check)| match check {
                NoteCheck::Error(field, message) => error.field.contains(*field) && error.message.contains(*message),
                _ => false,
            });
            if let Some((note, _)) = cause {
                error.message = note.cited(&error.message);
            }
        }
        errors
    }

    /// The fields that need a step, each with its note.
    #[must_use]
    pub fn upgrade_warnings(&self) -> Vec<Diagnostic> {
        let all = ReviewedResources::of_file(self);
        let mut warnings = Vec::new();
        for (note, check) in checks() {
            if let NoteCheck::Warning(find, step) = check {
                warnings.extend(self.place_each(find(&all), &note.cited(step)));
            }
        }
        warnings
    }

    /// The notes that the files neither confirm nor rule out.
    #[must_use]
    pub fn open_notes(&self) -> Vec<OpenNote> {
        let all = ReviewedResources::of_file(self);
        let open = checks().filter_map(|(note, check)| match check {
            NoteCheck::Traffic(find, step) => {
                let places = self.place_each(find(&all), "");
                (!places.is_empty()).then(|| OpenNote { step: note.cited(step), places })
            }
            NoteCheck::Question(step) => Some(OpenNote { step: note.cited(step), places: Vec::new() }),
            NoteCheck::Error(..) | NoteCheck::Warning(..) => None,
        });
        open.collect()
    }

    fn place_each(&self, fields: AffectedFields, message: &str) -> Vec<Diagnostic> {
        let placed =
            fields.into_iter().map(|(kind, name, field)| self.place(kind, &name, &field, None, message.into()));
        placed.collect()
    }
}

impl UpgradeFindings {
    /// Parses all documents and visits all consumers, so run it as a job.
    #[must_use]
    pub fn of(registry: &Registry) -> Self {
        let unprotected = ResourceSet::unprotected(registry).into_iter().map(Finding::without_file).collect();
        let all = ReviewedResources::of_cluster(registry);
        let mut stricter = Vec::new();
        for (note, check) in checks().filter(|(note, _)| note.waits_for.is_some_and(|it| !registry.has(it))) {
            let (NoteCheck::Warning(find, step) | NoteCheck::Traffic(find, step)) = check else { continue };
            for (kind, name, field) in find(&all) {
                stricter.push(format!("{}: {}", path_of(kind, &name, &field), note.cited(step)));
            }
        }
        Self { unprotected, stricter }
    }
}

/// The feature level that a stored document needs, apart from its opt-outs. If those had to wait for the level, requests
/// would be rejected between finalizing and the next write.
#[must_use]
pub fn level_without_opt_outs(kind: Kind, bytes: &[u8]) -> u32 {
    let Ok(serde_json::Value::Object(mut fields)) = serde_json::from_slice(bytes) else {
        return crate::fields_level(kind, bytes);
    };
    fields.retain(|field, _| !OPT_OUTS.contains(&(kind, field.as_str())));
    crate::fields_level(kind, serde_json::Value::Object(fields).to_string().as_bytes())
}

impl UpgradeNote {
    /// A message that ends in the note's name.
    #[must_use]
    pub fn cited(&self, message: &str) -> String {
        format!("{message} [{}]", self.name)
    }

    const fn new(name: &'static str, case: NoteCase, text: NoteText) -> Self {
        Self { name, text, case, checks: &[], waits_for: None }
    }

    const fn found_by(self, checks: &'static [NoteCheck]) -> Self {
        Self { checks, ..self }
    }

    const fn since(self, feature: Feature) -> Self {
        Self { waits_for: Some(feature), ..self }
    }
}

fn checks() -> impl Iterator<Item = (&'static UpgradeNote, NoteCheck)> {
    request_notes().flat_map(|note| note.checks.iter().map(move |check| (note, *check)))
}
