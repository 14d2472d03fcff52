//! The web console: sign-in, session lifetime, CSRF protection, and an end-to-end test in a real browser.

mod admin_log;
mod facts;
mod forms;
mod incident;
mod lists;
mod outages;
mod slow;
mod support;
mod truth;
mod walk;

use crate::shared::{Corner, ctl, dev};
use std::{
    path::{Path, PathBuf},
    process::Command,
};
use tests::{
    Answer, Client, Cluster, Ctl, Dev, DevOptions, Upstream,
    client::{Call, call, get},
    cluster::PATIENT,
    eventually,
    free_port::free_port,
    json::text,
    programs,
};

/// A simulated browser. Its cookie is empty until it signs in.
struct Browser {
    client: Client,
    host: String,
    cookie: String,
}

impl Browser {
    fn at(node: u64) -> Self {
        let host = dev().node(node).console.clone().expect("dev serves a console");
        Self { client: Client::new(&host), host, cookie: String::new() }
    }

    /// Signs in at a node with the code that `quoratectl console` prints for that node.
    fn signed_in(ctl: &Ctl, node: u64) -> Self {
        let mut browser = Self::at(node);
        let answer = browser.sign_in(&code(ctl, node));
        assert_eq!(answer.status, 303, "{answer}");
        browser
    }

    /// Signs in at node 1 of a cluster of the test's own.
    fn of(dev: &Dev, ctl: &Ctl) -> Self {
        Self::following(&ctl.at(&[&dev.node(1).cluster]))
    }

    /// Signs in at the address that `quoratectl console` prints.
    fn following(ctl: &Ctl) -> Self {
        let printed = ctl.json(["console"]);
        let (address, code) = text(&printed, "address").split_once("/sign-in#").expect("a code");
        let host = address.trim_start_matches("http://").to_owned();
        let mut browser = Self { client: Client::new(&host), host, cookie: String::new() };
        assert_eq!(browser.sign_in(code).status, 303);
        browser
    }

    fn sign_in(&mut self, code: &str) -> Answer {
        let answer = self.post("/sign-in", &format!("code={code}"));
        if let Some(cookie) = answer.header("set-cookie") {
            assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"), "{cookie}");
            self.cookie = cookie.split(';').next().unwrap_or_default().to_owned();
        }
        answer
    }

    fn send(&self, call: Call) -> Answer {
        self.client.send(call.host(&self.host).header("cookie", &self.cookie))
    }

    fn get(&self, path: &str) -> Answer {
        self.send(get(path))
    }

    /// Posts a form with the console's own origin.
    fn post(&self, path: &str, form: &str) -> Answer {
        self.post_from(&format!("http://{}", self.host), path, form)
    }

    fn post_from(&self, origin: &str, path: &str, form: &str) -> Answer {
        let call = call("POST", path).header("content-type", "application/x-www-form-urlencoded").body(form.to_owned());
        self.send(if origin.is_empty() { call } else { call.header("origin", origin) })
    }

    /// Loads a confirmation page and submits its form.
    fn confirm(&self, path: &str) -> Answer {
        let page = self.get(path);
        assert_eq!(page.status, 200, "{page}");
        self.post("/change", &form(&page))
    }
}

/// A real browser, driven by the scripts of `tests/browser`. It stays signed in between walks.
struct Chromium {
    node: PathBuf,
    program: PathBuf,
    scripts: PathBuf,
    session: tempfile::TempDir,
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
        Some(Self { node, program, scripts, session: tempfile::tempdir().unwrap() })
    }

    /// Runs a script against the console of node 1.
    fn walk(&self, dev: &Dev, script: &str, arguments: &[&str]) {
        self.walk_as(dev, &dev.ctl(), script, arguments);
    }

    fn walk_as(&self, dev: &Dev, operator: &Ctl, script: &str, arguments: &[&str]) {
        self.walk_at(&dev.node(1).cluster, operator, script, arguments);
    }

    /// `node` is the address of a cluster port.
    fn walk_at(&self, node: &str, operator: &Ctl, script: &str, arguments: &[&str]) {
        let mut command = Command::new(&self.node);
        command.arg(self.scripts.join(script)).args(arguments).env("SESSION", self.session.path().join("session.json"));
        command.env("CHROMIUM", &self.program).env("QUORATECTL", programs::quoratectl());
        command.env("QUORATE_CONTEXT", operator.context()).env("NODE", node);
        let ran = command.output().expect("Node.js starts");
        assert!(ran.status.success(), "{script} {arguments:?}: {}", String::from_utf8_lossy(&ran.stderr));
    }
}

/// The hidden fields of a page's form, as a browser would send them.
fn form(page: &Answer) -> String {
    let text = page.text();
    let fields = text.split("<input type=\"hidden\" name=\"").skip(1).filter_map(|rest| {
        let (name, rest) = rest.split_once("\" value=\"")?;
        Some(format!("{name}={}", rest.split('"').next()?.replace("&quot;", "%22").replace('\n', "%0A")))
    });
    fields.collect::<Vec<_>>().join("&")
}

fn code(ctl: &Ctl, node: u64) -> String {
    let printed = ctl.at(&[&dev().node(node).cluster]).json(["console"]);
    let (address, code) = text(&printed, "address").split_once("/sign-in#").expect("a code");
    assert_eq!(address, format!("http://{}", dev().node(node).console.as_deref().unwrap()));
    code.to_owned()
}

fn operator(name: &str, role: &str, folder: &Path) -> Ctl {
    let context = folder.join(format!("{name}.toml"));
    ctl().json(["operators", "create", name, "--role", role, "--out", context.to_str().unwrap()]);
    Ctl::new(context)
}

fn key_state(id: &str) -> String {
    text(&ctl().json(["keys", "show", id]), "state").to_owned()
}

#[test]
fn a_sign_in_code_works_once_and_only_on_the_node_that_issued_it() {
    let code = code(&ctl(), 1);
    assert_eq!(Browser::at(2).sign_in(&code).status, 403, "a code from another node must be refused");
    let mut browser = Browser::at(1);
    assert_eq!(browser.get("/").status, 401);
    assert_eq!(browser.sign_in(&code).status, 303);
    let page = browser.get("/");
    assert!(page.status == 200 && page.text().contains("Overview"), "{page}");
    let policy = page.header("content-security-policy").expect("a Content-Security-Policy header");
    assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{policy}");

    let mut thief = Browser::at(1);
    for stolen in [code.as_str(), "", "guess"] {
        assert_eq!(thief.sign_in(stolen).status, 403, "{stolen:?}");
    }
    assert_eq!(thief.get("/").status, 401);
    assert_eq!(browser.post("/sign-out", "").status, 303);
    assert_eq!(browser.get("/").status, 401, "the cookie must be invalid after sign-out");
}

#[test]
fn cross_site_requests_change_nothing() {
    let corner = Corner::make("console-cross-site");
    let browser = Browser::signed_in(&ctl(), 1);
    let form = form(&browser.get(&format!("/change?do=revoke&id={}", corner.key_id)));
    let same_host = format!("http://{}", dev().node(2).console.as_deref().unwrap());
    for origin in ["https://evil.example", "null", "", &same_host] {
        let answer = browser.post_from(origin, "/change", &form);
        assert_eq!(answer.status, 403, "{origin:?}: {answer}");
    }
    assert_eq!(key_state(&corner.key_id), "active");
    // The same form is accepted from the console's own origin. Submitting it twice applies the change once.
    for _ in 0..2 {
        let answer = browser.post("/change", &form);
        assert!(answer.status == 200 && answer.text().contains("<strong>Done"), "{answer}");
    }
    assert_eq!(key_state(&corner.key_id), "revoked");
    assert_ne!(dev().client(2).send(corner.guarded()).status, 200);
}

#[test]
fn a_session_has_its_operators_role_and_ends_when_the_operator_is_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let corner = Corner::make("console-roles");
    let viewer = operator("console-viewer", "viewer", folder.path());
    let keeper = operator("console-keeper", "operator", folder.path());
    let disable = format!("/change?do=disable&name={}", corner.name);

    let browser = Browser::signed_in(&viewer, 1);
    let page = browser.get(&format!("/consumers?name={}", corner.name));
    assert!(page.status == 200 && !page.text().contains("Disable…"), "{page}");
    assert_eq!(browser.get(&disable).status, 403);
    assert_eq!(browser.post("/change", &form(&Browser::signed_in(&ctl(), 1).get(&disable))).status, 403);
    dev().client(1).send(corner.guarded()).ok();

    let at_each: Vec<Browser> = (1..=3).map(|node| Browser::signed_in(&keeper, node)).collect();
    let form = form(&at_each[0].get(&disable));
    assert_eq!(at_each[1].confirm(&disable).status, 200);
    assert_ne!(dev().client(3).send(corner.guarded()).status, 200);
    let late = at_each[0].post("/change", &form);
    assert!(late.status == 409 && late.text().contains("It has changed since you opened it"), "{late}");

    // No polling is needed: once the command returns, every node rejects the operator's sessions.
    ctl().json(["operators", "revoke", "console-keeper"]);
    for browser in &at_each {
        let answer = browser.get("/keys");
        assert!(answer.status == 401 && answer.text().contains("revoked"), "{answer}");
    }
}

#[test]
#[ignore = "nodes"]
fn a_revocation_outlasts_the_longest_lease_of_a_silent_node() {
    let mut cluster = Cluster::start_changed(3, |node| {
        node.environment.push((PATIENT.0, PATIENT.1.to_owned()));
        node.environment.push(("QUORATE_CONSOLE_BIND", format!("127.0.0.1:{}", free_port())));
    });
    let leader = cluster.leader();
    let ctl = cluster.ctl().at(&[&cluster.nodes[leader - 1].cluster]);
    ctl.apply("consumers: { acme: {} }");
    let browser = Browser::following(&ctl);
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    let form = form(&browser.get(&format!("/change?do=revoke&id={}", text(&key, "id"))));

    cluster.nodes[leader % 3].kill();
    let answer = browser.post("/change", &form);
    assert!(answer.text().contains("Done: it applies to every new request"), "{answer}");
}

#[test]
fn plans_are_shown_and_operators_set_overrides_and_grants() {
    let (name, folder) = ("console-plans", tempfile::tempdir().unwrap());
    let plans = "{ pro: { quota: 60/month }, gold: { quota: 777/month }, top: unlimited }";
    ctl().apply(&format!(
        "consumers: {{ {name}: {{ plan: pro }}, {name}-markup: {{ plan: <b>x }} }}\n\
         limits:\n  {name}: {{ quota: 3/month, per: consumer, plans: {plans} }}\n  \
         {name}-node: {{ rate: 5/s, per: consumer, scope: node }}\n  \
         {name}-keys: {{ rate: 5/s, per: key, plans: {{ pro: {{ rate: 9/s }} }} }}"
    ));
    let browser = Browser::signed_in(&ctl(), 1);
    let shows = |path: &str, texts: &[&str]| {
        eventually("the page shows the amounts", || {
            let page = browser.get(path).text();
            if texts.iter().all(|text| page.contains(text)) { Ok(page) } else { Err(format!("{texts:?}: {page}")) }
        })
    };
    let (consumer, subject) = (format!("/consumers?name={name}"), format!("name={name}&subject={name}"));
    let page =
        shows(&consumer, &["<dt>Plan</dt><dd>pro<", "60/month (plan pro)", "9/s, burst 9 (plan pro)", "<dt>Used<"]);
    assert!(!page.contains("777/month"), "{page}");
    let page = shows(&format!("/consumers?search={name}"), &["data-label=\"Plan\">pro<", "&lt;b&gt;x"]);
    assert!(!page.contains("<b>x"), "{page}");
    shows(&format!("/limits?{subject}"), &["777/month", "unlimited", "Override…", "Grant…"]);

    let set = format!("/change?do=override&{subject}&amount=90/month&lasts=86400000");
    let viewer = Browser::signed_in(&operator("console-plans-viewer", "viewer", folder.path()), 1);
    assert!(!viewer.get(&format!("/limits?{subject}")).text().contains("Override…"));
    assert_eq!([viewer.get(&set).status, viewer.post("/change", &form(&browser.get(&set))).status], [403; 2]);
    assert_eq!(browser.confirm(&set).status, 200);
    shows(&consumer, &["90/month (override)", "Override ends"]);

    let grant = form(&browser.get(&format!("/change?do=grant&{subject}&amount=5")));
    for _ in 0..2 {
        let answer = browser.post("/change", &grant);
        assert_eq!(answer.status, 200, "{answer}");
    }
    assert_eq!(browser.get(&format!("/change?do=grant&{subject}&amount=many")).status, 400);
    assert_eq!(browser.get(&format!("/change?do=override&{subject}&amount=9/day")).status, 400);
    assert_eq!(ctl().json(["limits", "usage", name, "--subject", name])["rule"], "95/month");

    shows(&format!("/limits?{subject}"), &["Remove the override…"]);
    assert_eq!(browser.confirm(&format!("/change?do=remove-override&{subject}")).status, 200);
    let local = format!("/change?do=override&name={name}-node&subject={name}&amount=7/s&burst=8");
    assert_eq!(browser.confirm(&local).status, 200);
    shows(&consumer, &["65/month (plan pro)", "7/s, burst 8 (override)"]);
}

#[test]
fn a_revision_is_found_previewed_and_rolled_back() {
    let (name, folder) = ("console-history", tempfile::tempdir().unwrap());
    let apply =
        |tier: &str| ctl().apply(&format!("consumers: {{ {name}: {{ tier: {tier} }} }}"))["revision"].to_string();
    let (first, bad) = (apply("gold"), apply("<b>x"));
    let browser = Browser::signed_in(&ctl(), 1);
    let listed = browser.get(&format!("/history?kind=consumer&name={name}")).text();
    assert!([&first, &bad].iter().all(|revision| listed.contains(&format!("\"/history/{revision}\""))), "{listed}");
    let page = browser.get(&format!("/history/{bad}")).text();
    assert!(
        page.contains("<del>-  tier: gold</del>") && page.contains("Roll back…") && !page.contains("<b>x"),
        "{page}"
    );
    assert_eq!([browser.get("/history/x").status, browser.get("/history/999999").status], [404; 2]);

    let review = |revision| format!("/change?do=rollback&id={revision}");
    let viewer = Browser::signed_in(&operator("console-history-viewer", "viewer", folder.path()), 1);
    assert!(!viewer.get(&format!("/history/{bad}")).text().contains("Roll back…"));
    assert_eq!([viewer.get(&review(&bad)).status, browser.get(&review(&first)).status], [403, 409]);
    // Other tests change resources between the preview and the confirmation.
    eventually("the rollback is confirmed", || match browser.confirm(&review(&bad)) {
        answer if answer.text().contains("is rolled back") => Ok(()),
        answer => Err(answer.to_string()),
    });
    assert_eq!(ctl().json(["consumers", "get", name])["spec"]["tier"], "gold");
}

/// Resources with an upstream that has one target down, and a consumer that may read orders but not write them.
fn shop(upstream: &str) -> String {
    format!(
        r#"
upstreams:
  orders: {{ targets: ["{upstream}", "http://127.0.0.1:1"], health: {{ tcp: true, interval: 1s }} }}
  invoices: {{ targets: ["{upstream}"] }}
consumers:
  acme: {{ roles: [customer] }}
  bookkeeping: {{ roles: [accounting] }}
limits:
  burst: {{ rate: 100/s, burst: 200, per: key }}
  daily: {{ quota: 50000/day, per: consumer }}
  parallel: {{ in_flight: 4, per: consumer }}
routes:
  orders: {{ paths: ["/orders/{{*rest}}"], upstream: orders, limits: [burst, daily, parallel] }}
  invoices: {{ paths: ["/invoices/{{*rest}}"], upstream: invoices, limits: [burst] }}
policies:
  customers: |
    permit(principal in Role::"customer", action == Action::"GET", resource == Route::"orders");
  accounting: |
    permit(principal in Role::"accounting", action, resource == Route::"invoices");
suspensions:
  guessers: {{ after: 20/min, of: [unauthenticated], per: ip, for: 10min }}
"#
    )
}

/// Uses only the console's pages to find out why a key gets 403, which target is unhealthy, who changed a route, and
/// which nodes block a write. For the last question, two of the three nodes are killed.
#[test]
#[ignore = "tools"]
fn common_problems_can_be_diagnosed_in_a_browser() {
    let Some(chromium) = Chromium::installed() else { return };
    let upstream = Upstream::echo();
    let dev = Dev::start_with(DevOptions { config: Some(shop(&upstream.url())), ..DevOptions::default() });
    let made = dev.ctl().json(["keys", "create", "--consumer", "acme", "--name", "web shop"]);
    let walk = |part: &str| chromium.walk(&dev, "console.mjs", &[part, text(&made, "id")]);
    // A node knows the health of the targets once it has served the route. Requests are retried, because a limit
    // rejects them before they reach a target if its first allowance takes more than 250 ms.
    for id in 1..=3 {
        for _ in 0..4 {
            eventually("the node serves the route", || {
                let answer = dev.client(id).send(get("/orders/1").key(text(&made, "key")));
                if answer.status == 200 { Ok(()) } else { Err(answer.to_string()) }
            });
        }
    }
    walk("healthy");
    dev.kill_node(2);
    dev.kill_node(3);
    walk("half-down");
}
