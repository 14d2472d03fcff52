//! `quorate init`: prepares the data directory of a new cluster's first node. Nothing runs yet: the cluster starts when
//! the node is run, with the first entry that is written here. `node.json` is written last, so a directory is either
//! new or complete.
//!
//! - `outside`: the two-step init for a cluster whose certificates are signed externally.

pub mod outside;

use crate::{
    command::start_hint,
    command_line::Output,
    config::NodeConfig,
    directory::{Directory, DirectoryError},
};
use clock::SystemClock;
use machine::{Name, Wall, command::Initialize, member::NodeId};
use pki::{
    OPERATOR_LIFE, PkiError,
    authority::{self, Signed, SigningAuthority},
    enrol::vouch::fingerprint,
    identity::{NodeIdentity, Origin},
    random, sha256,
    store::{Permissions, private_folder, write},
    token::{JoinToken, TOKEN_LIFE_MAX_MS},
    trust::authorities_from_pem,
};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use units::Span;
use zeroize::Zeroizing;

/// The options for a new cluster.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// The name of the first operator, an admin.
    pub operator: Name,
    /// The folder for that operator's context. Defaults to a folder in the data directory.
    pub context_dir: Option<PathBuf>,
    /// How long the first join token lasts.
    pub token_life: Duration,
    /// An existing CA to use: its certificate and key files.
    pub authority: Option<(PathBuf, PathBuf)>,
}

/// The result of `init`.
#[derive(Debug)]
pub struct Prepared {
    /// The new cluster's id.
    pub cluster: [u8; 16],
    /// The id of its first node.
    pub node: NodeId,
    /// The first operator's context. May be unknown if the directory was already prepared.
    pub context: Option<PathBuf>,
    /// The first join token, shown once. `None` if the directory was already prepared.
    pub token: Option<Zeroizing<String>>,
    /// When the token expires.
    pub token_not_after_ms: u64,
    /// Whether certificates are signed externally.
    pub signed_outside: bool,
    /// Restored secrets whose sealing key is lost. They must be set again.
    pub secrets_to_set: Vec<Name>,
    /// Whether restored secrets are sealed with a key that the old cluster had replaced.
    pub must_reseal: bool,
    /// Resources and secrets that were changed after the restored backup, as `kind/name`.
    pub lost_changes: Vec<String>,
}

impl NewCluster {
    /// Builds the options from command line arguments.
    ///
    /// # Errors
    /// The operator's name is invalid.
    pub fn from_options(
        operator: &str,
        context_dir: Option<PathBuf>,
        token_life: Span,
        authority: Option<(PathBuf, PathBuf)>,
    ) -> Result<Self, InitError> {
        let operator =
            Name::new(operator).map_err(|error| InitError::Request(format!("the operator {operator:?}: {error}")))?;
        Ok(Self { operator, context_dir, token_life: token_life.duration(), authority })
    }

    /// Where the first operator's context goes.
    pub(crate) fn context_folder(&self, settings: &NodeConfig) -> Result<PathBuf, InitError> {
        let folder = self.context_dir.clone().unwrap_or_else(|| settings.data_dir.join("operator"));
        settings.context_folder(folder).map_err(InitError::Request)
    }
}

impl Prepared {
    /// The command's output.
    #[must_use]
    pub fn report(&self, settings: &NodeConfig, config: Option<&Path>, output: Output) -> String {
        let cluster = hex::encode(self.cluster);
        match output {
            Output::Json => format!("{}\n", self.json(settings)),
            Output::Text => {
                self.report_text(settings, &cluster, config)
                    + &secrets_to_set_hint(&self.secrets_to_set)
                    + &self.redo_hint()
            }
        }
    }

    pub(crate) fn json(&self, settings: &NodeConfig) -> serde_json::Value {
        serde_json::json!({
            "cluster": hex::encode(self.cluster),
            "node": self.node,
            "name": settings.name.as_str(),
            "data_dir": settings.data_dir,
            "context": self.context,
            "join_token": self.token.as_ref().map(|token| token.as_str()),
            "join_token_expires_at_ms": self.token.as_ref().map(|_| self.token_not_after_ms),
            "already": self.token.is_none(),
            "secrets_to_set": self.secrets_to_set.iter().map(Name::as_str).collect::<Vec<_>>(),
            "must_reseal": self.must_reseal,
            "lost_changes": self.lost_changes,
        })
    }

    /// Instructions for changes that a restore has undone.
    fn redo_hint(&self) -> String {
        let mut hint = String::new();
        if self.must_reseal {
            hint.push_str(
                "\nThe secrets were resealed after the backup, and are sealed with the old key again. Reseal them, then \
                 set each one to its current value:\n\n  quoratectl secrets reseal\n",
            );
        }
        if !self.lost_changes.is_empty() {
            hint.push_str(
                "\nThese were created, changed or deleted after the backup. Access that those changes removed may be \
                 granted again until you repeat them:\n\n  ",
            );
            hint.push_str(&self.lost_changes.join("\n  "));
            hint.push('\n');
        }
        hint
    }

    fn report_text(&self, settings: &NodeConfig, cluster: &str, config: Option<&Path>) -> String {
        let (start, (next_config, next_start)) = (start_hint::here(settings, config), start_hint::elsewhere(config));
        let (folder, node) = (settings.data_dir.display(), self.node);
        let address = &settings.cluster.advertise;
        let context = self.context.as_ref().map_or_else(String::new, |context| {
            format!(
                "\nThe first operator's context (keep it: it administers the cluster):\n\n  {}\n",
                context.display()
            )
        });
        match &self.token {
            Some(token) if self.signed_outside => format!(
                "A new cluster is prepared in {folder}: cluster {cluster}, node {node} ({name}); its certificates are \
                 signed outside\n{context}\nStart its first node:\n\n  {start}\n\n\
                 Then, on the second node (the token works once, until it expires):\n\n  \
                 quorate join --config {next_config} --peer {address} --token {token} --csr-out node.csr\n  \
                 (have node.csr signed)\n  \
                 quorate join --config {next_config} --certificate node.pem\n  {next_start}\n\n\
                 A token for each further node: quoratectl cluster join-token\n",
                name = settings.name,
                token = token.as_str(),
            ),
            Some(token) => format!(
                "A new cluster is prepared in {folder}: cluster {cluster}, node {node} ({name})\n{context}\n\
                 Start its first node:\n\n  {start}\n\n\
                 Then, on the second node (the token works once, until it expires):\n\n  \
                 quorate join --config {next_config} --peer {address} --token {token}\n  {next_start}\n\n\
                 A token for each further node: quoratectl cluster join-token\n",
                name = settings.name,
                token = token.as_str(),
            ),
            None => format!(
                "The data directory is already prepared: cluster {cluster}, node {node} ({name}), in {folder}\n{context}\n  \
                 {start}\n\nThe join token is shown only once. To create another: quoratectl cluster \
                 join-token\n",
                name = settings.name,
            ),
        }
    }
}

/// Instructions for secrets that cannot be unsealed.
pub(crate) fn secrets_to_set_hint(secrets: &[Name]) -> String {
    if secrets.is_empty() {
        return String::new();
    }
    let commands: String = secrets.iter().map(|name| format!("  quoratectl secrets set {name}\n")).collect();
    format!(
        "\nThe sealing key of these secrets is missing, so requests that need them are rejected. Set them again:\n\n{commands}"
    )
}

/// Why the cluster could not be created.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A key or certificate error.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The request is invalid.
    #[error("{0}")]
    Request(String),
    /// A node's Raft data cannot be read or written.
    #[error(transparent)]
    Data(#[from] raft::StartError),
}

/// Prepares the data directory. A directory that an earlier `init` prepared is left unchanged.
///
/// # Errors
/// [`InitError`]; a directory that was new stays new.
pub fn init(settings: &NodeConfig, new: &NewCluster, clock: SystemClock) -> Result<Prepared, InitError> {
    // Fail before the directory is created.
    if !storage::layout::identity(&settings.data_dir).exists() {
        new.context_folder(settings)?;
    }
    let directory = Directory::open(settings)?;
    if let Some(identity) = &directory.identity {
        return already(&directory, identity);
    }
    directory.refuse_if_pending()?;
    begin(&directory, settings, new, FIRST_NODE, clock, |first| Ok(directory.save_first_entry(&first)?))
}

/// Creates the keys and certificates of a new cluster: for its CA, its first node (with id `number`) and its first
/// operator. `keep` persists the cluster's initial state before the directory is marked complete.
pub(crate) fn begin(
    directory: &Directory,
    settings: &NodeConfig,
    new: &NewCluster,
    number: NodeId,
    clock: SystemClock,
    keep: impl FnOnce(Initialize) -> Result<(), InitError>,
) -> Result<Prepared, InitError> {
    let now_ms = clock.utc_ms();
    let token_ms = token_life_ms(new)?;
    let cluster: [u8; 16] = random()?;
    let authority = match &new.authority {
        Some((certificate, key)) => authority_from_files(certificate, key)?,
        None => SigningAuthority::create(cluster, now_ms)?,
    };

    let (node_key, node_request) = authority::request()?;
    let node = authority.sign_node_at(&node_request, cluster, number, &settings.cluster.advertise, now_ms)?;
    let (operator_key, operator_request) = authority::request()?;
    let operator = authority.sign_operator(&operator_request, &new.operator, OPERATOR_LIFE, now_ms)?;
    directory.store.save_authority(&authority)?;
    establish(
        directory,
        settings,
        new,
        &InitialState {
            identity: NodeIdentity::new(cluster, number, settings.name.clone(), Origin::Init, Vec::new()),
            authority_sha256: authority.sha256(),
            authorities_pem: authority.certificates_pem(),
            node_pem: &node.pem,
            node_key: &node_key,
            operator: &new.operator,
            operator_key: &operator_key,
            operator_certificate: &operator,
            token_not_after_ms: now_ms.saturating_add(token_ms),
        },
        keep,
    )
}

/// The initial identity and credentials of a new cluster.
struct InitialState<'a> {
    identity: NodeIdentity,
    authority_sha256: [u8; 32],
    authorities_pem: &'a str,
    node_pem: &'a str,
    node_key: &'a str,
    operator: &'a Name,
    operator_key: &'a str,
    operator_certificate: &'a Signed,
    token_not_after_ms: u64,
}

/// Writes the directory; `node.json` last.
fn establish(
    directory: &Directory,
    settings: &NodeConfig,
    new: &NewCluster,
    beginning: &InitialState<'_>,
    keep: impl FnOnce(Initialize) -> Result<(), InitError>,
) -> Result<Prepared, InitError> {
    let cluster = beginning.identity.cluster;
    let token_not_after_ms = beginning.token_not_after_ms;
    let context_dir = new.context_folder(settings)?;
    if new.context_dir.is_some() {
        keep_other_context(&context_dir, beginning.authorities_pem)?;
    }
    let token = JoinToken::create(beginning.authority_sha256)?;
    directory.store.save_authorities(beginning.authorities_pem)?;
    directory.store.save_node(beginning.node_key, beginning.node_pem)?;
    let context = write_context(
        &context_dir,
        &OperatorContext {
            cluster,
            operator: beginning.operator,
            endpoint: &settings.cluster.advertise,
            voter_key: &authority::public_key_of_private(beginning.node_key)?,
            ca_pem: beginning.authorities_pem,
            certificate_pem: &beginning.operator_certificate.pem,
            key_pem: beginning.operator_key,
        },
    )?;
    keep(Initialize {
        cluster,
        feature_level: machine::FEATURE_LEVEL_MAX,
        settings: machine::settings::Settings { voters: settings.voters, ..machine::settings::Settings::default() },
        authority_sha256: beginning.authority_sha256,
        authority_pem: beginning.authorities_pem.to_owned(),
        member: settings.member_spec(),
        public_key: authority::public_key_of_private(beginning.node_key)?,
        operator: beginning.operator.clone(),
        operator_certificate_sha256: beginning.operator_certificate.sha256,
        operator_not_after: Wall(beginning.operator_certificate.not_after_ms),
        join_token: token.spec(false, Wall(token_not_after_ms)),
    })?;
    beginning.identity.save(&directory.data.identity())?;
    Ok(Prepared {
        cluster,
        node: beginning.identity.node,
        context: Some(context),
        token: Some(token.text()),
        token_not_after_ms,
        signed_outside: beginning.identity.signed_outside,
        secrets_to_set: Vec::new(),
        must_reseal: false,
        lost_changes: Vec::new(),
    })
}

fn token_life_ms(new: &NewCluster) -> Result<u64, InitError> {
    let token_ms = u64::try_from(new.token_life.as_millis()).unwrap_or(u64::MAX);
    if token_ms == 0 || token_ms > TOKEN_LIFE_MAX_MS {
        return Err(InitError::Request("a join token's lifetime must be between 1 second and 30 days".to_owned()));
    }
    Ok(token_ms)
}

/// The number of a cluster's first member.
const FIRST_NODE: u64 = 1;

fn already(directory: &Directory, identity: &NodeIdentity) -> Result<Prepared, InitError> {
    if identity.origin != Origin::Init {
        return Err(InitError::Directory(DirectoryError::NotOurs {
            folder: directory.path().to_owned(),
            message: format!(
                "it belongs to node {} of cluster {}, which it joined: init would create a new cluster; use another data_dir",
                identity.node,
                hex::encode(identity.cluster)
            ),
        }));
    }
    let context = directory.path().join("operator").join(CONTEXT);
    Ok(Prepared {
        cluster: identity.cluster,
        node: identity.node,
        context: context.exists().then_some(context),
        token: None,
        token_not_after_ms: 0,
        signed_outside: identity.signed_outside,
        secrets_to_set: Vec::new(),
        must_reseal: false,
        lost_changes: Vec::new(),
    })
}

/// Far more than a certificate chain or a key takes.
const PEM_BYTES_MAX: u64 = 1024 * 1024;

fn authority_from_files(certificate: &Path, key: &Path) -> Result<SigningAuthority, InitError> {
    let read = |file: &Path| {
        units::text_file::open(file, PEM_BYTES_MAX)
            .map(Zeroizing::new)
            .map_err(|source| PkiError::File { file: file.to_owned(), source })
    };
    let certificate_pem = read(certificate)?;
    let authority = SigningAuthority::from_pem(&certificate_pem, &read(key)?)
        .map_err(|error| InitError::Request(format!("{}: {error}", certificate.display())))?;
    let trusted = authorities_from_pem(authority.certificates_pem())?;
    let is_self_signed = trusted.first().is_some_and(|authority| {
        trusted.len() == 1 && pki::certificate::is_signed_by(&authority.certificate, &authority.certificate)
    });
    if !is_self_signed || trusted.first().is_none_or(|one| sha256(&one.certificate) != authority.sha256()) {
        return Err(InitError::Request(format!(
            "{}: the cluster's CA must be one self-signed certificate",
            certificate.display()
        )));
    }
    Ok(authority)
}

/// The context file that `quoratectl` is given.
const CONTEXT: &str = "context.toml";

/// The contents of an operator's context.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OperatorContext<'a> {
    pub(crate) cluster: [u8; 16],
    pub(crate) operator: &'a Name,
    pub(crate) endpoint: &'a str,
    /// The public key of a voter.
    pub(crate) voter_key: &'a [u8],
    pub(crate) ca_pem: &'a str,
    pub(crate) certificate_pem: &'a str,
    pub(crate) key_pem: &'a str,
}

/// Writes a context and its files into a folder that only its owner can enter.
pub(crate) fn write_context(folder: &Path, context: &OperatorContext<'_>) -> Result<PathBuf, PkiError> {
    private_folder(folder)?;
    write(&folder.join("ca.pem"), context.ca_pem.as_bytes(), Permissions::Readable)?;
    write(&folder.join("operator.pem"), context.certificate_pem.as_bytes(), Permissions::Readable)?;
    write(&folder.join("operator.key"), context.key_pem.as_bytes(), Permissions::Private)?;
    let text = format!(
        "cluster = \"{}\"\noperator = \"{}\"\nendpoints = [\"{}\"]\nvoters = [\"{}\"]\nca = \"ca.pem\"\ncertificate = \"operator.pem\"\nkey = \
         \"operator.key\"\n",
        hex::encode(context.cluster),
        context.operator,
        context.endpoint,
        fingerprint(context.voter_key)
    );
    let file = folder.join(CONTEXT);
    write(&file, text.as_bytes(), Permissions::Readable)?;
    Ok(file)
}

/// Copies a context with another CA into a subfolder. It may have the only admin key of a cluster that still runs.
fn keep_other_context(folder: &Path, ca_pem: &str) -> Result<(), PkiError> {
    let read = |name: &str| match std::fs::read(folder.join(name)) {
        Ok(bytes) => Ok(Some(zeroize::Zeroizing::new(bytes))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(PkiError::File { file: folder.join(name), source }),
    };
    if read(CONTEXT)?.is_none() || read("ca.pem")?.is_none_or(|old| **old == *ca_pem.as_bytes()) {
        return Ok(());
    }
    let mut free = (1..=u16::MAX).map(|number| folder.join(format!("replaced-{number}"))).filter(|it| !it.exists());
    let full = || PkiError::File { file: folder.to_owned(), source: std::io::ErrorKind::AlreadyExists.into() };
    let kept = free.next().ok_or_else(full)?;
    private_folder(&kept)?;
    for name in ["ca.pem", "operator.pem", "operator.key", CONTEXT] {
        if let Some(bytes) = read(name)? {
            write(&kept.join(name), &bytes, Permissions::Private)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{parse, settle};

    fn settings(folder: &Path, name: &str) -> NodeConfig {
        let text = format!("name = '{name}'\ndata_dir = '{}'\n[cluster]\nbind = '127.0.0.1:7400'", folder.display());
        settle(parse(Path::new("node.toml"), &text).unwrap()).unwrap()
    }

    fn new() -> NewCluster {
        NewCluster {
            operator: Name::new("admin").unwrap(),
            context_dir: None,
            token_life: Duration::from_secs(3600),
            authority: None,
        }
    }

    #[test]
    fn a_new_directory_is_prepared_once() {
        let folder = tempfile::tempdir().unwrap();
        let settings = settings(folder.path(), "n1");
        let prepared = init(&settings, &new(), SystemClock).unwrap();
        let token: JoinToken = prepared.token.unwrap().parse().unwrap();
        let directory = Directory::open(&settings).unwrap();
        let entry = directory.first_entry().unwrap().unwrap();
        assert_eq!(entry.cluster, prepared.cluster);
        assert_eq!(entry.join_token.public_key, token.public_key());
        assert!(token.names_authority(&entry.authority_sha256));
        assert!(prepared.context.unwrap().ends_with("operator/context.toml"));
        pki::trust::Trust::load(directory.store.clone()).unwrap();
        drop(directory);

        let again = init(&settings, &new(), SystemClock).unwrap();
        assert_eq!(again.cluster, prepared.cluster);
        assert!(again.token.is_none());
    }

    #[test]
    fn the_context_of_another_cluster_is_kept() {
        let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let contexts = folders[2].path();
        let new = NewCluster { context_dir: Some(contexts.to_owned()), ..new() };
        let read = |folder: &Path| {
            ["ca.pem", "operator.pem", "operator.key", CONTEXT].map(|name| std::fs::read(folder.join(name)).unwrap())
        };
        init(&settings(folders[0].path(), "n1"), &new, SystemClock).unwrap();
        let first = read(contexts);
        assert!(!contexts.join("replaced-1").exists());
        init(&settings(folders[1].path(), "n1"), &new, SystemClock).unwrap();
        assert_eq!(read(&contexts.join("replaced-1")), first);
        assert_ne!(read(contexts), first);
    }

    #[test]
    fn a_directory_in_use_and_one_of_another_node_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let first = settings(folder.path(), "n1");
        init(&first, &new(), SystemClock).unwrap();
        let error = init(&settings(folder.path(), "n2"), &new(), SystemClock).unwrap_err().to_string();
        assert!(error.contains("it belongs to node 1 with the name n1"), "{error}");
        let _running = Directory::open(&first).unwrap();
        let error = init(&first, &new(), SystemClock).unwrap_err().to_string();
        assert!(error.contains("in use by another process") && error.contains("stop it first"), "{error}");
    }

    #[test]
    fn an_external_ca_is_used_if_its_key_matches() {
        let folder = tempfile::tempdir().unwrap();
        let authority = SigningAuthority::create([3; 16], SystemClock.utc_ms()).unwrap();
        let (certificate, key) = (folder.path().join("ca.pem"), folder.path().join("ca.key"));
        std::fs::write(&certificate, authority.certificates_pem().replace('\n', "\r\n")).unwrap();
        std::fs::write(&key, authority.key_pem().as_bytes()).unwrap();
        let data = folder.path().join("data");
        let cluster = NewCluster { authority: Some((certificate.clone(), key.clone())), ..new() };
        init(&settings(&data, "n1"), &cluster, SystemClock).unwrap();
        let entry = Directory::open(&settings(&data, "n1")).unwrap().first_entry().unwrap().unwrap();
        assert_eq!(entry.authority_sha256, authority.sha256());

        let other = SigningAuthority::create([3; 16], SystemClock.utc_ms()).unwrap();
        std::fs::write(&key, other.key_pem().as_bytes()).unwrap();
        let data = folder.path().join("other");
        let error = init(&settings(&data, "n1"), &cluster, SystemClock).unwrap_err().to_string();
        assert!(error.contains("does not match the CA certificate"), "{error}");
    }
}
