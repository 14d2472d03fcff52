//! Holds the changelog and the cases to the table, and tests the resources nearest to those that a check names.

use super::{COMMAND_NOTES, NoteCase, NoteCheck, NoteText, NoteTopic, PREVIOUS_VERSION, UpgradeNote, request_notes};
use machine::feature::RELEASES;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

const HEADING: &str = "\n### Upgrade notes\n\n";
const INTRODUCTION: &str = "Read the groups for the features that you use. Before you install the release, run its \
    [`quorate check --upgrade`](docs/upgrade.md#check-your-resources) on an export of your resources. Each finding \
    names a resource and its note, such as `[baggage]`.\n\n\
    A change applies on each node as soon as that node is upgraded, unless its note says that it waits until you \
    *finalize*. To finalize is to run `quoratectl cluster finalize-upgrade` after all nodes are upgraded, which \
    enables the new [feature level](docs/upgrade.md#feature-levels). If a stored resource *blocks* that command, \
    `quoratectl cluster health` reports it as `protection_ineffective`, and you cannot finalize until you correct it.";
const UNSEEN: &str = "`quorate check --upgrade` cannot tell whether the following notes affect you.";

/// How a topic's heading continues after "If you use".
const fn used_for(topic: NoteTopic) -> &'static str {
    match topic {
        NoteTopic::Levels => "a release before 0.15.0, or its data",
        NoteTopic::Tokens => "tokens, or several credentials on one route",
        NoteTopic::Keys => "API keys or secrets",
        NoteTopic::Routes => "policies, or open routes beside protected routes",
        NoteTopic::Headers => "header rules",
        NoteTopic::Caches => "a CDN or the cache",
        NoteTopic::Balancing => "upstreams with several servers, or HAProxy",
        NoteTopic::Validation => "request validation",
        NoteTopic::Models => "language models, metered costs or MCP",
        NoteTopic::Limits => "quotas, billing or suspension rules",
        NoteTopic::Kubernetes => "the Gateway API controller",
        NoteTopic::Imports => "files imported from another gateway",
        NoteTopic::Monitoring => "the health command or the alert rules",
        NoteTopic::Scripts => "scripts, pipelines or the admin API",
    }
}

/// The list of those notes that have this topic. Empty if there is none.
fn list_of<'n>(topic: NoteTopic, notes: impl Iterator<Item = &'n UpgradeNote>) -> String {
    let items = notes.filter(|note| note.text.topic == topic).map(|note| {
        let name = note.name;
        let NoteText { applies_if, before, now, step, .. } = note.text;
        format!("- **{applies_if}** (`{name}`)\n  - *Before:* {before}\n  - *Now:* {now}\n  - *Step:* {step}")
    });
    Vec::from_iter(items).join("\n")
}

/// The changelog's text below [`HEADING`].
fn upgrade_notes() -> String {
    let mut blocks = vec![INTRODUCTION.to_owned()];
    for topic in BTreeSet::from_iter(request_notes().chain(COMMAND_NOTES).map(|note| note.text.topic)) {
        blocks.push(format!("#### If you use {}", used_for(topic)));
        blocks.push(list_of(topic, request_notes()));
        let commands = list_of(topic, COMMAND_NOTES.iter());
        if !commands.is_empty() {
            blocks.push(format!("{UNSEEN}\n\n{commands}"));
        }
    }
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n\n")
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn names_of<'n>(notes: impl Iterator<Item = &'n UpgradeNote>) -> BTreeSet<String> {
    notes.map(|note| note.name.to_owned()).collect()
}

/// The name without its extension, and the text, of each file in a folder of the release step.
fn files_of_cases(folder: &str) -> Vec<(String, String)> {
    let entries = fs::read_dir(in_repository("tests/upgrade_notes").join(folder)).unwrap();
    let files = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    files.map(|path| (path.file_stem().unwrap().display().to_string(), fs::read_to_string(&path).unwrap())).collect()
}

#[test]
fn the_changelog_has_the_notes_of_the_table() {
    let [.., previous, _] = RELEASES;
    assert_eq!(PREVIOUS_VERSION, previous.version, "a new version replaces the rows of the table");
    let path = in_repository("CHANGELOG.md");
    let committed = fs::read_to_string(&path).unwrap();
    let (before, rest) = committed.split_once(HEADING).unwrap();
    let end = ["\n\n### ", "\n\n## "].into_iter().filter_map(|heading| rest.find(heading)).min().unwrap();
    let (_, after) = rest.split_at(end);
    let expected = format!("{before}{HEADING}{}{after}", upgrade_notes());
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        fs::write(&path, expected).unwrap();
    } else {
        assert!(committed == expected, "write upgrade notes in upgrade/notes.rs, then set UPDATE_EXPECTED=1");
    }
}

#[test]
fn every_note_has_its_case() {
    let notes = || request_notes().chain(COMMAND_NOTES);
    assert_eq!(names_of(notes()).len(), notes().count(), "a name is used twice");
    for note in notes() {
        if let NoteCase::Test(file, test) = note.case {
            let code = fs::read_to_string(in_repository(file)).expect(file);
            assert!(code.contains(&format!("fn {test}(")), "{}: {file} has no test {test}", note.name);
        }
    }

    let code: String = files_of_cases("cases").into_iter().map(|(_, text)| text).collect();
    let with_requests = code.lines().filter_map(|line| line.strip_prefix("    note = \"")?.strip_suffix('"'));
    let rolling = names_of(notes().filter(|note| note.case == NoteCase::Rolling));
    assert_eq!(BTreeSet::from_iter(with_requests.map(str::to_owned)), rolling);

    let resources = files_of_cases("resources");
    let names_fields = |note: &&UpgradeNote| note.checks.iter().any(|check| !matches!(check, NoteCheck::Question(_)));
    let checked = names_of(request_notes().filter(names_fields));
    assert_eq!(BTreeSet::from_iter(resources.iter().map(|(name, _)| name.clone())), &rolling | &checked);
    for (name, text) in resources {
        let has_finding =
            ["error", "warning", "traffic"].iter().any(|kind| text.contains(&format!("# {kind} [$name]")));
        assert_eq!(has_finding, checked.contains(&name), "the findings of {name}.diff");
    }
    assert!(COMMAND_NOTES.iter().all(|note| note.checks.is_empty()), "the checks of COMMAND_NOTES never run");
}

/// The fields that the warnings and the open notes name.
fn named(text: &str) -> Vec<String> {
    let file = crate::parse("f", text).expect(text);
    let open = file.open_notes().into_iter().flat_map(|note| note.places);
    file.upgrade_warnings().into_iter().chain(open).map(|place| place.field).collect()
}

#[test]
fn a_route_that_no_note_changes_is_not_named() {
    let around = "upstreams: { u: { targets: [http://a], forward_token: true } }
issuers: { i: { issuer: 'https://i.test', audiences: [a] } }";
    for fields in [
        "authenticate: { all: [api_key, 'token:i'] }",
        "authenticate: [basic, 'token:i']",
        "authenticate: [api_key, anonymous]",
        "authenticate: [none], headers: { response: { set: { Cache-Control: max-age=60 } } }",
        "headers: { response: { set: { Cache-Control: 'max-age=60, Private' } } }",
        "headers: { always: { set: { Cache-Control: no-store } } }",
        "headers: { response: { set: { Cache-Control: public, CDN-Cache-Control: max-age=60 } } }",
        "cache: { shared: true }",
        "cache: { vary: [Baggage] }",
        "cache: { ttl: 1s }, headers: { request: { remove: [Baggage] } }",
        "validate: { body: order, mode: report }",
        "mask: [{ fields: [card] }]",
        "limits: [l], cost: { preset: openai }",
        "limits: [l], cost: { reserve: bytes/4 }",
        "response_timeout: 5s",
    ] {
        let text = format!("{around}\nroutes: {{ r: {{ paths: [/a], upstream: u, {fields} }} }}");
        assert_eq!(named(&text), [""; 0], "{fields}");
    }
}

#[test]
fn a_group_is_named_only_for_what_it_does_not_have_itself() {
    let guards = "limits: [l], headers: { request: { set: { X-Tenant: a } } }";
    let server = |own: &str| {
        named(&format!(
            "routes:
  base: {{ paths: [/mcp], upstream: u, mcp: {{}}, mask: [{{ fields: [card] }}], {guards} }}
  group: {{ paths: [/mcp], upstream: u, mcp: {{ tools: [t] }}, {own} }}"
        ))
    };
    assert_eq!(server(""), ["routes.group.headers", "routes.group.limits"]);
    assert_eq!(server(guards), [""; 0]);
}

#[test]
fn an_organisation_is_named_only_if_its_terms_change() {
    let limit = "{ quota: 1/month, per: 'attribute:org', window_start: day, plans: { pro: { quota: 9/month } } }";
    let cases: [(&str, &[&str]); 7] = [
        ("a: { org: x }, b: { org: x, plan: pro }", &["consumers.a.plan"]),
        ("a: { org: x, plan: pro }, b: { org: x }, c: { org: x, day: 15 }", &["consumers.a.day"]),
        ("a: { org: x, plan: pro, day: 15 }, b: { org: x }", &[]),
        ("a: { org: x }, b: { org: x, plan: unlisted, day: 1 }, c: { org: x, plan: pro }", &[]),
        ("a: { org: x, plan: free }, b: { org: x, plan: pro }", &[]),
        ("a: { org: x }, b: { org: y, plan: pro }", &[]),
        ("a: {}, b: { plan: pro }", &[]),
    ];
    for (consumers, fields) in cases {
        assert_eq!(named(&format!("limits: {{ l: {limit} }}\nconsumers: {{ {consumers} }}")), fields, "{consumers}");
    }
}

#[test]
fn a_suspension_rule_is_named_only_if_its_cap_changes() {
    let rule = |fields: &str| named(&format!("suspensions: {{ s: {{ after: 20/min, for: 1h, {fields} }} }}"));
    assert_eq!(rule("of: [rate-limited], per: consumer"), ["suspensions.s.suspended_max"]);
    for fields in ["of: [forbidden], per: key", "statuses: [404], per: ip", "statuses: [404], per: key, mode: shadow"] {
        assert_eq!(rule(fields), [""; 0], "{fields}");
    }
}

/// The files of the cases have only the first error of each note.
#[test]
fn each_further_error_names_its_note() {
    let around = "upstreams: { u: { targets: [http://a], request_headers: { set: { X-Pages: '5' } } } }
limits: { l: { quota: 9/day, per: consumer } }";
    let on = "paths: [/mcp], upstream: u";
    let group = format!("group: {{ {on}, limits: [z], mcp: {{ tools: [t] }} }}");
    let tenant = |value: &str| format!("{on}, mcp: {{}}, headers: {{ request: {{ set: {{ X-Tenant: {value} }} }} }}");
    for (routes, note) in [
        (format!("r: {{ {on}, limits: [l], cost: {{ reserve: 'header:X-Pages or 1' }} }}"), "upstream-header-limit"),
        ("r: { paths: ['/{id}'], upstream: u, match: { params: { id: ':id' } } }".to_owned(), "literal-condition"),
        (format!("base: {{ {on}, limits: [a, b, c, d, e, f, g, h], mcp: {{}} }}, {group}"), "tool-groups"),
        (
            format!("a: {{ {} }}, b: {{ {}, match: {{ scheme: https }} }}, {group}", tenant("a"), tenant("b")),
            "tool-groups",
        ),
    ] {
        let errors = crate::parse("f", &format!("{around}\nroutes: {{ {routes} }}")).expect(&routes).upgrade_errors();
        assert!(errors.iter().any(|error| error.message.ends_with(&format!(" [{note}]"))), "{routes}: {errors:?}");
    }
}
