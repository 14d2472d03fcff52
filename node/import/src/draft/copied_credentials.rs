//! Header rules that copy the route's own credential. The gateway removes a credential before any rule runs, so such a
//! rule finds no value. Only a token that the recipient gets through `forward_token` stays in its header.

use super::{Draft, DraftBody, Guard, RouteDraft, Section};
use crate::remark::RemarkKind;
use serde_json::Value;

impl Draft {
    /// Reports the headers that the upstream or the authorization service of a finished route no longer gets.
    pub(super) fn report_copied_credentials(&mut self, route: &RouteDraft) {
        if let Some(rules) = route.request_headers.fields().filter(|_| route.answer.is_none()) {
            self.report_rules(route, &rules, route.split.keys().next().unwrap_or(&route.upstream));
        }
        if let Some(service) = &route.guard.forward_auth
            && let Some((rules, upstream)) = service.get("headers").zip(service.get("upstream").and_then(Value::as_str))
        {
            self.report_rules(route, rules, upstream);
        }
    }

    fn report_rules(&mut self, route: &RouteDraft, rules: &Value, recipient: &str) {
        let is_key = |method: &String| method == "basic" || method.starts_with("api_key");
        let (keys, tokens): (Vec<_>, Vec<_>) = route.guard.methods.iter().cloned().partition(is_key);
        let key_headers = &route.guard.key_headers;
        let [keys, tokens] =
            [keys, tokens].map(|methods| Guard { methods, key_headers: key_headers.clone(), ..Guard::default() });
        let sections = rules.as_object().into_iter().flat_map(|rules| rules.values());
        for (name, value) in sections.filter_map(Value::as_object).flatten() {
            let is_lost = |place: &&str| {
                let header = place.strip_prefix("header:");
                // If the old gateway removed the credential too, the header had no value there either.
                let is_key = route.forward_key && keys.subject_instead_of(place).is_some();
                let is_token = !route.hides_token && tokens.subject_instead_of(place).is_some();
                header.is_none_or(|name| route.copied_header(name).is_none())
                    && (is_key || (is_token && !(header.is_some() && self.gets_token(recipient))))
            };
            if let Some(place) = variables(value).find(is_lost) {
                let message = format!(
                    "header {name} is not sent, because it copies {place}, and rules cannot read the route's \
                     credential: identify the caller by `consumer`, or see `forward_key` (docs/headers.md)"
                );
                self.remark_on(route, RemarkKind::Missing, &message);
            }
        }
    }

    fn gets_token(&self, upstream: &str) -> bool {
        let mut entries = self.entries.get(&Section::Upstreams).into_iter().flatten();
        let found = entries.rfind(|entry| self.budget.spend(1, 1) && entry.name == upstream);
        found.is_some_and(|one| matches!(&one.body, DraftBody::Fields(fields) if fields.contains_key("forward_token")))
    }
}

/// The variables in the value of a rule.
fn variables(value: &Value) -> impl Iterator<Item = &str> {
    let text = |field: &str| value.get(field).and_then(Value::as_str);
    // A doubled brace is literal.
    let pieces = text("template").into_iter().flat_map(|template| template.split("{{"));
    let braced = pieces.flat_map(|piece| piece.split('{').skip(1)).filter_map(|part| Some(part.split_once('}')?.0));
    text("from").into_iter().chain(braced)
}
