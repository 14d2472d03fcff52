//! The key and certificate files in a data directory. Each is written atomically: to a temporary file that is synced
//! and renamed. Private files are readable only by the node's user, and encrypted if the directory is.

use super::{
    PkiError,
    authority::SigningAuthority,
    certificate::{read_all, to_pem},
    private_files::PrivateFiles,
    sealing::SealingKey,
    trust::{TrustedAuthority, authorities_from_pem},
};
use raft::DirectoryCipher;
use rustls::RootCertStore;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::{
    fs::{self, File, OpenOptions},
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};
use tracing::warn;
use zeroize::Zeroizing;

/// The folder `pki` of a data directory.
#[derive(Clone, Debug)]
pub struct Store {
    folder: PathBuf,
    private: PrivateFiles,
}

/// A node's private key and certificate chain. One file holds both, so that they are replaced atomically.
pub struct NodeCertificate {
    /// The leaf.
    pub leaf: CertificateDer<'static>,
    /// The private key.
    pub key: PrivateKeyDer<'static>,
    /// Other members' endorsements of this node: see [`super::endorsement`].
    pub endorsements: Vec<CertificateDer<'static>>,
}

/// Who may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permissions {
    /// The node's user alone.
    Private,
    /// Everybody.
    Readable,
}

const NODE: &str = "node.pem";
const AUTHORITIES: &str = "authorities.pem";
/// Starts the first line of that file. Readers of PEM skip text before a certificate (RFC 7468, section 2).
const REVISION_LINE: &str = "Cluster revision: ";
const ENDORSEMENTS: &str = "endorsements.pem";
const JOINING: &str = "joining.pem";
/// File name prefix of sealing keys.
const SEALING: &str = "sealing-";
const PENDING: &str = "pending.json";
/// Keys and certificates are small.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

impl Store {
    /// Opens the store of a data directory, creating the folder if needed.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn open(folder: PathBuf, cipher: DirectoryCipher) -> Result<Self, PkiError> {
        private_folder(&folder)?;
        Ok(Self { private: PrivateFiles::new(folder.clone(), cipher), folder })
    }

    /// The node's key and certificate; `None` if there is none.
    ///
    /// # Errors
    /// The file cannot be read or is damaged.
    pub fn node(&self) -> Result<Option<NodeCertificate>, PkiError> {
        let file = self.folder.join(NODE);
        let Some(text) = self.read(NODE)? else { return Ok(None) };
        let damaged = |what: &str| PkiError::Damaged { file: file.clone(), what: what.to_owned() };
        let leaf =
            pem_blocks::first::<CertificateDer<'_>>(text.as_bytes()).map_err(|_| damaged("contains no certificate"))?;
        let key =
            pem_blocks::first::<PrivateKeyDer<'_>>(text.as_bytes()).map_err(|_| damaged("contains no private key"))?;
        Ok(Some(NodeCertificate { leaf, key, endorsements: self.endorsements()? }))
    }

    /// The node's private key in PEM. The key never changes: renewed certificates are issued for the same key.
    ///
    /// # Errors
    /// The file cannot be read, or holds no key.
    pub fn node_key_pem(&self) -> Result<Zeroizing<String>, PkiError> {
        let file = self.folder.join(NODE);
        let text = self.read(NODE)?.unwrap_or_default();
        let key = text.find("-----BEGIN PRIVATE KEY").and_then(|at| text.get(at..));
        key.map(|key| Zeroizing::new(key.to_owned()))
            .ok_or_else(|| PkiError::Damaged { file, what: "contains no private key".to_owned() })
    }

    /// Other members' endorsements of this node. Empty if the file is damaged, so that they are requested again.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn endorsements(&self) -> Result<Vec<CertificateDer<'static>>, PkiError> {
        let file = self.folder.join(ENDORSEMENTS);
        let text = match fs::read(&file) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(PkiError::File { file, source }),
        };
        Ok(read_all(&text).unwrap_or_else(|error| {
            warn!(
                file = %file.display(),
                %error,
                "the stored endorsements of this node are damaged: requesting them again from the other members"
            );
            Vec::new()
        }))
    }

    /// Stores other members' endorsements of this node.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save_endorsements(&self, endorsements: &[CertificateDer<'static>]) -> Result<(), PkiError> {
        let pem: String = endorsements.iter().map(to_pem).collect();
        write(&self.folder.join(ENDORSEMENTS), pem.as_bytes(), Permissions::Readable)
    }

    /// Stores the node's key and certificate.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save_node(&self, key_pem: &str, certificate_pem: &str) -> Result<(), PkiError> {
        let text = Zeroizing::new(format!("{certificate_pem}{key_pem}"));
        self.private.write(NODE, text.as_bytes())
    }

    /// The CAs that the node last trusted, in PEM; empty if there are none.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn authorities(&self) -> Result<String, PkiError> {
        Ok(self.dated_authorities()?.1)
    }

    /// The trusted CAs in PEM, with the registry revision that they were taken from; 0 if they came with a join.
    pub(super) fn dated_authorities(&self) -> Result<(u64, String), PkiError> {
        let text =
            read(&PrivateFiles::new(self.folder.clone(), DirectoryCipher::PLAIN), AUTHORITIES)?.unwrap_or_default();
        let dated = text.strip_prefix(REVISION_LINE).and_then(|rest| rest.split_once('\n'));
        let (revision, pem) = dated.unwrap_or(("0", text.as_str()));
        Ok((revision.parse().unwrap_or(0), pem.to_owned()))
    }

    /// Stores the CAs of the registry at this revision.
    pub(super) fn save_dated_authorities(&self, revision: u64, pem: &str) -> Result<(), PkiError> {
        self.save_authorities(&format!("{REVISION_LINE}{revision}\n{pem}"))
    }

    /// The CAs that the node last trusted, parsed. Each is checked to be usable as a trust anchor.
    ///
    /// # Errors
    /// [`PkiError::File`] and [`PkiError::Damaged`].
    pub fn trusted(&self) -> Result<Vec<TrustedAuthority>, PkiError> {
        let damaged = |what: String| PkiError::Damaged { file: self.folder.join(AUTHORITIES), what };
        let trusted = authorities_from_pem(&self.authorities()?).map_err(|error| damaged(error.to_string()))?;
        for authority in &trusted {
            RootCertStore::empty().add(authority.certificate.clone()).map_err(|error| damaged(error.to_string()))?;
        }
        Ok(trusted)
    }

    /// The error for a node certificate and key that cannot be used, naming their file.
    pub(super) fn unusable_node(&self, error: &PkiError) -> PkiError {
        PkiError::Damaged { file: self.folder.join(NODE), what: error.to_string() }
    }

    /// Stores the CAs that the node trusts.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save_authorities(&self, pem: &str) -> Result<(), PkiError> {
        write(&self.folder.join(AUTHORITIES), pem.as_bytes(), Permissions::Readable)
    }

    /// Loads a CA with its private key; `None` if this node does not hold the key.
    ///
    /// # Errors
    /// The file cannot be read or is damaged.
    pub fn authority(&self, sha256: &[u8; 32]) -> Result<Option<Arc<SigningAuthority>>, PkiError> {
        let name = authority_name(sha256);
        let Some(authority) = self.read_authority(&name)? else { return Ok(None) };
        if authority.sha256() != *sha256 {
            let file = self.folder.join(name);
            return Err(PkiError::Damaged { file, what: "contains a CA that does not match the file name".to_owned() });
        }
        Ok(Some(Arc::new(authority)))
    }

    /// Stores a CA with its private key.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save_authority(&self, authority: &SigningAuthority) -> Result<(), PkiError> {
        let text = Zeroizing::new(format!("{}{}", authority.certificates_pem(), *authority.key_pem()));
        self.private.write(&authority_name(&authority.sha256()), text.as_bytes())
    }

    /// Deletes the private key of a CA.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn forget_authority(&self, sha256: &[u8; 32]) -> Result<(), PkiError> {
        self.private.remove(&authority_name(sha256))
    }

    /// All CAs whose private keys this node holds.
    ///
    /// # Errors
    /// A file cannot be read or is damaged.
    pub fn authorities_held(&self) -> Result<Vec<SigningAuthority>, PkiError> {
        let unreadable = |source| PkiError::File { file: self.folder.clone(), source };
        let mut held = Vec::new();
        for entry in fs::read_dir(&self.folder).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let name = entry.file_name();
            if name.to_string_lossy().starts_with("authority-")
                && entry.path().extension().is_some_and(|ext| ext == "pem")
            {
                held.extend(self.read_authority(&name.to_string_lossy())?);
            }
        }
        Ok(held)
    }

    /// Stores a sealing key.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save_sealing_key(&self, key: &SealingKey) -> Result<(), PkiError> {
        let (text, id) = (Zeroizing::new(hex::encode(key.bytes())), hex::encode(key.id()));
        // Two lines, so that no resource can use the file as a credential: a credential file has one line.
        let text = Zeroizing::new(format!("quorate sealing key\n{}\n", *text));
        self.private.write(&format!("{SEALING}{id}.key"), text.as_bytes())
    }

    /// The sealing keys, in the order in which they were saved.
    ///
    /// # Errors
    /// A file cannot be read or is damaged.
    pub fn sealing_keys(&self) -> Result<Vec<SealingKey>, PkiError> {
        let unreadable = |source| PkiError::File { file: self.folder.clone(), source };
        let mut keys = Vec::new();
        for entry in fs::read_dir(&self.folder).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.path();
            let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let Some(id) = name.strip_prefix(SEALING).and_then(|rest| rest.strip_suffix(".key")) else { continue };
            let saved = fs::metadata(&file).and_then(|file| file.modified()).map_err(unreadable)?;
            let text = self.read(&name)?.unwrap_or_default();
            let bytes = text.lines().nth(1).and_then(|line| hex::decode(line).ok()).map(Zeroizing::new);
            let key = bytes.and_then(|bytes| SealingKey::from_bytes(&bytes)).filter(|key| hex::encode(key.id()) == id);
            let damaged = || PkiError::Damaged {
                file,
                what: "contains a sealing key that does not match the file name".to_owned(),
            };
            keys.push((saved, key.ok_or_else(damaged)?));
        }
        keys.sort_by_key(|(saved, _)| *saved);
        Ok(keys.into_iter().map(|(_, key)| key).collect())
    }

    /// The state of an unfinished join, including its key, so that a retry sends the same request.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn joining(&self) -> Result<Option<Zeroizing<String>>, PkiError> {
        self.read(JOINING)
    }

    /// Stores the state of a join that is starting, including its key.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save_joining(&self, text: &str) -> Result<(), PkiError> {
        self.private.write(JOINING, text.as_bytes())
    }

    /// Deletes the state of a finished join.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn forget_joining(&self) -> Result<(), PkiError> {
        remove(&self.folder.join(JOINING))
    }

    /// The state of a node that is waiting for certificates from an external CA.
    ///
    /// # Errors
    /// The file cannot be read.
    pub(super) fn pending(&self) -> Result<Option<Zeroizing<String>>, PkiError> {
        self.read(PENDING)
    }

    /// Stores the state of a node that is waiting for certificates from an external CA.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub(super) fn save_pending(&self, text: &str) -> Result<(), PkiError> {
        self.private.write(PENDING, text.as_bytes())
    }

    /// Deletes the pending state.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn forget_pending(&self) -> Result<(), PkiError> {
        remove(&self.pending_file())
    }

    /// The path of the pending state.
    pub(super) fn pending_file(&self) -> PathBuf {
        self.folder.join(PENDING)
    }

    fn read_authority(&self, name: &str) -> Result<Option<SigningAuthority>, PkiError> {
        let Some(text) = self.read(name)? else { return Ok(None) };
        SigningAuthority::from_pem(&text, &text)
            .map(Some)
            .map_err(|error| PkiError::Damaged { file: self.folder.join(name), what: error.to_string() })
    }

    fn read(&self, name: &str) -> Result<Option<Zeroizing<String>>, PkiError> {
        read(&self.private, name)
    }
}

fn authority_name(sha256: &[u8; 32]) -> String {
    let beginning: String = hex::encode(sha256).chars().take(16).collect();
    format!("authority-{beginning}.pem")
}

/// Creates a folder and any missing parents, accessible only to the node's user.
///
/// # Errors
/// [`PkiError::File`].
pub fn private_folder(folder: &Path) -> Result<(), PkiError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .map_err(|source| PkiError::File { file: folder.to_owned(), source })
}

/// Writes a file atomically, and never encrypts it. In a data directory, use [`PrivateFiles`].
///
/// # Errors
/// [`PkiError::File`].
pub fn write(file: &Path, bytes: &[u8], permissions: Permissions) -> Result<(), PkiError> {
    let failed = |source| PkiError::File { file: file.to_owned(), source };
    let aside = file.with_extension("new");
    remove(&aside)?;
    let mode = match permissions {
        Permissions::Private => 0o600,
        Permissions::Readable => 0o644,
    };
    let mut writer = OpenOptions::new().write(true).create_new(true).mode(mode).open(&aside).map_err(failed)?;
    writer.write_all(bytes).and_then(|()| writer.sync_all()).map_err(failed)?;
    fs::rename(&aside, file).map_err(failed)?;
    if let Some(folder) = file.parent().filter(|folder| !folder.as_os_str().is_empty()) {
        File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
    }
    Ok(())
}

fn read(files: &PrivateFiles, name: &str) -> Result<Option<Zeroizing<String>>, PkiError> {
    let file = files.folder().join(name);
    if fs::metadata(&file).is_ok_and(|metadata| metadata.len() > FILE_BYTES_MAX) {
        return Err(PkiError::Damaged { file, what: "is larger than 1 MiB".to_owned() });
    }
    let Some(bytes) = files.read(name)? else { return Ok(None) };
    let text = str::from_utf8(&bytes).map_err(|error| PkiError::File { file, source: std::io::Error::other(error) })?;
    Ok(Some(Zeroizing::new(text.to_owned())))
}

/// Removes a file if it is there.
///
/// # Errors
/// [`PkiError::File`].
pub fn remove(file: &Path) -> Result<(), PkiError> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(PkiError::File { file: file.to_owned(), source: error })
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trust::Trust;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn private_files_are_private() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().join("pki"), DirectoryCipher::PLAIN).unwrap();
        let authority = SigningAuthority::create([1; 16], 1_800_000_000_000).unwrap();
        store.save_authority(&authority).unwrap();
        let (key, request) = crate::authority::request().unwrap();
        let signed = authority.sign_node(&request, [1; 16], 1, 1_800_000_000_000).unwrap();
        store.save_node(&key, &signed.pem).unwrap();
        for entry in fs::read_dir(folder.path().join("pki")).unwrap() {
            let mode = entry.unwrap().metadata().unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        let mode = fs::metadata(folder.path().join("pki")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
        assert!(store.node().unwrap().is_some());
        assert_eq!(store.authority(&authority.sha256()).unwrap().unwrap().sha256(), authority.sha256());
        assert_eq!(store.authorities_held().unwrap().len(), 1);
        store.forget_authority(&authority.sha256()).unwrap();
        assert!(store.authority(&authority.sha256()).unwrap().is_none());
    }

    #[test]
    fn the_error_names_a_damaged_file() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().to_owned(), DirectoryCipher::PLAIN).unwrap();
        fs::write(folder.path().join(NODE), "nonsense").unwrap();
        let error = store.node().err().unwrap().to_string();
        assert!(error.ends_with("node.pem: contains no certificate"), "{error}");
    }

    #[test]
    fn missing_or_damaged_endorsements_load_as_empty() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().to_owned(), DirectoryCipher::PLAIN).unwrap();
        assert!(store.endorsements().unwrap().is_empty());
        let authority = SigningAuthority::create([1; 16], 1_800_000_000_000).unwrap();
        let pem = authority.certificates_pem();
        for damaged in [pem.replace("-----END", "----END").into_bytes(), b"-----BEGIN CERTIFICATE-----\xff".to_vec()] {
            fs::write(folder.path().join(ENDORSEMENTS), damaged).unwrap();
            assert!(store.endorsements().unwrap().is_empty());
        }
    }

    /// Flips bits in the two files that a node needs to start. Either loading fails with the file's name, or the loaded
    /// data is usable.
    #[test]
    fn a_flipped_bit_is_reported_or_harmless() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().to_owned(), DirectoryCipher::PLAIN).unwrap();
        let authority = SigningAuthority::create([1; 16], 1_800_000_000_000).unwrap();
        let (key, request) = crate::authority::request().unwrap();
        store.save_node(&key, &authority.sign_node(&request, [1; 16], 1, 1_800_000_000_000).unwrap().pem).unwrap();
        store.save_authorities(authority.certificates_pem()).unwrap();
        let mut refused = 0;
        for name in [NODE, AUTHORITIES] {
            let file = folder.path().join(name);
            let sound = fs::read(&file).unwrap();
            // An odd step, so that all eight bit positions are covered.
            for place in (0..sound.len() * 8).step_by(13) {
                let mut bytes = sound.clone();
                bytes[place / 8] ^= 1 << (place % 8);
                fs::write(&file, &bytes).unwrap();
                if let Err(error) = Trust::load(store.clone()) {
                    assert!(error.to_string().contains(&format!("{name}: ")), "bit {place} of {name}: {error}");
                    refused += 1;
                }
            }
            fs::write(&file, &sound).unwrap();
        }
        assert!(refused > 100, "{refused}");
        Trust::load(store).unwrap();
    }
}
