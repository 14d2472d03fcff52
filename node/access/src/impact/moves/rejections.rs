//! Finds the samples that a route served, and that are rejected after a change although that route may be unchanged. A
//! caller that loses the route itself has a difference in `impact.rs`.

use super::{EVALUATIONS_MAX, MoveSearch, OUTSIDE, RoutedSample, SampleGuards};
use crate::impact::{Pairs, RouteOutlook, content, listed, undo::only_rejects, weakened::callers_losing_credentials};
use machine::Name;
use policy::Outlook;
use resources::compile::CompiledRoute;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// By the route that served the requests, the cause, and the other route that takes part.
pub(super) type Rejections<'c> = BTreeMap<(&'c Name, RejectionCause, Option<&'c Name>), RejectedRequests<'c>>;

/// The route of a sample on one side of the change, and its guards there.
pub(super) type GuardedRoute<'g, 'c> = (&'c Arc<CompiledRoute>, &'g SampleGuards<'c>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RejectionCause {
    /// No route takes the requests, or none takes their method.
    NoRoute,
    /// The other route guards another spelling of their path, and no caller passes.
    Spelling,
    /// The same, but the callers that the other route admits pass.
    Guard,
    /// The other route takes them.
    Move,
}

pub(super) struct RejectedRequests<'c> {
    from: &'c Arc<CompiledRoute>,
    other: Option<&'c Arc<CompiledRoute>>,
    /// Whether only other paths than those of the samples may be rejected, or a guard may not apply to them.
    is_assumed: bool,
    /// With whether it is assumed, and whether its path has capital letters, which clients rarely send. A plainer example
    /// replaces it.
    example: Option<((bool, bool), String)>,
    methods: BTreeSet<String>,
}

impl<'c> MoveSearch<'c> {
    /// Records what may reject a sample that `from` served.
    pub(super) fn find_rejections(
        &mut self,
        RoutedSample { request: sample, is_hidden, meets_conditions, is_of_other_path }: RoutedSample<'_>,
        (from, then): GuardedRoute<'_, 'c>,
        now: Option<GuardedRoute<'_, 'c>>,
    ) {
        let is_deleted = matches!(self.changed.get(&from.name), Some([_, None]));
        if is_deleted || then.is_rejected || from.upstream.is_err() || only_rejects(from) {
            return;
        }
        let causes = match now {
            None => vec![(RejectionCause::NoRoute, None)],
            Some((_, now)) if now.is_rejected => vec![(RejectionCause::Spelling, now.routes.first().copied())],
            Some((to, now)) => {
                let is_new = |guard: &&Arc<CompiledRoute>| {
                    // The own route identifies the caller that a guard decides on.
                    !from.identifies_like(to) || then.routes.iter().all(|it| it.name != guard.name)
                };
                let guards = now.routes.iter().copied().filter(is_new).map(|it| (RejectionCause::Guard, Some(it)));
                guards.chain((to.name != from.name).then_some((RejectionCause::Move, Some(to)))).collect()
            }
        };
        let has_capitals = sample.path.bytes().any(|byte| byte.is_ascii_uppercase());
        for (cause, other) in causes {
            let first = RejectedRequests { from, other, is_assumed: true, example: None, methods: BTreeSet::new() };
            let found = self.rejected.entry((&from.name, cause, other.map(|it| &it.name))).or_insert(first);
            found.methods.insert(sample.method.to_string());
            // The search for guards does not see the headers by which a sample meets a condition.
            let is_by_guard = matches!(cause, RejectionCause::Spelling | RejectionCause::Guard);
            found.is_assumed &= is_of_other_path || (meets_conditions && is_by_guard);
            let oddness = (is_of_other_path, has_capitals);
            if !is_hidden && found.example.as_ref().is_none_or(|(had, _)| oddness < *had) {
                found.example = Some((oddness, sample.to_string()));
            }
        }
    }

    /// One note for each route and cause, unless every caller still passes.
    pub(in crate::impact) fn rejections<'s>(
        &'s self,
        consumers: &'s dyn Fn() -> &'s Pairs<'s>,
    ) -> impl Iterator<Item = String> + 's {
        let mut evaluations_left = EVALUATIONS_MAX;
        self.rejected.iter().filter_map(move |((_, cause, _), found)| {
            let named = |route: &Arc<CompiledRoute>| match self.sees(route) {
                true => format!("the route {}", route.name),
                false => OUTSIDE.to_owned(),
            };
            let requests = found.example.as_ref().map_or("requests".into(), |it| format!("requests such as {}", it.1));
            let (may, guarded) =
                if found.is_assumed { ("may ", "may now be guarded") } else { ("", "are now guarded") };
            let (from, other) = (named(found.from), found.other.map_or("another route".to_owned(), named));
            let mut losers = || self.losers(found, consumers, &mut evaluations_left);
            Some(match cause {
                RejectionCause::NoRoute => format!("{requests} {may}lose {from}, and get 404 or 405"),
                RejectionCause::Spelling => {
                    format!("{requests} {may}lose {from}, because {other} guards another spelling of their path")
                }
                RejectionCause::Guard => {
                    format!("{requests} to {from} {guarded} by {other}: {} may lose them", losers()?)
                }
                RejectionCause::Move => {
                    let callers = losers().or_else(|| callers_losing_credentials(found.from, found.other?))?;
                    format!("{requests} {may}leave {from} for {other}: {callers} may lose them")
                }
            })
        })
    }

    /// Names the callers that the earlier route may have admitted, and the other one does not admit for certain.
    fn losers<'s>(
        &self,
        RejectedRequests { from, other, methods, .. }: &RejectedRequests<'_>,
        consumers: &dyn Fn() -> &'s Pairs<'s>,
        evaluations_left: &mut usize,
    ) -> Option<String> {
        let [(before, _), (after, _)] = &self.states;
        let other = (*other)?;
        let some = || Some("callers".to_owned());
        if !self.sees(from) || !self.sees(other) || only_rejects(other) {
            return some();
        }
        if other.authenticate.is_open() && other.policies.is_none() {
            return None;
        }
        let then = RouteOutlook::new(before, from)?;
        let now = RouteOutlook::new(after, other)?;
        let cost = methods.len() + content::evaluations(&then) + content::evaluations(&now);
        let Some(left) = evaluations_left.checked_sub(cost * consumers().len()) else { return some() };
        *evaluations_left = left;
        let loses = |was, is, is_anyone| {
            methods.iter().any(|method| {
                then.decide(was, is_anyone, method).0 != Outlook::Denied
                    && now.decide(is, is_anyone, method).0 != Outlook::Allowed
            })
        };
        let admits_alike = from.identifies_like(other) && other.policies.is_none();
        let groups = [
            ("callers without a credential", !now.reads_caller() && loses(None, None, true)),
            ("tokens", from.authenticate.takes_tokens() && !admits_alike),
            (super::OUTSIDERS, self.scope.team.is_some() && from.authenticate.identifies() && !admits_alike),
        ];
        let groups = groups.into_iter().filter(|(_, may_lose)| *may_lose).map(|(name, _)| name.to_owned());
        let names = consumers().iter().filter(|(_, (was, is))| {
            was.zip(*is).is_some_and(|(was, is)| now.may_choose(is) && loses(Some(was), Some(is), false))
        });
        listed(groups.chain(names.map(|(name, _)| name.to_string())))
    }
}
