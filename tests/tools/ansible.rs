//! The Ansible modules for plans, owners and overrides, run by the real Ansible against a local cluster.
//! `packages.rs` tests the role and the other modules on simulated machines.

use serde_json::json;
use std::{
    env, fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::Command,
};
use tests::{Cluster, programs};

const PLAYBOOK: &str = r#"
- hosts: localhost
  gather_facts: false
  tasks:
    - quorate.gateway.resources:
        context: "{{ context }}"
        owner: shop
        resources:
          consumers: { acme: { plan: pro } }
          limits:
            monthly: { quota: 3/month, per: consumer, plans: { pro: { quota: 6/month }, enterprise: unlimited } }
            burst: { rate: 10/s, per: consumer, scope: node }
    - quorate.gateway.override: "{{ item | combine({'context': context}) }}"
      loop: "{{ overrides }}"
    - quorate.gateway.key: { context: "{{ context }}", consumer: acme, name: ci }
"#;

#[test]
#[ignore = "tools"]
fn ansible_declares_plans_owners_and_overrides_idempotently() {
    let Some(program) = programs::installed("ansible-playbook") else { return };
    let cluster = Cluster::start(1);
    let (ctl, folder) = (cluster.ctl(), tempfile::tempdir().unwrap());
    let namespace = folder.path().join("ansible_collections/quorate");
    fs::create_dir_all(&namespace).unwrap();
    symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/ansible"), namespace.join("gateway")).unwrap();
    fs::write(folder.path().join("shop.yml"), PLAYBOOK).unwrap();
    let own = programs::quoratectl().parent().unwrap().to_owned();
    let path = env::join_paths([own].into_iter().chain(env::split_paths(&programs::search_path()))).unwrap();
    // Runs the playbook, and checks how many of its overrides have changed.
    let play = |overrides: &serde_json::Value, more: &[&str], changes: usize| {
        let variables = json!({ "context": ctl.context(), "overrides": overrides });
        let mut command = Command::new(&program);
        command.current_dir(folder.path()).args(["shop.yml", "--diff", "-e", &variables.to_string()]).args(more);
        command.env("PATH", &path).env("HOME", folder.path()).env("ANSIBLE_COLLECTIONS_PATH", folder.path());
        command.env("LC_ALL", "C.UTF-8").env("ANSIBLE_PIPELINING", "1").env("PYTHONDONTWRITEBYTECODE", "1");
        let ran = command.output().unwrap();
        let told = String::from_utf8_lossy(&ran.stdout).into_owned() + &String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.success(), "{told}");
        assert_eq!(told.matches("changed: [localhost] => (item=").count(), changes, "{told}");
        told
    };
    let shown = |limit: &str| ctl.json(["limits", "override", limit, "--subject", "acme", "--show"]);
    let mut overrides = json!([
        { "limit": "monthly", "subject": "acme", "quota": "50/month" },
        { "limit": "burst", "subject": "acme", "rate": "6000/min" },
        { "limit": "monthly", "subject": "gone", "state": "absent" },
    ]);

    play(&overrides, &["--check"], 2);
    play(&overrides, &[], 2);
    assert_eq!(ctl.json(["limits", "get", "monthly"])["owner"], "shop");
    assert_eq!(shown("burst")["rule"], "6000/min, burst 100");

    // Neither a grant nor a pause is a difference. A new key would get around the pause.
    let keys = ctl.json(["keys", "list"]);
    ctl.json(["keys", "pause", keys[0]["id"].as_str().unwrap()]);
    ctl.json(["limits", "grant", "monthly", "--subject", "acme", "--amount", "5"]);
    let told = play(&overrides, &[], 0);
    assert!(told.contains("changed=0"), "{told}");

    // An end is a difference.
    ctl.json(["limits", "override", "monthly", "--subject", "acme", "--quota", "50/month", "--for", "7d"]);
    overrides[1]["state"] = "absent".into();
    play(&overrides, &[], 2);
    let monthly = shown("monthly");
    assert!(monthly["rule"] == "50/month" && monthly["until"].is_null(), "{monthly}");
    assert!(shown("burst")["rule"].is_null());
}

#[test]
#[ignore = "tools"]
fn a_task_that_leaves_a_node_pending_fails_and_returns_its_key() {
    const PLAYBOOK: &str = r#"
- hosts: localhost
  gather_facts: false
  tasks:
    - quorate.gateway.key: { consumer: acme, name: ci }
      register: made
      ignore_errors: true
    - assert: { that: [made is failed, made is changed, "made.key == 'qk_secret'", "'n3' in made.msg"] }
"#;
    // What `quoratectl` prints then. A real cluster leaves no node pending within the default timeout.
    const QUORATECTL: &str = r#"#!/bin/sh
case "$*" in *"keys list"*) echo '[]'; exit;; esac
echo '{"id": "k1", "key": "qk_secret"}'
echo '{"error": {"type": "fence_pending", "message": "n3 did not confirm it", "hint": ""}}' >&2
exit 3
"#;
    let Some(program) = programs::installed("ansible-playbook") else { return };
    let folder = tempfile::tempdir().unwrap();
    let (namespace, ctl) = (folder.path().join("ansible_collections/quorate"), folder.path().join("quoratectl"));
    fs::create_dir_all(&namespace).unwrap();
    symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/ansible"), namespace.join("gateway")).unwrap();
    fs::write(folder.path().join("key.yml"), PLAYBOOK).unwrap();
    fs::write(&ctl, QUORATECTL).unwrap();
    fs::set_permissions(&ctl, fs::Permissions::from_mode(0o700)).unwrap();
    let others = programs::search_path();
    let path = env::join_paths([folder.path().to_owned()].into_iter().chain(env::split_paths(&others))).unwrap();
    let mut command = Command::new(program);
    command.current_dir(folder.path()).arg("key.yml");
    command.env("PATH", path).env("HOME", folder.path()).env("ANSIBLE_COLLECTIONS_PATH", folder.path());
    command.env("LC_ALL", "C.UTF-8").env("ANSIBLE_PIPELINING", "1").env("PYTHONDONTWRITEBYTECODE", "1");
    let ran = command.output().unwrap();
    assert!(ran.status.success(), "{}{}", String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
}
