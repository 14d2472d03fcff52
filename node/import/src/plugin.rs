//! Helpers shared by the importers for plugin-based gateways: a plugin's configuration, its owner and its remarks.

use crate::{
    ImportSource,
    choices::ISSUER_USED,
    draft::{Draft, Guard, HeaderDraft, Reach, RouteDraft},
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
    /// Tells the owner from all others, even those of the same name. A plugin has one counter in each scope.
    pub scope: String,
    /// The settings that APISIX keeps for all instances of the plugin.
    pub metadata: Lookup<'a>,
}

impl<'a> PluginUse<'a> {
    pub fn new(name: &str, config: Lookup<'a>, line: u32, owner: &str) -> Self {
        let owner = owner.chars().take(machine::Name::BYTES_MAX * 8).collect();
        Self { name: name.to_owned(), config, line, owner, scope: String::new(), metadata: Lookup::default() }
    }

    /// Identifies the plugin's counter. Plugins share one if they have the same text in the field `shared_by`.
    pub fn counter(&self, shared_by: Option<&str>) -> String {
        match shared_by.and_then(|field| self.config.get(field).text()) {
            Some(shared) => format!("{} shared as {shared}", self.name),
            None => format!("{} of {}", self.name, self.scope),
        }
    }

    /// The cost of applying the plugin to one more route, without reading its configuration.
    pub fn cost(&self) -> usize {
        crate::budget::ITEM_BYTES + self.name.len()
    }

    /// Adds a remark about the plugin, but only to the first route that it applies to.
    pub fn remark_once(&self, draft: &mut Draft, route: &mut RouteDraft, kind: RemarkKind, text: &str) {
        let message = format!("plugin {}: {text}", self.name);
        route.remarks.extend(draft.remark_if_new(kind, self.line, message));
    }

    /// The issuer of an `openid-connect` plugin, and the audiences that the operator chose for it. `url` is the issuer's
    /// URL or its discovery URL. `--issuer` replaces one that is not HTTPS. Closes the route if there is no URL.
    pub fn issuer(
        &self,
        draft: &mut Draft,
        route: &mut RouteDraft,
        url: Option<String>,
    ) -> Option<(String, Vec<String>)> {
        let own = url.as_deref().unwrap_or_default().trim_end_matches("/.well-known/openid-configuration");
        let is_usable = own.starts_with("https://");
        let is_meant = |chosen: &String| !is_usable || chosen.trim_end_matches('/') == own.trim_end_matches('/');
        let Some(chosen) = draft.choices.issuer.clone().filter(is_meant) else {
            let is_plain = own.starts_with("http://");
            if is_plain {
                let text = format!(
                    "the keys of {own} are fetched without TLS, and tokens need that URL as their `iss`: if they have the \
                     provider's public URL, import with --issuer and --audience"
                );
                self.remark_once(draft, route, RemarkKind::Changed, &text);
            } else if !is_usable {
                let text =
                    "no issuer found: import with --issuer and --audience, or add it under `issuers` (docs/tokens.md)";
                self.close(draft, route, text);
            }
            return (is_usable || is_plain).then(|| (own.to_owned(), Vec::new()));
        };
        let is_first = draft.is_news(ISSUER_USED);
        if draft.is_news(&format!("{ISSUER_USED} for {own}")) && !is_first {
            let text = "--issuer replaces several issuers, so their routes now accept the same tokens: give each its \
                        own entry under `issuers`";
            draft.confining(&Reach::Method("token"), |draft| self.remark_once(draft, route, RemarkKind::Exposed, text));
        }
        Some((chosen, draft.choices.audience.clone()))
    }

    /// Translates what an `openid-connect` plugin requires of valid tokens. Claims other than scopes close the route.
    pub fn accept_tokens(&self, draft: &mut Draft, route: &mut RouteDraft, logs_in: bool) {
        let text = "bearer tokens are accepted, but browser login is not supported: the application must log users in";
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
        self.pass_token_on(draft, route, &["Authorization".to_owned()]);
    }

    /// Lets the upstream receive the token in these headers, unless the plugin hides it.
    fn pass_token_on(&self, draft: &mut Draft, route: &mut RouteDraft, headers: &[String]) {
        if self.config.get("hide_credentials").truth() == Some(true) {
            route.hides_token = true;
            // Another route may make the upstream receive tokens.
            for header in headers {
                route.request_headers.remove(header);
            }
        } else {
            draft.forward_token(&route.upstream);
        }
    }

    /// What a limit counts by if the plugin counted by a header. A limit reads the header as the caller sent it, whereas
    /// the plugin read it after authentication had replaced it.
    pub fn subject_of_header(&self, draft: &mut Draft, route: &mut RouteDraft, name: &str) -> String {
        let is_named = |other: &str| other.eq_ignore_ascii_case(name);
        if !route.guard.methods.is_empty() && ["X-Consumer-Username"].into_iter().chain(IDENTITY_HEADERS).any(is_named)
        {
            if !["X-Consumer-Username", "X-Consumer-ID"].into_iter().any(is_named) {
                let text = format!("counting by {name} becomes counting by consumer: check `per`");
                self.remark_once(draft, route, RemarkKind::Changed, &text);
            }
            return "consumer".to_owned();
        }
        // Kong's transformers run after its limits.
        let is_rewritten = draft.source == ImportSource::Apisix && is_replaced(route, name);
        if route.copied_header(name).is_none()
            && let Some(subject) = draft.credential_subject(route, &format!("header:{name}"), is_rewritten)
        {
            return subject.to_owned();
        }
        if let Some(copied) = route.copied_header(name).filter(|_| !route.request_headers.has(name)).map(str::to_owned)
        {
            let text = format!(
                "requests for which the service sends no {name} now share one count instead of one for each client address"
            );
            self.remark_once(draft, route, RemarkKind::Changed, &text);
            return format!("forward_auth:{copied}");
        }
        if route.copied_header(name).is_some() || is_rewritten {
            let subject = if route.guard.methods.is_empty() { "ip" } else { "consumer" };
            let text = format!(
                "another plugin set {name}, but a caller could choose the value that a limit reads, so the limit counts \
                 by {subject} instead: check `per`"
            );
            self.remark_once(draft, route, RemarkKind::Exposed, &text);
            return subject.to_owned();
        }
        let text = format!(
            "requests without {name} now share one count instead of one for each client address, so one client can use \
             it up for the others: require the header, or count by `ip`"
        );
        self.remark_once(draft, route, RemarkKind::Changed, &text);
        format!("header:{name}")
    }

    /// The methods that accept the consumers' JWTs in these headers, and in other places such as `query:jwt`. `claim` is
    /// the default for the claim that names a token's credential.
    pub fn jwt_methods(
        &self,
        draft: &mut Draft,
        route: &mut RouteDraft,
        claim: &str,
        headers: &[String],
        places: &[String],
    ) -> Vec<String> {
        let config = self.config;
        let claim = config.get("key_claim_name").literal().unwrap_or_else(|| claim.to_owned());
        let methods = draft.jwt_methods(
            &claim,
            config.get("secret_is_base64").truth() == Some(true),
            &[headers, places].concat(),
        );
        if methods.is_empty() {
            let text = "no consumer has a JWT credential, or the plugin reads none: add an issuer under `issuers` \
                        (docs/tokens.md)";
            self.close(draft, route, text);
            return Vec::new();
        }
        for claim in config.get("claims_to_verify").texts() {
            if matches!(claim.as_str(), "exp" | "nbf") {
                route.guard.requirements.push(format!("context.claims has {claim}"));
            } else {
                self.close(draft, route, "`claims_to_verify` takes only exp and nbf: check other claims in a policy");
            }
        }
        if config.get("maximum_expiration").number().is_some_and(|seconds| seconds > 0) {
            self.close(draft, route, "maximum_expiration is not supported: limit the lifetime where tokens are signed");
        }
        self.pass_token_on(draft, route, headers);
        self.report_places(draft, route, "token", places);
        let message = "expired JWTs are always rejected: clients must send a current token";
        draft.remark_once(draft.remark(RemarkKind::Changed, self.line, message));
        methods
    }

    /// Reports what differs for a credential in the query or in a cookie. `what` is `key` or `token`.
    pub fn report_places(&self, draft: &mut Draft, route: &mut RouteDraft, what: &str, places: &[String]) {
        if !places.is_empty() && self.config.get("hide_credentials").truth() != Some(true) {
            let header = if what == "key" { "X-Api-Key" } else { "Authorization" };
            let text = format!(
                "a {what} from {} is removed from there: the upstream must read it in {header}",
                places.join(" or ")
            );
            self.remark_once(draft, route, RemarkKind::Changed, &text);
        }
        if places.iter().any(|place| place.starts_with("cookie:")) {
            let text = "a cookie now authenticates a WebSocket, or a method such as POST, only from the route's own origin: \
                        list other sites in `cors.origins`";
            self.remark_once(draft, route, RemarkKind::Changed, text);
        }
    }

    /// The names in an option as places for a credential, such as `query:jwt`.
    pub fn places(&self, kind: &str, option: &str) -> Vec<String> {
        self.config.get(option).texts().iter().map(|name| format!("{kind}:{name}")).collect()
    }

    /// Reports a place that the plugin read although the file does not name it. URLs end up in logs, so a route reads
    /// them only on request.
    pub fn report_default_place(&self, draft: &mut Draft, route: &mut RouteDraft, what: &str, option: &str) {
        let text =
            format!("{what} are not accepted by default: if clients send them there, set {option} and import again");
        self.remark_once(draft, route, RemarkKind::Changed, &text);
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

    /// Records the status with which the plugin rejected requests.
    pub fn rejected_with(&self, route: &mut RouteDraft, problem: &'static str, status: u64) {
        route.rejected_with(
            problem,
            status,
            format!("requests that the plugin {} of {} rejected", self.name, self.owner),
        );
    }

    /// Closes the route because the plugin has no equivalent.
    pub fn close(&self, draft: &Draft, route: &mut RouteDraft, text: &str) {
        route.guard.is_closed = true;
        route.remarks.push(draft.remark(RemarkKind::Closed, self.line, format!("plugin {}: {text}", self.name)));
    }
}

/// The remark for an imported health check that requests a path.
pub const HEALTH_STATUSES: &str = "health checks count 200 to 399 as healthy and every other status, such as 401, as a \
    failure, so they may eject working targets: `http_statuses` and the thresholds are not imported. Set `health.statuses`";

/// The remark for a plugin of one consumer or group. It is a lost protection unless it `is_covered`: known to be harmless,
/// or made up for by withholding the credentials.
pub fn of_one_consumer(name: &str, is_covered: bool) -> (RemarkKind, &'static str) {
    if name == "limit-conn" {
        let text = "per-consumer plugins are not imported, so only a route's own `in_flight` limit applies to these \
                    callers, if it has one: give that limit `plans`";
        return (RemarkKind::Exposed, text);
    }
    if !is_covered {
        let text = "per-consumer plugins are not imported, so these callers' requests and responses pass unchanged and \
                    unchecked: use header rules with attributes, or a separate route";
        return (RemarkKind::Exposed, text);
    }
    (
        RemarkKind::Missing,
        "per-consumer plugins are not imported: use a policy, or a separate route for those consumers",
    )
}

/// The allowed and the denied networks of a plugin, each under any of its names. `None` unless every entry can be read.
pub fn address_lists(config: Lookup<'_>, options: &[[&str; 2]; 2]) -> Option<[Vec<String>; 2]> {
    let [allowed, denied] = options.map(|[name, old_name]| {
        let (list, old) = (config.get(name), config.get(old_name));
        let is_ambiguous = name != old_name && list.has_content() && old.has_content();
        let list = if list.has_content() { list } else { old };
        let entries: Option<Vec<String>> = list.items().into_iter().map(Lookup::text).collect();
        entries.filter(|_| !is_ambiguous && !list.is_map())
    });
    Some([allowed?, denied?])
}

/// The remark for a consumer's `ip-restriction`.
pub const CONSUMER_ADDRESSES: &str = "plugin ip-restriction: the consumer's addresses are now checked by the policy of each \
    imported route, in addition to the route's own list: repeat the rule for routes that you add";

/// Whether an earlier plugin replaced or removed a request header. The old gateways set `X-Real-IP` after all plugins.
pub fn is_replaced(route: &RouteDraft, header: &str) -> bool {
    route.request_headers.has(header) && !header.eq_ignore_ascii_case("X-Real-IP")
}

/// The variable for a header rule of this route. A plugin read the headers that earlier plugins had set, such as those
/// that describe the caller, whereas `header:NAME` would read the caller's own. `None` if there is no equivalent.
pub fn trusted_variable(route: &RouteDraft, variable: String) -> Option<String> {
    let header = variable.strip_prefix("header:").filter(|header| is_replaced(route, header)).unwrap_or_default();
    match header.to_ascii_lowercase().as_str() {
        "" => Some(variable),
        _ if route.guard.methods.is_empty() => None,
        "x-consumer-username" => Some("consumer".to_owned()),
        "x-consumer-custom-id" => Some("attribute:custom_id".to_owned()),
        "x-consumer-groups" => Some("roles".to_owned()),
        _ => None,
    }
}

/// Sets a route's methods from those of each of its plugins. Any one of them admits a caller, unless `needs_all`.
pub fn authenticate(draft: &Draft, route: &mut RouteDraft, mut plugins: Vec<Vec<String>>, needs_all: bool) {
    plugins.retain(|methods| !methods.is_empty());
    let is_outside = |method: &String| method.contains(" in query:") || method.contains(" in cookie:");
    let has_header = |methods: &Vec<String>| !methods.iter().all(is_outside);
    if needs_all && plugins.len() > 1 && plugins.iter().all(has_header) && plugins.iter().flatten().any(is_outside) {
        plugins.iter_mut().for_each(|methods| methods.retain(|method| !is_outside(method)));
        let message = format!(
            "route {}: it requires two credentials, so keys in the query and tokens outside headers are not accepted: \
             clients must send both in headers",
            route.name
        );
        route.remarks.push(draft.remark(RemarkKind::Changed, route.line, message));
    }
    // The plugin that ran last named the consumer. Kong runs `jwt`, `key-auth`, `basic-auth`, and APISIX `basic-auth`,
    // `jwt-auth`, `key-auth`.
    let place = |methods: &[String]| match methods.first().map(String::as_str) {
        Some("basic") if needs_all && draft.source == ImportSource::Kong => 0,
        Some(method) if method.starts_with("api_key") => 1,
        Some("basic") if needs_all => 3,
        _ => 2,
    };
    plugins.sort_by_key(|methods| (place(methods), methods.len()));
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
        } else {
            let message = "a route that requires two credentials now responds 401 if they belong to different consumers: \
                           to admit those, give it `attributes: { intended: two_consumers }`";
            route.remarks.push(draft.remark(RemarkKind::Changed, route.line, message));
        }
    } else if plugins.len() > 1 && !route.guard.requirements.is_empty() {
        // What a plugin requires of tokens does not apply to keys and passwords.
        for condition in &mut route.guard.requirements {
            *condition = format!("context.key_id != \"\" || {condition}");
        }
    }
    if !plugins.is_empty() {
        if draft.budget.spend(1, crate::budget::of_texts(&draft.consumer_rules)) {
            route.guard.requirements.extend(draft.consumer_rules.iter().cloned());
        }
        route.request_headers.set("X-Consumer-Username", HeaderDraft::From("consumer".to_owned()));
        if draft.has_custom_ids {
            route.request_headers.set("X-Consumer-Custom-ID", HeaderDraft::From("attribute:custom_id".to_owned()));
        }
        // A trusted proxy may pass on a caller's own values.
        for name in IDENTITY_HEADERS {
            if !route.request_headers.has(name) {
                route.request_headers.remove(name);
            }
        }
    }
}
