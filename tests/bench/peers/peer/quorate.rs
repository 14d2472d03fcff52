//! Quorate: three voters with one worker each, all on the gateways' core. One follower gets all requests, so it must
//! get its share of the limits from another node. The CPU time of all three is counted.

use super::{Peer, Rule, Running, Solution, Together, free_address, text, version};
use crate::{
    row::Stack,
    site::{RATE, Site, write},
};
use std::{
    ffi::OsString,
    fmt::Write,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{Cluster, cluster::Node, process::Process, programs};

const NODES: usize = 3;
const NAMES: [&str; NODES] = ["node 1", "node 2", "node 3"];

/// A build of Quorate.
pub enum Quorate {
    /// The build under test.
    Current,
    /// The same, with the two voters that get no requests on the clients' core.
    Apart,
    /// The same, as a cluster of one node.
    Single,
    /// The binary in `QUORATE_BASELINE`, to compare two builds in one run.
    Baseline,
}

impl Quorate {
    fn program(&self) -> Option<PathBuf> {
        match self {
            Self::Current | Self::Apart | Self::Single => Some(programs::quorate().to_owned()),
            Self::Baseline => std::env::var_os("QUORATE_BASELINE").map(PathBuf::from),
        }
    }
}

impl Peer for Quorate {
    fn name(&self) -> &'static str {
        match self {
            Self::Current => "quorate",
            Self::Apart => "quorate-apart",
            Self::Single => "quorate-single",
            Self::Baseline => "baseline",
        }
    }

    fn version(&self) -> Option<String> {
        version(&self.program()?, "--version")
    }

    fn install(&self) -> &'static str {
        match self {
            Self::Current | Self::Apart | Self::Single => {
                "cargo build --profile dist -p quorate -p quoratectl; QUORATE_BIN_DIR"
            }
            Self::Baseline => "set QUORATE_BASELINE to another build of quorate",
        }
    }

    fn is_for_latency(&self) -> bool {
        matches!(self, Self::Apart | Self::Single)
    }

    fn solve(&self, stack: Stack, site: &Site) -> Option<Box<dyn Solution>> {
        let (how, limits, route) = match stack {
            Stack::Plain | Stack::Tls | Stack::Http2Upstream | Stack::Http2Both(_) | Stack::Grpc(_) => {
                ("", "{}".to_owned(), "authenticate: [none], policies: off")
            }
            Stack::Keys => ("key", "{}".to_owned(), "policies: off"),
            Stack::LocalLimit => (
                "limit of the node",
                format!("{{ calls: {{ rate: {RATE}/s, per: 'header:x-api-key', scope: node }} }}"),
                "authenticate: [none], policies: off, limits: [calls]",
            ),
            Stack::GlobalLimit => (
                "key + limit of the cluster, exact",
                format!("{{ calls: {{ rate: {RATE}/s, per: key }} }}"),
                "policies: off, limits: [calls]",
            ),
            Stack::Full => (
                "key + policy + limit of the cluster, exact + access log",
                format!("{{ calls: {{ rate: {RATE}/s, per: key }} }}"),
                "limits: [calls]",
            ),
            Stack::Throttled => ("requests_max: adaptive", "{}".to_owned(), "authenticate: [none], policies: off"),
        };
        let of_upstream = match stack {
            Stack::Throttled => ", requests_max: adaptive",
            Stack::Http2Upstream | Stack::Http2Both(_) | Stack::Grpc(_) => ", protocol: http2",
            _ => "",
        };
        let resources = format!(
            "upstreams: {{ up: {{ targets: ['http://{}']{of_upstream} }} }}\nconsumers: {{ acme: {{ roles: [caller] }} }}\n\
             policies:\n  callers: |\n    permit(principal in Role::\"caller\", action == Action::\"GET\", resource == Route::\"all\");\n\
             limits: {limits}\nroutes: {{ all: {{ paths: ['/'], upstream: up, {route} }} }}\n",
            site.upstream_of(stack)
        );
        let mut keys = "sha256,consumer,name,scopes,expires\n".to_owned();
        if stack.has_clients() {
            for key in &site.keys {
                let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, key.as_bytes());
                digest.as_ref().iter().for_each(|byte| write!(keys, "{byte:02x}").expect("a String"));
                keys.push_str(",acme,,,\n");
            }
        }
        let folder = site.folder(self.name());
        Some(Box::new(Nodes {
            program: self.program()?,
            how: how.to_owned(),
            resources: write(&folder, "resources.yaml", &resources),
            keys: stack.has_clients().then(|| write(&folder, "keys.csv", &keys)),
            tls: stack.is_tls().then(|| (free_address(), format!("{}:{}", text(&site.certificate), text(&site.key)))),
            access_log: stack == Stack::Full,
            checks_keys: stack.checks_keys(),
            count: if matches!(self, Self::Single) { 1 } else { NODES },
            is_apart: matches!(self, Self::Apart),
        }))
    }

    /// Except for a crowd, it uses one extra node, which is the leader and gets no requests.
    fn together(&self, rule: &Rule, site: &Site, core: &str) -> Option<Result<Box<dyn Together>, String>> {
        let program = self.program()?;
        if rule.for_each_caller.is_some() {
            let cluster = crowd_cluster(&program, rule, site, "upstream: up", |_| {});
            return Some(Ok(Box::new(Asked { cluster, leader: 0 })));
        }
        let cluster = Cluster::start_changed(rule.gateways + 1, |node| {
            node.program.clone_from(&program);
            node.under = super::words(&["taskset", "--cpu-list", core]);
            node.environment.push(("QUORATE_ACCESS_LOG", "off".to_owned()));
        });
        cluster.ctl().apply(&format!(
            "upstreams: {{ up: {{ targets: ['http://{}'] }} }}\nlimits: {{ calls: {{ rate: {}/s, burst: {}, per: route }} }}\n\
             routes: {{ all: {{ paths: ['/'], upstream: up, authenticate: [none], policies: off, limits: [calls] }} }}\n",
            site.upstream, rule.rate, rule.burst
        ));
        let leader = cluster.leader();
        Some(Ok(Box::new(Asked { cluster, leader })))
    }
}

/// A cluster on this program's cores, whose only route does `action` under a limit for each `X-Api-Key`.
pub fn crowd_cluster(program: &Path, rule: &Rule, site: &Site, action: &str, change: impl Fn(&mut Node)) -> Cluster {
    let cluster = Cluster::start_changed(rule.gateways, |node| {
        node.program = program.to_owned();
        let settings = [
            ("QUORATE_ACCESS_LOG", "off"),
            ("QUORATE_GATEWAY_WORKERS", "1"),
            // All load comes from one address.
            ("QUORATE_GATEWAY_CONNECTIONS_PER_ADDRESS_MAX", "10000"),
            ("QUORATE_GATEWAY_REQUESTS_PER_ADDRESS_MAX", "10000"),
        ];
        node.environment.extend(settings.map(|(name, value)| (name, value.to_owned())));
        change(node);
    });
    cluster.ctl().apply(&format!(
        "upstreams: {{ up: {{ targets: ['http://{}'] }} }}\n\
         limits: {{ calls: {{ {}, per: 'header:x-api-key', max_subjects: 1000000 }} }}\n\
         routes: {{ all: {{ paths: ['/'], {action}, authenticate: [none], policies: off, limits: [calls] }} }}\n",
        site.upstream,
        rule.for_each_caller.expect("a rule for a crowd")
    ));
    cluster
}

/// A cluster in which every node except the leader gets requests.
struct Asked {
    cluster: Cluster,
    /// 0 if the leader gets requests too.
    leader: usize,
}

impl Together for Asked {
    fn gateways(&self) -> Vec<SocketAddr> {
        let asked = (1..=self.cluster.nodes.len()).filter(|place| *place != self.leader);
        asked.map(|place| self.cluster.node(place).gateway.parse().expect("an address")).collect()
    }

    fn processes(&self) -> Vec<u32> {
        self.cluster.nodes.iter().filter_map(|node| node.process.as_ref()).map(Process::pid).collect()
    }

    fn rests_on(&mut self) -> Option<&mut Process> {
        self.cluster.node_mut(self.leader).process.as_mut()
    }

    fn repair(&mut self) -> Result<(), String> {
        self.cluster.node_mut(self.leader).run();
        Ok(())
    }
}

struct Nodes {
    program: PathBuf,
    how: String,
    resources: PathBuf,
    keys: Option<PathBuf>,
    tls: Option<(SocketAddr, String)>,
    access_log: bool,
    checks_keys: bool,
    count: usize,
    is_apart: bool,
}

impl Solution for Nodes {
    fn how(&self) -> String {
        self.how.clone()
    }

    fn check(&self) -> Result<(), String> {
        let output = Command::new(&self.program).arg("check").arg(&self.resources).output();
        let output = output.map_err(|error| error.to_string())?;
        if output.status.success() {
            return Ok(());
        }
        Err([output.stdout, output.stderr].map(|part| String::from_utf8_lossy(&part).into_owned()).concat())
    }

    fn start(self: Box<Self>, core: &str) -> Result<Running, String> {
        let asked = format!("n{}", self.count);
        let cluster = Cluster::start_changed(self.count, |node| {
            node.program.clone_from(&self.program);
            // Otherwise a node inherits this program's core.
            if !self.is_apart || node.name == asked {
                node.under = super::words(&["taskset", "--cpu-list", core]);
            }
            let mut set = |name, value: &str| node.environment.push((name, value.to_owned()));
            set("QUORATE_GATEWAY_WORKERS", "1");
            if node.name == asked {
                // The default. With the harness's short delay, listeners would not defer new connections.
                set("QUORATE_DRAIN_DELAY", "5s");
            }
            if !self.access_log {
                set("QUORATE_ACCESS_LOG", "off");
            }
            if let Some((address, certificate)) = &self.tls
                && node.name == asked
            {
                set("QUORATE_GATEWAY_TLS_BIND", &address.to_string());
                set("QUORATE_GATEWAY_TLS_CERTIFICATES", certificate);
            }
        });
        let resources = fs::read_to_string(&self.resources).map_err(|error| error.to_string())?;
        cluster.ctl().apply(&resources);
        if let Some(keys) = &self.keys {
            let command: [OsString; 5] =
                ["--timeout".into(), "60s".into(), "keys".into(), "import".into(), keys.clone().into_os_string()];
            cluster.ctl().json(command);
        }
        // A busy machine can have caused an election.
        if cluster.leader() == NODES {
            cluster.ctl().json_soon(&["cluster", "transfer-leader", "n1"]);
        }
        let gateway = &cluster.node(self.count).gateway;
        let address = match &self.tls {
            Some((address, _)) => *address,
            None => gateway.parse().map_err(|error| format!("{gateway}: {error}"))?,
        };
        let pids = cluster.nodes.iter().map(|node| node.process.as_ref().expect("it runs").pid());
        let processes = NAMES.into_iter().zip(pids).collect();
        Ok(Running { address, processes, checks_keys: self.checks_keys, _alive: Box::new(cluster) })
    }
}
