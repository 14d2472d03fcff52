//! Fields that take PEM: the text itself, or `{ file: ca.pem }`. The command reads that file and sends it along, so a
//! node never opens the path. Only the text is stored.

use super::{DocumentReader, Path};
use crate::{
    kind::schema::file_of,
    tree::{Value, YamlNode},
};

impl DocumentReader<'_> {
    /// Reads a field of the shape `Pem`. The errors of `check` must not quote the text: the wrong file may hold a secret.
    pub(crate) fn pem(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        check: impl FnOnce(&str) -> Result<String, String>,
    ) -> Option<String> {
        let (Some(attached), Some(name)) = (self.attached, file_of(node)) else {
            if matches!(node.value, Value::Map(_)) {
                self.wrong(node.position, path, "must be PEM text, or name a file: { file: PATH }");
                return None;
            }
            return self.parsed(node, path, check);
        };
        let path = Path::Key(path, "file");
        let file = self.parsed(name, &path, attached)?;
        let checked = self.budget.spend_on_attached(&file.name, file.text.len()).and_then(|()| check(&file.text));
        checked.map_err(|message| self.wrong(name.position, &path, message)).ok()
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        AttachedFile,
        field::{FieldShape, tables},
    };
    use serde_json::{Value, json};
    use std::collections::BTreeMap;

    /// The path of each value of the shape `Pem`. `a` stands for a name, and `[]` for an item of a list.
    fn pem_paths(shape: &FieldShape, path: &str) -> Vec<String> {
        match shape {
            FieldShape::Pem => vec![path.to_owned()],
            FieldShape::List(item) => pem_paths(item, &format!("{path}[]")),
            FieldShape::Map(item) => pem_paths(item, &format!("{path}.a")),
            FieldShape::Either(shapes) => shapes.iter().flat_map(|shape| pem_paths(shape, path)).collect(),
            FieldShape::Table(table) => table
                .fields
                .iter()
                .flat_map(|field| pem_paths(&field.shape, &format!("{path}.{}", field.name)))
                .collect(),
            _ => Vec::new(),
        }
    }

    /// A valid resource file with this value at the path.
    fn file_with(path: &str, value: &Value) -> Value {
        let issuer = |field: &str, value: Value| json!({ "issuers": { "a": { "issuer": "https://a.test", "audiences": ["a"], field: value } } });
        match path {
            ".upstreams.a.ca" => json!({ "upstreams": { "a": { "targets": ["https://a.test"], "ca": value } } }),
            ".listeners.a.client_ca" => json!({ "listeners": { "a": { "port": 1, "tls": true, "client_ca": value } } }),
            ".issuers.a.ca" => issuer("ca", value.clone()),
            ".issuers.a.saml" => issuer("saml", value.clone()),
            ".issuers.a.public_keys[]" => issuer("public_keys", json!([value])),
            ".certificates.a.chain" => json!({ "certificates": { "a": { "chain": value, "key": "secret:a" } } }),
            ".certificates.a.acme.ca" => json!({ "certificates": { "a": {
                "acme": { "domains": ["a.example.com"], "terms_agreed": true, "ca": value },
            } } }),
            _ => panic!("add an example for {path}"),
        }
    }

    fn certificate() -> String {
        let lines = include_str!("../../tests/resource_files/https_certificates.yaml").lines().map(str::trim);
        let lines = lines.skip_while(|line| !line.starts_with("-----BEGIN"));
        let lines: Vec<&str> = lines.take_while(|line| !line.starts_with("-----END")).collect();
        format!("{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    }

    /// The stored form, or the errors. Like `quoratectl`, it sends only the files that `references` finds.
    fn read(file: &Value, contents: &str) -> Result<String, String> {
        let text = file.to_string();
        let sent: BTreeMap<String, &str> =
            units::folder::references(&text, None).into_iter().map(|path| (path, contents)).collect();
        let attached = |_: &str, path: &str| {
            Ok(AttachedFile { name: path.to_owned(), text: (*sent.get(path).ok_or("was not sent")?).to_owned() })
        };
        let file = crate::parse_all([("f", text.as_str())], attached);
        file.map(|file| file.resources.values().map(|one| one.json()).collect()).map_err(|all| format!("{all:?}"))
    }

    #[test]
    fn every_pem_field_takes_a_file() {
        let schema = jsonschema::validator_for(&serde_json::from_str(&crate::json_schema()).unwrap()).unwrap();
        let paths = pem_paths(&FieldShape::Table(&crate::kind::FILE), "");
        assert!(paths.len() >= 6, "{paths:?}");
        for path in paths {
            let [inline, named] = [json!(certificate()), json!({ "file": "x.pem" })].map(|it| file_with(&path, &it));
            assert_eq!(read(&named, &certificate()).unwrap(), read(&inline, "").unwrap(), "{path}");
            assert!(schema.is_valid(&inline) && schema.is_valid(&named), "{path}");

            let key = format!("{}-----BEGIN PRIVATE KEY-----\nhunter2=\n-----END PRIVATE KEY-----\n", certificate());
            for wrong in ["password: hunter2", &key] {
                let errors = read(&named, wrong).unwrap_err();
                assert!(errors.contains(".file") && !errors.contains("hunter2"), "{path}: {errors}");
            }
        }
    }

    #[test]
    fn every_pem_field_reads_the_block_that_follows_a_joined_file() {
        let damaged = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        for path in pem_paths(&FieldShape::Table(&crate::kind::FILE), "") {
            let is_valid = |text: String| read(&file_with(&path, &json!(text)), "").is_ok();
            assert!(is_valid(format!("\u{feff}{}", certificate().replace('\n', "\r\n"))), "{path}");
            for between in ["", "\n\u{feff}"] {
                assert!(!is_valid(format!("{}{between}{damaged}", certificate().trim_end())), "{path}: {between:?}");
            }
        }
    }

    #[test]
    fn a_field_that_mentions_pem_has_that_shape() {
        for field in tables().into_iter().flat_map(|table| table.fields) {
            let is_text = matches!(field.shape, FieldShape::Text | FieldShape::List(FieldShape::Text));
            assert!(!(is_text && field.description.contains("PEM")), "give {} the shape Pem", field.name);
        }
    }

    #[test]
    fn another_map_gets_the_form_of_a_file() {
        let errors = read(&file_with(".upstreams.a.ca", &json!({ "path": "x.pem" })), "").unwrap_err();
        assert!(errors.contains("{ file: PATH }"), "{errors}");
    }
}
