//! The console's lists, and its pages for a consumer, a key and a limit.

use super::{Browser, operator};
use crate::shared::{ctl, dev};
use tests::{client::get, eventually, json::text};

impl Browser {
    /// Waits until a page has all these texts, and returns it.
    pub(super) fn showing(&self, path: &str, texts: &[&str]) -> String {
        eventually("the page shows the texts", || {
            let page = self.get(path).text();
            if texts.iter().all(|text| page.contains(text)) { Ok(page) } else { Err(format!("{texts:?}: {page}")) }
        })
    }
}

/// The address of the first link with this text, without its fragment.
pub(super) fn href(page: &str, text: &str) -> Option<String> {
    let address = page.split_once(&format!("\">{text}</a>"))?.0.rsplit_once("href=\"")?.1;
    Some(address.split('#').next()?.replace("&amp;", "&"))
}

/// The text of the links that head a page's rows.
pub(super) fn rows(page: &str) -> Vec<String> {
    let rows = page.split("<th scope=\"row\"><a ").skip(1);
    rows.filter_map(|row| Some(row.split_once('>')?.1.split_once('<')?.0.to_owned())).collect()
}

#[test]
fn lists_are_paged_sorted_and_searched() {
    let name = |number: usize| format!("paged-{number:03}");
    let plan = |number: usize| if number % 40 == 39 { "paged-gold" } else { "paged-tin" };
    let consumers: String =
        (0..120).map(|number| format!("  {}: {{ plan: {} }}\n", name(number), plan(number))).collect();
    let route =
        "routes: { paged: { hosts: [paged.test], paths: [/wanted], authenticate: [none], respond: { body: ok } } }";
    ctl().run_file("apply", &format!("consumers:\n{consumers}{route}"), &["--owner", "paged-team"]).done();
    ctl().json(["consumers", "disable", "paged-077"]);
    let key = ctl().json(["keys", "create", "--consumer", "paged-003", "--name", "Paged webshop"]);
    let browser = Browser::signed_in(&ctl(), 2);
    let listed = |path: &str| rows(&browser.showing(path, &[]));

    let mut page = browser.showing("/consumers?owner=paged-team&sort=-name", &["120 of ", "\"Owner\">paged-team<"]);
    let mut pages = vec![rows(&page)];
    while let Some(next) = href(&page, "Next page") {
        page = browser.get(&next).text();
        pages.push(rows(&page));
    }
    assert_eq!(pages.iter().map(Vec::len).collect::<Vec<_>>(), [50, 50, 20]);
    assert_eq!(pages.concat(), (0..120).rev().map(name).collect::<Vec<_>>());
    assert_eq!(listed(&href(&page, "Previous page").unwrap()), pages[1]);

    assert_eq!(listed("/consumers?search=PAGED&sort=plan")[..4], [39, 79, 119, 0].map(name));
    assert_eq!(listed("/consumers?search=paged&sort=state")[0], name(77));
    assert_eq!(listed("/consumers?search=079&plan=paged-gold"), [name(79)]);
    assert_eq!(listed("/keys?search=websh&consumer=paged-003"), [text(&key, "id")]);
    browser.showing("/routes?search=/wanted", &[">paged</a>", "\"Owner\">paged-team<"]);
    assert!(!browser.showing("/consumers?search=%3Cb%3Epaged", &["Nothing matches"]).contains("<b>paged"));

    ctl().run_file("apply", "consumers: { paged-000: { plan: paged-gold } }", &["--owner", "paged-team"]).done();
    assert_eq!(listed("/consumers?plan=paged-gold&sort=-changed")[0], name(0));
    for path in ["/consumers?page=nonsense", "/consumers?sort=colour", "/keys?state=lost", "/routes?plan=a"] {
        assert_eq!(browser.get(path).status, 400, "{path}");
    }
    let pasted = browser.get(&format!("/keys?search={}", text(&key, "key")));
    assert!(pasted.status == 400 && !pasted.text().contains(text(&key, "key")), "{pasted}");
}

const SHOP: &str = r#"
consumers:
  spent-free: { roles: [spent-customer], plan: free }
  spent-low: { roles: [spent-customer], plan: pro }
  spent-idle: { roles: [spent-customer], plan: pro }
limits:
  spent-monthly: { quota: 2/month, per: consumer, plans: { pro: { quota: 5/month } } }
  spent-by-route: { quota: 900/month, per: [route, key] }
  spent-by-team: { quota: 6/month, per: "header:x-team", max_subjects: 10 }
  spent-enterprise: { quota: 1000000/month, per: consumer }
routes:
  spent: { hosts: [spent.test], paths: [/a], limits: [spent-monthly, spent-by-route, spent-by-team], respond: { body: ok } }
  spent-enterprise: { hosts: [spent.test], paths: [/b], limits: [spent-enterprise], respond: { body: ok } }
policies:
  spent: |
    permit(principal in Role::"spent-customer", action, resource == Route::"spent");
    permit(principal in Role::"spent-enterprise", action, resource == Route::"spent-enterprise");
"#;

#[test]
fn a_spent_quota_is_shown_on_every_page_and_a_grant_ends_it() {
    ctl().apply(SHOP);
    let [free, low, idle] =
        ["spent-free", "spent-low", "spent-idle"].map(|name| ctl().json(["keys", "create", "--consumer", name]));
    let call = |key| {
        eventually("the cluster confirms the limits", || {
            let answer =
                dev().client(1).send(get("/a").host("spent.test").header("x-team", "blue").key(text(key, "key")));
            if answer.status == 503 { Err(answer.to_string()) } else { Ok(answer.status) }
        })
    };
    assert_eq!([&low, &low, &low, &low, &free, &free, &free].map(call), [200, 200, 200, 200, 200, 200, 429]);

    // The console is that of another node than the one that served the requests.
    let browser = Browser::signed_in(&ctl(), 3);
    let alert = "The quota spent-monthly is used up for spent-free";
    let by_route = format!(">spent,{}</a>", text(&free, "id"));
    let page =
        browser.showing("/consumers?name=spent-free", &[alert, "429 until <time", "2/month (default)", &by_route]);
    assert!(
        !page.contains("spent-enterprise") && !page.contains("5/month") && !page.contains("not in the last"),
        "{page}"
    );
    assert_eq!(href(&page, "All changes").unwrap(), "/history?kind=consumer&name=spent-free");
    let unused =
        browser.showing("/consumers?name=spent-idle", &["<b>5</b> of 5 left", "not in the last", text(&idle, "id")]);
    assert!(!unused.contains("used up"), "{unused}");
    browser.showing(&format!("/keys?id={}", text(&free, "id")), &[alert, "<dt>Last used</dt><dd><time"]);
    let explained =
        browser.post("/explain", &format!("credential={}&url=http://spent.test/a", text(&free, "id"))).text();
    assert!(
        explained.contains("is rejected") && explained.contains(alert) && !explained.contains("notice good"),
        "{explained}"
    );

    let limit = browser.showing("/limits?name=spent-monthly", &["0 of 2<", "1 of 5<"]);
    assert_eq!(rows(&limit), ["spent-free", "spent-low"]);
    let folder = tempfile::tempdir().unwrap();
    let viewer = Browser::signed_in(&operator("spent-viewer", "viewer", folder.path()), 3);
    for path in ["/limits?name=spent-monthly", "/consumers?name=spent-free"] {
        assert_eq!(href(&viewer.showing(path, &["Used up"]), "Grant…"), None);
    }

    // A header's value is listed as its hash, and the link must still name the same subject.
    let by_team = browser.showing("/limits?name=spent-by-team", &["0 of 6<"]);
    for list in [&limit, &by_team] {
        let form = href(list, "Grant…").unwrap();
        browser.showing(&form, &["is used up", "More in this window"]);
        let granted = browser.confirm(&form.replace("/limits?", "/change?do=grant&amount=10&"));
        assert_eq!(granted.status, 200, "{granted}");
    }
    assert_eq!(rows(&browser.showing("/limits?name=spent-monthly", &[])), ["spent-low"]);
    let page = browser.showing("/consumers?name=spent-free", &["<dt>Of which granted</dt><dd>10<"]);
    let (now, failures) = page.split_once("Recent failures").unwrap();
    assert!(!now.contains("used up") && failures.contains("used up"), "{page}");
    assert_eq!(call(&free), 200);
}

#[test]
fn a_consumers_page_shows_its_own_closed_windows() {
    let consumers = "consumers: { closed-a: {}, closed-a0: {}, closed-b: {} }";
    let limit = |window: &str| format!("limits: {{ closed: {{ quota: 9/{window}, per: consumer }} }}");
    ctl().apply(&format!("{consumers}\n{}", limit("month")));
    for (subject, amount) in [("closed-a", "111"), ("closed-a0", "222"), ("closed-b", "333")] {
        ctl().json(["limits", "grant", "closed", "--subject", subject, "--amount", amount]);
    }
    // Another kind of window closes the open one.
    ctl().apply(&limit("week"));
    ctl().json(["limits", "grant", "closed", "--subject", "closed-a0", "--amount", "1"]);
    let page =
        Browser::signed_in(&ctl(), 1).showing("/consumers?name=closed-a0", &["Usage history", "\"Granted\">222<"]);
    assert_eq!(page.matches("data-label=\"Granted\"").count(), 1, "{page}");
}
