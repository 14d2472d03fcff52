//! The limits of Kong's and APISIX's consumers and groups, imported as plans.

use super::{migrate, one_node};
use tests::{Dev, Upstream, client::get};

/// How many of five requests are admitted.
fn admitted(dev: &Dev, path: &str, consumer: &str) -> usize {
    let request = || get(path).header("apikey", &format!("the-key-that-{consumer}-has"));
    (0..5).filter(|_| dev.client(1).send(request()).status == 200).count()
}

#[test]
fn kong_consumers_and_groups_keep_their_limits() {
    let (dev, upstream) = (one_node(), Upstream::echo());
    let kong = "
        _format_version: '3.0'
        consumer_groups: [{ name: gold, plugins: [{ name: rate-limiting, config: { month: 3 } }] }]
        consumers:
          - { username: ada, keyauth_credentials: [{ key: the-key-that-ada-has }] }
          - { username: bob, keyauth_credentials: [{ key: the-key-that-bob-has }], groups: [{ name: gold }] }
          - username: eve
            keyauth_credentials: [{ key: the-key-that-eve-has }]
            groups: [{ name: gold }]
            plugins: [{ name: rate-limiting, config: { day: 2 } }]
        plugins:
          - { name: key-auth }
          - { name: rate-limiting, config: { month: 1 } }
          - { name: rate-limiting, consumer: eve, route: b, config: { month: 4 } }
        services: [{ name: s, url: 'URL', routes: [{ name: a, paths: [/a] }, { name: b, paths: [/b] }] }]";
    migrate(&dev, "kong", &kong.replace("URL", &upstream.url()), &[]);
    assert_eq!(["ada", "bob", "eve"].map(|consumer| admitted(&dev, "/a", consumer)), [1, 3, 2]);
    // The routes share the global counts, but eve has another limit here.
    assert_eq!(["ada", "bob", "eve"].map(|consumer| admitted(&dev, "/b", consumer)), [0, 0, 4]);
}

#[test]
fn apisix_consumers_and_groups_keep_their_limits() {
    let (dev, upstream) = (one_node(), Upstream::echo());
    let apisix = "
        consumer_groups: [{ id: gold, plugins: { limit-count: { count: 3, time_window: 2592000, key: consumer_name } } }]
        consumers:
          - { username: ada, plugins: { key-auth: { key: the-key-that-ada-has } } }
          - { username: bob, group_id: gold, plugins: { key-auth: { key: the-key-that-bob-has } } }
          - username: eve
            group_id: gold
            plugins: { key-auth: { key: the-key-that-eve-has }, limit-count: { count: 2, time_window: 2592000 } }
        upstreams: [{ id: u, nodes: { 'ADDRESS': 1 } }]
        routes:
          - { uri: /a, upstream_id: u, plugins: { key-auth: {}, limit-count: { count: 1, time_window: 2592000, key: consumer_name } } }
          - { uri: /b, upstream_id: u, plugins: { key-auth: {} } }";
    migrate(&dev, "apisix", &apisix.replace("ADDRESS", upstream.url().trim_start_matches("http://")), &[]);
    assert_eq!(["ada", "bob", "eve"].map(|consumer| admitted(&dev, "/a", consumer)), [1, 3, 2]);
    assert_eq!(["ada", "bob", "eve"].map(|consumer| admitted(&dev, "/b", consumer)), [5, 0, 0]);
}
