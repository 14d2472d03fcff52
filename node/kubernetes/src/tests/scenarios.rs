//! Each file in `scenarios` has objects and requests, and a `.snap` file with the whole translation.
//! `INSTA_UPDATE=always` rewrites those; review the diff before you commit it.

use super::*;
use std::{fmt::Write, fs, path::Path};

fn conditions(out: &mut String, indent: &str, part: &Value) {
    for one in spec::items(part, "/conditions") {
        let text = |name: &str| one[name].as_str().unwrap();
        let line = format!("{indent}{}={} {} {}", text("type"), text("status"), text("reason"), text("message"));
        writeln!(out, "{}", line.trim_end()).unwrap();
    }
}

fn describe(scenario: &Value) -> String {
    let mut world = World::new();
    spec::items(scenario, "/objects").iter().for_each(|object| world.put(object.clone()));
    let served = world.settle();
    let mut out = served.translation.file();
    for ObjectStatus { key, status, .. } in served.translation.all_statuses(&enforced()) {
        writeln!(out, "\n{key}").unwrap();
        conditions(&mut out, "  ", &status);
        for listener in spec::items(&status, "/listeners") {
            let kinds =
                Vec::from_iter(spec::items(listener, "/supportedKinds").iter().map(|it| it["kind"].as_str().unwrap()));
            writeln!(out, "  listener {}: {} attached, {kinds:?}", listener["name"], listener["attachedRoutes"])
                .unwrap();
            conditions(&mut out, "    ", listener);
        }
        for parent in spec::items(&status, "/parents") {
            writeln!(out, "  parent {}", parent["parentRef"]["name"]).unwrap();
            conditions(&mut out, "    ", parent);
        }
    }
    for (listener, requests) in scenario["requests"].as_object().unwrap() {
        for (request, expected) in requests.as_object().unwrap() {
            assert_eq!(served.decide_on(listener, request), expected.as_str().unwrap(), "{listener} {request}\n{out}");
        }
    }
    out
}

#[test]
fn scenarios_translate_as_expected() {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios")).unwrap();
    let files =
        Vec::from_iter(files.map(|entry| entry.unwrap().path()).filter(|path| path.extension().unwrap() == "yaml"));
    assert!(!files.is_empty());
    for path in files {
        let said = describe(&yaml(&fs::read_to_string(&path).unwrap()));
        insta::with_settings!({ snapshot_path => "../../scenarios", prepend_module_to_snapshot => false, omit_expression => true }, {
            insta::assert_snapshot!(path.file_stem().unwrap().to_str().unwrap(), said);
        });
    }
}
