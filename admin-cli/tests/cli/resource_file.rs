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
