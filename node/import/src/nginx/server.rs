//! Finds the server that nginx chose for each host and scheme. `ports.rs` decides which ports become listeners.
//! The others are merged into the ports of the node's settings, with the servers of the main one first.

mod ports;

use super::{
    BlockScope, NginxGlobals,
    flow::{ActionCache, ServerFlow},
    remark,
    search::LocationSearch,
    syntax::Directive,
};
use crate::{
    answer::ResponseDraft,
    draft::{Draft, Reach, RouteDraft},
    ordered::{OrderedRoutes, OrderedRule, RequestSet},
    remark::RemarkKind,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A `server` block.
pub struct NginxServer<'a> {
    pub directive: &'a Directive,
    pub scope: BlockScope<'a>,
    /// Its first name.
    pub label: String,
    /// Whether it was reachable only from its own machine.
    pub is_local: bool,
    pub search: LocationSearch<'a>,
    /// The named groups of its regular expressions.
    pub groups: BTreeSet<String>,
    /// Its names as a route's `hosts`.
    hosts: Vec<String>,
    has_names: bool,
    /// Whether `hosts` lacks some of its names.
    has_lost_names: bool,
    /// Whether it compares the host, or redirects to it. Its routes must then list their hosts.
    reads_host: bool,
}

/// An address that nginx listened on. The more public it is, the earlier it sorts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ListenAddress {
    is_local: bool,
    is_other_port: bool,
    /// Empty for all addresses.
    host: String,
    port: u16,
}

/// The servers of one address, each as its index.
#[derive(Default)]
struct NginxListener {
    is_tls: bool,
    servers: Vec<usize>,
    marked_default: Option<usize>,
    by_host: BTreeMap<String, usize>,
}

/// The servers for plain HTTP and for HTTPS, in the order in which they get a host's requests.
type ServerChoice = [Vec<usize>; 2];

/// Writes the routes of all servers.
pub fn read_all<'a>(draft: &mut Draft, shared: &NginxGlobals<'a>, blocks: &[(BlockScope<'a>, &'a Directive)]) {
    let mut servers = Vec::new();
    for (scope, server) in blocks {
        if !draft.budget.spend(1, scope.cost()) {
            return;
        }
        servers.push(NginxServer::read(draft, shared, scope.with(server.inside()), server));
    }
    let mut parts = Vec::new();
    for part in ports::divide(draft, &servers, listeners(&servers)) {
        parts.push((host_groups(draft, shared, &servers, &part.addresses), part));
    }
    report_unreached(draft, &servers, parts.iter().flat_map(|(groups, _)| groups));
    let (mut routes, mut actions) = (OrderedRoutes::default(), ActionCache::new());
    for (groups, part) in parts {
        let first = part.addresses.values().flat_map(|address| &address.servers).min();
        routes.listener = part.listener;
        write_groups(draft, shared, (&servers, first.copied()), &groups, (&mut routes, &mut actions));
    }
    routes.finish(draft);
}

/// Writes the routes of one listener. `first` is the index of its first server.
fn write_groups<'a>(
    draft: &mut Draft,
    shared: &NginxGlobals<'a>,
    (servers, first): (&[NginxServer<'a>], Option<usize>),
    groups: &[(Vec<String>, ServerChoice)],
    (routes, actions): (&mut OrderedRoutes, &mut ActionCache),
) {
    let default = groups.iter().find(|(hosts, _)| hosts.is_empty()).map(|(_, choice)| choice);
    if let Some(first) = first.and_then(|index| servers.get(index)).filter(|_| default.is_none()) {
        let message = "hosts that match no server_name now get 404 instead of reaching the first server: to serve \
                       them, remove `hosts` from its routes";
        draft.remarks.push(remark(RemarkKind::Changed, first.directive, message));
    }
    let wildcards: BTreeSet<&String> =
        groups.iter().flat_map(|(hosts, _)| hosts).filter(|one| one.starts_with('*')).collect();
    for (hosts, [plain, secure]) in groups {
        let has_wider = hosts.iter().any(|host| wider_hosts(host).any(|one| wildcards.contains(&one)));
        // A proxy before a server without TLS may report HTTPS.
        let schemes = if plain == secure || secure.is_empty() {
            vec![(None, plain)]
        } else {
            vec![(Some("https"), secure), (Some("http"), plain)]
        };
        let mut rules = Vec::new();
        for (scheme, chain) in schemes {
            let mut requests = RequestSet::all();
            requests.scheme = scheme;
            let fallback = match default.filter(|_| !hosts.is_empty()) {
                Some([_, secure]) if scheme != Some("http") && !secure.is_empty() => secure.as_slice(),
                Some([plain, _]) => plain.as_slice(),
                None => &[],
            };
            // The routes for all hosts need not be repeated for these.
            let is_general = |index: &usize| servers.get(*index).is_some_and(|server| !server.reads_host);
            let is_shared = scheme.is_some() && !has_wider && !fallback.is_empty() && fallback.iter().all(is_general);
            let own = chain.strip_suffix(fallback).filter(|_| is_shared);
            for server in own.unwrap_or(chain).iter().filter_map(|index| servers.get(*index)) {
                if scheme == Some("https") {
                    let message = "the routes of a server with `ssl` match only HTTPS: upload or order its certificates \
                                   (docs/certificates.md)";
                    draft.remark_once(remark(RemarkKind::Changed, server.directive, message));
                }
                let (routes, actions) = (&mut *routes, &mut *actions);
                let flow = ServerFlow { draft, shared, server, hosts, routes, actions, versions: Vec::new() };
                flow.follow(requests.clone(), &mut rules);
            }
            // In nginx, a request never leaves the server of its host. Here it would go on to less specific hosts.
            let falls_through = own.is_none() && (has_wider || !fallback.is_empty());
            let first = chain.iter().chain(secure).next().and_then(|index| servers.get(*index));
            if let Some(server) = first.filter(|_| falls_through) {
                rules.push(OrderedRule { requests, action: routes.action(draft, server.not_found(), false) });
            }
        }
        routes.write(draft, hosts, rules);
    }
}

impl<'a> NginxServer<'a> {
    fn read(draft: &mut Draft, shared: &NginxGlobals<'_>, scope: BlockScope<'a>, directive: &'a Directive) -> Self {
        let names = scope.here("server_name").flat_map(|names| &names.words);
        let names: Vec<&String> = names.filter(|name| !matches!(name.as_str(), "_" | "" | "*")).collect();
        let label = names.first().map_or("default", |name| name.trim_start_matches('.')).to_owned();
        let (mut hosts, mut has_lost_names) = (Vec::new(), false);
        for name in &names {
            let lower = name.to_ascii_lowercase();
            if let Some(domain) = lower.strip_prefix('.') {
                hosts.extend([domain.to_owned(), format!("*.{domain}")]);
            } else if name.starts_with('~') || name.ends_with('*') || name.contains('$') {
                has_lost_names = true;
                let may_block = shared.has_several_servers || !super::has_locations(directive);
                let kind = if may_block { RemarkKind::Exposed } else { RemarkKind::Missing };
                let message = format!(
                    "server_name {name} is not imported, so its requests may reach another server's routes: add exact \
                     names or a leading wildcard (*.example.com) to `hosts`"
                );
                draft.report(remark(kind, directive, message), Reach::UnlistedHosts);
            } else {
                hosts.push(lower);
            }
        }
        // A location that is left out may have had paths of any other.
        let read = |draft: &mut Draft| LocationSearch::read(draft, &scope, &label, shared.has_several_servers);
        let search = draft.confining(&super::reach_of(directive, directive), read);
        let is_local = listens(directive).iter().all(|(address, _)| address.is_local);
        let (has_names, reads_host) = (!names.is_empty(), reads_host(directive));
        let groups = super::names::groups_in(directive.inside());
        Self { directive, scope, label, is_local, search, groups, hosts, has_names, has_lost_names, reads_host }
    }

    pub fn has_tls(&self) -> bool {
        listens(self.directive).iter().any(|(_, options)| options.iter().any(|option| option == "ssl"))
    }

    /// The response for a path that has no location.
    fn not_found(&self) -> RouteDraft {
        RouteDraft {
            name: format!("{}-not-found", self.label),
            line: self.directive.line,
            file: Some(Arc::clone(&self.directive.file)),
            answer: ResponseDraft::fixed(404, None, String::new()),
            ..RouteDraft::default()
        }
    }
}

/// A server's addresses, each with the options of its `listen`.
fn listens(server: &Directive) -> Vec<(ListenAddress, &[String])> {
    let address = |text: &str| {
        let (host, port) = text.rsplit_once(':').unwrap_or(("", text));
        let (host, port) = port.parse().map_or((text, 80), |port: u16| (host, port));
        ListenAddress {
            is_local: ["127.", "localhost", "[::1]", "unix:"].iter().any(|begin| host.starts_with(begin)),
            is_other_port: !matches!(port, 80 | 443),
            // A placeholder for the port is no address of its own.
            host: if ["*", "0.0.0.0", "[::]"].contains(&host) || host.starts_with('$') { "" } else { host }.to_owned(),
            port,
        }
    };
    let all = server.inside().iter().filter(|one| one.name == "listen");
    let found: Vec<_> = all.map(|listen| (address(listen.word(0)), listen.words.as_slice())).collect();
    if found.is_empty() { vec![(address("80"), &[])] } else { found }
}

fn listeners(servers: &[NginxServer<'_>]) -> BTreeMap<ListenAddress, NginxListener> {
    let mut listeners: BTreeMap<ListenAddress, NginxListener> = BTreeMap::new();
    for (index, server) in servers.iter().enumerate() {
        let is_all_tls = server.scope.nearest_one("ssl").is_some_and(|one| one.word(0) == "on");
        for (address, options) in listens(server.directive) {
            let has = |names: [&str; 2]| options.iter().any(|option| names.contains(&option.as_str()));
            let listener = listeners.entry(address).or_default();
            listener.is_tls |= is_all_tls || has(["ssl", "quic"]);
            listener.marked_default = listener.marked_default.or(has(["default_server", "default"]).then_some(index));
            if listener.servers.last() != Some(&index) {
                listener.servers.push(index);
                for host in &server.hosts {
                    listener.by_host.entry(host.clone()).or_insert(index);
                }
            }
        }
    }
    listeners
}

/// Groups the hosts that have the same servers. The group without hosts takes all others.
fn host_groups(
    draft: &Draft,
    shared: &NginxGlobals<'_>,
    servers: &[NginxServer<'_>],
    listeners: &BTreeMap<ListenAddress, NginxListener>,
) -> Vec<(Vec<String>, ServerChoice)> {
    let default_of = |listener: &NginxListener| {
        let all = || listener.servers.iter().filter_map(|index| Some((*index, servers.get(*index)?)));
        // A name such as `localhost` is not what clients use, so that server must have been the default.
        let is_evident = |server: &NginxServer<'_>| !server.hosts.is_empty() && !server.hosts.concat().contains('.');
        let nameless = || all().find(|(_, server)| !server.has_names).filter(|_| !shared.is_whole);
        // It must not get the requests for names of other servers that are not imported.
        let is_safe = || all().skip(1).all(|(_, server)| !server.has_lost_names);
        let first = || {
            all()
                .next()
                .filter(|(_, server)| !server.has_names || ((shared.is_whole || is_evident(server)) && is_safe()))
        };
        listener.marked_default.or_else(|| nameless().or_else(first).map(|(index, _)| index))
    };
    let defaults: Vec<Option<usize>> = listeners.values().map(default_of).collect();
    let choice = |host: &str| {
        [false, true].map(|is_tls| {
            let mut own =
                listeners.iter().zip(&defaults).filter(|((_, listener), _)| listener.is_tls == is_tls).peekable();
            let main = own.peek().and_then(|(_, default)| **default);
            let (mut named, mut others, mut is_on_main) = (Vec::new(), Vec::new(), false);
            for (place, ((_, listener), default)) in
                own.take_while(|_| draft.budget.spend(1, 64 + 8 * host.len())).enumerate()
            {
                let mut spellings = std::iter::once(host.to_owned()).chain(wider_hosts(host));
                match spellings.find_map(|one| listener.by_host.get(&one)) {
                    Some(index) => {
                        named.push(*index);
                        is_on_main |= place == 0;
                    }
                    None => {
                        others.extend(default.filter(|index| servers.get(*index).is_some_and(|one| !one.has_names)))
                    }
                }
            }
            let mut seen = BTreeSet::new();
            let rest = main.into_iter().chain(others).filter(|_| !is_on_main);
            named.into_iter().chain(rest).filter(|index| seen.insert(*index)).collect::<Vec<usize>>()
        })
    };
    let mut hosts: Vec<String> = servers.iter().flat_map(|server| server.hosts.iter().cloned()).collect();
    servers.iter().for_each(|server| super::condition::compared_hosts(server.directive, &mut hosts));
    let mut seen = BTreeSet::new();
    hosts.retain(|host| seen.insert(host.clone()));
    let for_all = choice("");
    let mut groups: Vec<(Vec<String>, ServerChoice)> = Vec::new();
    let mut places: BTreeMap<(ServerChoice, Option<&String>), usize> = BTreeMap::new();
    for host in &hosts {
        let own = choice(host);
        let chosen = || own.iter().flatten().filter_map(|index| servers.get(*index));
        let has_wider = || wider_hosts(host).any(|wider| seen.contains(&wider));
        if chosen().next().is_none() || (own == for_all && !chosen().any(|one| one.reads_host) && !has_wider()) {
            continue;
        }
        // An `if` on the host is decided for each host in turn.
        let alone = chosen().any(|server| server.reads_host && compares_host(server.directive)).then_some(host);
        let place = *places.entry((own.clone(), alone)).or_insert(groups.len());
        match groups.get_mut(place) {
            Some((hosts, _)) => hosts.push(host.clone()),
            None => groups.push((vec![host.clone()], own)),
        }
    }
    groups.extend(for_all.iter().any(|chain| !chain.is_empty()).then_some((Vec::new(), for_all)));
    groups
}

/// Reports the servers that nginx chose for no host. One with names that are not imported has its own remark.
fn report_unreached<'g>(
    draft: &mut Draft,
    servers: &[NginxServer<'_>],
    groups: impl Iterator<Item = &'g (Vec<String>, ServerChoice)>,
) {
    let reached: BTreeSet<&usize> = groups.flat_map(|(_, choice)| choice).flatten().collect();
    for (_, server) in servers.iter().enumerate().filter(|(index, one)| !reached.contains(index) && !one.has_lost_names)
    {
        let message = if server.has_names {
            "this server is left out, because nginx gave its names to an earlier server of its port: to serve its \
             locations, merge the two and import again"
        } else {
            "this server is left out, because it has no server_name and another server is the default of its port: to \
             serve its locations, name it and import again"
        };
        draft.remarks.push(remark(RemarkKind::Changed, server.directive, message));
    }
}

/// The wildcards that match a host, the longest first.
fn wider_hosts(host: &str) -> impl Iterator<Item = String> {
    let all = crate::shape::wildcards_of(host);
    all.filter(move |wildcard| wildcard != host)
}

fn reads_host(block: &Directive) -> bool {
    let names_host = |word: &String| {
        !word.starts_with("$scheme") && ["://$host", "://${host}", "://$http_host"].iter().any(|own| word.contains(own))
    };
    let redirects =
        |one: &Directive| matches!(one.name.as_str(), "return" | "rewrite") && one.words.iter().any(names_host);
    block.inside().iter().any(|one| redirects(one) || super::condition::is_on_host(one) || reads_host(one))
}

fn compares_host(block: &Directive) -> bool {
    block.inside().iter().any(|one| super::condition::is_on_host(one) || compares_host(one))
}
