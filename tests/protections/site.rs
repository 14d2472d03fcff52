//! One node with its upstreams, on which configurations replace each other.
//!
//! | variable | value |
//! | --- | --- |
//! | `$id`, `$host` | A number and a host name that no other configuration has. |
//! | `$NAME_port` | The ports of [`PORTS`]. |
//! | `$app`, `$service` | The URLs of the protected upstream, and of one that the gateway consults. |
//! | `$files`, `$NAME_pem`, `$NAME_hash` | The folder of the certificates, and the text and SHA-256 of each. |
//! | `$rules` | The folder of the Core Rule Set. |
//! | `$secret`, `$long` | A shared secret, and 1 KiB of text. |
//!
//! Steps save further ones, such as keys.

use crate::{
    data::{Proof, Response, Step, Surrounding, Way, World, merged},
    request::Request,
};
use regex::{Captures, Regex};
use std::{
    cell::Cell,
    collections::BTreeMap,
    fs,
    net::Ipv4Addr,
    path::Path,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering},
    },
};
use tempfile::TempDir;
use tests::{
    Ctl, Upstream,
    cluster::{Node, printed_context},
    free_port::free_port,
    json::{Value, json},
    json_api::JsonOperator,
    openssl::{Openssl, Signing},
    upstream::Reply,
};

const PORTS: [&str; 6] = ["http", "https", "decisions", "side", "secure", "extra"];

pub struct Site {
    pub variables: BTreeMap<String, String>,
    pub claims: Value,
    /// The number of requests that have reached `$app`.
    pub forwarded: Arc<AtomicUsize>,
    counter: Cell<u32>,
    /// The resources that the team has now. A prune does not delete them.
    in_team: Value,
    ctl: Ctl,
    operator: JsonOperator,
    _node: Node,
    _upstreams: [Upstream; 2],
    _folder: TempDir,
}

pub enum StepError {
    /// The product rejected the settings or the resources.
    Rejected(String),
    Failed(String),
}

/// Creates `NAME.pem`, `NAME.key` and `NAME.both` for each certificate, `NAME.crl` for each CA, the bundle
/// `all-cas.pem`, and two secret files. `None` if openssl is not installed.
pub fn certificates(world: &World) -> Option<Openssl> {
    let openssl = Openssl::new()?;
    for certificate in &world.certificates {
        let (name, by, extensions) = (&certificate.name, &certificate.by, &certificate.extensions);
        let subject = &format!("/CN={name}");
        openssl.key(name, None);
        openssl.sign(name, Signing { key: name, by, signing_key: None, subject, extensions, more: &[] });
        let both = ["pem", "key"].map(|kind| openssl.read(&format!("{name}.{kind}")));
        openssl.write(&format!("{name}.both"), &both.concat());
        if certificate.revoked {
            openssl.revoke(name, by);
        }
    }
    let mut bundle = String::new();
    for root in world.certificates.iter().filter(|certificate| certificate.name == certificate.by) {
        openssl.revocation_list(&root.name, &[]);
        bundle += &openssl.read(&format!("{}.pem", root.name));
    }
    openssl.write("all-cas.pem", &bundle);
    fs::create_dir(openssl.path("secrets")).unwrap();
    openssl.write("secrets/inside", "inside-the-folder");
    openssl.write("outside", "outside-the-folder");
    Some(openssl)
}

impl Site {
    /// The error says why the node rejected its settings.
    pub fn start(world: &World, settings: &Value, files: &Openssl, rules: &Path) -> Result<Self, String> {
        let forwarded = Arc::new(AtomicUsize::new(0));
        let upstreams = [Arc::clone(&forwarded), Arc::default()].map(|count| upstream(&world.responses, count));
        let fixed = [
            ("app", upstreams[0].url()),
            ("service", upstreams[1].url()),
            ("files", files.path("").display().to_string()),
            ("rules", rules.display().to_string()),
            ("secret", "a-shared-secret-of-more-than-32-bytes".to_owned()),
            ("long", "x".repeat(1024)),
        ];
        let mut variables = BTreeMap::from(fixed.map(|(name, value)| (name.to_owned(), value)));
        variables.extend(PORTS.map(|name| (format!("{name}_port"), free_port().to_string())));
        for name in world.certificates.iter().map(|certificate| &certificate.name) {
            variables.insert(format!("{name}_pem"), files.read(&format!("{name}.pem")));
            variables.insert(format!("{name}_hash"), files.fingerprint(name));
        }

        let folder = tempfile::tempdir().unwrap();
        let mut node = Node::prepare(folder.path(), "n1", "");
        let prepared: Value = toml::from_str(&fs::read_to_string(node.config()).unwrap()).unwrap();
        let settings = merged(&[&prepared, &filled(settings, &variables)]);
        fs::write(node.config(), toml::to_string(&settings).unwrap()).unwrap();
        let init = node.quorate("init", &[]);
        if init.code != 0 {
            return Err(init.stderr);
        }
        node.run();
        node.wait_ready();
        let ctl = Ctl::new(printed_context(&init));
        let mut site = Self {
            variables,
            claims: world.claims.clone(),
            forwarded,
            counter: Cell::new(0),
            in_team: Value::Null,
            operator: JsonOperator::create(&ctl, &node.cluster, "prover", &["--role", "admin"]),
            ctl,
            _node: node,
            _upstreams: upstreams,
            _folder: folder,
        };
        for step in &world.setup {
            if let Err(StepError::Rejected(error) | StepError::Failed(error)) = site.take(step, &world.surroundings[0])
            {
                panic!("the setup failed: {error}");
            }
        }
        Ok(site)
    }

    /// Replaces all resources with those of a proof in a surrounding, and takes the steps of both.
    pub fn configure(&mut self, world: &World, proof: &Proof, surrounding: &Surrounding) -> Result<(), StepError> {
        let in_team = self.in_team.take();
        if !in_team.is_null() {
            self.apply(&in_team, json!({ "take_over": true }))?;
        }
        let id = self.next_number();
        self.variables.extend([("id".into(), id.to_string()), ("host".into(), format!("c{id}.shop.test"))]);
        let mut file = self.fill(&world.file(proof, surrounding));
        self.apply(&file, json!({ "prune": true, "deletions_agreed": 1000 }))?;
        if !surrounding.team.is_empty() {
            file.as_object_mut().unwrap().retain(|section, _| surrounding.team.contains(section));
            self.apply(&file, json!({ "owner": "shop", "take_over": true }))?;
            self.in_team = file;
        }
        surrounding.steps.iter().chain(&proof.steps).try_for_each(|step| self.take(step, surrounding))
    }

    pub fn fill(&self, value: &Value) -> Value {
        filled(value, &self.variables)
    }

    /// A loopback address that no request has used, so that limits and suspensions of other cells do not count.
    pub fn new_address(&self) -> Ipv4Addr {
        Ipv4Addr::from(u32::from(Ipv4Addr::new(127, 1, 0, 0)) + self.next_number())
    }

    fn next_number(&self) -> u32 {
        self.counter.replace(self.counter.get() + 1) + 1
    }

    fn take(&mut self, step: &Step, surrounding: &Surrounding) -> Result<(), StepError> {
        if !step.apply.is_null() {
            return self.apply(&self.fill(&step.apply), json!({ "owner": step.owner }));
        }
        if !step.send.is_null() {
            return Request::new(self, &step.send)
                .passes(self, surrounding, &Way::default())
                .map_err(StepError::Failed);
        }
        let [line, mut input] = [&step.run, &step.input].map(|text| filled_text(text, &self.variables));
        if let Some(file) = input.strip_prefix('<') {
            input = fs::read_to_string(file).unwrap();
        }
        let ran = self.ctl.run_with_input(line.split(' '), &input);
        if let Some(name) = &step.save {
            self.variables.insert(name.clone(), ran.stdout.trim().to_owned());
        }
        if ran.code == 0 { Ok(()) } else { Err(StepError::Failed(ran.to_string())) }
    }

    fn apply(&mut self, file: &Value, mut request: Value) -> Result<(), StepError> {
        request["files"] = json!([{ "name": "proof.json", "text": file.to_string() }]);
        match self.operator.call("resources/apply", &request) {
            (200, _) => Ok(()),
            (400..500, error) => Err(StepError::Rejected(error.to_string())),
            (_, error) => Err(StepError::Failed(error.to_string())),
        }
    }
}

fn upstream(responses: &[Response], count: Arc<AtomicUsize>) -> Upstream {
    let names = |response: &Response| response.headers.keys().map(|name| &*name.clone().leak()).collect();
    let responses: Vec<(Vec<&'static str>, Response)> = responses.iter().map(|one| (names(one), one.clone())).collect();
    Upstream::at(Ipv4Addr::LOCALHOST.into(), 0, move |seen| {
        count.fetch_add(1, Ordering::SeqCst);
        let request = format!("{} {} {:?} {:?}", seen.method, seen.target, seen.headers, seen.body).replace('"', "");
        let (names, response) = responses.iter().find(|(_, response)| request.contains(&response.when)).unwrap();
        Reply {
            status: response.status,
            headers: names.iter().copied().zip(response.headers.values().cloned()).collect(),
            body: filled(&response.body, &BTreeMap::from([("request".to_owned(), request)])).to_string().into(),
            ..Reply::default()
        }
    })
}

/// Fills the variables in keys and strings. A port that stands alone becomes a number.
pub fn filled(value: &Value, variables: &BTreeMap<String, String>) -> Value {
    match value {
        Value::String(text) if text.starts_with('$') && text.ends_with("_port") => {
            filled_text(text, variables).parse().unwrap_or_else(|_| filled_text(text, variables).into())
        }
        Value::String(text) => filled_text(text, variables).into(),
        Value::Array(items) => items.iter().map(|item| filled(item, variables)).collect(),
        Value::Object(map) => {
            map.iter().map(|(key, value)| (filled_text(key, variables), filled(value, variables))).collect()
        }
        other => other.clone(),
    }
}

fn filled_text(text: &str, variables: &BTreeMap<String, String>) -> String {
    static VARIABLE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\$([a-z_]+)").unwrap());
    let value = |found: &Captures<'_>| variables.get(&found[1]).cloned().unwrap_or_else(|| found[0].to_owned());
    if text.contains('$') { VARIABLE.replace_all(text, value).into_owned() } else { text.to_owned() }
}
