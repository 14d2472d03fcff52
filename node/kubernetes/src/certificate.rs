//! TLS Secrets, which become certificates, and ConfigMaps with the certificates of CAs. No error quotes a Secret.

use crate::{
    GatewayTranslation, KubeKind, ObjectKey, TranslationInput,
    check::PlannerChecks,
    names,
    object::ObjectContent,
    spec::{ObjectReference, field},
    status::{StatusFault, fault},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use machine::cap::SECRET_BYTES_MAX;
use rustls::{crypto::aws_lc_rs, sign::CertifiedKey};
use rustls_pki_types::PrivateKeyDer;
use serde_json::{Value, json};
use std::{collections::BTreeSet, fmt, sync::OnceLock};

pub(crate) const INVALID_CERTIFICATE: &str = "InvalidCertificateRef";

/// A private key, which `Debug` does not show.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKeyPem(String);

impl PrivateKeyPem {
    /// The PEM text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PrivateKeyPem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKeyPem(…)")
    }
}

/// What is kept of a Secret.
pub(crate) struct TlsSecret {
    /// The chain and its key.
    pair: Result<(String, PrivateKeyPem), &'static str>,
    /// `None` unless the two belong together. It is found out only for the Secrets that a Gateway names.
    leaf: OnceLock<Option<LeafFacts>>,
}

/// What the first certificate of a chain says.
struct LeafFacts {
    /// Its DNS names, in lower case.
    names: Vec<String>,
    /// Seconds since 1970.
    expires: i64,
}

impl LeafFacts {
    fn new(chain: &str, key: &PrivateKeyPem) -> Option<Self> {
        let chain: Vec<_> = pem_blocks::all(chain.as_bytes()).ok()?;
        let key = pem_blocks::first::<PrivateKeyDer<'_>>(key.0.as_bytes()).ok()?;
        let pair = CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()).ok()?;
        let (_, leaf) = x509_parser::parse_x509_certificate(pair.cert.first()?).ok()?;
        let mut names = Vec::new();
        if let Some(extension) = leaf.subject_alternative_name().ok()? {
            for name in &extension.value.general_names {
                if let x509_parser::extensions::GeneralName::DNSName(name) = name {
                    names.push(name.trim_end_matches('.').to_ascii_lowercase());
                }
            }
        }
        let expires = leaf.validity().not_after.timestamp();
        Some(Self { names, expires })
    }
}

impl TlsSecret {
    pub(crate) fn new(object: &Value) -> Self {
        let pem = |name: &str| {
            let text = match field(object, "/stringData").get(name).and_then(Value::as_str) {
                Some(text) => text.to_owned(),
                None => String::from_utf8(STANDARD.decode(field(object, "/data").get(name)?.as_str()?).ok()?).ok()?,
            };
            Some(text.get(text.find("-----BEGIN ")?..)?.to_owned())
        };
        let pair = match (field(object, "/type") == "kubernetes.io/tls").then(|| pem("tls.crt").zip(pem("tls.key"))) {
            None => Err("its type must be kubernetes.io/tls"),
            Some(None) => Err("tls.crt and tls.key must be PEM"),
            Some(Some((_, key))) if key.len() > SECRET_BYTES_MAX => Err("tls.key is larger than 8 KiB"),
            Some(Some((chain, key))) => Ok((chain, PrivateKeyPem(key))),
        };
        Self { pair, leaf: OnceLock::new() }
    }

    fn usable(&self) -> Result<(&str, &LeafFacts), &'static str> {
        let (chain, key) = self.pair.as_ref().map_err(|problem| *problem)?;
        let leaf = self.leaf.get_or_init(|| LeafFacts::new(chain, key)).as_ref();
        Ok((chain.as_str(), leaf.ok_or("tls.crt must begin with a valid certificate for the key in tls.key")?))
    }
}

fn leaf<'a>(input: &TranslationInput<'a>, key: &ObjectKey) -> Option<&'a LeafFacts> {
    let ObjectContent::Secret(secret) = input.objects.content(key)? else { return None };
    secret.usable().ok().map(|(_, leaf)| leaf)
}

/// The DNS names of a resolved Secret.
pub(crate) fn names_of<'a>(input: &TranslationInput<'a>, key: &ObjectKey) -> &'a [String] {
    leaf(input, key).map(|leaf| leaf.names.as_slice()).unwrap_or_default()
}

/// Reports a resolved Secret whose certificate has expired. Its listener stays, because nodes may have a valid one.
pub(crate) fn expired(input: &TranslationInput<'_>, key: &ObjectKey) -> Option<StatusFault> {
    let has_expired = leaf(input, key)?.expires < input.now.as_second();
    has_expired.then(|| fault(INVALID_CERTIFICATE, format!("{key}: its certificate has expired: renew it")))
}

/// The Secret that a Gateway's reference names, if the Gateway may use it and it is valid.
pub(crate) fn resolve(
    input: &TranslationInput<'_>,
    checks: &mut PlannerChecks,
    gateway: &ObjectKey,
    reference: &ObjectReference,
) -> Result<ObjectKey, StatusFault> {
    if !reference.is_to(KubeKind::Secret) {
        return Err(fault(INVALID_CERTIFICATE, format!("the certificate {:?} must be a Secret", reference.name)));
    }
    let namespace = reference.namespace.as_deref().unwrap_or(&gateway.namespace);
    let key = ObjectKey::new(KubeKind::Secret, namespace, &reference.name);
    if !input.objects.may_refer(gateway, ("", "Secret"), namespace, &key.name) {
        return Err(fault("RefNotPermitted", format!("{key}: no ReferenceGrant in {namespace} allows this reference")));
    }
    let invalid = |problem: &str| fault(INVALID_CERTIFICATE, format!("{key}: {problem}"));
    let Some(ObjectContent::Secret(secret)) = input.objects.content(&key) else {
        return Err(invalid("there is no such Secret of the type kubernetes.io/tls"));
    };
    let (chain, _) = secret.usable().map_err(invalid)?;
    let piece = json!({ "certificates": { "c": { "chain": chain, "key": "secret:s" } } });
    checks.file(&piece).map_err(|problem| invalid(&problem))?;
    input.rejection(&key).map_or(Ok(key), |message| Err(fault(INVALID_CERTIFICATE, message)))
}

/// Writes the certificate of a resolved Secret.
pub(crate) fn write(
    input: &TranslationInput<'_>,
    key: &ObjectKey,
    listeners: &BTreeSet<String>,
    out: &mut GatewayTranslation,
) {
    let Some(ObjectContent::Secret(TlsSecret { pair: Ok((chain, private_key)), .. })) = input.objects.content(key)
    else {
        return;
    };
    // A renewal gets a secret of its own, so that one apply changes both the chain and the key.
    let secret = format!("{}+{}", names::resource(key), names::digest(chain));
    let certificate = json!({ "chain": chain, "key": format!("secret:{secret}"), "listeners": listeners });
    out.put("certificates", names::resource(key), &certificate, key);
    out.attribute(format!("secrets.{secret}"), key);
    out.secrets.insert(secret, private_key.clone());
}

/// The certificate that a Gateway presents to TLS backends.
#[derive(Clone)]
pub(crate) struct BackendIdentity {
    pub source: ObjectKey,
    /// The name of the secret.
    pub secret: String,
    /// The chain and the key.
    pub value: PrivateKeyPem,
}

/// Like [`resolve`], for a `clientCertificateRef`.
pub(crate) fn identity(
    input: &TranslationInput<'_>,
    checks: &mut PlannerChecks,
    gateway: &ObjectKey,
    reference: &ObjectReference,
) -> Result<BackendIdentity, StatusFault> {
    const INVALID: &str = "InvalidClientCertificateRef";
    let renamed = |it: StatusFault| if it.reason == INVALID_CERTIFICATE { fault(INVALID, it.message) } else { it };
    let source = resolve(input, checks, gateway, reference).map_err(renamed)?;
    match input.objects.content(&source) {
        Some(ObjectContent::Secret(TlsSecret { pair: Ok((chain, key)), .. }))
            if chain.len() + key.0.len() < SECRET_BYTES_MAX =>
        {
            let secret = format!("{}+client+{}", names::resource(&source), names::digest(chain));
            Ok(BackendIdentity { source, secret, value: PrivateKeyPem(format!("{chain}\n{}", key.0)) })
        }
        _ => Err(fault(INVALID, format!("{source}: tls.crt and tls.key together are larger than 8 KiB"))),
    }
}

/// The certificates of the valid `caCertificateRefs` of an object, and the first fault of the others. `wrong_kind` is the
/// reason for a reference to anything but a ConfigMap.
pub(crate) fn authorities(
    input: &TranslationInput<'_>,
    checks: &mut PlannerChecks,
    (owner, references): (&ObjectKey, &[ObjectReference]),
    wrong_kind: &'static str,
) -> (String, Option<StatusFault>) {
    let mut read = |reference: &ObjectReference| {
        if !reference.is_to(KubeKind::ConfigMap) {
            return Err(fault(wrong_kind, format!("the CA {:?} must be a ConfigMap", reference.name)));
        }
        let namespace = reference.namespace.as_deref().unwrap_or(&owner.namespace);
        let key = ObjectKey::new(KubeKind::ConfigMap, namespace, &reference.name);
        if !input.objects.may_refer(owner, ("", "ConfigMap"), namespace, &key.name) {
            let message = format!("{key}: no ReferenceGrant in {namespace} allows this reference");
            return Err(fault("RefNotPermitted", message));
        }
        let invalid = |problem: &str| fault("InvalidCACertificateRef", format!("{key}: {problem}"));
        let Some(ObjectContent::Authorities(text)) = input.objects.content(&key) else {
            return Err(invalid("there is no such ConfigMap"));
        };
        let pem = text.as_deref().and_then(|text| text.get(text.find("-----BEGIN ")?..));
        let pem = pem.ok_or_else(|| invalid("its ca.crt must have PEM certificates"))?;
        let piece = json!({ "upstreams": { "u": { "targets": ["https://a"], "ca": pem } } });
        checks.file(&piece).map(|()| pem).map_err(|problem| invalid(&problem))
    };
    let all = Vec::from_iter(references.iter().map(&mut read));
    (Vec::from_iter(all.iter().flatten().copied()).join("\n"), all.into_iter().find_map(Result::err))
}
