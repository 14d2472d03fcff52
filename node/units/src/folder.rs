//! Expands command-line paths into files. A folder expands recursively to its resource files, sorted by name.

mod references;

pub use references::references;

use crate::{text_file, variables::FileVariables};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

/// Maximum size of all files of a command, equal to the cluster's limit.
const TOGETHER_MIB_MAX: u64 = 64;

/// Maximum files per command, equal to the cluster's limit.
const FILES_MAX: usize = 1_000;
/// Maximum folder depth, because symbolic links can form a cycle.
const DEPTH_MAX: usize = 16;
/// Extensions of the resource files in a folder. A file named explicitly may have any name.
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];

/// Expands the paths into files. `-` is passed through. A folder's file that another one names, such as a schema, is
/// left out.
///
/// # Errors
/// A folder cannot be read, has no resource files, or has too many or too large ones.
pub fn files(paths: &[PathBuf], variables: Option<&FileVariables>) -> Result<Vec<PathBuf>, String> {
    let mut files = listed(paths)?;
    let bytes: u64 = files.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum();
    if files.len() > 1 && bytes > TOGETHER_MIB_MAX << 20 {
        return Err(format!(
            "the files have {bytes} bytes together (maximum {TOGETHER_MIB_MAX} MiB): apply them in parts"
        ));
    }
    if files != paths {
        let named: BTreeSet<PathBuf> = files.iter().flat_map(|file| named_by(file, variables)).collect();
        files.retain(|file| paths.contains(file) || !file.canonicalize().is_ok_and(|file| named.contains(&file)));
    }
    Ok(files)
}

/// Like [`files`], but it reads no file, and so leaves none out.
///
/// # Errors
/// A folder cannot be read, or has no or too many resource files.
pub fn listed(paths: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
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

/// The other files that a file names. Its own errors are reported when it is read as a resource file.
fn named_by(file: &Path, variables: Option<&FileVariables>) -> Vec<PathBuf> {
    // A pipe can be read only once.
    let text = file.is_file().then(|| text_file::open(file, TOGETHER_MIB_MAX << 20).ok()).flatten().unwrap_or_default();
    let (folder, own) = (file.parent().unwrap_or(Path::new("")), file.canonicalize().ok());
    let named = references(&text, variables).into_iter().filter_map(|path| folder.join(path).canonicalize().ok());
    named.filter(|path| Some(path) != own.as_ref()).collect()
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
        // The link may stand for a folder that is not checked out, whose resources --prune would delete.
        let target = path
            .metadata()
            .map_err(|error| format!("{} cannot be read: {error}; repair or remove it", path.display()))?;
        if target.is_dir() {
            add_folder(&path, depth - 1, files)?;
        } else if path
            .extension()
            .is_some_and(|extension| EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)))
        {
            if files.len() == FILES_MAX {
                return Err(format!("{} contains more than {FILES_MAX} files", folder.display()));
            }
            files.push(path);
        }
    }
    Ok(())
}
