//! The one view of a customer: the routes that it may call, the limits that apply to it, and its subjects in each.
//! `obstacles` says which of its requests are rejected. The cost follows the number of routes, and never that of
//! consumers or buckets.

use super::{
    obstacles::{CallableRoute, ConsumerSituation},
    running_out::rank,
};
use crate::{Admin, CallingOperator, ReadFrom, cluster::now, keys::key_id, lists::plan_attribute, name, usage::find};
use access::{RouteOutlook, identifying_methods};
use futures::future::join_all;
use machine::{
    At, Name, State,
    allowance::BucketId,
    consumer::Consumer,
    key::KeyId,
    outcome::ObjectKind,
    plan::{SUBJECT_SEPARATOR, attribute_part},
    resource::Kind,
};
use pki::problem::Problem;
use policy::Outlook;
use proto::admin::{ConsumerLimit, ConsumerLimitsReply, ConsumerLimitsRequest};
use resources::{
    compile::{Compiled, CompiledLimit},
    document::{LimitDocument, Per, RequiredCredential, Scope},
    subject,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Routes whose policies one call evaluates. The consumer is assumed to have access to further ones.
const ROUTES_EVALUATED_MAX: usize = 200;
/// Keys, combinations and subjects that are compared for one limit.
const COMPARED_MAX: usize = 1_000;
/// Subjects of one limit whose use is checked.
const SUBJECTS_MAX: usize = 100;
/// Subjects that are returned for one limit, beside those that are used up.
const SHOWN_MAX: usize = 5;
/// Subjects about which every node is asked at the same time.
const ASKED_MAX: usize = 32;

/// A limit of the reply, before the use of its subjects is read.
struct FoundLimit {
    listed: ConsumerLimit,
    document: LimitDocument,
    buckets: Vec<BucketId>,
}

impl Admin {
    pub(super) async fn view_of_consumer(
        &self,
        caller: &CallingOperator,
        request: ConsumerLimitsRequest,
    ) -> Result<ConsumerLimitsReply, Problem> {
        let view = self.read().await?;
        let (state, latest, reader) = (self.raft().state(), Arc::clone(&self.latest), caller.clone());
        let at = At { wall: now(&view, self.raft()), ..state.at.max(self.raft().time()) };
        let is_cut_off = self.reads == ReadFrom::ThisNode && self.raft().local().authority_ms == 0;
        let search = move |_: &_| {
            let compiled = latest.compiled(&state.registry);
            let mut situation = situation(&reader, &state, &compiled, &request)?;
            if is_cut_off {
                situation.lose_lease();
            }
            situation.check_access(&reader, &state.registry, &compiled, at.wall);
            limits(&reader, &state, &compiled, at, &situation).map(|found| (situation, found))
        };
        let (mut situation, (mut reply, found)) = self.jobs.run(caller, search).await??;
        let mut questions = Vec::new();
        for FoundLimit { document, buckets, .. } in &found {
            for id in buckets {
                let subject = (id.clone(), subject::text(&id.subject));
                questions.push(self.usage_of(&view, subject, document, document.scope == Scope::Node));
            }
        }
        let mut replies = Vec::new();
        while !questions.is_empty() {
            let rest = questions.split_off(ASKED_MAX.min(questions.len()));
            replies.extend(join_all(std::mem::replace(&mut questions, rest)).await);
        }
        drop(questions);
        let mut replies = replies.into_iter();
        for FoundLimit { mut listed, buckets, .. } in found {
            for (id, usage) in buckets.iter().zip(&mut replies) {
                let usage = usage?;
                if situation.check_limit(id, &usage) || listed.usage.len() < SHOWN_MAX {
                    listed.subjects.push(usage.subject.clone());
                    listed.usage.push(usage);
                } else {
                    listed.more_subjects = true;
                }
            }
            reply.limits.push(listed);
        }
        situation.caveats.extend(std::mem::take(&mut reply.caveats));
        (reply.passing, reply.obstacles, reply.caveats) = situation.conclude();
        Ok(reply)
    }
}

/// The consumer, its keys or the one that is asked about, and the routes that it may call.
fn situation(
    caller: &CallingOperator,
    state: &State,
    compiled: &Compiled,
    request: &ConsumerLimitsRequest,
) -> Result<ConsumerSituation, Problem> {
    let (registry, name) = (&state.registry, name(&request.consumer)?);
    caller.check_consumer(registry, &name)?;
    let consumer =
        registry.consumers.get(&name).ok_or_else(|| Problem::not_found(ObjectKind::Consumer, name.as_str()))?;
    let only_key = (!request.key.is_empty()).then(|| key_id(&request.key)).transpose()?;
    if only_key.is_some_and(|id| registry.keys.get(&id).is_none_or(|key| *key.consumer() != name)) {
        return Err(Problem::not_found(ObjectKind::Key, &request.key));
    }
    let identifying = compiled.routes.iter().map(|route| {
        // Of several credentials, the first names the caller.
        let naming = || identifying_methods(compiled, route, consumer).filter_map(|method| method.each().first());
        let takes = |credential| naming().any(|method| method.requires() == credential);
        let takes_token = || {
            compiled.issuers.iter().map(|issuer| &issuer.settings).any(|issuer| {
                issuer.may_name(&name)
                    && naming().any(|method| method.takes_tokens_of(&issuer.name))
                    && compiled.may_stand_for(route, &issuer.name, &name)
            })
        };
        CallableRoute {
            is_seen: caller.sees(registry.team_of_document(Kind::Route, &route.name)),
            takes_keys: takes(RequiredCredential::Key),
            takes_passwords: takes(RequiredCredential::Password),
            takes_others: only_key.is_none() && (takes(RequiredCredential::Certificate) || takes_token()),
            is_undecided: true,
            route: Arc::clone(route),
        }
    });
    // An open route does not count, because a key gives no access to it.
    let identifying = identifying.filter(|one| one.takes_keys || one.takes_passwords || one.takes_others).enumerate();
    let mut situation = ConsumerSituation::new(Arc::clone(consumer), only_key, Vec::new());
    for (place, one) in identifying {
        let evaluate = || Some(RouteOutlook::new(compiled, &one.route)?.of_identified(consumer));
        let outlook = if place < ROUTES_EVALUATED_MAX { evaluate() } else { None };
        match outlook {
            Some((Outlook::Denied, policies)) if one.is_seen => situation.forbidding.extend(policies),
            Some((Outlook::Denied, _)) => {}
            Some((Outlook::Allowed, _)) => situation.routes.push(CallableRoute { is_undecided: false, ..one }),
            Some((Outlook::Depends, _)) | None => situation.routes.push(one),
        }
    }
    Ok(situation)
}

/// A team gets only its own limits, as its own routes use them.
fn limits(
    caller: &CallingOperator,
    state: &State,
    compiled: &Compiled,
    at: At,
    ConsumerSituation { consumer, only_key, routes, .. }: &ConsumerSituation,
) -> Result<(ConsumerLimitsReply, Vec<FoundLimit>), Problem> {
    let registry = &state.registry;
    let all_keys = || registry.keys_of(&consumer.name).take(COMPARED_MAX + 1).map(|key| key.id).collect();
    let keys: Vec<KeyId> = only_key.map_or_else(all_keys, |id| vec![id]);
    let is_seen = |kind, name: &Name| caller.sees(registry.team_of_document(kind, name));
    let seen_routes = compiled.routes.iter().filter(|route| is_seen(Kind::Route, &route.name));
    let mut callable: BTreeMap<&Name, Vec<&Name>> =
        seen_routes.flat_map(|route| &route.limits).map(|limit| (&limit.name, Vec::new())).collect();
    for route in routes.iter().filter(|one| one.is_seen).map(|one| &one.route) {
        route.limits.iter().for_each(|limit| callable.entry(&limit.name).or_default().push(&route.name));
    }
    let mut reply = ConsumerLimitsReply {
        plan_attribute: plan_attribute(caller, registry)?.to_string(),
        calls_no_route: routes.is_empty(),
        ..ConsumerLimitsReply::default()
    };
    let has_tokens = routes.iter().any(|one| one.is_seen && one.takes_others);
    let (quotas, rates): (Vec<_>, Vec<_>) = compiled
        .limits
        .iter()
        .filter(|limit| is_seen(Kind::Limit, &limit.name))
        .partition(|limit| limit.rule.window().is_some());
    let mut found = Vec::new();
    for limit in quotas.into_iter().chain(rates) {
        let routes = callable.get(&limit.name);
        let on_routes = routes.is_some_and(|routes| !routes.is_empty());
        let names_caller = caller_part(&limit.per).or_else(|| attribute_place(&limit.per)).is_some();
        let is_counted_for_all = on_routes && limit.scope == Scope::Cluster && limit.per.iter().all(is_known);
        let caveat = |text| (on_routes && limit.is_enforced).then(|| format!("The limit {} {text}", limit.name));
        if limit.scope == Scope::Node {
            reply.caveats.extend(caveat("is counted by each node"));
        } else if !(names_caller || is_counted_for_all) || (has_tokens && limit.per.contains(&Per::Key)) {
            reply.caveats.extend(caveat("counts by something that only the request has"));
        }
        if !names_caller && !is_counted_for_all {
            reply.shared.extend(on_routes.then(|| limit.name.to_string()));
            continue;
        }
        let amount = limit.amount(registry, access::plan_holder(limit, consumer, registry), None, None);
        let is_listed = on_routes || (routes.is_none() && amount.plan.is_some());
        let own = OwnSubjects { limit, consumer, keys: &keys, routes: routes.map_or(&[], Vec::as_slice) };
        let (mut subjects, more_subjects) = own.emptiest(state, at, on_routes && amount.is_prepaid);
        reply.caveats.extend(caveat("may have subjects that were not checked").filter(|_| more_subjects));
        if !is_listed && subjects.is_empty() {
            continue;
        }
        if let Some([only]) = own.all().as_deref() {
            subjects = vec![only.as_slice().into()];
        }
        let document = find(registry, &limit.name)?;
        let listed = ConsumerLimit {
            name: limit.name.to_string(),
            per: document.per_text(),
            scope: limit.scope.as_str().to_owned(),
            rule: amount.text(),
            plan: limit.plan_name(&amount).map(ToString::to_string).unwrap_or_default(),
            on_routes,
            subjects: Vec::new(),
            more_subjects,
            usage: Vec::new(),
        };
        let buckets = subjects.into_iter().map(|subject| BucketId { limit: limit.name.clone(), subject }).collect();
        found.push(FoundLimit { listed, document, buckets });
    }
    Ok((reply, found))
}

/// The subjects that one consumer can have in a limit.
struct OwnSubjects<'a> {
    limit: &'a CompiledLimit,
    consumer: &'a Consumer,
    keys: &'a [KeyId],
    routes: &'a [&'a Name],
}

impl OwnSubjects<'_> {
    /// `None` if a part depends on the request, or there are too many.
    fn all(&self) -> Option<Vec<Vec<u8>>> {
        let mut all = self.first_parts(&self.limit.per)?;
        for subject in &mut all {
            // This replaces a long subject by its hash.
            let text = String::from_utf8_lossy(subject).into_owned();
            subject::encode_parts(
                text.split(char::from(SUBJECT_SEPARATOR)).map(subject::SubjectPart::Subject),
                subject,
            );
        }
        Some(all)
    }

    fn first_parts(&self, per: &[Per]) -> Option<Vec<Vec<u8>>> {
        let keys = self.keys.iter().take(COMPARED_MAX).map(ToString::to_string);
        combinations(per, (&self.consumer.name, Some(self.consumer)), keys, Some(self.routes), COMPARED_MAX)
    }

    /// Those that have a bucket or an adjustment, emptiest first, and whether there may be more. A prepaid subject is
    /// empty without either, so `with_unused` adds the others.
    fn emptiest(&self, state: &State, at: At, with_unused: bool) -> (Vec<Arc<[u8]>>, bool) {
        let Self { limit, keys, .. } = self;
        let last = caller_part(&limit.per).or_else(|| attribute_place(&limit.per));
        let Some(prefixes) = self.first_parts(last.and_then(|last| limit.per.get(..=last)).unwrap_or(&limit.per))
        else {
            return (Vec::new(), true);
        };
        let adjustments = state.registry.adjustments.of_limit(&limit.name);
        let adjusted = |prefix: &'_ Vec<u8>| {
            let from = adjustments.into_iter().flat_map(|all| all.range(Arc::<[u8]>::from(prefix.as_slice())..));
            let own = from.map(|(subject, _)| subject).take_while(|subject| has_parts(subject, prefix));
            own.take(COMPARED_MAX).cloned().collect::<Vec<_>>()
        };
        let unused = with_unused.then(|| self.all()).flatten().into_iter().flatten().map(Arc::from);
        let subjects =
            prefixes.iter().flat_map(|prefix| stored_subjects(state, &limit.name, prefix).chain(adjusted(prefix)));
        let ranked = subjects.chain(unused).take(COMPARED_MAX).filter_map(|subject| {
            let id = BucketId { limit: limit.name.clone(), subject };
            // The cluster does not know which places are in use, so such subjects keep their own order.
            let rank =
                if limit.rule.is_in_flight() { 0 } else { rank(&state.buckets.peek(&state.registry, at, &id)?) };
            Some((rank, id.subject))
        });
        let ranked: BTreeSet<_> = ranked.collect();
        let has_more = ranked.len() > SUBJECTS_MAX || (keys.len() > COMPARED_MAX && limit.per.contains(&Per::Key));
        (ranked.into_iter().take(SUBJECTS_MAX).map(|(_, subject)| subject).collect(), has_more)
    }
}

/// Whether a part of a subject follows from the consumer, its key and the route.
pub(super) const fn is_known(per: &Per) -> bool {
    matches!(per, Per::Consumer | Per::Key | Per::Attribute(_) | Per::Route | Per::All)
}

/// The place of the part that names a key, or else a consumer.
pub(super) fn caller_part(per: &[Per]) -> Option<usize> {
    per.iter().position(|part| *part == Per::Key).or_else(|| per.iter().position(|part| *part == Per::Consumer))
}

fn attribute_place(per: &[Per]) -> Option<usize> {
    per.iter().rposition(|part| matches!(part, Per::Attribute(_)))
}

/// The encoded combinations of these parts for a consumer, which is given by its name and its record. `None` if a part
/// is unknown, or if there are more than `most` combinations.
pub(super) fn combinations(
    per: &[Per],
    (name, consumer): (&Name, Option<&Consumer>),
    keys: impl Iterator<Item = String>,
    routes: Option<&[&Name]>,
    most: usize,
) -> Option<Vec<Vec<u8>>> {
    let keys: Vec<String> = keys.take(if per.contains(&Per::Key) { most + 1 } else { 0 }).collect();
    let mut prefixes = vec![Vec::new()];
    for (place, part) in per.iter().enumerate() {
        let values: Vec<String> = match part {
            Per::Consumer => vec![name.to_string()],
            Per::Attribute(attribute) => vec![attribute_part(consumer?, attribute).into_owned()],
            Per::All => vec![subject::SubjectPart::ALL.to_string()],
            Per::Key => keys.clone(),
            Per::Route => routes?.iter().map(ToString::to_string).collect(),
            _ => return None,
        };
        if prefixes.len().saturating_mul(values.len()) > most {
            return None;
        }
        let separator: &[u8] = if place == 0 { &[] } else { &[SUBJECT_SEPARATOR] };
        let extended = |prefix: &Vec<u8>| {
            values.iter().map(|value| [prefix.as_slice(), separator, value.as_bytes()].concat()).collect::<Vec<_>>()
        };
        prefixes = prefixes.iter().flat_map(extended).collect();
    }
    Some(prefixes)
}

/// The subjects with a bucket that begin with these parts.
pub(super) fn stored_subjects<'a>(
    state: &'a State,
    limit: &'a Name,
    prefix: &'a [u8],
) -> impl Iterator<Item = Arc<[u8]>> + 'a {
    let first = BucketId { limit: limit.clone(), subject: prefix.into() };
    let is_own = move |id: &&BucketId| id.limit == *limit && has_parts(&id.subject, prefix);
    let with_tokens = state.buckets.buckets.range(first.clone()..).map(|(id, _)| id).take_while(is_own);
    let with_places = state.buckets.places.buckets.range(first..).map(|(id, _)| id).take_while(is_own);
    with_tokens.chain(with_places).map(|id| Arc::clone(&id.subject))
}

/// The separator sorts before every character of a name, so the subjects with the same first parts are adjacent.
fn has_parts(subject: &[u8], prefix: &[u8]) -> bool {
    subject.strip_prefix(prefix).is_some_and(|rest| rest.first().is_none_or(|next| *next == SUBJECT_SEPARATOR))
}
