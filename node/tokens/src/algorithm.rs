//! The accepted signature algorithms (RFC 7518, RFC 8037, RFC 9864). All are public-key algorithms, because a shared
//! secret would let every node that verifies tokens also create them.

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ED25519, EcdsaVerificationAlgorithm,
    RSA_PKCS1_2048_8192_SHA256, RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256,
    RSA_PSS_2048_8192_SHA384, RSA_PSS_2048_8192_SHA512, RsaParameters, VerificationAlgorithm,
};
use std::fmt;

/// A signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(missing_docs, reason = "named as the standard names them")]
pub enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    Es512,
    /// With Ed25519, the only such curve in use.
    EdDsa,
}

/// The kind of key that an algorithm requires.
#[derive(Clone, Copy)]
pub(crate) enum KeyRequirement {
    Rsa(&'static RsaParameters),
    Ec(Curve, &'static EcdsaVerificationAlgorithm),
    Ed25519(&'static dyn VerificationAlgorithm),
}

/// A curve of ECDSA keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Curve {
    P256,
    P384,
    P521,
}

impl Algorithm {
    /// All supported algorithms.
    pub const ALL: [Self; 10] = [
        Self::Rs256,
        Self::Rs384,
        Self::Rs512,
        Self::Ps256,
        Self::Ps384,
        Self::Ps512,
        Self::Es256,
        Self::Es384,
        Self::Es512,
        Self::EdDsa,
    ];

    /// The name used in `alg`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
            Self::Ps256 => "PS256",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::Es512 => "ES512",
            Self::EdDsa => "EdDSA",
        }
    }

    /// Looks up an algorithm by name. `Ed25519` is RFC 9864's name for what `EdDSA` means here.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "Ed25519" => Some(Self::EdDsa),
            _ => Self::ALL.into_iter().find(|algorithm| algorithm.as_str() == name),
        }
    }

    pub(crate) const fn needs(self) -> KeyRequirement {
        match self {
            Self::Rs256 => KeyRequirement::Rsa(&RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => KeyRequirement::Rsa(&RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => KeyRequirement::Rsa(&RSA_PKCS1_2048_8192_SHA512),
            Self::Ps256 => KeyRequirement::Rsa(&RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => KeyRequirement::Rsa(&RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => KeyRequirement::Rsa(&RSA_PSS_2048_8192_SHA512),
            Self::Es256 => KeyRequirement::Ec(Curve::P256, &ECDSA_P256_SHA256_FIXED),
            Self::Es384 => KeyRequirement::Ec(Curve::P384, &ECDSA_P384_SHA384_FIXED),
            Self::Es512 => KeyRequirement::Ec(Curve::P521, &ECDSA_P521_SHA512_FIXED),
            Self::EdDsa => KeyRequirement::Ed25519(&ED25519),
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Curve {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [Self::P256, Self::P384, Self::P521].into_iter().find(|curve| curve.as_str() == name)
    }

    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::P256 => "P-256",
            Self::P384 => "P-384",
            Self::P521 => "P-521",
        }
    }

    /// Bytes of a coordinate.
    pub(crate) const fn bytes(self) -> usize {
        match self {
            Self::P256 => 32,
            Self::P384 => 48,
            Self::P521 => 66,
        }
    }
}
