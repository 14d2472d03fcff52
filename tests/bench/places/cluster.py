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
from collections.abc import AsyncIterator
from pathlib import Path
from types import SimpleNamespace

from kit import nodes
from kit.nodes import Node, Programs
from kit.processes import Failed, fetch, retry

SECONDS_MAX = 60
SETTINGS = {"log_level": "error", "gateway.workers": 1, "gateway.trusted_proxies": ["127.0.0.1/32"]}


class Cluster(nodes.Cluster):
    """The kit's calls block, so they run in threads: the event loop carries the relays."""

    def __init__(self, programs: Programs, upstream: int, scope: str) -> None:
        super().__init__(programs, seconds_max=SECONDS_MAX, shows_errors=True)
        self.upstream, self.scope = upstream, scope
        self.cut_off: Node | None = None
        for name in ("n1", "n2", "n3"):
            self.ctl_options += ["--endpoint", self.add_node(name, SETTINGS).endpoint]

    async def limit(self, name: str, places: int) -> None:
        """Applies a limit with one subject, and an open route for the paths below /NAME/."""
        limit = {"in_flight": places, "per": "ip", "scope": self.scope}
        limit |= {"max_subjects": 10} if self.scope == "cluster" else {}
        upstream = {"targets": [f"http://127.0.0.1:{self.upstream}"]}
        route = self.route(name, f"/{name}/{{*rest}}")
        resources = {"upstreams": {"up": upstream}, "limits": {name: limit}, "routes": {name: route}}
        await asyncio.to_thread(self.apply, resources)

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
        return SimpleNamespace(**json.loads(await get(f"127.0.0.1:{self.upstream}", f"/{name}/report")))

    async def entries(self) -> int:
        """The length of the log."""
        pages = [await get(node.ops, "/metrics") for node in self.nodes]
        return max(int(re.search(r"^quorate_raft_last_index (\d+)", page, re.MULTILINE)[1]) for page in pages)

    async def node_with_role(self, role: str) -> Node:
        """Waits for three voters with a leader, and returns a node with this role."""

        def find() -> Node:
            status = self.json("cluster", "status")
            roles = {node["name"]: node["role"] for node in status["nodes"]}
            leaders = [node["name"] for node in status["nodes"] if node["id"] == status["leader"]]
            if "learner" in roles.values() or not leaders:
                raise Failed(f"the nodes are {roles}")
            return next(node for node in self.nodes if (node.name in leaders) == (role == "leader"))

        return await asyncio.to_thread(retry, find, SECONDS_MAX)

    def cut(self, node: Node) -> None:
        self.cut_off = node

    async def heal(self, node: Node) -> None:
        """Ends any fault of a node, and waits until it is ready."""
        self.cut_off = None
        if node.process.returncode == -signal.SIGKILL:
            node.spawn()
        node.process.send_signal(signal.SIGCONT)
        await asyncio.to_thread(node.wait_until_ready)

    async def relay(self, target: Node, near_reader: asyncio.StreamReader, near: asyncio.StreamWriter) -> None:
        source, checked, is_cut = near.get_extra_info("peername")[1], None, False

        async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            nonlocal checked, is_cut
            while data := await reader.read(1 << 16):
                if self.cut_off and self.cut_off is not checked:
                    checked = self.cut_off
                    is_cut = checked is target or has_connection(checked, source, near.get_extra_info("sockname")[1])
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
            far_reader, far = await asyncio.open_connection("127.0.0.1", target.cluster_port)
            await asyncio.gather(carry_and_close(near_reader, far), carry_and_close(far_reader, near))


@contextlib.asynccontextmanager
async def cluster_of_three(programs: Programs, scope: str, with_relays: bool) -> AsyncIterator[Cluster]:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        start_upstream(listener),
        Cluster(programs, listener.getsockname()[1], scope) as cluster,
    ):
        if with_relays:
            for node in cluster.nodes:
                relay = await asyncio.start_server(functools.partial(cluster.relay, node), "127.0.0.1", 0)
                cluster.callback(relay.close)
                node.settings["cluster.advertise"] = f"127.0.0.1:{relay.sockets[0].getsockname()[1]}"
        await asyncio.to_thread(cluster.start_nodes)
        await cluster.node_with_role("leader")
        yield cluster


def start_upstream(listener: socket.socket) -> subprocess.Popen[bytes]:
    command = [sys.executable, "-m", "places.upstream", str(listener.fileno())]
    return subprocess.Popen(command, cwd=Path(__file__).parents[1], stdin=subprocess.PIPE, pass_fds=[listener.fileno()])


def has_connection(node: Node, source: int, destination: int) -> bool:
    """Whether the node's process has the loopback connection with these ports."""
    ends = f":{source:04X} 0100007F:{destination:04X} 01 "
    sockets = {f"socket:[{line.split()[9]}]" for line in Path("/proc/net/tcp").read_text().splitlines() if ends in line}
    for path in Path(f"/proc/{node.process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(path) in sockets:
                return True
    return False


async def get(address: str, path: str) -> str:
    status, text = await asyncio.to_thread(fetch, address, path)
    assert status == 200, f"{address}{path}: {status} {text}"
    return text
