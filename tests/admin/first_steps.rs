//! A new user's first minutes: `quorate dev` before their own API, with their own file, and a second time.

use std::{fs, path::Path, process::Command};
use tests::{Dev, DevOptions, Upstream, client::get, cluster::quorate, eventually, process::Process, programs};

/// The address of the API in the README.
const README_URL: &str = "http://127.0.0.1:8000";

#[test]
#[ignore = "tools"]
fn the_readme_puts_a_key_and_a_limit_before_an_api() {
    let upstream = Upstream::echo();
    let readme = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md")).unwrap();
    // The harness chooses free ports.
    let readme = readme.replace(README_URL, &upstream.url()).replace(" --base-port 18080", "");
    let file = readme.split("```yaml\n").nth(1).and_then(|rest| rest.split("```").next()).expect("a resource file");
    let folder = tempfile::tempdir().unwrap();
    let saved = folder.path().join("api.yaml");
    fs::write(&saved, file).unwrap();
    let options =
        |line| ["    cargo run -- dev ", "    quorate dev "].iter().find_map(|it| str::strip_prefix(line, it));
    let commands: Vec<&str> = readme.lines().filter_map(options).collect();
    assert_eq!(commands.len(), 2, "one with options, and one with the file");
    for command in commands {
        let words = command.split_whitespace().take_while(|word| *word != "#");
        let arguments = words.map(|word| word.replace("api.yaml", saved.to_str().unwrap())).collect();
        let mut dev = Dev::start_with(DevOptions { arguments, ..DevOptions::default() });
        let text = ready_text(&mut dev);
        assert_eq!(dev.process().stderr(), "");
        // `--upstream` forwards every path unchanged. The README's file has the default, which rejects ambiguous paths.
        let mut target = "/any/path?a=1";
        if command.contains("--upstream") {
            target = "/any//a%2Fb;c%5Cd%2520?a=1";
            for line in file.lines().take_while(|line| *line != "routes:") {
                assert!(text.contains(&format!("  {line}\n")), "{line} is not in {text}");
            }
            assert!(!text.contains("echo"), "{text}");
            dev.client(1).send(get("/open")).problem(401, "unauthenticated");
        }
        dev.client(1).send(get("/get")).problem(401, "unauthenticated");
        let response = dev.client(2).send(get(target).key(dev.key())).ok();
        assert_eq!(response.header("ratelimit-policy"), Some("\"plan\";q=100;w=60"));
        assert_eq!(upstream.seen().last().unwrap().target, target);
        assert!(run_curl_commands(&text).is_none_or(|count| count == 1), "{text}");
        // A node that was silent causes a shorter rejection, and a minute that ends brings 100 more.
        let answers = (0..5_000).map(|sent| dev.client(sent % 3 + 1).send(get("/get").key(dev.key())));
        let statuses: Vec<u16> =
            answers.take_while(|it| it.status != 429 || !it.text().contains(":00Z")).map(|it| it.status).collect();
        let admitted = statuses.iter().filter(|status| **status == 200).count();
        assert!(admitted < 1_000, "the quota rejects nothing");
        assert!(admitted >= 95, "only {admitted} were admitted after at most 5 requests above");
        dev.ctl().json(["keys", "revoke", dev.key().split('_').nth(1).unwrap()]);
        dev.client(3).send(get("/get").key(dev.key())).problem(401, "unauthenticated");
    }
}

#[test]
#[ignore = "nodes"]
fn dev_starts_again_after_an_interrupted_first_start_and_names_a_revoked_key() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let options = DevOptions { data_dir: Some(data.clone()), ..DevOptions::default() };
    let mut first = Process::start(Dev::command(&options, folder.path()), &folder.path().join("first"));
    eventually("the first node has data", || if data.join("ca.pem").exists() { Ok(()) } else { Err("not yet") });
    assert_eq!(first.stop(), Some(0));

    let mut dev = Dev::start_with(options.clone());
    dev.ctl().json(["keys", "revoke", dev.key().split('_').nth(1).unwrap()]);
    dev.process().stop();
    drop(dev);
    let mut dev = Dev::start_with(options);
    eventually("the warning", || {
        let said = dev.process().stderr();
        if said.contains("the key that dev created is revoked") { Ok(()) } else { Err(said) }
    });
}

#[test]
#[ignore = "tools"]
fn dev_prints_the_commands_and_warnings_of_a_file() {
    let config = r#"
consumers: { acme: {} }
defaults: { key_headers: [{ Authorization: Token }] }
routes:
  closed: { paths: [/closed], respond: { status: 200 } }
  inherits: { paths: ["/it's/{id}/$x{*rest}"], respond: { status: 200 }, policies: off }
  orders: { hosts: ["*.shop.test"], paths: [/orders], methods: [POST], key_headers: [apikey], respond: { status: 200 }, policies: off }
  partners: { paths: [/partners], authenticate: [client_certificate], respond: { status: 200 }, policies: off }
  public: { paths: [/public], methods: [HEAD], authenticate: [none], policies: off, respond: { status: 200 } }
"#;
    let arguments = ["--nodes", "1"].map(str::to_owned).to_vec();
    let mut dev = Dev::start_with(DevOptions { config: Some(config.to_owned()), arguments, ..DevOptions::default() });
    let text = ready_text(&mut dev);
    assert!(run_curl_commands(&text).is_none_or(|count| count == 3), "{text}");
    for expected in ["closed responds with 403", "partners needs another credential", "--consumer acme"] {
        assert!(text.contains(expected), "{expected} is not in {text}");
    }
    assert!(dev.process().stderr().contains("config.yaml:5:3: routes.closed: no policy permits"));
    dev.client(1).send(get("/it's/a%2Fb/$x")).problem(400, "bad-request");
    wait_for_output(&mut dev, "an encoded slash.\n  Add `allow_in_path: [encoded-slash]` to the route inherits.");
}

#[test]
fn watch_follows_the_file_and_survives_broken_saves() {
    let folder = tempfile::tempdir().unwrap();
    let (file, aside) = (folder.path().join("api.yaml"), folder.path().join("api.yaml~"));
    let route = |name: &str| format!("  {name}: {{ paths: [/{name}], respond: {{ status: 200 }}, policies: off }}\n");
    let schema = folder.path().join("order.json");
    fs::write(&schema, r#"{"type":"object"}"#).unwrap();
    let head = "consumers: { acme: {} }\nschemas: { order: { file: order.json } }\nroutes:\n";
    fs::write(&file, head.to_owned() + &route("a")).unwrap();
    let mut dev = start(&["--nodes", "1", "--watch", "--config", file.to_str().unwrap()]);
    dev.ctl().apply(&format!("routes:\n{}", route("manual")));
    let statuses = |dev: &Dev| ["/a", "/b", "/manual"].map(|path| dev.client(1).send(get(path).key(dev.key())).status);

    fs::write(&aside, head.to_owned() + &route("a") + &route("b")).unwrap();
    fs::rename(&aside, &file).unwrap();
    wait_for_output(&mut dev, "create route b");
    fs::write(&schema, r#"{"type":"array"}"#).unwrap();
    wait_for_output(&mut dev, "update schema order");
    for (text, error) in [
        ("routes: { a: { pats: [/a] } }", "api.yaml:1:16: routes.a.pats"),
        ("routes: { a: { paths: [/a], upstream: absent } }", "unknown upstream"),
        ("routes: {}", "defines no resources"),
    ] {
        fs::write(&file, text).unwrap();
        wait_for_output(&mut dev, error);
        assert_eq!(statuses(&dev), [200, 200, 200], "{text}");
    }
    fs::remove_file(&file).unwrap();
    wait_for_output(&mut dev, "No such file");
    assert_eq!(statuses(&dev), [200, 200, 200]);

    fs::write(&file, format!("routes:\n{}", route("b"))).unwrap();
    wait_for_output(&mut dev, "delete route a");
    wait_for_output(&mut dev, "the consumer acme is no longer in the file, but is kept");
    assert_eq!(statuses(&dev), [404, 200, 200]);
}

#[test]
fn watch_follows_a_folder_and_its_variables() {
    let folder = tempfile::tempdir().unwrap();
    let save = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
    let route = |name: &str| {
        format!(
            "routes: {{ {name}: {{ paths: ['/${{BASE}}/{name}'], respond: {{ status: '${{STATUS}}' }}, policies: off }} }}"
        )
    };
    save("A.YAML", &route("a"));
    save("schemas.yaml", "schemas: { order: { file: order.json } }");
    save("order.json", r#"{"type":"object"}"#);
    save("dev.env", "STATUS=200");
    let top = folder.path().to_str().unwrap();
    let mut dev = start(&[
        "--nodes",
        "1",
        "--watch",
        "--config",
        top,
        "--var",
        "BASE=v1",
        "--var-file",
        &format!("{top}/dev.env"),
    ]);
    save("b.yaml", &route("b"));
    wait_for_output(&mut dev, "create route b");
    save("dev.env", "STATUS=202");
    wait_for_output(&mut dev, "update route b");
    fs::remove_file(folder.path().join("A.YAML")).unwrap();
    wait_for_output(&mut dev, "delete route a");
    assert_eq!(["/v1/a", "/v1/b"].map(|path| dev.client(1).send(get(path).key(dev.key())).status), [404, 202]);
}

#[test]
fn a_second_start_takes_changed_options_and_keeps_the_rest() {
    let (first, second) = (Upstream::echo(), Upstream::echo());
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let again = |more: &[&str]| start(&[&["--nodes", "1", "--data-dir", data.to_str().unwrap()], more].concat());
    let policy = |dev: &Dev, key: &str| {
        dev.client(1).send(get("/x").key(key)).ok().header("ratelimit-policy").unwrap_or_default().to_owned()
    };
    let dev = again(&["--upstream", &first.url(), "--limit", "50/day"]);
    let key = dev.key().to_owned();
    dev.ctl().apply("limits: { plan: { quota: 60/day, per: consumer } }");
    drop(dev);

    let dev = again(&["--upstream", &first.url(), "--limit", "50/day"]);
    assert_eq!(policy(&dev, &key), "\"plan\";q=60;w=86400");
    drop(dev);

    let edited = fs::read_to_string(data.join("resources.yaml")).unwrap() + "# mine\n";
    fs::write(data.join("resources.yaml"), &edited).unwrap();
    let dev = again(&["--limit", "70/hour"]);
    assert_eq!(policy(&dev, &key), "\"plan\";q=70;w=3600");
    assert_eq!(fs::read_to_string(data.join("resources-edited-1.yaml")).unwrap(), edited);
    drop(dev);

    let dev = again(&["--upstream", &second.url()]);
    assert_eq!(policy(&dev, &key), "\"plan\";q=70;w=3600");
    assert_eq!((first.seen().len(), second.seen().len()), (2, 1));
    assert!(!data.join("resources-edited-2.yaml").exists());
    dev.ctl().apply("routes: { api: { paths: [\"/{*rest}\"], respond: { status: 204 }, policies: off } }");
    drop(dev);

    // The folder of an earlier release has no record of what was applied.
    fs::remove_file(data.join("applied.json")).unwrap();
    let dev = again(&["--upstream", &second.url()]);
    assert_eq!(dev.client(1).send(get("/x").key(&key)).status, 204);
}

#[test]
fn a_folder_can_be_used_again_after_its_first_file_was_rejected() {
    let folder = tempfile::tempdir().unwrap();
    let (data, file) = (folder.path().join("data"), folder.path().join("api.yaml"));
    let options = ["--nodes", "1", "--data-dir", data.to_str().unwrap()];
    fs::write(&file, "routes: { a: { paths: [/a], upstream: absent } }").unwrap();
    let rejected = quorate(&[&["dev", "--config", file.to_str().unwrap()], &options[..]].concat());
    assert!(rejected.code == 1 && rejected.stderr.contains("unknown upstream"), "{rejected}");
    let dev = start(&options);
    dev.client(1).send(get("/echo").key(dev.key())).ok();
}

#[test]
fn dev_rejects_wrong_options_before_it_starts_a_node() {
    for (arguments, expected) in [
        (&["--limit", "100"][..], "such as 100/min"),
        (&["--limit", "0/min"], "such as 100/min"),
        (&["--upstream", "localhost:8000"], "write http://host:port"),
        (&["--upstream", "http://localhost:8000/v1"], "must not have a path"),
        (&["--config", "absent.yaml"], "absent.yaml"),
        (&["--config", "absent.yaml", "--limit", "1/s"], "cannot be used with"),
    ] {
        let ran = quorate(&[&["dev"], arguments].concat());
        assert!(ran.code > 0 && ran.stdout.is_empty() && ran.stderr.contains(expected), "{ran}");
    }
}

#[test]
fn check_warns_about_a_route_that_rejects_every_request() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("api.yaml");
    for (more, warnings) in [("", 1), (", policies: off", 0)] {
        fs::write(&file, format!("routes:\n  api: {{ paths: [/], upstream: elsewhere{more} }}\n")).unwrap();
        let ran = quorate(&["check", file.to_str().unwrap()]);
        assert!(ran.code == 0 && ran.stdout.contains("a valid resource file"), "{ran}");
        assert_eq!(ran.stderr.matches("api.yaml:2:3: routes.api: no policy in this file").count(), warnings, "{ran}");
    }
}

fn start(arguments: &[impl ToString]) -> Dev {
    let arguments = arguments.iter().map(ToString::to_string).collect();
    Dev::start_with(DevOptions { arguments, ..DevOptions::default() })
}

fn ready_text(dev: &mut Dev) -> String {
    wait_for_output(dev, "Ctrl-C stops the cluster");
    dev.process().stdout()
}

fn wait_for_output(dev: &mut Dev, expected: &str) {
    eventually(expected, || {
        let output = dev.process().stdout() + &dev.process().stderr();
        if output.contains(expected) { Ok(()) } else { Err(output) }
    });
}

/// Pastes each `curl` command into a shell, and expects 200. Returns their number, or `None` if curl is missing.
fn run_curl_commands(text: &str) -> Option<usize> {
    programs::installed("curl")?;
    let commands: Vec<&str> = text.lines().filter(|line| line.starts_with("  curl ")).collect();
    for command in &commands {
        let script = format!("{command} --silent --noproxy '*' --output /dev/null --write-out '%{{http_code}}'");
        let output = Command::new("sh").args(["-c", &script]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "200", "{command}");
    }
    Some(commands.len())
}
