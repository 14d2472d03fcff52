//! The read-only disk of a dead node, as a surviving directory.

use crate::cluster::full_disk::can_mount;
use std::{fs, process::Command};
use tests::{
    Cluster, Upstream,
    client::get,
    json::{number, text},
    key_file::new_key,
    programs::{self, skip},
};

#[test]
#[ignore = "tools"]
fn a_read_only_directory_keeps_its_revocations_and_is_refused_while_its_node_runs() {
    if !can_mount() {
        return skip("a read-only mount needs root");
    }
    let (upstream, key, scratch) = (Upstream::echo(), new_key(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start_changed(1, |node| node.encrypt_with(&[&key]));
    cluster.apply_example(&upstream.url());
    let [kept, revoked] = [(); 2].map(|()| cluster.ctl().json(["keys", "create", "--consumer", "acme"]));
    let (mut new, old) = (cluster.prepare("new"), cluster.node(1).data_dir());
    new.encrypt_with(&[&key]);
    let backup = new.directory.join("backup");
    cluster.ctl().json(["snapshot", "save", backup.to_str().unwrap()]);
    cluster.ctl().json(["keys", "revoke", text(&revoked, "id")]);
    let restore = || {
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", r#"mount --bind -o ro "$0" "$0" && exec "$@""#]).arg(&old);
        command.arg(programs::quorate()).args(["snapshot", "restore"]).arg(&backup).arg("--surviving").arg(&old);
        command.arg("--config").arg(new.config()).arg("--context-dir").arg(new.directory.join("operator"));
        command.args(["--accept-loss-after", &number(&revoked, "revision").to_string()]);
        command.env("TMPDIR", scratch.path()).output().unwrap()
    };
    let refused = restore();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("in use by another process"), "{refused:?}");
    cluster.node_mut(1).kill();
    let restored = restore();
    assert!(restored.status.success(), "{restored:?}");
    assert_eq!(fs::read_dir(scratch.path()).unwrap().count(), 0);
    new.run();
    let client = new.wait_ready().client();
    client.send(get("/guarded/x").key(text(&kept, "key"))).ok();
    client.send(get("/guarded/x").key(text(&revoked, "key"))).problem(401, "unauthenticated");
}
