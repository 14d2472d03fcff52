//! One view of a customer: it predicts the gateway's status, and `quoratectl` shows it with the customer's rejections.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use tests::{
    Client, Cluster, Ctl,
    client::get,
    eventually,
    json::{Value, json, list, number, text},
    json_api::JsonOperator,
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
    let covers = |one: &&Value| {
        let routes = list(one, "routes");
        ["", key].contains(&text(one, "key")) && (routes.is_empty() || routes.contains(&json!(route)))
    };
    list(view, "obstacles").iter().find(covers).map_or(200, |one| number(one, "status"))
}

#[test]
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
        let mut steps = vec![format!("consumers create {name} --role customer --set plan={plan}{org}")];
        run(&ctl, &steps[0]);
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
                // The consumer's view leaves out a revoked key for as long as another is valid.
                if got != 401 {
                    assert_eq!(predicted(&whole, id, route), u64::from(got), "{context}");
                    assert_ne!(text(&whole, "passing"), if got == 200 { "none" } else { "all" }, "{context}");
                }
                reasons.extend(
                    list(&own, "obstacles").iter().map(|one| format!("{} {}", text(one, "reason"), text(one, "limit"))),
                );
            }
        }
    }
    assert!(seed != 1 || reasons.len() >= 8, "{reasons:?}");
}

#[test]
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
    printed("requests list --consumer acme --since 1h", &["is recorded", "has every failure since 20"]);
}
