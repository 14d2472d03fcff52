//! The files that a resource file names, such as schemas and certificate chains.

use crate::variables::{FileVariables, VARIABLES_BYTES_MAX};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The sections of a resource file that can reference other files. Each may be missing or empty.
#[derive(Deserialize)]
struct FileReferences {
    schemas: NamedDocuments,
    apis: NamedDocuments,
    certificates: NamedDocuments,
    issuers: NamedDocuments,
    listeners: NamedDocuments,
    upstreams: NamedDocuments,
}

type NamedDocuments = Option<BTreeMap<String, Value>>;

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
    if !has_file_key(text) {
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
    // Where a resource may name a file, as JSON pointers. `every_pem_field_takes_a_file` compares them with the fields.
    let places: [(NamedDocuments, &[&str]); 6] = [
        (naming.schemas, &[""]),
        (naming.apis, &[""]),
        (naming.certificates, &["/chain", "/acme/ca"]),
        (naming.issuers, &["/ca", "/saml", "/public_keys"]),
        (naming.listeners, &["/client_ca"]),
        (naming.upstreams, &["/ca"]),
    ];
    let mut paths = BTreeSet::new();
    for (section, pointers) in places {
        for resource in section.unwrap_or_default().values() {
            for value in pointers.iter().filter_map(|pointer| resource.pointer(pointer)) {
                let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
                paths.extend(items.iter().filter_map(file));
            }
        }
    }
    paths
}

/// Whether the text has the word `file` before a colon, unlike `profile:` or `/files`.
fn has_file_key(text: &str) -> bool {
    text.match_indices("file").any(|(at, word)| {
        let (before, after) = (text.get(..at).unwrap_or_default(), text.get(at + word.len()..).unwrap_or_default());
        !before.ends_with(char::is_alphanumeric) && after.trim_start_matches(['"', '\'']).trim_start().starts_with(':')
    })
}

#[cfg(test)]
mod tests {
    use super::references;

    #[test]
    fn an_empty_section_hides_no_reference() {
        assert_eq!(references("apis:\nschemas: { a: { file: a.json } }\ncertificates:\n", None), ["a.json"]);
    }

    #[test]
    fn only_fields_that_take_a_file_name_one() {
        let text = "upstreams:\n  7: { ca: &ca { 'file' : a.pem }, host: { file: b } }\n  b: { ca: *ca }\n\
                    issuers: { a: { shared_secret: { file: c }, public_keys: [{ kty: OKP }, { file: d.pem }] } }\n";
        assert_eq!(references(text, None), ["a.pem", "d.pem"]);
    }
}
