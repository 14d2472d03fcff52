//! What an operator of a team may read and call. Everything that the other team has contains the word `hidden`, so that
//! any reply can be searched for it.

mod methods;
mod operators;

use serde_json::json;
use tests::{
    Cluster, Ctl,
    client::get,
    json::{Value, list, text},
    json_api::JsonOperator,
    upstream::Upstream,
    wait::eventually,
};

const HIDDEN: &str = "hidden";
const TEAMS: &str = "teams:\n  shop: { prefixes: [api.example.com/shop], targets: [127.0.0.1/32] }\n  \
                     hidden: { prefixes: [api.example.com/hidden], targets: [127.0.0.1/32] }\n";

/// A cluster in which two teams have the same resources under their own names, and have each served a request.
struct TwoTeams {
    cluster: Cluster,
    upstream: Upstream,
    folder: tempfile::TempDir,
    shop: Ctl,
    hidden: Ctl,
    /// The replies of `keys create`.
    shop_key: Value,
    hidden_key: Value,
}

impl TwoTeams {
    fn start() -> Self {
        let (cluster, upstream, folder) = (Cluster::start(1), Upstream::echo(), tempfile::tempdir().unwrap());
        cluster.ctl().apply(TEAMS);
        let [(shop, shop_key), (hidden, hidden_key)] = ["shop", HIDDEN].map(|team| {
            let ctl = operator(&cluster.ctl(), &folder, &format!("ci-{team}"), &["--role", "operator", "--team", team]);
            ctl.run_with_input(["-o", "json", "secrets", "set", &format!("{team}-secret")], "value").done();
            ctl.apply(&resources(team, &upstream.url()));
            let key = ctl.json(["keys", "create", "--consumer", &format!("{team}-customer")]);
            let call = get(&format!("/{team}")).host("api.example.com").key(text(&key, "key"));
            cluster.node(1).client().send(call).ok();
            (ctl, key)
        });
        Self { cluster, upstream, folder, shop, hidden, shop_key, hidden_key }
    }

    fn json_operator(&self) -> JsonOperator {
        let options = ["--role", "operator", "--team", "shop"];
        JsonOperator::create(&self.cluster.ctl(), &self.cluster.node(1).cluster, "script", &options)
    }

    /// Ends the period of a team's quota by deleting it, and returns its usage record.
    fn record(&self, team: &str) -> Value {
        let ctl = if team == HIDDEN { &self.hidden } else { &self.shop };
        ctl.json(["consumers", "delete", &format!("{team}-customer"), "--yes"]);
        ctl.json(["routes", "delete", &format!("{team}-route"), "--yes"]);
        ctl.json(["limits", "delete", &format!("{team}-quota"), "--yes"]);
        eventually("a usage record", || list(&ctl.json(["usage", "records"]), "records").first().cloned().ok_or("none"))
    }
}

fn resources(team: &str, url: &str) -> String {
    "upstreams: { TEAM-backend: { targets: ['URL'], credentials: { bearer: 'secret:TEAM-secret' } } }\n\
     limits:\n  TEAM-quota: { quota: 1/month, per: consumer }\n  TEAM-org: { quota: 9/month, per: 'attribute:org' }\n\
     issuers: { TEAM-id: { issuer: 'https://TEAM.example.com', audiences: [api], jwks_url: 'URL/keys' } }\n\
     consumers: { TEAM-customer: { org: TEAM-inc } }\n\
     routes:\n  TEAM-route:\n    { hosts: [api.example.com], paths: [/TEAM], upstream: TEAM-backend, limits: [TEAM-quota],\n      \
     authenticate: [api_key], policies: off }\n"
        .replace("TEAM", team)
        .replace("URL", url)
}

fn operator(admin: &Ctl, folder: &tempfile::TempDir, name: &str, options: &[&str]) -> Ctl {
    let context = folder.path().join(format!("{name}.toml"));
    admin.json([&["operators", "create", name, "--out", context.to_str().unwrap()], options].concat());
    Ctl::new(context)
}

#[test]
fn a_team_reads_its_own_audit_entries_without_digests() {
    let teams = TwoTeams::start();
    let (admin, shop) = (teams.cluster.ctl(), &teams.shop);
    admin.json(["keys", "revoke", text(&teams.shop_key, "id"), "--yes"]);
    let entries = shop.json(["audit"]);
    let actions: Vec<&str> = list(&entries, "").iter().map(|entry| text(entry, "action")).collect();
    assert_eq!(actions, ["operator.create", "secret.set", "resources.apply", "key.create", "key.revoke"]);
    assert!(list(&entries, "").iter().all(|entry| entry["digest"].is_null() && entry["team"] == "shop"), "{entries}");

    let mut reader = teams.json_operator();
    // The newest entries of the cluster are those of the other team.
    teams.hidden.json(["consumers", "create", "hidden-late"]);
    let (_, last) = reader.call("audit/read", &json!({ "last": 1 }));
    assert_eq!(list(&last, "").iter().map(|entry| text(entry, "action")).collect::<Vec<_>>(), ["operator.create"]);

    assert!(text(&shop.run_json(["audit", "verify"]).refused(4), "message").contains("only its own audit entries"));
    let export = teams.folder.path().join("audit.json");
    std::fs::write(&export, entries.to_string()).unwrap();
    shop.run_json(["audit", "verify", export.to_str().unwrap()]).refused(4);
    admin.json(["audit", "verify"]);

    let of_consumer = admin.json(["audit", "--subject", "shop-customer"]);
    let actions: Vec<&str> = list(&of_consumer, "").iter().map(|entry| text(entry, "action")).collect();
    assert_eq!(actions, ["resources.apply", "key.create", "key.revoke"]);
    assert_eq!(of_consumer[2]["subject"], teams.shop_key["id"]);
}

#[test]
fn a_team_cannot_read_other_consumers_through_its_own_limit() {
    let teams = TwoTeams::start();
    let mut shop = teams.json_operator();
    let mut usage = |limit: &str, subject: &str| {
        shop.call("resources/limit-usage", &json!({ "name": limit, "subject": [subject] }))
    };
    assert_eq!(usage("shop-quota", "hidden-customer").0, 403);
    assert_eq!(usage("shop-org", "shop-inc").0, 200);
    let (used_by_others, unused) = (usage("shop-org", "hidden-inc"), usage("shop-org", "other-inc"));
    assert_eq!((used_by_others.0, &used_by_others.1["detail"]), (404, &unused.1["detail"]));
}

#[test]
fn a_team_pages_through_its_own_usage_records() {
    let teams = TwoTeams::start();
    let (foreign, own) = (teams.record(HIDDEN), teams.record("shop"));
    let mut shop = teams.json_operator();
    let (_, page) = shop.call("usage/records", &json!({ "page_size": 1 }));
    assert_eq!((list(&page, "records").len(), &page["records"][0]["id"]), (1, &own["id"]), "{page}");
    let mut correct = |record: &Value| {
        shop.call("usage/correct", &json!({ "record": record["id"], "by": -1, "id": "ticket", "reason": "outage" })).0
    };
    assert_eq!((correct(&foreign), correct(&own)), (404, 200));
    let (_, next) = shop.call("usage/records", &json!({ "after": page["cursor"] }));
    assert_eq!((list(&next, "records").len(), &next["records"][0]["corrects"]), (1, &own["id"]), "{next}");
    assert_eq!(shop.call("usage/records", &json!({ "limit": "hidden-quota" })).0, 404);
    assert_eq!(shop.call("limits/report", &json!({ "name": "hidden-quota" })).0, 404);
    assert_eq!(shop.call("limits/report", &json!({ "name": "shop-quota" })).0, 200);
}

#[test]
fn what_others_depend_on_is_neither_deleted_nor_revoked_nor_named() {
    let teams = TwoTeams::start();
    let (admin, shop) = (teams.cluster.ctl(), &teams.shop);
    shop.run_with_input(["-o", "json", "secrets", "set", "lent"], "value").done();
    admin.apply(
        &"upstreams: { hidden-copy: { targets: ['URL'], credentials: { bearer: 'secret:lent' } } }\n\
          issuers: { hidden-twin: { issuer: 'https://shop.example.com', audiences: [other], jwks_url: 'URL/keys' } }"
            .replace("URL", &teams.upstream.url()),
    );
    let needed = shop.run_json(["secrets", "delete", "lent", "--yes"]).refused(1);
    let shared = shop.run_json(["tokens", "revoke", "--issuer", "shop-id", "--subject", "ada", "--yes"]).refused(4);
    for reply in [needed, shared, shop.json(["secrets", "list"])] {
        assert!(!reply.to_string().contains(HIDDEN), "{reply}");
    }
    shop.run_json(["tokens", "revoke", "--issuer", "https://unknown.example.com", "--subject", "ada", "--yes"])
        .refused(4);
}
