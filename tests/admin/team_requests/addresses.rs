//! The name `localhost` is among the team's targets here, and its address is only sometimes. All servers are the test's.

use super::{Company, shop};
use std::{fs, net::TcpListener};
use tests::{Upstream, eventually, json::json, upstream::Reply};

/// Has the name, but not the address of the test's servers.
const NAME_ONLY: &str = "localhost, 127.9.0.0/16";

fn by_name(server: &Upstream) -> String {
    server.url().replace("127.0.0.1", "localhost")
}

#[test]
fn a_withdrawn_address_is_not_reached_over_open_connections() {
    let company = Company::start();
    company.set_targets("localhost, 127.0.0.1");
    let (url, provider) = (
        by_name(&company.upstream),
        Upstream::with(|_| Reply {
            body: json!({ "active": true, "token_type": "Bearer", "sub": "ann" }).to_string().into(),
            ..Reply::default()
        }),
    );
    company.as_shop(&format!(
        "upstreams: {{ till: {{ targets: ['{url}'] }} }}
issuers: {{ own: {{ issuer: 'https://id.test', any_audience: true, introspection: {{ url: '{}/i', client_id: a, client_secret: 'secret:app' }} }} }}",
        by_name(&provider)
    ));
    company.shop_route("cart", "authenticate: [token, anonymous], policies: off");
    let statuses = |token: &str| {
        [shop("/cart"), shop("/cart").header("authorization", &format!("Bearer {token}"))]
            .map(|call| company.status(call))
    };
    assert_eq!(statuses("first"), [200, 200]);

    company.set_targets(NAME_ONLY);
    assert_eq!(statuses("second"), [503, 503]);
    assert_eq!((company.upstream.seen().len(), provider.seen().len()), (2, 1));
    company.logs("outside-team-targets");
    company.set_targets("localhost, 127.0.0.1");
    assert_eq!(statuses("third"), [200, 200]);
}

#[test]
#[ignore = "nodes"]
fn a_discovered_key_set_outside_the_targets_is_not_fetched() {
    let (company, keys) = (Company::start(), Upstream::echo());
    let outside = by_name(&keys);
    let provider = Upstream::with(move |seen| {
        let issuer = format!("http://{}", seen.headers["host"].to_str().unwrap());
        Reply { body: json!({ "issuer": issuer, "jwks_uri": outside }).to_string().into(), ..Reply::default() }
    });
    company.as_shop(&format!("issuers: {{ own: {{ issuer: '{}', audiences: [api] }} }}", provider.url()));
    // A second discovery shows that the first fetch has ended.
    eventually("the fetch is repeated", || (provider.seen().len() > 1).then_some(()).ok_or("not yet"));
    assert!(keys.seen().is_empty());
    company.set_targets("localhost, 127.0.0.1");
    eventually("the keys are fetched", || keys.seen().pop().ok_or("not yet"));
}

#[test]
fn a_certificate_authority_outside_the_targets_is_not_contacted() {
    let (company, authority) = (Company::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    authority.set_nonblocking(true).unwrap();
    company.set_targets("localhost, 127.0.0.1");
    company.as_shop(&format!("upstreams: {{ till: {{ targets: ['{}'] }} }}", by_name(&company.upstream)));
    company.set_targets(NAME_ONLY);
    let directory = format!("https://localhost:{}/directory", authority.local_addr().unwrap().port());
    company.as_shop(&format!(
        "certificates: {{ shop: {{ acme: {{ domains: [shop.test], directory: '{directory}', terms_agreed: true }} }} }}"
    ));
    eventually("the order fails", || {
        let log = fs::read_to_string(company.cluster.node(1).directory.join("run.err")).unwrap();
        if log.contains("outside the targets of the team shop") { Ok(()) } else { Err(log) }
    });
    assert!(authority.accept().is_err());
}
