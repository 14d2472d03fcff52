//! Listeners: further ports on which every node accepts requests, and the lists that bind routes and certificates to
//! them. The gateway opens the ports.

use crate::{
    document::as_texts,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    pattern::HostPattern,
    read::{DocumentReader, Path},
    tree::YamlNode,
};
use machine::Name;
use serde::{Serialize, Serializer};
use std::{collections::BTreeMap, fmt};

/// Maximum listeners of a cluster. Each takes a file descriptor for every worker.
pub const LISTENERS_MAX: usize = 256;
/// Maximum `hosts` of a listener, and certificates of each. A request may be compared with all of them.
const HOSTS_MAX: usize = 64;
/// Stands for the ports of a node's settings.
pub(crate) const DEFAULT_NAME: &str = "default";

pub(crate) const LISTENER: FieldTable = FieldTable::new(
    "listener",
    &[
        FieldSpec::new("port", Is::Integer(1, u16::MAX as u64), "The TCP port that every node opens.").required(),
        FieldSpec::new("tls", Is::Switch, "Whether clients connect with TLS.").or("`false`"),
        FieldSpec::new(
            "client_ca",
            Is::Pem,
            "PEM certificates of CAs. Each client needs a certificate from one of them.",
        )
        .or("the node's setting"),
        FieldSpec::new(
            "hosts",
            Is::Map(&Is::List(&Is::Name)),
            "At most 64 hosts that [share no connection](listeners.md#separate-hosts), each with its own certificates.",
        ),
    ],
);

pub(crate) const LISTENERS_FIELD: FieldSpec = FieldSpec::new(
    "listeners",
    Is::List(&Is::Name),
    "The only listeners that serve it. `default` stands for the ports of the node's settings.",
)
.or("`[default]`");

/// `{ port: 10443, tls: true }`
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ListenerDocument {
    /// The TCP port; never 0.
    pub port: u16,
    /// Whether clients connect with TLS.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
    /// PEM certificates of the CAs of which each client needs a certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<String>,
    /// The hosts that share no connection, each with the certificates that it prefers.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub hosts: BTreeMap<ListenerHost, Vec<Name>>,
}

/// A key of a listener's `hosts`: a pattern, or `*` for all other hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenerHost(Option<HostPattern>);

impl ListenerHost {
    /// How specific it is for a name in lower case: the highest wins. `None` if it does not match.
    #[must_use]
    pub fn specificity(&self, name: &str) -> Option<usize> {
        match &self.0 {
            None => Some(0),
            Some(HostPattern::Exact(own)) => (own == name).then_some(usize::MAX),
            Some(HostPattern::Below(domain)) => {
                name.strip_suffix(domain.as_str())?.ends_with('.').then_some(domain.len())
            }
        }
    }
}

impl fmt::Display for ListenerHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(pattern) => pattern.fmt(f),
            None => f.write_str("*"),
        }
    }
}

impl Serialize for ListenerHost {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Where a request arrives: on a listener of the resources, or on one of the ports of the node's settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListenerName(Option<Name>);

/// The listeners that serve a route or a certificate; at least one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerList(
    /// Empty for only the default, so that both spellings give one document.
    Vec<ListenerName>,
);

static ONLY_DEFAULT: [ListenerName; 1] = [ListenerName(None)];

impl ListenerName {
    /// The ports of the node's settings.
    #[must_use]
    pub const fn of_settings() -> &'static Self {
        let [name] = &ONLY_DEFAULT;
        name
    }

    /// The listener of this name, which may be `default`.
    #[must_use]
    pub fn new(name: Name) -> Self {
        Self(Some(name).filter(|name| name.as_str() != DEFAULT_NAME))
    }

    /// The name of its document. `None` for the ports of the node's settings.
    #[inline]
    #[must_use]
    pub const fn document(&self) -> Option<&Name> {
        self.0.as_ref()
    }

    /// Words that follow a request in a message: ` on the listener shop`, or nothing for the default.
    #[must_use]
    pub fn suffix(&self) -> String {
        self.0.as_ref().map(|name| format!(" on the listener {name}")).unwrap_or_default()
    }
}

impl fmt::Display for ListenerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.as_ref().map_or(DEFAULT_NAME, Name::as_str))
    }
}

impl ListenerList {
    /// The listeners, in the order in which they were written.
    #[must_use]
    pub fn all(&self) -> &[ListenerName] {
        if self.0.is_empty() { &ONLY_DEFAULT } else { &self.0 }
    }

    /// Whether only the ports of the node's settings are listed.
    #[must_use]
    pub const fn is_default(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the listener is listed.
    #[must_use]
    pub fn has(&self, listener: &ListenerName) -> bool {
        self.all().contains(listener)
    }

    /// The listeners that are in both lists.
    pub fn shared_with<'l>(&'l self, other: &'l Self) -> impl Iterator<Item = &'l ListenerName> {
        self.all().iter().filter(|listener| other.has(listener))
    }

    /// The documents that the list refers to, each with its field.
    pub(crate) fn documents(&self) -> impl Iterator<Item = (String, &Name)> {
        let named = self.0.iter().enumerate().filter_map(|(index, listener)| Some((index, listener.document()?)));
        named.map(|(index, name)| (format!("listeners[{index}]"), name))
    }
}

impl Serialize for ListenerList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        as_texts(self.all(), serializer)
    }
}

impl DocumentReader<'_> {
    pub(crate) fn listener(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<ListenerDocument> {
        let fields = self.fields(node, path, &LISTENER)?;
        let before = self.places.len();
        let port = self.required(&fields, node, path, "port", |reader, node, path| {
            let port = u16::try_from(reader.integer(node, path)?).ok().filter(|port| *port > 0);
            if port.is_none() {
                reader.wrong(node.position, path, "must be a port, from 1 to 65535");
            }
            port
        });
        let tls = self.field(&fields, path, "tls", Self::switch).unwrap_or_default();
        let client_ca = self.field(&fields, path, "client_ca", Self::certificates);
        let hosts = self.field(&fields, path, "hosts", Self::listener_hosts).unwrap_or_default();
        for field in ["client_ca", "hosts"].into_iter().filter(|_| !tls) {
            if let Some(node) = fields.get(field) {
                self.wrong(node.position, &Path::Key(path, field), "has no effect without `tls: true`");
            }
        }
        (self.places.len() == before).then_some(ListenerDocument { port: port?, tls, client_ca, hosts })
    }

    fn listener_hosts(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<BTreeMap<ListenerHost, Vec<Name>>> {
        let (entries, mut hosts) = (self.entries(node, path)?, BTreeMap::new());
        if entries.len() > HOSTS_MAX {
            self.wrong(node.position, path, format!("too many hosts: {} (maximum {HOSTS_MAX})", entries.len()));
            return None;
        }
        for entry in entries {
            let path = Path::Key(path, &entry.key);
            let certificates = self.list(&entry.value, &path, Self::name).unwrap_or_default();
            let problem = match (entry.key != "*").then(|| HostPattern::new(&entry.key)).transpose() {
                Err(problem) => problem,
                Ok(_) if certificates.len() > HOSTS_MAX => format!("too many certificates (maximum {HOSTS_MAX})"),
                Ok(pattern) => match hosts.insert(ListenerHost(pattern), certificates) {
                    Some(_) => "duplicate host".to_owned(),
                    None => continue,
                },
            };
            self.wrong(entry.key_position, &path, problem);
        }
        Some(hosts)
    }

    pub(crate) fn listener_list(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<ListenerList> {
        let before = self.places.len();
        let names = self.list(node, path, Self::name)?;
        self.reject_duplicates(node, path, &names, |name| format!("the listener {name:?}"));
        if names.is_empty() && self.places.len() == before {
            self.wrong(node.position, path, "the list is empty: name a listener, or leave the field out");
        } else if names.len() > LISTENERS_MAX + 1 {
            self.wrong(node.position, path, format!("too many listeners: {} (maximum {LISTENERS_MAX})", names.len()));
        }
        let listeners = Vec::from_iter(names.into_iter().map(ListenerName::new));
        Some(if listeners == ONLY_DEFAULT { ListenerList::default() } else { ListenerList(listeners) })
    }
}
