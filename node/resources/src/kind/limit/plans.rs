//! A limit's settings for billing: amounts by plan, billing days, thresholds and the length of the usage history.

use super::{
    LimitDocument, Per, Scope, in_flight,
    overage::{self, Overage},
};
use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    kind::issuer::claim_path,
    read::{DocumentReader, Fields, Path},
    rule,
    tree::{Value, YamlNode},
};
use machine::{
    Name,
    cap::LIMIT_TOKENS_MAX,
    limit::{Rate, Rule, Window},
    plan::{AmountSource, ConsumerPart, LimitPlans, PLANS_MAX, WINDOWS_KEPT, WINDOWS_KEPT_MAX},
    resource::Change,
};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::{collections::BTreeMap, fmt, sync::Arc};
use tokens::ClaimPath;

/// The amount of a plan that is counted but never rejected.
pub(crate) const UNLIMITED: &str = "unlimited";
/// The attribute that names a consumer's plan by default.
const PLAN_ATTRIBUTE: &str = "plan";

pub(crate) const PLAN: FieldTable = FieldTable::new(
    "plan",
    &[
        FieldSpec::new("rate", Is::Text, "The plan's rate, if the limit is a rate."),
        FieldSpec::new("burst", Is::Integer(1, LIMIT_TOKENS_MAX), "The bucket size of that rate.")
            .or("one second's worth, at least 1"),
        FieldSpec::new("quota", Is::Text, "The plan's quota, if the limit is a quota. Both have the same window."),
        FieldSpec::new("in_flight", in_flight::SHAPE, "The plan's maximum at once, if the limit has `in_flight`."),
        FieldSpec::new("overage", overage::SHAPE, "The plan's overage. 0 turns it off.").or("the limit's"),
    ],
);

/// A limit's settings for billing. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanSettings {
    /// The rule of each plan.
    pub rules: BTreeMap<Name, Rule>,
    /// What names a caller's plan, unless it is the attribute `plan`.
    pub by: Option<PlanBy>,
    /// The consumer's attribute that holds its billing day.
    pub window_start: Option<Name>,
    /// The thresholds for notices in percent, in ascending order.
    pub notify_at: Vec<u8>,
    /// The closed windows to keep, unless it is the default number.
    pub keep_windows: Option<u8>,
    /// The limit's own overage.
    pub overage: Overage,
    /// The overage of each plan that sets one.
    pub plan_overages: BTreeMap<Name, Overage>,
}

/// What names a caller's plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanBy {
    /// An attribute of the consumer.
    Attribute(Name),
    /// A claim of the token.
    Claim(ClaimPath),
}

impl PlanSettings {
    /// The attribute that names a consumer's plan; `None` if a claim does.
    pub fn attribute(&self) -> Option<Name> {
        match &self.by {
            None => Name::new(PLAN_ATTRIBUTE).ok(),
            Some(PlanBy::Attribute(name)) => Some(name.clone()),
            Some(PlanBy::Claim(_)) => None,
        }
    }

    /// The claim that names a caller's plan, if one does.
    pub const fn claim(&self) -> Option<&ClaimPath> {
        match &self.by {
            Some(PlanBy::Claim(path)) => Some(path),
            _ => None,
        }
    }

    /// The overage of a listed plan.
    pub fn overage_of(&self, plan: &Name) -> Overage {
        self.plan_overages.get(plan).copied().unwrap_or(self.overage)
    }

    pub(super) fn write<M: SerializeMap>(&self, map: &mut M) -> Result<(), M::Error> {
        if self.overage != Overage::default() {
            map.serialize_entry("overage", &self.overage)?;
        }
        if !self.rules.is_empty() {
            let written = |(name, rule): (&Name, &Rule)| {
                (name.clone(), WrittenPlan { rule: *rule, overage: self.plan_overages.get(name).copied() })
            };
            let rules: BTreeMap<Name, WrittenPlan> = self.rules.iter().map(written).collect();
            map.serialize_entry("plans", &rules)?;
        }
        if let Some(by) = &self.by {
            map.serialize_entry("plan_by", &by.to_string())?;
        }
        if let Some(attribute) = &self.window_start {
            map.serialize_entry("window_start", attribute)?;
        }
        if !self.notify_at.is_empty() {
            let texts: Vec<String> = self.notify_at.iter().map(|percent| format!("{percent}%")).collect();
            map.serialize_entry("notify_at", &FlowSeq(texts))?;
        }
        self.keep_windows.map_or(Ok(()), |kept| map.serialize_entry("keep_windows", &kept))
    }
}

impl fmt::Display for PlanBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Attribute(name) => write!(f, "{name}"),
            Self::Claim(path) => write!(f, "claim:{path}"),
        }
    }
}

/// One entry of `plans`.
struct WrittenPlan {
    rule: Rule,
    overage: Option<Overage>,
}

impl Serialize for WrittenPlan {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.rule.is_unlimited() {
            return serializer.serialize_str(UNLIMITED);
        }
        let mut map = serializer.serialize_map(None)?;
        write_rule(&mut map, &self.rule)?;
        if let Some(overage) = &self.overage {
            map.serialize_entry("overage", overage)?;
        }
        map.end()
    }
}

pub(super) fn write_rule<M: SerializeMap>(map: &mut M, rule: &Rule) -> Result<(), M::Error> {
    match rule {
        Rule::Rate(rate) => {
            map.serialize_entry("rate", &rule::rate_text(rate))?;
            if rate.burst != rule::default_burst(rate.tokens, rate.period_us) {
                map.serialize_entry("burst", &rate.burst)?;
            }
            Ok(())
        }
        Rule::Quota(quota) => map.serialize_entry("quota", &rule::quota_text(quota)),
        Rule::InFlight(places) => map.serialize_entry("in_flight", places),
    }
}

pub(super) fn rule_text(rule: &Rule) -> String {
    match rule {
        Rule::Rate(rate) => format!("{}, burst {}", rule::rate_text(rate), rate.burst),
        Rule::Quota(quota) => rule::quota_text(quota),
        Rule::InFlight(places) => format!("{places} in flight"),
    }
}

/// The text of a subject's amount: `100/s, burst 200`, `10000/day`, `4 in flight` or `unlimited`.
pub fn amount_text(rule: &Rule, source: AmountSource) -> String {
    if source != AmountSource::Default && rule.is_unlimited() { UNLIMITED.to_owned() } else { rule_text(rule) }
}

/// The part of a subject that leads to its consumer: the consumer, else the key, else the first attribute.
pub fn consumer_part(per: &[Per]) -> Option<ConsumerPart> {
    let parts = || (0..=u8::MAX).zip(per);
    let place = |wanted: Per| parts().find_map(|(place, part)| (*part == wanted).then_some(place));
    let attribute = |(place, part): (u8, &Per)| match part {
        Per::Attribute(name) => Some(ConsumerPart::Attribute(place, name.clone())),
        _ => None,
    };
    let own = place(Per::Consumer).map(ConsumerPart::Name).or_else(|| place(Per::Key).map(ConsumerPart::Key));
    own.or_else(|| parts().find_map(attribute))
}

/// Why `rule` cannot stand in for a limit's `own` rule.
fn misfit(rule: &Rule, own: &Rule) -> Option<String> {
    let kind = match own {
        _ if rule.is_like(own) => return None,
        Rule::Rate(_) => "a rate",
        Rule::Quota(_) => "a quota with the same window",
        Rule::InFlight(_) => "an in_flight amount",
    };
    Some(format!(
        "must be {kind}, because the limit is {}: a subject keeps its count when its amount changes",
        rule_text(own)
    ))
}

impl LimitDocument {
    /// The change that stores this limit. `bytes` is its canonical JSON.
    pub(crate) fn change(&self, name: Name, bytes: Arc<[u8]>) -> Change {
        let (rule, settings) = (self.rule, &self.plans);
        // An older release cannot read a weekly window either, and only this kind of change is held back from it.
        if *settings == PlanSettings::default() && rule.window() != Some(Window::Week) {
            return Change::PutLimit { name, bytes, rule };
        }
        let plans = LimitPlans {
            rules: settings.rules.clone(),
            plan_attribute: settings.attribute(),
            day_attribute: settings.window_start.clone(),
            consumer_part: self.consumer_part(),
            thresholds: settings.notify_at.iter().fold(0, |set, percent| set | (1_u128 << percent)),
            windows_kept: settings.keep_windows.unwrap_or(WINDOWS_KEPT),
        };
        Change::PutPlannedLimit { name, bytes, rule, plans: Arc::new(plans) }
    }

    /// The part of the limit's subjects that leads to their consumer.
    pub fn consumer_part(&self) -> Option<ConsumerPart> {
        consumer_part(&self.per)
    }

    /// Parses the amount of an override. One of `quota` and `rate` is empty, and `burst` is 0 by default.
    ///
    /// # Errors
    /// The name of the wrong field, and what is wrong with it.
    pub fn read_override(&self, quota: &str, rate: &str, burst: u64) -> Result<Rule, String> {
        if burst > 0 && (rate.is_empty() || rate == UNLIMITED) {
            return Err("burst: applies only to a rate, such as 100/s".to_owned());
        }
        if burst > LIMIT_TOKENS_MAX {
            return Err(format!("burst: must be from 1 to {LIMIT_TOKENS_MAX}"));
        }
        let (field, read) = match (quota, rate) {
            (UNLIMITED, "") | ("", UNLIMITED) => return Ok(self.rule.unlimited()),
            (quota, "") => ("quota", rule::read_quota(quota).map(Rule::Quota)),
            (_, rate) => {
                let with_burst = |(tokens, period_us)| {
                    let burst = if burst > 0 { burst } else { rule::default_burst(tokens, period_us) };
                    Rule::Rate(Rate { tokens, period_us, burst })
                };
                ("rate", rule::read_rate(rate).map(with_burst))
            }
        };
        read.and_then(|rule| misfit(&rule, &self.rule).map_or(Ok(rule), Err)).map_err(|why| format!("{field}: {why}"))
    }

    /// Checks the number of places in an override.
    ///
    /// # Errors
    /// As for [`Self::read_override`].
    pub fn in_flight_override(&self, places: u64) -> Result<Rule, String> {
        if !(1..=LIMIT_TOKENS_MAX).contains(&places) {
            return Err(format!("in_flight: must be from 1 to {LIMIT_TOKENS_MAX}"));
        }
        let rule = Rule::InFlight(places);
        misfit(&rule, &self.rule).map_or(Ok(rule), |why| Err(format!("in_flight: {why}")))
    }
}

impl DocumentReader<'_> {
    /// Reads the settings. `own` is the limit's rule, if that could be read.
    pub(super) fn plan_settings(
        &mut self,
        fields: &Fields<'_>,
        path: &Path<'_>,
        own: Option<Rule>,
        overage_misfit: Option<&str>,
    ) -> PlanSettings {
        let overage = self.overage(fields, path, overage_misfit).unwrap_or_default();
        let plans =
            self.field(fields, path, "plans", |reader, node, path| reader.plans(node, path, own, overage_misfit));
        let plans = plans.unwrap_or_default();
        let by = self.field(fields, path, "plan_by", |reader, node, path| reader.parsed(node, path, plan_by));
        let window_start = self.field(fields, path, "window_start", |reader, node, path| {
            if matches!(node.value, Value::Integer(_)) {
                reader.wrong(
                    node.position,
                    path,
                    "must name the consumer's attribute that holds the day, such as billing_day",
                );
                return None;
            }
            reader.name(node, path)
        });
        let notify_at = self.field(fields, path, "notify_at", |reader, node, path| {
            let mut list = reader.list(node, path, |reader, node, path| reader.written(node, path, percent))?;
            reader.reject_duplicates(node, path, &list, |percent| format!("{percent}%"));
            list.sort_unstable();
            Some(list)
        });
        let keep_windows = self.field(fields, path, "keep_windows", |reader, node, path| {
            u8::try_from(reader.number(node, path, 0, WINDOWS_KEPT_MAX.into())?).ok()
        });
        PlanSettings {
            rules: plans.iter().map(|(name, plan)| (name.clone(), plan.rule)).collect(),
            overage,
            plan_overages: plans.into_iter().filter_map(|(name, plan)| Some((name, plan.overage?))).collect(),
            by: by.filter(|by| !matches!(by, PlanBy::Attribute(name) if name.as_str() == PLAN_ATTRIBUTE)),
            window_start,
            notify_at: notify_at.unwrap_or_default(),
            keep_windows: keep_windows.filter(|kept| *kept != WINDOWS_KEPT),
        }
    }

    fn plans(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        own: Option<Rule>,
        overage_misfit: Option<&str>,
    ) -> Option<BTreeMap<Name, WrittenPlan>> {
        let entries = self.entries(node, path)?;
        if entries.len() > PLANS_MAX {
            let message =
                format!("too many plans: {} (maximum {PLANS_MAX}): give single subjects an override", entries.len());
            self.wrong(node.position, path, message);
            return None;
        }
        let mut rules = BTreeMap::new();
        for entry in entries {
            let path = Path::Key(path, &entry.key);
            self.note(entry.key_position, &path);
            let name = Name::new(&entry.key).map_err(|error| self.wrong(entry.key_position, &path, error.to_string()));
            rules.extend(name.ok().zip(self.written_plan(&entry.value, &path, own, overage_misfit)));
        }
        Some(rules)
    }

    fn written_plan(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        own: Option<Rule>,
        overage_misfit: Option<&str>,
    ) -> Option<WrittenPlan> {
        match &node.value {
            Value::Text(text) if text == UNLIMITED => {
                return Some(WrittenPlan { rule: own?.unlimited(), overage: None });
            }
            Value::Map(_) => {}
            _ if own.is_some_and(|own| own.is_in_flight()) => {
                self.wrong(node.position, path, "must be unlimited, or a map such as { in_flight: 32 }");
                return None;
            }
            _ => {
                self.wrong(
                    node.position,
                    path,
                    "must be unlimited, or a map such as { quota: 10000/month } or { rate: 100/s }",
                );
                return None;
            }
        }
        let fields = self.fields(node, path, &PLAN)?;
        let rule = self.rule(&fields, node, path)?;
        if let Some(message) = misfit(&rule, &own?) {
            self.wrong(node.position, path, message);
        }
        let lifted = rule.is_unlimited().then_some("has no effect on an unlimited quota: remove it");
        Some(WrittenPlan { rule, overage: self.overage(&fields, path, overage_misfit.or(lifted)) })
    }

    /// Rejects settings that do not fit the rest of the limit.
    pub(super) fn check_plan_settings(&mut self, limit: &LimitDocument, fields: &Fields<'_>, path: &Path<'_>) {
        let (settings, has_consumer) = (&limit.plans, limit.consumer_part().is_some());
        let mut wrong_if = |is_wrong: bool, key: &str, message: &str| {
            if let Some(node) = fields.get(key).filter(|_| is_wrong) {
                self.wrong(node.position, &Path::Key(path, key), message);
            }
        };
        let has_plans = !settings.rules.is_empty();
        let no_consumer =
            "needs consumer, key or attribute:NAME in `per`: other buckets are shared by consumers that differ in it";
        wrong_if(has_plans && settings.claim().is_none() && !has_consumer, "plans", no_consumer);
        let no_caller =
            "needs consumer, key or a claim in `per`: other buckets are shared by callers with different plans";
        let has_caller = limit.per.iter().any(|part| part.needs_caller() && *part != Per::Issuer);
        wrong_if(settings.claim().is_some() && !has_caller, "plan_by", no_caller);
        wrong_if(!has_plans, "plan_by", "has no effect without `plans`: list them, or remove it");
        let is_monthly = limit.rule.window() == Some(Window::Month);
        wrong_if(!is_monthly, "window_start", "applies only to a quota per month: remove it");
        wrong_if(is_monthly && !has_consumer, "window_start", no_consumer);
        let is_recorded = limit.rule.window().is_some() && limit.scope == Scope::Cluster;
        let unrecorded = match limit.rule {
            Rule::InFlight(_) => "applies only to a quota: in_flight has no windows and no records, so remove it",
            Rule::Rate(_) | Rule::Quota(_) => {
                "applies only to a quota with scope: cluster, whose use the cluster records"
            }
        };
        for key in ["notify_at", "keep_windows"] {
            wrong_if(!is_recorded, key, unrecorded);
        }
    }
}

fn plan_by(text: &str) -> Result<PlanBy, String> {
    match text.strip_prefix("claim:") {
        Some(path) => claim_path(path).map(PlanBy::Claim),
        None => Name::new(text).map(PlanBy::Attribute).map_err(|_| {
            format!("{text:?} cannot name a plan: write a consumer's attribute, such as tier, or claim:NAME")
        }),
    }
}

fn percent(text: &str) -> Result<u8, String> {
    let number = text.strip_suffix('%').and_then(|number| number.parse().ok());
    number
        .filter(|number| (1..=100).contains(number))
        .ok_or_else(|| "must be a whole percentage from 1% to 100%".to_owned())
}
