//! What the admin log says about a browser.

use super::Browser;
use crate::admin::admin_log::wait_for_line;
use serde_json::json;
use std::fs;
use tests::{Cluster, Ctl, client::get, free_port::free_port};

#[test]
fn the_console_logs_sessions_pages_and_a_revoked_operator_and_summarizes_polling() {
    let bind = format!("127.0.0.1:{}", free_port());
    let mut cluster = Cluster::single(&format!("admin_log = './admin.log'\nconsole.bind = '{bind}'"));
    let folder = cluster.node(1).directory.clone();
    let (log, context) = (folder.join("admin.log"), folder.join("ann.toml"));
    cluster.ctl().json(["operators", "create", "ann", "--role", "viewer", "--out", context.to_str().unwrap()]);
    let browser = Browser::following(&Ctl::new(context));
    assert_eq!(browser.post("/sign-in", "code=wrong").status, 403);
    for (operator, outcome) in [(Some("ann"), "ok"), (None, "unauthenticated")] {
        wait_for_line(&log, &json!({ "method": "Console.OpenSession", "operator": operator, "outcome": outcome }));
    }

    // Two visits, then five polls as the page's script sends them.
    assert!(browser.get("/console.js").text().contains("\"quorate-refresh\""));
    (0..2).for_each(|_| drop(browser.get("/operators").ok()));
    (0..5).for_each(|_| drop(browser.send(get("/operators").header("quorate-refresh", "1")).ok()));
    cluster.ctl().json(["operators", "revoke", "ann"]);
    assert_eq!(browser.get("/keys").status, 401);
    let reason = "the access of operator ann has been revoked";
    wait_for_line(&log, &json!({ "operator": "ann", "path": "/keys", "outcome": "unauthenticated", "reason": reason }));

    assert_eq!(cluster.node_mut(1).stop(), Some(0));
    for method in ["Console.Page", "Operators.List"] {
        wait_for_line(&log, &json!({ "via": "console", "operator": "ann", "method": method, "count": 4 }));
    }
    let text = fs::read_to_string(&log).unwrap();
    let is_own_line = |line: &&str| line.contains(r#""event":"call""#) && line.contains(r#""path":"/operators""#);
    assert_eq!(text.lines().filter(is_own_line).count(), 3, "{text}");
}
