//! `quoratectl limits`: the common resource subcommands, and those for one subject. Subjects are split here because one
//! part may be a full key, whose secret must not leave this program.

mod report;

pub use report::{csv_text, non_empty};

use crate::command_line::{InFlightAmount, LimitGrant, LimitOverride, LimitTakeBack, LimitUsage, LimitsVerb};
use crate::duration;
use crate::exit::Failure;
use crate::keys;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::resources::{self, KindArg, resources};
use crate::session::Session;
use crate::written::Written;
use proto::admin::limits_client::LimitsClient;
use proto::admin::{
    GrantLimitRequest, LimitUsageReply, LimitUsageRequest, Outstanding, OverrideLimitRequest, ResetLimitRequest,
    TakeBackGrantRequest,
};
use serde::Serialize;
use serde_json::Value;
use units::subject::WrittenSubject;

/// Runs a `limits` subcommand.
pub async fn run(session: &Session, verb: LimitsVerb) -> Result<CommandOutput, Failure> {
    match verb {
        LimitsVerb::Resource(verb) => resources::run(session, KindArg::Limit, verb).await,
        LimitsVerb::Usage(asked) => usage(session, asked).await,
        LimitsVerb::Reset { bucket, unconfirmed, all_subjects } => {
            reset(session, bucket, unconfirmed, all_subjects).await
        }
        LimitsVerb::Override(asked) if asked.show => show_override(session, asked.bucket).await,
        LimitsVerb::Override(asked) => set_override(session, asked).await,
        LimitsVerb::Grant(asked) => grant(session, asked).await,
        LimitsVerb::TakeBack(asked) => take_back(session, asked).await,
        LimitsVerb::Report(asked) => report::run(session, asked).await,
    }
}

#[derive(Serialize)]
struct UsageData {
    limit: String,
    subject: String,
    rule: String,
    mode: String,
    available: u64,
    outstanding: Vec<Outstanding>,
    /// Confirmed use. Set for quotas only, like the next two.
    #[serde(skip_serializing_if = "Option::is_none")]
    used: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    carried: Option<u64>,
    held: u64,
    /// The places in use. Set only for a limit on requests in flight.
    #[serde(skip_serializing_if = "Option::is_none")]
    in_use: Option<u64>,
    /// Set while a rate is divided for a crowd.
    #[serde(skip_serializing_if = "Option::is_none")]
    divided_by: Option<u32>,
    limit_value: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    window_end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reset_ms: Option<u64>,
    /// `plan` or `override`, if the rule is not the limit's own.
    #[serde(skip_serializing_if = "String::is_empty")]
    source: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    plan: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    granted: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    override_until: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    credit_left: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    overage: Option<u64>,
    /// A number, or `unlimited`.
    #[serde(skip_serializing_if = "Option::is_none")]
    overage_allowed: Option<Value>,
}

/// A rule with where it comes from: `100000/month (plan pro)`.
pub fn rule_text(rule: &str, source: &str, plan: &str) -> String {
    match source {
        "" => rule.to_owned(),
        "plan" => format!("{rule} (plan {plan})"),
        _ => format!("{rule} ({source})"),
    }
}

#[derive(Serialize)]
struct OverrideData {
    limit: String,
    subject: String,
    /// The override without grants; `None` if the subject has none.
    rule: Option<String>,
    until: Option<String>,
}

/// Reads the amount that applies to a subject, at any scope and without its counts.
pub async fn amount(session: &Session, asked: LimitUsage) -> Result<LimitUsageReply, Failure> {
    let request = LimitUsageRequest { rule_only: true, ..bucket(session, asked).await? };
    session.client.read(async |channel| resources(channel).limit_usage(request.clone()).await).await
}

async fn show_override(session: &Session, asked: LimitUsage) -> Result<CommandOutput, Failure> {
    let LimitUsageReply { limit, subject, override_rule, override_until_ms, .. } = amount(session, asked).await?;
    let rule = (!override_rule.is_empty()).then_some(override_rule);
    let data = OverrideData { limit, subject, rule, until: override_until_ms.and_then(moment::text) };
    let mut pairs = vec![
        ("limit", data.limit.clone()),
        ("subject", data.subject.clone()),
        ("override", data.rule.clone().unwrap_or_else(|| "none".to_owned())),
    ];
    pairs.extend(data.until.clone().map(|end| ("override ends", end)));
    Ok(CommandOutput::new(data, vec![Block::Pairs(pairs)]))
}

/// Sets or removes an override.
pub async fn set_override(session: &Session, asked: LimitOverride) -> Result<CommandOutput, Failure> {
    let LimitUsageRequest { name, subject, overflow, .. } = bucket(session, asked.bucket).await?;
    let request = OverrideLimitRequest {
        write: None,
        name,
        subject,
        overflow,
        quota: asked.quota.unwrap_or_default(),
        rate: asked.rate.unwrap_or_default(),
        burst: asked.burst.unwrap_or(0),
        in_flight: match asked.in_flight {
            Some(InFlightAmount::Places(places)) => Some(places),
            Some(InFlightAmount::Unlimited) | None => None,
        },
        unlimited: asked.in_flight == Some(InFlightAmount::Unlimited),
        remove: asked.remove,
        lasts_ms: asked.lasts.map_or(0, duration::millis),
    };
    let result = session
        .client
        .write("quoratectl limits usage", async |channel, write| {
            LimitsClient::new(channel).r#override(OverrideLimitRequest { write: Some(write), ..request.clone() }).await
        })
        .await?;
    let has = if request.remove { "no" } else { "an" };
    Ok(Written::from(result).answer(format!("The subject has {has} override of {}.", request.name)))
}

async fn grant(session: &Session, asked: LimitGrant) -> Result<CommandOutput, Failure> {
    let LimitUsageRequest { name, subject, overflow, .. } = bucket(session, asked.bucket).await?;
    let (amount, id) = (asked.amount, asked.id.unwrap_or_default());
    let request = GrantLimitRequest { write: None, name, subject, overflow, amount, id, credit: asked.credit };
    let result = session
        .client
        .write("quoratectl limits usage", async |channel, write| {
            LimitsClient::new(channel).grant(GrantLimitRequest { write: Some(write), ..request.clone() }).await
        })
        .await?;
    let id = if request.id.is_empty() { String::new() } else { format!(" The ID {} counts once.", request.id) };
    let what = if request.credit { "credit" } else { "grant" };
    Ok(Written::from(result)
        .answer(format!("The subject has a {what} of {amount} under the limit {}.{id}", request.name)))
}

async fn take_back(session: &Session, asked: LimitTakeBack) -> Result<CommandOutput, Failure> {
    let LimitUsageRequest { name, subject, overflow, .. } = bucket(session, asked.bucket).await?;
    let request = TakeBackGrantRequest { write: None, name, subject, overflow, id: asked.id };
    let result = session
        .client
        .write("quoratectl limits usage", async |channel, write| {
            LimitsClient::new(channel).take_back(TakeBackGrantRequest { write: Some(write), ..request.clone() }).await
        })
        .await?;
    Ok(Written::from(result).answer(format!("What was unspent of this grant of {} is taken back.", request.name)))
}

async fn reset(
    session: &Session,
    asked: LimitUsage,
    unconfirmed: bool,
    all_subjects: bool,
) -> Result<CommandOutput, Failure> {
    let LimitUsageRequest { name, subject, overflow, .. } = match all_subjects {
        true => LimitUsageRequest { name: asked.name, ..LimitUsageRequest::default() },
        false => bucket(session, asked).await?,
    };
    let request = ResetLimitRequest { write: None, name, subject, overflow, unconfirmed, all_subjects };
    let result = session
        .client
        .write("quoratectl limits usage", async |channel, write| {
            resources(channel).reset_limit(ResetLimitRequest { write: Some(write), ..request.clone() }).await
        })
        .await?;
    let what = if unconfirmed { "unconfirmed tokens" } else { "tokens" };
    let whose = if all_subjects { "Every" } else { "The" };
    Ok(Written::from(result).answer(format!("{whose} subject's {what} of {} are available again.", request.name)))
}

async fn bucket(session: &Session, asked: LimitUsage) -> Result<LimitUsageRequest, Failure> {
    let subject = if asked.overflow {
        Vec::new()
    } else {
        // The limit's `per` defines the order of the subject's parts.
        let spec = match resources::spec(session, KindArg::Limit, &asked.name).await {
            // A deleted quota still has a report.
            Err(failure) if ["not_permitted", "not_found"].contains(&failure.kind.as_str()) => {
                return Ok(crate::consumers::bucket(asked));
            }
            spec => spec?,
        };
        let per = per(&spec).ok_or_else(|| Failure::malformed("`per` of the limit"))?;
        let mut parts = parts(&asked.name, &per, asked.subject)?;
        for (_, part) in per.iter().zip(&mut parts).filter(|(per, _)| *per == "key") {
            *part = key_id(&keys::resolve(session, part).await?)?;
        }
        parts
    };
    Ok(LimitUsageRequest { name: asked.name, subject, overflow: asked.overflow, rule_only: false })
}

async fn usage(session: &Session, asked: LimitUsage) -> Result<CommandOutput, Failure> {
    let request = bucket(session, asked).await?;
    let reply = session.client.read(async |channel| resources(channel).limit_usage(request.clone()).await).await?;
    Ok(answer(reply).with_node_names(&crate::members::names(session).await))
}

fn answer(reply: LimitUsageReply) -> CommandOutput {
    let held = reply.outstanding.iter().fold(0, |sum: u64, one| sum.saturating_add(one.amount));
    // A node of an older release does not send `used`.
    let used = reply.used.unwrap_or_else(|| reply.limit_value.saturating_sub(reply.available).saturating_sub(held));
    let window_end = reply.window_end_ms.and_then(moment::text);
    let mut pairs = vec![
        ("limit", reply.limit.clone()),
        ("rule", rule_text(&reply.rule, &reply.source, &reply.plan)),
        ("mode", reply.mode.clone()),
        ("subject", reply.subject.clone()),
        summary(&reply),
    ];
    pairs.extend(reply.divided_by.map(|by| ("divided", format!("for a crowd, in shares of 1/{by}"))));
    if reply.window_end_ms.is_some() {
        pairs.push(("used", used.to_string()));
        pairs.extend(reply.unconfirmed.map(|tokens| ("unconfirmed", tokens.to_string())));
        pairs.extend(reply.carried.filter(|tokens| *tokens > 0).map(|tokens| ("carried", tokens.to_string())));
    }
    pairs.extend(window_end.clone().map(|end| ("window ends", end)));
    let (granted, override_until) =
        ((reply.granted > 0).then_some(reply.granted), reply.override_until_ms.and_then(moment::text));
    pairs.extend(granted.map(|tokens| ("granted", tokens.to_string())));
    pairs.extend(override_until.clone().map(|end| ("override ends", end)));
    pairs.extend(reply.credit_left.map(|tokens| ("credit left", tokens.to_string())));
    let allowed = non_empty(reply.overage_allowed);
    let of_allowed = allowed.as_ref().map(|allowed| format!(" of {allowed}")).unwrap_or_default();
    pairs.extend(reply.overage.map(|tokens| ("overage", format!("{tokens}{of_allowed}"))));
    let outstanding = reply.outstanding;
    let nodes = if reply.in_use.is_some() { place_table(&outstanding) } else { allowance_table(&outstanding) };
    let people = vec![Block::Pairs(pairs), nodes];
    let data = UsageData {
        limit: reply.limit,
        subject: reply.subject,
        rule: reply.rule,
        mode: reply.mode,
        available: reply.available,
        outstanding,
        used: reply.window_end_ms.map(|_| used),
        unconfirmed: reply.unconfirmed,
        carried: reply.carried,
        held,
        in_use: reply.in_use,
        divided_by: reply.divided_by,
        limit_value: reply.limit_value,
        window_end,
        reset_ms: reply.reset_ms,
        source: reply.source,
        plan: reply.plan,
        granted,
        override_until,
        credit_left: reply.credit_left,
        overage: reply.overage,
        overage_allowed: allowed.map(|text| text.parse::<u64>().map_or_else(|_| text.into(), Value::from)),
    };
    CommandOutput::new(data, people)
}

/// The tokens that are available, or the places that are in use.
fn summary(reply: &LimitUsageReply) -> (&'static str, String) {
    let is_unlimited = reply.rule == "unlimited" || reply.overage_allowed == "unlimited";
    match (reply.in_use, is_unlimited) {
        (Some(places), true) => ("in use", places.to_string()),
        (Some(places), false) => ("in use", format!("{places} of {}", reply.limit_value)),
        (None, true) => ("available", "unlimited".to_owned()),
        (None, false) => ("available", format!("{} of {}", reply.available, reply.limit_value)),
    }
}

fn allowance_table(nodes: &[Outstanding]) -> Block {
    let row =
        |one: &Outstanding| [one.node, one.amount, one.reserved, one.owed].map(|number| number.to_string()).to_vec();
    let columns = vec!["NODE", "HOLDS UP TO", "RESERVED", "OWED"];
    Block::Table(columns, nodes.iter().map(row).collect(), "no node holds an allowance")
}

fn place_table(nodes: &[Outstanding]) -> Block {
    let row = |one: &Outstanding| {
        let lost = |ms: u64| format!("lost: free in {}", duration::text(ms.div_ceil(100).saturating_mul(100)));
        let lease = one.free_in_ms.map_or_else(|| "held".to_owned(), lost);
        vec![one.node.to_string(), one.amount.to_string(), one.reserved.to_string(), lease]
    };
    Block::Table(vec!["NODE", "HOLDS", "IN USE", "LEASE"], nodes.iter().map(row).collect(), "no node holds a place")
}

/// Extracts a limit's `per` list from its specification.
fn per(spec: &Value) -> Option<Vec<String>> {
    match spec.get("per")? {
        Value::String(only) => Some(vec![only.clone()]),
        Value::Array(parts) => parts.iter().map(|part| part.as_str().map(str::to_owned)).collect(),
        _ => None,
    }
}

/// Splits a subject into its parts. Error messages never echo the input, because it may be a key.
fn parts(limit: &str, per: &[String], written: Vec<String>) -> Result<Vec<String>, Failure> {
    let wanted = per.len();
    let parts = WrittenSubject::typed(wanted, written).parts;
    let counts = per.join(",");
    let hint = || format!("write --subject {}", example(per));
    if parts.is_empty() {
        return Err(Failure::usage(format!("limit {limit} counts by {counts}: a subject is required"), hint()));
    }
    if parts.len() != wanted {
        let noun = if wanted == 1 { "part" } else { "parts" };
        let message =
            format!("limit {limit} counts by {counts}: the subject must have {wanted} {noun}, not {}", parts.len());
        return Err(Failure::usage(message, hint()));
    }
    Ok(parts)
}

/// Extracts and validates the key id from a bare id or a full key.
fn key_id(written: &str) -> Result<String, Failure> {
    let id = keys::id_of(written);
    if keys::is_id(id) {
        Ok(id.to_owned())
    } else {
        Err(Failure::usage(
            "a part of --subject is neither the id of a key nor a whole key",
            "the id is the part between the two underscores of a key; quoratectl keys list shows it",
        ))
    }
}

/// Builds an example subject, such as `CONSUMER,VALUE-OF-X-TENANT`.
fn example(per: &[String]) -> String {
    let parts: Vec<String> = per
        .iter()
        .map(|per| match ["header:", "attribute:", "param:", "query:"].iter().find_map(|kind| per.strip_prefix(kind)) {
            Some(header) => format!("VALUE-OF-{}", header.to_uppercase()),
            None if per == "key" => "KEY-ID".to_owned(),
            None => per.to_uppercase(),
        })
        .collect();
    parts.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const ID: &str = "abcdefghijklmn27";

    fn read(per: &[&str], written: &[&str]) -> Result<Vec<String>, String> {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect::<Vec<String>>();
        parts("plan", &owned(per), owned(written)).map_err(|failure| format!("{} ({})", failure.message, failure.hint))
    }

    #[test]
    fn a_subject_is_split_into_its_parts() {
        for (per, written, expected) in [
            (vec!["consumer"], vec!["acme"], vec!["acme"]),
            (vec!["consumer", "ip"], vec!["acme,::1"], vec!["acme", "::1"]),
            (vec!["consumer", "ip"], vec!["acme", "::1"], vec!["acme", "::1"]),
            (vec!["consumer", "header:x"], vec!["acme,a, b"], vec!["acme", "a, b"]),
            (vec!["header:x", "consumer"], vec!["a, b", "acme"], vec!["a, b", "acme"]),
            (vec!["consumer", "header:x"], vec!["acme,"], vec!["acme", ""]),
            (vec!["header:x"], vec![""], vec![""]),
        ] {
            assert_eq!(read(&per, &written).unwrap(), expected, "{written:?}");
        }
        assert_eq!(per(&json!({"per": "key"})).unwrap(), ["key"]);
        assert_eq!(per(&json!({"per": ["key", "ip"]})).unwrap(), ["key", "ip"]);
        assert_eq!(per(&json!({})), None);
    }

    #[test]
    fn a_wrong_number_of_subject_parts_is_reported() {
        for (per, written, says) in [
            (vec!["route"], vec![], "limit plan counts by route: a subject is required (write --subject ROUTE)"),
            (
                vec!["key", "header:x-tenant"],
                vec![ID],
                "counts by key,header:x-tenant: the subject must have 2 parts, not 1 \
                 (write --subject KEY-ID,VALUE-OF-X-TENANT)",
            ),
            (vec!["ip"], vec!["::1", "::2"], "the subject must have 1 part, not 2"),
        ] {
            let said = read(&per, &written).unwrap_err();
            assert!(said.contains(says), "{said}");
        }
    }

    #[test]
    fn key_secrets_are_stripped_from_subjects_and_errors() {
        assert_eq!(key_id(ID).ok().unwrap(), ID);
        assert_eq!(key_id(&format!("qk_{ID}_secretsecret")).ok().unwrap(), ID);
        // A header value is passed on unchanged, even if it looks like a key.
        assert_eq!(read(&["header:x"], &["qk_a_b"]).unwrap(), ["qk_a_b"]);
        for secret in ["sesame", "qk_sesame", "qk__sesame", "sesamesesamesesame"] {
            let said = key_id(secret).unwrap_err().message;
            assert!(!said.contains("sesame"), "{said}");
        }
    }
}
