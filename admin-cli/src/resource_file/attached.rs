//! Files that a resource file references: `schemas: { order: { file: order.json } }`, `certificates: { shop: { chain: {
//! file: shop.pem } } }`. Paths are relative to the resource file. The files are read here because the cluster has no
//! access to them.

use crate::exit::Failure;
use crate::file;
use proto::admin::AttachedFile;
use std::path::Path;
use units::variables::FileVariables;

/// Reads all files that a resource file references, up to `left` bytes in total.
pub fn read(
    resource_file: &Path,
    text: &str,
    variables: Option<&FileVariables>,
    left: &mut u64,
) -> Result<Vec<AttachedFile>, Failure> {
    let folder = resource_file.parent().unwrap_or(Path::new(""));
    let mut files = Vec::new();
    for path in units::folder::references(text, variables) {
        let (text, name) = file::read_text(&folder.join(&path), *left)?;
        *left = left.saturating_sub(text.len() as u64);
        files.push(AttachedFile { path, name, text });
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attached_paths_are_relative_to_the_resource_file() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("order.json"), "{}").unwrap();
        let text = "routes: {a: {paths: [/a], policies: off}}\nschemas: {b: {type: object, file: no}}\napis: {a: {file: order.json}}";
        let mut left = 100;
        let files = read(&dir.path().join("shop.yaml"), text, None, &mut left).unwrap();
        assert_eq!((files.len(), &*files[0].path, &*files[0].text, left), (1, "order.json", "{}", 98));
        let chain = "certificates: {a: {chain: {file: order.json}, key: secret:a}, b: {chain: text}}";
        assert_eq!(read(&dir.path().join("shop.yaml"), chain, None, &mut left).unwrap().len(), 1);
        assert!(read(Path::new("shop.yaml"), &text.replace("order.json", "none.json"), None, &mut left).is_err());
        assert!(read(Path::new("shop.yaml"), "schemas: [file", None, &mut left).unwrap().is_empty());
    }
}
