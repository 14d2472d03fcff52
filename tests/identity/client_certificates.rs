//! Client certificates that must be rejected. Each is created with openssl and presented to a real node, which must
//! report the expected reason. `docs/internals/hostile-certificates.md` lists them; `UPDATE_GOLDEN=1` regenerates it.

use crate::traffic::https;
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs,
    io::{Read, Write as _},
    path::PathBuf,
    process::{Command, Stdio},
};
use tests::{
    Client, Cluster, Upstream,
    client::get,
    cluster::Node,
    eventually,
    free_port::free_port,
    openssl::{Openssl, Signing},
};

/// The certificate identities that are configured for the consumer.
const LISTED: [&str; 3] = ["uri:spiffe://prod/orders", "dns:orders.internal", "cn:orders"];
const LISTED_URI: &str = "subjectAltName=URI:spiffe://prod/orders\n";
const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE\n";
/// Extensions without a subject alternative name. With no extension at all, the certificate would be X.509 v1.
const NO_NAMES: &str = "keyUsage=critical,digitalSignature\n";

/// What a client presents, and the expected reason for rejecting it.
struct Case {
    what: &'static str,
    /// The leaf certificate, followed by its issuers.
    chain: Vec<String>,
    /// The name of the client's private key.
    key: &'static str,
    reason: &'static str,
}

/// A valid client certificate: issued by the trusted root CA for the client's own key.
const CLIENT: Signing<'static> =
    Signing { key: "client", by: "root", signing_key: None, subject: "/CN=client", extensions: LISTED_URI, more: &[] };

/// An intermediate CA. Its variants share one subject and one key, so the signature on a leaf that one of them issued
/// verifies under all of them.
const BETWEEN: Signing<'static> =
    Signing { key: "between", by: "root", signing_key: None, subject: "/CN=between", extensions: AUTHORITY, more: &[] };

/// Creates the keys and certificates that [`cases`] needs.
fn prepare(openssl: &Openssl) {
    for name in ["root", "client", "between", "top", "other", "unlisted"] {
        openssl.key(name, None);
    }
    openssl.key("old", Some(2048));
    openssl.key("short", Some(1024));
    let root = |name: &'static str, subject| {
        openssl.sign(name, Signing { key: name, by: name, subject, extensions: AUTHORITY, ..CLIENT });
    };
    root("root", "/CN=clients");
    root("old", "/CN=old clients");
    root("unlisted", "/CN=clients without a list");
    // An untrusted CA with the same subject as the trusted root. Its key is also used for the CA `stranger`.
    root("other", "/CN=clients");
    openssl.sign(
        "stranger",
        Signing {
            key: "other",
            by: "stranger",
            signing_key: Some("other"),
            subject: "/CN=strangers",
            extensions: AUTHORITY,
            more: &[],
        },
    );
    openssl.sign("between", BETWEEN);
    openssl.sign("good", CLIENT);
    openssl.sign("short", Signing { key: "short", subject: "/CN=short", ..BETWEEN });
    let both = "subjectAltName=URI:spiffe://prod/orders,DNS:orders.internal\n";
    openssl.sign("under", Signing { by: "between", extensions: both, ..CLIENT });
    openssl.sign("under-by-name", Signing { by: "between", subject: "/CN=orders", extensions: NO_NAMES, ..CLIENT });
}

/// Collects the test cases.
struct Cases<'o> {
    openssl: &'o Openssl,
    made: usize,
    all: Vec<Case>,
}

impl Cases<'_> {
    /// Issues a certificate and returns its name.
    fn make(&mut self, signing: Signing<'_>) -> String {
        self.made += 1;
        let name = format!("made-{}", self.made);
        self.openssl.sign(&name, signing);
        name
    }

    /// Adds a case in which the client presents `chain` and holds the key `client`.
    fn add(&mut self, what: &'static str, reason: &'static str, chain: &[&str]) {
        let chain = chain.iter().map(|name| self.openssl.read(&format!("{name}.pem"))).collect();
        self.all.push(Case { what, chain, key: "client", reason });
    }

    /// Issues a leaf certificate, adds a case that presents only that certificate, and returns its name.
    fn client(&mut self, what: &'static str, reason: &'static str, signing: Signing<'_>) -> String {
        let name = self.make(signing);
        self.add(what, reason, &[&name]);
        name
    }

    /// Issues the intermediate CA `between`, and adds a case that presents it with `leaf`.
    fn under(&mut self, what: &'static str, reason: &'static str, leaf: &str, between: Signing<'_>) {
        let between = self.make(between);
        self.add(what, reason, &[leaf, &between]);
    }
}

fn cases(openssl: &Openssl) -> Vec<Case> {
    let mut cases = Cases { openssl, made: 0, all: Vec::new() };
    add_certificates(&mut cases);
    add_names(&mut cases);
    add_authorities(&mut cases);
    add_revoked(&mut cases);
    cases.add("shown by a client that has another key", "wrong-signature", &["good"]);
    cases.all.last_mut().unwrap().key = "other";
    let mut long = vec!["good"];
    long.resize(200, "between");
    cases.add("with a chain of more than 64 KiB", "not-understood", &long);
    cases.all
}

/// Defects in the validity period, key usage or signature of the leaf certificate.
fn add_certificates(cases: &mut Cases<'_>) {
    const LONG_AGO: &[&str] = &["-enddate", "20210101000000Z"];
    const LATER: &[&str] = &["-startdate", "20390101000000Z"];
    cases.client("expired", "expired-certificate", Signing { more: LONG_AGO, ..CLIENT });
    cases.client("not valid yet", "certificate-not-yet-valid", Signing { more: LATER, ..CLIENT });
    for (what, reason, more) in [
        ("for server authentication only", "wrong-purpose", "extendedKeyUsage=serverAuth"),
        ("for signing programs", "wrong-purpose", "extendedKeyUsage=codeSigning"),
        ("its key is for encryption alone", "wrong-purpose", "keyUsage=critical,keyEncipherment"),
        ("a CA certificate", "invalid-certificate", "basicConstraints=critical,CA:TRUE"),
        ("with a critical extension that is unknown", "invalid-certificate", "1.2.3.4=critical,ASN1:UTF8:unknown"),
    ] {
        cases.client(what, reason, Signing { extensions: &format!("{LISTED_URI}{more}\n"), ..CLIENT });
    }
    cases.client(
        "of X.509 version 1",
        "invalid-certificate",
        Signing { subject: "/CN=orders", extensions: "", ..CLIENT },
    );
    cases.client("signed with SHA-1", "algorithm-not-allowed", Signing { more: &["-md", "sha1"], ..CLIENT });
    cases.client("signed with MD5", "algorithm-not-allowed", Signing { by: "old", more: &["-md", "md5"], ..CLIENT });
    let by_short = cases.make(Signing { by: "short", ..CLIENT });
    cases.add("signed with an RSA key of 1024 bits", "wrong-signature", &[&by_short, "short"]);
    for (what, reason, name, subject) in [
        ("signed by itself", "unknown-authority", "own", "/CN=client"),
        ("signed by itself, in the name of the authority", "wrong-signature", "posing", "/CN=clients"),
    ] {
        cases.openssl.sign(name, Signing { by: name, signing_key: Some("client"), subject, ..CLIENT });
        cases.add(what, reason, &[name]);
    }
    cases.add("its SHA-256 is listed, but its authority is unknown", "unknown-authority", &["own"]);
    let by_other = Signing { by: "other", ..CLIENT };
    cases.client("signed by another authority of the same name", "wrong-signature", by_other);
    let by_stranger = cases.make(Signing { by: "stranger", signing_key: Some("other"), ..CLIENT });
    cases.add("of an unknown authority, which is sent along", "unknown-authority", &[&by_stranger, "stranger"]);
}

/// Names that resemble the consumer's configured identities but must not match them.
fn add_names(cases: &mut Cases<'_>) {
    const SEVENTEEN: &str = "DNS:a,DNS:b,DNS:c,DNS:d,DNS:e,DNS:f,DNS:g,DNS:h,DNS:i,DNS:j,DNS:k,DNS:l,DNS:m,DNS:n,DNS:o,DNS:p,\
                             DNS:orders.internal";
    let zero = zero_byte("orders.internal\0.example");
    for (what, names) in [
        ("a SPIFFE id of another trust domain", "URI:spiffe://staging/orders"),
        ("a SPIFFE id below the listed one", "URI:spiffe://prod/orders/admin"),
        ("two SPIFFE ids, one of them listed", "URI:spiffe://prod/billing,URI:spiffe://prod/orders"),
        ("a wildcard over the listed DNS name", "DNS:*.internal"),
        ("the listed DNS name with a zero byte and more behind it", zero.as_str()),
        ("the listed DNS name behind sixteen others", SEVENTEEN),
        ("the listed common name as a DNS name", "DNS:orders"),
    ] {
        let extensions = format!("subjectAltName={names}\n");
        cases.client(what, "unknown-certificate", Signing { extensions: &extensions, ..CLIENT });
    }
    for (what, subject) in [
        ("the listed DNS name as its common name", "/CN=orders.internal"),
        ("two common names, one of them listed", "/CN=orders/CN=client"),
        ("the listed common name with a Cyrillic letter", "/CN=\u{43e}rders"),
    ] {
        cases.client(what, "unknown-certificate", Signing { subject, extensions: NO_NAMES, ..CLIENT });
    }
}

/// Defects in intermediate CAs.
fn add_authorities(cases: &mut Cases<'_>) {
    const LONG_AGO: &[&str] = &["-enddate", "20210101000000Z"];
    for (what, reason, extensions) in [
        ("signed by another client", "invalid-certificate", LISTED_URI),
        ("by an authority that says that it is none", "invalid-certificate", "basicConstraints=CA:FALSE"),
    ] {
        cases.under(what, reason, "under", Signing { extensions, ..BETWEEN });
    }
    for (what, reason, leaf, more) in [
        (
            "by an authority whose key may not sign certificates",
            "wrong-purpose",
            "under",
            "keyUsage=critical,digitalSignature,cRLSign",
        ),
        ("by an authority for servers", "wrong-purpose", "under", "extendedKeyUsage=serverAuth"),
        (
            "a DNS name that its authority may not sign for",
            "invalid-certificate",
            "under",
            "nameConstraints=critical,permitted;DNS:partner.example",
        ),
        (
            "a SPIFFE id that its authority may not sign for",
            "invalid-certificate",
            "under",
            "nameConstraints=critical,permitted;URI:.partner.example",
        ),
        (
            "a common name, by an authority that may sign for some DNS names",
            "unknown-certificate",
            "under-by-name",
            "nameConstraints=critical,permitted;DNS:partner.example",
        ),
    ] {
        cases.under(what, reason, leaf, Signing { extensions: &format!("{AUTHORITY}{more}\n"), ..BETWEEN });
    }
    let expired = Signing { more: LONG_AGO, ..BETWEEN };
    cases.under("by an authority that has expired", "expired-certificate", "under", expired);
    let last = "basicConstraints=critical,CA:TRUE,pathlen:0";
    cases.openssl.sign("top", Signing { key: "top", subject: "/CN=top", extensions: last, ..BETWEEN });
    let below = cases.make(Signing { by: "top", ..BETWEEN });
    cases.add("by an authority below one that may have none", "invalid-certificate", &["under", &below, "top"]);
    cases.add("without the authority in between", "unknown-authority", &["under"]);
}

fn add_revoked(cases: &mut Cases<'_>) {
    let revoked = cases.client("revoked", "revoked-certificate", CLIENT);
    let by_old = Signing { by: "old", ..CLIENT };
    let long_ago = cases.client("revoked by a list that has expired", "revoked-certificate", by_old);
    let between = cases.make(BETWEEN);
    cases.add("by an authority that was revoked", "revoked-certificate", &["under", &between]);
    for name in [revoked, long_ago, between] {
        cases.openssl.revoke(&name, "root");
    }
    let by_unlisted = Signing { by: "unlisted", ..CLIENT };
    cases.client("no revocation list is about it, and there are some", "no-revocation-list", by_unlisted);
}

/// Encodes a DNS subject alternative name as DER, because openssl's text syntax cannot express a NUL byte.
fn zero_byte(name: &str) -> String {
    let length = u8::try_from(name.len()).unwrap();
    let bytes = [0x30, length + 2, 0x82, length].into_iter().chain(name.bytes());
    format!("DER:{}", bytes.map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":"))
}

/// The node's counters of failed handshakes and rejected requests, keyed by metric name and labels.
fn refusals(node: &Node) -> BTreeMap<String, u64> {
    let metrics = node.ops().send(get("/metrics")).text();
    let is_refusal = |line: &&str| {
        ["quorate_tls_handshakes_failed_total{", "quorate_refusals_total{"].iter().any(|name| line.starts_with(name))
    };
    let count = |line: &str| line.rsplit_once(' ').map(|(name, count)| (name.to_owned(), count.parse().unwrap()));
    metrics.lines().filter(is_refusal).filter_map(count).collect()
}

#[test]
#[ignore = "tools"]
fn hostile_certificates_are_refused_each_for_its_reason() {
    let Some(openssl) = Openssl::new() else { return };
    prepare(&openssl);
    let cases = cases(&openssl);
    assert!(cases.len() >= 30);
    let authorities = ["root", "old", "unlisted"].map(|name| openssl.read(&format!("{name}.pem"))).concat();
    let authorities = openssl.write("authorities", &authorities);
    let expired = ["-crl_lastupdate", "20240101000000Z", "-crl_nextupdate", "20240201000000Z"];
    let lists = [("root", &[][..]), ("between", &[][..]), ("old", &expired[..])]
        .map(|(name, more)| openssl.revocation_list(name, more).to_str().unwrap().to_owned());
    https::write(openssl.path("").as_path(), 90);
    let [shown, key] = ["chain.pem", "key.pem"].map(|name| openssl.path(name));
    let address = format!("127.0.0.1:{}", free_port());
    let cluster = Cluster::start_with(
        1,
        &[
            ("QUORATE_GATEWAY_TLS_BIND", &address),
            ("QUORATE_GATEWAY_TLS_CERTIFICATES", &format!("{}:{}", shown.display(), key.display())),
            ("QUORATE_GATEWAY_TLS_CLIENT_CA", authorities.to_str().unwrap()),
            ("QUORATE_GATEWAY_TLS_CLIENT_CERTIFICATES", "optional"),
            ("QUORATE_GATEWAY_TLS_CLIENT_REVOKED", &lists.join(",")),
        ],
    );
    let upstream = Upstream::echo();
    let listed = LISTED.map(|name| format!("'ca:{}/{name}'", openssl.fingerprint("root"))).join(", ");
    cluster.ctl().apply(&format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ orders: {{ certificates: [{listed}, 'sha256:{}'] }} }}
routes: {{ orders: {{ paths: [/orders], upstream: u, authenticate: [client_certificate], policies: off }} }}",
        upstream.url(),
        openssl.fingerprint("own")
    ));
    let node = cluster.node(1);
    let ask = |chain: &str, key: &str| {
        let own = openssl.write("shown", &(chain.to_owned() + &openssl.read(&format!("{key}.key"))));
        Client::new(&address).tls_with_certificate(&shown, &own).try_send(get("/orders"))
    };
    let mut before = refusals(node);
    let mut reason = |chain: &str, key: &str| {
        match ask(chain, key) {
            Ok(answer) if answer.status == 200 => return "taken".to_owned(),
            Ok(answer) => drop(answer.problem(401, "unauthenticated")),
            Err(_) => {}
        }
        eventually("a metric counts the reason for the refusal", || {
            let counts = refusals(node);
            let grown = counts.iter().find(|(name, count)| before.get(*name).unwrap_or(&0) < *count);
            let reason =
                grown.and_then(|(name, _)| Some(name.split_once("reason=\"")?.1.trim_end_matches("\"}").to_owned()));
            before = counts;
            reason.ok_or("nothing was refused")
        })
    };

    // Valid certificates are accepted, including those issued by an intermediate CA.
    let pem = |names: &[&str]| names.iter().map(|name| openssl.read(&format!("{name}.pem"))).collect::<String>();
    for good in [&["good"][..], &["under", "between"], &["under-by-name", "between"]] {
        assert_eq!(reason(&pem(good), "client"), "taken", "{good:?}");
    }
    let (mut wrong, mut table) = (String::new(), String::new());
    let mut row = |what: &str, told: &str, reason: &str| {
        if told != reason {
            writeln!(wrong, "{what}: {told}, not {reason}").unwrap();
        }
        writeln!(table, "| {what} | `{reason}` |").unwrap();
    };
    for Case { what, chain, key, reason: expected } in &cases {
        row(what, &reason(&chain.concat(), key), expected);
    }
    row(
        "another one than before, in a second handshake on the same connection",
        &renegotiated(&openssl, &address),
        "no renegotiation",
    );
    cluster.ctl().json(["certs", "revoke", "--sha256", &openssl.fingerprint("good")]);
    row("revoked by `quoratectl certs revoke`", &reason(&pem(&["good"]), "client"), "revoked-certificate");
    assert!(wrong.is_empty(), "\n{wrong}");

    let text = format!(
        "# Hostile client certificates\n\n\
         This table lists the [client certificates](../authentication.md#client-certificates) that are rejected,\n\
         and why. A test creates each of them with openssl, presents it to a node and writes the table.\n\n\
         If the handshake fails, the client learns only what TLS reports. Operators find the reason in\n\
         `quorate_tls_handshakes_failed_total`. A request with an `unknown-certificate`, or with a certificate that\n\
         the cluster has revoked, gets 401, and the access log has the reason.\n\n\
         | Defect in an otherwise valid certificate | reason |\n| --- | --- |\n{table}"
    );
    let file = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../docs/internals/hostile-certificates.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some_and(|value| value == "1") {
        fs::write(&file, &text).unwrap();
    }
    assert_eq!(fs::read_to_string(&file).unwrap_or_default(), text, "run again with UPDATE_GOLDEN=1");
}

/// Attempts a TLS 1.2 renegotiation, which would let a client switch certificates. Returns openssl's error.
fn renegotiated(openssl: &Openssl, address: &str) -> String {
    let [certificate, key] = ["good.pem", "client.key"].map(|name| openssl.path(name));
    let mut client = Command::new("timeout")
        .arg("30")
        .arg(openssl.program())
        .args(["s_client", "-tls1_2", "-connect", address, "-servername", "localhost"])
        .arg("-cert")
        .arg(certificate)
        .arg("-key")
        .arg(key)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The line `R` makes `s_client` renegotiate. Its stdin must stay open, or it exits early.
    let mut input = client.stdin.take().unwrap();
    input.write_all(b"R\n").unwrap();
    let mut said = String::new();
    client.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    drop(input);
    client.wait().unwrap();
    // The node sends an alert or closes the connection. A second handshake would print the node's certificate again.
    let is_refused =
        said.split_once("RENEGOTIATING").is_some_and(|(_, then)| then.contains(":error:") && !then.contains("depth="));
    if is_refused { "no renegotiation".to_owned() } else { said }
}
