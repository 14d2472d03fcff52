//! `quorate dev`: a whole cluster on one machine, for experiments. Each node is a separate process, created by the same
//! `init`, `join` and `run` as a real node. Dev only automates these commands. Nothing here is used by a real cluster.
//!
//! - `ports`: picks free ports.
//! - `home`: the layout of dev's data directory.
//! - `children`: the node processes.
//! - `migration`: migrates a cluster of an old release.
//! - `operator`: calls the cluster as its first operator.
//! - `example`: the resource file that is written if none is given.
//! - `source`: reads a resource file, and notices when it is saved.
//! - `configure`: applies resource files, at the start and with `--watch`.
//! - `echo`: an upstream that echoes each request.
//! - `requests`: the `curl` commands that fit a resource file.
//! - `ready`: the output once everything is running.
//! - `failures`: the output about failed requests.

mod children;
mod configure;
mod echo;
mod example;
mod failures;
mod home;
mod migration;
mod operator;
mod ports;
mod ready;
mod requests;
mod source;

use crate::{
    command_line,
    config::{LogOutputSettings, value::LogFormat},
    logging,
};
use children::{ChildExit, Children};
use clock::SystemClock;
use configure::{DevConfiguration, InitialResources};
use example::ExampleOptions;
use home::{DevDirectory, Layout};
use operator::DevOperator;
use ready::{ReadyFile, ReadyGuide};
use source::ResourceSource;
use std::{io::Write, net::SocketAddr, path::PathBuf, time::Duration};
use tokio::signal::unix::{SignalKind, signal};

/// Why dev failed.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// The options or the resource file are invalid, or conflict with the existing data directory.
    #[error("{0}")]
    Options(String),
    /// An I/O error on a file or folder.
    #[error("{}: {source}", .file.display())]
    File {
        /// The affected path.
        file: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A required port is in use.
    #[error("{address} is in use: {wanted_by} needs it")]
    PortInUse {
        /// The address in use.
        address: SocketAddr,
        /// The component that needs the port.
        wanted_by: String,
    },
    /// There are not enough free ports.
    #[error("no free ports between 10240 and 32000")]
    NoPorts,
    /// A node failed.
    #[error("node {node}: {message}")]
    Node {
        /// The node's id.
        node: u64,
        /// What happened, with the end of its log.
        message: String,
    },
    /// The cluster rejected a request or did not become healthy.
    #[error("{0}")]
    Cluster(String),
    /// No node responded in time. A write may have been applied.
    #[error("{0}")]
    Unreachable(String),
    /// A key or certificate error.
    #[error(transparent)]
    Pki(#[from] pki::PkiError),
    /// Any other operating system error.
    #[error("{what}: {source}")]
    System {
        /// The operation that failed.
        what: &'static str,
        /// The operating system's error.
        source: std::io::Error,
    },
}

/// A local cluster starts in seconds, but takes longer on a very busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// The delay before restarting a node, so that a node that cannot start does not spin.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

/// Runs until a stop signal arrives.
///
/// # Errors
/// [`DevError`]. Everything that was started has been stopped.
pub async fn run(options: &command_line::Dev) -> Result<(), DevError> {
    logging::start(&LogOutputSettings { level: "warn".to_owned(), format: LogFormat::Text }, None);
    if options.no_echo && options.upstream.is_none() && options.config.is_none() {
        return Err(DevError::Options(
            "--no-echo leaves the example without an upstream: give --upstream URL or --config FILE".to_owned(),
        ));
    }
    // Read first, so that a mistake is reported before any node starts.
    let initial = match &options.config {
        Some(file) => {
            if options.upstream.is_some() {
                warn("with --config, --upstream only turns the echo server off: the file names the upstreams");
            }
            let (versions, source) = ResourceSource::read(file, options);
            InitialResources::File(versions, Box::new(source?))
        }
        None => InitialResources::Example(ExampleOptions::read(options)?),
    };
    let (home, layout) = DevDirectory::open(options)?;
    let mut children = Children::new(&home)?;
    let ran = tokio::select! {
        ran = serve(options, initial, &home, layout, &mut children) => ran,
        told = told_to_stop() => told,
    };
    if ran.is_ok() {
        say("Stopping.\n");
    }
    children.stop().await;
    // After an error, the nodes' logs are needed.
    if ran.is_ok() {
        home.remove_unfinished()?;
    }
    home.close();
    ran
}

async fn told_to_stop() -> Result<(), DevError> {
    let receive = |kind| signal(kind).map_err(|source| DevError::System { what: "receiving signals", source });
    let (mut interrupt, mut terminate, mut hangup) =
        (receive(SignalKind::interrupt())?, receive(SignalKind::terminate())?, receive(SignalKind::hangup())?);
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        _ = hangup.recv() => {}
    }
    Ok(())
}

/// Starts everything, reports readiness, and then supervises the nodes.
async fn serve(
    options: &command_line::Dev,
    initial: InitialResources,
    home: &DevDirectory,
    layout: Option<Layout>,
    children: &mut Children,
) -> Result<(), DevError> {
    let resumes = layout.is_some();
    let layout = match layout {
        Some(layout) => layout.with_free_ports(home).await?,
        None => Layout::new(options)?,
    };
    let in_use = |address| move |_| DevError::PortInUse { address, wanted_by: "the echo server".to_owned() };
    let echo = match layout.echo {
        Some(address) => Some(echo::serve(address, "echo").await.map_err(in_use(address))?),
        None => None,
    };
    let echo_next = match layout.echo_next {
        Some(address) => Some(echo::serve_killable(address, "echo-next").await.map_err(in_use(address))?),
        None => None,
    };
    home.write_settings(&layout)?;
    let operator = if resumes {
        say(&format!("Resuming the cluster of {} nodes in {}\n", layout.nodes.len(), home.path().display()));
        resume(home, &layout, children).await?
    } else {
        say(&format!("Starting {} nodes in {}\n", layout.nodes.len(), home.path().display()));
        begin(home, &layout, children).await?
    };
    operator.wait_until_whole(layout.nodes.len(), layout.voters(), START_TIMEOUT).await?;
    // Saved before the resources are applied, so that the folder can be used again if the cluster rejects them.
    if !resumes {
        home.save_layout(&layout)?;
    }
    let mut configuration = DevConfiguration::new(home, &operator, options)?;
    let saved_key = home.api_key()?;
    let current = configuration.start(initial, &layout, saved_key.is_none(), options.watch).await?;
    let api_key = match saved_key {
        Some(api_key) => api_key,
        None => {
            let api_key = operator.create_example_key().await?;
            home.save_api_key(&api_key)?;
            api_key
        }
    };
    operator.wait_until_whole(layout.nodes.len(), layout.voters(), START_TIMEOUT).await?;

    let source = current.as_ref().map(|current| &current.source);
    let key = operator.key(ready::key_id(&api_key)).await?;
    let consumer = key.as_ref().map(|key| key.consumer.clone());
    let files =
        options.variable_files.iter().map(|file| format!(" --var-file {}", requests::quoted(&file.to_string_lossy())));
    let pairs = options.variables.iter().map(|pair| format!(" --var {}", requests::quoted(pair)));
    let guide = ReadyGuide {
        consumer: consumer.unwrap_or_else(|| example::CONSUMER.to_owned()),
        requests: match (source, layout.nodes.first()) {
            _ if configuration.has_echo_example(&layout) => None,
            (Some(source), Some(node)) => {
                Some(requests::commands(&operator, &source.parsed, node.gateway, &api_key).await?)
            }
            _ => Some(String::new()),
        },
        file: source.map(|source| source.path.clone()),
        written: current
            .as_ref()
            .filter(|current| current.is_shown)
            .and_then(|current| Some(current.source.request.files.first()?.text.clone())),
        variables: files.chain(pairs).collect(),
        is_watched: options.watch,
    };
    let earlier_failures = operator.failures().await.unwrap_or_default();
    let mut ready = ReadyFile::new(home, &layout, children, &api_key);
    let text = ready.text(home, &operator.status().await?, &guide);
    if let Some(file) = &options.ready_file {
        ready.write(file)?;
    }
    say(&text);
    let state = key.as_ref().map_or("deleted", |key| &key.state);
    if !["active", "rotating"].contains(&state) {
        warn(&format!("the key that dev created is {state}, and gets 401: use `keys create` for another"));
    }
    let watching = async {
        match current.filter(|_| options.watch) {
            Some(current) => configuration.watch(&current.source.path, current.versions).await,
            None => std::future::pending().await,
        }
    };
    let supervised = tokio::select! {
        supervised = supervise(options, home, &layout, children, &mut ready) => supervised,
        error = watching => Err(error),
        never = failures::report(home, &layout, &operator, &earlier_failures) => match never {},
    };
    drop((echo, echo_next));
    supervised
}

/// Creates a new cluster: node 1 with `init`, the others with `join`.
async fn begin(home: &DevDirectory, layout: &Layout, children: &mut Children) -> Result<DevOperator, DevError> {
    let context = home.context_folder();
    let context_argument = context.display().to_string();
    children.perform(1, &["init", "--operator", "dev", "--context-dir", &context_argument]).await?;
    home.issue_gateway_certificate(SystemClock)?;
    children.start(1)?;
    children.wait_ready(layout, 1, START_TIMEOUT).await?;
    let operator = DevOperator::of(home, layout)?;
    for node in layout.nodes.iter().skip(1) {
        let token = operator.join_token().await?;
        let token_file = home.write_token(&token)?;
        let token_argument = token_file.display().to_string();
        let peer = layout.address_of_first();
        children.perform(node.id, &["join", "--peer", &peer, "--token-file", &token_argument]).await?;
        home.forget_token()?;
        children.start(node.id)?;
    }
    for node in &layout.nodes {
        children.wait_ready(layout, node.id, START_TIMEOUT).await?;
    }
    // The context that `init` wrote only lists the first node.
    home.write_context(layout)?;
    DevOperator::of(home, layout)
}

/// Starts the nodes of an existing cluster.
async fn resume(home: &DevDirectory, layout: &Layout, children: &mut Children) -> Result<DevOperator, DevError> {
    home.issue_gateway_certificate(SystemClock)?;
    let may_be_old = migration::prepare(home, layout, children).await?;
    for node in &layout.nodes {
        children.start(node.id)?;
    }
    let operator = DevOperator::of(home, layout)?;
    if may_be_old {
        migration::finish(&operator).await?;
    }
    for node in &layout.nodes {
        children.wait_ready(layout, node.id, START_TIMEOUT).await?;
    }
    Ok(operator)
}

/// Reports when a node's process exits, and restarts it if `--restart` was given. Returns when no node is left.
async fn supervise(
    options: &command_line::Dev,
    home: &DevDirectory,
    layout: &Layout,
    children: &mut Children,
    ready: &mut ReadyFile,
) -> Result<(), DevError> {
    loop {
        let ChildExit { node, status } = children.next_end().await;
        say(&format!("Node {node} has ended ({status}).\n"));
        if options.restart {
            tokio::time::sleep(RESTART_PAUSE).await;
            children.start(node)?;
            say(&format!("Node {node} was restarted (process {}).\n", children.pid(node).unwrap_or_default()));
            if let Some(file) = &options.ready_file {
                *ready = ReadyFile::new(home, layout, children, ready.api_key());
                ready.write(file)?;
            }
        } else if children.is_empty() {
            return Err(DevError::Cluster("all nodes have exited".to_owned()));
        } else {
            say("The other nodes keep running. Use --restart to restart nodes that exit.\n");
        }
    }
}

/// Prints a warning. It may quote a resource file.
fn warn(text: &str) {
    let _ = writeln!(std::io::stderr(), "warning: {}", units::text::escaped(text));
}

/// Prints a text for the user. If standard output is closed, the text is lost and the cluster goes on.
fn say(text: &str) {
    let mut stdout = std::io::stdout().lock();
    let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
}
