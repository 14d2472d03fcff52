//! `quoratectl audit policy`: checks the configuration against rules. Works as a gate (exit code) and as a report with
//! evidence. The cluster evaluates the rules; this file formats the report.

use crate::command_line::AuditPolicy;
use crate::exit::{Exit, Failure};
use crate::file;
use crate::moment;
use crate::render::{Block, CommandOutput, Format};
use crate::resource_file;
use crate::session::Session;
use proto::admin::audit_client::AuditClient;
use proto::admin::{AuditPolicyReply, AuditPolicyRequest, BrokenRule};
use serde::Serialize;
use serde_json::Value;

/// Larger than the cluster's limit, so that users see the cluster's error message.
const RULES_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Serialize)]
struct ComplianceReport {
    passed: bool,
    cluster: String,
    revision: u64,
    at: Option<String>,
    rules: RuleSetData,
    /// Number of resources checked.
    resources: u64,
    errors: usize,
    warnings: usize,
    /// Number of findings left out because there are too many.
    omitted: u64,
    findings: Vec<FindingData>,
}

#[derive(Serialize)]
struct RuleSetData {
    name: String,
    count: u64,
}

#[derive(Serialize)]
struct FindingData {
    severity: &'static str,
    rule: String,
    kind: String,
    name: String,
    message: String,
    /// The values that the rule read from the resource.
    evidence: Value,
}

/// Runs the audit on the cluster. Fails if any finding is an error or if findings were omitted.
pub async fn run(session: &Session, audit: AuditPolicy) -> Result<(), Failure> {
    let (files, variables) = resource_file::read(session, &audit.files, &audit.variables)?;
    let (fill_variables, variables) = (variables.is_some(), variables.unwrap_or_default());
    let (rules, rules_name) = match &audit.rules {
        Some(path) => file::read_text(path, RULES_BYTES_MAX)?,
        None => (String::new(), String::new()),
    };
    if audit.rules.is_some() && rules.trim().is_empty() {
        return Err(Failure::usage(format!("{rules_name} contains no rules"), "see docs/compliance.md for examples"));
    }
    session.client.restart();
    let request = AuditPolicyRequest { files, rules, rules_name, variables, fill_variables };
    let ask = async |channel| {
        let client = AuditClient::new(channel).max_decoding_message_size(crate::client::ANSWER_BYTES_MAX);
        client.clone().policy(request.clone()).await
    };
    let reply = session.client.read(ask).await?;
    let notices = resource_file::warnings(&reply.warnings);
    let report = ComplianceReport::from(reply);
    let (errors, omitted) = (report.errors, report.omitted);
    if audit.markdown && session.printer.format() == Format::Table {
        session.printer.raw(&report.markdown())?;
    } else {
        let people = report.people();
        session.printer.answer(&CommandOutput::new(report, people).with_notices(notices))?;
    }
    gate(errors, omitted)
}

/// The command's result, given the number of listed errors and of omitted findings.
fn gate(errors: usize, omitted: u64) -> Result<(), Failure> {
    match errors {
        0 if omitted == 0 => Ok(()),
        0 => {
            let message = format!("too many findings: {omitted} more may include errors");
            Err(Failure::new(Exit::Refused, "rules_broken", message, "fix the listed warnings, or use fewer rules"))
        }
        1 => Err(Failure::new(Exit::Refused, "rules_broken", "a rule is violated", "")),
        several => {
            Err(Failure::new(Exit::Refused, "rules_broken", format!("rules are violated in {several} places"), ""))
        }
    }
}

impl From<AuditPolicyReply> for ComplianceReport {
    fn from(reply: AuditPolicyReply) -> Self {
        let omitted = reply.findings_count.saturating_sub(reply.findings.len() as u64);
        let mut findings: Vec<FindingData> = reply.findings.into_iter().map(FindingData::from).collect();
        // Errors before warnings; the cluster's order within each.
        findings.sort_by_key(|finding| finding.severity);
        let errors = findings.iter().filter(|finding| finding.severity == "error").count();
        Self {
            passed: errors == 0 && omitted == 0,
            cluster: reply.cluster,
            revision: reply.revision,
            at: moment::text(reply.at_ms),
            rules: RuleSetData { name: reply.rules_name, count: reply.rules },
            resources: reply.resources,
            errors,
            warnings: findings.len() - errors,
            omitted,
            findings,
        }
    }
}

impl From<BrokenRule> for FindingData {
    fn from(broken: BrokenRule) -> Self {
        Self {
            severity: if broken.is_error { "error" } else { "warning" },
            rule: broken.rule,
            kind: broken.kind,
            name: broken.name,
            message: broken.message,
            evidence: serde_json::from_str(&broken.evidence).unwrap_or(Value::Null),
        }
    }
}

impl ComplianceReport {
    fn heading(&self) -> Vec<(&'static str, String)> {
        let result = match (self.passed, self.warnings) {
            (true, 0) => "passed".to_owned(),
            (true, warnings) => format!("passed (warnings: {warnings})"),
            (false, _) => format!("failed (errors: {}, warnings: {})", self.errors, self.warnings),
        };
        vec![
            ("result", result),
            ("at", self.at.clone().unwrap_or_default()),
            ("cluster", self.cluster.clone()),
            ("revision", self.revision.to_string()),
            ("rules", format!("{} ({})", self.rules.count, self.rules.name)),
            ("resources", self.resources.to_string()),
        ]
    }

    fn people(&self) -> Vec<Block> {
        let row = |one: &FindingData| {
            let resource = format!("{} {}", one.kind, one.name);
            vec![one.severity.to_owned(), one.rule.clone(), resource.trim().to_owned(), one.message.clone()]
        };
        let rows = self.findings.iter().map(row).collect();
        let table = Block::Table(vec!["SEVERITY", "RULE", "RESOURCE", "MESSAGE"], rows, "no rule is violated");
        let mut blocks = vec![Block::Pairs(self.heading()), table];
        if self.omitted > 0 {
            blocks.push(Block::Text(format!("… and {} more", self.omitted)));
        }
        blocks
    }

    /// Renders a Markdown report for archiving, with the evidence for each finding.
    fn markdown(&self) -> String {
        let mut text = String::from("# Compliance of the gateway's configuration\n\n| | |\n| --- | --- |\n");
        for (name, value) in self.heading() {
            text.push_str(&format!("| {name} | {} |\n", cell(&value)));
        }
        if !self.findings.is_empty() {
            text.push_str(
                "\n| severity | rule | resource | what is wrong | evidence |\n| --- | --- | --- | --- | --- |\n",
            );
        }
        for FindingData { severity, rule, kind, name, message, evidence } in &self.findings {
            let cells = [*severity, rule, &format!("{kind} {name}"), message].map(cell);
            text.push_str(&format!("| {} | {} |\n", cells.join(" | "), code_cell(evidence)));
        }
        if self.omitted > 0 {
            text.push_str(&format!("\n{} more findings are not listed.\n", self.omitted));
        }
        text
    }
}

/// Escapes text for a Markdown table cell, so that it starts no markup and no HTML.
fn cell(text: &str) -> String {
    let mut cell = String::with_capacity(text.len());
    for letter in crate::render::one_line(text).chars() {
        if r"\`*_[]<>&|~$".contains(letter) {
            cell.push('\\');
        }
        cell.push(letter);
    }
    cell
}

/// JSON as a code span. A backslash escapes nothing there, so the characters that would end the span or the cell become
/// JSON escapes.
fn code_cell(json: &Value) -> String {
    format!("`{}`", units::text::escaped(&json.to_string()).replace('`', r"\u0060").replace('|', r"\u007c"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(is_error: bool) -> AuditPolicyReply {
        let broken = |rule: &str, is_error| BrokenRule {
            rule: rule.to_owned(),
            is_error,
            kind: "Route".to_owned(),
            name: "a".to_owned(),
            message: "one | other".to_owned(),
            evidence: r#"{"open":true}"#.to_owned(),
        };
        let findings = vec![broken("few", false), broken("open", is_error)];
        AuditPolicyReply { findings, findings_count: 2, at_ms: 1_700_000_000_000, ..AuditPolicyReply::default() }
    }

    #[test]
    fn errors_are_listed_first_and_fail_the_report() {
        let report = ComplianceReport::from(reply(true));
        assert_eq!((report.passed, report.errors, report.warnings), (false, 1, 1));
        assert_eq!(report.findings[0].rule, "open");
        assert!(ComplianceReport::from(reply(false)).passed);
        assert!(
            !ComplianceReport::from(AuditPolicyReply { findings_count: 3, ..reply(false) }).passed,
            "what is not told may fail"
        );
    }

    #[test]
    fn omitted_findings_are_named_as_the_reason_for_failing() {
        assert_eq!(gate(0, 0), Ok(()));
        let failure = gate(0, 7).unwrap_err();
        assert_eq!(failure.message, "too many findings: 7 more may include errors");
        assert_eq!((failure.exit, failure.kind.as_str()), (Exit::Refused, "rules_broken"));
    }

    #[test]
    fn markdown_report_escapes_pipes_and_includes_evidence() {
        let text = ComplianceReport::from(reply(true)).markdown();
        assert!(text.contains("| error | open | Route a | one \\| other | `{\"open\":true}` |"), "{text}");
        assert!(text.contains("2023-11-14"), "{text}");
    }

    #[test]
    fn names_and_evidence_stay_text_in_markdown() {
        let mut reply = reply(true);
        let evidence = serde_json::json!({ "label": "a`<h1>\\|\u{202e}" });
        reply.findings[1].name = "<b>[x](y)\\|\n\u{1b}".to_owned();
        reply.findings[1].evidence = evidence.to_string();
        let text = ComplianceReport::from(reply).markdown();
        assert!(text.contains(r"| Route \<b\>\[x\](y)\\\| � |"), "{text}");
        let span = text.split('`').nth(1).unwrap();
        assert!(span.is_ascii() && !span.contains('|'), "{span}");
        assert_eq!(serde_json::from_str::<Value>(span).unwrap(), evidence);
    }
}
