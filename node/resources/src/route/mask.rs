//! Masks, which hide values in upstream responses from some clients.

use crate::{
    document::SecretReference,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path, header::header_name},
    route::{CompiledRoute, Route},
    tree::YamlNode,
};
use machine::Name;
use masking::{FieldPath, MaskRule, MaskRules, RULES_MAX, Replacement, ValueKind};
use policy::{RoutePolicies, StatementGroup};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::{fmt::Display, str::FromStr, sync::Arc};

/// Maximum fields per mask. Each name in a response is compared with every field that could match.
const FIELDS_MAX: usize = 64;
/// Maximum bytes of the action name in `unless_permitted`.
const ACTION_BYTES_MAX: usize = 64;
/// Maximum bytes of a replacement text. A longer one would be content in its own right.
const TEXT_BYTES_MAX: usize = 256;

pub(crate) const MASK: FieldTable = FieldTable::new(
    "mask",
    &[
        FieldSpec::new(
            "fields",
            Is::List(&Is::Text),
            "Paths of JSON fields. `*` matches one name or element, `**` any number of names.",
        ),
        FieldSpec::new("find", Is::List(&Is::Choice(&["email", "iban", "card"])), "Kinds of values to search for."),
        FieldSpec::new("headers", Is::List(&Is::Text), "Response headers to mask. `X-Customer-*` matches by prefix."),
        FieldSpec::new("with", Is::Suggested(&["last4", "hash"]), "The replacement: a string, `last4` or `hash`.")
            .or("`\"***\"`"),
        FieldSpec::new("key", Is::Secret, "The key for `with: hash`."),
        FieldSpec::new("unless_roles", Is::List(&Is::Name), "Exempts callers with one of these roles."),
        FieldSpec::new(
            "unless_permitted",
            Is::Text,
            "Exempts callers that a policy permits this action, such as `SEE-CARDS`.",
        ),
    ],
);

/// Values to mask, and the callers that are exempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mask {
    /// The values to mask and their replacement.
    pub rule: MaskRule,
    /// Callers in one of these roles see the values.
    pub unless_roles: Vec<Name>,
    /// Callers also see the values if policies permit them this action, such as `SEE-CARDS`.
    pub unless_permitted: Option<String>,
    /// The key for hashing values.
    pub key: Option<SecretReference>,
}

impl Mask {
    /// Whether this mask replaces all that `other` does, in the same way.
    #[must_use]
    pub fn hides_all_of(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.rule, &other.rule);
        own.with == theirs.with
            && theirs.fields.iter().all(|it| own.fields.contains(it))
            && theirs.find.iter().all(|it| own.find.contains(it))
            && theirs.headers.iter().all(|it| own.headers.contains(it))
    }

    /// Whether `others` have a mask that tells something about a value, such as `last4`, in front of one of `masks`. The
    /// first mask that selects a value applies.
    #[must_use]
    pub fn are_overtaken(masks: &[Self], others: &[Self]) -> bool {
        let mut telling = others.iter().enumerate().filter(|(_, it)| !matches!(it.rule.with, Replacement::Text(_)));
        telling.any(|(index, weak)| {
            masks.iter().enumerate().any(|(place, mask)| {
                mask.rule.with != weak.rule.with
                    && !masks.iter().take(place).any(|earlier| earlier == weak)
                    && !others.iter().take(index).any(|earlier| earlier.hides_all_of(mask))
            })
        })
    }

    /// The default replacement for a masked value.
    pub const DEFAULT: &str = "***";
}

impl Serialize for Mask {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        fn texts<T: Display>(items: &[T]) -> FlowSeq<Vec<String>> {
            FlowSeq(items.iter().map(ToString::to_string).collect())
        }
        let MaskRule { fields, find, headers, with } = &self.rule;
        let mut map = serializer.serialize_map(None)?;
        if !fields.is_empty() {
            map.serialize_entry("fields", &texts::<FieldPath>(fields))?;
        }
        if !find.is_empty() {
            map.serialize_entry("find", &texts::<ValueKind>(find))?;
        }
        if !headers.is_empty() {
            map.serialize_entry("headers", &texts(headers))?;
        }
        if *with != Replacement::Text(Self::DEFAULT.to_owned()) {
            map.serialize_entry("with", &with.to_string())?;
        }
        if let Some(key) = &self.key {
            map.serialize_entry("key", key)?;
        }
        if !self.unless_roles.is_empty() {
            map.serialize_entry("unless_roles", &texts(&self.unless_roles))?;
        }
        if let Some(action) = &self.unless_permitted {
            map.serialize_entry("unless_permitted", action)?;
        }
        map.end()
    }
}

impl DocumentReader<'_> {
    /// `[{ fields: [customer.card], with: last4, unless_roles: [billing] }, { find: [email] }]`
    pub(crate) fn masks(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<Mask>> {
        let masks = self.list(node, path, Self::mask)?;
        if masks.len() > RULES_MAX {
            self.wrong(node.position, path, format!("too many masks: {} (maximum {RULES_MAX})", masks.len()));
        }
        Some(masks)
    }

    fn mask(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Mask> {
        let fields = self.fields(node, path, &MASK)?;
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
                        "applies only to hashes: set with: hash, or remove it",
                    );
                }
                _ => {}
            }
        }
        let names = rule.fields.len().max(rule.headers.len());
        if names > FIELDS_MAX {
            self.wrong(node.position, path, format!("too many fields: {names} (maximum {FIELDS_MAX})"));
        }
        let unless_roles = unless_roles.unwrap_or_default();
        (self.places.len() == before).then_some(Mask { rule, unless_roles, unless_permitted, key })
    }
}

impl Route {
    /// For each mask, the policies that can lift it. If they cannot be built, the values stay masked.
    pub(crate) fn mask_policies(
        &self,
        of_methods: Option<&RoutePolicies>,
        statements: &[&StatementGroup],
    ) -> Vec<Option<Arc<RoutePolicies>>> {
        let of_mask = |mask: &Mask| of_methods?.about(mask.unless_permitted.as_ref()?, statements).ok().map(Arc::new);
        self.mask.iter().map(of_mask).collect()
    }

    /// The rules of the route's masks. An MCP task carries the outcome of its call one level deeper than a response does.
    pub(crate) fn mask_rules(&self) -> MaskRules {
        let mut rules: Vec<MaskRule> = self.mask.iter().map(|mask| mask.rule.clone()).collect();
        if self.mcp.is_some() {
            for path in rules.iter_mut().flat_map(|rule| &mut rule.fields) {
                *path = path.clone().also_nested(&["result", "error"]);
            }
        }
        MaskRules::new(rules)
    }
}

impl CompiledRoute {
    /// The masks that hash values, each as its index and the reference to its key.
    pub fn mask_keys(&self) -> impl Iterator<Item = (usize, &SecretReference)> {
        self.mask_settings().iter().enumerate().filter_map(|(index, mask)| Some((index, mask.key.as_ref()?)))
    }

    /// The route's masks. A group of MCP tools also has those of its base routes.
    pub fn mask_settings(&self) -> &[Mask] {
        &self.source.1.mask
    }

    /// A bit set of the masks that apply to a caller. `is_permitted` evaluates policies for an action.
    pub fn masks_for(
        &self,
        has_role: impl Fn(&Name) -> bool,
        is_permitted: impl Fn(&RoutePolicies, &str) -> bool,
    ) -> u64 {
        let masks = (0_u32..).zip(self.mask_settings().iter().zip(&self.mask_policies));
        let holding = masks.filter(|(_, (mask, policies))| {
            let by_policy = policies.as_ref().zip(mask.unless_permitted.as_ref());
            !mask.unless_roles.iter().any(&has_role)
                && !by_policy.is_some_and(|(policies, action)| is_permitted(policies, action))
        });
        holding.fold(0, |active, (index, _)| active | 1_u64.checked_shl(index).unwrap_or(0))
    }
}
