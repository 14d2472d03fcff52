//! The operator's files: the resource file, and the certificates and secrets that it and the settings name.

use super::operator::Life;
use data_encoding::HEXLOWER;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod,
    KeyPair, date_time_ymd,
};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt as _, path::Path};

/// The secret with which the test's identity provider signs tokens.
pub const TOKEN_SECRET: &str = "a-secret-of-the-life-test-with-enough-bytes";

/// What varies in the resource file.
#[derive(Debug)]
pub struct Catalog {
    /// The body of the route `/version`. The quota's amount follows from it.
    pub version: u64,
    /// Routes without traffic, which come and go.
    pub extras: BTreeSet<String>,
    /// The HTTPS certificate.
    pub chain: String,
    /// The name of the secret with its key.
    pub key_secret: String,
    authority: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its key, as PEM.
#[derive(Debug)]
pub struct Pair {
    pub chain: String,
    pub key: String,
    pub sha256: String,
}

impl Catalog {
    /// Creates a CA for clients and servers, and writes the files that settings may name.
    pub fn new(files: &Path) -> anyhow::Result<Self> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)?;
        let revoked = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2200, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: Vec::new(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let (revoked, ca) = (revoked.signed_by(&authority)?.pem()?, authority.pem());
        let catalog =
            Self { version: 0, extras: BTreeSet::new(), chain: String::new(), key_secret: String::new(), authority };
        let default = catalog.issue("default.test")?;
        for (name, text) in [
            ("ca.pem", ca.as_str()),
            ("revoked.pem", &revoked),
            ("default.pem", &default.chain),
            ("default.key", &default.key),
            ("webhook.secret", TOKEN_SECRET),
            ("headers", "X-Team: life\n"),
        ] {
            fs::write(files.join(name), text)?;
            fs::set_permissions(files.join(name), fs::Permissions::from_mode(0o600))?;
        }
        Ok(catalog)
    }

    /// A certificate that is valid at every date of a run, because the test's own TLS client has the true date.
    pub fn issue(&self, name: &str) -> anyhow::Result<Pair> {
        let mut params = CertificateParams::new([name.to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let certificate = params.signed_by(&key, &self.authority)?;
        let sha256 = HEXLOWER.encode(&Sha256::digest(certificate.der()));
        Ok(Pair { chain: certificate.pem(), key: key.serialize_pem(), sha256 })
    }
}

impl Life {
    /// Writes `resources.json`.
    pub fn write_resources(&self) -> anyhow::Result<()> {
        let Catalog { version, extras, chain, key_secret, .. } = &self.catalog;
        let mut routes = json!({
            "free": {"paths": ["/free/{*rest}"], "upstream": "shop", "policies": "off"},
            "token": {"paths": ["/token/{*rest}"], "upstream": "shop", "policies": "off", "authenticate": ["token"]},
            "certificate": {
                "paths": ["/certificate/{*rest}"], "upstream": "shop", "policies": "off",
                "authenticate": ["client_certificate"],
            },
            "paid": {"paths": ["/paid/{*rest}"], "upstream": "shop", "policies": "off", "limits": ["monthly"]},
            "cached": {
                "paths": ["/cached"], "upstream": "shop", "policies": "off", "authenticate": ["none"],
                "cache": {"ttl": "1h"},
            },
            "version": {
                "paths": ["/version"], "respond": {"body": version.to_string()}, "policies": "off",
                "authenticate": ["none"],
            },
        });
        for name in extras {
            routes[name] = json!({"paths": [format!("/{name}")], "upstream": "shop", "policies": "off"});
        }
        let own = format!("{}/32", self.site.network.own());
        let resources = json!({
            "upstreams": {"shop": {"targets": [self.backend.url()]}},
            "consumers": {"probe": {}, "robot": {"certificates": ["dns:robot.test"]}},
            "issuers": {"corp": {"issuer": "https://id.test", "audiences": ["shop"], "shared_secret": "secret:tokens"}},
            "certificates": {"shop": {"chain": chain, "key": format!("secret:{key_secret}")}},
            "limits": {"monthly": {
                "quota": format!("{}/month", 10_000 + version % 3 * 10_000), "per": "consumer", "keep_windows": 120,
                "plans": {"pro": {"quota": "90000/month"}},
            }},
            "suspensions": {"guessers": {
                "after": "3/min", "of": ["unauthenticated"], "per": "ip", "for": "1h", "except": {"networks": [own]},
            }},
            "routes": routes,
        });
        Ok(fs::write(self.site.folder.join("resources.json"), resources.to_string())?)
    }
}
