//! `addresses`: who reports the servers of an upstream, and where they may be. `machine::address_set` stores them.

use crate::{
    document::as_texts,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    link_local::is_link_local,
    read::{DocumentReader, Path},
    tree::YamlNode,
};
use ipnet::IpNet;
use machine::Name;
use serde::Serialize;
use std::net::IpAddr;

/// Each reported address is compared with every network.
const NETWORKS_MAX: usize = 64;

pub(super) const ADDRESSES: FieldTable = FieldTable::new(
    "addresses",
    &[
        FieldSpec::new("operator", Is::Name, "The only operator who may report them.").required(),
        FieldSpec::new("networks", Is::List(&Is::Text), "At most 64 networks that they must lie in.").required(),
    ],
);

/// The operator who reports an upstream's servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AddressReporter {
    /// The operator's name.
    pub operator: Name,
    /// Not empty.
    #[serde(serialize_with = "as_texts")]
    pub networks: Vec<IpNet>,
}

impl AddressReporter {
    /// Whether a server may have this address. Even `0.0.0.0/0` excludes the node's own machine and metadata services.
    #[must_use]
    pub fn allows(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let has =
            |network: &IpNet| network.contains(&address) && (!address.is_loopback() || network.addr().is_loopback());
        !address.is_unspecified() && !is_link_local(address) && self.networks.iter().any(has)
    }
}

impl DocumentReader<'_> {
    /// `addresses: { operator: discovery, networks: [10.1.0.0/16] }`
    pub(super) fn address_source(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<AddressReporter> {
        let fields = self.fields(node, path, &ADDRESSES)?;
        let operator = self.required(&fields, node, path, "operator", Self::name);
        let networks = self.required(&fields, node, path, "networks", |reader, node, path| {
            let before = reader.places.len();
            let networks = reader.list(node, path, |reader, node, path| reader.parsed(node, path, network))?;
            if !(1..=NETWORKS_MAX).contains(&networks.len()) && reader.places.len() == before {
                reader.wrong(node.position, path, format!("must list 1 to {NETWORKS_MAX} networks"));
            }
            Some(networks)
        });
        Some(AddressReporter { operator: operator?, networks: networks? })
    }
}

fn network(text: &str) -> Result<IpNet, String> {
    let network = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    network.map(|network| network.trunc()).map_err(|_| format!("{text:?} is not a network: write 10.1.0.0/16"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_addresses_are_outside_every_wider_network() {
        let allows = |networks: &[&str], address: &str| {
            let networks = networks.iter().map(|text| network(text).unwrap()).collect();
            AddressReporter { operator: Name::new("a").unwrap(), networks }.allows(address.parse().unwrap())
        };
        let all = ["0.0.0.0/0", "::/0"];
        assert!(allows(&all, "10.1.2.3") && allows(&all, "2001:db8::1") && allows(&["127.0.0.0/8"], "127.0.0.2"));
        for local in ["127.0.0.1", "::1", "::ffff:127.0.0.1", "0.0.0.0", "::", "169.254.169.254", "fe80::1"] {
            assert!(!allows(&all, local), "{local}");
        }
        assert!(!allows(&["10.1.0.0/16"], "10.2.0.1"));
    }
}
