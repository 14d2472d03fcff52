//! Trusted token issuers.

pub(crate) mod introspection;
pub(crate) mod keys;

use introspection::Introspection;
use keys::SharedSecret;

use crate::{
    document::{SecretReference, Target, as_text, as_texts},
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Fields, Path},
    tree::{Value, YamlNode},
};
use machine::{
    Feature, Name,
    cap::{CLOCK_SKEW_MAX_MS, KEY_SET_SOURCE_BYTES_MAX},
};
use serde::Serialize;
use tokens::{Algorithm, ClaimPath, TokenProfile};
use units::Span;

/// The `jwks_url` value of an issuer whose tokens the cluster signs itself.
pub const OWN_KEYS: &str = "cluster";
/// The path of the discovery document below an issuer's URL (OpenID Connect Discovery 1.0, section 4).
const DISCOVERY: &str = "/.well-known/openid-configuration";

/// The fields that cannot be combined with the first.
const CONFLICTS: [(&str, &[&str]); 6] = [
    ("saml", &["jwks_url", "introspection", "algorithms", "profile", "bound_tokens", "ca"]),
    ("introspection", &["jwks_url", "algorithms", "profile"]),
    ("shared_secret", &["jwks_url", "introspection", "saml", "public_keys", "ca"]),
    ("public_keys", &["jwks_url", "introspection", "saml", "ca"]),
    ("any_audience", &["audiences"]),
    ("as_consumer", &["consumer"]),
];
/// The fields that apply only to tokens that another party signs. Introspection allows `any_audience` too.
const OPT_INS: [&str; 5] = ["issuer_claim", "any_audience", "any_lifetime", "as_consumer", "allow_id_tokens"];

pub(crate) const ISSUER: FieldTable = FieldTable::new(
    "issuer",
    &[
        FieldSpec::new("issuer", Is::Text, "The exact `iss` of the tokens.").required(),
        FieldSpec::new("issuer_claim", Is::Text, "The claim that holds `issuer`.").or("`iss`"),
        FieldSpec::new(
            "jwks_url",
            Is::Text,
            "The URL of the issuer's keys, or `cluster` if the cluster signs its tokens.",
        )
        .or("by discovery"),
        FieldSpec::new(
            "introspection",
            Is::Table(&introspection::INTROSPECTION),
            "Asks the issuer about each token instead of verifying it with keys.",
        ),
        FieldSpec::new(
            "shared_secret",
            Is::Either(&[Is::Secret, Is::Table(&keys::SHARED_SECRET)]),
            "The secret with which the issuer signs tokens (HS256, HS384, HS512).",
        ),
        FieldSpec::new(
            "public_keys",
            Is::List(&Is::Either(&[Is::Pem, Is::Embedded])),
            "The issuer's public keys, each as PEM, a JSON Web Key or a JSON Web Key Set.",
        ),
        FieldSpec::new("saml", Is::Pem, "The PEM signing certificates of a SAML issuer."),
        FieldSpec::new(
            "audiences",
            Is::List(&Is::Text),
            "One must be in a token's `aud`. Required without `any_audience`.",
        ),
        FieldSpec::new("any_audience", Is::Switch, "Does not check `aud`.").or("`false`"),
        FieldSpec::new("any_lifetime", Is::Switch, "Accepts tokens without `exp`, or that live longer than 400 days.")
            .or("`false`"),
        FieldSpec::new(
            "algorithms",
            Is::List(&Is::Suggested(&[
                "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS256",
                "HS384", "HS512",
            ])),
            "The accepted signature algorithms.",
        )
        .or("all"),
        FieldSpec::new(
            "profile",
            Is::Choice(&["any", "rfc9068"]),
            "`rfc9068` accepts only tokens that are marked as access tokens.",
        )
        .or("`any`"),
        FieldSpec::new("allow_id_tokens", Is::Switch, "Accepts tokens that are marked as ID tokens.").or("`false`"),
        FieldSpec::new(
            "bound_tokens",
            Is::Switch,
            "Accepts only tokens that are bound to a client's key or certificate.",
        )
        .or("`false`"),
        FieldSpec::new("consumer", Is::Text, "The claim that names a consumer."),
        FieldSpec::new("trust_addresses", Is::Switch, "Lets an address without `email_verified` name a consumer.")
            .or("`false`"),
        FieldSpec::new("as_consumer", Is::Name, "The consumer that every token of this issuer stands for."),
        FieldSpec::new("roles", Is::Text, "The claim that lists roles.").or("`roles`; none with `as_consumer`"),
        FieldSpec::new("allowed_roles", Is::List(&Is::Text), "The only roles that its tokens can give.")
            .or("all")
            .since(Feature::AllowedRoles),
        FieldSpec::new("scopes", Is::Text, "The claim that lists scopes.").or("`scope`, or else `scp`"),
        FieldSpec::new("clock_skew", Is::Duration, "How far the issuer's clock and the cluster's may differ.")
            .or("30s"),
        FieldSpec::new("ca", Is::Pem, "PEM certificates that the issuer's server must chain to.").or("the system's"),
        FieldSpec::new("allow_http", Is::Switch, "Fetches keys or introspects without TLS, also beyond loopback.")
            .or("`false`"),
    ],
);

/// A trusted token issuer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Issuer {
    /// The exact `iss` of the issuer's tokens.
    pub issuer: String,
    /// The claim that holds [`Self::issuer`], if it is not `iss`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer_claim: Option<String>,
    /// The URL of the issuer's keys, or [`OWN_KEYS`]. With `None`, OpenID Connect Discovery finds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// The introspection settings. With `None`, tokens are verified with the issuer's keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub introspection: Option<Introspection>,
    /// The secret with which the issuer signs, if it has no public keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_secret: Option<SharedSecret>,
    /// The issuer's public keys as PEM or JSON, if they are not fetched.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub public_keys: Vec<String>,
    /// The PEM certificates with which the issuer signs SAML assertions, or `None` if it does not use SAML.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub saml: Option<String>,
    /// A token's `aud` must contain one of these. Earlier releases stored introspection without any.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub audiences: Vec<String>,
    /// Whether `aud` is not checked.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub any_audience: bool,
    /// Whether `exp` may be missing, or any distance away.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub any_lifetime: bool,
    /// The accepted signature algorithms. Empty accepts all supported ones.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub algorithms: Vec<Algorithm>,
    /// How tokens must show that they are access tokens.
    #[serde(skip_serializing_if = "profile::is_default", with = "profile")]
    pub profile: TokenProfile,
    /// Whether tokens that are marked as ID tokens are accepted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_id_tokens: bool,
    /// Whether tokens must be bound to a key or a certificate of their client.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bound_tokens: bool,
    /// The claim that names the consumer.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_text")]
    pub consumer: Option<ClaimPath>,
    /// Whether an address without a mark counts as verified.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub trust_addresses: bool,
    /// The consumer that every token stands for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_consumer: Option<Name>,
    /// The claim that lists roles. Defaults to `roles`.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_text")]
    pub roles: Option<ClaimPath>,
    /// The only roles that its tokens can give. With `None`, they can give any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allowed_roles: Option<Vec<String>>,
    /// The claim that lists scopes. Defaults to `scope` or `scp`.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "as_text")]
    pub scopes: Option<ClaimPath>,
    /// How far the issuer's clock and the cluster's may differ.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_skew: Option<Span>,
    /// PEM CA certificates for verifying the issuer's server. Defaults to the system's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Whether the issuer's server may be contacted without TLS.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_http: bool,
}

impl Issuer {
    /// The source of the issuer's keys: [`machine::key_set::StoredKeySet::source`].
    pub fn key_source(&self) -> &str {
        self.jwks_url.as_ref().unwrap_or(&self.issuer)
    }

    /// Whether the leader stores the issuer's keys in the replicated state.
    #[must_use]
    pub const fn has_stored_keys(&self) -> bool {
        self.introspection.is_none()
            && self.saml.is_none()
            && self.shared_secret.is_none()
            && self.public_keys.is_empty()
    }

    /// Whether the issuer's keys are fetched without TLS.
    pub(crate) fn has_plain_key_source(&self) -> bool {
        self.has_stored_keys() && self.key_source().starts_with("http://")
    }

    /// Whether the issuer neither lists audiences nor accepts any. Only one with introspection can be read so.
    pub(crate) const fn lacks_audiences(&self) -> bool {
        self.audiences.is_empty() && !self.any_audience
    }

    /// The secrets that the issuer needs, each with the field that names it.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = (&SecretReference, &'static str)> {
        let client = self.introspection.iter().map(|one| (&one.client_secret, "introspection.client_secret"));
        client.chain(self.shared_secret.iter().flat_map(SharedSecret::references))
    }

    /// The settings that weaken the issuer's tokens, each with its field.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let short = "a short secret can be guessed from one token: replace it with 32 or more random bytes";
        let audience = "tokens that this provider issues for other services are accepted too: set audiences instead";
        let is_short = self.shared_secret.as_ref().is_some_and(|secret| secret.allow_short);
        let is_open = self.any_audience && (self.has_stored_keys() || self.introspection.is_some());
        [is_short.then_some(("shared_secret.allow_short", short)), is_open.then_some(("any_audience", audience))]
            .into_iter()
            .flatten()
    }

    /// Whether the roles in its tokens are not read. A consumer that signs its own tokens could otherwise take any role.
    pub(crate) const fn ignores_roles(&self) -> bool {
        self.as_consumer.is_some() && self.roles.is_none()
    }

    /// Whether the cluster signs this issuer's tokens.
    #[must_use]
    pub fn has_own_keys(&self) -> bool {
        self.jwks_url.as_deref() == Some(OWN_KEYS)
    }
}

/// The profile of an issuer's tokens as resource files name it.
mod profile {
    use super::TokenProfile;
    use serde::Serializer;

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands out references")]
    pub(super) fn is_default(profile: &TokenProfile) -> bool {
        *profile == TokenProfile::default()
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands out references")]
    pub(super) fn serialize<S: Serializer>(profile: &TokenProfile, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(match profile {
            TokenProfile::Any => "any",
            TokenProfile::Rfc9068 => "rfc9068",
        })
    }
}

impl DocumentReader<'_> {
    pub(crate) fn issuer(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Issuer> {
        let fields = self.fields(node, path, &ISSUER)?;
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
        let is_shared = fields.get("shared_secret").is_some();
        self.reject_issuer_conflicts(&fields, path, jwks_url.as_deref() == Some(OWN_KEYS));
        let sources = ["jwks_url", "introspection", "saml", "shared_secret", "public_keys"];
        let is_discovered = sources.into_iter().all(|field| fields.get(field).is_none());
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
                reader.wrong(node.position, path, "the list is empty, so no token would be accepted");
            }
            reader.reject_duplicates(node, path, &list, |audience| format!("{audience:?}"));
            Some(list)
        };
        let any_audience = self.field(&fields, path, "any_audience", Self::switch).unwrap_or_default();
        let audiences = if is_introspected || any_audience {
            self.field(&fields, path, "audiences", read_audiences)
        } else {
            self.required(&fields, node, path, "audiences", read_audiences)
        };
        let algorithms = self.field(&fields, path, "algorithms", |reader, node, path| {
            let list = reader
                .list(node, path, |reader, node, path| reader.parsed(node, path, |text| algorithm(text, is_shared)))?;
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
            issuer_claim: self
                .field(&fields, path, "issuer_claim", |reader, node, path| reader.parsed(node, path, claim_name))
                .filter(|name| name != "iss"),
            jwks_url,
            introspection,
            shared_secret: self.field(&fields, path, "shared_secret", Self::shared_secret),
            public_keys: self.field(&fields, path, "public_keys", Self::public_keys).unwrap_or_default(),
            saml,
            audiences: audiences.unwrap_or_default(),
            any_audience,
            any_lifetime: self.field(&fields, path, "any_lifetime", Self::switch).unwrap_or_default(),
            algorithms: algorithms.unwrap_or_default(),
            profile: profile.unwrap_or_default(),
            allow_id_tokens: self.field(&fields, path, "allow_id_tokens", Self::switch).unwrap_or_default(),
            bound_tokens: self.field(&fields, path, "bound_tokens", Self::switch).unwrap_or_default(),
            consumer,
            trust_addresses: self.field(&fields, path, "trust_addresses", Self::switch).unwrap_or_default(),
            as_consumer: self.field(&fields, path, "as_consumer", Self::name),
            roles,
            allowed_roles: self.field(&fields, path, "allowed_roles", |reader, node, path| {
                reader.list(node, path, |reader, node, path| reader.parsed(node, path, role_name))
            }),
            scopes,
            clock_skew: self.field(&fields, path, "clock_skew", |reader, node, path| {
                reader.span(node, path, Span::default(), Span::from_ms(CLOCK_SKEW_MAX_MS))
            }),
            ca: self.field(&fields, path, "ca", Self::certificates),
            allow_http: self.field(&fields, path, "allow_http", Self::switch).unwrap_or_default(),
        };
        if let Some(node) = fields.get("allowed_roles")
            && issuer.ignores_roles()
            && issuer.allowed_roles.iter().flatten().next().is_some()
        {
            let message = "with as_consumer, tokens give roles only if `roles` names their claim: set it";
            self.wrong(node.position, &Path::Key(path, "allowed_roles"), message);
        }
        (self.places.len() == before).then_some(issuer)
    }

    fn reject_issuer_conflicts(&mut self, fields: &Fields<'_>, path: &Path<'_>, is_own: bool) {
        let is_on = |field: &str| fields.get(field).is_some_and(|node| !matches!(node.value, Value::Bool(false)));
        let mut reject = |field: &str, other: &str| {
            if let Some(node) = fields.get(field) {
                let message = format!("cannot be combined with {other}: remove one of them");
                self.wrong(node.position, &Path::Key(path, field), message);
            }
        };
        for (first, others) in CONFLICTS.into_iter().filter(|(first, _)| is_on(first)) {
            others.iter().for_each(|field| reject(field, first));
        }
        let source = ["saml", "introspection"].into_iter().find(|field| is_on(field));
        if let Some(source) = source.or(is_own.then_some("jwks_url: cluster")) {
            let is_allowed = |field: &str| (field, source) == ("any_audience", "introspection");
            OPT_INS
                .into_iter()
                .filter(|field| is_on(field) && !is_allowed(field))
                .for_each(|field| reject(field, source));
        }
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

pub(crate) fn http_url(text: &str) -> Result<String, String> {
    let uri = text.parse().ok().filter(|_| text.len() <= KEY_SET_SOURCE_BYTES_MAX);
    uri.and_then(|uri| Target::of(&uri).ok())
        .map(|_| text.to_owned())
        .ok_or_else(|| "must be an HTTP or HTTPS URL without a user or password: https://id.example.com".to_owned())
}

fn algorithm(text: &str, is_shared: bool) -> Result<Algorithm, String> {
    let fitting: &[Algorithm] = if is_shared { &Algorithm::SHARED } else { &Algorithm::ALL };
    let known = fitting.iter().map(|algorithm| algorithm.as_str()).collect::<Vec<_>>().join(", ");
    match Algorithm::from_name(text) {
        Some(algorithm) if algorithm.is_shared() == is_shared => Ok(algorithm),
        Some(_) if is_shared => Err(format!("{text} cannot be used with shared_secret: expected one of {known}")),
        Some(_) => Err(format!("{text} needs a secret: set shared_secret, or use one of {known}")),
        None => Err(format!("{text:?} is an unsupported algorithm: expected one of {known}")),
    }
}

/// A token's role need not be a [`Name`]: providers write `team/admin`.
fn role_name(text: &str) -> Result<String, String> {
    if text.is_empty() || text.contains('*') {
        return Err("must be the whole name of a role, without a wildcard".to_owned());
    }
    Ok(text.to_owned())
}

fn claim_name(text: &str) -> Result<String, String> {
    claim_path(text).map(|_| text.to_owned()).map_err(|_| "must name a claim, such as key".to_owned())
}

/// Parses the path to a claim.
pub(crate) fn claim_path(text: &str) -> Result<ClaimPath, String> {
    if text.is_empty() || text.chars().any(char::is_control) {
        return Err("must name a claim: azp, or realm_access.roles for one inside another".to_owned());
    }
    Ok(ClaimPath::new(text))
}
