//! The machine's Prometheus with the configuration and rules of `deploy/prometheus`: only addresses and intervals are replaced.

use crate::{
    balancer::{deployed, replace},
    client::{Client, get},
    cluster::Node,
    free_port::free_port,
    json::{Value, list, text},
    process::Process,
    programs,
};
use std::{fmt::Write, fs, process::Command};
use tempfile::TempDir;

/// A running Prometheus that scrapes a cluster.
#[derive(Debug)]
pub struct Prometheus {
    address: String,
    _process: Process,
    _directory: TempDir,
}

/// The addresses that the deployed file names.
const PLACES: [&str; 3] = ["10.0.0.11:9400", "10.0.0.12:9400", "10.0.0.13:9400"];

impl Prometheus {
    /// Starts Prometheus, scraping three nodes every second; `None` if it is not installed.
    pub fn start(nodes: &[Node]) -> Option<Self> {
        let program = programs::installed("prometheus")?;
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut config = deployed("prometheus/prometheus.yml");
        replace(&mut config, "_interval: 15s", "_interval: 1s");
        for (place, node) in PLACES.iter().zip(nodes) {
            replace(&mut config, place, &node.ops);
        }
        fs::write(directory.path().join("prometheus.yml"), config).expect("a configuration file");
        fs::write(directory.path().join("quorate.rules.yml"), deployed("prometheus/quorate.rules.yml")).expect("rules");
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = Command::new(program);
        command.current_dir(directory.path()).args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
        command.arg(format!("--web.listen-address={address}"));
        let mut process = Process::start(command, &directory.path().join("prometheus"));
        let client = Client::new(&address);
        crate::eventually("Prometheus is ready", || {
            assert!(process.ended().is_none(), "Prometheus ended\n{}", process.tail());
            let answer = client.try_send(get("/-/ready"))?;
            if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
        });
        Some(Self { address, _process: process, _directory: directory })
    }

    /// Runs an instant query and returns one number per series, omitting `NaN`.
    pub fn query(&self, query: &str) -> Vec<f64> {
        let mut encoded = String::new();
        for byte in query.bytes() {
            let _ = write!(encoded, "%{byte:02x}");
        }
        let data = self.ask(&format!("/api/v1/query?query={encoded}"));
        let numbers = list(&data, "result").iter().map(|series| series["value"][1].as_str().expect("a sample"));
        numbers.map(|number| number.parse::<f64>().expect("a number")).filter(|number| !number.is_nan()).collect()
    }

    /// Names and queries of all rules; panics if Prometheus could not evaluate one.
    pub fn rules(&self) -> Vec<(String, String)> {
        let data = self.ask("/api/v1/rules");
        let rules = list(&data, "groups").iter().flat_map(|group| list(group, "rules"));
        rules
            .map(|rule| {
                assert_ne!(rule["health"], "err", "{rule}");
                (text(rule, "name").to_owned(), text(rule, "query").to_owned())
            })
            .collect()
    }

    fn ask(&self, target: &str) -> Value {
        let answer = Client::new(&self.address).send(get(target));
        assert_eq!(answer.status, 200, "{answer}");
        answer.json()["data"].take()
    }
}
