//! A `proxy-rewrite` of a consumer that only sets literal headers. Each value becomes an attribute of the consumer, and
//! routes set the header from that attribute.

use super::{consumer::CREDENTIALS, is_enabled, plugins_of};
use crate::{
    budget::ITEM_BYTES,
    draft::{Draft, HeaderDraft, RouteDraft},
    header,
    lookup::Lookup,
    ordered::is_reserved_header,
    plugin::PluginUse,
    remark::RemarkKind,
};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const REWRITE: &str = "proxy-rewrite";
/// Maximum headers of all consumers. Every authenticated route gets a rule for each.
const HEADERS_MAX: usize = 16;
/// Maximum bytes of a header's name, which becomes part of an attribute's name.
const NAME_BYTES_MAX: usize = 48;
/// Beginnings of the headers for which authenticated routes have rules of their own.
const OF_ROUTES: [&str; 5] = ["x-consumer-", "x-credential-", "x-anonymous-", "x-authenticated-", "x-real-ip"];

/// The headers that consumers set.
pub struct ConsumerHeaders {
    /// Each header's name, by the name of its attribute.
    names: BTreeMap<String, String>,
    /// The consumers that set any, by their names in the source.
    owners: BTreeSet<String>,
    /// Whether a global rule has the plugin too. Its values would have to apply to the other consumers.
    has_global: bool,
}

impl ConsumerHeaders {
    pub fn new(root: Lookup<'_>) -> Self {
        let mut global = root.lenient().get("global_rules").maps().into_iter().flat_map(plugins_of);
        Self { names: BTreeMap::new(), owners: BTreeSet::new(), has_global: global.any(|(name, _)| name == REWRITE) }
    }

    /// Adds a consumer's headers to its attributes. Returns whether they are all that its plugin does.
    pub fn read(&mut self, name: &str, consumer: Lookup<'_>, attributes: &mut Map<String, Value>) -> bool {
        let config = consumer.lenient().get("plugins").get(REWRITE);
        let headers = literal_headers(config).filter(|_| !self.has_global && is_enabled(&(REWRITE, config)));
        let Some(headers) = headers else { return false };
        let new = headers.iter().filter(|(header, _)| !self.names.contains_key(&attribute(header))).count();
        if self.names.len() + new > HEADERS_MAX {
            return false;
        }
        for (header, value) in headers {
            self.names.entry(attribute(header)).or_insert_with(|| header.to_owned());
            attributes.insert(attribute(header), json!(value));
        }
        self.owners.insert(name.to_owned());
        true
    }

    /// Sets the headers on a route with these plugins. It precedes the plugins, because some of them read the headers.
    pub fn apply(&self, draft: &mut Draft, plugins: &[&PluginUse<'_>], route: &mut RouteDraft) {
        let names_consumer = |name: &str| name == "multi-auth" || CREDENTIALS.contains(&name);
        if self.names.is_empty() || !plugins.iter().any(|plugin| names_consumer(&plugin.name)) {
            return;
        }
        if let Some(own) = plugins.iter().find(|plugin| plugin.name == REWRITE) {
            let text = "the headers of consumers are not set here, because APISIX ran this plugin instead of theirs";
            return own.remark_once(draft, route, RemarkKind::Changed, text);
        }
        draft.budget.spend(self.names.len(), ITEM_BYTES);
        for (attribute, header) in &self.names {
            route.request_headers.set(header, HeaderDraft::From(format!("attribute:{attribute}")));
            let message = format!(
                "header {header} comes from the consumer's attribute `{attribute}`: callers without that attribute can no \
                 longer send it themselves"
            );
            draft.remark_once(draft.remark(RemarkKind::Changed, route.line, message));
        }
    }

    /// Reports an anonymous consumer that set headers. Guests have no attributes.
    pub fn report_guests(&self, draft: &Draft, route: &mut RouteDraft) {
        if let Some((name, line)) = route.guest_consumer.as_ref().filter(|(name, _)| self.owners.contains(name)) {
            let message = format!("guests do not get the headers of consumer {name}: let the upstream assume them");
            route.remarks.push(draft.remark(RemarkKind::Exposed, *line, message));
        }
    }
}

/// The headers that a plugin sets. `None` if it does anything else, or if an attribute cannot hold a value.
fn literal_headers(config: Lookup<'_>) -> Option<Vec<(&str, String)>> {
    let has_only = |node: Lookup<'_>, key: &str| node.is_map() && node.all_entries().all(|(name, _)| name == key);
    let headers = Some(config.get("headers")).filter(|headers| headers.is_map() && has_only(config, "headers"))?;
    let headers = if has_only(headers, "set") && headers.get("set").is_map() { headers.get("set") } else { headers };
    headers.all_entries().map(|(name, value)| Some((name, value.text().filter(|value| fits(name, value))?))).collect()
}

/// Whether a header arrives unchanged. The gateway percent-encodes some characters of an attribute, and `$` begins a
/// variable of APISIX.
fn fits(name: &str, value: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !is_reserved_header(&lower)
        && !OF_ROUTES.iter().any(|begin| lower.starts_with(begin))
        && (1..=machine::cap::LABEL_BYTES_MAX).contains(&value.len())
        && value.trim() == value
        && value.bytes().all(|byte| matches!(byte, b' '..=b'~') && !b"%${".contains(&byte))
        && header::to_set(name, value, false).is_ok()
}

fn attribute(header: &str) -> String {
    format!("header_{}", header.to_ascii_lowercase().replace('-', "_"))
}
