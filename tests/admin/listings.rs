//! The options that shape `quoratectl`'s output for people and for shell scripts.

use tests::{
    Cluster,
    json::{list, text},
};

const RESOURCES: &str = r#"
upstreams:
  old: { targets: ["http://127.0.0.1:9"] }
  new: { targets: ["http://127.0.0.1:9"] }
consumers:
  a: { plan: free }
  b: { plan: pro, region: eu, roles: [reader] }
  c: {}
  d: { plan: pro, region: us }
  e: { plan: pro, region: eu }
routes:
  keyed: { paths: [/keyed], upstream: old, policies: off }
  open: { paths: [/open], split: { new: 5, old: 95 }, authenticate: [none], policies: off }
  twice: { paths: [/twice], upstream: old, authenticate: [{ all: [api_key, client_certificate] }, basic], policies: off }
"#;

#[test]
fn lists_take_filters_and_wide_columns_and_a_key_can_be_captured() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(RESOURCES);
    let run = |line: &str| ctl.run(line.split(' '));
    let last_two = |line: &str| {
        let printed = run(line).stdout;
        let rows = printed.lines().map(|row| Vec::from_iter(row.split_whitespace()));
        Vec::from_iter(rows.map(|row| row[row.len() - 2..].join(" ")))
    };
    assert_eq!(
        last_two("routes list --wide"),
        ["AUTHENTICATE SPLIT", "api_key -", "none new=5,old=95", "api_key+client_certificate,basic -"]
    );
    ctl.apply("{ defaults: { limits: [flood] }, limits: { flood: { rate: 100/s, per: route } } }");
    assert_eq!(run("routes list").stdout.matches("flood (default)").count(), 3);
    assert_eq!(Vec::from_iter(run("routes get keyed").stdout.split_whitespace().rev().take(2)), ["flood", "defaults"]);
    let consumers = ["PLAN ATTRIBUTES", "free -", "pro region=eu", "- -", "pro region=us", "pro region=eu"];
    assert_eq!(last_two("consumers list --wide"), consumers);
    assert_eq!(last_two("consumers list --wide --limit 2"), consumers[..3]);
    assert_eq!(last_two("consumers list")[0], "ROLES REVISION");

    for (options, expected) in [
        ("--where plan=pro", "bde"),
        ("--where plan=pro --where region=eu", "be"),
        ("--where plan=pro --limit 2", "bd"),
        ("--where plan=pro --limit 2 --after d", "e"),
        ("--where plan=gold", ""),
    ] {
        let found = ctl.json(format!("consumers list {options}").split(' '));
        assert_eq!(String::from_iter(list(&found, "").iter().map(|one| text(one, "name"))), expected, "{options}");
    }
    assert!(run("consumers list --where plan=pro --limit 2").stderr.contains("--after d"));

    let created = run("keys create --consumer a --quiet");
    let key = created.stdout.strip_suffix('\n').unwrap();
    assert_eq!(ctl.json(["keys", "show", key])["consumer"], "a");
    assert!(!key.contains(char::is_whitespace) && created.stderr.contains("not shown again"), "{}", created.stderr);
    let rotated = run(&format!("keys rotate {key} --overlap 1h -q")).stdout;
    assert!(rotated.len() == created.stdout.len() && rotated != created.stdout);
    assert_eq!(run("keys create --consumer a --quiet -o json").code, 2);
    assert_eq!(list(&ctl.json(["keys", "list"]), "").len(), 1);
}
