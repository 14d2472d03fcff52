//! Command-line output and behaviour that users and scripts rely on.

mod completion;
mod import;
mod pem_files;
pub mod terminal;

use crate::shared::{ctl, dev};
use std::{path::Path, process::Command};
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

/// Runs the build script of both programs the way cargo does. The test binaries cannot be used for this: they are debug
/// builds, whose version omits the commit.
#[test]
fn the_version_of_a_release_build_includes_its_commit() {
    let folder = tempfile::tempdir().unwrap();
    let script = folder.path().join("commit");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/commit.rs");
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    assert!(Command::new(rustc).args(["--edition", "2024", "-o"]).arg(&script).arg(source).status().unwrap().success());
    let git = |arguments: &[&str]| {
        let identity = ["-c", "user.name=a", "-c", "user.email=a@b.example"];
        let mut git = Command::new("git");
        git.current_dir(folder.path()).env("GIT_COMMITTER_DATE", "2027-01-02T03:04:05+01:00");
        let said = git.args(identity).args(arguments).output().unwrap();
        assert!(said.status.success(), "{said:?}");
        String::from_utf8(said.stdout).unwrap().trim().to_owned()
    };
    let version_in = |package: &str, profile: &str, given: Option<&str>| {
        let (mut command, package) = (Command::new(&script), folder.path().join(package));
        std::fs::create_dir_all(&package).unwrap();
        command.current_dir(package).env("PROFILE", profile).env("CARGO_PKG_VERSION", "1.2.3");
        command.env_remove("QUORATE_COMMIT_TIME");
        command.env_remove("QUORATE_COMMIT").envs(given.map(|commit| ("QUORATE_COMMIT", commit)));
        let said = String::from_utf8(command.output().unwrap().stdout).unwrap();
        let (_, version) = said.trim_end().split_once("cargo::rustc-env=QUORATE_VERSION=").expect("a version");
        (version.to_owned(), said.contains("rerun-if-changed"))
    };
    let version = |profile, given| version_in("node", profile, given);
    assert_eq!(version("release", None), ("1.2.3".to_owned(), false));
    assert_eq!(version("release", Some("0123456789abcdef")).0, "1.2.3+0.g0123456 (0123456789ab)");
    git(&["init", "--quiet"]);
    git(&["commit", "--quiet", "--allow-empty", "--message", "first"]);
    let commit = git(&["rev-parse", "HEAD"]);
    assert_eq!(version("release", None), (format!("1.2.3+20270102020405.g{commit:.7} ({commit:.12})"), true));
    git(&["tag", "v1.2.2"]);
    assert!(version("release", None).0.starts_with("1.2.3+"));
    git(&["tag", "v1.2.3"]);
    assert_eq!(version("release", None).0, format!("1.2.3 ({commit:.12})"));
    assert_eq!(version("debug", None), ("1.2.3".to_owned(), false));
    for time in ["20270102020406", "20270102020407"] {
        git(&["commit", "--quiet", "--allow-empty", "--message", "in the same second"]);
        assert!(version("release", None).0.starts_with(&format!("1.2.3+{time}.g")), "{time}");
    }
    for (date, time) in [("2028-02-29T23:59:59", "20280229235959"), ("2028-12-31T00:00:00", "20281231000000")] {
        let mut later = Command::new("git");
        later.current_dir(folder.path()).env("GIT_COMMITTER_DATE", format!("{date}Z"));
        later.args(["-c", "user.name=a", "-c", "user.email=a@b.example", "commit", "-q", "--allow-empty", "-m", date]);
        assert!(later.status().unwrap().success());
        assert!(version("release", None).0.starts_with(&format!("1.2.3+{time}.g")), "{time}");
    }
    assert_eq!(version_in("vendor/quorate/node", "release", None).0, "1.2.3");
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
