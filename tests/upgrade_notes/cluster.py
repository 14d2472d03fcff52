"""Three real nodes, each on its own loopback address, and the commands of their operator."""

import contextlib
import http.client
import json
import os
import socket
import subprocess
import tempfile
from pathlib import Path

from web import SECONDS_MAX, send, wait_for

# Nodes read their settings from QUORATE_ variables too, and warn about those of the test.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
ADDRESSES = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]


class Failed(Exception):
    """A command or a node ended with an error."""


def run(*command, stdin="", check=True, environment=None) -> subprocess.CompletedProcess:
    command = list(map(str, command))
    options = {"env": ENVIRONMENT | (environment or {}), "timeout": SECONDS_MAX}
    ran = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False, **options)
    if check and ran.returncode:
        raise Failed(f"{Path(command[0]).name} exited with {ran.returncode}: {' '.join(ran.stderr.split())}")
    return ran


class Node:
    def __init__(self, cluster: Cluster, number: int):
        self.name, self.address = f"n{number + 1}", ADDRESSES[number]
        self.port, self.cluster_port, self.ops_port = (cluster.port() for _ in range(3))
        self.endpoint = f"{self.address}:{self.cluster_port}"
        self.folder = cluster.folder / self.name
        self.folder.mkdir()
        self.programs, self.process = cluster.old, None
        self.settings = {
            "name": self.name,
            "data_dir": "data",
            # Longer timeouts, so that a busy machine does not isolate or overload a node.
            "timing": "wan",
            "gateway.lag_max": "30s",
            "drain_delay": "0s",
            "access_log": "off",
            "gateway.bind": f"{self.address}:{self.port}",
            "gateway.workers": 1,
            "gateway.trusted_proxies": ["127.0.0.0/8"],
            "cluster.bind": self.endpoint,
            "ops.bind": f"{self.address}:{self.ops_port}",
        }

    def write_settings(self) -> Path:
        file = self.folder / "node.toml"
        file.write_text("".join(f"{name} = {toml(value)}\n" for name, value in self.settings.items()))
        return file

    def command(self, *arguments) -> list:
        return [self.programs / "quorate", *arguments, "--config", self.write_settings()]

    def start(self):
        with (self.folder / "log").open("w") as log:
            self.process = subprocess.Popen(self.command("run"), stdout=log, stderr=log, env=ENVIRONMENT)
        wait_for(f"{self.name} to be ready", self.is_ready)

    def is_ready(self) -> bool:
        if self.process.poll() is not None:
            log = " ".join((self.folder / "log").read_text().split())
            raise Failed(f"{self.name} exited with {self.process.returncode}: {log[-1000:]}")
        try:
            connection = http.client.HTTPConnection(self.address, self.ops_port, timeout=SECONDS_MAX)
            return send(connection, "GET", "/readyz", {}).status == 200
        except OSError:
            return False

    def stop(self):
        self.process.terminate()
        self.process.wait(SECONDS_MAX)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()


def toml(value) -> str:
    match value:
        case dict():
            return "{ " + ", ".join(f"{name} = {toml(item)}" for name, item in value.items()) + " }"
        case list():
            return "[" + ", ".join(map(toml, value)) + "]"
        case _:
            return json.dumps(value, default=str)


class Cluster(contextlib.ExitStack):
    """Leaving it ends the nodes, and deletes their files."""

    def __init__(self, old: Path, new: Path):
        super().__init__()
        self.old, self.new, self.is_finalized = old, new, False
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="upgrade-notes-")))
        self.context = self.folder / "operator/context.toml"
        self.nodes = [Node(self, number) for number in range(len(ADDRESSES))]
        for node in self.nodes:
            self.callback(node.kill)
        self.fixtures = {}

    def shared[Fixture](self, kind: type[Fixture]) -> Fixture:
        """The cluster's only `kind`, for cases that need the same settings of a node."""
        if kind not in self.fixtures:
            self.fixtures[kind] = kind(self)
        return self.fixtures[kind]

    def port(self) -> int:
        """A port that stays bound on every node's address, so that only a server that asks for it gets it."""
        while True:
            port = 0
            with contextlib.suppress(OSError):
                for address in ADDRESSES:
                    holder = self.enter_context(socket.socket())
                    holder.bind((address, port))
                    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    port = holder.getsockname()[1]
                return port
            if not port:
                raise OSError("no port is free")

    def start(self):
        first, *others = self.nodes
        run(*first.command("init", "--context-dir", self.context.parent))
        first.start()
        for node in others:
            token = {"QUORATE_JOIN_TOKEN": self.json("cluster", "join-token")["token"]}
            run(*node.command("join", "--peer", first.endpoint), environment=token)
            node.start()
        wait_for("three voters", lambda: all(row["role"] != "learner" for row in self.json("members", "list")))

    def restart(self, node: Node, programs: Path):
        node.stop()
        node.programs = programs
        node.start()
        wait_for("all nodes to be ready", lambda: all(other.is_ready() for other in self.nodes))

    def ctl(self, *arguments, context=None, **options) -> subprocess.CompletedProcess:
        """Runs the `quoratectl` that is installed beside the first node."""
        return run(self.nodes[0].programs / "quoratectl", "--context", context or self.context, *arguments, **options)

    def json(self, *arguments, **options):
        return json.loads(self.ctl("-o", "json", *arguments, **options).stdout)

    def apply(self, text: str, *options):
        self.ctl("apply", "-f", "-", *options, stdin=text)

    def check_export(self, check: bool) -> str:
        """What the new `quorate check` says about an export."""
        file = self.folder / "export.yaml"
        file.write_text(self.ctl("export").stdout)
        return run(self.new / "quorate", "check", file, check=check).stderr

    def problems(self, *codes: str) -> str:
        """The messages of the health problems with these codes."""
        problems = self.json("cluster", "health", check=False)["problems"]
        return "\n".join(problem["message"] for problem in problems if problem["code"] in codes)
