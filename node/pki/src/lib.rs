//! The cluster's certificates: who may connect to the cluster port, and how callers are authenticated.
//!
//! Every cluster has its own certificate authority (CA), created by `init` or supplied to it. The CA signs the
//! certificates of nodes and operators, and only they trust it. Its key may be kept outside the cluster (an external
//! CA), in which case no node can sign. A valid signature alone grants no access: a node must also be a member, and an
//! operator's certificate must be exactly the one in the registry. The certificates of the HTTPS listener are not
//! handled here; the operator supplies those.
//!
//! - `authority`: creates CAs and signs with them.
//! - `certificate`: extracts the node or operator that a certificate names.
//! - `endorsement`: proves to lagging followers that a node may lead.
//! - `identity`: the identity of the node that owns a data directory.
//! - `members`: the public keys of the other nodes.
//! - `outside`: signing requests for an external CA, and validation of the certificates that it returns.
//! - `pending`: a node that is waiting for its certificate from an external CA.
//! - `store`: the key and certificate files.
//! - `private_files`: the small files that an encrypted data directory encrypts.
//! - `token`: join tokens.
//! - `trust`: the current TLS settings, which can be replaced while connections are served.
//! - `pinned`: a joining node's first connection, made before it trusts any CA.
//! - `dial`: connections to other nodes, authenticated as this node.
//! - `ask`: one query to all nodes at once.
//! - `enrol`: how nodes join, renew and vote.
//! - `problem`: the errors of admin calls.
//! - `sealing`: the keys that decrypt the secrets in the replicated state.
//! - `renewal`: renews the node's certificate and keeps the CA key on the voters.

mod address_name;
pub mod ask;
pub mod authority;
pub mod certificate;
pub mod dial;
pub mod endorsement;
pub mod enrol;
pub mod identity;
pub mod members;
pub mod outside;
pub mod pending;
pub mod pinned;
pub mod private_files;
pub mod problem;
pub mod question;
pub mod renewal;
pub mod retired;
pub mod sealing;
pub mod store;
pub mod token;
pub mod trust;

use machine::member::NodeId;
use sha2::{Digest, Sha256};
use std::time::Duration;

/// Lifetime of a CA certificate.
pub const AUTHORITY_LIFE: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);
/// Lifetime of a node's certificate. It is renewed after two thirds of that.
pub const NODE_LIFE: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// Default lifetime of an operator's certificate.
pub const OPERATOR_LIFE: OperatorLife = OperatorLife::Renewable(Duration::from_secs(90 * 24 * 60 * 60));
/// Maximum lifetime of an operator's certificate.
pub const OPERATOR_LIFE_MAX: Duration = Duration::from_secs(5 * 365 * 24 * 60 * 60);

/// The lifetime of an operator's certificate, and whether it can be renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorLife {
    /// The certificate is renewed as long as it is in use.
    Renewable(Duration),
    /// The operator's access ends when the certificate expires.
    Fixed(Duration),
}

impl OperatorLife {
    /// How long the certificate lasts.
    #[must_use]
    pub const fn duration(self) -> Duration {
        match self {
            Self::Renewable(duration) | Self::Fixed(duration) => duration,
        }
    }
}

/// Certificates are backdated by this much, because the clock of the machine that verifies them may be behind.
const BACKDATE: Duration = Duration::from_secs(60 * 60);
/// Maximum size of a certificate signing request or a certificate in PEM.
pub const PEM_BYTES_MAX: usize = 16 * 1024;

/// The DNS name in every node's certificate. Clients that accept any node use it as the server name.
pub const ANY_NODE: &str = "node.quorate.internal";

/// The name that only this node's certificate carries.
#[must_use]
pub fn node_server_name(id: NodeId) -> String {
    format!("node-{id}.quorate.internal")
}

/// SHA-256, as fingerprints and token hashes use it.
#[must_use]
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

/// Random bytes for keys, tokens and ids.
///
/// # Errors
/// The operating system cannot supply random bytes.
pub fn random<const N: usize>() -> Result<[u8; N], PkiError> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| PkiError::Crypto("the system's random number generator failed".to_owned()))?;
    Ok(bytes)
}

/// Errors with keys and certificates.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A file cannot be read or written.
    #[error("{}: {source}", .file.display())]
    File {
        /// The file's path.
        file: std::path::PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A file has invalid content.
    #[error("{}: {what}", .file.display())]
    Damaged {
        /// The file's path.
        file: std::path::PathBuf,
        /// A description of the damage.
        what: String,
    },
    /// A certificate signing request cannot be parsed, or is not signed by its own key.
    #[error("the certificate request is not valid: {0}")]
    Request(String),
    /// A certificate or key cannot be read.
    #[error("{0}")]
    Certificate(String),
    /// The cryptography library returned an error.
    #[error("cryptography: {0}")]
    Crypto(String),
}

impl From<rcgen::Error> for PkiError {
    fn from(error: rcgen::Error) -> Self {
        Self::Crypto(error.to_string())
    }
}

impl From<rustls::Error> for PkiError {
    fn from(error: rustls::Error) -> Self {
        Self::Crypto(error.to_string())
    }
}
