//! The files that a resource file names, such as schemas and certificate chains.

use crate::variables::{FileVariables, VARIABLES_BYTES_MAX};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The sections of a resource file that can reference other files. Each may be missing or empty.
#[derive(Deserialize)]
struct FileReferences {
    schemas: Option<BTreeMap<String, Value>>,
    apis: Option<BTreeMap<String, Value>>,
    certificates: Option<BTreeMap<String, Value>>,
}

/// The paths that a resource file names, relative to it. One with an unknown variable is left out: the file's parser
/// reports that, with its position.
#[must_use]
pub fn references(text: &str, variables: Option<&FileVariables>) -> Vec<String> {
    let mut bytes_left = VARIABLES_BYTES_MAX;
    let fill = |path: String| match variables {
        Some(variables) => variables.fill(&path, &mut bytes_left).ok(),
        None => Some(path),
    };
    named(text).into_iter().filter_map(fill).collect()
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
    let [schemas, apis, certificates] =
        [naming.schemas, naming.apis, naming.certificates].map(Option::unwrap_or_default);
    let chains = certificates.values().filter_map(|certificate| certificate.get("chain"));
    schemas.values().chain(apis.values()).chain(chains).filter_map(file).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_empty_section_hides_no_reference() {
        assert_eq!(super::references("apis:\nschemas: { a: { file: a.json } }\ncertificates:\n", None), ["a.json"]);
    }
}
