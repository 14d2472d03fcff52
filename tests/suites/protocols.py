#!/usr/bin/env python3
"""Runs the Connect conformance suite, grpc-go's interop cases and h2spec through a real node, with and without TLS.

    tests/suites/protocols.py [FOLDER_WITH_PROGRAMS] [PART_OF_A_NAME...]

The folder defaults to QUORATE_BIN_DIR. It needs Go 1.27, openssl, ip and unshare. It installs the suites into
QUORATE_PROTOCOL_SUITES, by default ~/.cache/quorate-protocol-suites.

To study a failure, set QUORATE_CONNECT_CASES to a pattern such as 'Timeouts/**'. Only those cases of the Connect suite
then run, with traces, and the run fails for its missing cases.
"""

import dataclasses
import http.client
import http.server
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import textwrap
import threading
from functools import partial
from pathlib import Path
from xml.etree import ElementTree

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness import ClusterOfOne, Results, attempt, command_line, isolate, self_signed
from kit.processes import OUTPUT_CHARS_MAX, must_run
from protocols_adapter import Gateway

CACHE = Path(os.environ.get("QUORATE_PROTOCOL_SUITES", Path.home() / ".cache/quorate-protocol-suites")).resolve()
ADAPTER = Path(__file__).resolve().with_name("protocols_adapter.py")
# A run of the Connect suite takes minutes with unoptimised programs.
SUITE_SECONDS_MAX = 3600


@dataclasses.dataclass(frozen=True)
class Module:
    """A Go module with programs. `dependencies` pins those of a module that has no go.mod."""

    path: str
    version: str
    packages: tuple[str, ...]
    dependencies: tuple[str, ...] = ()

    @property
    def folder(self):
        return CACHE / f"{Path(self.path).name}-{self.version}"

    def install(self):
        if all((self.folder / Path(package).name).exists() for package in self.packages):
            return
        if not shutil.which("go"):
            sys.exit(f"Install Go 1.27 to build {self.path}.")
        packages = [f"{self.path}/{package}" for package in self.packages]
        pinned = [f"{package}@{self.version}" for package in packages]
        commands = [["install", *pinned]]
        if self.dependencies:
            commands = [["mod", "init", "pins"], ["get", *pinned, *self.dependencies], ["install", *packages]]
        environment = os.environ | {"GOBIN": str(self.folder), "CGO_ENABLED": "0"}
        with tempfile.TemporaryDirectory() as empty:
            for command in commands:
                subprocess.run(["go", *command], cwd=empty, env=environment, check=True)


CONNECT = Module(
    "connectrpc.com/conformance", "v1.0.7", ("cmd/connectconformance", "cmd/referenceclient", "cmd/referenceserver")
)
GRPC = Module("google.golang.org/grpc", "v1.86.0", ("interop/client", "interop/server"))
H2SPEC = Module(
    "github.com/summerwind/h2spec",
    "v2.2.1+incompatible",
    ("cmd/h2spec",),
    ("golang.org/x/net@v0.65.0", "github.com/spf13/cobra@v1.10.2", "github.com/fatih/color@v1.19.0"),
)

# All cases of the interop client, except those that need Google's credentials or several servers.
INTEROP_CASES = [
    *("empty_unary", "large_unary", "client_streaming", "server_streaming", "ping_pong", "empty_stream"),
    *("cancel_after_begin", "cancel_after_first_response", "timeout_on_sleeping_server"),
    *("custom_metadata", "status_code_and_message", "special_status_message"),
    *("unimplemented_method", "unimplemented_service", "orca_per_rpc", "orca_oob", "rpc_soak", "channel_soak"),
]


@dataclasses.dataclass(frozen=True)
class Permitted:
    """A failure that the standard permits, but only if the suite reports what `observed` matches."""

    case: str
    observed: str
    section: str


# In h2spec's trace, the node has reset the stream after the offending HEADERS.
RESET = r"(?s)\[send\] HEADERS.*\[send\] HEADERS.*\[recv\] RST_STREAM Frame \(length:4, flags:0x00, stream_id:1\)"
# h2spec tests RFC 7540, which RFC 9113 replaces. docs/conformance.md lists these too.
PERMITTED = [
    # An invalid preface means that the peer does not use HTTP/2. The port also serves HTTP/1.1, so the node responds
    # 400 before it closes the connection. h2spec cannot parse that response.
    Permitted(
        "h2spec-plain http2/3.5 Sends invalid connection preface",
        "unexpected EOF, note that the frame header looked like an HTTP/1.1 header",
        "RFC 9113, 3.4",
    ),
    # The node resets the stream with PROTOCOL_ERROR, and h2spec expects STREAM_CLOSED. The generic code can always
    # replace a specific one.
    Permitted(r"h2spec-\w+ http2/5.1 half closed \(remote\): Sends a HEADERS frame", RESET, "RFC 9113, 5.4"),
    Permitted(
        r"h2spec-\w+ http2/5.1 closed: Sends a HEADERS frame after sending RST_STREAM frame", RESET, "RFC 9113, 5.4"
    ),
    # The node resets the stream, and h2spec expects a connection error. That error is now optional.
    Permitted(r"h2spec-\w+ http2/5.1 closed: Sends a HEADERS frame", RESET, "RFC 9113, 5.1"),
]


@dataclasses.dataclass
class Report:
    """How many cases a suite has executed, and what it says about each that failed."""

    executed: int
    failures: dict[str, str]


def connect(gateway, _processes, mode, client_version=None, upstream_version=None):
    """In server mode the runner sends unusual requests, and in client mode unusual responses."""
    features, options = {"supportsHalfDuplexBidiOverHttp1": True}, []
    if upstream_version:
        # gRPC and full duplex need HTTP/2 on both sides.
        features |= {"versions": [f"HTTP_VERSION_{client_version}"]}
        features |= {"protocols": ["PROTOCOL_CONNECT", "PROTOCOL_GRPC_WEB"]}
        kinds = "UNARY", "CLIENT_STREAM", "SERVER_STREAM", "HALF_DUPLEX_BIDI_STREAM"
        features |= {"streamTypes": [f"STREAM_TYPE_{kind}" for kind in kinds]}
    if pattern := os.environ.get("QUORATE_CONNECT_CASES"):
        options += ["--run", pattern, "--trace"]
    Path("features.json").write_text(json.dumps({"features": features}))
    settings = {"gateway": vars(gateway), "tools": str(CONNECT.folder), "upstream_version": upstream_version}
    # The node has one route, so it serves one server at a time.
    options += ["--mode", mode, "--conf", "features.json", "--max-servers", 1]
    adapter = [sys.executable, ADAPTER, mode, json.dumps(settings)]
    ran = attempt(CONNECT.folder / "connectconformance", *options, "--", *adapter, timeout=SUITE_SECONDS_MAX)

    details, _, summary = ran.stdout.partition("Total cases: ")
    counts = re.match(r"\d+\n(\d+) passed, (\d+) failed", summary)
    assert counts, f"the runner printed no summary\n{ran.stdout[-OUTPUT_CHARS_MAX:]}"
    passed, failed = map(int, counts.groups())
    failures = dict(entry.split(":\n", 1) for entry in re.split(r"(?m)^FAILED: ", details)[1:])
    assert len(failures) == failed and (failed or ran.returncode == 0), ran.stdout[-OUTPUT_CHARS_MAX:]
    return Report(passed + failed, failures)


def interop(gateway, processes, tls):
    """With `tls`, both sides of the node have TLS."""
    port = processes.port()
    server, client = [f"--port={port}"], ["--server_host=127.0.0.1", f"--server_port={gateway.port(tls)}"]
    certificate, key = self_signed(processes.folder, "upstream")
    if tls:
        trusted = processes.folder / "trusted.pem"
        trusted.write_text(gateway.certificate)
        server += ["--use_tls", f"--tls_cert_file={certificate}", f"--tls_key_file={key}"]
        client += ["--use_tls", "--use_test_ca", f"--ca_file={trusted}"]
    processes.serve(GRPC.folder / "server", *server, port=port)
    gateway.forward_to(port, 2, certificate.read_text() if tls else "")

    # The soak cases must not measure the load of this machine.
    client += ["--soak_per_iteration_max_acceptable_latency_ms=60000", "--soak_overall_timeout_seconds=300"]
    # The ORCA cases read the server's load reports through this balancer.
    balancer = json.dumps({"loadBalancingConfig": [{"test_backend_metrics_load_balancer": {}}]})
    failures = {}
    for case in INTEROP_CASES:
        options = [f"--service_config_json={balancer}"] if case.startswith("orca") else []
        ran = attempt(GRPC.folder / "client", *client, *options, f"--test_case={case}")
        if ran.returncode != 0:
            failures[case] = ran.stdout
    return Report(len(INTEROP_CASES), failures)


class Page(http.server.BaseHTTPRequestHandler):
    """The upstream for h2spec. An early response would close streams that its cases expect to be open."""

    protocol_version = "HTTP/1.1"
    # h2spec skips some cases of flow control if the body is shorter than 5 bytes.
    body = b"a page for h2spec\n"

    def handle(self):
        try:
            super().handle()
        except ConnectionError, ValueError:
            pass  # Many cases abort their request, and the node then closes this connection.

    def do_HEAD(self):
        self.read_body()
        self.send_response(200)
        self.send_header("Content-Length", str(len(self.body)))
        self.end_headers()

    def do_GET(self):
        self.do_HEAD()
        self.wfile.write(self.body)

    do_POST = do_GET

    def read_body(self):
        if self.headers["Transfer-Encoding"] != "chunked":
            self.rfile.read(int(self.headers["Content-Length"] or 0))
            return
        while size := int(self.rfile.readline(), 16):
            self.rfile.read(size + len(b"\r\n"))
        http.client.parse_headers(self.rfile)  # The trailers.

    def log_message(self, *_):
        pass


def h2spec(gateway, processes, tls):
    upstream = processes.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Page))
    threading.Thread(target=upstream.serve_forever, daemon=True).start()
    processes.callback(upstream.shutdown)
    gateway.forward_to(upstream.server_port, 1)

    file = processes.folder / "h2spec.xml"
    options = ["--strict", "--verbose", "--timeout=5", f"--port={gateway.port(tls)}", f"--junit-report={file}"]
    ran = attempt(H2SPEC.folder / "h2spec", *options, *(["--tls", "--insecure"] if tls else []))
    assert file.exists(), f"h2spec wrote no report\n{ran.stdout[-OUTPUT_CHARS_MAX:]}"
    # The file names the section of each case, but only the output has its frames. Both list the cases in one order.
    output = ran.stdout.partition("\nFailures:")[0]
    traces = iter(
        re.findall(r"(?m)((?:^ *\[(?:send|recv)\] .*\n)*)\s*(^ *× .*\n(?:.+\n)*?^ *(?:Actual|Error): .*)", output)
    )
    report = Report(0, {})
    for case in ElementTree.parse(file).iter("testcase"):
        if case.find("skipped") is not None:
            continue
        report.executed += 1
        if len(case):
            name = f"{case.get('package')} {case.get('classname')}"
            while name in report.failures:  # Two cases of a section can have the same name.
                name += " (again)"
            report.failures[name] = textwrap.dedent("".join(next(traces)))
    return report


# Each suite has its module, its function, and the number of cases that it must execute.
SUITES = {
    "connect-server": (CONNECT, partial(connect, mode="server"), 3800),
    "connect-client": (CONNECT, partial(connect, mode="client"), 4842),
    "connect-http1-to-http2": (CONNECT, partial(connect, mode="server", client_version=1, upstream_version=2), 1388),
    "connect-http2-to-http1": (CONNECT, partial(connect, mode="server", client_version=2, upstream_version=1), 1388),
    "interop-plain": (GRPC, partial(interop, tls=False), 18),
    "interop-tls": (GRPC, partial(interop, tls=True), 18),
    "h2spec-plain": (H2SPEC, partial(h2spec, tls=False), 146),
    "h2spec-tls": (H2SPEC, partial(h2spec, tls=True), 146),
}


def judge(suite, report, expected, results):
    """A permitted failure counts neither as passed nor as failed."""
    results.passed += report.executed - len(report.failures)
    for case, detail in report.failures.items():
        name = f"{suite} {case}"
        permits = (one for one in PERMITTED if re.fullmatch(one.case, name) and re.search(one.observed, detail))
        if permit := next(permits, None):
            print(f"permitted by {permit.section}: {name}", flush=True)
        else:
            results.fail(name, detail[:OUTPUT_CHARS_MAX])
    if report.executed != expected:
        results.fail(suite, f"It executed {report.executed} cases instead of {expected}.")


def main():
    programs, selected = command_line(__doc__, SUITES)
    for name in selected:
        SUITES[name][0].install()
    isolate()
    results = Results()
    for name in selected:
        _, suite, expected = SUITES[name]
        with results.part(name), ClusterOfOne(programs) as cluster:
            cluster.start()
            node = cluster.node
            gateway = Gateway(cluster.quoratectl(), node.port, cluster.tls_port, cluster.certificate.read_text())
            judge(name, suite(gateway, cluster), expected, results)
            must_run(node.process)
    results.finish()


if __name__ == "__main__":
    main()
