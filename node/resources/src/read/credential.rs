//! The grammar of credentials. Error messages never echo a value, because it may be the secret itself.

use super::{DocumentReader, Path, header::header_name};
use crate::{
    document::{Credentials, SecretReference},
    tree::YamlNode,
};
use machine::Name;

/// Maximum bytes of a path or variable name. More is a mistake.
const PLACE_BYTES_MAX: usize = 1024;

impl DocumentReader<'_> {
    pub(super) fn credentials(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Credentials> {
        let fields = self.fields(node, path, &["bearer", "basic", "header"])?;
        let before = self.places.len();
        let bearer = self.field(&fields, path, "bearer", Self::secret).map(Credentials::Bearer);
        let basic = self.field(&fields, path, "basic", |reader, node, path| {
            let fields = reader.fields(node, path, &["user", "password"])?;
            let user =
                reader.required(&fields, node, path, "user", |reader, node, path| reader.parsed(node, path, user));
            let password = reader.required(&fields, node, path, "password", Self::secret);
            Some(Credentials::Basic { user: user?, password: password? })
        });
        let header = self.field(&fields, path, "header", |reader, node, path| {
            let fields = reader.fields(node, path, &["name", "value"])?;
            let name = reader
                .required(&fields, node, path, "name", |reader, node, path| reader.parsed(node, path, header_name));
            let value = reader.required(&fields, node, path, "value", Self::secret);
            Some(Credentials::Header { name: name?, value: value? })
        });
        let mut given = [bearer, basic, header].into_iter().flatten();
        let credentials = given.next();
        if self.places.len() == before && (credentials.is_none() || given.next().is_some()) {
            self.wrong(node.position, path, "must have exactly one of bearer, basic and header");
        }
        credentials.filter(|_| self.places.len() == before)
    }

    /// Reads a reference to a secret.
    pub(super) fn secret(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<SecretReference> {
        // A stored document keeps working.
        let is_new = self.attached.is_some();
        self.parsed(node, path, |text| match text.split_once(':') {
            Some(("env", name)) if is_new && name.starts_with("OTEL_") && name.ends_with("_HEADERS") => {
                Err("is the node's own credential for its collector: put the secret into another variable".to_owned())
            }
            Some(("secret", name)) => Name::new(name).map(SecretReference::Sealed).map_err(|error| error.to_string()),
            Some(("file", file)) if file.starts_with('/') && is_plain(file) => {
                Ok(SecretReference::File(file.to_owned()))
            }
            Some(("file", _)) => {
                Err("must name the file by its absolute path: file:/etc/quorate/secrets/NAME".to_owned())
            }
            Some(("env", name)) if is_variable(name) => Ok(SecretReference::Environment(name.to_owned())),
            Some(("env", _)) => {
                Err("must name a variable of the node's environment, none of quorate's own: env:NAME".to_owned())
            }
            _ => Err(
                "must say where the secret is, not the secret itself: secret:NAME (set it with `quoratectl secrets \
                      set NAME`), file:PATH or env:NAME"
                    .to_owned(),
            ),
        })
    }
}

fn is_plain(text: &str) -> bool {
    text.len() <= PLACE_BYTES_MAX && !text.chars().any(char::is_control)
}

/// Whether a variable may be used. `QUORATE_` variables hold settings and join tokens, which must not reach an
/// upstream.
fn is_variable(name: &str) -> bool {
    let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    is_name && is_plain(name) && !name.starts_with("QUORATE_")
}

fn user(text: &str) -> Result<String, String> {
    let is_user = !text.is_empty() && is_plain(text) && !text.contains(':');
    is_user.then(|| text.to_owned()).ok_or_else(|| "must be the name of a user, without a colon".to_owned())
}
