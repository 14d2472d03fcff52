//! The addresses that operators report for upstreams. While its term lasts, a set replaces the `targets` of its upstream.
//!
//! An address that refuses a connection may have lost its server, and another server may get it next. So this node withholds
//! it until a later report confirms it. No probe can do that, because the other server would pass it.

use machine::{
    Name, Registry, Wall,
    address_set::{AddressSet, AddressSets},
    cap::ADDRESS_TERM_MS,
};
use resources::compile::{CompiledTarget, CompiledUpstream};
use std::{
    hash::{BuildHasher, RandomState},
    sync::{Arc, LazyLock},
};

/// Chooses this node's part of a set that exceeds an upstream's maximum of servers. Other nodes choose other parts.
static OWN_ORDER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A set whose last report is this old is overdue. A report confirms an address if it is this much later than the failure,
/// because a reporter needs time to notice that it is cut off.
const OVERDUE_MS: u64 = ADDRESS_TERM_MS / 2;
/// How long a new upstream waits for its first set before it looks up its `dns://` and `srv://` names. These may not exist
/// yet, and a name server would still have the denial in its cache when the term ends.
const FIRST_REPORT_WAIT_US: u64 = 1_000_000;

/// The sets that may be used at one moment.
#[derive(Clone, Default)]
pub(crate) struct ReportedAddresses {
    all: AddressSets,
    /// The operators whose term has not ended.
    current: Vec<Name>,
    now: Wall,
    /// The same moment on the boot clock.
    now_us: u64,
}

/// What this node makes of the reports for one upstream.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct ReportedServers {
    /// The set, if it replaces the document's targets.
    pub set: Option<Arc<AddressSet>>,
    /// The targets that get no requests, each with the time of its failed connection.
    withheld: Vec<(Arc<str>, u64)>,
    /// Until when the first set is awaited.
    awaited_until_us: Option<u64>,
}

impl ReportedAddresses {
    /// `now` includes a step of the clock that the cluster has not followed yet, so no set outlasts a downtime.
    pub(crate) fn of(registry: &Registry, now: Wall, now_us: u64) -> Self {
        let current = registry.addresses.terms.iter().filter(|(_, term)| now < term.until);
        let current = current.map(|(operator, _)| operator.clone()).collect();
        Self { all: registry.addresses.clone(), current, now, now_us }
    }

    /// Whether it is certain that both have the same usable sets.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.current == other.current && (self.current.is_empty() || self.all.sets.ptr_eq(&other.all.sets))
    }

    /// Whether a term can end.
    pub(crate) const fn has_terms(&self) -> bool {
        !self.current.is_empty()
    }

    /// `before` is `None` for a new upstream. `failed` has the targets that a connection has failed to, and when.
    pub(super) fn servers_of(
        &self,
        upstream: &CompiledUpstream,
        before: Option<&ReportedServers>,
        failed: impl Iterator<Item = (Arc<str>, u64)>,
    ) -> ReportedServers {
        let Some(addresses) = &upstream.addresses else { return ReportedServers::default() };
        let Some((set, age_ms)) = self.set_of(&upstream.name, &addresses.source.operator) else {
            let first = (!upstream.names.is_empty()).then(|| self.now_us.saturating_add(FIRST_REPORT_WAIT_US));
            let until_us = before.map_or(first, |before| before.awaited_until_us);
            let awaited_until_us = until_us.filter(|until_us| self.now_us < *until_us);
            return ReportedServers { awaited_until_us, ..ReportedServers::default() };
        };
        let mut withheld = before.map(|before| before.withheld.clone()).unwrap_or_default();
        if before.is_some_and(|before| before.set.is_some()) {
            withheld.extend(failed);
        }
        withheld.retain(|(_, failed_us)| self.now_us.saturating_sub(*failed_us) / 1000 < age_ms + OVERDUE_MS);
        let mut servers = ReportedServers { set: None, withheld, awaited_until_us: None };
        let mut listed = set.addresses.iter().filter_map(|address| addresses.server(*address));
        // After one failure, an overdue set may be wrong about its other addresses too.
        let is_usable = servers.withheld.is_empty()
            || (age_ms < OVERDUE_MS && (set.addresses.is_empty() || listed.any(|server| servers.admits(&server))));
        servers.set = is_usable.then(|| Arc::clone(set));
        servers
    }

    /// The operator's set for an upstream, and the milliseconds since its last report.
    fn set_of(&self, upstream: &Name, operator: &Name) -> Option<(&Arc<AddressSet>, u64)> {
        let set = self.all.sets.get(upstream).filter(|set| set.operator == *operator)?;
        let left_ms = self.all.terms.get(operator)?.until.0.checked_sub(self.now.0).filter(|left_ms| *left_ms > 0)?;
        Some((set, ADDRESS_TERM_MS.saturating_sub(left_ms)))
    }
}

impl ReportedServers {
    /// Whether requests wait for the first set.
    pub(super) const fn is_awaited(&self) -> bool {
        self.awaited_until_us.is_some()
    }

    /// Whether time alone can change this.
    pub(super) const fn is_temporary(&self) -> bool {
        self.is_awaited() || !self.withheld.is_empty()
    }

    /// The upstream with at most `most` servers: those of the set, and its backup targets. `None` if its `targets` apply.
    pub(super) fn complete(&self, upstream: &CompiledUpstream, most: usize) -> Option<CompiledUpstream> {
        let mut addresses = self.set.as_ref().map(|set| set.addresses.clone()).or(self.is_awaited().then(Vec::new))?;
        let backups = Vec::from_iter(upstream.targets.iter().filter(|target| target.is_backup()).cloned());
        let room = most.saturating_sub(backups.len());
        if addresses.len() > room {
            addresses.sort_by_cached_key(|address| OWN_ORDER.hash_one(address));
        }
        let server = |address| upstream.addresses.as_ref()?.server(address).filter(|server| self.admits(server));
        let targets: Vec<CompiledTarget> = addresses.into_iter().filter_map(server).take(room).chain(backups).collect();
        let mut complete = upstream.clone();
        (complete.targets, complete.names) = (targets, Vec::new());
        Some(complete)
    }

    fn admits(&self, server: &CompiledTarget) -> bool {
        self.withheld.iter().all(|(text, _)| *text != server.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{
        address_set::AddressTerm,
        resource::{Change, Document},
    };
    use resources::compile::Compiled;

    /// One node's view of an upstream whose set has the ports 1 and 2. Times are in seconds.
    struct ReportedUpstream {
        registry: Registry,
        upstream: Arc<CompiledUpstream>,
        servers: Option<ReportedServers>,
    }

    impl ReportedUpstream {
        fn new() -> Self {
            let text = "upstreams: { u: { targets: ['dns://pods.test:80'], addresses: { operator: o, networks: [10.0.0.0/8] } } }";
            let mut registry =
                Registry { resources_revision: 1, feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() };
            for change in resources::plan(&registry, &resources::parse("", text).unwrap(), true).unwrap().changes {
                if let Change::PutDocument { kind, name, bytes } = change {
                    registry.documents.insert((kind, name), Document { bytes, revision: 1 });
                }
            }
            let upstream = Arc::clone(&Compiled::new(&registry, &Compiled::default()).upstreams[0]);
            Self { registry, upstream, servers: None }
        }

        fn report(&mut self, second: u64) {
            let operator = Name::new("o").unwrap();
            let addresses = vec!["10.0.0.1:1".parse().unwrap(), "10.0.0.1:2".parse().unwrap()];
            let term = AddressTerm { report: 1, until: Wall(second * 1000 + ADDRESS_TERM_MS) };
            self.registry.addresses.terms.insert(operator.clone(), term);
            self.registry
                .addresses
                .sets
                .insert(self.upstream.name.clone(), Arc::new(AddressSet { operator, addresses }));
        }

        /// The ports in use after these have failed, or `targets`.
        fn at(&mut self, second: u64, failed: &[u16]) -> String {
            let now_us = second * 1_000_000;
            let failed = failed.iter().map(|port| (format!("http://10.0.0.1:{port}").into(), now_us));
            let all = ReportedAddresses::of(&self.registry, Wall(second * 1000), now_us);
            let servers = all.servers_of(&self.upstream, self.servers.as_ref(), failed);
            let Some(complete) = self.servers.insert(servers).complete(&self.upstream, 256) else {
                return "targets".to_owned();
            };
            complete.targets.iter().map(|target| target.text.replace("http://10.0.0.1:", "")).collect()
        }
    }

    #[test]
    fn a_failed_address_is_withheld_until_a_much_later_report() {
        let mut upstream = ReportedUpstream::new();
        upstream.report(0);
        assert_eq!([upstream.at(0, &[]), upstream.at(1, &[1])], ["12", "2"]);
        upstream.report(5);
        assert_eq!(upstream.at(9, &[]), "2");
        upstream.report(10);
        assert_eq!([upstream.at(10, &[]), upstream.at(11, &[1, 2])], ["12", "targets"]);
    }

    #[test]
    fn an_overdue_set_ends_at_its_first_failed_connection() {
        let mut upstream = ReportedUpstream::new();
        upstream.report(0);
        assert_eq!([upstream.at(8, &[]), upstream.at(9, &[1]), upstream.at(10, &[])], ["12", "targets", "targets"]);
    }

    #[test]
    fn a_new_upstream_looks_up_no_name_while_it_awaits_its_first_set() {
        let mut upstream = ReportedUpstream::new();
        assert_eq!([upstream.at(0, &[]), upstream.at(1, &[]), upstream.at(2, &[])], ["", "targets", "targets"]);
        upstream.report(2);
        assert_eq!([upstream.at(2, &[]), upstream.at(17, &[])], ["12", "targets"]);
    }
}
