//! Secrets that resources refer to: they are stored encrypted, never shown again, and sent to upstreams as the
//! gateway's own credentials.

use std::{fs, path::Path, thread};
use tests::{
    Cluster, Upstream,
    client::{Client, get},
    cluster::quorate,
    ctl::Ctl,
    eventually,
    json::{Value, find, list, text},
};

const FIRST: &str = "s3cr3t-Value-1";
const SECOND: &str = "s3cr3t-Value-2";

fn set(ctl: &Ctl, name: &str, value: &str) -> Value {
    ctl.run_with_input(["-o", "json", "secrets", "set", name], &format!("{value}\n")).done()
}

/// Sends a request with forged credentials. Returns every value of `header` that the upstream received.
fn received(client: &Client, path: &str, header: &str) -> Vec<String> {
    let call = get(path).header("x-upstream-key", "forged").header("authorization", "Basic Zm9yZ2Vk");
    let echo: Value = serde_json::from_str(&client.send(call).ok().text()).unwrap();
    let of_name = list(&echo, "headers").iter().filter(|field| field[0] == header);
    of_name.map(|field| field[1].as_str().unwrap().to_owned()).collect()
}

/// The files under `folder` that contain `text`.
pub fn files_with(folder: &Path, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if fs::read(&path).is_ok_and(|bytes| bytes.windows(text.len()).any(|part| part == text.as_bytes())) {
            found.push(path.display().to_string());
        }
    }
    found
}

#[test]
#[ignore = "nodes"]
fn upstream_credentials_are_revealed_only_to_the_upstream() {
    let upstream = Upstream::echo();
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("billing");
    fs::write(&file, "from-a-file\n").unwrap();
    let folder = files.path().to_str().unwrap();
    let environment = [("QUORATE_GATEWAY_SECRET_FILES", folder), ("STOCK_TOKEN", "from-the-environment")];
    let mut cluster = Cluster::start_with(3, &environment);
    let ctl = cluster.ctl();
    let resources = format!(
        r#"
upstreams:
  orders: {{ targets: ["{url}"], credentials: {{ header: {{ name: X-Upstream-Key, value: "secret:orders" }} }} }}
  billing: {{ targets: ["{url}"], credentials: {{ basic: {{ user: gateway, password: "file:{folder}/billing" }} }} }}
  stock: {{ targets: ["{url}"], credentials: {{ bearer: "env:STOCK_TOKEN" }} }}
routes:
  orders: {{ paths: [/orders], upstream: orders, authenticate: [none], policies: off }}
  billing: {{ paths: [/billing], upstream: billing, authenticate: [none], policies: off }}
  stock: {{ paths: [/stock], upstream: stock, authenticate: [none], policies: off }}
"#,
        url = upstream.url()
    );

    // An unresolved reference rejects the file, and the error names the field. Errors never echo a possible secret.
    let refused = ctl.run_file("apply", &resources, &[]);
    let told = refused.refused(1).to_string();
    assert!(
        told.contains("upstreams.orders.credentials.header.value") && told.contains("secrets set orders"),
        "{told}"
    );
    let plain = ctl.run_file("apply", &resources.replace("secret:orders", FIRST), &[]);
    assert!(plain.code == 1 && plain.stderr.contains("secret:NAME") && !plain.stderr.contains(FIRST), "{plain}");

    set(&ctl, "orders", FIRST);
    ctl.apply(&resources);
    for place in 1..=3 {
        let client = cluster.node(place).client();
        assert_eq!(received(&client, "/orders", "x-upstream-key"), [FIRST], "node {place}");
        assert_eq!(received(&client, "/billing", "authorization"), ["Basic Z2F0ZXdheTpmcm9tLWEtZmlsZQ=="]);
        assert_eq!(received(&client, "/stock", "authorization"), ["Bearer from-the-environment"]);
    }

    // A new value is in effect on every node when the command returns. Any voter can set it.
    set(&cluster.ctl_at(3), "orders", SECOND);
    for place in 1..=3 {
        assert_eq!(received(&cluster.node(place).client(), "/orders", "x-upstream-key"), [SECOND], "node {place}");
    }

    // A new node, even a learner, can decrypt the secret from its first request on, and again after a restart.
    cluster.add(&["--learner"]);
    assert_eq!(received(&cluster.node(4).client(), "/orders", "x-upstream-key"), [SECOND]);
    assert_eq!(cluster.node_mut(4).stop(), Some(0));
    cluster.node_mut(4).run();
    cluster.node_mut(4).wait_ready();
    let client = cluster.node(4).client();
    assert_eq!(received(&client, "/orders", "x-upstream-key"), [SECOND]);

    // A changed secret file is reloaded. If the file is missing, requests are not forwarded.
    fs::write(&file, "changed").unwrap();
    eventually("the changed file is read", || match received(&client, "/billing", "authorization") {
        changed if changed == ["Basic Z2F0ZXdheTpjaGFuZ2Vk"] => Ok(()),
        other => Err(other.join(", ")),
    });
    // A vault's agent renames a new file into place, and a Kubernetes volume a link. Neither need look newer.
    let (staged, modified) = (files.path().join("staged"), fs::metadata(&file).unwrap().modified().unwrap());
    for (value, header) in [("renamed", "Basic Z2F0ZXdheTpyZW5hbWVk"), ("linking", "Basic Z2F0ZXdheTpsaW5raW5n")] {
        let written = files.path().join(value);
        fs::write(&written, value).unwrap();
        fs::File::open(&written).unwrap().set_modified(modified).unwrap();
        if value == "linking" { std::os::unix::fs::symlink(&written, &staged) } else { fs::rename(&written, &staged) }
            .unwrap();
        fs::rename(&staged, &file).unwrap();
        eventually("the replaced file is read", || match received(&client, "/billing", "authorization") {
            replaced if replaced == [header] => Ok(()),
            other => Err(other.join(", ")),
        });
    }
    fs::remove_file(&file).unwrap();
    eventually("requests without a credential are refused", || {
        let answer = client.send(get("/billing"));
        if answer.status == 503 { Ok(answer.problem(503, "upstream-unavailable")) } else { Err(answer.status) }
    });

    let listed = ctl.json(["secrets", "list"]);
    let orders = find(list(&listed, ""), "name", "orders").unwrap();
    assert_eq!(orders["used_by"][0], "upstreams.orders.credentials.header.value", "{listed}");
    let refused = ctl.run_json(["secrets", "delete", "orders"]).refused(1);
    assert!(text(&refused, "message").contains("upstreams.orders"), "{refused}");
    // Concurrent deletes must all succeed, although each one makes the others' check for references stale.
    let unused = ["a", "b", "c", "d", "e", "f"];
    unused.iter().for_each(|name| drop(set(&ctl, name, FIRST)));
    thread::scope(|scope| unused.map(|name| scope.spawn(|| ctl.json(["secrets", "delete", name]))).map(drop));

    // No secret value may appear in logs, data directories, backups or command output.
    let backup = files.path().join("backup.quorate");
    ctl.json(["snapshot", "save", backup.to_str().unwrap()]);
    for command in [&["export"][..], &["audit"], &["secrets", "list"], &["upstreams", "get", "orders"]] {
        let ran = ctl.run(command);
        assert!(ran.code == 0 && !format!("{ran}").contains("s3cr3t"), "{ran}");
    }
    assert!(ctl.run(["export"]).stdout.contains("secret:orders"));
    let folders = [files.path(), cluster.node(1).directory.parent().unwrap()];
    let holding: Vec<String> = folders.iter().flat_map(|folder| files_with(folder, "s3cr3t")).collect();
    assert!(holding.is_empty(), "{holding:?}");
}

#[test]
fn a_backup_restores_secrets_only_with_the_key_of_a_surviving_node() {
    let upstream = Upstream::echo();
    let mut cluster = Cluster::first("");
    set(&cluster.ctl(), "orders", FIRST);
    cluster.ctl().apply(&format!(
        "upstreams: {{ orders: {{ targets: ['{}'], credentials: {{ bearer: 'secret:orders' }} }} }}\n\
         routes: {{ orders: {{ paths: [/orders], upstream: orders, authenticate: [none], policies: off }} }}\n",
        upstream.url()
    ));
    let file = cluster.node(1).directory.join("backup.quorate");
    let file = file.to_str().unwrap();
    cluster.ctl().json(["snapshot", "save", file]);
    cluster.node_mut(1).kill();

    let restore = |name: &str, surviving: &[&str]| {
        let mut node = cluster.prepare(name);
        let config = node.config();
        let command = ["snapshot", "restore", file, "--config", config.to_str().unwrap(), "-o", "json"];
        let refused = quorate(&[&command[..], surviving].concat());
        let revision = refused.stderr.split("--accept-loss-after ").nth(1).unwrap().trim().to_owned();
        let restored = quorate(&[&command[..], surviving, &["--accept-loss-after", &revision]].concat()).done();
        node.run();
        node.wait_ready();
        (node, restored)
    };
    let old = cluster.node(1).data_dir();
    let (mut node, restored) = restore("with-key", &["--surviving", old.to_str().unwrap()]);
    assert!(list(&restored, "secrets_to_set").is_empty(), "{restored}");
    assert_eq!(received(&node.client(), "/orders", "authorization"), [format!("Bearer {FIRST}")]);
    node.kill();

    let (node, restored) = restore("without-key", &[]);
    assert_eq!(restored["secrets_to_set"][0], "orders", "{restored}");
    node.client().send(get("/orders")).problem(503, "upstream-unavailable");
    let ctl = Ctl::new(text(&restored, "context"));
    eventually("the secret is set again", || {
        let ran = ctl.run_with_input(["secrets", "set", "orders"], SECOND);
        if ran.code == 0 { Ok(()) } else { Err(ran) }
    });
    assert_eq!(received(&node.client(), "/orders", "authorization"), [format!("Bearer {SECOND}")]);
}
