//! `quoratectl audit policy` checks the configuration against compliance rules, as a pass/fail gate and as a report.

use crate::shared::{Corner, ctl};
use std::fs;
use tests::json::{Value, find, list, number, text};

/// Runs `audit policy`. Each `(option, content)` in `files` is written to `folder` and passed as that option.
fn audit(folder: &tempfile::TempDir, files: &[(&str, &str)], more: &[&str]) -> tests::Ran {
    let mut arguments = vec!["audit".to_owned(), "policy".to_owned()];
    for (option, content) in files {
        let path = folder.path().join(option.trim_start_matches('-'));
        fs::write(&path, content).unwrap();
        arguments.extend([(*option).to_owned(), path.display().to_string()]);
    }
    arguments.extend(more.iter().map(|&more| more.to_owned()));
    ctl().run_json(arguments)
}

fn report(ran: &tests::Ran) -> Value {
    serde_json::from_str(&ran.stdout).unwrap_or_else(|error| panic!("{error}: {ran}"))
}

#[test]
fn violated_rules_fail_the_audit_and_show_their_evidence() {
    let corner = Corner::make("complied");
    let folder = tempfile::tempdir().unwrap();

    // The built-in rules check both the file, which is not applied, and the corner's resources, which are.
    let file = "routes: { complied-more: { hosts: [complied.test], paths: [/more], upstream: complied, attributes: { sensitive: personal } } }";
    let ran = audit(&folder, &[("--file", file)], &[]);
    assert_eq!(ran.code, 1, "{ran}");
    let found = report(&ran);
    let of = |name: &str| {
        let findings = list(&found, "findings").iter().filter(|finding| finding["name"] == name);
        findings.map(|finding| text(finding, "rule").to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(of("complied-open"), ["no-limit", "open-route"], "{found}");
    assert_eq!(of("complied-more"), ["no-limit", "sensitive-unmasked"], "{found}");
    assert_eq!(of(&corner.key_id), ["endless-key"], "{found}");
    let open = find(list(&found, "findings"), "name", "complied-open").unwrap();
    assert_eq!((text(open, "kind"), &open["evidence"]["open"]), ("Route", &Value::Bool(true)), "{open}");
    assert!(number(&found, "revision") > 0 && text(&found, "at").starts_with("20"), "{found}");

    // Custom rules: a warning does not fail the audit, and a syntax error is reported with its line number.
    let rule =
        |rest: &str| format!("@id(\"mine\") {rest} forbid(principal, action, resource == Route::\"complied-open\");");
    let ran = audit(&folder, &[("--rules", &rule("@severity(\"warning\")"))], &[]);
    assert_eq!((ran.code, number(&report(&ran), "warnings")), (0, 1), "{ran}");
    assert_eq!(audit(&folder, &[("--rules", &rule(""))], &[]).code, 1);
    let wrong = audit(&folder, &[("--rules", "@id(\"a\")\nforbid(principal, action resource);")], &[]);
    assert!(wrong.code != 0 && wrong.stderr.contains("\"line\": 2"), "{wrong}");
}
