//! The reasons for rejecting a token. They are for operators and never shown to clients.

use reasons::Reason;

/// Why a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token has more than [`crate::TOKEN_BYTES_MAX`] bytes.
    #[error("the token is longer than {} bytes", crate::TOKEN_BYTES_MAX)]
    TooLong,
    /// The token is not three dot-separated base64url parts.
    #[error("the token is not a signed JSON Web Token: it must be three parts of base64url without padding")]
    Malformed,
    /// The token has the five parts of an encrypted token.
    #[error("the token is encrypted: have the issuer sign it and not encrypt it")]
    Encrypted,
    /// The header is not a JSON object, or one of its parameters has the wrong type.
    #[error("the header of the token cannot be read")]
    Header,
    /// The claims are not a JSON object.
    #[error("the claims of the token cannot be read")]
    Claims,
    /// The header or the claims have a duplicate member.
    #[error("the token's JSON has a duplicate member: two parsers could read it differently")]
    DuplicateMember,
    /// `alg` is `none`, in any letter case.
    #[error("the token is not signed: its algorithm is \"none\"")]
    Unsigned,
    /// `alg` names a shared secret, and the token names no issuer that has one.
    #[error(
        "the token is signed with a shared secret (HS256 and the like), which its issuer does not have here: if it is a refresh token, send the access token"
    )]
    SharedSecret,
    /// The issuer's shared secret is not loaded.
    #[error(
        "the issuer's shared secret is unreadable or too short: see the node's log (explain can read only secret:NAME)"
    )]
    SecretUnavailable,
    /// `alg` is missing or unknown.
    #[error("the algorithm of the token is unknown")]
    UnknownAlgorithm,
    /// The issuer's settings do not allow `alg`.
    #[error("the algorithm of the token is not one of the issuer's `algorithms`")]
    AlgorithmNotAllowed,
    /// `crit`, `b64` or `zip`: extensions that change what the token means.
    #[error("the token needs an unsupported extension (crit, b64 or zip)")]
    Extension,
    /// The header holds a key.
    #[error("the token embeds its own key: only keys that the issuer publishes are used")]
    EmbeddedKey,
    /// `typ` says that this is not an access token.
    #[error("the token's `typ` is not accepted for this use")]
    OtherType,
    /// A claim marks the token as an ID token.
    #[error("the token is an ID token: send the access token")]
    IdToken,
    /// The token names an existing consumer by an address that the provider has not verified.
    #[error("the token names a consumer by an address that is not marked as verified (`email_verified`)")]
    UnverifiedAddress,
    /// A SAML assertion is rejected before its claims are read.
    #[error("the SAML assertion is invalid: see the node's log")]
    Assertion,
    /// A claim that the gateway interprets has the wrong type or is out of range.
    #[error("the claim `{0}` has the wrong type")]
    ClaimType(&'static str),
    /// A required claim is missing.
    #[error("the claim `{0}` is missing: have the provider add it")]
    ClaimMissing(&'static str),
    /// A claim that the issuer's settings name has the wrong type.
    #[error("a claim named in the issuer's settings (consumer, roles or scopes) is not a string")]
    MappedClaimType,
    /// `iss` is none of the trusted issuers.
    #[error("the token's issuer is not trusted")]
    UnknownIssuer,
    /// `aud` names none of the issuer's audiences.
    #[error(
        "the token is for another audience: have the provider add one of the issuer's `audiences` to the tokens for this gateway"
    )]
    Audience,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// `nbf` or `iat` lies in the future.
    #[error("the token is not valid yet: if it was just issued, the clocks differ by more than `clock_skew`")]
    NotYetValid,
    /// The token's lifetime is longer than revocations are kept.
    #[error("the token lives longer than 400 days, so it could not be revoked: shorten the issuer's token lifetime")]
    LivesTooLong,
    /// No key of the issuer verifies the token, and none has its `kid`.
    #[error(
        "the issuer has published no key with the token's `kid` (without a `kid`: none that verifies it), or its keys have not been fetched yet"
    )]
    UnknownKey,
    /// The key with the token's `kid` is not for its algorithm.
    #[error("the key that the token names is not for the token's algorithm")]
    KeyAlgorithm,
    /// The signature is wrong.
    #[error("the signature of the token is invalid")]
    Signature,
    /// Introspection reports that the token is unknown, expired or revoked (RFC 7662).
    #[error("the issuer reports that the token is not active: it is expired, revoked or unknown")]
    Inactive,
    /// The token needs introspection, which is not done in this context.
    #[error("the token needs introspection, which explain does not perform: send a request and check the access log")]
    Opaque,
    /// The token is bound to a key or certificate, and the request does not prove that the client holds it.
    #[error("the token is bound to a key or certificate, and the client did not prove possession of it")]
    NotBound,
    /// The token is not bound, but the issuer's settings require a binding.
    #[error("the token is not bound to a client key or certificate, which the issuer's `bound_tokens` requires")]
    Unbound,
}

impl TokenError {
    /// The reason in the access log. It is stable and contains nothing from the token.
    #[must_use]
    pub const fn reason(&self) -> Reason {
        match self {
            Self::TooLong => Reason::TokenTooLong,
            Self::Malformed => Reason::MalformedToken,
            Self::Encrypted => Reason::EncryptedToken,
            Self::Header => Reason::TokenHeader,
            Self::Claims => Reason::TokenClaims,
            Self::DuplicateMember => Reason::DuplicateMember,
            Self::Unsigned => Reason::UnsignedToken,
            Self::SharedSecret => Reason::SharedSecretAlgorithm,
            Self::SecretUnavailable => Reason::SharedSecretUnavailable,
            Self::UnknownAlgorithm => Reason::UnknownAlgorithm,
            Self::AlgorithmNotAllowed => Reason::AlgorithmNotAllowed,
            Self::Extension => Reason::UnknownExtension,
            Self::EmbeddedKey => Reason::EmbeddedKey,
            Self::OtherType | Self::IdToken => Reason::OtherTokenType,
            Self::UnverifiedAddress => Reason::UnverifiedAddress,
            Self::Assertion => Reason::InvalidAssertion,
            Self::ClaimType(_) | Self::MappedClaimType => Reason::ClaimType,
            Self::ClaimMissing(_) => Reason::ClaimMissing,
            Self::UnknownIssuer => Reason::UnknownIssuer,
            Self::Audience => Reason::OtherAudience,
            Self::Expired => Reason::ExpiredToken,
            Self::NotYetValid => Reason::TokenNotYetValid,
            Self::LivesTooLong => Reason::TokenLivesTooLong,
            Self::UnknownKey => Reason::UnknownSigningKey,
            Self::KeyAlgorithm => Reason::AlgorithmOfAnotherKey,
            Self::Signature => Reason::WrongSignature,
            Self::Inactive => Reason::InactiveToken,
            Self::Opaque => Reason::OpaqueToken,
            Self::NotBound => Reason::TokenNotBound,
            Self::Unbound => Reason::UnboundToken,
        }
    }
}
