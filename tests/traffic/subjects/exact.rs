//! A customer gets all that it has paid for, pays only for what was sent, and is told no useless wait.

use super::Shop;
use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
};
use tests::{
    client::{Answer, Call, call, get},
    eventually,
};

fn send(shop: &Shop, turn: usize, call: &Call) -> Answer {
    shop.cluster.node(turn % shop.nodes + 1).client().send(call.clone())
}

fn becomes(shop: &Shop, call: &Call, status: u16) {
    eventually(&format!("the status is {status}"), || match send(shop, 0, call) {
        answer if answer.status == status => Ok(()),
        answer => Err(answer.to_string()),
    });
}

#[test]
#[ignore = "nodes"]
fn one_call_at_a_time_gets_the_whole_quota_through_any_node() {
    let cost = ", cost: { reserve: 900, settle: 'header:x-cost' }";
    let shop = Shop::start_with(3, "quota: 1000/month, per: consumer", cost, "");
    let call = shop.customer("acme", &[]);
    assert_eq!((0..20).position(|turn| send(&shop, turn, &call).status != 200), Some(11));
    shop.assert_rejected(&call);
}

#[test]
fn a_quota_is_spent_although_a_replaced_process_held_some() {
    let errors = ", errors: { quota-spent: { status: 402 } }";
    let mut shop = Shop::start_with(1, "quota: 20/month, per: consumer", errors, "");
    let call = shop.customer("acme", &[]);
    shop.spend(&call, 1);
    let node = shop.cluster.node_mut(1);
    node.kill();
    node.run();
    node.wait_ready();
    becomes(&shop, &call, 402);
}

#[test]
fn spent_credit_names_a_time_only_if_the_plan_has_a_quota() {
    let shop = Shop::start(1, "quota: 0/month, per: consumer, plans: { pro: { quota: 1/month } }");
    for (name, attributes, included) in [("prepaid", &[][..], 0), ("subscriber", &["plan=pro"], 1)] {
        let call = shop.customer(name, attributes);
        shop.run(&format!("limits grant bill --subject {name} --amount 2 --id order --credit"));
        shop.spend(&call, 2 + included);
        let answer = send(&shop, 0, &call);
        let told = (answer.status, answer.header("retry-after").is_some(), answer.text().contains("until"));
        assert_eq!(told, (429, included > 0, included > 0), "{answer}");
    }
}

#[test]
fn a_free_call_needs_no_balance_but_counts_under_other_limits() {
    let more = "routes: { llm: { paths: ['/v1/{*rest}'], upstream: api, policies: off, limits: [bill, calls], \
                cost: [{ limit: bill, preset: openai }] } }\nlimits: { calls: { quota: 3/month, per: consumer } }";
    for (amount, scope) in [(0, "cluster"), (1, "cluster"), (1, "node")] {
        let shop = Shop::start(1, &format!("quota: {amount}/month, per: consumer, scope: {scope}"));
        shop.ctl.apply(more);
        let key = shop.key("acme", &[]);
        assert_eq!((0..3).position(|_| send(&shop, 0, &get("/api").key(&key)).status == 429), Some(amount));
        let chat = call("POST", "/v1/chat/completions").body(r#"{"model":"m","max_tokens":1,"messages":[]}"#).key(&key);
        assert_eq!(send(&shop, 0, &chat).status, 429);
        assert_eq!([(); 4].map(|()| send(&shop, 0, &get("/v1/models").key(&key)).status), [200, 200, 200, 429]);
    }
}

/// The authorization service never responds. The last case has sent a second request ahead.
#[test]
fn a_client_that_leaves_before_its_request_is_sent_keeps_its_tokens_and_places() {
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    for (limit, requests) in [("quota: 1/month", 1), ("in_flight: 1", 2)] {
        let shop = Shop::start(1, &format!("{limit}, per: consumer"));
        shop.ctl.apply(&format!(
            "upstreams: {{ silent: {{ targets: ['http://{}'], response_timeout: 5min }} }}\nroutes: {{ asks: {{ paths: [/asks], upstream: api, \
             policies: off, limits: [bill], forward_auth: {{ upstream: silent, path: /ask }} }} }}",
            service.local_addr().unwrap()
        ));
        let key = shop.key("acme", &[]);
        let mut client = TcpStream::connect(&shop.cluster.node(1).gateway).unwrap();
        let request = format!("GET /asks HTTP/1.1\r\nhost: localhost\r\nx-api-key: {key}\r\n\r\n");
        client.write_all(request.repeat(requests).as_bytes()).unwrap();
        let (mut asked, _) = service.accept().unwrap();
        asked.read_exact(&mut [0; 3]).unwrap();
        assert_eq!(send(&shop, 0, &get("/api").key(&key)).status, 429);
        drop(client);
        becomes(&shop, &get("/api").key(&key), 200);
    }
}
