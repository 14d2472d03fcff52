//! The grammar of limits.

use super::{DocumentReader, Fields, Path, issuer::claim_path};
use crate::{
    document::{LimitDocument, LimitMode, Per, Scope, WhenUnavailable},
    rule,
    tree::{Value, YamlNode},
};
use http::HeaderName;
use machine::{
    cap::LIMIT_TOKENS_MAX,
    limit::{Rate, Rule},
};

/// Maximum parts in a subject. More would be unreadable.
const PARTS_MAX: usize = 8;
/// Upper bound for `max_subjects`. With more, one limit could use up the cluster's buckets.
const SUBJECTS_MAX: i64 = 1_000_000;
const WHAT_PER: &str = "key, consumer, route, ip, header:NAME or claim:NAME";

impl DocumentReader<'_> {
    pub(super) fn limit(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<LimitDocument> {
        let known = ["rate", "burst", "quota", "per", "scope", "mode", "max_subjects", "unit", "when_unavailable"];
        let fields = self.fields(node, path, &known)?;
        let before = self.places.len();
        let rule = self.rule(&fields, node, path);
        if fields.get("per").is_none() {
            let message = format!("is missing: name what the limit counts by: {WHAT_PER}, or a list of them");
            self.wrong(node.position, &Path::Key(path, "per"), message);
        }
        let per = self.field(&fields, path, "per", Self::per);
        let scope = self.field(&fields, path, "scope", |reader, node, path| {
            reader.one_of(node, path, &[("cluster", Scope::Cluster), ("node", Scope::Node)])
        });
        let mode = self.field(&fields, path, "mode", |reader, node, path| {
            reader.one_of(node, path, &[("enforce", LimitMode::Enforce), ("shadow", LimitMode::Shadow)])
        });
        let max_subjects = self.field(&fields, path, "max_subjects", |reader, node, path| {
            let number = reader.integer(node, path)?;
            let number = u32::try_from(number).ok().filter(|_| (1..=SUBJECTS_MAX).contains(&number));
            if number.is_none() {
                reader.wrong(node.position, path, format!("must be from 1 to {SUBJECTS_MAX}"));
            }
            number
        });
        let unit = self.field(&fields, path, "unit", Self::name);
        let when_unavailable = self.field(&fields, path, "when_unavailable", |reader, node, path| {
            if scope == Some(Scope::Node) {
                reader.wrong(node.position, path, "does not apply with scope: node, which needs no cluster: remove it");
            }
            reader.one_of(node, path, &[("deny", WhenUnavailable::Deny), ("local", WhenUnavailable::Local)])
        });
        let when_unavailable = when_unavailable.unwrap_or_default();
        if self.places.len() > before {
            return None;
        }
        let (scope, mode) = (scope.unwrap_or_default(), mode.unwrap_or_default());
        let limit = LimitDocument { rule: rule?, per: per?, scope, mode, max_subjects, unit, when_unavailable };
        self.check_subjects(&limit, &fields, node, path);
        (self.places.len() == before).then_some(limit)
    }

    fn rule(&mut self, fields: &Fields<'_>, resource_set: &YamlNode, path: &Path<'_>) -> Option<Rule> {
        let quota =
            self.field(fields, path, "quota", |reader, node, path| reader.written(node, path, rule::read_quota));
        let rate = self.field(fields, path, "rate", |reader, node, path| reader.written(node, path, rule::read_rate));
        let burst = self.field(fields, path, "burst", Self::burst);
        let position_of = |key: &str| fields.get(key).map(|node| node.position);
        match (position_of("rate"), position_of("quota"), position_of("burst")) {
            (None, None, _) => {
                self.wrong(resource_set.position, path, "needs a rate (rate: 100/s) or a quota (quota: 10000/day)");
                None
            }
            (Some(_), Some(position), _) => {
                let message = "cannot be combined with rate: define two limits, and name both on the route";
                self.wrong(position, &Path::Key(path, "quota"), message);
                None
            }
            (None, Some(_), Some(position)) => {
                let message = "applies only to a rate: any part of a quota may be used at once";
                self.wrong(position, &Path::Key(path, "burst"), message);
                None
            }
            (None, Some(_), None) => quota.map(Rule::Quota),
            (Some(_), None, position) => {
                let (tokens, period_us) = rate?;
                let burst = if position.is_some() { burst? } else { rule::default_burst(tokens, period_us) };
                Some(Rule::Rate(Rate { tokens, period_us, burst }))
            }
        }
    }

    fn burst(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<u64> {
        let burst = self.integer(node, path)?;
        let burst = u64::try_from(burst).ok().filter(|burst| (1..=LIMIT_TOKENS_MAX).contains(burst));
        if burst.is_none() {
            self.wrong(node.position, path, format!("must be from 1 to {LIMIT_TOKENS_MAX}"));
        }
        burst
    }

    /// Reads one attribute or a list of them.
    fn per(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<Per>> {
        let part = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| reader.parsed(node, path, part);
        if !matches!(node.value, Value::List(_)) {
            return part(self, node, path).map(|only| vec![only]);
        }
        let parts = self.list(node, path, part)?;
        if parts.is_empty() {
            self.wrong(node.position, path, format!("the list is empty: name {WHAT_PER}"));
        }
        if parts.len() > PARTS_MAX {
            self.wrong(node.position, path, format!("{} are too many: the most is {PARTS_MAX}", parts.len()));
        }
        self.reject_duplicates(node, path, &parts, ToString::to_string);
        Some(parts)
    }

    /// Checks `max_subjects`. Clients can invent any number of addresses and header values, and the cluster stores a
    /// bucket for each.
    fn check_subjects(&mut self, limit: &LimitDocument, fields: &Fields<'_>, node: &YamlNode, path: &Path<'_>) {
        let unbounded = limit.per.iter().find(|part| part.is_unbounded());
        let path = Path::Key(path, "max_subjects");
        match (unbounded, limit.max_subjects, limit.scope) {
            (Some(part), None, Scope::Cluster) => {
                let message = format!(
                    "is missing: `per: {part}` has an unbounded number of subjects, so say how many get a bucket of \
                     their own (1 to {SUBJECTS_MAX}; the others share one), or count on each node by itself with \
                     scope: node"
                );
                self.wrong(node.position, &path, message);
            }
            (None, Some(_), Scope::Cluster) => {
                let position = fields.get("max_subjects").map_or(node.position, |node| node.position);
                let message = "applies only to ip and header: other subjects are bounded by what you or your trusted \
                    issuers create";
                self.wrong(position, &path, message);
            }
            _ => {}
        }
    }
}

pub(super) fn part(text: &str) -> Result<Per, String> {
    match text {
        "key" => return Ok(Per::Key),
        "consumer" => return Ok(Per::Consumer),
        "route" => return Ok(Per::Route),
        "ip" => return Ok(Per::Ip),
        _ => {}
    }
    if let Some(name) = text.strip_prefix("header:") {
        return HeaderName::from_bytes(name.as_bytes())
            .map(Per::Header)
            .map_err(|_| format!("{name:?} is not the name of a header: write header:X-Tenant"));
    }
    if let Some(path) = text.strip_prefix("claim:") {
        return claim_path(path).map(Per::Claim);
    }
    Err(format!("a limit cannot count by {text:?}: use {WHAT_PER}"))
}
