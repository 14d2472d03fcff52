//! Expands command-line paths into files, as `quorate check` does.

use crate::exit::Failure;
use std::path::PathBuf;

/// Expands the paths into files. `-` is passed through.
pub fn files(paths: &[PathBuf]) -> Result<Vec<PathBuf>, Failure> {
    units::folder::files(paths).map_err(|message| Failure::usage(message, ""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_folder_expands_to_its_resource_files_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir_all(at("b/.git")).unwrap();
        for name in ["c.yaml", "a.json", "b/z.yml", "b/.git/x.yaml", ".a.yaml.swp", ".hidden.yaml", "notes.md"] {
            fs::write(at(name), "").unwrap();
        }
        let other = at("notes.md");
        let found = files(&[dir.path().to_owned(), other.clone(), "-".into()]).unwrap();
        assert_eq!(found, [at("a.json"), at("b/z.yml"), at("c.yaml"), other, "-".into()]);
        std::os::unix::fs::symlink("..", at("b/up")).unwrap();
        assert!(files(&[dir.path().to_owned()]).unwrap_err().message.contains("too deep"));
    }

    #[test]
    fn an_empty_folder_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        assert!(files(&[dir.path().to_owned()]).unwrap_err().message.contains("no resource files"));
    }
}
