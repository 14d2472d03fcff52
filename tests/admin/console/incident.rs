//! The console during an incident: a change breaks a route while clients keep calling.

use super::{Browser, Chromium};
use std::{
    sync::mpsc::{self, RecvTimeoutError, SyncSender},
    time::Duration,
};
use tests::{Dev, DevOptions, Upstream, client::get, eventually, json::text};

/// A shop with steady traffic on nodes 2 and 3. Node 1, whose console the tests open, gets none.
struct Incident {
    /// Dropping it stops the clients.
    _clients: SyncSender<()>,
    dev: Dev,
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
limits:
  monthly: {{ quota: 1000000/month, per: consumer }}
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
        std::thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
                for client in &clients {
                    let keyed = ["/orders", "/orders", "/orders", "/invoices"].map(|path| get(path).key(&key));
                    for call in keyed.into_iter().chain([get("/catalog"), get("/reports")]) {
                        // Requests fail on purpose. The tests read the outcome from the console.
                        let _ = client.try_send(call);
                    }
                }
            }
        });
        Self { _clients: running, dev, upstream }
    }

    /// Changes the target of the upstream `orders`, and returns the revision.
    fn point_orders_at(&self, url: &str) -> String {
        self.dev.ctl().apply(&format!("upstreams: {{ orders: {{ targets: [\"{url}\"] }} }}"))["revision"].to_string()
    }

    fn break_orders(&self) -> String {
        self.point_orders_at("http://127.0.0.1:1")
    }

    fn browser(&self) -> Browser {
        let host = self.dev.node(1).console.clone().expect("dev serves a console");
        let mut browser = Browser { client: tests::Client::new(&host), host, cookie: String::new() };
        let printed = self.dev.ctl_at(1).json(["console"]);
        let (_, code) = text(&printed, "address").split_once('#').expect("a code");
        assert_eq!(browser.sign_in(code).status, 303);
        browser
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

#[test]
fn the_overview_ranks_failing_routes_of_all_nodes_and_recovers_with_them() {
    let incident = Incident::start();
    let browser = incident.browser();
    let revision = incident.break_orders();
    let ranked = ["Cluster: 2 routes failing", "Route orders fails", "Route invoices fails", "Upstream orders has no"];
    let page = shows(&browser, "/", &ranked);
    assert_eq!(page.matches("notice bad").count(), 2, "only the failing routes are red: {page}");
    shows(&browser, "/policies", &[ranked[0]]);
    let changed = format!("href=\"/history/{revision}\"");
    let page = shows(
        &browser,
        "/routes?name=orders",
        &[
            "Route orders fails",
            "Counted on 3 nodes",
            "<code>connect-refused</code>",
            "/requests?route=orders",
            &changed,
            "/history?kind=upstream&amp;name=orders",
            "/history?kind=route&amp;name=orders",
            "Ejected",
            "1000000/month",
            "/policies?name=read-only-orders",
            "/policies?name=customers",
            "As a resource file",
        ],
    );
    assert!(!page.contains("analysts") && !page.contains("Open to anyone") && !page.contains("p99 –"), "{page}");
    shows(&browser, "/routes?name=catalog", &["Open to anyone"]);
    assert_eq!(shows(&browser, "/routes", &["Failing"]).matches("Open to anyone").count(), 1);

    incident.point_orders_at(&incident.upstream.url());
    shows(
        &browser,
        "/",
        &["Cluster: Healthy", "Nothing needs attention", "Route reports rejects 100%", "upstream catalog is ejected"],
    );
    incident.dev.kill_node(3);
    shows(&browser, "/traffic", &["Counted on 2 of 3 nodes", "Not counted: node-3 (unreachable)", "Shaded times"]);
}

#[test]
fn a_failing_route_leads_to_the_change_that_broke_it_in_a_browser() {
    let Some(chromium) = Chromium::installed() else { return };
    let incident = Incident::start();
    let revision = incident.break_orders();
    chromium.walk(&incident.dev, "incident.mjs", &["bad-deploy", &revision]);
}
