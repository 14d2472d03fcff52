//! Checks of listeners against each other, and against the routes and certificates that name them. Whether a node can
//! bind a port shows only when it tries.

use super::{Callers, Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceKind,
    document::{CertificateDocument, LISTENERS_MAX, ListenerDocument, Resource},
    kind::listener::DEFAULT_NAME,
};
use machine::{Name, resource::Kind};
use std::collections::{BTreeMap, BTreeSet};

impl ResourceSet {
    /// All readable certificates.
    pub(super) fn certificates(&self) -> impl Iterator<Item = (&Name, &CertificateDocument)> {
        self.of_kind(Kind::Certificate).filter_map(|(name, resource)| match resource {
            Ok(Resource::Certificate(certificate)) => Some((name, certificate)),
            _ => None,
        })
    }

    pub(super) fn check_ports(&self, callers: &impl Callers, findings: &mut Findings) {
        let listeners = self.of_kind(Kind::Listener).filter_map(|(name, resource)| match resource {
            Ok(Resource::Listener(listener)) => Some((name, listener)),
            _ => None,
        });
        let listeners: BTreeMap<&Name, &ListenerDocument> = listeners.collect();
        check_each(&listeners, callers, findings);
        let of_routes = self.routes().map(|(name, route)| (Kind::Route, name, &route.listeners));
        let of_certificates = self.certificates().map(|(name, it)| (Kind::Certificate, name, it.listeners()));
        let mut with_certificate = BTreeSet::new();
        for (kind, name, list) in of_routes.chain(of_certificates) {
            for (field, listener) in list.documents() {
                if !self.has(Kind::Listener, listener) {
                    findings.missing(kind, name, &field, format!("unknown listener {listener:?}"));
                } else if kind == Kind::Certificate {
                    with_certificate.insert(listener);
                    if listeners.get(listener).is_some_and(|it| !it.tls) {
                        let message = format!("the listener {listener:?} presents no certificate: give it `tls: true`");
                        let other = Some((ResourceKind::Document(Kind::Listener), listener.clone()));
                        findings.errors.push(Finding { other, ..finding(kind, name, &field, message) });
                    }
                }
            }
        }
        let presented: BTreeSet<(&Name, &Name)> = (self.certificates())
            .flat_map(|(name, it)| it.listeners().documents().map(move |(_, listener)| (listener, name)))
            .collect();
        for (name, listener) in &listeners {
            for certificate in listener.hosts.values().flatten().filter(|it| !presented.contains(&(*name, *it))) {
                let message = format!("no certificate {certificate:?} has `listeners: [{name}]`");
                findings.missing(Kind::Listener, name, "hosts", message);
            }
        }
        for (name, _) in listeners.iter().filter(|(name, it)| it.tls && !with_certificate.contains(**name)) {
            let message = format!(
                "no certificate has `listeners: [{name}]`, so handshakes fail on nodes without certificate files"
            );
            findings.warning(Kind::Listener, name, "tls", message);
        }
    }
}

fn check_each(listeners: &BTreeMap<&Name, &ListenerDocument>, callers: &impl Callers, findings: &mut Findings) {
    // Stored listeners come first, so that the errors are those of the file.
    let mut ordered = Vec::from_iter(listeners);
    ordered.sort_by_key(|(name, _)| callers.names(Kind::Listener, name));
    if let Some((name, _)) = ordered.get(LISTENERS_MAX) {
        let message = format!("too many listeners: {} (maximum {LISTENERS_MAX})", ordered.len());
        findings.error(Kind::Listener, name, "", message);
    }
    let mut by_port = BTreeMap::new();
    for (name, listener) in ordered {
        if name.as_str() == DEFAULT_NAME {
            let message = "this name stands for the ports of the node's settings: choose another";
            findings.error(Kind::Listener, name, "", message.to_owned());
        }
        if let Some(other) = by_port.insert(listener.port, name) {
            let message = format!("the listener {other:?} also has the port {}: choose another", listener.port);
            findings.error(Kind::Listener, name, "port", message);
        }
    }
}
