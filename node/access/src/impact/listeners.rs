//! Notes on the edits of listeners. The other comparisons know a listener by its name, but its clients know it by its port.

use super::listed;
use machine::Name;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::{ListenerName, Method},
};

/// A note for each listener that takes connections which it did not take before.
pub(super) fn gains(old: &Compiled, new: &Compiled) -> Vec<String> {
    let notes = new.listeners.iter().filter_map(|(name, is)| {
        let port = is.port;
        let change = match old.listeners.iter().find(|(_, was)| was.port == port) {
            Some((former, _)) if former != name => format!("port {port} passes from the listener {former} to {name}"),
            Some((_, was)) if was.tls != is.tls => {
                format!("the listener {name} now takes connections {}", with_tls(is.tls))
            }
            Some((_, was)) if was.client_ca == is.client_ca => return None,
            // Fewer clients complete the handshake, but their certificates begin to identify consumers.
            Some((_, was)) if was.client_ca.is_none() => {
                let routes = routes_of(new, name, takes_certificates)?;
                return Some(format!(
                    "the listener {name} gets a `client_ca`: clients of port {port} may gain {routes}"
                ));
            }
            Some(_) if is.client_ca.is_some() => format!("the listener {name} has another `client_ca`"),
            Some(_) => format!("the listener {name} no longer has a `client_ca`"),
            // The routes of a new listener are new or edited, so they are compared.
            None if old.listeners.iter().all(|(other, _)| other != name) => return None,
            None => format!("the listener {name} moves to port {port}"),
        };
        Some(format!("{change}: clients of port {port} may gain {}", routes_of(new, name, |_| true)?))
    });
    notes.collect()
}

/// A note for each listener that no longer takes the connections of its clients.
pub(super) fn rejections(old: &Compiled, new: &Compiled) -> Vec<String> {
    let notes = old.listeners.iter().filter(|listener| !new.listeners.contains(listener)).filter_map(|(name, was)| {
        let mut counts: fn(&CompiledRoute) -> bool = |_| true;
        let cause = match new.listeners.iter().find(|(_, is)| is.port == was.port) {
            None => "the port closes".to_owned(),
            Some((_, is)) if is.tls != was.tls => format!("it now takes connections {}", with_tls(is.tls)),
            Some((other, _)) if other != name => format!("it passes to the listener {other}"),
            Some((_, is)) if is.client_ca == was.client_ca => return None,
            Some((_, is)) if is.client_ca.is_none() => {
                counts = takes_certificates;
                "the certificates of its `client_ca` may identify no consumer".to_owned()
            }
            Some(_) => "they need a certificate from a new `client_ca`".to_owned(),
        };
        Some(format!("clients of port {} may lose {}, because {cause}", was.port, routes_of(old, name, counts)?))
    });
    notes.collect()
}

const fn with_tls(tls: bool) -> &'static str {
    if tls { "with TLS" } else { "without TLS" }
}

fn takes_certificates(route: &CompiledRoute) -> bool {
    route.authenticate.methods().iter().any(|method| method.each().contains(&Method::ClientCertificate))
}

/// `None` if the listener serves no route that counts.
fn routes_of(state: &Compiled, listener: &Name, counts: fn(&CompiledRoute) -> bool) -> Option<String> {
    let listener = ListenerName::new(listener.clone());
    let served = state.routes.iter().filter(|route| route.written().listeners.has(&listener) && counts(route));
    let mut names = Vec::from_iter(served.map(|route| route.name.to_string()));
    // Indexes differ between nodes.
    names.sort();
    let noun = if names.len() == 1 { "route" } else { "routes" };
    Some(format!("the {noun} {}", listed(names.into_iter())?))
}
