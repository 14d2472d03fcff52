//! The web application firewall: how rules block, report and exclude attacks, and what the logs and metrics show.

use crate::{docs::tours, shared};
use rustix::process::Signal;
use std::{fs, path::Path};
use tests::{
    Answer, Dev, DevOptions, Upstream,
    client::{call, get},
    eventually,
    json::Value,
    process::signal,
    programs,
    upstream::Reply,
};

/// A minimal rule set in the style of the Core Rule Set: one detection rule and the score threshold.
const RULES: &str = r#"
SecRule ARGS "@detectSQLi" \
    "id:942100,phase:2,block,t:none,t:urlDecodeUni,msg:'SQL injection',tag:'attack-sqli',\
    setvar:'tx.blocking_inbound_anomaly_score=+5'"
SecRule TX:blocking_inbound_anomaly_score "@ge 5" "id:949110,phase:2,deny,t:none,msg:'Score exceeded'"
"#;

/// The Core Rule Set files that the documentation's tours need: initialization, protocol enforcement (IP addresses as
/// hosts), SQL injection, and anomaly score evaluation.
const TOUR_FILES: [&str; 4] = [
    "rules/REQUEST-901-INITIALIZATION.conf",
    "rules/REQUEST-920-PROTOCOL-ENFORCEMENT.conf",
    "rules/REQUEST-942-APPLICATION-ATTACK-SQLI.conf",
    "rules/REQUEST-949-BLOCKING-EVALUATION.conf",
];

const ATTACK: &str = "1' OR '1'='1";

fn resources(upstream: &Upstream) -> String {
    format!(
        r#"
upstreams: {{ searched: {{ targets: ["{}"] }} }}
schemas: {{ searched: {{ type: object }} }}
routes:
  blocked: {{ paths: ["/blocked"], upstream: searched, authenticate: [none], validate: {{ body: searched, mode: report }}, firewall: {{ paranoia: 1 }} }}
  reported: {{ paths: ["/reported"], upstream: searched, authenticate: [none], firewall: {{ mode: report }} }}
  excluded:
    paths: ["/excluded"]
    upstream: searched
    authenticate: [none]
    firewall: {{ exclude: [{{ rules: [942100], targets: ["ARGS:note"] }}] }}
"#,
        upstream.url()
    )
}

fn start_with_rules(folder: &Path) -> Dev {
    let arguments = ["--firewall-rules", folder.to_str().unwrap()].map(str::to_owned).into();
    Dev::start_with(DevOptions { arguments, ..DevOptions::default() })
}

#[test]
#[ignore = "tools"]
fn the_tours_of_the_features_work_as_described() {
    let Some(installed) = programs::core_rule_set() else { return };
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("rules")).unwrap();
    for file in TOUR_FILES {
        fs::copy(installed.join(file), folder.path().join(file)).unwrap();
    }
    tours::type_all(&start_with_rules(folder.path()));
}

#[test]
fn attacks_do_not_reach_the_upstream() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("rules")).unwrap();
    fs::write(folder.path().join("rules/first.conf"), RULES).unwrap();
    let dev = start_with_rules(folder.path());

    // SIGHUP reloads the rules without a restart.
    let rules = |check: &dyn Fn(&Value) -> bool| {
        signal(dev.node(1).pid, Signal::HUP);
        eventually("the rules have been read again", || {
            let nodes = dev.ctl().json(["firewall", "rules"]);
            if check(&nodes[0]) { Ok(nodes[0].clone()) } else { Err(nodes.to_string()) }
        })
    };
    let full = dev.ctl().json(["firewall", "rules"])[0].clone();
    fs::remove_dir_all(folder.path().join("rules")).unwrap();
    fs::create_dir(folder.path().join("rules")).unwrap();
    let file = folder.path().join("rules/REQUEST-942.conf");
    fs::write(&file, RULES).unwrap();
    let first = rules(&|node| node["digest"] != full["digest"]);
    assert!(first["rules"].as_u64() >= Some(2) && first.get("problem").is_none(), "{first}");
    let upstream = Upstream::with(|seen| Reply { body: seen.body.clone(), ..Reply::default() });
    dev.ctl().apply(&resources(&upstream));

    let attack = "q=1%27%20OR%20%271%27=%271";
    let refused = dev.client(1).send(get(&format!("/blocked?{attack}")));
    refused.problem(403, "forbidden");
    assert!(
        !refused.text().contains("942100") && !refused.text().contains("SQL"),
        "the response reveals the rule: {refused}"
    );
    let post = |path: &str, body: &str| -> Answer {
        dev.client(1).send(call("POST", path).header("content-type", "application/json").body(body.to_owned()))
    };
    // Small requests are inspected on the worker that received them, large ones on a separate thread.
    for padding in [0, 40_000] {
        let padding = " ".repeat(padding);
        post("/blocked", &format!(r#"{{"note": "{ATTACK}"{padding}}}"#)).problem(403, "forbidden");
        let good = format!(r#"{{"note" :"it's \u00e9"{padding}}}"#);
        assert_eq!(post("/blocked", &good).ok().text(), good);
        post("/blocked", &format!(r#"{{"note": "unread"{padding}"#)).problem(403, "forbidden");
    }
    post("/blocked", &" ".repeat((1 << 20) + 1)).problem(413, "request-too-large");
    let good = get("/blocked?q=it's+all+right");
    dev.client(1).send(good).ok();
    let reached = |path: &str| upstream.seen().iter().filter(|seen| seen.target.starts_with(path)).count();
    assert_eq!(reached("/blocked"), 3);

    let attacked = |path: &str, name: &str| post(path, &format!(r#"{{"{name}": "{ATTACK}"}}"#));
    dev.client(1).send(get(&format!("/reported?{attack}"))).ok();
    dev.client(1).send(get(&format!("/excluded?{}", attack.replace('q', "note")))).ok();
    attacked("/excluded", "note").problem(403, "forbidden");

    let attackers = "suspensions: { attackers: { after: 5/min, of: [firewall], per: ip, for: 10min } }";
    dev.ctl().apply(attackers);
    let from = |client: &str, target: &str| dev.client(1).send(get(target).header("x-forwarded-for", client));
    eventually("a repeated attacker is suspended", || match from("192.0.2.1", &format!("/blocked?{attack}")).status {
        429 => Ok(()),
        status => Err(status),
    });
    from("192.0.2.1", "/blocked?q=good").problem(429, "suspended");
    from("192.0.2.2", "/blocked?q=good").ok();

    let log = dev.node(1).data_dir.join("../access.log");
    eventually("the log says what was found", || {
        let lines = fs::read_to_string(&log).unwrap_or_default();
        let found = r#""firewall":{"denied":true,"score":5,"rules":[{"id":942100,"matched":"ARGS:q"},{"id":949110}]}"#;
        let of = |route: &str, status: u16| {
            let marks = [format!("\"route\":\"{route}\""), format!("\"status\":{status}"), found.to_owned()];
            lines.lines().any(|line| marks.iter().all(|mark| line.contains(mark)))
        };
        assert!(!lines.contains("OR '1'"), "the log contains the attack payload: {lines}");
        if of("blocked", 403) && of("reported", 200) { Ok(()) } else { Err(lines) }
    });
    // If the new rules are invalid, the old ones stay in use and the error is reported to the operator.
    fs::write(&file, "this is no rule").unwrap();
    let broken = rules(&|node| node.get("problem").is_some());
    assert!(
        broken["digest"] == first["digest"] && broken["problem"].to_string().contains("REQUEST-942.conf"),
        "{broken}"
    );
    from("192.0.2.3", &format!("/blocked?{attack}")).problem(403, "forbidden");
    fs::write(&file, RULES.replace("@detectSQLi", "@streq nonsense")).unwrap();
    let mended = rules(&|node| node.get("problem").is_none());
    assert_ne!(mended["digest"], first["digest"]);
    from("192.0.2.3", &format!("/blocked?{attack}")).ok();
    from("192.0.2.3", "/blocked?q=nonsense").problem(403, "forbidden");

    eventually("the metrics count the reported attack", || {
        let metrics = dev.ops(1).send(get("/metrics")).ok().text();
        let counted = r#"quorate_firewall_denied_total{route="reported",mode="report",reason="firewall"} 1"#;
        let has_rules = metrics.lines().any(|line| line.starts_with("quorate_firewall_rules{digest="));
        if metrics.contains(counted) && has_rules { Ok(()) } else { Err(metrics) }
    });
}

#[test]
#[ignore = "tools"]
fn api_traffic_passes_the_stock_rules_and_is_inspected() {
    let Some(rules) = programs::core_rule_set() else { return };
    let arguments = ["--nodes", "1", "--firewall-rules", rules.to_str().unwrap()].map(str::to_owned).into();
    let dev = Dev::start_with(DevOptions { arguments, ..DevOptions::default() });
    let upstream = Upstream::with(|seen| Reply { body: seen.body.clone(), ..Reply::default() });
    dev.ctl().apply(&resources(&upstream));
    let put = |rows: usize, last: &str| {
        let rows: String = (0..rows).map(|row| format!(r#"{{"name":"Item {row}"}},"#)).collect();
        let body = format!(r#"[{rows}{{"name":"{last}"}}]"#);
        dev.client(1).send(call("PUT", "/excluded").header("content-type", "application/vnd.api+json").body(body))
    };
    assert!(put(1_200, "Lamp").ok().text().ends_with(r#"{"name":"Lamp"}]"#));
    put(1_200, ATTACK).problem(403, "forbidden");
    let too_many = put(20_000, ATTACK).problem(413, "request-too-large");
    assert!(too_many["detail"].to_string().contains("send fewer"), "{too_many}");
    dev.client(1).send(call("DELETE", "/blocked")).ok();
    dev.client(1).http2().send(call("POST", "/excluded")).ok();
    assert_eq!(upstream.seen().len(), 3);
}

#[test]
fn a_route_with_a_firewall_needs_rules() {
    let upstream = Upstream::with(|_| Reply::default());
    let refused = shared::ctl().run_file("apply", &resources(&upstream), &[]);
    assert!(refused.code == 1 && refused.to_string().contains("gateway.firewall_rules"), "{refused}");
}
