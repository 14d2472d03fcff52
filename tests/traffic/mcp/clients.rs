//! The official MCP clients, against real servers and a real identity provider. `npm ci --prefix tests/mcp` installs
//! those that run on Node.js.

use serde_json::{Value, json};
use std::{path::Path, process::Command};
use tests::{Dev, eventually, process::Process, programs};

/// `/sessions` leads to two instances of the reference server, and `/current` to a server of the current revision.
/// A client gets the scope `weather` with a second login, as another user, in the middle of its session.
const RESOURCES: &str = r#"
issuers: { corp: { issuer: "ISSUER", audiences: ["GATEWAY/sessions", "GATEWAY/current"] } }
upstreams:
  sessions: { targets: TARGETS, balance: round-robin }
  current: { targets: ["CURRENT"] }
limits: { echoes: { quota: 3/month, per: consumer } }
policies:
  tools: permit(principal is Subject, action, resource) when { context.scopes.contains("tools") };
  weather: forbid(principal, action, resource) when { [Route::"sessions-weather", Route::"current-weather"].contains(resource) && !context.scopes.contains("weather") };
routes:
"#;
const ROUTES: &str = r#"
  NAME:
    { paths: [/NAME], upstream: NAME, rewrite: { path: /mcp }, authenticate: ["token:corp"],
      mcp: { resource: "GATEWAY/NAME", scopes: [tools] }, mask: [{ find: [email] }] }
  NAME-echo:
    { paths: [/NAME], upstream: NAME, rewrite: { path: /mcp }, authenticate: ["token:corp"],
      mcp: { tools: [echo] }, limits: [echoes], mask: [{ find: [email] }] }
  NAME-weather:
    { paths: [/NAME], upstream: NAME, rewrite: { path: /mcp }, authenticate: ["token:corp"],
      mcp: { tools: [get-structured-content], scopes: [tools, weather] }, mask: [{ fields: ["**.humidity"] }] }
"#;

#[test]
#[ignore = "tools"]
fn official_clients_log_in_and_spend_the_quota_of_a_tool() {
    let (Some(node), Some(python)) = (programs::installed("node"), programs::python_with("mcp")) else { return };
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("mcp");
    if !folder.join("node_modules").is_dir() {
        return programs::skip("the MCP clients are not installed: npm ci --prefix tests/mcp");
    }
    let logs = tempfile::tempdir().unwrap();
    let start = |program: &Path, arguments: &[&str], log: &str| {
        let mut command = Command::new(program);
        command.args(arguments).current_dir(&folder);
        Process::start(command, &logs.path().join(log))
    };
    let printed = |process: &Process, beginning: &str| {
        eventually("the server listens", || {
            let line = process.stdout().lines().find(|line| line.starts_with(beginning)).map(str::to_owned);
            line.ok_or_else(|| process.tail())
        })
    };
    let (servers, current) = (start(&node, &["servers.mjs"], "servers"), start(&python, &["server.py"], "current"));
    let dev = Dev::start();
    let urls: Value = serde_json::from_str(&printed(&servers, "{")).unwrap();
    let gateway = format!("http://{}", dev.node(2).gateway);
    let resources = [RESOURCES, &ROUTES.replace("NAME", "sessions"), &ROUTES.replace("NAME", "current")].concat();
    let resources = resources.replace("ISSUER", urls["issuer"].as_str().unwrap()).replace("GATEWAY", &gateway);
    dev.ctl().apply(
        &resources.replace("TARGETS", &urls["targets"].to_string()).replace("CURRENT", &printed(&current, "http")),
    );

    let runs = [
        (&python, vec!["client.py"], "sessions", "2025-11-25"),
        (&python, vec!["client.py"], "current", "2026-07-28"),
        (&node, vec!["client.mjs", "current"], "sessions", "2025-11-25"),
        (&node, vec!["client.mjs", "current"], "current", "2026-07-28"),
        (&node, vec!["client.mjs", "previous"], "sessions", "2025-11-25"),
    ];
    // One at a time, so that each has its whole time to exit on a busy machine.
    for (index, (program, arguments, path, revision)) in runs.iter().enumerate() {
        let url = format!("{gateway}/{path}");
        let mut client = start(program, &[arguments.as_slice(), &[url.as_str()]].concat(), &index.to_string());
        assert_eq!(client.exit_code(), Some(0), "{arguments:?} {path}\n{}", client.tail());
        let mut printed: Value = serde_json::from_str(&client.stdout()).unwrap();
        let errors = printed["errors"].take();
        for (place, words) in ["quota", "no route serves this tool"].into_iter().enumerate() {
            assert!(errors[place].as_str().unwrap().contains(words), "{arguments:?} {path}: {errors}");
        }
        let echo = "Echo: to ***";
        let expected = json!({
            "revision": revision, "tools": ["echo", "get-structured-content"], "errors": null,
            "calls": [echo, echo, echo, 429, 403], "humidity": "***",
        });
        assert_eq!(printed, expected, "{arguments:?} {path}");
    }
}
