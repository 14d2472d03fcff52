//! Rejects suspended callers before other checks, and counts the rejections that lead to a suspension.
//!
//! Each request is looked up in the map of suspensions, which is usually empty ([`check_client`], then [`check_caller`]
//! once the caller is identified). A rejection, or a status from the upstream, is counted if a rule covers it: first by
//! this node alone (`state/rejections.rs`), then by the cluster, as tokens of a limit. The core suspends a caller when its
//! bucket is empty: see [`machine::suspension`].
//!
//! An operator's suspensions are in a second map. They exempt no route, and hold without a lease, like a revocation.

use crate::{
    admission::{facts::AdmissionFacts, record::AccessRecord},
    state::{rejections::RejectedRequest, worker::Worker},
};
use access::{
    Identity, Stage,
    manual_suspension::{self, FoundSuspension},
    problem::{ProblemType, Rejection},
    target::{self, RequestTarget},
};
use allowances::TokenResult;
use http::{HeaderMap, StatusCode};
use machine::{
    Name, Registry, Wall,
    allowance::BucketId,
    cap::SUBJECT_BYTES_MAX,
    member::NodeId,
    resource::Kind,
    suspension::{Suspended, Suspension},
};
use metrics::{counter, gauge};
use reasons::Reason;
use resources::{
    compile::{CompiledSuspension, suspended_address},
    document::{RejectionKind, SuspendedBy},
};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// How long a rejection waits to be counted by the cluster. Longer than an election takes.
const COUNT_WAIT: Duration = Duration::from_secs(2);
/// Maximum rejections per worker that wait to be counted. Each occupies a position in the queue for allowances, which
/// rate-limited routes need.
const WAITING_MAX: usize = 256;

/// Rejects a request whose address or credential is suspended, before the credential is verified.
///
/// # Errors
/// If either is suspended and the rule does not exempt the route.
pub(crate) fn check_client(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &AccessRecord,
    target: &RequestTarget<'_>,
    headers: &HeaderMap,
) -> Result<(), Rejection> {
    let registry = &record.snapshot.view.registry;
    if !registry.manual_suspensions.is_empty() {
        check_manual(worker, Reason::SuspendedAddress, &|now| {
            manual_suspension::of_address(registry, facts.client, now)
        })?;
    }
    if registry.suspensions.is_empty() {
        return Ok(());
    }
    let compiled = &record.snapshot.plan.compiled;
    check_client_by_rules(worker, facts, record, headers, &|except| {
        let index = target::find(compiled, &facts.access_request(target, headers)).ok();
        index.and_then(|index| compiled.routes.get(index)).is_some_and(|route| except.contains(&route.name))
    })
}

/// Repeats [`check_client`], which saw only the base route, once an MCP message has selected its route.
///
/// # Errors
/// If the address or the credential is suspended and the rule does not exempt both routes.
#[inline]
pub(crate) fn check_tool_call(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &AccessRecord,
    headers: &HeaderMap,
) -> Result<(), Rejection> {
    if facts.mcp.is_none() {
        return Ok(());
    }
    check_client_by_rules(worker, facts, record, headers, &|except| has_routes(except, facts, record))
}

fn check_client_by_rules(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &AccessRecord,
    headers: &HeaderMap,
    is_exempt: &dyn Fn(&[Name]) -> bool,
) -> Result<(), Rejection> {
    // Without a lease the node does not know whether a suspension still applies.
    if !record.has_lease {
        return Ok(());
    }
    let (registry, compiled) = (&record.snapshot.view.registry, &record.snapshot.plan.compiled);
    let address = suspended_address(facts.client);
    let of_address = registry.suspensions_of(&address).filter(|suspension| {
        !worker.trusts(facts.client)
            && !facts.is_proxy
            && rule(record, suspension).is_none_or(|rule| !exempts_address(rule, facts))
    });
    refuse(worker, record, of_address, is_exempt, Reason::SuspendedAddress)?;
    if registry.suspends_credentials()
        && let Some(credential) = compiled.suspensions.credential(facts.uri.query(), headers)
    {
        let who = Suspended::Credential(credential);
        refuse(worker, record, registry.suspensions_of(&who), is_exempt, Reason::SuspendedCredential)?;
    }
    Ok(())
}

/// Rejects a request whose caller is suspended.
///
/// # Errors
/// If the caller is suspended and the rule does not exempt the route.
pub(crate) fn check_caller(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &AccessRecord,
    caller: Option<&Identity>,
) -> Result<(), Rejection> {
    let registry = &record.snapshot.view.registry;
    if !registry.manual_suspensions.is_empty()
        && let Some(caller) = caller
    {
        check_manual(worker, Reason::SuspendedConsumer, &|now| {
            manual_suspension::of_caller(registry, &caller.credential, now)
        })?;
    }
    if registry.suspensions.is_empty() || !record.has_lease {
        return Ok(());
    }
    let key = record.key.map(Suspended::Key);
    let consumer = record.consumer.clone().map(Suspended::Consumer);
    let subject = record.subject.clone().map(Suspended::Subject);
    for (who, reason) in
        [(key, Reason::SuspendedKey), (consumer, Reason::SuspendedConsumer), (subject, Reason::SuspendedSubject)]
    {
        if let Some(who) = who {
            refuse(worker, record, registry.suspensions_of(&who), &|except| has_routes(except, facts, record), reason)?;
        }
    }
    Ok(())
}

/// Whether `except` has the request's route, and for an MCP message also its base route.
fn has_routes(except: &[Name], facts: &AdmissionFacts, record: &AccessRecord) -> bool {
    record.route().is_some_and(|route| except.contains(&route.name))
        && facts.mcp.as_ref().is_none_or(|mcp| except.contains(&mcp.base_name))
}

/// Rejects the request if `find` has a suspension for the current time.
#[cold]
fn check_manual<'r>(
    worker: &Worker,
    reason: Reason,
    find: &dyn Fn(Wall) -> Option<FoundSuspension<'r>>,
) -> Result<(), Rejection> {
    let now = worker.shared.clock.presumed();
    let Some((_, suspension)) = find(now) else { return Ok(()) };
    let left_ms = suspension.until.0.saturating_sub(now.0);
    Err(Rejection::new(ProblemType::Suspended, reason).retrying_after(left_ms.div_ceil(1_000)))
}

/// Rejects the request until the last of `suspensions` expires. One does not count if `is_exempt` holds for its own rule's
/// `except.routes`.
fn refuse<'r>(
    worker: &Worker,
    record: &AccessRecord,
    suspensions: impl Iterator<Item = &'r Suspension>,
    is_exempt: &dyn Fn(&[Name]) -> bool,
    reason: Reason,
) -> Result<(), Rejection> {
    let binding = suspensions.filter(|suspension| {
        let except = rule(record, suspension).map(|rule| rule.document.except.routes.as_slice()).unwrap_or_default();
        except.is_empty() || !is_exempt(except)
    });
    let Some(until) = binding.map(|suspension| suspension.until).max() else { return Ok(()) };
    match until.0.saturating_sub(worker.shared.clock.time().wall.0) {
        0 => Ok(()),
        left_ms => Err(Rejection::new(ProblemType::Suspended, reason).retrying_after(left_ms.div_ceil(1_000))),
    }
}

fn exempts_address(rule: &CompiledSuspension, facts: &AdmissionFacts) -> bool {
    rule.document.except.networks.iter().any(|network| network.contains(&facts.client.to_canonical()))
}

pub(crate) fn rule<'r>(record: &'r AccessRecord, suspension: &Suspension) -> Option<&'r Arc<CompiledSuspension>> {
    record.snapshot.plan.compiled.suspensions.rules.iter().find(|rule| rule.name == suspension.rule)
}

/// Counts a rejected request under every rule that covers its kind of rejection. Never waits.
pub(crate) fn count_rejection(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &AccessRecord,
    headers: &HeaderMap,
    rejection: &Rejection,
) {
    if record.snapshot.plan.compiled.suspensions.is_empty() {
        return;
    }
    let kind = match rejection.problem {
        ProblemType::Forbidden if record.stage == Stage::Firewall => RejectionKind::Firewall,
        // The caller lost its access after the request had arrived and was authorized.
        ProblemType::Unauthenticated | ProblemType::Forbidden if record.selected_limits.is_some() => return,
        ProblemType::Unauthenticated => RejectionKind::Unauthenticated,
        ProblemType::Forbidden => RejectionKind::Forbidden,
        ProblemType::RateLimited => RejectionKind::RateLimited,
        _ => return,
    };
    count(worker, facts, record, headers, kind, rejection);
}

/// Counts a response from the upstream or the cache under every rule that lists its status. Never waits.
///
/// A credential does not count only once here. The upstream may have rejected a password in the body, and all guesses
/// can carry the same key.
#[cold]
pub(crate) fn count_status(worker: &Worker, facts: &AdmissionFacts, record: &AccessRecord, status: StatusCode) {
    let suspensions = &record.snapshot.plan.compiled.suspensions;
    if !route_names(facts, record).any(|route| suspensions.counts_statuses(route)) {
        return;
    }
    for rule in suspensions.rules.iter().filter(|rule| rule.document.statuses.contains(&status.as_u16())) {
        if covers(rule, facts, record)
            && let Some(who) =
                caller(worker, facts, record, rule).filter(|who| may_count(rule, facts, record, who, false))
        {
            tell(worker, record, rule, RejectedRequest { who, once_per: None });
        }
    }
}

/// Counts a rejection of the given kind. `headers` are the client's original headers.
fn count(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &AccessRecord,
    headers: &HeaderMap,
    kind: RejectionKind,
    rejection: &Rejection,
) {
    let suspensions = &record.snapshot.plan.compiled.suspensions;
    let is_unknown = kind == RejectionKind::Unauthenticated;
    if is_unknown && !rejection.is_credential_rejected() {
        return;
    }
    // One bad key that is sent repeatedly must not get other clients at the same address suspended.
    // That holds only if the credential is the cause: an attacker can add a constant header to any request.
    let is_identified = record.consumer.is_some() || record.subject.is_some();
    let is_cause = is_unknown || (kind == RejectionKind::Forbidden && is_identified);
    let credential = is_cause.then(|| suspensions.credential(facts.uri.query(), headers)).flatten();
    for rule in suspensions.rules.iter().filter(|rule| rule.document.of.contains(&kind) && covers(rule, facts, record))
    {
        let who = caller(worker, facts, record, rule);
        let (who, once_per) = match rule.document.per {
            SuspendedBy::Ip => (who.filter(|_| !is_unknown || rejection.may_be_guessed()), credential),
            SuspendedBy::Key => {
                let rejected = credential.filter(|_| is_unknown && !suspensions.has_password(headers));
                (who.or(rejected.map(Suspended::Credential)), None)
            }
            SuspendedBy::Consumer => (who, None),
        };
        if let Some(who) =
            who.filter(|who| may_count(rule, facts, record, who, rejection.reason == Reason::WrongSecret))
        {
            tell(worker, record, rule, RejectedRequest { who, once_per });
        }
    }
}

/// The request's route, and for an MCP message also its base route.
fn route_names<'r>(facts: &'r AdmissionFacts, record: &'r AccessRecord) -> impl Iterator<Item = &'r Name> {
    record.route().map(|route| &route.name).into_iter().chain(facts.mcp.as_ref().map(|mcp| &mcp.base_name))
}

/// Whether a rule counts on the request's route, and for its consumer.
fn covers(rule: &CompiledSuspension, facts: &AdmissionFacts, record: &AccessRecord) -> bool {
    let (routes, except) = (&rule.document.routes, &rule.document.except);
    (routes.is_empty() || route_names(facts, record).any(|route| routes.contains(route)))
        && record.route().is_none_or(|route| !except.routes.contains(&route.name))
        && record.consumer.as_ref().is_none_or(|consumer| !except.consumers.contains(consumer))
}

/// The caller that a rule would suspend. `None` if the request has no such caller, or its address is exempt.
fn caller(
    worker: &Worker,
    facts: &AdmissionFacts,
    record: &AccessRecord,
    rule: &CompiledSuspension,
) -> Option<Suspended> {
    let subject = || record.subject.clone().map(Suspended::Subject);
    match rule.document.per {
        SuspendedBy::Ip => {
            let is_exempt = worker.trusts(facts.client) || facts.is_proxy || exempts_address(rule, facts);
            (!is_exempt).then(|| suspended_address(facts.client.to_canonical()))
        }
        SuspendedBy::Key => record.key.map(Suspended::Key).or_else(subject),
        SuspendedBy::Consumer => record.consumer.clone().map(Suspended::Consumer).or_else(subject),
    }
}

/// Whether a rejection counts against `who`. A suspension applies on every route, and a team decides what its routes
/// reject. So they count only against the team's own callers, except for a wrong secret, which only the client causes.
/// No team can write a rule, so one that names the route has entrusted it to that team.
fn may_count(
    rule: &CompiledSuspension,
    facts: &AdmissionFacts,
    record: &AccessRecord,
    who: &Suspended,
    is_wrong_secret: bool,
) -> bool {
    let Some(team) = record.route().and_then(|route| route.team.as_ref()) else { return true };
    let registry = &record.snapshot.view.registry;
    let mut named = route_names(facts, record).filter(|route| rule.document.routes.contains(route));
    if named.any(|route| registry.team_of_document(Kind::Route, route) == Some(team)) {
        return true;
    }
    let of_caller = match who {
        Suspended::Key(id) => registry.team_of_key(*id),
        Suspended::Consumer(consumer) => registry.team_of_consumer(consumer),
        Suspended::Subject(subject) => {
            let issuer = subject.split_once('/').and_then(|(issuer, _)| Name::new(issuer).ok());
            issuer.and_then(|issuer| registry.team_of_document(Kind::Issuer, &issuer))
        }
        Suspended::Ipv4(_) | Suspended::Ipv6Network(_) | Suspended::Credential(_) => return is_wrong_secret,
    };
    of_caller == Some(team)
}

/// Counts a rejection on this node, and reports to the cluster once a full batch has accumulated.
fn tell(worker: &Worker, record: &AccessRecord, rule: &Arc<CompiledSuspension>, refused: RejectedRequest) {
    let now_us = worker.shared.clock.boot_us();
    let who = refused.who.clone();
    let subject = who.bucket_subject();
    let cost = match worker.shared.rejections.lock().count(rule, refused, now_us) {
        Ok(0) => return,
        Ok(cost) if subject.len() <= SUBJECT_BYTES_MAX => cost,
        _ => return uncounted(),
    };
    let id = BucketId { limit: rule.name.clone(), subject };
    let Some(slot) = worker.shared.settings.allowances.slot(&id, rule.document.after.0) else { return uncounted() };
    // Only a denial by the cluster suspends. A cached one lasts until the next token, which can be hours after a
    // suspension has ended, and would hide every rejection until then.
    let listed = record.snapshot.view.registry.shadow_suspensions.get(&(id.limit, who));
    if listed.is_none_or(|entry| entry.until <= worker.shared.clock.time().wall) {
        slot.forget_denial();
    }
    let parts = [(slot, cost)];
    if !matches!(allowances::admit(&parts, now_us), TokenResult::Dry) {
        return;
    }
    let waiting = Arc::clone(&worker.shadows);
    if waiting.fetch_add(1, Ordering::Relaxed) >= WAITING_MAX {
        waiting.fetch_sub(1, Ordering::Relaxed);
        return uncounted();
    }
    let allowances = Arc::clone(&worker.shared.settings.allowances);
    // The task ends when the wait does, or with the worker's runtime.
    tokio::spawn(async move {
        if matches!(allowances.wait(&parts, COUNT_WAIT).await, TokenResult::Dry) {
            uncounted();
        }
        waiting.fetch_sub(1, Ordering::Relaxed);
    });
}

#[cold]
fn uncounted() {
    counter!(metric_names::SUSPENSION_UNCOUNTED_TOTAL).increment(1);
}

/// Logs the suspensions added since `before`. Each is logged by the node that saw the last rejection.
pub(crate) fn announce(before: &Registry, after: &Registry, node: NodeId, now: Wall) {
    use imbl::ordmap::DiffItem;
    // Suspensions that existed when the process started have already been logged.
    if before.suspensions.ptr_eq(&after.suspensions) || !before.is_initialized() {
        return;
    }
    for item in before.suspensions.diff(&after.suspensions) {
        let (DiffItem::Add((who, _), new) | DiffItem::Update { new: ((who, _), new), .. }) = item else { continue };
        if new.node == node && new.until > now {
            let seconds = new.until.0.saturating_sub(new.since.0) / 1_000;
            // A token's subject may hold line breaks and escape sequences.
            let caller = who.to_string().escape_debug().to_string();
            tracing::warn!(id = new.id, kind = who.kind(), %caller, rule = %new.rule, seconds, "a caller is suspended");
            counter!(metric_names::SUSPENSIONS_TOTAL, "suspension" => new.rule.to_string()).increment(1);
        }
    }
}

/// Exports the number of suspended callers. An idle cluster does not remove expired suspensions, so they are filtered
/// out here.
pub(crate) fn show(registry: &Registry, now: Wall) {
    let lasting = registry.suspensions.iter().filter(|(_, suspension)| suspension.until > now);
    let mut callers = Vec::from_iter(lasting.map(|((who, _), _)| who));
    callers.dedup();
    gauge!(metric_names::SUSPENDED_CALLERS).set(u32::try_from(callers.len()).unwrap_or(u32::MAX));
}
