//! Certificates for the HTTPS listener. They are either uploaded, or ordered and renewed by the cluster itself (ACME,
//! RFC 8555). The results of orders are in [`crate::acme`].

use crate::{
    document::{ListenerList, SecretReference},
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path},
    tree::YamlNode,
};
use rustls::server::ParsedCertificate;
use rustls_pki_types::{CertificateDer, DnsName};
use serde::{Deserialize, Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;

/// Let's Encrypt.
const DIRECTORY: &str = "https://acme-v02.api.letsencrypt.org/directory";
/// Maximum names in one certificate: the limit of Let's Encrypt.
const DOMAINS_MAX: usize = 100;
/// Maximum total bytes of the names. The certificate and its chain must fit in a secret.
const DOMAIN_BYTES_MAX: usize = 3 * 1024;
/// Maximum length of a profile's name or a key's identifier.
const IDENTIFIER_BYTES_MAX: usize = 256;

pub(crate) const CERTIFICATE: FieldTable = FieldTable::new(
    "certificate",
    &[
        FieldSpec::new("chain", Is::Pem, "An uploaded chain in PEM, or `{ file: chain.pem }`."),
        FieldSpec::new("key", Is::Secret, "The private key of an uploaded chain."),
        FieldSpec::new("acme", Is::Table(&ACME), "Orders the certificate from a CA, instead of `chain` and `key`."),
        super::listener::LISTENERS_FIELD,
    ],
);

pub(crate) const ACME: FieldTable = FieldTable::new(
    "acme",
    &[
        FieldSpec::new("domains", Is::List(&Is::Text), "The names in the certificate, at most 100, without wildcards.")
            .required(),
        FieldSpec::new("terms_agreed", Is::Switch, "Must be `true`: you agree to the CA's terms of service.")
            .required(),
        FieldSpec::new("directory", Is::Text, "The URL of the CA's ACME directory.").or("Let's Encrypt"),
        FieldSpec::new("contact", Is::Text, "An e-mail address to give the CA."),
        FieldSpec::new("challenge", Is::Choice(&["http-01", "tls-alpn-01"]), "How the CA verifies the domains.")
            .or("`http-01`"),
        FieldSpec::new("ca", Is::Pem, "PEM certificates that a private CA's server must chain to."),
        FieldSpec::new("profile", Is::Text, "The kind of certificate, among those that the CA offers.")
            .or("the CA's choice"),
        FieldSpec::new(
            "external_account",
            Is::Table(&EXTERNAL_ACCOUNT),
            "For a CA that requires external account binding.",
        ),
    ],
);

pub(crate) const EXTERNAL_ACCOUNT: FieldTable = FieldTable::new(
    "external_account",
    &[
        FieldSpec::new("key_id", Is::Text, "The key identifier from the CA.").required(),
        FieldSpec::new("hmac_key", Is::Secret, "The HMAC key from the CA.").required(),
    ],
);

/// Where a certificate comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateDocument {
    /// Uploaded by an operator.
    Uploaded {
        /// The chain in PEM, the server's own certificate first.
        chain: String,
        /// The private key in PEM.
        key: SecretReference,
        /// The listeners that present it.
        listeners: ListenerList,
    },
    /// Ordered from a CA by the cluster.
    Ordered(CertificateOrder),
}

/// The certificate to order, and the CA to order it from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateOrder {
    /// The names that the certificate carries, in lower case; at least one.
    pub domains: Vec<String>,
    /// The CA's ACME directory URL. Defaults to Let's Encrypt.
    pub directory: Option<String>,
    /// An e-mail address at which the CA can reach the operators.
    pub contact: Option<String>,
    /// How the cluster proves that it controls the names.
    pub challenge: AcmeChallenge,
    /// PEM CA certificates for verifying the ACME server. Defaults to the system's.
    pub ca: Option<String>,
    /// The kind of certificate, among those that the CA offers. Defaults to the CA's choice.
    pub profile: Option<String>,
    /// The customer account that the CA binds the cluster's ACME account to.
    pub external_account: Option<Box<ExternalAccount>>,
    /// The listeners that present the certificate. It is written beside `acme`, because the CA never learns it.
    pub listeners: ListenerList,
}

/// The credentials for external account binding (RFC 8555, section 7.3.4).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ExternalAccount {
    /// The identifier that the CA gave the key.
    pub key_id: String,
    /// The key in base64url.
    pub hmac_key: SecretReference,
}

/// How the cluster proves that it controls a name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AcmeChallenge {
    /// The CA fetches a file over plain HTTP on port 80.
    #[default]
    #[serde(rename = "http-01")]
    Http,
    /// The CA inspects a certificate on port 443 (RFC 8737).
    #[serde(rename = "tls-alpn-01")]
    TlsAlpn,
}

impl AcmeChallenge {
    /// All challenge types, with their names in resource files.
    pub const ALL: [(&str, Self); 2] = [("http-01", Self::Http), ("tls-alpn-01", Self::TlsAlpn)];
}

impl CertificateDocument {
    /// The listeners that present it.
    #[must_use]
    pub const fn listeners(&self) -> &ListenerList {
        match self {
            Self::Uploaded { listeners, .. } | Self::Ordered(CertificateOrder { listeners, .. }) => listeners,
        }
    }

    /// The names and addresses that the certificate carries, as routes write hosts.
    pub(crate) fn names(&self) -> Vec<String> {
        match self {
            Self::Uploaded { chain, .. } => names_in(chain).unwrap_or_default(),
            Self::Ordered(order) => order.domains.clone(),
        }
    }
}

/// The alternative names of the first certificate of a chain. `None` if one cannot be read.
fn names_in(chain: &str) -> Option<Vec<String>> {
    use x509_parser::extensions::GeneralName;
    let der = pem_blocks::first::<CertificateDer<'_>>(chain.as_bytes()).ok()?;
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let mut names = Vec::new();
    for name in &certificate.subject_alternative_name().ok()??.value.general_names {
        match name {
            GeneralName::DNSName(name) => names.push((*name).to_owned()),
            GeneralName::IPAddress([a, b, c, d]) => names.push(format!("{a}.{b}.{c}.{d}")),
            GeneralName::IPAddress(octets) => {
                names.push(format!("[{}]", std::net::Ipv6Addr::from(<[u8; 16]>::try_from(*octets).ok()?)));
            }
            _ => {}
        }
    }
    Some(names)
}

impl CertificateOrder {
    /// The CA's ACME directory URL.
    #[must_use]
    pub fn directory(&self) -> &str {
        self.directory.as_deref().unwrap_or(DIRECTORY)
    }
}

impl Serialize for CertificateDocument {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        match self {
            Self::Uploaded { chain, key, .. } => {
                map.serialize_entry("chain", chain)?;
                map.serialize_entry("key", key)?;
            }
            Self::Ordered(order) => map.serialize_entry("acme", order)?,
        }
        if !self.listeners().is_default() {
            map.serialize_entry("listeners", self.listeners())?;
        }
        map.end()
    }
}

impl Serialize for CertificateOrder {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("domains", &FlowSeq(&self.domains))?;
        // Always true: a document without this agreement is never accepted.
        map.serialize_entry("terms_agreed", &true)?;
        for (field, value) in [("directory", &self.directory), ("contact", &self.contact), ("profile", &self.profile)] {
            if let Some(value) = value {
                map.serialize_entry(field, value)?;
            }
        }
        if self.challenge != AcmeChallenge::default() {
            map.serialize_entry("challenge", &self.challenge)?;
        }
        if let Some(account) = &self.external_account {
            map.serialize_entry("external_account", account)?;
        }
        if let Some(ca) = &self.ca {
            map.serialize_entry("ca", ca)?;
        }
        map.end()
    }
}

impl DocumentReader<'_> {
    /// `{ chain: …, key: secret:shop-key }` or `{ acme: { domains: [shop.example.com], terms_agreed: true } }`
    pub(crate) fn certificate(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<CertificateDocument> {
        let fields = self.fields(node, path, &CERTIFICATE)?;
        let listeners = self.field(&fields, path, "listeners", Self::listener_list).unwrap_or_default();
        if fields.get("acme").is_none() {
            let chain = self.required(&fields, node, path, "chain", Self::chain);
            let key = self.required(&fields, node, path, "key", Self::secret);
            return Some(CertificateDocument::Uploaded { chain: chain?, key: key?, listeners });
        }
        if fields.get("chain").is_some() || fields.get("key").is_some() {
            self.wrong(node.position, path, "must have either chain and key, or acme, but not both");
            return None;
        }
        let order = self.field(&fields, path, "acme", Self::certificate_order)?;
        Some(CertificateDocument::Ordered(CertificateOrder { listeners, ..order }))
    }

    fn certificate_order(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<CertificateOrder> {
        let fields = self.fields(node, path, &ACME)?;
        let before = self.places.len();
        let domains = self.required(&fields, node, path, "domains", |reader, node, path| {
            let domains = reader.list(node, path, |reader, node, path| reader.parsed(node, path, domain))?;
            reader.reject_duplicates(node, path, &domains, |domain| format!("the domain {domain:?}"));
            let bytes: usize = domains.iter().map(String::len).sum();
            if domains.is_empty() {
                reader.wrong(node.position, path, "at least one domain is required");
            } else if domains.len() > DOMAINS_MAX || bytes > DOMAIN_BYTES_MAX {
                let message = format!(
                    "too many domains for one certificate (maximum {DOMAINS_MAX}, with {DOMAIN_BYTES_MAX} bytes in total)"
                );
                reader.wrong(node.position, path, message);
            }
            Some(domains)
        });
        let agreed = self.required(&fields, node, path, "terms_agreed", Self::switch);
        if agreed == Some(false) {
            let message = "must be true: the CA issues certificates only if you agree to its terms of service";
            self.wrong(node.position, &Path::Key(path, "terms_agreed"), message);
        }
        let order = CertificateOrder {
            domains: domains.unwrap_or_default(),
            directory: self
                .field(&fields, path, "directory", |reader, node, path| reader.parsed(node, path, directory)),
            contact: self.field(&fields, path, "contact", |reader, node, path| reader.parsed(node, path, contact)),
            challenge: self
                .field(&fields, path, "challenge", |reader, node, path| reader.one_of(node, path, &AcmeChallenge::ALL))
                .unwrap_or_default(),
            ca: self.field(&fields, path, "ca", Self::certificates),
            profile: self.field(&fields, path, "profile", Self::acme_identifier),
            external_account: self.field(&fields, path, "external_account", Self::external_account).map(Box::new),
            listeners: ListenerList::default(),
        };
        (self.places.len() == before).then_some(order)
    }

    /// `{ key_id: kid-1, hmac_key: secret:ca-hmac }`
    fn external_account(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<ExternalAccount> {
        let fields = self.fields(node, path, &EXTERNAL_ACCOUNT)?;
        let key_id = self.required(&fields, node, path, "key_id", Self::acme_identifier);
        let hmac_key = self.required(&fields, node, path, "hmac_key", Self::secret);
        Some(ExternalAccount { key_id: key_id?, hmac_key: hmac_key? })
    }

    /// A name that the CA has chosen.
    fn acme_identifier(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<String> {
        self.parsed(node, path, |text| {
            if (1..=IDENTIFIER_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
                return Ok(text.to_owned());
            }
            Err(format!("must be 1 to {IDENTIFIER_BYTES_MAX} ASCII characters without spaces: copy it from the CA"))
        })
    }

    /// A chain in PEM, or `{ file: chain.pem }` for one in a file of its own.
    fn chain(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<String> {
        self.pem(node, path, chain)
    }

    pub(crate) fn certificates(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<String> {
        self.pem(node, path, |text| {
            let is_fine = |der: &CertificateDer<'_>| rustls::RootCertStore::empty().add(der.clone()).is_ok();
            let all = pem_blocks::all(text.as_bytes()).ok().filter(|all| all.iter().all(is_fine));
            let all = all.ok_or("contains an invalid CA certificate")?;
            if text.contains("PRIVATE KEY") {
                return Err("contains a private key: list only certificates here".to_owned());
            }
            if all.is_empty() { Err("contains no PEM certificate".to_owned()) } else { Ok(text.to_owned()) }
        })
    }
}

fn chain(text: &str) -> Result<String, String> {
    if text.contains("PRIVATE KEY") {
        return Err("contains a private key: list only certificates here, and store the key in a secret".to_owned());
    }
    let is_fine = |der: &CertificateDer<'_>| ParsedCertificate::try_from(der).is_ok();
    let all = pem_blocks::all(text.as_bytes()).ok().filter(|all| all.iter().all(is_fine));
    let all = all.ok_or("contains an invalid certificate")?;
    if all.is_empty() { Err("contains no PEM certificate".to_owned()) } else { Ok(text.to_owned()) }
}

fn domain(text: &str) -> Result<String, String> {
    if text.starts_with("*.") {
        let message = "a wildcard needs a DNS challenge, which the cluster does not support: order the certificate \
            elsewhere and upload it";
        return Err(message.to_owned());
    }
    let name = DnsName::try_from(text).map_err(|_| format!("{text:?} is not a valid host name"))?;
    Ok(name.to_lowercase_owned().as_ref().to_owned())
}

fn directory(text: &str) -> Result<String, String> {
    let is_address =
        text.parse::<http::Uri>().is_ok_and(|uri| uri.scheme_str() == Some("https") && uri.host().is_some());
    let wrong = || format!("{text:?} is not a valid ACME directory URL: write https://HOST/PATH");
    is_address.then(|| text.to_owned()).ok_or_else(wrong)
}

fn contact(text: &str) -> Result<String, String> {
    let is_plain = text.len() <= 254 && !text.contains(|letter: char| letter.is_whitespace() || ",:?".contains(letter));
    let is_address = is_plain && text.split_once('@').is_some_and(|(user, host)| !user.is_empty() && !host.is_empty());
    is_address.then(|| text.to_owned()).ok_or_else(|| "must be an e-mail address: ops@example.com".to_owned())
}
