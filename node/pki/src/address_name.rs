//! The host of a node's advertised address, as a name in its certificate. It is for clients such as curl, which check
//! the host that they connect to. Nodes and `quoratectl` never rely on it.

use crate::{ANY_NODE, authority::OWN_AUTHORITY, certificate::read_all};
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, ServerName};
use std::net::IpAddr;

/// The name that the CA in `authority_pem` adds for a node at `address` (`host:port`), if any.
///
/// INVARIANT: a node chooses its own address, so the name must not be one by which nodes identify each other. Watched by
/// `an_address_cannot_claim_the_name_of_another_node`.
///
/// A CA that the cluster did not create, or a CA that such a one has certified, adds none. Other systems may trust it,
/// and its name constraints may make the whole certificate invalid.
pub(crate) fn of(address: &str, authority_pem: &str) -> Option<ServerName<'static>> {
    let is_own = |der: &CertificateDer<'_>| {
        let Ok((_, certificate)) = x509_parser::parse_x509_certificate(der) else { return false };
        let issuer = certificate.issuer().iter_common_name().next().and_then(|name| name.as_str().ok());
        issuer.is_some_and(|issuer| issuer.starts_with(OWN_AUTHORITY))
    };
    if !read_all(authority_pem).ok()?.iter().all(is_own) {
        return None;
    }
    let (host, _) = address.rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches([']', '.']).to_ascii_lowercase();
    let is_reserved = host.ends_with(ANY_NODE.trim_start_matches("node"));
    if is_reserved || host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified()) {
        return None;
    }
    // Rejects wildcards too.
    ServerName::try_from(host).ok()
}

/// Whether a client that connects to `name` accepts this certificate for it.
pub(crate) fn is_in(name: &ServerName<'_>, der: &CertificateDer<'_>) -> bool {
    ParsedCertificate::try_from(der).is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, name).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        authority::{SigningAuthority, request},
        certificate::names,
    };
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    const NOW: u64 = 1_800_000_000_000;

    fn signed(authority: &SigningAuthority, address: &str) -> CertificateDer<'static> {
        let signed = authority.sign_node_at(&request().unwrap().1, [7; 16], 3, address, NOW).unwrap();
        read_all(&signed.pem).unwrap().remove(0)
    }

    #[test]
    fn a_certificate_names_the_host_of_the_advertised_address() {
        let first = SigningAuthority::create([7; 16], NOW).unwrap();
        let next = first.create_next([7; 16], NOW).unwrap();
        for (address, host) in [("GW.example.:7400", "gw.example"), ("127.0.0.2:1", "127.0.0.2"), ("[::1]:1", "::1")] {
            let host = ServerName::try_from(host).unwrap();
            assert!(is_in(&host, &signed(&first, address)) && is_in(&host, &signed(&next, address)), "{address}");
            assert!(!is_in(&host, &signed(&first, "other.example:7400")));
        }
    }

    #[test]
    fn an_address_cannot_claim_the_name_of_another_node() {
        let authority = SigningAuthority::create([7; 16], NOW).unwrap();
        for host in [
            "node-1.quorate.internal",
            "NODE-1.Quorate.Internal.",
            "[node-1.quorate.internal]",
            "*.quorate.internal",
            "*.example",
            "a b",
            "",
        ] {
            let names = names(&signed(&authority, &format!("{host}:7400")));
            assert_eq!(names, [ANY_NODE, "node-3.quorate.internal"], "{host}");
        }
    }

    #[test]
    fn a_supplied_authority_and_its_successor_certify_no_address() {
        let (key, mut params) = (KeyPair::generate().unwrap(), CertificateParams::default());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let supplied =
            SigningAuthority::from_pem(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap();
        for authority in [&supplied, &supplied.create_next([7; 16], NOW).unwrap()] {
            assert_eq!(names(&signed(authority, "gw.example:7400")).len(), 2);
        }
    }
}
