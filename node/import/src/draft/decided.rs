//! Routes whose precedence [`crate::ordered`] has already worked out. They are written as they are, and take no part in
//! the search for overlaps and lost protection.

use super::{Draft, DraftBody, DraftEntry, RouteDraft, Section, route::cors_for_methods};
use crate::budget::{self, BYTES_PER_OUTPUT_BYTE, ITEM_BYTES};
use serde_json::{Value, json};

impl Draft {
    /// Adds one route for these patterns. `target` is its rewrite, or the path that it redirects to. `maps_back` is
    /// `rewrite.reverse`.
    pub fn put_decided(&mut self, mut route: RouteDraft, patterns: &[String], target: Option<String>, maps_back: bool) {
        // The route table has an entry for each path on each host.
        if !self.budget.spend(route.hosts.len().max(1), budget::of_texts(patterns) + patterns.len() * 6 * ITEM_BYTES) {
            return;
        }
        let name = self.name(Section::Routes, &route.name);
        self.finish(&mut route);
        let goes_nowhere = route.upstream.is_empty() && route.split.is_empty() && route.answer.is_none();
        if goes_nowhere {
            route.upstream = self.nowhere();
        }
        route.cors = route.cors.take().and_then(|cors| cors_for_methods(cors, &route.methods));
        let mut fields = route.fields(patterns, target.filter(|_| !goes_nowhere), &route.conditions);
        if let Some(Value::Object(rewrite)) = fields.get_mut("rewrite") {
            rewrite.extend((!maps_back).then(|| ("reverse".to_owned(), json!(false))));
            rewrite.extend((!route.cookie_paths.is_empty()).then(|| ("cookies".to_owned(), json!(true))));
        }
        let policy = route.guard.policy(&name);
        let bytes = json!(fields).to_string().len() + policy.as_ref().map_or(0, String::len);
        if !self.budget.spend(bytes, BYTES_PER_OUTPUT_BYTE) {
            return;
        }
        self.record_origins(&name, &route);
        if route.guard.is_closed {
            self.closed.push(name.clone());
        }
        if let Some(text) = policy {
            let name = self.name(Section::Policies, &name);
            let entry = DraftEntry { name, body: DraftBody::Policy(text), remarks: Vec::new() };
            self.entries.entry(Section::Policies).or_default().push(entry);
        }
        self.put(Section::Routes, name, Value::Object(fields), route.remarks);
    }
}
