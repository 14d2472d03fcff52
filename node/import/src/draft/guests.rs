//! Callers without a credential. Kong and APISIX treat them as one of the consumers, whose groups and limits then apply.
//! A guest has neither here, so the import works out beforehand whether that consumer was admitted, and under which limits.

use super::{Draft, DraftBody, GuestAccess, RouteDraft, Section};
use crate::{plans, remark::RemarkKind};
use serde_json::{Map, Value, json};
use std::rc::Rc;

/// What decides whether a consumer is admitted, and which limits it has.
#[derive(Debug)]
pub(super) struct ConsumerProfile {
    pub name: String,
    /// The consumer and its roles, as a policy names them.
    principals: Vec<String>,
    plan: Option<String>,
    access: ConsumerAccess,
}

/// What the plugins of one consumer allow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerAccess {
    Unrestricted,
    /// A Cedar condition on the client's address.
    From(String),
    /// A plugin without an equivalent may have rejected its requests.
    Withheld,
}

impl Draft {
    /// Records a consumer under the names and ids by which a plugin may refer to it.
    pub fn describe_consumer(
        &mut self,
        name: &str,
        aliases: Vec<String>,
        fields: &Map<String, Value>,
        access: ConsumerAccess,
    ) {
        let consumer = format!("Consumer::\"{name}\"");
        if let ConsumerAccess::From(condition) = &access {
            self.consumer_rules.push(format!("!(principal in {consumer}) || ({condition})"));
        }
        let roles = fields.get("roles").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let principals = roles.map(|role| format!("Role::\"{role}\"")).chain([consumer]).collect();
        let plan = fields.get("plan").and_then(Value::as_str).map(str::to_owned);
        let profile = Rc::new(ConsumerProfile { name: name.to_owned(), principals, plan, access });
        for alias in aliases {
            self.profiles.entry(alias).or_insert_with(|| Rc::clone(&profile));
        }
    }

    /// Admits guests if the route admitted its `guest_consumer`. Its access rules and limits must be complete.
    pub fn admit_guests(&mut self, route: &mut RouteDraft) {
        let Some((alias, line)) = route.guest_consumer.take().filter(|_| !route.guard.methods.is_empty()) else {
            return;
        };
        let Some(profile) = self.profiles.get(&alias).cloned() else {
            let message = "the anonymous consumer is not in this file, so requests without a credential are rejected: add \
                           it and import again";
            return self.remark_at_line(RemarkKind::Missing, line, message.to_owned());
        };
        let guard = &route.guard;
        self.budget.spend(profile.principals.len(), guard.allowed.len() + guard.denied.len());
        let is_in = |list: &[String]| profile.principals.iter().any(|one| list.contains(one));
        let is_listed = (guard.allowed.is_empty() || is_in(&guard.allowed)) && !is_in(&guard.denied);
        route.guard.guests = match &profile.access {
            ConsumerAccess::Unrestricted if is_listed => Some(GuestAccess::All),
            ConsumerAccess::From(condition) if is_listed => Some(GuestAccess::When(condition.clone())),
            _ => {
                let message =
                    "the anonymous consumer was rejected or restricted, so requests without a credential get 401";
                return self.remark_at_line(RemarkKind::Changed, line, message.to_owned());
            }
        };
        let message = "an invalid or expired credential now gets 401 instead of anonymous access: clients must omit it";
        self.remark_at_line(RemarkKind::Changed, line, message.to_owned());
        let message = "guests reach the upstream without X-Consumer-* and X-Anonymous-Consumer, so an upstream that looks \
                       for those may take them for known callers: let it test whether X-Consumer-Username is absent";
        self.remark_at_line(RemarkKind::Exposed, line, message.to_owned());
        let limits = route.limits.iter().filter_map(|name| self.limit_for_guests(name, profile.plan.as_deref(), line));
        let limits: Vec<String> = limits.collect();
        route.anonymous_limits = (limits != route.limits).then_some(limits);
    }

    /// The limit that gives all guests together what one consumer on this plan gets. `None` if that is unlimited.
    fn limit_for_guests(&mut self, name: &str, plan: Option<&str>, line: u32) -> Option<String> {
        let mut limits = self.entries.get(&Section::Limits)?.iter();
        let DraftBody::Fields(original) = &limits.rfind(|one| self.budget.spend(1, 1) && one.name == name)?.body else {
            return None;
        };
        let mut fields = original.clone();
        match fields.remove("plans").zip(plan).and_then(|(plans, plan)| plans.get(plan).cloned()) {
            Some(Value::Object(amount)) => {
                fields.retain(|key, _| !plans::AMOUNT.contains(&key.as_str()));
                fields.extend(amount);
            }
            Some(_) => return None,
            None if plans::is_unlimited(&fields) => return None,
            None => {}
        }
        let per = match fields.get("per")? {
            Value::Array(parts) => parts.last()?.as_str()?,
            one => one.as_str()?,
        };
        let is_shared = per == "consumer";
        // Kong counts by address if a request has no credential.
        let per = match per {
            "consumer" => "route",
            "key" => "ip",
            other => other,
        }
        .to_owned();
        fields.insert("per".to_owned(), json!(per));
        if fields == *original {
            return Some(name.to_owned());
        }
        if !fields.contains_key("scope") {
            crate::limit::bound_subjects(&mut fields, &per);
        }
        if is_shared {
            let message = "guests share one count on each route instead of one on all routes of a limit: check \
                           `anonymous_limits`, and set `per: ip` to keep one guest from using it up";
            self.remark_at_line(RemarkKind::Exposed, line, message.to_owned());
        }
        Some(self.shared(Section::Limits, &format!("{name}-guests"), Value::Object(fields), Vec::new()))
    }
}
