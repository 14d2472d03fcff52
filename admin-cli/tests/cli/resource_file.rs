//! `export` and `apply --prune` do not lose resources unnoticed.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn an_incomplete_export_warns_as_yaml_and_fails_as_json() {
    const NOTE: &str = "route \"next\" was written by a newer release and is left out";
    let (bench, node) = bench().await;
    node.set_export(format!("# {NOTE}\n{EXPORT}"));

    let json = bench.run("export -o json").await;
    assert_eq!((json.code, json.stdout.as_str()), (1, ""), "{}", json.stderr);
    assert!(json.error()["message"].as_str().unwrap().contains(NOTE), "{}", json.stderr);

    let yaml = bench.run("export").await;
    assert!(yaml.code == 0 && yaml.stdout.contains(NOTE), "{}", yaml.stdout);
    assert!(yaml.stderr.contains(NOTE), "{}", yaml.stderr);
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_prune_applies_only_to_the_revision_that_was_shown() {
    let (bench, node) = bench().await;
    bench.write("gateway.yaml", EXPORT);
    // The node reports revision 11 for dry runs.
    for (option, revision) in [("", 11), ("--if-revision 7", 7)] {
        // The master side of a pseudo-terminal is a terminal, and reads back the echo of what is written to it.
        let mut terminal = std::fs::File::options().read(true).write(true).open("/dev/ptmx").unwrap();
        std::io::Write::write_all(&mut terminal, b"y\n").unwrap();
        let child = bench.command(&format!("apply -f gateway.yaml --prune {option}")).stdin(terminal).spawn().unwrap();
        let output = tokio::time::timeout(PATIENCE, child.wait_with_output()).await.unwrap().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && stderr.contains("This deletes limit orders"), "{stderr}");
        let applied = node.calls().pop().unwrap();
        assert_eq!((applied.method, applied.write.unwrap().if_revision), ("resources.apply", Some(revision)));
    }
}
