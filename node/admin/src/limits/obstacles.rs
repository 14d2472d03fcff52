//! Finds every reason why a consumer's requests are rejected, and whether any request still passes.
//!
//! INVARIANT: the first obstacle that covers a key and a route has the status of that request. Watched by
//! `the_view_of_a_consumer_predicts_the_gateways_status`.

use super::of_consumer::is_known;
use crate::CallingOperator;
use machine::{
    Name, Registry, Wall,
    allowance::BucketId,
    consumer::Consumer,
    key::{KeyId, KeyOrigin, KeyState},
    manual_suspension::SuspensionTarget,
    plan::SUBJECT_SEPARATOR,
    suspension::Suspended,
};
use proto::admin::{ConsumerObstacle, LimitUsageReply};
use reasons::Reason;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::{MeteredCost, Per},
};
use std::{collections::BTreeSet, sync::Arc};
use units::text::shell_word;

/// Maximum routes that an obstacle names.
const ROUTES_NAMED_MAX: usize = 100;
/// Maximum valid keys that are checked.
const KEYS_MAX: usize = 100;

/// A route whose policies permit some request of the consumer, and the credentials that it takes.
pub(super) struct CallableRoute {
    pub route: Arc<CompiledRoute>,
    /// Whether the operator may know its name.
    pub is_seen: bool,
    pub takes_keys: bool,
    pub takes_passwords: bool,
    /// Whether a token or a certificate can stand for the consumer.
    pub takes_others: bool,
}

/// What decides about the requests of one consumer.
pub(super) struct ConsumerSituation {
    pub consumer: Arc<Consumer>,
    /// Set if only this key is asked about.
    pub only_key: Option<KeyId>,
    pub routes: Vec<CallableRoute>,
    /// The valid keys, each with whether it is a password.
    keys: Vec<(KeyId, bool)>,
    obstacles: Vec<PlacedObstacle>,
}

/// An obstacle, and the requests that it covers.
struct PlacedObstacle {
    told: ConsumerObstacle,
    /// Places in `routes`.
    routes: BTreeSet<usize>,
    key: Option<KeyId>,
    /// False if it covers only some of those requests, such as the ones with a certain header.
    is_certain: bool,
}

impl ConsumerSituation {
    pub(super) const fn new(consumer: Arc<Consumer>, only_key: Option<KeyId>, routes: Vec<CallableRoute>) -> Self {
        Self { consumer, only_key, routes, keys: Vec::new(), obstacles: Vec::new() }
    }

    /// Checks all that comes before the limits.
    pub(super) fn check_access(
        &mut self,
        caller: &CallingOperator,
        registry: &Registry,
        compiled: &Compiled,
        now: Wall,
    ) {
        let name = self.consumer.name.clone();
        self.check_keys(registry, now);
        if !self.consumer.enabled {
            let (cause, command) = (format!("The consumer {name} is disabled"), format!("consumers enable {name}"));
            self.add(told(Reason::DisabledConsumer, 401, cause, &command), None, |_| true);
        }
        let manual = registry.manual_suspensions.get(&SuspensionTarget::Consumer(name.clone()));
        if let Some(one) = manual.filter(|one| one.until > now) {
            let cause = format!("The consumer {name} is suspended by {}", one.by);
            self.add(suspension(Reason::SuspendedConsumer, cause, Some(one.id), one.until), None, |_| true);
        }
        let keys = Vec::from_iter(self.keys.iter().map(|(id, _)| (Suspended::Key(*id), Some(*id))));
        for (who, key) in [(Suspended::Consumer(name.clone()), None)].into_iter().chain(keys) {
            for one in registry.suspensions_of(&who).filter(|one| one.until > now) {
                // Rules belong to no team.
                let id = caller.team.is_none().then_some(one.id);
                let by = id.map_or_else(|| "a rule".to_owned(), |_| format!("the rule {}", one.rule));
                let cause = format!("The {} {who} is suspended by {by}", who.kind());
                let reason = if key.is_some() { Reason::SuspendedKey } else { Reason::SuspendedConsumer };
                let rule = compiled.suspensions.rules.iter().find(|rule| rule.name == one.rule);
                let is_bound =
                    |to: &CallableRoute| rule.is_none_or(|it| !it.document.except.routes.contains(&to.route.name));
                self.add(suspension(reason, cause, id, one.until), key, is_bound);
            }
        }
        if self.routes.is_empty() {
            let cause = "This consumer can call no route: no policy permits it on one".to_owned();
            self.add(
                told(Reason::NotPermitted, 403, cause, &format!("consumers update {name} --add-role ROLE")),
                None,
                |_| true,
            );
        }
    }

    fn check_keys(&mut self, registry: &Registry, now: Wall) {
        let name = self.consumer.name.clone();
        let only = self.only_key.and_then(|id| registry.keys.get(&id));
        let keys = || registry.keys_of(&name).filter(|key| only.is_none_or(|only| only.id == key.id));
        let valid = keys().filter(|key| matches!(key.state(now), KeyState::Active | KeyState::Rotating));
        self.keys = valid.take(KEYS_MAX).map(|key| (key.id, key.origin == KeyOrigin::Password)).collect();
        let is_locked_out = |to: &CallableRoute| !to.takes_others && self.usable_keys(to).next().is_none();
        let (reason, cause) = match keys().max_by_key(|key| key.created_at()).map(|key| (key.id, key.state(now))) {
            _ if !self.keys.is_empty() && (self.routes.is_empty() || !self.routes.iter().all(is_locked_out)) => return,
            Some((id, KeyState::Revoked)) if self.keys.is_empty() => {
                (Reason::RevokedKey, format!("The key {id} is revoked"))
            }
            Some((id, _)) if self.keys.is_empty() => (Reason::ExpiredKey, format!("The key {id} has expired")),
            // A customer that uses tokens needs no key.
            _ if self.routes.iter().any(|to| to.takes_others) => return,
            Some(_) => (Reason::NoCredential, format!("No route that {name} may call takes this kind of key")),
            None => (Reason::NoCredential, format!("The consumer {name} has no key")),
        };
        let is_last = reason != Reason::NoCredential && only.is_none();
        let cause = if is_last { format!("{cause}, and {name} has no valid one") } else { cause };
        let command = format!("keys create --consumer {name}");
        self.add(told(reason, 401, cause, &command), None, |to| to.takes_keys || to.takes_passwords);
        let has_others = self.routes.iter().any(|to| to.takes_others);
        if let Some(added) = self.obstacles.last_mut() {
            added.is_certain = !has_others;
        }
    }

    /// Checks whether a subject has enough left for a request on each route of its limit.
    pub(super) fn check_limit(&mut self, id: &BucketId, usage: &LimitUsageReply) {
        let mut limits = self.routes.iter().flat_map(|to| &to.route.limits);
        let Some(limit) = limits.find(|limit| limit.name == id.limit).cloned() else { return };
        // Without a capacity or a window, each node counts by itself.
        if !limit.is_enforced || limit.delay_max.is_some() || (usage.limit_value == 0 && usage.window_end_ms.is_none())
        {
            return;
        }
        let parts = Vec::from_iter(id.subject.split(|byte| *byte == SUBJECT_SEPARATOR).map(String::from_utf8_lossy));
        let part = |wanted: Per| limit.per.iter().zip(&parts).find(|(per, _)| **per == wanted).map(|(_, part)| part);
        let key: Option<KeyId> = part(Per::Key).and_then(|id| id.parse().ok());
        if key.is_some_and(|key| self.keys.iter().all(|(valid, _)| *valid != key)) {
            return;
        }
        let is_short = |to: &CallableRoute| {
            let cost = &to.route.written().cost;
            let cost =
                if usage.in_use.is_some() { 1 } else { cost.of(&id.limit).map_or(cost.fixed(), MeteredCost::least) };
            to.route.limits.iter().any(|limit| limit.name == id.limit)
                && part(Per::Route).is_none_or(|route| *route == to.route.name.as_str())
                && usage.left() < cost.max(1)
        };
        if self.add(shortage(&id.limit, usage), key, is_short)
            && let Some(added) = self.obstacles.last_mut()
        {
            added.is_certain = limit.per.iter().all(is_known) && limit.exempt_networks.is_empty();
        }
    }

    /// Adds an obstacle unless it covers none of the routes. Returns whether it did.
    fn add(&mut self, told: ConsumerObstacle, key: Option<KeyId>, covers: impl Fn(&CallableRoute) -> bool) -> bool {
        let routes: BTreeSet<usize> =
            (0..).zip(&self.routes).filter(|(_, to)| covers(to)).map(|(place, _)| place).collect();
        let applies = !routes.is_empty() || self.routes.is_empty();
        let named = routes.iter().filter_map(|place| self.routes.get(*place)).filter(|to| to.is_seen);
        let named = named.take(if routes.len() < self.routes.len() { ROUTES_NAMED_MAX } else { 0 });
        let told = ConsumerObstacle {
            key: key.map(|id| id.to_string()).unwrap_or_default(),
            routes: named.map(|to| to.route.name.to_string()).collect(),
            ..told
        };
        self.obstacles.extend(applies.then_some(PlacedObstacle { told, routes, key, is_certain: true }));
        applies
    }

    fn usable_keys(&self, to: &CallableRoute) -> impl Iterator<Item = KeyId> {
        let is_taken = |is_password| if is_password { to.takes_passwords } else { to.takes_keys };
        self.keys.iter().filter(move |(_, is_password)| is_taken(*is_password)).map(|(id, _)| *id)
    }

    /// Which requests pass, and the obstacles of the others.
    pub(super) fn conclude(self) -> (String, Vec<ConsumerObstacle>) {
        let admits_some = |(place, to): (usize, &CallableRoute)| {
            let covering = self.obstacles.iter().filter(|one| one.is_certain && one.routes.contains(&place));
            let covered: BTreeSet<Option<KeyId>> = covering.map(|one| one.key).collect();
            !covered.contains(&None) && (to.takes_others || self.usable_keys(to).any(|id| !covered.contains(&Some(id))))
        };
        let passing = match self.obstacles.is_empty() {
            true => "all",
            false if self.routes.iter().enumerate().any(admits_some) => "some",
            false => "none",
        };
        (passing.to_owned(), self.obstacles.into_iter().map(|one| one.told).collect())
    }
}

/// `command` is without the program's name, and may be empty.
fn told(reason: Reason, status: u32, cause: String, command: &str) -> ConsumerObstacle {
    let command = if command.is_empty() { String::new() } else { format!("quoratectl {command}") };
    ConsumerObstacle { reason: reason.to_string(), status, cause, command, ..ConsumerObstacle::default() }
}

fn suspension(reason: Reason, cause: String, id: Option<u64>, until: Wall) -> ConsumerObstacle {
    let command = id.map(|id| format!("suspensions lift {id}")).unwrap_or_default();
    ConsumerObstacle { suspension: id.unwrap_or(0), until_ms: until.0, ..told(reason, 429, cause, &command) }
}

fn shortage(limit: &Name, usage: &LimitUsageReply) -> ConsumerObstacle {
    let (reason, verb, amount) = match usage.window_end_ms {
        _ if usage.in_use.is_some() => (Reason::NoPlace, "override", "--in-flight N"),
        _ if usage.prepaid => (Reason::UsedUp, "grant", "--amount N --credit"),
        Some(_) => (Reason::UsedUp, "grant", "--amount N"),
        None => (Reason::UsedUp, "override", "--rate RATE"),
    };
    let command = format!("limits {verb} {limit} --subject {} {amount}", shell_word(&usage.subject));
    ConsumerObstacle {
        until_ms: usage.refills_ms().unwrap_or(0),
        limit: limit.to_string(),
        subject: usage.subject.clone(),
        ..told(reason, 429, usage.shortage(), &command)
    }
}
