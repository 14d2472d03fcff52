//! An ACME CA for tests: Debian's `pebble`, with `pebble-challtestsrv` as its DNS server, which resolves every name to
//! this machine.

use crate::{
    client::{Client, get},
    free_port::free_port,
    process::Process,
    programs,
    wait::eventually,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};
use tempfile::TempDir;

/// A running ACME CA.
#[derive(Debug)]
pub struct AcmeAuthority {
    address: String,
    directory: TempDir,
    _processes: [Process; 2],
}

impl AcmeAuthority {
    /// Starts a CA that issues certificates valid for `life` and validates challenges on these ports. `None` if it is
    /// not installed.
    pub fn start(http_port: u16, tls_port: u16, life: Duration) -> Option<Self> {
        Self::start_with(http_port, tls_port, life, &[])
    }

    /// Like `start`, with further settings for `pebble`.
    pub fn start_with(
        http_port: u16,
        tls_port: u16,
        life: Duration,
        more: &[(&str, serde_json::Value)],
    ) -> Option<Self> {
        let (pebble, names) = (programs::installed("pebble")?, programs::installed("pebble-challtestsrv")?);
        let directory = tempfile::tempdir().expect("a temporary directory");
        write_own_certificate(directory.path());
        let [address, management, dns] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
        let mut settings = serde_json::json!({ "pebble": {
            "listenAddress": address, "managementListenAddress": management,
            "certificate": directory.path().join("own.pem"), "privateKey": directory.path().join("own.key"),
            "httpPort": http_port, "tlsPort": tls_port, "certificateValidityPeriod": life.as_secs(),
        }});
        for (name, value) in more {
            settings["pebble"][*name] = value.clone();
        }
        let settings_file = directory.path().join("pebble.json");
        fs::write(&settings_file, settings.to_string()).expect("a settings file");

        let mut command = Command::new(names);
        command.args(["-dns01", &dns, "-management", &format!("127.0.0.1:{}", free_port())]);
        command.args([
            "-http01",
            "",
            "-https01",
            "",
            "-tlsalpn01",
            "",
            "-defaultIPv4",
            "127.0.0.1",
            "-defaultIPv6",
            "",
        ]);
        let names = Process::start(command, &directory.path().join("dns"));
        let mut command = Command::new(pebble);
        command.arg("-config").arg(settings_file).args(["-dnsserver", &dns]);
        // The client tries a request three times. With the default of 5 %, one request in 8,000 would fail.
        command.env("PEBBLE_WFE_NONCEREJECT", "1");
        command.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_AUTHZREUSE", "0");
        let mut authority = Process::start(command, &directory.path().join("pebble"));

        let client = Client::new(&management).tls(&directory.path().join("ca.pem"));
        let root = eventually("the authority answers", || {
            assert!(authority.ended().is_none(), "it ended\n{}", authority.tail());
            client.try_send(get("/roots/0"))
        });
        fs::write(directory.path().join("root.pem"), root.ok().body).expect("its root");
        Some(Self { address, directory, _processes: [authority, names] })
    }

    /// The resource file snippet that orders a certificate from this CA.
    pub fn order(&self, domains: &[&str], challenge: &str) -> String {
        let ca = fs::read_to_string(self.directory.path().join("ca.pem")).expect("a certificate");
        let order = serde_json::json!({
            "domains": domains, "terms_agreed": true, "contact": "ops@example.com", "challenge": challenge,
            "directory": format!("https://{}/dir", self.address), "ca": ca,
        });
        format!("{{ acme: {order} }}")
    }

    /// A client of the ACME server.
    pub fn client(&self) -> Client {
        Client::new(&self.address).tls(&self.directory.path().join("ca.pem"))
    }

    /// The file with the root certificate that issued certificates chain to. It changes with each start.
    pub fn root(&self) -> PathBuf {
        self.directory.path().join("root.pem")
    }
}

/// Writes `ca.pem`, and a certificate signed by it for the ACME server itself.
fn write_own_certificate(folder: &Path) {
    let key = || KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(Vec::new()).expect("names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, key()).expect("a certificate");
    let own = key();
    let params = CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()]).expect("names");
    let certificate = params.signed_by(&own, &ca).expect("a certificate");
    for (name, text) in [("ca.pem", ca.pem()), ("own.pem", certificate.pem()), ("own.key", own.serialize_pem())] {
        fs::write(folder.join(name), text).expect("a file");
    }
}
