//! Expands command-line paths into files. A folder expands recursively to its resource files, sorted by name.

use std::path::{Path, PathBuf};

/// Maximum files per command, equal to the cluster's limit.
const FILES_MAX: usize = 1_000;
/// Maximum folder depth, because symbolic links can form a cycle.
const DEPTH_MAX: usize = 16;
/// Extensions of the resource files in a folder. A file named explicitly may have any name.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Expands the paths into files. `-` is passed through.
///
/// # Errors
/// A folder cannot be read, has no resource files, or has too many.
pub fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut files = Vec::new();
    for path in paths {
        if !path.is_dir() {
            files.push(path.clone());
            continue;
        }
        let before = files.len();
        add_folder(path, DEPTH_MAX, &mut files)?;
        // An empty folder may be a failed checkout, and with --prune it would mean "delete everything".
        if files.len() == before {
            return Err(format!("{} contains no resource files (*.yaml, *.yml, *.json)", path.display()));
        }
    }
    Ok(files)
}

fn add_folder(folder: &Path, depth: usize, files: &mut Vec<PathBuf>) -> Result<(), String> {
    let unreadable = |error| format!("{} cannot be read: {error}", folder.display());
    if depth == 0 {
        return Err(format!("{} is nested too deeply: check for a symbolic link to a parent folder", folder.display()));
    }
    let entries = std::fs::read_dir(folder).map_err(unreadable)?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>().map_err(unreadable)?;
    paths.sort();
    for path in paths {
        // Skip the hidden files that editors, git and Kubernetes create.
        if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('.')) {
            continue;
        }
        if path.is_dir() {
            add_folder(&path, depth - 1, files)?;
        } else if path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|known| extension == *known)) {
            if files.len() == FILES_MAX {
                return Err(format!("{} contains more than {FILES_MAX} files", folder.display()));
            }
            files.push(path);
        }
    }
    Ok(())
}
