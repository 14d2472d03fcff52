//! Reports how much of a limit is left for one subject. Buckets are stored outside the registry, so this queries
//! consensus and not a `View`.

mod pasted_hash;
mod reset_all;

pub(super) use pasted_hash::check_no_bare_hash;

use super::{
    Admin,
    cluster::now,
    limits::{places, report_on, source_text},
    name,
};
use allowances::CallTokens;
use machine::{
    At, Command, Name, Registry, View, Wall,
    adjustment::AdjustmentAction,
    allowance::BucketId,
    cap::LIMIT_TOKENS_MAX,
    limit::{Quota, Rule},
    member::NodeId,
    plan::{AmountSource, LimitSource},
    resource::Kind,
    usage::ReportedWindow,
};
use pki::{ask::ask_members, problem::Problem};
use proto::{
    admin::{LimitUsageReply, LimitUsageRequest, Outstanding, ResetLimitRequest},
    peer::{CallsReport, CallsRequest},
};
use resources::{
    document::{LimitDocument, Resource, Scope, amount_text},
    resource_set, subject,
    subject::{Named, WrongSubject},
};
use std::{collections::BTreeMap, time::Duration};
use tonic::{Status, transport::Channel};

/// Timeout for a node to report what its calls have reserved. A slower node is left out.
const PATIENCE: Duration = Duration::from_secs(1);

impl Admin {
    pub(super) async fn usage(&self, request: LimitUsageRequest) -> Result<LimitUsageReply, Problem> {
        let name = name(&request.name)?;
        let view = self.read().await?;
        let limit = find(&view.registry, &name)?;
        if !request.rule_only {
            check_counted(&name, &limit)?;
        }
        check_no_bare_hash(&self.raft().state(), &name, &limit, &request.subject)?;
        let subject = subject_of(&name, &limit, &request, &view.registry)?;
        let id = BucketId { limit: name, subject: subject.bytes.into() };
        self.usage_of(&view, (id, subject.text), &limit, request.rule_only).await
    }

    /// The amount of a subject, which comes with its canonical text, and its counts unless `rule_only`.
    pub(super) async fn usage_of(
        &self,
        view: &View,
        (id, subject): (BucketId, String),
        limit: &LimitDocument,
        rule_only: bool,
    ) -> Result<LimitUsageReply, Problem> {
        let name = &id.limit;
        if rule_only {
            return self.amount_of(&id, subject, limit, now(view, self.raft()));
        }
        // `read` has already waited for every acknowledged write, if this service must.
        let mut usage = self.raft().usage_here(&id);
        // Query the nodes second: tokens that a node reports in between then count as held, not as spent twice.
        let mut calls = self.calls(&id).await;
        let later = self.raft().usage_here(&id);
        if later.outstanding != usage.outstanding {
            // Those may have been the subject's last tokens, which must not be shown as left.
            usage = later;
            calls = self.calls(&id).await;
        }
        if usage.limit_value == 0 && usage.window_end.is_none() {
            // The limit was deleted after the lookup above. Only a quota can have an amount of 0.
            return Err(missing(name));
        }
        let now = now(view, self.raft());
        if let Some(holders) = &usage.places {
            let outstanding = places::by_node(holders, &calls, self.raft().time().tick);
            return Ok(LimitUsageReply {
                limit_value: usage.limit_value,
                available: usage.available,
                in_use: Some(places::in_use(&outstanding)),
                outstanding,
                ..self.amount_of(&id, subject, limit, now)?
            });
        }
        let mut outstanding: BTreeMap<u64, Outstanding> = BTreeMap::new();
        for (node, amount) in usage.outstanding {
            outstanding.insert(node, Outstanding { node, amount, ..Outstanding::default() });
        }
        let mut confirmed: u64 = 0;
        for (node, CallTokens { reserved, owed, unreported }) in
            calls.into_iter().filter(|(_, calls)| *calls != CallTokens::default())
        {
            let held = outstanding.entry(node).or_insert(Outstanding { node, ..Outstanding::default() });
            (held.reserved, held.owed) = (reserved, owed);
            confirmed = confirmed.saturating_add(unreported.min(held.amount));
            held.amount = held.amount.saturating_sub(unreported);
        }
        let amount = self.amount_of(&id, subject, limit, now)?;
        let at = At { wall: now, ..self.raft().time() };
        let report = |_| report_on(&self.raft().state(), name, &id.subject, ReportedWindow::Containing(now), at);
        let row = usage.quota.map(report).and_then(|mut page| page.rows.pop());
        let overage = row.map_or(0, |(_, row)| row.extra.overage);
        Ok(LimitUsageReply {
            overage: (overage > 0 || !amount.overage_allowed.is_empty()).then_some(overage),
            limit_value: usage.limit_value,
            available: usage.available,
            outstanding: outstanding.into_values().collect(),
            window_end_ms: usage.window_end.map(|end| end.0),
            reset_ms: usage.window_end.map(|end| end.0.saturating_sub(now.0)),
            used: usage.quota.map(|quota| quota.used.saturating_add(confirmed)),
            unconfirmed: usage.quota.map(|quota| quota.unconfirmed),
            carried: usage.quota.map(|quota| quota.carried),
            divided_by: usage.divided_by,
            ..amount
        })
    }

    /// The amount that applies to a subject, without its counts.
    fn amount_of(
        &self,
        id: &BucketId,
        subject: String,
        limit: &LimitDocument,
        now: Wall,
    ) -> Result<LimitUsageReply, Problem> {
        let state = self.raft().state();
        let own = match limit.rule.is_in_flight() {
            true => state.registry.subject_limit(id, now, state.buckets.peek_places(state.at, id).token_plan()),
            false => state.buckets.subject_limit(&state.registry, now, id),
        };
        let own = own.ok_or_else(|| missing(&id.limit))?;
        let adjustment = state.registry.adjustments.get(&id.limit, &id.subject);
        let override_rule = adjustment.and_then(|it| it.override_at(now));
        let included = match own.limit.rule {
            Rule::Quota(quota) => Rule::Quota(Quota { amount: own.included, ..quota }),
            other @ (Rule::Rate(_) | Rule::InFlight(_)) => other,
        };
        Ok(LimitUsageReply {
            limit: id.limit.to_string(),
            subject,
            rule: amount_text(&included, own.source),
            credit_left: (own.credit > 0).then(|| state.credit_left(id)),
            overage_allowed: match own.overage {
                0 => String::new(),
                LIMIT_TOKENS_MAX.. => "unlimited".to_owned(),
                tokens => tokens.to_string(),
            },
            feature_level: state.registry.feature_level,
            mode: limit.mode.as_str().to_owned(),
            source: source_text(own.source),
            plan: own.plan.as_ref().map(Name::to_string).unwrap_or_default(),
            granted: own.granted,
            unspendable: crate::keys::ended_key(&state.registry, now, id).map(|(_, why)| why).unwrap_or_default(),
            prepaid: included.window().is_some() && own.included == own.granted && own.overage == 0,
            override_rule: override_rule.map(|rule| amount_text(&rule, AmountSource::Override)).unwrap_or_default(),
            override_until_ms: adjustment.and_then(|it| it.rule_until).filter(|end| now < *end).map(|end| end.0),
            ..LimitUsageReply::default()
        })
    }

    /// Checks a request to reset a quota, and builds its command.
    pub(super) async fn reset_command(&self, request: ResetLimitRequest) -> Result<Command, Problem> {
        if !request.unconfirmed {
            let asked = LimitUsageRequest {
                name: request.name,
                subject: request.subject,
                overflow: request.overflow,
                rule_only: false,
            };
            return self.adjust_command(&asked, |_| Ok(AdjustmentAction::Reset)).await;
        }
        let name = name(&request.name)?;
        let registry = &self.read().await?.registry;
        let asked = LimitUsageRequest {
            name: request.name,
            subject: request.subject,
            overflow: request.overflow,
            rule_only: false,
        };
        let limit = find(registry, &name)?;
        if limit.rule.is_in_flight() {
            return Err(places::no_reset(&name));
        }
        check_no_bare_hash(&self.raft().state(), &name, &limit, &asked.subject)?;
        let subject = bucket_of(&name, &limit, &asked, registry)?;
        if registry.limits.get(&name).is_some_and(|limit| matches!(limit.rule, Rule::Rate(_))) {
            return Err(not_a_quota(&name));
        }
        Ok(Command::ForgiveUnconfirmed {
            bucket: BucketId { limit: name, subject: subject.bytes.into() },
            subject: subject.text,
        })
    }
}

impl Admin {
    /// The local token counts of each node that responds, which the replicated state does not have.
    pub(super) async fn calls(&self, id: &BucketId) -> Vec<(NodeId, CallTokens)> {
        let replies = ask_members(&self.registrar, PATIENCE, |channel| self.calls_of(channel, id)).await;
        replies.into_iter().filter_map(|(member, calls)| Some((member.id, calls?))).collect()
    }

    async fn calls_of(&self, channel: Option<Channel>, id: &BucketId) -> Result<CallTokens, Status> {
        let Some(channel) = channel else { return Ok(self.raft().allowances().calls(id)) };
        let request = CallsRequest { limit: id.limit.to_string(), subject: id.subject.to_vec().into() };
        let CallsReport { reserved, owed, unreported } = pki::question::ask(channel, request).await?;
        Ok(CallTokens { reserved, owed, unreported })
    }
}

fn not_a_quota(name: &Name) -> Problem {
    let message = format!("the limit {name:?} is a rate: only a quota has unconfirmed tokens");
    Problem::refused("not_a_quota", message).hint("a rate refills without a reset")
}

pub(super) fn missing(name: &Name) -> Problem {
    Problem::not_found(machine::outcome::ObjectKind::Document(Kind::Limit), name.as_str())
}

pub(super) fn find(registry: &Registry, name: &Name) -> Result<LimitDocument, Problem> {
    let document = registry.document(Kind::Limit, name).ok_or_else(|| missing(name))?;
    match resource_set::stored(Kind::Limit, name, document) {
        Ok(Resource::Limit(limit)) => Ok(limit),
        Ok(_) => Err(missing(name)),
        Err(reason) => Err(Problem::refused("unreadable", format!("this node cannot read the limit: {reason}"))
            .hint("a newer release wrote it: ask a node of that release")),
    }
}

/// Resolves which bucket of a limit the request refers to.
pub(super) fn bucket_of(
    name: &Name,
    limit: &LimitDocument,
    request: &LimitUsageRequest,
    registry: &Registry,
) -> Result<Named, Problem> {
    check_counted(name, limit)?;
    subject_of(name, limit, request, registry)
}

/// Rejects a limit of which the cluster has no counts.
pub(super) fn check_counted(name: &Name, limit: &LimitDocument) -> Result<(), Problem> {
    if limit.scope == Scope::Node {
        let message = format!("the limit {name:?} is local to each node (scope: node): the cluster does not count it");
        return Err(Problem::refused("local_limit", message).hint("each node's metrics show what it rejected"));
    }
    Ok(())
}

/// Resolves the subject that the request names, at any scope.
pub(super) fn subject_of(
    name: &Name,
    limit: &LimitDocument,
    request: &LimitUsageRequest,
    registry: &Registry,
) -> Result<Named, Problem> {
    subject_with(name, limit, request, |parts| subject::read(name, limit, parts, registry))
}

/// Like [`subject_of`], with another reader of the subject's parts.
pub(super) fn subject_with(
    name: &Name,
    limit: &LimitDocument,
    request: &LimitUsageRequest,
    read: impl FnOnce(&[String]) -> Result<Named, WrongSubject>,
) -> Result<Named, Problem> {
    if request.overflow {
        if limit.max_subjects.is_none() {
            return Err(Problem::invalid(format!(
                "the limit {name:?} has no max_subjects: every subject has its own bucket"
            )));
        }
        return Ok(Named { bytes: subject::OVERFLOW.to_vec(), text: subject::text(subject::OVERFLOW) });
    }
    read(&request.subject).map_err(|error| {
        let message = format!("limit {name:?}: {error}");
        match error {
            WrongSubject::Count { .. } | WrongSubject::Part(_) => Problem::invalid(message)
                .hint(format!("name the subject by its parts in this order: {}", limit.per_text())),
            WrongSubject::NotFound { .. } => Problem::new(tonic::Code::NotFound, "not_found", message),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::resource::Document;
    use tonic::Code;

    fn asked(json: &str, subject: &[&str], overflow: bool) -> Result<String, (Code, String)> {
        let mut registry = Registry::default();
        let name = Name::new("l").unwrap();
        let document = Document { bytes: json.as_bytes().into(), revision: 1 };
        registry.documents.insert((Kind::Limit, name.clone()), document);
        let subject = subject.iter().map(|part| (*part).to_owned()).collect();
        let request = LimitUsageRequest { name: "l".to_owned(), subject, overflow, rule_only: false };
        find(&registry, &name)
            .and_then(|limit| bucket_of(&name, &limit, &request, &registry))
            .map(|named| named.text)
            .map_err(|problem| {
                let status = Status::from(problem.at(Wall(0)));
                (status.code(), status.message().to_owned())
            })
    }

    #[test]
    fn usage_requires_a_cluster_limit_and_a_valid_subject() {
        let ip = r#"{"rate":"5/s","per":"ip","max_subjects":10}"#;
        assert_eq!(asked(ip, &["::ffff:192.0.2.1"], false), Ok("192.0.2.1".to_owned()));
        for written in ["2001:db8::7", "2001:db8::/64"] {
            assert_eq!(asked(ip, &[written], false), Ok("2001:db8::/64".to_owned()));
        }
        assert_eq!(asked(ip, &[], true), Ok("(overflow)".to_owned()));
        for (json, subject, overflow, code, says) in [
            (
                r#"{"rate":"5/s","per":"ip","scope":"node"}"#,
                vec!["::1"],
                false,
                Code::FailedPrecondition,
                "local to each",
            ),
            (r#"{"rate":"5/s","per":"key"}"#, vec![], true, Code::InvalidArgument, "no max_subjects"),
            (r#"{"rate":"5/s","per":["route","key"]}"#, vec![], false, Code::InvalidArgument, "counts by route,key"),
            (r#"{"rate":"5/s","per":"route"}"#, vec!["r"], false, Code::NotFound, "unknown route"),
            (
                r#"{"rate":"5/s","per":"route","phase":"moon"}"#,
                vec!["r"],
                false,
                Code::FailedPrecondition,
                "cannot read",
            ),
        ] {
            let (actual, said) = asked(json, &subject, overflow).unwrap_err();
            assert_eq!(actual, code, "{said}");
            assert!(said.contains(says), "{said}");
        }
    }
}
