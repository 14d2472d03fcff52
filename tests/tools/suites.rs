//! Third-party test suites and clients, run through the gateway: Autobahn for WebSockets, and Python's gRPC client.

use crate::shared::{ctl, dev};
use std::{net::TcpStream, path::PathBuf, process::Command};
use tests::{eventually, free_port::free_port, json::text, process::Process, programs};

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
