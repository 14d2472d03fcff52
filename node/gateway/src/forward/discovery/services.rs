//! Resolves SRV records (RFC 2782) to servers. Records after the lowest priority become standbys.
//!
//! A host is dropped only if DNS says that it has no address. SERVFAIL or a timeout says nothing about the host, so it
//! keeps its last addresses.

use super::{DiscoveredServer, DiscoveredServers, TARGETS_MAX, TIMED_OUT, TIMEOUT, WEIGHT_MAX};
use futures::{StreamExt, stream};
use hickory_resolver::{
    TokioResolver,
    proto::rr::{RData, RecordType, rdata::SRV},
};
use std::net::IpAddr;
use tokio::time::{Instant, timeout, timeout_at};

/// Hosts that are resolved concurrently, so that one without a response does not delay the others.
const HOSTS_AT_ONCE: usize = 8;

/// The addresses of one family that a host has, with their expiry. `Ok(None)` if it has none.
type FamilyLookup = Result<Option<(Vec<IpAddr>, std::time::Instant)>, String>;

/// Resolves a service. `known` is the last result.
pub(super) async fn resolve(
    resolver: &TokioResolver,
    name: &str,
    known: &[DiscoveredServer],
) -> Result<DiscoveredServers, String> {
    let answer = timeout(TIMEOUT, resolver.lookup(name, RecordType::SRV)).await.map_err(|_| TIMED_OUT)?;
    let answer = answer.map_err(|error| error.to_string())?;
    let mut records = Vec::new();
    for record in answer.answers() {
        // The root name as target means that there is no such service.
        if let RData::SRV(record) = &record.data
            && !record.target.is_root()
        {
            records.push(record);
        }
    }
    if records.is_empty() {
        return Err("unknown service".to_owned());
    }
    records.sort_by_key(|record| (record.priority, record.target.clone(), record.port));
    records.truncate(TARGETS_MAX);

    let deadline = Instant::now() + TIMEOUT;
    let mut lookups = Vec::new();
    for (tier, peers) in records.chunk_by(|one, next| one.priority == next.priority).enumerate() {
        let heaviest = peers.iter().map(|record| record.weight).max().unwrap_or(0).max(1);
        for record in peers {
            let weight = (u32::from(record.weight) * WEIGHT_MAX / u32::from(heaviest)).max(1);
            lookups.push(resolve_record(resolver, record, (tier, weight), known, deadline));
        }
    }
    let mut all = DiscoveredServers { servers: Vec::new(), valid_until: answer.valid_until(), failure: None };
    let mut lookups = stream::iter(lookups).buffer_unordered(HOSTS_AT_ONCE);
    while let Some(found) = lookups.next().await {
        all.servers.extend(found.servers);
        all.valid_until = all.valid_until.min(found.valid_until);
        all.failure = all.failure.or(found.failure);
    }
    Ok(all)
}

/// Resolves the host of one record. Each address family is looked up separately, because `lookup_ip` hides the failure
/// of one behind the result of the other.
async fn resolve_record(
    resolver: &TokioResolver,
    record: &SRV,
    (tier, weight): (usize, u32),
    known: &[DiscoveredServer],
    deadline: Instant,
) -> DiscoveredServers {
    let host = record.target.to_utf8().trim_end_matches('.').to_owned();
    let (v4, v6) = tokio::join!(
        look_up(resolver, record, RecordType::A, deadline),
        look_up(resolver, record, RecordType::AAAA, deadline)
    );
    let mut valid_until = std::time::Instant::now() + super::TTL_MAX;
    let (mut addresses, mut failure, mut is_stale) = (Vec::new(), None, false);
    for (is_ipv6, lookup) in [(false, v4), (true, v6)] {
        match lookup {
            Ok(None) => {}
            Ok(Some((found, expires))) => {
                addresses.extend(found);
                valid_until = valid_until.min(expires);
            }
            Err(error) => {
                for server in known.iter().filter(|server| server.host == host && server.address.is_ipv6() == is_ipv6) {
                    addresses.push(server.address);
                    is_stale = true;
                }
                failure = Some(format!("{host}: {error}"));
            }
        }
    }
    // Some DNS servers fail every query for a family that the host does not have.
    let failure = failure.filter(|_| is_stale || addresses.is_empty());
    let server = |address| DiscoveredServer { tier, address, host: host.clone(), port: Some(record.port), weight };
    DiscoveredServers { servers: addresses.into_iter().map(server).collect(), valid_until, failure }
}

async fn look_up(resolver: &TokioResolver, record: &SRV, family: RecordType, deadline: Instant) -> FamilyLookup {
    match timeout_at(deadline, resolver.lookup(record.target.clone(), family)).await.map_err(|_| TIMED_OUT)? {
        Ok(found) => {
            let addresses = found.answers().iter().filter_map(|record| record.data.ip_addr()).collect();
            Ok(Some((addresses, found.valid_until())))
        }
        Err(error) if error.is_no_records_found() => Ok(None),
        Err(error) => Err(error.to_string()),
    }
}
