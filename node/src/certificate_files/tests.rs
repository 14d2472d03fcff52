//! Tests of certificate and key files: pairs that load, and the errors for pairs that do not.

use super::*;
use crate::config::{ListenerSettings, value::CertificateFiles};
use rcgen::{CertificateParams, CertifiedIssuer, KeyPair, date_time_ymd};
use std::{fs, time::Duration};
use tempfile::TempDir;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// The start of validity of every certificate in these tests.
const BEGIN_MS: u64 = 20_000 * DAY_MS;

/// A folder of certificate files, all signed by one CA.
struct Folder {
    directory: TempDir,
    authority: CertifiedIssuer<'static, KeyPair>,
}

impl Folder {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        Self { directory: tempfile::tempdir().unwrap(), authority }
    }

    /// Issues a certificate valid for `days` days. Returns the certificate and its key in PEM.
    fn issue(&self, name: &str, days: u64) -> (String, String) {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        let at = |ms: u64| date_time_ymd(1970, 1, 1) + Duration::from_millis(ms);
        (params.not_before, params.not_after) = (at(BEGIN_MS), at(BEGIN_MS + days * DAY_MS));
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &self.authority).unwrap().pem(), key.serialize_pem())
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.directory.path().join(file), text).unwrap();
    }

    fn write_pair(&self, name: &str, (certificate, key): &(String, String)) {
        self.write(&format!("{name}.pem"), certificate);
        self.write(&format!("{name}.key"), key);
    }

    fn store(&self, names: &[&str]) -> CertificateStore {
        let path = |file: String| self.directory.path().join(file);
        CertificateStore::new(&TlsListener {
            listener: Some(ListenerSettings { bind: ([127, 0, 0, 1], 0).into(), advertise: String::new() }),
            certificates: names
                .iter()
                .map(|name| CertificateFiles {
                    certificate: path(format!("{name}.pem")),
                    key: path(format!("{name}.key")),
                })
                .collect(),
            clients: None,
        })
    }
}

/// The expiry of each served certificate, in days after `BEGIN_MS`.
fn shown(store: &CertificateStore) -> Vec<u64> {
    let shown = store.certificates().map(|certificates| certificates.shown).unwrap_or_default();
    shown.iter().map(|one| (one.not_after_ms - BEGIN_MS) / DAY_MS).collect()
}

#[test]
fn a_bad_pair_keeps_its_last_version_while_others_reload() {
    let folder = Folder::new();
    let mut store = folder.store(&["a", "b"]);
    folder.write_pair("a", &folder.issue("a.test", 10));
    folder.write_pair("b", &folder.issue("b.test", 20));
    assert_eq!(store.read(BEGIN_MS).len(), 0);
    assert_eq!(shown(&store), [10, 20]);

    // The renewal of `a` has replaced only one of its two files. The renewal of `b` is complete.
    folder.write("a.key", &folder.issue("a.test", 30).1);
    folder.write_pair("b", &folder.issue("b.test", 40));
    let errors = store.read(BEGIN_MS);
    assert_eq!(errors.len(), 1);
    assert!(errors[0].to_string().contains("a.key: is not the private key of"), "{}", errors[0]);
    assert_eq!(shown(&store), [10, 40]);

    folder.write_pair("a", &folder.issue("a.test", 30));
    assert_eq!(store.read(BEGIN_MS).len(), 0);
    assert_eq!(shown(&store), [30, 40]);

    // An expired certificate does not replace a valid one, but is better than none.
    folder.write_pair("a", &folder.issue("a.test", 5));
    let later = BEGIN_MS + 6 * DAY_MS;
    assert!(store.read(later)[0].to_string().contains("a.pem: expired on 2024-10-09T00:00:00Z"));
    assert_eq!(shown(&store), [30, 40]);
    let mut new = folder.store(&["a"]);
    assert_eq!(new.read(later).len(), 1);
    assert_eq!(shown(&new), [5]);
    assert!(folder.store(&["b"]).read(BEGIN_MS - 1)[0].to_string().contains("b.pem: is not valid before"));
}

#[test]
fn files_are_loaded_again_only_if_they_change_or_become_valid() {
    let folder = Folder::new();
    let mut store = folder.store(&["a"]);
    folder.write_pair("a", &folder.issue("a.test", 10));
    assert_eq!(store.read(BEGIN_MS - 2).len(), 1);
    assert!(store.read_if_changed(BEGIN_MS - 1).is_none(), "an error is reported once");
    assert_eq!(store.read_if_changed(BEGIN_MS).unwrap().len(), 0);
    assert!(store.read_if_changed(BEGIN_MS).is_none());
}

#[test]
fn errors_name_the_file_and_the_problem() {
    let folder = Folder::new();
    let (certificate, key) = folder.issue("a.test", 10);
    let authority = folder.authority.pem();
    for (chain, key, says) in [
        (format!("{authority}{certificate}"), key.as_str(), "a.pem: the chain is in the wrong order"),
        (String::new(), &key, "a.pem: holds no certificate"),
        (key.clone(), &key, "a.pem: holds no certificate"),
        (certificate.replace("MII", "AII"), &key, "a.pem: the certificate cannot be used"),
        (certificate.clone(), "", "a.key: holds no private key"),
        (certificate.clone(), &certificate, "a.key: holds no private key"),
    ] {
        folder.write_pair("a", &(chain, key.to_owned()));
        let mut store = folder.store(&["a"]);
        let errors = store.read(BEGIN_MS);
        assert!(errors.len() == 1 && errors[0].to_string().contains(says), "{says}: {errors:?}");
        assert!(store.certificates().is_none());
    }
    assert!(folder.store(&["b"]).read(BEGIN_MS)[0].to_string().contains("b.pem: No such file"));
}

/// CAs and tools produce PEM files in many forms.
#[test]
fn common_pem_variants_are_accepted() {
    let folder = Folder::new();
    let (certificate, key) = folder.issue("a.test", 10);
    let authority = folder.authority.pem();
    let all = format!("{key}{certificate}{authority}");
    for (chain, key) in [
        (format!("{certificate}{authority}").replace('\n', "\r\n"), key.replace('\n', "\r\n")),
        (format!("subject=x\n{certificate}\n \nsubject=y\n{}", authority.trim_end()), key.trim_end().to_owned()),
        (format!("\u{feff}{certificate}"), format!("{}{key}", certificate.trim_end())),
        (all.clone(), all),
    ] {
        folder.write_pair("a", &(chain, key));
        let mut store = folder.store(&["a"]);
        assert_eq!(store.read(BEGIN_MS).len(), 0);
        assert_eq!(shown(&store), [10]);
    }
}
