//! Limits and conditions that read a header. The gateway evaluates both on the request as it arrived, whereas the old
//! gateway may have set or removed the header by then.

use super::{Draft, Reach, RouteDraft};
use crate::{ImportSource, remark::RemarkKind};
use http::HeaderName;
use serde_json::{Map, Value};
use strict_http::claims;

/// Beginnings of the headers that the authentication plugins of Kong and APISIX set or remove.
const IDENTITY: [&str; 5] = ["x-anonymous-", "x-authenticated-", "x-consumer-", "x-credential-", "x-userinfo"];

impl Draft {
    /// Reports the limits and conditions of a finished route that see another header than in the old gateway.
    pub(super) fn report_header_keys(&mut self, route: &RouteDraft) {
        let source = self.source;
        let is_identity =
            |name: &str| !route.guard.methods.is_empty() && IDENTITY.iter().any(|one| name.starts_with(one));
        let is_replaced = |name: &str| match source {
            // Its transformers run after its limits.
            ImportSource::Kong => is_identity(name),
            // It adds X-Real-IP only when it forwards the request.
            ImportSource::Apisix => is_identity(name) || (name != "x-real-ip" && route.replaces_header(name)),
            // nginx's variables hold the client's headers. Traefik's limits are checked at their place in the chain.
            ImportSource::Nginx
            | ImportSource::Traefik
            | ImportSource::Openapi
            | ImportSource::Htpasswd
            | ImportSource::GatewayApi => false,
        };
        for limit in &route.limits {
            self.report_replaced_key(route, limit, is_replaced);
        }
        for name in route.conditions.headers.keys() {
            if HeaderName::from_bytes(name.as_bytes()).is_ok_and(|name| claims::is_of_proxies(&name)) {
                let message = format!(
                    "conditions on the header {name} now find it absent unless a trusted proxy sent it, so requests may \
                     take a route with other guards: list that proxy in gateway.trusted_proxies and the header in \
                     gateway.trusted_headers, or use a policy"
                );
                let patterns = route.paths.iter().map(|rule| rule.pattern.clone()).collect();
                let reach = Reach::Requests { hosts: route.hosts.clone(), patterns };
                self.confining(&reach, |draft| draft.remark_on(route, RemarkKind::Exposed, &message));
            }
        }
    }

    /// Reports a limit that counts by a header which the old gateway had replaced. `is_replaced` gets lower-case names.
    pub fn report_replaced_key(&mut self, route: &RouteDraft, limit: &str, is_replaced: impl Fn(&str) -> bool) {
        let Some(name) = self.limit_headers.get(limit).into_iter().flatten().find(|name| is_replaced(name)) else {
            return;
        };
        let message = format!(
            "limit {limit}: it counted by the header {name} after that was set or removed, but limits see only the \
             request as it arrived, so all honest users, who do not send it, share one count, and a client can evade \
             it by sending other values: set `per` to consumer, claim:NAME, ip or route"
        );
        self.remark_on(route, RemarkKind::Exposed, &message);
    }

    /// What a limit counts by instead of a place that holds the route's credential. Flags the limit if the old gateway
    /// had removed the credential by then, or if `is_replaced` says that another step had changed the place.
    pub fn credential_subject(&mut self, route: &RouteDraft, place: &str, is_replaced: bool) -> Option<&'static str> {
        let subject = route.guard.subject_instead_of(place)?;
        let has_key = route.guard.methods.iter().any(|method| method == "basic" || method.starts_with("api_key"));
        if is_replaced || route.hides_token || (has_key && !route.forward_key) {
            self.report_removed_credential(route, place, subject);
        }
        Some(subject)
    }

    pub fn report_removed_credential(&mut self, route: &RouteDraft, place: &str, subject: &str) {
        let message = format!(
            "a limit counted by {place} after the credential was removed or replaced there, so callers shared a count, but \
             it now counts per {subject} and admits more requests: to share the count again, set `per` to ip or route"
        );
        self.remark_on(route, RemarkKind::Exposed, &message);
    }

    /// Makes a remark at the first route that it applies to.
    pub(super) fn remark_on(&mut self, route: &RouteDraft, kind: RemarkKind, message: &str) {
        let mut remark = self.remark(kind, route.line, message);
        remark.file = route.file.clone().unwrap_or(remark.file);
        self.remark_once(remark);
    }
}

impl RouteDraft {
    /// Whether a header rule or the authorization service sets or removes a request header.
    pub fn replaces_header(&self, name: &str) -> bool {
        self.request_headers.has(name) || self.copied_header(name).is_some()
    }

    /// The entry of `forward_auth.copy_headers` for a header.
    pub fn copied_header(&self, name: &str) -> Option<&str> {
        let copied = self.guard.forward_auth.as_ref()?.get("copy_headers")?.as_array()?;
        copied.iter().filter_map(Value::as_str).find(|one| one.eq_ignore_ascii_case(name))
    }
}

/// The headers by which a limit counts, in lower case.
pub(super) fn counted_by(limit: &Map<String, Value>) -> Vec<String> {
    let per = limit.get("per").map(|per| per.as_array().map_or(std::slice::from_ref(per), Vec::as_slice));
    let names = per.into_iter().flatten().filter_map(|one| one.as_str()?.strip_prefix("header:"));
    names.map(str::to_ascii_lowercase).collect()
}
