//! Reads the files that a resource file refers to, relative to it, for `quorate check` and `quorate dev`. `quoratectl`
//! has its own reader.

use resources::AttachedFile;
use std::path::{Path, PathBuf};

/// Larger than any schema or API description that a cluster accepts, so that an oversized one gets the more specific
/// error.
const BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Reads the file that `resource_file` names as `path`.
///
/// # Errors
/// A message that says why the file cannot be read.
pub fn read(resource_file: &Path, path: &str) -> Result<AttachedFile, String> {
    let file = path_of(resource_file, path);
    let name = file.display().to_string();
    let text = units::text_file::open(&file, BYTES_MAX).map_err(|error| format!("{name} cannot be read: {error}"))?;
    Ok(AttachedFile { name, text })
}

/// Where the file is that `resource_file` names as `path`.
#[must_use]
pub fn path_of(resource_file: &Path, path: &str) -> PathBuf {
    resource_file.parent().unwrap_or(Path::new("")).join(path)
}
