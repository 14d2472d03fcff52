//! Packaging: the Debian package with its setup and disaster recovery guides, Ansible, and the Helm chart. The
//! scripts in `tests/packages` simulate the systemd hosts, and start a real Kubernetes control plane.

use std::{path::Path, process::Command};
use tests::{permit::Permit, programs};

/// Runs a script against the programs under test. Skips it without root or if a required tool is missing.
pub fn live(script: &str, needs: &[&str]) {
    if needs.iter().chain(&["python3"]).any(|program| programs::installed(program).is_none()) {
        return;
    }
    // Root in a container may lack the right too.
    let isolated =
        Command::new("unshare").args(["--mount", "--net", "--pid", "--fork", "--mount-proc", "true"]).output();
    if !isolated.is_ok_and(|output| output.status.success()) {
        return programs::skip("namespaces and mounts are not permitted: run as root, with CAP_SYS_ADMIN");
    }
    let _permit = Permit::take();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("packages").join(script);
    let programs = programs::quorate().parent().expect("a folder");
    let mut command = Command::new(script);
    command.arg(programs).env("PATH", programs::search_path()).env("PYTHONDONTWRITEBYTECODE", "1");
    let ran = command.output().expect("the script starts");
    let [stdout, stderr] = [&ran.stdout, &ran.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(ran.status.success(), "{stdout}\n{stderr}");
}

#[test]
#[ignore = "packages"]
fn machines_with_the_package_form_a_cluster_and_recover_from_disasters() {
    let needs = [
        "ansible-playbook",
        "curl",
        "dpkg-deb",
        "haproxy",
        "ip",
        "jq",
        "logrotate",
        "man",
        "prometheus",
        "systemd-nspawn",
        "/usr/lib/python3/dist-packages/apt",
    ];
    live("install.py", &needs);
}

#[test]
#[ignore = "packages"]
fn a_purge_empties_a_data_directory_that_is_a_mount_point() {
    if !Command::new("unshare").args(["--mount", "true"]).output().is_ok_and(|ran| ran.status.success()) {
        return programs::skip("a mount namespace needs root");
    }
    // Every path of the script moves into a temporary folder.
    let root = tempfile::tempdir().unwrap();
    let script = include_str!("../../deploy/debian/postrm").replace(" /", " ./");
    std::fs::write(root.path().join("postrm"), script).unwrap();
    let steps = "mkdir -p var/lib/quorate var/log/quorate && mount -t tmpfs tmpfs var/lib/quorate && \
        mkdir var/lib/quorate/pki && touch var/lib/quorate/pki/key var/lib/quorate/.hidden var/log/quorate/access.log && \
        sh postrm purge && find var -mindepth 2";
    let ran = Command::new("unshare").args(["--mount", "sh", "-c", steps]).current_dir(&root).output().unwrap();
    assert!(ran.status.success() && ran.stdout == b"var/lib/quorate\n", "{ran:?}");
}

#[test]
#[ignore = "packages"]
fn the_chart_renders_what_its_values_say() {
    let Some(_) = programs::python_with("kubernetes_validate, yaml") else { return };
    live("chart.py", &["helm"]);
}

#[test]
#[ignore = "packages"]
fn the_chart_installs_and_upgrades_on_a_real_control_plane() {
    let needs = ["etcd", "git", "helm", "ip", "kube-apiserver", "kube-controller-manager", "kubectl", "openssl"];
    live("control_plane.py", &needs);
}

#[test]
#[ignore = "packages"]
fn the_controller_follows_a_real_api_server_and_survives_its_faults() {
    live("controller.py", &["etcd", "helm", "ip", "kube-apiserver", "kubectl", "openssl"]);
}
