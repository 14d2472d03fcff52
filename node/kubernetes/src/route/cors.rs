//! The CORS filter, as a route's `cors`. An empty list allows nothing in the standard, and everything in Quorate.

use crate::spec::CorsFilter;
use resources::document::OriginPattern;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The methods that browsers use without permission.
const SIMPLE_METHODS: [&str; 3] = ["GET", "HEAD", "POST"];
/// The standard's default.
const MAX_AGE_SECONDS: u64 = 5;
/// Quorate's maximum, which no browser exceeds.
const MAX_AGE_SECONDS_MAX: u64 = 24 * 60 * 60;

pub(crate) struct CorsRule {
    /// All but `methods`.
    fields: Map<String, Value>,
    /// `None` for all.
    methods: Option<Vec<String>>,
}

impl CorsRule {
    pub(super) fn new(filter: &CorsFilter) -> Self {
        // An origin can be listed with and without its default port.
        let canonical = |text: &String| OriginPattern::new(text).map_or_else(|_| text.clone(), |it| it.to_string());
        let origins = listed(&Vec::from_iter(filter.allow_origins.iter().map(canonical)));
        let headers = listed(&filter.allow_headers);
        let or = |list: Vec<String>, harmless: &str| if list.is_empty() { json!([harmless]) } else { json!(list) };
        // With credentials, browsers read `*` as a name.
        let exposed = filter.expose_headers.iter().filter(|name| !filter.allow_credentials || *name != "*");
        let exposed = listed(&Vec::from_iter(exposed.cloned())).unwrap_or_else(|| vec!["*".to_owned()]);
        let is_any = filter.allow_origins.iter().any(|text| OriginPattern::new(text).is_ok_and(|it| it.has_any_host()));
        let credentials = if is_any { "credentials_for_any_origin" } else { "credentials" };
        let seconds = filter.max_age.unwrap_or(MAX_AGE_SECONDS).min(MAX_AGE_SECONDS_MAX);
        let fields = [
            Some(("origins", origins.map_or(json!(["*"]), |origins| or(origins, "https://none.invalid")))),
            headers.map(|headers| ("headers", or(headers, "accept"))),
            (!exposed.is_empty()).then(|| ("expose", json!(exposed))),
            Some(("expose_own", json!(false))),
            filter.allow_credentials.then_some((credentials, json!(true))),
            Some(("max_age", json!(format!("{seconds}s")))),
        ];
        let methods = listed(&filter.allow_methods).map(|all| all.iter().map(|it| it.to_ascii_uppercase()).collect());
        Self { fields: fields.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect(), methods }
    }

    /// The field for a route with these methods, or with all if there are none. `None` if pages may use none of them.
    pub(crate) fn for_methods(&self, of_route: &[&str]) -> Option<Value> {
        let mut fields = self.fields.clone();
        if let Some(methods) = &self.methods {
            let is_served = |method: &&str| of_route.is_empty() || of_route.contains(method);
            let mut served = Vec::from_iter(methods.iter().map(String::as_str).filter(is_served));
            if served.is_empty() {
                served.extend(SIMPLE_METHODS.into_iter().filter(is_served));
            }
            fields.insert("methods".to_owned(), json!((!served.is_empty()).then_some(served)?));
        }
        Some(fields.into())
    }
}

/// The distinct items in lower case and in their order, or `None` if one is `*`.
fn listed(items: &[String]) -> Option<Vec<String>> {
    let mut seen = BTreeSet::new();
    let list = items.iter().map(|item| item.to_ascii_lowercase()).filter(|item| seen.insert(item.clone())).collect();
    (!seen.contains("*")).then_some(list)
}
