//! Real nginx and real Traefik beside a node that has their imported configuration. Both get the same requests, and must
//! agree on the status, the upstream, its path and the headers, except where the import reported the difference.
//!
//! `QUORATE_IMPORT_SEEDS=A..B` runs other generated configurations.

mod addresses;
mod cases;
mod nginx;
mod traefik;

use std::{cell::RefCell, collections::BTreeMap, fmt::Write, fs, net::SocketAddr, ops::Range, path::Path};
use tests::{
    Dev, DevOptions, Upstream,
    client::{Answer, Client, Connection, call},
    cluster::quorate,
    json::Value,
    process::Process,
    upstream::Reply,
};

/// Requests for each generated configuration.
const REQUESTS: usize = 200;
/// The request headers that upstreams report.
const FORWARDED: [&str; 8] =
    ["host", "x-env", "x-forwarded-prefix", "x-origin", "x-replaced-path", "x-user", "x-version", "x-account"];
/// The response headers that are compared.
const RETURNED: [&str; 5] =
    ["access-control-allow-credentials", "access-control-allow-origin", "content-encoding", "x-internal", "x-served"];
const HOSTS: [&str; 5] = ["a.test", "b.test", "x.b.test", "y.x.b.test", "other.test"];
const SEGMENTS: [&str; 12] = ["a", "a", "a", "b", "b", "ab", "c", "7", "42", "A", "x.php", ".git"];

/// A generator of configurations and requests (SplitMix64).
struct SeededChoices(u64);

/// A request for both gateways.
#[derive(Clone, Debug, Default)]
struct ProxyProbe {
    method: &'static str,
    is_tls: bool,
    host: &'static str,
    target: String,
    headers: Vec<(&'static str, &'static str)>,
}

/// What is compared of a response, by name.
type Observed = BTreeMap<&'static str, String>;

/// The old gateway, with its clients for plain HTTP and for HTTPS.
struct OldProxy {
    clients: [Client; 2],
    /// Its listener for plain HTTP.
    address: SocketAddr,
    _process: Process,
}

/// A node, the upstreams `ONE`, `TWO` and `THREE`, and the authorization service `CHECK`.
struct ImportBench {
    dev: Dev,
    upstreams: Vec<(&'static str, Upstream)>,
}

/// One configuration, running in both gateways.
struct ProxyPair {
    old: OldProxy,
    /// Each remark as `kind: message`.
    remarks: Vec<String>,
    /// The configuration and its import.
    description: String,
    /// To the old gateway and to the node, each for plain HTTP and for HTTPS.
    connections: RefCell<[[Connection; 2]; 2]>,
    _folder: tempfile::TempDir,
}

type StartProxy = fn(&Path, &Path, &str) -> OldProxy;

#[test]
fn generated_nginx_configurations_mean_the_same_after_the_import() {
    compare_generated("nginx", nginx::start, nginx::generate, 0..4);
}

#[test]
fn generated_traefik_configurations_mean_the_same_after_the_import() {
    compare_generated("traefik", traefik::start, traefik::generate, 0..3);
}

#[allow(clippy::print_stdout, reason = "`--show-output` shows how the requests compared")]
fn compare_generated(product: &str, start: StartProxy, generate: fn(&mut SeededChoices) -> String, usual: Range<u64>) {
    let Some(program) = tests::programs::installed(product) else { return };
    let seeds = std::env::var("QUORATE_IMPORT_SEEDS").map_or(usual, |text| {
        let (from, to) = text.split_once("..").expect("QUORATE_IMPORT_SEEDS is A..B");
        from.parse().unwrap()..to.parse().unwrap()
    });
    let bench = ImportBench::start();
    let (mut counts, mut silent) = (BTreeMap::<&str, usize>::new(), String::new());
    for seed in seeds {
        let mut choices = SeededChoices(seed);
        let pair = bench.import(product, &program, start, &generate(&mut choices));
        let mut differences = Vec::new();
        for probe in (0..REQUESTS).map(|_| choices.probe()) {
            let [old, new] = pair.send(&probe);
            let verdict = match pair.difference(&probe, &old, &new) {
                Ok(None) if old.contains_key("upstream") => "forwarded alike",
                Ok(None) => "responded alike",
                Ok(Some(remark)) => remark,
                Err(()) => {
                    differences.push(format!("{probe:?}\n  before: {old:?}\n  after:  {new:?}\n"));
                    "silent"
                }
            };
            *counts.entry(verdict).or_default() += 1;
        }
        if !differences.is_empty() {
            let first = differences[..differences.len().min(3)].concat();
            writeln!(silent, "QUORATE_IMPORT_SEEDS={seed}..{}\n{first}{}", seed + 1, pair.description).unwrap();
        }
    }
    println!("{product}: {counts:#?}");
    assert!(silent.is_empty(), "differences that the import did not report:\n{silent}");
    // Closing or reporting everything would pass the check above.
    let count = |verdict| counts.get(verdict).copied().unwrap_or_default();
    let all: usize = counts.values().sum();
    assert!(count("forwarded alike") > 0 && (count("closed: ") + count(CONFLICT)) * 5 < all, "{counts:?}");
}

/// The remark for two rules whose common requests no route can match.
const CONFLICT: &str = "some of its requests for ";

/// The remark for a redirect to the request's host on a route for all hosts.
const UNLISTED: &str = "unlisted hosts get 404";

/// The remark for a rewrite that treats `/ab` like `/a/b`.
const JOINED: &str = "/apix now gets 403";

impl ImportBench {
    fn start() -> Self {
        let reporting = |name: &'static str| {
            let upstream = Upstream::with(move |seen| {
                let mut headers = vec![("x-upstream", name.to_owned()), ("x-target", seen.target.clone())];
                let values = |header: &&str| {
                    seen.headers.get_all(*header).iter().map(|one| one.to_str().unwrap()).collect::<Vec<_>>().join(", ")
                };
                headers.push(("x-headers", FORWARDED.iter().map(|one| format!("{one}={};", values(one))).collect()));
                headers.push(("x-address", values(&"x-real-ip")));
                headers.extend([("x-internal", "yes".to_owned()), ("content-type", "application/json".to_owned())]);
                Reply { headers, body: format!("[{}0]", "0,".repeat(1_000)).into(), ..Reply::default() }
            });
            (name, upstream)
        };
        let check = Upstream::with(|seen| match seen.headers.get("x-pass").filter(|_| seen.target == "/check") {
            Some(_) => Reply { headers: vec![("x-user", "ada".to_owned())], ..Reply::default() },
            None => Reply { status: 401, ..Reply::default() },
        });
        let upstreams = ["ONE", "TWO", "THREE"].map(reporting).into_iter().chain([("CHECK", check)]).collect();
        let dev =
            Dev::start_with(DevOptions { arguments: vec!["--nodes".into(), "1".into()], ..DevOptions::default() });
        Self { dev, upstreams }
    }

    /// Starts the old gateway on a configuration, and applies its import.
    fn import(&self, product: &str, program: &Path, start: StartProxy, text: &str) -> ProxyPair {
        let folder = tempfile::tempdir().unwrap();
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
        fs::write(folder.path().join("certificate.pem"), own.cert.pem()).unwrap();
        fs::write(folder.path().join("key.pem"), own.signing_key.serialize_pem()).unwrap();
        let filled = self.upstreams.iter().fold(text.to_owned(), |text, (name, one)| text.replace(name, &one.url()));
        let file = folder.path().join("imported");
        fs::write(&file, &filled).unwrap();
        let imported = quorate(&["import", product, file.to_str().unwrap(), "--report", "json"]);
        let report: Value = serde_json::from_str(&imported.stderr).unwrap_or_else(|_| panic!("{text}\n{imported}"));
        let remark = |one: &Value| format!("{}: {}", one["kind"].as_str().unwrap(), one["message"].as_str().unwrap());
        let remarks = report["remarks"].as_array().unwrap().iter().map(remark).collect();
        // A debug build on a busy machine can take longer for many expressions than the command waits (exit code 3).
        let apply = || self.dev.ctl().run_file("apply", &imported.stdout, &["--prune", "--yes"]);
        (0..3).map(|_| apply()).find(|ran| ran.code != 3).expect("the node responds").done();
        let old = start(program, folder.path(), &filled);
        let new = [self.dev.client(1), without_server_name(self.dev.tls_client(1))];
        let connections =
            RefCell::new([&old.clients, &new].map(|both| both.each_ref().map(|one| one.connect().unwrap())));
        ProxyPair { old, connections, remarks, description: format!("{text}\n{}", imported.stdout), _folder: folder }
    }
}

impl OldProxy {
    fn new(process: Process, folder: &Path, ports: [u16; 2]) -> Self {
        let [plain, secure] = ports.map(|port| Client::new(&format!("127.0.0.1:{port}")));
        Self {
            clients: [plain, without_server_name(secure.tls(&folder.join("certificate.pem")))],
            address: ([127, 0, 0, 1], ports[0]).into(),
            _process: process,
        }
    }
}

/// Without a server name, one certificate serves every host.
fn without_server_name(client: Client) -> Client {
    client.asking_for("127.0.0.1")
}

impl ProxyPair {
    /// The responses of the old gateway and of the node.
    fn send(&self, probe: &ProxyProbe) -> [Observed; 2] {
        self.connections.borrow_mut().each_mut().map(|connections| {
            let request = call(probe.method, &probe.target).host(probe.host);
            let request = probe.headers.iter().fold(request, |request, (name, value)| request.header(name, value));
            observe(probe, &connections[usize::from(probe.is_tls)].send(request))
        })
    }

    /// The remark that explains how two responses differ, if they do. `Err` if there is none.
    fn difference(&self, probe: &ProxyProbe, old: &Observed, new: &Observed) -> Result<Option<&'static str>, ()> {
        type Change = fn(&mut Observed);
        fn edit(observed: &mut Observed, keys: &[&str], change: fn(&str) -> String) {
            observed.iter_mut().filter(|(key, _)| keys.contains(key)).for_each(|(_, value)| *value = change(value));
        }
        let changes: [(&str, Change); 8] = [
            ("without the route's response headers", |one| {
                if one["status"] == "401" {
                    one.remove("x-served");
                }
            }),
            ("two slashes", |one| edit(one, &["target"], |path| path.replace("///", "/").replace("//", "/"))),
            ("405 instead of 404", |one| edit(one, &["status"], |status| status.replace("405", "404"))),
            ("GET is now redirected", |one| {
                edit(one, &["status"], |text| text.replace("301", "308").replace("302", "307"))
            }),
            ("keeps the", |one| edit(one, &["location"], |url| url.split('?').next().unwrap().to_owned())),
            ("dropped the query", |one| edit(one, &["target"], |path| path.split('?').next().unwrap().to_owned())),
            ("X-Forwarded-Prefix has only", |one| edit(one, &["headers"], |all| without(all, "x-forwarded-prefix"))),
            ("X-Replaced-Path now has", |one| edit(one, &["headers"], |all| without(all, "x-replaced-path"))),
        ];
        let is_reported = |text: &str| self.remarks.iter().any(|remark| remark.contains(text));
        let (mut old, mut new, mut last) = (old.clone(), new.clone(), None);
        for (remark, change) in changes.into_iter().filter(|(remark, _)| is_reported(remark)) {
            if old != new {
                change(&mut old);
                change(&mut new);
                last = Some(remark);
            }
        }
        let is_own = |url: &String| url.starts_with(&format!("https://{}/", probe.host));
        match new.get("problem").map(String::as_str) {
            _ if old.iter().eq(new.iter().filter(|(key, _)| **key != "problem")) => Ok(last),
            Some("unauthenticated") if is_reported("closed: ") => Ok(Some("closed: ")),
            Some("forbidden") if is_reported(JOINED) && probe.target.contains("/ab") => Ok(Some(JOINED)),
            _ if is_reported(UNLISTED) && new["status"] == "404" && old.get("location").is_some_and(is_own) => {
                Ok(Some(UNLISTED))
            }
            _ if self.remarks.iter().any(|remark| names_path(remark, &probe.target)) => Ok(Some(CONFLICT)),
            _ => Err(()),
        }
    }
}

/// Whether a remark reports a conflict for a pattern that matches this target.
fn names_path(remark: &str, target: &str) -> bool {
    let Some((_, rest)) = remark.split_once(CONFLICT) else { return false };
    let pattern = regex::escape(rest.split(' ').next().unwrap()).replace(r"\{\*rest\}", ".*");
    let pattern = (1..9).fold(pattern, |pattern, number| pattern.replace(&format!(r"\{{p{number}\}}"), "[^/]+"));
    regex::Regex::new(&format!("^{pattern}$")).unwrap().is_match(target.split('?').next().unwrap())
}

fn without(headers: &str, name: &str) -> String {
    headers.split_inclusive(';').filter(|header| !header.starts_with(name)).collect()
}

fn observe(probe: &ProxyProbe, answer: &Answer) -> Observed {
    let mut observed = Observed::from([("status", answer.status.to_string())]);
    let reported =
        [("upstream", "x-upstream"), ("target", "x-target"), ("headers", "x-headers"), ("address", "x-address")];
    for (key, header) in reported.into_iter().chain(RETURNED.map(|header| (header, header))) {
        observed.extend(answer.header(header).map(|value| (key, value.to_owned())));
    }
    if let Some(url) = answer.header("location") {
        let own = format!("http{}://{}", if probe.is_tls { "s" } else { "" }, probe.host);
        observed.insert("location", if url.starts_with('/') { own + url } else { url.to_owned() });
    }
    // Each gateway has its own standard pages.
    if answer.text().contains("<center>nginx")
        || observed.contains_key("content-encoding") && !observed.contains_key("upstream")
    {
        observed.remove("content-encoding");
        // Without a location, nginx looks for a file, and has a special status for methods that files lack.
        observed.insert("status", answer.status.to_string().replace("405", "404"));
    } else if answer.text().contains("fixed") {
        observed.insert("body", answer.text());
    } else if let Some(problem) = ["unauthenticated", "forbidden"].into_iter().find(|one| answer.text().contains(one)) {
        observed.insert("problem", problem.to_owned());
    }
    observed
}

impl SeededChoices {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        usize::try_from((mixed ^ (mixed >> 31)) % bound as u64).unwrap()
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// One of these in `percent` of all calls, and otherwise the empty text.
    fn maybe(&mut self, percent: usize, all: &[&'static str]) -> &'static str {
        if self.below(100) < percent { self.one_of(all) } else { "" }
    }

    /// At most `count` of these, each once and in any order.
    fn some_of<T: Copy>(&mut self, count: usize, all: &[T]) -> Vec<T> {
        let mut left = all.to_vec();
        (0..count.min(all.len())).map(|_| left.swap_remove(self.below(left.len()))).collect()
    }

    fn probe(&mut self) -> ProxyProbe {
        let mut target: String = (0..=self.below(3)).map(|_| format!("/{}", self.one_of(&SEGMENTS))).collect();
        target.extend([self.maybe(20, &["/"]), self.maybe(30, &["?mode=new", "?mode=old", "?mode=", "?page=2"])]);
        let headers = [
            ("x-version", self.maybe(50, &["1", "2", "25", "0"])),
            ("x-pass", self.maybe(60, &["yes"])),
            ("x-user", self.maybe(20, &["forged"])),
            ("accept-encoding", self.maybe(20, &["gzip"])),
        ];
        ProxyProbe {
            method: self.one_of(&["GET", "GET", "GET", "POST", "DELETE"]),
            is_tls: self.below(4) == 0,
            host: self.one_of(&HOSTS),
            target,
            headers: headers.into_iter().filter(|(_, value)| !value.is_empty()).collect(),
        }
    }
}
