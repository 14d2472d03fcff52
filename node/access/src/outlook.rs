//! What a route does with the requests of a caller, as far as that is known without a request. Previews, rollbacks,
//! `who-could` and the view of a consumer all read it. [`crate::decide()`] decides single requests.

use crate::authorize::principal_of;
use machine::consumer::Consumer;
use policy::{ContextUse, Outlook, PolicyOutlook, Principal};
use resources::{
    compile::{Compiled, CompiledRoute},
    document::{Method, RequiredCredential, Route},
    samples::{COMMON_METHODS, OTHER_METHOD},
};
use std::sync::Arc;

/// Further methods that are tested because a policy names them.
const NAMED_METHODS_MAX: usize = 16;

/// A route in one state of the resources.
pub struct RouteOutlook<'c> {
    compiled: &'c Compiled,
    pub(crate) route: &'c Arc<CompiledRoute>,
    pub(crate) document: &'c Route,
    methods: Vec<String>,
    policies: Option<PolicyOutlook>,
}

impl<'c> RouteOutlook<'c> {
    /// Returns `None` if the route is unavailable, so that no request passes.
    #[must_use]
    pub fn new(compiled: &'c Compiled, route: &'c Arc<CompiledRoute>) -> Option<Self> {
        route.upstream.as_ref().ok()?;
        let policies = match &route.policies {
            Some(policies) => Some(PolicyOutlook::new(policies).ok()?),
            None => None,
        };
        Some(Self { compiled, route, document: route.written(), methods: tested_methods(compiled, route), policies })
    }

    /// Whether the route permits requests of a consumer that it has identified. A denial comes with the policies that
    /// forbid.
    #[must_use]
    pub fn of_identified(&self, consumer: &Consumer) -> (Outlook, Vec<String>) {
        let mut best = Outlook::Denied;
        let mut forbidding = Vec::new();
        let reads_request = self.route.policies.as_ref().is_some_and(|it| it.context() != ContextUse::Nothing);
        let principal = principal_of(consumer);
        for method in self.compared_methods().take_while(|_| self.may_choose(consumer)) {
            match self.judge(&principal, method) {
                (Outlook::Denied, named) => forbidding.extend(named),
                (Outlook::Allowed, _) if reads_request => best = Outlook::Allowed,
                found => return found,
            }
        }
        (best, forbidding)
    }

    /// The outlook for one method. A consumer that does not exist can use only routes that ask for no credential.
    pub(crate) fn decide(
        &self,
        consumer: Option<&Consumer>,
        is_anonymous: bool,
        method: &str,
    ) -> (Outlook, Vec<String>) {
        let takes = self.document.methods.is_empty() || self.document.methods.iter().any(|one| one.as_str() == method);
        let authenticate = &self.route.authenticate;
        match consumer {
            _ if takes && (!authenticate.identifies() || (is_anonymous && authenticate.admits_anonymous())) => {
                self.judge(&Principal::ANONYMOUS, method)
            }
            Some(consumer) if takes && self.identifies(consumer) && self.may_choose(consumer) => {
                self.judge(&principal_of(consumer), method)
            }
            _ => (Outlook::Denied, Vec::new()),
        }
    }

    /// Evaluates the policies for a caller.
    pub(crate) fn judge(&self, principal: &Principal<'_>, method: &str) -> (Outlook, Vec<String>) {
        // No policy can name the empty action.
        let action =
            if method == OTHER_METHOD && self.methods.iter().all(|named| named != method) { "" } else { method };
        self.policies.as_ref().map_or((Outlook::Allowed, Vec::new()), |policies| policies.of(principal, action))
    }

    /// Whether a credential can stand for the consumer. Assumes that it has a key and that a token can name it.
    pub(crate) fn identifies(&self, consumer: &Consumer) -> bool {
        consumer.enabled && identifying_methods(self.compiled, self.route, consumer).next().is_some()
    }

    /// Whether the route has a condition that only an identified caller can meet.
    pub(crate) fn reads_caller(&self) -> bool {
        self.document.conditions.as_ref().is_some_and(|conditions| conditions.read_caller())
    }

    /// Whether a consumer meets the route's conditions on roles and attributes.
    pub(crate) fn may_choose(&self, consumer: &Consumer) -> bool {
        self.document.conditions.as_ref().is_none_or(|conditions| conditions.may_choose(consumer))
    }

    pub(crate) fn methods(&self) -> Vec<&str> {
        self.methods.iter().map(String::as_str).collect()
    }

    /// The tested methods, and one for all others if the route takes them.
    pub(crate) fn compared_methods(&self) -> impl Iterator<Item = &str> {
        let takes_any = self.document.methods.is_empty() && self.document.tools().is_empty();
        self.methods.iter().map(String::as_str).chain(takes_any.then_some(OTHER_METHOD))
    }

    /// A note, if the route's policies may name methods that are not tested.
    pub(crate) fn untested_methods(&self) -> Option<String> {
        let last = self.methods.get(COMMON_METHODS.len() + NAMED_METHODS_MAX - 1);
        let last = last.filter(|_| self.document.methods.is_empty())?;
        let route = &self.route.name;
        Some(format!(
            "of the uncommon methods that policies name, only those up to {last} were tested, in name order: list the methods of the route {route}"
        ))
    }

    /// The most evaluations of a statement that the route's own policies take for one consumer.
    pub(crate) fn evaluations(&self) -> usize {
        self.compared_methods().count() * self.policies.as_ref().map_or(0, PolicyOutlook::statements)
    }
}

/// The entries of a route's `authenticate` by which a consumer can be identified, if it has the keys and tokens.
pub fn identifying_methods<'r>(
    compiled: &Compiled,
    route: &'r CompiledRoute,
    consumer: &Consumer,
) -> impl Iterator<Item = &'r Method> + use<'r> {
    let is_accepted = compiled.accepts_consumer(route, &consumer.name);
    let has_certificate = !consumer.certificates.is_empty();
    let can_show = move |one: &Method| has_certificate || one.requires() != RequiredCredential::Certificate;
    route.authenticate.methods().iter().filter(move |method| is_accepted && method.each().iter().all(can_show))
}

/// If a route lists no methods, these are the common ones and those that its policies name, such as `HEAD`.
fn tested_methods(compiled: &Compiled, route: &CompiledRoute) -> Vec<String> {
    let written = route.written();
    if !written.tools().is_empty() {
        return vec!["POST".to_owned()];
    }
    if !written.methods.is_empty() {
        return written.methods.iter().map(ToString::to_string).collect();
    }
    let is_further = |action: &String| {
        !COMMON_METHODS.contains(&action.as_str())
            && action.parse().is_ok_and(|method| !compiled.features.is_mask_action(route, &method))
    };
    let named = route.policies.iter().flat_map(|policies| policies.named_actions()).filter(is_further);
    COMMON_METHODS.map(str::to_owned).into_iter().chain(named.take(NAMED_METHODS_MAX)).collect()
}
