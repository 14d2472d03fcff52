//! The files of the TLS ports: certificates, their keys, and the CAs and revocation lists for client certificates.
//! `quorate run`, reloads and `quorate check` all load them here, so they always agree on what is valid.

use crate::{
    config::{self, TlsListener},
    outside_file::{self, FileContent, OutsideFile},
};
use gateway::listen::{CertificateError, Certificates, ClientAuthorities, ServerCertificate};
use jiff::Timestamp;
use metrics::gauge;
use pki::PkiError;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use zeroize::Zeroizing;

/// Maximum size of a file. The revocation lists of large CAs have tens of megabytes.
const FILE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// How long a check for changes waits for the files. A slower file takes effect at a later check.
const PATIENCE: Duration = Duration::from_secs(1);
/// How long changed files must stay the same. A renewal writes several files, and a chain that is only half written
/// may look valid.
const SETTLE: Duration = Duration::from_millis(500);

/// The content of each file at one time.
type CertificateContents = BTreeMap<PathBuf, FileContent>;

/// The last working version of each file of the HTTPS listener.
pub struct CertificateStore {
    files: TlsListener,
    /// The server certificates, in the order of the settings. `None` where no version has loaded yet.
    shown: Vec<Option<Arc<ServerCertificate>>>,
    clients: Option<ClientAuthorities>,
    readers: Vec<OutsideFile>,
    /// What the last load has seen.
    loaded: CertificateContents,
    /// When the first of those certificates that were not valid yet becomes valid.
    reload_at_ms: Option<u64>,
}

impl fmt::Debug for CertificateStore {
    /// Leaves out the contents, which include private keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateStore").field("files", &self.files).finish_non_exhaustive()
    }
}

impl CertificateStore {
    /// Creates a store for these files, without reading them.
    #[must_use]
    pub fn new(files: &TlsListener) -> Self {
        let pairs = files.certificates.iter().flat_map(|pair| [&pair.certificate, &pair.key]);
        let of_clients = files.clients.iter().flat_map(|clients| clients.revoked.iter().chain([&clients.authorities]));
        let paths: BTreeSet<&PathBuf> = pairs.chain(of_clients).collect();
        Self {
            files: files.clone(),
            shown: vec![None; files.certificates.len()],
            clients: None,
            readers: paths.into_iter().map(|path| OutsideFile::new(path.clone(), FILE_BYTES_MAX)).collect(),
            loaded: BTreeMap::new(),
            reload_at_ms: None,
        }
    }

    /// Reloads all files. An unusable file keeps its last working version, and the others are still updated. Returns
    /// the errors, with their file names. Blocks for up to 10 s if a file is silent.
    pub fn read(&mut self, now_ms: u64) -> Vec<PkiError> {
        self.loaded = self.contents(outside_file::SILENT_AFTER);
        self.load(now_ms)
    }

    /// Like [`Self::read`], but `None` if that would change nothing, or if the files are still changing.
    pub(crate) fn read_if_changed(&mut self, now_ms: u64) -> Option<Vec<PkiError>> {
        let contents = self.contents(PATIENCE);
        if contents == self.loaded {
            return self.reload_at_ms.is_some_and(|at_ms| at_ms <= now_ms).then(|| self.load(now_ms));
        }
        std::thread::sleep(SETTLE);
        (contents == self.contents(PATIENCE)).then(|| {
            self.loaded = contents;
            self.load(now_ms)
        })
    }

    fn contents(&self, patience: Duration) -> CertificateContents {
        outside_file::read_all(self.readers.iter(), patience);
        self.readers.iter().map(|file| (file.path().to_owned(), file.current())).collect()
    }

    fn load(&mut self, now_ms: u64) -> Vec<PkiError> {
        self.reload_at_ms = None;
        let mut errors = Vec::new();
        for (files, kept) in self.files.certificates.iter().zip(&mut self.shown) {
            let new = match load_certificate(&self.loaded, files) {
                Ok(new) => new,
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            let is_valid = new.is_valid_at(now_ms);
            if !is_valid {
                let (what, when) = if now_ms < new.not_before_ms {
                    self.reload_at_ms = Some(self.reload_at_ms.unwrap_or(u64::MAX).min(new.not_before_ms));
                    ("is not valid before", new.not_before_ms)
                } else {
                    ("expired on", new.not_after_ms)
                };
                errors.push(damaged(&files.certificate, &format!("{what} {}: clients reject it", date(when))));
            }
            // An expired certificate is better than none, but never replaces a valid one.
            if is_valid || !kept.as_ref().is_some_and(|kept| kept.is_valid_at(now_ms)) {
                *kept = Some(Arc::new(new));
            }
        }
        match self.files.clients.as_ref().map(|files| load_clients(&self.loaded, files)).transpose() {
            Ok(clients) => self.clients = clients,
            Err(error) => errors.push(error),
        }
        gauge!(metric_names::GATEWAY_CERTIFICATES_UNUSABLE).set(u32::try_from(errors.len()).unwrap_or(u32::MAX));
        errors
    }

    /// The certificates for the HTTPS listener. `None` if the settings name certificates and none has ever loaded, or
    /// if client certificates could not be verified.
    #[must_use]
    pub fn certificates(&self) -> Option<Certificates> {
        let shown: Vec<_> = self.shown.iter().flatten().cloned().collect();
        let has_any = !shown.is_empty() || self.files.certificates.is_empty();
        let is_complete = has_any && self.clients.is_some() == self.files.clients.is_some();
        is_complete.then(|| Certificates { shown, clients: self.clients.clone() })
    }
}

fn load_certificate(
    contents: &CertificateContents,
    files: &config::value::CertificateFiles,
) -> Result<ServerCertificate, PkiError> {
    let chain = certificates(contents, &files.certificate)?;
    let key = pem_blocks::first::<PrivateKeyDer<'_>>(read(contents, &files.key)?.as_bytes())
        .map_err(|_| damaged(&files.key, "holds no private key in PEM"))?;
    ServerCertificate::new(chain, key).map_err(|error| match error {
        CertificateError::Key(_) => damaged(&files.key, &error.to_string()),
        CertificateError::KeyMismatch => damaged(
            &files.key,
            &format!(
                "is not the private key of {}: perhaps only one of them has been renewed",
                files.certificate.display()
            ),
        ),
        _ => damaged(&files.certificate, &error.to_string()),
    })
}

fn load_clients(contents: &CertificateContents, files: &config::ClientFiles) -> Result<ClientAuthorities, PkiError> {
    let authorities = certificates(contents, &files.authorities)?;
    let mut clients = ClientAuthorities { authorities, revoked: Vec::new(), required: files.required };
    let check =
        |file: &Path, clients: &ClientAuthorities| clients.check().map_err(|error| damaged(file, &error.to_string()));
    check(&files.authorities, &clients)?;
    for file in &files.revoked {
        let lists = pem_blocks::all::<CertificateRevocationListDer<'_>>(read(contents, file)?.as_bytes())
            .map_err(|error| damaged(file, &format!("is not a revocation list in PEM: {error}")))?;
        if lists.is_empty() {
            return Err(damaged(file, "holds no revocation list in PEM"));
        }
        clients.revoked.extend(lists);
        check(file, &clients)?;
    }
    Ok(clients)
}

fn certificates(contents: &CertificateContents, file: &Path) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let certificates: Vec<_> = pem_blocks::all(read(contents, file)?.as_bytes())
        .map_err(|error| damaged(file, &format!("is not a list of certificates in PEM: {error}")))?;
    if certificates.is_empty() { Err(damaged(file, "holds no certificate in PEM")) } else { Ok(certificates) }
}

/// The text of a file. Comments between its blocks may be in any encoding.
fn read(contents: &CertificateContents, file: &Path) -> Result<Zeroizing<String>, PkiError> {
    let content = contents.get(file).ok_or_else(|| damaged(file, "was not read"))?;
    let bytes = content.as_ref().map_err(|error| damaged(file, error))?;
    units::text_file::from_bytes_lossy(bytes).map(Zeroizing::new).map_err(|error| damaged(file, &error.to_string()))
}

fn damaged(file: &Path, what: &str) -> PkiError {
    PkiError::Damaged { file: file.to_owned(), what: what.to_owned() }
}

/// In UTC, to the second.
fn date(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms / 1000).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    time.unwrap_or(Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests;
