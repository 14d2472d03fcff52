//! Contexts: a cluster, its addresses and an operator's credentials. Finds, reads and writes context files. Connecting
//! is in `client.rs`.

pub mod choice;
mod voters;

pub use voters::keep_voters;

use crate::client::{Voters, transport};
use crate::exit::Failure;
use crate::file::{self, StagedFile};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::fs::OpenOptions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// A context is a few certificates; anything larger is the wrong file.
const CONTEXT_BYTES_MAX: u64 = 1024 * 1024;
/// The context used when several exist and none is named.
const DEFAULT_NAME: &str = "default";

/// The format of a context file. Paths are relative to the file. The CA, certificate and key may each be inline PEM
/// instead.
#[derive(Default, Deserialize, Serialize)]
pub struct ContextFile {
    /// The cluster's id; informational.
    #[serde(default)]
    pub cluster: String,
    /// The operator's name; informational.
    #[serde(default)]
    pub operator: String,
    /// host:port of cluster listeners, tried in turn.
    pub endpoints: Vec<String>,
    /// SHA-256 of the public keys of the cluster's voters. `quoratectl` keeps it up to date.
    #[serde(default, skip_serializing_if = "Voters::is_empty")]
    pub voters: Voters,
    /// The endpoints that are voters' addresses. `quoratectl` removes these, and no others, when their nodes leave.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub voter_addresses: Vec<String>,
    /// A file with the trusted CA certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// A file with the operator's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<PathBuf>,
    /// A file with the operator's private key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// The trusted CA certificates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_pem: Option<String>,
    /// The operator's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_pem: Option<String>,
    /// The operator's private key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_pem: Option<String>,
}

/// A parsed and validated context.
pub struct Context {
    /// The context file.
    pub path: PathBuf,
    /// The cluster's id, empty if the file does not say.
    pub cluster: String,
    /// The operator's name, empty if the file does not say.
    pub operator: String,
    /// host:port of cluster listeners.
    pub endpoints: Vec<String>,
    /// The voters known to the context; empty if it has never connected to the cluster.
    pub voters: Voters,
    /// See [`ContextFile::voter_addresses`].
    pub voter_addresses: Vec<String>,
    /// The CAs that sign node certificates.
    pub authorities: Vec<CertificateDer<'static>>,
    /// The operator's certificate chain, leaf first.
    pub certificates: Vec<CertificateDer<'static>>,
    /// The operator's private key.
    pub key: PrivateKeyDer<'static>,
    /// Where `authorities` are stored.
    pub stored_authorities: StoredAuthorities,
    /// The file that holds the private key.
    key_path: PathBuf,
}

/// A context's CAs as they were read, and the file that holds them.
#[derive(Clone)]
pub struct StoredAuthorities {
    path: PathBuf,
    /// Whether `path` is the context file, and not a separate file of CAs.
    is_inline: bool,
    pem: String,
}

/// How a new CA bundle changes the one in the context.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TrustChange {
    /// Add the bundle to the trusted CAs.
    Also,
    /// Replace the trusted CAs with the bundle.
    Only,
}

impl Context {
    /// Finds and reads a context. `chosen` is a path or a name; `None` selects that of `contexts use`, or else the only
    /// or the default context.
    pub fn load(chosen: Option<&str>) -> Result<Self, Failure> {
        Self::read(&find(chosen, contexts_dir().as_deref())?)
    }

    /// Reads a context file.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let (text, name) = file::read_text(path, CONTEXT_BYTES_MAX)?;
        Self::parse(path, &name, &Zeroizing::new(text))
    }

    /// Parses the text of a context file. `name` identifies the file in errors.
    fn parse(path: &Path, name: &str, text: &str) -> Result<Self, Failure> {
        // The parser's own error quotes the line, which may hold the key.
        let file: ContextFile = toml::from_str(text).map_err(|error| {
            let line = error.span().map_or(0, |span| text.get(..span.start).map_or(0, |s| s.matches('\n').count() + 1));
            let note = units::text::lookalike_at(text, line);
            Failure::usage(format!("{name}:{line}: {}{note}", error.message()), "a context is a TOML file")
        })?;
        if file.endpoints.is_empty() {
            return Err(Failure::usage(format!("{name} has no endpoints"), "add endpoints = [\"host:port\"]"));
        }
        let base = path.parent().unwrap_or(Path::new(""));
        let authorities_path = file.ca.as_ref().filter(|_| file.ca_pem.is_none()).map(|ca| base.join(ca));
        let key_file = file.key.as_ref().filter(|_| file.key_pem.is_none()).map(|key| base.join(key));
        let authorities_pem = pem(name, "ca", base, file.ca_pem.map(Zeroizing::new), file.ca)?;
        let certificate_pem =
            pem(name, "certificate", base, file.certificate_pem.map(Zeroizing::new), file.certificate)?;
        let key_pem = pem(name, "key", base, file.key_pem.map(Zeroizing::new), file.key)?;
        let key = pem_blocks::first::<PrivateKeyDer<'_>>(key_pem.as_bytes())
            .map_err(|_| Failure::usage(format!("the key of {name} is not a private key in PEM"), ""))?;
        Ok(Self {
            path: path.to_owned(),
            cluster: file.cluster,
            operator: file.operator,
            endpoints: file.endpoints,
            voters: file.voters,
            voter_addresses: file.voter_addresses,
            authorities: certificates(name, "ca", &authorities_pem)?,
            certificates: certificates(name, "certificate", &certificate_pem)?,
            key,
            stored_authorities: StoredAuthorities {
                is_inline: authorities_path.is_none(),
                path: authorities_path.unwrap_or_else(|| path.to_owned()),
                pem: authorities_pem.to_string(),
            },
            key_path: key_file.unwrap_or_else(|| path.to_owned()),
        })
    }

    /// Prepares to store a new certificate in the context file. Fails early if the file cannot be replaced, so that the
    /// cluster never issues a certificate that cannot be saved.
    pub fn begin_renewal(&self) -> Result<StagedFile, Failure> {
        let target = std::fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        // The rename below would replace a file that its owner has made read-only.
        OpenOptions::new().append(true).open(&target).map_err(|error| file::unwritable(&target, &error))?;
        // The context file will hold the key, so it must not be more readable than the key is now.
        StagedFile::create(&target, mode(&self.path) & (mode(&self.key_path) | 0o200))
    }

    /// Atomically stores a certificate and its key in the context file. If the result would be unusable, the file is
    /// left unchanged.
    pub fn finish_renewal(&self, aside: StagedFile, certificate: String, key: String) -> Result<(), Failure> {
        let (mut table, name) = table(&self.path)?;
        if Self::read(&self.path)?.certificates != self.certificates {
            // Another command has renewed the certificate in the meantime.
            return Ok(());
        }
        table.remove("certificate");
        table.remove("key");
        table.insert("certificate_pem".into(), toml::Value::String(certificate));
        table.insert("key_pem".into(), toml::Value::String(key));
        let text = Zeroizing::new(write_table(&table, &name)?);
        let renewed = Self::parse(&self.path, &name, &text)?;
        transport::tls(&renewed)?;
        aside.write(text.as_bytes())?;
        aside.publish()
    }
}

impl StoredAuthorities {
    /// Trusts the CAs of `bundle`, unless that is empty. A separate file of CAs only gains them, because other contexts
    /// may share it. A pipe is left alone: it cannot be read again.
    pub fn learn(&self, bundle: &str) -> Result<(), Failure> {
        let (known, named) = (blocks(&self.pem), blocks(bundle));
        let has_retired = self.is_inline && !named.is_empty() && known.len() > named.len();
        let has_new = named.iter().any(|(authority, _)| known.iter().all(|(other, _)| other != authority));
        if (has_retired || has_new) && self.path.is_file() {
            self.store(bundle, if self.is_inline { TrustChange::Only } else { TrustChange::Also }, mode(&self.path))?;
        }
        Ok(())
    }

    /// Updates the context's trusted CAs. Returns the file that was changed, or `None` if it was already up to date.
    pub fn trust(&self, bundle: &str, trust: TrustChange) -> Result<Option<PathBuf>, Failure> {
        self.store(bundle, trust, if self.is_inline { 0o600 } else { 0o644 })
    }

    fn store(&self, bundle: &str, trust: TrustChange, mode: u32) -> Result<Option<PathBuf>, Failure> {
        let merged = merge(&self.pem, bundle, trust);
        if blocks(&merged).is_empty() {
            return Err(Failure::malformed("certificate authorities"));
        }
        if merged == self.pem {
            return Ok(None);
        }
        if !self.is_inline {
            file::replace(&self.path, merged.as_bytes(), mode)?;
            return Ok(Some(self.path.clone()));
        }
        let (mut table, name) = table(&self.path)?;
        table.insert("ca_pem".into(), toml::Value::String(merged));
        file::replace(&self.path, Zeroizing::new(write_table(&table, &name)?).as_bytes(), mode)?;
        Ok(Some(self.path.clone()))
    }
}

/// A context for `login`: its certificate may be missing or expired.
pub struct LoginContext {
    /// The context file, where the certificate will be stored.
    pub path: PathBuf,
    /// host:port of cluster listeners.
    pub endpoints: Vec<String>,
    /// The voters known to the context; empty if it has never connected to the cluster.
    pub voters: Voters,
    /// The CAs that sign node certificates.
    pub authorities: Vec<CertificateDer<'static>>,
}

impl LoginContext {
    /// Finds and reads a context as [`Context::load`] does.
    pub fn load(chosen: Option<&str>) -> Result<Self, Failure> {
        let path = find(chosen, contexts_dir().as_deref())?;
        let (table, name) = table(&path)?;
        let file: ContextFile = table
            .try_into()
            .map_err(|error: toml::de::Error| Failure::usage(format!("{name}: {}", error.message()), ""))?;
        let base = path.parent().unwrap_or(Path::new(""));
        let authorities =
            certificates(&name, "ca", &pem(&name, "ca", base, file.ca_pem.map(Zeroizing::new), file.ca)?)?;
        Ok(Self { endpoints: file.endpoints, voters: file.voters, authorities, path })
    }

    /// Atomically stores a certificate and its key in the context file.
    pub fn keep(&self, operator: &str, certificate: String, key: String) -> Result<(), Failure> {
        let (mut table, name) = table(&self.path)?;
        table.remove("certificate");
        table.remove("key");
        for (field, value) in [("operator", operator.to_owned()), ("certificate_pem", certificate), ("key_pem", key)] {
            table.insert(field.into(), toml::Value::String(value));
        }
        file::replace(&self.path, Zeroizing::new(write_table(&table, &name)?).as_bytes(), 0o600)
    }
}

/// Reads a context file as a TOML table. Also returns the file's name for error messages.
fn table(path: &Path) -> Result<(toml::Table, String), Failure> {
    let (text, name) = file::read_text(path, CONTEXT_BYTES_MAX)?;
    let table = toml::from_str(&Zeroizing::new(text))
        .map_err(|error| Failure::usage(format!("{name}: {}", error.message()), ""))?;
    Ok((table, name))
}

fn write_table(table: &toml::Table, name: &str) -> Result<String, Failure> {
    toml::to_string_pretty(table).map_err(|error| Failure::local(format!("{name}: {error}")))
}

/// A file's permission bits; owner-only if they cannot be read.
fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).map_or(0o600, |metadata| metadata.permissions().mode() & 0o777)
}

/// `$QUORATE_HOME/contexts`, or `~/.config/quorate/contexts`.
fn contexts_dir() -> Option<PathBuf> {
    let variable = |name: &str| -> Option<OsString> { std::env::var_os(name).filter(|value| !value.is_empty()) };
    let home = variable("QUORATE_HOME")
        .map(PathBuf::from)
        .or_else(|| variable("HOME").map(|home| PathBuf::from(home).join(".config/quorate")))?;
    Some(home.join("contexts"))
}

/// The names that `--context` accepts.
pub fn known_names() -> Vec<String> {
    contexts_dir().map(|dir| names(&dir)).unwrap_or_default()
}

/// Resolves a context to its file. A value that contains a slash or ends in `.toml` is a path; anything else is a name.
fn find(chosen: Option<&str>, dir: Option<&Path>) -> Result<PathBuf, Failure> {
    if let Some(chosen) = chosen.filter(|chosen| !chosen.is_empty()) {
        if chosen.contains('/') || chosen.ends_with(".toml") {
            return Ok(PathBuf::from(chosen));
        }
        let dir =
            dir.ok_or_else(|| Failure::usage("neither QUORATE_HOME nor HOME is set", "specify a context file"))?;
        let path = dir.join(format!("{chosen}.toml"));
        if path.exists() {
            return Ok(path);
        }
        let there = names(dir);
        let hint = match there.as_slice() {
            [] => "that directory has no contexts; to use a file, give its path, such as ./ops.toml".into(),
            names => format!("available contexts: {}", names.join(", ")),
        };
        return Err(Failure::usage(format!("no context `{chosen}` in {}", dir.display()), hint));
    }
    let hint = "name one with --context FILE or QUORATE_CONTEXT; `quorate init` and `quorate dev` write one";
    let Some(dir) = dir else { return Err(Failure::usage("no context is given", hint)) };
    if let Some(used) = choice::used(dir)? {
        let gone = |failure: Failure| failure.with_hint("choose another with `quoratectl contexts use NAME`");
        return find(Some(&used), Some(dir)).map_err(gone);
    }
    match names(dir).as_slice() {
        [] => Err(Failure::usage(format!("no context is given and none is in {}", dir.display()), hint)),
        [only] => Ok(dir.join(format!("{only}.toml"))),
        several if several.iter().any(|name| name == DEFAULT_NAME) => Ok(dir.join(format!("{DEFAULT_NAME}.toml"))),
        several => Err(Failure::usage(
            "several contexts exist and none is selected",
            format!("choose one with --context: {}", several.join(", ")),
        )),
    }
}

fn names(dir: &Path) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut names: Vec<String> = entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".toml").map(str::to_owned))
        .collect();
    names.sort();
    names
}

fn pem(
    context: &str,
    what: &str,
    base: &Path,
    inline: Option<Zeroizing<String>>,
    path: Option<PathBuf>,
) -> Result<Zeroizing<String>, Failure> {
    match (inline, path) {
        (Some(text), _) => Ok(text),
        (None, Some(path)) => Ok(Zeroizing::new(file::read_text(&base.join(path), CONTEXT_BYTES_MAX)?.0)),
        (None, None) => Err(Failure::usage(format!("{context} has neither `{what}` nor `{what}_pem`"), "")),
    }
}

fn certificates(context: &str, what: &str, text: &str) -> Result<Vec<CertificateDer<'static>>, Failure> {
    let wrong = || Failure::usage(format!("`{what}` of {context} contains no PEM certificate"), "");
    let found: Vec<_> = pem_blocks::all(text.as_bytes()).map_err(|_| wrong())?;
    if found.is_empty() { Err(wrong()) } else { Ok(found) }
}

/// The certificates of a bundle, each with its text.
fn blocks(text: &str) -> Vec<(CertificateDer<'static>, String)> {
    pem_blocks::split(text.as_bytes())
        .filter_map(|block| Some((pem_blocks::first(&block).ok()?, String::from_utf8(block.to_vec()).ok()?)))
        .collect()
}

fn merge(trusted: &str, bundle: &str, trust: TrustChange) -> String {
    let mut kept: Vec<(CertificateDer<'static>, String)> = match trust {
        TrustChange::Also => blocks(trusted),
        TrustChange::Only => Vec::new(),
    };
    for (certificate, text) in blocks(bundle) {
        if !kept.iter().any(|(known, _)| *known == certificate) {
            kept.push((certificate, text));
        }
    }
    kept.into_iter().map(|(_, text)| text).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn certificate(name: &str) -> (String, String) {
        let made = rcgen::generate_simple_self_signed(vec![name.to_owned()]).unwrap();
        (made.cert.pem().replace("\r\n", "\n"), made.signing_key.serialize_pem())
    }

    #[test]
    fn context_is_found_by_path_by_name_or_by_default() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        assert_eq!(find(Some("./x"), None).unwrap(), Path::new("./x"));
        assert_eq!(find(Some("x.toml"), None).unwrap(), Path::new("x.toml"));
        assert!(find(None, Some(dir)).unwrap_err().message.contains("none is in"));
        fs::write(dir.join("prod.toml"), "").unwrap();
        assert_eq!(find(None, Some(dir)).unwrap(), dir.join("prod.toml"));
        assert_eq!(find(Some("prod"), Some(dir)).unwrap(), dir.join("prod.toml"));
        assert_eq!(find(Some("test"), Some(dir)).unwrap_err().hint, "available contexts: prod");
        fs::write(dir.join("test.toml"), "").unwrap();
        assert!(find(None, Some(dir)).unwrap_err().hint.contains("prod, test"));
        fs::write(dir.join("default.toml"), "").unwrap();
        assert_eq!(find(None, Some(dir)).unwrap(), dir.join("default.toml"));
    }

    #[test]
    fn files_and_inline_texts_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let (ca, key) = certificate("ca");
        fs::write(dir.path().join("ca.pem"), &ca).unwrap();
        let path = dir.path().join("context.toml");
        let text = format!(
            "endpoints = ['a:1']\nca = 'ca.pem'\ncertificate_pem = '''\n{ca}'''\nkey_pem = '''\n{key}'''\nlater = 1\n"
        );
        fs::write(&path, text).unwrap();
        let context = Context::read(&path).unwrap();
        assert_eq!((context.authorities.len(), context.certificates.len()), (1, 1));
    }

    #[test]
    fn context_errors_give_the_position_and_never_show_the_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("context.toml");
        fs::write(&path, "endpoints = ['a:1']\nkey_pem = 'SECRET\n").unwrap();
        let failure = Context::read(&path).err().unwrap();
        assert!(failure.message.contains("context.toml:2:"), "{}", failure.message);
        assert!(!failure.message.contains("SECRET"));
        fs::write(&path, "endpoints = []\n").unwrap();
        assert!(Context::read(&path).err().unwrap().message.contains("has no endpoints"));
        fs::write(&path, "endpoints = ['a:1']\n").unwrap();
        assert!(Context::read(&path).err().unwrap().message.contains("neither `ca` nor `ca_pem`"));
    }

    /// Only the context file can be replaced atomically. If the certificate and key were separate files, the context
    /// file holds both after a renewal.
    #[test]
    fn renewal_replaces_certificate_and_key_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str, mode| {
            fs::write(dir.path().join(name), text).unwrap();
            fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
        };
        let (old, key) = certificate("old");
        write("ca.pem", &old, 0o644);
        write("op.pem", &old, 0o644);
        write("op.key", &key, 0o400);
        let files = "endpoints = ['a:1']\nca = 'ca.pem'\ncertificate = 'op.pem'\nkey = 'op.key'\nlater = 1\n";
        write("context.toml", files, 0o644);
        let path = dir.path().join("context.toml");
        let context = Context::read(&path).unwrap();

        let (new, new_key) = certificate("new");
        let aside = context.begin_renewal().unwrap();
        assert!(context.finish_renewal(aside, new.clone(), key).is_err(), "the key is of another certificate");
        assert_eq!(fs::read_to_string(&path).unwrap(), files);

        let aside = context.begin_renewal().unwrap();
        context.finish_renewal(aside, new.clone(), new_key.clone()).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert!(text.contains("later = 1") && text.contains("ca = ") && !text.contains("op."), "{text}");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Context::read(&path).unwrap().certificates, certificates("", "", &new).unwrap());

        // A second renewal, by a command that still has the old certificate in memory.
        let aside = context.begin_renewal().unwrap();
        let (late, late_key) = certificate("late");
        context.finish_renewal(aside, late, late_key).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), text, "another command was faster");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 4, "nothing is left behind");
    }

    #[test]
    fn learning_cas_keeps_the_mode_and_reads_no_pipe_again() {
        let dir = tempfile::tempdir().unwrap();
        let ((old, key), (new, _)) = (certificate("old"), certificate("new"));
        let text = format!("endpoints = ['a:1']\nca_pem = {old:?}\ncertificate_pem = {old:?}\nkey_pem = {key:?}\n");
        let path = dir.path().join("context.toml");
        fs::write(&path, &text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let stored = Context::read(&path).unwrap().stored_authorities;
        stored.learn(&old).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
        stored.learn(&new).unwrap();
        assert_eq!(Context::read(&path).unwrap().authorities, certificates("", "", &new).unwrap());
        assert_eq!(mode(&path), 0o640);

        // A directory stands in for a pipe: reading it fails instead of blocking.
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        stored.learn(&old).unwrap();
        stored.learn(&new).unwrap();
    }

    #[test]
    fn trusted_cas_can_be_added_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (old, key) = certificate("old");
        let (new, _) = certificate("new");
        let inline = ContextFile {
            endpoints: vec!["a:1".into()],
            ca_pem: Some(old.clone()),
            certificate_pem: Some(old.clone()),
            key_pem: Some(key.clone()),
            ..ContextFile::default()
        };
        let path = dir.path().join("context.toml");
        fs::write(&path, toml::to_string_pretty(&inline).unwrap()).unwrap();
        assert_eq!(Context::read(&path).unwrap().stored_authorities.trust(&old, TrustChange::Also).unwrap(), None);
        let both = format!("{old}{new}");
        assert_eq!(
            Context::read(&path).unwrap().stored_authorities.trust(&both, TrustChange::Also).unwrap(),
            Some(path.clone())
        );
        assert_eq!(Context::read(&path).unwrap().authorities.len(), 2);
        Context::read(&path).unwrap().stored_authorities.trust(&new, TrustChange::Only).unwrap();
        let context = Context::read(&path).unwrap();
        assert_eq!(context.authorities, certificates("", "", &new).unwrap());
        assert!(context.stored_authorities.trust("nothing", TrustChange::Only).is_err());

        let ca = dir.path().join("ca.pem");
        fs::write(&ca, &old).unwrap();
        fs::write(dir.path().join("op.pem"), &old).unwrap();
        fs::write(dir.path().join("op.key"), &key).unwrap();
        let files = "endpoints = ['a:1']\nca = 'ca.pem'\ncertificate = 'op.pem'\nkey = 'op.key'\n";
        fs::write(&path, files).unwrap();
        assert_eq!(Context::read(&path).unwrap().stored_authorities.trust(&new, TrustChange::Also).unwrap(), Some(ca));
        assert_eq!(fs::read_to_string(&path).unwrap(), files);
        assert_eq!(Context::read(&path).unwrap().authorities.len(), 2);
    }
}
