//! `quorate migrate`: lets a stopped node start with data below [`FEATURE_LEVEL_MIN`]. It replays the data, and marks the
//! directory. The level stays until an operator raises it: `boot/migration.rs` says why.
//!
//! Only a directory of the first layout (commit 8528e00) is also rewritten. That release did not register the
//! members' public keys, and a certificate from the cluster's CA proves too little, because removed voters have the CA
//! key. So the operator carries the nodes' certificates from machine to machine, and no key is learned over the network.
//!
//! The old folders move into `migrating/`, new ones are written, and `node.json` is replaced last. Until then the node
//! does not start, and repeating the command starts again from the old folders.

use crate::{
    config::{NodeConfig, WrittenSettings},
    directory::{self, Directory, DirectoryError, FIRST_ENTRY},
};
use machine::{FEATURE_LEVEL_MIN, Registry, member::NodeId};
use pki::{
    PkiError,
    certificate::{CertificateSubject, is_signed_by, public_key, read_all, speaker, to_pem},
    identity::{NodeIdentity, Origin},
    store::{Permissions, Store, private_folder, write},
};
use raft::{FirstLayoutInitialize, Folders, Migration, Recovered, StartError};
use resources::compile::Compiled;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};
use storage::layout::DataDir;

/// Holds the old data while the migration is unfinished.
const UNFINISHED: &str = "migrating";
/// Holds the old data afterwards. Nothing reads it.
const FINISHED: &str = "before-migration";
/// Enough for the certificates of [`machine::cap::MEMBERS_MAX`] nodes.
const CERTIFICATES_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// `quorate migrate`.
#[derive(Clone, Debug, clap::Args)]
pub struct MigrateArgs {
    /// Node settings file (TOML).
    #[arg(long, env = "QUORATE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Print this node's certificate, without its key, and change nothing. Only for data of commit 8528e00.
    #[arg(long, conflicts_with_all = ["certificates", "without"])]
    pub print_certificate: bool,
    /// File with the certificates of all members, for data of commit 8528e00. Use the same file on every node. A cluster
    /// of one node needs none.
    #[arg(long, value_name = "FILE")]
    pub certificates: Option<PathBuf>,
    /// ID of a member that is permanently gone, and so has no certificate in the file. Can be repeated.
    #[arg(long, value_name = "ID")]
    pub without: Vec<NodeId>,
    /// Settings of the node.
    #[command(flatten)]
    pub settings: WrittenSettings,
}

/// Why a migration failed.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] PkiError),
    /// The log or the state cannot be read or written.
    #[error(transparent)]
    Data(#[from] StartError),
    /// The directory or the certificates are not suitable. Nothing was changed.
    #[error("{}: {}", .0.display(), .1)]
    Unfit(PathBuf, String),
}

/// Runs the command on a stopped node, and returns its output.
///
/// # Errors
/// [`MigrateError`]. Either the directory is unchanged, or repeating the command completes the migration.
pub fn migrate(settings: &NodeConfig, options: &MigrateArgs) -> Result<String, MigrateError> {
    let unfit = |why: &str| MigrateError::Unfit(settings.data_dir.clone(), why.to_owned());
    if !storage::layout::identity(&settings.data_dir).exists() {
        return Err(unfit("is not the data directory of a node"));
    }
    let keys = crate::key_file::read(settings.encryption.as_ref()).map_err(DirectoryError::from)?;
    let (data, cipher) = directory::lock(&settings.data_dir, keys).map_err(DirectoryError::from)?;
    let store = Store::open(data.pki(), cipher.clone())?;
    let certificate = store.node()?.ok_or_else(|| unfit("pki/node.pem is missing: the node must join again"))?.leaf;
    if options.print_certificate {
        return Ok(to_pem(&certificate));
    }
    let directory = Directory { data, cipher, store, identity: None };
    if let Some(identity) = NodeIdentity::of_first_layout(&directory.data.identity()) {
        convert_first_layout(&directory, &identity, public_key(&certificate)?, options)?;
    }
    let identity = NodeIdentity::load(&directory.data.identity())?;
    let identity = identity.ok_or_else(|| unfit("is not the data directory of a node"))?;
    finish(&directory.data)?;

    let registry = Recovered::read(&directory.folders())?.state.registry;
    let first_level = directory.first_entry()?.map(|first| first.feature_level);
    let level = if registry.is_initialized() { Some(registry.feature_level) } else { first_level };
    if level.is_none_or(|level| level >= FEATURE_LEVEL_MIN) {
        return Ok(format!("{} needs no migration.\n", directory.path().display()));
    }
    directory.mark_migrated()?;
    Ok(report(&identity, &registry, &directory.data, &options.without))
}

/// Rewrites a directory of the first layout, and gives the members their public keys.
fn convert_first_layout(
    directory: &Directory,
    identity: &NodeIdentity,
    own_key: Vec<u8>,
    options: &MigrateArgs,
) -> Result<(), MigrateError> {
    let data = &directory.data;
    let unfit = |why: &str| MigrateError::Unfit(data.path().to_owned(), why.to_owned());
    let keys = match &options.certificates {
        Some(file) => read_keys(file, identity, &own_key, &directory.store)?,
        None => BTreeMap::from([(identity.node, own_key.clone())]),
    };
    let migration = Migration::read(&old_folders(data), &keys)?;
    let registry = migration.recovered().state.registry;
    if !registry.is_initialized() && (identity.took_part || identity.origin == Origin::Join) {
        return Err(unfit("holds no state of its cluster: remove the node, empty the directory and join again"));
    }
    for registry in [&registry, &migration.committed().registry] {
        check_members(registry, &keys, &options.without).map_err(|why| unfit(&why))?;
    }

    set_aside(data)?;
    migration.write(&directory.folders())?;
    convert_first_entry(data, own_key)?;
    Ok(identity.save(&data.identity())?)
}

/// Where the old log and state are, also after an interrupted migration.
pub(crate) fn old_folders(data: &DataDir) -> Folders {
    let find = |folder: PathBuf| Some(aside(data, &folder)).filter(|moved| moved.exists()).unwrap_or(folder);
    Folders {
        log: find(data.log()),
        checkpoint: find(data.checkpoint()),
        snapshots: find(data.snapshots()),
        cipher: raft::DirectoryCipher::PLAIN,
    }
}

/// Reads the members' public keys. Expired certificates are accepted, because only their keys are used.
fn read_keys(
    file: &Path,
    identity: &NodeIdentity,
    own_key: &Vec<u8>,
    store: &Store,
) -> Result<BTreeMap<NodeId, Vec<u8>>, MigrateError> {
    let unfit = |why: String| {
        let remedy = "collect the output of `quorate migrate --print-certificate` from every stopped node";
        MigrateError::Unfit(file.to_owned(), format!("{why}: {remedy}"))
    };
    let text = units::text_file::open(file, CERTIFICATES_BYTES_MAX).map_err(at(file))?;
    let certificates = read_all(&text.replace('\u{feff}', "")).map_err(|error| unfit(error.to_string()))?;
    let (authorities, mut keys) = (store.trusted()?, BTreeMap::new());
    for (number, certificate) in (1_usize..).zip(&certificates) {
        let is_signed = authorities.iter().any(|authority| is_signed_by(certificate, &authority.certificate));
        let id = match speaker(certificate) {
            Some(CertificateSubject::Node { cluster, id }) if cluster == identity.cluster && is_signed => id,
            _ => return Err(unfit(format!("certificate {number} does not belong to a node of this cluster"))),
        };
        let key = public_key(certificate)?;
        if *keys.entry(id).or_insert_with(|| key.clone()) != key {
            return Err(unfit(format!("it has two different keys for node {id}")));
        }
    }
    if keys.get(&identity.node) != Some(own_key) {
        return Err(unfit(format!("it lacks the current certificate of this node, {}", identity.name)));
    }
    Ok(keys)
}

/// Fails unless each member either has a key or is declared gone.
fn check_members(registry: &Registry, keys: &BTreeMap<NodeId, Vec<u8>>, gone: &[NodeId]) -> Result<(), String> {
    if let Some(id) = gone.iter().find(|id| keys.contains_key(id)) {
        return Err(format!("--without {id} names a node whose certificate is given: leave out one of the two"));
    }
    let missing = registry.members.values().filter(|one| !keys.contains_key(&one.id) && !gone.contains(&one.id));
    let missing: Vec<String> = missing.map(|member| format!("node {} ({})", member.id, member.name)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!(
        "no certificate is given for {}. Stop all nodes, collect the output of `quorate migrate --print-certificate` \
         from each in one file, and pass it with --certificates. Name a node that is permanently gone with --without ID",
        missing.join(", ")
    ))
}

fn aside(data: &DataDir, path: &Path) -> PathBuf {
    data.path().join(UNFINISHED).join(path.file_name().unwrap_or_default())
}

/// Moves the old folders away and leaves empty ones. What an interrupted migration has written is deleted.
fn set_aside(data: &DataDir) -> Result<(), PkiError> {
    let unfinished = data.path().join(UNFINISHED);
    private_folder(&unfinished)?;
    sync(data.path())?;
    let identity = fs::read(data.identity()).map_err(at(&data.identity()))?;
    write(&aside(data, &data.identity()), &identity, Permissions::Readable)?;
    for folder in [data.log(), data.checkpoint(), data.snapshots()] {
        let moved = aside(data, &folder);
        let is_moved = moved.try_exists().map_err(at(&moved))?;
        if is_moved { fs::remove_dir_all(&folder) } else { fs::rename(&folder, &moved) }.map_err(at(&folder))?;
        sync(&unfinished)?;
        private_folder(&folder)?;
    }
    sync(data.path())
}

/// Converts the command that `quorate init` left for a node that has never run, unless that is done already.
fn convert_first_entry(data: &DataDir, own_key: Vec<u8>) -> Result<(), PkiError> {
    let file = data.path().join(FIRST_ENTRY);
    if !file.exists() {
        return Ok(());
    }
    let bytes = fs::read(&file).map_err(at(&file))?;
    let Ok(old) = serde_json::from_slice::<FirstLayoutInitialize>(&bytes) else { return Ok(()) };
    write(&aside(data, &file), &bytes, Permissions::Private)?;
    let new = serde_json::to_vec(&old.with_key(own_key)).map_err(io::Error::from).map_err(at(&file))?;
    write(&file, &new, Permissions::Private)
}

/// Renames the old data, so that a second migration after a rollback does not start from it.
fn finish(data: &DataDir) -> Result<(), PkiError> {
    let [unfinished, finished] = [UNFINISHED, FINISHED].map(|name| data.path().join(name));
    if !unfinished.exists() {
        return Ok(());
    }
    if finished.exists() {
        fs::remove_dir_all(&finished).map_err(at(&finished))?;
    }
    fs::rename(&unfinished, &finished).map_err(at(&unfinished))?;
    sync(data.path())
}

fn report(identity: &NodeIdentity, registry: &Registry, data: &DataDir, gone: &[NodeId]) -> String {
    let mut lines =
        vec![format!("Node {} ({}) is migrated, at revision {}.", identity.node, identity.name, registry.revision)];
    let old_data = data.path().join(FINISHED);
    if old_data.exists() {
        lines.push(format!("Its old data is in {}. Delete that when the cluster works.", old_data.display()));
    }
    lines.push("When all nodes are migrated, start them. They serve no request until you run:\n".to_owned());
    let gone = gone.iter().filter(|id| registry.members.contains_key(*id));
    lines.extend(gone.map(|id| format!("  quoratectl members remove {id}")));
    lines.push("  quoratectl cluster finalize-upgrade".to_owned());
    for resource in &Compiled::new(registry, &Compiled::default()).unreadable {
        lines.push(format!("\nWARNING: requests that need this resource fail until it is corrected: {resource}"));
    }
    lines.join("\n") + "\n"
}

fn sync(folder: &Path) -> Result<(), PkiError> {
    File::open(folder).and_then(|open| open.sync_all()).map_err(at(folder))
}

fn at(file: &Path) -> impl FnOnce(io::Error) -> PkiError {
    move |source| PkiError::File { file: file.to_owned(), source }
}
