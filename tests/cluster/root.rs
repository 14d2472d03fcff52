//! Root runs every command of `quorate` on the data directories of another user, whose nodes must still start afterwards.

use super::outside_authority::Authority;
use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
};
use tests::{
    Ctl, Ran,
    cluster::{Node, printed_context, printed_token, quorate},
    permit::Permit,
    programs,
};

/// A user and a group without a name.
const OWNER: u32 = 54_321;
const AS_OWNER: &str = "setpriv --reuid 54321 --regid 54321 --clear-groups";

/// The commands that take a data directory, by their help.
fn commands(words: &[&str]) -> BTreeSet<String> {
    let help = quorate(&[words, &["--help"]].concat()).stdout;
    let Some((_, listed)) = help.split_once("Commands:\n") else {
        return help.contains("--data-dir").then(|| words.join(" ")).into_iter().collect();
    };
    let lines = listed.lines().take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("   "));
    let names = lines.filter_map(|line| line.split_whitespace().next()).filter(|name| *name != "help");
    names.flat_map(|name| commands(&[words, &[name]].concat())).collect()
}

/// The files in and below a folder that the owner does not have.
fn foreign(path: &Path) -> Vec<PathBuf> {
    let own = fs::symlink_metadata(path).is_ok_and(|it| it.uid() != OWNER).then(|| path.to_owned());
    fs::read_dir(path).into_iter().flatten().flatten().flat_map(|entry| foreign(&entry.path())).chain(own).collect()
}

fn owned_node(parent: &Path, name: &str) -> Node {
    let mut node = Node::prepare(parent, name, "");
    fs::create_dir(node.data_dir()).unwrap();
    [&node.directory, &node.data_dir()].into_iter().for_each(|it| chown(it, Some(OWNER), Some(OWNER)).unwrap());
    // The owner may lack access to the folder of the program, so root opens it.
    let start = format!(r#"exec 9<"$0"; exec {AS_OWNER} /proc/self/fd/9 "$@""#);
    node.under = vec!["sh".to_owned(), "-c".to_owned(), start];
    node
}

#[test]
#[ignore = "tools"]
fn no_command_of_root_takes_a_data_directory_from_its_owner() {
    if !rustix::process::geteuid().is_root() {
        return programs::skip("acting for another user needs root");
    }
    let (_permit, place) = (Permit::take(), tempfile::tempdir().unwrap());
    fs::set_permissions(place.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let [mut first, mut second, mut restored, mut signed] =
        ["n1", "n2", "n3", "n4"].map(|name| owned_node(place.path(), name));
    let folders = [&first, &second, &restored, &signed].map(Node::data_dir);
    let (at, tried) = (place.path().display(), RefCell::new(BTreeSet::new()));
    let run = |command: &str, arguments: &str, code: i32| -> Ran {
        let ran = quorate(&Vec::from_iter(command.split(' ').chain(arguments.split_whitespace())));
        assert_eq!(ran.code, code, "{ran}");
        assert_eq!(Vec::from_iter(folders.iter().flat_map(|it| foreign(it))), [] as [PathBuf; 0], "{ran}");
        tried.borrow_mut().insert(command.to_owned());
        ran
    };
    let [n1, n2, n3, n4] = ["n1", "n2", "n3", "n4"].map(|name| format!("--config {at}/{name}/node.toml"));
    let starts = |config: &str, printed: &str| {
        assert!(printed.contains(&format!("{AS_OWNER} quorate run {config}")), "{printed}");
    };

    let init = run("init", &n1, 0);
    starts(&n1, &init.stdout);
    starts(&n1, &run("run", &n1, 1).stderr);
    assert!(run("dev", &format!("--data-dir {at}/n3/data"), 1).stderr.contains(AS_OWNER));
    first.run();
    first.wait_ready();
    starts(
        &n2,
        &run("join", &format!("{n2} --learner --peer {} --token {}", first.cluster, printed_token(&init)), 0).stdout,
    );
    second.under.clear();
    second.run_with(|command| {
        command.args(["--peer", &first.cluster, "--token", &printed_token(&init)]);
    });
    second.wait_ready();
    assert_eq!(second.stop(), Some(0));
    run("operators create", &format!("rescue {n1} --context-dir {at}/rescue"), 0);
    run("serve-isolated", &format!("{n1} --for 0s"), 0);
    let ctl = Ctl::new(printed_context(&init));
    ctl.json(["cluster", "trust"]);
    let backup = format!("{at}/backup.quorate");
    ctl.json(["snapshot", "save", &backup]);
    let revision = quorate(&["snapshot", "inspect", &backup, "-o", "json"]).done()["revision"].clone();
    assert_eq!(first.stop(), Some(0));

    run("migrate", &n1, 0);
    let restore = format!("{backup} {n3} --accept-loss-after {revision} --surviving {at}/n2/data");
    starts(&n3, &run("snapshot restore", &restore, 0).stdout);
    starts(&n1, &run("recover", &format!("{n1} --force-new-cluster --surviving {at}/n2/data"), 0).stdout);

    let authority = Authority::new("outside");
    let sign = |name: &str| authority.sign(&place.path().join(name)).display().to_string();
    fs::write(place.path().join("ca.pem"), &authority.pem).unwrap();
    run("init", &format!("{n4} --ca-certificate {at}/ca.pem --csr-out {at}/csr"), 0);
    let [node, operator] = ["csr/node.csr", "csr/operator.csr"].map(sign);
    starts(&n4, &run("init", &format!("{n4} --certificate {node} --operator-certificate {operator}"), 0).stdout);
    run("certificate request", &format!("{n4} --csr-out {at}/next.csr"), 0);
    run("certificate install", &format!("{n4} --certificate {}", sign("next.csr")), 0);

    assert_eq!(*tried.borrow(), commands(&[]), "add each new command to this test");
    for node in [&mut first, &mut restored, &mut signed] {
        node.run();
        node.wait_ready();
        node.kill();
    }

    // Earlier releases let root run the node, and an upgrade must not stop it.
    fs::read_dir(first.data_dir().join("log"))
        .unwrap()
        .for_each(|it| chown(it.unwrap().path(), Some(0), None).unwrap());
    first.under.clear();
    first.run();
    first.wait_ready();
}
