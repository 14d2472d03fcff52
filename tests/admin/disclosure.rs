//! What the admin API must not show: other owners to a provisioner, and a pasted credential to any reader. The calls are
//! generated from the protocol's descriptions, so new methods and fields are covered.

use super::sign_ups::{curl, provisioner};
use proto::describe::{FieldDescription, FieldKind, MethodDescription, SERVICES};
use serde_json::json;
use std::path::Path;
use tests::{
    Cluster,
    json::{Value, text},
    programs,
};

const OWN: &str = "own";

/// Each method that has a single response, with its path.
fn methods() -> impl Iterator<Item = (String, &'static MethodDescription)> {
    let segment = |name: &str| {
        let letters = name.chars().map(|one| if one.is_uppercase() { format!("-{one}") } else { one.to_string() });
        letters.collect::<String>().trim_start_matches('-').to_lowercase()
    };
    let all = SERVICES.iter().flat_map(|service| service.methods.iter().map(move |method| (service, method)));
    let unary = all.filter(|(_, method)| !method.method.is_server_streaming());
    unary.map(move |(service, method)| (format!("/{}/{}", segment(service.name), segment(method.name)), method))
}

fn text_fields(method: &MethodDescription) -> impl Iterator<Item = &'static FieldDescription> + use<> {
    method.request.fields.iter().filter(|field| matches!(field.kind, FieldKind::Text))
}

/// Calls a method with `value` in the field `probed`. The fields that say what the call is about get valid values.
fn probe(
    pem: &Path,
    node: &str,
    (path, method): (&str, &MethodDescription),
    probed: &str,
    value: &str,
) -> (u16, String) {
    let is_of_limit = text_fields(method).any(|field| field.name == "subject");
    let values = text_fields(method).filter_map(|field| match field.name {
        name if name == probed => Some((field, value)),
        "name" if is_of_limit => Some((field, "plan")),
        "name" | "consumer" | "subject" => Some((field, OWN)),
        "kind" => Some((field, "consumer")),
        "issuer" => Some((field, "https://id.example")),
        _ => None,
    });
    let (status, reply) = if method.is_safe {
        let query: Vec<String> = values.map(|(field, value)| format!("{}={value}", field.name)).collect();
        curl(pem, node, &format!("{path}?{}", query.join("&")), &Value::Null)
    } else {
        let body =
            values.map(|(field, value)| (field.name, if field.is_repeated { json!([value]) } else { json!(value) }));
        curl(pem, node, path, &body.collect())
    };
    (status, reply.to_string())
}

#[test]
#[ignore = "tools"]
fn no_method_tells_a_provisioner_about_other_owners() {
    let Some(_) = programs::installed("curl") else { return };
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let (admin, node) = (cluster.ctl(), &cluster.node(1).cluster);
    let signup = provisioner(&admin, folder.path());
    let file = "consumers: { merger: { roles: [insider] } }\nlimits: { plan: { quota: 9/day, per: consumer } }";
    admin.run_file("apply", file, &["--owner", "hidden-team"]).done();
    let password = admin.json(["keys", "create", "--consumer", "merger", "--basic-user", "till-7"]);
    let hash = "ab".repeat(32);
    let imported =
        admin.run_with_input(["-o", "json", "keys", "import", "-"], &format!("sha256,consumer\n{hash},merger\n"));
    let (imported, by_hash) = (imported.done(), format!("sha256:{hash}"));
    let hidden =
        ["hidden-team", "merger", "insider", "till-7", text(&password, "id"), imported["ids"][0].as_str().unwrap()];

    let mut admitted = 0;
    for (path, method) in methods() {
        let call = |field: &str, value: &str| probe(folder.path(), node, (&path, method), field, value);
        if call("", "").1.contains("this needs the role") {
            continue;
        }
        admitted += 1;
        signup.run(["consumers", "create", OWN]);
        for field in text_fields(method) {
            for value in ["a", "merger", text(&password, "id"), &by_hash]
                .into_iter()
                .chain((field.name == "basic_user").then_some("till-7"))
            {
                let (_, reply) = call(field.name, value);
                // The provisioner may have stored a probe in its own objects.
                let stored = ["merger", text(&password, "id")];
                let is_own = |secret: &str| secret == value || (reply.contains("\"own\"") && stored.contains(&secret));
                let shown = hidden.iter().find(|secret| reply.contains(**secret) && !is_own(secret));
                assert_eq!(shown, None, "{path} with {}={value}: {reply}", field.name);
            }
        }
    }
    assert!(admitted >= 20, "{admitted}");
    let show = |hash: &str| curl(folder.path(), node, &format!("/keys/show?id=sha256:{hash}"), &Value::Null);
    assert_eq!(show(&hash), show(&"cd".repeat(32)), "another owner's key is like an unknown one");
}

#[test]
#[ignore = "tools"]
fn a_pasted_key_reaches_no_error_log_or_audit_entry() {
    let Some(_) = programs::installed("curl") else { return };
    let (cluster, folder) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let (admin, node) = (cluster.ctl(), cluster.node(1));
    let (pem, context) = (folder.path().to_str().unwrap(), folder.path().join("root.toml"));
    admin.json([
        "operators",
        "create",
        "root",
        "--role",
        "admin",
        "--pem-dir",
        pem,
        "--out",
        context.to_str().unwrap(),
    ]);
    admin.apply("limits: { plan: { quota: 9/day, per: consumer } }\nconsumers: { holder: {} }");
    let created = admin.json(["keys", "create", "--consumer", "holder"]);
    let key = text(&created, "key");
    let secret = key.rsplit('_').next().unwrap();

    for (path, method) in methods().filter(|(_, method)| text_fields(method).next().is_some()) {
        admin.run(["consumers", "create", OWN]);
        for field in text_fields(method) {
            let (_, reply) = probe(folder.path(), &node.cluster, (&path, method), field.name, key);
            assert!(!reply.contains(secret), "{path} with the key in {}: {reply}", field.name);
        }
    }
    for file in ["consumers: { KEY: {} }", "KEY: {}", "routes: { r: { paths: [/r], upstream: KEY } }", "KEY"] {
        let ran = admin.run_file("apply", &file.replace("KEY", key), &[]);
        assert!(ran.code != 0 && !ran.stderr.contains(secret), "{ran}");
    }
    for output in [admin.run(["audit"]), admin.run(["export"]), admin.run(["keys", "list"])] {
        assert!(output.code == 0 && !output.stdout.contains(secret), "{output}");
    }
    assert!(!node.process.as_ref().unwrap().stderr().contains(secret));
}

#[test]
fn the_command_lines_repeat_no_pasted_credential() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.json(["consumers", "create", OWN]);
    let key = ctl.json(["keys", "create", "--consumer", OWN]);
    let password = ctl.json(["keys", "create", "--consumer", OWN, "--basic-user", "ann"]);
    let token = ctl.json(["cluster", "join-token"]);
    let password = password.get("password").unwrap_or(&password["key"]).as_str().unwrap();
    let lines = [
        "X",
        "keys X",
        "keys list --limit X",
        "keys list --state X",
        "consumers get X",
        "certs revoke X",
        "apply -f X",
    ];
    for (pasted, secret) in [(text(&key, "key"), 20..78), (password, 0..26), (text(&token, "token"), 3..46)] {
        for (line, format) in lines.iter().flat_map(|line| [(line, "table"), (line, "json")]) {
            let ran = ctl.run(format!("-o {format} {}", line.replace('X', pasted)).split(' '));
            assert!(ran.code != 0 && !ran.stderr.contains(&pasted[secret.clone()]), "{ran}");
        }
        for arguments in [["join", pasted], ["check", pasted]] {
            let ran = tests::cluster::quorate(&arguments);
            assert!(ran.code != 0 && !ran.stderr.contains(&pasted[secret.clone()]), "{ran}");
        }
    }
    ctl.apply("limits: { plan: { quota: 9/day, per: consumer, plans: { free: { quota: 1/day } } } }");
    for line in ["explain GET /X", "explain X( /", "consumers create planned --set plan=X"] {
        let ran = ctl.run(line.replace('X', text(&key, "key")).split(' '));
        let said = format!("{}{}", ran.stdout, ran.stderr);
        assert!(said.contains("_…") && !said.contains(&text(&key, "key")[20..]), "{ran}");
    }
    for line in ["secrets set orders hunter22", "keys create --consumer own --basic-user bob --password hunter22"] {
        let ran = ctl.run(line.split(' '));
        assert!(ran.code == 2 && !ran.stderr.contains("hunter22"), "{ran}");
    }
}
