//! Decides which resource file dev applies, at the start and after each save, and what it deletes.
//!
//! Dev deletes only resources that the same file defined when dev last applied it, so those created with `quoratectl`
//! stay. It never deletes a consumer: saving the file again could not bring its keys back.

use super::{
    DevError,
    example::ExampleOptions,
    home::{DevDirectory, Layout},
    operator::{DevOperator, place_text},
    say,
    source::{FileVersions, ResourceSource},
    warn,
};
use crate::command_line::Dev;
use pki::store::{Permissions, write};
use proto::admin::{ApplyReply, ResourceName};
use resources::ResourceKind;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt::Write, path::Path, time::Duration};

/// How often the watched files are checked. A save is applied when two checks in a row find the same versions, so that
/// a file is not read while an editor writes it.
const WATCH_PERIOD: Duration = Duration::from_millis(250);

/// What dev applied last. It is kept in the data directory for the next start.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct AppliedFile {
    /// The absolute path; empty if no file is known.
    file: String,
    /// The options that the example was last written for.
    example: ExampleOptions,
    /// The kind and name of each resource that the file has defined, and that dev has not deleted.
    resources: BTreeSet<(String, String)>,
}

/// The resources that the command line asks for.
pub(super) enum InitialResources {
    /// The file of `--config`.
    File(FileVersions, Box<ResourceSource>),
    /// The example, with `--upstream` and `--limit` if they are given.
    Example(ExampleOptions),
}

/// The resource file of this run.
pub(super) struct CurrentFile {
    pub versions: FileVersions,
    pub source: ResourceSource,
    /// Whether dev has just written the file for the user's options, and therefore prints it.
    pub is_shown: bool,
}

/// Applies resource files to dev's cluster.
pub(super) struct DevConfiguration<'d> {
    home: &'d DevDirectory,
    operator: &'d DevOperator,
    options: &'d Dev,
    applied: AppliedFile,
}

impl<'d> DevConfiguration<'d> {
    pub(super) fn new(home: &'d DevDirectory, operator: &'d DevOperator, options: &'d Dev) -> Result<Self, DevError> {
        Ok(Self { home, operator, options, applied: home.applied()? })
    }

    /// Whether the cluster has the example, with the echo servers as its upstreams.
    pub(super) fn has_echo_example(&self, layout: &Layout) -> bool {
        let is_example = self.file().is_none_or(|file| file == self.home.example_file());
        is_example && self.applied.example.upstream.is_none() && layout.echo.is_some()
    }

    /// The file that was applied last, in this run or an earlier one.
    fn file(&self) -> Option<&Path> {
        (!self.applied.file.is_empty()).then(|| Path::new(&self.applied.file))
    }

    /// Applies what the command line asks for. Returns the resource file of this run or else of the last one, if that
    /// can still be read.
    pub(super) async fn start(
        &mut self,
        initial: InitialResources,
        layout: &Layout,
        is_new: bool,
        is_watched: bool,
    ) -> Result<Option<CurrentFile>, DevError> {
        let (versions, source) = match initial {
            InitialResources::File(versions, source) => (versions, *source),
            InitialResources::Example(options) => {
                if let Some(written) = self.apply_example(options, layout, is_new).await? {
                    return Ok(Some(written));
                }
                // Only a regular file or a folder: the last run may have read a pipe.
                let last = self
                    .file()
                    .filter(|file| file.is_file() || file.is_dir())
                    .map(|file| ResourceSource::read(file, self.options));
                if !is_watched {
                    say("The resources are as the last run left them.\n");
                    let last = last.and_then(|(versions, source)| Some((versions, source.ok()?)));
                    return Ok(last.map(|(versions, source)| CurrentFile { versions, source, is_shown: false }));
                }
                let missing = "--watch: this folder has no resource file to watch: give --config FILE";
                let (versions, source) = last.ok_or_else(|| DevError::Options(missing.to_owned()))?;
                (versions, source?)
            }
        };
        let changes = self.apply(&source, is_watched).await?;
        if !is_new {
            say(&changes);
        }
        Ok(Some(CurrentFile { versions, source, is_shown: false }))
    }

    /// Writes and applies the example, if the cluster is new or the options differ from those of the last start.
    /// Otherwise the resources stay as the user left them, and the result is `None`.
    async fn apply_example(
        &mut self,
        given: ExampleOptions,
        layout: &Layout,
        is_new: bool,
    ) -> Result<Option<CurrentFile>, DevError> {
        let file = self.home.example_file();
        let is_given = given != ExampleOptions::default();
        let mut options = given.or(&self.applied.example);
        if !is_new && (!is_given || self.has_example(&options).await?) {
            return Ok(None);
        }
        options.allows_all_paths = options.upstream.is_some();
        let text = options.resources(layout)?;
        if let Ok(there) = std::fs::read_to_string(&file)
            && there != text
            && self.applied.example.resources(layout).ok().as_ref() != Some(&there)
        {
            let edited = self.home.keep_edited_example(&there)?;
            say(&format!("The options have changed. Your edits of the resource file are in {}\n", edited.display()));
        }
        write(&file, text.as_bytes(), Permissions::Readable)?;
        let (versions, source) = ResourceSource::read(&file, self.options);
        let source = source?;
        let is_shown = options != ExampleOptions::default();
        self.applied.example = options;
        let changes = self.apply(&source, true).await?;
        if !is_new {
            say(&changes);
        }
        Ok(Some(CurrentFile { versions, source, is_shown }))
    }

    /// Whether the example for these options is what dev applied last.
    async fn has_example(&self, options: &ExampleOptions) -> Result<bool, DevError> {
        match (self.file(), &options.upstream, &options.limit) {
            (Some(last), ..) => Ok(*options == self.applied.example && last == self.home.example_file()),
            // An earlier release kept no record, and had no `--limit`.
            (None, Some(url), None) => self.operator.has_target(url).await,
            (None, ..) => Ok(false),
        }
    }

    /// Applies a file, prints its warnings, and returns a line for each change. With `deletes`, the resources that were
    /// removed from the file are deleted in the same revision.
    async fn apply(&mut self, source: &ResourceSource, deletes: bool) -> Result<String, DevError> {
        let file = std::path::absolute(&source.path)
            .map_err(|error| DevError::File { file: source.path.clone(), source: error })?;
        let file = file.display().to_string();
        let names = source.parsed.resources.keys();
        let mut resources: BTreeSet<_> = names.map(|(kind, name)| (kind.to_string(), name.to_string())).collect();
        let earlier = self.applied.resources.iter().filter(|_| self.applied.file == file);
        let mut removed: Vec<(String, String)> = earlier.filter(|one| !resources.contains(*one)).cloned().collect();
        // An editor or a template that fails can leave an empty file.
        if deletes && resources.is_empty() && !removed.is_empty() {
            return Err(DevError::Options(format!("{}: defines no resources", source.path.display())));
        }
        if !deletes {
            resources.extend(removed.drain(..));
        }
        let (consumers, deleted): (Vec<_>, Vec<_>) =
            removed.into_iter().partition(|(kind, _)| kind == ResourceKind::Consumer.as_str());
        let deleted = deleted.into_iter().map(|(kind, name)| ResourceName { kind, name }).collect();
        let reply = self.operator.apply(source.request.clone(), deleted).await?;
        reply.warnings.iter().for_each(|place| warn(&place_text(place)));
        for (_, name) in consumers {
            warn(&format!(
                "the consumer {name} is no longer in the file, but is kept and its keys still work: delete it with \
                 `quoratectl consumers delete {name}`"
            ));
        }
        (self.applied.file, self.applied.resources) = (file, resources);
        self.home.save_applied(&self.applied)?;
        Ok(changes(&reply))
    }

    /// Applies `file` each time that it, or a file that it refers to, differs from `versions`. Ends only if dev can no
    /// longer write to its own folder.
    pub(super) async fn watch(&mut self, file: &Path, mut versions: FileVersions) -> DevError {
        let mut before = versions.clone();
        loop {
            tokio::time::sleep(WATCH_PERIOD).await;
            let now = versions.now();
            let is_saved = now != versions && now == before;
            before = now;
            if !is_saved {
                continue;
            }
            let (read, source) = ResourceSource::read(file, self.options);
            let applied = match source {
                Ok(source) => self.apply(&source, true).await,
                Err(error) => Err(error),
            };
            match applied {
                Ok(changes) if changes.is_empty() => say(&format!("Applied {}: no changes.\n", file.display())),
                Ok(changes) => say(&format!("Applied {}:\n{changes}", file.display())),
                // The outcome is unknown. The versions stay, so the file is applied again.
                Err(DevError::Unreachable(why)) => {
                    warn(&format!("{} may not be applied yet, trying again: {why}", file.display()));
                    continue;
                }
                Err(error @ DevError::Pki(_)) => return error,
                Err(error) => warn(&format!("{} was not applied, and nothing was changed:\n{error}", file.display())),
            }
            versions = read;
        }
    }
}

fn changes(reply: &ApplyReply) -> String {
    let mut text = String::new();
    for change in &reply.changes {
        let _ = writeln!(text, "  {} {} {}", change.action, change.kind, change.name);
    }
    text
}
