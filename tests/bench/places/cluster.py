"""Three nodes and the upstream of in_flight.py, on loopback.

For partitions, each node advertises a relay instead of its cluster port. The relays then stop carrying the connections
to one node and those from its process. They add latency, so only the row with partitions has them.
"""

import asyncio
import contextlib
import functools
import json
import os
import re
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace

from instructions import free_ports

SECONDS_MAX = 60


class Node:
    def __init__(self, programs: Path, folder: Path, name: str, ports: list[int], with_relay: bool) -> None:
        self.name, self.program, self.settings = name, programs / "quorate", folder / f"{name}.toml"
        self.gateway, self.cluster, self.ops, self.relay = ports
        self.process: subprocess.Popen[bytes] | None = None
        self.settings.write_text(
            f'name = "{name}"\ndata_dir = "{name}"\nlog_level = "error"\naccess_log = "off"\n'
            f'[gateway]\nbind = "127.0.0.1:{self.gateway}"\nworkers = 1\ntrusted_proxies = ["127.0.0.1/32"]\n'
            f'[ops]\nbind = "127.0.0.1:{self.ops}"\n[cluster]\nbind = "127.0.0.1:{self.cluster}"\n'
            f'advertise = "127.0.0.1:{self.relay if with_relay else self.cluster}"\n'
        )

    def launch(self) -> None:
        self.process = subprocess.Popen([self.program, "run", "--config", self.settings], stdout=subprocess.DEVNULL)

    async def start(self) -> None:
        if not self.process:
            self.launch()
        await eventually(lambda: fetch(self.ops, "/readyz"))

    def signal(self, number: int) -> None:
        if self.process:
            self.process.send_signal(number)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def has_connection(self, source: int, destination: int) -> bool:
        """Whether its process has the loopback connection with these ports."""
        ends = f":{source:04X} 0100007F:{destination:04X} 01 "
        sockets = {
            f"socket:[{line.split()[9]}]" for line in Path("/proc/net/tcp").read_text().splitlines() if ends in line
        }
        for path in Path(f"/proc/{self.process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                if os.readlink(path) in sockets:
                    return True
        return False


class Cluster:
    def __init__(self, programs: Path, folder: Path, nodes: list[Node], upstream: int, scope: str) -> None:
        self.programs, self.folder, self.nodes, self.upstream, self.scope = programs, folder, nodes, upstream, scope
        self.cut_off: Node | None = None

    async def ctl(self, *arguments: str | Path):
        context = ["--context", self.folder / "context" / "context.toml", "-o", "json"]
        context += [word for node in self.nodes for word in ("--endpoint", f"127.0.0.1:{node.cluster}")]
        return json.loads(await run(self.programs / "quoratectl", *context, *arguments))

    async def apply(self, resources: dict) -> None:
        (self.folder / "resources.json").write_text(json.dumps(resources))
        await self.ctl("apply", "-f", self.folder / "resources.json")

    async def limit(self, name: str, places: int) -> None:
        """Applies a limit with one subject, and an open route for the paths below /NAME/."""
        limit = {"in_flight": places, "per": "ip", "scope": self.scope}
        limit |= {"max_subjects": 10} if self.scope == "cluster" else {}
        upstream = {"targets": [f"http://127.0.0.1:{self.upstream}"]}
        route = self.route(name, f"/{name}/{{*rest}}")
        await self.apply({"upstreams": {"up": upstream}, "limits": {name: limit}, "routes": {name: route}})

    @staticmethod
    def route(limit: str, path: str, **fields) -> dict:
        return {
            "paths": [path],
            "upstream": "up",
            "authenticate": ["none"],
            "policies": "off",
            "limits": [limit],
        } | fields

    async def seen(self, name: str) -> SimpleNamespace:
        """The upstream's figures for a group since the last call: see `Group.report`."""
        return SimpleNamespace(**json.loads(await fetch(self.upstream, f"/{name}/report")))

    async def entries(self) -> int:
        """The length of the log."""
        pages = [await fetch(node.ops, "/metrics") for node in self.nodes]
        return max(int(re.search(r"^quorate_raft_last_index (\d+)", page, re.MULTILINE)[1]) for page in pages)

    async def node_with_role(self, role: str) -> Node:
        """Waits for three voters with a leader, and returns a node with this role."""

        async def find() -> Node:
            status = await self.ctl("cluster", "status")
            roles = {node["name"]: node["role"] for node in status["nodes"]}
            leaders = [node["name"] for node in status["nodes"] if node["id"] == status["leader"]]
            if "learner" in roles.values() or not leaders:
                raise RuntimeError(f"the nodes are {roles}")
            return next(node for node in self.nodes if (node.name in leaders) == (role == "leader"))

        return await eventually(find)

    def cut(self, node: Node) -> None:
        self.cut_off = node

    async def heal(self, node: Node) -> None:
        """Ends any fault of a node, and waits until it is ready."""
        self.cut_off = None
        node.signal(signal.SIGCONT)
        await node.start()

    async def relay(self, target: Node, near_reader: asyncio.StreamReader, near: asyncio.StreamWriter) -> None:
        source, checked, is_cut = near.get_extra_info("peername")[1], None, False

        async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            nonlocal checked, is_cut
            while data := await reader.read(1 << 16):
                if self.cut_off and self.cut_off is not checked:
                    checked = self.cut_off
                    is_cut = checked is target or checked.has_connection(source, target.relay)
                if is_cut:
                    while self.cut_off:
                        await asyncio.sleep(0.05)
                    return
                writer.write(data)
                await writer.drain()

        async def carry_and_close(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError), contextlib.closing(writer):
                await carry(reader, writer)

        with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.closing(near):
            far_reader, far = await asyncio.open_connection("127.0.0.1", target.cluster)
            await asyncio.gather(carry_and_close(near_reader, far), carry_and_close(far_reader, near))


@contextlib.asynccontextmanager
async def cluster_of_three(programs: Path, scope: str, with_relays: bool) -> AsyncIterator[Cluster]:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        stack.enter_context(start_upstream(listener))
        ports = free_ports(12)
        nodes = [Node(programs, folder, f"n{number + 1}", ports[number::3], with_relays) for number in range(3)]
        cluster = Cluster(programs, folder, nodes, listener.getsockname()[1], scope)
        for node in nodes:
            stack.callback(node.kill)
            relay = await asyncio.start_server(functools.partial(cluster.relay, node), "127.0.0.1", node.relay)
            stack.callback(relay.close)
            if node is nodes[0]:
                await run(node.program, "init", "--config", node.settings, "--context-dir", folder / "context")
            else:
                token = (await eventually(lambda: cluster.ctl("cluster", "join-token")))["token"]
                peer = f"127.0.0.1:{nodes[0].cluster}"
                await run(node.program, "join", "--config", node.settings, "--peer", peer, "--token", token)
            await node.start()
        await cluster.node_with_role("leader")
        yield cluster


def start_upstream(listener: socket.socket) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "places.upstream", str(listener.fileno())]
    return subprocess.Popen(command, cwd=Path(__file__).parents[1], stdin=subprocess.PIPE, pass_fds=[listener.fileno()])


async def run(*command: str | Path) -> str:
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{command[0]} failed: {done.stdout}{done.stderr}")
    return done.stdout


async def fetch(port: int, path: str) -> str:
    def get() -> str:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://127.0.0.1:{port}{path}", timeout=SECONDS_MAX) as response:
            return response.read().decode()

    return await asyncio.to_thread(get)


async def eventually(attempt: Callable[[], Awaitable]):
    deadline = time.monotonic() + SECONDS_MAX
    while True:
        try:
            return await attempt()
        except (RuntimeError, OSError):
            if time.monotonic() > deadline:
                raise
            await asyncio.sleep(0.1)
