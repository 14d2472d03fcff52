//! SAML 2.0 assertions for token exchange. [`read`] verifies the signature and returns the assertion's contents as
//! token claims, so no other code needs to handle XML.
//!
//! Most SAML vulnerabilities come from reading a different element than the one that was signed. Here there is only one
//! element to read: the document must be a single assertion with a single signature, which covers the whole document by
//! its id. Only the algorithms and transforms that identity providers use are run, and only after this structure has
//! been verified.

use base64::{
    Engine,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use bergshamra::{
    DsigContext, KeysManager, VerifyResult, dsig,
    keys::loader::load_x509_cert_pem,
    xml::{Document, NodeId, NodeKind, uppsala::Parser},
};
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const SAML: &str = "urn:oasis:names:tc:SAML:2.0:assertion";
const DSIG: &str = "http://www.w3.org/2000/09/xmldsig#";
const EXCLUSIVE: &str = "http://www.w3.org/2001/10/xml-exc-c14n#";
const ENVELOPED: &str = "http://www.w3.org/2000/09/xmldsig#enveloped-signature";
const BEARER: &str = "urn:oasis:names:tc:SAML:2.0:cm:bearer";

/// No SHA-1, no shared secrets.
const SIGNATURES: [&str; 6] = [
    "http://www.w3.org/2001/04/xmldsig-more#rsa-sha256",
    "http://www.w3.org/2001/04/xmldsig-more#rsa-sha384",
    "http://www.w3.org/2001/04/xmldsig-more#rsa-sha512",
    "http://www.w3.org/2001/04/xmldsig-more#ecdsa-sha256",
    "http://www.w3.org/2001/04/xmldsig-more#ecdsa-sha384",
    "http://www.w3.org/2001/04/xmldsig-more#ecdsa-sha512",
];
const DIGESTS: [&str; 3] = [
    "http://www.w3.org/2001/04/xmlenc#sha256",
    "http://www.w3.org/2001/04/xmldsig-more#sha384",
    "http://www.w3.org/2001/04/xmlenc#sha512",
];

/// Maximum bytes of an assertion after base64 decoding.
const BYTES_MAX: usize = 48 * 1024;
/// Maximum element nesting. Real assertions are about ten levels deep.
const DEPTH_MAX: u32 = 32;
/// How far the clocks of the provider and the cluster may differ.
const SKEW_MS: i64 = 60_000;
/// Claims that an attribute may not set, because they come from the assertion itself or from the cluster.
const RESERVED: [&str; 12] =
    ["active", "iss", "sub", "aud", "exp", "nbf", "iat", "jti", "cnf", "client_id", "token_type", "quorate_sources"];

/// Accepts input with or without padding, because providers differ.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Why an assertion is rejected, for operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AssertionError {
    /// The input is too large, or is not base64url-encoded text.
    #[error("it is not a base64url-encoded SAML 2.0 assertion of at most 48 KiB")]
    Malformed,
    /// The input cannot be parsed. An assertion that was cut out of a response often lacks its namespaces.
    #[error(
        "it is not well-formed XML without a DTD: check that the assertion declares its own namespaces (xmlns:saml)"
    )]
    Xml,
    /// The document does not have the required structure, so it could be read in two ways.
    #[error("its structure is not supported: {0}")]
    Form(&'static str),
    /// The signature uses an unsafe or unknown algorithm.
    #[error("its signature uses an algorithm or transform that is not accepted")]
    Algorithm,
    /// The signature does not verify with any of the certificates.
    #[error("its signature matches none of the issuer's certificates")]
    Signature,
    /// The assertion has expired, is not valid yet, or does not allow this use.
    #[error("its conditions are not met: {0}")]
    Conditions(&'static str),
    /// The certificates of the issuer cannot be used.
    #[error("the issuer's certificates cannot be read")]
    Certificates,
}

/// Verifies an assertion and returns its contents in the form of an introspection response (RFC 7662). The caller must
/// check the audience and issuer.
///
/// # Errors
/// [`AssertionError`].
pub fn read(text: &str, certificates_pem: &str, now_ms: u64) -> Result<Map<String, Value>, AssertionError> {
    if text.len() > BYTES_MAX * 4 / 3 + 4 {
        return Err(AssertionError::Malformed);
    }
    let bytes = BASE64.decode(text).map_err(|_| AssertionError::Malformed)?;
    let text = str::from_utf8(&bytes).map_err(|_| AssertionError::Malformed)?;
    let parser = Parser::new().with_forbid_dtd(true).with_max_depth(DEPTH_MAX);
    let document = parser.parse(text).map_err(|_| AssertionError::Xml)?;
    let xml = Xml(&document);
    let assertion = check_form(&xml)?;
    check_signature(&document, text, assertion, certificates_pem)?;
    claims(&xml, assertion, i64::try_from(now_ms).unwrap_or(i64::MAX))
}

/// Returns the assertion element, if the document is an assertion and its signature has the accepted structure.
fn check_form(xml: &Xml<'_, '_>) -> Result<NodeId, AssertionError> {
    let form = AssertionError::Form;
    let root = xml.0.document_element().ok_or(AssertionError::Malformed)?;
    if !xml.is(root, SAML, "Assertion") || xml.attribute(root, "Version") != Some("2.0") {
        return Err(form("the document must be the assertion itself, without a response around it"));
    }
    if xml.all(SAML, "Assertion") != 1 || xml.all(DSIG, "Signature") != 1 || xml.all(SAML, "EncryptedAssertion") != 0 {
        return Err(form("there must be one assertion and one signature"));
    }
    let signature = xml.one(root, DSIG, "Signature").ok_or(form("the signature must be inside the assertion"))?;
    let info = xml.one(signature, DSIG, "SignedInfo").ok_or(form("the signature is not complete"))?;
    let algorithm = |of: NodeId, name| xml.one(of, DSIG, name).and_then(|node| xml.attribute(node, "Algorithm"));
    let reference = xml.one(info, DSIG, "Reference").ok_or(form("the signature must have one reference"))?;
    let transforms = xml.one(reference, DSIG, "Transforms").ok_or(form("the reference has no transforms"))?;
    let transforms: Vec<Option<&str>> =
        xml.elements(transforms).map(|transform| xml.attribute(transform, "Algorithm")).collect();
    let is_accepted = algorithm(info, "CanonicalizationMethod") == Some(EXCLUSIVE)
        && algorithm(info, "SignatureMethod").is_some_and(|name| SIGNATURES.contains(&name))
        && algorithm(reference, "DigestMethod").is_some_and(|name| DIGESTS.contains(&name))
        && transforms == [Some(ENVELOPED), Some(EXCLUSIVE)];
    if !is_accepted {
        return Err(AssertionError::Algorithm);
    }
    let id = xml.attribute(root, "ID").filter(|id| !id.is_empty()).ok_or(form("the assertion has no ID"))?;
    let covers_all = xml.attribute(reference, "URI").and_then(|uri| uri.strip_prefix('#')) == Some(id);
    if covers_all { Ok(root) } else { Err(form("the signature must cover the whole assertion, by its ID")) }
}

/// Checks that one of the certificates signed the same assertion element that was parsed.
fn check_signature(
    document: &Document<'_>,
    text: &str,
    assertion: NodeId,
    certificates_pem: &str,
) -> Result<(), AssertionError> {
    let mut keys = KeysManager::new();
    let blocks = pem_blocks::split(certificates_pem.as_bytes());
    for certificate in blocks.filter(|block| block.starts_with(b"-----BEGIN CERTIFICATE-----")) {
        keys.add_key(load_x509_cert_pem(&certificate).map_err(|_| AssertionError::Certificates)?);
    }
    // The context trusts only these keys, never keys embedded in the document.
    let context = DsigContext::new(keys);
    let verified = dsig::verify::verify_document_with_source(&context, document, Some(text));
    match verified.map_err(|_| AssertionError::Signature)? {
        VerifyResult::Valid { references, .. } if matches!(references.as_slice(), [one] if one.digest_verified && one.resolved_node == Some(assertion)) => {
            Ok(())
        }
        _ => Err(AssertionError::Signature),
    }
}

fn claims(xml: &Xml<'_, '_>, assertion: NodeId, now_ms: i64) -> Result<Map<String, Value>, AssertionError> {
    let form = AssertionError::Form;
    let issuer = xml.one(assertion, SAML, "Issuer").and_then(|issuer| xml.text(issuer));
    let subject = xml.one(assertion, SAML, "Subject").ok_or(form("it has no subject"))?;
    let name =
        xml.one(subject, SAML, "NameID").and_then(|name| xml.text(name)).ok_or(form("its subject has no name"))?;
    let conditions = xml
        .one(assertion, SAML, "Conditions")
        .ok_or(AssertionError::Conditions("the Conditions element is missing"))?;
    let mut end_ms = during(xml, conditions, now_ms)?.ok_or(AssertionError::Conditions("it has no expiry"))?;
    let mut audiences = Vec::new();
    for condition in xml.elements(conditions) {
        // An unknown condition makes the assertion invalid (saml-core, 2.5.1.1).
        if !xml.is(condition, SAML, "AudienceRestriction") || !audiences.is_empty() {
            return Err(AssertionError::Conditions("a condition is not supported"));
        }
        audiences.extend(xml.elements(condition).filter_map(|audience| xml.text(audience)));
    }
    let confirmations = xml.elements(subject).filter(|node| xml.is(*node, SAML, "SubjectConfirmation"));
    let mut bearers = confirmations.filter(|node| xml.attribute(*node, "Method") == Some(BEARER));
    let bearer = bearers.next().ok_or(AssertionError::Conditions("it has no bearer subject confirmation"))?;
    if let Some(data) = xml.one(bearer, SAML, "SubjectConfirmationData")
        && let Some(end) = during(xml, data, now_ms)?
    {
        end_ms = end_ms.min(end);
    }
    let issued = xml.attribute(assertion, "IssueInstant").and_then(moment).ok_or(form("it has no issue time"))?;

    let mut claims = attributes(xml, assertion);
    let said = [
        ("active", json!(true)),
        ("iss", json!(issuer.ok_or(form("it has no issuer"))?)),
        ("sub", json!(name)),
        ("aud", json!(audiences)),
        ("jti", json!(xml.attribute(assertion, "ID"))),
        ("iat", json!(issued / 1000)),
        ("exp", json!(end_ms / 1000)),
        ("token_type", json!("Bearer")),
    ];
    claims.extend(said.into_iter().map(|(name, value)| (name.to_owned(), value)));
    Ok(claims)
}

/// Checks an element's validity period and returns its end in milliseconds, if it has one.
fn during(xml: &Xml<'_, '_>, node: NodeId, now_ms: i64) -> Result<Option<i64>, AssertionError> {
    let at = |name| match xml.attribute(node, name) {
        Some(text) => moment(text).map(Some).ok_or(AssertionError::Conditions("a time cannot be read")),
        None => Ok(None),
    };
    if at("NotBefore")?.is_some_and(|begin| now_ms < begin - SKEW_MS) {
        return Err(AssertionError::Conditions("it is not valid yet"));
    }
    let end = at("NotOnOrAfter")?;
    if end.is_some_and(|end| now_ms >= end + SKEW_MS) {
        return Err(AssertionError::Conditions("it has expired"));
    }
    Ok(end)
}

/// The subject's attributes as claims. Each is a string, or a list if it has several values. Keycloak repeats an
/// attribute for each of its values.
fn attributes(xml: &Xml<'_, '_>, assertion: NodeId) -> Map<String, Value> {
    let mut all: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let statements = xml.elements(assertion).filter(|node| xml.is(*node, SAML, "AttributeStatement"));
    for attribute in statements.flat_map(|statement| xml.elements(statement)) {
        let name = xml.attribute(attribute, "Name").filter(|name| !RESERVED.contains(name));
        let Some(name) = name.filter(|_| xml.is(attribute, SAML, "Attribute")) else { continue };
        all.entry(name).or_default().extend(xml.elements(attribute).filter_map(|value| xml.text(value)));
    }
    let claim = |values: Vec<String>| if let [one] = values.as_slice() { json!(one) } else { json!(values) };
    all.into_iter().map(|(name, values)| (name.to_owned(), claim(values))).collect()
}

fn moment(text: &str) -> Option<i64> {
    text.parse::<Timestamp>().ok().map(Timestamp::as_millisecond)
}

/// Query helpers for a document.
struct Xml<'d, 'x>(&'d Document<'x>);

impl<'d> Xml<'d, '_> {
    fn elements(&self, of: NodeId) -> impl Iterator<Item = NodeId> + 'd {
        let document = self.0;
        document.children(of).into_iter().filter(move |node| document.element(*node).is_some())
    }

    fn is(&self, node: NodeId, namespace: &str, name: &str) -> bool {
        self.0.element(node).is_some_and(|element| element.matches_name_ns(namespace, name))
    }

    /// The child of this name, if there is exactly one.
    fn one(&self, of: NodeId, namespace: &str, name: &str) -> Option<NodeId> {
        let mut found = self.elements(of).filter(|node| self.is(*node, namespace, name));
        found.next().filter(|_| found.next().is_none())
    }

    /// Counts the elements with this name in the whole document.
    fn all(&self, namespace: &str, name: &str) -> usize {
        self.0.get_elements_by_tag_name_ns(namespace, name).len()
    }

    fn attribute(&self, node: NodeId, name: &str) -> Option<&'d str> {
        self.0.get_attribute(node, name)
    }

    /// The text of an element that contains only text. With a comment inside, other parsers could read a different
    /// text.
    fn text(&self, node: NodeId) -> Option<String> {
        let mut text = String::new();
        for child in self.0.children(node) {
            match self.0.node_kind(child)? {
                NodeKind::Text(part) | NodeKind::CData(part) => text.push_str(part),
                _ => return None,
            }
        }
        let text = text.trim();
        (!text.is_empty()).then(|| text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_attributes_add_up() {
        let role = |name| format!("<Attribute Name='Role'><AttributeValue>{name}</AttributeValue></Attribute>");
        let statements = [role("barred") + &role("reader"), role("auditor")];
        let statements = statements.map(|inner| format!("<AttributeStatement>{inner}</AttributeStatement>")).concat();
        let text = format!("<Assertion xmlns='{SAML}'>{statements}</Assertion>");
        let document = Parser::new().parse(&text).unwrap();
        let claims = attributes(&Xml(&document), document.document_element().unwrap());
        assert_eq!(Value::Object(claims), json!({ "Role": ["barred", "reader", "auditor"] }));
    }

    #[test]
    fn a_lost_namespace_is_named() {
        assert_eq!(read(&BASE64.encode("<saml:Assertion Version='2.0'/>"), "", 0), Err(AssertionError::Xml));
    }
}
