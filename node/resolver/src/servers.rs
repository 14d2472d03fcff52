//! Queries to a list of name servers. hickory speaks to one server at a time; the order of servers and of search domains
//! is decided here.
//!
//! hickory's own order would not do. It asks two servers at once, so a public second server could overrule an internal
//! first one. It also hides a failed query behind the other address family, or behind the next search domain.

use crate::NameError;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, Either, select},
    stream::FuturesUnordered,
};
use hickory_resolver::{
    Resolver, TokioResolver,
    config::{NameServerConfig, ResolveHosts, ResolverConfig, ResolverOpts},
    lookup::Lookup,
    net::runtime::TokioRuntimeProvider,
    proto::rr::{Name, RecordType},
    system_conf::parse_resolv_conf,
};
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    pin::pin,
    time::{Duration, Instant},
};
use tokio::time::timeout;

/// How long one server may take for a name, including retries and search domains.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for one server before also asking the next. Well below the 2 s that a connection may take.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(500);
/// How long to wait for the other address family once one has addresses. Some servers drop every AAAA query.
const OTHER_FAMILY_WAIT: Duration = Duration::from_secs(1);
const DNS_PORT: u16 = 53;

/// Name servers in the order of preference, with the search domains that apply to them.
pub(crate) struct NameServers {
    clients: Vec<DnsClient>,
    search: Vec<Name>,
    /// A name with fewer dots is tried in the search domains first.
    ndots: usize,
}

#[derive(Clone)]
struct DnsClient {
    address: SocketAddr,
    resolver: TokioResolver,
}

/// The server that gave some records, and the name that it was asked for, with its search domain.
#[derive(Clone)]
pub(crate) struct RecordSupplier {
    server: SocketAddr,
    pub(crate) full_name: String,
}

/// The addresses of a host.
pub(crate) struct AddressRecords {
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) valid_until: Instant,
    /// Why the query for one family failed. `addresses` has the last ones of that family.
    pub(crate) failure: Option<NameError>,
}

/// How the sources that [`first_found`] asks are related.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceRelation {
    /// They know the same names, so a name is absent if one says so.
    Replicas,
    /// Each has names of its own, so a name is absent only if all say so.
    Independent,
}

impl NameServers {
    /// The servers of a setting. They have no search domains.
    pub(crate) fn at(addresses: &[SocketAddr]) -> Self {
        Self::new(addresses, Vec::new(), ResolverOpts::default(), NameServerConfig::udp_and_tcp)
    }

    /// The servers of a `resolv.conf`. If it names none, this machine is asked, as the C library does.
    pub(crate) fn of_system(text: &str) -> Self {
        let local = Ipv4Addr::LOCALHOST;
        match parse_resolv_conf(text).or_else(|_| parse_resolv_conf(format!("{text}\nnameserver {local}\n"))) {
            Ok((config, options)) => {
                let addresses: Vec<_> = config.name_servers().iter().map(|it| (it.ip, DNS_PORT).into()).collect();
                let own_domain = config.domain().filter(|_| config.search().is_empty());
                let search = config.search().iter().chain(own_domain).cloned().collect();
                Self::new(&addresses, search, options, transports(text))
            }
            Err(error) => {
                tracing::warn!(%error, "/etc/resolv.conf cannot be used: correct its search domains");
                Self::at(&[(local, DNS_PORT).into()])
            }
        }
    }

    fn new(addresses: &[SocketAddr], search: Vec<Name>, mut options: ResolverOpts, transports: Transports) -> Self {
        // A name is only looked up once its last result is in doubt.
        options.cache_size = 0;
        options.use_hosts_file = ResolveHosts::Never;
        // hickory does not count the first attempt.
        options.attempts = options.attempts.saturating_sub(1);
        options.timeout = options.timeout.max(Duration::from_secs(1));
        let client = |address: &SocketAddr| {
            let mut server = transports(address.ip());
            server.connections.iter_mut().for_each(|connection| connection.port = address.port());
            let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
            let builder = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
            let built = builder.with_options(options.clone()).build();
            let built = built.inspect_err(|error| tracing::error!(%address, %error, "cannot use a name server"));
            Some(DnsClient { address: *address, resolver: built.ok()? })
        };
        Self { clients: addresses.iter().filter_map(client).collect(), search, ndots: options.ndots }
    }

    /// The supplier alone, if it is one of these servers.
    pub(crate) fn only(&self, supplier: &RecordSupplier) -> Option<Self> {
        let client = self.clients.iter().find(|client| client.address == supplier.server)?;
        Some(Self { clients: vec![client.clone()], search: Vec::new(), ndots: self.ndots })
    }

    /// The addresses of a host. `known` are its last ones.
    pub(crate) async fn addresses(&self, name: &str, known: &[IpAddr]) -> SuppliedResult<AddressRecords> {
        self.ask(name, &|client, name| client.addresses(name, known).boxed()).await
    }

    /// The SRV records of a name.
    pub(crate) async fn services(&self, name: &str) -> SuppliedResult<Lookup> {
        self.ask(name, &|client, name| client.records(name, RecordType::SRV).boxed()).await
    }

    async fn ask<'a, T: Send + 'a>(&'a self, name: &str, query: &ServerQuery<'a, T>) -> SuppliedResult<T> {
        let names = self.candidates(name);
        let mut searches = Vec::new();
        for client in &self.clients {
            searches.push(client.search(&names, query).boxed());
        }
        first_found(searches, NEXT_SERVER_DELAY, SourceRelation::Replicas).await
    }

    /// The full names to try, in the order of `resolv.conf(5)`.
    fn candidates(&self, name: &str) -> Vec<Name> {
        let Ok(written) = Name::from_str_relaxed(name) else { return Vec::new() };
        let mut full = written.clone();
        full.set_fqdn(true);
        // hickory resolves `localhost` itself (RFC 6761).
        if written.is_fqdn() || full.is_localhost() {
            return vec![full];
        }
        let searched = self.search.iter().filter_map(|domain| written.clone().append_domain(domain).ok());
        let mut names: Vec<Name> = searched.filter(|name| *name != full).collect();
        names.insert(if name.matches('.').count() >= self.ndots { 0 } else { names.len() }, full);
        names
    }
}

/// Says over which protocols a server is asked.
type Transports = fn(IpAddr) -> NameServerConfig;

/// `options use-vc` asks for TCP alone. hickory does not report that option.
fn transports(resolv_conf: &str) -> Transports {
    let lines = resolv_conf.lines().filter_map(|line| line.split(['#', ';']).next()?.strip_prefix("options"));
    let is_tcp_only = lines.flat_map(str::split_whitespace).any(|option| option == "use-vc");
    if is_tcp_only { NameServerConfig::tcp } else { NameServerConfig::udp_and_tcp }
}

type SuppliedResult<T> = Result<(T, RecordSupplier), NameError>;

/// Asks one server about one full name.
type ServerQuery<'a, T> = dyn Fn(&'a DnsClient, Name) -> BoxFuture<'a, Result<T, NameError>> + Sync + 'a;

impl DnsClient {
    /// The result for the first of these names that has one.
    async fn search<'a, T>(&'a self, names: &[Name], query: &ServerQuery<'a, T>) -> SuppliedResult<T> {
        let searching = async {
            let mut verdict = NameError::Absent;
            for name in names {
                match query(self, name.clone()).await {
                    Ok(found) => {
                        return Ok((found, RecordSupplier { server: self.address, full_name: name.to_ascii() }));
                    }
                    Err(NameError::Absent) => {}
                    Err(error) => verdict = error,
                }
            }
            Err(verdict)
        };
        timeout(TIMEOUT, searching).await.unwrap_or_else(|_| Err(self.failed("no response in time")))
    }

    async fn addresses(&self, name: Name, known: &[IpAddr]) -> Result<AddressRecords, NameError> {
        let v4 = pin!(self.records(name.clone(), RecordType::A));
        let v6 = pin!(self.records(name, RecordType::AAAA));
        let (first, other, is_first_ipv6) = match select(v4, v6).await {
            Either::Left((first, other)) => (first, other.left_future(), false),
            Either::Right((first, other)) => (first, other.right_future(), true),
        };
        let patience = if first.is_ok() { OTHER_FAMILY_WAIT } else { TIMEOUT };
        let other = timeout(patience, other).await.unwrap_or_else(|_| Err(self.failed("no response in time")));
        let family = |found: Lookup| {
            (found.answers().iter().filter_map(|record| record.data.ip_addr()).collect(), found.valid_until())
        };
        let (v4, v6) = if is_first_ipv6 { (other, first) } else { (first, other) };
        merge([v4.map(family), v6.map(family)], known)
    }

    async fn records(&self, name: Name, kind: RecordType) -> Result<Lookup, NameError> {
        match self.resolver.lookup(name, kind).await {
            Ok(found) if found.answers().iter().any(|record| record.record_type() == kind) => Ok(found),
            Err(error) if !error.is_no_records_found() => Err(self.failed(error)),
            _ => Err(NameError::Absent),
        }
    }

    fn failed(&self, error: impl std::fmt::Display) -> NameError {
        NameError::Unanswered(format!("name server {}: {error}", self.address))
    }
}

/// The addresses of one family, with their expiry.
type FamilyLookup = Result<(Vec<IpAddr>, Instant), NameError>;

/// Joins the results for IPv4 and IPv6. A family whose query failed keeps its `known` addresses.
fn merge([v4, v6]: [FamilyLookup; 2], known: &[IpAddr]) -> Result<AddressRecords, NameError> {
    let (mut addresses, mut expiries, mut failure) = (Vec::new(), Vec::new(), None);
    let has_addresses = v4.is_ok() || v6.is_ok();
    for (is_ipv6, lookup) in [(false, v4), (true, v6)] {
        match lookup {
            Ok((found, expires)) => {
                addresses.extend(found);
                expiries.push(expires);
            }
            Err(NameError::Absent) => {}
            Err(error) => {
                let before = addresses.len();
                addresses.extend(known.iter().filter(|address| address.is_ipv6() == is_ipv6));
                // Some servers fail every query for a family that the host does not have.
                if addresses.len() > before || (known.is_empty() && !has_addresses) {
                    failure = Some(error);
                }
            }
        }
    }
    match expiries.into_iter().min() {
        Some(valid_until) => Ok(AddressRecords { addresses, valid_until, failure }),
        None => Err(failure.unwrap_or(NameError::Absent)),
    }
}

/// The first result of these sources. Each is asked once the one before it has failed, or has taken `delay`.
pub(crate) async fn first_found<T>(
    sources: Vec<BoxFuture<'_, Result<T, NameError>>>,
    delay: Duration,
    relation: SourceRelation,
) -> Result<T, NameError> {
    let (mut unasked, mut asked) = (sources.into_iter(), FuturesUnordered::new());
    let (mut is_absent, mut failure) = (false, None);
    loop {
        if !is_absent {
            asked.extend(unasked.next());
        }
        match timeout(delay, asked.next()).await {
            Ok(Some(Ok(found))) => return Ok(found),
            Ok(Some(Err(NameError::Absent))) => is_absent = relation == SourceRelation::Replicas,
            Ok(Some(Err(error))) => failure = failure.or(Some(error)),
            Err(_) if !is_absent => {}
            Ok(None) | Err(_) => return Err(failure.filter(|_| !is_absent).unwrap_or(NameError::Absent)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::{pending, ready};

    fn failed<T>() -> Result<T, NameError> {
        Err(NameError::Unanswered("SERVFAIL".to_owned()))
    }

    #[test]
    fn search_domains_are_tried_as_ndots_says() {
        let tried = |options: &str, name: &str| {
            let servers = NameServers::of_system(&format!("search a.test b.test\n{options}"));
            assert_eq!(servers.clients[0].address.to_string(), "127.0.0.1:53");
            servers.candidates(name).iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(tried("", "db"), "db.a.test. db.b.test. db.");
        assert_eq!(tried("", "db_1.eu"), "db_1.eu. db_1.eu.a.test. db_1.eu.b.test.");
        assert_eq!(tried("options ndots:5", "db.eu"), "db.eu.a.test. db.eu.b.test. db.eu.");
        assert_eq!(tried("options ndots:5", "db.eu."), "db.eu.");
        assert_eq!(tried("", "localhost"), "localhost.");
    }

    #[tokio::test]
    async fn use_vc_sends_queries_over_tcp() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let text = "search a.test\noptions ndots:2 use-vc # for the firewall";
        assert_eq!(NameServers::of_system(text).ndots, 2);
        let addresses = [listener.local_addr().unwrap()];
        let servers = NameServers::new(&addresses, Vec::new(), ResolverOpts::default(), transports(text));
        let (asking, accepting) = (pin!(servers.services("a.test")), pin!(listener.accept()));
        assert!(matches!(select(asking, accepting).await, Either::Right(_)));
        assert_eq!(transports("options ndots:2 # use-vc")(addresses[0].ip()).connections.len(), 2);
    }

    #[test]
    fn a_family_that_fails_keeps_its_addresses() {
        let [old, new, v6]: [IpAddr; 3] = ["10.0.0.1", "10.0.0.2", "::2"].map(|text| text.parse().unwrap());
        let found = |address| Ok((vec![address], Instant::now()));
        let merged = |lookups, known: &[IpAddr]| merge(lookups, known).map(|it| (it.addresses, it.failure.is_some()));
        assert_eq!(merged([failed(), found(v6)], &[old, v6]), Ok((vec![old, v6], true)));
        assert_eq!(merged([found(new), failed()], &[old]), Ok((vec![new], false)));
        assert_eq!(merged([failed(), Err(NameError::Absent)], &[old]), failed());
        assert_eq!(merged([failed(), Err(NameError::Absent)], &[]), failed());
        assert_eq!(merged([Err(NameError::Absent), failed()], &[old]), Err(NameError::Absent));
    }

    #[tokio::test]
    async fn sources_are_asked_in_order() {
        use SourceRelation::{Independent, Replicas};
        // `None` is a silent source.
        let ask = |results: [Option<Result<u8, NameError>>; 2], relation| {
            let sources = results.map(|result| result.map_or_else(|| pending().boxed(), |it| ready(it).boxed()));
            first_found(sources.into(), Duration::from_millis(1), relation)
        };
        let absent = || Some(Err(NameError::Absent));
        assert_eq!(ask([Some(Ok(1)), Some(Ok(2))], Replicas).await, Ok(1));
        assert_eq!(ask([None, Some(Ok(2))], Replicas).await, Ok(2));
        assert_eq!(ask([Some(failed()), Some(Ok(2))], Replicas).await, Ok(2));
        assert_eq!(ask([absent(), Some(Ok(2))], Replicas).await, Err(NameError::Absent));
        assert_eq!(ask([None, absent()], Replicas).await, Err(NameError::Absent));
        assert_eq!(ask([absent(), Some(Ok(2))], Independent).await, Ok(2));
        assert_eq!(ask([Some(failed()), absent()], Independent).await, failed());
    }
}
