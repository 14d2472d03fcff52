//! Prepaid credit and overage, and taking an order back.

use super::Shop;
use tests::json::{json, text};

#[test]
#[ignore = "nodes"]
fn credit_outlives_windows_and_is_spent_between_quota_and_overage() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    shop.limit("calls", "quota: 3/day, per: consumer, overage: 2");
    let order = "limits grant calls --subject acme --amount 5 --id order-1 --credit";
    shop.run(order).done();
    shop.spend("acme", "calls", 4);
    shop.next_day();
    shop.expect_records("calls", "used credit_used", &json!([[4, 1]]));
    shop.run(order).done();
    let usage = |shop: &Shop| {
        let usage = shop.run("limits usage calls --subject acme").done();
        json!([usage["rule"], usage["credit_left"], usage["overage"], usage["overage_allowed"]])
    };
    assert_eq!(usage(&shop), json!(["3/day", 4, 0, 2]));

    assert_eq!(shop.served("acme", "calls", 10), 3 + 4 + 2);
    shop.expect_report("calls", "used credit_used overage", &json!([[4, 1, 0], [9, 4, 2]]));
    assert_eq!(usage(&shop), json!(["3/day", 0, 2, 2]));
    shop.next_day();
    let records = shop.expect_records("calls", "used credit_used overage", &json!([[4, 1, 0], [9, 4, 2]]));

    shop.run(&format!("usage correct {} --by -3 --id ticket-1 --reason outage", text(&records[1], "id"))).done();
    shop.expect_records("calls", "used credit_used overage", &json!([[4, 1, 0], [9, 4, 2], [-3, -1, -2]]));
    assert_eq!(usage(&shop), json!(["3/day", 1, 0, 2]), "the corrected credit returns");
}

#[test]
fn a_refund_takes_back_what_is_unspent_once() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    shop.limit("prepaid", "quota: 0/day, per: consumer");
    assert_eq!(shop.run("limits usage prepaid --subject acme").done()["limit_value"], 0);
    assert_eq!(shop.served("acme", "prepaid", 1), 0);
    let order = "limits grant prepaid --subject acme --amount 5 --id order-1 --credit";
    let refund = "limits take-back prepaid --subject acme --id order-1";
    shop.run(order).done();
    shop.spend("acme", "prepaid", 2);
    shop.run(refund).done();
    shop.run(order).done();
    assert_eq!(shop.served("acme", "prepaid", 1), 0);
    shop.run("limits grant prepaid --subject acme --amount 2 --id order-2 --credit").done();
    shop.run(refund).done();
    assert_eq!(shop.served("acme", "prepaid", 3), 2, "the repeated refund leaves another order alone");

    shop.limit("daily", "quota: 1/day, per: consumer");
    shop.run("limits grant daily --subject acme --amount 5 --id order-3").done();
    assert_eq!(shop.run("limits take-back daily --subject acme --id order-4").refused(1)["type"], "not_found");
    shop.run("limits take-back daily --subject acme --id order-3").done();
    assert_eq!(shop.served("acme", "daily", 2), 1);

    shop.limit("pace", "rate: 1/s, per: consumer");
    shop.limit("local", "quota: 1/day, per: consumer, scope: node");
    for (limit, kind) in [("pace", "not_adjustable"), ("local", "local_limit")] {
        let refused = shop.run(&format!("limits grant {limit} --subject acme --amount 1 --credit")).refused(1);
        assert_eq!(refused["type"], kind);
    }
}
