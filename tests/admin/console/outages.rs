//! An outage is never green, and a repair is not shown as a failure.

use super::{super::rows, truth::Desk};
use std::time::Duration;
use tests::{Upstream, client::get, eventually, load::Load};

/// Waits until the badge of a page has this text.
fn badge(desk: &Desk, text: &str) {
    desk.browser.showing("/policies", &[&format!("aria-label=\"Cluster: {text}\"")]);
}

#[test]
#[ignore = "tools"]
fn an_outage_is_never_green() {
    let upstream = Upstream::echo();
    let route =
        |name: &str, path: &str| format!("{name}: {{ paths: [/{path}], respond: {{ body: ok }}, policies: off }}");
    let mut desk = Desk::start(
        3,
        &format!(
            "consumers: {{ acme: {{}} }}\nroutes: {{ {}, {}, idle: {{ paths: [/idle], upstream: idle }} }}\n\
             upstreams: {{ idle: {{ targets: ['{}'], health: {{ tcp: true, interval: 1s }} }} }}",
            route("keyed", "keyed"),
            route("busy", "busy"),
            upstream.url()
        ),
    );
    let (key, gateway) = (desk.ctl.key("acme"), desk.cluster.node(1).client());
    let load = Load::start(1, |_| {
        let (key, gateway) = (key.clone(), gateway.clone());
        move || {
            std::thread::sleep(Duration::from_millis(20));
            ["/keyed", "/busy"].into_iter().try_for_each(|path| gateway.try_send(get(path).key(&key)).map(drop))
        }
    });
    let state = |route: &str, is_green: bool| {
        eventually("the route's state", || {
            let page = desk.browser.get(&format!("/routes?search={route}")).text();
            if page.contains("badge good\">Healthy") == is_green { Ok(()) } else { Err(page) }
        });
    };
    badge(&desk, "Healthy");
    state("busy", true);
    drop(upstream);
    rows(&[
        ("an idle upstream", &|| {
            badge(&desk, "1 upstream down");
            desk.browser.showing("/routes?search=idle", &["No healthy target"]);
        }),
        ("no credential", &|| {
            desk.ctl.apply("defaults: { key_headers: [X-Key] }");
            badge(&desk, "2 routes harmed by a change");
        }),
        ("the watch of a repair", &|| {
            let file = desk.cluster.node(1).config().with_file_name("repair.yaml");
            std::fs::write(&file, "defaults: { key_headers: [X-Api-Key] }").unwrap();
            let line = format!("apply -f {} --watch 3s --yes", file.display());
            let Some(shown) = super::super::command_line::terminal::shown(&desk.ctl, "", &line) else { return };
            let mut counts = shown.split(" requests, ").skip(1).filter(|rest| rest.contains(" failed, "));
            assert!(shown.contains("Watching: ") && counts.all(|rest| rest.starts_with("0 failed")), "{shown}");
        }),
        ("a mistyped path", &|| {
            desk.ctl.apply("defaults: { key_headers: [X-Api-Key] }");
            state("busy", true);
            desk.ctl.apply(&format!("routes: {{ {} }}", route("busy", "bussy")));
            state("busy", false);
        }),
    ]);
    drop(load.stop());
    (2..=3).for_each(|node| desk.cluster.node_mut(node).kill());
    eventually("the node responds with 503", || {
        let answer = gateway.send(get("/keyed").key(&key));
        if answer.status == 503 { Ok(()) } else { Err(answer.to_string()) }
    });
    let page = desk.browser.post("/explain", &format!("credential={key}&url=/keyed")).text();
    assert!(page.contains("is allowed, but this node is cut off and responds with 503"), "{page}");
    let page = desk.browser.get(&format!("/keys?id={}", key.split('_').nth(1).unwrap())).text();
    assert!(page.contains("All are rejected") && page.contains("lost contact with a majority"), "{page}");
}
