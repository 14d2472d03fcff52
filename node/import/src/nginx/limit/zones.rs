//! A zone that is used with several amounts. nginx keeps one count for the zone, and each location compares it with its
//! own amount. A limit has one amount, so each gets its own limit, and all of the zone's routes also get the largest.
//! That one bounds their sum, as the zone did.

use crate::{
    draft::{Draft, DraftBody, Reach, Section},
    nginx::{remark, syntax::Directive},
    remark::{Remark, RemarkKind},
};
use serde_json::{Map, Value, json};
use std::{cell::RefCell, collections::BTreeMap};

/// The most limits that the gateway accepts for one route.
const ROUTE_LIMITS_MAX: usize = machine::cap::PARTS_PER_WANT_MAX;

/// The limits that stand for each zone, by the zone's name and their own.
#[derive(Default)]
pub struct ZoneUses(RefCell<BTreeMap<String, BTreeMap<String, ZoneLimit>>>);

struct ZoneLimit {
    amount: u64,
    /// The requests that pass without a delay.
    burst: Option<u64>,
    /// Its fields without the amount.
    counting: Map<String, Value>,
    /// The position of its first use, with the directive's name as the message.
    place: Remark,
}

impl ZoneUses {
    /// Adds the limit for one use of a zone, and returns its name. `amount` is nginx's, in which uses may differ.
    pub fn put(
        &self,
        draft: &mut Draft,
        zone: &str,
        used: &Directive,
        amount: u64,
        mut fields: Map<String, Value>,
    ) -> String {
        let name = draft.limit_for(zone, zone, fields.clone());
        let burst = fields.get("burst").and_then(Value::as_u64);
        fields.retain(|field, _| !matches!(field.as_str(), "burst" | "delay_max" | "in_flight"));
        let limit = ZoneLimit { amount, burst, counting: fields, place: remark(RemarkKind::Changed, used, &used.name) };
        self.0.borrow_mut().entry(zone.to_owned()).or_default().entry(name.clone()).or_insert(limit);
        name
    }

    /// Gives the finished routes the largest limit of each of their zones.
    pub fn join(self, draft: &mut Draft) {
        for (zone, limits) in self.0.into_inner() {
            let Some((largest, widest)) = limits.iter().max_by_key(|(_, limit)| (limit.amount, limit.burst)) else {
                continue;
            };
            for (name, limit) in limits.iter().filter(|(name, _)| *name != largest) {
                // A count for each route bounds no sum, and a smaller burst would delay requests that nginx did not.
                let is_alike = limit.burst <= widest.burst
                    && limit.counting == widest.counting
                    && limit.counting.get("per").is_some_and(|per| per != "route");
                let (kind, consequence) = if is_alike && add_beside(draft, name, largest) {
                    let text = format!(
                        "so the limit {largest} bounds the whole zone, and {name} counts only its own routes: \
                         they now admit a client whose requests elsewhere exceed {name} but not {largest}"
                    );
                    (RemarkKind::Changed, text)
                } else {
                    let text = format!(
                        "which now count separately, so the limit {name} admits clients that used up the zone \
                         elsewhere: give the routes one limit, or lower the amounts"
                    );
                    (RemarkKind::Exposed, text)
                };
                let message =
                    format!("{}: zone {zone} is used with different settings, {consequence}", limit.place.message);
                let remark = Remark { kind, message: crate::remark::plain(&message), ..limit.place.clone() };
                draft.report(remark, Reach::Limit(name.clone()));
            }
        }
    }
}

/// Adds a limit to every list that has `present`. Returns false if a list has no room for it.
fn add_beside(draft: &mut Draft, present: &str, added: &str) -> bool {
    let (present, added) = (json!(present), json!(added));
    let mut fits = true;
    for route in draft.entries.get_mut(&Section::Routes).into_iter().flatten() {
        if !draft.budget.spend(1, ROUTE_LIMITS_MAX) {
            return false;
        }
        let DraftBody::Fields(fields) = &mut route.body else { continue };
        for field in ["limits", "anonymous_limits"] {
            let Some(Value::Array(list)) = fields.get_mut(field) else { continue };
            if list.contains(&present) && !list.contains(&added) {
                fits &= list.len() < ROUTE_LIMITS_MAX;
                list.extend((list.len() < ROUTE_LIMITS_MAX).then(|| added.clone()));
            }
        }
    }
    fits
}
