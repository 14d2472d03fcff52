//! Responds to the ACME challenges with which a CA validates a domain before it issues a certificate that the cluster
//! has ordered. A load balancer may send the CA to any node, so the leader writes the responses into the replicated
//! state.

use bytes::Bytes;
use http::{HeaderValue, Response, header};
use machine::Registry;
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, KeyPair};
use resources::{
    acme::{self, ChallengeResponse},
    document::AcmeChallenge,
};
use rustls::{
    ServerConfig,
    crypto::aws_lc_rs,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
    version,
};
use rustls_pki_types::PrivatePkcs8KeyDer;
use std::{collections::HashMap, sync::Arc};

/// The path prefix of HTTP-01 challenges (RFC 8555, section 8.3).
pub(crate) const PATH: &str = "/.well-known/acme-challenge/";
/// The ALPN protocol of TLS-ALPN-01 (RFC 8737). No other client offers it.
pub(crate) const PROTOCOL: &[u8] = b"acme-tls/1";

/// The responses to the pending challenges.
#[derive(Default)]
pub(crate) struct AcmeChallenges {
    /// HTTP-01 responses, by their domain and the token that follows [`PATH`].
    texts: HashMap<(String, String), Bytes>,
    /// Whether a response is served only on its domain. A team chooses its CA, and so the tokens. Otherwise the domains
    /// in `texts` are empty.
    binds_hosts: bool,
    /// `None` if no TLS-ALPN-01 challenge is pending.
    tls: Option<Arc<ServerConfig>>,
}

impl AcmeChallenges {
    pub(crate) fn of(registry: &Registry) -> Self {
        let mut challenges = Self { binds_hosts: registry.has_teams(), ..Self::default() };
        let mut proofs = HashMap::new();
        for answer in acme::challenge_answers(registry) {
            match answer.challenge {
                AcmeChallenge::Http => {
                    let key = challenges.key(&answer.domain, &answer.token);
                    challenges.texts.insert(key, answer.key_authorization.into());
                }
                AcmeChallenge::TlsAlpn => match proof(&answer) {
                    Ok(proof) => drop(proofs.insert(answer.domain, Arc::new(proof))),
                    Err(error) => {
                        tracing::error!(
                            domain = %answer.domain,
                            %error,
                            "cannot create the certificate for an ACME TLS-ALPN challenge"
                        );
                    }
                },
            }
        }
        if !proofs.is_empty() {
            challenges.tls = config(Proofs(proofs)).map(Arc::new).ok();
        }
        challenges
    }

    /// The response to a request for `path`, or `None` if the path is not a pending challenge.
    pub(crate) fn answer(&self, host: &str, path: &str) -> Option<Response<Bytes>> {
        let text = self.texts.get(&self.key(host, path.strip_prefix(PATH)?))?;
        let mut response = Response::new(text.clone());
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        Some(response)
    }

    fn key(&self, host: &str, token: &str) -> (String, String) {
        (if self.binds_hosts { host.to_ascii_lowercase() } else { String::new() }, token.to_owned())
    }

    /// The TLS configuration for a client that offers [`PROTOCOL`].
    pub(crate) fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.tls.clone()
    }
}

/// The TLS-ALPN-01 challenge certificates, by domain.
#[derive(Debug)]
struct Proofs(HashMap<String, Arc<CertifiedKey>>);

impl ResolvesServerCert for Proofs {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.get(&hello.server_name()?.to_ascii_lowercase()).cloned()
    }
}

/// Creates a certificate for the domain that holds a digest of the key authorization. Each node creates its own,
/// because the CA checks only the digest.
fn proof(answer: &ChallengeResponse) -> Result<CertifiedKey, String> {
    let digest = ::aws_lc_rs::digest::digest(&::aws_lc_rs::digest::SHA256, answer.key_authorization.as_bytes());
    let mut params = CertificateParams::new([answer.domain.clone()]).map_err(|error| error.to_string())?;
    params.distinguished_name = DistinguishedName::new();
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest.as_ref())];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
    let certificate = params.self_signed(&key).map_err(|error| error.to_string())?;
    let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let key = aws_lc_rs::default_provider().key_provider.load_private_key(key).map_err(|error| error.to_string())?;
    // Skips the usual certificate checks: the extension is critical, and only CAs understand it.
    Ok(CertifiedKey::new(vec![certificate.into()], key))
}

/// The TLS configuration for challenges. It never requests a client certificate, whatever the listener requires.
fn config(proofs: Proofs) -> Result<ServerConfig, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&version::TLS13, &version::TLS12])?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(proofs));
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.send_tls13_tickets = 0;
    Ok(config)
}
