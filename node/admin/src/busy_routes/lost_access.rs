//! Warns of current traffic that a change leaves its route, but rejects: by a policy, by where credentials are read, by
//! a default, or by a plan that is no longer listed.

use super::{REQUESTS_MIN, WARNINGS_MAX};
use crate::{Admin, CallingOperator};
use access::AccessDifference;
use futures::future::join_all;
use machine::{
    Name, ProposalRejection, View,
    resource::{Change, Kind},
};
use pki::problem::Problem;
use resources::{
    Diagnostic, ResourceFile, ResourceKind,
    compile::Compiled,
    lost_requests::{
        admission::{LostAdmission, lost_admissions, lost_plans, may_lose_admission, replanned_limits},
        stored_route,
    },
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Maximum routes that the warning about a default names. It has to fit the comment on a pull request.
const FOLLOWERS_MAX: usize = 200;
/// Maximum consumers that a warning names; the rest are only counted.
const NAMED_MAX: usize = 5;
/// Maximum secrets whose last use is asked for. The consumers of further ones count as active.
const SECRETS_MAX: usize = 8 * SECRETS_PER_QUESTION_MAX;
/// A node reports on no more secrets at once.
const SECRETS_PER_QUESTION_MAX: usize = 16;
/// A key that was used within this time belongs to current traffic, as the requests of a route do.
const CURRENT: Duration = Duration::from_secs(5 * 60);

impl Admin {
    /// Warnings about credentials that are no longer read, smaller defaults and lost plans.
    pub(crate) async fn admission_warnings(
        &self,
        caller: &CallingOperator,
        view: &Arc<View>,
        file: &ResourceFile,
        changes: &[Change],
    ) -> Result<Vec<Diagnostic>, Problem> {
        let (limits, may_lose) =
            (replanned_limits(&view.registry, changes), may_lose_admission(&view.registry, changes));
        if limits.is_empty() && !may_lose {
            return Ok(Vec::new());
        }
        let (view, changes, latest) = (Arc::clone(view), changes.to_vec(), Arc::clone(&self.latest));
        let team = caller.team.clone();
        let compare = move |_: &_| {
            let (before, after) = (&view.registry, view.registry.preview(&changes, view.at.tick)?);
            let old = may_lose.then(|| latest.compiled(before));
            let losses = old.map(|old| lost_admissions((before, &old), (&after, &Compiled::new(&after, &old))));
            Ok::<_, ProposalRejection>((losses.unwrap_or_default(), lost_plans(before, &after, &limits, team.as_ref())))
        };
        // Changes that the cluster rejects get their error from the write.
        let (losses, plans) = self.jobs.run(caller, compare).await?.unwrap_or_default();
        let requests = self.current_requests(losses.iter().map(|loss| loss.route.to_string()).collect()).await;
        let mut warnings = loss_warnings(file, losses.into_iter().zip(requests));
        let limit = ResourceKind::Document(Kind::Limit);
        let plans = plans.into_iter().take(WARNINGS_MAX);
        warnings.extend(plans.map(|(name, message)| file.place(limit, &name, "plans", None, message)));
        Ok(warnings)
    }

    /// For each busy route that active callers lose: its name and a warning. Nodes do not count requests by consumer,
    /// so a consumer is active if one of its keys was used on any route, or if it needs no key.
    pub(crate) async fn lost_access_warnings(&self, view: &View, access: &[AccessDifference]) -> Vec<(Name, String)> {
        let mut losers: BTreeMap<&Name, Vec<&AccessDifference>> = BTreeMap::new();
        access
            .iter()
            .filter(|one| !one.loses.is_empty())
            .for_each(|one| losers.entry(&one.route).or_default().push(one));
        let requests = self.current_requests(losers.keys().map(ToString::to_string).collect()).await;
        let mut busy: Vec<_> = requests.into_iter().zip(losers).filter(|(sum, _)| *sum >= REQUESTS_MIN).collect();
        busy.sort_by_key(|(sum, _)| Reverse(*sum));
        busy.truncate(WARNINGS_MAX);
        let consumers = busy.iter().flat_map(|(_, (_, losers))| losers.iter().map(|one| &one.consumer));
        let idle = self.with_idle_keys(view, consumers.collect()).await;
        let mut warnings = Vec::new();
        for (requests, (route, losers)) in busy {
            let stored = view.registry.document(Kind::Route, route).and_then(|document| stored_route(route, document));
            let needs_key = stored.is_some_and(|route| route.authenticate.methods().iter().all(|one| one.is_key()));
            let active = losers.iter().filter(|one| one.is_anyone || !(needs_key && idle.contains(&one.consumer)));
            let who = active.map(|one| match one.is_anyone {
                true => "callers without a credential".to_owned(),
                false => one.consumer.to_string(),
            });
            warnings.extend(listed(who.collect(), NAMED_MAX).map(|who| {
                let busy = format!("{route} had {requests} requests in the last five minutes");
                (route.clone(), format!("requests of {who} lose their access: {busy}"))
            }));
        }
        warnings
    }

    /// Those of the consumers of which no node has seen a key recently.
    async fn with_idle_keys(&self, view: &View, consumers: BTreeSet<&Name>) -> BTreeSet<Name> {
        let (mut idle, mut secrets) = (BTreeSet::new(), Vec::new());
        for consumer in consumers {
            let own = view.registry.keys_of(consumer).flat_map(|key| key.secrets()).take(SECRETS_MAX + 1);
            let own: Vec<_> = own.map(|secret| (consumer, secret.hash)).collect();
            if secrets.len() + own.len() <= SECRETS_MAX {
                idle.insert(consumer.clone());
                secrets.extend(own);
            }
        }
        let parts = secrets.chunks(SECRETS_PER_QUESTION_MAX);
        let questions: Vec<_> = parts.clone().map(|part| self.uses.ask(part.iter().map(|it| it.1).collect())).collect();
        let reports = join_all(questions).await;
        for (part, nodes) in parts.zip(reports) {
            let uses = nodes.into_iter().filter_map(|node| node.known).flat_map(|(_, uses)| part.iter().zip(uses));
            for ((consumer, _), _) in uses.filter(|(_, ago)| ago.is_some_and(|ago| ago < CURRENT)) {
                idle.remove(*consumer);
            }
        }
        idle
    }
}

/// Each loss comes with the requests of its route. A default is told even for idle routes of other owners, who do not see
/// this change. One that stops reading keys is told for all routes that the files do not define.
fn loss_warnings(file: &ResourceFile, losses: impl Iterator<Item = (LostAdmission, u64)>) -> Vec<Diagnostic> {
    let route_kind = ResourceKind::Document(Kind::Route);
    let mut by_default: BTreeMap<(&str, String), Vec<(u64, Name)>> = BTreeMap::new();
    let mut warnings = Vec::new();
    for (LostAdmission { route, default, is_of_other_owner, requests: which }, requests) in losses {
        let is_unseen = (default.is_some() && is_of_other_owner)
            || (default == Some("key_headers") && !file.resources.contains_key(&(route_kind, route.clone())));
        match default {
            _ if requests < REQUESTS_MIN && !is_unseen => {}
            Some(field) => by_default.entry((field, which)).or_default().push((requests, route)),
            None if warnings.len() < WARNINGS_MAX => {
                let message =
                    format!("{which} lose their access: {route} had {requests} requests in the last five minutes");
                warnings.push(file.place(route_kind, &route, "", None, message));
            }
            None => {}
        }
    }
    let defaults = file.resources.keys().find(|(kind, _)| *kind == ResourceKind::Document(Kind::Defaults));
    for ((field, which), mut routes) in by_default {
        routes.sort_by_key(|(requests, _)| Reverse(*requests));
        let requests: u64 = routes.iter().map(|(requests, _)| requests).sum();
        let routes =
            listed(routes.iter().map(|(_, name)| name.to_string()).collect(), FOLLOWERS_MAX).unwrap_or_default();
        let message = format!(
            "{which} are rejected on the routes that follow this default: {routes}, with {requests} requests in the \
             last five minutes"
        );
        warnings.push(match defaults {
            Some((kind, name)) => file.place(*kind, name, field, None, message),
            None => Diagnostic { file: file.name(), line: 0, column: 0, field: format!("defaults.{field}"), message },
        });
    }
    warnings
}

/// `a, b and 7 more`; `None` without any name.
fn listed(mut names: Vec<String>, most: usize) -> Option<String> {
    let more = names.len().saturating_sub(most);
    names.truncate(most);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    (!names.is_empty()).then(|| format!("{}{more}", names.join(", ")))
}
