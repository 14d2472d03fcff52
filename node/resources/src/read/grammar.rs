//! The grammar of resources: the fields and their allowed values. Resource files and stored documents share it, so a
//! document from a newer release is rejected at the field that this release does not know. References between resources
//! are not resolved here.

use super::{DocumentReader, Fields, POLICY_TEXT, Path};
use crate::{
    ResourceKind,
    compile::CHECKED_BYTES_MAX,
    document::{
        Authenticate, BodyForm, Defaults, Method, OnRevoke, PolicyMode, Priority, RequestDescription,
        RequestValidation, Resource, Route, UnusualCallers, WhenIsolated,
    },
    pattern::{HostPattern, PathPattern},
    tree::{TreeEntry, Value, YamlNode},
};
use machine::{Name, cap, consumer::ConsumerSpec, resource::Kind};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::BitOr,
    sync::Arc,
};
use strict_http::path::ambiguity::Ambiguities;
use units::Span;
use validation::CompileBudget;

/// Maximum limits per route. All or none of them admit a request, in one log entry.
const ROUTE_LIMITS_MAX: usize = cap::PARTS_PER_WANT_MAX;
/// The longest configurable wait for an allowance. Beyond it, rejecting the request is better.
const ALLOWANCE_WAIT_MAX: Span = Span::from_ms(10_000);
/// Upper bound for `isolated_max`: a year. Leaving the field out means no bound.
const ISOLATED_MAX: Span = Span::from_ms(365 * 24 * 3_600_000);

impl DocumentReader<'_> {
    /// Reads a whole file.
    pub fn file(&mut self, root: &YamlNode) -> Vec<(ResourceKind, Name, Resource)> {
        let mut resources = Vec::new();
        let sections = std::iter::once(ResourceKind::Consumer).chain(Kind::ALL.map(ResourceKind::Document));
        let known: Vec<&str> = sections.clone().map(ResourceKind::section).collect();
        let Some(fields) = self.fields(root, &Path::Root, &known) else { return resources };
        for resource_kind in sections {
            let Some(node) = fields.get(resource_kind.section()) else { continue };
            let path = Path::Key(&Path::Root, resource_kind.section());
            self.note(node.position, &path);
            match resource_kind {
                ResourceKind::Document(Kind::Defaults) => {
                    if let (Some(defaults), Ok(name)) = (self.defaults(node, &path), Name::new("defaults")) {
                        resources.push((resource_kind, name, Resource::Defaults(defaults)));
                    }
                }
                _ => self.section(resource_kind, node, &path, &mut resources),
            }
        }
        resources
    }

    fn section(
        &mut self,
        resource_kind: ResourceKind,
        node: &YamlNode,
        path: &Path<'_>,
        resources: &mut Vec<(ResourceKind, Name, Resource)>,
    ) {
        let Some(entries) = self.entries(node, path) else { return };
        for entry in entries {
            let path = Path::Key(path, &entry.key);
            self.note(entry.key_position, &path);
            let Ok(name) = Name::new(&entry.key) else {
                self.wrong(entry.key_position, &path, machine::name::InvalidName.to_string());
                continue;
            };
            if let Some(resource) = self.resource(resource_kind, &entry.value, &path) {
                resources.push((resource_kind, name, resource));
            }
        }
    }

    /// Reads one resource, from a file or a stored document.
    pub fn resource(&mut self, resource_kind: ResourceKind, node: &YamlNode, path: &Path<'_>) -> Option<Resource> {
        match resource_kind {
            ResourceKind::Consumer => self.consumer(node, path).map(Resource::Consumer),
            ResourceKind::Document(Kind::Defaults) => self.defaults(node, path).map(Resource::Defaults),
            ResourceKind::Document(Kind::Upstream) => self.upstream(node, path).map(Resource::Upstream),
            ResourceKind::Document(Kind::Route) => self.route(node, path).map(|route| Resource::Route(Box::new(route))),
            ResourceKind::Document(Kind::Policy) => {
                let text = self.text(node, path)?;
                // Errors in a policy are positioned relative to its text.
                self.note(node.position, &Path::Key(path, POLICY_TEXT));
                // Trim the end, so that `|` and `|-` give the same policy.
                Some(Resource::Policy(Arc::from(text.trim_end())))
            }
            ResourceKind::Document(Kind::Limit) => self.limit(node, path).map(Resource::Limit),
            ResourceKind::Document(Kind::Issuer) => self.issuer(node, path).map(Resource::Issuer),
            ResourceKind::Document(Kind::Suspension) => self.suspension(node, path).map(Resource::Suspension),
            ResourceKind::Document(Kind::Certificate) => self.certificate(node, path).map(Resource::Certificate),
            ResourceKind::Document(Kind::Schema) => {
                self.description(node, path, CompileBudget::check_schema).map(Resource::Schema)
            }
            ResourceKind::Document(Kind::Api) => {
                self.description(node, path, CompileBudget::check_requests).map(Resource::Api)
            }
        }
    }

    fn defaults(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Defaults> {
        let known = [
            "when_isolated",
            "isolated_max",
            "body_bytes_max",
            "response_timeout",
            "allowance_wait",
            "on_revoke",
            "key_headers",
            "unusual_callers",
        ];
        let fields = self.fields(node, path, &known)?;
        let before = self.places.len();
        let defaults = Defaults {
            when_isolated: self.when_isolated(&fields, path),
            isolated_max: self.isolated_max(&fields, path),
            key_headers: self.field(&fields, path, "key_headers", Self::key_headers).unwrap_or_default(),
            on_revoke: self.on_revoke(&fields, path),
            body_bytes_max: self.field(&fields, path, "body_bytes_max", Self::bytes),
            response_timeout: self.field(&fields, path, "response_timeout", Self::timeout),
            allowance_wait: self.field(&fields, path, "allowance_wait", |reader, node, path| {
                reader.span(node, path, Span::default(), ALLOWANCE_WAIT_MAX)
            }),
            unusual_callers: self.field(&fields, path, "unusual_callers", |reader, node, path| {
                reader.one_of(node, path, &[("report", UnusualCallers::Report)])
            }),
        };
        (self.places.len() == before).then_some(defaults)
    }

    fn consumer(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<ConsumerSpec> {
        let before = self.places.len();
        let mut spec =
            ConsumerSpec { roles: BTreeSet::new(), attributes: BTreeMap::new(), certificates: BTreeSet::new() };
        for entry in self.entries(node, path)? {
            let path = Path::Key(path, &entry.key);
            self.note(entry.key_position, &path);
            if entry.key == "roles" {
                let roles = self.list(&entry.value, &path, Self::name).unwrap_or_default();
                let count = roles.len();
                spec.roles = roles.into_iter().collect();
                if spec.roles.len() < count {
                    self.wrong(entry.value.position, &path, "a role is there twice");
                }
            } else if entry.key == "certificates" {
                let listed =
                    self.list(&entry.value, &path, |reader, node, path| reader.parsed(node, path, certificate));
                let listed = listed.unwrap_or_default();
                self.reject_duplicates(&entry.value, &path, &listed, |name| format!("{name:?}"));
                spec.certificates = listed.into_iter().collect();
            } else if let Some((name, value)) = self.attribute(entry, &path) {
                spec.attributes.insert(name, value);
            }
        }
        let counts = [
            ("roles", spec.roles.len()),
            ("attributes", spec.attributes.len()),
            ("certificates", spec.certificates.len()),
        ];
        for (what, count) in counts {
            if count > cap::LABELS_MAX {
                self.wrong(
                    node.position,
                    path,
                    format!("{count} {what} are too many: the most is {}", cap::LABELS_MAX),
                );
            }
        }
        (self.places.len() == before).then_some(spec)
    }

    fn route(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Route> {
        let known = [
            "hosts",
            "paths",
            "methods",
            "paths_may_hold",
            "upstream",
            "split",
            "split_by",
            "split_return",
            "respond",
            "redirect",
            "exchange",
            "key_set",
            "mirror",
            "rewrite",
            "headers",
            "mask",
            "cache",
            "cors",
            "deprecated",
            "validate",
            "firewall",
            "authenticate",
            "key_headers",
            "policies",
            "attributes",
            "when_isolated",
            "isolated_max",
            "on_revoke",
            "body_bytes_max",
            "response_timeout",
            "limits",
            "cost",
            "limit_messages",
            "translate",
            "priority",
        ];
        let fields = self.fields(node, path, &known)?;
        let before = self.places.len();
        let hosts = self.field(&fields, path, "hosts", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, HostPattern::new))
        });
        let paths = self.required(&fields, node, path, "paths", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, PathPattern::new))
        });
        let methods = self.field(&fields, path, "methods", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, method))
        });
        for (key, empty) in [
            ("hosts", hosts.as_ref().is_some_and(Vec::is_empty)),
            ("paths", paths.as_ref().is_some_and(Vec::is_empty)),
            ("methods", methods.as_ref().is_some_and(Vec::is_empty)),
        ] {
            if empty && self.places.len() == before {
                let position = fields.get(key).map_or(node.position, |node| node.position);
                self.wrong(position, &Path::Key(path, key), "the list is empty, so no request would match this route");
            }
        }
        let places = (hosts.as_deref().unwrap_or_default(), paths.as_deref().unwrap_or_default());
        let destination = self.destination(&fields, node, path, places);
        let rewrite = self.field(&fields, path, "rewrite", |reader, node, path| {
            reader.rewrite(node, path, paths.as_deref().unwrap_or_default())
        });
        let cors = self.field(&fields, path, "cors", |reader, node, path| {
            reader.cors(node, path, methods.as_deref().unwrap_or_default())
        });
        let route = Route {
            hosts: hosts.unwrap_or_default(),
            paths: paths.unwrap_or_default(),
            methods: methods.unwrap_or_default(),
            paths_may_hold: self.field(&fields, path, "paths_may_hold", Self::ambiguities).unwrap_or_default(),
            authenticate: self.field(&fields, path, "authenticate", Self::authenticate).unwrap_or_default(),
            key_headers: self.field(&fields, path, "key_headers", Self::key_headers).unwrap_or_default(),
            policies: self.field(&fields, path, "policies", Self::policy_mode).unwrap_or_default(),
            attributes: self.field(&fields, path, "attributes", Self::attributes).unwrap_or_default(),
            limits: self.field(&fields, path, "limits", Self::route_limits).unwrap_or_default(),
            cost: self.field(&fields, path, "cost", Self::cost).unwrap_or_default(),
            limit_messages: self.field(&fields, path, "limit_messages", Self::switch).unwrap_or_default(),
            translate: self
                .field(&fields, path, "translate", |reader, node, path| reader.one_of(node, path, &BodyForm::NAMED)),
            when_isolated: self.when_isolated(&fields, path),
            isolated_max: self.isolated_max(&fields, path),
            on_revoke: self.on_revoke(&fields, path),
            body_bytes_max: self.field(&fields, path, "body_bytes_max", Self::bytes),
            response_timeout: self.field(&fields, path, "response_timeout", Self::timeout),
            priority: self
                .field(&fields, path, "priority", |reader, node, path| reader.one_of(node, path, &Priority::NAMED))
                .unwrap_or_default(),
            split_by: self.split_by(&fields, path),
            split_return: self.split_return(&fields, path, destination.as_ref()),
            mirror: self.field(&fields, path, "mirror", Self::mirror),
            rewrite,
            headers: self.field(&fields, path, "headers", Self::header_rules).unwrap_or_default(),
            mask: self.field(&fields, path, "mask", Self::masks).unwrap_or_default(),
            cache: self.field(&fields, path, "cache", Self::cache),
            cors,
            deprecated: self.field(&fields, path, "deprecated", Self::deprecated),
            validate: self.field(&fields, path, "validate", Self::request_validation),
            firewall: self.field(&fields, path, "firewall", Self::request_firewall),
            destination: destination?,
        };
        self.check_cost(&route, fields.get("cost").unwrap_or(node), path);
        if route.limit_messages && (route.limits.is_empty() || !route.cost.told().is_empty()) {
            let message = match route.limits.as_slice() {
                [] => "the route has no limits to count messages against",
                _ => "a message costs the same as a request, so `cost` must be a fixed number",
            };
            let position = fields.get("limit_messages").map_or(node.position, |node| node.position);
            self.wrong(position, &Path::Key(path, "limit_messages"), message);
        }
        let is_checked = |validate: &RequestValidation| matches!(validate.description, RequestDescription::Body(_));
        if let Some(most) = route.body_bytes_max.filter(|most| *most > CHECKED_BYTES_MAX)
            && (route.firewall.is_some() || route.validate.as_ref().is_some_and(is_checked))
        {
            let message =
                format!("a checked body is buffered in full: {most} bytes exceed the maximum of {CHECKED_BYTES_MAX}");
            let position = fields.get("body_bytes_max").map_or(node.position, |node| node.position);
            self.wrong(position, &Path::Key(path, "body_bytes_max"), message);
        }
        (self.places.len() == before).then_some(route)
    }

    fn ambiguities(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Ambiguities> {
        let list =
            self.list(node, path, |reader, node, path| reader.one_of(node, path, Ambiguities::NAMED.as_slice()))?;
        Some(list.into_iter().fold(Ambiguities::default(), BitOr::bitor))
    }

    fn authenticate(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Authenticate> {
        if matches!(node.value, Value::Map(_)) {
            return Some(Authenticate::by(vec![self.all_of(node, path)?]));
        }
        // `None` for `none`.
        let methods = self.list(node, path, |reader, node, path| match &node.value {
            Value::Map(_) => reader.all_of(node, path).map(Some),
            Value::Text(text) if text == "none" => Some(None),
            _ => reader.parsed(node, path, Method::parse).map(Some),
        })?;
        self.reject_duplicates(node, path, &methods, |method| match method {
            Some(method) => method.to_string(),
            None => "none".to_owned(),
        });
        match methods.as_slice() {
            [None] => return Some(Authenticate::by(Vec::new())),
            [] => self.wrong(node.position, path, "the list is empty: name a method, or [none] for an open route"),
            _ if methods.contains(&None) => {
                self.wrong(node.position, path, "none must be the only entry: it admits every caller")
            }
            _ => {}
        }
        Some(Authenticate::by(methods.into_iter().flatten().collect()))
    }

    /// `{ all: [client_certificate, token] }`
    fn all_of(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Method> {
        let fields = self.fields(node, path, &["all"])?;
        let methods = self.required(&fields, node, path, "all", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, Method::parse))
        })?;
        // Only one method may use headers, because keys and tokens can share the same header.
        let in_headers = methods.iter().filter(|method| **method != Method::ClientCertificate).count();
        if methods.len() != 2 || in_headers != 1 {
            let wanted = "all takes client_certificate and one other method: { all: [client_certificate, token] }";
            self.wrong(node.position, path, wanted);
            return None;
        }
        Some(Method::All(methods))
    }

    pub(super) fn switch(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<bool> {
        if let Value::Bool(value) = node.value {
            return Some(value);
        }
        self.wrong(node.position, path, format!("must be true or false, not {}", node.value.describe()));
        None
    }

    fn policy_mode(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<PolicyMode> {
        // YAML 1.1 reads `off` as false, YAML 1.2 as text.
        match &node.value {
            Value::Bool(false) => Some(PolicyMode::Off),
            Value::Bool(true) => Some(PolicyMode::On),
            Value::Text(text) if text == "off" => Some(PolicyMode::Off),
            Value::Text(text) if text == "on" => Some(PolicyMode::On),
            other => {
                self.wrong(node.position, path, format!("must be off or on, not {}", other.describe()));
                None
            }
        }
    }

    fn isolated_max(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> Option<Span> {
        self.field(fields, path, "isolated_max", |reader, node, path| {
            reader.span(node, path, Span::from_ms(1_000), ISOLATED_MAX)
        })
    }

    fn when_isolated(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> Option<WhenIsolated> {
        self.field(fields, path, "when_isolated", |reader, node, path| {
            reader.one_of(node, path, &[("deny", WhenIsolated::Deny), ("serve", WhenIsolated::Serve)])
        })
    }

    fn on_revoke(&mut self, fields: &Fields<'_>, path: &Path<'_>) -> Option<OnRevoke> {
        self.field(fields, path, "on_revoke", |reader, node, path| {
            reader.one_of(node, path, &[("cut", OnRevoke::Cut), ("finish", OnRevoke::Finish)])
        })
    }

    fn route_limits(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<Name>> {
        let limits = self.list(node, path, Self::name)?;
        self.reject_duplicates(node, path, &limits, |name| format!("the limit {name:?}"));
        if limits.len() > ROUTE_LIMITS_MAX {
            let count = limits.len();
            self.wrong(node.position, path, format!("{count} limits are too many: the most is {ROUTE_LIMITS_MAX}"));
        }
        Some(limits)
    }

    fn attributes(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<BTreeMap<Name, String>> {
        let mut attributes = BTreeMap::new();
        for entry in self.entries(node, path)? {
            if let Some((name, value)) = self.attribute(entry, &Path::Key(path, &entry.key)) {
                attributes.insert(name, value);
            }
        }
        if attributes.len() > cap::LABELS_MAX {
            self.wrong(node.position, path, format!("the most is {} attributes", cap::LABELS_MAX));
        }
        Some(attributes)
    }

    fn attribute(&mut self, entry: &TreeEntry, path: &Path<'_>) -> Option<(Name, String)> {
        let Ok(name) = Name::new(&entry.key) else {
            self.wrong(entry.key_position, path, machine::name::InvalidName.to_string());
            return None;
        };
        let value = self.text(&entry.value, path)?;
        if value.len() > cap::LABEL_BYTES_MAX {
            self.wrong(entry.value.position, path, format!("an attribute has at most {} bytes", cap::LABEL_BYTES_MAX));
            return None;
        }
        Some((name, value.to_owned()))
    }

    pub(super) fn certificates(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<String> {
        self.parsed(node, path, |text| {
            let mut count = 0;
            for certificate in CertificateDer::pem_slice_iter(text.as_bytes()) {
                let is_fine = certificate.ok().is_some_and(|der| rustls::RootCertStore::empty().add(der).is_ok());
                if !is_fine {
                    return Err("holds something that is not a CA certificate".to_owned());
                }
                count += 1;
            }
            if text.contains("PRIVATE KEY") {
                return Err("holds a private key: only certificates belong here".to_owned());
            }
            if count == 0 { Err("holds no PEM certificate".to_owned()) } else { Ok(text.to_owned()) }
        })
    }
}

/// Normalizes a consumer's certificate name to the form used for lookups.
fn certificate(text: &str) -> Result<String, String> {
    let wrong = || format!("{text:?} names no certificate: write uri:…, dns:…, email:…, cn:… or sha256:…");
    let (kind, name) = text.split_once(':').ok_or_else(wrong)?;
    if name.is_empty() || name.len() > cap::LABEL_BYTES_MAX - "sha256:".len() {
        return Err(wrong());
    }
    match kind {
        "dns" if name.contains('*') => Err(format!("{text:?}: the name must be whole, without *")),
        "dns" => Ok(text.to_ascii_lowercase()),
        "uri" | "email" | "cn" => Ok(text.to_owned()),
        "sha256" => {
            // openssl writes it with colons and in capitals.
            let digits = name.replace(':', "").to_ascii_lowercase();
            let is_whole = digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
            if is_whole {
                Ok(format!("sha256:{digits}"))
            } else {
                Err(format!("{text:?}: SHA-256 has 64 hexadecimal digits"))
            }
        }
        _ => Err(wrong()),
    }
}

pub(super) fn method(text: &str) -> Result<http::Method, String> {
    let wrong = || format!("{text:?} is not a method: write GET, POST, … in capitals");
    if !text.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'-' || byte == b'_') || text.len() > 32 {
        return Err(wrong());
    }
    if text == "CONNECT" {
        return Err("CONNECT asks for a tunnel, which this gateway does not make".to_owned());
    }
    http::Method::from_bytes(text.as_bytes()).map_err(|_| wrong())
}
