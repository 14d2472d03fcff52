//! A proxy forwards the client's own request, so its configuration must drop every header that the gateway drops. The
//! cases come from the gateway's list.

use super::{DECIDED, DecisionScene, FORGED, PROXIED};
use strict_http::claims;
use tests::{Client, client::get};

/// Every proxy reads these itself.
const HOP_BY_HOP: [&str; 5] = ["connection", "keep-alive", "te", "transfer-encoding", "upgrade"];
/// The punctuation that a header's name can have, besides the hyphen.
const MARKS: &str = "_.~!#$%&'*+^`|";
const NGINX: &str = include_str!("../../../deploy/nginx/decisions.conf");

/// The names with a prefix that nginx's configuration replaces or removes. nginx cannot match a prefix itself.
fn listed_for_nginx(prefix: &str) -> Vec<String> {
    let names = NGINX.split("proxy_set_header ").filter_map(|rest| rest.split(' ').next()).map(str::to_lowercase);
    let listed: Vec<String> = names.filter(|name| name.starts_with(prefix)).collect();
    assert!(!listed.is_empty(), "decisions.conf removes no header of the family {prefix}*");
    listed
}

fn forged_names(matches_prefixes: bool) -> Vec<String> {
    let mut names = vec!["x-tenant".to_owned(), "x-request-id".to_owned()];
    for pattern in claims::patterns().filter(|pattern| !HOP_BY_HOP.contains(pattern)) {
        match pattern.strip_suffix('*') {
            Some(prefix) => {
                names.extend(listed_for_nginx(prefix));
                names.extend(matches_prefixes.then(|| format!("{prefix}other")));
            }
            None => names.push(pattern.to_owned()),
        }
    }
    let respelled = names.iter().zip(MARKS.chars().cycle()).map(|(name, mark)| name.replace('-', &mark.to_string()));
    respelled.chain(names.iter().cloned()).collect()
}

#[test]
fn envoy_gateway_shows_a_decision_every_override() {
    let listed = Vec::from_iter(include_str!("../../../deploy/envoy/envoy-gateway.yaml").split([',', ' ', '\n']));
    for name in forged_names(false).iter().filter(|name| !name.contains(|mark| MARKS.contains(mark))) {
        assert!(!claims::is_override(&name.parse().unwrap()) || listed.contains(&name.as_str()), "{name}");
    }
}

impl DecisionScene {
    /// The gateway and the proxies, each with its host.
    fn entrances(&self) -> impl Iterator<Item = (&str, Client, &str)> {
        let gateway = ("gateway", self.cluster.node(self.places[0]).client(), PROXIED);
        self.proxies.iter().map(|proxy| (proxy.name, proxy.client(), DECIDED)).chain([gateway])
    }

    /// A claim is dropped and its request served. Only an override may be rejected instead.
    pub(super) fn assert_no_claim_is_forwarded(&self) {
        let mut faults = Vec::new();
        for (entrance, client, host) in self.entrances() {
            let before = self.upstream.seen().len();
            for name in forged_names(entrance != "nginx") {
                let status = client.send(get("/open/x").host(host).header(&name, "forged")).status;
                if status != 200 && !(status == 400 && claims::is_override(&name.parse().unwrap())) {
                    faults.push(format!("{entrance} responds to {name} with {status}"));
                }
            }
            for seen in &self.upstream.seen()[before..] {
                let forged = seen.headers.iter().filter(|(_, value)| value.to_str().unwrap().contains("forged"));
                faults.extend(forged.map(|(name, _)| format!("{entrance} forwards {name}")));
            }
        }
        assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
    }

    /// Dropping the client's claims must leave the proxy's own, and headers that only resemble one.
    pub(super) fn assert_the_upstream_learns_the_true_origin(&self) {
        for (entrance, client, host) in self.entrances() {
            let host = &format!("{host}:8443");
            let request = get("/open/x").host(host).header("x-realm", "a").header("x-original-filename", "b");
            client.send(FORGED.iter().fold(request, |request, (name, value)| request.header(name, value))).ok();
            let seen = self.upstream.seen().pop().unwrap();
            let shown = ["x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "x-realm", "x-original-filename"]
                .map(|name| Vec::from_iter(seen.headers.get_all(name).iter().map(|it| it.to_str().unwrap())).join(","));
            assert_eq!(shown, ["127.0.0.1", "http", host, "a", "b"], "{entrance}");
        }
    }
}
