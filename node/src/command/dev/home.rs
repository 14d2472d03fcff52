//! The data directory of `quorate dev`: the nodes' settings and data, the operator's context, and the port layout. A
//! directory without `dev.json` was never completed.
//!
//! ```text
//! dev.json        nodes and ports, written once all nodes have joined
//! resources.yaml  the example, for the user to edit
//! applied.json    which resource file was applied last, and what it defined
//! api-key         the example's key, written once a resource file is applied
//! ca.pem          what clients of the gateways and of the cluster trust
//! context/        the operator's context
//! gateway.pem     the HTTPS certificate of all nodes, with its key
//! node-1/         node.toml, data/, node.log, access.log
//! ```

use super::{
    DevError,
    configure::AppliedFile,
    ports::{is_free, local, pick},
};
use crate::command_line;
use clock::SystemClock;
use pki::{
    authority::SigningAuthority,
    random,
    store::{Permissions, Store, private_folder, remove, write},
    trust::authorities_from_pem,
};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// The data directory, owned by this process.
pub(super) struct DevDirectory {
    path: PathBuf,
    /// Whether the directory is removed on exit.
    temporary: bool,
    /// The firewall rules of all nodes.
    firewall_rules: Option<PathBuf>,
    /// The CA that signs client certificates.
    client_ca: Option<PathBuf>,
    _lock: File,
}

/// The nodes and their addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    format: u32,
    pub nodes: Vec<NodeLayout>,
    pub echo: Option<SocketAddr>,
    /// A second echo server that plays a new release, and can be told to go down.
    #[serde(default)]
    pub echo_next: Option<SocketAddr>,
}

/// Where one node listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeLayout {
    pub id: u64,
    pub gateway: SocketAddr,
    pub gateway_tls: SocketAddr,
    pub cluster: SocketAddr,
    pub ops: SocketAddr,
    /// `None` in directories created by earlier releases.
    #[serde(default)]
    pub console: Option<SocketAddr>,
}

const FORMAT: u32 = 1;
const LAYOUT: &str = "dev.json";
const APPLIED: &str = "applied.json";
const API_KEY: &str = "api-key";
const TOKEN: &str = "join-token";
/// How long the processes of a killed dev may take to release their ports.
const PORT_TIMEOUT: Duration = Duration::from_secs(10);
const PORT_PAUSE: Duration = Duration::from_millis(100);

impl DevDirectory {
    /// Opens the data directory or creates a temporary one. Also returns the layout, if the directory already holds a
    /// cluster.
    pub(super) fn open(options: &command_line::Dev) -> Result<(Self, Option<Layout>), DevError> {
        let (path, temporary) = match &options.data_dir {
            Some(path) => (path.clone(), false),
            None => {
                let random: [u8; 6] = random()?;
                (std::env::temp_dir().join(format!("quorate-dev-{}", hex::encode(random))), true)
            }
        };
        private_folder(&path)?;
        let path = path.canonicalize().map_err(|source| DevError::File { file: path.clone(), source })?;
        let failed = |source| DevError::File { file: path.clone(), source };
        let mut is_empty = true;
        for entry in std::fs::read_dir(&path).map_err(failed)? {
            is_empty &= entry.map_err(failed)?.file_name() == "LOCK";
        }
        let lock = File::create(path.join("LOCK")).map_err(failed)?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
            DevError::Options(format!("{}: another `quorate dev` is using this folder", path.display()))
        })?;
        // Make the paths absolute, because nodes would resolve them from their own folders.
        let whole =
            |path: &PathBuf| path.canonicalize().map_err(|source| DevError::File { file: path.clone(), source });
        let firewall_rules = options.firewall_rules.as_ref().map(whole).transpose()?;
        let client_ca = options.client_ca.as_ref().map(whole).transpose()?;
        let home = Self { path, temporary, firewall_rules, client_ca, _lock: lock };
        let layout = home.layout()?;
        match &layout {
            None if !is_empty => {
                return Err(DevError::Options(format!(
                    "{}: the folder is not empty and holds no complete `quorate dev` cluster: empty it, or use another \
                     folder",
                    home.path.display()
                )));
            }
            Some(layout) if options.nodes.is_some_and(|nodes| usize::from(nodes) != layout.nodes.len()) => {
                return Err(DevError::Options(format!(
                    "{}: holds a cluster of {} nodes: omit --nodes, or use another folder",
                    home.path.display(),
                    layout.nodes.len()
                )));
            }
            _ => {}
        }
        Ok((home, layout))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes what an interrupted first start has left, so that the folder can be used again. The nodes must have ended.
    pub(super) fn remove_unfinished(&self) -> Result<(), DevError> {
        if self.layout()?.is_some() {
            return Ok(());
        }
        let failed = |source| DevError::File { file: self.path.clone(), source };
        for entry in std::fs::read_dir(&self.path).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            match path.file_name().and_then(|name| name.to_str()).unwrap_or_default() {
                "ca.pem" | "gateway.pem" | TOKEN => remove(&path)?,
                name if name == "context" || name.starts_with("node-") => {
                    std::fs::remove_dir_all(&path).map_err(failed)?
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Removes a temporary folder.
    pub(super) fn close(self) {
        if self.temporary {
            // If this fails, what is left of the temporary folder does no harm.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }

    pub(super) fn node_folder(&self, id: u64) -> PathBuf {
        self.path.join(format!("node-{id}"))
    }

    pub(super) fn data_folder(&self, id: u64) -> PathBuf {
        self.node_folder(id).join("data")
    }

    pub(super) fn settings_file(&self, id: u64) -> PathBuf {
        self.node_folder(id).join("node.toml")
    }

    pub(super) fn log_file(&self, id: u64) -> PathBuf {
        self.node_folder(id).join("node.log")
    }

    pub(super) fn context_folder(&self) -> PathBuf {
        self.path.join("context")
    }

    pub(super) fn context_file(&self) -> PathBuf {
        self.context_folder().join("context.toml")
    }

    pub(super) fn ca_file(&self) -> PathBuf {
        self.path.join("ca.pem")
    }

    pub(super) fn example_file(&self) -> PathBuf {
        self.path.join("resources.yaml")
    }

    /// Whether the directory is removed on exit.
    pub(super) const fn is_temporary(&self) -> bool {
        self.temporary
    }

    /// Saves an example that the user has edited under a name that is not in use, and returns its path.
    pub(super) fn keep_edited_example(&self, text: &str) -> Result<PathBuf, DevError> {
        let mut names = (1..=u16::MAX).map(|number| self.path.join(format!("resources-edited-{number}.yaml")));
        let full = || DevError::Options(format!("{}: delete some resources-edited-*.yaml", self.path.display()));
        let file = names.find(|file| !file.exists()).ok_or_else(full)?;
        write(&file, text.as_bytes(), Permissions::Readable)?;
        Ok(file)
    }

    /// What was applied last. A new directory has no record, and neither has one of an earlier release.
    pub(super) fn applied(&self) -> Result<AppliedFile, DevError> {
        let file = self.path.join(APPLIED);
        let Some(text) = read_if_present(&file)? else { return Ok(AppliedFile::default()) };
        serde_json::from_str(&text).map_err(|error| DevError::Options(format!("{}: {error}", file.display())))
    }

    pub(super) fn save_applied(&self, applied: &AppliedFile) -> Result<(), DevError> {
        let json = serde_json::to_vec_pretty(applied).map_err(|error| DevError::Options(error.to_string()))?;
        Ok(write(&self.path.join(APPLIED), &json, Permissions::Readable)?)
    }

    fn layout(&self) -> Result<Option<Layout>, DevError> {
        let file = self.path.join(LAYOUT);
        let Some(text) = read_if_present(&file)? else { return Ok(None) };
        let layout: Layout =
            serde_json::from_str(&text).map_err(|error| DevError::Options(format!("{}: {error}", file.display())))?;
        if layout.format != FORMAT || layout.nodes.is_empty() {
            return Err(DevError::Options(format!("{}: was written by another release", file.display())));
        }
        Ok(Some(layout))
    }

    /// Saves the layout, which marks the directory as complete.
    pub(super) fn save_layout(&self, layout: &Layout) -> Result<(), DevError> {
        let json = serde_json::to_vec_pretty(layout).map_err(|error| DevError::Options(error.to_string()))?;
        Ok(write(&self.path.join(LAYOUT), &json, Permissions::Readable)?)
    }

    pub(super) fn api_key(&self) -> Result<Option<String>, DevError> {
        Ok(read_if_present(&self.path.join(API_KEY))?.map(|text| text.trim().to_owned()))
    }

    pub(super) fn save_api_key(&self, api_key: &str) -> Result<(), DevError> {
        Ok(write(&self.path.join(API_KEY), format!("{api_key}\n").as_bytes(), Permissions::Private)?)
    }

    /// Writes a join token to a temporary file, because other users can read command lines.
    pub(super) fn write_token(&self, token: &str) -> Result<PathBuf, DevError> {
        let file = self.path.join(TOKEN);
        write(&file, token.as_bytes(), Permissions::Private)?;
        Ok(file)
    }

    pub(super) fn forget_token(&self) -> Result<(), DevError> {
        Ok(remove(&self.path.join(TOKEN))?)
    }

    /// Writes the settings files of all nodes.
    pub(super) fn write_settings(&self, layout: &Layout) -> Result<(), DevError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let workers = (cores / layout.nodes.len()).clamp(2, 8);
        for node in &layout.nodes {
            private_folder(&self.node_folder(node.id))?;
            let NodeLayout { id, gateway, gateway_tls, cluster, ops, console } = node;
            let console = console.map_or_else(|| "off".to_owned(), |address| address.to_string());
            let voters = layout.voters();
            // Quote and escape the path as a TOML string.
            let quoted = |path: &PathBuf| toml::Value::from(path.display().to_string());
            let rules = self.firewall_rules.as_ref();
            let rules = rules.map_or_else(String::new, |folder| format!("firewall_rules = {}\n", quoted(folder)));
            let clients = self.client_ca.as_ref().map_or_else(String::new, |file| {
                format!("client_ca = {}\nclient_certificates = \"optional\"\n", quoted(file))
            });
            let text = format!(
                "# Written by `quorate dev`, again each time that it starts.\n\
                 name = \"node-{id}\"\ndata_dir = \"data\"\nvoters = {voters}\ndrain_delay = \"0s\"\n\
                 drain_timeout = \"5s\"\ndisk_free_min = \"64MiB\"\naccess_log = \"./access.log\"\n\n\
                 [gateway]\nbind = \"{gateway}\"\nlisteners_bind = \"127.0.0.{id}\"\n\
                 workers = {workers}\ntrusted_proxies = [\"127.0.0.0/8\"]\n{rules}\n\
                 [gateway_tls]\nbind = \"{gateway_tls}\"\n\
                 certificates = [{{ certificate = \"../gateway.pem\", key = \"../gateway.pem\" }}]\n{clients}\n\
                 [cluster]\nbind = \"{cluster}\"\n\n[ops]\nbind = \"{ops}\"\n\n\
                 [console]\nbind = \"{console}\"\n"
            );
            write(&self.settings_file(*id), text.as_bytes(), Permissions::Readable)?;
        }
        Ok(())
    }

    /// Issues the certificate that all gateways serve, signed by the cluster's CA, and writes the CA file for clients.
    pub(super) fn issue_gateway_certificate(&self, clock: SystemClock) -> Result<(), DevError> {
        let (authority, trusted_pem) = self.authority()?;
        let addresses = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
        let (signed, key) = authority.issue_server(&["localhost"], &addresses, clock.utc_ms())?;
        let pem = format!("{}{}{}", signed.pem, authority.certificates_pem(), *key);
        write(&self.path.join("gateway.pem"), pem.as_bytes(), Permissions::Private)?;
        Ok(write(&self.ca_file(), trusted_pem.as_bytes(), Permissions::Readable)?)
    }

    /// A cluster CA from any node that holds its key, and the PEM of all CAs that the cluster trusts.
    fn authority(&self) -> Result<(Arc<SigningAuthority>, String), DevError> {
        let mut id = 1;
        while self.data_folder(id).is_dir() {
            let store = Store::open(self.data_folder(id).join("pki"), raft::DirectoryCipher::PLAIN)?;
            let trusted_pem = store.authorities()?;
            for trusted in authorities_from_pem(&trusted_pem)? {
                if let Some(authority) = store.authority(&trusted.sha256)? {
                    return Ok((authority, trusted_pem));
                }
            }
            id += 1;
        }
        Err(DevError::Options(format!("{}: no node holds the cluster's CA key", self.path.display())))
    }

    /// Adds all nodes to the operator's context.
    pub(super) fn write_context(&self, layout: &Layout) -> Result<(), DevError> {
        let file = self.context_file();
        let text = std::fs::read_to_string(&file).map_err(|source| DevError::File { file: file.clone(), source })?;
        let endpoints: Vec<String> = layout.nodes.iter().map(|node| format!("\"{}\"", node.cluster)).collect();
        let text: String = text
            .lines()
            // Drop the voter list, so that `quoratectl` learns it on its first command. The first node cannot vouch for
            // the others once it is down.
            .filter(|line| !line.starts_with("voters"))
            .map(|line| {
                if line.starts_with("endpoints") {
                    format!("endpoints = [{}]\n", endpoints.join(", "))
                } else {
                    format!("{line}\n")
                }
            })
            .collect();
        Ok(write(&file, text.as_bytes(), Permissions::Readable)?)
    }
}

impl Layout {
    /// The layout for a new cluster.
    pub(super) fn new(options: &command_line::Dev) -> Result<Self, DevError> {
        let nodes = usize::from(options.nodes.unwrap_or(3));
        let has_echo = !options.no_echo && options.upstream.is_none();
        let ports = pick(options.base_port, nodes * 5 + 2 * usize::from(has_echo))?;
        let mut ports = ports.into_iter().map(local);
        let mut next = || ports.next().ok_or(DevError::NoPorts);
        let mut of_nodes = Vec::with_capacity(nodes);
        for id in (1_u64..).take(nodes) {
            let (gateway, gateway_tls, cluster, ops) = (next()?, next()?, next()?, next()?);
            of_nodes.push(NodeLayout { id, gateway, gateway_tls, cluster, ops, console: None });
        }
        let echo = if has_echo { Some(next()?) } else { None };
        // Assigned last, so that with `--base-port` all other ports stay the same as in earlier releases.
        for node in &mut of_nodes {
            node.console = Some(next()?);
        }
        let echo_next = if has_echo { Some(next()?) } else { None };
        Ok(Self { format: FORMAT, nodes: of_nodes, echo, echo_next })
    }

    /// How many of the nodes vote.
    pub(super) fn voters(&self) -> usize {
        match self.nodes.len() {
            0..=2 => 1,
            3..=4 => 3,
            5..=6 => 5,
            _ => 7,
        }
    }

    pub(super) fn address_of_first(&self) -> String {
        self.nodes.first().map(|node| node.cluster.to_string()).unwrap_or_default()
    }

    /// Waits until the layout's ports are free. The nodes know each other by these ports, so they must be reused. The
    /// processes of a killed dev may take a moment to exit.
    pub(super) async fn with_free_ports(self, home: &DevDirectory) -> Result<Self, DevError> {
        let deadline = tokio::time::Instant::now() + PORT_TIMEOUT;
        loop {
            let mut wanted: Vec<(SocketAddr, String)> = self
                .nodes
                .iter()
                .flat_map(|node| {
                    [node.gateway, node.gateway_tls, node.cluster, node.ops]
                        .into_iter()
                        .chain(node.console)
                        .map(|address| (address, format!("node {} of {}", node.id, home.path.display())))
                })
                .collect();
            let echoes = self.echo.iter().chain(&self.echo_next);
            wanted.extend(echoes.map(|address| (*address, "the echo server".to_owned())));
            let Some((address, wanted_by)) = wanted.into_iter().find(|(address, _)| !is_free(*address)) else {
                return Ok(self);
            };
            if tokio::time::Instant::now() >= deadline {
                return Err(DevError::PortInUse { address, wanted_by });
            }
            tokio::time::sleep(PORT_PAUSE).await;
        }
    }
}

fn read_if_present(file: &Path) -> Result<Option<String>, DevError> {
    match std::fs::read_to_string(file) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(DevError::File { file: file.to_owned(), source }),
    }
}
