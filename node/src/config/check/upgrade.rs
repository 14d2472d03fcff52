//! `quorate check --upgrade`: says which steps resource files and node settings need for the upgrade from the previous
//! release. The notes and the checks of resources are in `resources::upgrade`.

use super::{FileErrors, check_settings, is_settings, one, parse, parse_resources, read_all, settle};
use crate::outside_file;
use clock::SystemClock;
use machine::cap::SECRET_BYTES_MAX;
use resources::{
    Diagnostic,
    upgrade::{COMMAND_NOTES, OpenNote, PREVIOUS_VERSION, TEXT_SECRETS},
};
use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
};
use units::variables::FileVariables;

/// Maximum depth of the folders of secret files, because symbolic links can form a cycle.
const DEPTH_MAX: usize = 8;

/// What an upgrade means for the files.
#[derive(Debug)]
pub struct UpgradeReport {
    errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
    open: Vec<OpenNote>,
    has_resources: bool,
    has_settings: bool,
}

/// Checks any mix of node settings, resource files and their folders. The resource files are read as one.
///
/// # Errors
/// A file cannot be read, the only resource file is empty, or node settings are invalid.
pub fn check(
    paths: &[PathBuf],
    variables: Option<&FileVariables>,
    clock: SystemClock,
) -> Result<UpgradeReport, FileErrors> {
    let paths = units::folder::files(paths, variables).map_err(|message| FileErrors(vec![message]))?;
    let (settings, files): (Vec<_>, Vec<_>) =
        read_all(&paths)?.into_iter().partition(|(path, text)| is_settings(path, text));
    // The shell leaves an empty file if the export has failed.
    if let [(path, text)] = files.as_slice()
        && text.trim().is_empty()
    {
        return Err(FileErrors(vec![format!("{} is empty: export the resources again", path.display())]));
    }
    let resources = parse_resources(&files, variables)?;
    let mut warnings = resources.upgrade_warnings();
    for (file, text) in &settings {
        check_settings(file, text, clock)?;
        let node = parse(file, text).and_then(settle).map_err(one)?;
        find_binary_secrets(&node.gateway.secret_files, DEPTH_MAX, &mut warnings);
    }
    Ok(UpgradeReport {
        errors: resources.upgrade_errors(),
        warnings,
        open: resources.open_notes(),
        has_resources: !files.is_empty(),
        has_settings: !settings.is_empty(),
    })
}

impl UpgradeReport {
    /// The last line of the report.
    ///
    /// # Errors
    /// The files need a step.
    pub fn verdict(&self) -> Result<String, String> {
        if self.needs_steps() {
            return Err(format!("the upgrade from {PREVIOUS_VERSION} is not safe yet: correct each error and warning"));
        }
        Ok(format!("These files need no step for the upgrade from {PREVIOUS_VERSION}."))
    }

    fn needs_steps(&self) -> bool {
        !self.errors.is_empty() || !self.warnings.is_empty()
    }
}

impl fmt::Display for UpgradeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.errors.iter().try_for_each(|error| writeln!(f, "error: {error}"))?;
        self.warnings.iter().try_for_each(|warning| writeln!(f, "warning: {warning}"))?;
        if self.needs_steps() {
            writeln!(f)?;
        }
        writeln!(f, "Only your traffic or your cluster can decide these notes of the changelog:")?;
        for note in &self.open {
            writeln!(f, "- {}", note.step)?;
            note.places.iter().try_for_each(|place| writeln!(f, "    {}", place.to_string().trim_end_matches(": ")))?;
        }
        let names = Vec::from_iter(COMMAND_NOTES.iter().map(|note| note.name)).join(", ");
        writeln!(f, "\nNo file shows these notes on commands, scripts and Kubernetes objects: {names}.\n")?;
        if !self.has_resources {
            writeln!(f, "No resources were checked: add an export.")?;
        }
        if !self.has_settings {
            writeln!(f, "No `file:` secrets were checked: add the settings of a node, on its machine.")?;
        }
        Ok(())
    }
}

/// Warns about each file at or below `path` that a node would no longer take as a secret.
fn find_binary_secrets(path: &Path, depth: usize, warnings: &mut Vec<Diagnostic>) {
    let problem = match fs::metadata(path) {
        Ok(found) if found.is_dir() && depth > 0 => match visible_entries(path) {
            Ok(entries) => return entries.iter().for_each(|entry| find_binary_secrets(entry, depth - 1, warnings)),
            Err(error) => unreadable(&error),
        },
        Ok(found) if found.is_file() => {
            let bytes_max = SECRET_BYTES_MAX + "\r\n".len();
            match outside_file::read_bounded(path, bytes_max) {
                Ok(bytes) if outside_file::as_text(&bytes).is_ok() => return,
                Ok(_) => "a secret must be text: save it as UTF-8, or write a binary key in Base64".to_owned(),
                // The previous release did not take it either.
                Err(_) if found.len() > bytes_max as u64 => return,
                Err(error) => unreadable(&error),
            }
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => unreadable(&error),
        Ok(_) | Err(_) => return,
    };
    let file = path.display().to_string();
    let message = TEXT_SECRETS.cited(&problem);
    warnings.push(Diagnostic { file, line: 0, column: 0, field: String::new(), message });
}

/// Leaves out hidden entries, because Kubernetes keeps a second copy of each mounted secret in them.
fn visible_entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries = fs::read_dir(folder)?.map(|entry| entry.map(|it| it.path())).collect::<io::Result<Vec<_>>>()?;
    entries.retain(|path| !path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.')));
    entries.sort();
    Ok(entries)
}

fn unreadable(error: &dyn fmt::Display) -> String {
    format!("cannot be checked ({error}): run the check as the node's user")
}
