//! Completion in real shells, against a real cluster.

use std::{
    fs,
    io::Write,
    net::TcpListener,
    path::Path,
    process::{Command, Stdio},
};
use tempfile::TempDir;
use tests::{Cluster, eventually, json::text, programs};

/// A home folder with the scripts and the context `live`. The default context cannot be read.
fn home(cluster: &Cluster) -> TempDir {
    let home = tempfile::tempdir().unwrap();
    let contexts = home.path().join(".config/quorate/contexts");
    fs::create_dir_all(&contexts).unwrap();
    fs::write(contexts.join("default.toml"), "").unwrap();
    let live = contexts.join("live.toml");
    cluster.ctl().json(["operators", "create", "ann", "--role", "viewer", "--out", live.to_str().unwrap()]);
    for (shell, file) in [("bash", "script.bash"), ("zsh", "_quoratectl"), ("fish", "script.fish")] {
        fs::write(home.path().join(file), cluster.ctl().run(["completions", shell]).stdout).unwrap();
    }
    home
}

fn command(program: &Path, home: &Path) -> Command {
    let path = format!("{}:/usr/bin:/bin", programs::quoratectl().parent().unwrap().display());
    let mut command = Command::new(program);
    command.env_clear().envs([("PATH", &*path), ("TERM", "xterm")]).env("HOME", home).current_dir(home);
    command
}

/// Types each line into an interactive shell, and asserts the last word that the shell has after the Tab.
fn assert_typed(home: &Path, shell: &str, setup: &str, lines: &[(&str, &str)]) {
    let Some(script) = programs::installed("script") else { return };
    // Ctrl-A goes to the start of the line, so that it prints its words instead of running.
    let keys: String = lines.iter().map(|(line, _)| format!("quoratectl {line}\t\x01last \n")).collect();
    let keys = format!("{setup}; last() {{ printf '<%s>\\n' \"${{@: -1}}\" >>words; }}\n{keys}exit\n");
    let expected: String = lines.iter().map(|(_, word)| format!("<{word}>\n")).collect();
    // On a busy machine, a Tab may give up.
    eventually(shell, || {
        fs::write(home.join("words"), "").unwrap();
        let mut command = command(&script, home);
        let mut child =
            command.args(["-qc", shell, "/dev/null"]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut input = child.stdin.take().unwrap();
        input.write_all(keys.as_bytes()).unwrap();
        let screen = String::from_utf8_lossy(&child.wait_with_output().unwrap().stdout).into_owned();
        let words = fs::read_to_string(home.join("words")).unwrap();
        if words == expected { Ok(()) } else { Err(format!("{words}instead of\n{expected}{screen:?}")) }
    });
}

#[test]
#[ignore = "tools"]
fn shells_complete_the_names_of_the_chosen_cluster() {
    let cluster = Cluster::start(1);
    let (ctl, home) = (cluster.ctl(), home(&cluster));
    // More consumers than one Tab reads come before the wanted one.
    let many: String = (0..600).map(|n| format!("a{n:03}: {{}}, ")).collect();
    ctl.apply(&format!(
        "consumers: {{ {many} zoe@example.com: {{}} }}\nlimits: {{ monthly: {{ quota: 5/month, per: consumer }} }}\n\
         routes: {{ orders: {{ paths: [/], respond: {{ status: 200 }}, policies: off }} }}"
    ));
    let key = text(&ctl.json(["keys", "create", "--consumer", "a000"]), "id").to_owned();
    fs::write(home.path().join("my $(touch ran).yaml"), "").unwrap();
    let typed_key = format!("--context live keys get {}", &key[..3]);
    let node = text(&ctl.json(["members", "list"])[0], "name").to_owned();
    let typed_node = format!("--context live members remove {}", &node[..1]);
    let lines = [
        ("--context=live routes get o", "orders"),
        ("--context li", "live"),
        ("--context ~/.config/quorate/contexts/live.toml limits usage m", "monthly"),
        ("keys create --context 'live' --consumer zoe@e", "zoe@example.com"),
        ("--context live consumers show a", "a"),
        ("--context live history route o", "orders"),
        (typed_key.as_str(), key.as_str()),
        (typed_node.as_str(), node.as_str()),
        ("routes get o", "o"),
        ("cluster fin", "finalize-upgrade"),
        ("apply -f my", "my $(touch ran).yaml"),
    ];
    assert_typed(home.path(), "bash --norc -i", "source script.bash", &lines);
    if programs::installed("zsh").is_some() {
        assert_typed(
            home.path(),
            "zsh -f -i",
            "bindkey -e; fpath=(~ $fpath); autoload compinit; compinit -u -D",
            &lines,
        );
    }
    assert!(!home.path().join("ran").exists());
    let Some(fish) = programs::installed("fish") else { return };
    let line = "source script.fish; complete -C 'quoratectl --context live keys revoke '";
    eventually("fish", || {
        let output = command(&fish, home.path()).args(["--no-config", "-c", line]).output().unwrap();
        let offered = String::from_utf8(output.stdout).unwrap();
        if offered.starts_with(&format!("{key}\tactive key of a000")) { Ok(()) } else { Err(offered) }
    });
}

#[test]
fn a_silent_or_stopped_cluster_gives_no_names_and_no_error() {
    let mut cluster = Cluster::start(1);
    let (home, silent) = (home(&cluster), TcpListener::bind("127.0.0.1:0").unwrap());
    let offered = |options: &str| {
        let line = format!("quoratectl --context live {options} operators revoke an");
        let mut command = command(programs::quoratectl(), home.path());
        let output = command.env("QUORATECTL_COMPLETE", "bash").args(["--", &line, "", "an"]).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    eventually("the name", || Some(offered("")).filter(|names| names == "ann\n").ok_or("not offered"));
    assert_eq!(offered(&format!("--endpoint {}", silent.local_addr().unwrap())), "");
    cluster.node_mut(1).kill();
    assert_eq!(offered(""), "");
}
