//! The files of the HTTPS listener: certificates, their keys, and the CAs and revocation lists for client certificates.
//! `quorate run`, SIGHUP and `quorate check` all load them here, so they always agree on what is valid.

use crate::config::{self, TlsListener};
use gateway::listen::{CertificateError, Certificates, ClientAuthorities, ServerCertificate};
use jiff::Timestamp;
use metrics::gauge;
use pki::PkiError;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, pem::PemObject};
use std::{path::Path, sync::Arc};
use zeroize::Zeroizing;

/// The last working version of each file of the HTTPS listener.
#[derive(Debug)]
pub struct CertificateStore {
    files: TlsListener,
    /// The server certificates, in the order of the settings. `None` where no version has loaded yet.
    shown: Vec<Option<Arc<ServerCertificate>>>,
    clients: Option<ClientAuthorities>,
}

impl CertificateStore {
    /// Creates a store for these files, without reading them.
    #[must_use]
    pub fn new(files: &TlsListener) -> Self {
        Self { files: files.clone(), shown: vec![None; files.certificates.len()], clients: None }
    }

    /// Reloads all files. An unusable file keeps its last working version, and the others are still updated. Returns
    /// the errors, with their file names.
    pub fn read(&mut self, now_ms: u64) -> Vec<PkiError> {
        let mut errors = Vec::new();
        for (files, kept) in self.files.certificates.iter().zip(&mut self.shown) {
            let new = match load_certificate(files) {
                Ok(new) => new,
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            let is_valid = new.is_valid_at(now_ms);
            if !is_valid {
                let (what, when) = if now_ms < new.not_before_ms {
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
        match self.files.clients.as_ref().map(load_clients).transpose() {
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

fn load_certificate(files: &config::value::CertificateFiles) -> Result<ServerCertificate, PkiError> {
    let chain = certificates(&files.certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&Zeroizing::new(read(&files.key)?))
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

fn load_clients(files: &config::ClientFiles) -> Result<ClientAuthorities, PkiError> {
    let authorities = certificates(&files.authorities)?;
    let mut clients = ClientAuthorities { authorities, revoked: Vec::new(), required: files.required };
    let check =
        |file: &Path, clients: &ClientAuthorities| clients.check().map_err(|error| damaged(file, &error.to_string()));
    check(&files.authorities, &clients)?;
    for file in &files.revoked {
        let before = clients.revoked.len();
        for list in CertificateRevocationListDer::pem_slice_iter(&read(file)?) {
            let list = list.map_err(|error| damaged(file, &format!("is not a revocation list in PEM: {error}")))?;
            clients.revoked.push(list);
        }
        if clients.revoked.len() == before {
            return Err(damaged(file, "holds no revocation list in PEM"));
        }
        check(file, &clients)?;
    }
    Ok(clients)
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(&read(file)?)
        .collect::<Result<_, _>>()
        .map_err(|error| damaged(file, &format!("is not a list of certificates in PEM: {error}")))?;
    if certificates.is_empty() { Err(damaged(file, "holds no certificate in PEM")) } else { Ok(certificates) }
}

fn read(file: &Path) -> Result<Vec<u8>, PkiError> {
    std::fs::read(file).map_err(|source| PkiError::File { file: file.to_owned(), source })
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
