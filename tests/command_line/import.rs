//! Generated nginx configurations run in nginx and, imported, in Quorate. A request that nginx rejects must be rejected
//! by Quorate too, unless the import lists the rejecting or the forwarding location under "No longer protected".

use std::{
    fs,
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::Path,
    process::Command,
};
use tests::{
    Dev, DevOptions, Upstream, client::get, cluster::quorate, eventually, json::Value, process::Process, programs,
};

const SEEDS: u64 = 40;
const LOCATIONS: [&str; 14] = [
    "/",
    "/a",
    "/a/",
    "/a/b",
    "/a/b/",
    "^~ /b/",
    "/b/7/",
    "= /a",
    "= /b/7",
    "~ ^/a/",
    "~ ^/b/[0-9]+$",
    "~ ^/[^/]+/b/",
    "~* ^/b/b",
    "~ json$",
];
const PATHS: [&str; 14] = [
    "/", "/a", "/a.json", "/ab/c", "/a/", "/a/b", "/a/bc", "/a/b/c", "/b/", "/b/7", "/b/7/c", "/b/c", "/b/b/c", "/B/b",
];

#[test]
fn what_nginx_rejects_is_rejected_or_reported() {
    let Some(nginx) = programs::installed("nginx") else { return };
    let dev = Dev::start_with(DevOptions { arguments: vec!["--nodes".into(), "1".into()], ..DevOptions::default() });
    let upstream = Upstream::echo();
    let (mut rejected, mut forwarded, mut silent) = (0, 0, Vec::new());
    for seed in 0..SEEDS {
        let folder = tempfile::tempdir().unwrap();
        let (file, socket) = (folder.path().join("site.conf"), folder.path().join("socket"));
        let servers = servers(seed, &upstream.url());
        fs::write(&file, &servers).unwrap();
        let imported = quorate(&["import", "nginx", file.to_str().unwrap(), "--report", "json"]);
        let report: Value = serde_json::from_str(&imported.stderr).unwrap_or_else(|_| panic!("{imported}"));
        let exposed = report["remarks"].as_array().unwrap().iter().filter(|remark| remark["kind"] == "exposed");
        let exposed: Vec<String> = exposed.map(|remark| format!("line {}", remark["line"])).collect();
        dev.ctl().run_file("apply", &imported.stdout, &["--prune", "--yes"]).done();
        let _running = start_nginx(
            &nginx,
            folder.path(),
            &servers.replace("listen 80", &format!("listen unix:{}", socket.display())),
        );
        for (host, path) in ["a.test", "b.test"].into_iter().flat_map(|host| PATHS.map(|path| (host, path))) {
            let mut stream = eventually("nginx listens", || UnixStream::connect(&socket));
            stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes()).unwrap();
            let mut old = String::new();
            stream.read_to_string(&mut old).unwrap();
            let new = dev.client(1).send(get(path).host(host));
            let is_listed = exposed.iter().any(|line| old.ends_with(line) || new.header("x-location") == Some(line));
            match (old.starts_with("HTTP/1.1 4"), new.status == 200) {
                (true, true) if !is_listed => silent.push(format!("seed {seed}: {host}{path}\n{servers}")),
                (true, false) => rejected += 1,
                (false, true) => forwarded += 1,
                _ => {}
            }
        }
    }
    assert!(silent.is_empty(), "{} requests pass silently:\n{}", silent.len(), silent.join("\n"));
    assert!(rejected > SEEDS && forwarded > SEEDS, "{rejected} rejected, {forwarded} forwarded");
}

/// A default server and a named one. Each location names its line in the response.
fn servers(mut seed: u64, upstream: &str) -> String {
    let mut below = |count: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) as usize % count
    };
    let mut lines = Vec::new();
    for head in ["listen 80 default_server;", "listen 80; server_name a.test;"] {
        lines.push(format!("server {{ {head}"));
        let mut unused = LOCATIONS.to_vec();
        for _ in 0..6 {
            let action = if below(2) == 0 {
                format!("return 403 'line {}'", lines.len() + 1)
            } else {
                format!("proxy_pass {upstream}; add_header X-Location 'line {}'", lines.len() + 1)
            };
            lines.push(format!("location {} {{ {action}; }}", unused.swap_remove(below(unused.len()))));
        }
        lines.push("}".to_owned());
    }
    lines.join("\n")
}

fn start_nginx(nginx: &Path, folder: &Path, servers: &str) -> Process {
    let paths =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};")).concat();
    let text =
        format!("daemon off; master_process off; pid pid; events {{}} http {{ access_log off; {paths} {servers} }}");
    fs::write(folder.join("nginx.conf"), text).unwrap();
    let mut command = Command::new(nginx);
    command.arg("-p").arg(folder).args(["-e", "stderr", "-c", "nginx.conf"]);
    Process::start(command, &folder.join("nginx"))
}
