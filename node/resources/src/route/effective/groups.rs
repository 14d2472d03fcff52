//! What a group of MCP tools inherits from its base routes: every guard, header rule and quota. A group's own value of a
//! field or a header replaces the inherited one. It inherits nothing that would admit further requests.

use super::{PartOrigin, RouteOrigins};
use crate::{
    document::{OnRevoke, WhenIsolated},
    route::{
        Authenticate, Cost, HeaderAction, HeaderChanges, Route, RouteIntent, RouteLog, default_limits::ROUTE_LIMITS_MAX,
    },
};
use machine::{Name, limit::Rule};
use masking::RULES_MAX;

/// Maximum header changes per message, with the inherited ones. Each adds work to every request.
const HEADER_RULES_MAX: usize = 128;

impl Route {
    /// Completes a group. `bases` are sorted by name. `rule_of` gives a limit's rule, or `None` if it is unknown.
    pub(crate) fn inherit_from(&mut self, bases: &[(&Name, &Self)], rule_of: impl Fn(&Name) -> Option<Rule>) {
        let written = self.clone();
        for (name, base) in bases {
            self.inherit_guards(&written, name, base);
            self.inherit_limits(&written, name, base, &rule_of);
        }
    }

    /// Why a group cannot run with all that it inherits: the field, and the message.
    pub(crate) fn excess(&self) -> Option<(&'static str, String)> {
        let lists = [&self.headers.request, &self.headers.response, &self.headers.always];
        let counts = [
            ("mask", "masks", self.mask.len(), RULES_MAX),
            ("limits", "limits", self.limits.len().max(self.limits_without_caller().len()), ROUTE_LIMITS_MAX),
            ("headers", "header changes", lists.iter().map(|it| it.0.len()).max().unwrap_or(0), HEADER_RULES_MAX),
        ];
        let (field, what, _, most) = counts.into_iter().find(|(_, _, count, most)| count > most)?;
        Some((field, format!("it has more than {most} {what}, with those of its base routes")))
    }

    /// The base routes that gave a group anything. A name can repeat.
    pub(crate) fn giving_bases(&self) -> impl Iterator<Item = &Name> {
        self.origins.parts.iter().filter_map(|(_, origin)| match origin {
            PartOrigin::BaseRoute(name) => Some(name),
            _ => None,
        })
    }

    fn inherit_guards(&mut self, written: &Self, name: &Name, base: &Self) {
        // Every field is named, so that a new one does not compile until it is decided whether a group inherits it.
        #[rustfmt::skip]
        let Self {
            authenticate, key_headers, forward_auth, cors, validate, firewall, mask, headers, log, on_revoke,
            when_isolated, isolated_max,
            // In `inherit_limits`.
            limits: _, anonymous_limits: _, origins: _,
            // A call must pass these on the base route too.
            policies: _, attributes: _, body_bytes_max: _, paths_may_hold: _,
            // They would admit more, or tell the upstream more.
            accept_teams: _, forward_key: _, keep_request_id: _, method_override: _,
            // They select the route and its upstream.
            listeners: _, hosts: _, paths: _, methods: _, conditions: _, mcp: _, exact_paths: _, destination: _,
            split_by: _, split_return: _, mirror: _, rewrite: _,
            // Not guards.
            cache: _, compress: _, errors: _, deprecated: _, cost: _, translate: _, limit_headers: _, limit_messages: _,
            response_timeout: _, priority: _,
        } = base;
        let forwards = !self.destination.parts().is_empty();
        let mut gift = BaseGift { name, origins: &mut self.origins };
        // Beside an open base route, a group identifies callers in its own way.
        if authenticate.identifies() {
            if self.authenticate.is_default() && authenticate.methods() != self.authenticate.methods() {
                self.authenticate = Authenticate::by(authenticate.methods().to_vec());
                gift.note("authenticate");
            }
            if self.key_headers.is_empty() && !key_headers.is_empty() {
                self.key_headers.clone_from(key_headers);
                gift.note("key_headers");
            }
        }
        gift.value("forward_auth", &mut self.forward_auth, forward_auth.as_ref());
        gift.value("cors", &mut self.cors, cors.as_ref());
        gift.value("on_revoke", &mut self.on_revoke, on_revoke.as_ref().filter(|it| **it == OnRevoke::Cut));
        let denies = when_isolated.as_ref().filter(|it| **it == WhenIsolated::Deny);
        gift.value("when_isolated", &mut self.when_isolated, denies);
        gift.value("isolated_max", &mut self.isolated_max, isolated_max.as_ref());
        if *log == RouteLog::Required && self.log != *log {
            self.log = RouteLog::Required;
            gift.note("log");
        }
        gift.rules("response", &mut self.headers.response, &written.headers.response, &headers.response);
        gift.rules("always", &mut self.headers.always, &written.headers.always, &headers.always);
        if forwards {
            gift.value("validate", &mut self.validate, validate.as_ref());
            gift.value("firewall", &mut self.firewall, firewall.as_ref());
            gift.rules("request", &mut self.headers.request, &written.headers.request, &headers.request);
        }
        for mask in mask {
            // Policies may lift the same mask on one base route and not on another.
            let known = if mask.unless_permitted.is_some() { &written.mask } else { &self.mask };
            if !known.contains(mask) && self.mask.len() <= RULES_MAX {
                gift.note(format!("mask[{}]", self.mask.len()));
                self.mask.push(mask.clone());
            }
        }
        let intents = [RouteIntent::Literal, RouteIntent::ClientHeader, RouteIntent::SharedClaim];
        self.origins.intents.extend(intents.into_iter().filter(|intent| base.intends(*intent)));
    }

    /// A group has the quotas of its base route, and its rates unless it lists one or has `limits: off`. It never has an
    /// `in_flight` limit, whose places idle streams hold. An unknown limit is inherited, so the group fails closed.
    fn inherit_limits(&mut self, written: &Self, name: &Name, base: &Self, rule_of: impl Fn(&Name) -> Option<Rule>) {
        let is_rate = |rule: &Rule| matches!(rule, Rule::Rate(_));
        let lists_rate = written.origin("limits[0]").is_none()
            && written.limits.iter().any(|limit| rule_of(limit).is_some_and(|rule| is_rate(&rule)));
        let declines_rates = lists_rate || written.origins.has_limits_off;
        let is_inherited = |limit: &&Name| {
            rule_of(limit).is_none_or(|rule| if is_rate(&rule) { !declines_rates } else { !rule.is_in_flight() })
        };
        // A cost that names no limit is for the group's only own one.
        if let Cost::Told(costs) = &mut self.cost {
            for cost in costs.iter_mut().filter(|cost| cost.limit.is_none()) {
                cost.limit = written.charged_limits().next().cloned();
            }
        }
        if self.authenticate.admits_anonymous() && base.anonymous_limits.is_some() && self.anonymous_limits.is_none() {
            self.anonymous_limits = Some(self.limits.clone());
        }
        let mut gift = BaseGift { name, origins: &mut self.origins };
        gift.limits("limits", &mut self.limits, base.limits.iter().filter(is_inherited));
        if let Some(own) = &mut self.anonymous_limits {
            gift.limits("anonymous_limits", own, base.limits_without_caller().iter().filter(is_inherited));
        }
    }
}

/// Records what one base route gives to a group.
struct BaseGift<'g> {
    name: &'g Name,
    origins: &'g mut RouteOrigins,
}

impl BaseGift<'_> {
    fn note(&mut self, field: impl Into<String>) {
        self.origins.parts.push((field.into(), PartOrigin::BaseRoute(self.name.clone())));
    }

    fn value<T: Clone + PartialEq>(&mut self, field: &str, own: &mut Option<T>, of_base: Option<&T>) {
        let Some(value) = of_base else { return };
        if own.is_none() {
            *own = Some(value.clone());
            self.note(field);
        } else if own.as_ref() != of_base && self.origins.parts.iter().any(|(part, _)| part == field) {
            self.origins.disputed.push((field.to_owned(), self.name.clone()));
        }
    }

    fn rules(&mut self, side: &str, own: &mut HeaderChanges, written: &HeaderChanges, of_base: &HeaderChanges) {
        for (header, action) in of_base.0.iter().filter(|(header, _)| written.0.iter().all(|(it, _)| it != header)) {
            let field = || format!("headers.{side}.{header}");
            let has_room = own.0.len() <= HEADER_RULES_MAX;
            match own.0.iter_mut().find(|(listed, _)| listed == header) {
                // Neither value is right for every caller, and the client's must not arrive.
                Some((_, earlier)) if *earlier != *action => {
                    *earlier = HeaderAction::Remove;
                    self.origins.disputed.push((field(), self.name.clone()));
                }
                None if has_room => {
                    own.0.push((header.clone(), action.clone()));
                    self.note(field());
                }
                _ => {}
            }
        }
    }

    fn limits<'l>(&mut self, field: &str, own: &mut Vec<Name>, of_base: impl Iterator<Item = &'l Name>) {
        for limit in of_base {
            if !own.contains(limit) && own.len() <= ROUTE_LIMITS_MAX {
                self.note(format!("{field}[{}]", own.len()));
                own.push(limit.clone());
            }
        }
    }
}
