//! No page misleads: each check provokes a situation in which a plausible page would be wrong.

use super::{
    super::{customer_view::status, rows},
    Browser, Chromium, form,
    support::{assert_page, secret},
};
use crate::dated::{DAY_MS, DatedCluster, obey_faults};
use std::process::Command;
use tests::{
    Answer, Cluster, Ctl,
    client::get,
    eventually,
    free_port::free_port,
    json::{Value, number, text},
};

/// A cluster, and an admin that is signed in to the console of its first node.
pub(super) struct Desk {
    pub cluster: Cluster,
    pub ctl: Ctl,
    pub browser: Browser,
}

impl Desk {
    pub(super) fn start(nodes: usize, resources: &str) -> Self {
        let cluster = Cluster::start_changed(nodes, |node| {
            node.environment.push(("QUORATE_CONSOLE_BIND", format!("127.0.0.1:{}", free_port())));
        });
        let ctl = cluster.ctl_at(1);
        ctl.apply(resources);
        Self { browser: Browser::following(&ctl), cluster, ctl }
    }

    pub(super) fn run(&self, line: &str) -> Value {
        self.ctl.json(line.split(' '))
    }

    /// Creates a consumer, and returns its key.
    fn customer(&self, name: &str, attributes: &str) -> String {
        self.run(format!("consumers create {name} --role customer {attributes}").trim_end());
        self.ctl.key(name)
    }

    pub(super) fn call(&self, route: &str, key: &str) -> u16 {
        status(&self.cluster.node(1).client(), route, key)
    }

    /// Asserts that a page has some texts and lacks others.
    #[track_caller]
    fn page(&self, path: &str, has: &[&str], lacks: &[&str]) -> String {
        reads(&self.browser.get(path), has, lacks)
    }
}

#[track_caller]
fn reads(page: &Answer, has: &[&str], lacks: &[&str]) -> String {
    let whole = page.text();
    let main = whole.split_once("<main").map_or(whole.as_str(), |(_, main)| main);
    let is_right = has.iter().all(|text| main.contains(text)) && !lacks.iter().any(|text| main.contains(text));
    assert!(is_right, "wanted {has:?} without {lacks:?}: {main}");
    main.to_owned()
}

const SHOP: &str = r#"
upstreams: { alpha: { targets: ["http://127.0.0.1:1"] }, beta: { targets: ["http://127.0.0.1:2"] } }
limits:
  monthly: { quota: 9/month, per: consumer, plans: { pro: { quota: 50/month }, paid: { quota: 0/month } } }
  orgs: { quota: 2/month, per: "attribute:org" }
routes:
  orders: { paths: [/orders], respond: { body: ok }, limits: [monthly] }
  teams: { paths: [/teams], respond: { body: ok }, limits: [orgs] }
  alpha: { paths: [/alpha], upstream: alpha }
  beta: { paths: [/beta], upstream: beta }
policies:
  orders: 'permit(principal in Role::"customer", action, resource == Route::"orders");'
  teams: 'permit(principal in Role::"customer", action, resource == Route::"teams");'
suspensions:
  trapped: { after: 1/min, of: [forbidden], routes: [beta], per: key, for: 1h }
"#;

#[test]
#[ignore = "nodes"]
fn the_pages_of_a_customer_say_what_its_requests_get() {
    let desk = &Desk::start(1, SHOP);
    rows(&[
        ("suspensions", &|| a_rejected_customer_is_not_green(desk)),
        ("an organisation", &|| a_member_has_the_figures_of_its_organisation(desk)),
        ("spent credit", &|| spent_credit_does_not_refill(desk)),
        ("one order twice", &|| an_order_counts_once(desk)),
        ("an old result", &|| an_old_result_is_dated(desk)),
        ("an override", &|| an_override_wins_over_a_plan(desk)),
        ("a wrong override", &|| {
            desk.customer("typo", "");
            let page = desk.browser.get("/change?do=override&name=monthly&subject=typo&amount=abc");
            assert_page(&page, 400, &["name=\"amount\" value=\"abc\""]);
        }),
        ("a pasted key", &|| explain_keeps_the_id_and_no_secret(desk)),
        ("usage", &|| usage_has_a_row_for_each_plan(desk)),
        ("two keys", &|| {
            desk.run("consumers create twice");
            let forms = [(); 2].map(|()| desk.browser.filled("/keys/new", "consumer=twice&life=0"));
            assert!(forms.iter().all(|form| secret(&desk.browser.post("/keys/new", form)).is_some()));
        }),
        ("the newest key first", &|| {
            desk.run("consumers create many");
            let ids = [(); 6].map(|()| text(&desk.run("keys create --consumer many"), "id").to_owned());
            let page = desk.page("/keys?consumer=many", &[], &[]);
            assert!(ids.iter().rev().map(|id| page.find(id).unwrap()).is_sorted(), "{page}");
        }),
        ("the audit link", &|| the_audit_link_finds_one_consumer(desk)),
        ("failures by time", &|| failures_are_found_by_time_status_and_listed_id(desk)),
    ]);
}

fn a_rejected_customer_is_not_green(desk: &Desk) {
    let key = desk.customer("held", "");
    let pages = ["/consumers?name=held".to_owned(), format!("/keys?id={}", key.split('_').nth(1).unwrap())];
    eventually("the rule suspends the key", || if desk.call("beta", &key) == 429 { Ok(()) } else { Err("not yet") });
    desk.run("suspensions add --consumer held --for 1h");
    let mut page = String::new();
    for path in &pages {
        page = desk.page(
            path,
            &["All are rejected", "held is suspended by", "by the rule trapped", "Lift…"],
            &["badge good"],
        );
    }
    let lift = page.split_once("do=lift&amp;id=").unwrap().1.split('"').next().unwrap();
    desk.page(
        &format!("/change?do=lift&id={lift}"),
        &["will still be rejected", "rule trapped"],
        &["admits the caller"],
    );
    desk.run("consumers disable held");
    desk.page(&pages[1], &["held is disabled", "do=enable"], &["badge good"]);
}

fn a_member_has_the_figures_of_its_organisation(desk: &Desk) {
    let key = desk.customer("member", "--set org=initech");
    desk.run("limits override monthly --subject member --quota 7/month");
    for subject in ["member", "consumer:member"] {
        let ran = desk.ctl.run(["limits", "grant", "orgs", "--subject", subject, "--amount", "5", "--credit"]);
        assert_eq!(ran.code, 1, "{ran}");
    }
    assert_eq!([(); 3].map(|()| desk.call("teams", &key)), [200, 200, 429]);
    for path in ["/consumers?name=member", "/limits?name=orgs&subject=member"] {
        desk.page(path, &["The quota orgs is used up for initech", "<b>0</b> of 2 left"], &[]);
    }
}

fn spent_credit_does_not_refill(desk: &Desk) {
    let key = desk.customer("prepaid", "--set plan=paid");
    desk.run("limits grant monthly --subject prepaid --amount 1 --credit");
    assert_eq!([(); 2].map(|()| desk.call("orders", &key)), [200, 429]);
    let failure = &desk.run("requests list --consumer prepaid")["requests"][0];
    assert!(!text(failure, "remedy").contains("1970") && text(failure, "command").ends_with("--credit"), "{failure}");
    for path in [format!("/requests/{}", text(failure, "request_id")), "/consumers?name=prepaid".to_owned()] {
        desk.page(&path, &["The credit of monthly is spent", "Grant credit…"], &["1970-", "429 until <", "quoratectl"]);
    }
}

fn an_order_counts_once(desk: &Desk) {
    desk.customer("buyer", "");
    let path = "/change?do=credit&name=monthly&subject=buyer&amount=70&id=order-1";
    let [first, second] = [(); 2].map(|()| form(&desk.browser.get(path)));
    reads(&desk.browser.post("/change", &first), &["The credit is granted", "As of <time"], &[]);
    for page in [desk.browser.get(path), desk.browser.post("/change", &second)] {
        reads(&page, &["Already granted"], &["140", "The credit is granted"]);
    }
}

fn an_old_result_is_dated(desk: &Desk) {
    desk.customer("back", "");
    let disable = form(&desk.browser.get("/change?do=disable&name=back"));
    let done = "<h1>The consumer back is disabled";
    reads(&desk.browser.post("/change", &disable), &[done], &["earlier result"]);
    desk.run("consumers enable back");
    reads(&desk.browser.post("/change", &disable), &["This is an earlier result"], &[done]);
}

fn an_override_wins_over_a_plan(desk: &Desk) {
    desk.customer("special", "");
    desk.run("limits override monthly --subject special --quota 3/month");
    desk.page("/consumers/plan?name=special", &["An override of monthly wins", "keeps 3/month"], &[]);
}

fn explain_keeps_the_id_and_no_secret(desk: &Desk) {
    let key = desk.customer("pasted", "");
    let (id, secret) = key.strip_prefix("qk_").unwrap().split_once('_').unwrap();
    for given in [format!("credential={key}"), format!("headers=X-Api-Key:+{key}+|+X-Env:+test")] {
        let page = desk.browser.post("/explain", &format!("url=/orders&{given}"));
        reads(&page, &["is allowed", &format!("name=\"credential\" value=\"{id}\"")], &[secret]);
    }
    desk.ctl.apply(
        "routes:
           other: { paths: [/other], respond: { body: ok }, key_headers: [X-Client], policies: off }
           login: { paths: [/login], respond: { body: ok }, authenticate: [basic], policies: off }",
    );
    for (given, says, hidden) in [
        (format!("url=/other&headers=X-Client:+{key}"), "is allowed", secret),
        (format!("url=/other&headers=X-Api-Key:+{key}"), "no-credential", secret),
        ("url=/other&headers=X-Client:+imported0123".to_owned(), "unknown-key", "imported0123"),
        ("url=/other&credential=imported0123".to_owned(), "unknown-key", "imported0123"),
        (
            "url=/login&headers=Authorization:+Basic+YW5uOnNlY3JldA".to_owned() + "%3D%3D",
            "cannot be checked",
            "YW5uOnNlY3JldA",
        ),
    ] {
        reads(&desk.browser.post("/explain", &given), &[says], &[hidden]);
    }
}

fn usage_has_a_row_for_each_plan(desk: &Desk) {
    let [key, other] = ["mover", "stayer"].map(|name| desk.customer(name, "--set plan=free"));
    assert_eq!([&key, &key, &other].map(|key| desk.call("orders", key)), [200; 3]);
    desk.run("consumers update mover --set plan=pro");
    assert_eq!(desk.call("orders", &key), 200);
    // A fenced change recalls what the node has not reported yet.
    desk.run("limits override monthly --subject mover --quota 60/month");
    let page =
        desk.browser.showing("/usage?customer=mover&window=all", &["\"Plan\">free<", "\"Used\">2 <", "\"Used\">1 <"]);
    assert!(page.contains("\"Plan\">pro<") && !page.contains("stayer"), "{page}");
    desk.page("/usage?date=2020-01-31", &["in the window of 2020-01-31"], &["mover"]);
}

#[test]
fn usage_follows_each_customers_billing_day() {
    let mut dated = DatedCluster::of(Cluster::start_changed(1, |node| {
        obey_faults(node);
        node.environment.push(("QUORATE_CONSOLE_BIND", format!("127.0.0.1:{}", free_port())));
    }));
    let (ctl, midnight_ms) = (dated.ctl(), dated.midnight_ms());
    ctl.apply(&SHOP.replace("quota: 9/month,", "quota: 9/month, window_start: billing_day,"));
    for (name, start_ms) in [("early", midnight_ms), ("late", midnight_ms + 10 * DAY_MS)] {
        let day = Command::new("date").args(["-u", "+%-d", "-d", &format!("@{}", start_ms / 1000)]).output().unwrap();
        let day = format!("billing_day={}", String::from_utf8_lossy(&day.stdout).trim());
        ctl.json(["consumers", "create", name, "--role", "customer", "--set", &day]);
        assert_eq!(status(&dated.cluster.node(1).client(), "orders", &ctl.key(name)), 200);
    }
    let browser = Browser::following(&ctl);
    for name in ["early", "late"] {
        browser.showing(&format!("/usage?customer={name}"), &["\"Used\">1 <", "\"Record\">Open<"]);
    }
    dated.go_to(midnight_ms + 3_600_000);
    let billed = browser.showing("/usage?window=previous", &[">early<", "\"Used\">1 <", "\"Record\"><code>"]);
    assert!(!billed.contains(">late<"), "{billed}");
    reads(&browser.get("/usage"), &[">late<", "\"Record\">Open<"], &["\"Record\"><code>"]);
}

fn the_audit_link_finds_one_consumer(desk: &Desk) {
    for name in ["acme", "acme-2", "ACME"] {
        desk.run(&format!("consumers create {name} --set plan=free"));
    }
    desk.run("consumers update acme --set plan=pro");
    let page = desk.page("/consumers?name=acme", &[], &[]);
    let link = page.split_once("href=\"/audit").unwrap().1.split('"').next().unwrap().replace("&amp;", "&");
    desk.page(&format!("/audit{link}"), &["signed up", "from plan: free to plan: pro"], &["acme-2", "ACME"]);
}

fn failures_are_found_by_time_status_and_listed_id(desk: &Desk) {
    let key = desk.customer("asker", "");
    let answer = desk.cluster.node(1).client().send(get("/alpha").key(&key));
    let id = format!("<code>{}</code>", answer.header("x-request-id").unwrap());
    desk.page("/requests?consumer=asker&status=403&since=2020-01-31+14:00", &[&id, " UTC</time>"], &[]);
    for filter in ["status=429", "until=2020-01-31+14:00"] {
        desk.page(&format!("/requests?consumer=asker&{filter}"), &["has every failure"], &[&id]);
    }
    desk.page(
        &format!("/requests/{}", answer.header("x-request-id").unwrap()),
        &["/explain?credential="],
        &["quoratectl explain --"],
    );
}

#[test]
fn the_pages_of_the_configuration_point_at_the_right_change() {
    let desk = &Desk::start(1, SHOP.split("suspensions:").next().unwrap());
    let key = &desk.customer("acme", "");
    rows(&[
        ("a removed path", &|| {
            let route =
                |paths| format!("routes: {{ busy: {{ paths: [{paths}], respond: {{ body: ok }}, policies: off }} }}");
            desk.ctl.apply(&route("/busy, /unused"));
            (0..9).for_each(|_| assert_eq!(desk.call("busy", key), 200));
            let warns = || {
                let ran = desk.ctl.run_file("diff", &route("/typo"), &[]);
                assert!(format!("{ran}").contains("busy had 9 requests"), "{ran}");
            };
            warns();
            desk.ctl.apply(&route("/busy"));
            warns();
        }),
        ("the latest changes", &|| {
            let moved = r#"policies: { orders: 'permit(principal, action, resource == Route::"alpha");' }"#;
            for file in [moved, "defaults: { key_headers: [X-Key] }"] {
                let revision = number(&desk.ctl.apply(file), "revision");
                desk.ctl.apply(&format!(
                    "policies: {{ later: 'permit(principal, action, resource == Route::\"beta\"); // {revision}' }}\n\
                     suspensions: {{ others: {{ after: {revision}/min, of: [forbidden], per: key, for: 1h, except: {{ routes: [orders] }} }} }}"
                ));
                let page = desk.page("/routes?name=orders", &[], &[]);
                let newest = page.split_once("Latest changes").unwrap().1.split("href=\"/history/").nth(1).unwrap();
                assert!(newest.starts_with(&format!("{revision}\"")), "{revision}: {newest}");
            }
            desk.run("suspensions rules delete others");
        }),
        ("a colleague's change", &|| a_crossed_edit_stays_warned_of(desk)),
        ("listeners", &|| assert_page(&desk.browser.get("/listeners"), 200, &["No listeners yet"])),
        ("the search of upstreams", &|| {
            let page = desk.page("/upstreams?search=alph", &["127.0.0.1:1<"], &["127.0.0.1:2"]);
            assert!(page.find("role=\"search\"") < page.find("127.0.0.1:1<"), "{page}");
        }),
        ("an untried target", &|| drop(desk.page("/upstreams?name=alpha", &["Not tried yet"], &["Healthy"]))),
        ("the search of the history", &|| drop(desk.page("/history?name=alpha", &["upstream alpha"], &["needs"]))),
        ("no rules", &|| {
            desk.run("suspensions add --consumer acme --for 1h");
            desk.page("/suspensions", &["No rules yet"], &["No suspensions"]);
        }),
        ("keys that were never fetched", &|| {
            desk.ctl.apply("issuers: { corp: { issuer: corp, jwks_url: 'http://127.0.0.1:1/keys', audiences: [a] } }");
            assert!(!desk.browser.showing("/issuers", &["Fetch fails"]).contains("fetched earlier"));
        }),
        ("a viewer's editor", &|| {
            let viewer = Browser::following(&operator(desk, "viewer", None));
            assert_eq!(viewer.get("/edit?kind=route&name=alpha").status, 403);
        }),
    ]);
}

fn a_crossed_edit_stays_warned_of(desk: &Desk) {
    let route = |path| format!("routes: {{ edited: {{ paths: [/{path}], upstream: alpha }} }}");
    let (typed, undoes) = (format!("text={}", route("mine")), "Your text would undo that");
    let send = |page: &Answer, to| desk.browser.post(to, &format!("{}&{typed}", form(page)));
    desk.ctl.apply(&route("old"));
    let reviewed = send(&desk.browser.get("/edit?kind=route&name=edited"), "/review");
    desk.ctl.apply(&route("theirs"));
    let rejected = send(&reviewed, "/apply");
    reads(&send(&rejected, "/review"), &["has changed since", undoes], &[]);
    desk.run("routes delete edited");
    reads(&send(&rejected, "/review"), &["has been deleted since", undoes], &[]);
}

fn operator(desk: &Desk, role: &str, team: Option<&str>) -> Ctl {
    let name = format!("{}{role}", team.unwrap_or("a-"));
    let context = desk.cluster.node(1).config().with_file_name(format!("{name}.toml"));
    let team = team.map(|team| format!(" --team {team}")).unwrap_or_default();
    desk.run(&format!("operators create {name} --role {role} --out {}{team}", context.display()));
    Ctl::new(context)
}

#[test]
#[ignore = "tools"]
fn a_browser_opens_every_page_in_each_role_and_loses_no_typed_work() {
    let Some(chromium) = Chromium::installed() else { return };
    let desk = Desk::start(1, SHOP);
    desk.ctl.apply(&format!(
        "teams: {{ shop: {{ hosts: [shop.test] }} }}\nconsumers: {{ acme: {{}}, {}: {{}} }}",
        "w".repeat(120)
    ));
    let roles = [("viewer", None), ("operator", None), ("viewer", Some("shop")), ("operator", Some("shop"))];
    let contexts = roles.map(|(role, team)| operator(&desk, role, team).context().display().to_string());
    chromium.walk_at(&desk.cluster.node(1).cluster, &desk.ctl, "work.mjs", &contexts.each_ref().map(String::as_str));
}
