//! A failed TLS handshake has its exact cause and the right remedy, wherever an operator looks.

use super::{id, show};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::{ServerConfig, ServerConnection, StreamOwned, crypto::aws_lc_rs};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpListener,
    sync::Arc,
    thread,
};
use tests::{
    Client, Cluster, Upstream,
    client::{call, get},
    eventually,
    free_port::free_port,
    json::{json, text},
};

const EXPIRED: &str = "server's certificate expired at 2021-03-04T00:00:00Z";

type TestAuthority = CertifiedIssuer<'static, KeyPair>;

fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn server_params(name: &str, [from, until]: [i32; 2]) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    (params.not_before, params.not_after) = (date_time_ymd(from, 3, 4), date_time_ymd(until, 3, 4));
    params
}

/// The URL of an HTTPS server that responds with 204. It sends its issuer's certificate too.
fn server(params: &CertificateParams, issuer: Option<&TestAuthority>) -> String {
    let key = KeyPair::generate().unwrap();
    let own = issuer.map_or_else(|| params.self_signed(&key), |issuer| params.signed_by(&key, issuer)).unwrap();
    let chain: Vec<CertificateDer<'static>> =
        [own.der()].into_iter().chain(issuer.map(|it| it.der())).cloned().collect();
    let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config =
        Arc::new(builder.with_single_cert(chain, PrivateKeyDer::try_from(key.serialize_der()).unwrap()).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let mut stream = StreamOwned::new(ServerConnection::new(Arc::clone(&config)).unwrap(), socket);
            if BufReader::new(&mut stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n");
            }
        }
    });
    url
}

#[test]
fn a_failed_handshake_names_its_cause_and_remedy_in_every_place() {
    let [ours, foreign] = ["Ours", "Foreign"]
        .map(|name| CertifiedIssuer::self_signed(authority_params(name), KeyPair::generate().unwrap()).unwrap());
    let mut lapsed = authority_params("Lapsed");
    lapsed.not_after = date_time_ymd(2022, 5, 6);
    let lapsed = CertifiedIssuer::signed_by(lapsed, KeyPair::generate().unwrap(), &ours).unwrap();
    let (valid, plain) = (server_params("127.0.0.1", [2020, 2999]), Upstream::echo());
    let mut own_ca = valid.clone();
    own_ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let expired = server(&server_params("127.0.0.1", [2020, 2021]), Some(&ours));
    let early = server(&server_params("127.0.0.1", [2998, 2999]), Some(&ours));
    let named = server(&server_params("api.test", [2020, 2999]), Some(&ours));
    let cases = [
        ("expired", expired.clone(), "certificate-expired", EXPIRED, "Renew"),
        ("chain", server(&valid, Some(&lapsed)), "certificate-expired", "chain expired at 2022-05-06", "of its CA"),
        ("early", early, "certificate-not-yet-valid", "not valid before 2998-03-04", "clocks"),
        ("named", named.clone(), "certificate-name", "for api.test, not for 127.0.0.1", "`server_name: api.test`"),
        ("foreign", server(&valid, Some(&foreign)), "unknown-ca", "CN=Foreign, which is not in `ca`", "`ca: PEM`"),
        ("own", server(&own_ca, None), "unknown-ca", "self-signed", "`ca: PEM`"),
        ("plain", plain.url().replace("http", "https"), "not-tls", "does not speak TLS", "scheme"),
    ];
    let host = format!("127.0.0.1:{}", free_port());
    let cluster = Cluster::start_with(1, &[("QUORATE_CONSOLE_BIND", &host)]);
    let (ctl, client, ca) = (cluster.ctl(), cluster.node(1).client(), ours.pem());
    let route = |name: &str| json!({ "paths": [format!("/{name}")], "upstream": name, "authenticate": ["none"] });
    let mut file = json!({
        "upstreams": {
            "checked": { "targets": [expired], "ca": ca, "health": { "path": "/", "interval": "1s" } },
            "service": { "targets": [expired], "ca": ca },
        },
        "routes": { "checked": route("checked"), "asking": route("asking") },
        "issuers": { "corp": { "issuer": "https://corp.test", "audiences": ["api"], "jwks_url": expired, "ca": ca } },
    });
    file["routes"]["asking"]["upstream"] = json!("plain");
    file["routes"]["asking"]["forward_auth"] = json!({ "upstream": "service", "path": "/" });
    for (name, url, ..) in &cases {
        (file["upstreams"][name], file["routes"][name]) = (json!({ "targets": [url], "ca": ca }), route(name));
    }
    ctl.apply(&file.to_string());

    for (name, _, detail, cause, remedy) in &cases {
        let shown = show(&ctl, id(&client.send(get(&format!("/{name}")))));
        let health = ctl.json(["upstreams", "health", name]);
        for seen in [&shown["requests"][0], &health[0]["nodes"][0]] {
            assert_eq!([text(seen, "reason"), text(seen, "detail")], ["tls-not-accepted", detail], "{seen}");
            assert!(text(seen, "cause").contains(cause) && text(seen, "remedy").contains(remedy), "{seen}");
            assert_eq!(text(seen, "remedy").contains("ca:"), *detail == "unknown-ca", "{seen}");
        }
    }
    let asked = show(&ctl, id(&client.send(get("/asking"))));
    assert!(text(&asked["requests"][0], "cause").contains(EXPIRED), "{asked}");
    let until_printed = |arguments: &[&str]| {
        eventually("the date is printed", || {
            let ran = ctl.run(arguments);
            if ran.stdout.contains(EXPIRED) { Ok(()) } else { Err(ran) }
        });
    };
    until_printed(&["upstreams", "health", "checked"]);
    until_printed(&["cluster", "health"]);
    until_printed(&["requests", "list", "--summary", "--route", "expired"]);
    eventually("the log has the date", || {
        let log = fs::read_to_string(cluster.node(1).directory.join("run.err")).unwrap();
        if log.lines().any(|line| line.contains("with the target") && line.contains(EXPIRED)) {
            Ok(())
        } else {
            Err(log)
        }
    });

    let (browser, address) = (Client::new(&host), ctl.json(["console"]));
    let form = call("POST", "/sign-in").host(&host).header("origin", &format!("http://{host}"));
    let signed_in = browser.send(form.body(format!("code={}", text(&address, "address").rsplit('#').next().unwrap())));
    let cookie = signed_in.header("set-cookie").and_then(|cookie| cookie.split(';').next()).expect("a session");
    for path in ["/", "/upstreams?name=expired"] {
        eventually("the console has the date", || {
            let page = browser.send(get(path).host(&host).header("cookie", cookie)).text();
            if page.contains("expired at 2021-03-04T00:00:00Z. Renew") { Ok(()) } else { Err(page) }
        });
    }

    let cured = json!({ "targets": [named], "ca": ca, "server_name": "api.test" });
    ctl.apply(&json!({ "upstreams": { "named": cured } }).to_string());
    assert_eq!(client.send(get("/named")).status, 204);
}
