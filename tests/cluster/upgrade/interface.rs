//! The public interface as a list of lines, one for each name that a program may rely on. Every line of the last
//! release's list in `releases/interfaces` must still be there, unless the changelog quotes it as a break. Settings
//! appear as flags: a unit test ties their names together.

use super::{
    archive::{frozen, name_to_freeze, new_frozen_file, tar},
    files, root,
};
use std::{collections::BTreeSet, fs, path::Path, process::Command};
use tests::{
    Cluster, Upstream,
    client::get,
    cluster::quorate,
    eventually,
    json::{Value, json, text},
    programs,
};

type Lines = BTreeSet<String>;

/// Other tests compare these with the programs. They cover output that one healthy node does not produce.
const GOLDEN_OUTPUT: &str = "admin-cli/tests/golden";
const METRICS_PAGE: &str = "docs/metrics.md";
/// More levels of resource fields than any resource has.
const DEPTH_MAX: usize = 8;

#[test]
#[ignore = "tools"]
fn the_interface_of_the_last_release_remains() {
    let Some(_) = programs::installed("curl") else { return };
    let (now, changelog) = (interface(&root()), fs::read_to_string(root().join("CHANGELOG.md")).unwrap());
    let is_gone = |line: &&str| !now.contains(*line) && !changelog.contains(&format!("`{line}`"));
    for file in frozen("interfaces") {
        let then = fs::read_to_string(&file).unwrap();
        let gone: Vec<&str> = then.lines().filter(is_gone).collect();
        assert!(gone.is_empty(), "removed or changed since {}: {gone:#?}", file.display());
    }
}

#[test]
#[ignore = "by-hand: writes a file of the repository"]
fn freeze_the_interface() {
    let (file, source) = (new_frozen_file("interfaces", "txt"), tempfile::tempdir().unwrap());
    let packed = source.path().join("source.tar");
    output(Command::new("git").current_dir(root()).args(["archive", "-o"]).arg(&packed).arg(name_to_freeze()));
    tar(&["-x"], source.path(), &packed);
    let earlier = frozen("interfaces");
    fs::write(file, interface(source.path()).into_iter().map(|line| line + "\n").collect::<String>()).unwrap();
    earlier.iter().for_each(|file| fs::remove_file(file).unwrap());
}

/// The interface of the programs under test, whose source is in this folder.
fn interface(source: &Path) -> Lines {
    let mut lines = Lines::new();
    commands(&mut lines, programs::quorate(), "quorate");
    commands(&mut lines, programs::quoratectl(), "quoratectl");
    resource_fields(&mut lines, &[]);
    running_node(&mut lines);
    for file in files(&source.join(GOLDEN_OUTPUT)) {
        let Some(name) = file.file_name().unwrap().to_str().unwrap().strip_suffix(".json.snap") else { continue };
        let snapshot = fs::read_to_string(&file).unwrap();
        let (_, printed) = snapshot.split_once("\n---\n").expect("the head of a snapshot");
        for value in serde_json::Deserializer::from_str(printed).into_iter().map_while(Result::ok) {
            json_fields(&mut lines, &format!("json quoratectl {name} "), &value);
        }
    }
    metrics(&mut lines, source);
    lines
}

/// The documented metrics and their labels. Most appear only after some event, so each is looked up in the source.
fn metrics(lines: &mut Lines, source: &Path) {
    let code = ["node", "raft", "storage"].iter().flat_map(|folder| files(&source.join(folder)));
    let code = code.filter(|file| file.extension().is_some_and(|extension| extension == "rs"));
    let code: String = code.map(|file| fs::read_to_string(file).unwrap()).collect();
    let literals: BTreeSet<&str> = code.split('"').collect();
    for row in fs::read_to_string(source.join(METRICS_PAGE)).unwrap().lines().filter(|row| row.starts_with("| `")) {
        let cells: Vec<&str> = row.split('|').collect();
        let names = |cell: usize| cells[cell].split('`').skip(1).step_by(2).filter(|name| literals.contains(name));
        // Only tables with three columns have one for labels.
        let has_labels = cells.len() > 4;
        for name in names(1).filter(|name| name.starts_with("quorate_") || name.starts_with("process_")) {
            lines.insert(format!("metric {name}"));
            lines.extend(names(2).filter(|_| has_labels).map(|label| format!("metric {name} {label}")));
        }
    }
}

fn output(command: &mut Command) -> String {
    let ran = command.output().unwrap();
    assert!(ran.status.success(), "{command:?}: {}", String::from_utf8_lossy(&ran.stderr));
    String::from_utf8(ran.stdout).unwrap()
}

/// A command with its flags and environment variables, and all its subcommands.
fn commands(lines: &mut Lines, program: &Path, command: &str) {
    lines.insert(format!("command {command}"));
    let help = output(Command::new(program).args(command.split(' ').skip(1)).arg("--help"));
    let mut section = "";
    for line in help.lines() {
        let mut words = line.split([' ', ',']).filter(|word| !word.is_empty());
        match (line.len() - line.trim_start().len(), section) {
            (0, _) => section = line,
            (2, heading) if heading.to_lowercase().ends_with("commands:") && !line.starts_with("  help ") => {
                commands(lines, program, &format!("{command} {}", words.next().unwrap()));
            }
            (2 | 6, _) => {
                lines.extend(
                    words.take_while(|word| word.starts_with('-')).map(|flag| format!("flag {command} {flag}")),
                );
            }
            _ => {}
        }
    }
    let variables = help.split("[env:").skip(1).filter_map(|rest| rest.trim_start().split(['=', ']']).next());
    lines.extend(variables.map(|name| format!("variable {name}")));
}

/// The fields at and below a place in a resource file. `quorate check` lists them when it finds an unknown one. In a
/// path, `NAME` is a name that the user chooses, and `[]` is an item of a list.
fn resource_fields(lines: &mut Lines, path: &[&str]) {
    assert!(path.len() < DEPTH_MAX, "{path:?}");
    let file = tempfile::Builder::new().suffix(".json").tempfile().unwrap();
    let nest = |inner, step: &&str| if *step == "[]" { json!([inner]) } else { json!({ *step: inner }) };
    for between in [&[][..], &["[]"]] {
        let mut path = [path, between].concat();
        fs::write(file.path(), path.iter().rev().fold(json!({ "NAME": { "unknown": 0 } }), nest).to_string()).unwrap();
        let errors = quorate(&["check", file.path().to_str().unwrap()]).stderr;
        let Some((place, fields)) = errors.lines().find_map(|line| line.split_once("`; expected one of: ")) else {
            continue;
        };
        if place.ends_with("unknown") {
            path.push("NAME");
        }
        for field in fields.split(", ") {
            let path = [&path[..], &[field]].concat();
            lines.insert(format!("resource {}", path.join(".")));
            resource_fields(lines, &path);
        }
        return;
    }
}

/// What a node serves and writes: the admin API, its status, errors, the access log and command output.
fn running_node(lines: &mut Lines) {
    let (mut cluster, upstream) = (Cluster::start(1), Upstream::echo());
    cluster.apply_example(&upstream.url());
    let (node, ctl) = (cluster.node(1), cluster.ctl());
    let key = ctl.json(["keys", "create", "--consumer", "acme"]);
    node.client().send(get("/guarded/x").key(text(&key, "key"))).ok();
    json_fields(lines, "json error ", &node.client().send(get("/guarded/x")).json());
    json_fields(lines, "json /status ", &node.ops().send(get("/status")).ok().json());
    let logged = eventually("two log lines", || Some(node.access_log()).filter(|log| log.len() == 2).ok_or("fewer"));
    logged.iter().for_each(|line| json_fields(lines, "json access log ", line));

    let mut curl = Command::new("curl");
    curl.current_dir(ctl.context().parent().unwrap()).args(["--silent", "--show-error", "--fail", "--noproxy", "*"]);
    curl.args(["--cacert", "ca.pem", "--cert", "operator.pem", "--key", "operator.key"]);
    curl.args(["--connect-to", &format!("::{}", node.cluster), "https://node.quorate.internal/openapi.json"]);
    admin_api(lines, &serde_json::from_str(&output(&mut curl)).unwrap());

    let backup = node.directory.join("backup.quorate").to_str().unwrap().to_owned();
    ctl.json(["snapshot", "save", &backup]);
    json_fields(
        lines,
        "json quorate snapshot inspect ",
        &quorate(&["snapshot", "inspect", &backup, "-o", "json"]).done(),
    );
    json_fields(lines, "json quorate init ", &cluster.prepare("other").quorate("init", &["-o", "json"]).done());
    cluster.node_mut(1).kill();
    json_fields(lines, "json quorate recover ", &cluster.node(1).quorate("recover", &["-o", "json"]).done());
}

fn admin_api(lines: &mut Lines, description: &Value) {
    let members = |value: &Value| value.as_object().cloned().unwrap_or_default();
    for (path, methods) in members(&description["paths"]) {
        for (method, call) in members(&methods) {
            lines.insert(format!("route {method} {path}"));
            let parameters = call["parameters"].as_array().into_iter().flatten();
            lines.extend(parameters.filter_map(|one| Some(format!("route {method} {path} {}", one["name"].as_str()?))));
        }
    }
    for (name, schema) in members(&description["components"]["schemas"]) {
        for (field, schema) in members(&schema["properties"]) {
            lines.insert(format!("api {name}.{field} {}", schema.get("type").unwrap_or(&schema["$ref"])));
        }
    }
}

/// The path of each field in a value.
fn json_fields(lines: &mut Lines, path: &str, value: &Value) {
    for (name, inner) in value.as_object().into_iter().flatten() {
        lines.insert(format!("{path}.{name}"));
        json_fields(lines, &format!("{path}.{name}"), inner);
    }
    value.as_array().into_iter().flatten().for_each(|item| json_fields(lines, &format!("{path}[]"), item));
}
