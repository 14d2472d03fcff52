//! Packaging: the Debian package with its setup and disaster recovery guides, Ansible, and the Helm chart's pods. The
//! scripts in `tests/packages` simulate the systemd hosts and the kubelet, and start a real Kubernetes control plane.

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
fn machines_with_the_package_form_a_cluster_and_recover_from_disasters() {
    let needs = [
        "ansible-playbook",
        "curl",
        "dpkg-deb",
        "haproxy",
        "ip",
        "jq",
        "man",
        "prometheus",
        "systemd-nspawn",
        "/usr/lib/python3/dist-packages/apt",
    ];
    live("install.py", &needs);
}

#[test]
fn pods_form_one_cluster_that_survives_pod_replacement() {
    let Some(_) = programs::python_with("kubernetes_validate, yaml") else { return };
    live("pods.py", &["busybox", "curl", "helm", "ip", "jq", "openssl", "umoci"]);
}

#[test]
fn the_chart_installs_and_upgrades_on_a_real_control_plane() {
    let needs = ["etcd", "helm", "ip", "kube-apiserver", "kube-controller-manager", "kubectl", "openssl"];
    live("control_plane.py", &needs);
}
