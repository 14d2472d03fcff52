//! The boundary of a team on the request path: its policies, its callers and the addresses that it reaches. The team
//! `shop` has the host `shop.test`, and the routes without a team are on every other host.

mod addresses;
mod callers;
mod explained;
mod suspensions;

use tests::{
    Cluster, Ctl, Upstream,
    client::{Call, call, get},
    eventually,
    upstream::Reply,
};

const SECRET: &str = "a_secret_of_more_than_thirty_two_bytes";
const PERMIT_ALL: &str = "'permit(principal, action, resource);'";
const FORBID_ALL: &str = "'forbid(principal, action, resource);'";

/// One node with the team `shop`, its consumer `buyer`, and the consumer `acme` without a team.
struct Company {
    cluster: Cluster,
    ctl: Ctl,
    upstream: Upstream,
}

impl Company {
    fn start() -> Self {
        Self::on(Cluster::start(1))
    }

    fn on(cluster: Cluster) -> Self {
        let company = Self { ctl: cluster.ctl(), cluster, upstream: Upstream::echo() };
        let url = company.upstream.url();
        company.ctl.run_with_input(["-o", "json", "secrets", "set", "app"], SECRET).done();
        company.set_targets("127.0.0.1");
        company.ctl.apply(&format!("upstreams: {{ main: {{ targets: ['{url}'] }} }}\nconsumers: {{ acme: {{}} }}"));
        company.as_shop(&format!("upstreams: {{ till: {{ targets: ['{url}'] }} }}\nconsumers: {{ buyer: {{}} }}"));
        company
    }

    fn set_targets(&self, targets: &str) {
        self.ctl
            .apply(&format!("teams: {{ shop: {{ hosts: [shop.test], targets: [{targets}], uses: [secret/app] }} }}"));
    }

    fn as_shop(&self, file: &str) {
        self.ctl.run_file("apply", file, &["--owner", "shop", "--take-over"]).done();
    }

    /// Applies the route `/NAME` without a team.
    fn route(&self, name: &str, options: &str) {
        self.ctl.apply(&format!("routes: {{ {name}: {{ paths: [/{name}], upstream: main, {options} }} }}"));
    }

    /// Applies the route `shop.test/NAME`.
    fn shop_route(&self, name: &str, options: &str) {
        self.as_shop(&format!(
            "routes: {{ {name}: {{ hosts: [shop.test], paths: [/{name}], upstream: till, {options} }} }}"
        ));
    }

    fn key(&self, consumer: &str) -> String {
        self.ctl.key(consumer)
    }

    fn status(&self, call: Call) -> u16 {
        self.cluster.node(1).client().send(call).status
    }

    /// Waits until the access log has a request with this reason.
    fn logs(&self, reason: &str) {
        eventually(reason, || {
            let log = self.cluster.node(1).access_log();
            log.iter().any(|line| line["reason"] == reason).then_some(()).ok_or_else(|| format!("{log:?}"))
        });
    }
}

fn shop(path: &str) -> Call {
    get(path).host("shop.test")
}

#[test]
fn the_policies_of_a_team_apply_only_to_its_routes() {
    let company = Company::start();
    let key = company.key("acme");
    company.route("orders", "");
    company.shop_route("cart", "");
    let statuses = || [get("/orders"), shop("/cart")].map(|call| company.status(call.key(&key)));

    company.as_shop(&format!("policies: {{ open: {PERMIT_ALL} }}"));
    assert_eq!(statuses(), [403, 200]);
    company.ctl.apply(&format!("policies: {{ general: {PERMIT_ALL} }}"));
    company.as_shop(&format!("policies: {{ closed: {FORBID_ALL} }}"));
    assert_eq!(statuses(), [200, 403]);

    // Only the owner changes, not the document.
    company.ctl.run_file("apply", &format!("policies: {{ closed: {FORBID_ALL} }}"), &["--take-over"]).done();
    assert_eq!(statuses(), [403, 403]);
    company.ctl.run_file("apply", &format!("policies: {{ closed: {FORBID_ALL} }}"), &["--owner", "later"]).done();
    assert_eq!(statuses(), [403, 403]);
    company.ctl.apply("teams: { later: { hosts: [later.test] } }");
    assert_eq!(statuses(), [200, 200]);
}

#[test]
fn a_team_cannot_exempt_its_routes_from_a_forbid() {
    let company = Company::start();
    let key = company.key("buyer");
    company.shop_route("off", "policies: off");
    company.shop_route("open", "authenticate: [none]");
    company.route("free", "authenticate: [none]");
    let statuses =
        |method| ["/off", "/open", "/free"].map(|path| company.status(call(method, path).host("shop.test").key(&key)));
    company.ctl.apply("policies: { keep: 'forbid(principal, action == Action::\"DELETE\", resource) unless { principal has admin };' }");
    assert_eq!((statuses("GET"), statuses("DELETE")), ([200; 3], [403, 403, 200]));
    company.ctl.json(["--yes", "policies", "delete", "keep"]);
    assert_eq!(statuses("DELETE"), [200; 3]);
    company.as_shop(&format!("policies: {{ own: {FORBID_ALL} }}"));
    assert_eq!(statuses("GET"), [403, 403, 200]);
}

#[test]
fn a_team_invalidates_no_cached_response_outside_its_territory() {
    let company = Company::start();
    let own = Upstream::with(|_| Reply { headers: vec![("content-location", "/news".to_owned())], ..Reply::default() });
    company.ctl.apply("teams: { shop: { prefixes: [api.test/shop], targets: [127.0.0.1] } }");
    company.route("news", "authenticate: [none], cache: { ttl: 1h }");
    company.as_shop(&format!(
        "upstreams: {{ till: {{ targets: ['{}'] }} }}
routes: {{ cart: {{ hosts: [api.test], paths: [/shop], upstream: till, authenticate: [none] }} }}",
        own.url()
    ));
    let calls = [get("/news"), call("POST", "/shop"), get("/news")];
    assert_eq!(calls.map(|call| company.status(call.host("api.test"))), [200; 3]);
    assert_eq!(company.upstream.seen().len(), 1);
}
