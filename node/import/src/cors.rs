//! Cross-origin resource sharing, as the field `cors` of a route.

mod expression;

use crate::{
    draft::RouteDraft,
    remark::RemarkKind::{self, Changed, Missing},
};
use resources::document::OriginPattern;
use serde_json::{Map, Value, json};
use units::Span;

/// Maximum time for which preflight responses may be cached, in seconds: one day.
const MAX_AGE_MAX: u64 = 86_400;

/// The source gateway's CORS settings.
#[derive(Clone, Debug, Default)]
pub struct CorsDraft {
    /// `*` for all. A star beside other text was no wildcard.
    pub origins: Vec<String>,
    /// Regular expressions for further origins.
    pub expressions: Vec<String>,
    /// Empty or `*` for all.
    pub methods: Vec<String>,
    /// Empty or `*` for all.
    pub headers: Vec<String>,
    pub expose: Vec<String>,
    pub credentials: bool,
    /// In seconds.
    pub max_age: Option<u64>,
}

impl CorsDraft {
    /// Writes the settings into a route, whose methods must already be set. Returns notes on settings without an
    /// equivalent. Doubtful settings are dropped, because the result must never allow more than the original.
    pub fn apply(mut self, route: &mut RouteDraft) -> Vec<(RemarkKind, String)> {
        let mut notes = self.resolve_origins();
        let has_any = |list: &[String]| list.iter().any(|one| one == "*" || one == "**");
        if has_any(&self.origins) {
            if std::mem::take(&mut self.credentials) {
                let note = "CORS credentials are not allowed with the origin \"*\", so browsers no longer send \
                            cookies: to allow them, list `cors.origins` and set `cors.credentials`";
                notes.push((Missing, note.to_owned()));
            }
            self.origins = vec!["*".to_owned()];
        }
        let (mut origins, mut seen) = (Vec::new(), std::collections::BTreeSet::new());
        for origin in &self.origins {
            match OriginPattern::new(origin).map(|origin| origin.to_string()) {
                Ok(origin) if !seen.insert(origin.clone()) => {}
                Ok(origin) => origins.push(origin),
                Err(error) => notes.push((Missing, error)),
            }
        }
        if origins.is_empty() {
            notes.push((
                Missing,
                "CORS is not imported, because it has no supported origin: set `cors` on the route".to_owned(),
            ));
            return notes;
        }
        let mut fields = Map::from_iter([("origins".to_owned(), json!(origins))]);
        if !self.methods.is_empty() && !has_any(&self.methods) {
            // The gateway handles preflight requests itself, and browsers never send the other two.
            let is_sent = |method: &str| !matches!(method, "OPTIONS" | "CONNECT" | "TRACE");
            self.methods.retain(|one| is_sent(one) && (route.methods.is_empty() || route.methods.contains(one)));
            if self.methods.is_empty() {
                let note =
                    "CORS is not imported, because the route accepts none of its methods: set `cors` on the route";
                notes.push((Missing, note.to_owned()));
                return notes;
            }
            fields.insert("methods".to_owned(), json!(self.methods));
        }
        if has_any(&self.expose) && self.credentials {
            let note = "browsers ignore the exposed header `*` in requests with cookies, and it is left out for all others \
                        too: list the headers in `cors.expose`";
            notes.push((Changed, note.to_owned()));
            self.expose.retain(|name| !name.starts_with('*'));
        } else if has_any(&self.expose) {
            self.expose = vec!["*".to_owned()];
        }
        if has_any(&self.headers) {
            self.headers.clear();
        }
        for (key, mut names) in [("headers", self.headers), ("expose", self.expose)] {
            let mut seen = std::collections::BTreeSet::new();
            names.retain(|name| seen.insert(name.to_ascii_lowercase()));
            if !names.is_empty() {
                fields.insert(key.to_owned(), json!(names));
            }
        }
        if self.credentials {
            fields.insert("credentials".to_owned(), json!(true));
        }
        if let Some(seconds) = self.max_age {
            fields.insert("max_age".to_owned(), json!(Span::from_ms(seconds.min(MAX_AGE_MAX) * 1_000).to_string()));
        }
        route.cors = Some(Value::Object(fields));
        notes
    }

    /// Leaves only the wildcards in `origins` that the source had.
    fn resolve_origins(&mut self) -> Vec<(RemarkKind, String)> {
        let mut notes = Vec::new();
        for origin in self.origins.extract_if(.., |origin| origin.contains('*') && origin.contains("://")) {
            let what = if origin.contains("://*.") { "subdomain" } else { "other host or port" };
            let note = format!("{origin} matched no {what}, and is left out: to allow them, add it to `cors.origins`");
            notes.push((Changed, note));
        }
        for text in &self.expressions {
            let Some(origins) = expression::origins(text) else {
                let note = format!(
                    "the expression {text} is not an origin pattern, so its origins are not allowed: list them in `cors.origins`"
                );
                notes.push((Missing, note));
                continue;
            };
            let depth =
                if origins.iter().any(|one| one.contains("://*.")) { ", with subdomains at any depth" } else { "" };
            let note =
                format!("the expression {text} now allows only {}{depth}: check `cors.origins`", origins.join(", "));
            notes.push((Changed, note));
            self.origins.extend(origins);
        }
        notes
    }
}

/// Splits a comma-separated list such as `GET, POST`.
pub fn words(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|word| !word.is_empty()).map(str::to_owned).collect()
}
