//! The commands that `quoratectl` suggests for a spent quota: each is run as it is printed, and must admit the caller.

use tests::{
    Cluster,
    client::get,
    eventually,
    json::{list, text},
};

#[test]
#[ignore = "nodes"]
fn a_suggested_grant_admits_the_caller_whatever_the_limit_counts_by() {
    let cluster = Cluster::start(1);
    let ctl = cluster.ctl();
    ctl.apply("consumers: { acme: { attributes: { org: initech } } }");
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
        let becomes = |status: u16| {
            eventually(&format!("{per}: {status}"), || {
                let response = cluster.node(1).client().send(call.clone());
                if response.status == status { Ok(()) } else { Err(response.to_string()) }
            });
        };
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
        let sources: [&dyn Fn() -> Result<String, String>; 2] = [&of_view, &of_request];
        for source in sources {
            becomes(429);
            let command = eventually(&format!("{per}: a suggestion"), source);
            ctl.json(command.split_whitespace().skip(1).map(|word| if word == "N" { "1" } else { word }));
            becomes(200);
        }
    }
}
