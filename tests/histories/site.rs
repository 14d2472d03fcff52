//! The node of one history, its date, and the connections of its operators.

use crate::{
    step::Number,
    wire::{Response, Wire},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime, pem::PemObject};
use std::{collections::BTreeMap, fs, path::PathBuf, sync::Arc, time::Duration};
use tests::{
    Ctl, admin,
    cluster::{Node, quorate},
    eventually,
    json::{Value, json, number},
};

pub const HOUR_MS: u64 = 3_600_000;
pub const DAY_MS: u64 = 24 * HOUR_MS;
/// The certificate of the first admin.
pub const FIRST_ADMIN: Number = 0;

pub struct Site {
    pub node: Node,
    pub gateway: Wire,
    /// Each certificate with its key, as PEM.
    pub certificates: BTreeMap<Number, String>,
    operators: BTreeMap<Number, Wire>,
    /// How far the node's clock is ahead.
    offset_ms: u64,
    folder: tempfile::TempDir,
}

#[derive(Debug)]
struct ClockAhead(u64);

impl rustls::time_provider::TimeProvider for ClockAhead {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(admin::now_ms() + self.0)))
    }
}

impl Site {
    pub fn start() -> Self {
        let mut site = Self::prepare(None);
        site.run();
        site
    }

    /// Initializes a node, which may be of another release.
    pub fn prepare(program: Option<PathBuf>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut node = Node::prepare(folder.path(), "n1", "");
        let settings = [("QUORATE_ACCESS_LOG", "off"), ("QUORATE_DRAIN_DELAY", "0s"), ("QUORATE_GATEWAY_WORKERS", "1")];
        node.environment = settings.map(|(name, value)| (name, value.to_owned())).into();
        if let Some(program) = program {
            node.program = program;
        }
        let init = node.quorate("init", &[]);
        assert_eq!(init.code, 0, "{init}");
        let gateway = Wire::new(&node.gateway, None);
        let mut site =
            Self { node, gateway, certificates: BTreeMap::new(), operators: BTreeMap::new(), offset_ms: 0, folder };
        // No day ends by itself. The node has not run yet, so it follows the step at once.
        site.move_clock(if admin::now_ms() % DAY_MS > DAY_MS - HOUR_MS / 4 { HOUR_MS / 2 } else { 0 });
        site
    }

    pub fn run(&mut self) {
        let faults = self.path("faults.toml");
        self.node.run_with(|command| {
            command.args(["--unsafe-test-faults", &faults]);
        });
        self.node.wait_ready();
        self.operators.clear();
        let pem = ["operator.pem", "operator.key"].map(|file| fs::read_to_string(self.admin_file(file)).unwrap());
        self.certificates.insert(FIRST_ADMIN, pem.concat());
    }

    fn stop(&mut self) {
        self.operators.clear();
        self.gateway = Wire::new(&self.node.gateway, None);
        assert_eq!(self.node.stop(), Some(0));
    }

    pub fn restart(&mut self) {
        self.stop();
        self.run();
    }

    pub fn back_up(&mut self) {
        let saved = self.operator(FIRST_ADMIN).ask(get("snapshots/save"));
        assert_eq!(saved.status, 200, "{}", saved.json());
        fs::write(self.path("backup"), saved.body).unwrap();
    }

    /// Returns the output of `snapshot restore`.
    pub fn restore(&mut self) -> Value {
        self.stop();
        let [faults, backup, old, config] =
            ["faults.toml", "backup", "old", "n1/node.toml"].map(|name| self.path(name));
        fs::rename(self.node.data_dir(), &old).unwrap();
        let revision = quorate(&["snapshot", "inspect", &backup, "-o", "json"]).done()["revision"].to_string();
        let command = ["--unsafe-test-faults", &faults, "snapshot", "restore", &backup, "-o", "json"];
        let options = ["--config", &config, "--surviving", &old, "--accept-loss-after", &revision];
        let output = quorate(&[&command[..], &options].concat()).done();
        fs::remove_dir_all(&old).unwrap();
        self.run();
        output
    }

    pub fn skip_days(&mut self, days: u64) {
        let midnight_ms = (self.now_ms() / DAY_MS + days) * DAY_MS;
        self.move_clock(days * DAY_MS);
        eventually("the cluster follows the date", || {
            let date = self.read("dates/get-date");
            if number(&date, "step_ms") > 0 {
                self.call(FIRST_ADMIN, "dates/accept-date", &json!({}));
            }
            if number(&date, "wall_ms") >= midnight_ms { Ok(()) } else { Err(date) }
        });
    }

    fn move_clock(&mut self, by_ms: u64) {
        self.offset_ms += by_ms;
        fs::write(self.path("faults.new"), format!("utc_offset_ms = {}\n", self.offset_ms)).unwrap();
        fs::rename(self.path("faults.new"), self.path("faults.toml")).unwrap();
    }

    pub fn now_ms(&self) -> u64 {
        admin::now_ms() + self.offset_ms
    }

    /// The `write` field of a new request.
    pub fn request_id(&self) -> Value {
        json!({ "request_random": STANDARD.encode(admin::random()), "request_issued_ms": self.now_ms() })
    }

    /// A `GET` of the first admin, which must succeed.
    pub fn read(&mut self, target: &str) -> Value {
        let response = self.operator(FIRST_ADMIN).ask(get(target));
        assert_eq!(response.status, 200, "{target}: {}", response.json());
        response.json()
    }

    pub fn call(&mut self, certificate: Number, method: &str, body: &Value) -> (u16, Value) {
        let body = body.to_string();
        let head = format!("POST /v1/{method} HTTP/1.1\r\nhost: node\r\ncontent-type: application/json\r\n");
        let response =
            self.ask(certificate, &[format!("{head}content-length: {}\r\n\r\n{body}", body.len())]).remove(0);
        (response.status, response.json())
    }

    /// A handshake that the node rejects counts as 401.
    pub fn ask(&mut self, certificate: Number, requests: &[String]) -> Vec<Response> {
        self.operator(certificate).ask_all(requests).unwrap_or_else(|error| {
            assert_ne!(certificate, FIRST_ADMIN, "{error}");
            requests
                .iter()
                .map(|_| Response { status: 401, retry_after: None, head: Vec::new(), body: error.to_string().into() })
                .collect()
        })
    }

    fn operator(&mut self, certificate: Number) -> &mut Wire {
        let authorities = self.admin_file("ca.pem");
        self.operators.entry(certificate).or_insert_with(|| {
            let mut roots = rustls::RootCertStore::empty();
            roots.add_parsable_certificates(CertificateDer::pem_file_iter(authorities).unwrap().flatten());
            let pem = self.certificates[&certificate].as_bytes();
            let (chain, key) = (CertificateDer::pem_slice_iter(pem).flatten(), PrivateKeyDer::from_pem_slice(pem));
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let tls = rustls::ClientConfig::builder_with_details(provider, Arc::new(ClockAhead(self.offset_ms)));
            let tls = tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
            Wire::new(&self.node.cluster, Some(tls.with_client_auth_cert(chain.collect(), key.unwrap()).unwrap()))
        })
    }

    pub fn ctl(&self) -> Ctl {
        Ctl::new(self.admin_file("context.toml"))
    }

    fn admin_file(&self, name: &str) -> PathBuf {
        self.node.data_dir().join("operator").join(name)
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }
}

/// A read of the admin API.
pub fn get(target: &str) -> String {
    format!("GET /v1/{target} HTTP/1.1\r\nhost: node\r\n\r\n")
}
