//! Addresses that upstreams may not use unless a node's settings allow it: link-local addresses and cloud metadata
//! services. Permission to write routes must not give access to the credentials of the machines that the nodes run on.

use super::{Diagnostic, ResourceFile, document::Resource};
use connections::client_network::translated;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use url::Host;

/// Metadata services that are not link-local: Azure (WireServer), Alibaba Cloud and Oracle Cloud.
const METADATA_IPV4: [Ipv4Addr; 3] =
    [Ipv4Addr::new(168, 63, 129, 16), Ipv4Addr::new(100, 100, 100, 200), Ipv4Addr::new(192, 0, 0, 192)];
/// IPv6 metadata services, by their first 32 bits: AWS (`fd00:ec2::254`) and Google Cloud (`fd20:ce::254`).
const METADATA_IPV6: [[u16; 2]; 2] = [[0xfd00, 0x0ec2], [0xfd20, 0x00ce]];

/// Whether an address, in any notation, is link-local or belongs to a metadata service.
pub fn is_link_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => is_link_local_v4(address),
        IpAddr::V6(address) => {
            let [first, second, ..] = address.segments();
            address.is_unicast_link_local()
                || METADATA_IPV6.contains(&[first, second])
                || embedded(address).is_some_and(is_link_local_v4)
        }
    }
}

/// Finds the targets in a resource file that nodes connect to only if their settings allow it. The addresses behind a
/// name are unknown until it is resolved, and are checked then.
pub fn targets(file: &ResourceFile) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for ((resource_kind, name), resource) in &file.resources {
        let Resource::Upstream(upstream) = resource else { continue };
        for (field, target) in upstream.target_fields() {
            // Parse like a resolver: 2852039166 and 0xa9fea9fe are addresses.
            let is_refused = match Host::parse(&target.host) {
                Ok(Host::Ipv4(address)) => is_link_local(address.into()),
                Ok(Host::Ipv6(address)) => is_link_local(address.into()),
                Ok(Host::Domain(_)) | Err(_) => false,
            };
            if is_refused {
                let message = format!(
                    "{target} is link-local or a cloud's metadata service, where the credentials of the node's machine can be \
                     read: nodes connect to it only with gateway.link_local_upstreams = true in their settings"
                );
                found.push(file.place(*resource_kind, name, &field, None, message));
            }
        }
    }
    found
}

fn is_link_local_v4(address: Ipv4Addr) -> bool {
    address.is_link_local() || METADATA_IPV4.contains(&address)
}

/// The IPv4 address embedded in an IPv6 address: by a translator (RFC 6052), or in the legacy form `::192.0.2.1`.
fn embedded(address: Ipv6Addr) -> Option<Ipv4Addr> {
    translated(address).or_else(|| address.to_ipv4())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_local_targets_are_reported_with_their_positions() {
        let text = "upstreams:
  u: { targets: ['http://10.0.0.5', 'http://169.254.169.254', 'http://[::ffff:a9fe:a9fe]:80', 'https://0xa9fea9fe'] }
  v: { targets: ['http://example.com', 'http://2852039166'] }
  w: { targets: ['http://example.com'], backup_targets: ['http://169.254.0.1'] }";
        let file = crate::parse("f.yaml", text).unwrap();
        let places: Vec<String> =
            targets(&file).iter().map(|place| format!("{}:{}", place.line, place.field)).collect();
        let expected = [
            "2:upstreams.u.targets[1]",
            "2:upstreams.u.targets[2]",
            "2:upstreams.u.targets[3]",
            "3:upstreams.v.targets[1]",
            "4:upstreams.w.backup_targets[0]",
        ];
        assert_eq!(places, expected);
    }

    #[test]
    fn metadata_services_are_known_in_every_form() {
        for (address, expected) in [
            ("169.254.169.254", true),
            ("169.254.170.2", true),
            ("::ffff:169.254.169.254", true),
            ("::ffff:a9fe:a9fe", true),
            ("::169.254.169.254", true),
            ("64:ff9b::169.254.169.254", true),
            ("168.63.129.16", true),
            ("fe80::1", true),
            ("fd00:ec2::254", true),
            ("fd20:ce::254", true),
            ("10.0.0.5", false),
            ("127.0.0.1", false),
            ("::1", false),
            ("fd00::1", false),
            ("2001:db8::169.254.169.254", false),
        ] {
            assert_eq!(is_link_local(address.parse().unwrap()), expected, "{address}");
        }
    }
}
