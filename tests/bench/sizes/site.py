"""One node with one worker and an nginx as its upstream, and the CPU time of each way to use them."""

import contextlib
import http.client
import json
import resource
import ssl
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from kit.nodes import Cluster, Programs

RULES = Path("/usr/share/modsecurity-crs")
ROUNDS = 5
ROUND_SECONDS = 0.1


class Unavailable(Exception):
    """A row needs a program that is not installed."""


def process_seconds(process: subprocess.Popen) -> float:
    # The clock that clock_getcpuclockid(3) returns.
    return time.clock_gettime(~process.pid * 8 + 2)


def repeated(clock: Callable[[], float], operation: Callable[[], object]) -> float:
    """The time of one repetition in the best round. The others fill caches, or meet the node's background work."""

    def one_round() -> float:
        count, start, end = 0, clock(), time.monotonic() + ROUND_SECONDS
        while count == 0 or time.monotonic() < end:
            operation()
            count += 1
        return (clock() - start) / count

    return min(one_round() for _ in range(ROUNDS))


def exchange(connection: http.client.HTTPConnection, path: str, body: str | None, headers: dict, status=200):
    typed = {"content-type": "application/json"} if body else {}
    connection.request("POST" if body else "GET", path, body, typed | headers)
    response = connection.getresponse()
    text = response.read()
    assert status in (None, response.status), f"{path}: {response.status} {text[:300]!r}"
    return response


class Site(Cluster):
    def __init__(self, programs: Path) -> None:
        super().__init__(Programs.of(programs), ["--timeout", "5min"])
        self.node: subprocess.Popen | None = None

    def nginx(self, server: str, main: str = "", http_block: str = "") -> tuple[int, subprocess.Popen]:
        port = self.port()
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        paths = " ".join(f"{kind}_temp_path {self.folder}/{kind};" for kind in kinds)
        settings = f"""{main} daemon off; master_process off; pid {self.folder}/{port}.pid; events {{}}
            http {{ {paths} access_log off; keepalive_requests 1000000; client_body_buffer_size 1m; {http_block}
                server {{ listen 127.0.0.1:{port}; {server} }} }}"""
        return port, self.serve("nginx", "-e", "stderr", "-c", self.write(f"{port}.conf", settings), port=port)

    def start(self, resources: dict, has_firewall: bool = False) -> None:
        """Starts the node. The upstream `u` responds to `/files/NAME` with that file, to `/v1/` with
        `events.sse`, and else with `{}`."""
        if has_firewall and not RULES.exists():
            raise Unavailable(RULES)
        self.upstream, _ = self.nginx(
            f"""types {{ text/event-stream sse; }} default_type application/json; error_page 405 =200 $uri;
            location / {{ return 200 '{{}}'; }} location /files/ {{ alias {self.folder}/; }}
            location /v1/ {{ rewrite ^ /files/events.sse last; }}"""
        )
        node = self.add_node("n", {"voters": 1, "gateway.workers": 1, "gateway.lag_max": "30s"})
        self.ports = {"gateway": node.port, "cluster": node.cluster_port, "ops": node.ops_port, "console": self.port()}
        node.settings["console.bind"] = f"127.0.0.1:{self.ports['console']}"
        if has_firewall:
            node.settings["gateway.firewall_rules"] = RULES
        self.start_nodes()
        self.node = node.process
        upstreams = {"u": {"targets": [f"http://127.0.0.1:{self.upstream}"]}} | resources.get("upstreams", {})
        self.apply(resources | {"upstreams": upstreams})

    def seconds(self) -> float:
        """The CPU time so far of the node and of all commands."""
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        return commands.ru_utime + commands.ru_stime + (process_seconds(self.node) if self.node else 0)

    def settle(self) -> None:
        """Waits up to 10 s for the end of the node's work after a change."""
        for _ in range(50):
            start = self.seconds()
            time.sleep(0.2)
            if self.seconds() - start < 0.01:
                return

    def once(self, operation: Callable, *arguments: object, **options: object) -> float:
        start = self.seconds()
        operation(*arguments, **options)
        return self.seconds() - start

    def again(self, *words: object) -> float:
        """The time of a command of quoratectl that has run before."""
        self.ctl(*words)
        return self.once(self.ctl, *words)

    def connect(self, port: int) -> http.client.HTTPConnection:
        return self.enter_context(contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)))

    def request(self, path: str, body: str | None = None, headers: dict | None = None, to: str = "gateway") -> float:
        self.settle()
        connection = self.connect(self.ports[to])
        return repeated(self.seconds, lambda: exchange(connection, path, body, headers or {}))

    def json_api(self) -> Callable[..., float]:
        """Creates an operator, and returns a function that times a call of its."""
        self.ctl("operators", "create", "program", "--role", "admin", "--pem-dir", "pem", "--out", "program.toml")
        tls = ssl.create_default_context(cafile=self.folder / "pem/ca.pem")
        tls.load_cert_chain(self.folder / "pem/operator.pem", self.folder / "pem/operator.key")
        connection = self.connect(self.ports["cluster"])
        connection.connect()
        connection.sock = tls.wrap_socket(connection.sock, server_hostname="node.quorate.internal")
        return lambda path, body=None: repeated(
            self.seconds, lambda: exchange(connection, f"/v1/{path}", body and json.dumps(body), {})
        )

    def console(self) -> Callable[[str], float]:
        """Signs in, and returns a function that times a page."""
        code = self.json("console")["address"].split("#")[1].split("=")[-1]
        origin = f"http://127.0.0.1:{self.ports['console']}"
        headers = {"origin": origin, "content-type": "application/x-www-form-urlencoded"}
        response = exchange(self.connect(self.ports["console"]), "/sign-in", f"code={code}", headers, None)
        cookie = response.getheader("set-cookie").split(";")[0]
        return lambda page: self.request(page, headers={"cookie": cookie}, to="console")
