//! The admin API as JSON over HTTP has the same calls, roles, preconditions and errors as `quoratectl`. It is tested
//! with curl, as in the docs, and with requests that schemathesis generates from the OpenAPI description.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tests::{
    Cluster,
    ctl::Ctl,
    json::{Value, find, list, number, text},
    programs,
};

/// The files of an operator's context.
struct Identity {
    authorities: PathBuf,
    certificate: PathBuf,
    key: PathBuf,
}

impl Identity {
    /// A context either refers to PEM files or embeds the PEM text. Embedded text is written to files in `folder`.
    fn of(ctl: &Ctl, folder: &Path) -> Self {
        let context: toml::Table = fs::read_to_string(ctl.context()).unwrap().parse().unwrap();
        let file = |name: &str| match context.get(name).and_then(toml::Value::as_str) {
            Some(path) => ctl.context().parent().unwrap().join(path),
            None => {
                let path = folder.join(format!("{name}.pem"));
                fs::write(&path, context[&format!("{name}_pem")].as_str().unwrap()).unwrap();
                path
            }
        };
        Self { authorities: file("ca"), certificate: file("certificate"), key: file("key") }
    }
}

struct Api {
    node: String,
    identity: Identity,
}

/// The status code, the content type and the body.
type Reply = (u16, String, Vec<u8>);

impl Api {
    fn curl(&self, path: &str, arguments: &[&str]) -> Reply {
        let identity =
            ["--cert", self.identity.certificate.to_str().unwrap(), "--key", self.identity.key.to_str().unwrap()];
        self.anonymous(path, &[&identity, arguments].concat())
    }

    fn anonymous(&self, path: &str, arguments: &[&str]) -> Reply {
        let ran = Command::new("curl")
            .args(["--silent", "--show-error", "--max-time", "60", "--write-out", "\n%{http_code} %{content_type}"])
            .args([
                "--cacert",
                self.identity.authorities.to_str().unwrap(),
                "--connect-to",
                &format!("::{}", self.node),
            ])
            .args(arguments)
            .arg(format!("https://node.quorate.internal{path}"))
            .output()
            .unwrap();
        assert!(ran.status.success(), "{path}: {}", String::from_utf8_lossy(&ran.stderr));
        let end = ran.stdout.iter().rposition(|byte| *byte == b'\n').unwrap();
        let told = String::from_utf8_lossy(&ran.stdout[end + 1..]).into_owned();
        let (status, kind) = told.split_once(' ').unwrap();
        (status.parse().unwrap(), kind.to_owned(), ran.stdout[..end].to_vec())
    }

    fn get(&self, path: &str) -> Value {
        done(path, self.curl(path, &[]))
    }

    fn post(&self, path: &str, body: &Value) -> Reply {
        self.curl(path, &["--json", &body.to_string()])
    }
}

fn done(path: &str, (status, kind, body): Reply) -> Value {
    assert_eq!((status, kind.as_str()), (200, "application/json"), "{path}: {}", String::from_utf8_lossy(&body));
    serde_json::from_slice(&body).unwrap()
}

fn refused((status, kind, body): Reply, expected: u16, name: &str) -> Value {
    let problem: Value = serde_json::from_slice(&body).unwrap_or_default();
    assert_eq!((status, kind.as_str()), (expected, "application/problem+json"), "{problem}");
    assert_eq!((text(&problem, "type"), number(&problem, "status")), (name, u64::from(expected)), "{problem}");
    problem
}

/// Creates an operator with this role, and writes its context file into `folder`.
fn operator(ctl: &Ctl, folder: &Path, role: &str) -> Ctl {
    let context = folder.join(format!("{role}.toml"));
    ctl.json(["operators", "create", role, "--role", role, "--out", context.to_str().unwrap()]);
    Ctl::new(context)
}

#[test]
#[ignore = "tools"]
fn the_admin_api_is_served_as_json_to_the_same_operators() {
    let Some(_) = programs::installed("curl") else { return };
    let cluster = Cluster::start(1);
    let (ctl, folder) = (cluster.ctl(), tempfile::tempdir().unwrap());
    let api = |ctl: &Ctl, name: &str| {
        let folder = folder.path().join(name);
        fs::create_dir(&folder).unwrap();
        Api { node: cluster.node(1).cluster.clone(), identity: Identity::of(ctl, &folder) }
    };
    let admin = api(&ctl, "first");

    // The API reports the same leader as `quoratectl`, and works over both HTTP/2 and HTTP/1.1.
    let status = admin.get("/v1/cluster/status");
    assert_eq!(number(&status, "leader"), number(&cluster.status(), "leader"));
    done("HTTP/1.1", admin.curl("/v1/cluster/status", &["--http1.1"]));

    let unknown = admin.get("/v1/requests/show?request_id=0123");
    assert!(
        list(&unknown, "requests").is_empty() && number(&unknown["nodes"][0], "complete_since_ms") > 0,
        "{unknown}"
    );
    refused(admin.curl("/v1/requests/list?limit=501", &[]), 422, "invalid");

    // A write is applied before its response, is idempotent per request ID, and fails if `if_revision` is stale.
    let files =
        serde_json::json!({ "files": [{ "name": "a.yaml", "text": "consumers: { acme: { roles: [reader] } }" }] });
    let applied = done("apply", admin.post("/v1/resources/apply", &files));
    assert_eq!(applied["result"]["fence"][0]["state"], "applied", "{applied}");
    let now = number(&admin.get("/v1/cluster/clock"), "wall_ms");
    let write = serde_json::json!({ "request_random": "AAAAAAAAAAAAAAAAAAAAAA==", "request_issued_ms": now });
    let create = serde_json::json!({ "write": write, "consumer": "acme", "name": "ci" });
    let key = done("create", admin.post("/v1/keys/create", &create));
    assert!(text(&key, "key").starts_with("qk_"));
    admin.post("/v1/keys/create", &create);
    let keys = admin.get("/v1/keys/list?consumer=acme");
    assert_eq!(list(&keys, "keys").len(), 1, "{keys}");
    let late = serde_json::json!({ "write": { "if_revision": 1 }, "name": "acme", "enabled": false });
    refused(admin.post("/v1/resources/set-consumer-enabled", &late), 409, "conflict");

    // Files and deletions are applied as one change. A resource that the files define is not deleted.
    let change = serde_json::json!({
        "files": [{ "text": "consumers: { acme: {}, other: {} }" }],
        "delete": [{ "kind": "consumer", "name": "acme" }, { "kind": "route", "name": "never-there" }],
        "describe": true
    });
    let applied = done("apply", admin.post("/v1/resources/apply", &change));
    assert_eq!(list(&applied, "resources").len(), 2, "{applied}");
    let change =
        serde_json::json!({ "files": [{ "text": "{}" }], "delete": [{ "kind": "consumer", "name": "other" }] });
    let applied = done("apply", admin.post("/v1/resources/apply", &change));
    let changes = list(&applied, "changes").iter().map(|change| (text(change, "action"), text(change, "name")));
    assert_eq!(changes.collect::<Vec<_>>(), [("delete", "other")]);

    // Errors are the same as over gRPC, including their hints and source positions.
    let problem =
        refused(admin.post("/v1/keys/create", &serde_json::json!({ "consumer": "missing" })), 404, "not_found");
    assert!(text(&problem, "hint").contains("consumers"), "{problem}");
    let wrong = serde_json::json!({ "files": [{ "name": "b.yaml", "text": "routes: { a: { pathz: [/] } }" }] });
    let problem = refused(admin.post("/v1/resources/apply", &wrong), 422, "invalid");
    let place = find(list(&problem, "places"), "field", "routes.a.pathz").unwrap();
    assert_eq!(text(place, "file"), "b.yaml");
    let problem = refused(admin.post("/v1/keys/create", &serde_json::json!({ "consumr": "acme" })), 400, "malformed");
    assert!(text(&problem, "detail").contains("consumr"), "{problem}");
    refused(admin.curl("/v1/keys/list?limit=many", &[]), 400, "malformed");
    refused(admin.curl("/v1/keys/create", &[]), 405, "method_not_allowed");
    refused(admin.curl("/v1/nothing", &[]), 404, "no_such_path");
    // CSRF protection: a form POST, which a cross-site page can make a browser send, is rejected.
    refused(admin.curl("/v1/ca/rotate", &["--data", "{}"]), 415, "unsupported_media_type");
    // The same request, but its body arrives after the node has decided to reject it.
    let late = ["--header", "Expect: 100-continue", "--expect100-timeout", "0.2", "--data", "{}"];
    refused(admin.curl("/v1/ca/rotate", &late), 415, "unsupported_media_type");

    // A snapshot is returned as raw bytes, and the audit log as newline-delimited JSON.
    let (status, kind, snapshot) = admin.curl("/v1/snapshots/save", &[]);
    assert_eq!((status, kind.as_str()), (200, "application/octet-stream"));
    let file = folder.path().join("snapshot");
    fs::write(&file, snapshot).unwrap();
    ctl.json(["snapshot", "inspect", file.to_str().unwrap()]);
    let (_, kind, audit) = admin.curl("/v1/audit/read", &[]);
    assert_eq!(kind, "application/x-ndjson");
    let lines = String::from_utf8(audit).unwrap();
    let actions: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(actions.iter().any(|entry| text(entry, "action") == "key.create"), "{lines}");

    // Roles and revocation apply as over gRPC. A request without a client certificate gets 401.
    let (viewer, other) = (operator(&ctl, folder.path(), "viewer"), operator(&ctl, folder.path(), "operator"));
    let (viewer, other) = (api(&viewer, "second"), api(&other, "third"));
    viewer.get("/v1/keys/list");
    refused(viewer.post("/v1/keys/create", &create), 403, "not_permitted");
    refused(viewer.curl("/v1/snapshots/save", &[]), 403, "not_permitted");
    refused(viewer.anonymous("/v1/keys/list", &[]), 401, "unauthenticated");
    refused(viewer.anonymous("/openapi.json", &[]), 401, "unauthenticated");
    ctl.json(["operators", "revoke", "viewer"]);
    refused(viewer.curl("/v1/keys/list", &[]), 401, "unauthenticated");

    schemathesis(&other);
}

/// Runs schemathesis, which generates valid and invalid requests from the OpenAPI description.
fn schemathesis(api: &Api) {
    let Some(program) = programs::installed("schemathesis") else { return };
    let ran = Command::new(program)
        .arg("--config-file")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("schemathesis.toml"))
        .args(["run", "--no-color", "--tls-verify", "false", "--request-retries", "5", "--request-cert"])
        .arg(&api.identity.certificate)
        .arg("--request-cert-key")
        .arg(&api.identity.key)
        .arg(format!("https://{}/openapi.json", api.node))
        .current_dir(api.identity.certificate.parent().unwrap())
        .output()
        .unwrap();
    assert!(ran.status.success(), "{}\n{}", String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
}

#[test]
#[ignore = "tools"]
fn a_long_list_is_rejected_before_it_is_decoded() {
    let Some(_) = programs::installed("curl") else { return };
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let api = Api { node: cluster.node(1).cluster.clone(), identity: Identity::of(&cluster.ctl(), folder.path()) };
    let file = folder.path().join("body.json");
    fs::write(&file, format!(r#"{{ "cases": [{}{{}}] }}"#, "{},".repeat(100_000))).unwrap();
    let reply = api.curl("/v1/resources/test-policies", &["--json", &format!("@{}", file.display())]);
    assert!(text(&refused(reply, 413, "too_large"), "detail").starts_with("cases: "));
}

#[test]
#[ignore = "tools"]
fn the_history_tells_what_a_revision_did_to_a_route() {
    let Some(_) = programs::installed("curl") else { return };
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let folder = tempfile::tempdir().unwrap();
    let api = Api { node: cluster.node(1).cluster.clone(), identity: Identity::of(&ctl, folder.path()) };
    let [created, taken, _, mistyped] = [
        r#"consumers: { ann: { roles: [buyer] } }
routes: { orders: { paths: ['/orders/{*rest}'], methods: [GET], respond: {} } }
policies: { buyers: 'permit(principal in Role::"buyer", action, resource == Route::"orders");' }"#,
        "routes: { one: { paths: ['/orders/{id}'], respond: {} } }",
        "routes: { far: { paths: [/far], respond: {} } }",
        "consumers: { ann: { roles: [byer] } }",
    ]
    .map(|file| number(&ctl.apply(file), "revision"));

    let listed = api.get("/v1/history/list?route=orders&brief=true");
    let revisions = Vec::from_iter(list(&listed, "revisions").iter().map(|one| number(one, "revision")));
    assert_eq!(revisions, [mistyped, taken, created]);
    for (revision, field) in [(created, "gains"), (mistyped, "loses")] {
        let compared = api.get(&format!("/v1/history/get?revision={revision}&compare_access=true"));
        assert_eq!(compared["access"][0][field][0], "GET", "{compared}");
    }
}
