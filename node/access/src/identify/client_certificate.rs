//! Client certificates as identities: a consumer lists the names or fingerprints of its certificates. The TLS handshake
//! has already verified that the certificate chains to a trusted CA and that the client holds its key.
//!
//! Any trusted CA can sign any name. So if the node trusts several roots, a name counts only under the CA that the
//! consumer lists with it: `ca:SHA256/dns:orders.example`.

use super::{Caller, CredentialRef, Identity, ProvenCredential, Unidentified};
use crate::decide::Rules;
use machine::{Name, View, Wall};
use reasons::Reason;
use resources::{
    certificate_identity::{lacks_authority, under_authority, with_lowercase_domain},
    compile::{Compiled, CompiledRoute},
    document::Method,
};
use sha2::{Digest, Sha256};
use std::{iter, sync::Arc};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// Maximum number of alternative names read from a certificate. Further names identify no consumer.
const NAMES_MAX: usize = 16;

/// The identity data in a client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The subject, in RFC 4514 format.
    pub subject: String,
    /// The names that a consumer may list, most specific first: `sha256:…`, then the alternative names (`uri:…`,
    /// `dns:…`, `email:…`), then `cn:…` if there is exactly one common name. See also [`Self::under`].
    pub names: Vec<String>,
    /// Whether the node also trusts another root than the certificate's.
    pub has_several_roots: bool,
    /// SHA-256 of the certificate.
    pub sha256: [u8; 32],
    /// When the certificate expires.
    pub not_after: Wall,
}

impl ClientCertificate {
    /// Parses a DER certificate. Does not check whether it is trusted.
    ///
    /// # Errors
    /// The bytes are not a valid certificate.
    pub fn read(der: &[u8]) -> Result<Self, String> {
        let (_, parsed) = X509Certificate::from_der(der).map_err(|error| error.to_string())?;
        let alternative = parsed.subject_alternative_name().map_err(|error| error.to_string())?;
        let alternative = alternative.map_or(&[][..], |extension| &extension.value.general_names);
        let uris =
            || alternative.iter().filter_map(|name| if let GeneralName::URI(uri) = name { Some(uri) } else { None });
        // A SPIFFE id must be the only URI (X.509-SVID, section 2). With several, the certificate's owner is ambiguous.
        let is_ambiguous = uris().count() > 1 && uris().any(|uri| is_spiffe_id(uri));
        let alternative = alternative.iter().filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(format!("dns:{}", name.to_ascii_lowercase())),
            GeneralName::URI(uri) if !is_ambiguous => Some(format!("uri:{uri}")),
            GeneralName::RFC822Name(address) => Some(format!("email:{address}")),
            _ => None,
        });
        let sha256: [u8; 32] = Sha256::digest(der).into();
        let fingerprint = data_encoding::HEXLOWER.encode(&sha256);
        // A stored consumer may list an address in the certificate's own spelling.
        let alternative = alternative.take(NAMES_MAX).flat_map(|name| [name.clone(), with_lowercase_domain(&name)]);
        let mut names: Vec<String> = iter::once(format!("sha256:{fingerprint}")).chain(alternative).collect();
        names.dedup();
        let mut common = parsed.subject().iter_common_name().map(|name| name.as_str());
        if let (Some(Ok(name)), None) = (common.next(), common.next()) {
            names.push(format!("cn:{name}"));
        }
        let not_after = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or_default();
        Ok(Self {
            subject: parsed.subject().to_string(),
            names,
            has_several_roots: false,
            sha256,
            not_after: Wall(not_after.saturating_mul(1000)),
        })
    }

    /// Drops the common name, so that only the other names identify the client. Used when the CA may not sign for
    /// arbitrary common names.
    pub fn forget_common_name(&mut self) {
        self.names.retain(|name| !name.starts_with("cn:"));
    }

    /// Adds, after each name, that name under each of the CAs above the certificate.
    #[must_use]
    pub fn under(self, authorities: &[[u8; 32]], has_several_roots: bool) -> Self {
        let authorities: Vec<_> = authorities.iter().map(|sha256| data_encoding::HEXLOWER.encode(sha256)).collect();
        let mut names = Vec::new();
        for name in &self.names {
            names.push(name.clone());
            names.extend(authorities.iter().filter(|_| lacks_authority(name)).map(|it| under_authority(it, name)));
        }
        Self { names, has_several_roots, ..self }
    }

    /// The names that count, and that a consumer lists.
    pub fn listed_names(&self, compiled: &Compiled) -> impl Iterator<Item = &str> {
        self.valid_names().filter(|name| compiled.consumers_by_certificate.get(name).is_some())
    }

    /// What a consumer that lists one of its names without a CA must list instead.
    pub(crate) fn name_to_list(&self, compiled: &Compiled) -> Option<&String> {
        self.names.iter().skip_while(|name| compiled.consumers_by_certificate.get(name).is_none()).nth(1)
    }

    fn valid_names(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str).filter(|name| !(self.has_several_roots && lacks_authority(name)))
    }
}

fn is_spiffe_id(uri: &str) -> bool {
    uri.get(..7).is_some_and(|scheme| scheme.eq_ignore_ascii_case("spiffe:"))
}

/// Finds the consumer that lists the client's certificate.
pub(super) fn identify(
    rules: &Rules<'_>,
    route: &CompiledRoute,
    shown: Option<&Arc<ClientCertificate>>,
    now: impl Fn() -> Wall,
) -> Result<Identity, Unidentified> {
    let shown = shown.ok_or(Reason::NoCredential)?;
    let owners = &rules.compiled.consumers_by_certificate;
    let Some(consumer) = shown.valid_names().find_map(|name| owners.get(name)) else {
        let is_listed = shown.name_to_list(rules.compiled).is_some();
        return Err(if is_listed { Reason::CertificateWithoutCa } else { Reason::UnknownCertificate }.into());
    };
    let consumer = if rules.compiled.has_teams() { accepted_consumer(rules, route, shown)? } else { consumer };
    let caller = check(rules.view, shown, consumer, now())?;
    let listed = ListedCertificate { certificate: Arc::clone(shown), consumer: consumer.clone() };
    Ok(Identity { caller, credential: CredentialRef::Other(Arc::new(listed)) })
}

/// The first consumer that lists a certificate and that the route accepts. One without a team comes first, then that of the
/// route's team. Another could otherwise take its place by listing a more specific name.
fn accepted_consumer<'c>(
    &Rules { compiled, .. }: &Rules<'c>,
    route: &CompiledRoute,
    shown: &ClientCertificate,
) -> Result<&'c Name, Reason> {
    let listing = shown.valid_names().flat_map(|name| compiled.consumers_by_certificate.all(name).iter().rev());
    let accepted = listing.filter(|consumer| compiled.accepts_consumer(route, consumer));
    let rank = |consumer: &&Name| compiled.team_of_consumer(consumer).map(|team| route.is_guest(Some(team)));
    accepted.min_by_key(rank).ok_or(Reason::OtherTeamCertificate)
}

/// A certificate, and the consumer that lists it.
#[derive(Debug)]
struct ListedCertificate {
    certificate: Arc<ClientCertificate>,
    consumer: Name,
}

impl ProvenCredential for ListedCertificate {
    fn method(&self) -> Method {
        Method::ClientCertificate
    }

    fn consumer(&self) -> &Name {
        &self.consumer
    }

    fn not_after(&self) -> Option<Wall> {
        Some(self.certificate.not_after)
    }

    fn still_holds(&self, view: &View, now: Wall) -> bool {
        check(view, &self.certificate, &self.consumer, now).is_ok()
    }
}

/// Checks that a certificate is still valid for a consumer.
fn check(view: &View, certificate: &ClientCertificate, consumer: &Name, now: Wall) -> Result<Caller, Reason> {
    if view.registry.is_certificate_revoked(&certificate.sha256) {
        return Err(Reason::RevokedCertificate);
    }
    if now >= certificate.not_after {
        return Err(Reason::ExpiredCertificate);
    }
    match view.registry.consumers.get(consumer) {
        Some(consumer) if !certificate.valid_names().any(|name| consumer.certificates.contains(name)) => {
            Err(Reason::UnknownCertificate)
        }
        Some(consumer) if consumer.enabled => Ok(Caller::Consumer(Arc::clone(consumer))),
        _ => Err(Reason::DisabledConsumer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_needs_its_ca_only_with_several_roots() {
        let under_ca = format!("ca:{}/dns:a", "00".repeat(32));
        for (has_several_roots, counts) in [(false, true), (true, false)] {
            let names = vec!["sha256:1".to_owned(), "dns:a".to_owned()];
            let read = ClientCertificate {
                subject: String::new(),
                names,
                has_several_roots: false,
                sha256: [1; 32],
                not_after: Wall(0),
            };
            let shown = read.under(&[[0; 32]], has_several_roots);
            let expected = ["sha256:1"].into_iter().chain(counts.then_some("dns:a")).chain([under_ca.as_str()]);
            assert!(shown.valid_names().eq(expected), "{has_several_roots}");
        }
    }
}
