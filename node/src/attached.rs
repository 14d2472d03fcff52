//! Reads the files that a resource file refers to, relative to it, for `quorate check` and `quorate dev`. `quoratectl`
//! has its own reader.

use resources::AttachedFile;
use std::{fs::File, io::Read, path::Path};

/// Larger than any schema or API description that a cluster accepts, so that an oversized one gets the more specific
/// error.
const BYTES_MAX: u64 = 8 * 1024 * 1024;

/// Reads the file that `resource_file` names as `path`.
///
/// # Errors
/// A message that says why the file cannot be read.
pub fn read(resource_file: &Path, path: &str) -> Result<AttachedFile, String> {
    let file = resource_file.parent().unwrap_or(Path::new("")).join(path);
    let name = file.display().to_string();
    let unreadable = |error| format!("{name} cannot be read: {error}");
    let mut text = String::new();
    let source = File::open(&file).map_err(unreadable)?;
    source.take(BYTES_MAX + 1).read_to_string(&mut text).map_err(unreadable)?;
    if text.len() as u64 > BYTES_MAX {
        Err(format!("{name} has more than {BYTES_MAX} bytes"))
    } else {
        Ok(AttachedFile { name, text })
    }
}
