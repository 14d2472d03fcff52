//! Teams: the territory in which an owner's operators may act. `plan/boundary.rs` keeps resources inside it.

use crate::{
    ResourceKind,
    document::as_texts,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    pattern::{HostPattern, PathPattern},
    read::{DocumentReader, Path},
    team::TeamTarget,
    tree::YamlNode,
};
use machine::{Name, resource::Kind};
use serde::Serialize;
use std::fmt;

/// The kinds of documents that a team's resources can refer to.
const SHARED_KINDS: [Kind; 6] = [Kind::Upstream, Kind::Limit, Kind::Issuer, Kind::Schema, Kind::Api, Kind::Listener];

pub(crate) const TEAM: FieldTable = FieldTable::new(
    "team",
    &[
        FieldSpec::new(
            "hosts",
            Is::List(&Is::Text),
            "Hosts on which the team has all paths, and for which it may have certificates. Wildcards as in routes.",
        ),
        FieldSpec::new(
            "prefixes",
            Is::List(&Is::Text),
            "A host and a path, such as `api.example.com/shop`. The team has this path and those below it.",
        ),
        FieldSpec::new(
            "targets",
            Is::List(&Is::Text),
            "The names, such as `*.shop.internal`, and the networks that its resources may make a node contact.",
        ),
        FieldSpec::new(
            "uses",
            Is::List(&Is::Text),
            "Upstreams, limits, issuers, schemas, APIs, listeners and secrets of others that it may refer to: `issuer/corp`.",
        ),
    ],
);

/// `{ hosts: [shop.example.com], targets: [10.1.0.0/16], uses: [issuer/corp] }`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct TeamDocument {
    /// The hosts on which the team has all paths.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub hosts: Vec<HostPattern>,
    /// The parts of other hosts that it has.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub prefixes: Vec<TeamPrefix>,
    /// What its resources may make a node contact.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub targets: Vec<TeamTarget>,
    /// What its resources may refer to besides its own.
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "as_texts")]
    pub uses: Vec<SharedItem>,
}

/// A path of a host, with all paths below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TeamPrefix {
    /// The host.
    pub host: HostPattern,
    /// Literal segments without a final slash. Empty for the whole host.
    pub path: String,
}

/// Something that a resource can refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharedItem {
    /// A document.
    Document(Kind, Name),
    /// A secret in the cluster.
    Secret(Name),
}

impl TeamDocument {
    /// The hosts and prefixes, each with its field.
    pub(crate) fn areas(&self) -> impl Iterator<Item = (String, TeamPrefix)> {
        let whole = |(index, host): (usize, &HostPattern)| {
            (format!("hosts[{index}]"), TeamPrefix { host: host.clone(), path: String::new() })
        };
        let prefixes = self.prefixes.iter().enumerate().map(|(index, it)| (format!("prefixes[{index}]"), it.clone()));
        self.hosts.iter().enumerate().map(whole).chain(prefixes)
    }

    /// Whether the team has every request that this host and path match.
    pub(crate) fn has_requests(&self, host: &HostPattern, path: &PathPattern) -> bool {
        self.has_host(host) || self.prefixes.iter().any(|it| it.host.covers(host) && it.has_path(path.shape()))
    }

    /// Whether the team has all paths of these hosts.
    pub(crate) fn has_host(&self, host: &HostPattern) -> bool {
        self.hosts.iter().any(|own| own.covers(host))
    }
}

impl TeamPrefix {
    /// Whether a request can be inside both.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        (self.host.covers(&other.host) || other.host.covers(&self.host))
            && (self.has_path(&other.path) || other.has_path(&self.path))
    }

    pub(crate) fn has_path(&self, path: &str) -> bool {
        path.strip_prefix(&self.path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let form = "write a host and a path, such as api.example.com/shop, and list a whole host under `hosts`";
        let (host, path) = text.split_once('/').ok_or(form)?;
        let path = format!("/{}", path.strip_suffix('/').unwrap_or(path));
        if host.is_empty() || host.ends_with(':') || path == "/" {
            return Err(form.to_owned());
        }
        if path.contains(['{', '}', '*']) {
            return Err("a prefix has no parameter or wildcard in its path: it includes all paths below it".to_owned());
        }
        PathPattern::new(&path)?;
        Ok(Self { host: HostPattern::new(host)?, path })
    }
}

impl fmt::Display for TeamPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.host, self.path)
    }
}

impl SharedItem {
    fn parse(text: &str) -> Result<Self, String> {
        let form = "write upstream, limit, issuer, schema, api, listener or secret, and a name: issuer/corp";
        let (kind, name) = text.split_once('/').ok_or(form)?;
        let name = Name::new(name).map_err(|error| error.to_string())?;
        match kind.parse() {
            Ok(ResourceKind::Document(kind)) if SHARED_KINDS.contains(&kind) => Ok(Self::Document(kind, name)),
            _ if kind == "secret" => Ok(Self::Secret(name)),
            _ => Err(form.to_owned()),
        }
    }
}

impl fmt::Display for SharedItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Document(kind, name) => write!(f, "{kind}/{name}"),
            Self::Secret(name) => write!(f, "secret/{name}"),
        }
    }
}

impl DocumentReader<'_> {
    pub(crate) fn team(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<TeamDocument> {
        let fields = self.fields(node, path, &TEAM)?;
        let before = self.places.len();
        let hosts = self.field(&fields, path, "hosts", |reader, node, path| reader.texts(node, path, HostPattern::new));
        let prefixes =
            self.field(&fields, path, "prefixes", |reader, node, path| reader.texts(node, path, TeamPrefix::parse));
        let targets =
            self.field(&fields, path, "targets", |reader, node, path| reader.texts(node, path, TeamTarget::parse));
        let uses = self.field(&fields, path, "uses", |reader, node, path| reader.texts(node, path, SharedItem::parse));
        (self.places.len() == before).then(|| TeamDocument {
            hosts: hosts.unwrap_or_default(),
            prefixes: prefixes.unwrap_or_default(),
            targets: targets.unwrap_or_default(),
            uses: uses.unwrap_or_default(),
        })
    }

    fn texts<T>(&mut self, node: &YamlNode, path: &Path<'_>, parse: fn(&str) -> Result<T, String>) -> Option<Vec<T>> {
        self.list(node, path, |reader, node, path| reader.parsed(node, path, parse))
    }
}
