//! A real Express application, which ignores letter case and a final slash. `npm ci --prefix tests/mcp` installs it.

use std::{path::Path, process::Command};
use tests::{Client, Dev, DevOptions, client::get, eventually, process::Process, programs};

const RESOURCES: &str = r#"
upstreams: { app: { targets: ["URL"] } }
routes:
  app: { hosts: [app.test], paths: ["/{*rest}"], upstream: app, authenticate: [anonymous] }
  admin: { hosts: [app.test], paths: ["/admin/{*rest}"], upstream: app }
  customers: { hosts: [app.test], paths: ["/customers/{id}"], upstream: app, authenticate: [none], mask: [{ fields: [card] }] }
policies:
  app: permit(principal is Anonymous, action, resource == Route::"app") unless { context.path == "/reports/payroll" };
"#;

#[test]
#[ignore = "tools"]
fn no_spelling_that_express_serves_escapes_a_guard() {
    let Some(node) = programs::installed("node") else { return };
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("mcp");
    if !folder.join("node_modules").is_dir() {
        return programs::skip("Express is not installed: npm ci --prefix tests/mcp");
    }
    let (logs, mut command) = (tempfile::tempdir().unwrap(), Command::new(node));
    command.arg("express.mjs").current_dir(folder);
    let express = Process::start(command, &logs.path().join("express"));
    let dev = Dev::start_with(DevOptions { arguments: vec!["--nodes".into(), "1".into()], ..DevOptions::default() });
    let url = eventually("Express listens", || {
        express.stdout().strip_suffix('\n').map(str::to_owned).ok_or_else(|| express.tail())
    });
    dev.ctl().apply(&RESOURCES.replace("URL", &url));
    let direct = Client::new(url.trim_start_matches("http://"));
    for path in ["/admin", "/admin/users", "/customers/7", "/reports/payroll"] {
        for spelling in [path.to_owned(), path.to_uppercase(), format!("{path}/"), path.to_uppercase() + "/"] {
            assert!(direct.send(get(&spelling)).text().contains("secret"), "{spelling}");
            let answer = dev.client(1).send(get(&spelling).host("app.test"));
            assert!(!answer.text().contains("secret"), "{spelling}: {answer}");
        }
    }
    dev.client(1).send(get("/About/").host("app.test")).ok();
}
