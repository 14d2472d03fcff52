"""Nodes from `quorate init`, `join`, `run` and `dev`, and their operator's `quoratectl`."""

import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

from kit.processes import Processes, fetch, must_run, retry, wait_for


@dataclass(frozen=True)
class Programs:
    quorate: Path
    quoratectl: Path

    @classmethod
    def of(cls, folder: Path) -> Programs:
        return cls(folder / "quorate", folder / "quoratectl")


class Cluster(Processes):
    """`ctl_options` go to every call of `quoratectl`."""

    def __init__(self, programs: Programs, ctl_options=(), **options):
        super().__init__(**options)
        self.programs = programs
        self.ctl_options = list(ctl_options)
        self.context = self.folder / "operator/context.toml"
        self.nodes: list[Node] = []

    def add_node(self, name: str, settings: dict, address: str = "127.0.0.1") -> Node:
        self.nodes.append(Node(self, name, settings, address))
        return self.nodes[-1]

    def init(self):
        self.run(*self.nodes[0].command("init", "--context-dir", self.context.parent))

    def start_nodes(self):
        """Returns when all nodes are ready. Those that joined may still be learners."""
        first, *others = self.nodes
        self.init()
        first.start()
        for node in others:
            token = retry(lambda: self.json("cluster", "join-token"), self.seconds_max)["token"]
            self.run(*node.command("join", "--peer", first.endpoint), environment={"QUORATE_JOIN_TOKEN": token})
            node.start()

    def start_dev(self, *options) -> dict:
        """Starts `quorate dev`, which has its own nodes. Returns the content of its ready file."""
        ready = self.folder / "ready.json"
        self.dev = self.serve(self.programs.quorate, "dev", *options, "--ready-file", ready, until=ready.exists)
        facts = json.loads(ready.read_text())
        self.context = self.folder / facts["context"]
        return facts

    def quoratectl(self, context: Path | None = None) -> list[str]:
        """The start of a command line, by default for the first admin."""
        return [str(self.programs.quoratectl), "--context", str(context or self.context), *self.ctl_options]

    def ctl(self, *arguments, context: Path | None = None, **options) -> subprocess.CompletedProcess:
        return self.run(*self.quoratectl(context), *arguments, **options)

    def json(self, *arguments, **options):
        return json.loads(self.ctl("-o", "json", *arguments, **options).stdout)

    def apply(self, resources: str | dict, *options):
        self.ctl("apply", "-f", "-", *options, stdin=resources if isinstance(resources, str) else json.dumps(resources))


class Node:
    """It has the defaults of production. Changes to `settings` and `programs` take effect at its next start."""

    def __init__(self, cluster: Cluster, name: str, settings: dict, address: str):
        self.cluster = cluster
        self.name = name
        self.address = address
        self.programs = cluster.programs
        self.folder = cluster.folder / name
        self.port, self.cluster_port, self.ops_port = (cluster.port() for _ in range(3))
        self.endpoint = f"{address}:{self.cluster_port}"
        self.ops = f"{address}:{self.ops_port}"
        listeners = {"gateway.bind": f"{address}:{self.port}", "cluster.bind": self.endpoint, "ops.bind": self.ops}
        self.settings = {"name": name, "data_dir": "data", "access_log": "off"} | listeners | settings

    def write_settings(self) -> Path:
        lines = [f"{name} = {toml(value)}\n" for name, value in self.settings.items()]
        return self.cluster.write(f"{self.name}/node.toml", "".join(lines))

    def command(self, *arguments) -> list:
        return [self.programs.quorate, *arguments, "--config", self.write_settings()]

    def spawn(self, *wrapper):
        """Starts the process without waiting. `wrapper` is a command that runs it, such as valgrind."""
        self.process = self.cluster.spawn(*wrapper, *self.command("run"))
        # A graceful stop would wait for `drain_delay`.
        self.cluster.callback(self.kill)

    def start(self):
        self.spawn()
        self.wait_until_ready()

    def wait_until_ready(self):
        wait_for(f"{self.name} is ready", self.is_ready, self.cluster.seconds_max)

    def is_ready(self) -> bool:
        return must_run(self.process) and fetch(self.ops, "/readyz")[0] == 200

    def stop(self):
        self.process.terminate()
        self.process.wait(self.cluster.seconds_max)

    def kill(self):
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
