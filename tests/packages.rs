//! Packaging: the Debian package with its setup and disaster recovery guides, Ansible, and the Helm chart's pods. The
//! scripts in `tests/packages` simulate the systemd hosts and Kubernetes.

use std::{path::Path, process::Command};
use tests::{permit::Permit, programs};

/// Runs a script against the programs under test. Skips it without root or if a required tool is missing.
pub fn live(script: &str, needs: &[&str]) {
    if needs.iter().any(|program| programs::installed(program).is_none()) {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        return programs::skip("namespaces and mounts need root");
    }
    let _permit = Permit::take();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("packages").join(script);
    let programs = programs::quorate().parent().expect("a folder");
    let ran =
        Command::new(script).arg(programs).env("PYTHONDONTWRITEBYTECODE", "1").output().expect("the script starts");
    let [stdout, stderr] = [&ran.stdout, &ran.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(ran.status.success(), "{stdout}\n{stderr}");
}

#[test]
fn machines_with_the_package_form_a_cluster_and_recover_from_disasters() {
    let needs =
        ["ansible-playbook", "curl", "dpkg-deb", "haproxy", "help2man", "ip", "jq", "prometheus", "systemd-nspawn"];
    live("install.py", &needs);
}

#[test]
fn pods_form_one_cluster_that_survives_pod_replacement() {
    live("pods.py", &["busybox", "curl", "helm", "ip", "jq", "openssl", "umoci"]);
}
