//! Keeps the requests of a rule that protects from reaching its backends by another rule, and lets it take nothing else.
//!
//! The unit is a namespace's backends, because any two of its Services or ports may lead to the same pods.

use super::{PortHosts, chain, slot::SlotMember, takes_all};
use crate::{
    GatewayTranslation, ObjectKey, names,
    route::{PathShape, RuleMatch},
};
use serde_json::{Map, Value, json};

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

impl PortHosts<'_, '_> {
    /// Whether a match forwards to a namespace that a rule protects for some of a host's requests.
    pub(super) fn is_watched(&self, host: &str, one: &RuleMatch<'_>) -> bool {
        let mut hosts = one.action.reaches.iter().filter_map(|namespace| self.protected.get(namespace.as_str()));
        let overlaps = |other: &&str| names::covers(host, other) || names::covers(other, host);
        hosts.any(|hosts| hosts.contains(host) || hosts.iter().any(overlaps))
    }

    pub(super) fn remove_needless_stand_ins(&mut self) {
        let is_stand_in = |member: &&SlotMember| self.matches.get(member.index).is_some_and(|one| one.is_stand_in);
        let mut needless = Vec::new();
        for (host, slots) in &self.hosts {
            for (shape, members) in slots {
                let found =
                    members.iter().filter(is_stand_in).filter(|member| !self.may_close((*host, shape), **member));
                needless.extend(found.map(|member| (*host, shape.clone(), *member)));
            }
        }
        for (host, shape, member) in needless {
            if let Some(members) = self.hosts.get_mut(host).and_then(|slots| slots.get_mut(&shape)) {
                members.retain(|other| *other != member);
            }
        }
    }

    /// Whether a match may close more requests of a host and shape than its rule was entitled to. It may not if they would
    /// go to the rules of another namespace, and none of them to a backend that it protects.
    pub(super) fn may_close(&self, (host, shape): (&str, &PathShape), member: SlotMember) -> bool {
        let Some(own) = self.matches.get(member.index) else { return false };
        let mut behind: Vec<&RuleMatch<'_>> = Vec::new();
        for (rank, tier) in self.tiers(host).into_iter().enumerate() {
            // On its own host, longer paths and the matches before it are not affected.
            let longer = tier.iter().filter(|(other, _)| rank > 0 && other.covering().skip(1).any(|it| it == *shape));
            let longer = longer.flat_map(|(_, members)| members.iter().copied());
            let wider = chain(&[tier], shape).into_iter().skip_while(|other| rank == 0 && *other != member);
            let real = |other: SlotMember| {
                let is_real = other != member && other != self.not_found;
                self.matches.get(other.index).filter(|one| is_real && !one.is_stand_in)
            };
            behind.extend(longer.filter_map(real));
            let wider = Vec::from_iter(wider.filter_map(real));
            let end = wider.iter().position(|one| takes_all(one));
            behind.extend(wider.into_iter().take(end.map_or(usize::MAX, |end| end + 1)));
            if end.is_some() {
                break;
            }
        }
        behind.iter().any(|one| !one.action.reaches.is_disjoint(&own.protected))
            || behind.iter().all(|one| one.source.namespace == own.source.namespace)
    }
}
