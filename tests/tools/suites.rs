//! Third-party test suites and clients, run through the gateway: Autobahn for WebSockets, and Python's gRPC client.

use crate::shared::{ctl, dev};
use std::{
    io::{BufRead, BufReader},
    net::TcpStream,
    path::PathBuf,
    process::{Command, Stdio},
};
use tests::{cluster::Cluster, eventually, free_port::free_port, json::text, process::Process, programs};

/// The paths of Python and of a suite script, or `None` if Python or `package` is missing.
fn script(name: &str, package: &str) -> Option<(PathBuf, PathBuf)> {
    let python = programs::python_with(package)?;
    Some((python, PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("suites").join(name)))
}

/// Starts the script's server and waits until it listens. Returns the process and its port.
fn serve((python, script): &(PathBuf, PathBuf), folder: &tempfile::TempDir) -> (Process, u16) {
    let port = free_port();
    let mut command = Command::new(python);
    command.arg(script).arg("serve").arg(port.to_string());
    let process = Process::start(command, &folder.path().join("server"));
    eventually("the server listens", || TcpStream::connect(("127.0.0.1", port)));
    (process, port)
}

fn run((python, script): &(PathBuf, PathBuf), arguments: &[&str]) {
    let output = Command::new(python).arg(script).args(arguments).output().unwrap();
    let said = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
    assert!(output.status.success(), "{said}");
}

#[test]
#[ignore = "tools"]
fn the_autobahn_websocket_suite_passes() {
    let Some(script) = script("websocket.py", "kosoku, websockets") else { return };
    let folder = tempfile::tempdir().unwrap();
    let (_server, port) = serve(&script, &folder);
    ctl().apply(&format!(
        "upstreams: {{ autobahn: {{ targets: [\"http://127.0.0.1:{port}\"] }} }}
routes: {{ autobahn: {{ hosts: [\"127.0.0.1\"], paths: [\"/\"], upstream: autobahn, authenticate: [none], policies: off, when_isolated: serve }} }}
"
    ));
    run(&script, &["run", &dev().node(1).gateway]);
}

#[test]
#[ignore = "tools"]
fn all_grpc_call_types_work_with_grpcio_clients() {
    let Some(script) = script("grpc_calls.py", "grpc") else { return };
    let folder = tempfile::tempdir().unwrap();
    let (_server, port) = serve(&script, &folder);
    ctl().apply(&format!(
        "upstreams: {{ grpcio: {{ targets: [\"http://127.0.0.1:{port}\"], protocol: http2 }} }}
consumers: {{ grpcio: {{}} }}
routes: {{ grpcio: {{ hosts: [grpcio.test], paths: [\"/{{service}}/{{method}}\"], upstream: grpcio, policies: off }} }}
"
    ));
    let key = ctl().json(["keys", "create", "--consumer", "grpcio"]);
    run(&script, &["call", &dev().node(2).gateway, "grpcio.test", text(&key, "key")]);
}

#[test]
#[ignore = "tools"]
fn a_node_that_is_cut_off_ends_websockets_grpc_calls_and_downloads() {
    let scripts = ["websocket.py", "grpc_calls.py", "long_calls.py"].map(|name| script(name, "grpc, websockets"));
    let [Some(websocket), Some(grpc), Some(long_calls)] = scripts else { return };
    let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let servers = [serve(&websocket, &folders[0]), serve(&grpc, &folders[1]), serve(&long_calls, &folders[2])];
    let [socket, calls, download] = servers.each_ref().map(|(_, port)| format!("http://127.0.0.1:{port}"));
    let mut cluster = Cluster::first("");
    cluster.add(&["--learner"]);
    cluster.ctl().apply(&format!(
        "upstreams:
  socket: {{ targets: ['{socket}'] }}
  calls: {{ targets: ['{calls}'], protocol: http2 }}
  download: {{ targets: ['{download}'] }}
consumers: {{ acme: {{}} }}
routes:
  socket: {{ paths: [/socket], upstream: socket, policies: off }}
  calls: {{ paths: ['/suite.Calls/{{method}}'], upstream: calls, policies: off }}
  download: {{ paths: [/download], upstream: download, policies: off }}
"
    ));
    let key = cluster.ctl().json(["keys", "create", "--consumer", "acme"]);
    let mut command = Command::new(&long_calls.0);
    command.arg(&long_calls.1).args(["hold", &cluster.node(2).gateway, text(&key, "key")]);
    let mut client = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let first_line = BufReader::new(client.stdout.take().unwrap()).lines().next();

    cluster.node_mut(1).kill();
    let output = client.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(first_line.unwrap().unwrap(), "open");
    eventually("the log names the reason three times", || {
        let log = cluster.node(2).access_log();
        let ended = log.iter().filter(|line| line["reason"] == "lease-ended").count();
        if ended == 3 { Ok(()) } else { Err(format!("{log:?}")) }
    });
}

#[test]
#[ignore = "release: installs seven applications, and takes minutes"]
fn real_applications_work_with_their_own_clients() {
    let Some(script) = script("applications.py", "venv") else { return };
    run(&script, &[programs::quorate().parent().unwrap().to_str().unwrap()]);
}
