//! `quorate join`: prepares the data directory of a node that joins a cluster. A directory that has already joined is
//! left unchanged. With externally signed certificates there are two steps: get a node id and a certificate request,
//! then install the certificate.

use crate::{
    command_line::{JoinOptions, Output},
    config::NodeConfig,
    directory::{Directory, DirectoryError},
};
use clock::SystemClock;
use futures::future::join_all;
use pki::{
    PkiError, dial,
    enrol::newcomer::{self, Join, JoinError},
    identity::{NodeIdentity, Origin},
    token::{InvalidToken, JoinToken},
};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use zeroize::Zeroizing;

/// Default time to keep retrying while no node responds.
const PATIENCE: Duration = Duration::from_secs(30);
/// How long a peer may take to show which cluster it belongs to.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// A token has 83 characters, so a larger file is the wrong one.
const TOKEN_FILE_BYTES_MAX: u64 = 4096;

/// Why a node did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinCommandError {
    /// The options are invalid.
    #[error("{0}")]
    Request(String),
    /// The token is invalid.
    #[error(transparent)]
    Token(#[from] InvalidToken),
    /// The token's file cannot be read.
    #[error("{}: {source}", .file.display())]
    TokenFile {
        /// The token's file.
        file: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A key or certificate error.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The join request to the cluster failed.
    #[error(transparent)]
    Join(#[from] JoinError),
}

/// The result of `join`.
#[derive(Debug)]
pub struct Joined {
    /// The node's identity.
    pub identity: NodeIdentity,
    /// Whether the node was already a member.
    pub already: bool,
    /// The certificate request file, if the certificate is signed externally.
    pub request: Option<PathBuf>,
}

/// Parses the join options. `None` if no token was given.
///
/// # Errors
/// The token is invalid, or no peer was given with it.
pub fn wish(joining: JoinOptions) -> Result<Option<Join>, JoinCommandError> {
    // Some tools represent an unset variable as an empty one.
    let token = match (joining.token.filter(|token| !token.is_empty()), joining.token_file) {
        (Some(token), _) => Zeroizing::new(token),
        (None, Some(file)) => read_token(file)?,
        (None, None) => return Ok(None),
    };
    let token: JoinToken = token.parse()?;
    if joining.peers.is_empty() {
        return Err(JoinCommandError::Request(
            "a join token does not contain the cluster's address: add --peer HOST:PORT".to_owned(),
        ));
    }
    let patience = joining.join_timeout.map_or(PATIENCE, units::Span::duration);
    Ok(Some(Join { peers: joining.peers, token, learner: joining.learner, patience }))
}

/// Joins the cluster, unless the directory has already joined.
///
/// # Errors
/// [`JoinCommandError`].
pub async fn join(settings: &NodeConfig, joining: JoinOptions, clock: SystemClock) -> Result<Joined, JoinCommandError> {
    let join = needed(joining)?;
    let directory = Directory::open(settings)?;
    if let Some(identity) = &directory.identity {
        return already(&directory, identity, &join).await;
    }
    directory.refuse_if_pending()?;
    let identity =
        newcomer::join(&settings.member_spec(), &directory.store, &directory.data.identity(), &join, clock).await?;
    Ok(Joined { identity, already: false, request: None })
}

/// Reserves a node id in a cluster whose certificates are signed externally, and writes the certificate request to
/// `file`. A repeated call with the same token writes the same request.
///
/// # Errors
/// [`JoinCommandError`].
pub async fn request(
    settings: &NodeConfig,
    joining: JoinOptions,
    file: &Path,
    clock: SystemClock,
) -> Result<Joined, JoinCommandError> {
    let join = needed(joining)?;
    let directory = Directory::open(settings)?;
    if let Some(identity) = &directory.identity {
        return already(&directory, identity, &join).await;
    }
    let pending = match directory.pending()? {
        Some(pending) if pending.token == Some(hex::encode(join.token.public_key())) => pending,
        Some(pending) => return Err(directory.waits(&pending).into()),
        None => newcomer::reserve(&settings.member_spec(), &directory.store, &join, clock).await?,
    };
    pending.write_request(file)?;
    Ok(Joined { identity: pending.identity.clone(), already: false, request: Some(file.to_owned()) })
}

/// Completes the directory with the requested certificate.
///
/// # Errors
/// [`JoinCommandError`]; the directory stays as it was.
pub fn finish(settings: &NodeConfig, certificate: &Path, clock: SystemClock) -> Result<Joined, JoinCommandError> {
    let directory = Directory::open(settings)?;
    let folder = directory.path().display();
    match &directory.identity {
        Some(identity) if identity.origin == Origin::Join && identity.signed_outside => {
            return Ok(Joined { identity: identity.clone(), already: true, request: None });
        }
        Some(identity) => {
            return Err(JoinCommandError::Request(format!(
                "{folder}: this is node {} already, and no join waits for a certificate here",
                identity.node
            )));
        }
        None => {}
    }
    let Some(pending) = directory.pending()? else {
        return Err(JoinCommandError::Request(format!(
            "{folder}: no certificate was requested here yet: begin with `quorate join --peer HOST:PORT --token TOKEN \
             --csr-out FILE`"
        )));
    };
    if pending.identity.origin != Origin::Join {
        return Err(directory.waits(&pending).into());
    }
    if pending.identity.name != settings.name {
        return Err(JoinCommandError::Request(format!(
            "{folder}: it joined with the name {}, and the settings say {}",
            pending.identity.name, settings.name
        )));
    }
    let authorities_pem = &pending.authorities_pem;
    let signed = pending.holder().take_file(certificate, Some(pending.key_pem()), authorities_pem, clock.utc_ms())?;
    directory.store.save_authorities(authorities_pem)?;
    directory.store.save_node(pending.key_pem(), &signed.pem)?;
    pending.identity.save(&directory.data.identity())?;
    directory.store.forget_pending()?;
    Ok(Joined { identity: pending.identity.clone(), already: false, request: None })
}

fn needed(joining: JoinOptions) -> Result<Join, JoinCommandError> {
    wish(joining)?.ok_or_else(|| {
        JoinCommandError::Request("a join token is required: --token, --token-file or QUORATE_JOIN_TOKEN".to_owned())
    })
}

async fn already(directory: &Directory, identity: &NodeIdentity, join: &Join) -> Result<Joined, JoinCommandError> {
    let not_ours = |message: String| {
        JoinCommandError::Directory(DirectoryError::NotOurs { folder: directory.path().to_owned(), message })
    };
    let who = format!("node {} of cluster {}", identity.node, hex::encode(identity.cluster));
    if identity.origin == Origin::Init {
        return Err(not_ours(format!(
            "it belongs to {who}, which was initialized there: it cannot join a cluster; use another data_dir"
        )));
    }
    let trusted = directory.store.trusted()?;
    let same_cluster = trusted.iter().any(|authority| join.token.names_authority(&authority.sha256))
        || may_be_own(identity, join).await;
    if !same_cluster {
        return Err(not_ours(format!(
            "it belongs to {who}, and the join token belongs to another cluster: move the contents of this folder away, or use another data_dir"
        )));
    }
    Ok(Joined { identity: identity.clone(), already: true, request: None })
}

/// Whether a token for a CA that this node does not trust may still be of its cluster, from before or after a rotation.
/// A peer that has this CA settles it. Otherwise a known address counts, although a restored cluster has the same ones.
async fn may_be_own(identity: &NodeIdentity, join: &Join) -> bool {
    let asking = join.peers.iter().map(|peer| dial::cluster_at(peer, &join.token, ASK_TIMEOUT));
    match join_all(asking).await.into_iter().flatten().next() {
        Some(cluster) => cluster == identity.cluster,
        None => join.peers.iter().any(|peer| identity.peers.iter().any(|known| known.address == *peer)),
    }
}

fn read_token(file: PathBuf) -> Result<Zeroizing<String>, JoinCommandError> {
    let failed = |source| JoinCommandError::TokenFile { file: file.clone(), source };
    if std::fs::metadata(&file).map_err(failed)?.len() > TOKEN_FILE_BYTES_MAX {
        return Err(InvalidToken.into());
    }
    units::text_file::open(&file, TOKEN_FILE_BYTES_MAX).map(Zeroizing::new).map_err(failed)
}

impl Joined {
    /// The command's output.
    #[must_use]
    pub fn report(&self, settings: &NodeConfig, config: Option<&Path>, output: Output) -> String {
        let (id, cluster) = (self.identity.node, hex::encode(self.identity.cluster));
        match (output, &self.request) {
            (Output::Json, _) => format!(
                "{}\n",
                serde_json::json!({
                    "cluster": cluster,
                    "node": id,
                    "name": self.identity.name.as_str(),
                    "data_dir": settings.data_dir,
                    "already": self.already,
                    "certificate_request": self.request,
                })
            ),
            (Output::Text, Some(request)) => format!(
                "This will be node {id} ({name}) of cluster {cluster}.\n\n\
                 Have this signed by the cluster's CA, with the requested subject, names and usages:\n\n  \
                 {request}\n\nThen:\n\n  quorate join{config} --certificate node.pem\n",
                name = self.identity.name,
                request = request.display(),
                config = config_flag(config),
            ),
            (Output::Text, None) => {
                let how = if self.already { "is already" } else { "is now" };
                format!(
                    "This {how} node {id} ({name}) of cluster {cluster}; its data is in {folder}\n\n  {start}\n",
                    name = self.identity.name,
                    folder = settings.data_dir.display(),
                    start = super::start_hint::here(settings, config),
                )
            }
        }
    }
}

/// The `--config` argument for a suggested command line. Empty without a file.
pub(crate) fn config_flag(config: Option<&Path>) -> String {
    config.map(|file| format!(" --config {}", file.display())).unwrap_or_default()
}
