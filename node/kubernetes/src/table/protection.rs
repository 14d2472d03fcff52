//! Keeps the requests of a rule that protects from reaching its backends by another rule, and lets it take nothing else.
//!
//! The unit is a namespace's backends, because any two of its Services or ports may lead to the same pods.

use super::{
    PortHosts,
    slot::{MemberState, SlotMember},
    takes_all,
};
use crate::{
    GatewayTranslation, ObjectKey, names,
    route::{PathComparison, PathShape, RequestMatch, RuleMatch},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const EXPOSING: &str =
    "an invalid rule may have been meant to guard its backend, so it is closed where the two overlap";

/// An upstream that gets no requests. Its name sorts last, so that the first upstream of a split is a real one.
const MARKER: &str = "marker_k8s_guarded";

/// Makes the gateway check the other spellings of a route's paths, so that `/Admin` and `//admin` cannot pass a guard for
/// `/admin`. It does so between routes that share a server without `exact_paths`, so each gets one with the weight 0.
pub(super) fn watch(fields: &mut Map<String, Value>, source: &ObjectKey, out: &mut GatewayTranslation) {
    if let Some(Value::String(upstream)) = fields.shift_remove("upstream") {
        fields.insert("split".to_owned(), json!({ upstream: 1 }));
    }
    if let Some(Value::Object(split)) = fields.get_mut("split") {
        split.insert(MARKER.to_owned(), json!(0));
        out.put("upstreams", MARKER.to_owned(), &json!({ "targets": ["http://127.0.0.1:9"] }), source);
    }
}

/// A match in its place.
type PlacedMember<'t> = (&'t str, PathShape, SlotMember);

impl<'t, 'a> PortHosts<'t, 'a> {
    /// Whether a match forwards to a namespace that a rule protects for some of a host's requests.
    pub(super) fn is_watched(&self, host: &str, one: &RuleMatch<'_>) -> bool {
        let mut hosts = one.action.reaches.iter().filter_map(|namespace| self.protected.get(namespace.as_str()));
        let overlaps = |other: &&str| names::covers(host, other) || names::covers(other, host);
        hosts.any(|hosts| hosts.contains(host) || hosts.iter().any(overlaps))
    }

    /// Removes the stand-ins that would take requests from the rules of another namespace. The matches behind such a
    /// stand-in that lead to its backends are closed instead.
    pub(super) fn confine_stand_ins(&mut self, limited: &mut BTreeMap<&'a ObjectKey, &'static str>) {
        let (mut removed, mut closed) = (Vec::new(), Vec::new());
        for (place, own) in self.placed().filter(|(_, one)| one.is_stand_in) {
            let behind = self.behind((place.0, &place.1), place.2);
            let exposes = |one: &RuleMatch<'_>| !one.action.reaches.is_disjoint(&own.protected);
            if behind.iter().any(|(_, one)| one.source.namespace != own.source.namespace && !exposes(one)) {
                removed.push(place);
                closed.extend(behind.into_iter().filter(|(_, one)| exposes(one)));
            }
        }
        for (host, shape, member) in removed {
            self.slot(host, &shape).into_iter().for_each(|members| members.retain(|other| *other != member));
        }
        for ((host, shape, member), one) in closed {
            limited.insert(one.source, EXPOSING);
            let members = self.slot(host, &shape).into_iter().flatten();
            members.filter(|other| **other == member).for_each(|other| other.state = MemberState::Closed);
        }
    }

    /// Whether a match may close more requests of a host and shape than its rule was entitled to. It may not if they would
    /// go to the rules of another namespace, and none of them to a backend that it protects.
    pub(super) fn may_close(&self, place: (&str, &PathShape), member: SlotMember) -> bool {
        let Some(own) = self.matches.get(member.index) else { return false };
        let behind = self.behind(place, member);
        behind.iter().any(|(_, one)| !one.action.reaches.is_disjoint(&own.protected))
            || behind.iter().all(|(_, one)| one.source.namespace == own.source.namespace)
    }

    /// Finds the guarded matches whose requests all go to an earlier match without that guard.
    pub(super) fn find_hidden_guards(&self, hidden: &mut BTreeMap<ObjectKey, String>) {
        let guard_of = |one: &'t RuleMatch<'a>| one.action.guard.as_ref().map(|guard| &guard.key);
        for ((host, shape, member), own) in self.placed() {
            // An exact match may take the first path of a prefix.
            let is_whole = shape.is_below || own.request.test == PathComparison::Exact;
            let Some(guard) = guard_of(own).filter(|_| is_whole) else { continue };
            let members = self.hosts.get(host).and_then(|slots| slots.get(&shape)).into_iter().flatten();
            let covers = |other: &&RuleMatch<'_>| {
                let RequestMatch { method, values, start, .. } = &other.request;
                let takes_paths = shape.is_below && start.as_ref().is_some_and(|it| it.takes_all_below(&shape.text));
                method.is_none_or(|method| Some(method) == own.request.method)
                    && (values.are_among(&own.request.values)
                        || (takes_paths && values.without_path().are_among(&own.request.values)))
            };
            let first = members.take_while(|other| **other != member).filter_map(|other| self.matches.get(other.index));
            let Some(other) = first.into_iter().find(covers).filter(|other| guard_of(other) != Some(guard)) else {
                continue;
            };
            for key in [guard, own.source] {
                let name = |one: &RuleMatch<'_>| match one.source.namespace == key.namespace {
                    true => one.source.to_string(),
                    false => "a route of another namespace".to_owned(),
                };
                let message = format!("{} takes the requests that {guard} should get on {}", name(other), name(own));
                hidden.entry(key.clone()).or_insert(message);
            }
        }
    }

    /// Gives each expression for the path its further places. One that ignores letter case begins at `/`, but belongs to
    /// its folder too. One that protects also precedes the longer paths of open rules that lead to its backends.
    pub(super) fn spread_expressions(&mut self) {
        let matches = self.matches;
        let expressions = self.placed().filter(|(place, one)| place.1.is_below && one.request.start.is_some());
        for ((host, folder, member), own) in Vec::from_iter(expressions) {
            let start = format!("{}/", folder.text);
            let slots = self.hosts.get_mut(host).into_iter().flat_map(|slots| slots.range_mut(&folder..));
            let slots = slots.take_while(|(shape, _)| shape.text.starts_with(&folder.text));
            for (shape, members) in slots.filter(|(shape, _)| shape.text.starts_with(&start)) {
                let is_own = shape.is_below && own.request.start.as_ref().is_some_and(|it| it.is_below(&shape.text));
                let yields = |other: &SlotMember| {
                    let Some(one) = matches.get(other.index) else { return false };
                    let is_open = one.request.test != PathComparison::Exact && one.protected.is_empty();
                    (is_own && (&one.precedence, other.index) > (&own.precedence, member.index))
                        || (is_open && !one.action.reaches.is_disjoint(&own.protected))
                };
                if let Some(at) = members.iter().position(yields) {
                    members.insert(at, member);
                }
            }
        }
    }

    /// Every match in each of its places.
    fn placed(&self) -> impl Iterator<Item = (PlacedMember<'t>, &'t RuleMatch<'a>)> {
        let slots = self.hosts.iter().flat_map(|(host, slots)| slots.iter().map(move |slot| (*host, slot)));
        slots.flat_map(|(host, (shape, members))| self.in_slot(host, shape, members))
    }

    fn in_slot(
        &self,
        host: &'t str,
        shape: &PathShape,
        members: &[SlotMember],
    ) -> impl Iterator<Item = (PlacedMember<'t>, &'t RuleMatch<'a>)> {
        members.iter().filter_map(move |member| Some(((host, shape.clone(), *member), self.matches.get(member.index)?)))
    }

    fn slot(&mut self, host: &str, shape: &PathShape) -> Option<&mut Vec<SlotMember>> {
        self.hosts.get_mut(host)?.get_mut(shape)
    }

    /// The real matches that would get requests of a host and shape without `member`.
    fn behind(
        &self,
        (host, shape): (&str, &PathShape),
        member: SlotMember,
    ) -> Vec<(PlacedMember<'t>, &'t RuleMatch<'a>)> {
        let is_real = |((.., other), one): &(PlacedMember<'_>, &RuleMatch<'_>)| {
            *other != member && *other != self.not_found && !one.is_stand_in
        };
        let mut behind = Vec::new();
        for (rank, (tier, slots)) in self.named_tiers(host).into_iter().enumerate() {
            // On its own host, longer paths and the matches before it are not affected.
            let longer = slots.iter().filter(|(other, _)| rank > 0 && other.covering().skip(1).any(|it| it == *shape));
            behind.extend(longer.flat_map(|(other, members)| self.in_slot(tier, other, members)).filter(is_real));
            let wider = shape.covering().filter_map(|wider| slots.get_key_value(&wider));
            let wider = wider.flat_map(|(other, members)| self.in_slot(tier, other, members));
            for found in wider.skip_while(|((.., other), _)| rank == 0 && *other != member).filter(is_real) {
                let is_last = takes_all(found.1);
                behind.push(found);
                if is_last {
                    return behind;
                }
            }
        }
        behind
    }
}
