//! One lookup of a name: which sources are asked, and how their records become servers.
//!
//! A server is dropped only if DNS says that it has no address. SERVFAIL or a timeout says nothing about a host, so it
//! keeps its last addresses.

use crate::{
    NameError, NameKind, ResolvedServer, WEIGHT_MAX,
    servers::{AddressRecords, NameServers, RecordSupplier, SourceRelation, TIMEOUT, first_found},
    system::{SystemConfig, ask_library},
};
use futures::{FutureExt, StreamExt, stream};
use hickory_resolver::proto::rr::{RData, rdata::SRV};
use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket},
    time::{Duration, Instant},
};
use tokio::time::{timeout, timeout_at};

/// Maximum interval between lookups: TTLs of days are mostly mistakes.
const TTL_MAX: Duration = Duration::from_secs(300);
/// The same for a [`NameKind::Host`]. Docker gives names a TTL of 10 minutes, and their addresses to other containers
/// at once.
const HOST_TTL_MAX: Duration = Duration::from_secs(5);
/// How long to wait for one source of a host's addresses before also asking the next.
const NEXT_SOURCE_DELAY: Duration = Duration::from_secs(1);
/// How long to wait for the supplier of a name's addresses after a lookup in which some server failed. It may be that
/// one, and waiting for it again would delay the next lookup.
const SUPPLIER_WAIT: Duration = Duration::from_secs(1);
/// Maximum SRV records that are used. An upstream can have no more targets.
const RECORDS_MAX: usize = 256;
/// Hosts of SRV records that are resolved concurrently, so that one without a response does not delay the others.
const HOSTS_AT_ONCE: usize = 16;

/// The servers of a name.
#[derive(Clone, Default)]
pub(crate) struct KnownServers {
    pub(crate) servers: Vec<ResolvedServer>,
    source: AddressSource,
}

/// What gave a name its servers. Only that source can say that the name is gone.
#[derive(Clone, Default)]
enum AddressSource {
    /// The C library, whose timeouts look like absent names, or no source yet.
    #[default]
    Unknown,
    HostsFile,
    Dns(RecordSupplier),
}

impl KnownServers {
    pub(crate) const fn is_from_dns(&self) -> bool {
        matches!(self.source, AddressSource::Dns(_))
    }
}

/// The result of a lookup that found servers.
pub(crate) struct LookupResult {
    pub(crate) found: KnownServers,
    pub(crate) ttl: Duration,
    /// Why a part of the lookup failed. `found` has the last servers of that part.
    pub(crate) failure: Option<NameError>,
}

/// A lookup that is about to be made.
pub(crate) struct NameLookup<'a> {
    pub(crate) name: &'a str,
    pub(crate) system: &'a SystemConfig,
    /// The name servers to ask instead of the system's. For a [`NameKind::Host`], they are asked before those.
    pub(crate) own: Option<&'a NameServers>,
    /// The last result.
    pub(crate) known: &'a KnownServers,
}

impl NameLookup<'_> {
    pub(crate) async fn run(&self, kind: NameKind) -> Result<LookupResult, NameError> {
        let mut result = match (kind, self.system.listed(self.name)) {
            (NameKind::Services, _) => self.services(self.servers(), self.name).await?,
            (_, Some(listed)) => {
                self.result(listed.iter().map(|address| (*address, 0).into()), AddressSource::HostsFile)
            }
            (NameKind::Addresses, None) => self.addresses(self.servers()).await?,
            (NameKind::Host | NameKind::Node, None) => self.host().await?,
        };
        let servers = &mut result.found.servers;
        if kind.is_one_server() {
            let ipv6 = servers.iter().find(|server| server.address.is_ipv6());
            let is_ipv6_first = ipv6.is_some_and(|server| prefers_ipv6(server.address));
            servers.sort_by_key(|server| server.address.is_ipv6() != is_ipv6_first);
        } else {
            servers.sort_unstable();
        }
        servers.dedup();
        result.ttl = result.ttl.min(if kind.is_one_server() { HOST_TTL_MAX } else { TTL_MAX });
        Ok(result)
    }

    /// Whether the source of the known servers says that the name has none, after a lookup has failed with `error`. That
    /// lookup may have ended with the response of another server, so the supplier is asked alone.
    pub(crate) async fn is_denied(&self, kind: NameKind, error: &NameError) -> bool {
        let supplier = match &self.known.source {
            _ if kind == NameKind::Node => return false,
            AddressSource::Unknown => return false,
            AddressSource::HostsFile => return self.system.listed(self.name).is_none(),
            AddressSource::Dns(supplier) => supplier,
        };
        let mut lists = self.own.into_iter().chain([&self.system.servers]);
        let Some(alone) = lists.find_map(|servers| servers.only(supplier)) else { return false };
        let asking = async {
            if kind == NameKind::Services {
                self.services(&alone, &supplier.full_name).await.err()
            } else {
                alone.addresses(&supplier.full_name, &self.known_of(self.name)).await.err()
            }
        };
        let patience = if *error == NameError::Absent { TIMEOUT } else { SUPPLIER_WAIT };
        timeout(patience, asking).await == Ok(Some(NameError::Absent))
    }

    fn servers(&self) -> &NameServers {
        self.own.unwrap_or(&self.system.servers)
    }

    async fn host(&self) -> Result<LookupResult, NameError> {
        let mut sources = Vec::new();
        for servers in self.own.into_iter().chain([&self.system.servers]) {
            sources.push(self.addresses(servers).boxed());
        }
        let dns = first_found(sources, NEXT_SOURCE_DELAY, SourceRelation::Independent);
        let library = async { Ok(self.result(ask_library(self.name).await?.into_iter(), AddressSource::Unknown)) };
        if !self.known.is_from_dns() {
            let sources = vec![dns.boxed(), library.boxed()];
            return first_found(sources, NEXT_SOURCE_DELAY, SourceRelation::Independent).await;
        }
        // If the name servers fail, the library would only hold a thread while it waits for them too.
        match dns.await {
            Err(NameError::Absent) => library.await,
            other => other,
        }
    }

    async fn addresses(&self, servers: &NameServers) -> Result<LookupResult, NameError> {
        let (AddressRecords { addresses, valid_until, failure }, supplier) =
            servers.addresses(self.name, &self.known_of(self.name)).await?;
        let addresses = addresses.into_iter().map(|address| (address, 0).into());
        let found = self.result(addresses, AddressSource::Dns(supplier)).found;
        Ok(LookupResult { found, ttl: valid_until.saturating_duration_since(Instant::now()), failure })
    }

    /// Resolves SRV records (RFC 2782). Records after the lowest priority get higher tiers.
    async fn services(&self, servers: &NameServers, name: &str) -> Result<LookupResult, NameError> {
        let (response, supplier) = servers.services(name).await?;
        let mut records = Vec::new();
        for record in response.answers() {
            // The root name as target means that there is no such service.
            if let RData::SRV(record) = &record.data
                && !record.target.is_root()
            {
                records.push(record);
            }
        }
        records.sort_by_key(|record| (record.priority, record.target.clone(), record.port));
        records.truncate(RECORDS_MAX);

        let deadline = Instant::now() + TIMEOUT;
        let mut lookups = Vec::new();
        for (tier, peers) in records.chunk_by(|one, next| one.priority == next.priority).enumerate() {
            let heaviest = peers.iter().map(|record| record.weight).max().unwrap_or(0).max(1);
            for record in peers {
                let weight = (u32::from(record.weight) * WEIGHT_MAX / u32::from(heaviest)).max(1);
                lookups.push(self.record(servers, record, (tier, weight), deadline).boxed());
            }
        }
        let ttl = response.valid_until().saturating_duration_since(Instant::now());
        let found = KnownServers { servers: Vec::new(), source: AddressSource::Dns(supplier) };
        let mut all = LookupResult { found, ttl, failure: None };
        let mut lookups = stream::iter(lookups).buffer_unordered(HOSTS_AT_ONCE);
        while let Some(LookupResult { found, ttl, failure }) = lookups.next().await {
            all.found.servers.extend(found.servers);
            all.ttl = all.ttl.min(ttl);
            all.failure = all.failure.or(failure);
        }
        if all.found.servers.is_empty() { Err(all.failure.unwrap_or(NameError::Absent)) } else { Ok(all) }
    }

    /// Resolves the host of one SRV record.
    async fn record(
        &self,
        servers: &NameServers,
        record: &SRV,
        (tier, weight): (usize, u32),
        deadline: Instant,
    ) -> LookupResult {
        let host = record.target.to_utf8().trim_end_matches('.').to_owned();
        let (known, full_name) = (self.known_of(&host), record.target.to_ascii());
        let lasting = |addresses, failure| AddressRecords { addresses, valid_until: Instant::now() + TTL_MAX, failure };
        let found = match self.system.listed(&host) {
            Some(listed) => Ok(lasting(listed.to_vec(), None)),
            None => timeout_at(deadline.into(), servers.addresses(&full_name, &known))
                .await
                .unwrap_or_else(|_| Err(NameError::Unanswered("no response in time".to_owned())))
                .map(|(found, _)| found),
        };
        let AddressRecords { addresses, valid_until, failure } = match found {
            Ok(found) => found,
            Err(NameError::Absent) => lasting(Vec::new(), None),
            Err(error) => lasting(known, Some(error)),
        };
        let server =
            |ip| ResolvedServer { tier, address: SocketAddr::new(ip, record.port), host: host.clone(), weight };
        LookupResult {
            found: KnownServers {
                servers: addresses.into_iter().map(server).collect(),
                source: AddressSource::Unknown,
            },
            ttl: valid_until.saturating_duration_since(Instant::now()),
            failure: failure.map(|error| NameError::Unanswered(format!("{host}: {error}"))),
        }
    }

    fn known_of(&self, host: &str) -> Vec<IpAddr> {
        self.known.servers.iter().filter(|server| server.host == host).map(|server| server.address.ip()).collect()
    }

    /// The result for addresses that have no TTL.
    fn result(&self, addresses: impl Iterator<Item = SocketAddr>, source: AddressSource) -> LookupResult {
        let server = |address| ResolvedServer { tier: 0, address, host: self.name.to_owned(), weight: 1 };
        let found = KnownServers { servers: addresses.map(server).collect(), source };
        LookupResult { found, ttl: TTL_MAX, failure: None }
    }
}

/// Whether this machine has a route to an IPv6 address, from an address of the same scope (RFC 6724, rules 1, 2 and 5).
/// Connecting a UDP socket only selects the route: nothing is sent.
fn prefers_ipv6(mut address: SocketAddr) -> bool {
    // Any port but 0.
    address.set_port(9);
    let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0));
    let source = socket.and_then(|socket| socket.connect(address).and_then(|()| socket.local_addr()));
    let scope = |address: SocketAddr| match address.ip() {
        IpAddr::V6(ip) => Some((ip.is_loopback(), ip.is_unicast_link_local(), ip.is_unique_local())),
        IpAddr::V4(_) => None,
    };
    source.is_ok_and(|source| scope(source) == scope(address))
}
