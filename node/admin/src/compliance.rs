//! `audit policy`: checks the cluster's configuration against rules, optionally with resource files applied on top. The
//! check runs here and not in `quoratectl`, because the rules are Cedar and read cluster state: keys, consumers, and
//! resources that the files do not change.

mod enforced;

use super::{Admin, CallingOperator, cluster::now};
use machine::{Name, ProposalRejection, View, Wall, resource::Change};
use pki::problem::{PLACES_MAX, Problem};
use proto::admin::{AuditPolicyReply, AuditPolicyRequest, BrokenRule, Place};
use resources::compliance::{self, PolicyTextError};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Maximum size of a rules file.
const RULES_BYTES_MAX: usize = 256 * 1024;
/// Maximum findings reported. Further findings are only counted.
const FINDINGS_MAX: usize = 10_000;

impl Admin {
    /// Checks the configuration against rules.
    pub(super) async fn audit_configuration(
        &self,
        caller: &CallingOperator,
        request: AuditPolicyRequest,
    ) -> Result<AuditPolicyReply, Problem> {
        if request.rules.len() > RULES_BYTES_MAX {
            return Err(Problem::invalid(format!("the rules are too long: the maximum is {RULES_BYTES_MAX} bytes")));
        }
        let view = self.read().await?;
        let now = now(&view, self.raft());
        let (changes, remarks) =
            self.changes_by(caller, &view, request.files, (request.variables, request.fill_variables)).await?;
        let (name, text) = match request.rules.as_str() {
            "" => ("the shipped rules".to_owned(), compliance::SHIPPED_RULES.to_owned()),
            text => (request.rules_name, text.to_owned()),
        };
        let team = caller.team.clone();
        let judge =
            move |abandoned: &CancellationToken| judge(&view, &changes, team.as_ref(), now, (&name, &text), abandoned);
        let reply = self.jobs.run(caller, judge).await??;
        Ok(AuditPolicyReply { warnings: remarks, ..reply })
    }
}

fn judge(
    view: &Arc<View>,
    changes: &[Change],
    team: Option<&Name>,
    now: Wall,
    (name, text): (&str, &str),
    abandoned: &CancellationToken,
) -> Result<AuditPolicyReply, Problem> {
    let rules = compliance::checked_rules(text).map_err(|errors| wrong(name, text, &errors))?;
    let registry =
        view.registry.preview(changes, view.at.tick).map_err(|refusal: ProposalRejection| Problem::from(refusal))?;
    let registry = match team {
        Some(team) => resources::team::seen_by(&registry, team, false),
        None => registry,
    };
    let (resources, unreadable) = compliance::audited(&registry, now);
    let verdicts = rules.judge(&resources, || abandoned.is_cancelled());
    let mut findings = Vec::new();
    let mut count = 0_u64;
    let mut find = |finding: BrokenRule| {
        count += 1;
        if findings.len() < FINDINGS_MAX {
            findings.push(finding);
        }
    };
    // A resource that cannot be read counts as a failure.
    for message in unreadable {
        find(BrokenRule { rule: "unreadable".to_owned(), is_error: true, message, ..BrokenRule::default() });
    }
    for (resource, verdict) in resources.iter().zip(verdicts) {
        let found = |rule: &str, is_error, message: String| BrokenRule {
            rule: rule.to_owned(),
            is_error,
            message,
            kind: resource.kind.to_owned(),
            name: resource.name.clone(),
            evidence: serde_json::Value::Object(resource.attributes.clone()).to_string(),
        };
        for rule in verdict.broken {
            find(found(&rule.id, rule.is_error, rule.message.clone()));
        }
        for error in verdict.errors {
            find(found("not-evaluated", true, error));
        }
    }
    Ok(AuditPolicyReply {
        cluster: hex::encode(registry.cluster),
        revision: view.registry.revision,
        at_ms: now.0,
        rules: rules.len() as u64,
        rules_name: name.to_owned(),
        resources: resources.len() as u64,
        findings,
        findings_count: count,
        warnings: Vec::new(),
    })
}

/// The errors in a rules file, each with its line number.
fn wrong(name: &str, text: &str, errors: &[PolicyTextError]) -> Problem {
    let place = |error: &PolicyTextError| {
        let before = error.offset.and_then(|offset| text.get(..offset)).unwrap_or_default();
        let line = u32::try_from(before.matches('\n').count()).unwrap_or(0).saturating_add(1);
        let line = if error.offset.is_some() { line } else { 0 };
        Place {
            file: name.to_owned(),
            line,
            message: error.message.clone() + &units::text::lookalike_at(text, line as usize),
            ..Place::default()
        }
    };
    Problem::invalid(format!("{name} cannot be read")).places(errors.iter().take(PLACES_MAX).map(place).collect())
}
