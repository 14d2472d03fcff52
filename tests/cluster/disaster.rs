//! A new cluster can be restored from an automatic backup. The other recovery procedures are in docs/recover.md, whose
//! commands `packages.rs` runs.

mod histories;
mod read_only;
mod twice;

use std::fs;
use tests::{
    Cluster, Upstream,
    client::get,
    eventually,
    json::{number, text},
    object_store::ObjectStore,
    outside_server::{OutsideServer, ServerFault},
};

#[test]
#[ignore = "tools"]
fn a_scheduled_backup_can_be_restored() {
    let Some(store) = ObjectStore::start() else { return };
    let upstream = Upstream::echo();
    let folder = tempfile::tempdir().unwrap();
    let settings = [
        ("QUORATE_BACKUP_FOLDER", folder.path().to_str().unwrap()),
        ("QUORATE_BACKUP_INTERVAL", "1s"),
        ("QUORATE_BACKUP_KEEP", "2"),
    ];
    let mut cluster = Cluster::start_with(1, &settings);
    cluster.apply_example(&upstream.url());
    let made = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    // A backup's file name contains its revision, and the newest backup sorts last.
    let newest = || {
        let names = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let newest = names.filter(|name| name.starts_with("quorate-")).max().ok_or("there is none")?;
        let revision = newest.trim_end_matches(".quorate").rsplit("-r").next().unwrap().parse::<u64>().unwrap();
        if revision >= number(&made, "revision") { Ok((newest, revision.to_string())) } else { Err("it is too old") }
    };
    eventually("a backup with the key", newest);
    eventually("the metrics report the backup", || {
        let metrics = cluster.node(1).ops().send(get("/metrics")).ok().text();
        let mut lines = metrics.lines();
        let is_told = lines.any(|line| {
            line.strip_prefix("quorate_backup_last_success_timestamp_seconds ").is_some_and(|value| value != "0")
        });
        if is_told { Ok(()) } else { Err(metrics) }
    });

    // Back up to an object store bucket, where old backups must be pruned.
    let credentials = folder.path().join("credentials");
    fs::write(&credentials, "[default]\naws_access_key_id = test\naws_secret_access_key = test\n").unwrap();
    let node = cluster.node_mut(1);
    node.kill();
    node.environment = vec![
        ("QUORATE_BACKUP_BUCKET", format!("{}/quorate", store.bucket)),
        ("QUORATE_BACKUP_CREDENTIALS_FILE", credentials.to_str().unwrap().to_owned()),
        ("QUORATE_BACKUP_INTERVAL", "1s".to_owned()),
        ("QUORATE_BACKUP_KEEP", "2".to_owned()),
    ];
    node.run();
    node.wait_ready();
    let first = eventually("a backup in the bucket", || store.names().first().cloned().ok_or("there is none"));
    let copies = eventually("the first backup is removed", || {
        let names = store.names();
        if names.len() == 2 && !names.contains(&first) { Ok(names) } else { Err(format!("{first} of {names:?}")) }
    });
    cluster.node_mut(1).kill();
    assert!(copies.iter().all(|name| name.starts_with("quorate/quorate-")), "{copies:?}");

    let name = store.names().pop().unwrap();
    let revision = name.trim_end_matches(".quorate").rsplit("-r").next().unwrap();
    let mut new = cluster.prepare("new");
    new.environment.clear();
    let (config, file) = (new.config(), folder.path().join("from-the-bucket.quorate"));
    fs::write(&file, store.read(&name)).unwrap();
    let (config, file) = (config.to_str().unwrap(), file.to_str().unwrap());
    let restored =
        tests::cluster::quorate(&["snapshot", "restore", file, "--config", config, "--accept-loss-after", revision]);
    assert_eq!(restored.code, 0, "{restored}");
    new.run();
    new.wait_ready();
    new.client().send(get("/guarded/x").key(text(&made, "key"))).ok();
}

#[test]
#[ignore = "tools"]
fn a_bucket_gets_its_virtual_host_and_encryption_headers() {
    let Some(store) = ObjectStore::start() else { return };
    let recorder = OutsideServer::before(&store.bucket, ServerFault::None);
    let credentials = tempfile::NamedTempFile::new().unwrap();
    fs::write(&credentials, "aws_access_key_id = test\naws_secret_access_key = test\n").unwrap();
    let host = recorder.address.replace("127.0.0.1", "localhost");
    let settings = [
        ("QUORATE_BACKUP_VIRTUAL_HOST", "true"),
        ("QUORATE_BACKUP_ENCRYPTION", "AES256"),
        ("QUORATE_BACKUP_INTERVAL", "1s"),
        ("QUORATE_BACKUP_BUCKET", &format!("http://{host}/backups/quorate")),
        ("QUORATE_BACKUP_CREDENTIALS_FILE", credentials.path().to_str().unwrap()),
    ];
    let mut cluster = Cluster::start_with(1, &settings);
    let name = eventually("a backup in the bucket", || store.names().pop().ok_or("there is none"));
    assert!(store.read(&name).len() > 100);
    let heads: Vec<String> = recorder.heads().into_iter().filter(|head| !head.is_empty()).collect();
    assert!(heads.iter().any(|head| head.contains("x-amz-copy-source: /backups/quorate/.")), "{heads:?}");
    for head in heads {
        assert!(
            head.contains(&format!("host: backups.{host}\r\n")) && !head.contains(" /backups/quorate/quorate"),
            "{head}"
        );
        // A store rejects these headers on a download.
        assert_eq!(
            head.contains("x-amz-server-side-encryption: AES256\r\n"),
            head.starts_with("PUT /quorate/"),
            "{head}"
        );
    }

    // This store has no KMS, so only the request is checked.
    let kms = [("QUORATE_BACKUP_ENCRYPTION", "aws:kms"), ("QUORATE_BACKUP_KMS_KEY", "alias/backups")];
    let node = cluster.node_mut(1);
    node.kill();
    node.environment.extend(kms.map(|(name, value)| (name, value.to_owned())));
    node.run();
    let upload = eventually("an upload with the key", || {
        let header = "x-amz-server-side-encryption-aws-kms-key-id: alias/backups\r\n";
        recorder.heads().into_iter().find(|head| head.contains(header)).ok_or("there is none")
    });
    let signed = "x-amz-server-side-encryption%3Bx-amz-server-side-encryption-aws-kms-key-id";
    assert!(upload.contains(signed) && upload.contains("x-amz-server-side-encryption: aws:kms\r\n"), "{upload}");
}
