//! HTTP Basic credentials for clients that support nothing stronger. They are created, rotated and revoked like keys,
//! on every node.

use base64::{Engine, engine::general_purpose::STANDARD};
use std::{fs, path::Path};
use tests::{
    Cluster, Upstream,
    client::{Call, get},
    cluster::quorate,
    json::{find, text},
};

const CHOSEN: &str = "correct horse battery";

fn call(user: &str, password: &str) -> Call {
    get("/till").header("authorization", &format!("Basic {}", STANDARD.encode(format!("{user}:{password}"))))
}

/// Whether any file under `folder` contains `text`.
fn holds(folder: &Path, text: &str) -> bool {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).any(|path| {
        if path.is_dir() {
            return holds(&path, text);
        }
        fs::read(&path).is_ok_and(|bytes| bytes.windows(text.len()).any(|part| part == text.as_bytes()))
    })
}

#[test]
fn passwords_are_created_rotated_and_revoked_like_keys_on_every_node() {
    let upstream = Upstream::echo();
    let cluster = Cluster::start(3);
    let ctl = cluster.ctl();
    ctl.apply(&format!(
        "upstreams: {{ u: {{ targets: ['{}'] }} }}
consumers: {{ shop: {{}} }}
routes: {{ till: {{ paths: [/till], upstream: u, authenticate: [basic], policies: off }} }}",
        upstream.url()
    ));
    let create = ["keys", "create", "--consumer", "shop", "--basic-user"];
    let made = ctl.json(create.iter().chain(&["till-7"]));
    assert_eq!((text(&made, "basic_user"), &made["key"]), ("till-7", &serde_json::Value::Null), "{made}");
    let (id, password) = (text(&made, "id"), text(&made, "password"));
    let given = ["-o", "json"].iter().chain(&create).chain(&["till-8", "--password-stdin"]);
    let given = ctl.run_with_input(given, &format!("{CHOSEN}\n")).done();
    assert_eq!(given["password"], serde_json::Value::Null, "{given}");
    for place in 1..=3 {
        let mut connection = cluster.node(place).client().connect().unwrap();
        for _ in 0..2 {
            connection.send(call("till-7", password)).ok();
            connection.send(call("till-8", CHOSEN)).ok();
        }
        connection.send(call("till-7", CHOSEN)).problem(401, "unauthenticated");
    }
    let taken = ctl.run_json(create.iter().chain(&["till-7"])).refused(5);
    assert!(text(&taken, "hint").contains(&format!("keys rotate {id}")), "{taken}");

    let rotated = ctl.json(["keys", "rotate", id, "--overlap", "1h"]);
    let newer = text(&rotated, "password");
    for place in 1..=3 {
        let client = cluster.node(place).client();
        client.send(call("till-7", password)).ok();
        client.send(call("till-7", newer)).ok();
    }
    ctl.json(["keys", "revoke", id]);
    for place in 1..=3 {
        let client = cluster.node(place).client();
        client.send(call("till-7", password)).problem(401, "unauthenticated");
        client.send(call("till-7", newer)).problem(401, "unauthenticated");
        client.send(call("till-8", CHOSEN)).ok();
    }
    let listed = ctl.json(["keys", "list", "--consumer", "shop"]);
    let key = find(listed.as_array().unwrap(), "id", id).unwrap();
    assert_eq!((text(key, "name"), text(key, "state"), &key["basic"]), ("till-7", "revoked", &true.into()), "{listed}");

    // Users imported from an nginx htpasswd file get new passwords, on the first import only.
    let folder = tempfile::tempdir().unwrap();
    let [file, resources, users] =
        ["staff.htpasswd", "staff.yaml", "staff.csv"].map(|name| folder.path().join(name).to_str().unwrap().to_owned());
    fs::write(&file, "ada:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/\n").unwrap();
    let imported = quorate(&["import", "htpasswd", &file, "-o", &resources, "--keys", &users]);
    assert!(imported.code == 0 && imported.stderr.contains("1 user to get new passwords"), "{imported}");
    ctl.json(["apply", "-f", &resources]);
    let ada = ctl.json(["keys", "import", &users]);
    assert_eq!(
        ctl.json(["keys", "import", &users]),
        serde_json::Value::Null,
        "a repeated import must keep existing passwords"
    );
    cluster.node(2).client().send(call("ada", text(&ada, "password"))).ok();

    for place in 1..=3 {
        let folder = cluster.node(place).data_dir();
        for secret in [CHOSEN, password, newer, text(&ada, "password")] {
            assert!(!holds(&folder, secret), "a password is in {}", folder.display());
        }
    }
}
