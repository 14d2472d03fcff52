//! The issuers page: whose tokens are accepted, how they are verified, and when their keys were last fetched.

use super::{PageContent, Visit, resource, routes};
use crate::{
    api::{ApiFailure, ReadAt},
    html::{Html, html},
    parts::{ago, badge, code, facts, link, section},
};
use proto::admin::ResourceInfo;

/// The fields that replace fetched keys, and how each verifies a token.
const VERIFIERS: [(&str, &str); 4] = [
    ("introspection", "Introspection"),
    ("shared_secret", "A shared secret"),
    ("public_keys", "Keys in the resource file"),
    ("saml", "SAML certificates"),
];

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    if !name.is_empty() {
        return one(visit, name).await;
    }
    Ok(resource::list_with(visit, "issuer", |info| about(visit, info).into()).await?.into())
}

async fn one(visit: &Visit, name: &str) -> Result<PageContent, ApiFailure> {
    let info = resource::get(visit, ReadAt::Here, "issuer", name).await?;
    let (routes, text) = futures::join!(routes::using(visit, &info), resource::file(visit, &info));
    let about = html!(
        "{}<p>{} shows why a token is rejected.</p>",
        facts(&about(visit, &info)),
        link("/explain", &[], "Explain a request")
    );
    let content =
        html!("{}{}{}", section("about", "Tokens", &about), section("routes", "Routes that use it", &routes), text?);
    Ok(PageContent::titled(format!("Issuer {name}"), content))
}

fn about(visit: &Visit, info: &ResourceInfo) -> [(&'static str, Html); 3] {
    let verifier = match VERIFIERS.iter().find(|(field, _)| !info.items(field).is_empty()) {
        Some((_, words)) => html!("{}", words),
        None if info.field("jwks_url") == "cluster" => html!("The cluster's own keys"),
        None => fetched(visit, &info.name),
    };
    let audiences = resource::field(info, "audiences");
    let audiences = html!("{}", if audiences.is_empty() { "Any" } else { &audiences });
    [("Issuer", code(&info.field("issuer"))), ("Audiences", audiences), ("Verified with", verifier)]
}

/// When the leader last fetched the issuer's keys, and why its last attempt failed.
fn fetched(visit: &Visit, issuer: &str) -> Html {
    // The caller has read the issuer as the operator, so the operator may know this.
    let counted = visit.console.history.of(None);
    let gauges = || counted.nodes.values().map(|node| &node.gauges);
    let at_ms = gauges().filter_map(|gauges| gauges.issuers.get(issuer)).max();
    let when = at_ms.map(|at_ms| html!(", fetched {}", ago((*at_ms).min(visit.here.now_ms), visit.here.now_ms)));
    match gauges().find_map(|gauges| gauges.issuer_errors.get(issuer)) {
        Some(error) => html!(
            "Published keys{} {}<p class=\"problem\">{}.{}</p>",
            when,
            badge("bad", "Fetch fails"),
            error,
            at_ms.map(|_| " Keys that were fetched earlier stay in force.")
        ),
        None if when.is_some() => html!("Published keys{}", when),
        None => html!("Published keys {}", badge("idle", "Not fetched by this leader yet")),
    }
}
