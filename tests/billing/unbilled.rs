//! `unbilled_statuses`: each quota bills exactly the requests whose status it does not list, and a rate counts them all.

use super::{METERED, Shop};
use tests::json::json;

/// A quota's name, its further settings, and the statuses among [`STATUSES`] that they make free.
const QUOTAS: [(&str, &str, &[u16]); 4] = [
    ("class", "unbilled_statuses: [5xx]", &[500, 503, 520]),
    ("plain", "", &[]),
    ("listed", "unbilled_statuses: [429, 503]", &[429, 503]),
    ("shadow", "mode: shadow, unbilled_statuses: [4xx, 500]", &[400, 404, 429, 500]),
];
const STATUSES: [u16; 8] = [200, 302, 400, 404, 429, 500, 503, 520];
/// How a route charges its quotas, and whether the response says what a call costs.
const COSTS: [(&str, &str, bool); 3] = [
    ("fixed", "", false),
    ("logged", "log: required", false),
    ("metered", "cost: [{ limit: QUOTA, reserve: 300, settle: 'header:x-cost' }]", true),
];

/// Every kind of cost has a route for each quota, which charges the other quotas 1 a request, and one route on which
/// that quota is alone.
#[test]
fn a_quota_bills_the_requests_whose_status_it_does_not_list() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    let limits = QUOTAS.map(|(name, more, _)| format!("{name}: {{ quota: 1000000/month, per: consumer, {more} }}"));
    let mut routes = Vec::new();
    let mut plan = Vec::new();
    for (kind, cost, is_metered) in COSTS {
        for (quota, ..) in QUOTAS {
            for charged in [vec![quota], Vec::from(QUOTAS.map(|(name, ..)| name))] {
                let route = format!("{kind}-{quota}-{}", charged.len());
                routes.push(format!(
                    "{route}: {{ paths: [/{route}], upstream: up, policies: off, limits: [{}], {} }}",
                    charged.join(", "),
                    cost.replace("QUOTA", quota)
                ));
                plan.push((route, charged, is_metered.then_some(quota)));
            }
        }
    }
    shop.ctl().apply(&format!("limits: {{ {} }}\nroutes: {{ {} }}", limits.join(", "), routes.join(", ")));

    let mut bills = [0_u64; QUOTAS.len()];
    for (route, charged, metered) in &plan {
        for (place, status) in STATUSES.into_iter().enumerate() {
            // Each status has its own cost, so that two wrong charges do not cancel out.
            let cost = 2_u64 << place;
            let call = shop.call("acme", route).header("x-status", &status.to_string());
            assert_eq!(shop.status(1, &call.header("x-cost", &cost.to_string())), status, "{route}");
            for ((quota, _, free), bill) in QUOTAS.into_iter().zip(&mut bills) {
                if charged.contains(&quota) && !free.contains(&status) {
                    *bill += if *metered == Some(quota) { cost } else { 1 };
                }
            }
        }
    }
    for ((quota, ..), bill) in QUOTAS.into_iter().zip(bills) {
        shop.expect_report(quota, "used estimated", &json!([[bill, 0]]));
    }
}

#[test]
fn unbilled_failures_leave_the_quota_whole_and_use_up_the_rate() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    shop.ctl().apply(
        "limits:
  monthly: { quota: 2/month, per: consumer, unbilled_statuses: [5xx] }
  paced: { rate: 1/day, burst: 5, per: consumer, scope: node }
routes:
  paced: { paths: [/paced], upstream: up, policies: off, limits: [monthly, paced] }
  free: { paths: [/free], upstream: up, policies: off, limits: [monthly] }",
    );
    let failing = shop.call("acme", "paced").header("x-status", "500");
    assert_eq!([(); 6].map(|()| shop.status(1, &failing)), [500, 500, 500, 500, 500, 429]);
    assert_eq!(shop.served("acme", "free", 3), 2);
}

#[test]
fn a_timeout_is_unbilled_unless_the_caller_chose_it() {
    let mut shop = Shop::start(1);
    shop.customer("acme", "free");
    let quota = "quota: 1000/month, per: consumer, unbilled_statuses: [504]";
    shop.limit_with_route("slow", quota, METERED);
    let late = format!("paths: [/late], upstream: up, policies: off, limits: [slow], {METERED}, response_timeout: 1s");
    shop.ctl().apply(&format!("routes: {{ late: {{ {late} }} }}"));
    shop.limit("hurried", quota);

    shop.spend("acme", "hurried", 1);
    let call = shop.call("acme", "hurried").header("content-type", "application/grpc").header("x-wait", "60000");
    let client = shop.dated.cluster.node(1).client().http2();
    let response = client.send(call.header("grpc-timeout", "1S"));
    assert_eq!(response.header("grpc-status"), Some("4"), "{response}");

    assert_eq!(shop.status(1, &shop.call("acme", "slow").header("x-cost", "7")), 200);
    assert_eq!(shop.status(1, &shop.call("acme", "late").header("x-wait", "60000")), 504);

    shop.expect_report("hurried", "used", &json!([[2]]));
    shop.expect_report("slow", "used estimated", &json!([[7, 0]]));
}
