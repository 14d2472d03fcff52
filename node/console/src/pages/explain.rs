//! Explains how a request would be handled, or why it would be rejected. Uses the same rules as real traffic, but sends
//! nothing.

use super::{
    PageContent, Visit, attention,
    form::PageForm,
    limits::{self, LimitSubject},
    resource,
};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{badge, code, facts, input, link, notice, section, still, table_with_caption},
};
use proto::admin::{ExplainReply, ExplainRequest, LimitUse};
use units::credentials;

pub(super) const METHODS: [(&str, &str); 7] = [
    ("GET", "GET"),
    ("POST", "POST"),
    ("PUT", "PUT"),
    ("PATCH", "PATCH"),
    ("DELETE", "DELETE"),
    ("HEAD", "HEAD"),
    ("OPTIONS", "OPTIONS"),
];

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let url = visit.fields.get("url");
    if url.is_empty() && !visit.is_form {
        let lead = "Nothing is sent. Name a key or a token and a request, and see what the cluster decides, and why.";
        return Ok(
            html!("<p class=\"lead\">{}</p>{}", lead, still("request", "The request", &form(visit, &[], None))).into()
        );
    }
    let found = match url {
        "" => Err(ApiFailure::invalid("url", "The URL is missing", "Enter a URL, or a path such as /orders/42.")),
        _ => answer(visit, url).await,
    };
    let asked = |secret: &[String], failure: Option<&ApiFailure>| {
        still("request", "The request", &form(visit, secret, failure))
    };
    let (answer, secret) = found.map_err(|failure| failure.on_page(|failure| asked(&[], Some(failure))))?;
    Ok(html!("{}{}", section("answer", "Result", &answer), asked(&secret, None)).into())
}

/// The form, filled in with the previous input. Credentials are sent in the body, and only a key id is shown again.
/// `secret` names the headers in which some route takes one.
pub(super) fn form(visit: &Visit, secret: &[String], failure: Option<&ApiFailure>) -> Html {
    let (hidden, headers): (Vec<&str>, Vec<&str>) = headers(visit).partition(|header| is_secret(header, secret));
    let typed = visit.fields.get("credential");
    let whole = [typed].into_iter().chain(hidden.iter().copied()).flat_map(credentials::whole);
    let ids = whole.filter_map(|key| key.strip_prefix(credentials::KEY_PREFIX)?.get(..credentials::ID_CHARS));
    let (id, hint) = match [typed].into_iter().chain(ids).find(|id| kind(id) == CredentialKind::KeyId) {
        None if !typed.is_empty() || !hidden.is_empty() => ("", "paste it again: a secret is not kept"),
        id => (id.unwrap_or_default(), "the id of a key, a whole key, or a token"),
    };
    let url = credentials::without_secrets(visit.fields.get("url"));
    PageForm::new(visit)
        .field("credential", input("Key or token", "credential", id, hint))
        .choice("Method", "method", &METHODS)
        .field("url", input("URL or path", "url", &url, "/orders/42"))
        .text("Client address", "client", "127.0.0.1")
        .field("headers", input("Headers", "headers", &headers.join(" | "), "X-Version: 2 | X-Env: test"))
        .text("Listener", "listener", "default")
        .row("post", "/explain", "Explain", failure)
}

fn headers(visit: &Visit) -> impl Iterator<Item = &str> {
    visit.fields.get("headers").split(" | ").map(str::trim).filter(|header| !header.is_empty())
}

/// Whether a header is one of the `named` ones, or may hold a credential by its name or its value.
fn is_secret(header: &str, named: &[String]) -> bool {
    let name = header.split(':').next().unwrap_or_default().trim().to_lowercase();
    named.contains(&name)
        || ["key", "auth", "cookie"].iter().any(|part| name.contains(part))
        || units::text::is_secret_name(&name)
        || credentials::whole(header).next().is_some()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CredentialKind {
    None,
    KeyId,
    Key,
    Token,
}

/// Classifies pasted text: three dot-separated parts are a token, a word in the form of a key's id is one, and anything
/// else is a key.
fn kind(text: &str) -> CredentialKind {
    match text {
        "" => CredentialKind::None,
        _ if text.matches('.').count() == 2 => CredentialKind::Token,
        _ if text.len() == credentials::ID_CHARS
            && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7')) =>
        {
            CredentialKind::KeyId
        }
        _ => CredentialKind::Key,
    }
}

/// The result, and the headers in which some route takes a credential.
async fn answer(visit: &Visit, url: &str) -> Result<(Html, Vec<String>), ApiFailure> {
    let credential = visit.fields.get("credential");
    let of = |wanted: CredentialKind| if kind(credential) == wanted { credential.to_owned() } else { String::new() };
    let method = Some(visit.fields.get("method")).filter(|method| !method.is_empty()).unwrap_or("GET");
    let request = ExplainRequest {
        headers: headers(visit).map(str::to_owned).collect(),
        key: of(CredentialKind::Key),
        key_id: of(CredentialKind::KeyId),
        token: of(CredentialKind::Token),
        method: method.to_owned(),
        url: url.to_owned(),
        client: visit.fields.get("client").to_owned(),
        listener: visit.fields.get("listener").to_owned(),
        ..ExplainRequest::default()
    };
    let reply = read(visit.admin.resources(ReadAt::Here).explain(request)).await?;
    let next = match (reply.allowed, reply.stage.as_str()) {
        (false, "authorize") => denied_caller_roles(visit, &reply).await,
        (false, "limit") => used_up(visit, &reply).await,
        (true, _) => attention::cut_off(visit),
        _ => Html::default(),
    };
    let request = format!("{method} {}", credentials::without_secrets(url));
    let shown = explained(&request, outcome(&reply), &reply, &next);
    Ok((shown, reply.credential_headers))
}

/// Shows the caller's roles, which policies match on, when policies deny the request.
async fn denied_caller_roles(visit: &Visit, reply: &ExplainReply) -> Html {
    let caller = match resource::get(visit, ReadAt::Here, "consumer", &reply.consumer).await {
        Ok(info) => match resource::field(&info, "roles").as_str() {
            "" => format!("{} has no roles.", reply.consumer),
            roles => format!("{} has the roles: {roles}.", reply.consumer),
        },
        Err(_) => String::new(),
    };
    let policies = link("/policies", &[], "Policies");
    html!("<p>{} {} say what they permit, and where.</p>", caller, policies)
}

/// Says until when the quota that rejects the request is used up, and links to the forms that add to it.
async fn used_up(visit: &Visit, reply: &ExplainReply) -> Html {
    let Some(used) = reply.limits.iter().find(|used| used.limit == reply.rejecting_limit) else {
        return Html::default();
    };
    let subject = LimitSubject::listed(&used.limit, &used.per, &used.scope, &used.subject);
    subject.usage(visit, ReadAt::Here).await.map(|usage| limits::shortage(visit, &subject, &usage)).unwrap_or_default()
}

/// The colour and the words of the result. It is green only if the service says that the request passes.
fn outcome(reply: &ExplainReply) -> (&'static str, &'static str) {
    match reply.passing.as_str() {
        "yes" => ("good", "is allowed"),
        "likely" => ("warn", "is allowed, unless a quota that could not be checked is used up"),
        "isolated" => ("warn", "is allowed, for as long as this node may serve it without the cluster"),
        "cut_off" => ("bad", "is allowed, but this node is cut off and responds with 503"),
        _ => ("bad", "is rejected"),
    }
}

fn explained(request: &str, (kind, verdict): (&'static str, &str), reply: &ExplainReply, next: &Html) -> Html {
    let verdict = notice(kind, &format!("{request} {verdict}"), &crate::api::sentence(&reply.reason));
    let named =
        |path: &str, name: &str| if name.is_empty() { Html::default() } else { link(path, &[("name", name)], name) };
    // A team gets a phrase in place of a policy that it may not read. No name has a space.
    let policy = |policy: &String| match policy.split('#').next().filter(|name| !name.contains(' ')) {
        Some(name) => html!("{} ", link("/policies", &[("name", name)], policy)),
        None => html!("{} ", policy),
    };
    let policies: Html = reply.policies.iter().map(policy).collect();
    let decided = facts(&[
        ("Decided at", html!("{}", stage(&reply.stage))),
        ("Route", named("/routes", &reply.route)),
        ("Skipped routes", html!("{}", reply.skipped_routes.join("; "))),
        ("Consumer", named("/consumers", &reply.consumer)),
        ("Subject", html!("{}", reply.subject)),
        ("Policies", policies),
        ("Upstream", named("/upstreams", &reply.upstream)),
        ("Opt-outs", html!("{}", reply.opt_outs.join(", "))),
    ]);
    let rows: Vec<Vec<Html>> = reply.limits.iter().map(limit).collect();
    let limits = table_with_caption(
        "Limits that count this request",
        &["Limit", "Rule", "Subject", "Cost", "Remaining", "Mode"],
        &rows,
        &Html::default(),
    );
    html!("{}{}{}{}", verdict, decided, next, limits)
}

fn limit(used: &LimitUse) -> Vec<Html> {
    let left = LimitSubject::listed(&used.limit, &used.per, &used.scope, &used.subject).link(&used.limit);
    let mode = if used.mode == "shadow" { badge("idle", "Shadow") } else { html!("enforced") };
    let remaining = match used.remaining {
        _ if used.rule == limits::UNLIMITED => html!("unlimited"),
        Some(0) => {
            let text = if used.rule.ends_with(limits::IN_FLIGHT) { "No free place" } else { "Used up" };
            badge(if used.mode == "shadow" { "warn" } else { "bad" }, text)
        }
        Some(left) => html!("{}", left),
        None => html!("not checked"),
    };
    vec![left, html!("{}", used.rule), code(&used.subject), html!("{}", used.cost), remaining, mode]
}

fn stage(stage: &str) -> &str {
    match stage {
        "route" => "route: match the request to a route",
        "identify" => "identify: authenticate the caller",
        "authorize" => "authorize: evaluate policies",
        "limit" => "limit: check rate limits",
        "forward" => "forward: send to the upstream",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_result_is_green_only_if_the_request_is_known_to_pass() {
        let colour = |passing: &str| {
            outcome(&ExplainReply { allowed: true, passing: passing.to_owned(), ..ExplainReply::default() }).0
        };
        assert_eq!(["yes", "likely", "isolated", "cut_off", ""].map(colour), ["good", "warn", "warn", "bad", "bad"]);
    }

    #[test]
    fn credential_kind_is_detected_from_its_format() {
        for (text, expected) in [
            ("", CredentialKind::None),
            ("ds5yiz4nyccdevat", CredentialKind::KeyId),
            ("qk_ds5yiz4nyccdevat_0123456789", CredentialKind::Key),
            ("imported0123", CredentialKind::Key),
            ("eyJhbGciOi.eyJzdWIi.c2ln", CredentialKind::Token),
        ] {
            assert_eq!(kind(text), expected, "{text}");
        }
    }
}
