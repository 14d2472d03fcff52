//! The record of failed requests across a restart: it is encrypted, follows erasures, and does not outlast a crash.

use super::{ROUTES, column, entry, id, run, send, sign_up};
use std::fs;
use tests::{Cluster, cluster::Node, eventually, json::list, key_file::new_key};

fn start(node: &mut Node) {
    node.run();
    node.wait_ready();
}

/// Whether the file of a stopped node shows this text.
fn has_saved(node: &Node, text: &str) -> bool {
    String::from_utf8_lossy(&fs::read(node.data_dir().join("failures")).unwrap()).contains(text)
}

#[test]
fn an_encrypted_record_survives_restarts_but_no_crash() {
    let encryption_key = new_key();
    let mut cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[encryption_key.as_str()]));
    let ctl = cluster.ctl();
    ctl.apply(ROUTES);
    let key = sign_up(&ctl, "customer-one", &[]);
    let responses = ["/broken", "/ok%2Fmore"].map(|path| send(&cluster, 1, path, &key));
    let entries = || {
        responses.each_ref().map(|response| {
            let mut shown = entry(&ctl, response);
            // The conversion between clocks can miss by a millisecond.
            assert!(shown.as_object_mut().unwrap().remove("time").is_some());
            shown
        })
    };
    let before = entries();
    assert_eq!(before[0]["consumer"], "customer-one");

    let node = cluster.node_mut(1);
    for _ in 0..2 {
        assert_eq!(node.stop(), Some(0));
        assert!(!has_saved(node, "customer-one"));
        start(node);
        assert_eq!(entries(), before);
        assert!(!node.data_dir().join("failures").exists());
    }
    node.kill();
    start(node);
    assert!(list(&ctl.json_soon(&["requests", "list"]), "requests").is_empty());
}

#[test]
fn a_damaged_file_does_not_keep_a_node_from_starting() {
    let mut cluster = Cluster::start(1);
    let node = cluster.node_mut(1);
    assert_eq!(node.stop(), Some(0));
    let file = node.data_dir().join("failures");
    fs::write(&file, "damaged").unwrap();
    start(node);
    assert!(!file.exists());
}

#[test]
#[ignore = "nodes"]
fn an_erasure_reaches_the_record_of_a_stopped_node() {
    let mut cluster = Cluster::start(3);
    let ctl = cluster.ctl_at(1);
    ctl.apply(ROUTES);
    let names = ["erased-before", "erased-meanwhile", "staying"];
    let responses = names.map(|name| send(&cluster, 3, "/broken", &sign_up(&ctl, name, &[])));
    for (response, name) in responses.iter().zip(names) {
        assert_eq!(entry(&ctl, response)["consumer"], name);
    }
    run(&ctl, "consumers erase erased-before").done();
    assert_eq!(cluster.node_mut(3).stop(), Some(0));
    assert_eq!(names.map(|name| has_saved(cluster.node(3), name)), [false, true, true]);

    ctl.json_soon(&["consumers", "erase", "erased-meanwhile", "--no-wait"]);
    // The name passes to another customer before the node hears of the erasure.
    run(&ctl, "consumers create erased-meanwhile --no-wait").done();
    start(cluster.node_mut(3));
    eventually("the node has dropped only that consumer's request", || {
        let listed = ctl.json_soon(&["requests", "list"]);
        if column(&listed["requests"], "request_id") == [id(&responses[2])] { Ok(()) } else { Err(listed) }
    });
}
