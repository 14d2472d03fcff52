//! The certificates page: those that the cluster stores or orders, and those that the nodes serve, by their expiry.

use super::{PageContent, Visit, list, resource, routes};
use crate::{
    api::{ApiFailure, ReadAt, sentence},
    html::{Html, html},
    parts::{ago, badge, empty, facts, link, list, moment, section},
};
use proto::admin::{CertificateState, ResourceInfo};
use std::collections::BTreeMap;

/// Warn this long before a certificate expires that the cluster does not renew.
const EXPIRY_WARNING_MS: u64 = 14 * 24 * 60 * 60 * 1_000;
/// Maximum host names in a row.
const NAMES_MAX: usize = 4;

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let (name, now_ms) = (visit.fields.get("name"), visit.here.now_ms);
    if !name.is_empty() {
        return one(visit, name).await;
    }
    let stored = stored(visit).await?;
    let row = |(name, state): &(String, CertificateState)| {
        let more = if state.names.len() > NAMES_MAX { ", …" } else { "" };
        let hosts: Vec<&str> = state.names.iter().take(NAMES_MAX).map(String::as_str).collect();
        vec![
            ("Name", link("/certificates", &[("name", name)], name)),
            ("State", label(state, now_ms)),
            ("Expires", ago(state.not_after_ms, now_ms)),
            ("Hosts", html!("{}{}", hosts.join(", "), more)),
            ("Renewal", html!("{}", renewal(state))),
        ]
    };
    let none =
        empty("No certificates", &"A certificate in a resource file is uploaded, or ordered and renewed by ACME.");
    let cluster =
        list::whole(visit, "search", &stored, |(name, state)| format!("{name} {}", state.names.join(" ")), row, &none);
    let cluster = section("stored", "Stored in the cluster, by expiry", &cluster);
    if visit.team().is_some() {
        return Ok(cluster.into());
    }

    let row = |(state, nodes): &(CertificateState, Vec<String>)| {
        vec![
            ("First host", html!("{}", state.names.join(", "))),
            ("State", label(state, now_ms)),
            ("Expires", ago(state.not_after_ms, now_ms)),
            ("Nodes", html!("{}", list(nodes))),
        ]
    };
    let none = html!("<p class=\"quiet\">No node reports a certificate file.</p>");
    let files = list::whole(visit, "file", &from_files(visit, &stored), |(state, _)| state.names.join(" "), row, &none);
    Ok(html!("{}{}", cluster, section("files", "From the nodes' files, by expiry", &files)).into())
}

async fn one(visit: &Visit, name: &str) -> Result<PageContent, ApiFailure> {
    let now_ms = visit.here.now_ms;
    let state = resource::get(visit, ReadAt::Here, "certificate", name).await?.certificate.unwrap_or_default();
    let expires = match state.not_after_ms {
        0 => Html::default(),
        at_ms => html!("{}<br>{}", ago(at_ms, now_ms), moment(at_ms)),
    };
    let about = facts(&[
        ("State", label(&state, now_ms)),
        ("Expires", expires),
        ("Hosts", html!("{}", state.names.join(", "))),
        ("Renewal", html!("{}", renewal(&state))),
        ("Problem", html!("{}", sentence(&state.problem))),
        ("Next attempt", ago(state.retry_at_ms, now_ms)),
    ]);
    let text = resource::one(visit, "certificate", name).await?;
    Ok(PageContent::titled(format!("Certificate {name}"), html!("{}{}", section("about", "Status", &about), text)))
}

/// The cluster's certificates, by expiry.
async fn stored(visit: &Visit) -> Result<Vec<(String, CertificateState)>, ApiFailure> {
    let state = |info: ResourceInfo| (info.name, info.certificate.unwrap_or_default());
    let mut stored: Vec<_> = routes::all(visit, "certificate").await?.into_iter().map(state).collect();
    stored.sort_by_key(|(_, state)| state.not_after_ms);
    Ok(stored)
}

/// The served certificates other than `stored`, by expiry, each with the nodes that serve it.
fn from_files(visit: &Visit, stored: &[(String, CertificateState)]) -> Vec<(CertificateState, Vec<String>)> {
    let mut served: BTreeMap<(u64, String), Vec<String>> = BTreeMap::new();
    for node in visit.traffic().nodes.values() {
        for (host, at_ms) in &node.gauges.certificates {
            served.entry((*at_ms, host.clone())).or_default().push(node.name.clone());
        }
    }
    served.retain(|(at_ms, host), _| {
        !stored.iter().any(|(_, state)| state.not_after_ms / 1_000 == at_ms / 1_000 && state.names.contains(host))
    });
    let file = |((not_after_ms, host), nodes)| {
        (CertificateState { names: vec![host], not_after_ms, ..CertificateState::default() }, nodes)
    };
    served.into_iter().map(file).collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CertificateHealth {
    Expired,
    /// A node cannot use its current version.
    NotServed,
    OrderFailed,
    /// No certificate has been issued yet, or this node cannot read it.
    Missing,
    Expiring,
    Valid,
}

fn judge(state: &CertificateState, now_ms: u64) -> CertificateHealth {
    match state.not_after_ms {
        at_ms if at_ms > 0 && at_ms <= now_ms => CertificateHealth::Expired,
        _ if !state.not_served_by.is_empty() || (!state.ordered && !state.problem.is_empty()) => {
            CertificateHealth::NotServed
        }
        _ if !state.problem.is_empty() => CertificateHealth::OrderFailed,
        0 => CertificateHealth::Missing,
        // An ordered certificate may live for only a few days.
        at_ms if !state.ordered && at_ms < now_ms + EXPIRY_WARNING_MS => CertificateHealth::Expiring,
        _ => CertificateHealth::Valid,
    }
}

fn label(state: &CertificateState, now_ms: u64) -> Html {
    match judge(state, now_ms) {
        CertificateHealth::Expired => badge("bad", "Expired"),
        CertificateHealth::NotServed => badge("warn", "Not served"),
        CertificateHealth::OrderFailed => badge("warn", "Order failed"),
        CertificateHealth::Missing => badge("idle", "Not issued yet"),
        CertificateHealth::Expiring => badge("warn", "Expires soon"),
        CertificateHealth::Valid => badge("good", "Valid"),
    }
}

const fn renewal(state: &CertificateState) -> &'static str {
    if state.ordered { "Automatic (ACME)" } else { "Manual upload" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_the_cluster_renews_needs_attention_only_if_that_fails() {
        let health = |ordered, not_after_ms, problem: &str| {
            judge(&CertificateState { ordered, not_after_ms, problem: problem.to_owned(), ..Default::default() }, 1_000)
        };
        assert_eq!(health(false, 2_000, ""), CertificateHealth::Expiring);
        assert_eq!(health(false, 2_000 + EXPIRY_WARNING_MS, ""), CertificateHealth::Valid);
        assert_eq!(health(true, 2_000, ""), CertificateHealth::Valid);
        assert_eq!(health(true, 2_000, "refused"), CertificateHealth::OrderFailed);
        assert_eq!(health(false, 2_000, "wrong key"), CertificateHealth::NotServed);
        assert_eq!(health(true, 999, "refused"), CertificateHealth::Expired);
        assert_eq!(health(true, 0, ""), CertificateHealth::Missing);
    }
}
