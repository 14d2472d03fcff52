//! The CAs and revocation lists for client certificates: on which ports they apply, for which consumers a CA can sign, and
//! which lists count.

use crate::traffic::https;
use aws_lc_rs::digest::{SHA256, digest};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, CrlDistributionPoint,
    CrlIssuingDistributionPoint, DnType, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, SanType, date_time_ymd,
};
use serde_json::json;
use std::{fs, path::PathBuf};
use tempfile::TempDir;
use tests::{Client, Cluster, client::get, eventually, free_port::free_port};

const NAME: &str = "email:ann@acme.test";
/// The serial number of every root and intermediate.
const OF_CA: u64 = 100;

struct TestCa(CertifiedIssuer<'static, KeyPair>);

impl TestCa {
    fn params(name: &str) -> CertificateParams {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.serial_number = Some(OF_CA.into());
        params
    }

    /// All roots have the same name.
    fn root() -> Self {
        Self(CertifiedIssuer::self_signed(Self::params("root"), KeyPair::generate().unwrap()).unwrap())
    }

    fn intermediate(&self) -> Self {
        Self(CertifiedIssuer::signed_by(Self::params("clients"), KeyPair::generate().unwrap(), &self.0).unwrap())
    }

    fn pem(&self) -> String {
        self.0.pem()
    }

    /// [`NAME`] under this CA.
    fn entry(&self) -> String {
        let digits: Vec<_> = digest(&SHA256, self.0.der()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        format!("ca:{}/{NAME}", digits.concat())
    }

    /// A chain and its key. The certificate spells the domain of [`NAME`] in another case.
    fn issue(&self, serial: u64) -> String {
        let (mut params, key) = (CertificateParams::new(Vec::new()).unwrap(), KeyPair::generate().unwrap());
        params.subject_alt_names = vec![SanType::Rfc822Name("ann@ACME.test".try_into().unwrap())];
        params.serial_number = Some(serial.into());
        params.crl_distribution_points = vec![part(serial)];
        params.signed_by(&key, &self.0).unwrap().pem() + &self.pem() + &key.serialize_pem()
    }

    fn list(&self, serials: &[u64]) -> String {
        self.partial_list(serials, None)
    }

    fn partial_list(&self, serials: &[u64], point: Option<CrlDistributionPoint>) -> String {
        let revocation_time = date_time_ymd(2024, 1, 1);
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time,
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: revocation_time,
            next_update: date_time_ymd(2124, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: point
                .map(|distribution_point| CrlIssuingDistributionPoint { distribution_point, scope: None }),
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.0).unwrap().pem().unwrap()
    }
}

fn part(serial: u64) -> CrlDistributionPoint {
    CrlDistributionPoint { uris: vec![format!("http://lists.test/{serial}")] }
}

/// A node whose only TLS port is a listener with a stored certificate. The consumer `acme` lists [`NAME`].
struct PartnerPort {
    cluster: Cluster,
    folder: TempDir,
    address: String,
}

impl PartnerPort {
    fn start(authorities: &str, lists: Option<&str>) -> Self {
        let (folder, port) = (tempfile::tempdir().unwrap(), free_port());
        let path = |name: &str| folder.path().join(name).display().to_string();
        https::write(folder.path(), 90);
        let (ca_file, lists_file) = (path("ca.pem"), path("lists.pem"));
        fs::write(&ca_file, authorities).unwrap();
        fs::write(&lists_file, lists.unwrap_or_default()).unwrap();
        let mut settings = vec![("QUORATE_GATEWAY_TLS_CLIENT_CA", ca_file.as_str())];
        settings.extend(lists.map(|_| ("QUORATE_GATEWAY_TLS_CLIENT_REVOKED", lists_file.as_str())));
        let cluster = Cluster::start_with(1, &settings);
        let [chain, key] = ["chain.pem", "key.pem"].map(|name| fs::read_to_string(path(name)).unwrap());
        cluster.ctl().run_with_input(["-o", "json", "secrets", "set", "key"], &key).done();
        let route = |path: &str, method: &str| json!({ "paths": [path], "listeners": ["partners"], "respond": { "status": 200 }, "authenticate": [method] });
        let mut file = json!({
            "listeners": { "partners": { "port": port, "tls": true } },
            "certificates": { "partners": { "chain": chain, "key": "secret:key", "listeners": ["partners"] } },
            "consumers": { "acme": { "certificates": [NAME] } },
            "routes": { "open": route("/open", "none"), "own": route("/own", "client_certificate") },
        });
        file["routes"]["own"]["policies"] = json!("off");
        cluster.ctl().apply(&file.to_string());
        Self { cluster, folder, address: format!("127.0.0.1:{port}") }
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let [new, path] = ["new", name].map(|name| self.folder.path().join(name));
        fs::write(&new, text).unwrap();
        fs::rename(new, &path).unwrap();
        path
    }

    fn client(&self, own: &str) -> Client {
        let trusted = self.folder.path().join("chain.pem");
        Client::new(&self.address).tls_with_certificate(&trusted, &self.write("client.pem", own))
    }

    /// The status for each client, or 0 if its handshake fails.
    fn statuses<const N: usize>(&self, clients: [&String; N]) -> [u16; N] {
        clients.map(|own| self.client(own).try_send(get("/own")).map_or(0, |response| response.status))
    }

    fn wait_for<const N: usize>(&self, clients: [&String; N], expected: [u16; N]) {
        eventually("the new files apply", || {
            let statuses = self.statuses(clients);
            if statuses == expected { Ok(()) } else { Err(format!("{statuses:?}, not {expected:?}")) }
        });
    }

    fn list(&self, entries: &[String]) {
        self.cluster.ctl().apply(&json!({ "consumers": { "acme": { "certificates": entries } } }).to_string());
    }

    fn explain(&self, own: &str) -> String {
        let file = self.write("explained.pem", own.split("-----BEGIN PRIVATE").next().unwrap());
        let arguments = ["explain", "--certificate", file.to_str().unwrap(), "--listener", "partners", "GET", "/own"];
        let ran = self.cluster.ctl().run(arguments);
        ran.stdout + &ran.stderr
    }
}

#[test]
fn a_listener_requires_a_client_certificate_without_the_https_port() {
    let root = TestCa::root();
    let port = PartnerPort::start(&root.pem(), None);
    assert_eq!(port.statuses([&root.issue(1), &TestCa::root().issue(1)]), [200, 0]);
    let without = Client::new(&port.address).tls(&port.folder.path().join("chain.pem"));
    assert!(without.try_send(get("/open")).is_err() && without.http2().try_send(get("/open")).is_err());
}

#[test]
fn with_several_roots_a_name_counts_only_under_its_ca() {
    let [acme, globex] = [TestCa::root(), TestCa::root()];
    let below = acme.intermediate();
    let [own, lower, forged] = [&acme, &below, &globex].map(|ca| ca.issue(1));
    // Joined as `cat` joins files without a final newline.
    let port = PartnerPort::start(&format!("\u{feff}{}{}", acme.pem().trim_end(), globex.pem()), None);
    assert_eq!(port.statuses([&own, &forged]), [401, 401]);
    let explained = port.explain(&lower);
    assert!(explained.contains("certificate-without-ca") && explained.contains(&acme.entry()), "{explained}");

    port.list(&[acme.entry()]);
    assert_eq!(port.statuses([&own, &lower, &forged]), [200, 200, 401]);
    assert!(port.explain(&own).contains("acme") && port.explain(&forged).contains("unknown-certificate"));
    port.list(&[below.entry()]);
    assert_eq!(port.statuses([&own, &lower, &forged]), [401, 200, 401]);
    port.list(&[acme.entry(), globex.entry()]);
    assert_eq!(port.statuses([&own, &forged]), [200, 200], "a root is being replaced");
}

#[test]
fn a_ca_that_the_root_signed_is_no_second_root() {
    let old = TestCa::root();
    let new = old.intermediate();
    let port = PartnerPort::start(&(new.pem() + &old.pem()), None);
    assert_eq!(port.statuses([&old.issue(1), &new.issue(1)]), [200, 200]);
    port.list(&[old.entry()]);
    assert_eq!(port.statuses([&new.issue(1)]), [200]);
}

#[test]
fn every_list_counts_for_the_key_that_signed_it() {
    let root = TestCa::root();
    let [old, reissued, partial, unlisted] = [(); 4].map(|()| root.intermediate());
    let lists = [old.list(&[]), reissued.list(&[2]), old.list(&[1]), partial.partial_list(&[], Some(part(1)))];
    let port = PartnerPort::start(&root.pem(), Some(&lists.map(|list| list.trim_end().to_owned()).concat()));
    for (ca, expected) in [(old, [0, 200]), (reissued, [200, 0]), (partial, [200, 0]), (unlisted, [0, 0])] {
        assert_eq!(port.statuses([&ca.issue(1), &ca.issue(2)]), expected);
    }
}

#[test]
#[ignore = "nodes"]
fn a_revoked_intermediate_in_client_ca_is_rejected() {
    let root = TestCa::root();
    let below = root.intermediate();
    let (own, of_root) = (below.issue(1), root.issue(1));
    let port = PartnerPort::start(&(below.pem() + &root.pem()), Some(&(below.list(&[]) + &root.list(&[]))));
    assert_eq!(port.statuses([&own, &of_root]), [200, 200]);
    port.write("lists.pem", &(below.list(&[]) + &root.list(&[OF_CA])));
    port.wait_for([&own, &of_root], [0, 200]);
    port.write("ca.pem", &below.pem());
    port.wait_for([&own, &of_root], [0, 0]);
}

#[test]
fn a_new_list_closes_only_the_connections_that_it_revokes() {
    let root = TestCa::root();
    let port = PartnerPort::start(&root.pem(), Some(&root.list(&[])));
    let connect = |serial| {
        let own = root.issue(serial);
        [port.client(&own), port.client(&own).http2()].map(|client| client.connect().unwrap())
    };
    let [mut revoked, mut kept] = [1, 2].map(connect);
    revoked.iter_mut().for_each(|connection| drop(connection.send(get("/own")).ok()));
    port.write("lists.pem", &root.list(&[1]));
    eventually("the revoked connections are closed", || {
        kept.iter_mut().for_each(|connection| drop(connection.send(get("/own")).ok()));
        if revoked.iter_mut().any(|it| it.try_send(get("/open")).is_ok()) { Err("one is open") } else { Ok(()) }
    });
    kept.iter_mut().for_each(|connection| drop(connection.send(get("/own")).ok()));
}
