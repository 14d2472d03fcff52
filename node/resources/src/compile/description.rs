//! The effective route as operators read it: every field that applies, under the names that the manual teaches, and the
//! origin of each part that the route does not list.

use super::{Compiled, CompiledRoute};
use crate::{
    document::{Defaults, Destination},
    route::{PartOrigin, ROUTE},
};
use machine::{Name, Registry};
use serde::Serialize;
use serde_json::{Map, Value};

/// A route with all that applies to its requests.
#[derive(Debug)]
pub struct RouteDescription {
    /// The fields of a resource file. The parts of an upstream or a listener are no fields of a route, and are left out.
    pub fields: Map<String, Value>,
    /// The parts that the route does not list.
    pub inherited: Vec<DescribedPart>,
}

/// One part of a route that comes from elsewhere.
#[derive(Debug, PartialEq, Eq)]
pub struct DescribedPart {
    /// Such as `limits[0]`, `headers.request.x-tenant` or `request_headers`.
    pub field: String,
    /// Its value. A header rule is a map of its kind to its value, or `"remove"`.
    pub value: Value,
    /// Where it comes from.
    pub origin: PartOrigin,
}

impl Compiled {
    /// Describes one of these routes. `registry` says whether its split is rolled back.
    #[must_use]
    pub fn describe(&self, route: &CompiledRoute, registry: &Registry) -> RouteDescription {
        let source = route.written();
        let mut written = source.clone();
        // A group with `limits: off` still has the quotas of its base route.
        written.origins.has_limits_off &= source.limits.is_empty();
        let taught = |stored: String| ROUTE.find(&stored).map_or(stored, |field| field.name.to_owned());
        let fields = entries(&written).into_iter().map(|(name, value)| (taught(name), value)).collect();
        let mut all = RouteDescription { fields, inherited: Vec::new() };
        for (field, origin) in &source.origins.parts {
            all.note(field, all.value_of(field).unwrap_or_default(), origin.clone());
        }
        if let Some(defaults) = &self.defaults {
            all.add_defaults(route, defaults);
        }
        for (upstream, rules) in &source.origins.upstream_rules {
            all.note("request_headers", entries(&**rules).into(), PartOrigin::Upstream(upstream.clone()));
        }
        for (name, listener) in self.listeners.iter() {
            if listener.client_ca.is_some() && source.listeners.documents().any(|(_, own)| own == name) {
                all.note("client_ca", "required".into(), PartOrigin::Listener(name.clone()));
            }
        }
        if let (Destination::Split(parts), Some(rollback)) = (&source.destination, &source.split_return)
            && registry.split_returns.contains_key(&route.name)
        {
            let weight = |name: &Name| if *name == rollback.to { 100 } else { 0 };
            all.set("split", parts.keys().map(|name| (name.to_string(), weight(name))).collect(), PartOrigin::Rollback);
        }
        all
    }
}

impl RouteDescription {
    fn add_defaults(&mut self, route: &CompiledRoute, defaults: &Defaults) {
        for (field, value) in entries(defaults) {
            match (field.as_str(), value) {
                // The route has them already, if it takes them.
                ("limits", _) => {}
                ("errors", Value::Object(errors)) => self.add_errors(errors),
                _ if self.fields.contains_key(&field) || ROUTE.find(&field).is_none() => {}
                // A route that checks bodies accepts no more than it can check.
                ("body_bytes_max", _) => self.set(&field, route.body_bytes_max.into(), PartOrigin::Defaults),
                (_, value) => self.set(&field, value, PartOrigin::Defaults),
            }
        }
    }

    fn add_errors(&mut self, of_defaults: Map<String, Value>) {
        let mut all = self.fields.get("errors").and_then(Value::as_object).cloned().unwrap_or_default();
        for (selector, error) in of_defaults {
            if !all.contains_key(&selector) {
                self.note(&format!("errors.{selector}"), error.clone(), PartOrigin::Defaults);
                all.insert(selector, error);
            }
        }
        self.fields.insert("errors".to_owned(), all.into());
    }

    fn set(&mut self, field: &str, value: Value, origin: PartOrigin) {
        self.fields.insert(field.to_owned(), value.clone());
        self.note(field, value, origin);
    }

    fn note(&mut self, field: &str, value: Value, origin: PartOrigin) {
        self.inherited.push(DescribedPart { field: field.to_owned(), value, origin });
    }

    fn value_of(&self, field: &str) -> Option<Value> {
        if let Some((side, header)) = field.strip_prefix("headers.").and_then(|rest| rest.split_once('.')) {
            let mut kinds = self.fields.get("headers")?.get(side)?.as_object()?.iter();
            let rule =
                kinds.find_map(|(kind, values)| Some(Value::from_iter([(kind.clone(), values.get(header)?.clone())])));
            return rule.or_else(|| Some("remove".into()));
        }
        match field.strip_suffix(']').and_then(|rest| rest.split_once('[')) {
            Some((list, index)) => self.fields.get(list)?.get(index.parse::<usize>().ok()?).cloned(),
            None => self.fields.get(field).cloned(),
        }
    }
}

fn entries(document: &impl Serialize) -> Map<String, Value> {
    match serde_json::to_value(document) {
        Ok(Value::Object(entries)) => entries,
        _ => Map::new(),
    }
}
