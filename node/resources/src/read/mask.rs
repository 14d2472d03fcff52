//! The grammar of masks.

use super::{DocumentReader, Path, header::header_name};
use crate::{document::Mask, tree::YamlNode};
use masking::{FieldPath, MaskRule, RULES_MAX, Replacement, ValueKind};
use std::str::FromStr;

/// Maximum fields per mask. Each name in a response is compared with every field that could match.
const FIELDS_MAX: usize = 64;
/// Maximum bytes of the action name in `unless_permitted`.
const ACTION_BYTES_MAX: usize = 64;
/// Maximum bytes of a replacement text. A longer one would be content in its own right.
const TEXT_BYTES_MAX: usize = 256;

impl DocumentReader<'_> {
    /// `[{ fields: [customer.card], with: last4, unless_roles: [billing] }, { find: [email] }]`
    pub(super) fn masks(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<Mask>> {
        let masks = self.list(node, path, Self::mask)?;
        if masks.len() > RULES_MAX {
            self.wrong(node.position, path, format!("{} masks are too many: the most is {RULES_MAX}", masks.len()));
        }
        Some(masks)
    }

    fn mask(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Mask> {
        let fields =
            self.fields(node, path, &["fields", "find", "headers", "with", "key", "unless_roles", "unless_permitted"])?;
        let before = self.places.len();
        let masked = self.field(&fields, path, "fields", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, FieldPath::from_str))
        });
        let find = self.field(&fields, path, "find", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, ValueKind::from_str))
        });
        let headers = self.field(&fields, path, "headers", |reader, node, path| {
            reader.list(node, path, |reader, node, path| {
                reader.parsed(node, path, |text| header_name(text).map(|name| name.as_str().to_owned()))
            })
        });
        let with = self.field(&fields, path, "with", |reader, node, path| {
            reader.parsed(node, path, |text| match text {
                text if text.len() > TEXT_BYTES_MAX => Err(format!("has more than {TEXT_BYTES_MAX} bytes")),
                text => Ok(Replacement::from(text.to_owned())),
            })
        });
        let key = self.field(&fields, path, "key", Self::secret);
        let unless_roles =
            self.field(&fields, path, "unless_roles", |reader, node, path| reader.list(node, path, Self::name));
        let unless_permitted = self.field(&fields, path, "unless_permitted", |reader, node, path| {
            reader.parsed(node, path, |text| {
                let is_action =
                    text.contains('-') && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'-');
                let wrong = || "must be an action of your own, in capitals and with a hyphen: SEE-CARDS".to_owned();
                (is_action && text.len() <= ACTION_BYTES_MAX).then(|| text.to_owned()).ok_or_else(wrong)
            })
        });
        let rule = MaskRule {
            fields: masked.unwrap_or_default(),
            find: find.unwrap_or_default(),
            headers: headers.unwrap_or_default(),
            with: with.unwrap_or_else(|| Replacement::Text(Mask::DEFAULT.to_owned())),
        };
        if self.places.len() == before {
            match (&rule.with, &key) {
                _ if rule.fields.is_empty() && rule.find.is_empty() && rule.headers.is_empty() => {
                    self.wrong(node.position, path, "masks nothing: name fields, headers, or what to find");
                }
                (Replacement::Hash, None) => self.wrong(
                    node.position,
                    path,
                    "hashes need a key: write key: \"secret:NAME\", and set it with `quoratectl secrets set NAME`",
                ),
                (Replacement::Text(_) | Replacement::Last4, Some(_)) => {
                    self.wrong(
                        node.position,
                        &Path::Key(path, "key"),
                        "is for hashes: write with: hash, or leave it out",
                    );
                }
                _ => {}
            }
        }
        let names = rule.fields.len().max(rule.headers.len());
        if names > FIELDS_MAX {
            self.wrong(node.position, path, format!("{names} fields are too many: the most is {FIELDS_MAX}"));
        }
        let unless_roles = unless_roles.unwrap_or_default();
        (self.places.len() == before).then_some(Mask { rule, unless_roles, unless_permitted, key })
    }
}
