//! `quoratectl requests` and the console's pages for it: from a request id to the cause and the remedy.

mod handshakes;
mod incident;

use crate::shared::{Corner, ctl, dev};
use tests::{
    Answer, Client, Cluster, Ctl, Upstream,
    client::{Call, call, get},
    cluster::PATIENT,
    eventually,
    json::{Value, find, json, list, number, text},
    upstream::Reply,
};

fn resources(upstream: &str) -> String {
    format!(
        r#"
upstreams: {{ backend: {{ targets: ["{upstream}"] }} }}
consumers: {{ acme: {{}}, noisy: {{}} }}
limits: {{ monthly: {{ quota: 1/month, per: [consumer, "header:x-tenant"], max_subjects: 1 }} }}
routes:
  orders: {{ paths: [/orders], upstream: backend, policies: off, limits: [monthly] }}
  broken: {{ paths: [/broken], upstream: backend, policies: off }}
"#
    )
}

fn id(answer: &Answer) -> &str {
    answer.header("x-request-id").expect("a request id")
}

/// Waits for the entry of a request, which is made just after its response.
fn show(ctl: &Ctl, id: &str) -> Value {
    eventually("the request is in the record", || {
        let ran = ctl.run_json(["requests", "show", id]);
        if ran.code == 0 { Ok(ran.done()) } else { Err(ran.to_string()) }
    })
}

/// Sends a call until a limit rejects it.
fn rejected(client: &Client, call: impl Fn() -> Call) -> Answer {
    eventually("the quota is used up", || {
        let answer = client.send(call());
        if answer.status == 429 { Ok(answer) } else { Err(answer.to_string()) }
    })
}

#[test]
#[ignore = "nodes"]
fn a_request_id_leads_to_its_cause_from_any_node_even_without_a_majority() {
    let settings = [PATIENT, ("QUORATE_ACCESS_LOG", "off"), ("QUORATE_GATEWAY_TRUSTED_PROXIES", "127.0.0.1/32")];
    let mut cluster = Cluster::start_with(3, &settings);
    let upstream =
        Upstream::with(|seen| Reply { status: if seen.target == "/broken" { 500 } else { 200 }, ..Reply::default() });
    let ctl = cluster.ctl_at(1);
    ctl.apply(&resources(&upstream.url()));
    let [key, noisy] = ["acme", "noisy"].map(|name| ctl.json(["keys", "create", "--consumer", name]));
    let order = || get("/orders?card=hunter2").key(text(&key, "key")).header("x-tenant", "hunter2");

    // A spent quota on another node, and the command that lifts it.
    let spent = rejected(&cluster.node(2).client(), order);
    let shown = show(&ctl, id(&spent));
    assert!(!shown.to_string().contains("hunter2"), "{shown}");
    let request = &shown["requests"][0];
    let seen = ["node_name", "route", "consumer", "stage", "reason", "path"].map(|field| text(request, field));
    assert_eq!(seen, ["n2", "orders", "acme", "limit", "used-up", "/orders"]);
    assert_eq!((number(request, "status"), &request["key_id"]), (429, &key["id"]));
    assert!(text(&request["limit"], "refills").contains("-01T00:00:"), "{request}");
    let command = text(request, "command").replace("--amount N", "--amount 5");
    assert!(command.starts_with("quoratectl limits grant monthly --subject acme,hash:"), "{command}");
    ctl.json(command.split(' ').skip(1));
    let served = eventually("the grant admits the caller", || {
        let answer = cluster.node(2).client().send(order());
        if answer.status == 200 { Ok(answer) } else { Err(answer.to_string()) }
    });
    let missing = ctl.run_json(["requests", "show", id(&served)]).refused(1);
    let hint = text(&missing, "hint");
    assert!(hint.contains("succeeded") && hint.matches("has every failure since").count() == 3, "{missing}");
    assert_eq!(text(&ctl.run_json(["requests", "show", "not an id"]).refused(1), "type"), "invalid");

    // A grant would not help a subject that has no bucket of its own.
    let of_noisy = || get("/orders").key(text(&noisy, "key"));
    rejected(&cluster.node(2).client(), || of_noisy().header("x-tenant", "first"));
    let crowded = rejected(&cluster.node(2).client(), of_noisy);
    let request = &show(&ctl, id(&crowded))["requests"][0];
    assert!(request["limit"]["overflow"] == true && request["command"].is_null(), "{request}");

    // Another consumer repeats the id of a request, more often than a reply has room for.
    let broken = |key: &Value| get("/broken").key(text(key, "key")).header("x-request-id", "order-7");
    let mut connection = cluster.node(1).client().connect().unwrap();
    for caller in [&noisy; 25].into_iter().chain([&key]).chain([&noisy; 25]) {
        assert_eq!(connection.send(broken(caller)).status, 500);
    }
    let shown = show(&ctl, "order-7");
    let own = find(list(&shown, "requests"), "consumer", "acme").expect("the request of acme");
    assert_eq!([text(own, "reason"), text(own, "upstream")], ["upstream-error", "backend"]);
    assert!(number(&shown, "omitted") > 0, "{shown}");
    let listed = ctl.json(["requests", "list", "--route", "broken", "--consumer", "acme"]);
    assert_eq!(list(&listed, "requests").len(), 1, "{listed}");
    let latest = ctl.json(["requests", "list", "--limit", "1"]);
    assert_eq!((list(&latest, "requests").len(), text(&latest["requests"][0], "consumer")), (1, "noisy"));

    cluster.node_mut(2).kill();
    cluster.node_mut(3).kill();
    let problems: Vec<Value> =
        list(&show(&ctl, "order-7"), "nodes").iter().map(|node| node["problem"].clone()).collect();
    assert_eq!(Value::from(problems), json!([null, "no-response", "no-response"]));
    let lost = ctl.run(["requests", "show", id(&spent)]);
    assert!(lost.code == 1 && lost.stderr.contains("n2 did not respond"), "{lost}");
}

#[test]
fn only_server_errors_of_a_grpc_upstream_count_as_errors_of_the_route() {
    let upstream = Upstream::with(|seen| {
        let status = seen.target.rsplit("Status").next().unwrap().to_owned();
        Reply { headers: vec![("grpc-status", status)], ..Reply::default() }
    });
    ctl().apply(&format!(
        "upstreams: {{ grpc-errors: {{ targets: ['{}'], protocol: http2 }} }}\n\
         routes: {{ grpc-errors: {{ hosts: [grpc-errors.test], paths: ['/{{*rest}}'], upstream: grpc-errors, \
         authenticate: [none] }} }}",
        upstream.url()
    ));
    // OK, NOT_FOUND, INTERNAL and UNAVAILABLE.
    for status in [0, 5, 13, 14] {
        let call = call("POST", &format!("/shop.Orders/Status{status}")).header("content-type", "application/grpc");
        let answer = dev().client(2).http2().send(call.host("grpc-errors.test")).ok();
        if status != 0 {
            show(&ctl(), id(&answer));
        }
    }
    let metrics = dev().ops(2).send(get("/metrics")).ok().text();
    let errors = metrics.lines().filter(|line| line.starts_with("quorate_route_errors_total{route=\"grpc-errors\""));
    let expected = r#"quorate_route_errors_total{route="grpc-errors",status="200",reason="grpc-error"} 2"#;
    assert_eq!(errors.collect::<Vec<_>>(), [expected]);
}

#[test]
fn the_console_leads_from_a_request_id_to_the_grant_form() {
    let corner = Corner::make("look-up");
    ctl().apply(
        "limits: { look-up: { quota: 1/month, per: consumer } }\n\
         routes: { look-up: { hosts: [look-up.test], paths: ['/few/{*rest}'], upstream: look-up, policies: off, \
         limits: [look-up] } }",
    );
    let spent = rejected(&dev().client(2), || get("/few/a'b&c").host(&corner.host).key(&corner.key));
    show(&ctl(), id(&spent));

    let host = dev().node(1).console.as_deref().expect("dev serves a console");
    let (client, address) = (Client::new(host), dev().ctl_at(1).json(["console"]));
    let code = text(&address, "address").rsplit('#').next().unwrap();
    let form = call("POST", "/sign-in").host(host).header("origin", &format!("http://{host}"));
    let signed_in = client.send(form.body(format!("code={code}")));
    let cookie = signed_in.header("set-cookie").and_then(|cookie| cookie.split(';').next()).expect("a session");
    let page = |path: &str| client.send(get(path).host(host).header("cookie", cookie)).ok().text();

    let path = format!("/requests/{}", id(&spent));
    assert!(page("/requests?consumer=look-up").contains(&path));
    assert!(page("/consumers?name=look-up").contains(&path));
    assert!(!page("/requests?route=look-up-open").contains(&path));
    assert!(page("/requests?id=0123").contains("has every failure since"));
    let details = page(&path);
    for expected in [
        "is used up for look-up",
        "/few/a&#39;b&amp;c",
        "href=\"/routes?name=look-up\"",
        "href=\"/consumers?name=look-up\"",
        "href=\"/limits?name=look-up&amp;subject=look-up#grant-title\"",
    ] {
        assert!(details.contains(expected), "{expected}: {details}");
    }
    let limit = page("/limits?name=look-up&subject=look-up");
    assert!(limit.contains("value=\"grant\""), "{limit}");
}
