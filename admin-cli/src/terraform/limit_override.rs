//! `quorate_limit_override`: one subject's own amount of a limit. It has no end, because the next `apply` would
//! recreate an override that has expired.

use crate::command_line::{InFlightAmount, LimitOverride, LimitUsage};
use crate::exit::Failure;
use crate::resources::{self, KindArg};
use crate::session::Session;
use crate::{limits, moment};
use terraform::value::{get, is_known, object, text, with};
use terraform::{Attribute, AttributeSource, ProviderResponse, Value};

/// The description in the provider's schema.
pub const DESCRIPTION: &str = "One subject's own amount of a limit. It goes before the subject's plan.";

const UNLIMITED: &str = "unlimited";
/// Separates a rate from its burst in the cluster's text of a rule.
const BURST: &str = ", burst ";
/// Follows the number of places in that text.
const IN_FLIGHT: &str = " in flight";
/// The attributes that can hold the amount. A limit has the field of the same name.
const AMOUNTS: [&str; 3] = ["quota", "rate", "in_flight"];

const fn text_attribute(name: &'static str, value_source: AttributeSource, description: &'static str) -> Attribute {
    Attribute { name, kind: "\"string\"", description, value_source, is_sensitive: false }
}

/// The attributes in the provider's schema.
pub const ATTRIBUTES: &[Attribute] = &[
    text_attribute("limit", AttributeSource::Configuration, "The limit's name."),
    text_attribute(
        "subject",
        AttributeSource::Configuration,
        "One value for each part of the limit's `per`, separated by commas: a consumer's name, the id of a key.",
    ),
    text_attribute(
        "quota",
        AttributeSource::OptionalInConfiguration,
        "A quota with the limit's window, such as `5000/month`, or `unlimited`.",
    ),
    text_attribute("rate", AttributeSource::OptionalInConfiguration, "A rate such as `100/s`, or `unlimited`."),
    Attribute {
        name: "burst",
        kind: "\"number\"",
        description: "The burst of the rate. Defaults to one second's worth.",
        value_source: AttributeSource::OptionalInConfiguration,
        is_sensitive: false,
    },
    text_attribute(
        "in_flight",
        AttributeSource::OptionalInConfiguration,
        "The maximum number of requests at once, or `unlimited`.",
    ),
    text_attribute(
        "expires_at",
        AttributeSource::Provider,
        "An end that was set outside Terraform. The next `apply` removes it.",
    ),
];

/// Refreshes the state from the cluster, and keeps its spelling of an equal amount.
pub async fn read(session: &Session, state: &Value) -> Result<ProviderResponse, Failure> {
    let reply = match limits::amount(session, bucket(state)).await {
        Ok(reply) if !reply.override_rule.is_empty() => reply,
        // An override is deleted with its limit or consumer.
        Err(failure) if failure.kind != "not_found" => return Err(failure),
        _ => return Ok(ProviderResponse::state(Value::Nil)),
    };
    let end = reply.override_until_ms.and_then(moment::text).map_or(Value::Nil, Value::from);
    let state = with(state.clone(), "expires_at", end);
    if rule(&state) == reply.override_rule {
        return Ok(ProviderResponse::state(state));
    }
    let spec = resources::spec(session, KindArg::Limit, &reply.limit).await?;
    let attribute = AMOUNTS.into_iter().find(|field| spec.get(field).is_some()).unwrap_or("rate");
    Ok(ProviderResponse::state(with_rule(state, &reply.override_rule, attribute)))
}

/// Plans a change. Another limit or subject replaces the override, and another amount updates it.
pub fn plan(prior: &Value, proposed: Value) -> Result<ProviderResponse, Failure> {
    let (rate, burst) = (get(&proposed, "rate"), get(&proposed, "burst"));
    let amounts = AMOUNTS.map(|name| get(&proposed, name));
    if amounts.into_iter().all(is_known) && amounts.iter().filter(|amount| !amount.is_nil()).count() != 1 {
        return Err(Failure::usage("set exactly one of quota, rate and in_flight", "use the one that the limit has"));
    }
    in_flight(&proposed)?;
    if is_known(burst) && !burst.is_nil() && (rate.is_nil() || burst.as_u64().is_none_or(|burst| burst == 0)) {
        return Err(Failure::usage("burst: must be a whole number from 1, and needs a rate", ""));
    }
    let differs = |name: &&str| !prior.is_nil() && get(prior, name) != get(&proposed, name);
    let replace = ["limit", "subject"].into_iter().filter(differs).collect();
    Ok(ProviderResponse { replace, ..ProviderResponse::state(with(proposed, "expires_at", Value::Nil)) })
}

/// Sets the override.
pub async fn set(session: &Session, planned: Value) -> Result<ProviderResponse, Failure> {
    let amount = |name: &str| get(&planned, name).as_str().map(str::to_owned);
    let asked = LimitOverride {
        quota: amount("quota"),
        rate: amount("rate"),
        burst: get(&planned, "burst").as_u64(),
        in_flight: in_flight(&planned)?,
        remove: false,
        ..removal(&planned)
    };
    limits::set_override(session, asked).await?;
    Ok(ProviderResponse::state(planned))
}

/// Removes the override.
pub async fn remove(session: &Session, prior: &Value) -> Result<(), Failure> {
    limits::set_override(session, removal(prior)).await.map(drop)
}

/// Imports an override by `LIMIT/SUBJECT`.
pub async fn import(session: &Session, id: &str) -> Result<ProviderResponse, Failure> {
    let hint = "write the id as LIMIT/SUBJECT, such as monthly/acme";
    let (limit, subject) = id.split_once('/').ok_or_else(|| Failure::usage("the id names no subject", hint))?;
    let state = object([
        ("limit", limit.into()),
        ("subject", subject.into()),
        ("quota", Value::Nil),
        ("rate", Value::Nil),
        ("burst", Value::Nil),
        ("in_flight", Value::Nil),
        ("expires_at", Value::Nil),
    ]);
    let found = read(session, &state).await?;
    if found.state.is_nil() {
        return Err(Failure::usage(format!("the subject has no override of the limit {limit:?}"), hint));
    }
    Ok(found)
}

fn bucket(state: &Value) -> LimitUsage {
    let subject = vec![text(state, "subject").to_owned()];
    LimitUsage { name: text(state, "limit").to_owned(), subject, overflow: false }
}

fn removal(state: &Value) -> LimitOverride {
    let bucket = bucket(state);
    LimitOverride {
        bucket,
        quota: None,
        rate: None,
        burst: None,
        in_flight: None,
        remove: true,
        show: false,
        lasts: None,
    }
}

fn in_flight(state: &Value) -> Result<Option<InFlightAmount>, Failure> {
    let amount = get(state, "in_flight").as_str().map(str::parse).transpose();
    amount.map_err(|why| Failure::usage(format!("in_flight: {why}"), ""))
}

/// The state's amount as the cluster writes it: `100/s, burst 200`, `5000/month`, `4 in flight` or `unlimited`.
fn rule(state: &Value) -> String {
    match in_flight(state) {
        Ok(Some(InFlightAmount::Places(places))) => return format!("{places}{IN_FLIGHT}"),
        Ok(Some(InFlightAmount::Unlimited)) => return UNLIMITED.to_owned(),
        Ok(None) | Err(_) => {}
    }
    match text(state, "rate") {
        "" => text(state, "quota").trim_start_matches('0').to_owned(),
        UNLIMITED => UNLIMITED.to_owned(),
        rate => {
            let burst = get(state, "burst").as_u64().or_else(|| default_burst(rate)).unwrap_or_default();
            format!("{}{BURST}{burst}", rate.trim_start_matches('0'))
        }
    }
}

/// Sets the amount in `attribute` to the cluster's `rule`. A default burst is left out.
fn with_rule(state: Value, rule: &str, attribute: &str) -> Value {
    let (amount, burst) = rule.split_once(BURST).unwrap_or((rule, ""));
    let burst = burst.parse::<u64>().ok().filter(|burst| Some(*burst) != default_burst(amount));
    let amount = amount.strip_suffix(IN_FLIGHT).unwrap_or(amount);
    let set = |state, name| with(state, name, if name == attribute { amount.into() } else { Value::Nil });
    let state = AMOUNTS.into_iter().fold(state, set);
    with(state, "burst", burst.map_or(Value::Nil, Value::from))
}

/// One second's worth of a rate, and at least 1.
fn default_burst(rate: &str) -> Option<u64> {
    let (tokens, unit) = rate.split_once('/')?;
    let periods = [("s", 1), ("min", 60), ("hour", 3_600), ("day", 86_400)];
    let (_, seconds) = periods.into_iter().find(|(name, _)| *name == unit)?;
    Some((tokens.parse::<u64>().ok()? / seconds).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clusters_rules_round_trip() {
        for (written, attribute, burst) in [
            ("5000/month", "quota", None),
            (UNLIMITED, "quota", None),
            (UNLIMITED, "rate", None),
            ("6000/min, burst 100", "rate", None),
            ("5/hour, burst 1", "rate", None),
            ("100/s, burst 200", "rate", Some(200)),
            ("8 in flight", "in_flight", None),
            (UNLIMITED, "in_flight", None),
        ] {
            let state = with_rule(object([]), written, attribute);
            assert_eq!((rule(&state).as_str(), get(&state, "burst").as_u64()), (written, burst));
        }
    }

    #[test]
    fn a_plan_needs_one_valid_amount() {
        let is_valid = |state| plan(&Value::Nil, state).is_ok();
        assert!(is_valid(object([("in_flight", "8".into())])));
        assert!(!is_valid(object([("in_flight", "0".into())])));
        assert!(!is_valid(object([("in_flight", "8".into()), ("rate", "5/s".into())])));
        assert!(!is_valid(object([("in_flight", "8".into()), ("burst", 9.into())])));
    }
}
