//! The keys of an issuer that publishes none: public keys in the resource file, or a reference to a shared secret.

use crate::{
    document::SecretReference,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    kind::schema::file_of,
    read::{DocumentReader, Path},
    tree::{self, Value, YamlNode},
};
use serde::Serialize;
use tokens::KeySet;

pub(crate) const SHARED_SECRET: FieldTable = FieldTable::new(
    "shared_secret",
    &[
        FieldSpec::new("current", Is::Secret, "The secret.").required(),
        FieldSpec::new("previous", Is::Secret, "A second secret that is accepted during a rotation."),
        FieldSpec::new("base64", Is::Switch, "Decodes the secrets from base64 before use.").or("`false`"),
        FieldSpec::new("allow_short", Is::Switch, "Uses secrets of fewer than 32 bytes, which can be guessed.")
            .or("`false`"),
    ],
);

/// The secret with which an issuer signs its tokens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SharedSecret {
    /// The secret.
    pub current: SecretReference,
    /// A second secret that is accepted during a rotation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<SecretReference>,
    /// Whether the secrets are stored in base64.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub base64: bool,
    /// Whether a secret may be shorter than RFC 7518 requires.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_short: bool,
}

impl SharedSecret {
    /// Each secret, with the field that names it.
    pub(crate) fn references(&self) -> impl Iterator<Item = (&SecretReference, &'static str)> {
        let previous = self.previous.iter().map(|secret| (secret, "shared_secret.previous"));
        std::iter::once((&self.current, "shared_secret.current")).chain(previous)
    }
}

impl DocumentReader<'_> {
    pub(crate) fn shared_secret(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<SharedSecret> {
        if !matches!(node.value, Value::Map(_)) {
            let current = self.secret(node, path)?;
            return Some(SharedSecret { current, previous: None, base64: false, allow_short: false });
        }
        let fields = self.fields(node, path, &SHARED_SECRET)?;
        let current = self.required(&fields, node, path, "current", Self::secret);
        let previous = self.field(&fields, path, "previous", Self::secret);
        let base64 = self.field(&fields, path, "base64", Self::switch).unwrap_or_default();
        let allow_short = self.field(&fields, path, "allow_short", Self::switch).unwrap_or_default();
        Some(SharedSecret { current: current?, previous, base64, allow_short })
    }

    pub(crate) fn public_keys(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<String>> {
        let texts = self.list(node, path, |reader, node, path| {
            let usable = |text: &str| match KeySet::fixed(&[text]) {
                Ok(_) => Ok(text.to_owned()),
                Err(reason) => Err(format!("is not usable: {reason}")),
            };
            if !matches!(node.value, Value::Map(_)) || file_of(node).is_some() {
                return reader.pem(node, path, usable);
            }
            let web_key = tree::to_json(node).map_err(|(at, message)| reader.wrong(at, path, message)).ok()?;
            usable(&web_key.to_string()).map_err(|message| reader.wrong(node.position, path, message)).ok()
        })?;
        if texts.is_empty() {
            self.wrong(node.position, path, "the list is empty, so no signature would be accepted");
        }
        KeySet::fixed(&texts).map_err(|reason| self.wrong(node.position, path, reason)).ok()?;
        Some(texts)
    }
}
