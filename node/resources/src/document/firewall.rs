//! The firewall settings of a route.

use super::ValidationMode;
use serde::{Serialize, Serializer};
use serde_saphyr::FlowSeq;

/// The settings for checking a route's requests against the node's firewall rules.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RequestFirewall {
    /// 1 to 4. Higher levels detect more attacks and cause more false positives.
    pub paranoia: u8,
    /// What happens to a request that the rules deny.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: ValidationMode,
    /// Whether responses are also searched, for data leaks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub responses: bool,
    /// The rule exclusions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<FirewallExclusion>,
}

/// Rules that are skipped, either for some values or entirely.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct FirewallExclusion {
    /// Rule ids: `942100` or `942100-942199`.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "in_a_line")]
    pub rules: Vec<String>,
    /// Rule tags: `attack-sqli`.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "in_a_line")]
    pub tags: Vec<String>,
    /// The values that the rules skip, such as `ARGS:comment`. Empty means all values.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "in_a_line")]
    pub targets: Vec<String>,
}

impl FirewallExclusion {
    /// Converts the exclusion to the firewall's form.
    ///
    /// # Errors
    /// A readable message on why the exclusion is invalid.
    pub fn compiled(&self) -> Result<firewall::RuleExclusion, String> {
        let [rules, tags, targets] =
            [&self.rules, &self.tags, &self.targets].map(|texts| texts.iter().map(String::as_str));
        firewall::RuleExclusion::new(rules, tags, targets)
    }
}

fn is_default(mode: &ValidationMode) -> bool {
    *mode == ValidationMode::default()
}

fn in_a_line<S: Serializer>(texts: &[String], serializer: S) -> Result<S::Ok, S::Error> {
    FlowSeq(texts).serialize(serializer)
}
