//! The form of `world.yaml` and of the proofs. Layers are combined as JSON merge patches, so `null` removes a field.
//! `site` lists the `$variables`.

use serde::{Deserialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};
use tests::json::{Value, json};

/// What all proofs share.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct World {
    pub certificates: Vec<Certificate>,
    pub settings: Value,
    /// Runs once on each node.
    pub setup: Vec<Step>,
    pub resources: Value,
    /// The fields that each route begins with.
    pub route: Value,
    pub catch_all: Value,
    /// The claims that each token begins with.
    pub claims: Value,
    pub responses: Vec<Response>,
    pub surroundings: Vec<Surrounding>,
    pub ways: Vec<Way>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certificate {
    pub name: String,
    pub by: String,
    pub extensions: String,
    #[serde(default)]
    pub revoked: bool,
}

/// The upstreams send the first response whose `when` occurs in the request. `$request` is that request.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Response {
    pub when: String,
    pub status: u16,
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    pub body: Value,
}

/// A change of the configuration around a proof.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Surrounding {
    pub name: String,
    pub settings: Value,
    pub resources: Value,
    /// Fields for each route.
    pub route: Value,
    /// Whether the open catch-all is `always` there, `never`, or by default unless the proof stands `alone`.
    pub catch_all: String,
    /// The sections of the resources that then move to the team `shop`.
    pub team: Vec<String>,
    pub steps: Vec<Step>,
    /// The names of the ports for requests without and with TLS, if they are not the node's own.
    pub http: Option<String>,
    pub https: Option<String>,
    /// The endpoints that are asked for a decision, instead of sending the request.
    pub endpoints: Vec<String>,
}

/// A way to send a request.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Way {
    pub name: String,
    pub http2: bool,
    pub tls: bool,
    /// Through a trusted proxy that appends to `X-Forwarded-For`, sets `X-Forwarded-Proto`, and passes on the rest.
    pub proxy: bool,
    /// Another spelling of the path, built from `$path`, `$upper` and `$encoded`.
    pub path: Option<String>,
    /// Another spelling of the host, built from `$host` and `$upper`.
    pub host: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Proof {
    pub name: String,
    /// The fields and settings that stop the requests, as `route.mask` or `gateway.trusted_proxies`.
    pub proves: Vec<String>,
    pub settings: Value,
    pub resources: Value,
    pub steps: Vec<Step>,
    /// The control: a [`crate::request::Request`].
    pub passes: Value,
    /// How each request that must be stopped differs from the control.
    pub stopped: Vec<Value>,
    /// Whether the proof needs a host without a catch-all.
    pub alone: bool,
    /// The surroundings that may reject the configuration, or `all`, each with a part of the error.
    pub rejected: BTreeMap<String, String>,
    /// The surroundings and ways, or all `spellings`, to which the protection does not apply, each with the reason.
    pub except: BTreeMap<String, String>,
    /// The only surroundings, for a proof that would need a node of its own in each.
    pub only: Vec<String>,
}

/// One of `apply`, `run` and `send`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Step {
    /// Further resources, and their owner.
    pub apply: Value,
    pub owner: String,
    /// The arguments of `quoratectl`, its input, and the variable that gets its output.
    pub run: String,
    pub input: String,
    pub save: Option<String>,
    /// A request that must pass.
    pub send: Value,
}

impl World {
    pub fn read() -> Self {
        read(&folder().join("world.yaml"))
    }

    /// The resource file of a proof in a surrounding.
    pub fn file(&self, proof: &Proof, surrounding: &Surrounding) -> Value {
        let mut file = merged(&[&self.resources, &surrounding.resources, &proof.resources]);
        let own = proof.resources["routes"].as_object().into_iter().flatten();
        let catch_all = proof.has_catch_all(surrounding).then_some(("catch-all", &self.catch_all));
        for (name, route) in own.map(|(name, route)| (name.as_str(), route)).chain(catch_all) {
            file["routes"][name] = merged(&[&self.route, &surrounding.route, route]);
        }
        file
    }
}

impl Way {
    pub fn is_spelling(&self) -> bool {
        self.path.is_some() || self.host.is_some()
    }
}

impl Proof {
    pub fn applies_in(&self, Surrounding { name, .. }: &Surrounding) -> bool {
        !self.except.contains_key(name) && (self.only.is_empty() || self.only.contains(name))
    }

    pub fn applies_to(&self, way: &Way) -> bool {
        !self.except.keys().any(|name| *name == way.name || (name == "spellings" && way.is_spelling()))
    }

    pub fn has_catch_all(&self, surrounding: &Surrounding) -> bool {
        surrounding.catch_all == "always" || (surrounding.catch_all != "never" && !self.alone)
    }

    /// Whether the proof expects this rejection. Any other would hide its cells, perhaps for a typing mistake.
    pub fn expects(&self, surrounding: &Surrounding, error: &str) -> bool {
        let mut expected = [surrounding.name.as_str(), "all"].into_iter().filter_map(|name| self.rejected.get(name));
        expected.any(|part| error.contains(part))
    }
}

pub fn proofs() -> Vec<Proof> {
    let mut files: Vec<PathBuf> =
        fs::read_dir(folder().join("proofs")).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files.iter().flat_map(|file| read::<Vec<Proof>>(file)).collect()
}

pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("protections")
}

pub fn read<T: DeserializeOwned>(file: &Path) -> T {
    let options = serde_saphyr::options! { strict_booleans: true, budget: None };
    let value = serde_saphyr::from_str_with_options::<Value>(&fs::read_to_string(file).unwrap(), options);
    let value = value.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    serde_json::from_value(value).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Each layer over those before it.
pub fn merged(layers: &[&Value]) -> Value {
    let mut result = json!({});
    for (key, value) in layers.iter().filter_map(|layer| layer.as_object()).flatten() {
        if value.is_null() {
            result.as_object_mut().unwrap().remove(key);
        } else {
            result[key] = if value.is_object() { merged(&[&result[key], value]) } else { value.clone() };
        }
    }
    result
}
