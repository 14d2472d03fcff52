//! The audit log as evidence: tampering is detected, and the log shows who had access at a given time in the past.

use crate::shared::{Corner, ctl};
use std::fs;
use tests::json::{list, number, text};

#[test]
fn audit_verify_checks_backups_and_exports_and_detects_tampering() {
    let corner = Corner::make("evidence");
    let ctl = ctl();
    let known = ctl.json(["audit", "verify"]);
    let digest = text(&known, "digest");
    let last = number(&known["last"], "number");
    ctl.json(["consumers", "disable", &corner.name]);

    let folder = tempfile::tempdir().unwrap();
    let [backup, export, changed] = ["b.quorate", "e.json", "c.json"].map(|name| folder.path().join(name));
    let [backup, export, changed] = [&backup, &export, &changed].map(|path| path.to_str().unwrap());
    ctl.json(["snapshot", "save", backup]);
    let exported = ctl.run_json(["audit"]).stdout;
    fs::write(export, &exported).unwrap();
    for source in [&["audit", "verify"][..], &["audit", "verify", backup], &["audit", "verify", export]] {
        let since = |digest: &str| [source, &["--since", digest][..]].concat().join(" ");
        let found = ctl.json(since(digest).split(' '));
        assert_eq!(number(&found["since"], "number"), last, "{found}");
        assert!(number(&found["last"], "number") > last, "{found}");
        assert_ne!(text(&found, "digest"), digest);
        assert_eq!(number(&found["first"], "number"), 0, "{found}");
        ctl.run_json(since(&"0f".repeat(32)).split(' ')).refused(1);
    }

    let plain = ctl.json(["audit", "verify", export]);
    for bytes in super::saved_settings::as_windows_saves(&exported) {
        fs::write(export, bytes).unwrap();
        assert_eq!(ctl.json(["audit", "verify", export]), plain);
    }

    fs::write(changed, exported.replacen("consumer.disable", "consumer.enable", 1)).unwrap();
    let error = ctl.run_json(["audit", "verify", changed]).refused(1);
    assert!(text(&error, "message").contains("was changed: its digest"), "{error}");
}

#[test]
fn audit_who_could_reports_past_access_after_it_was_removed() {
    let corner = Corner::make("past");
    let (ctl, route) = (ctl(), format!("{}-guarded", corner.name));
    let who = |at: &str| ctl.json(["audit", "who-could", "--at", at, &route]);
    let change_of = |action: &str| {
        let audit = ctl.json(["audit"]);
        let subject = |entry: &&_| text(entry, "action") == action && text(entry, "subject").contains(&corner.name);
        text(list(&audit, "").iter().rfind(subject).unwrap(), "at").to_owned()
    };
    let with_access = change_of("resources.apply");
    ctl.json(["consumers", "disable", &corner.name]);
    let disabled = change_of("consumer.disable");
    ctl.json(["policies", "delete", &corner.name]);

    // The key was created after the resources were applied.
    let then = who(&disabled);
    assert_eq!(list(&then, "consumers").len(), 0, "{then}");
    ctl.json(["consumers", "enable", &corner.name]);
    assert_eq!(list(&who("0s"), "consumers").len(), 0, "the policy is deleted, so no consumer has access");
    let made = text(&ctl.json(["keys", "show", &corner.key_id]), "created_at").to_owned();
    let then = who(&made);
    let callers = list(&then, "consumers");
    assert_eq!((callers.len(), text(&callers[0], "consumer")), (1, corner.name.as_str()), "{then}");
    assert_eq!(callers[0]["methods"], serde_json::json!(["GET", "POST"]), "{then}");
    assert_eq!(callers[0]["keys"], serde_json::json!([corner.key_id]), "{then}");
    assert_eq!(list(&who(&with_access), "consumers").len(), 0, "the consumer had no key yet, so it had no access");
    let error = ctl.run_json(["audit", "who-could", "--at", "2001-01-01T00:00:00Z", &route]).refused(1);
    assert!(text(&error, "message").contains("begins at 20"), "{error}");
}

#[test]
fn every_resource_of_a_large_change_can_be_found() {
    let cluster = tests::Cluster::start(1);
    let ctl = cluster.ctl();
    let consumers: String = (1000..1200).map(|number| format!("  customer-{number}: {{}}\n")).collect();
    let applied =
        ctl.apply(&format!("consumers:\n{consumers}policies:\n  wide: permit(principal, action, resource);\n"));
    assert_eq!(ctl.run_json(["audit"]).stdout.matches("consumer/customer-1").count(), 200);
    for subject in ["policy/wide", "consumer/customer-1150"] {
        let found = ctl.json(["audit", "--subject", subject]);
        let [entry] = list(&found, "") else { panic!("{found}") };
        assert_eq!(entry["to_revision"], applied["revision"]);
    }
    ctl.json(["audit", "verify"]);
}

#[test]
fn the_log_names_a_new_operators_role_and_each_changed_setting() {
    let (cluster, folder) = (tests::Cluster::start(1), tempfile::tempdir().unwrap());
    let ctl = cluster.ctl();
    let subject = |line: &str, input: &str| {
        let ran = ctl.run_with_input(line.split(' '), input);
        assert_eq!(ran.code, 0, "{ran}");
        let entries = ctl.json(["audit", "--actor", "admin"]);
        text(list(&entries, "").last().unwrap(), "subject").to_owned()
    };
    for role in ["viewer", "admin", "provisioner"] {
        let line = format!("operators create new-{role} --role {role} --out {}/{role}", folder.path().display());
        assert_eq!(subject(&line, ""), format!("new-{role} as {role}"));
    }
    let changed = subject("cluster settings set --voters 5 --name production", "");
    assert_eq!(changed, r#"settings: voters 3 -> 5, name none -> "production""#);
    let rules = r#"@id("closed") forbid(principal, action, resource == Route::"other");"#;
    let enforced = subject("cluster settings set --enforce-rules -", rules);
    let digest = enforced.strip_prefix("settings: rules none -> ").unwrap();
    assert_eq!(subject("cluster settings set --no-enforce-rules", ""), format!("settings: rules {digest} -> none"));
}
