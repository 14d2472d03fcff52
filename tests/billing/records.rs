//! Reading records through a cursor, and correcting them.

use super::{METERED, Shop, columns};
use crate::admin::sign_ups::curl;
use tests::{
    Ctl, eventually,
    json::{Value, json, list, text},
    programs,
};

#[test]
#[ignore = "tools"]
fn a_cursor_returns_each_record_and_correction_once() {
    let Some(_) = programs::installed("curl") else { return };
    let mut shop = Shop::start(1);
    shop.limit_with_route("calls", "quota: 1000/day, per: consumer", METERED);
    let empty = shop.run("usage records").done();
    assert_eq!(empty["records"], json!([]));
    for (customer, cost) in [("acme", "7"), ("bolt", "1800000000")] {
        shop.customer(customer, "free");
        assert_eq!(shop.status(1, &shop.call(customer, "calls").header("x-cost", cost)), 200);
    }
    shop.next_day();
    let before = shop.expect_records("calls", "used corrects", &json!([[7, null], [1_800_000_000, null]]));
    let after = |reply: &Value| shop.run(&format!("usage records --after {}", text(reply, "cursor"))).done();
    let first = after(&empty);
    assert_eq!(list(&first, "records"), before);

    let id = text(&before[1], "id");
    let correct = |by: &str, ticket: &str| format!("usage correct {id} --by {by} --id {ticket} --reason =bug");
    for (line, says) in [
        (correct("0", "t"), "by:"),
        (correct("-1", "a\tb"), "id:"),
        (correct("-1", "t") + &"g".repeat(256), "reason:"),
        (correct("-1", "t").replace(id, "nothing"), "record:"),
        (correct("-1800000001", "t"), "by:"),
        ("usage records --after nothing".to_owned(), "after:"),
        ("usage records --limit cals".to_owned(), "cals"),
    ] {
        let error = shop.run(&line).refused(1);
        assert!(text(&error, "message").contains(says), "{line}: {error}");
    }
    let folder = tempfile::tempdir().unwrap();
    let (context, pem) = (folder.path().join("viewer.toml"), folder.path().display());
    shop.run(&format!("operators create billing --role viewer --out {} --pem-dir {pem}", context.display())).done();
    Ctl::new(&context).run_json(correct("-1", "t").split(' ')).refused(4);
    assert_eq!(after(&first)["records"], json!([]), "rejected corrections change nothing");

    for _ in 0..2 {
        shop.run(&correct("-1799999990", "ticket-1")).done();
    }
    assert_eq!(shop.run(&correct("-5", "ticket-1")).refused(5)["type"], "already_exists");
    let second = after(&first);
    assert_eq!(columns(list(&second, "records"), "used corrects reason"), json!([[-1_799_999_990, id, "=bug"]]));
    assert_eq!(after(&second)["records"], json!([]));
    assert_eq!(shop.records("calls")[..2], before, "a record never changes");
    let rows = shop.run("limits report calls --window previous").done();
    assert_eq!(columns(list(&rows, ""), "subject used"), json!([["acme", 7], ["bolt", 10]]));
    assert!(shop.ctl().run(["audit"]).stdout.contains("usage.correct"));

    let (csv, table) = (shop.run("usage records --csv"), shop.ctl().run(["usage", "records"]));
    for ran in [&csv, &table] {
        assert_eq!(ran.stdout.lines().count(), 4, "{ran}");
        assert_eq!(ran.stderr, format!("cursor: {}\n", text(&second, "cursor")));
    }
    assert!(csv.stdout.contains(",-1799999990,") && csv.stdout.ends_with(",'=bug\n"), "{csv}");

    let api = |query: &str| {
        curl(folder.path(), &shop.dated.cluster.node(1).cluster, &format!("/usage/records?{query}"), &Value::Null)
    };
    let (mut paged, mut page) = (Vec::new(), json!({ "cursor": "", "has_more": true }));
    while page["has_more"] == true {
        page = api(&format!("page_size=1&after={}", text(&page, "cursor"))).1;
        assert!(list(&page, "records").len() <= 1, "{page}");
        paged.extend_from_slice(list(&page, "records"));
    }
    assert_eq!(columns(&paged, "id used corrects"), columns(&shop.records("calls"), "id used corrects"));
    assert_eq!(api("page_size=2001").0, 422);
}

#[test]
fn a_cursor_before_expired_records_gets_an_error_that_says_how_to_continue() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    shop.limit("short", "quota: 9/day, per: consumer, keep_windows: 1");
    shop.limit("long", "quota: 9/day, per: consumer");
    let start = text(&shop.run("usage records").done(), "cursor").to_owned();
    shop.spend("acme", "short", 1);
    shop.spend("acme", "long", 2);
    shop.next_day();
    shop.expect_records("short", "used", &json!([[1]]));
    shop.expect_records("long", "used", &json!([[2]]));
    shop.next_day();

    let error = eventually("the record expires", || match shop.run(&format!("usage records --after {start}")) {
        ran if ran.code == 0 => Err(ran),
        ran => Ok(ran.refused(1)),
    });
    assert_eq!(error["type"], "cursor_expired");
    let of_long = text(&shop.run("usage records --limit long").done(), "cursor").to_owned();
    assert_eq!(shop.run(&format!("usage records --after {of_long}")).refused(1)["type"], "cursor_of_other_limit");
    let resume = text(&error, "hint").rsplit(' ').next().unwrap();
    for options in [format!("--after {resume}"), format!("--after {start} --limit long")] {
        let reply = shop.run(&format!("usage records {options}")).done();
        assert_eq!(columns(list(&reply, "records"), "limit used"), json!([["long", 2]]), "{options}");
    }
}
