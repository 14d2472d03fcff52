//! Test certificates: a CA, the node and operator certificates that it signs, and the contexts that hold them.

use crate::Bench;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, PublicKeyData, date_time_ymd,
};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The fingerprint by which a context identifies a voter's key.
pub fn fingerprint(key: &KeyPair) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &key.subject_public_key_info());
    hex::encode(digest)
}

/// A test CA.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA certificate.
    pub pem: String,
}

impl Authority {
    pub fn new(name: &str) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Issues a certificate. Returns it and its private key, both as PEM.
    fn signed(&self, mut params: CertificateParams, usage: ExtendedKeyUsagePurpose) -> (String, String) {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        params.extended_key_usages = vec![usage];
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Signs a client's certificate request. Fails the test if the request was not signed by its own key.
    pub fn certify(&self, request: &str) -> String {
        let mut request = CertificateSigningRequestParams::from_pem(request).unwrap();
        request.params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        request.signed_by(&self.issuer).unwrap().pem()
    }

    /// A node's TLS server configuration, which requires an operator certificate, and the fingerprint of the node's
    /// key.
    pub fn node(&self) -> (Arc<ServerConfig>, String) {
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.pem.as_bytes()).unwrap()).unwrap();
        let clients = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
        let params = CertificateParams::new(vec!["node.quorate.internal".to_owned()]).unwrap();
        let (certificate, key) = self.signed(params, ExtendedKeyUsagePurpose::ServerAuth);
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap())
            .with_single_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
                PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
            )
            .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        (Arc::new(config), fingerprint(&KeyPair::from_pem(&key).unwrap()))
    }

    /// Writes an operator context with a certificate from this CA. The context trusts the CA certificates in `trusted`.
    pub fn context(&self, dir: &Path, trusted: &str, endpoints: &[String]) -> PathBuf {
        self.context_with(CertificateParams::default(), dir, trusted, endpoints)
    }

    /// Writes a context whose certificate is due for renewal, because most of its lifetime has passed.
    pub fn old_context(&self, dir: &Path, endpoints: &[String]) -> PathBuf {
        let mut params = CertificateParams::default();
        (params.not_before, params.not_after) = (date_time_ymd(1975, 1, 1), date_time_ymd(2045, 1, 1));
        self.context_with(params, dir, &self.pem, endpoints)
    }

    fn context_with(&self, mut params: CertificateParams, dir: &Path, trusted: &str, endpoints: &[String]) -> PathBuf {
        params.distinguished_name.push(DnType::CommonName, "admin");
        let (certificate, key) = self.signed(params, ExtendedKeyUsagePurpose::ClientAuth);
        let path = dir.join("context.toml");
        let text = format!(
            "cluster = 'c0ffee'\noperator = 'admin'\nendpoints = {endpoints:?}\nca_pem = '''\n{trusted}'''\n\
             certificate_pem = '''\n{certificate}'''\nkey_pem = '''\n{key}'''\n"
        );
        std::fs::write(&path, text).unwrap();
        path
    }
}

/// Adds the key fingerprints of voters to the context.
pub fn know(bench: &Bench, voters: &[String]) {
    let text = std::fs::read_to_string(bench.path("context.toml")).unwrap();
    bench.write("context.toml", &format!("# Ours\nvoters = {voters:?}\n{text}"));
}

/// The voters that the context knows.
pub fn known(bench: &Bench) -> Vec<String> {
    let text = std::fs::read_to_string(bench.path("context.toml")).unwrap();
    let table: toml::Table = toml::from_str(&text).unwrap();
    table["voters"].as_array().unwrap().iter().map(|voter| voter.as_str().unwrap().to_owned()).collect()
}
