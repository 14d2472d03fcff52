//! Logins in Chromium: the recipe of docs/browser-login.md with the real oauth2-proxy, and forms with a token in a
//! cookie. `tests/browser/login.mjs` drives the browser, and checks what it sees.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{
    Client, Dev, DevOptions, Upstream,
    client::get,
    eventually,
    free_port::free_port,
    identity_provider::{AUDIENCE, IdentityProvider},
    process::Process,
    programs,
    upstream::{Reply, Seen},
};

#[test]
#[ignore = "tools"]
fn the_documented_login_lasts_through_refreshes_until_logout() {
    let (Some(chromium), Some(program)) = (Chromium::installed(), programs::installed("oauth2-proxy")) else { return };
    let dev = single_node();
    // The provider is at 127.0.0.1, so the login crosses sites, as it does in production.
    let authority = dev.node(1).gateway_tls.replace("127.0.0.1", "localhost");
    let app = format!("https://{authority}");
    let Some(provider) = IdentityProvider::for_browsers(&format!("{app}/oauth2/callback")) else { return };
    let upstream = Upstream::with(|seen| {
        page(&format!("<h1>{} {}</h1>", header(seen, "x-auth-request-user"), header(seen, "x-auth-request-email")))
    });
    let (issuer, proxy_address) = (provider.issuer(), format!("127.0.0.1:{}", free_port()));
    let guide = Guide::with_addresses(&[
        ("app.example.com:8443", &authority),
        ("app.example.com", "localhost"),
        ("https://id.example.com", &issuer),
        ("id.example.com", issuer.trim_start_matches("http://")),
        ("http://10.0.0.5:8080", &upstream.url()),
        ("10.0.0.9:4180", &proxy_address),
    ]);

    let folder = tempfile::tempdir().unwrap();
    let _proxy = start_proxy(&program, &guide, folder.path(), &proxy_address);
    let resources = guide.example("The gateway");
    dev.ctl().apply(&resources);
    eventually("the gateway redirects to the login", || {
        let answer = dev.client(1).send(get("/").host("localhost"));
        if answer.status == 302 { Ok(()) } else { Err(Box::new(answer)) }
    });

    let users = resources.lines().find(|line| line.contains("forward_auth:X-")).expect("a limit for each user");
    let burst = users.split_once("burst: ").and_then(|(_, rest)| rest.split(',').next()).expect("a burst");
    chromium.run(&["recipe", &app, &issuer, guide.example("Logout").trim(), burst]);
}

#[test]
#[ignore = "tools"]
fn a_token_in_a_cookie_authenticates_only_forms_of_the_same_origin() {
    let Some(chromium) = Chromium::installed() else { return };
    let dev = single_node();
    let Some(provider) = IdentityProvider::start() else { return };
    let gateway = format!("http://{}", dev.node(1).gateway);
    let form = format!("<form method=post action='{gateway}/transfer'><button>Send</button></form>");
    let site = || {
        let form = form.clone();
        Upstream::with(move |_| page(&form))
    };
    let (upstream, other) = (site(), site());
    dev.ctl().apply(&format!(
        "issuers: {{ corp: {{ issuer: '{}', audiences: ['{AUDIENCE}'] }} }}
upstreams: {{ app: {{ targets: ['{}'] }} }}
routes: {{ app: {{ paths: [/form, /transfer], upstream: app, authenticate: ['token in cookie:auth'], policies: off }} }}
",
        provider.issuer(),
        upstream.url()
    ));
    let token = provider.token("ES256");
    eventually("the token is accepted", || {
        let answer = dev.client(1).send(get("/form").header("cookie", &format!("auth={token}")));
        if answer.status == 200 { Ok(()) } else { Err(Box::new(answer)) }
    });

    chromium.run(&["forms", &format!("{gateway}/form"), &other.url(), &token]);

    let seen = upstream.seen();
    let posts = seen.iter().filter(|seen| seen.method == "POST");
    let posts: Vec<_> = posts.map(|seen| (header(seen, "origin"), header(seen, "cookie"))).collect();
    assert_eq!(posts, [(gateway, String::new())], "only the route's own form arrives, and without the token");
}

fn single_node() -> Dev {
    let arguments = ["--nodes", "1", "--no-echo"].map(str::to_owned).into();
    Dev::start_with(DevOptions { config: Some("routes: {}".to_owned()), arguments, ..DevOptions::default() })
}

/// Starts oauth2-proxy with the guide's settings, and its command line for frequent refreshes.
fn start_proxy(program: &Path, guide: &Guide, folder: &Path, address: &str) -> Process {
    fs::write(folder.join("oauth2-proxy.cfg"), guide.example("oauth2-proxy")).unwrap();
    fs::write(folder.join("client-secret"), "secret").unwrap();
    fs::write(folder.join("cookie-secret"), [0xa5; 32]).unwrap();
    let mut command = Command::new(program);
    command.args(guide.example("Refresh").split_whitespace().skip(1)).current_dir(folder);
    let mut process = Process::start(command, &folder.join("proxy"));
    eventually("oauth2-proxy responds", || {
        assert!(process.ended().is_none(), "oauth2-proxy exited");
        Client::new(address).try_send(get("/ping"))
    });
    process
}

/// An HTML page. Its icon is inline, because a request for one could use a refresh token at the same time as the test.
fn page(body: &str) -> Reply {
    Reply {
        headers: vec![("content-type", "text/html".to_owned())],
        body: format!("<!doctype html><link rel=icon href='data:,'>{body}").into(),
        ..Reply::default()
    }
}

/// All values of a request header, as one list.
fn header(seen: &Seen, name: &str) -> String {
    seen.headers.get_all(name).iter().map(|value| value.to_str().unwrap()).collect::<Vec<_>>().join(", ")
}

/// The text of docs/browser-login.md.
struct Guide(String);

impl Guide {
    /// Reads the guide, and replaces its addresses in the given order.
    fn with_addresses(addresses: &[(&str, &str)]) -> Self {
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/browser-login.md")).unwrap();
        Self(addresses.iter().fold(text, |text, (documented, actual)| {
            assert!(text.contains(documented), "the guide no longer uses {documented}");
            text.replace(documented, actual)
        }))
    }

    /// The indented lines of the section with this heading.
    fn example(&self, heading: &str) -> String {
        let section = self.0.split("\n## ").find(|section| section.lines().next() == Some(heading));
        let lines = section.unwrap_or_else(|| panic!("the guide has no section {heading}")).lines();
        lines.filter_map(|line| line.strip_prefix("    ")).flat_map(|line| [line, "\n"]).collect()
    }
}

struct Chromium {
    node: PathBuf,
    program: PathBuf,
    scripts: PathBuf,
}

impl Chromium {
    /// `None` if the test must be skipped.
    fn installed() -> Option<Self> {
        let scripts = Path::new(env!("CARGO_MANIFEST_DIR")).join("browser");
        let (node, program) = (programs::installed("node")?, programs::installed("chromium")?);
        if !scripts.join("node_modules").is_dir() {
            programs::skip("the browser's driver is not installed: npm ci --prefix tests/browser");
            return None;
        }
        Some(Self { node, program, scripts })
    }

    /// Runs a part of `login.mjs`.
    fn run(&self, arguments: &[&str]) {
        let mut command = Command::new(&self.node);
        command.arg(self.scripts.join("login.mjs")).args(arguments).env("CHROMIUM", &self.program);
        let ran = command.output().expect("Node.js starts");
        assert!(ran.status.success(), "login.mjs: {}", String::from_utf8_lossy(&ran.stderr));
    }
}
