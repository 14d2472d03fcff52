//! The remedies for nodes whose encryption differs, and for a key file that cannot be used.

use super::{Cured, Row};
use std::fs;
use tests::{Cluster, key_file::new_key};

pub(super) fn encryption_mixed(row: Row) -> Option<Cured> {
    let key = new_key();
    let mut cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[&key]));
    cluster.add(&["--learner"]);
    row.cure(&cluster.ctl_at(1), "join it again with `encryption.key_file`", || {
        cluster.ctl_at(1).json(["members", "remove", "n2", "--yes"]);
        cluster.add_changed(&["--learner"], |node| node.encrypt_with(&[&key]));
    })
}

pub(super) fn encryption_keys_differ(row: Row) -> Option<Cured> {
    let (key, other) = (new_key(), new_key());
    let mut cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[&key]));
    cluster.add_changed(&["--learner"], |node| node.encrypt_with(&[&other, &key]));
    row.cure(&cluster.ctl(), "the same key file", || cluster.node(1).encrypt_with(&[&key, &other]))
}

pub(super) fn key_file_unusable(row: Row) -> Option<Cured> {
    let key = new_key();
    let cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[&key]));
    fs::remove_file(cluster.node(1).key_file()).unwrap();
    row.cure(&cluster.ctl(), "restore the key file", || cluster.node(1).encrypt_with(&[&key]))
}
