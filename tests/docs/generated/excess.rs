//! Sends a hundred times each maximum of `maxima.md`, or what the transport allows, to a node whose memory is capped.
//! `excess.txt` has the calls, and a change to it needs no build.

use super::maxima::rows;
use std::{fs, path::Path};
use tests::{
    Cluster,
    client::call,
    json::Value,
    json_api::{JsonOperator, METHODS},
    process::{is_alive, peak_resident_bytes},
};

const MIB: u64 = 1024 * 1024;
/// The node cannot allocate more, and its `memory_max` is well below.
const CAP_BYTES: u64 = 2048 * MIB;

fn calls() -> Vec<Vec<String>> {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/generated/excess.txt")).unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split(" | ").map(str::to_owned).collect()).collect()
}

/// The title of each row, and its maximum as a count, in bytes or in milliseconds.
fn maxima() -> Vec<(String, u64)> {
    let read = |(_, row): (&str, String)| {
        let cells = Vec::from_iter(row.trim_start_matches("| ").split(" | "));
        let (number, unit) = cells[1].split_once(' ').unwrap_or((cells[1], ""));
        let units = [("KiB", 1024), ("MiB", MIB), ("min", 60_000), ("d", 86_400_000)];
        let size = units.iter().find(|(name, _)| *name == unit).map_or(1, |(_, size)| *size);
        (cells[0].to_owned(), number.replace(',', "").parse().unwrap_or(0) * size)
    };
    rows().into_iter().map(read).collect()
}

#[test]
fn every_maximum_has_a_call_or_a_reason() {
    let calls = calls();
    for (title, _) in maxima() {
        assert!(calls.iter().any(|call| title.starts_with(&call[0])), "excess.txt has no line for {title:?}");
    }
}

#[test]
#[ignore = "nodes"]
fn no_maximum_and_no_file_ends_a_node() {
    let cluster = Cluster::start_changed(1, |node| {
        node.under = vec!["prlimit".to_owned(), format!("--data={CAP_BYTES}"), "--core=0".to_owned()];
        node.environment.push(("QUORATE_GATEWAY_MEMORY_MAX", "250MiB".to_owned()));
    });
    let resources = "consumers: { c: {} }\nlimits: { q: { quota: 9/day, per: consumer } }\n\
        issuers: { i: { issuer: 'https://i.test', audiences: [a], shared_secret: 'secret:s' } }\n\
        upstreams: { u: { targets: ['http://127.0.0.1:1'], addresses: { operator: o, networks: [127.0.0.0/8] } } }\n\
        routes: { r: { paths: [/], upstream: u, limits: [q], cache: {} } }";
    let (node, maxima, mut faults) = (cluster.node(1), maxima(), Vec::new());
    let mut operator = JsonOperator::create(&cluster.ctl(), &node.cluster, "o", &["--role", "admin"]);
    cluster.ctl().run_with_input(["secrets", "set", "s"], &"s".repeat(32));
    cluster.ctl().apply(resources);
    let pid = node.process.as_ref().unwrap().pid();
    for call in calls().iter().filter(|call| call[1] != "-") {
        let [title, method, template, expected] = call.as_slice() else { panic!("{call:?} needs four parts") };
        let row = || maxima.iter().find(|(of, _)| of.starts_with(title)).unwrap_or_else(|| panic!("no row {title:?}"));
        let response = send(&mut operator, method, template, title.parse().unwrap_or_else(|_| row().1 * 100));
        assert!(is_alive(pid), "{title}: the node has ended");
        if !response.contains(expected) || response.len() as u64 > MIB {
            faults.push(format!("{title}, {method}: {} bytes: {response:.400}", response.len()));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
    // The largest requests that the transport allows, all at once.
    let operators = (0..8).map(|number| {
        JsonOperator::create(&cluster.ctl(), &node.cluster, &format!("viewer{number}"), &["--role", "viewer"])
    });
    let file = format!(r#"{{"dry_run":true,"files":[{{"name":"f","text":"{}"}}]}}"#, "#".repeat(60 << 20));
    let clients = Vec::from_iter(operators.map(|operator| operator.client()));
    std::thread::scope(|scope| {
        for client in &clients {
            let call =
                call("POST", "/v1/resources/apply").header("content-type", "application/json").body(file.clone());
            // A rejected request may lose its connection before it is sent whole.
            scope.spawn(move || drop(client.try_send(call)));
        }
    });
    assert!(is_alive(pid), "parallel requests have ended the node");
    assert!(peak_resident_bytes(pid) < CAP_BYTES / 2, "{} bytes", peak_resident_bytes(pid));
    cluster.ctl().apply("consumers: { d: {} }");
}

/// Returns the status and the body of the response.
fn send(operator: &mut JsonOperator, method: &str, template: &str, count: u64) -> String {
    let bytes_max = if method == "file" || template.contains(r#""files""#) { 60 * MIB } else { 15 * MIB };
    let text = grown(&template.replace('@', &count.to_string()), count, bytes_max);
    if METHODS.get(method) == Some(&true) {
        let (status, body) = operator.call(method, &text.parse::<Value>().unwrap());
        return format!("{status} {body}");
    }
    let answer = match method {
        "file" => {
            operator.post("resources/apply", format!(r#"{{"dry_run":true,"files":[{{"name":"f","text":"{text}"}}]}}"#))
        }
        _ => operator.post(method, text),
    };
    format!("{} {}", answer.status, answer.text())
}

/// Repeats the part between `<<` and `>>`, with `#` as its number.
fn grown(template: &str, count: u64, bytes_max: u64) -> String {
    let Some((start, rest)) = template.split_once("<<") else { return template.to_owned() };
    let (item, end) = rest.split_once(">>").unwrap();
    let count = count.min(bytes_max / item.replace('#', &count.to_string()).len() as u64);
    let items = match item.contains('#') {
        true => (0..count).map(|number| item.replace('#', &number.to_string())).collect(),
        false => item.repeat(count.try_into().unwrap()),
    };
    [start, &items, end].concat()
}
