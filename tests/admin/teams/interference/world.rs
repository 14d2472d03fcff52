//! One of the two clusters. It runs the lines of the script, and checks that the others are not affected.

use super::{
    masks::Masks,
    script::{Command, Expectation, Script},
};
use aws_lc_rs::digest;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{CertificateParams, KeyPair};
use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, TcpListener},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};
use tempfile::TempDir;
use tests::{
    Cluster, Upstream,
    client::call,
    eventually,
    json::{Value, json},
    json_api::{JsonOperator, KeptConnection},
    upstream::{Reply, Seen},
};

/// Part of all that the team must not learn. No command of the team contains it.
const MARKER: &str = "hush-";
/// After one of these methods has succeeded, the probes run at once: a later write could hide its effect.
const PROBED_AT_ONCE: [&str; 2] = ["resources/apply", "history/rollback"];

/// The servers behind both clusters. Every address in the script is one of theirs.
pub struct Servers {
    _upstreams: [Upstream; 2],
    /// Outside the team's targets, and no resource of the others names it.
    unused: TcpListener,
    /// Requests that reached the wrong upstream.
    strays: Arc<Mutex<Vec<String>>>,
    variables: BTreeMap<String, String>,
    _folder: TempDir,
}

pub struct World<'a> {
    cluster: Cluster,
    script: &'a Script,
    operators: BTreeMap<String, JsonOperator>,
    gateway: KeptConnection,
    variables: BTreeMap<String, String>,
    masks: Masks,
    /// The output of each probe before the first seed.
    expected: BTreeMap<&'a str, Value>,
}

/// What the team has seen of one seed.
#[derive(Default)]
pub struct Transcript {
    /// The lines whose outputs must be the same in both worlds, with those outputs.
    pub told: Vec<(String, Value)>,
    /// The status of each command.
    pub statuses: Vec<Value>,
}

impl Servers {
    /// `now_ms` is the date of the clusters.
    pub fn start(now_ms: u64) -> Self {
        let strays = Arc::new(Mutex::new(Vec::new()));
        let upstream = |last: u8, is_for_others: bool| {
            let (strays, count) = (Arc::clone(&strays), AtomicU64::new(0));
            Upstream::at(Ipv4Addr::new(127, 0, 0, last).into(), 0, move |seen: &Seen| {
                let request = format!("{} {:?}", seen.target, seen.headers);
                // Only the requests of others have the marker in their target. Their secrets have it too.
                if if is_for_others { !seen.target.contains(MARKER) } else { request.contains(MARKER) } {
                    strays.lock().unwrap().push(format!("127.0.0.{last} received {request}"));
                }
                let header = |name: &str| seen.headers.get(name).map(|value| value.to_str().unwrap());
                let caller = ["x-quorate-consumer", "x-quorate-subject", "authorization"].map(header);
                let number = seen.target.starts_with("/cached").then(|| count.fetch_add(1, Ordering::Relaxed));
                Reply { body: json!([last, seen.target, caller, number]).to_string().into(), ..Reply::default() }
            })
        };
        let upstreams = [upstream(2, false), upstream(3, true)];
        let unused = TcpListener::bind("127.0.0.4:0").unwrap();
        unused.set_nonblocking(true).unwrap();
        let (folder, key) =
            (tempfile::tempdir().unwrap(), KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        fs::write(folder.path().join("secret"), format!("{MARKER}in-a-file-of-the-node-with-enough-bytes")).unwrap();
        let chain = |names: &[&str]| {
            let names = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
            json!(CertificateParams::new(names).unwrap().self_signed(&key).unwrap().pem()).to_string()
        };
        let variables = [
            ("own_server", upstreams[0].url()),
            ("others_server", upstreams[1].url()),
            ("unused_server", format!("http://{}", unused.local_addr().unwrap())),
            ("unused_port", unused.local_addr().unwrap().port().to_string()),
            ("node_file", folder.path().join("secret").display().to_string()),
            ("tls_key", key.serialize_pem()),
            ("own_chain", chain(&["shop.test"])),
            ("mixed_chain", chain(&["shop.test", "bank.test"])),
            ("shared_chain", chain(&["api.test"])),
            ("wide_chain", chain(&["*.shop.test"])),
            ("issued", (now_ms / 1000 - 60).to_string()),
            ("expires", (now_ms / 1000 + 86_400).to_string()),
        ];
        let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self { _upstreams: upstreams, unused, strays, variables, _folder: folder }
    }

    pub fn assert_no_strays(&self) {
        let strays = self.strays.lock().unwrap().clone();
        assert!(strays.is_empty(), "requests crossed the boundary: {strays:#?}");
        assert!(self.unused.accept().is_err(), "a node connected to an address outside the team's targets");
    }
}

impl<'a> World<'a> {
    pub fn new(cluster: Cluster, name: &str, script: &'a Script, servers: &Servers) -> Self {
        let mut world = Self {
            gateway: KeptConnection::new(cluster.node(1).client()),
            cluster,
            script,
            operators: BTreeMap::new(),
            variables: servers.variables.clone(),
            masks: Masks::new(script.lines("masks others")),
            expected: BTreeMap::new(),
        };
        world.variables.insert("mark".to_owned(), format!("{MARKER}{name}"));
        for section in [format!("world {name}"), "setup".to_owned(), format!("setup {name}")] {
            world.succeed(&section);
        }
        for line in script.lines("others' requests").iter().chain(script.lines("others' data")) {
            // The first response may fill a cache.
            world.run(line);
            let output = world.run(line);
            assert!(line.starts_with("send ") || output["status"] == 200, "{line}: {output}");
            world.expected.insert(line, output);
        }
        world
    }

    /// Runs the commands of a seed, and leaves the team without resources.
    pub fn play(&mut self, seed: u64, commands: &[Command]) -> Transcript {
        self.variables.insert("tag".to_owned(), format!("s{seed}"));
        self.succeed("before");
        let mut transcript = Transcript::default();
        for command @ Command { line, expectation, .. } in commands {
            let output = self.run(line);
            let status = output["status"].as_u64().unwrap();
            transcript.statuses.push(status.into());
            assert!(status != 400 && status < 500, "{line}: {output}");
            match expectation {
                Expectation::ByOthers => assert_eq!(status, 200, "{line}: {output}"),
                Expectation::Unmarked => assert_unmarked(line, &output),
                Expectation::Same => transcript.tell(line, output),
                Expectation::Refused => {
                    assert_ne!(status, 200, "a write outside the team is accepted: {line}: {output}");
                    // A typo in the script would be refused too.
                    let is_meant = |text: &String| output.to_string().contains(text);
                    assert!(status != 422 || self.script.lines("invalid").iter().any(is_meant), "{line}: {output}");
                    transcript.tell(line, output);
                }
            }
            if status == 200 && PROBED_AT_ONCE.contains(&command.method()) {
                self.probe(line);
            }
        }
        self.probe("the last command");
        for line in self.script.lines("own requests") {
            transcript.tell(line, self.run(line));
        }
        for line in self.script.lines("after") {
            let output = self.run(line);
            assert!(output["status"] == 200 || output["status"] == 404, "{line}: {output}");
        }
        self.assert_unchanged("others' data", "the last command");
        transcript
    }

    fn probe(&mut self, after: &str) {
        self.assert_unchanged("others' requests", after);
        for line in self.script.lines("trespasses") {
            let output = self.run(line);
            let is_rejected = output["status"] == 401 || output["status"] == 403;
            assert!(is_rejected, "a caller of the team is admitted on another's route after {after}\n{line}: {output}");
        }
    }

    fn assert_unchanged(&mut self, section: &str, after: &str) {
        for line in self.script.lines(section) {
            let output = self.output(line);
            let otherwise = format!("the team has changed the {section} after {after}\n{line}");
            self.masks.assert_same(&self.expected[line.as_str()], &output, &otherwise);
        }
    }

    fn succeed(&mut self, section: &str) {
        for line in self.script.lines(section) {
            let output = self.run(line);
            assert!(line.starts_with("send ") || output["status"] == 200, "{line}: {output}");
        }
    }

    /// Runs a line, and keeps the values that it captures. The head of `worlds.txt` describes the forms.
    pub fn run(&mut self, line: &str) -> Value {
        if let Some(line) = line.strip_prefix("await ") {
            return eventually(line, || {
                let output = self.output(line);
                if self.capture(line, &output) { Ok(output) } else { Err(output) }
            });
        }
        let output = self.output(line);
        if let Some(wanted) = line.strip_prefix("send ").and_then(|rest| rest[..3].parse::<u16>().ok()) {
            assert_eq!(output["status"], wanted, "{line}: {output}");
        }
        self.capture(line, &output);
        output
    }

    /// Sets the variables after `=>`, and returns whether the output has a value for each.
    fn capture(&mut self, line: &str, output: &Value) -> bool {
        let captures = line.split_once(" => ").map_or("", |(_, captures)| captures);
        captures.split_whitespace().all(|capture| {
            let (name, pointer) = capture.split_once('=').unwrap();
            let value = output.pointer(pointer).filter(|value| !value.is_null() && **value != 0);
            let text = value.map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
            text.map(|text| self.variables.insert(name.to_owned(), text)).is_some()
        })
    }

    fn output(&mut self, line: &str) -> Value {
        let line = with_functions(self.with_variables(line.split(" => ").next().unwrap()));
        let [first, second, rest] = Vec::from_iter(line.splitn(3, ' '))[..] else { panic!("too short: {line}") };
        match first {
            "let" => drop(self.variables.insert(second.to_owned(), rest.to_owned())),
            "operator" => {
                let (options, address) = (Vec::from_iter(rest.split(' ')), &self.cluster.node(1).cluster);
                let operator = JsonOperator::create(&self.cluster.ctl(), address, &format!("ci-{second}"), &options);
                self.operators.insert(second.to_owned(), operator);
            }
            "send" => return self.send(rest),
            operator => {
                let mut parts = rest.split(" +");
                let mut request: Value =
                    parts.next().unwrap().parse().unwrap_or_else(|error| panic!("{error}: {line}"));
                let file = |(place, text)| json!({ "name": format!("{place}.yaml"), "text": format!("{{ {text} }}") });
                let files = Vec::from_iter(parts.enumerate().map(file));
                if !files.is_empty() {
                    request["files"] = files.into();
                }
                let (status, body) = self.operators.get_mut(operator).unwrap().call(second, &request);
                return json!({ "status": status, "body": body });
            }
        }
        json!({ "status": 200 })
    }

    /// `GET shop.test/path | name: value | …`
    fn send(&mut self, text: &str) -> Value {
        let mut parts = text.split(" | ");
        let (method, url) = parts.next().unwrap().split_once(' ').unwrap();
        let (host, path) = url.split_at(url.find('/').unwrap());
        let headers = parts.map(|header| header.split_once(": ").unwrap());
        let request = headers.fold(call(method, path).host(host), |request, (name, value)| request.header(name, value));
        let answer = self.gateway.send(request);
        let headers = answer.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
        json!({ "status": answer.status, "headers": Value::from_iter(headers), "body": answer.text() })
    }

    fn with_variables(&self, line: &str) -> String {
        let mut parts = line.split('$');
        let mut text = parts.next().unwrap().to_owned();
        for part in parts {
            let end = part.find(|letter: char| !letter.is_ascii_lowercase() && letter != '_').unwrap_or(part.len());
            let value = self.variables.get(&part[..end]).unwrap_or_else(|| panic!("no ${} in {line}", &part[..end]));
            text.extend([value, &part[end..]]);
        }
        text
    }
}

impl Transcript {
    fn tell(&mut self, line: &str, output: Value) {
        assert_unmarked(line, &output);
        self.told.push((line.to_owned(), output));
    }
}

fn assert_unmarked(line: &str, output: &Value) {
    assert!(!output.to_string().contains(MARKER), "the team reads the data of others: {line}: {output}");
}

/// Replaces `base64(TEXT)`, `sha256(TEXT)` and `token(SECRET CLAIMS)`.
fn with_functions(mut line: String) -> String {
    for function in ["base64(", "sha256(", "token("] {
        while let Some(start) = line.find(function) {
            let end = start + line[start..].find(')').unwrap();
            let argument = &line[start + function.len()..end];
            let value = match function {
                "base64(" => STANDARD.encode(argument),
                "sha256(" => {
                    let hash = digest::digest(&digest::SHA256, argument.as_bytes());
                    Vec::from_iter(hash.as_ref().iter().map(|byte| format!("{byte:02x}"))).concat()
                }
                _ => {
                    let (secret, claims) = argument.split_once(' ').unwrap();
                    tests::token::hs256(secret, claims)
                }
            };
            line.replace_range(start..=end, &value);
        }
    }
    line
}
