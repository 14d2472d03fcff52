//! An error stands beside its field and keeps the form, and a list of failures hides none.

use super::{super::rows, form, lists::href, support::assert_page, truth::Desk};
use std::collections::BTreeSet;
use tests::{
    Answer,
    json::{number, text},
};

const SHOP: &str = r"
consumers: { acme: {}, noisy: {} }
limits:
  monthly: { quota: 0/month, per: consumer }
  daily: { quota: 0/day, per: consumer }
routes:
  orders: { paths: [/orders], respond: { body: ok }, limits: [monthly], policies: off }
  reports: { paths: [/reports], respond: { body: ok }, limits: [daily], policies: off }
";

#[test]
fn forms_keep_their_text_and_offer_a_way_on() {
    let desk = &Desk::start(1, SHOP);
    rows(&[
        ("errors beside fields", &|| errors_stand_beside_their_fields(desk)),
        ("times", &|| the_searched_period_is_shown(desk)),
        ("a day, then a window", &|| {
            let page = desk.browser.get("/usage?date=2020-01-31");
            assert_page(&page, 200, &["<option value=\"2020-01-31\" selected>", "name=\"date\" value=\"\""]);
        }),
        ("many failures", &|| no_failure_is_hidden(desk)),
        ("a crossed rollback", &|| a_crossed_rollback_is_reviewed_again(desk)),
        ("an order id", &|| {
            let page = desk.browser.get("/change?do=credit&name=monthly&subject=acme&amount=5&id=order-7");
            assert_page(&page, 200, &["order id: order-7"]);
        }),
        ("an override's duration", &|| {
            desk.browser.confirm("/change?do=override&name=monthly&subject=acme&amount=5/month&lasts=604800000").ok();
            desk.browser.showing("/audit", &["5/month for 7d"]);
        }),
        ("an error of the editor", &|| {
            let page = desk.browser.post("/review", "text=limitz: {}").text();
            assert!(page.contains("<strong>The text has 1 error</strong>"), "{page}");
            assert!(!page.contains('`'), "{page}");
        }),
    ]);
}

/// Asserts that the field has the value, and is followed by the page's only error.
#[track_caller]
fn assert_beside(page: &Answer, field: &str, value: &str) {
    let whole = page.text();
    let rest = whole.split_once(&format!("name=\"{field}\" value=\"{value}\"")).map_or("", |(_, rest)| rest);
    assert!(rest.split("</div>").next().is_some_and(|own| own.contains("notice bad")), "{field}: {page}");
    assert_eq!(whole.matches("notice bad").count(), 1, "{page}");
    assert!((400..500).contains(&page.status), "{page}");
}

fn errors_stand_beside_their_fields(desk: &Desk) {
    for (path, field, value) in [
        ("/usage?date=2026-12", "date", "2026-12"),
        ("/usage/top?date=2026-12", "date", "2026-12"),
        ("/keys?search=qk_ds5yiz4nyccdevat", "search", "ds5yiz4nyccdevat"),
        ("/requests?since=soon", "since", "soon"),
        ("/requests?status=5", "status", "5"),
        ("/requests?id=a+b", "id", "a b"),
        ("/limits?name=monthly&subject=a+b", "subject", "a b"),
        ("/change?do=credit&name=monthly&subject=acme&amount=many", "amount", "many"),
    ] {
        assert_beside(&desk.browser.get(path), field, value);
    }
    for (path, typed, field, value) in [
        ("/consumers/new", "name=acme", "name", "acme"),
        ("/consumers/new", "name=new&attributes=country", "attributes", "country"),
        ("/keys/new", "consumer=absent&life=0", "consumer", "absent"),
        ("/explain", "url=", "url", ""),
    ] {
        assert_beside(&desk.browser.post(path, &desk.browser.filled(path, typed)), field, value);
    }
}

fn the_searched_period_is_shown(desk: &Desk) {
    for (since, shown) in [
        ("13:01%2B01:00", " 12:01:00 UTC</time> until now"),
        ("9:05", " 09:05:00 UTC</time> until now"),
        ("2020-01-31+12:06:47+UTC", ">2020-01-31 12:06:47 UTC</time> until now"),
    ] {
        assert_page(&desk.browser.get(&format!("/requests?since={since}")), 200, &[shown]);
    }
    desk.ctl.json(["requests", "list", "--since", "2020-01-31 12:06:47 UTC", "--until", "13:30+01:00"]);
}

/// The only rejection by `daily` is older than a page of those by `monthly`.
fn no_failure_is_hidden(desk: &Desk) {
    let key = desk.ctl.key("noisy");
    assert_eq!(desk.call("reports", &key), 429);
    (0..77).for_each(|_| assert_eq!(desk.call("orders", &key), 429));
    let first = desk.browser.showing("/requests?consumer=noisy&status=429", &[">daily</a>", "\"Requests\">77<"]);
    let second = desk.browser.get(&href(&first, "Next page").unwrap()).text();
    assert_eq!(href(&second, "Next page"), None);
    let links = [&first, &second].into_iter().flat_map(|page| page.split("href=\"/requests/").skip(1));
    let ids: Vec<&str> = links.filter_map(|link| link.split('"').next()).collect();
    assert_eq!([ids.len(), BTreeSet::from_iter(&ids).len()], [78; 2]);
}

fn a_crossed_rollback_is_reviewed_again(desk: &Desk) {
    desk.ctl.apply("consumers: { mover: { tier: old } }");
    let revision = number(&desk.ctl.apply("consumers: { mover: { tier: new } }"), "revision");
    let reviewed = form(&desk.browser.get(&format!("/change?do=rollback&id={revision}")));
    desk.ctl.apply("limits: { unrelated: { rate: 5/s, per: consumer } }");
    let crossed = desk.browser.post("/change", &reviewed);
    assert_page(&crossed, 409, &["Review it again"]);
    assert_page(&desk.browser.confirm(&href(&crossed.text(), "Review it again").unwrap()), 200, &["is rolled back"]);
    assert_eq!(text(&desk.run("consumers get mover")["spec"], "tier"), "old");
}
