//! The console for daily work: the forms for support staff, and what an operator of a team sees.

use super::{Browser, Chromium, form};
use tempfile::TempDir;
use tests::{
    Answer, Ctl, Dev, DevOptions, Upstream,
    client::{call, get},
    eventually,
    json::text,
};

/// The resources of a team. Every name contains the team's, so a test finds any leak by searching for one word.
fn resources(team: &str, target: &str) -> String {
    format!(
        r#"
upstreams:
  {team}-app: {{ targets: ["{target}"], health: {{ tcp: true, interval: 1s }} }}
consumers:
  {team}-filed: {{ roles: [customer], plan: {team}-pro }}
limits:
  {team}-monthly:
    {{ quota: 100/month, per: consumer, plans: {{ {team}-pro: {{ quota: 5000/month }}, {team}-gold: {{ quota: 90000/month }} }} }}
routes:
  {team}-api: {{ hosts: [{team}.test], paths: [/orders], upstream: {team}-app, limits: [{team}-monthly] }}
policies:
  {team}-customers: 'permit(principal in Role::"customer", action, resource);'
"#
    )
}

/// A cluster of one node with the teams `shop` and `zebra`. The upstream of `zebra` is down.
struct Company {
    dev: Dev,
    /// `ada`, an operator of `shop`.
    shop: Ctl,
    folder: TempDir,
    upstream: Upstream,
}

impl Company {
    fn start() -> Self {
        let (upstream, folder) = (Upstream::echo(), tempfile::tempdir().unwrap());
        let arguments = ["--nodes", "1", "--no-echo"].map(str::to_owned).into();
        let dev =
            Dev::start_with(DevOptions { config: Some("routes: {}".to_owned()), arguments, ..DevOptions::default() });
        let team = |name: &str| format!("  {name}: {{ hosts: [{name}.test], targets: [127.0.0.0/8] }}\n");
        dev.ctl().apply(&format!("teams:\n{}{}", team("shop"), team("zebra")));
        dev.ctl().json(["cluster", "settings", "set", "--name", "production"]);
        let mut company = Self { shop: dev.ctl(), dev, folder, upstream };
        company.shop = company.operator("ada", "operator", "shop");
        let shop = resources("shop", &company.upstream.url());
        company.shop.run_file("apply", &shop, &["--message", "Open <the> shop"]).done();
        let zebra = company.operator("zebra-ci", "operator", "zebra");
        zebra.run_file("apply", &resources("zebra", "http://127.0.0.1:1"), &["--message", "zebra starts"]).done();
        company
    }

    fn operator(&self, name: &str, role: &str, team: &str) -> Ctl {
        let context = self.folder.path().join(format!("{name}.toml"));
        let out = context.to_str().unwrap();
        self.dev.ctl().json(["operators", "create", name, "--role", role, "--team", team, "--out", out]);
        Ctl::new(context)
    }

    fn key(&self, consumer: &str) -> String {
        self.dev.ctl().key(consumer)
    }

    /// The status of an order, once the cluster has confirmed the limit.
    fn order(&self, team: &str, key: &str) -> u16 {
        eventually("the limit is confirmed", || {
            let answer = self.dev.client(1).send(get("/orders").host(&format!("{team}.test")).key(key));
            if answer.status == 503 && team == "shop" { Err(answer.to_string()) } else { Ok(answer.status) }
        })
    }
}

impl Browser {
    /// Opens a form and returns its hidden fields followed by `typed`.
    pub(super) fn filled(&self, path: &str, typed: &str) -> String {
        let page = self.get(path);
        assert_eq!(page.status, 200, "{page}");
        format!("{}&{typed}", form(&page))
    }
}

#[track_caller]
pub(super) fn assert_page(page: &Answer, status: u16, texts: &[&str]) {
    assert!(page.status == status && texts.iter().all(|text| page.text().contains(text)), "{texts:?}: {page}");
}

pub(super) fn secret(page: &Answer) -> Option<String> {
    Some(page.text().split_once("class=\"secret\"")?.1.split(['>', '<']).nth(1)?.to_owned())
}

#[test]
#[ignore = "nodes"]
fn a_key_is_paused_resumed_and_changed_from_its_page() {
    let company = Company::start();
    let browser = Browser::of(&company.dev, &company.shop);
    let created = company.shop.json(["keys", "create", "--consumer", "shop-filed"]);
    let id = text(&created, "id");
    let key = text(&created, "key");
    for (verb, status) in [("pause", 401), ("resume", 200)] {
        assert_page(&browser.get(&format!("/keys?id={id}")), 200, &[&format!("do={verb}"), "update-key"]);
        assert_page(&browser.confirm(&format!("/change?do={verb}&id={id}")), 200, &[&format!("is {verb}d")]);
        assert_eq!(company.order("shop", key), status);
    }
    let changed = browser.confirm(&format!("/change?do=update-key&id={id}&name=till&scopes=read%2C+write"));
    assert_page(&changed, 200, &["is changed"]);
    let shown = company.shop.json(["keys", "show", id]);
    assert_eq!((text(&shown, "name"), shown["scopes"].to_string()), ("till", r#"["read","write"]"#.to_owned()));
}

#[test]
#[ignore = "nodes"]
fn a_form_that_is_sent_twice_acts_once() {
    let company = Company::start();
    let browser = Browser::of(&company.dev, &company.shop);
    let changes = || company.dev.ctl().json(["cluster", "status"])["revision"].clone();
    let twice = |path: &str, form: &str, title: &str| {
        assert_page(&browser.post(path, form), 200, &[title]);
        let after_first = changes();
        assert_page(&browser.post(path, form), 200, &[title]);
        assert_eq!(changes(), after_first, "{path}");
    };

    let wrong = browser.filled("/consumers/new", "name=acme&roles=%3Cb%3E");
    assert_page(&browser.post("/consumers/new", &wrong), 400, &["value=\"acme\"", "value=\"&lt;b&gt;\""]);
    let sign_up = browser.filled("/consumers/new", "name=acme&plan=shop-pro&roles=customer&attributes=country%3DNL");
    assert_eq!(browser.post_from("https://other.example", "/consumers/new", &sign_up).status, 403);
    twice("/consumers/new", &sign_up, "acme is signed up");
    assert_eq!(browser.post("/consumers/new", &browser.filled("/consumers/new", "name=acme")).status, 409);

    let [plan, stale] = ["shop-gold", ""].map(|to| browser.filled("/consumers/plan?name=acme", &format!("plan={to}")));
    twice("/consumers/plan", &plan, "acme has the plan shop-gold");
    assert_eq!(browser.post("/consumers/plan", &stale).status, 409);
    let spec = &company.shop.json(["consumers", "get", "acme"])["spec"];
    assert_eq!([text(spec, "plan"), text(spec, "country")], ["shop-gold", "NL"]);

    let key = browser.filled("/keys/new", "consumer=acme&life=0");
    let created = browser.post("/keys/new", &key);
    assert_eq!(created.header("cache-control"), Some("no-store"));
    let first = secret(&created).unwrap_or_else(|| panic!("{created}"));
    assert_eq!(created.text().matches(&first).count(), 1, "the secret is in no link or form");
    let again = browser.post("/keys/new", &key);
    assert_page(&again, 200, &["The key exists already"]);
    assert_eq!(secret(&again), None);
    let renamed = secret(&browser.post("/keys/new", &format!("{key}&name=second"))).unwrap();
    assert_eq!([company.order("shop", &first), company.order("shop", &renamed)], [200, 200]);

    let credit = form(&browser.get("/change?do=credit&name=shop-monthly&subject=acme&amount=70"));
    twice("/change", &credit, "The credit is granted");
    browser.showing("/consumers?name=acme", &["<dt>Credit left</dt><dd>70<", "<b>ada</b> created a key of "]);
    support_staff_see_all_that_applies(&company, &browser);
    the_warning_of_no_access_agrees_with_the_gateway(&company, &browser);
}

fn support_staff_see_all_that_applies(company: &Company, browser: &Browser) {
    company.shop.apply("limits:
  shop-monthly: { quota: 100/month, per: consumer, overage: 9, plans: { shop-gold: { quota: 900/month }, shop-top: unlimited } }
  shop-burst: { rate: 20/s, per: consumer, plans: { shop-gold: { rate: 50/s } } }
  shop-orgs: { quota: 77/month, per: 'attribute:org' }
  shop-tiers: { rate: 7/s, per: consumer, plan_by: tier, plans: { first: { rate: 70/s } } }
  shop-places: { in_flight: 4, per: key }");
    let form = browser.showing(
        "/consumers/new",
        &[
            "name=\"role\" value=\"customer\"",
            "900/month and 9 of overage in",
            "4 in flight in",
            "77/month in",
            "unless <code>tier<",
        ],
    );
    let top = form.split("<tr>").find(|row| row.starts_with("<th scope=\"row\">shop-top<")).unwrap();
    assert!(top.contains(">20/s") && top.contains(">unlimited in"), "{top}");
    browser.showing("/consumers?name=acme", &["<dt>Overage allowed</dt><dd>9<", "A grant ends with this window"]);

    for (name, roles) in [("bolt", "&role=customer&roles=customer"), ("cora", "")] {
        let send = |path: &str, typed: String| browser.post(path, &browser.filled(path, &typed));
        for page in [
            send("/consumers/new", format!("name={name}{roles}")),
            send("/keys/new", format!("consumer={name}&life=0")),
            browser.get(&format!("/consumers?name={name}")),
        ] {
            assert_eq!((page.status, page.text().contains("can call no route")), (200, roles.is_empty()), "{page}");
        }
    }
    let graphs = browser.showing("/traffic", &["class=\"mark\""]);
    assert!(!graphs.contains("consumer cora"), "{graphs}");

    eventually("the file has the team's customer", || {
        let file = browser.get("/usage.csv?quota=shop-monthly").ok();
        assert_eq!(file.header("content-disposition"), Some("attachment; filename=\"shop-monthly-current.csv\""));
        if file.text().contains("\nacme,acme,") { Ok(()) } else { Err(file.to_string()) }
    });
    assert!(matches!(browser.get("/usage.csv?quota=zebra-monthly").status, 403 | 404));
}

/// `cora` has no role, so only the route of each row can admit it.
fn the_warning_of_no_access_agrees_with_the_gateway(company: &Company, browser: &Browser) {
    let (admin, key) = (company.dev.ctl(), company.key("cora"));
    admin.apply("issuers: { staff: { issuer: staff, audiences: [a], public_keys: [{ kty: OKP, crv: Ed25519, x: 11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo }] } }");
    for (fields, method, status) in [
        ("methods: [GET]", "GET", 200),
        ("methods: [POST]", "GET", 405),
        ("methods: [OPTIONS]", "OPTIONS", 200),
        ("authenticate: [api_key]", "OPTIONS", 200),
        ("authenticate: ['token:staff']", "GET", 401),
        ("authenticate: [client_certificate]", "GET", 401),
        ("match: { role: customer }", "GET", 404),
    ] {
        admin.apply(&format!(
            r#"
routes:
  side: {{ hosts: [side.test], paths: [/], respond: {{ body: ok }}, accept_teams: [shop], {fields} }}
policies:
  side: 'permit(principal, action == Action::"{method}", resource == Route::"side");'
"#
        ));
        let answer = company.dev.client(1).send(call(method, "/").host("side.test").key(&key));
        let warns = browser.get("/consumers?name=cora").ok().text().contains("can call no route");
        assert_eq!((answer.status, warns), (status, status != 200), "{fields}: {answer}");
    }
    company.shop.apply(
        r#"policies:
  shop-more: '@see("http://wiki") permit(principal in Role::"partner", action, resource); // Role::"former"'"#,
    );
    assert!(!browser.showing("/consumers/new", &["value=\"partner\""]).contains("value=\"former\""));
}

#[test]
fn only_an_edit_that_a_file_would_undo_is_warned_of_and_viewers_get_no_forms() {
    let company = Company::start();
    company.shop.json(["consumers", "create", "acme"]);
    let warning = "The next apply of shop will undo this edit";
    for (ctl, plan) in [(&company.shop, "shop-gold"), (&company.dev.ctl(), "shop-pro")] {
        let browser = Browser::of(&company.dev, ctl);
        for path in ["/edit?kind=route&name=shop-api", "/consumers/plan?name=shop-filed"] {
            assert_page(&browser.get(path), 200, &[warning]);
        }
        for path in ["/edit?kind=consumer&name=acme", "/consumers/plan?name=acme"] {
            assert!(!browser.get(path).text().contains("next apply"), "{path}");
        }
        let change = |name: &str| {
            let filled = browser.filled(&format!("/consumers/plan?name={name}"), &format!("plan={plan}"));
            browser.post("/consumers/plan", &filled)
        };
        let preview = change("shop-filed");
        assert_page(&preview, 200, &[warning, &format!("+  plan: {plan}")]);
        assert_page(&browser.post("/apply", &form(&preview)), 200, &["Done on every node"]);
        assert_page(&change("acme"), 200, &[plan]);
    }

    let viewer = Browser::of(&company.dev, &company.operator("vic", "viewer", "shop"));
    for path in ["/", "/consumers", "/consumers?name=acme", "/keys", "/limits?name=shop-monthly&subject=acme"] {
        let page = viewer.get(path);
        assert!(page.status == 200 && !page.text().contains("…</"), "{page}");
    }
    for path in ["/consumers/new", "/consumers/plan?name=acme", "/keys/new"] {
        assert_eq!([viewer.get(path).status, viewer.post(path, "name=acme").status], [403; 2], "{path}");
    }
}

/// The addresses of the console's pages that a page links to.
fn links(page: &str) -> Vec<String> {
    let links = page.split("<a ").filter_map(|link| link.split_once("href=\"/")?.1.split(['"', '#']).next());
    links.map(|path| format!("/{}", path.replace("&amp;", "&"))).collect()
}

#[test]
fn a_team_can_open_what_it_shares_and_nothing_else_of_that_name() {
    let company = Company::start();
    company.dev.ctl().apply(
        "teams: { shop: { hosts: [shop.test], targets: [127.0.0.0/8], uses: [upstream/common] } }
upstreams: { common: { targets: ['http://127.0.0.1:1'] } }
limits: { common: { rate: 5/s, per: route } }",
    );
    let browser = Browser::of(&company.dev, &company.shop);
    let page = browser.showing("/upstreams?name=common", &["The upstream common is shared"]);
    assert!(!page.contains("127.0.0.1:1"), "{page}");
    assert_eq!(browser.get("/limits?name=common").status, 403);
    let change = &company.dev.ctl().json(["cluster", "status"])["revision"];
    assert_ne!(browser.get(&format!("/change?do=rollback&id={change}")).status, 403);

    company.dev.ctl().apply(r#"policies: { lockdown: 'forbid(principal, action == Action::"DELETE", resource);' }"#);
    let asked = format!("credential={}&method=DELETE&url=http://shop.test/orders", company.key("shop-filed"));
    let explained = browser.post("/explain", &asked);
    assert_page(&explained, 200, &["is rejected", "a rule outside the team"]);
    assert!(!explained.text().contains("/policies?name=a%20rule"), "{explained}");
}

#[test]
#[ignore = "nodes"]
fn no_page_shows_a_team_the_data_of_others() {
    let company = Company::start();
    let issuer = "issuers: { zebra-login: { issuer: 'https://zebra.test', jwks_url: 'http://127.0.0.1:1/keys', audiences: [a] } }";
    company.dev.ctl().apply(issuer);
    let keys = ["shop", "zebra"].map(|team| (team, company.key(&format!("{team}-filed"))));
    for (team, key) in &keys {
        company.order(team, key);
    }
    company.dev.ctl().json(["consumers", "create", "zebra-rogue"]);
    for consumer in ["zebra-rogue", "shop-filed"] {
        company.dev.ctl().json(["suspensions", "add", "--consumer", consumer, "--for", "1h", "--reason", "Unpaid"]);
    }

    // The admin's pages fill every cache of the console.
    let admin = Browser::of(&company.dev, &company.dev.ctl());
    admin.showing("/", &["<strong>production</strong>", "Route zebra-api fail", "zebra starts", "Nodes"]);
    admin.showing("/upstreams", &["zebra-app", "shop-app"]);
    admin.showing("/issuers?name=zebra-login", &["Fetch fails", "127.0.0.1:1"]);
    admin.showing("/backups", &["Enough space", "Not scheduled"]);
    admin.showing("/operators", &["zebra-ci", "/teams?name=shop"]);
    assert!(!admin.showing("/routes?name=shop-api", &["shop-customers"]).contains("/policies?name=zebra"));

    let browser = Browser::of(&company.dev, &company.shop);
    let overview =
        browser.showing("/", &["Team: Healthy", "operator of shop", "class=\"mark\"", "Open &lt;the&gt; shop"]);
    assert!(!overview.contains("Nodes"), "{overview}");
    browser.showing("/traffic", &["/routes?name=shop-api", "No request failed or was rejected"]);
    browser.showing("/suspensions", &["shop-filed", "by hand", "Unpaid"]);
    browser.showing("/usage/top", &["/consumers?name=shop-filed", "100%"]);
    let (mut paths, mut opened) = (vec!["/".to_owned()], 0);
    while let Some(path) = paths.get(opened).cloned() {
        opened += 1;
        let page = browser.get(&path).text();
        assert!(!page.contains("zebra"), "{path}: {page}");
        // A rollback may be refused for its own reasons.
        let errors =
            page.matches("notice bad").count() - page.matches("<strong>The consumer shop-filed is suspended").count();
        assert!(errors == 0 || path.contains("do=rollback"), "{path}: {page}");
        for link in links(&page) {
            if !paths.contains(&link) {
                paths.push(link);
            }
        }
    }
    assert!(opened > 40 && !paths.contains(&"/backups".to_owned()), "{paths:?}");
    assert_eq!(browser.get("/backups").status, 403);
    for page in ["routes?name=zebra-api", "teams?name=zebra", "issuers?name=zebra-login", "usage?quota=zebra-monthly"] {
        assert!(matches!(browser.get(&format!("/{page}")).status, 403 | 404), "{page}");
    }
    assert!(admin.get("/upstreams").text().contains("Ejected"), "a team's response must not replace the admin's");
}

#[test]
#[ignore = "tools"]
fn a_teams_operator_does_the_support_tasks_in_a_browser() {
    let Some(chromium) = Chromium::installed() else { return };
    let company = Company::start();
    let gateway = &company.dev.node(1).gateway;
    chromium.walk_as(&company.dev, &company.shop, "support.mjs", &[gateway]);
    let consumer = company.dev.ctl().json(["consumers", "get", "acme"]);
    assert_eq!([text(&consumer, "owner"), text(&consumer["spec"], "plan")], ["shop", "shop-gold"]);
}
