//! A location's access rules, except `auth_request`. nginx has no authentication that matches Quorate's, so almost every
//! rule here closes the route.

use super::{BlockScope, directives, remark, syntax::Directive};
use crate::{draft::RouteDraft, network, remark::RemarkKind};
use std::collections::BTreeSet;

/// Directives that switch authentication on, in nginx itself and in common modules.
const AUTHENTICATION: [&str; 8] =
    ["auth_basic", "auth_jwt", "auth_jwt_enabled", "auth_oidc", "auth_ldap", "auth_pam", "auth_digest", "auth_gss"];

/// Prefixes of directives whose scripts run before the upstream is called, and can reject the request.
const SCRIPTS: [&str; 4] = ["js_access", "access_by_", "rewrite_by_lua", "server_rewrite_by_lua"];

/// Whether a directive belongs to authentication or a script, either of which closes the routes that it applies to.
pub fn is_guard(name: &str) -> bool {
    name.starts_with("auth_") || SCRIPTS.iter().any(|prefix| name.starts_with(prefix))
}

/// Translates the directives that protect a location.
pub fn apply(scope: &BlockScope<'_>, route: &mut RouteDraft) {
    let mut close = |directive: &Directive, message: &str| {
        route.guard.is_closed = true;
        route.remarks.push(remark(RemarkKind::Closed, directive, format!("{}: {message}", directive.name)));
    };
    for name in AUTHENTICATION {
        let Some(directive) = scope.nearest_one(name).filter(|one| one.word(0) != "off") else { continue };
        let message = match name {
            "auth_basic" => {
                "users are not imported with the route: run `quorate import htpasswd` on the password \
                             file, set `authenticate: [basic]`, and permit the users in a policy"
            }
            "auth_jwt" | "auth_jwt_enabled" | "auth_oidc" => {
                "JWT settings are not imported: add the issuer under `issuers`, and set `authenticate: [token]` \
                 (docs/tokens.md)"
            }
            _ => "this authentication method is not supported: use API keys, tokens, passwords or client certificates",
        };
        close(directive, message);
    }
    let mut seen = BTreeSet::new();
    let modules = scope.levels.iter().rev().flat_map(|level| level.iter()).filter(|one| is_of_other_module(&one.name));
    if let Some(unknown) = modules.filter(|one| seen.insert(&one.name)).find(|one| one.word(0) != "off") {
        close(unknown, "not supported, and may have rejected requests: replace it with `authenticate` and policies");
    }
    for level in scope.levels.iter().rev() {
        if let Some(script) = level.iter().find(|one| SCRIPTS.iter().any(|prefix| one.name.starts_with(prefix))) {
            close(
                script,
                "scripts are not supported, and this one may have rejected requests: replace it with \
                           policies",
            );
            break;
        }
    }
    addresses(scope, route);
}

/// Whether a directive looks like authentication, and is not a setting of a known method.
fn is_of_other_module(name: &str) -> bool {
    let is_of = |method: &&str| name.strip_prefix(method).is_some_and(|rest| rest.is_empty() || rest.starts_with('_'));
    name.starts_with("auth_")
        && !AUTHENTICATION.iter().any(is_of)
        && !matches!(name, "auth_request" | "auth_request_set")
        && !directives::is_without_effect(name)
}

/// Closes a route whose server asked for client certificates. nginx checks them before anything else.
pub fn certificates(scope: &BlockScope<'_>, route: &mut RouteDraft) {
    if let Some(verify) = scope.nearest_one("ssl_verify_client").filter(|one| one.word(0) != "off") {
        let message = "ssl_verify_client: client certificates are not imported: set `authenticate: \
                       [client_certificate]`, and add each certificate's identity to its consumer's `certificates`";
        route.guard.is_closed = true;
        route.remarks.push(remark(RemarkKind::Closed, verify, message));
        let checks = ["ssl_crl", "ssl_ocsp"].into_iter().filter_map(|name| scope.nearest_one(name));
        for check in checks.filter(|one| one.word(0) != "off") {
            let message = format!(
                "{}: revoked client certificates are rejected only if a list in the node setting \
                 `gateway_tls.client_revoked` names them",
                check.name
            );
            route.remarks.push(remark(RemarkKind::Closed, check, message));
        }
        if let Some(depth) = scope.nearest_one("ssl_verify_depth") {
            let message = "ssl_verify_depth: the length of a client's certificate chain cannot be limited";
            route.remarks.push(remark(RemarkKind::Closed, depth, message));
        }
    }
}

/// Whether `deny all` rejects every request. With `satisfy any`, authentication could still admit one.
pub fn denies_all(scope: &BlockScope<'_>) -> bool {
    let rules = scope.nearest(&["allow", "deny"]);
    let decisive = rules.iter().find(|rule| rule.name == "allow" || rule.word(0) == "all");
    decisive.is_some_and(|rule| rule.name == "deny")
        && scope.nearest_one("satisfy").is_none_or(|one| one.word(0) != "any")
}

/// Translates `allow` and `deny`. In nginx the first matching rule decides.
fn addresses(scope: &BlockScope<'_>, route: &mut RouteDraft) {
    let mut rules = scope.nearest(&["allow", "deny"]);
    // `all` matches every client, so later rules never apply.
    if let Some(all) = rules.iter().position(|rule| rule.word(0) == "all") {
        rules.truncate(all + 1);
    }
    let Some(last) = rules.last() else { return };
    let words = |name: &str| -> Vec<String> {
        let all = rules.iter().filter(|rule| rule.name == name && rule.word(0) != "all");
        all.map(|rule| rule.word(0).to_owned()).collect()
    };
    let (allowed, denied) = (words("allow"), words("deny"));
    let denies_rest = last.name == "deny" && last.word(0) == "all";
    if denies_rest && allowed.is_empty() {
        route.guard.is_closed = true;
        route.remarks.push(remark(
            RemarkKind::Closed,
            last,
            "`satisfy any` is not imported: set `authenticate`, and permit the intended callers in a policy",
        ));
    } else if denies_rest && denied.is_empty() {
        // After `try_files`, the list of the first location applies too.
        let earlier = std::mem::replace(&mut route.guard.allowed_networks, allowed);
        if earlier != route.guard.allowed_networks && !earlier.is_empty() {
            route.guard.requirements.push(network::in_any(&earlier).unwrap_or_else(|| "false".to_owned()));
        }
    } else if !denies_rest
        && (allowed.is_empty() || !denied.is_empty() && rules.first().is_some_and(|rule| rule.name == "deny"))
    {
        route.guard.denied_networks.extend(denied);
    } else if !denied.is_empty() {
        route.guard.is_closed = true;
        let message = "mixed `allow` and `deny` rules are not imported: write a policy with `context.client.isInRange`";
        route.remarks.push(remark(RemarkKind::Closed, last, message));
    }
}
