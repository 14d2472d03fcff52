//! The grammar of a route's firewall.

use super::{DocumentReader, Path};
use crate::{
    document::{FirewallExclusion, RequestFirewall, ValidationMode},
    tree::{Value, YamlNode},
};
use firewall::PARANOIA_MAX;

/// Maximum exclusions per route. Each is compared with every rule that matches.
const EXCLUSIONS_MAX: usize = 64;
/// Maximum rules, tags or targets in one exclusion.
const NAMES_MAX: usize = 64;
/// Maximum bytes of a rule id, tag or target.
const NAME_BYTES_MAX: usize = 256;

impl DocumentReader<'_> {
    /// `{ paranoia: 1, mode: block, exclude: [{ rules: [942100], targets: [ARGS:comment] }] }`
    pub(super) fn request_firewall(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<RequestFirewall> {
        let fields = self.fields(node, path, &["paranoia", "mode", "responses", "exclude"])?;
        let before = self.places.len();
        let paranoia = self.field(&fields, path, "paranoia", |reader, node, path| {
            reader.number(node, path, 1, PARANOIA_MAX.into()).and_then(|level| u8::try_from(level).ok())
        });
        let mode = self.field(&fields, path, "mode", |reader, node, path| {
            reader.one_of(node, path, &[("block", ValidationMode::Block), ("report", ValidationMode::Report)])
        });
        let responses = self.field(&fields, path, "responses", Self::switch);
        let exclude = self.field(&fields, path, "exclude", |reader, node, path| {
            let exclude = reader.list(node, path, Self::firewall_exclusion)?;
            if exclude.len() > EXCLUSIONS_MAX {
                let message = format!("{} exclusions are too many: the most is {EXCLUSIONS_MAX}", exclude.len());
                reader.wrong(node.position, path, message);
            }
            Some(exclude)
        });
        (self.places.len() == before).then(|| RequestFirewall {
            paranoia: paranoia.unwrap_or(1),
            mode: mode.unwrap_or_default(),
            responses: responses.unwrap_or_default(),
            exclude: exclude.unwrap_or_default(),
        })
    }

    fn firewall_exclusion(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<FirewallExclusion> {
        let fields = self.fields(node, path, &["rules", "tags", "targets"])?;
        let before = self.places.len();
        let mut names = |key: &'static str| {
            self.field(&fields, path, key, |reader, node, path| {
                let names = reader.list(node, path, |reader, node, path| {
                    // YAML reads a rule id as a number.
                    if let (Value::Integer(id), "rules") = (&node.value, key) {
                        return Some(id.to_string());
                    }
                    reader.parsed(node, path, |text| match text.len() {
                        1..=NAME_BYTES_MAX => Ok(text.to_owned()),
                        _ => Err(format!("must have 1 to {NAME_BYTES_MAX} bytes")),
                    })
                })?;
                if names.len() > NAMES_MAX {
                    reader.wrong(node.position, path, format!("{} are too many: the most is {NAMES_MAX}", names.len()));
                }
                Some(names)
            })
            .unwrap_or_default()
        };
        let exclusion = FirewallExclusion { rules: names("rules"), tags: names("tags"), targets: names("targets") };
        self.reject_empty(&fields, path, "targets", "all values");
        if exclusion.rules.is_empty() && exclusion.tags.is_empty() {
            self.reject_empty(&fields, path, "rules", "all rules");
            self.reject_empty(&fields, path, "tags", "all rules");
        }
        if self.places.len() == before
            && let Err(message) = exclusion.compiled()
        {
            self.wrong(node.position, path, message);
        }
        (self.places.len() == before).then_some(exclusion)
    }
}
