//! The console during an incident: a change breaks a route while clients keep calling, and a customer uses up a quota.

use super::{Browser, Chromium};
use std::{
    sync::mpsc::{self, RecvTimeoutError, SyncSender},
    time::Duration,
};
use tests::{Answer, Dev, DevOptions, Upstream, client::get, eventually, json::text};

/// A shop with steady traffic on nodes 2 and 3. Node 1, whose console the tests open, gets none.
struct Incident {
    /// Dropping it stops the clients.
    _clients: SyncSender<()>,
    dev: Dev,
    /// The key of `acme`.
    key: String,
    upstream: Upstream,
}

impl Incident {
    /// `catalog` has a dead spare target, and `reports` is called without a key.
    fn start() -> Self {
        let upstream = Upstream::echo();
        let config = format!(
            r#"
upstreams:
  orders: {{ targets: ["{url}"] }}
  catalog: {{ targets: ["{url}", "http://127.0.0.1:1"], health: {{ tcp: true, interval: 1s }} }}
consumers:
  acme: {{ roles: [customer] }}
  globex: {{ roles: [customer], plan: trial }}
limits:
  monthly: {{ quota: 1000000/month, per: consumer, plans: {{ trial: {{ quota: 3/month }} }} }}
routes:
  orders: {{ paths: [/orders], upstream: orders, limits: [monthly] }}
  invoices: {{ paths: [/invoices], upstream: orders }}
  catalog: {{ paths: [/catalog], upstream: catalog, authenticate: [none] }}
  reports: {{ paths: [/reports], upstream: catalog }}
policies:
  customers: 'permit(principal in Role::"customer", action, resource);'
  read-only-orders: 'forbid(principal, action == Action::"DELETE", resource == Route::"orders");'
  analysts: 'permit(principal in Role::"customer", action, resource == Route::"reports");'
"#,
            url = upstream.url()
        );
        let dev = Dev::start_with(DevOptions { config: Some(config), ..DevOptions::default() });
        let key = text(&dev.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();
        let (clients, (running, stopped)) = ([dev.client(2), dev.client(3)], mpsc::sync_channel(0));
        let sent = key.clone();
        std::thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                for client in &clients {
                    let keyed = ["/orders", "/orders", "/orders", "/invoices"].map(|path| get(path).key(&sent));
                    for call in keyed.into_iter().chain([get("/catalog"), get("/reports")]) {
                        // Requests fail on purpose. The tests read the outcome from the console.
                        let _ = client.try_send(call);
                    }
                }
            }
        });
        Self { _clients: running, dev, key, upstream }
    }

    /// Changes the target of the upstream `orders`, and returns the revision.
    fn point_orders_at(&self, url: &str) -> String {
        self.dev.ctl().apply(&format!("upstreams: {{ orders: {{ targets: [\"{url}\"] }} }}"))["revision"].to_string()
    }

    /// Sends orders to a node until one gets a status that is `wanted`.
    fn order(&self, node: u64, key: &str, wanted: impl Fn(u16) -> bool) -> Answer {
        eventually("an order gets the status", || {
            let answer = self.dev.client(node).send(get("/orders").key(key));
            if wanted(answer.status) { Ok(answer) } else { Err(answer.to_string()) }
        })
    }
}

/// Waits until the page has these texts in this order.
fn shows(browser: &Browser, path: &str, texts: &[&str]) -> String {
    eventually("the page shows the texts", || {
        let page = browser.get(path).text();
        let rest = texts.iter().try_fold(page.as_str(), |rest, text| Some(rest.split_once(text)?.1));
        if rest.is_some() {
            return Ok(page);
        }
        // The page changes with each sample, every 5 s.
        std::thread::sleep(Duration::from_millis(300));
        Err(format!("{texts:?}: {page}"))
    })
}

/// The overview ranks the failing routes, and a route's page has all that bears on it.
fn pages_explain_the_failure(browser: &Browser, revision: &str) {
    let ranked = ["Cluster: 2 routes failing", "Route orders fails", "Route invoices fails", "Upstream orders has no"];
    eventually("only the failing routes are red", || {
        let page = shows(browser, "/", &ranked);
        if page.matches("notice bad").count() == 2 { Ok(()) } else { Err(page) }
    });
    shows(browser, "/policies", &[ranked[0]]);
    let changed = format!("href=\"/history/{revision}\"");
    let page = shows(
        browser,
        "/routes?name=orders",
        &[
            "Route orders fails",
            "Counted on 3 nodes",
            "<code>connect-refused</code>",
            &changed,
            "/history?kind=upstream&amp;name=orders",
            "/history?kind=route&amp;name=orders",
            "Ejected",
            "Recent failures",
            "href=\"/requests/",
            "1000000/month",
            "/policies?name=read-only-orders",
            "/policies?name=customers",
            "As a resource file",
        ],
    );
    assert!(!page.contains("analysts") && !page.contains("Open to anyone") && !page.contains("p99 –"), "{page}");
    assert!(!page.contains("Recent changes"), "the changes are listed once: {page}");
    let marked = format!("<title>Revision {revision} by");
    assert!(page.contains(&marked), "the graphs mark the change of the route's upstream: {page}");
    let other = shows(browser, "/routes?name=catalog", &["Open to anyone"]);
    assert!(!other.contains(&marked), "the change does not concern this route: {other}");
    assert_eq!(shows(browser, "/routes", &["Failing"]).matches("Open to anyone").count(), 1);
}

/// A customer's request id leads to the spent quota, and a grant lets the customer in again.
fn grant_more(incident: &Incident, chromium: &Chromium) {
    let created = incident.dev.ctl().json(["keys", "create", "--consumer", "globex"]);
    let key = text(&created, "key");
    let [spent, _] = [2, 3].map(|node| incident.order(node, key, |status| status == 429));
    let id = spent.header("x-request-id").expect("a request id");
    chromium.walk(&incident.dev, "incident.mjs", &["spent-quota", id]);
    incident.order(3, key, |status| status == 200);
}

/// One test, because most of its time is spent waiting for samples. The grant is made while the badge recovers.
#[test]
#[ignore = "tools"]
fn a_failing_route_leads_to_a_rollback_and_a_request_id_to_a_grant() {
    let incident = Incident::start();
    let browser = Browser::of(&incident.dev, &incident.dev.ctl());
    let revision = incident.point_orders_at("http://127.0.0.1:1");
    incident.order(2, &incident.key, |status| status >= 500);
    pages_explain_the_failure(&browser, &revision);

    if let Some(chromium) = Chromium::installed() {
        chromium.walk(&incident.dev, "incident.mjs", &["bad-deploy", &revision]);
        for node in 1..=3 {
            incident.order(node, &incident.key, |status| status == 200);
        }
        grant_more(&incident, &chromium);
        chromium.walk(&incident.dev, "incident.mjs", &["recovery"]);
    } else {
        incident.point_orders_at(&incident.upstream.url());
    }
    let calm =
        ["Cluster: Healthy", "Nothing needs attention", "Route reports rejects 100%", "upstream catalog is ejected"];
    shows(&browser, "/", &calm);
    incident.dev.kill_node(3);
    shows(&browser, "/traffic", &["Counted on 2 of 3 nodes", "Not counted: node-3 (unreachable)", "Shaded times"]);
}
