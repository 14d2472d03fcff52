//! Command-line output and behaviour that users and scripts rely on.

mod completion;
mod import;
mod pem_files;
pub mod terminal;

use crate::shared::{ctl, dev};
use std::process::Command;
use tests::{cluster::quorate, programs};

#[test]
fn both_programs_print_version_and_help() {
    for program in [programs::quorate(), programs::quoratectl()] {
        let version = Command::new(program).arg("--version").output().unwrap();
        assert!(version.status.success());
        assert!(String::from_utf8_lossy(&version.stdout).contains(env!("CARGO_PKG_VERSION")));
        let help = Command::new(program).arg("--help").output().unwrap();
        assert!(help.status.success() && !help.stdout.is_empty());
        assert_eq!(Command::new(program).arg("frobnicate").output().unwrap().status.code(), Some(2));
    }
    for verb in ["dev", "init", "join", "run", "check", "import"] {
        assert_eq!(quorate(&[verb, "--help"]).code, 0, "{verb}");
    }
}

#[test]
fn check_warns_of_an_advertised_address_that_its_listener_cannot_serve() {
    let file = tempfile::Builder::new().suffix(".toml").tempfile().unwrap();
    let check = |lines: &str| {
        std::fs::write(&file, format!("name = 'a'\n[cluster]\nadvertise = '[2001:db8::1]:7400'\n{lines}")).unwrap();
        let ran = quorate(&["check", file.path().to_str().unwrap()]);
        assert_eq!(ran.code, 0, "{ran}");
        ran.stderr
    };
    let warnings = check("");
    let expected = ":3:13: cluster.advertise: [2001:db8::1]:7400 does not reach the listener on 0.0.0.0:7400, which \
        accepts only IPv4: set cluster.bind to \"[::]:7400\"";
    assert!(warnings.contains(expected) && warnings.contains("set gateway.bind to \"[::]:8080\""), "{warnings}");
    assert_eq!(check("bind = '[::]:7400'\n[gateway]\nbind = '[::]:8080'"), "");
}

#[test]
fn both_programs_write_completions_and_a_man_page_for_each_command() {
    let folder = tempfile::tempdir().unwrap();
    for (program, page, word) in [
        (programs::quorate(), "quorate-snapshot-restore.1", "serve-isolated"),
        (programs::quoratectl(), "quoratectl-keys-create.1", "finalize-upgrade"),
    ] {
        let pages = folder.path().join("man1");
        assert!(Command::new(program).arg("man").arg(&pages).status().unwrap().success());
        assert!(std::fs::read_to_string(pages.join(page)).unwrap().contains(".SH OPTIONS"));
        let script = Command::new(program).args(["completions", "elvish"]).output().unwrap().stdout;
        assert!(String::from_utf8(script).unwrap().contains(word));
        let failed = Command::new(program).arg("man").arg(pages.join(page)).output().unwrap();
        assert!(!failed.status.success() && String::from_utf8_lossy(&failed.stderr).contains(page));
    }
}

#[test]
fn a_configuration_of_another_gateway_becomes_a_resource_file() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (from, to) = (path("kong.yaml"), path("resources.yaml"));
    std::fs::write(&from, "services: [{name: a, url: 'http://127.0.0.1:1', routes: [{name: a, paths: [/a]}]}]")
        .unwrap();
    let ran = quorate(&["import", "kong", &from, "-o", &to]);
    assert!(ran.code == 0 && ran.stderr.contains("1 upstream, 1 route"), "{ran}");
    assert_eq!(quorate(&["check", &to]).code, 0);
    assert_eq!(quorate(&["import", "nginx", &from]).code, 1);
}

#[test]
fn completions_are_generated_for_every_shell() {
    for shell in ["bash", "zsh", "fish"] {
        let ran = Command::new(programs::quoratectl()).args(["completions", shell]).output().unwrap();
        assert!(
            ran.status.success() && String::from_utf8_lossy(&ran.stdout).contains("QUORATECTL_COMPLETE"),
            "{shell}"
        );
    }
}

#[test]
fn table_yaml_and_json_output_agree() {
    let json = ctl().json(["members", "list"]);
    let table = ctl().run(["members", "list"]);
    let yaml = ctl().run(["-o", "yaml", "members", "list"]);
    for output in [&table, &yaml] {
        assert_eq!(output.code, 0, "{output}");
        for node in &dev().ready().nodes {
            assert!(output.stdout.contains(&node.cluster), "{output}");
        }
    }
    assert_eq!(json.as_array().map(Vec::len), Some(3));
}

#[test]
fn errors_are_plain_text_on_stderr_by_default() {
    let ran = ctl().run(["keys", "create", "--consumer", "nobody"]);
    assert_eq!(ran.code, 1, "{ran}");
    assert!(ran.stderr.contains("nobody") && ran.stderr.starts_with("error: "), "{ran}");
    assert!(ran.stdout.is_empty(), "{ran}");
}

#[test]
fn a_missing_context_is_reported_as_a_usage_error() {
    let empty = tempfile::tempdir().unwrap();
    let ran = Command::new(programs::quoratectl())
        .args(["cluster", "status"])
        .env_remove("QUORATE_CONTEXT")
        .env("QUORATE_HOME", empty.path())
        .env("HOME", empty.path())
        .output()
        .unwrap();
    assert_eq!(ran.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&ran.stderr).contains("context"));
}

#[test]
fn a_context_in_the_environment_is_used() {
    let ran = Command::new(programs::quoratectl())
        .args(["-o", "json", "cluster", "status"])
        .env("QUORATE_CONTEXT", ctl().context())
        .output()
        .unwrap();
    assert_eq!(ran.status.code(), Some(0), "{}", String::from_utf8_lossy(&ran.stderr));
}

#[test]
fn snapshot_save_never_overwrites_an_existing_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup.quorate");
    let arguments = ["snapshot".as_ref(), "save".as_ref(), file.as_os_str()];
    ctl().json(arguments);
    assert!(std::fs::metadata(&file).unwrap().len() > 100);
    let again = ctl().run_json(arguments);
    assert_ne!(again.code, 0, "{again}");
}
