//! Prometheus and Grafana: alerts fire when they should, dashboards are well formed, and queries return data from a
//! live cluster.

use crate::traffic::https;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{
    Cluster, Upstream,
    client::{call, get},
    eventually_within,
    free_port::free_port,
    json::{Value, list, number, text},
    programs,
    prometheus::Prometheus,
    upstream::Reply,
};

const DASHBOARDS: [&str; 4] = ["traffic", "limits", "cluster", "upstreams"];

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

fn read(path: &str) -> String {
    fs::read_to_string(repository(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn dashboard(name: &str) -> Value {
    serde_json::from_str(&read(&format!("deploy/grafana/{name}.json"))).unwrap()
}

#[test]
fn every_alert_has_a_runbook_and_a_test_case() {
    let rules = read("deploy/prometheus/quorate.rules.yml");
    let runbooks = read("docs/health.md");
    let cases = read("deploy/prometheus/quorate.test.yml");
    let alerts: BTreeSet<&str> = rules.split("- alert: ").skip(1).filter_map(|rest| rest.lines().next()).collect();
    assert!(alerts.len() > 20, "{alerts:?}");
    for alert in &alerts {
        assert!(
            rules.contains(&format!("runbook: docs/health.md#{}\n", alert.to_lowercase())),
            "{alert} names no runbook"
        );
        assert!(runbooks.contains(&format!("\n### {alert}\n")), "docs/health.md has no section {alert}");
        assert!(cases.contains(&format!("\n  - name: {alert}\n")), "quorate.test.yml has no case {alert}");
    }
    let sections: BTreeSet<&str> = runbooks.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    assert_eq!(sections, alerts, "the sections of docs/health.md must match the alerts");
}

#[test]
#[ignore = "tools"]
fn each_alert_fires_alone_and_not_too_early() {
    let Some(promtool) = programs::installed("promtool") else { return };
    let tested = Command::new(promtool)
        .args(["test", "rules", "quorate.test.yml"])
        .current_dir(repository("deploy/prometheus"))
        .output()
        .unwrap();
    assert!(tested.status.success(), "{}", String::from_utf8_lossy(&tested.stderr));
}

#[test]
#[ignore = "tools"]
fn dashboards_match_the_output_of_their_generator() {
    let Some(node) = programs::installed("node") else { return };
    let folder = tempfile::tempdir().unwrap();
    let made = Command::new(node).arg(repository("deploy/grafana/generate.mjs")).arg(folder.path()).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    for name in DASHBOARDS {
        let made = fs::read_to_string(folder.path().join(format!("{name}.json"))).unwrap();
        assert!(
            made == read(&format!("deploy/grafana/{name}.json")),
            "{name}.json: run `node deploy/grafana/generate.mjs`"
        );
    }
}

/// The allowed fields of each object, limited to those that the dashboards use. Grafana's schema
/// (`dashboard.jsonschema.json` in its foundation SDK) rejects unknown fields, but Grafana itself silently ignores
/// them.
const FIELDS: [(&str, &str); 8] = [
    (
        "",
        "annotations description editable graphTooltip links panels refresh schemaVersion tags templating time timezone title uid",
    ),
    ("/annotations/list", "datasource enable expr iconColor name step titleFormat"),
    ("/links", "asDropdown icon includeVars keepTime tags targetBlank title tooltip type"),
    ("/templating/list", "allValue current datasource definition includeAll label multi name query refresh sort type"),
    ("/panels", "collapsed datasource description fieldConfig gridPos id options panels targets title type"),
    ("/panels/fieldConfig", "defaults overrides"),
    ("/panels/fieldConfig/defaults", "color custom decimals mappings max min thresholds unit"),
    ("/panels/gridPos", "h w x y"),
];

/// Returns all objects at a path, descending into every element of each array.
fn objects<'a>(value: &'a Value, path: &str) -> Vec<&'a Value> {
    path.split('/').skip(1).fold(vec![value], |found, field| {
        let fields = found.into_iter().filter_map(|object| object.get(field));
        fields.flat_map(|field| field.as_array().map_or_else(|| vec![field], |list| list.iter().collect())).collect()
    })
}

#[test]
fn dashboards_are_well_formed() {
    for name in DASHBOARDS {
        let dashboard = dashboard(name);
        for (path, fields) in FIELDS {
            let fields: BTreeSet<&str> = fields.split(' ').collect();
            for object in objects(&dashboard, path) {
                let unknown: Vec<&String> =
                    object.as_object().unwrap().keys().filter(|field| !fields.contains(field.as_str())).collect();
                assert!(unknown.is_empty(), "{name}{path} has fields that Grafana may not know: {unknown:?}");
            }
        }
        let (mut ids, mut covered) = (BTreeSet::new(), BTreeSet::new());
        for panel in list(&dashboard, "panels") {
            let title = text(panel, "title");
            assert!(ids.insert(number(panel, "id")), "{name}: the id of {title} is taken");
            let [x, y, width, height] = ["x", "y", "w", "h"].map(|field| number(&panel["gridPos"], field));
            assert!(x + width <= 24, "{name}: {title} is wider than the page");
            for cell in (0..width * height).map(|cell| (x + cell % width, y + cell / width)) {
                assert!(covered.insert(cell), "{name}: {title} overlaps another panel");
            }
            if panel["type"] != "row" {
                assert!(!text(panel, "description").is_empty(), "{name}: {title} has no description");
                assert!(!list(panel, "targets").is_empty(), "{name}: {title} has no query");
            }
        }
    }
}

/// Queries that are expected to return no data on a healthy cluster: a substring of the query, and the reason.
const EMPTY: [(&str, &str); 14] = [
    ("offset 1w", "the cluster is younger than a week"),
    ("route:quorate_requests:change1w", "the cluster is younger than a week"),
    ("route:quorate_requests:spike1d", "no route has more than a request a second"),
    ("ALERTS{", "no alert fires"),
    ("changes(process_start_time_seconds", "no node was restarted"),
    ("quorate_requests_cut_total", "no credential was revoked during a request"),
    ("quorate_clients_stalled_total", "no client is slow"),
    ("problem=\"overloaded\"", "no node is overloaded"),
    ("quorate_limit_slots_refused_total", "no node counts for too many callers"),
    ("quorate_limit_near_capacity", "no limit has a crowd"),
    ("quorate_limit_shares_recalled_total", "no caller needs what another node holds"),
    ("quorate_raft_checkpoint_seconds", "a rate needs two checkpoints, which takes a minute"),
    ("quorate_certificate_order_failures", "no certificate is ordered"),
    ("quorate_raft_snapshot_seconds", "the log is too short for a snapshot"),
];

/// The example of RFC 7517.
const KEYS: &str = r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"1","x":"MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4","y":"4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}"#;

/// Resources that produce every kind of response that the dashboards distinguish. Port 1 has no listener.
fn resources(upstream: &str) -> String {
    format!(
        r#"
upstreams:
  backend: {{ targets: ["{upstream}"], requests_max: 1000 }}
  sick: {{ targets: ["http://127.0.0.1:1"] }}
issuers:
  corp: {{ issuer: "https://id.example.com", jwks_url: "{upstream}/jwks.json", audiences: [api] }}
  gone: {{ issuer: "https://gone.example.com", jwks_url: "http://127.0.0.1:1/jwks.json", audiences: [api] }}
consumers:
  acme: {{ roles: [reader] }}
limits:
  few: {{ rate: 1/min, per: route }}
  plan: {{ quota: 1000000/month, per: route }}
  tried: {{ rate: 1/min, per: route, mode: shadow }}
  crowded: {{ rate: 1000/s, per: "header:X-Caller", max_subjects: 1 }}
routes:
  guarded: {{ paths: ["/guarded"], upstream: backend }}
  sick: {{ paths: ["/sick"], upstream: sick, authenticate: [none], policies: off }}
  few: {{ paths: ["/few"], upstream: backend, authenticate: [none], policies: off, limits: [few] }}
  crowded: {{ paths: ["/crowded"], upstream: backend, authenticate: [none], policies: off, limits: [tried, crowded, plan] }}
policies:
  readers: |
    permit(principal in Role::"reader", action == Action::"GET", resource == Route::"guarded");
"#
    )
}

/// The queries of a dashboard with variables expanded as Grafana would, selecting all routes, limits and upstreams.
fn queries(name: &str) -> Vec<String> {
    let dashboard = dashboard(name);
    let asked = objects(&dashboard, "/panels/targets").into_iter().chain(objects(&dashboard, "/annotations/list"));
    let mut queries: Vec<String> = asked.map(|asked| text(asked, "expr").to_owned()).collect();
    for variable in objects(&dashboard, "/templating/list") {
        let value = if variable["includeAll"] == true { ".*" } else { "main" };
        queries = queries.iter().map(|query| query.replace(&format!("${}", text(variable, "name")), value)).collect();
    }
    queries.iter().map(|query| query.replace("$__rate_interval", "1m")).collect()
}

/// Adds `bool` to each comparison. The query of an alert that is not firing returns no data. With `bool` it returns 0,
/// which proves that the compared series exist.
fn compared(query: &str) -> String {
    [" == ", " < ", " > "].iter().fold(query.to_owned(), |query, sign| query.replace(sign, &format!("{sign}bool ")))
}

#[test]
#[ignore = "tools"]
fn every_panel_and_rule_query_returns_data_from_a_live_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let backups = folder.path().to_str().unwrap().to_owned();
    https::write(folder.path(), 90);
    let cluster = Cluster::start_changed(3, |node| {
        let files = format!("{backups}/chain.pem:{backups}/key.pem");
        node.environment.push(("QUORATE_BACKUP_FOLDER", backups.clone()));
        node.environment.push(("QUORATE_GATEWAY_TLS_BIND", format!("127.0.0.1:{}", free_port())));
        node.environment.push(("QUORATE_GATEWAY_TLS_CERTIFICATES", files));
    });
    let Some(prometheus) = Prometheus::start(&cluster.nodes) else { return };
    let upstream = Upstream::with(|_| Reply { body: KEYS.into(), ..Reply::default() });
    let resources = resources(&upstream.url());
    cluster.ctl().apply(&resources);
    let key = text(&cluster.ctl().json(["keys", "create", "--consumer", "acme"]), "key").to_owned();

    let mut left: BTreeSet<String> = DASHBOARDS.iter().flat_map(|name| queries(name)).collect();
    let rules = prometheus.rules();
    assert!(left.len() > 80 && rules.len() > 30, "{} queries and {} rules", left.len(), rules.len());
    left.extend(rules.iter().map(|(_, query)| compared(query)));
    for (part, reason) in EMPTY {
        assert!(left.iter().any(|query| query.contains(part)), "unused exception in EMPTY: {reason}");
    }
    let may_be_empty = |query: &String| EMPTY.iter().any(|(part, _)| query.contains(part));

    let mut round = 0;
    eventually_within(std::time::Duration::from_secs(120), "every query returns data", || {
        round += 1;
        for node in &cluster.nodes {
            let client = node.client();
            client.send(get("/guarded").key(&key)).ok();
            client.send(call("POST", "/guarded").key(&key).body("question")).problem(403, "forbidden");
            client.send(get("/guarded")).problem(401, "unauthenticated");
            for other in ["/sick", "/few"] {
                client.send(get(other));
            }
            client.send(call("POST", "/crowded").header("x-caller", &round.to_string()).body("question"));
        }
        cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
        left.retain(|query| prometheus.query(query).is_empty());
        let missing: Vec<&String> = left.iter().filter(|query| !may_be_empty(query)).collect();
        if missing.is_empty() { Ok(()) } else { Err(format!("{missing:#?}")) }
    });
}
