//! The cookies in which the routes of each host accept tokens. A browser sends a cookie to every path and port of its
//! host, so the other routes there must remove it too.

use super::{Compiled, CompiledRoute, routes::count_use};
use crate::{document::CredentialPlace, pattern::HostPattern};
use imbl::OrdMap;
use machine::Name;
use std::sync::Arc;

/// The number of routes that read each set of cookies.
#[derive(Clone, Debug, Default)]
pub(super) struct TokenCookies(OrdMap<CookieReader, usize>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CookieReader {
    /// A name, `.DOMAIN` for its subdomains, or empty for any host.
    host: String,
    team: Option<Name>,
    cookies: Arc<[CredentialPlace]>,
}

impl TokenCookies {
    pub(super) fn count(&mut self, route: &CompiledRoute, step: fn(usize, usize) -> usize) {
        if !route.authenticate.reads_cookies() {
            return;
        }
        let places = route.authenticate.places().filter(|place| matches!(place, CredentialPlace::Cookie(_)));
        let (cookies, hosts): (Arc<[_]>, _) = (places.cloned().collect(), &route.source.1.hosts);
        let named = hosts.iter().map(|host| match host {
            HostPattern::Exact(name) => name.clone(),
            HostPattern::Below(domain) => format!(".{domain}"),
        });
        for host in named.chain(hosts.is_empty().then(String::new)) {
            count_use(
                &mut self.0,
                CookieReader { host, team: route.team.clone(), cookies: Arc::clone(&cookies) },
                step,
            );
        }
    }

    fn of_host<'c>(&'c self, host: &str) -> impl Iterator<Item = &'c CookieReader> {
        let domains = host.match_indices('.').filter_map(|(at, _)| host.get(at..));
        [host, ""].into_iter().chain(domains).flat_map(|key| {
            let first = CookieReader { host: key.to_owned(), team: None, cookies: Arc::default() };
            self.0.range(first..).map(|(reader, _)| reader).take_while(move |reader| reader.host == key)
        })
    }
}

impl Compiled {
    /// Whether any route accepts a token in a cookie.
    #[inline]
    #[must_use]
    pub fn has_token_cookies(&self) -> bool {
        !self.features.token_cookies.0.is_empty()
    }

    /// The cookies that must be removed from a request that `route` serves. `forwards_token` is the receiver's setting.
    #[must_use]
    pub fn withheld_cookies(
        &self,
        route: &CompiledRoute,
        (host, path): (&str, &str),
        forwards_token: bool,
    ) -> Vec<&CredentialPlace> {
        let is_withheld = |reader: &&CookieReader| {
            // A team can neither ask for the tokens of others, nor take a cookie from a route outside its territory.
            let is_wanted = forwards_token && (route.team.is_none() || route.team == reader.team);
            !is_wanted && reader.team.as_ref().is_none_or(|team| self.is_in_territory(team, host, path))
        };
        self.features.token_cookies.of_host(host).filter(is_withheld).flat_map(|reader| &*reader.cookies).collect()
    }
}
