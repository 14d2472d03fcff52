//! Helpers shared by the importers for plugin-based gateways: a plugin's configuration, its owner and its remarks.

use crate::{
    ImportSource,
    draft::{Draft, Guard, HeaderDraft, RouteDraft},
    lookup::Lookup,
    remark::RemarkKind,
};
use serde_json::{Map, Value, json};

/// Fields with which the `openid-connect` plugins of Kong and APISIX reject valid tokens because of their claims.
const REQUIRED_CLAIMS: [&str; 4] = ["groups_required", "roles_required", "claim_schema", "claim_validator"];

/// The headers in which the old gateway described the caller, and which upstreams therefore trust.
const IDENTITY_HEADERS: [&str; 6] = [
    "X-Anonymous-Consumer",
    "X-Authenticated-Groups",
    "X-Consumer-Custom-ID",
    "X-Consumer-Groups",
    "X-Consumer-ID",
    "X-Credential-Identifier",
];

/// The remark for plugins that reject requests by `User-Agent` or `Referer`.
pub const NO_HEADER_FILTER: &str =
    "not imported, so the clients that it blocked are admitted: add firewall rules (docs/firewall.md)";

/// One configured instance of a plugin.
#[derive(Clone, Debug)]
pub struct PluginUse<'a> {
    pub name: String,
    pub config: Lookup<'a>,
    pub line: u32,
    /// The name of the plugin's owner, used to name derived resources.
    pub owner: String,
}

impl<'a> PluginUse<'a> {
    pub fn new(name: &str, config: Lookup<'a>, line: u32, owner: &str) -> Self {
        let owner = owner.chars().take(machine::Name::BYTES_MAX * 8).collect();
        Self { name: name.to_owned(), config, line, owner }
    }

    /// The cost of applying the plugin to one more route, without reading its configuration.
    pub fn cost(&self) -> usize {
        crate::budget::ITEM_BYTES + self.name.len()
    }

    /// Adds a remark about the plugin, but only to the first route that it applies to.
    pub fn remark_once(&self, draft: &mut Draft, route: &mut RouteDraft, kind: RemarkKind, text: &str) {
        let message = format!("plugin {}: {text}", self.name);
        if draft.is_news(&format!("{} {message}", self.line)) {
            route.remarks.push(draft.remark(kind, self.line, message));
        }
    }

    /// The method that accepts an issuer's tokens. Closes the route if an HTTPS issuer or the audiences are missing, or
    /// if the plugin requires claims other than scopes. `issuer` is the issuer's URL or its discovery URL.
    pub fn issuer_method(
        &self,
        draft: &mut Draft,
        route: &mut RouteDraft,
        issuer: Option<String>,
        audiences: &[String],
    ) -> Vec<String> {
        let issuer = issuer.map(|issuer| issuer.trim_end_matches("/.well-known/openid-configuration").to_owned());
        let known = issuer.filter(|issuer| issuer.starts_with("https://") && !audiences.is_empty());
        let Some(issuer) = known else {
            let text = "no HTTPS issuer or no audience found: add the issuer and its audiences under `issuers` \
                        (docs/tokens.md)";
            self.close(draft, route, text);
            return Vec::new();
        };
        let text = "bearer tokens are accepted, but browser login is not supported: the application must log users in";
        let logs_in = self.config.get("bearer_only").truth() == Some(false);
        self.remark_once(draft, route, if logs_in { RemarkKind::Missing } else { RemarkKind::Changed }, text);
        for field in REQUIRED_CLAIMS.into_iter().filter(|field| self.config.get(field).has_content()) {
            self.close(draft, route, &format!("{field} is not imported: check the claims in a policy"));
        }
        // APISIX requires all of its scopes. Kong requires all words of one item.
        let words = |item: &String| item.split_whitespace().map(str::to_owned).collect();
        let of_kong: Vec<Vec<String>> = self.config.get("scopes_required").texts().iter().map(words).collect();
        for lists in [of_kong, vec![self.config.get("required_scopes").texts()]] {
            if lists.iter().any(|scopes| !scopes.is_empty()) {
                route.guard.requirements.push(Guard::scope_condition(&lists));
            }
        }
        draft.forward_token(&route.upstream);
        // APISIX's own tolerance is larger than the default.
        let leeway = (draft.source == ImportSource::Kong).then(|| self.config.get("leeway").number().unwrap_or(0));
        vec![draft.token_method(&issuer, audiences, leeway)]
    }

    /// The methods that accept the consumers' JWTs in these headers. `claim` is the default for the claim that names a
    /// token's credential.
    pub fn jwt_methods(
        &self,
        draft: &mut Draft,
        route: &mut RouteDraft,
        claim: &str,
        headers: &[String],
    ) -> Vec<String> {
        let config = self.config;
        let claim = config.get("key_claim_name").text().unwrap_or_else(|| claim.to_owned());
        let methods = draft.jwt_methods(&claim, config.get("secret_is_base64").truth() == Some(true), headers);
        if methods.is_empty() {
            let text = "no consumer has a JWT credential that is sent in a header: add an issuer under `issuers` \
                        (docs/tokens.md)";
            self.close(draft, route, text);
            return vec!["token".to_owned()];
        }
        for claim in
            config.get("claims_to_verify").texts().iter().filter(|claim| ["exp", "nbf"].contains(&claim.as_str()))
        {
            route.guard.requirements.push(format!("context.claims has {claim}"));
        }
        if config.get("maximum_expiration").number().is_some_and(|seconds| seconds > 0) {
            self.close(draft, route, "maximum_expiration is not supported: limit the lifetime where tokens are signed");
        }
        if config.get("hide_credentials").truth() == Some(true) {
            // Another route may make the upstream receive tokens.
            for header in headers {
                route.request_headers.remove(header);
            }
        } else {
            draft.forward_token(&route.upstream);
        }
        let message = "JWTs in the query or in cookies are not accepted, and expired ones are always rejected: clients \
                       must send a current token in a header";
        draft.remark_once(draft.remark(RemarkKind::Changed, self.line, message));
        methods
    }

    /// Replaces the gateway's response to one kind of rejection. `field` holds the message in the JSON body.
    pub fn set_error(route: &mut RouteDraft, problem: &str, status: Option<u64>, field: &str, message: Option<String>) {
        let mut fields = Map::new();
        fields.extend(status.map(|status| ("status".to_owned(), json!(status))));
        if let Some(message) = message {
            // An escaped brace cannot begin a placeholder.
            let message = json!(message).to_string().replace('{', "\\u007b");
            fields.insert("content_type".to_owned(), json!("application/json"));
            fields.insert("body".to_owned(), json!(format!("{{\"{field}\":{message}}}")));
        }
        if !fields.is_empty() {
            route.errors.insert(problem.to_owned(), Value::Object(fields));
        }
    }

    /// Closes the route because the plugin has no equivalent.
    pub fn close(&self, draft: &Draft, route: &mut RouteDraft, text: &str) {
        route.guard.is_closed = true;
        route.remarks.push(draft.remark(RemarkKind::Closed, self.line, format!("plugin {}: {text}", self.name)));
    }
}

/// The variable for a header rule of this route. On an authenticated route, the old gateway had replaced the identity
/// headers before a plugin read them, whereas `header:NAME` would read the caller's own. `None` if there is no equivalent.
pub fn trusted_variable(route: &RouteDraft, variable: String) -> Option<String> {
    let header = variable.strip_prefix("header:").filter(|_| !route.guard.methods.is_empty()).unwrap_or_default();
    match header.to_ascii_lowercase().as_str() {
        "x-consumer-username" => Some("consumer".to_owned()),
        "x-consumer-custom-id" => Some("attribute:custom_id".to_owned()),
        "x-consumer-groups" => Some("roles".to_owned()),
        _ if IDENTITY_HEADERS.iter().any(|name| name.eq_ignore_ascii_case(header)) => None,
        _ => Some(variable),
    }
}

/// Sets a route's methods from those of each of its plugins. Any one of them admits a caller, unless `needs_all`.
pub fn authenticate(draft: &Draft, route: &mut RouteDraft, mut plugins: Vec<Vec<String>>, needs_all: bool) {
    plugins.retain(|methods| !methods.is_empty());
    // A key names the consumer even if a token comes with it, because its plugin runs last.
    plugins.sort_by_key(|methods| (methods != &["api_key"], methods.len()));
    plugins.dedup();
    let is_bearer = |header: &String| header.to_ascii_lowercase().starts_with("authorization");
    let uses_authorization = |method: &String| match method.as_str() {
        "api_key" => route.guard.key_headers.iter().any(is_bearer),
        other => other == "basic" || (other.starts_with("token") && !other.contains(" in ")),
    };
    let is_pair = matches!(plugins.as_slice(), [first, second]
        if first.len() == 1 && !(first.iter().any(uses_authorization) && second.iter().any(uses_authorization)) && !second.iter().any(|one| first.contains(one)));
    let mut seen = std::collections::BTreeSet::new();
    route.guard.methods = plugins.iter().flatten().filter(|method| seen.insert(*method)).cloned().collect();
    if needs_all && plugins.len() > 1 {
        route.guard.needs_all = is_pair;
        if !is_pair {
            let message = format!(
                "route {}: its plugins require more than two credentials, or two in one header: set `authenticate`",
                route.name
            );
            route.guard.is_closed = true;
            route.remarks.push(draft.remark(RemarkKind::Closed, route.line, message));
        }
    } else if plugins.len() > 1 && !route.guard.requirements.is_empty() {
        // What a plugin requires of tokens does not apply to keys and passwords.
        for condition in &mut route.guard.requirements {
            *condition = format!("context.key_id != \"\" || {condition}");
        }
    }
    if !plugins.is_empty() {
        route.request_headers.set("X-Consumer-Username", HeaderDraft::From("consumer".to_owned()));
        if draft.has_custom_ids {
            route.request_headers.set("X-Consumer-Custom-ID", HeaderDraft::From("attribute:custom_id".to_owned()));
        }
        // A trusted proxy may pass on a caller's own values. Those of `copy_headers` are replaced already.
        let copied = route.guard.forward_auth.as_ref().and_then(|service| service.get("copy_headers")?.as_array());
        for name in IDENTITY_HEADERS {
            let is_copied =
                copied.into_iter().flatten().filter_map(Value::as_str).any(|one| one.eq_ignore_ascii_case(name));
            if !is_copied && !route.request_headers.has(name) {
                route.request_headers.remove(name);
            }
        }
    }
}
