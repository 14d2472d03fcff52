//! What a command reports when its timeout expires after a node has received the call.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_timed_out_write_reports_an_unknown_outcome() {
    let hangs = || vec![Act::Hang];
    let gives_up = || vec![Act::from(problem(Code::DeadlineExceeded, "unknown", "no majority answered")), Act::Hang];
    let create = "keys create --consumer acme";
    for ran in [time_out(create, hangs).await, time_out(create, gives_up).await] {
        assert!(ran.stderr.contains("its outcome is unknown"), "{}", ran.stderr);
        assert!(ran.stderr.contains("quoratectl keys list --consumer acme"), "{}", ran.stderr);
        assert!(ran.stdout.is_empty());
    }
    let ran = time_out("keys revoke k1 -o json", hangs).await;
    assert_eq!(ran.error()["type"], "outcome_unknown");
    assert!(ran.error()["hint"].as_str().unwrap().contains("quoratectl keys show k1"));
    // A read cannot have changed anything, so it reports a plain timeout.
    let ran = time_out("keys list -o json", hangs).await;
    assert_eq!(ran.error()["type"], "timed_out");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_leaves_a_node_pending_prints_its_result_and_fails() {
    let (bench, node) = bench().await;
    node.leave_pending();
    bench.write("gateway.yaml", EXPORT);
    for line in ["keys create --consumer acme", "keys revoke k1", "apply -f gateway.yaml", "members replace node-3"] {
        let ran = bench.run(&format!("{line} -o json")).await;
        assert_eq!((ran.code, &ran.error()["type"]), (3, &"fence_pending".into()), "{line}");
        assert_eq!(ran.json()["fence"][2]["state"], "pending");
        assert_eq!(bench.run(&format!("{line} --no-wait")).await.code, 0, "{line}");
    }
    let ran = bench.run("keys create --consumer acme").await;
    assert!(ran.code == 3 && ran.stdout.starts_with("qk_k1_secret\n"), "{}", ran.stdout);
    assert!(ran.stderr.contains("revision 12 is committed, but node-3 did not confirm it"), "{}", ran.stderr);
}

/// Returns the first run whose call reached a node with this script, and checks for exit code 3. The timeout also covers
/// connecting, so on a busy machine it can expire before the call is sent. The next run then gets a longer one.
async fn time_out(line: &str, script: fn() -> Vec<Act>) -> Ran {
    let bench = Bench::new();
    for seconds in [1, 4, 16] {
        let node = bench.node(script()).await;
        bench.context(&[&node.address]);
        let ran = bench.run(&format!("{line} --timeout {seconds}s")).await;
        assert_eq!(ran.code, 3, "{line}: {}", ran.stderr);
        if !node.calls().is_empty() {
            return ran;
        }
    }
    panic!("{line}: no call reached the node within 16 s");
}
