//! The status of objects. It is merged with the stored one, so that times and the entries of others stay.

use crate::{
    GatewayTranslation, ObjectKey, SUPPORTED_FEATURES,
    object::KubeObject,
    spec::{field, items},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const ACCEPTED: &str = "Accepted";
pub(crate) const CONFLICTED: &str = "Conflicted";
pub(crate) const PARTIALLY_INVALID: &str = "PartiallyInvalid";
pub(crate) const PROGRAMMED: &str = "Programmed";
pub(crate) const RESOLVED_REFS: &str = "ResolvedRefs";
/// The reason of a guard that another match or guard keeps from its requests.
pub(crate) const SHADOWED: &str = "Shadowed";
/// The reason for a value that Quorate cannot express.
pub(crate) const UNSUPPORTED_VALUE: &str = "UnsupportedValue";

/// The conditions that this controller writes and removes.
const OWN_CONDITIONS: [&str; 5] = [ACCEPTED, CONFLICTED, PARTIALLY_INVALID, PROGRAMMED, RESOLVED_REFS];
/// Maximum characters of a message, which can quote a user's text.
const MESSAGE_CHARS_MAX: usize = 1_000;
/// The standard's maximum of addresses in a Gateway's status.
const ADDRESSES_MAX: usize = 16;

/// What became of the file of a translation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Enforcement {
    /// Every node enforces it.
    Enforced {
        /// The listeners that some node could not open, by name, each with the problem.
        closed_listeners: BTreeMap<String, String>,
    },
    /// It is not applied or not confirmed, for this reason.
    Pending(String),
}

/// The status to write to an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectStatus {
    /// The object.
    pub key: ObjectKey,
    /// The version that the status was merged with.
    pub resource_version: String,
    /// The whole `status`.
    pub status: Value,
}

/// Why a condition does not hold.
#[derive(Clone, Debug)]
pub(crate) struct StatusFault {
    pub reason: &'static str,
    pub message: String,
}

pub(crate) fn fault(reason: &'static str, message: impl Into<String>) -> StatusFault {
    StatusFault { reason, message: message.into() }
}

/// The conditions of an object, of a listener or of a route's parent.
#[derive(Default)]
pub(crate) struct ConditionList {
    conditions: Vec<(&'static str, bool, StatusFault)>,
    /// The listeners that must be open for `Programmed`.
    pub listeners: Vec<String>,
    /// Whether `Accepted` names the object's annotations for other gateways.
    pub notes_annotations: bool,
}

impl ConditionList {
    /// Adds a condition that holds unless there is a fault.
    pub(crate) fn unless(self, kind: &'static str, found: Option<&StatusFault>) -> Self {
        self.with(kind, found.is_none(), found.cloned().unwrap_or_else(|| fault(kind, "")))
    }

    pub(crate) fn with(mut self, kind: &'static str, holds: bool, why: StatusFault) -> Self {
        self.conditions.push((kind, holds, why));
        self
    }
}

pub(crate) enum StatusDraft {
    Class(ConditionList),
    /// Each listener has the other fields of its status beside its conditions.
    Gateway {
        conditions: ConditionList,
        addresses: Vec<Value>,
        listeners: Vec<(Value, ConditionList)>,
    },
    /// The conditions for each `parentRef`.
    Route(Vec<(Value, ConditionList)>),
    /// The conditions for each Gateway that uses a target.
    Policy(Vec<(Value, ConditionList)>),
    Guard {
        conditions: ConditionList,
        limits: Value,
        targets: Vec<Value>,
    },
}

impl GatewayTranslation {
    /// The statuses that differ from the stored ones.
    #[must_use]
    pub fn statuses(&self, enforcement: &Enforcement) -> Vec<ObjectStatus> {
        self.merged(enforcement).filter(|(new, stored)| new.status != **stored).map(|(new, _)| new).collect()
    }

    /// The status of every object that this controller is responsible for.
    #[must_use]
    pub fn all_statuses(&self, enforcement: &Enforcement) -> Vec<ObjectStatus> {
        self.merged(enforcement).map(|(new, _)| new).collect()
    }

    fn merged<'a>(&'a self, enforcement: &'a Enforcement) -> impl Iterator<Item = (ObjectStatus, &'a Value)> {
        let now = format!("{:.0}", self.now);
        self.drafts.iter().map(move |(key, object, draft)| {
            let writer = StatusWriter { object, enforcement, now: &now, controller: &self.controller_name };
            let resource_version = object.resource_version.clone();
            (ObjectStatus { key: key.clone(), resource_version, status: writer.status(draft) }, &object.status)
        })
    }
}

struct StatusWriter<'a> {
    object: &'a KubeObject,
    enforcement: &'a Enforcement,
    now: &'a str,
    controller: &'a str,
}

impl StatusWriter<'_> {
    fn status(&self, draft: &StatusDraft) -> Value {
        let stored = &self.object.status;
        match draft {
            StatusDraft::Class(conditions) => {
                let features = SUPPORTED_FEATURES.map(|name| json!({ "name": name }));
                json!({ "conditions": self.conditions(conditions, stored), "supportedFeatures": features.as_slice() })
            }
            StatusDraft::Gateway { conditions, addresses, listeners } => {
                let listener = |(fields, conditions): &(Value, ConditionList)| {
                    let before = find(items(stored, "/listeners"), &["name"], fields);
                    self.entry(fields.clone(), conditions, before)
                };
                json!({
                    "addresses": Vec::from_iter(addresses.iter().take(ADDRESSES_MAX)),
                    "conditions": self.conditions(conditions, stored),
                    "listeners": Vec::from_iter(listeners.iter().map(listener)),
                })
            }
            StatusDraft::Route(parents) => self.by_gateway("parents", "parentRef", parents),
            StatusDraft::Policy(ancestors) => self.by_gateway("ancestors", "ancestorRef", ancestors),
            StatusDraft::Guard { conditions, limits, targets } => {
                let own = [("conditions", self.conditions(conditions, stored).into()), ("limits", limits.clone())];
                own.into_iter().chain((!targets.is_empty()).then(|| ("targets", json!(targets)))).collect()
            }
        }
    }

    /// A status with a `list` of entries, each of which names its Gateway in the field `reference`.
    fn by_gateway(&self, list: &str, reference: &str, entries: &[(Value, ConditionList)]) -> Value {
        let (before, keys) = (items(&self.object.status, &format!("/{list}")), [reference, "controllerName"]);
        let entry = |(gateway, conditions): &(Value, ConditionList)| {
            let fields = json!({ reference: gateway, "controllerName": self.controller });
            let before = find(before, &keys, &fields);
            self.entry(fields, conditions, before)
        };
        let is_own = |entry: &Value| field(entry, "/controllerName") == self.controller;
        json!({ list: merge(before, entries.iter().map(entry).collect(), &keys, is_own) })
    }

    fn entry(&self, mut fields: Value, conditions: &ConditionList, before: &Value) -> Value {
        if let Value::Object(fields) = &mut fields {
            fields.insert("conditions".to_owned(), self.conditions(conditions, before).into());
        }
        fields
    }

    /// `stored` has the earlier `conditions`.
    fn conditions(&self, list: &ConditionList, stored: &Value) -> Vec<Value> {
        let before = items(stored, "/conditions");
        let condition = |(kind, holds, why): &(&str, bool, StatusFault)| {
            let before = before.iter().find(|one| field(one, "/type") == kind).unwrap_or(&Value::Null);
            let doubt = if *kind == PROGRAMMED && *holds { self.doubt(list, before) } else { None };
            let status = if *holds && doubt.is_none() { "True" } else { "False" };
            let why = doubt.as_ref().unwrap_or(why);
            let note = (*kind == ACCEPTED && list.notes_annotations).then(|| self.annotations_note()).flatten();
            let parts = [why.message.clone()].into_iter().chain(note).filter(|part| !part.is_empty());
            let message = Vec::from_iter(parts).join("; ");
            let since = field(before, "/lastTransitionTime").as_str().filter(|_| field(before, "/status") == status);
            json!({
                "type": kind, "status": status, "reason": why.reason,
                "message": String::from_iter(message.chars().take(MESSAGE_CHARS_MAX)),
                "observedGeneration": self.object.generation, "lastTransitionTime": since.unwrap_or(self.now),
            })
        };
        let is_own = |one: &Value| OWN_CONDITIONS.iter().any(|kind| field(one, "/type") == kind);
        merge(before, list.conditions.iter().map(condition).collect(), &["type"], is_own)
    }

    /// They close nothing, because many tools annotate objects, and another gateway may serve the same route.
    fn annotations_note(&self) -> Option<String> {
        let keys = &self.object.foreign_annotations;
        (!keys.is_empty()).then(|| format!("annotations of other gateways, which have no effect: {}", keys.join(", ")))
    }

    /// Why an object that is in the file may not be enforced.
    fn doubt(&self, list: &ConditionList, before: &Value) -> Option<StatusFault> {
        match self.enforcement {
            Enforcement::Enforced { closed_listeners } => {
                list.listeners.iter().find_map(|name| closed_listeners.get(name)).map(|why| fault("Pending", why))
            }
            Enforcement::Pending(why) => {
                let is_current = field(before, "/observedGeneration") == self.object.generation;
                (!is_current || field(before, "/status") != "True").then(|| fault("Pending", why))
            }
        }
    }
}

/// The entry that has the same `keys` as `like`, or `Null`.
fn find<'v>(entries: &'v [Value], keys: &[&str], like: &Value) -> &'v Value {
    entries.iter().find(|entry| keys.iter().all(|key| entry.get(key) == like.get(key))).unwrap_or(&Value::Null)
}

/// Replaces this controller's entries, and keeps the order. Two controllers that each reordered a list would never stop.
fn merge(stored: &[Value], mut own: Vec<Value>, keys: &[&str], is_own: impl Fn(&Value) -> bool) -> Vec<Value> {
    let mut merged = Vec::new();
    for entry in stored {
        match own.iter().position(|new| keys.iter().all(|key| entry.get(key) == new.get(key))) {
            Some(at) => merged.push(own.remove(at)),
            None if is_own(entry) => {}
            None => merged.push(entry.clone()),
        }
    }
    merged.append(&mut own);
    merged
}
