//! One view of a customer: it predicts the gateway's status, and `quoratectl` shows it with the customer's rejections.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant, SystemTime},
};
use tests::{
    Client, Cluster, Ctl,
    client::get,
    eventually,
    json::{Value, json, list, number, text},
    json_api::JsonOperator,
    token::hs256,
};

const COMMIT_MAX: Duration = Duration::from_secs(20);
const ROUTES: [&str; 4] = ["plain", "costly", "shared", "paced"];
const RESOURCES: &str = r#"
limits:
  monthly: { quota: 3/month, per: consumer, plans: { pro: { quota: 5/month, overage: 1 }, paid: { quota: 0/month }, top: unlimited } }
  orgs: { quota: 4/month, per: "attribute:org" }
  keyed: { quota: 2/month, per: [key, route] }
  pace: { rate: 1/hour, burst: 2, per: consumer }
  trial: { quota: 1/month, per: consumer, mode: shadow }
routes:
  plain: { paths: [/plain], respond: { body: ok }, limits: [monthly, trial] }
  costly: { paths: [/costly], respond: { body: ok }, limits: [monthly], cost: 2 }
  shared: { paths: [/shared], respond: { body: ok }, limits: [orgs, keyed] }
  paced: { paths: [/paced], respond: { body: ok }, limits: [pace] }
  trap: { paths: [/trap], respond: { body: ok } }
policies:
  customers: 'permit(principal in Role::"customer", action, resource) unless { resource == Route::"trap" };'
suspensions:
  trapped: { after: 1/min, of: [forbidden], routes: [trap], per: key, for: 1h, except: { routes: [shared] } }
"#;

struct Dice(u64);

impl Dice {
    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        &items[(self.0 >> 33) as usize % items.len()]
    }
}

/// The status, once the cluster has confirmed the limits.
pub fn status(client: &Client, route: &str, key: &str) -> u16 {
    eventually("the limits are confirmed", || {
        let answer = client.send(get(&format!("/{route}")).key(key));
        if answer.status == 503 { Err(answer.to_string()) } else { Ok(answer.status) }
    })
}

fn run(ctl: &Ctl, line: &str) -> Value {
    ctl.json(line.split(' '))
}

/// The status that a view predicts for a key on a route.
fn predicted(view: &Value, key: &str, route: &str) -> u64 {
    obstacle(view, key, route).map_or(200, |one| number(one, "status"))
}

fn obstacle<'a>(view: &'a Value, key: &str, route: &str) -> Option<&'a Value> {
    let covers = |one: &&Value| {
        let routes = list(one, "routes");
        ["", key].contains(&text(one, "key")) && (routes.is_empty() || routes.contains(&json!(route)))
    };
    list(view, "obstacles").iter().find(covers)
}

#[test]
#[ignore = "nodes"]
fn the_view_of_a_consumer_predicts_the_gateways_status() {
    let seed = std::env::var("QUORATE_VIEW_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (cluster, mut dice) = (Cluster::start(1), Dice(seed));
    let (ctl, client) = (cluster.ctl(), cluster.node(1).client());
    ctl.apply(RESOURCES);
    let mut api = JsonOperator::create(&ctl, &cluster.node(1).cluster, "support", &["--role", "viewer"]);
    let mut reasons = BTreeSet::new();
    for name in (0..14).map(|number| format!("c{number}")) {
        let (plan, org) =
            (dice.pick(&["free", "pro", "paid", "top"]), dice.pick(&["", " --set org=a", " --set org=b"]));
        // A new member must not change the plan of its organisation.
        let mut steps = vec![
            format!("consumers create {name} --role customer{org}"),
            format!("consumers update {name} --set plan={plan}"),
        ];
        steps.iter().for_each(|step| drop(run(&ctl, step)));
        let keys = [(); 2].map(|()| run(&ctl, &format!("keys create --consumer {name}")));
        for _ in 0..5 {
            let key = dice.pick(&keys);
            let choices = [
                format!("consumers disable {name}"),
                format!("consumers enable {name}"),
                format!("consumers update {name} --remove-role customer"),
                format!("consumers update {name} --add-role customer --set plan=pro"),
                format!("keys revoke {}", text(key, "id")),
                format!("suspensions add --consumer {name} --for 1h"),
                format!("limits override monthly --subject {name} --quota 2/month"),
                format!("limits grant monthly --subject {name} --amount 1 --credit"),
                format!("limits grant monthly --subject {name} --amount 2"),
                "trap".to_owned(),
            ];
            let step = if *dice.pick(&[true, false]) { dice.pick(&choices).as_str() } else { "" };
            steps.push(step.to_owned());
            match step {
                "" => {}
                "trap" => eventually("the rule suspends the key", || {
                    if status(&client, "trap", text(key, "key")) == 403 { Err("not yet") } else { Ok(()) }
                }),
                line => drop(run(&ctl, line)),
            }
            for _ in 0..4 {
                let (key, route) = (dice.pick(&keys), dice.pick(&ROUTES));
                let id = text(key, "id");
                let mut read =
                    || ["", id].map(|key| api.call("limits/of-consumer", &json!({ "consumer": name, "key": key })).1);
                let mut views = read();
                let got = status(&client, route, text(key, "key"));
                // While a node's report is being committed, its last tokens count as left. A rejection spends none.
                let began = Instant::now();
                while got == 429
                    && views.iter().any(|view| predicted(view, id, route) == 200)
                    && began.elapsed() < COMMIT_MAX
                {
                    views = read();
                }
                let [whole, own] = views;
                let context = format!("QUORATE_VIEW_SEED={seed}: {id} on {route} after {steps:?}\n{own}\n{whole}");
                assert_eq!(predicted(&own, id, route), u64::from(got), "{context}");
                assert_ne!(text(&own, "passing"), if got == 200 { "none" } else { "all" }, "{context}");
                assert_ne!(text(&whole, "passing"), if got == 200 { "none" } else { "all" }, "{context}");
                // A revoked key is only a caveat for as long as another is valid.
                if got != 401 {
                    assert_eq!(predicted(&whole, id, route), u64::from(got), "{context}");
                }
                if let Some(obstacle) = obstacle(&own, id, route).filter(|_| got != 401) {
                    eventually("the rejection has the predicted reason", || {
                        let listed = api.call("requests/list", &json!({ "consumer": name, "limit": 1 })).1;
                        let is_same = list(&listed, "requests").iter().any(|one| one["reason"] == obstacle["reason"]);
                        if is_same { Ok(()) } else { Err(format!("{listed} {context}")) }
                    });
                }
                reasons.extend(
                    list(&own, "obstacles").iter().map(|one| format!("{} {}", text(one, "reason"), text(one, "limit"))),
                );
            }
        }
    }
    assert!(seed != 1 || reasons.len() >= 8, "{reasons:?}");
}

const SECRET: &str = "0123456789abcdef0123456789abcdef";
/// Each route rejects for another cause, and only the consumer of its name may call it.
const CAUSES: &str = r#"
teams: { shop: { hosts: [shop.test] } }
issuers:
  by-sub: { issuer: by-sub, audiences: [api], shared_secret: "secret:it", consumer: sub }
  by-azp: { issuer: by-azp, audiences: [api], shared_secret: "secret:it", consumer: azp }
limits:
  keyed: { quota: 1/month, per: key }
  tokens: { quota: 1/month, per: key }
  address: { quota: 1/month, per: ip, max_subjects: 10 }
  local: { rate: 1/hour, per: consumer, scope: node }
  delayed: { rate: 1/hour, per: consumer, delay_max: 1s }
  monthly: { quota: 1/month, per: consumer }
routes:
  keys: { paths: [/keys], respond: { body: ok }, limits: [keyed] }
  tokens: { paths: [/tokens], respond: { body: ok }, authenticate: ["token:by-azp"], limits: [tokens] }
  address: { paths: [/address], respond: { body: ok }, limits: [address] }
  local: { paths: [/local], respond: { body: ok }, limits: [local] }
  delayed: { paths: [/delayed], respond: { body: ok }, limits: [delayed] }
  scope: { paths: [/scope], respond: { body: ok } }
  revoked: { paths: [/revoked], respond: { body: ok } }
  banned: { paths: [/banned], respond: { body: ok } }
  sub: { paths: [/sub], respond: { body: ok }, authenticate: ["token:by-sub"] }
  azp: { paths: [/azp], respond: { body: ok }, authenticate: ["token:by-azp"] }
  member: { paths: [/member], respond: { body: ok }, limits: [monthly], accept_teams: [shop] }
  trap: { paths: [/trap], respond: { body: ok }, authenticate: ["token:by-sub", "token:by-azp"] }
policies:
  scope: 'permit(principal == Consumer::"scope", action, resource == Route::"scope") when { context.scopes.contains("a") };'
  ban: 'forbid(principal == Consumer::"banned", action, resource);'
suspensions:
  trapped: { after: 1/min, of: [forbidden], routes: [trap], per: key, for: 1h }
"#;

#[test]
fn the_view_never_says_that_all_requests_pass_while_one_is_rejected() {
    let cluster = Cluster::start(1);
    let (ctl, client) = (cluster.ctl(), cluster.node(1).client());
    ctl.run_with_input(["-o", "json", "secrets", "set", "it"], SECRET).done();
    let names = ["keys", "tokens", "address", "local", "delayed", "revoked", "banned", "sub", "azp", "member"];
    let permits =
        names.map(|name| format!(r#"permit(principal in Role::"{name}", action, resource == Route::"{name}");"#));
    for name in ["scope", "banned"] {
        run(&ctl, &format!("consumers create {name} --role {name}"));
    }
    ctl.apply(&CAUSES.replace("policies:\n", &format!("policies:\n  own: '{}'\n", permits.join(" "))));
    for name in names.iter().filter(|name| !["banned", "member"].contains(name)) {
        run(&ctl, &format!("consumers create {name} --role {name}"));
    }
    let token = |issuer: &str, subject: &str, consumer: &str| {
        let end = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;
        hs256(SECRET, json!({ "iss": issuer, "aud": "api", "sub": subject, "azp": consumer, "exp": end }))
    };
    let rejects = |route: &str, credential: &str, wanted: u16| {
        eventually("the gateway rejects the request", || {
            let call = get(&format!("/{route}"));
            let answer =
                client.send(if credential.contains('.') { call.bearer(credential) } else { call.key(credential) });
            if answer.status == wanted { Ok(()) } else { Err(answer.to_string()) }
        });
    };
    let says = |ctl: &Ctl, name: &str, passing: &str, cause: &str| {
        eventually("the view has the cause", || {
            let view = run(ctl, &format!("consumers get {name}"));
            let told = format!("{} {}", view["obstacles"], view["caveats"]);
            if view["passing"] == passing && told.contains(cause) { Ok(view) } else { Err(view.to_string()) }
        })
    };
    let with_key = |name: &str, status: u16, passing: &str, cause: &str| {
        rejects(name, &ctl.key(name), status);
        says(&ctl, name, passing, cause);
    };
    let suspended = |name: &str, subject: &str, passing: &str, cause: &str| {
        let token = token(&format!("by-{name}"), subject, name);
        rejects("trap", &token, 429);
        rejects(name, &token, 429);
        says(&ctl, name, passing, cause);
    };
    super::rows(&[
        ("seven keys", &|| {
            let keys = [(); 7].map(|()| ctl.key("keys"));
            says(&ctl, "keys", "all", "");
            keys.iter().for_each(|key| rejects("keys", key, 429));
            assert_eq!(list(&says(&ctl, "keys", "none", "used up"), "obstacles").len(), 7);
        }),
        ("a limit by key, with a token", &|| {
            rejects("tokens", &token("by-azp", "bob", "tokens"), 429);
            says(&ctl, "tokens", "likely", "The limit tokens");
        }),
        ("a limit by address", &|| with_key("address", 429, "likely", "The limit address")),
        ("a limit of the node", &|| with_key("local", 429, "likely", "counted by each node")),
        ("a rate that delays", &|| with_key("delayed", 429, "likely", "would wait too long")),
        ("a missing scope", &|| with_key("scope", 403, "likely", "scopes")),
        ("a forbid", &|| with_key("banned", 403, "none", "forbidden by ban")),
        ("a revoked key beside a valid one", &|| {
            let old = run(&ctl, "keys create --consumer revoked");
            run(&ctl, &format!("keys revoke {}", text(&old, "id")));
            ctl.key("revoked");
            rejects("revoked", text(&old, "key"), 401);
            says(&ctl, "revoked", "likely", text(&old, "id"));
        }),
        ("a suspended subject", &|| suspended("sub", "sub", "some", "by-sub/sub is suspended")),
        ("a subject under another name", &|| suspended("azp", "ann", "likely", "may be suspended")),
        ("a team", &|| {
            let context = cluster.node(1).config().with_file_name("shop.toml");
            run(&ctl, &format!("operators create lead --role operator --team shop --out {}", context.display()));
            let team = Ctl::new(context);
            run(&team, "consumers create member");
            ctl.apply(r#"policies: { guest: 'permit(principal == Consumer::"member", action, resource == Route::"member");' }"#);
            rejects("member", &team.key("member"), 429);
            says(&team, "member", "likely", "outside the team");
            run(&ctl, "suspensions add --consumer member --for 1h");
            let view = says(&team, "member", "none", "is suspended");
            assert!(!view.to_string().contains("suspensions lift"), "{view}");
        }),
    ]);
}

#[test]
#[ignore = "tools"]
fn one_command_says_why_a_customer_is_rejected_and_another_why_it_was() {
    let mut cluster = Cluster::start(1);
    let (ctl, client) = (cluster.ctl(), cluster.node(1).client());
    ctl.apply(&RESOURCES.replace("limits: [pace]", "limits: [pace, monthly]"));
    ctl.apply("consumers: { acme: { roles: [customer] }, noisy: {} }");
    let [acme, noisy] = ["acme", "noisy"].map(|name| ctl.key(name));
    let statuses = ["paced", "paced", "paced", "plain", "plain"].map(|route| status(&client, route, &acme));
    assert_eq!(statuses, [200, 200, 429, 200, 429]);
    let printed = |line: &str, texts: &[&str]| {
        let ran = ctl.run(line.split(' '));
        assert!(texts.iter().all(|text| ran.stdout.contains(text) || ran.stderr.contains(text)), "{texts:?}: {ran}");
    };
    let rejected = || run(&ctl, "requests list --consumer acme");
    super::rows(&[
        ("the use and the reasons", &|| {
            let view = run(&ctl, "consumers get acme");
            assert_eq!((&view["passing"], &view["limits"][1]["used"]), (&json!("some"), &json!(3)), "{view}");
            let cause = "The quota monthly is used up for acme";
            printed("consumers get acme", &["some are rejected", cause, "limits grant monthly --subject acme"]);
        }),
        ("the title of a spent quota", &|| {
            assert_eq!(client.send(get("/plain").key(&acme)).json()["title"], "A quota is used up");
        }),
        ("plans in the list", &|| printed("limits list", &["PLANS", "pro=5/month"])),
        ("the report of one subject", &|| {
            run(&ctl, "limits grant monthly --subject noisy --amount 1");
            let rows = run(&ctl, "limits report monthly --subject noisy");
            assert_eq!(Vec::from_iter(list(&rows, "").iter().map(|row| text(row, "subject"))), ["noisy"]);
        }),
        ("the limit of a rejection", &|| {
            printed("requests list --consumer acme", &["LIMIT", " monthly\n", " pace\n"]);
            assert_eq!(status(&client, "plain", &acme), 429);
            let groups = run(&ctl, "requests list --summary --route paced");
            assert_eq!(list(&groups, "groups")[0]["limit"], "pace");
        }),
        ("80 columns", &|| {
            for (line, together) in
                [("limits report monthly", ["SUBJECT", "AMOUNT"]), ("requests list", ["TIME", "LIMIT"])]
            {
                let Some(shown) = super::command_line::terminal::shown(&ctl, "NO_COLOR=1", line) else { return };
                assert!(together.iter().all(|heading| shown.lines().next().unwrap().contains(heading)), "{shown}");
            }
        }),
        ("a flood", &|| {
            (0..80).for_each(|_| assert_eq!(client.send(get("/plain").key(&noisy)).status, 403));
            let listed = run(&ctl, "requests list");
            let own = list(&listed, "requests").iter().filter(|one| one["consumer"] == "acme");
            assert_eq!(own.count(), list(&rejected(), "requests").len(), "{listed}");
        }),
        ("a time", &|| {
            let all = run(&ctl, "requests list --consumer noisy --limit 500");
            let middle = text(&list(&all, "requests")[40], "time");
            let count = |flag| {
                list(&run(&ctl, &format!("requests list --consumer noisy --limit 500 {flag} {middle}")), "requests")
                    .len()
            };
            let [later, earlier] = ["--since", "--until"].map(count);
            assert!((20..60).contains(&later) && (20..60).contains(&earlier), "{later} {earlier}");
        }),
    ]);
    cluster.node_mut(1).stop();
    cluster.node_mut(1).run();
    cluster.node_mut(1).wait_ready();
    printed("requests list --consumer acme --since 1h", &[" monthly\n", " pace\n"]);
    cluster.node_mut(1).kill();
    cluster.node_mut(1).run();
    cluster.node_mut(1).wait_ready();
    printed("requests list --consumer acme --since 1h", &["is recorded", "has every failure since 20"]);
}
