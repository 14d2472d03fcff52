//! Translates between the client's URLs and the upstream's, on routes with `rewrite` or `host: target`. The upstream is
//! told a removed prefix, and URLs in its response headers are mapped back. Bodies are not changed.
//!
//! A route for `/shop/{*rest}` that rewrites to `/inner/{rest}` turns `Location: /inner/login` into `/shop/login`. A
//! URL is mapped only if the gateway would forward the result to the same upstream, with the path that the URL named.
//! A URL with a target's own address is mapped in any case, because that address is not for clients.

use crate::{
    action::routed::RoutedRequest,
    forward::headers::{FORWARDED_HOST, FORWARDED_PREFIX},
    request::context::RequestContext,
};
use access::target::{self, RequestTarget};
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use resources::{
    compile::{CompiledRoute, CompiledUpstream},
    route::conditions::ConditionInputs,
    table::{RouteHost, RouteMatch},
};
use std::borrow::Cow;
use strict_http::path;

/// The response headers that hold URLs.
static URL_HEADERS: [HeaderName; 4] = [header::LOCATION, header::CONTENT_LOCATION, header::REFRESH, header::LINK];
/// Maximum URLs that are mapped in one header value. Each costs a few route lookups.
const URLS_MAX: usize = 64;

/// How a request's URL differs from the one that the upstream sees. Prefixes are canonical and have no final slash.
pub(crate) struct PublicUrl {
    /// The prefix that the route removes. With `maps_cookies` it keeps the client's spelling, because a browser compares
    /// a cookie's path with its URLs byte by byte.
    removed: String,
    /// The prefix that the route adds in its place.
    added: String,
    /// The prefix that a trusted proxy has removed before.
    outer_prefix: String,
    /// The host that a trusted proxy was asked for.
    outer_host: Option<HeaderValue>,
    maps_cookies: bool,
}

impl PublicUrl {
    /// `None` if the upstream sees the client's URL, or the route opts out. `of_proxy` has the request headers if they
    /// come from a trusted proxy.
    pub(crate) fn of(
        route: &CompiledRoute,
        upstream: &CompiledUpstream,
        target: &RequestTarget<'_>,
        of_proxy: Option<&HeaderMap>,
    ) -> Option<Box<Self>> {
        if !route.rewrite().map_or(!upstream.keeps_host, |rewrite| rewrite.reverse != Some(false)) {
            return None;
        }
        let (mut removed, added) =
            route.rewrite().and_then(|_| route.replaced_prefix(&target.path)).unwrap_or_default();
        let outer = of_proxy.into_iter().flat_map(|headers| headers.get_all(FORWARDED_PREFIX));
        let outer: Vec<&str> = outer.filter_map(|value| value.to_str().ok()).collect();
        let outer_prefix = outer.join(",").trim_end_matches('/').to_owned();
        let outer_host = of_proxy.and_then(|headers| headers.get(FORWARDED_HOST)).cloned();
        let maps_cookies = route.rewrite().is_some_and(|rewrite| rewrite.cookies);
        if maps_cookies {
            respell(&mut removed, target);
        }
        Some(Box::new(Self { removed, added, outer_prefix, outer_host, maps_cookies }))
    }

    /// Whether a response header with this name may have to be mapped.
    #[inline]
    pub(crate) fn maps(&self, name: &[u8]) -> bool {
        URL_HEADERS.iter().any(|known| name.eq_ignore_ascii_case(known.as_str().as_bytes()))
            || (self.maps_cookies && name.eq_ignore_ascii_case(b"set-cookie"))
    }

    /// Sets `X-Forwarded-Prefix`, if the route only removes a prefix. Upstreams put the value before their own paths,
    /// which gives wrong URLs if the route adds a prefix too.
    pub(crate) fn write_prefix(&self, headers: &mut HeaderMap) {
        if self.added.is_empty()
            && !self.removed.is_empty()
            && let Ok(prefix) = HeaderValue::from_bytes(self.full_prefix().as_bytes())
        {
            headers.insert(FORWARDED_PREFIX, prefix);
        }
    }

    /// Everything that was removed from the path. A parameter may hold a comma, which would begin a second value.
    fn full_prefix(&self) -> String {
        format!("{}{}", self.outer_prefix, self.removed.replace(',', "%2C"))
    }

    /// Maps the URLs in a response's headers.
    pub(crate) fn map_headers(&self, context: &RequestContext, routed: &RoutedRequest<'_>, headers: &mut HeaderMap) {
        let Some(pool) = routed.pool else { return };
        if self.maps_cookies
            && let header::Entry::Occupied(mut cookies) = headers.entry(header::SET_COOKIE)
        {
            cookies.iter_mut().for_each(|cookie| self.map_cookie(cookie));
        }
        let mapper = UrlMapper { public: self, context, routed, upstream: pool.upstream() };
        for name in &URL_HEADERS {
            let header::Entry::Occupied(mut entry) = headers.entry(name) else { continue };
            for value in entry.iter_mut() {
                let Ok(text) = str::from_utf8(value.as_bytes()) else { continue };
                let mapped = match *name {
                    header::LINK => Some(map_links(text, |url| mapper.url(url))),
                    header::REFRESH => map_refresh(text, |url| mapper.url(url)),
                    _ => mapper.url(text),
                };
                if let Some(mapped) = mapped.and_then(|mapped| HeaderValue::from_bytes(mapped.as_bytes()).ok()) {
                    *value = mapped;
                }
            }
        }
    }

    fn map_cookie(&self, cookie: &mut HeaderValue) {
        // Browsers accept such a cookie only with `Path=/`.
        if cookie.as_bytes().get(..7).is_some_and(|prefix| prefix.eq_ignore_ascii_case(b"__Host-")) {
            return;
        }
        let map = |attribute: &[u8]| {
            let (name, path) = str::from_utf8(attribute).ok()?.split_once('=')?;
            let path = name.trim().eq_ignore_ascii_case("path").then(|| self.cookie_path(path.trim()))??;
            // The prefix can hold a parameter of the request, which must not add an attribute.
            Some(format!("{name}={}", path.replace(';', "%3B")).into_bytes())
        };
        let mut pieces: Vec<_> = cookie.as_bytes().split(|byte| *byte == b';').map(<[u8]>::to_vec).collect();
        for attribute in pieces.iter_mut().skip(1) {
            if let Some(mapped) = map(attribute) {
                *attribute = mapped;
            }
        }
        if let Ok(mapped) = HeaderValue::try_from(pieces.join(&b';')) {
            *cookie = mapped;
        }
    }

    /// The public form of a cookie's path, or `None` if it stays as it is.
    fn cookie_path(&self, path: &str) -> Option<String> {
        if !path.starts_with('/') {
            return None;
        }
        let canonical = comparable(path);
        if self.is_public(&canonical) {
            return self.respelled(path);
        }
        // A cookie for the whole application must also be sent to `/shop`, so it gets no final slash.
        if is_below(&self.added, canonical.trim_end_matches('/')) {
            return Some(if self.removed.is_empty() { "/" } else { &self.removed }.to_owned());
        }
        is_below(&canonical, &self.added).then(|| format!("{}{}", self.removed, split_like(path, &self.added).1))
    }

    /// A path that has the public prefix, with the spelling of that prefix in cookies.
    fn respelled(&self, path: &str) -> Option<String> {
        (self.maps_cookies && is_below(&comparable(path), &comparable(&self.removed)))
            .then(|| format!("{}{}", self.removed, split_like(path, &self.removed).1))
    }

    /// Whether the upstream has written the public prefix itself. If its own prefix fits too, the longer one decides.
    fn is_public(&self, path: &str) -> bool {
        let Self { removed, added, outer_prefix, .. } = self;
        let removed = if self.maps_cookies { comparable(removed) } else { Cow::Borrowed(removed.as_str()) };
        let fits = |prefix: &str| {
            !prefix.is_empty() && is_below(path, prefix) && (!is_below(path, added) || prefix.len() > added.len())
        };
        fits(&removed) || fits(&format!("{outer_prefix}{removed}"))
    }

    /// The public form of a path that no route forwards to the same place.
    fn unrouted(&self, path: &str) -> String {
        let rest = path.strip_prefix(&self.added).filter(|_| is_below(path, &self.added));
        let public = rest.map_or_else(|| path.to_owned(), |rest| format!("{}{rest}", self.removed));
        match public.as_bytes() {
            [] => "/".to_owned(),
            // A browser would read the rest as a host.
            [_, b'/' | b'\\' | b'\t', ..] => format!("/.{public}"),
            _ => public,
        }
    }
}

/// Maps the URLs of one response.
struct UrlMapper<'r> {
    public: &'r PublicUrl,
    context: &'r RequestContext,
    routed: &'r RoutedRequest<'r>,
    upstream: &'r CompiledUpstream,
}

impl UrlMapper<'_> {
    /// The public form of a URL, or `None` if it stays as it is. A relative path needs no mapping.
    fn url(&self, url: &str) -> Option<String> {
        let (reference, query) = url.split_at(url.find(['?', '#']).unwrap_or(url.len()));
        let Some((scheme, rest)) = reference.split_once("//").filter(|(scheme, _)| !scheme.contains('/')) else {
            return Some(format!("{}{query}", self.path(reference, false)?));
        };
        let default_port = match scheme.to_ascii_lowercase().as_str() {
            "http:" => ":80",
            "https:" => ":443",
            "" => "",
            _ => return None,
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = if path.is_empty() { "/" } else { path };
        let is_authority = |known: &str| {
            let [one, other] = [known, authority].map(|text| text.strip_suffix(default_port).unwrap_or(text));
            one.eq_ignore_ascii_case(other)
        };
        let is_named = |known: &HeaderValue| is_authority(known.to_str().unwrap_or_default());
        if is_named(&self.routed.authority) || self.public.outer_host.as_ref().is_some_and(is_named) {
            return Some(format!("{scheme}//{authority}{}{query}", self.path(path, false)?));
        }
        let target = self.upstream.targets.iter().find(|target| {
            is_named(&target.authority) || target.text.split_once("//").is_some_and(|(_, own)| is_authority(own))
        })?;
        // Without its scheme, a redirect to the same path over HTTPS would be a loop.
        let is_upgrade = default_port == ":443" && target.tls.is_none();
        let is_same = self.routed.uri.path_and_query().is_some_and(|sent| sent.as_str() == format!("{path}{query}"));
        if is_upgrade && is_same {
            return None;
        }
        // The target may be another party's site, whose login or download the client must visit itself.
        let may_be_public = default_port == ":443"
            && authority.rsplit_once('.').is_some_and(|(_, last)| last.bytes().all(|byte| byte.is_ascii_alphabetic()));
        let public = self.path(path, true).or_else(|| (!may_be_public).then(|| self.public.unrouted(path)))?;
        Some(format!("{public}{query}"))
    }

    /// The public form of an absolute path. `names_target` says whether its URL named a target of the upstream.
    fn path(&self, spelled: &str, names_target: bool) -> Option<String> {
        let PublicUrl { removed, added, .. } = self.public;
        let canonical = path::canonical(spelled).ok()?.path;
        let is_inside = is_below(&canonical, added);
        let mapped = if self.public.is_public(&canonical) {
            self.public.respelled(spelled).unwrap_or_else(|| spelled.to_owned())
        } else if added.is_empty() && !names_target && self.is_of_other_route(&canonical) {
            return None;
        } else {
            let replaced = is_inside.then(|| format!("{removed}{}", split_like(spelled, added).1));
            let replaced = replaced.map(|path| if path.is_empty() { "/".to_owned() } else { path });
            replaced.into_iter().chain([spelled.to_owned()]).find(|public| self.leads_to(public, &canonical))?
        };
        // A client would read `//elsewhere` as a host.
        (!mapped.starts_with("//")).then_some(mapped)
    }

    /// Whether another route names the first segment of this path. The upstream then most likely means that route,
    /// such as a shared login page.
    fn is_of_other_route(&self, canonical: &str) -> bool {
        let other = self.routes(canonical).next().filter(|other| other.index != self.routed.access.route.index);
        other.and_then(|other| other.pattern(canonical)).is_some_and(|pattern| {
            let shape = pattern.shape();
            shape != "/" && !shape.starts_with("/{")
        })
    }

    /// Whether a request for `public` would reach this upstream with the canonical path `inner`.
    fn leads_to(&self, public: &str, inner: &str) -> bool {
        let Ok(public) = path::canonical(public).map(|canonical| canonical.path) else { return false };
        self.routes(&public).any(|route| {
            route.destination().parts().iter().any(|(name, _)| **name == self.upstream.name)
                && route.rewritten(&public, &public).as_deref().unwrap_or(&*public) == inner
        })
    }

    /// The routes that a client can reach by following a link to this path, with `GET` or the request's own method.
    fn routes(&self, canonical: &str) -> impl Iterator<Item = &CompiledRoute> {
        let compiled = &self.context.record.snapshot.plan.compiled;
        let host = self.routed.authority.to_str().ok().and_then(target::host_of).unwrap_or_default();
        // The client's next request is assumed to meet the conditions that this one met, and to have no other headers.
        let inputs =
            ConditionInputs { is_tls: self.context.facts.client_scheme == "https", ..ConditionInputs::default() };
        let found = [&Method::GET, &self.context.facts.method].map(|method| {
            let found = compiled.table.find_by(
                RouteHost { listener: &self.context.facts.listener, name: &host },
                canonical,
                method,
                |other| {
                    let is_own = other.route == self.routed.access.route.index;
                    if is_own { other.check_params(canonical) } else { other.check(canonical, &inputs) }
                },
            );
            let RouteMatch::Route(index) = found else { return None };
            compiled.routes.get(index).map(|route| &**route)
        });
        found.into_iter().flatten()
    }
}

/// Gives a prefix of the request's path the client's spelling, unless that has characters that no browser sends.
#[cold]
fn respell(prefix: &mut String, target: &RequestTarget<'_>) {
    let spelled = target.spelled.map(|path| split_like(path, prefix).0);
    if let Some(spelled) = spelled.filter(|spelled| !spelled.contains(['"', '<', '>', '`', '{', '}'])) {
        spelled.clone_into(prefix);
    }
}

/// Splits a path after as many segments as `prefix` has.
fn split_like<'p>(path: &'p str, prefix: &str) -> (&'p str, &'p str) {
    path.split_at(path.match_indices('/').nth(prefix.matches('/').count()).map_or(path.len(), |(at, _)| at))
}

/// The canonical form of a path, if it has one.
fn comparable(path: &str) -> Cow<'_, str> {
    path::canonical(path).map_or(Cow::Borrowed(path), |canonical| canonical.path)
}

/// Whether a path begins with all segments of a prefix.
fn is_below(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Maps the targets of a `Link` header: `</a?page=2>; rel="next", </a?page=9>; rel="last"`.
fn map_links(text: &str, map: impl Fn(&str) -> Option<String>) -> String {
    let (mut mapped, mut rest) = (String::with_capacity(text.len()), text);
    for _ in 0..URLS_MAX {
        let (mut is_quoted, mut is_escaped) = (false, false);
        let begins_url = |character: char| {
            is_quoted ^= character == '"' && !is_escaped;
            is_escaped = is_quoted && character == '\\' && !is_escaped;
            character == '<' && !is_quoted
        };
        let Some((before, behind)) = rest.split_once(begins_url) else { break };
        let Some((url, behind)) = behind.split_once('>') else { break };
        mapped.extend([before, "<", map(url).as_deref().unwrap_or(url), ">"]);
        rest = behind;
    }
    mapped + rest
}

/// Maps the URL of a `Refresh` header: `5; url=/next`.
fn map_refresh(text: &str, map: impl Fn(&str) -> Option<String>) -> Option<String> {
    let (before, value) = text.split_once('=')?;
    let url = value.trim_matches([' ', '\'', '"']);
    let mapped = map(url).filter(|_| before.trim_end().to_ascii_lowercase().ends_with("url"))?;
    Some(format!("{before}={}", value.replacen(url, &mapped, 1)))
}
