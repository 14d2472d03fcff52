//! Pages show what the cluster has worked out: a change's effect, the effective route, and a customer's real amounts.

use super::{super::rows, form, lists, support::assert_page, truth::Desk};
use std::time::Duration;
use tests::{
    Client,
    client::get,
    eventually,
    free_port::free_port,
    json::{number, text},
    load::Load,
};

const SHOP: &str = r#"
limits:
  monthly: { quota: 9/month, per: consumer, plans: { pro: { quota: 50/month } } }
  small: { quota: 3/month, per: consumer }
  keyed: { quota: 2/day, per: key }
  orgs: { quota: 2/month, per: "attribute:org", plans: { free: { quota: 4/month }, pro: { quota: 40/month } } }
routes:
  monthly: { paths: [/monthly], respond: { body: ok }, limits: [monthly], policies: off }
  small: { paths: [/small], respond: { body: ok }, limits: [small], policies: off }
  keyed: { paths: [/keyed], respond: { body: ok }, limits: [keyed], policies: off }
  orgs: { paths: [/orgs], respond: { body: ok }, limits: [orgs], policies: off }
"#;

const ORDERS: &str = r#"
consumers: { buyer: { roles: [buyer] } }
limits: { plan: { quota: 1000000/day, per: consumer } }
routes: { orders: { paths: ["/orders/{*rest}"], respond: { body: ok }, limits: [plan] } }
policies: { orders: 'permit(principal in Role::"buyer", action, resource == Route::"orders");' }
"#;

/// Applies a change with consent, and returns its revision.
fn change(desk: &Desk, file: &str) -> u64 {
    number(&desk.ctl.run_file("apply", file, &["--yes"]).done(), "revision")
}

/// Creates a consumer, and returns its key.
fn customer(desk: &Desk, name: &str, options: &str) -> String {
    desk.run(format!("consumers create {name} {options}").trim_end());
    desk.ctl.key(name)
}

#[track_caller]
fn assert_lacks(page: &str, text: &str) {
    assert!(!page.contains(text), "{text}: {page}");
}

#[test]
#[ignore = "nodes"]
fn the_pages_of_a_route_show_all_that_applies_to_it() {
    let desk = &Desk::start(1, ORDERS);
    rows(&[
        ("an edit that opens a route", &|| an_applied_edit_names_who_gained_access(desk)),
        ("the latest changes", &|| the_latest_changes_include_neighbours_and_callers(desk)),
        ("a forbid without policies", &|| a_forbid_is_listed_although_policies_are_off(desk)),
        ("a listener's port", &|| the_port_of_a_url_selects_the_listener(desk)),
        ("an open page", &|| the_file_is_kept_current_like_the_summary(desk)),
        ("default limits", &|| an_inherited_limit_is_listed_with_its_origin(desk)),
    ]);
}

fn an_applied_edit_names_who_gained_access(desk: &Desk) {
    let route = |more: &str| format!("routes: {{ door: {{ paths: [/door], respond: {{ body: ok }}{more} }} }}");
    change(desk, &route(""));
    let typed = format!("text={}", route(", authenticate: [none], policies: off"));
    let reviewed = desk.browser.post("/review", &desk.browser.filled("/edit?kind=route&name=door", &typed));
    let applied = desk.browser.post("/apply", &format!("{}&{typed}", form(&reviewed)));
    for page in [&reviewed, &applied] {
        assert_lacks(&page.text(), "No consumer gains");
        assert_page(page, 200, &["anyone, without a credential"]);
    }
    assert_page(&applied, 200, &["What has changed"]);
}

fn the_latest_changes_include_neighbours_and_callers(desk: &Desk) {
    for file in [
        "routes: { order: { paths: ['/orders/{id}'], respond: { body: ok } } }",
        "consumers: { buyer: { roles: [byuer] } }",
    ] {
        let revision = change(desk, file);
        let page = desk.browser.get("/routes?name=orders").text();
        let newest = page.split_once("Latest changes").unwrap().1.split("href=\"/history/").nth(1).unwrap();
        assert!(newest.starts_with(&format!("{revision}\"")), "{revision}: {newest}");
    }
}

fn a_forbid_is_listed_although_policies_are_off(desk: &Desk) {
    change(
        desk,
        r#"routes: { loose: { paths: [/loose], respond: { body: ok }, policies: off } }
policies: { keep: 'forbid(principal, action == Action::"DELETE", resource == Route::"loose");' }"#,
    );
    let page = desk.browser.get("/routes?name=loose");
    assert_page(&page, 200, &["/policies?name=keep", "\"Effect\">Forbid<"]);
    assert_page(&page, 200, &["Policies are off"]);
    assert_lacks(&page.text(), "No policy permits");
}

fn the_port_of_a_url_selects_the_listener(desk: &Desk) {
    let port = free_port();
    change(
        desk,
        &format!(
            "listeners: {{ side: {{ port: {port} }} }}
routes:
  side: {{ listeners: [side], paths: [/side], respond: {{ body: ok }}, authenticate: [none] }}
  closed: {{ listeners: [side], paths: [/closed], respond: {{ body: ok }} }}"
        ),
    );
    assert_page(&desk.browser.post("/explain", &format!("url=http://localhost:{port}/side")), 200, &["is allowed"]);
    assert_page(&desk.browser.post("/explain", "url=/side"), 200, &["is rejected"]);

    let client = Client::new(&format!("127.0.0.1:{port}"));
    let call = get("/closed").key(&desk.ctl.key("buyer"));
    let rejected = eventually("the listener is open", || client.try_send(call.clone()));
    let page =
        desk.browser.showing(&format!("/requests/{}", rejected.header("x-request-id").unwrap()), &["Explain this"]);
    let explained = desk.browser.get(&lists::href(&page, "Explain this request").unwrap());
    assert_page(&explained, 200, &["is rejected", "/routes?name=closed"]);
}

/// The script replaces the parts that are marked `data-live`.
fn the_file_is_kept_current_like_the_summary(desk: &Desk) {
    for path in ["/before", "/after"] {
        change(desk, &format!("routes: {{ moved: {{ paths: [{path}], respond: {{ body: ok }} }} }}"));
        let page = desk.browser.get("/routes?name=moved").text();
        for id in ["about", "text"] {
            let part = page.split_once(&format!("<section id=\"{id}\" data-live")).unwrap().1;
            assert!(part.split_once("</section>").unwrap().0.contains(path), "{id}: {page}");
        }
    }
}

fn an_inherited_limit_is_listed_with_its_origin(desk: &Desk) {
    change(
        desk,
        "limits: { flood: { rate: 900/s, per: route } }
defaults: { limits: [flood] }
routes: { bare: { paths: [/bare], respond: { body: ok } } }",
    );
    assert_page(&desk.browser.get("/routes?name=bare"), 200, &["/limits?name=flood", "900/s", "\"From\">defaults"]);
}

#[test]
#[ignore = "nodes"]
fn a_change_that_rejects_a_routes_requests_is_named_on_every_page_of_it() {
    assert_harm_is_named("orders", "limits: { plan: { quota: 1/day, per: consumer } }");
}

#[test]
#[ignore = "nodes"]
fn a_new_route_that_rejects_its_neighbours_callers_is_named_on_every_page_of_it() {
    assert_harm_is_named("order", "routes: { order: { paths: ['/orders/{id}'], respond: { body: ok } } }");
}

/// Applies `file` under traffic, after which `route` rejects all of it.
fn assert_harm_is_named(route: &str, file: &str) {
    let desk = &Desk::start(1, ORDERS);
    let call = get("/orders/7").key(&desk.ctl.key("buyer"));
    let load = Load::start(1, |_| {
        let client = desk.cluster.node(1).client();
        let call = call.clone();
        move || {
            std::thread::sleep(Duration::from_millis(10));
            client.try_send(call.clone()).map(drop)
        }
    });
    load.wait_for_more(450);
    let revision = change(desk, file);
    let cause = format!("href=\"/history/{revision}\">What was changed");
    let own_page = format!("/routes?name={route}");
    for path in ["/", own_page.as_str()] {
        let page = desk.browser.showing(path, &["<strong>A change harms a route", &cause]);
        assert_lacks(&page, "Nothing needs attention");
    }
    desk.browser.showing("/routes", &["badge warn\">A change harms a route"]);
}

#[test]
#[ignore = "nodes"]
fn the_pages_of_a_customer_show_its_real_state_and_amounts() {
    let desk = &Desk::start(1, SHOP);
    rows(&[
        ("a revoked key's credit", &|| a_revocation_names_the_credit_that_it_strands(desk)),
        ("the download", &|| the_download_has_the_rows_of_the_table(desk)),
        ("top consumers", &|| a_consumer_is_summed_over_its_keys(desk)),
        ("a mistyped customer", &|| a_mistyped_customer_does_not_pass_for_an_idle_one(desk)),
        ("a suspension", &|| a_suspended_consumer_is_listed_with_the_reason(desk)),
        ("an organisation's plan", &|| the_plan_form_names_the_plan_of_the_organisation(desk)),
        ("quota and credit", &|| a_rejection_names_the_quota_and_the_credit_apart(desk)),
    ]);
}

fn a_revocation_names_the_credit_that_it_strands(desk: &Desk) {
    let key = customer(desk, "holder", "");
    let id = key.split('_').nth(1).unwrap();
    let credit = format!("/change?do=credit&name=keyed&subject={id}&amount=100");
    assert_page(&desk.browser.confirm(&credit), 200, &["The credit is granted"]);
    let prepared = form(&desk.browser.get(&credit));

    let revoke = format!("/change?do=revoke&id={id}");
    assert_page(&desk.browser.get(&revoke), 200, &["has 100 of credit left in keyed"]);
    assert_page(&desk.browser.confirm(&revoke), 200, &["has 100 of credit left"]);

    let page = desk.browser.get(&format!("/limits?name=keyed&subject={id}"));
    assert_page(&page, 200, &["No request can spend what is left"]);
    assert_lacks(&page.text(), "of 102 left");
    assert_lacks(&page.text(), "Grant credit…");
    for page in [desk.browser.get(&credit), desk.browser.post("/change", &prepared)] {
        assert_page(&page, 400, &["is revoked"]);
    }
}

fn the_download_has_the_rows_of_the_table(desk: &Desk) {
    let key = customer(desk, "mover", "--set plan=free");
    assert_eq!([(); 3].map(|()| desk.call("monthly", &key)), [200; 3]);
    desk.run("consumers update mover --set plan=pro");
    assert_eq!([(); 4].map(|()| desk.call("monthly", &key)), [200; 4]);
    // A fenced change recalls what the node has not reported yet.
    desk.run("limits override monthly --subject mover --quota 60/month");
    let query = "quota=monthly&window=all&customer=mover";
    let table = desk.browser.showing(&format!("/usage?{query}"), &["\"Used\">3 <", "\"Used\">4 <"]);
    let cells = |column: &str| {
        let start = format!("data-label=\"{column}\">");
        Vec::from_iter(table.split(start.as_str()).skip(1).map(|rest| rest.split('<').next().unwrap().trim()))
    };
    let file = desk.browser.get(&format!("/usage.csv?{query}")).text();
    let column = |name: &str| {
        let place = file.lines().next().unwrap().split(',').position(|head| head == name).unwrap();
        Vec::from_iter(file.lines().skip(1).map(|line| line.split(',').nth(place).unwrap()))
    };
    assert_eq!(column("plan")[..2], ["free", "pro"]);
    assert_eq!(column("plan"), cells("Plan"));
    assert_eq!(column("used"), cells("Used"));
}

fn a_consumer_is_summed_over_its_keys(desk: &Desk) {
    let keys = [customer(desk, "twin", ""), desk.ctl.key("twin"), customer(desk, "single", "")];
    assert_eq!([0, 0, 1, 2].map(|key| desk.call("keyed", &keys[key])), [200; 4]);
    for key in &keys {
        // A fenced change recalls what the node has not reported yet.
        desk.run(&format!("limits override keyed --subject {} --quota 9/day", key.split('_').nth(1).unwrap()));
    }
    let top = "/usage/top?quota=keyed&window=all";
    let page = desk.browser.showing(top, &["\"Used\">3<", "\"Used\">1<", "75%"]);
    assert_eq!(lists::rows(&page), ["twin", "single"]);
    assert_eq!(lists::rows(&desk.browser.get(&format!("{top}&customer=single")).text()), ["single"]);
}

fn a_mistyped_customer_does_not_pass_for_an_idle_one(desk: &Desk) {
    desk.run("consumers create globex");
    for path in ["/usage", "/usage/top"] {
        let page = |typed: &str| desk.browser.get(&format!("{path}?quota=monthly&customer={typed}"));
        for typed in ["Globex", "globx"] {
            assert_page(&page(typed), 200, &["There is no such consumer", "Did you mean globex?"]);
        }
        assert_page(&page("globex"), 200, &["No use in this window"]);
    }
}

fn a_suspended_consumer_is_listed_with_the_reason(desk: &Desk) {
    let key = customer(desk, "debtor", "");
    desk.run("consumers create late");
    desk.run("suspensions add --consumer late --for 1h --reason Overdue");
    assert_suspended(desk, "late", "Overdue");

    assert_page(&desk.browser.get("/consumers?name=debtor"), 200, &[">Enabled<", "Suspend…"]);
    let suspend = "/change?do=suspend&name=debtor&lasts=3600000&reason=";
    let wordy = desk.browser.confirm(&format!("{suspend}{}", "x".repeat(1100)));
    assert_page(&wordy, 400, &["name=\"reason\" value=\"xxx"]);
    assert_eq!(desk.call("monthly", &key), 200);

    assert_page(&desk.browser.confirm(&format!("{suspend}Unpaid")), 200, &["debtor is suspended"]);
    assert_eq!(desk.call("monthly", &key), 429);
    assert_suspended(desk, "debtor", "Unpaid");
}

fn assert_suspended(desk: &Desk, name: &str, reason: &str) {
    for field in ["search", "name"] {
        let page = desk.browser.get(&format!("/consumers?{field}={name}"));
        assert_lacks(&page.text(), ">Enabled<");
        assert_page(&page, 200, &[">Suspended<", &format!(": {reason}<")]);
    }
}

fn the_plan_form_names_the_plan_of_the_organisation(desk: &Desk) {
    desk.run("consumers create ann --set org=initech --set plan=free");
    let key = customer(desk, "bob", "--set org=initech");
    let shared = "The organisation initech has the plan free";
    let first = desk.browser.get("/consumers/plan?name=ann");
    assert_page(&first, 200, &[shared, "applies to all its members", ">40/month in"]);
    let second = desk.browser.get("/consumers/plan?name=bob");
    assert_page(&second, 200, &[shared, "Another member decides", ">4/month in"]);
    assert_lacks(&second.text(), "40/month");

    assert_page(&desk.browser.post("/consumers/plan", &format!("{}&plan=pro", form(&second))), 200, &[]);
    assert_eq!([(); 5].map(|()| desk.call("orgs", &key)), [200, 200, 200, 200, 429]);
}

fn a_rejection_names_the_quota_and_the_credit_apart(desk: &Desk) {
    let key = customer(desk, "spender", "");
    desk.run("limits grant small --subject spender --amount 4 --credit");
    assert_eq!([(); 8].map(|()| desk.call("small", &key)), [200, 200, 200, 200, 200, 200, 200, 429]);
    let id = eventually("the rejection is recorded", || {
        let listed = desk.run("requests list --consumer spender");
        let found = listed["requests"].as_array().unwrap().iter().find(|request| request["status"] == 429);
        found.map(|request| text(request, "request_id").to_owned()).ok_or("not yet")
    });
    let cause = "The quota small (3/month) is used up for spender, as well as 4 of credit.";
    assert_page(&desk.browser.get(&format!("/requests/{id}")), 200, &[cause]);
}
