//! What `quoratectl` shows on a real terminal, and that a pipe gets none of it.

use std::process::Command;
use tests::{Cluster, Ctl, json::text, programs};

/// The output on a terminal of 80 columns, with these variables.
pub fn shown(ctl: &Ctl, variables: &str, line: &str) -> Option<String> {
    let (program, context) = (programs::quoratectl().display(), ctl.context().display());
    let line = format!("stty cols 80 rows 24; {variables} {program} --context {context} {line}");
    let mut command = Command::new(programs::installed("script")?);
    let output =
        command.args(["-qc", &line, "/dev/null"]).env("TERM", "xterm").env_remove("NO_COLOR").output().unwrap();
    Some(String::from_utf8(output.stdout).unwrap().replace("\r\n", "\n"))
}

#[test]
#[ignore = "tools"]
fn tables_fit_a_terminal_and_keep_every_number_and_id_whole() {
    let cluster = Cluster::start(1);
    let (ctl, consumer) = (cluster.ctl(), "a-customer-with-a-long-name@billing.example.com");
    let targets: Vec<String> = (1..=5).map(|n| format!("http://127.0.0.{n}:18443")).collect();
    ctl.apply(&format!(
        "consumers: {{ {consumer}: {{}}, acme: {{}} }}\nupstreams: {{ orders: {{ targets: {targets:?} }} }}\n\
         limits: {{ the-monthly-quota-of-enterprise-customers: {{ quota: 987654321012/month, per: consumer }} }}"
    ));
    let create =
        |consumer| text(&ctl.json(["keys", "create", "--consumer", consumer, "--expires", "9d"]), "id").to_owned();
    let [revoked, second, first] = ["acme", "acme", consumer].map(create);
    ctl.json(["keys", "revoke", &revoked]);
    for (line, words) in [
        ("upstreams list", vec![targets[0].as_str(), targets[4].as_str()]),
        ("limits list", vec!["987654321012/month"]),
        ("cluster status", vec!["ADDRESS", cluster.node(1).cluster.as_str()]),
        ("audit", vec![revoked.as_str()]),
        ("keys list", vec!["expired:", revoked.as_str(), "Valid:", first.as_str(), consumer, second.as_str()]),
    ] {
        let Some(shown) = shown(&ctl, "NO_COLOR=1", &format!("{line} 2>/dev/null")) else { return };
        let tables = shown.split("\nwarning").next().unwrap();
        assert!(tables.lines().all(|line| line.chars().count() <= 80), "{shown}");
        let mut rest = tables.split([' ', ',', '\n']);
        assert!(words.iter().all(|word| rest.any(|found| found == *word)), "in this order: {words:?}\n{shown}");
    }
    let piped = ctl.run(["keys", "list"]).stdout;
    let in_json: Vec<String> =
        ctl.json(["keys", "list"]).as_array().unwrap().iter().map(|key| text(key, "id").to_owned()).collect();
    assert_eq!(Vec::from_iter(piped.lines().skip(1).filter_map(|line| line.split(' ').next())), in_json);
    assert!(piped.lines().any(|line| line.len() > 80), "{piped}");
}

#[test]
#[ignore = "tools"]
fn only_a_colour_terminal_gets_coloured_states_and_diffs() {
    let cluster = Cluster::start(1);
    let (ctl, file) = (cluster.ctl(), cluster.node(1).config().with_file_name("changed.yaml"));
    ctl.apply("consumers: { active: { plan: free } }");
    ctl.key("active");
    std::fs::write(&file, "consumers: { active: { plan: pro } }").unwrap();
    for (line, coloured) in [
        (format!("diff -f {}", file.display()), vec!["\x1b[31m-", "plan: free\x1b[0m\n\x1b[32m+"]),
        ("history".to_owned(), vec!["\x1b[32m+", "plan: free\x1b[0m"]),
        // The state is green, and the consumer with the same name is not.
        ("keys list".to_owned(), vec!["  active    \x1b[38;5;2mactive"]),
        ("cluster health".to_owned(), vec!["mThe cluster is "]),
    ] {
        let Some(text) = shown(&ctl, "", &line) else { return };
        assert!(coloured.iter().all(|part| text.contains(part)), "{text:?}");
        for (variables, rest) in [("NO_COLOR=1", ""), ("TERM=dumb", ""), ("", "| cat"), ("", "-o json")] {
            let text = shown(&ctl, variables, &format!("{line} {rest}")).unwrap();
            assert!(!text.contains('\x1b') && !text.is_empty(), "{variables} {rest}: {text:?}");
        }
    }
}

#[test]
fn a_near_miss_names_the_command_and_exits_with_2() {
    let ran = Ctl::new("none.toml").run(["status"]);
    assert!(
        ran.code == 2 && ran.stderr.contains("`quoratectl cluster status`") && !ran.stderr.contains("teams"),
        "{ran}"
    );
    assert_eq!(Ctl::new("none.toml").run_json(["get", "routes"]).refused(2)["hint"], "try `quoratectl routes list`");
}
