//! Finds advertised addresses that their listener cannot serve. These are warnings, because a proxy or an address
//! translation may stand between the two. No name is looked up.

use super::{ListenerSettings, NodeConfig};
use std::net::SocketAddr;

/// Each setting whose address does not reach its listener, with the cause and the remedy.
#[must_use]
pub fn unserved_addresses(settings: &NodeConfig) -> Vec<(&'static str, String)> {
    let tls = settings.gateway.tls.as_ref().and_then(|tls| tls.listener.as_ref());
    let listeners = [
        ("cluster.advertise", Some(&settings.cluster)),
        ("gateway.advertise", settings.gateway.plain.as_ref()),
        ("gateway_tls.advertise", tls),
        ("ops.advertise", settings.ops.as_ref()),
        ("console.advertise", settings.console.as_ref()),
    ];
    listeners.into_iter().filter_map(|(setting, listener)| Some((setting, mismatch(setting, listener?)?))).collect()
}

fn mismatch(setting: &str, ListenerSettings { bind, advertise }: &ListenerSettings) -> Option<String> {
    let (own, port) = (bind.ip().to_canonical(), bind.port());
    let advertised = advertise.parse::<SocketAddr>().ok().map(|address| address.ip().to_canonical());
    let host = advertise.rsplit_once(':').map_or("", |(host, _)| host).trim_end_matches('.').to_ascii_lowercase();
    let is_local = advertised.map_or(host == "localhost" || host.ends_with(".localhost"), |ip| ip.is_loopback());
    let accepted = match advertised {
        // A listener on `[::]` accepts IPv4 too.
        _ if own.is_ipv6() && own.is_unspecified() => return None,
        Some(ip) if ip.is_ipv6() != own.is_ipv6() && own.is_ipv4() => "IPv4",
        Some(ip) if ip.is_ipv6() != own.is_ipv6() => "IPv6",
        _ if own.is_unspecified() => return None,
        _ if own.is_loopback() && !is_local => "connections from this machine",
        Some(ip) if is_local && ip != own => "connections to that address",
        None if is_local && !own.is_loopback() => "connections to that address",
        _ => return None,
    };
    let wider = if advertised.is_some_and(|ip| ip.is_ipv6()) { "[::]" } else { "0.0.0.0" };
    let bind_setting = setting.replace("advertise", "bind");
    Some(format!(
        "{advertise} does not reach the listener on {bind}, which accepts only {accepted}: set {bind_setting} to \
         \"{wider}:{port}\", or advertise an address that it serves"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_cannot_reach_the_listener_is_reported() {
        for (bind, served, unserved) in [
            ("0.0.0.0", "10.0.0.1 127.0.0.1 node.test [::ffff:10.0.0.1]", "[2001:db8::1] [::1]"),
            ("[::]", "10.0.0.1 [2001:db8::1] node.test", ""),
            ("127.0.0.1", "127.0.0.1 localhost a.localhost", "10.0.0.1 node.test 127.0.0.2 [::1]"),
            ("10.0.0.1", "10.0.0.1 192.0.2.1 node.test", "127.0.0.1 localhost [2001:db8::1]"),
            ("[2001:db8::1]", "[2001:db8::1] [2001:db8::2] node.test", "10.0.0.1 [::1]"),
        ] {
            for (hosts, is_reported) in [(served, false), (unserved, true)] {
                for host in hosts.split_whitespace() {
                    let listener =
                        ListenerSettings { bind: format!("{bind}:1").parse().unwrap(), advertise: format!("{host}:2") };
                    assert_eq!(mismatch("ops.advertise", &listener).is_some(), is_reported, "{host} for {bind}");
                }
            }
        }
    }
}
