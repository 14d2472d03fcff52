//! Files that a resource file references: `schemas: { order: { file: order.json } }`, `certificates: { shop: { chain: {
//! file: shop.pem } } }`. Paths are relative to the resource file. The files are read here because the cluster has no
//! access to them.

use crate::exit::Failure;
use crate::file;
use proto::admin::AttachedFile;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use units::variables::{FileVariables, VARIABLES_BYTES_MAX};

/// The sections of a resource file that can reference other files.
#[derive(Deserialize)]
struct FileReferences {
    #[serde(default)]
    schemas: BTreeMap<String, Value>,
    #[serde(default)]
    apis: BTreeMap<String, Value>,
    #[serde(default)]
    certificates: BTreeMap<String, Value>,
}

/// Reads all files that a resource file references, up to `left` bytes in total.
pub fn read(
    resource_file: &Path,
    text: &str,
    variables: Option<&FileVariables>,
    left: &mut u64,
) -> Result<Vec<AttachedFile>, Failure> {
    let folder = resource_file.parent().unwrap_or(Path::new(""));
    let mut files = Vec::new();
    let mut filled_left = VARIABLES_BYTES_MAX;
    for path in named(text) {
        // The cluster reports an unknown variable, with its position.
        let Ok(path) = variables.map_or_else(|| Ok(path.clone()), |it| it.fill(&path, &mut filled_left)) else {
            continue;
        };
        let (text, name) = file::read_text(&folder.join(&path), *left)?;
        *left = left.saturating_sub(text.len() as u64);
        files.push(AttachedFile { path, name, text });
    }
    Ok(files)
}

/// The referenced paths. Empty if the text does not parse: the cluster reports that error.
fn named(text: &str) -> BTreeSet<String> {
    // Most files reference none, and parsing a large file is slow.
    if !text.contains("file") || !["schemas", "apis", "certificates"].iter().any(|section| text.contains(section)) {
        return BTreeSet::new();
    }
    let options = serde_saphyr::options! { strict_booleans: true, budget: None };
    let Ok(naming) = serde_saphyr::from_str_with_options::<FileReferences>(text, options) else {
        return BTreeSet::new();
    };
    let file = |schema: &Value| match schema.as_object() {
        Some(fields) if fields.len() == 1 => fields.get("file")?.as_str().map(str::to_owned),
        _ => None,
    };
    let chains = naming.certificates.values().filter_map(|certificate| certificate.get("chain"));
    naming.schemas.values().chain(naming.apis.values()).chain(chains).filter_map(file).collect()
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
