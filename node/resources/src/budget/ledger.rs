//! What the documents of a cluster are charged. Each document has an allowance, and only the rest counts. An allowance
//! cannot be passed on, so padding one document buys nothing for another.

use crate::{
    document::{RequestValidation, Resource, Route},
    pattern::HostPattern,
    route::conditions::WholeRegex,
    table::RouteTable,
};
use imbl::OrdMap;
use machine::{
    Name,
    resource::{Document, Kind},
};
use std::sync::{Arc, OnceLock};
use validation::CompileBudget;

/// The allowance of every route: enough for some dozen paths, or for two small expressions.
const ROUTE_BYTES: usize = 16 * 1024;
/// The allowance for each path. No path costs less, so removing one never raises the charge.
const PATH_BYTES: usize = 200;
/// The allowance for each byte of a route's hosts.
const HOST_BYTES_PER_BYTE: usize = 32;
/// Maximum allowance for a host. It is less than any host costs, so removing one never raises the charge.
const HOST_BYTES_MAX: usize = 512;
/// The allowance of every schema or API: enough for a few simple patterns.
const DESCRIPTION_BYTES: usize = 32 * 1024;
/// The allowance for each byte of a schema's or an API's JSON, for its requests and again for its responses.
const DESCRIPTION_BYTES_PER_BYTE: usize = 128;

/// The charges of all documents. A clone shares all data.
#[derive(Clone, Default)]
pub(crate) struct CostLedger {
    /// Only the routes that are not free.
    routes: OrdMap<Name, Arc<RouteCost>>,
    /// The sum for the routes' table entries and their distinct expressions.
    route_bytes: usize,
    /// The uses of each expression.
    expressions: OrdMap<Arc<str>, usize>,
    descriptions: OrdMap<(Kind, Name), Arc<DescriptionCost>>,
    /// How many routes validate the responses of each API.
    response_users: OrdMap<Name, usize>,
}

/// The charge of one document.
#[derive(Clone)]
pub(crate) enum DocumentCost {
    Route(Arc<RouteCost>),
    Description(Arc<DescriptionCost>),
}

pub(crate) struct RouteCost {
    table_bytes: usize,
    expressions: Vec<WholeRegex>,
    /// The API whose responses the route validates.
    responses_of: Option<Name>,
}

/// A description must be compiled to be measured, so that is done only when a plan needs the total.
pub(crate) struct DescriptionCost {
    document: Document,
    requests: OnceLock<usize>,
    responses: OnceLock<usize>,
}

impl DocumentCost {
    /// The charge of a resource of a file. `None` if it cannot differ from that of the `stored` one.
    pub(super) fn of_written(resource: &Resource, stored: Option<&Document>) -> Option<Self> {
        match resource {
            Resource::Route(route) => Some(Self::of_route(route)),
            Resource::Schema(_) | Resource::Api(_) => {
                let document = Document { bytes: resource.json().into_bytes().into(), revision: 0 };
                stored.is_none_or(|stored| stored.bytes != document.bytes).then(|| Self::of_description(&document))
            }
            // These compile to something in proportion to their length. Routes share them, and copy nothing.
            Resource::Defaults(_)
            | Resource::Team(_)
            | Resource::Listener(_)
            | Resource::Issuer(_)
            | Resource::Upstream(_)
            | Resource::Consumer(_)
            | Resource::Limit(_)
            | Resource::Policy(_)
            | Resource::Suspension(_)
            | Resource::Certificate(_) => None,
        }
    }

    pub(crate) fn of_route(route: &Route) -> Self {
        let of_host = |(HostPattern::Exact(name) | HostPattern::Below(name)): &HostPattern| {
            (name.len() * HOST_BYTES_PER_BYTE).min(HOST_BYTES_MAX)
        };
        let allowance = ROUTE_BYTES + route.paths.len() * PATH_BYTES + route.hosts.iter().map(of_host).sum::<usize>();
        let mut used = RouteTable::bytes_of(route);
        let table_bytes = used.saturating_sub(allowance);
        let responses_of = match &route.validate {
            Some(RequestValidation { description, responses: Some(_), .. }) => Some(description.document().1.clone()),
            _ => None,
        };
        // The rest of the allowance pays for the smallest expressions.
        let mut expressions = Vec::from_iter(route.conditions.iter().flat_map(|all| all.expressions()).cloned());
        expressions.sort_by_key(WholeRegex::bytes);
        expressions.retain(|expression| {
            used += expression.bytes();
            used > allowance
        });
        Self::Route(Arc::new(RouteCost { table_bytes, expressions, responses_of }))
    }

    pub(crate) fn of_description(document: &Document) -> Self {
        let (requests, responses) = (OnceLock::new(), OnceLock::new());
        Self::Description(Arc::new(DescriptionCost { document: document.clone(), requests, responses }))
    }

    /// Whether it is certain that the document adds nothing to the total.
    pub(super) fn is_free(&self) -> bool {
        matches!(self, Self::Route(own) if own.table_bytes == 0 && own.expressions.is_empty() && own.responses_of.is_none())
    }
}

impl CostLedger {
    /// Adds, replaces or removes the charge of a document.
    pub(crate) fn set(&mut self, key @ (kind, name): &(Kind, Name), cost: Option<DocumentCost>) {
        if *kind != Kind::Route {
            self.descriptions.remove(key);
        } else if let Some(old) = self.routes.remove(name) {
            self.count(&old, usize::saturating_sub);
        }
        match cost.filter(|cost| !cost.is_free()) {
            Some(DocumentCost::Route(new)) => {
                self.count(&new, usize::saturating_add);
                self.routes.insert(name.clone(), new);
            }
            Some(DocumentCost::Description(new)) => drop(self.descriptions.insert(key.clone(), new)),
            None => {}
        }
    }

    /// The sum of all charges. Measuring ends once it is above `enough`.
    pub(crate) fn total(&self, enough: usize) -> usize {
        let mut total = self.route_bytes;
        for ((kind, name), description) in &self.descriptions {
            if total > enough {
                break;
            }
            total += description.requests(*kind);
            if *kind == Kind::Api && self.response_users.contains_key(name) {
                total += description.responses();
            }
        }
        total
    }

    /// The largest charge of a document that has been measured, and the field that causes it.
    pub(super) fn largest_part(&self, key @ (kind, name): &(Kind, Name)) -> (usize, &'static str) {
        let measured = |bytes: &OnceLock<usize>| bytes.get().copied().unwrap_or(0);
        if let Some(description) = self.descriptions.get(key) {
            return (measured(&description.requests) + measured(&description.responses), "");
        }
        let Some(route) = self.routes.get(name).filter(|_| *kind == Kind::Route) else { return (0, "") };
        let share = |one: &WholeRegex| one.bytes() / self.expressions.get(one.text()).copied().unwrap_or(1);
        let api = route.responses_of.as_ref().and_then(|api| self.descriptions.get(&(Kind::Api, api.clone())));
        let responses = api.map_or(0, |api| measured(&api.responses));
        let expressions = route.expressions.iter().map(share).sum();
        (route.table_bytes, "paths").max((expressions, "match")).max((responses, "validate.responses"))
    }

    /// The document with the largest part, of those that have been measured.
    pub(super) fn largest(&self) -> Option<(Kind, Name)> {
        let routes = self.routes.keys().map(|name| (Kind::Route, name.clone()));
        routes.chain(self.descriptions.keys().cloned()).max_by_key(|key| self.largest_part(key).0)
    }

    fn count(&mut self, route: &RouteCost, step: fn(usize, usize) -> usize) {
        self.route_bytes = step(self.route_bytes, route.table_bytes);
        for expression in &route.expressions {
            if count_use(&mut self.expressions, expression.text(), step) {
                self.route_bytes = step(self.route_bytes, expression.bytes());
            }
        }
        if let Some(api) = &route.responses_of {
            count_use(&mut self.response_users, api, step);
        }
    }
}

/// Returns whether this use is the first or the last.
fn count_use<K: Ord + Clone>(uses: &mut OrdMap<K, usize>, key: &K, step: fn(usize, usize) -> usize) -> bool {
    match step(uses.get(key).copied().unwrap_or(0), 1) {
        0 => uses.remove(key).is_some(),
        count => uses.insert(key.clone(), count).is_none(),
    }
}

impl DescriptionCost {
    fn requests(&self, kind: Kind) -> usize {
        let measure = if kind == Kind::Api { CompileBudget::requests_bytes } else { CompileBudget::schema_bytes };
        *self.requests.get_or_init(|| self.charge(measure))
    }

    fn responses(&self) -> usize {
        *self.responses.get_or_init(|| self.charge(CompileBudget::responses_bytes))
    }

    fn charge(&self, measure: fn(&serde_json::Value) -> usize) -> usize {
        let bytes = serde_json::from_slice(&self.document.bytes).map_or(0, |description| measure(&description));
        bytes.saturating_sub(DESCRIPTION_BYTES + self.document.bytes.len() * DESCRIPTION_BYTES_PER_BYTE)
    }
}
