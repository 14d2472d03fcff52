//! The draft of a resource file: what the readers of the products fill, and every name in it is new. Routes are drafted with
//! whom they let in ([`Guard`]); the draft finds the fields and policies that say it.

mod guard;
mod lost;
mod route;

pub use guard::Guard;
pub use lost::LostRoute;
pub use route::{HeaderEdits, RouteDraft};

use crate::{
    ImportSource,
    remark::{Remark, RemarkKind, plain},
};
use machine::Name;
use resources::AttachedFile;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    sync::Arc,
};
use units::Span;

/// Where requests would go that no route lets through.
const NOWHERE: &str = "nowhere";

/// How long an upstream may be silent where nothing is said.
const IDLE_TIMEOUT: Span = Span::from_ms(60_000);

/// The policy that keeps routes closed. No other one gets this name.
const CLOSED: &str = "closed-by-import";

/// What stands at its head.
const OPENING: &str = "// These routes let nothing through. To open one, say on the route and in policies who may, and delete its line.\n";

/// What a resource holds.
#[derive(Clone, Debug, PartialEq)]
pub enum DraftBody {
    Fields(Map<String, Value>),
    Policy(String),
    /// Nothing: only remarks stand where it would.
    LeftOut,
}

/// A resource of the draft.
#[derive(Clone, Debug)]
pub struct DraftEntry {
    pub name: String,
    pub body: DraftBody,
    /// They become comments above it.
    pub remarks: Vec<Remark>,
}

/// A resource file that is being written.
#[derive(Debug)]
pub struct Draft {
    pub source: ImportSource,
    pub file: Arc<str>,
    pub entries: BTreeMap<Section, Vec<DraftEntry>>,
    /// Those that belong to no resource.
    pub remarks: Vec<Remark>,
    /// Lines for `quoratectl keys import`.
    pub keys: Vec<KeyRow>,
    /// User names that are to get passwords, and their consumers. A configuration has keys or users.
    pub users: Vec<(String, String)>,
    /// The file that the resource file refers to.
    pub attached: Option<AttachedFile>,
    names: BTreeMap<Section, TakenNames>,
    /// What several routes share: by its section, the name that was wanted, and what it says.
    shared: BTreeMap<(Section, String), String>,
    /// Names of consumers elsewhere and here.
    consumers: BTreeMap<String, String>,
    /// Names of groups elsewhere, and the roles that stand for them.
    roles: BTreeMap<String, String>,
    role_names: TakenNames,
    /// Who takes a host and a shape of path, and for which methods.
    taken: BTreeMap<(String, String), Vec<PathClaim>>,
    closed: Vec<String>,
    /// Protected routes that are left out.
    lost: Vec<LostRoute>,
    /// What has been said and is not said again.
    said: BTreeSet<String>,
}

/// Names that are taken, each with the next number to try behind it.
type TakenNames = BTreeMap<String, u32>;

/// A route that takes a path.
#[derive(Debug)]
struct PathClaim {
    /// None for all.
    methods: Vec<String>,
    route: String,
    is_open: bool,
}

/// A section of the file, in the order in which it is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    Upstreams,
    Issuers,
    Consumers,
    Limits,
    Apis,
    Routes,
    Policies,
}

/// A key of a consumer, as its SHA-256.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRow {
    pub sha256: String,
    pub consumer: String,
}

impl Section {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Upstreams => "upstreams",
            Self::Issuers => "issuers",
            Self::Consumers => "consumers",
            Self::Limits => "limits",
            Self::Apis => "apis",
            Self::Routes => "routes",
            Self::Policies => "policies",
        }
    }
}

impl Draft {
    pub fn new(source: ImportSource, file: &str) -> Self {
        Self {
            source,
            file: Arc::from(file),
            entries: BTreeMap::new(),
            remarks: Vec::new(),
            keys: Vec::new(),
            users: Vec::new(),
            attached: None,
            names: BTreeMap::from([(Section::Policies, BTreeMap::from([(CLOSED.to_owned(), 2)]))]),
            shared: BTreeMap::new(),
            consumers: BTreeMap::new(),
            roles: BTreeMap::new(),
            role_names: BTreeMap::new(),
            taken: BTreeMap::new(),
            closed: Vec::new(),
            lost: Vec::new(),
            said: BTreeSet::new(),
        }
    }

    /// A remark about a line of the configuration's own file.
    pub fn remark(&self, kind: RemarkKind, line: u32, message: impl Into<String>) -> Remark {
        Remark { kind, file: Arc::clone(&self.file), line, message: plain(&message.into()) }
    }

    /// Whether this is said for the first time: what holds for many resources stands beside the first.
    pub fn is_news(&mut self, text: &str) -> bool {
        self.said.insert(text.to_owned())
    }

    /// A name that is free and can be one, as near as possible to what is wanted.
    pub fn name(&mut self, section: Section, wanted: &str) -> String {
        free_name(self.names.entry(section).or_default(), wanted)
    }

    /// What a consumer is called here.
    pub fn consumer(&self, name: &str) -> String {
        // One that is not there must not become another one.
        let unknown = || free_name(&mut self.names.get(&Section::Consumers).cloned().unwrap_or_default(), name);
        self.consumers.get(name).cloned().unwrap_or_else(unknown)
    }

    /// A new consumer's name.
    pub fn new_consumer(&mut self, wanted: &str) -> String {
        let name = self.name(Section::Consumers, wanted);
        self.consumers.entry(wanted.to_owned()).or_insert_with(|| name.clone());
        name
    }

    /// Keeps the SHA-256 of a key. False if it is no key but says where one is: `${KEY}`, `$KEY`, `$env://KEY`, `{vault://…}`,
    /// `${{ env "KEY" }}`.
    pub fn put_key(&mut self, consumer: &str, key: &str) -> bool {
        let is_variable =
            |name: &str| name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_' || byte.is_ascii_digit());
        let is_reference =
            ["${", "{vault://", "$env://", "$secret://", "$ENV://"].iter().any(|begin| key.starts_with(begin))
                || key.strip_prefix('$').is_some_and(is_variable);
        if is_reference || key.is_empty() {
            return false;
        }
        let sha256 = hex::encode(Sha256::digest(key.as_bytes()));
        self.keys.push(KeyRow { sha256, consumer: consumer.to_owned() });
        true
    }

    /// The role that stands for a group. Two groups never share one.
    pub fn role(&mut self, group: &str) -> String {
        if let Some(role) = self.roles.get(group) {
            return role.clone();
        }
        let role = free_name(&mut self.role_names, group);
        self.roles.insert(group.to_owned(), role.clone());
        role
    }

    /// Adds a resource under a name that [`Self::name`] gave.
    pub fn put(&mut self, section: Section, name: String, fields: Value, remarks: Vec<Remark>) {
        let Value::Object(fields) = fields else { return };
        self.entries.entry(section).or_default().push(DraftEntry { name, body: DraftBody::Fields(fields), remarks });
    }

    /// Says why something is not there, in the section where it would be.
    pub fn leave_out(&mut self, section: Section, name: &str, remarks: Vec<Remark>) {
        let entry = DraftEntry { name: name.to_owned(), body: DraftBody::LeftOut, remarks };
        self.entries.entry(section).or_default().push(entry);
    }

    /// The name of a resource like this, which is made if there is none yet: what several routes share is written once.
    pub fn shared(&mut self, section: Section, wanted: &str, fields: Value, remarks: Vec<Remark>) -> String {
        let key = (section, format!("{wanted} {fields}"));
        if let Some(name) = self.shared.get(&key) {
            return name.clone();
        }
        let name = self.name(section, wanted);
        self.shared.insert(key, name.clone());
        self.put(section, name.clone(), fields, remarks);
        name
    }

    /// Lets an upstream be silent for at least so long.
    pub fn keep_idle(&mut self, upstream: &str, least: Span) {
        let mut entries = self.entries.get_mut(&Section::Upstreams).into_iter().flatten();
        let Some(DraftBody::Fields(fields)) = entries.find(|entry| entry.name == upstream).map(|entry| &mut entry.body)
        else {
            return;
        };
        let now = fields.get("idle_timeout").and_then(Value::as_str).and_then(|text| text.parse::<Span>().ok());
        if least > now.unwrap_or(IDLE_TIMEOUT) {
            fields.insert("idle_timeout".to_owned(), json!(least.to_string()));
        }
    }

    /// An upstream for routes that are closed and had none.
    pub fn nowhere(&mut self) -> String {
        self.shared(Section::Upstreams, NOWHERE, json!({ "targets": ["http://127.0.0.1:9"] }), Vec::new())
    }

    /// Writes the policy that keeps closed routes closed, whatever other policies permit. Routes that have been taken out
    /// meanwhile are not in it.
    pub fn keep_closed(&mut self) {
        let there: BTreeSet<&str> = self
            .entries
            .get(&Section::Routes)
            .into_iter()
            .flatten()
            .filter(|route| route.body != DraftBody::LeftOut)
            .map(|route| route.name.as_str())
            .collect();
        let mut text = OPENING.to_owned();
        let empty = text.len();
        for route in self.closed.iter().filter(|route| there.contains(route.as_str())) {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "forbid(principal, action, resource == Route::\"{route}\");");
        }
        let policies = self.entries.entry(Section::Policies).or_default();
        policies.retain(|policy| policy.name != CLOSED);
        if text.len() > empty {
            policies.push(DraftEntry { name: CLOSED.to_owned(), body: DraftBody::Policy(text), remarks: Vec::new() });
        }
        if policies.is_empty() {
            self.entries.remove(&Section::Policies);
        }
    }

    /// All remarks, in the order of the resource file.
    pub fn all_remarks(&self) -> Vec<Remark> {
        let of_entries = self.entries.values().flatten().flat_map(|entry| &entry.remarks);
        self.remarks.iter().chain(of_entries).cloned().collect()
    }
}

/// A name that is not taken, as near as possible to what is wanted.
fn free_name(taken: &mut TakenNames, wanted: &str) -> String {
    let allowed = |letter: char| if letter.is_ascii_alphanumeric() || "._-+@".contains(letter) { letter } else { '-' };
    // Room for a number behind it.
    let plain: String = wanted.chars().map(allowed).take(Name::BYTES_MAX - 8).collect();
    let plain = plain.trim_matches(|letter: char| !letter.is_ascii_alphanumeric());
    let plain = if plain.is_empty() { "unnamed" } else { plain };
    let mut name = plain.to_owned();
    let mut number = taken.get(plain).copied().unwrap_or(2);
    while taken.contains_key(&name) {
        name = format!("{plain}-{number}");
        number += 1;
    }
    taken.insert(plain.to_owned(), number);
    taken.entry(name.clone()).or_insert(2);
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_free_and_valid() {
        let mut draft = Draft::new(ImportSource::Kong, "f");
        let mut name = |wanted: &str| draft.name(Section::Routes, wanted);
        assert_eq!(name("orders v1"), "orders-v1");
        assert_eq!(name("orders/v1"), "orders-v1-2");
        assert_eq!(name("_ü_"), "unnamed");
        assert!(Name::new(&name(&"x".repeat(500))).is_ok());
        assert!(Name::new(&name(&"x".repeat(500))).is_ok());
    }

    #[test]
    fn groups_do_not_become_one_role() {
        let mut draft = Draft::new(ImportSource::Kong, "f");
        assert_eq!(draft.role("a b"), "a-b");
        assert_eq!(draft.role("a-b"), "a-b-2");
        assert_eq!(draft.role("a b"), "a-b");
    }
}
