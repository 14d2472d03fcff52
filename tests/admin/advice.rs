//! The commands that `quoratectl` suggests for a rejected caller: each is run as it is printed, and must have its effect.
//! `cures.rs` runs those of the node's capacity, and `tests/cluster/remedies.rs` those of health.

use tests::{
    Client, Cluster,
    client::{Call, get},
    eventually,
    free_port::free_port,
    json::{list, text},
};

#[test]
#[ignore = "nodes"]
fn a_suggested_grant_admits_the_caller_whatever_the_limit_counts_by() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("consumers: { acme: { org: initech } }");
    let key = ctl.key("acme");
    let pers = ["route", "key", "attribute:org", "ip", "param:project", "query:page", "header:x-tenant"];
    for (place, per) in pers.into_iter().enumerate() {
        let name = format!("q{place}");
        let maximum = if place >= 3 { ", max_subjects: 10" } else { "" };
        ctl.apply(&format!(
            "limits: {{ {name}: {{ quota: 1/month, per: [consumer, '{per}']{maximum} }} }}
routes: {{ {name}: {{ paths: ['/{name}/{{project}}'], respond: {{ status: 200 }}, policies: off, limits: [{name}] }} }}"
        ));
        let call = get(&format!("/{name}/reports?page=2")).key(&key).header("x-tenant", "blue");
        let grant = format!("quoratectl limits grant {name} ");
        let of_view = || {
            let shown = ctl.run(["consumers", "get", "acme"]).stdout;
            shown.lines().find_map(|line| Some(line[line.find(&grant)?..].to_owned())).ok_or(shown)
        };
        let of_request = || {
            let failures = ctl.json(["requests", "list", "--route", &name]);
            let command = list(&failures, "requests").first().map(|failure| text(failure, "command").to_owned());
            command.filter(|command| command.starts_with(&grant)).ok_or(failures.to_string())
        };
        let of_report = || {
            let table = ctl.run(["limits", "report", &name]).stdout;
            let subject = table.split_whitespace().find(|word| word.starts_with("acme,"));
            subject.map(|subject| format!("{grant}--subject {subject} --amount N")).ok_or(table)
        };
        let sources: [&dyn Fn() -> Result<String, String>; 3] = [&of_view, &of_request, &of_report];
        for source in sources {
            await_status(&cluster, &call, 429);
            let command = eventually(&format!("{per}: a suggestion"), source);
            ctl.json(command.split_whitespace().skip(1).map(|word| if word == "N" { "1" } else { word }));
            await_status(&cluster, &call, 200);
        }
    }
}

#[test]
#[ignore = "nodes"]
fn a_hash_that_is_pasted_without_its_prefix_gets_the_option_that_names_it() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(
        "consumers: { acme: {} }
limits: { plan: { quota: 1/month, per: [consumer, 'header:x-tenant'], max_subjects: 10 } }
routes: { api: { paths: [/api], respond: { status: 200 }, policies: off, limits: [plan] } }",
    );
    let call = get("/api").key(&ctl.key("acme"));
    let grant = |subject: &str| ctl.run_json(["limits", "grant", "plan", "--subject", subject, "--amount", "1"]);
    // This value looks like a hash too, and needs no prefix.
    let tenant = "0123456789abcdef0123456789abcdef";
    let call = call.header("x-tenant", tenant);
    await_status(&cluster, &call, 429);
    grant(&format!("acme,{tenant}")).done();
    await_status(&cluster, &call, 200);
    await_status(&cluster, &call, 429);

    let rows = ctl.json(["limits", "report", "plan"]);
    let pasted = text(&list(&rows, "")[0], "subject");
    let prefixed = pasted.replace(',', ",hash:");
    for verb in [&["grant", "--amount", "1"][..], &["override", "--quota", "9/month"], &["usage"], &["report"]] {
        let rejected = ctl.run([&["limits"][..], verb, &["plan", "--subject", pasted]].concat());
        assert_ne!(rejected.code, 0, "{rejected}");
        assert!(rejected.stderr.contains(&format!("write `--subject {prefixed}`")), "{rejected}");
    }
    grant(&prefixed).done();
    await_status(&cluster, &call, 200);
}

#[test]
#[ignore = "nodes"]
fn the_command_of_each_obstacle_admits_the_consumer() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply(
        r#"consumers: { acme: { roles: [customer] } }
limits:
  pace: { rate: 1000/s, per: consumer }
  plan: { quota: 1000000/month, per: consumer }
policies: { customers: 'permit(principal in Role::"customer", action, resource);' }
routes: { api: { paths: [/api], respond: { status: 200 }, limits: [pace, plan] } }"#,
    );
    let mut key = ctl.json(["keys", "create", "--consumer", "acme"]);
    for (cause, status, verb) in [
        ("consumers disable acme", 401, "consumers enable"),
        ("keys pause ID", 401, "keys resume"),
        ("keys revoke ID", 401, "keys create"),
        ("consumers update acme --remove-role customer", 403, "consumers update"),
        ("suspensions add --consumer acme --for 1h", 429, "suspensions lift"),
        ("limits override pace --subject acme --rate 1/hour", 429, "limits override"),
        ("limits override plan --subject acme --quota 1/month", 429, "limits grant"),
    ] {
        ctl.json(cause.replace("ID", text(&key, "id")).split(' '));
        await_status(&cluster, &get("/api").key(text(&key, "key")), status);
        let command = eventually(&format!("a suggestion after {cause}"), || {
            let view = ctl.json(["consumers", "get", "acme"]);
            let first = list(&view, "obstacles").first().and_then(|obstacle| obstacle["command"].as_str());
            let command = first.and_then(|command| command.strip_prefix("quoratectl "));
            command.filter(|command| command.starts_with(verb)).map(str::to_owned).ok_or(view.to_string())
        });
        let output = ctl.json(command.split(' ').map(|word| match word {
            "ROLE" => "customer",
            "RATE" => "1000/s",
            "N" => "1000",
            word => word,
        }));
        if verb == "keys create" {
            key = output;
        }
        await_status(&cluster, &get("/api").key(text(&key, "key")), 200);
    }
}

#[test]
#[ignore = "nodes"]
fn the_suggested_explanation_is_that_of_the_listener_that_rejected_the_request() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    let port = free_port();
    ctl.apply(&format!(
        "consumers: {{ acme: {{}} }}
listeners: {{ side: {{ port: {port} }} }}
routes:
  public: {{ paths: [/api], respond: {{ status: 200 }}, policies: off }}
  inner: {{ listeners: [side], paths: [/api], respond: {{ status: 200 }} }}"
    ));
    let response = Client::new(&format!("127.0.0.1:{port}")).send(get("/api").key(&ctl.key("acme")));
    assert_eq!(response.status, 403, "{response}");
    let command = eventually("the node has recorded it", || {
        let failures = ctl.json(["requests", "list", "--route", "inner"]);
        let command = list(&failures, "requests").first().map(|failure| text(failure, "command").to_owned());
        command.ok_or(failures.to_string())
    });
    let explained = ctl.run(command.split(' ').skip(1));
    assert!(explained.stdout.contains("no policy permits it"), "{command}: {explained}");
}

/// Sends a request until it gets this status.
fn await_status(cluster: &Cluster, call: &Call, status: u16) {
    eventually(&format!("the status {status}"), || {
        let response = cluster.node(1).client().send(call.clone());
        if response.status == status { Ok(()) } else { Err(response.to_string()) }
    });
}
