//! A listener's `client_ca` and `hosts`, and the names that an upstream's certificate must carry.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use std::{fs, path::PathBuf};
use tempfile::TempDir;
use tests::{Client, Cluster, client::get, eventually, free_port::free_port, json::json};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// A certificate and its key. A name with a colon is a URI.
    fn issue(&self, names: &[&str]) -> [String; 2] {
        let name = |name: &&str| match name.contains(':') {
            true => SanType::URI((*name).try_into().unwrap()),
            false => SanType::DnsName((*name).try_into().unwrap()),
        };
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.subject_alt_names = names.iter().map(name).collect();
        [params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem()]
    }
}

/// A node whose listener `side` has two certificates for `*.a.test`, from different CAs.
struct Site {
    cluster: Cluster,
    port: u16,
    folder: TempDir,
    authorities: [Authority; 2],
    chains: [String; 2],
}

impl Site {
    fn new() -> Self {
        let (cluster, authorities) = (Cluster::start(1), ["first", "second"].map(Authority::new));
        let chains = [(0, ["*.a.test", "spiffe://a/b"]), (1, ["*.a.test", "x.test"])].map(|(at, names)| {
            let [chain, key] = authorities[at].issue(&names);
            cluster.ctl().run_with_input(["-o", "json", "secrets", "set", &format!("key{at}")], &key).done();
            chain
        });
        Self { cluster, port: free_port(), folder: tempfile::tempdir().unwrap(), authorities, chains }
    }

    /// `listener` has its further fields, and `more` further routes and upstreams.
    fn apply(&self, listener: &str, more: &str) {
        self.cluster.ctl().apply(&self.file(listener, more));
    }

    fn file(&self, listener: &str, more: &str) -> String {
        let [first, second] = self.chains.each_ref().map(|chain| json!(chain));
        format!(
            "listeners: {{ side: {{ port: {}, tls: true, {listener} }} }}
certificates:
  first: {{ chain: {first}, key: 'secret:key0', listeners: [side] }}
  second: {{ chain: {second}, key: 'secret:key1', listeners: [side] }}
routes:
  side: {{ listeners: [side], paths: [/], respond: {{ body: side }}, authenticate: [none] }}
{more}",
            self.port
        )
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.folder.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    /// It trusts these CAs, and may have a certificate.
    fn client(&self, name: &str, trusted: &[usize], issuer: Option<&Authority>) -> Client {
        let trusted = self.write("trusted", &String::from_iter(trusted.iter().map(|at| self.authorities[*at].0.pem())));
        let client = Client::new(&format!("127.0.0.1:{}", self.port));
        match issuer {
            Some(issuer) => {
                client.tls_with_certificate(&trusted, &self.write("own", &issuer.issue(&["c.test"]).concat()))
            }
            None => client.tls(&trusted),
        }
        .asking_for(name)
    }
}

#[test]
fn a_listener_serves_only_the_clients_of_its_current_authority() {
    let (site, [old, new]) = (Site::new(), ["old", "new"].map(Authority::new));
    let client = |issuer| site.client("b.a.test", &[0, 1], issuer);
    let request = || get("/").host("b.a.test");
    let is_served = |issuer| client(issuer).try_send(request()).is_ok_and(|answer| answer.status == 200);
    site.apply("", "");
    let mut anonymous = client(None).connect().unwrap();
    anonymous.send(request()).ok();

    site.apply(&format!("client_ca: {}", json!(old.0.pem())), "");
    assert_eq!([None, Some(&old), Some(&new)].map(is_served), [false, true, false]);
    assert!(!anonymous.try_send(request()).is_ok_and(|answer| answer.status == 200));
    let mut known = client(Some(&old)).http2().connect().unwrap();
    known.send(request()).ok();

    site.apply(&format!("client_ca: {}", json!(new.0.pem())), "");
    assert_eq!([None, Some(&old), Some(&new)].map(is_served), [false, false, true]);
    assert!(!known.try_send(request()).is_ok_and(|answer| answer.status == 200));
    let diff = site.cluster.ctl().run_file("diff", &site.file("", ""), &[]).to_string();
    assert!(diff.contains("no longer has a `client_ca`") && !diff.contains("may lose"), "{diff}");
    site.apply("", "");
    assert!(is_served(None));
}

#[test]
fn separate_hosts_share_neither_a_connection_nor_a_certificate() {
    let site = Site::new();
    site.apply("hosts: { one.a.test: [first], two.a.test: [second], '*': [first] }", "");
    let status = |name: &str, trusted: usize, host: &str| {
        site.client(name, &[trusted], None).try_send(get("/").host(host)).map_or(0, |answer| answer.status)
    };
    assert_eq!([status("one.a.test", 0, "one.a.test"), status("two.a.test", 1, "two.a.test")], [200, 200]);
    assert_eq!([status("one.a.test", 0, "two.a.test"), status("b.a.test", 0, "one.a.test")], [421, 421]);
    assert_eq!(status("b.a.test", 0, "c.a.test"), 200);
}

#[test]
fn a_target_needs_one_of_the_listed_names_and_a_trusted_chain() {
    let site = Site::new();
    for (names, authority, expected) in [
        ("'spiffe://a/b'", 0, 200),
        ("x.test, b.a.test", 0, 200),
        ("'spiffe://a/c', x.test", 0, 502),
        ("'*.a.test'", 0, 200),
        ("'*.x.test'", 0, 502),
        ("'spiffe://a/b'", 1, 502),
    ] {
        let more = format!(
            "  front: {{ paths: [/], upstream: back, authenticate: [none] }}
upstreams:
  back:
    {{ targets: ['https://127.0.0.1:{}'], server_name: one.a.test, host: {{ fixed: one.a.test }}, retries: 0, ca: {},
      subject_alt_names: [{names}] }}",
            site.port,
            json!(site.authorities[authority].0.pem())
        );
        site.apply("hosts: { one.a.test: [first] }", &more);
        eventually(names, || {
            let answer = site.cluster.node(1).client().send(get("/"));
            (answer.status.min(502) == expected).then_some(()).ok_or_else(|| answer.text())
        });
    }
}

#[test]
fn explain_follows_the_authority_of_the_listener_that_the_port_selects() {
    let site = Site::new();
    let [partners, strangers] = ["partners", "strangers"].map(Authority::new);
    site.apply(&format!("client_ca: {}", json!(partners.0.pem())), "");
    let url = format!("https://b.a.test:{}/", site.port);
    for (issuer, expected) in [
        (None, "the listener side requires a client certificate"),
        (Some(&partners), "the route is open"),
        (Some(&strangers), "fails the TLS handshake"),
    ] {
        let chain = issuer.map(|issuer| site.write("explained", &issuer.issue(&["c.test"])[0]));
        let shown = chain.iter().flat_map(|file| ["--certificate", file.to_str().unwrap()]);
        let arguments = Vec::from_iter(["explain"].into_iter().chain(shown).chain(["GET", url.as_str()]));
        let told = site.cluster.ctl().run(arguments).to_string();
        assert!(told.contains(expected), "{told}");
        let response = site.client("b.a.test", &[0, 1], issuer).try_send(get("/").host("b.a.test"));
        assert_eq!(response.is_ok_and(|it| it.status == 200), told.contains("the route is open"), "{told}");
    }
}

#[test]
fn explain_takes_no_certificate_for_a_listener_without_tls() {
    let site = Site::new();
    let ctl = site.cluster.ctl();
    ctl.apply(&format!(
        "listeners: {{ plain: {{ port: {} }} }}
routes: {{ plain: {{ listeners: [plain], paths: [/], respond: {{ body: plain }}, authenticate: [none] }} }}",
        site.port
    ));
    let url = format!("http://a.test:{}/", site.port);
    let certificate = site.write("explained", &site.chains[0]);
    let refused = ctl.run(["explain", "--certificate", certificate.to_str().unwrap(), "GET", url.as_str()]);
    assert!(refused.stderr.contains("the listener plain has no TLS"), "{refused}");
    let told = ctl.run(["explain", "GET", url.as_str()]).to_string();
    assert!(told.contains("the route is open"), "{told}");
}
