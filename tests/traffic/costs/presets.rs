//! The cost presets and the documented recipes, with the providers' own SDKs as clients.

use std::{path::Path, process::Command};
use tests::{
    Cluster, eventually,
    json::{Value, text},
    process::Process,
    programs,
};

const PRESETS: [&str; 3] = ["openai", "anthropic", "gemini"];

/// Two routes for each API: one with its preset, and one with its recipe from the documentation.
fn resources(port: u16) -> String {
    let page = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/costs.md")).unwrap();
    let routes = PRESETS.map(|api| {
        let recipe = page.split_once(&format!("    # {api}\n")).unwrap().1.split_once("\n\n").unwrap().0;
        let common =
            "upstream: llm\n    policies: off\n    key_headers: [x-api-key, x-goog-api-key, 'Authorization: Bearer']";
        format!(
            "  {api}:
    paths: ['/{api}/{{*rest}}']
    {common}
    limits: [tokens, money]
    cost:
      - {{ limit: tokens, preset: {api}, default_max_tokens: 2000 }}
      - {{ limit: money, preset: {api}, prices: {{ m: [100, 10, 1, 20], big: [1000, 100] }} }}
  {api}-terms:
    paths: ['/{api}-terms/{{*rest}}']
    {common}
    limits: [tokens]
{recipe}
"
        )
    });
    format!(
        "defaults: {{ allowance_wait: 10s }}
upstreams: {{ llm: {{ targets: ['http://127.0.0.1:{port}'] }} }}
consumers: {{ acme: {{}} }}
limits:
  tokens: {{ quota: 500000/month, per: consumer }}
  money: {{ quota: 100000000/month, per: consumer }}
routes:
{}",
        routes.concat()
    )
}

#[test]
#[ignore = "tools"]
fn calls_of_the_providers_sdks_are_charged_what_they_used() {
    let Some(python) = programs::python_with("openai, anthropic, google.genai") else { return };
    let script = |arguments: &[&str]| {
        let mut command = Command::new(&python);
        // The SDKs take addresses, proxies and credentials from the environment.
        command
            .env_clear()
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("suites/language_models.py"))
            .args(arguments);
        command
    };
    let folder = tempfile::tempdir().unwrap();
    let server = Process::start(script(&["serve"]), &folder.path().join("server"));
    let port: u16 = eventually("the server listens", || server.stdout().trim().parse());
    let cluster = Cluster::start(1);
    let (ctl, node) = (cluster.ctl(), cluster.node(1));
    ctl.apply(&resources(port));
    let created = ctl.json(["keys", "create", "--consumer", "acme"]);
    let key = text(&created, "key");

    let exported = ctl.run(["export"]).stdout;
    assert!(exported.contains("preset: gemini") && exported.contains("default_max_tokens: 2000"), "{exported}");
    for file in [exported, resources(port)] {
        assert_eq!(ctl.run_file("diff", &file, &[]).done()["changes"].as_array().unwrap().len(), 0);
    }
    let explained = ctl.json(["explain", "--key", key, "POST", "http://localhost/anthropic/v1/messages"]);
    assert!(explained["allowed"] == true && explained["limits"][1]["limit"] == "money", "{explained}");

    let output = script(&["call", &node.gateway, key, &port.to_string()]).output().unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), server.tail());
    let expected: Value = serde_json::from_slice(&output.stdout).unwrap();
    for (path, cost) in expected.as_object().unwrap() {
        let is_of_call = |line: &Value| text(line, "path").starts_with(path);
        let line = eventually("the call is logged", || node.access_log().into_iter().find(is_of_call).ok_or(path));
        assert_eq!(line["cost"].as_object().cloned().unwrap_or_default(), *cost.as_object().unwrap(), "{line}");
    }
}
