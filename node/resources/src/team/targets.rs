//! The addresses that a team's resources may make a node contact. A name is checked twice: when a resource is planned,
//! and after each lookup, because the team may control its DNS records.

use crate::{document::TeamDocument, link_local::is_link_local, pattern::HostPattern};
use ipnet::IpNet;
use machine::{Name, Registry, resource::Kind};
use std::{fmt, net::IpAddr};
use url::Host;

/// One entry of a team's `targets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TeamTarget {
    /// A name, or all names below a domain.
    Name(HostPattern),
    /// A network.
    Network(IpNet),
}

/// What the resources of one team may reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TeamTargets {
    team: Name,
    targets: Vec<TeamTarget>,
}

impl TeamTarget {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let network = text.parse::<IpNet>().ok().or_else(|| address_in(text).map(IpNet::from));
        let target = network.map(|network| Self::Network(network.trunc()));
        target.or_else(|| HostPattern::new(text).ok().map(Self::Name)).ok_or_else(|| {
            format!("{text:?} is neither a name nor a network: write *.shop.internal or 10.1.0.0/16, without a port")
        })
    }
}

impl fmt::Display for TeamTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(pattern) => pattern.fmt(f),
            Self::Network(network) => network.fmt(f),
        }
    }
}

impl TeamTargets {
    /// The targets of the team that owns a document. `None` if no team owns it, so that it may reach anything.
    #[must_use]
    pub fn of(registry: &Registry, kind: Kind, name: &Name) -> Option<Self> {
        let team = registry.team_of_document(kind, name)?;
        Some(Self::new(team, &super::territory(registry, team)))
    }

    pub(crate) fn new(team: &Name, document: &TeamDocument) -> Self {
        Self { team: team.clone(), targets: document.targets.clone() }
    }

    /// Checks the host of a URL: a name, or an address in any notation.
    ///
    /// # Errors
    /// Why it is outside the team's targets, for an operator.
    pub fn check_host(&self, host: &str) -> Result<(), String> {
        let is_inside = match address_in(host) {
            Some(address) => self.networks().any(|network| network.contains(&address)),
            None => {
                let name = HostPattern::Exact(host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase());
                self.targets.iter().any(|target| matches!(target, TeamTarget::Name(own) if own.covers(&name)))
            }
        };
        if is_inside { Ok(()) } else { Err(format!("{host} is outside {self}")) }
    }

    /// Checks a host, and an address that it has resolved to. If the team has networks, the address must be in one.
    /// Otherwise any address will do but those of the node's own machine, which only `localhost` may have.
    ///
    /// # Errors
    /// Why it is outside the team's targets, for an operator.
    pub fn check_resolved(&self, host: &str, address: IpAddr) -> Result<(), String> {
        self.check_host(host)?;
        let address = address.to_canonical();
        let is_local = address.is_loopback() || address.is_unspecified() || is_link_local(address);
        let is_inside = match self.networks().next() {
            Some(_) => self.networks().any(|network| network.contains(&address)),
            None => !is_local || host.eq_ignore_ascii_case("localhost"),
        };
        if is_inside { Ok(()) } else { Err(format!("{host} has the address {address}, which is outside {self}")) }
    }

    fn networks(&self) -> impl Iterator<Item = &IpNet> {
        self.targets.iter().filter_map(|target| match target {
            TeamTarget::Network(network) => Some(network),
            TeamTarget::Name(_) => None,
        })
    }
}

/// `the targets of the team shop (*.shop.internal, 10.1.0.0/16)`
impl fmt::Display for TeamTargets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the targets of the team {} ({})", self.team, crate::plan::boundary::listed(&self.targets))
    }
}

/// Parses like a resolver: 2130706433 and 0x7f000001 are addresses.
fn address_in(host: &str) -> Option<IpAddr> {
    let address = match Host::parse(host) {
        Ok(Host::Ipv4(address)) => address.into(),
        Ok(Host::Ipv6(address)) => address.into(),
        Ok(Host::Domain(_)) | Err(_) => host.parse::<IpAddr>().ok()?,
    };
    Some(address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets(texts: &[&str]) -> TeamTargets {
        let targets = texts.iter().map(|text| TeamTarget::parse(text).unwrap()).collect();
        TeamTargets { team: Name::new("shop").unwrap(), targets }
    }

    #[test]
    fn a_host_is_checked_in_every_notation() {
        let shop = targets(&["*.shop.internal", "10.1.0.0/16", "2001:db8::1"]);
        for inside in
            ["a.shop.internal", "A.b.SHOP.internal.", "10.1.2.3", "0x0a010203", "[::ffff:10.1.0.1]", "[2001:db8::1]"]
        {
            assert_eq!(shop.check_host(inside), Ok(()), "{inside}");
        }
        for outside in
            ["shop.internal", "ashop.internal", "a.shop.internal.example", "10.2.0.1", "2130706433", "[::1]", ""]
        {
            assert!(shop.check_host(outside).is_err(), "{outside}");
        }
    }

    #[test]
    fn a_name_must_resolve_into_the_networks() {
        let resolves =
            |shop: &TeamTargets, host, address: &str| shop.check_resolved(host, address.parse().unwrap()).is_ok();
        let shop = targets(&["*.shop.internal", "10.1.0.0/16"]);
        assert!(resolves(&shop, "a.shop.internal", "::ffff:10.1.0.1"));
        assert!(!resolves(&shop, "a.shop.internal", "10.2.0.1"));
        assert!(!resolves(&shop, "billing.internal", "10.1.0.1"));
        let names = targets(&["*.shop.internal", "localhost"]);
        assert!(resolves(&names, "a.shop.internal", "10.2.0.1") && resolves(&names, "localhost", "::1"));
        for local in ["127.0.0.1", "::1", "0.0.0.0", "169.254.169.254"] {
            assert!(!resolves(&names, "a.shop.internal", local), "{local}");
        }
    }
}
