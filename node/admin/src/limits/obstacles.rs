//! Finds every reason why a consumer's requests are rejected, and whether any request still passes.
//!
//! A check that the view cannot make is a caveat, so that it never says "all pass" of a consumer that is rejected.
//!
//! INVARIANT: the first obstacle that covers a key and a route has the status and the reason of that request. Watched by
//! `the_view_of_a_consumer_predicts_the_gateways_status`.

use super::of_consumer::is_known;
use crate::CallingOperator;
use machine::{
    Registry, Wall,
    allowance::BucketId,
    consumer::Consumer,
    key::{KeyId, KeyOrigin},
    manual_suspension::SuspensionTarget,
    plan::SUBJECT_SEPARATOR,
    suspension::{Suspended, Suspension},
};
use proto::admin::{ConsumerObstacle, LimitUsageReply};
use reasons::Reason;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::{MeteredCost, Per, SuspendedBy},
};
use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

/// Maximum routes that an obstacle names.
const ROUTES_NAMED_MAX: usize = 100;
/// Maximum valid keys that are checked.
const KEYS_MAX: usize = 100;
/// Maximum invalid keys, suspended subjects of an issuer, and policies that are named.
const NAMED_MAX: usize = 5;
/// Maximum caveats in a reply.
const CAVEATS_MAX: usize = 100;

/// A route whose policies permit some request of the consumer, and the credentials that it takes.
pub(super) struct CallableRoute {
    pub route: Arc<CompiledRoute>,
    /// Whether the operator may know its name.
    pub is_seen: bool,
    pub takes_keys: bool,
    pub takes_passwords: bool,
    /// Whether a token or a certificate can stand for the consumer.
    pub takes_others: bool,
    /// Whether its policies decide by the request or the credential, or were not evaluated.
    pub is_undecided: bool,
}

/// What decides about the requests of one consumer.
pub(super) struct ConsumerSituation {
    pub consumer: Arc<Consumer>,
    /// Set if only this key is asked about.
    pub only_key: Option<KeyId>,
    pub routes: Vec<CallableRoute>,
    /// The policies that forbid all of the consumer's requests on some other route.
    pub forbidding: BTreeSet<String>,
    /// What else can reject a request.
    pub caveats: BTreeSet<String>,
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
        Self {
            consumer,
            only_key,
            routes,
            forbidding: BTreeSet::new(),
            caveats: BTreeSet::new(),
            keys: Vec::new(),
            obstacles: Vec::new(),
        }
    }

    /// Notes that the node whose state is shown has no lease.
    pub(super) fn lose_lease(&mut self) {
        let cause = "This node has lost contact with a majority".to_owned();
        self.add(told(Reason::NoLease, cause, ""), None, |to| !to.route.serves_isolated);
        self.caveats.insert("The state is that of this node's last contact with a majority".to_owned());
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
            self.add(told(Reason::DisabledConsumer, cause, &command), None, |_| true);
        }
        let manual = registry.manual_suspensions.get(&SuspensionTarget::Consumer(name.clone()));
        if let Some(one) = manual.filter(|one| one.until > now) {
            let cause = format!("The consumer {name} is suspended by {}", one.by);
            let id = (caller.team.is_none() || caller.team == one.team).then_some(one.id);
            self.add(suspension(Reason::SuspendedConsumer, cause, id, one.until), None, |_| true);
        }
        let keys = self.keys.iter().map(|(id, _)| (Suspended::Key(*id), Some(*id)));
        for (who, key) in Vec::from_iter(keys.chain([(Suspended::Consumer(name.clone()), None)])) {
            let reason = if key.is_some() { Reason::SuspendedKey } else { Reason::SuspendedConsumer };
            for one in registry.suspensions_of(&who).filter(|one| one.until > now) {
                self.add(by_rule(caller, reason, &who, one), key, |to| {
                    !compiled.suspensions.exempts(&one.rule, &to.route.name)
                });
            }
        }
        if self.routes.iter().any(|to| to.takes_others) {
            self.check_token_subjects(caller, registry, compiled, now);
        }
        if self.routes.is_empty() {
            self.add(self.no_route(caller), None, |_| true);
        }
        self.note_request_checks();
        // What a team is told must not depend on the data of others.
        if caller.team.is_some() {
            self.caveats.insert("Routes, limits and suspensions outside the team are not checked".to_owned());
            return;
        }
        let by_hand = registry.manual_suspensions.iter().filter(|(who, _)| who.consumer().is_none());
        let by_rules = registry.suspensions.iter().take_while(|((who, _), _)| who.kind() == "ip");
        let mut ends = by_hand.map(|(_, one)| one.until).chain(by_rules.map(|(_, one)| one.until));
        if ends.any(|end| end > now) {
            self.caveats.insert("Some client addresses are suspended".to_owned());
        }
    }

    fn no_route(&self, caller: &CallingOperator) -> ConsumerObstacle {
        let policies = Vec::from_iter(self.forbidding.iter().take(NAMED_MAX).map(String::as_str)).join(", ");
        let (cause, command) = match &caller.team {
            _ if policies.is_empty() => (
                "no policy permits it on one".to_owned(),
                format!("consumers update {} --add-role ROLE", self.consumer.name),
            ),
            Some(_) => ("a policy forbids it".to_owned(), String::new()),
            None => (format!("it is forbidden by {policies}"), String::new()),
        };
        told(Reason::NotPermitted, format!("This consumer can call no route: {cause}"), &command)
    }

    /// Checks the subjects whose tokens stand for the consumer. A rule with `per: key` suspends those.
    fn check_token_subjects(&mut self, caller: &CallingOperator, registry: &Registry, compiled: &Compiled, now: Wall) {
        if compiled.suspensions.rules.iter().all(|rule| rule.document.per != SuspendedBy::Key) {
            return;
        }
        let name = self.consumer.name.clone();
        for issuer in compiled.issuers.iter().map(|issuer| &issuer.settings).filter(|it| it.may_name(&name)) {
            let takes_tokens = |to: &CallableRoute| {
                let mut naming = to.route.authenticate.methods().iter().filter_map(|method| method.each().first());
                naming.any(|method| method.takes_tokens_of(&issuer.name))
            };
            let is_every_subject = issuer.as_consumer.is_some();
            let is_named = issuer.is_cluster || issuer.consumer.as_ref().is_some_and(|claim| claim.as_str() == "sub");
            let first = format!("{}/{}", issuer.name, if is_named && !is_every_subject { name.as_str() } else { "" });
            let is_own = |who: &Suspended| match who {
                Suspended::Subject(subject) if first.ends_with('/') => subject.starts_with(first.as_str()),
                Suspended::Subject(subject) => **subject == *first,
                _ => false,
            };
            let from = registry.suspensions.range((Suspended::Subject(first.as_str().into()), None)..);
            let own = from.take_while(|((who, _), _)| is_own(who)).filter(|(_, one)| one.until > now);
            let own = Vec::from_iter(own.take(NAMED_MAX));
            if !is_named && !is_every_subject {
                // Only a token says which subject stands for which consumer.
                if caller.team.is_none() && !own.is_empty() && self.routes.iter().any(takes_tokens) {
                    self.caveats.insert("The subject of a token may be suspended".to_owned());
                }
                continue;
            }
            for ((who, _), one) in own {
                let told = by_rule(caller, Reason::SuspendedSubject, who, one);
                let told = ConsumerObstacle { subject: who.to_string(), ..told };
                if self
                    .add(told, None, |to| takes_tokens(to) && !compiled.suspensions.exempts(&one.rule, &to.route.name))
                {
                    self.set_certain(false);
                }
            }
        }
    }

    /// Notes the checks of the routes that need the request itself.
    fn note_request_checks(&mut self) {
        for CallableRoute { route, is_undecided, .. } in self.routes.iter().filter(|to| to.is_seen) {
            let checks = [
                (*is_undecided, "A policy reads the request or the credential, such as a key's scopes"),
                (route.mcp().is_some_and(|mcp| !mcp.needed_scopes().is_empty()), "A tool needs scopes"),
                (route.forward_auth().is_some(), "An authorization service must also admit the request"),
                (
                    route.authenticate.methods().iter().any(|method| method.each().len() > 1),
                    "A route needs a second credential",
                ),
            ];
            self.caveats.extend(checks.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()));
        }
    }

    fn check_keys(&mut self, registry: &Registry, now: Wall) {
        let name = self.consumer.name.clone();
        let only = self.only_key.and_then(|id| registry.keys.get(&id));
        let keys = || registry.keys_of(&name).filter(|key| only.is_none_or(|only| only.id == key.id));
        let (valid, mut invalid): (Vec<_>, Vec<_>) = keys().partition(|key| access::key_rejection(key, now).is_none());
        self.keys = valid.iter().take(KEYS_MAX).map(|key| (key.id, key.origin == KeyOrigin::Password)).collect();
        self.caveats.extend((valid.len() > KEYS_MAX).then(|| format!("Only {KEYS_MAX} of its keys were checked")));
        // A key that can be resumed is the nearest remedy.
        invalid.sort_by_key(|key| Reverse((key.state(now).is_live(), key.created_at())));
        let mut rejected = invalid.iter().filter_map(|key| Some((key.id, access::key_rejection(key, now)?)));
        for (id, reason) in rejected.clone().take(NAMED_MAX).filter(|_| !valid.is_empty()) {
            self.caveats.insert(format!("{}, and gets 401", key_cause(id, reason)));
        }
        let first = rejected.next().filter(|_| valid.is_empty());
        let is_locked_out = |to: &CallableRoute| !to.takes_others && self.usable_keys(to).next().is_none();
        let (reason, cause) = match first {
            _ if !self.keys.is_empty() && (self.routes.is_empty() || !self.routes.iter().all(is_locked_out)) => return,
            Some((id, reason)) => (reason, key_cause(id, reason)),
            // A customer that uses tokens needs no key.
            _ if self.routes.iter().any(|to| to.takes_others) => return,
            None if !valid.is_empty() => {
                (Reason::NoCredential, format!("No route that {name} may call takes this kind of key"))
            }
            None => (Reason::NoCredential, format!("The consumer {name} has no key")),
        };
        let is_last = reason != Reason::NoCredential && only.is_none();
        let cause = if is_last { format!("{cause}, and {name} has no valid one") } else { cause };
        let needs_user = self.routes.iter().any(|to| to.takes_passwords) && !self.routes.iter().any(|to| to.takes_keys);
        let command = match first {
            Some((id, Reason::PausedKey)) => format!("keys resume {id}"),
            _ => format!("keys create --consumer {name}{}", if needs_user { " --basic-user USER" } else { "" }),
        };
        if self.add(told(reason, cause, &command), None, |to| to.takes_keys || to.takes_passwords) {
            self.set_certain(!self.routes.iter().any(|to| to.takes_others));
        }
    }

    /// Checks whether a subject has enough left for a request on each route of its limit. Returns whether it is an
    /// obstacle.
    pub(super) fn check_limit(&mut self, id: &BucketId, usage: &LimitUsageReply) -> bool {
        let mut limits = self.routes.iter().flat_map(|to| &to.route.limits);
        let Some(limit) = limits.find(|limit| limit.name == id.limit).cloned() else { return false };
        // Without a capacity or a window, each node counts by itself.
        if !limit.is_enforced || (usage.limit_value == 0 && usage.window_end_ms.is_none()) {
            return false;
        }
        let parts = Vec::from_iter(id.subject.split(|byte| *byte == SUBJECT_SEPARATOR).map(String::from_utf8_lossy));
        let part = |wanted: Per| limit.per.iter().zip(&parts).find(|(per, _)| **per == wanted).map(|(_, part)| part);
        let key: Option<KeyId> = part(Per::Key).and_then(|id| id.parse().ok());
        if key.is_some_and(|key| self.keys.iter().all(|(valid, _)| *valid != key)) {
            return false;
        }
        let is_short = |to: &CallableRoute| {
            let cost = &to.route.written().cost;
            let cost =
                if usage.in_use.is_some() { 1 } else { cost.of(&id.limit).map_or(cost.fixed(), MeteredCost::least) };
            to.route.limits.iter().any(|limit| limit.name == id.limit)
                && part(Per::Route).is_none_or(|route| *route == to.route.name.as_str())
                && usage.left() < cost.max(1)
        };
        if limit.delay_max.is_some() {
            let delays =
                format!("{}: it delays requests, and rejects those that would wait too long", usage.shortage());
            self.caveats.extend(self.routes.iter().any(is_short).then_some(delays));
            return false;
        }
        let is_added = self.add(shortage(id, &limit.per, usage), key, is_short);
        if is_added {
            self.set_certain(limit.per.iter().all(is_known) && limit.exempt_networks.is_empty());
        }
        is_added
    }

    /// Says whether the obstacle that was just added covers all requests of its key and routes.
    fn set_certain(&mut self, is_certain: bool) {
        if let Some(added) = self.obstacles.last_mut() {
            added.is_certain = is_certain;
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

    /// Which requests pass, the obstacles of the others, and the caveats of those that pass.
    pub(super) fn conclude(self) -> (String, Vec<ConsumerObstacle>, Vec<String>) {
        let admits_some = |(place, to): (usize, &CallableRoute)| {
            let covering = self.obstacles.iter().filter(|one| one.is_certain && one.routes.contains(&place));
            let covered: BTreeSet<Option<KeyId>> = covering.map(|one| one.key).collect();
            !covered.contains(&None) && (to.takes_others || self.usable_keys(to).any(|id| !covered.contains(&Some(id))))
        };
        let passing = match self.obstacles.is_empty() {
            true if self.caveats.is_empty() => "all",
            true => "likely",
            false if self.routes.iter().enumerate().any(admits_some) => "some",
            false => "none",
        };
        let caveats = self.caveats.into_iter().take(if passing == "none" { 0 } else { CAVEATS_MAX }).collect();
        (passing.to_owned(), self.obstacles.into_iter().map(|one| one.told).collect(), caveats)
    }
}

fn by_rule(caller: &CallingOperator, reason: Reason, who: &Suspended, one: &Suspension) -> ConsumerObstacle {
    // Rules belong to no team.
    let id = caller.team.is_none().then_some(one.id);
    let by = id.map_or_else(|| "a rule".to_owned(), |_| format!("the rule {}", one.rule));
    suspension(reason, format!("The {} {who} is suspended by {by}", who.kind()), id, one.until)
}

fn key_cause(id: KeyId, reason: Reason) -> String {
    match reason {
        Reason::RevokedKey => format!("The key {id} is revoked"),
        Reason::PausedKey => format!("The key {id} is paused"),
        _ => format!("The key {id} has expired"),
    }
}

/// `command` is without the program's name, and may be empty.
fn told(reason: Reason, cause: String, command: &str) -> ConsumerObstacle {
    let status = reason.description().status.parse().unwrap_or_default();
    let command = if command.is_empty() { String::new() } else { format!("quoratectl {command}") };
    ConsumerObstacle { reason: reason.to_string(), status, cause, command, ..ConsumerObstacle::default() }
}

fn suspension(reason: Reason, cause: String, id: Option<u64>, until: Wall) -> ConsumerObstacle {
    let command = id.map(|id| format!("suspensions lift {id}")).unwrap_or_default();
    ConsumerObstacle { suspension: id.unwrap_or(0), until_ms: until.0, ..told(reason, cause, &command) }
}

fn shortage(BucketId { limit, subject }: &BucketId, per: &[Per], usage: &LimitUsageReply) -> ConsumerObstacle {
    let (reason, verb, amount) = match usage.window_end_ms {
        _ if usage.in_use.is_some() => (Reason::NoPlace, "override", "--in-flight N"),
        _ if usage.prepaid => (Reason::UsedUp, "grant", "--amount N --credit"),
        Some(_) => (Reason::UsedUp, "grant", "--amount N"),
        None => (Reason::UsedUp, "override", "--rate RATE"),
    };
    let command = resources::subject::written(per, subject)
        .map(|subject| format!("limits {verb} {limit} {} {amount}", subject.options()))
        .unwrap_or_default();
    ConsumerObstacle {
        until_ms: usage.refills_ms().unwrap_or(0),
        limit: limit.to_string(),
        subject: usage.subject.clone(),
        ..told(reason, usage.shortage(), &command)
    }
}
