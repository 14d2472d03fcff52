//! `quoratectl requests`: searches every node's record of rejected, failed and slow requests. The node that receives the
//! query asks the others, so no majority is needed. Each node puts its own entries into words, because only its
//! release is sure to know their reasons.

mod advice;
mod credentials;
mod cure;
pub(crate) mod file;

use crate::service::{local_gateway::LocalGateway, unreachable_target};
use access::credential::without_secrets;
use admin::CallingOperator;
use advice::RequestEntrance;
use gateway::{ConnectCause, FailureFilter, FailureReport, LimitRejection, RequestFailure};
use machine::{Name, Registry, outcome::ObjectKind, resource::Kind};
use pki::{ask::ask_members, problem::Problem, question::ask};
use prost::Message as _;
use proto::{
    admin::{
        FailedRequest, FailureGroup, FailuresReply, ListFailuresRequest, NodeFailureRecord, RejectingLimit,
        ShowFailureRequest, requests_server::Requests,
    },
    failures::{GROUPS_MAX, LISTED_MAX, group_rank, in_turns, parse_statuses, times},
    peer::FailureSearch,
};
use reasons::Reason;
use resources::{compile::Compiled, lost_requests::stored_route};
use std::{cmp::Reverse, collections::BTreeMap, time::Duration};
use tonic::{Code, Request, Response, Status, transport::Channel};

/// Timeout for each node. A slower node is reported as not responding.
const PATIENCE: Duration = Duration::from_secs(2);
/// The length of a list unless the caller sets one.
const LISTED_DEFAULT: u32 = 50;
/// Maximum requests with one id that a node returns. Only the clients of a trusted proxy can repeat an id.
const SAME_ID_MAX: u32 = 20;
/// How often a node looks for erased consumers, besides before each search.
const ERASURE_INTERVAL: Duration = Duration::from_secs(1);
/// The gateway replaces a longer id.
const ID_BYTES_MAX: usize = 128;

#[tonic::async_trait]
impl Requests for LocalGateway {
    async fn show(&self, request: Request<ShowFailureRequest>) -> Result<Response<FailuresReply>, Status> {
        let team = team_of(&request)?;
        let ShowFailureRequest { request_id, consumer } = request.into_inner();
        let (request_id, consumer) = (checked_id(&request_id)?, checked_name("consumer", consumer)?);
        let search = FailureSearch { request_id, consumer, team, count_max: SAME_ID_MAX, ..FailureSearch::default() };
        let reply = self.search_all(&search).await;
        if reply.requests.is_empty() {
            check_exist(&self.registrar.raft().view().registry, &search)?;
        }
        Ok(Response::new(reply))
    }

    async fn list(&self, request: Request<ListFailuresRequest>) -> Result<Response<FailuresReply>, Status> {
        let team = team_of(&request)?;
        let ListFailuresRequest { route, consumer, limit, slow, status, summarize, since_ms, until_ms } =
            request.into_inner();
        let count_max = match limit {
            0 => LISTED_DEFAULT,
            1..=LISTED_MAX => limit,
            _ => return Err(Problem::invalid(format!("limit: must be at most {LISTED_MAX}")).into()),
        };
        let (route, consumer) = (checked_name("route", route)?, checked_name("consumer", consumer)?);
        parse_statuses(&status).map_err(|error| Problem::invalid(format!("status: {error}")))?;
        if times(since_ms, until_ms).is_empty() {
            return Err(Problem::invalid("the end of the time range must be after its start").into());
        }
        let request_id = String::new();
        let search =
            FailureSearch { request_id, route, consumer, count_max, team, slow, status, summarize, since_ms, until_ms };
        let mut reply = self.search_all(&search).await;
        if reply.requests.is_empty() {
            check_exist(&self.registrar.raft().view().registry, &search)?;
        }
        reply.limit(count_max);
        Ok(Response::new(reply))
    }
}

/// The caller's team, or an empty text if it has none.
fn team_of<T>(request: &Request<T>) -> Result<String, Problem> {
    let caller = request.extensions().get::<CallingOperator>();
    let unknown = || Problem::new(Code::Unauthenticated, "unauthenticated", "this needs an operator certificate");
    Ok(caller.ok_or_else(unknown)?.team.as_ref().map(Name::to_string).unwrap_or_default())
}

/// The id as the records have it. The error does not repeat the text, which may be a pasted secret.
fn checked_id(text: &str) -> Result<String, Problem> {
    let id = text.trim();
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.=".contains(&byte);
    if (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_allowed) {
        return Ok(without_secrets(id).into_owned());
    }
    Err(Problem::invalid(format!("request_id: must have 1 to {ID_BYTES_MAX} letters, digits and characters of -_.="))
        .hint("copy the response's X-Request-Id header, or `request_id` from the body of the error"))
}

/// Checks the syntax of an optional name. The resource need not exist: a deleted one still has its failures.
fn checked_name(field: &str, name: String) -> Result<String, Problem> {
    match Name::new(&name) {
        Err(error) if !name.is_empty() => Err(Problem::invalid(format!("{field}: invalid name: {error}"))),
        _ => Ok(name),
    }
}

/// Checks the names of a search without a match, so that a mistyped one does not look like a lack of failures.
fn check_exist(registry: &Registry, search: &FailureSearch) -> Result<(), Problem> {
    let missing = |object, name: &Name| {
        Err(Problem::not_found(object, name.as_str())
            .hint("check the name: no failure of a deleted one matches either"))
    };
    let team = Name::new(&search.team).ok();
    let outside = |what: &str, name: &Name| {
        let message = format!("the {what} {name:?} is outside the team {}", search.team);
        Err(Problem::new(Code::PermissionDenied, "not_permitted", message))
    };
    match (Name::new(&search.route), Name::new(&search.consumer)) {
        (Ok(route), _) if registry.document(Kind::Route, &route).is_none() => {
            missing(ObjectKind::Document(Kind::Route), &route)
        }
        (_, Ok(consumer)) if !registry.consumers.contains_key(&consumer) => missing(ObjectKind::Consumer, &consumer),
        _ if team.is_none() => Ok(()),
        (Ok(route), _) if registry.team_of_document(Kind::Route, &route) != team.as_ref() => outside("route", &route),
        (_, Ok(consumer)) if registry.team_of_consumer(&consumer) != team.as_ref() => outside("consumer", &consumer),
        _ => Ok(()),
    }
}

impl LocalGateway {
    /// Drops the requests of erased consumers from this node's record, for as long as the node runs.
    pub(crate) async fn forget_erased(self) {
        loop {
            tokio::time::sleep(ERASURE_INTERVAL).await;
            if let Some(gateway) = self.running() {
                gateway.forget_erased(&self.registrar.raft().state());
            }
        }
    }

    async fn search_all(&self, search: &FailureSearch) -> FailuresReply {
        let mut all = FailuresReply { has_times: true, ..FailuresReply::default() };
        for (member, reply) in ask_members(&self.registrar, PATIENCE, |channel| self.search_one(channel, search)).await
        {
            let reply = reply.unwrap_or_else(|| not_searched("no-response", "did not respond"));
            let (node, name) = (member.id, member.name.to_string());
            let placed = |request: FailedRequest| FailedRequest { node, node_name: name.clone(), ..request };
            all.requests.extend(reply.requests.into_iter().map(placed));
            all.groups.extend(reply.groups.into_iter().map(|it| FailureGroup { latest: it.latest.map(placed), ..it }));
            all.ungrouped = all.ungrouped.saturating_add(reply.ungrouped);
            all.nodes.extend(reply.nodes.into_iter().next().map(|record| NodeFailureRecord { node, name, ..record }));
            all.omitted = all.omitted.saturating_add(reply.omitted);
        }
        all.requests.sort_by_key(|request| Reverse(request.time_ms));
        all.merge_groups();
        all
    }

    async fn search_one(&self, channel: Option<Channel>, search: &FailureSearch) -> Result<FailuresReply, Status> {
        let Some(channel) = channel else { return Ok(self.own_failures(search)) };
        ask_for_failures(channel, search.clone()).await
    }

    /// This node's part of a reply, without its id and name.
    pub(super) fn own_failures(&self, search: &FailureSearch) -> FailuresReply {
        let Some(gateway) = self.running() else {
            return not_searched("starting", "is starting, and has not opened its record yet");
        };
        let FailureSearch { request_id, route, consumer, count_max, team, slow, status, summarize, since_ms, until_ms } =
            search;
        // The node that asks has checked them.
        let statuses = &parse_statuses(status).unwrap_or_default();
        let count_max = LISTED_MAX.min(*count_max) as usize;
        let state = self.registrar.raft().state();
        gateway.forget_erased(&state);
        let filter = FailureFilter { request_id, route, consumer, team, slow: *slow, statuses, count_max };
        let is_list = request_id.is_empty();
        let mut report =
            gateway.failures(if is_list { FailureFilter { count_max: usize::MAX, ..filter } } else { filter });
        if is_list {
            let mut found = std::mem::take(&mut report.failures);
            found.retain(|one| times(*since_ms, *until_ms).contains(&report.wall_ms(one.began_us)));
            found.sort_by_key(|one| Reverse(one.began_us));
            in_turns(&mut found, |one| {
                (one.consumer.as_ref().map(Name::as_str).or(one.subject.as_deref()).map(str::to_owned), one.client)
            });
            report.failures = found;
        }
        let (_, compiled) = gateway.published();
        let (groups, ungrouped) =
            if *summarize { grouped(&report, &state.registry, &compiled) } else { (Vec::new(), 0) };
        let listed = report.failures.iter().take(count_max);
        let complete_since_ms = report.wall_ms(report.complete_since_us);
        let oldest_ms = report.oldest_us.map_or(0, |oldest_us| report.wall_ms(oldest_us));
        let kind = match (*slow, statuses.is_empty()) {
            (true, _) => "slow request",
            (false, true) => "failure",
            (false, false) => "failure with such a status",
        };
        let mut summary = format!("has every {kind} since {}", advice::utc(complete_since_ms));
        if oldest_ms != 0 && oldest_ms < complete_since_ms {
            summary.push_str(&format!(", and some since {}", advice::utc(oldest_ms)));
        }
        FailuresReply {
            requests: listed.map(|failure| described(failure, &report, &state.registry, &compiled)).collect(),
            omitted: (report.omitted + report.failures.len().saturating_sub(count_max)) as u64,
            nodes: vec![NodeFailureRecord { summary, complete_since_ms, oldest_ms, ..NodeFailureRecord::default() }],
            groups,
            ungrouped,
            has_times: true,
        }
    }
}

async fn ask_for_failures(channel: Channel, search: FailureSearch) -> Result<FailuresReply, Status> {
    let encoded = ask(channel, search).await?.encoded.ok_or_else(|| Status::internal("the report is empty"))?;
    FailuresReply::decode(encoded).map_err(|error| Status::internal(error.to_string()))
}

/// The groups of a report, and the number of requests that are in none. Only the latest of each is put into words.
fn grouped(report: &FailureReport, registry: &Registry, compiled: &Compiled) -> (Vec<FailureGroup>, u64) {
    let mut groups: BTreeMap<_, (u64, u64, &RequestFailure)> = BTreeMap::new();
    for one in &report.failures {
        let detail = one.connect_cause.as_ref().and_then(ConnectCause::code);
        let kind =
            (&one.route, one.status, one.grpc_status, one.reason, detail, one.limit.as_ref().map(|limit| &limit.name));
        let (count, first_us, latest) = groups.entry(kind).or_insert((0, one.began_us, &**one));
        (*count, *first_us) = (*count + 1, one.began_us.min(*first_us));
        if one.began_us > latest.began_us {
            *latest = &**one;
        }
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    groups.sort_by_key(|(count, _, latest)| group_rank(latest.status.into(), *count));
    let ungrouped = groups.iter().skip(GROUPS_MAX).map(|(count, ..)| count).sum();
    let group = |(count, first_us, latest)| FailureGroup {
        count,
        first_ms: report.wall_ms(first_us),
        latest: Some(described(latest, report, registry, compiled)),
    };
    (groups.into_iter().take(GROUPS_MAX).map(group).collect(), ungrouped)
}

fn not_searched(problem: &str, summary: &str) -> FailuresReply {
    let record = NodeFailureRecord { problem: problem.into(), summary: summary.into(), ..NodeFailureRecord::default() };
    FailuresReply { nodes: vec![record], ..FailuresReply::default() }
}

fn described(
    failure: &RequestFailure,
    report: &FailureReport,
    registry: &Registry,
    compiled: &Compiled,
) -> FailedRequest {
    let name = |name: &Option<Name>| name.as_ref().map(Name::to_string).unwrap_or_default();
    let mut request = FailedRequest {
        request_id: failure.request_id.to_string(),
        time_ms: report.wall_ms(failure.began_us),
        duration_ms: failure.ended_us.saturating_sub(failure.began_us) / 1000,
        method: failure.method.to_string(),
        path: failure.path.to_string(),
        route: name(&failure.route),
        client: failure.client.to_string(),
        consumer: name(&failure.consumer),
        key_id: failure.key.map(|key| key.to_string()).unwrap_or_default(),
        subject: failure.subject.as_deref().unwrap_or_default().to_owned(),
        status: failure.status.into(),
        grpc_status: failure.grpc_status.into(),
        stage: failure.stage.name().to_owned(),
        problem: failure.problem.to_string(),
        reason: failure.reason.to_string(),
        upstream: name(&failure.upstream),
        target: failure.target.as_deref().unwrap_or_default().to_owned(),
        limit: failure.limit.as_deref().map(|limit| rejecting_limit(limit, report)),
        firewall_rules: failure.firewall_rules.to_vec(),
        ..FailedRequest::default()
    };
    advice::add(&mut request, failure.limit.as_ref().map(|limit| limit.rule), || entrance(failure, registry));
    if let Some(limit) = failure.limit.as_ref().filter(|_| failure.reason == Reason::UsedUp) {
        advice::add_parts_of_quota(&mut request, limit.rule, limit.credit, limit.overage);
        if limit.is_prepaid {
            advice::add_spent_credit(&mut request);
        }
    }
    // A team must not learn the settings of a route that has since passed to another team.
    if failure.reason == Reason::NoCredential
        && let Some(route) = failure.route.as_ref().and_then(|name| compiled.route_named(name))
        && route.team == failure.team
        && let Some(remedy) = credentials::remedy(route)
    {
        request.remedy = remedy;
    }
    cure::add(&mut request, failure.reason, failure.clue);
    if let Some(policy) = &failure.failed_forbid {
        request.cause = format!("A `forbid` of the policy {policy} could not be evaluated.");
    }
    if let Some(cause) = &failure.connect_cause {
        request.detail = cause.code().unwrap_or_default().to_owned();
        (request.cause, request.remedy) = unreachable_target::in_words(cause, &request.upstream);
    }
    if failure.reason == Reason::Slow {
        request.cause = advice::slow(failure);
    }
    request
}

/// Where the request arrived, by the listeners and hosts that its route has now.
fn entrance(failure: &RequestFailure, registry: &Registry) -> RequestEntrance {
    let is_same = |name: &&Name| registry.team_of_document(Kind::Route, name) == failure.team.as_ref();
    let stored = |name| stored_route(name, registry.document(Kind::Route, name)?);
    let route = failure.route.as_ref().filter(is_same).and_then(stored);
    let hosts = Vec::from_iter(route.iter().flat_map(|route| &route.hosts).map(ToString::to_string));
    let origin = match (&*failure.scheme, hosts.as_slice()) {
        ("http", []) => String::new(),
        (scheme, [host]) if !host.starts_with('*') => format!("{scheme}://{host}"),
        (scheme, _) => format!("{scheme}://HOST"),
    };
    // The route's own are named, because the URL could select another listener. A team may not learn of others.
    let has_listeners = failure.team.is_none() && registry.documents_of(Kind::Listener).next().is_some();
    let listeners = route.iter().map(|route| &route.listeners).find(|own| has_listeners || !own.is_default());
    RequestEntrance { listener: listeners.and_then(|own| own.all().first()).map(ToString::to_string), origin }
}

fn rejecting_limit(limit: &LimitRejection, report: &FailureReport) -> RejectingLimit {
    let refills_ms = limit.refills_us.map_or(0, |refills_us| report.wall_ms(refills_us));
    let is_quota = limit.rule.window().is_some();
    RejectingLimit {
        name: limit.name.to_string(),
        subject: limit.subject.clone(),
        overflow: limit.is_overflow,
        limit_value: limit.rule.burst(),
        // A window ends on a full second, which the conversion between clocks misses by a few milliseconds.
        refills_ms: if is_quota { refills_ms.saturating_add(500) / 1000 * 1000 } else { refills_ms },
        grantable: is_quota && limit.is_global,
    }
}
