//! Records, cursors and credit after a restore.

use super::{Shop, columns};
use crate::dated::faults;
use std::fs;
use tests::{
    cluster::quorate,
    json::{Value, json, list, text},
    programs,
};

/// Restores the shop's only node from a backup, and starts it. Returns the command's output.
fn restore(shop: &mut Shop, backup: &str, revision: &Value, more: &[&str]) -> Value {
    let node = shop.dated.cluster.node_mut(1);
    let (faults, config, revision) = (faults(node), node.config(), revision.to_string());
    let command = ["--unsafe-test-faults", faults.to_str().unwrap(), "snapshot", "restore", backup, "-o", "json"];
    let options = ["--config", config.to_str().unwrap(), "--accept-loss-after", &revision];
    let restored = quorate(&[&command, options.as_slice(), more].concat()).done();
    node.run();
    node.wait_ready();
    restored
}

#[test]
#[ignore = "tools"]
fn a_restore_keeps_a_survivors_records_and_admits_what_it_lost() {
    let Some(_) = programs::installed("faketime") else { return };
    let mut shop = Shop::start(1);
    shop.dated.moves_clients = true;
    shop.customer("acme", "free");
    shop.limit("calls", "quota: 3/day, per: consumer");
    let orders =
        [10, 100].map(|size| format!("limits grant calls --subject acme --amount {size} --id o{size} --credit"));
    let revision = shop.run(&orders[0]).done()["revision"].clone();
    shop.spend("acme", "calls", 2);
    shop.expect_report("calls", "used", &json!([[2]]));
    let folder = tempfile::tempdir().unwrap();
    let [backup, survivor] = ["backup.quorate", "survivor"].map(|name| folder.path().join(name).display().to_string());
    shop.run(&format!("snapshot save {backup}")).done();
    shop.run(&orders[1]).done();
    shop.spend("acme", "calls", 5);
    shop.next_day();
    let billed = shop.expect_records("calls", "used credit_used incomplete", &json!([[7, 4, false]]));
    let after = format!("usage records --after {}", text(&shop.run("usage records").done(), "cursor"));

    let node = shop.dated.cluster.node_mut(1);
    assert_eq!(node.stop(), Some(0));
    fs::rename(node.data_dir(), &survivor).unwrap();
    let restored = restore(&mut shop, &backup, &revision, &["--surviving", &survivor]);
    assert_eq!(columns(list(&restored, "doubtful_credit"), "subject restored surviving"), json!([]));
    assert_eq!(shop.records("calls"), billed);
    assert_eq!(shop.run(&after).done()["records"], json!([]));
    for order in &orders {
        shop.run(order).done();
    }
    assert_eq!(shop.run("limits usage calls --subject acme").done()["credit_left"], 106);

    let node = shop.dated.cluster.node_mut(1);
    node.kill();
    fs::remove_dir_all(node.data_dir()).unwrap();
    let restored = restore(&mut shop, &backup, &revision, &[]);
    assert_eq!(columns(list(&restored, "doubtful_credit"), "subject restored surviving"), json!([["acme", 10, null]]));
    assert!(restored["warnings"].to_string().contains("Repeat every order"), "{restored}");
    let partial = shop.expect_records("calls", "used incomplete", &json!([[2, true]]));
    assert_ne!(partial[0]["id"], billed[0]["id"]);
    shop.expect_report("calls", "used final", &json!([[2, false]]));
    let error = shop.run(&after).refused(1);
    assert_eq!(error["type"], "cursor_restored");
    let resume = text(&error, "hint").rsplit(' ').next().unwrap();
    assert_eq!(list(&shop.run(&format!("usage records --after {resume}")).done(), "records"), partial);
}

#[test]
#[ignore = "tools"]
fn a_customer_that_the_backup_lacks_keeps_its_count_or_gets_an_incomplete_record() {
    let Some(_) = programs::installed("faketime") else { return };
    let mut shop = Shop::start(1);
    shop.dated.moves_clients = true;
    let revision = shop.limit("calls", "quota: 4/day, per: consumer")["revision"].clone();
    let folder = tempfile::tempdir().unwrap();
    let [backup, survivor, lost] =
        ["backup.quorate", "survivor", "lost"].map(|name| folder.path().join(name).display().to_string());
    shop.run(&format!("snapshot save {backup}")).done();
    let sign_up = |shop: &mut Shop| {
        shop.customer("late", "free");
        shop.run("limits grant calls --subject late --amount 3 --id order --credit").done();
    };
    sign_up(&mut shop);
    shop.spend("late", "calls", 5);
    for (aside, options, left) in [(&survivor, &["--surviving", &survivor][..], 2), (&lost, &[], 7)] {
        let node = shop.dated.cluster.node_mut(1);
        assert_eq!(node.stop(), Some(0));
        fs::rename(node.data_dir(), aside).unwrap();
        restore(&mut shop, &backup, &revision, options);
        sign_up(&mut shop);
        assert_eq!(shop.served("late", "calls", 8), left, "{options:?}");
    }
    shop.next_day();
    shop.expect_records("calls", "used incomplete", &json!([[7, true]]));
}
