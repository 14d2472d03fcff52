//! A backup of 0.14.0 whose resources rely on that release's lenient defaults. It opens and serves, its operator is told
//! what to correct, and the upgrade cannot be finalized before that.

use super::archive::{Archive, finalize, releases, tar};
use std::{fs, path::PathBuf};
use tests::{
    Cluster,
    client::get,
    cluster::quorate,
    json::{json, list, text},
    token::hs256,
};

const SECRET: &str = "a shared secret of more than thirty-two bytes";

/// Port 1 has no listener, so a request that is admitted gets 503.
const RESOURCES: &str = r#"
upstreams:
  site: { targets: ["http://127.0.0.1:1"] }
issuers:
  corp: { issuer: corp, audiences: [orders], shared_secret: "secret:signing", consumer: email, any_lifetime: true }
  partner: { issuer: partner, audiences: [inbox], shared_secret: "secret:signing" }
consumers:
  ann@example.com: { roles: [reader] }
  exchange: { certificates: ["dns:exchange.example"] }
  staging: { env: staging }
  trial: { expires: "2020-01-31" }
routes:
  site: { paths: ["/{*rest}"], upstream: site, authenticate: [none] }
  admin: { paths: ["/admin/*"], upstream: site, policies: off }
  live: { paths: [/live], upstream: site, policies: off, attributes: { env: prod } }
  orders: { paths: [/orders], upstream: site, authenticate: [token] }
policies:
  readers: permit(principal in Role::"reader", action, resource == Route::"orders");
  banned: forbid(principal == Subject::"mallory", action, resource == Route::"orders");
"#;

/// The fields that must be corrected, each with its text and the correction.
const STEPS: [(&str, &str, &str); 4] = [
    ("routes.admin.paths[0]", "/admin/*", "/admin/{*rest}"),
    ("routes.orders.authenticate", "[token]", "['token:corp']"),
    ("policies.banned", r#"Subject::"mallory""#, r#"Subject::"corp/mallory""#),
    ("consumers.trial", "expires:", "trial_end:"),
];

fn backup() -> PathBuf {
    releases().join("lenient/1eb7e79.tar.xz")
}

#[test]
#[ignore = "by-hand: writes a file of the repository, with the programs of 1eb7e79"]
fn write_the_lenient_backup() {
    assert!(!backup().exists(), "it is frozen already");
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let ctl = cluster.ctl();
    ctl.run_with_input(["-o", "json", "secrets", "set", "signing"], SECRET).done();
    ctl.apply(RESOURCES);
    let facts = json!({ "staging": ctl.key("staging"), "export": ctl.run(["export"]).stdout });
    ctl.json(["snapshot", "save", folder.path().join("backup.quorate").to_str().unwrap()]);
    fs::write(folder.path().join("facts.json"), facts.to_string()).unwrap();
    tar(&["--xz", "-c", "backup.quorate", "facts.json"], folder.path(), &backup());
}

#[test]
#[ignore = "tools"]
fn check_names_the_errors_in_the_export_of_an_older_release() {
    let Some(archive) = Archive::unpack(&backup()) else { return };
    let file = archive.path("export.yaml");
    fs::write(&file, text(&archive.facts, "export")).unwrap();
    let ran = quorate(&["check", "--upgrade", file.to_str().unwrap()]);
    assert_eq!(ran.code, 1, "{ran}");
    let errors = Vec::from_iter(ran.stdout.lines().filter(|line| line.starts_with("error: "))).join("\n");
    for (field, ..) in STEPS {
        assert!(errors.contains(field), "{field}: {ran}");
    }
    assert!(!ran.stdout.contains("routes.site"), "{ran}");
}

#[test]
#[ignore = "tools"]
fn lenient_resources_serve_safely_and_block_only_the_end_of_the_upgrade() {
    let Some(archive) = Archive::unpack(&backup()) else { return };
    let (node, ctl) = archive.restore(&[]);
    // A backup lacks the key that decrypts its secrets.
    ctl.run_with_input(["-o", "json", "secrets", "set", "signing"], SECRET).done();
    let status = |call| node.client().send(call).status;
    let assert_admitted = |call| node.client().send(call).problem(503, "upstream-unavailable");
    let token = |mark: &str| {
        let claims = format!(r#"{{"iss":"corp","aud":"orders","sub":"7","email":"ann@example.com"{mark}}}"#);
        get("/orders").bearer(&hs256(SECRET, claims))
    };
    assert_eq!(status(get("/admin/7")), 403);
    assert_eq!(status(get("/live").key(text(&archive.facts, "staging"))), 403);
    assert_admitted(get("/news"));
    // The restore has raised the level, from which an address counts only if it is verified.
    assert_eq!(status(token("")), 403);
    assert_admitted(token(r#","email_verified":true"#));

    let problems = || {
        let health: serde_json::Value = ctl.run_json(["cluster", "health"]).stdout.parse().unwrap();
        let ours = list(&health, "problems").iter().filter(|one| one["code"] == "protection_ineffective");
        ours.map(|one| text(one, "message")).collect::<Vec<_>>().join("\n")
    };
    let mut file =
        RESOURCES.replace("routes:\n", "routes:\n  ping: { paths: [/ping], upstream: site, policies: off }\n");
    for (field, written, corrected) in STEPS {
        ctl.apply(&file);
        let refusal = ctl.run(["cluster", "finalize-upgrade", "--yes"]);
        assert!(refusal.code == 1 && refusal.stderr.contains(field), "{field}: {refusal}");
        assert!(problems().contains(field), "{field}: {}", problems());
        file = file.replace(written, corrected);
    }
    ctl.apply(&file);
    assert_eq!(problems(), "");

    finalize(&ctl);
}
