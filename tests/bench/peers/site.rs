//! The environment shared by all gateways: the upstream, a certificate, the clients' keys, and a folder for
//! configurations.

use crate::{
    load::Shape,
    row::{CLIENTS, Stack},
    upstream,
};
use std::{
    fmt::Write,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU32, Ordering},
};
use tempfile::TempDir;

/// The per-client limit in requests per second. No row comes near it.
pub const RATE: u64 = 1_000_000;

/// The environment shared by all gateways.
#[derive(Debug)]
pub struct Site {
    /// The HTTP/1.1 upstream.
    pub upstream: SocketAddr,
    /// The HTTP/2 upstream.
    pub upstream_http2: SocketAddr,
    /// The clients' API keys, all distinct and of equal length.
    pub keys: Vec<String>,
    /// The certificate of `localhost`, PEM.
    pub certificate: PathBuf,
    /// Its key, PEM.
    pub key: PathBuf,
    /// Both in one file, as HAProxy wants them.
    pub certificate_and_key: PathBuf,
    directory: TempDir,
    folders: AtomicU32,
}

impl Site {
    /// Creates the site and starts the upstreams.
    pub fn start(shape: Shape) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let signing_key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let params = rcgen::CertificateParams::new(["localhost".to_owned()]).expect("a name");
        let made = rcgen::CertifiedKey { cert: params.self_signed(&signing_key).expect("a certificate"), signing_key };
        let (certificate, key) = (made.cert.pem(), made.signing_key.serialize_pem());
        let both = format!("{certificate}{key}");
        Self {
            upstream: upstream::start(shape.response_bytes()),
            upstream_http2: upstream::start_http2(),
            keys: (0..CLIENTS as u64).map(client_key).collect(),
            certificate: write(directory.path(), "certificate.pem", &certificate),
            key: write(directory.path(), "key.pem", &key),
            certificate_and_key: write(directory.path(), "both.pem", &both),
            directory,
            folders: AtomicU32::new(0),
        }
    }

    /// The upstream for a stack.
    pub fn upstream_of(&self, stack: Stack) -> SocketAddr {
        if stack.speaks_http2() { self.upstream_http2 } else { self.upstream }
    }

    /// Creates a new folder for a peer's files.
    pub fn folder(&self, peer: &str) -> PathBuf {
        let folder = self.directory.path().join(format!("{peer}-{}", self.folders.fetch_add(1, Ordering::Relaxed)));
        fs::create_dir(&folder).expect("a folder");
        folder
    }

    /// Writes a file with one line per key: `before`, the key, then `after` with `#` replaced by the client's number.
    pub fn key_file(&self, folder: &Path, before: &str, after: &str) -> PathBuf {
        let mut text = String::new();
        for (number, key) in self.keys.iter().enumerate() {
            writeln!(text, "{before}{key}{}", after.replace('#', &number.to_string())).expect("a String");
        }
        write(folder, "keys", &text)
    }
}

/// Writes a file and returns its path.
pub fn write(folder: &Path, name: &str, text: &str) -> PathBuf {
    let path = folder.join(name);
    fs::write(&path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    path
}

/// A key that looks random but is the same in every run.
fn client_key(number: u64) -> String {
    format!("ak_{:016x}{:016x}", scramble(2 * number + 1), scramble(2 * number + 2))
}

/// A number that looks random (splitmix64).
pub fn scramble(seed: u64) -> u64 {
    let mut word = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
