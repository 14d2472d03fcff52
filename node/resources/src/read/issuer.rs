//! The grammar of issuers.

use super::{DocumentReader, Path};
use crate::{
    document::{Issuer, OWN_KEYS, Target},
    tree::YamlNode,
};
use machine::cap::{CLOCK_SKEW_MAX_MS, KEY_SET_SOURCE_BYTES_MAX};
use tokens::{Algorithm, ClaimPath, TokenProfile};
use units::Span;

/// The path of the discovery document below an issuer's URL (OpenID Connect Discovery 1.0, section 4).
const DISCOVERY: &str = "/.well-known/openid-configuration";

impl DocumentReader<'_> {
    pub(super) fn issuer(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Issuer> {
        let known = [
            "issuer",
            "jwks_url",
            "introspection",
            "saml",
            "audiences",
            "algorithms",
            "profile",
            "bound_tokens",
            "consumer",
            "roles",
            "scopes",
            "clock_skew",
            "ca",
        ];
        let fields = self.fields(node, path, &known)?;
        let before = self.places.len();
        let jwks_url = self.field(&fields, path, "jwks_url", |reader, node, path| {
            reader.parsed(node, path, |text| match text {
                OWN_KEYS => Ok(text.to_owned()),
                _ => http_url(text),
            })
        });
        let introspection = self.field(&fields, path, "introspection", Self::introspection);
        let saml = self.field(&fields, path, "saml", Self::certificates);
        let is_introspected = fields.get("introspection").is_some();
        let is_saml = fields.get("saml").is_some();
        for field in ["jwks_url", "introspection", "algorithms", "profile", "bound_tokens", "ca"] {
            if let Some(node) = fields.get(field).filter(|_| is_saml) {
                let message = "is for tokens, and this issuer signs SAML assertions: leave out one of them";
                self.wrong(node.position, &Path::Key(path, field), message);
            }
        }
        for field in ["jwks_url", "algorithms", "profile"] {
            if let Some(node) = fields.get(field).filter(|_| is_introspected) {
                let message = "is for tokens that are verified here, and introspection asks the issuer about each: leave out one of them";
                self.wrong(node.position, &Path::Key(path, field), message);
            }
        }
        let is_discovered = fields.get("jwks_url").is_none() && !is_introspected && !is_saml;
        let issuer = self.required(&fields, node, path, "issuer", |reader, node, path| {
            reader.parsed(node, path, |text| issuer_name(text, is_discovered))
        });
        let read_audiences = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| {
            let list = reader.list(node, path, |reader, node, path| {
                reader.parsed(node, path, |text| {
                    let is_named = !text.trim().is_empty();
                    is_named.then(|| text.to_owned()).ok_or_else(|| "is empty".to_owned())
                })
            })?;
            if list.is_empty() {
                reader.wrong(node.position, path, "the list is empty, so no token would be for this gateway");
            }
            reader.reject_duplicates(node, path, &list, |audience| format!("{audience:?}"));
            Some(list)
        };
        let audiences = if is_introspected {
            self.field(&fields, path, "audiences", read_audiences)
        } else {
            self.required(&fields, node, path, "audiences", read_audiences)
        };
        let algorithms = self.field(&fields, path, "algorithms", |reader, node, path| {
            let list = reader.list(node, path, |reader, node, path| reader.parsed(node, path, algorithm))?;
            if list.is_empty() {
                reader.wrong(node.position, path, "the list is empty, so no signature would be accepted");
            }
            reader.reject_duplicates(node, path, &list, ToString::to_string);
            Some(list)
        });
        let profile = self.field(&fields, path, "profile", |reader, node, path| {
            reader.one_of(node, path, &[("any", TokenProfile::Any), ("rfc9068", TokenProfile::Rfc9068)])
        });
        let mut claim =
            |key| self.field(&fields, path, key, |reader, node, path| reader.parsed(node, path, claim_path));
        let (consumer, roles, scopes) = (claim("consumer"), claim("roles"), claim("scopes"));
        let issuer = Issuer {
            issuer: issuer.unwrap_or_default(),
            jwks_url,
            introspection,
            saml,
            audiences: audiences.unwrap_or_default(),
            algorithms: algorithms.unwrap_or_default(),
            profile: profile.unwrap_or_default(),
            bound_tokens: self.field(&fields, path, "bound_tokens", Self::switch).unwrap_or_default(),
            consumer,
            roles,
            scopes,
            clock_skew: self.field(&fields, path, "clock_skew", |reader, node, path| {
                reader.span(node, path, Span::default(), Span::from_ms(CLOCK_SKEW_MAX_MS))
            }),
            ca: self.field(&fields, path, "ca", Self::certificates),
        };
        (self.places.len() == before).then_some(issuer)
    }
}

/// Validates an `iss` value. It is compared exactly, so it is not normalized.
fn issuer_name(text: &str, is_discovered: bool) -> Result<String, String> {
    if text.is_empty() || text.len() > KEY_SET_SOURCE_BYTES_MAX {
        return Err("must be the `iss` of its tokens".to_owned());
    }
    if text.ends_with(DISCOVERY) {
        return Err(format!("must be the `iss` of its tokens: leave out {DISCOVERY}"));
    }
    if is_discovered {
        http_url(text).map_err(|error| format!("{error}; if the `iss` is not a URL, set jwks_url"))?;
        if text.contains(['?', '#']) {
            return Err("has a query or a fragment, so OpenID discovery cannot be used: set jwks_url".to_owned());
        }
    }
    Ok(text.to_owned())
}

pub(super) fn http_url(text: &str) -> Result<String, String> {
    let uri = text.parse().ok().filter(|_| text.len() <= KEY_SET_SOURCE_BYTES_MAX);
    uri.and_then(|uri| Target::of(&uri).ok()).map(|_| text.to_owned()).ok_or_else(|| {
        "must be the address of a web server, without user and password: https://id.example.com".to_owned()
    })
}

fn algorithm(text: &str) -> Result<Algorithm, String> {
    Algorithm::from_name(text).ok_or_else(|| {
        let known: Vec<&str> = Algorithm::ALL.iter().map(|algorithm| algorithm.as_str()).collect();
        format!("{text:?} is not accepted: there are {} (no shared secrets, and never none)", known.join(", "))
    })
}

/// Parses the path to a claim.
pub(super) fn claim_path(text: &str) -> Result<ClaimPath, String> {
    if text.is_empty() || text.chars().any(char::is_control) {
        return Err("must name a claim: azp, or realm_access.roles for one inside another".to_owned());
    }
    Ok(ClaimPath::new(text))
}
