//! Decides which entry points become listeners: those without a usual public name, unless all routers have the same
//! ones. Their ports are in the static configuration, so the import chooses some.

use super::{WEB, WEB_SECURE, entry_points, is_internal, is_private, is_secure};
use crate::{draft::Draft, lookup::Lookup, remark::RemarkKind};
use resources::document::LISTENERS_MAX;
use std::collections::{BTreeMap, BTreeSet};

/// The port of the first listener.
const FIRST_PORT: u16 = 10_080;

/// The names of the listeners, by entry point and by whether its routers have TLS. A listener cannot serve both.
#[derive(Default)]
pub(super) struct EntryListeners(BTreeMap<(String, bool), String>);

impl EntryListeners {
    /// Adds the listeners to the draft.
    pub(super) fn put(draft: &mut Draft, routers: &[(&str, Lookup<'_>)]) -> Self {
        let served = || routers.iter().map(|(_, router)| *router).filter(|router| !is_internal(*router));
        let sets: BTreeSet<BTreeSet<String>> =
            served().map(|router| entry_points(router).into_iter().collect()).collect();
        let mut wanted = BTreeMap::new();
        for router in served().filter(|router| is_private(*router)) {
            for name in entry_points(router) {
                wanted.entry((name, is_secure(router))).or_insert(router.any_case("entryPoints").line());
            }
        }
        if sets.len() < 2 || wanted.len() > LISTENERS_MAX {
            return Self::default();
        }
        let mut listeners = BTreeMap::new();
        for (((entry, has_tls), line), port) in wanted.iter().zip(FIRST_PORT..) {
            let message = format!(
                "entry point {entry} becomes a listener that every node opens: give it the `port` and `tls` of the \
                 static configuration, and let only its clients reach it (docs/listeners.md)"
            );
            let suffix = if *has_tls && wanted.contains_key(&(entry.clone(), false)) { "-tls" } else { "" };
            let remark = draft.remark(RemarkKind::Changed, *line, message);
            let name = draft.put_listener(&format!("{entry}{suffix}"), port, *has_tls, remark);
            listeners.insert((entry.clone(), *has_tls), name);
        }
        Self(listeners)
    }

    /// The listeners that serve a router. `None` stands for the ports of the node's settings.
    pub(super) fn of(&self, router: Lookup<'_>) -> Vec<Option<String>> {
        let (names, has_tls) = (entry_points(router), is_secure(router));
        // A router that names no entry point is served on all.
        let own =
            self.0.iter().filter(|((entry, tls), _)| *tls == has_tls && (names.is_empty() || names.contains(entry)));
        let mut listeners: Vec<Option<String>> = own.map(|(_, name)| Some(name.clone())).collect();
        let is_public = |name: &String| WEB.contains(&name.as_str()) || WEB_SECURE.contains(&name.as_str());
        if names.is_empty() || listeners.is_empty() || names.iter().any(is_public) {
            listeners.insert(0, None);
        }
        listeners
    }

    /// Whether a router of a private entry point is served on the ports of the node's settings.
    pub(super) fn exposes(&self, router: Lookup<'_>) -> bool {
        is_private(router) && self.of(router).contains(&None)
    }
}
