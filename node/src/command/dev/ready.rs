//! Dev's output once everything is running: a file for programs, and text on the terminal for people.

use super::{
    DevError,
    children::Children,
    example::{GUARDED_PATH, OPEN_PATH, SPLIT_PATH},
    home::{DevDirectory, Layout},
    requests::quoted,
};
use proto::admin::StatusReply;
use serde::Serialize;
use std::{
    fmt::Write,
    net::SocketAddr,
    path::{Path, PathBuf},
};

/// The ready file.
#[derive(Clone, Debug, Serialize)]
pub(super) struct ReadyFile {
    nodes: Vec<ReadyNode>,
    ca: PathBuf,
    context: PathBuf,
    api_key: String,
    echo: Option<SocketAddr>,
    echo_next: Option<SocketAddr>,
}

/// The part of the text that depends on the resources.
pub(super) struct ReadyGuide {
    /// The consumer of the key.
    pub consumer: String,
    /// The lines with requests to try. `None` for the example with its echo servers, which has a tour of its own.
    pub requests: Option<String>,
    /// The resource file, if one is known.
    pub file: Option<PathBuf>,
    /// The file's text, if dev has just written it for the user's options.
    pub written: Option<String>,
    /// The options that fill its variables, each after a space.
    pub variables: String,
    /// Whether the file is applied when it is saved.
    pub is_watched: bool,
}

#[derive(Clone, Debug, Serialize)]
struct ReadyNode {
    id: u64,
    pid: u32,
    gateway: SocketAddr,
    gateway_tls: SocketAddr,
    cluster: SocketAddr,
    ops: SocketAddr,
    console: Option<SocketAddr>,
    data_dir: PathBuf,
}

impl ReadyFile {
    pub(super) fn new(home: &DevDirectory, layout: &Layout, children: &Children, api_key: &str) -> Self {
        let nodes = layout
            .nodes
            .iter()
            .map(|node| ReadyNode {
                id: node.id,
                pid: children.pid(node.id).unwrap_or_default(),
                gateway: node.gateway,
                gateway_tls: node.gateway_tls,
                cluster: node.cluster,
                ops: node.ops,
                console: node.console,
                data_dir: home.data_folder(node.id),
            })
            .collect();
        Self {
            nodes,
            ca: home.ca_file(),
            context: home.context_file(),
            api_key: api_key.to_owned(),
            echo: layout.echo,
            echo_next: layout.echo_next,
        }
    }

    pub(super) fn api_key(&self) -> &str {
        &self.api_key
    }

    /// Writes the file atomically. It contains a key, so only its owner may read it.
    pub(super) fn write(&self, file: &Path) -> Result<(), DevError> {
        let json = serde_json::to_vec_pretty(self).map_err(|error| DevError::Options(error.to_string()))?;
        Ok(pki::store::write(file, &json, pki::store::Permissions::Private)?)
    }

    /// The text for the terminal.
    pub(super) fn text(&self, home: &DevDirectory, status: &StatusReply, guide: &ReadyGuide) -> String {
        let mut text = String::from("\nThe cluster is ready.\n\n");
        for node in &self.nodes {
            let leads = if status.leader == node.id { "  leads" } else { "" };
            let _ = writeln!(
                text,
                "  node {}   http://{}   https://{}   ops http://{}   process {}{leads}",
                node.id, node.gateway, node.gateway_tls, node.ops, node.pid
            );
        }
        if let Some(echo) = self.echo {
            let _ = writeln!(text, "  echo     http://{echo}   (an upstream that echoes each request)");
        }
        let consumer = &guide.consumer;
        match guide.requests.as_deref() {
            Some("") => {
                let _ = writeln!(text, "\nThe key of {consumer} is {}", self.api_key);
            }
            Some(lines) => {
                let _ =
                    write!(text, "\nSend a request to any node. The key of {consumer} is {}\n\n{lines}", self.api_key);
            }
            None => {
                let _ = writeln!(text, "\nSend a request to any node, with the key of {consumer}:\n");
                for ReadyNode { gateway, .. } in &self.nodes {
                    let _ = writeln!(text, "  curl -H 'X-Api-Key: {}' http://{gateway}{GUARDED_PATH}", self.api_key);
                }
                if let Some(ReadyNode { gateway_tls, .. }) = self.nodes.first() {
                    let _ = writeln!(text, "  curl --cacert {} https://{gateway_tls}{OPEN_PATH}", self.ca.display());
                }
            }
        }
        let ctl = format!("{} --context {}", quoratectl(), quoted(&self.context.display().to_string()));
        let key_id = key_id(&self.api_key);
        let _ = writeln!(
            text,
            "\nAdminister it:\n\n  {ctl} cluster status\n  {ctl} keys create --consumer {consumer}\n  {ctl} keys revoke {key_id}\n"
        );
        if let Some(console) = self.nodes.iter().find_map(|node| node.console) {
            let _ = writeln!(text, "The web console is at http://{console}. This signs you in:\n\n  {ctl} console\n");
        }
        if let (Some(next), Some(first)) = (self.echo_next.filter(|_| guide.requests.is_none()), self.nodes.first()) {
            let _ = writeln!(
                text,
                "A new release gets a fifth of {SPLIT_PATH}. Stop it for 20 seconds, and check that no request fails:\n\n\
                 \x20 for i in $(seq 50); do curl -s http://{}{SPLIT_PATH} | cut -d, -f1; done | sort | uniq -c\n\
                 \x20 curl -s -X POST http://{next}/die\n  {ctl} upstreams health\n",
                first.gateway
            );
        }
        if let Some(leader) = self.nodes.iter().find(|node| node.id == status.leader) {
            let _ = writeln!(
                text,
                "Kill the leader, and check that the other nodes keep serving:\n\n  kill -9 {}\n",
                leader.pid
            );
        }
        guide.describe_file(&mut text, home, &ctl);
        let _ = writeln!(text, "Logs are in {}/node-*/. Ctrl-C stops the cluster.", home.path().display());
        text
    }
}

impl ReadyGuide {
    /// Says where the resource file is, and how to change it.
    fn describe_file(&self, text: &mut String, home: &DevDirectory, ctl: &str) {
        let Some(file) = &self.file else { return };
        let name = file.display().to_string();
        match &self.written {
            Some(written) => {
                let lines: String = written.lines().map(|line| format!("  {line}\n")).collect();
                let _ = writeln!(text, "This resource file is applied, and saved as {name}:\n\n{lines}");
            }
            None => text.push_str(&format!("The resource file is {name}.\n")),
        }
        if home.is_temporary() && file.starts_with(home.path()) {
            text.push_str("It is removed on exit. To keep it, copy it and use --config FILE.\n");
        }
        let _ = match self.is_watched {
            true => writeln!(text, "It is applied again each time you save it.\n"),
            false => {
                writeln!(
                    text,
                    "Apply your edits with this, or use --watch:\n\n  {ctl} apply -f {}{}\n",
                    quoted(&name),
                    self.variables
                )
            }
        };
    }
}

/// The id of an API key.
pub(super) fn key_id(api_key: &str) -> &str {
    api_key.split('_').nth(1).unwrap_or_default()
}

/// The command that runs `quoratectl` from the current directory.
fn quoratectl() -> String {
    let beside = std::env::current_exe().ok().map(|program| program.with_file_name("quoratectl"));
    match beside.filter(|program| program.is_file()) {
        Some(program) => {
            let here = std::env::current_dir().unwrap_or_default();
            program.strip_prefix(&here).unwrap_or(&program).display().to_string()
        }
        // In this program's profile, which has compiled what the two share.
        None if cfg!(debug_assertions) => "cargo run -q --bin quoratectl --".to_owned(),
        None => "cargo run -q --release --bin quoratectl --".to_owned(),
    }
}
