//! The locations of nginx's `error_page`, and the statuses that close a connection.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::callers::{Imported, apisix, kong, nginx};
use import::RemarkKind::{Changed, Closed, Missing};
use serde_json::json;

const ZONES: &str = "limit_req_zone $remote_addr zone=r:1m rate=1r/m; limit_conn_zone $remote_addr zone=c:1m;";

fn with_page(location: &str, page: &str) -> Imported {
    let others = format!("error_page 401 403 503 @page; location @page {{ {page} return 503 slow; }}");
    nginx(ZONES, location, &others)
}

#[test]
fn a_rejection_gets_the_headers_of_its_page() {
    let page = "add_header X-A 1 always; add_header X-A 2 always; add_header X-B 3;";
    let limited = with_page("limit_req zone=r;", page).whole();
    assert_eq!(limited.route()["errors"]["rate-limited"]["headers"], json!({ "X-A": "1, 2" }));
    let keyed = with_page("if ($http_x_api_key != tulip) { return 401; }", page).whole();
    let expected = json!({ "status": 401, "body": "slow", "headers": { "X-A": "1, 2" } });
    assert_eq!(keyed.route()["errors"]["unauthenticated"], expected);
}

#[test]
fn a_fixed_response_gets_the_headers_of_its_page_and_not_of_its_location() {
    let denied = with_page("deny all; add_header X-Own 1 always;", "add_header Retry-After 30 always;").whole();
    assert_eq!(denied.route()["headers"], json!({ "response": { "set": { "Retry-After": "30" } } }));
}

#[test]
fn what_a_page_loses_is_reported() {
    for (own, page, named) in [
        ("", "add_header Retry-After 30 always;", "Retry-After"),
        ("", "add_header Access-Control-Allow-Origin * always;", "set `cors`"),
        ("", "add_header X-A $uri always;", "has a variable"),
        ("add_header X-A 1 always;", "add_header X-A 2 always;", "another value"),
        ("", "types { text/html html; }", "`types`"),
        ("", "charset koi8-r;", "`charset`"),
        ("", "limit_except GET { deny all; }", "`limit_except`"),
        ("", "more_set_headers 'X-A: 1';", "`more_set_headers`"),
    ] {
        let imported = with_page(&format!("limit_req zone=r; {own}"), page);
        assert!(imported.says(Missing, named), "{page}");
        assert_eq!(imported.route()["errors"]["rate-limited"], json!({ "status": 503, "body": "slow" }));
    }
    let origin = "add_header Access-Control-Allow-Origin * always;";
    with_page(&format!("limit_req zone=r; {origin}"), origin).whole();
}

#[test]
fn a_limit_that_closed_the_connection_responds_429() {
    for limit in ["limit_req zone=r; limit_req_status 444;", "limit_conn c 1; limit_conn_status 444;"] {
        let imported = nginx(ZONES, limit, "error_page 429 444 @page; location @page { return 503 slow; }");
        assert!(imported.says(Changed, "_status 444` closed the connection"));
        assert!(imported.route()["errors"].is_null());
    }
    let second = "limit_req zone=r; limit_conn c 1; limit_conn_status 444;";
    assert!(nginx(ZONES, second, "").says(Changed, "`limit_conn_status 444` closed"));
    assert!(nginx("", "return 408;", "").says(Changed, "closed the connection"));
}

#[test]
fn a_response_with_the_status_444_is_reported() {
    for imported in [
        nginx("", "return 444 gone;", ""),
        nginx("", "error_page 502 =444 @page;", "location @page { return 502 gone; }"),
        apisix("limit-count: { count: 5, time_window: 60, rejected_code: 444 }", ""),
        apisix("fault-injection: { abort: { http_status: 444 } }", ""),
        kong("{ name: request-termination, config: { status_code: 444 } }", ""),
    ] {
        assert!(imported.says(Changed, "the status 444"), "{}", imported.0.resources);
    }
}

#[test]
fn the_locations_of_stock_pages_are_not_closed() {
    let pages = "error_page 404 /404.html; location = /404.html { } error_page 502 /50x.html; location = /50x.html { }";
    let stock = nginx("root /usr/share/nginx/html;", "", pages);
    assert!(stock.1["policies"].is_null() && stock.1["upstreams"]["nowhere"].is_null());
    assert_eq!(stock.1["routes"]["50x.html"]["respond"]["status"], 404);
    assert!(nginx("root /srv/shop;", "", pages).says(Closed, "static files"));
}
