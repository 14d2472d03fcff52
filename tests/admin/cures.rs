//! Every line that `quoratectl requests` prints as a remedy: a trial causes the failure, adds the printed line where
//! the remedy says, and repeats the request. Other requests must gain nothing that the remedy does not name.

mod bystanders;
mod capacity;

use reasons::{Reason, ReasonCure};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    path::PathBuf,
    thread,
    time::Duration,
};
use tests::{
    Client, Cluster, Upstream,
    admin::now_ms,
    client::{Call, call, get, raw},
    eventually,
    free_port::free_port,
    json::{Value, json, list, text},
    token::hs256,
    upstream::Reply,
};

const SECRET: &str = "a secret of the issuer, which is long enough for each of the algorithms";
const RULES: &str = "SecRule ARGS \"@contains select\" \"id:10,phase:2,deny,t:none\"\n\
    SecRule RESPONSE_BODY \"@contains traceback\" \"id:11,phase:4,deny,t:none\"\n";
/// How long the slow upstream pauses. A trial is repeated until the gateway's shorter timeout has come first.
const PAUSE: Duration = Duration::from_millis(300);
const PASSWORD_OF_ANN: &str = "Basic YW5uOmEgbG9uZyBwYXNzd29yZCBvZiBhbm4=";
const MIB: usize = 1 << 20;
const HANDSHAKE: &str = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
    sec-websocket-key: MDEyMzQ1Njc4OWFiY2RlZg==\r\n\r\n";

/// Sends a trial's requests, and says whether they were served.
type CureAttempt<'a> = &'a dyn Fn(&CureBench) -> bool;

/// One node. Each trial replaces its route, upstream, limit, issuer and consumer, which are all named `it`.
struct CureBench {
    cluster: Cluster,
    upstream: Upstream,
    secure: String,
    /// The resources of this trial, by section and field.
    fields: BTreeMap<String, BTreeMap<String, String>>,
    /// What the operator writes for a word in capitals.
    values: Vec<(&'static str, String)>,
    tried: Vec<Reason>,
    bystanders: Vec<bystanders::Bystander>,
    /// What bystanders have gained although the remedy did not say so.
    unnamed: Vec<String>,
}

#[test]
#[ignore = "nodes"]
fn the_printed_line_cures_each_reason_and_opens_only_what_it_names() {
    let mut bench = CureBench::start();
    bench.add_bystanders();
    bench.paths();
    bench.bodies();
    bench.upstreams();
    bench.logins();
    bench.tokens();
    bench.other_options();
    bench.limits();
    bench.connections();
    bench.streams();
    bench.node_settings();
    bench.node_capacity();
    bench.team_targets();
    assert!(bench.unnamed.is_empty(), "{:#?}", bench.unnamed);
    let with_line =
        Reason::ALL.iter().filter(|reason| matches!(reason.cure(), ReasonCure::Line(..) | ReasonCure::Command));
    assert_eq!(BTreeSet::from_iter(with_line.filter(|reason| !bench.tried.contains(reason))), BTreeSet::new());
}

#[test]
#[ignore = "nodes"]
fn a_429_by_address_behind_an_unlisted_balancer_names_trusted_proxies() {
    let upstream = Upstream::echo();
    // The harness would trust the test itself.
    let cluster = Cluster::start_with(1, &[("QUORATE_GATEWAY_TRUSTED_PROXIES", "127.0.0.9/32")]);
    cluster.ctl().apply(&format!(
        "upstreams: {{ it: {{ targets: ['{}'] }} }}
limits:
  ip: {{ rate: 1/min, burst: 1, per: ip, scope: node }}
  all: {{ rate: 1/min, burst: 1, per: all, scope: node }}
routes:
  ip: {{ paths: [/ip], upstream: it, authenticate: [none], policies: off, limits: [ip] }}
  all: {{ paths: [/all], upstream: it, authenticate: [none], policies: off, limits: [all] }}",
        upstream.url()
    ));
    let client = Client::new(&cluster.node(1).gateway);
    for (path, header, is_named) in
        [("/ip", "x-forwarded-for", true), ("/ip", "x-other", false), ("/all", "x-forwarded-for", false)]
    {
        let id = eventually("the limit rejects a request", || {
            let response = client.try_send(get(path).header(header, "192.0.2.1"))?;
            assert!(!response.text().contains("trusted_proxies"), "{response}");
            let id = response.header("x-request-id").filter(|_| response.status == 429);
            id.map(str::to_owned).ok_or_else(|| response.to_string())
        });
        let shown = eventually("the node has recorded it", || {
            let shown = cluster.ctl().run(["requests", "show", id.as_str()]).stdout;
            if shown.contains("used-up") { Ok(shown) } else { Err(shown) }
        });
        assert_eq!(shown.contains("trusted_proxies"), is_named, "{shown}");
    }
}

fn post(body: String) -> Call {
    call("POST", "/a").header("content-type", "application/json").body(body)
}

fn token(issuer: &str, audience: &str, [from, to]: [u64; 2]) -> String {
    let now = now_ms() / 1000;
    hs256(SECRET, json!({ "iss": issuer, "sub": "ann", "aud": audience, "nbf": now + from, "exp": now + to }))
}

/// An HTTP/1 server that pauses before the end of each response or WebSocket.
fn pausing_server() -> String {
    let serve = |mut stream: TcpStream| {
        let head: String =
            BufReader::new(&stream).lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        let start = match head.contains("websocket") {
            _ if head.starts_with("PRI") => return Ok(()),
            true => "HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: upgrade\r\n\r\n",
            false => "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 9\r\n\r\n",
        };
        stream.write_all(start.as_bytes())?;
        thread::sleep(PAUSE);
        stream.write_all(b"\x81\x07the end")
    };
    format!("http://{}", listen(serve))
}

/// The address of a relay that pauses before it connects.
fn pausing_relay(to: String) -> String {
    listen(move |mut client| {
        thread::sleep(PAUSE);
        let mut server = TcpStream::connect(&to)?;
        let (mut from, mut back) = (server.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut from, &mut back));
        io::copy(&mut client, &mut server).map(drop)
    })
}

/// The address of a server with a thread for each connection.
fn listen(serve: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let serve = serve.clone();
            thread::spawn(move || serve(stream));
        }
    });
    address
}

impl CureBench {
    fn paths(&mut self) {
        for (path, cause) in [
            ("/@scope%2fname", "an encoded slash"),
            ("/a;b", "a semicolon"),
            ("/a//b", "an empty segment"),
            ("/a%5Cb", "an encoded backslash"),
            ("/a%253A//b", "percent-encoded twice"),
        ] {
            let failure = self.with(&[]).cure(Reason::Path, &get(path));
            assert!(text(&failure, "cause").contains(cause), "{failure}");
        }
        let failure = self.with(&["routes.allow_in_path: [semicolon]"]).cure(Reason::Path, &get("/a//b"));
        assert!(text(&failure, "remedy").contains("[semicolon, empty-segment]"), "{failure}");
        let failure = self.with(&[]).fail(Reason::Path, &|bench| bench.passes(&get("/a/../b")));
        assert!(text(&failure, "cause").contains("dot segment") && text(&failure, "remedy").contains("no setting"));
        self.fail(Reason::TlsOnPlainPort, &|bench| {
            !raw(&bench.cluster.node(1).gateway, b"\x16\x03\x01").contains("400")
        });
    }

    fn bodies(&mut self) {
        let small = "routes.body_bytes_max: 40";
        self.with(&[small]).cure(Reason::DeclaredLengthOverLimit, &post("1".repeat(50)));
        let chunked = format!("connection: close\r\ntransfer-encoding: chunked\r\n\r\n32\r\n{:50}\r\n0\r\n\r\n", "");
        self.with(&[small]).cure_by(Reason::OverItsLimit, &|bench| bench.raw("POST", &chunked).contains("200 OK"));
        self.with(&["routes.limits: [it]", "routes.cost: { reserve: n }"]);
        self.cure(Reason::TooLongToCheck, &post(json!({ "n": 1, "text": "a".repeat(MIB) }).to_string()));
        self.with(&[small, "routes.translate: form"]);
        self.cure(Reason::TooLongToTranslate, &post(json!({ "&".repeat(16): vec![1; 9] }).to_string()));
        self.with(&[small, "routes.translate: json"]).cure(Reason::AnswerTooLongToTranslate, &get("/a"));
    }

    fn upstreams(&mut self) {
        let grpc = call("POST", "/shop.Orders/List").header("content-type", "application/grpc");
        self.with(&[]).cure_by(Reason::UpstreamError, &|it| is_served(&it.cluster.node(1).client().http2(), &grpc));
        let hasty = "upstreams.response_timeout: 20ms";
        self.with(&[hasty]).cure(Reason::NoAnswerInTime, &get("/slow"));
        self.with(&[hasty, "routes.forward_auth: { upstream: it, path: /slow }"]);
        self.cure(Reason::ForwardAuthTimeout, &get("/a"));

        let pausing = &format!("upstreams.targets: ['{}']", pausing_server());
        self.with(&[pausing, "upstreams.protocol: http2"]).cure(Reason::ClosedAtOnce, &get("/a"));
        let impatient = [pausing, "upstreams.idle_timeout: 20ms"];
        self.with(&impatient).cure(Reason::AnswerStoodStill, &get("/a"));
        self.with(&impatient).cure_by(Reason::Idle, &|bench| bench.raw("GET", HANDSHAKE).contains("the end"));

        // The node's own HTTPS listener stands for a target with a private certificate.
        let private = &format!("upstreams.targets: ['https://{}']", self.secure);
        self.with(&[private, "upstreams.host: target"]).cure(Reason::TlsNotAccepted, &get("/own"));
        let distant = &format!("upstreams.targets: ['https://{}']", pausing_relay(self.secure.clone()));
        let ca = &self.filled("upstreams.ca: PEM");
        self.with(&[distant, ca, "upstreams.host: target", "upstreams.connect_timeout: 20ms"]);
        self.cure(Reason::ConnectTimeout, &get("/own"));
    }

    fn logins(&mut self) {
        let (ctl, keyed) = (self.cluster.ctl(), "routes.authenticate: [api_key]");
        let signed = get("/signed").key(&ctl.key("it"));
        let signed = signed.header("authorization", "AWS4-HMAC-SHA256 SignedHeaders=host;x-api-key, Signature=1");
        self.with(&[keyed]).cure(Reason::SignedHeaderRemoved, &signed);
        self.with(&[keyed]).cure(Reason::OtherTeamKey, &get("/a").key(&ctl.key("guest")));

        self.with(&[keyed]).cure(Reason::NoCredential, &get("/login").header("authorization", PASSWORD_OF_ANN));
        let preflight = call("OPTIONS", "/a").host("localhost").header("origin", "https://app.test");
        let preflight = preflight.header("access-control-request-method", "GET");
        for (reason, methods) in
            [(Reason::NoCredential, "routes.methods: "), (Reason::OtherMethods, "routes.methods: [GET]")]
        {
            self.with(&[keyed, methods]).cure_by(reason, &|bench| {
                let answer = bench.cluster.node(1).client().try_send(preflight.clone());
                answer.is_ok_and(|it| it.status == 204 && it.header("access-control-allow-origin").is_some())
            });
        }

        let client = |name| Client::new(&self.secure).tls_with_certificate(&self.file("server"), &self.file(name));
        let ([own, guest], login) = (["own", "guest"].map(client), get("/login").bearer("of-the-api"));
        let certified = "routes.authenticate: [client_certificate]";
        self.with(&[certified]).cure_by(Reason::UnknownCertificate, &|_| is_served(&own, &login));
        self.with(&[certified]).cure_by(Reason::OtherTeamCertificate, &|_| is_served(&guest, &login));
        self.with(&[keyed, "consumers.certificates: ['dns:own']"]);
        self.cure_by(Reason::UnknownKey, &|_| is_served(&own, &login));
    }

    fn tokens(&mut self) {
        for (reason, algorithm, token) in [
            (Reason::AlgorithmNotAllowed, "HS384", token("app", "api", [0, 3600])),
            (Reason::TokenNotYetValid, "HS256", token("app", "api", [280, 3600])),
            (Reason::TokenLivesTooLong, "HS256", token("app", "api", [0, 500 * 86_400])),
            (Reason::OtherTeamToken, "HS256", token("guests", "api", [0, 3600])),
        ] {
            let methods = "routes.authenticate: ['token:it', 'token:guests']";
            self.with(&[methods, &format!("issuers.algorithms: [{algorithm}]")]);
            self.cure(reason, &get("/a").bearer(&token));
        }
        let (by_token, valid) = ("routes.authenticate: [token]", token("app", "api", [0, 3600]));
        self.with(&[by_token, "issuers.bound_tokens: true"]).cure(Reason::UnboundToken, &get("/a").bearer(&valid));
        self.with(&[by_token]).cure(Reason::NoCredential, &get(&format!("/a?t={valid}")));
        let url = self.upstream.url();
        self.with(&[by_token, &format!("issuers.issuer: '{url}'"), "issuers.shared_secret: "]);
        self.cure(Reason::MalformedToken, &get("/a").bearer("opaque"));
        let cookie = post(String::new()).header("cookie", &format!("t={}", token("app", "api", [0, 3600])));
        self.with(&["routes.authenticate: ['token in cookie:t']"]);
        self.cure(Reason::CrossSiteCookie, &cookie.header("origin", "https://app.test"));
    }

    fn other_options(&mut self) {
        for elsewhere in ["routes.paths: [/b]", "routes.hosts: [b.test]"] {
            self.with(&[elsewhere]).cure(Reason::NoMatch, &get("/a"));
        }
        self.with(&["routes.methods: [PUT]"]).cure(Reason::OtherMethods, &get("/a"));
        self.with(&[]).cure(Reason::MethodOverride, &post(String::new()).header("x-http-method-override", "PATCH"));
        self.with(&["routes.limits: [it]", "routes.cost: { reserve: 1, prices: { small: 1 } }"]);
        self.cure(Reason::NoPrice, &post(json!({ "model": "large" }).to_string()));
        let rpc = |method| {
            post(json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": { "name": "find" } }).to_string())
        };
        self.with(&["routes.mcp: {}"]).cure(Reason::McpOrigin, &rpc("ping").header("origin", "https://app.test"));
        self.with(&["routes.mcp: { tools: [other] }"]).cure(Reason::McpToolNotListed, &rpc("tools/call"));
        self.with(&["routes.mcp: {}"]).cure(Reason::McpMaskedResult, &rpc("tasks/result"));
        self.with(&["routes.firewall: {}"]).cure(Reason::Firewall, &get("/a?q=select"));
        self.with(&["routes.firewall: { responses: true }"]).cure(Reason::AnswerFirewall, &get("/a"));
    }

    fn team_targets(&mut self) {
        let (url, targets) =
            (self.upstream.url().replace("127.0.0.1", "localhost"), "targets: [localhost, 127.9.0.0/16]");
        self.cluster.ctl().apply(&format!(
            "teams: {{ it: {{ {targets} }} }}
upstreams: {{ owned: {{ targets: ['{url}'] }} }}
owners: {{ it: [upstream/owned] }}"
        ));
        self.with(&["routes.upstream: owned", &format!("teams.{targets}")]);
        self.cure(Reason::OutsideTeamTargets, &get("/a"));
    }

    fn node_settings(&mut self) {
        self.with(&["routes.firewall: {}"]).apply();
        self.cluster.node_mut(1).environment.retain(|(name, _)| *name != "QUORATE_GATEWAY_FIREWALL_RULES");
        let many = (0..30).fold(get("/a"), |call, n| call.header(&format!("x-{n}"), "1"));
        self.cure_node(
            &[("HEADERS_MAX", "20"), ("HEADER_BYTES_MAX", "8KiB")],
            &[
                (Reason::NoFirewallRules, &|bench| bench.passes(&get("/a"))),
                (Reason::TooManyFields, &|bench| bench.passes(&many)),
                (Reason::FieldsTooLong, &|bench| bench.passes(&get("/a").header("x-long", &"a".repeat(9000)))),
                (Reason::TargetTooLong, &|bench| bench.passes(&get(&"/a".repeat(4500)))),
            ],
        );
    }

    /// Restarts the node with `tight` settings of its gateway, and again with the printed lines in their place.
    fn cure_node(&mut self, tight: &[(&str, &str)], trials: &[(Reason, CureAttempt<'_>)]) {
        let node = self.cluster.node_mut(1);
        node.kill();
        node.run_with(|command| {
            command.envs(tight.iter().map(|(name, value)| (format!("QUORATE_GATEWAY_{name}"), value)));
        });
        node.wait_ready();
        let failures = Vec::from_iter(trials.iter().map(|(reason, passes)| self.failure(*reason, passes)));
        let before = self.gains();
        let lines = BTreeSet::from_iter(failures.iter().flat_map(|it| self.lines(it)).map(|line| line + "\n"));
        let is_printed = |name: &str| lines.iter().any(|line| line.to_uppercase().starts_with(name));
        assert!(tight.iter().all(|(name, _)| is_printed(name)), "{lines:?}");
        let node = self.cluster.node_mut(1);
        let section = format!("[gateway]\n{}", String::from_iter(lines));
        fs::write(node.config(), fs::read_to_string(node.config()).unwrap().replace("[gateway]\n", &section)).unwrap();
        node.kill();
        node.run();
        node.wait_ready();
        for (reason, passes) in trials {
            eventually("the line cures it", || if passes(self) { Ok(()) } else { Err(reason) });
        }
        self.note_unnamed_gains(&String::from_iter(failures.iter().map(|it| text(it, "remedy"))), &before);
        self.tried.extend(trials.iter().map(|(reason, _)| *reason));
    }

    fn start() -> Self {
        let upstream = Upstream::with(|seen| {
            let status = match seen.target.as_str() {
                // Only HTTP/1 has this header.
                "/shop.Orders/List" if seen.headers.contains_key("host") => 404,
                "/signed" if !seen.headers.contains_key("x-api-key") => 403,
                "/login" if !seen.headers.contains_key("authorization") => 401,
                _ => 200,
            };
            let body = match seen.target.as_str() {
                "/introspect" => json!({ "active": true, "token_type": "Bearer", "sub": "ann", "aud": "api" }),
                _ => json!({ "text": "the end of a traceback, which is longer than forty bytes" }),
            };
            Reply {
                status,
                headers: vec![("content-type", "application/json".to_owned())],
                body: body.to_string().into(),
                after: if seen.target == "/slow" { PAUSE } else { Duration::ZERO },
            }
        });
        let secure = format!("127.0.0.1:{}", free_port());
        let mut authority = rcgen::CertificateParams::default();
        authority.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let authority = rcgen::CertifiedIssuer::self_signed(authority, rcgen::KeyPair::generate().unwrap()).unwrap();
        let pairs = ["server", "own", "guest"].map(|name| {
            let mut parameters =
                rcgen::CertificateParams::new([name, "localhost", "127.0.0.1"].map(String::from)).unwrap();
            parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
            let key = rcgen::KeyPair::generate().unwrap();
            let signed =
                if name == "server" { parameters.self_signed(&key) } else { parameters.signed_by(&key, &authority) };
            (name, signed.unwrap().pem(), key.serialize_pem())
        });
        let cluster = Cluster::start_changed(1, |node| {
            let file = |name: &str| node.directory.join(name).display().to_string();
            pairs.iter().for_each(|(name, pem, key)| fs::write(file(name), format!("{pem}{key}")).unwrap());
            fs::write(file("clients"), authority.pem()).unwrap();
            fs::create_dir_all(file("crs/rules")).unwrap();
            fs::write(file("crs/rules/a.conf"), RULES).unwrap();
            fs::write(file("crs/crs-setup.conf"), "").unwrap();
            let settings = [
                // Each worker has its own connections to an upstream.
                ("QUORATE_GATEWAY_WORKERS", "1".to_owned()),
                ("QUORATE_GATEWAY_TLS_BIND", secure.clone()),
                ("QUORATE_GATEWAY_TLS_CERTIFICATES", format!("{0}:{0}", file("server"))),
                ("QUORATE_GATEWAY_TLS_CLIENT_CA", file("clients")),
                ("QUORATE_GATEWAY_TLS_CLIENT_CERTIFICATES", "optional".to_owned()),
                ("QUORATE_GATEWAY_FIREWALL_RULES", file("crs")),
            ];
            node.environment.extend(settings);
        });
        cluster.ctl().run_with_input(["-o", "json", "secrets", "set", "it"], SECRET).done();
        cluster.ctl().apply(
            "teams: { shop: { uses: [secret/it] } }
owners: { shop: [consumer/guest, issuer/guests] }
consumers: { guest: { certificates: ['dns:guest'] } }
issuers: { guests: { issuer: guests, shared_secret: 'secret:it', audiences: [api] } }
routes: { own: { paths: [/own], authenticate: [none], respond: { body: the end } } }",
        );
        let words = [
            ("ORIGIN", "'https://app.test'"),
            ("TEAM", "shop"),
            ("MODEL", "large"),
            ("PRICE", "2"),
            ("TOOL", "find"),
            ("DURATION", "5min"),
            ("ALGORITHM", "HS256"),
            ("IDENTITY", "'dns:own'"),
            ("COUNT", "50"),
            ("SIZE", "32KiB"),
            ("HOST", "localhost"),
            ("PATH", "/a"),
            ("CREDENTIAL", "'token in query:t'"),
            ("CLIENT", "gateway"),
            ("SECRET", "'secret:it'"),
            ("QUOTA", "5000/month"),
            ("RATE", "1000/s"),
            ("MASKS", "{ fields: [pin] }"),
            ("NETWORK", "localhost, 127.0.0.1"),
        ];
        let mut values = Vec::from(words.map(|(word, value)| (word, value.to_owned())));
        values.push(("URL", format!("'{}/introspect'", upstream.url())));
        values.push(("FOLDER", cluster.node(1).directory.join("crs").display().to_string()));
        values.push(("PEM", json!(pairs[0].1).to_string()));
        Self {
            cluster,
            upstream,
            secure,
            fields: BTreeMap::new(),
            values,
            tried: Vec::new(),
            bystanders: Vec::new(),
            unnamed: Vec::new(),
        }
    }

    /// Begins a trial with these fields, each after the name of its section. An empty value omits a field.
    fn with(&mut self, own: &[&str]) -> &mut Self {
        let usual = [
            "routes.hosts: [localhost]",
            "routes.paths: ['/{*rest}']",
            "routes.upstream: it",
            "routes.authenticate: [none]",
            "routes.policies: off",
            "issuers.issuer: app",
            "issuers.shared_secret: 'secret:it'",
            "issuers.audiences: [api]",
            "consumers.roles: []",
            "limits.rate: 1000/s",
            "limits.per: route",
            "limits.scope: node",
            &format!("upstreams.targets: ['{}']", self.upstream.url()),
        ];
        self.fields.clear();
        for (section, line) in usual.iter().chain(own).map(|line| line.split_once('.').unwrap()) {
            let (field, value) = line.split_once(": ").unwrap();
            self.fields.entry(section.to_owned()).or_default().insert(field.to_owned(), value.to_owned());
        }
        self
    }

    fn apply(&self) {
        let section = |(section, fields): (&String, &BTreeMap<String, String>)| {
            let fields = fields.iter().filter(|(_, value)| !value.is_empty());
            let fields = Vec::from_iter(fields.map(|(field, value)| format!("{field}: {value}")));
            format!("{section}:\n  it: {{ {} }}\n", fields.join(", "))
        };
        // A group of tools gets a base route and a base route a group, which no other trial must reach.
        let (host, mcp) = match self.fields["routes"].get("mcp") {
            Some(mcp) if mcp.contains("tools") => ("localhost", "{}"),
            Some(_) => ("localhost", "{ tools: [secret] }, mask: [{ fields: [pin] }]"),
            None => ("other.test", "{}"),
        };
        let base = format!(
            "routes:\n  twin: {{ hosts: [{host}], paths: ['/{{*rest}}'], upstream: it, authenticate: [none], mcp: {mcp} }}\n"
        );
        self.cluster.ctl().apply(&String::from_iter(self.fields.iter().map(section)).replace("routes:\n", &base));
    }

    fn cure(&mut self, reason: Reason, call: &Call) -> Value {
        self.cure_by(reason, &|bench| bench.passes(call))
    }

    fn cure_by(&mut self, reason: Reason, passes: CureAttempt<'_>) -> Value {
        let failure = self.fail(reason, passes);
        let before = self.gains();
        let place = text(&failure, "remedy").split_once("` to the ").unwrap_or_else(|| panic!("no line: {failure}")).1;
        let section = format!("{}s", place.split([' ', '.']).next().unwrap());
        for line in self.lines(&failure) {
            let (field, value) = line.split_once(": ").unwrap();
            let fields = self.fields.get_mut(&section).unwrap();
            if text(&failure, "remedy").contains("` or `") && !fields.contains_key(field) {
                continue;
            }
            let old = fields.entry(field.to_owned()).or_default();
            // A map keeps the members that the line lacks.
            let members = old.strip_prefix("{ ").and_then(|it| it.strip_suffix(" }")).unwrap_or_default().split(", ");
            let kept = members.filter(|member| !value.contains(member.split(':').next().unwrap()));
            *old = kept.fold(value.to_owned(), |map, member| map.replacen('{', &format!("{{ {member},"), 1));
        }
        self.apply();
        eventually("the line cures it", || {
            if passes(self) { Ok(()) } else { Err(format!("{failure}, then {}", self.latest())) }
        });
        self.note_unnamed_gains(text(&failure, "remedy"), &before);
        self.tried.push(reason);
        failure
    }

    fn fail(&self, reason: Reason, passes: CureAttempt<'_>) -> Value {
        self.apply();
        self.failure(reason, passes)
    }

    /// Repeats a request until the record has it with this reason.
    fn failure(&self, reason: Reason, passes: CureAttempt<'_>) -> Value {
        let earlier = self.latest();
        eventually(&format!("a failure with {reason}"), || {
            let (has_passed, latest) = (passes(self), self.latest());
            let is_new =
                |one: &Value| list(&earlier, "requests").iter().all(|old| old["request_id"] != one["request_id"]);
            let found =
                list(&latest, "requests").iter().find(|one| one["reason"] == reason.code() && is_new(one)).cloned();
            found.filter(|_| !has_passed).ok_or(latest)
        })
    }

    fn latest(&self) -> Value {
        self.cluster.ctl().json_soon(&["requests", "list", "--limit", "8"])
    }

    fn lines(&self, failure: &Value) -> Vec<String> {
        let filled = |line: &str| self.filled(&line.replace("RULES", &failure["firewall_rules"][0].to_string()));
        text(failure, "remedy").split('`').skip(1).step_by(2).map(filled).collect()
    }

    fn filled(&self, line: &str) -> String {
        let values = self.values.iter().filter(|(word, _)| line.contains(word));
        values.fold(line.to_owned(), |line, (word, value)| line.replace(word, value))
    }

    fn passes(&self, call: &Call) -> bool {
        is_served(&self.cluster.node(1).client(), call)
    }

    fn raw(&self, method: &str, rest: &str) -> String {
        raw(&self.cluster.node(1).gateway, format!("{method} /a HTTP/1.1\r\nhost: localhost\r\n{rest}").as_bytes())
    }

    fn file(&self, name: &str) -> PathBuf {
        self.cluster.node(1).directory.join(name)
    }
}

/// Whether a request gets the upstream's whole response.
fn is_served(client: &Client, call: &Call) -> bool {
    let answer = client.try_send(call.clone().host("localhost"));
    answer.is_ok_and(|answer| {
        answer.status == 200 && answer.text().replace("%20", " ").replace('+', " ").contains("the end")
    })
}
