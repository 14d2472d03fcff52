//! Encrypted backups, and restores between the two forms.

use super::{CONSUMER, assert_refused, assert_serves, files, hex, plant, save, snapshot, utf8};
use std::{collections::BTreeSet, fs, path::Path};
use tests::{
    Cluster, Upstream,
    cluster::{Node, quorate},
    ctl::Ran,
    eventually,
    json::{list, number},
    key_file::{new_key, write_keys},
    object_store::ObjectStore,
};

/// The key of `backup-1.quorate`. Neither ever changes: a new format gets a new file.
const FROZEN_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

fn restore(node: &Node, backup: &Path, revision: u64, more: &[&str]) -> Ran {
    let (context, revision) = (node.directory.join("operator"), revision.to_string());
    let options = ["--context-dir", utf8(&context), "--accept-loss-after", &revision];
    snapshot(node, "restore", backup, &[&options, more].concat())
}

#[test]
#[ignore = "tools"]
fn one_key_and_one_backup_restore_everything() {
    let Some(store) = ObjectStore::start() else { return };
    let (upstream, folder) = (Upstream::echo(), tempfile::tempdir().unwrap());
    let (key, offline) = (new_key(), new_key());
    let credentials = folder.path().join("credentials");
    fs::write(&credentials, "aws_access_key_id = test\naws_secret_access_key = test\n").unwrap();
    let mut cluster = Cluster::start_changed(1, |node| {
        node.encrypt_with(&[&key, &offline]);
        node.environment = vec![
            ("QUORATE_BACKUP_BUCKET", format!("{}/quorate", store.bucket)),
            ("QUORATE_BACKUP_CREDENTIALS_FILE", utf8(&credentials).to_owned()),
            ("QUORATE_BACKUP_INTERVAL", "1s".to_owned()),
        ];
    });
    let api_key = plant(&cluster, &upstream);
    let backup = folder.path().join("backup");
    let revision = eventually("the bucket has a backup with the API key", || {
        fs::write(&backup, store.read(&store.names().pop().ok_or("there is none")?)).unwrap();
        let found = snapshot(cluster.node(1), "inspect", &backup, &[]).done();
        assert_eq!(found["bytes"], backup.metadata().unwrap().len());
        if found["counts"]["keys"] == 2 { Ok(number(&found, "revision")) } else { Err("it is too old") }
    });
    cluster.node_mut(1).kill();

    let mut new = cluster.prepare("new");
    assert_refused(&restore(&new, &backup, revision, &[]), &["no key file was given", "encrypted data directory"]);
    new.encrypt_with(&[&new_key()]);
    assert_refused(&restore(&new, &backup, revision, &[]), &["the key file has only"]);
    assert!(!new.data_dir().exists());
    new.encrypt_with(&[&offline]);
    assert!(list(&restore(&new, &backup, revision, &[]).done(), "secrets_to_set").is_empty());
    new.run();
    assert_serves(new.wait_ready(), &api_key);
}

/// Changes the keys of a running and of a stopped node. `all` reads the scheduled backups, oldest first.
fn each_change_of_keys_causes_one_backup(settings: &[(&'static str, &str)], all: impl Fn() -> Vec<Vec<u8>>) {
    let [first, second, third] = [(); 3].map(|()| new_key());
    let mut cluster = Cluster::start_changed(1, |node| {
        node.encrypt_with(&[&first]);
        node.environment.extend(settings.iter().map(|(name, value)| (*name, (*value).to_owned())));
    });
    let node = cluster.node_mut(1);
    let newest_opens_with = |node: &Node, key: &str| {
        let (backup, keys) = (node.directory.join("newest"), node.directory.join("offline"));
        write_keys(&keys, &[key]);
        eventually("the key opens the newest backup", || {
            fs::write(&backup, all().pop().unwrap_or_default()).unwrap();
            let ran = quorate(&["snapshot", "inspect", utf8(&backup), "--encryption-key-file", utf8(&keys)]);
            if ran.code == 0 { Ok(()) } else { Err(ran) }
        });
    };
    newest_opens_with(node, &first);
    node.encrypt_with(&[&first, &second]);
    newest_opens_with(node, &second);
    node.kill();
    node.encrypt_with(&[&second, &third]);
    node.run();
    newest_opens_with(node.wait_ready(), &third);

    // A restart alone causes none. The new leader has decided long before the file is read again.
    node.kill();
    node.run();
    node.wait_ready().encrypt_with(&[&third, &first]);
    newest_opens_with(node, &first);
    assert!(all().len() <= 4, "{} backups", all().len());
}

#[test]
fn a_backup_in_a_folder_is_due_when_the_keys_change() {
    let folder = tempfile::tempdir().unwrap();
    each_change_of_keys_causes_one_backup(&[("QUORATE_BACKUP_FOLDER", utf8(folder.path()))], || {
        let paths = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
        let backups = BTreeSet::from_iter(paths.filter(|path| utf8(path).ends_with(".quorate")));
        backups.iter().map(|path| fs::read(path).unwrap()).collect()
    });
}

#[test]
#[ignore = "tools"]
fn a_backup_in_a_bucket_is_due_when_the_keys_change() {
    let Some(store) = ObjectStore::start() else { return };
    let (credentials, bucket) = (tempfile::NamedTempFile::new().unwrap(), format!("{}/quorate", store.bucket));
    fs::write(&credentials, "aws_access_key_id = test\naws_secret_access_key = test\n").unwrap();
    let settings = [("QUORATE_BACKUP_BUCKET", &*bucket), ("QUORATE_BACKUP_CREDENTIALS_FILE", utf8(credentials.path()))];
    each_change_of_keys_causes_one_backup(&settings, || store.names().iter().map(|name| store.read(name)).collect());
}

#[test]
#[ignore = "nodes"]
fn a_plain_node_is_encrypted_by_a_restore_and_its_older_backup_is_not_chosen_for_a_missing_key() {
    let (upstream, folder) = (Upstream::echo(), tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start(1);
    let api_key = plant(&cluster, &upstream);
    let plain = folder.path().join("plain");
    fs::rename(save(&cluster, "plain"), &plain).unwrap();
    let revision = number(&snapshot(cluster.node(1), "inspect", &plain, &[]).done(), "revision");
    cluster.node_mut(1).stop();

    let (mut new, key) = (cluster.prepare("new"), new_key());
    new.encrypt_with(&[&key]);
    let restored = restore(&new, &plain, revision, &["--surviving", utf8(&cluster.node(1).data_dir())]).done();
    new.run();
    assert_serves(new.wait_ready(), &api_key);
    let (ctl, encrypted) = (tests::ctl::Ctl::new(restored["context"].as_str().unwrap()), folder.path().join("later"));
    assert_eq!(ctl.json_soon(&["snapshot", "save", utf8(&encrypted)])["encrypted"], true);
    new.stop();
    let has_name = |bytes: &Vec<u8>| bytes.windows(CONSUMER.len()).any(|part| part == CONSUMER.as_bytes());
    assert!(!files(&new.data_dir()).values().any(has_name));

    let third = cluster.prepare("third");
    assert_refused(&restore(&third, folder.path(), revision, &[]), &["later: is encrypted", "name it"]);
    third.encrypt_with(&[&key]);
    assert_refused(&restore(&third, folder.path(), revision, &[]), &["later holds the cluster"]);
    // A damaged backup is skipped, as a plain one is.
    let mut bytes = fs::read(&encrypted).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&encrypted, bytes).unwrap();
    assert_refused(&snapshot(&third, "inspect", &encrypted, &[]), &["damaged at byte"]);
    assert_eq!(list(&restore(&third, folder.path(), revision, &[]).done(), "secrets_to_set"), ["orders"]);
}

#[test]
fn the_frozen_encrypted_backup_is_restored_with_its_secrets() {
    let (folder, backups) =
        (tempfile::tempdir().unwrap(), Path::new(env!("CARGO_MANIFEST_DIR")).join("cluster/encryption/frozen"));
    let (node, file) = (Node::prepare(folder.path(), "n1", ""), backups.join("backup-1.quorate"));
    node.encrypt_with(&[FROZEN_KEY]);
    let audit = quorate(&["snapshot", "audit", utf8(&file), "--encryption-key-file", utf8(&node.key_file())]);
    assert!(audit.stdout.contains("orders"), "{audit}");
    let found = snapshot(&node, "inspect", &file, &[]).done();
    let id = found["encryption_key_ids"][0].as_str().unwrap();
    assert_refused(&quorate(&["snapshot", "inspect", utf8(&file)]), &["no key file was given", id]);
    // The readable label: its format, the cluster, the history, the time and the index.
    let hex = hex(&fs::read(&file).unwrap());
    let [at, index] = ["at_ms", "index"].map(|field| number(&found, field).swap_bytes());
    let cluster = found["cluster"].as_str().unwrap();
    assert!(hex.contains(&format!("01{cluster}{cluster}{at:016x}{index:016x}")), "{found}");
    let restored = restore(&node, &backups, number(&found, "revision"), &[]).done();
    assert!(list(&restored, "secrets_to_set").is_empty(), "{restored}");
    assert!(files(&node.data_dir()).keys().any(|path| utf8(path).starts_with("pki/sealing-")));
}
