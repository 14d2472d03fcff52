//! `quoratectl policies test`: runs a file of test cases, each a request with its expected decision. The cluster
//! decides them like real requests; this file parses the cases and compares the results.

use crate::command_line::PoliciesTest;
use crate::exit::{Exit, Failure};
use crate::file;
use crate::render::{Block, CommandOutput};
use crate::resource_file;
use crate::resources::resources;
use crate::session::Session;
use proto::admin::{ExplainReply, PolicyCase, TestPoliciesRequest};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use units::variables::FileVariables;

/// Larger than the cluster's limit, so that users see the cluster's error message.
const CASES_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// Maximum bytes that variables add to the cases. It is above the cluster's limit too.
const FILLED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The format of the test file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CaseFile {
    cases: Vec<Case>,
}

/// One request and its expected decision.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    #[serde(default)]
    name: String,
    #[serde(default)]
    consumer: String,
    #[serde(default)]
    scopes: Vec<String>,
    token: Option<CaseToken>,
    #[serde(default = "get")]
    method: String,
    url: String,
    #[serde(default)]
    ip: String,
    #[serde(default)]
    headers: std::collections::BTreeMap<String, String>,
    /// The MCP tool that the request calls.
    #[serde(default)]
    tool: String,
    /// The listener on which the request arrives.
    #[serde(default)]
    listener: String,
    /// `allow` or `deny`, once its variables are filled.
    expect: String,
    /// A policy that must be among the deciding policies.
    policy: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CaseToken {
    issuer: String,
    #[serde(default)]
    claims: Map<String, Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum ExpectedDecision {
    Allow,
    Deny,
}

#[derive(Serialize)]
struct PolicyTestData {
    cases: usize,
    failed: usize,
    results: Vec<ResultData>,
}

#[derive(Serialize)]
struct ResultData {
    name: String,
    passed: bool,
    expected: ExpectedDecision,
    allowed: bool,
    stage: String,
    reason: String,
    route: Option<String>,
    policies: Vec<String>,
}

fn get() -> String {
    "GET".to_owned()
}

/// Runs the cases on the cluster. Fails if any decision differs from the expected one.
pub async fn test(session: &Session, test: PoliciesTest) -> Result<(), Failure> {
    let (text, name) = file::read_text(&test.cases, CASES_BYTES_MAX)?;
    let variables = resource_file::variables(&test.variables)?;
    let (cases, mut warnings) = read(&text, &name, variables.as_ref())?;
    let (prune, owner, take_over) = (test.prune, test.owner.owner.unwrap_or_default(), test.owner.take_over);
    let needs_owner = prune || take_over || !owner.is_empty();
    if needs_owner && test.resources.is_empty() {
        let message = "--prune, --owner and --take-over apply to resource files, and none is given";
        return Err(Failure::usage(message, "name the files with -r"));
    }
    let of_files = variables.as_ref().filter(|_| !test.resources.is_empty());
    let (files, variables) = resource_file::read_with(session, &test.resources, of_files)?;
    let (fill_variables, variables) = (variables.is_some(), variables.unwrap_or_default());
    session.client.restart();
    let requests = cases.iter().map(Case::request).collect();
    let request = TestPoliciesRequest { files, variables, fill_variables, cases: requests, prune, owner, take_over };
    let reply = session.client.read(async |channel| resources(channel).test_policies(request.clone()).await).await?;
    if reply.results.len() != cases.len() {
        return Err(Failure::malformed("result for each case"));
    }
    warnings.extend(resource_file::warnings(&reply.warnings));
    let results: Vec<ResultData> =
        cases.into_iter().zip(reply.results).map(|(case, reply)| case.judge(reply)).collect();
    let failed = results.iter().filter(|result| !result.passed).count();
    let mut lines: Vec<String> = results.iter().filter(|result| !result.passed).map(ResultData::line).collect();
    lines.push(format!("{} of {} cases are as expected.", results.len() - failed, results.len()));
    let data = PolicyTestData { cases: results.len(), failed, results };
    session.printer.answer(&CommandOutput::new(data, vec![Block::Text(lines.join("\n"))]).with_notices(warnings))?;
    match failed {
        0 => Ok(()),
        1 => Err(Failure::new(Exit::Refused, "cases_failed", "one case failed", "")),
        several => Err(Failure::new(Exit::Refused, "cases_failed", format!("{several} cases failed"), "")),
    }
}

/// Returns the cases with their variables filled, and a warning for each variable that stays text.
fn read(text: &str, name: &str, variables: Option<&FileVariables>) -> Result<(Vec<Case>, Vec<String>), Failure> {
    let mut file: CaseFile = serde_saphyr::from_str(text).map_err(|error| {
        let line = error.location().and_then(|at| usize::try_from(at.line()).ok());
        let note = units::text::lookalike_at(text, line.unwrap_or(0));
        Failure::usage(
            format!("{name}: {}{note}", error.without_snippet()),
            "docs/policies.md describes the fields of a case",
        )
    })?;
    let (mut bytes_left, mut warnings) = (FILLED_BYTES_MAX, Vec::new());
    for (case, number) in file.cases.iter_mut().zip(1_usize..) {
        let wrong = |message: String| Failure::usage(format!("{name}: case {number}: {message}"), "");
        for text in case.texts() {
            match variables {
                Some(variables) => *text = variables.fill(text, &mut bytes_left).map_err(wrong)?,
                None if text.contains("${") => warnings.push(format!(
                    "warning: {name}: case {number}: a variable stays text: set it with --var or --var-file"
                )),
                None => {}
            }
        }
        if !["allow", "deny"].contains(&case.expect.as_str()) {
            return Err(wrong("`expect` must be allow or deny".to_owned()));
        }
    }
    Ok((file.cases, warnings))
}

/// The texts in a claim, at any depth.
fn texts_of(value: &mut Value) -> Vec<&mut String> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter_mut().flat_map(texts_of).collect(),
        Value::Object(fields) => fields.values_mut().flat_map(texts_of).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

impl Case {
    /// Every value that can have variables. As in resource files, keys have none.
    fn texts(&mut self) -> Vec<&mut String> {
        let Self { name, consumer, scopes, token, method, url, ip, headers, tool, listener, expect, policy } = self;
        let mut texts = vec![name, consumer, method, url, ip, tool, listener, expect];
        texts.extend(scopes.iter_mut().chain(headers.values_mut()).chain(policy));
        if let Some(CaseToken { issuer, claims }) = token {
            texts.extend(claims.values_mut().flat_map(texts_of).chain([issuer]));
        }
        texts
    }

    fn request(&self) -> PolicyCase {
        let claims = |token: &CaseToken| Value::Object(token.claims.clone()).to_string();
        PolicyCase {
            consumer: self.consumer.clone(),
            scopes: self.scopes.clone(),
            issuer: self.token.as_ref().map(|token| token.issuer.clone()).unwrap_or_default(),
            claims: self.token.as_ref().map(claims).unwrap_or_default(),
            method: self.method.clone(),
            url: self.url.clone(),
            client: self.ip.clone(),
            tool: self.tool.clone(),
            listener: self.listener.clone(),
            headers: self.headers.iter().map(|(name, value)| format!("{name}: {value}")).collect(),
        }
    }

    fn judge(self, reply: ExplainReply) -> ResultData {
        let expected = if self.expect == "allow" { ExpectedDecision::Allow } else { ExpectedDecision::Deny };
        let is_expected = reply.allowed == (expected == ExpectedDecision::Allow);
        // In a policy with several statements, each statement is named like `NAME#2`.
        let is_by = |policy: &String| {
            reply
                .policies
                .iter()
                .any(|one| one == policy || one.rsplit_once('#').is_some_and(|(name, _)| name == policy))
        };
        ResultData {
            passed: is_expected && self.policy.as_ref().is_none_or(is_by),
            name: if self.name.is_empty() { format!("{} {}", self.method, self.url) } else { self.name },
            expected,
            allowed: reply.allowed,
            stage: reply.stage,
            reason: match self.policy {
                Some(policy) if is_expected => format!("{}; expected the policy {policy}", reply.reason),
                _ => reply.reason,
            },
            route: Some(reply.route).filter(|route| !route.is_empty()),
            policies: reply.policies,
        }
    }
}

impl ResultData {
    fn line(&self) -> String {
        let decision = if self.allowed { "allowed" } else { "denied" };
        let route = self.route.as_ref().map(|route| format!(" on route {route}")).unwrap_or_default();
        units::text::escaped_line(&format!("FAILED {}: {decision}{route}: {}", self.name, self.reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CASES: &str = "
cases:
  - { name: reads, consumer: acme, scopes: [read], url: /orders, expect: allow, policy: readers }
  - { token: { issuer: corp, claims: { sub: alice, level: 3 } }, method: PUT, url: /orders, ip: 192.0.2.1, expect: deny }
";

    #[test]
    fn cases_are_read() {
        let requests: Vec<PolicyCase> = read(CASES, "f", None).unwrap().0.iter().map(Case::request).collect();
        assert_eq!((requests[0].consumer.as_str(), requests[0].method.as_str()), ("acme", "GET"));
        assert_eq!(
            (requests[1].issuer.as_str(), requests[1].claims.as_str()),
            ("corp", r#"{"sub":"alice","level":3}"#)
        );
        let wrong = read("cases:\n  - { url: /, expct: allow }", "f.yaml", None).unwrap_err();
        assert!(wrong.message.starts_with("f.yaml: ") && wrong.message.contains("expct"), "{wrong:?}");
    }

    #[test]
    fn variables_fill_the_values_of_a_case() {
        let text =
            "cases: [{ url: '/${A}', headers: { x: '$${A}' }, token: { issuer: '${A}', claims: { aud: ['${A}'] } },
            expect: '${WANTED}' }]";
        let with = |wanted: &str| {
            let variables =
                FileVariables::new([("A", "a\"b"), ("WANTED", wanted)].map(|it| (it.0.into(), it.1.into())));
            read(text, "f", Some(&variables.unwrap()))
        };
        let case = with("deny").unwrap().0[0].request();
        assert_eq!([case.url, case.issuer, case.claims], ["/a\"b", "a\"b", r#"{"aud":["a\"b"]}"#]);
        assert_eq!(case.headers, ["x: ${A}"]);
        assert_eq!(with("alow").unwrap_err().message, "f: case 1: `expect` must be allow or deny");
        let unknown = read(text, "f", Some(&FileVariables::default())).unwrap_err();
        assert!(unknown.message.starts_with("f: case 1: unknown variable A"), "{unknown:?}");
        let (_, warnings) = read("cases: [{ url: '/${A}', expect: deny }]", "f", None).unwrap();
        assert!(warnings[0].contains("case 1: a variable stays text"), "{warnings:?}");
    }

    #[test]
    fn the_decision_and_the_policy_must_be_as_expected() {
        let judged = |allowed, policy: &str| {
            let reply = ExplainReply { allowed, policies: vec![policy.to_owned()], ..ExplainReply::default() };
            read(CASES, "f", None).unwrap().0.remove(0).judge(reply)
        };
        assert!(judged(true, "readers").passed && judged(true, "readers#2").passed);
        assert!(!judged(false, "readers").passed);
        let other = judged(true, "writers");
        assert!(!other.passed);
        assert_eq!(other.line(), "FAILED reads: allowed: ; expected the policy readers");
    }
}
