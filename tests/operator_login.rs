//! Operator login through an identity provider: the operator gets a short-lived certificate, with a role derived from
//! the provider's groups.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};
use tests::{
    Cluster, Ctl,
    identity_provider::IdentityProvider,
    json::{Value, find, list, text},
    programs,
};

#[test]
fn an_operator_logs_in_through_an_identity_provider() {
    let Some(provider) = IdentityProvider::start() else { return };
    let cluster = Cluster::start_with(
        3,
        &[
            ("QUORATE_OPERATOR_LOGIN_ISSUER", &provider.issuer()),
            ("QUORATE_OPERATOR_LOGIN_CLIENT_ID", "quoratectl"),
            ("QUORATE_OPERATOR_LOGIN_VIEWERS", "staff"),
            ("QUORATE_OPERATOR_LOGIN_SECURITY", "platform"),
        ],
    );
    // Build the context that an admin distributes: it has no client certificate or key.
    let mut context: toml::Table = toml::from_str(&fs::read_to_string(cluster.ctl().context()).unwrap()).unwrap();
    for secret in ["operator", "certificate", "key", "certificate_pem", "key_pem"] {
        context.remove(secret);
    }
    if let Some(ca) = context.remove("ca") {
        let file = cluster.ctl().context().parent().unwrap().join(ca.as_str().unwrap());
        context.insert("ca_pem".to_owned(), toml::Value::String(fs::read_to_string(file).unwrap()));
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("ada.toml");
    fs::write(&file, toml::to_string(&context).unwrap()).unwrap();

    let mut told = String::new();
    let mut started = Command::new(programs::quoratectl())
        .args(["-o", "json", "--context", file.to_str().unwrap(), "login"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(started.stderr.take().unwrap());
    while !told.contains("the code ") {
        assert!(lines.read_line(&mut told).unwrap() > 0, "{told}");
    }
    provider.approve(told.split("the code ").nth(1).unwrap().trim());
    let done = started.wait_with_output().unwrap();
    let done: Value = serde_json::from_slice(&done.stdout).unwrap_or_else(|error| panic!("{error}: {done:?}"));
    assert_eq!((text(&done, "operator"), text(&done, "role")), ("ada@example.com", "security"), "{done}");

    // As for any other operator, the role is enforced, the audit log records the name, and revocation ends access.
    let ada = Ctl::new(&file);
    ada.apply("consumers: { acme: {} }");
    assert_eq!(ada.run_json(["operators", "create", "eve", "--role", "viewer"]).code, 4);
    let audit = cluster.ctl().json(["audit", "--actor", "ada@example.com"]);
    assert!(find(list(&audit, ""), "action", "resources.apply").is_some(), "{audit}");
    cluster.ctl().json(["operators", "revoke", "ada@example.com"]);
    assert_eq!(ada.run_json(["consumers", "list"]).code, 4);
}
