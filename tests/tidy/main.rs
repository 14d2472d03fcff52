//! Rules of the house that a lint cannot see: which crate may know which, what a file looks like, what the pure core must not touch.
#![allow(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test fails by panicking"
)]

mod added_lines;
mod levels;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

/// Over this, look for the missing noun.
const LINES_MAX: usize = 700;

/// What a crate must not depend on, by the manifest: each foreign world is known by one crate.
const NEVER: [(&str, &[&str]); 30] = [
    (
        "raft/machine",
        &[
            "tokio", "openraft", "sled", "tracing", "rand", "jiff", "bytes", "tonic", "hyper", "storage", "raft",
            "proto",
        ],
    ),
    ("chaos/sim", &["tokio", "tonic", "hyper", "openraft", "raft", "clock", "tests"]),
    ("storage", &["openraft", "machine", "raft", "proto", "tokio", "tonic", "hyper", "clap"]),
    ("proto", &["machine", "raft", "storage", "quorate", "hyper", "clap", "openraft", "sled"]),
    ("raft", &["hyper", "clap", "sled", "quorate", "rustls", "cedar-policy"]),
    ("raft/allowances", &["openraft", "sled", "storage", "tonic", "proto", "hyper"]),
    ("node", &["sled", "openraft", "cedar-policy", "quoratectl"]),
    ("node/access", &["tokio", "hyper", "rustls", "raft", "cedar-policy", "clap"]),
    ("node/admin", &["gateway", "hyper", "rustls", "storage", "openraft", "cedar-policy", "clap"]),
    ("node/cache", &["machine", "tokio", "hyper", "parking_lot", "clock", "clap"]),
    ("node/clock", &["tokio", "hyper", "machine"]),
    ("node/connections", &["hyper", "rustls", "machine", "raft", "clap"]),
    ("node/console", &["machine", "raft", "storage", "gateway", "resources", "pki", "admin", "clap"]),
    ("node/costs", &["machine", "tokio", "hyper", "clap"]),
    ("node/firewall", &["machine", "tokio", "hyper", "tracing", "clap", "clock"]),
    ("node/formats", &["machine", "resources", "tokio", "hyper", "tracing", "clap", "clock"]),
    ("node/gateway", &["raft", "openraft", "sled", "tonic", "proto", "storage", "cedar-policy", "clap"]),
    ("node/import", &["tokio", "hyper", "raft", "gateway", "access", "proto", "quorate"]),
    ("node/kubernetes", &["kube", "k8s-openapi", "tokio", "hyper", "raft", "proto", "clap"]),
    ("node/masking", &["machine", "tokio", "hyper", "clap"]),
    ("node/pki", &["gateway", "resources", "access", "storage", "openraft", "clap"]),
    ("node/validation", &["machine", "tokio", "hyper", "clap"]),
    ("node/policy", &["tokio", "hyper", "rustls", "raft", "clap"]),
    ("node/resources", &["tokio", "hyper", "raft", "cedar-policy", "clap"]),
    ("node/saml", &["machine", "tokio", "hyper", "rustls", "clap"]),
    ("node/strict-http", &["machine", "raft", "rustls", "clap"]),
    ("admin-cli", &["quorate", "raft", "storage", "machine", "openraft", "sled"]),
    ("admin-cli/terraform", &["proto", "quorate", "raft", "machine", "hyper", "clap"]),
    ("node/tokens", &["tokio", "hyper", "raft", "storage", "proto", "quorate", "rustls", "clap"]),
    ("node/units", &["machine", "raft", "storage", "proto", "quorate", "clap", "tokio"]),
];

/// Words that the sources of a folder must not hold, with the files that may all the same.
const BANNED: [(&str, &[&str], &str, &[&str]); 10] = [
    (
        "raft/machine/src",
        &["HashMap", "HashSet", "f32", "f64", "std::time", "std::thread", "std::fs", "std::net", "std::env"],
        "the core is deterministic and touches nothing outside",
        &[],
    ),
    (
        "raft/machine/src/usage_ledger",
        &["legacy::", "Counted", "CountedAccount"],
        "the older ways of counting stay behind the door of `account`",
        &["account.rs", "restore.rs", "legacy", "legacy.rs"],
    ),
    (
        "raft/src",
        &["openraft::"],
        "openraft's types live behind adapt, types and the codec's forms of them",
        &["adapt", "adapt.rs", "types.rs", "form.rs"],
    ),
    (
        "node",
        &["lookup_host", "to_socket_addrs", "hickory_resolver"],
        "names are looked up in `resolver` alone",
        &["resolver"],
    ),
    (
        "node/src",
        &["Permissions", "fs::write", "File::create"],
        "a file in a data directory is written through `PrivateFiles`, which encrypts it",
        &["dev", "init.rs", "migrate.rs", "order.rs", "read_only.rs"],
    ),
    ("node", &["PemObject", "iter_from_buffer"], "PEM is read by `pem_blocks`", &["pem-blocks", "tests"]),
    ("admin-cli", &["PemObject", "iter_from_buffer"], "PEM is read by `pem_blocks`", &["tests"]),
    (
        "node",
        &[
            r#"memchr2(b'"'"#,
            "split('&'",
            "== b'&').filter",
            "b'&' | b';'",
            "replace('+', \" \"",
            "b\"data:\"",
            "strip_prefix(\"data:\"",
            "b\"form-data\"",
            "b\"content-disposition\"",
            "\"application/ndjson\"",
        ],
        "JSON, events, pairs, multipart and media types are read by `formats`",
        // `_method` is searched in chunks, as PHP and Rack read names. A prompt has `data:` URLs.
        &["formats", "tests", "method_parameter", "prompt.rs"],
    ),
    ("node/src", &["openraft::", "sled::"], "node knows neither by name", &[]),
    ("node", &["clock_gettime", "SystemTime::now"], "clocks are read in `clock` alone", &["clock"]),
];

/// Words that make a reader stop, and what to write instead.
const PLAIN: [(&str, &str); 8] = [
    ("whoever", "who it is: a client, an operator, a caller"),
    ("nobody", "no client, no node"),
    ("somebody", "who it is: a client, an operator, a caller"),
    ("anybody", "any client, any node"),
    ("in vain", "what failed"),
    ("anew", "again"),
    ("for ever", "until when, or never ends"),
    ("nought", "0"),
];

/// Names of types that a reader who knows nginx and etcd cannot guess, and one that they can.
const STANDARD: [(&str, &str); 34] = [
    ("Asked", "RequestTarget"),
    ("Book", "LeaseTable"),
    ("Complaint", "Diagnostic"),
    ("Crowd", "ConnectionCounts"),
    ("Desk", "Allocator"),
    ("Door", "ConnectionLimiter"),
    ("Exchange", "RequestContext"),
    ("Facts", "PolicyContext"),
    ("Ground", "Environment"),
    ("Heard", "LastReport"),
    ("Inner", "PeersState"),
    ("Lane", "RouteState"),
    ("Letter", "PendingRequest"),
    ("Line", "Share"),
    ("Noun", "ResourceKind"),
    ("Outbox", "RequestQueue"),
    ("Place", "ConnectionPermit"),
    ("Plan", "RoutingPlan"),
    ("Refusal", "Rejection"),
    ("Reign", "LeaderId"),
    ("Round", "AllocationBatch"),
    ("Said", "MemberReport"),
    ("Scarce", "Denied"),
    ("Seat", "BucketEntry"),
    ("Serving", "Snapshot"),
    ("Spot", "Position"),
    ("Standing", "RaftStatus"),
    ("Steward", "AllowanceRefresher"),
    ("Tenure", "LeaderState"),
    ("Tie", "RevocationGuard"),
    ("Upkeep", "Maintenance"),
    ("Vault", "StateStore"),
    ("Verdict", "PolicyDecision"),
    ("Whole", "ResourceSet"),
];

#[test]
fn every_source_file_opens_with_what_lives_in_it() {
    let without: Vec<PathBuf> =
        sources().into_iter().filter(|(_, text)| !text.starts_with("//!")).map(|(path, _)| path).collect();
    assert!(without.is_empty(), "these files do not open with `//!`: {without:#?}");
}

#[test]
fn no_source_file_is_too_long() {
    let long: Vec<(PathBuf, usize)> = sources()
        .into_iter()
        .map(|(path, text)| (path, text.lines().count()))
        .filter(|(_, lines)| *lines > LINES_MAX)
        .collect();
    assert!(long.is_empty(), "longer than {LINES_MAX} lines: {long:#?}");
}

#[test]
fn modules_are_name_rs_beside_a_folder_of_that_name() {
    let named: Vec<PathBuf> = sources().into_keys().filter(|path| path.ends_with("mod.rs")).collect();
    assert!(named.is_empty(), "mod.rs where name.rs should be: {named:#?}");
}

#[test]
fn every_test_file_is_compiled() {
    let sources = sources();
    let is_declared = |path: &PathBuf| {
        let (Some(folder), Some(name)) = (path.parent(), path.file_stem().and_then(|name| name.to_str())) else {
            return false;
        };
        let parents = [folder.with_extension("rs"), folder.join("main.rs"), folder.join("lib.rs")];
        let declares = |text: &String| text.contains(&format!("mod {name};"));
        // Cargo finds the files in a crate's `tests` folder, unless `main.rs` is there.
        let is_program = folder.ends_with("tests") && !sources.contains_key(&folder.join("main.rs"));
        let is_named = |text: &String| text.contains(&format!("/{name}.rs\"]"));
        let manifest = fs::read_to_string(root().join(folder).join("../Cargo.toml")).unwrap_or_default();
        is_program
            || manifest.contains(&format!("\"tests/{name}.rs\""))
            || ["main", "lib"].contains(&name)
            || parents.iter().filter_map(|parent| sources.get(parent)).any(declares)
            || sources.values().any(is_named)
    };
    let tests = sources.iter().filter(|(_, text)| text.contains("#[test]") || text.contains("#[tokio::test"));
    let orphans: Vec<&PathBuf> = tests.map(|(path, _)| path).filter(|path| !is_declared(path)).collect();
    assert!(orphans.is_empty(), "no module list names these files, so their tests never run: {orphans:#?}");
}

#[test]
fn no_library_has_documentation_tests() {
    let read = |folder: &str| fs::read_to_string(root().join(folder).join("Cargo.toml")).expect("a manifest");
    let workspace: toml::Table = read("").parse().expect("TOML");
    for member in workspace["workspace"]["members"].as_array().expect("a list").iter().filter_map(toml::Value::as_str) {
        let is_library = root().join(member).join("src/lib.rs").exists() || read(member).contains("[lib]");
        assert!(
            !is_library || read(member).contains("doctest = false"),
            "cargo-nextest would not run those of {member}"
        );
    }
}

#[test]
fn the_packaged_build_optimises_every_crate() {
    let manifest: toml::Table =
        fs::read_to_string(root().join("Cargo.toml")).expect("a manifest").parse().expect("TOML");
    for name in manifest["profile"]["release"]["package"].as_table().expect("a table").keys() {
        let level = manifest["profile"]["dist"]["package"].get(name).and_then(|row| row["opt-level"].as_integer());
        assert_eq!(level, Some(3), "add {name} to [profile.dist.package]");
    }
}

#[test]
fn both_programs_share_their_compiled_dependencies() {
    let [node, cli] = ["quorate", "quoratectl"].map(|program| {
        let tree = "tree --offline --edges normal,build --prefix none --format {p}|{f} --package".split(' ');
        let output =
            Command::new(env!("CARGO")).args(tree).arg(program).current_dir(root()).output().expect("cargo runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).replace(" (*)", "")
    });
    for line in cli.lines() {
        let same: Vec<&str> = node.lines().filter(|other| other.split('|').next() == line.split('|').next()).collect();
        assert!(
            same.is_empty() || same.contains(&line),
            "add the difference to node/shared-features: {line}, {same:?}"
        );
    }
}

#[test]
fn running_and_testing_share_their_compiled_dependencies() {
    let tree = |selection: &str| {
        // With a target, the tree keeps the dependencies of build scripts apart from those of the programs.
        let line = format!("tree --offline --target host-tuple --prefix none --format {{p}}|{{f}} {selection}");
        let output = Command::new(env!("CARGO")).args(line.split_whitespace()).current_dir(root()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).replace(" (*)", "")
    };
    let tested = tree("--workspace");
    let run = tree("--edges normal,build");
    let different = run.lines().find(|line| !tested.lines().any(|other| other == *line));
    assert_eq!(different, None, "give it the features of `cargo test --workspace` in tests/features/Cargo.toml");
}

/// Cargo unifies features among the packages of one command, so the controller needs a command of its own.
#[test]
fn the_default_and_the_shipped_programs_are_built_without_the_controller() {
    let tree = |selection: &str| {
        let line = format!("tree --offline --edges normal,build --prefix none --format {{p}}|{{f}} {selection}");
        let output = Command::new(env!("CARGO")).args(line.split_whitespace()).current_dir(root()).output();
        String::from_utf8(output.expect("cargo runs").stdout).expect("UTF-8")
    };
    let has_kube = |tree: &str| tree.lines().any(|line| line.starts_with("kube v") || line.starts_with("k8s-openapi"));
    let shipped = tree("-p quorate -p quoratectl");
    assert!(has_kube(&tree("-p quorate-controller")) && shipped.contains("tokio v") && !has_kube(&shipped));
    assert!(!has_kube(&tree("")), "`cargo run` must not compile the controller");
    assert!(!shipped.contains("test-features"), "the features of tests must not ship");
    for file in ["README.md", "docs/building.md", "deploy/pgo/build.sh"] {
        let text = fs::read_to_string(root().join(file)).expect("a file").replace("\\\n", "");
        let is_shared = |line: &&str| line.contains("cargo ") && line.contains("quoratectl");
        assert_eq!(text.lines().filter(is_shared).find(|line| line.contains("quorate-controller")), None, "{file}");
    }
}

/// A reason cannot be a literal, because of its type. The macros of `metrics` accept any text.
#[test]
fn every_metric_and_reason_is_declared_and_used() {
    let is_product = |path: &Path| ["node", "raft", "storage"].iter().any(|folder| path.starts_with(folder));
    let is_table = |path: &Path| path.starts_with("node/reasons") || path.starts_with("node/metric-names");
    let sources = sources();
    let product = sources.iter().filter(|(path, _)| is_product(path) && !is_table(path) && !path.ends_with("tests.rs"));
    let code: String = product.filter_map(|(_, text)| text.split("#[cfg(test)]\nmod tests {").next()).collect();
    for kind in ["counter!(", "gauge!(", "histogram!("] {
        let literal = code.split(kind).skip(1).find(|rest| rest.trim_start().starts_with('"'));
        assert_eq!(literal.and_then(|rest| rest.trim_start().lines().next()), None, "declare it in node/metric-names");
    }
    for (file, prefix) in
        [("node/metric-names/src/lib.rs", "metric_names::"), ("node/reasons/src/table.rs", "Reason::")]
    {
        let declared = sources[Path::new(file)].lines().filter_map(|line| Some(line.trim().split_once(": \"")?.0));
        let unused: Vec<&str> = declared.filter(|name| !holds_word(&code, &format!("{prefix}{name}"))).collect();
        assert!(unused.is_empty(), "{file} declares what no code names: {unused:?}");
    }
}

#[test]
fn nothing_is_left_to_be_done() {
    let marks = [["TO", "DO"].concat(), ["FIX", "ME"].concat(), ["X", "XX"].concat()];
    let mut left = Vec::new();
    for (path, text) in sources() {
        for (line, content) in text.lines().enumerate() {
            if marks.iter().any(|mark| content.contains(mark.as_str())) {
                left.push(format!("{}:{}: {}", path.display(), line + 1, content.trim()));
            }
        }
    }
    assert!(left.is_empty(), "{left:#?}");
}

#[test]
fn every_type_has_a_name_of_its_own() {
    let mut defined = types();
    defined.retain(|_, places| places.len() > 1);
    assert!(defined.is_empty(), "a reader cannot tell these apart: {defined:#?}");
}

#[test]
fn types_are_named_in_the_words_of_the_field() {
    let defined = types();
    for (private, standard) in STANDARD {
        assert_eq!(defined.get(private), None, "instead of `{private}`, write a name like `{standard}`");
    }
}

#[test]
fn comments_and_documents_use_plain_words() {
    let mut texts = sources();
    for folder in ["", "docs", "docs/internals", "docs/releases", "docs/rules", "deploy"] {
        for entry in fs::read_dir(root().join(folder)).expect("a folder").map(|entry| entry.expect("readable").path()) {
            if entry.extension().is_some_and(|extension| extension == "md") {
                texts.insert(entry.clone(), fs::read_to_string(&entry).expect("UTF-8"));
            }
        }
    }
    let mut found = Vec::new();
    for (path, text) in texts {
        let is_code = path.extension().is_some_and(|extension| extension == "rs");
        for (line, content) in text.lines().enumerate() {
            let prose = if is_code { content.split_once("//").map_or("", |(_, comment)| comment) } else { content };
            let prose = prose.to_lowercase();
            for (word, plain) in PLAIN {
                if holds_word(&prose, word) {
                    found.push(format!("{}:{}: `{word}`: write {plain}", path.display(), line + 1));
                }
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn every_requirement_of_http_has_a_test_that_exists() {
    let text = fs::read_to_string(root().join("docs/internals/http-conformance.md")).expect("the page");
    let code: String = sources().into_values().collect();
    let rows = text.lines().filter(|line| line.starts_with("| 9"));
    let mut count = 0;
    for row in rows {
        let tests: Vec<&str> =
            row.trim_end_matches(" |").rsplit(" | ").next().unwrap_or_default().split(", ").collect();
        for test in tests {
            let name = test.trim_matches('`');
            assert!(test.starts_with('`') && code.contains(&format!("fn {name}(")), "no such test: {name} of {row}");
        }
        count += 1;
    }
    assert!(count > 30, "the table is where this test looks for it");
}

#[test]
fn each_foreign_world_is_known_by_one_crate() {
    for (folder, never) in NEVER {
        let file = root().join(folder).join("Cargo.toml");
        let manifest: toml::Table = fs::read_to_string(&file).expect("a manifest").parse().expect("TOML");
        let dependencies = manifest.get("dependencies").and_then(toml::Value::as_table).cloned().unwrap_or_default();
        for name in never {
            assert!(!dependencies.contains_key(*name), "{folder} must not depend on {name}");
        }
    }
}

#[test]
fn what_is_banned_stays_out() {
    let mut found = Vec::new();
    for (folder, words, reason, but) in BANNED {
        let folder = root().join(folder);
        for (path, text) in sources() {
            let Ok(inside) = root().join(&path).strip_prefix(&folder).map(Path::to_path_buf) else { continue };
            let excepted = inside.components().any(|part| but.contains(&part.as_os_str().to_str().unwrap_or_default()));
            if excepted || inside.ends_with("tests.rs") {
                continue;
            }
            // What a module's tests do at its end is their business.
            let product = text.split("#[cfg(test)]").next().unwrap_or_default();
            for (line, content) in product.lines().enumerate() {
                let code = content.split("//").next().unwrap_or_default();
                if words.iter().any(|word| holds_word(code, word)) {
                    found.push(format!("{}:{}: {reason}: {}", path.display(), line + 1, content.trim()));
                }
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

/// The types of both programs, private ones too, and where each is defined.
fn types() -> BTreeMap<String, Vec<String>> {
    let mut defined: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (path, text) in sources() {
        let is_test = |part: &std::ffi::OsStr| {
            ["tests", "tests.rs", "benches", "examples", "chaos"].iter().any(|name| part == *name)
        };
        if path.iter().any(is_test) || path.starts_with("proto") {
            continue;
        }
        for (line, content) in text.lines().enumerate() {
            let item = if content.starts_with("pub") { content.split_once(' ').unwrap_or_default().1 } else { content };
            let rest = ["struct ", "enum ", "trait ", "type "].iter().find_map(|kind| item.strip_prefix(kind));
            if let Some(name) = rest.and_then(|rest| rest.split(|letter: char| !letter.is_alphanumeric()).next()) {
                defined.entry(name.to_owned()).or_default().push(format!("{}:{}", path.display(), line + 1));
            }
        }
    }
    defined
}

/// Whether a line of code holds a word that is not part of a longer one.
fn holds_word(code: &str, word: &str) -> bool {
    code.match_indices(word).any(|(at, _)| {
        let before = code[..at].chars().next_back();
        let after = code[at + word.len()..].chars().next();
        let is_part = |letter: Option<char>| letter.is_some_and(|letter| letter.is_alphanumeric() || letter == '_');
        !is_part(before) && (word.ends_with(':') || !is_part(after))
    })
}

/// Every source file below the crates, by its path from the root.
fn sources() -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    for folder in ["node", "raft", "storage", "proto", "admin-cli", "tests", "chaos"] {
        collect(&root().join(folder), &mut found);
    }
    assert!(found.len() > 40, "the crates are where this test looks for them");
    found
}

fn collect(folder: &Path, found: &mut BTreeMap<PathBuf, String>) {
    let Ok(entries) = fs::read_dir(folder) else { return };
    for entry in entries.map(|entry| entry.expect("readable").path()) {
        if entry.is_dir() && !entry.ends_with("target") {
            collect(&entry, found);
        } else if entry.extension().is_some_and(|extension| extension == "rs") {
            let name = entry.strip_prefix(root()).expect("below the root").to_path_buf();
            found.insert(name, fs::read_to_string(&entry).expect("UTF-8"));
        }
    }
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace").to_path_buf()
}
