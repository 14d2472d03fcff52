//! `quoratectl explain`: shows how a request would be handled, and which part of the configuration decides that.

use crate::command_line::Explain;
use crate::exit::Failure;
use crate::file;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use proto::admin::resources_client::ResourcesClient;
use proto::admin::{ExplainRequest, LimitUse};
use serde::Serialize;
use std::path::Path;

/// A credential is a single line.
const CREDENTIAL_BYTES_MAX: u64 = 16 * 1024;

/// Enough for a certificate plus any text that tools write around it.
const CERTIFICATE_BYTES_MAX: u64 = 64 * 1024;

#[derive(Serialize)]
struct ExplanationData {
    allowed: bool,
    stage: String,
    reason: String,
    route: Option<String>,
    consumer: Option<String>,
    subject: Option<String>,
    policies: Vec<String>,
    limits: Vec<LimitUse>,
    upstream: Option<String>,
    opt_outs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    skipped_routes: Vec<String>,
}

/// Asks the cluster to explain the request.
pub async fn run(session: &Session, explain: Explain) -> Result<CommandOutput, Failure> {
    let credential = |written: Option<&str>| match written {
        Some("-") => Ok(file::read_text(Path::new("-"), CREDENTIAL_BYTES_MAX)?.0.trim().to_owned()),
        other => Ok::<_, Failure>(other.unwrap_or_default().to_owned()),
    };
    let (key, token) = (credential(explain.key.as_deref())?, credential(explain.token.as_deref())?);
    session.client.restart();
    let Explain { key_id, method, url, certificate, client, headers, tool, listener, .. } = explain;
    let (tool, listener) = (tool.unwrap_or_default(), listener.unwrap_or_default());
    let client = client.map(|client| client.to_string()).unwrap_or_default();
    let certificate = match &certificate {
        Some(file) => file::read_text(file, CERTIFICATE_BYTES_MAX)?.0,
        None => String::new(),
    };
    let key_id = crate::keys::resolve(session, &key_id.unwrap_or_default()).await?;
    let request = ExplainRequest { key, key_id, method, url, token, certificate, client, headers, tool, listener };
    let call = async |channel| ResourcesClient::new(channel).explain(request.clone()).await;
    let reply = session.client.read(call).await?;
    let named = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let shown = |text: &str| named(text).unwrap_or_else(|| "-".into());
    let listed = |texts: &[String]| if texts.is_empty() { "-".into() } else { texts.join(", ") };
    let mut pairs = vec![
        ("allowed", if reply.allowed { "yes" } else { "no" }.into()),
        ("stage", shown(&reply.stage)),
        ("reason", shown(&reply.reason)),
        ("route", shown(&reply.route)),
    ];
    if reply.subject.is_empty() || !reply.consumer.is_empty() {
        pairs.push(("consumer", shown(&reply.consumer)));
    }
    pairs.extend(named(&reply.subject).map(|subject| ("subject", subject)));
    pairs.extend([("policies", listed(&reply.policies)), ("upstream", shown(&reply.upstream))]);
    if !reply.opt_outs.is_empty() {
        pairs.push(("opt-outs", listed(&reply.opt_outs)));
    }
    pairs.extend(reply.skipped_routes.iter().map(|route| ("skipped", route.clone())));
    let rows = reply
        .limits
        .iter()
        .map(|one| {
            let LimitUse { limit, subject, per, rule, cost, mode, scope, remaining, source, plan } = one.clone();
            let rule = crate::limits::rule_text(&rule, &source, &plan);
            let remaining = remaining.map_or_else(|| "not checked".into(), |left| left.to_string());
            vec![limit, rule, per, subject, cost.to_string(), mode, scope, remaining]
        })
        .collect();
    let columns = vec!["LIMIT", "RULE", "PER", "SUBJECT", "COST", "MODE", "SCOPE", "REMAINING"];
    let none = if reply.allowed { "no limit counts it" } else { "limits are not evaluated for a rejected request" };
    let data = ExplanationData {
        allowed: reply.allowed,
        stage: reply.stage,
        reason: reply.reason,
        route: named(&reply.route),
        consumer: named(&reply.consumer),
        subject: named(&reply.subject),
        policies: reply.policies,
        limits: reply.limits,
        upstream: named(&reply.upstream),
        opt_outs: reply.opt_outs,
        skipped_routes: reply.skipped_routes,
    };
    Ok(CommandOutput::new(data, vec![Block::Pairs(pairs), Block::Table(columns, rows, none)]))
}
