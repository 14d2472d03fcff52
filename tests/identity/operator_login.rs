//! Operator login through an identity provider: the operator gets a short-lived certificate, with a role derived from
//! the provider's groups.

use crate::admin::admin_log::wait_for_line;
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::json;

use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::mpsc::{Receiver, sync_channel},
    thread,
    time::{Duration, Instant},
};
use tests::{
    Cluster, Ctl,
    identity_provider::IdentityProvider,
    json::{Value, find, list, text},
    programs,
};

#[test]
#[ignore = "tools"]
fn an_operator_logs_in_through_an_identity_provider() {
    let Some(provider) = IdentityProvider::start() else { return };
    let log = tempfile::NamedTempFile::new().unwrap();
    let cluster = Cluster::start_with(
        1,
        &[
            ("QUORATE_OPERATOR_LOGIN_ISSUER", &provider.issuer()),
            ("QUORATE_OPERATOR_LOGIN_CLIENT_ID", "quoratectl"),
            ("QUORATE_OPERATOR_LOGIN_VIEWERS", "staff"),
            ("QUORATE_OPERATOR_LOGIN_SECURITY", "platform"),
            ("QUORATE_ADMIN_LOG", log.path().to_str().unwrap()),
        ],
    );
    let folder = tempfile::tempdir().unwrap();
    let file = context_without_certificate(&cluster, folder.path());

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

    // The admin log connects the login with the calls that used its certificate.
    let login = wait_for_line(log.path(), &json!({ "method": "Logins.Finish", "operator": "ada@example.com" }));
    assert!(login["outcome"] == "ok" && login["role"] == "security" && login["revision"].is_u64(), "{login}");
    let certificate = text(&login, "certificate_sha256");
    wait_for_line(log.path(), &json!({ "method": "Resources.Apply", "certificate_sha256": certificate }));
}

#[test]
#[ignore = "tools"]
fn a_login_succeeds_at_every_voter() {
    let Some(provider) = IdentityProvider::start() else { return };
    let cluster = start(3, &provider.issuer(), "platform");
    for place in 1..=3 {
        let folder = tempfile::tempdir().unwrap();
        let file = context_without_certificate(&cluster, folder.path());
        let mut context: toml::Table = toml::from_str(&fs::read_to_string(&file).unwrap()).unwrap();
        context["endpoints"] = vec![cluster.node(place).cluster.clone()].into();
        fs::write(&file, context.to_string()).unwrap();
        let told = log_in(&provider, &file);
        assert_eq!(Ctl::new(&file).run_json(["consumers", "list"]).code, 0, "node {place}: {told}");
    }
}

#[test]
fn a_login_outlasts_a_rejected_scope_a_fault_and_a_request_to_slow_down() {
    let begun = r#"{"device_code":"d","user_code":"u","verification_uri":"v","expires_in":60,"interval":0}"#;
    let (issuer, requests) = scripted_provider(vec![
        (400, r#"{"error":"invalid_scope"}"#),
        (200, begun),
        (503, r#"{"error":"temporarily_unavailable"}"#),
        (400, r#"{"error":"slow_down"}"#),
        (400, r#"{"error":"access_denied"}"#),
        (401, r#"{"error":"invalid_client"}"#),
    ]);
    let cluster = Cluster::start_with(
        1,
        &[
            ("QUORATE_OPERATOR_LOGIN_ISSUER", &issuer),
            ("QUORATE_OPERATOR_LOGIN_CLIENT_ID", "quoratectl"),
            ("QUORATE_OPERATOR_LOGIN_VIEWERS", "staff"),
        ],
    );
    let folder = tempfile::tempdir().unwrap();
    let file = context_without_certificate(&cluster, folder.path());
    for error in ["access_denied", "invalid_client"] {
        let done = Command::new(programs::quoratectl()).arg("--context").arg(&file).arg("login").output().unwrap();
        assert!(String::from_utf8_lossy(&done.stderr).contains(error), "{done:?}");
        assert_eq!(done.status.code(), Some(4));
    }
    let requests: Vec<_> = requests.try_iter().collect();
    assert_eq!(requests[0].1, "client_id=quoratectl&scope=openid%20email%20groups");
    assert_eq!(requests[1].1, "client_id=quoratectl&scope=openid%20email");
    assert!(requests[4].0 - requests[3].0 >= Duration::from_secs(5), "{requests:?}");
}

#[test]
#[ignore = "tools"]
fn an_operator_is_its_subject_whatever_its_address() {
    let Some(provider) = IdentityProvider::start() else { return };
    let cluster = start(1, &provider.issuer(), "platform");
    let (admin, folder) = (cluster.ctl(), tempfile::tempdir().unwrap());
    let file = context_without_certificate(&cluster, folder.path());
    let log_in_as = |subject: &str, mailbox: &str| {
        provider.set_user(&format!("sub={subject}&email={mailbox}@example.com&email_verified=true"));
        log_in(&provider, &file)
    };
    let expect = |told: String, words: &str| assert!(told.contains(words), "{words}: {told}");
    expect(log_in_as("1", "ada"), "Logged in as ada@example.com");
    expect(log_in_as("1", "lovelace"), "Logged in as ada@example.com");
    expect(log_in_as("2", "ada"), "quoratectl operators release ada@example.com");
    admin.json(["operators", "revoke", "ada@example.com", "--yes"]);
    expect(log_in_as("1", "again"), "the access of this user was revoked");

    admin.json(["operators", "release", "ada@example.com", "--yes"]);
    expect(log_in_as("1", "ada"), "the access of this user was revoked");
    expect(log_in_as("2", "ada"), "Logged in as ada@example.com");
    let first = admin.run_json(["operators", "release", "admin", "--yes"]).refused(1);
    assert_eq!(text(&first, "type"), "operator_in_use");
}

#[test]
#[ignore = "tools"]
fn a_rejected_login_names_the_missing_mark_or_the_groups_that_arrived() {
    let Some(provider) = IdentityProvider::start() else { return };
    let (cluster, folder) = (start(1, &provider.issuer(), "/platform"), tempfile::tempdir().unwrap());
    let file = context_without_certificate(&cluster, folder.path());
    let told = log_in(&provider, &file);
    assert!(told.contains(r#"claim "groups" lists "staff, platform""#), "{told}");
    provider.set_user("sub=1&email=ada@example.com");
    let told = log_in(&provider, &file);
    assert!(told.contains("operator_login.trust_addresses"), "{told}");
}

#[test]
fn a_login_uses_pkce_if_the_provider_requires_it_and_shows_its_explanation() {
    let begun = r#"{"device_code":"d","user_code":"u","verification_uri":"v","expires_in":60,"interval":0}"#;
    let (issuer, requests) = scripted_provider(vec![
        (400, r#"{"error":"invalid_request","error_description":"a challenge is required"}"#),
        (400, r#"{"error":"invalid_scope"}"#),
        (200, begun),
        (400, r#"{"error":"access_denied","error_description":"the user has declined"}"#),
        (400, r#"{"error":"unauthorized_client","error_description":"the flow is off"}"#),
    ]);
    let (cluster, folder) = (start(1, &issuer, "platform"), tempfile::tempdir().unwrap());
    let file = context_without_certificate(&cluster, folder.path());
    for explanation in ["the user has declined", "the flow is off"] {
        let done = Command::new(programs::quoratectl()).arg("--context").arg(&file).arg("login").output().unwrap();
        let told = String::from_utf8_lossy(&done.stderr);
        assert!(told.contains(explanation) && !told.contains("operator_login."), "{told}");
    }
    let forms: Vec<String> =
        requests.try_iter().map(|(_, form)| form.replace("%2D", "-").replace("%5F", "_")).collect();
    let (poll, verifier) = forms[3].split_once("&code_verifier=").unwrap();
    let challenge = URL_SAFE_NO_PAD.encode(digest(&SHA256, verifier.as_bytes()));
    assert!(poll.contains("&device_code=d&") && verifier.len() == 43, "{forms:?}");
    assert!(forms[2].ends_with(&format!("&code_challenge={challenge}&code_challenge_method=S256")), "{forms:?}");
}

/// A cluster whose admins are in this group of the provider.
fn start(nodes: usize, issuer: &str, admins: &str) -> Cluster {
    let settings = [
        ("QUORATE_OPERATOR_LOGIN_ISSUER", issuer),
        ("QUORATE_OPERATOR_LOGIN_CLIENT_ID", "quoratectl"),
        ("QUORATE_OPERATOR_LOGIN_ADMINS", admins),
    ];
    Cluster::start_with(nodes, &settings)
}

/// Runs `login`, approves its code, and returns all that it has printed.
fn log_in(provider: &IdentityProvider, context: &Path) -> String {
    let mut login = Command::new(programs::quoratectl());
    login.arg("--context").arg(context).arg("login").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut login = login.spawn().unwrap();
    let (mut lines, mut told) = (BufReader::new(login.stderr.take().unwrap()), String::new());
    while !told.contains("the code ") {
        assert!(lines.read_line(&mut told).unwrap() > 0, "{told}");
    }
    provider.approve(told.split("the code ").nth(1).unwrap().trim());
    lines.read_to_string(&mut told).unwrap();
    told + &String::from_utf8_lossy(&login.wait_with_output().unwrap().stdout)
}

/// A provider that responds to each form with the next status and body. Returns its issuer, and the forms with their
/// arrival times.
fn scripted_provider(script: Vec<(u16, &'static str)>) -> (String, Receiver<(Instant, String)>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let issuer = format!("http://{}", listener.local_addr().unwrap());
    let discovery = serde_json::json!({
        "issuer": issuer,
        "device_authorization_endpoint": format!("{issuer}/device"),
        "token_endpoint": format!("{issuer}/token"),
    })
    .to_string();
    let (send, requests) = sync_channel(script.len());
    thread::spawn(move || {
        let mut script = script.into_iter().peekable();
        while script.peek().is_some() {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let head: Vec<_> =
                (&mut stream).lines().map_while(|line| line.ok().filter(|line| !line.is_empty())).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut form = String::new();
            (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut form).unwrap();
            let (status, body) = if form.is_empty() {
                (200, discovery.as_str())
            } else {
                send.send((Instant::now(), form)).unwrap();
                script.next().unwrap()
            };
            write!(stream.get_mut(), "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
        }
    });
    (issuer, requests)
}

/// Writes the context that an admin distributes: it has no client certificate or key.
pub fn context_without_certificate(cluster: &Cluster, folder: &Path) -> PathBuf {
    let mut context: toml::Table = toml::from_str(&fs::read_to_string(cluster.ctl().context()).unwrap()).unwrap();
    for secret in ["operator", "certificate", "key", "certificate_pem", "key_pem"] {
        context.remove(secret);
    }
    if let Some(ca) = context.remove("ca") {
        let file = cluster.ctl().context().parent().unwrap().join(ca.as_str().unwrap());
        context.insert("ca_pem".to_owned(), toml::Value::String(fs::read_to_string(file).unwrap()));
    }
    let file = folder.join("ada.toml");
    fs::write(&file, toml::to_string(&context).unwrap()).unwrap();
    file
}
