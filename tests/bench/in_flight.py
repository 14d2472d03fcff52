#!/usr/bin/env python3
"""Measures limits on requests in flight on three real nodes, by what the upstream sees.

    tests/bench/in_flight.py target/release --row saturation --row dead

The folder holds quorate and quoratectl. Each row starts its own cluster on loopback, and prints its figures beside their
goals. The exit code is 1 if a figure misses its goal. The row `instructions` needs valgrind and nginx, and
`saturation` needs h2load.
"""

import argparse
import asyncio
import contextlib
import itertools
import random
import signal
import statistics
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import instructions
from kit.nodes import Node, Programs
from places import endings
from places.client import Connection, open_stream
from places.cluster import Cluster, cluster_of_three

# How long a client waits after a rejection. It ignores Retry-After, so that the limit stays saturated.
RETRY_SECONDS = 0.02
# Longer than the places of a lost node stay unavailable.
FAULT_SECONDS = 7
WARM_UP_SECONDS = 1
missed: list[str] = []


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, help="the folder with quorate and quoratectl")
    parser.add_argument("--row", action="append", choices=[*ROWS, "instructions"], help="default: all")
    parser.add_argument("--seconds", type=float, default=6, help="the length of each timed measurement")
    parser.add_argument("--requests", type=int, default=100_000, help="admitted requests in the row `endings`")
    parser.add_argument("--places", type=int, action="append", help="limits to saturate; default: 4, 32 and 256")
    parser.add_argument("--clients-per-place", type=float, default=1.25, help="in the row `saturation`")
    parser.add_argument("--scope", default="cluster", choices=["cluster", "node"], help="`node` must miss the goals")
    options = parser.parse_args()
    options.programs = Programs.of(options.programs.resolve())
    rows = options.row or [*ROWS, "instructions"]
    for name in filter(ROWS.__contains__, rows):
        asyncio.run(measure(name, options))
    # Last, because it changes how the children of this process run.
    if "instructions" in rows:
        count_instructions(options.programs)
    sys.exit(f"missed: {'; '.join(missed)}" if missed else 0)


async def measure(name: str, options: argparse.Namespace) -> None:
    print(name, flush=True)
    async with cluster_of_three(options.programs, options.scope, with_relays=name == "faults") as cluster:
        await ROWS[name](cluster, options)


def report(what: str, figure: str, goal: str = "", is_met: bool = True) -> None:
    verdict = f"  [goal: {goal}: {'met' if is_met else 'MISSED'}]" if goal else ""
    print(f"  {what}: {figure}{verdict}", flush=True)
    if not is_met:
        missed.append(what)


async def faults(cluster: Cluster, _: argparse.Namespace) -> None:
    """Kills, cuts off and pauses a node that relays streams, while clients on all nodes compete for the places."""
    places, held = 16, 4
    await cluster.limit("faults", places)
    for fault, role in [*itertools.product(["kill", "partition"], ["follower", "leader"]), ("pause", "follower")]:
        node = await cluster.node_with_role(role)
        streams = await open_streams([node], "faults", held)
        async with competing(cluster, "faults", 2 * places, moves=False):
            await asyncio.sleep(WARM_UP_SECONDS)
            if fault == "kill":
                node.kill()
            elif fault == "partition":
                cluster.cut(node)
            else:
                node.process.send_signal(signal.SIGSTOP)
            await asyncio.sleep(FAULT_SECONDS - 1)
            peak = (await cluster.seen("faults")).peak
            await asyncio.sleep(1)
            late = await cluster.seen("faults")
            await cluster.heal(node)
            await asyncio.sleep(WARM_UP_SECONDS)
        close(streams)
        peak = max(peak, late.peak, (await cluster.seen("faults")).peak)
        figure = f"at most {peak} of {places} at once; {late.peak} in the fault's last second"
        # A paused process cannot close its sockets, so its requests stay at the upstream.
        if fault == "pause":
            report(f"pause of a {role} with {held} streams", figure)
        else:
            report(f"{fault} of a {role}", figure, f"never above {places}", peak <= places)
    await report_free_places(cluster, "faults", places)


async def saturation(cluster: Cluster, options: argparse.Namespace) -> None:
    """More clients than places, and at least 12, send requests of 50 ms."""
    for places, moves in itertools.product(options.places or [4, 32, 256], [False, True]):
        name, clients = f"saturated-{places}-{int(moves)}", max(int(options.clients_per_place * places), 12)
        await cluster.limit(name, places)
        load = competing(cluster, name, clients, moves) if moves else h2load(cluster, name, clients, options.seconds)
        async with load as served:
            await asyncio.sleep(WARM_UP_SECONDS)
            early, entries = await cluster.seen(name), await cluster.entries()
            await asyncio.sleep(options.seconds)
            seen, entries = await cluster.seen(name), await cluster.entries() - entries
        by_node = "/".join(str(served[node.name]) for node in cluster.nodes)
        used, peak = seen.busy_seconds / seen.seconds / places, max(early.peak, seen.peak)
        goal = 0.9 if places >= 32 else 0.7
        report(
            f"{places} places, {clients} clients {'on random nodes' if moves else 'of h2load'}",
            f"{used:.1%} in use, peak {peak}; {by_node} requests by node, "
            f"{1000 * seen.busy_seconds / max(seen.requests, 1):.1f} ms each; {entries / seen.seconds:.0f} entries/s",
            f"{goal:.0%}, never above {places}",
            used >= goal and peak <= places,
        )


async def sequential(cluster: Cluster, options: argparse.Namespace) -> None:
    """One caller with one place sends each request as soon as it has the last byte of the one before."""
    await cluster.limit("single", 1)
    connections = [await Connection.open(node.port) for node in cluster.nodes]
    orders = {
        "one node": itertools.repeat(connections[0]),
        "random nodes": iter(lambda: random.choice(connections), None),
        "another node each time": itertools.cycle(connections),
    }
    for what, order in orders.items():
        entries, waits, rejected = await cluster.entries(), [], 0
        end = time.monotonic() + options.seconds
        while (began := time.monotonic()) < end:
            kind = random.choice(["length", "chunked", "empty"])
            rejected += await next(order).request(f"/single/{kind}") not in (200, 204)
            waits.append(1000 * (time.monotonic() - began))
        entries = await cluster.entries() - entries
        report(
            what,
            f"{rejected} of {len(waits):,} rejected; median {statistics.median(waits):.1f} ms, "
            f"p99 {sorted(waits)[len(waits) * 99 // 100]:.1f} ms; {entries / len(waits):.2f} entries a request",
            "never rejected",
            not rejected,
        )
    close(connections)


async def every_ending(cluster: Cluster, options: argparse.Namespace) -> None:
    """More clients than places send requests that end in every way. Afterwards all places must be free."""
    places = 16
    await cluster.limit(endings.NAME, places)
    outcomes = await endings.run(cluster, options.requests, clients=24)
    for ending, counts in sorted(outcomes.items()):
        report(ending, ", ".join(f"{count:,} with {outcome}" for outcome, count in counts.most_common()))
    seen = await cluster.seen(endings.NAME)
    figure = f"{seen.requests:,} HTTP/1 requests in {seen.seconds:.0f} s, at most {seen.peak} at once"
    report("the upstream", figure, f"never above {places}", seen.peak <= places)
    await report_free_places(cluster, endings.NAME, places)


async def dead(cluster: Cluster, _: argparse.Namespace) -> None:
    """Kills a node that uses all places, and times how long the others need to get them."""
    places = 8
    await cluster.limit("dead", places)
    for role in ["follower", "leader"]:
        times = []
        for _round in range(2):
            node = await cluster.node_with_role(role)
            lost = await open_streams([node], "dead", places)
            # The kill must fall on any point between two reports of the node.
            await asyncio.sleep(0.5 + random.random() / 2)
            began = time.monotonic()
            node.kill()
            streams = await open_streams([other for other in cluster.nodes if other is not node], "dead", places)
            times.append(time.monotonic() - began)
            close(lost + streams)
            await cluster.heal(node)
        report(
            f"places of a dead {role}", "free after " + ", ".join(f"{t:.2f} s" for t in times), "6 s", max(times) <= 6
        )


async def log_entries(cluster: Cluster, options: argparse.Namespace) -> None:
    """Counts the log entries of a caller well below its limit, and of open streams."""
    await cluster.limit("light", 32)
    connections = [await Connection.open(node.port) for node in cluster.nodes]

    async def call(seconds: float) -> int:
        end, count = time.monotonic() + seconds, 0
        while time.monotonic() < end:
            statuses = await asyncio.gather(*(connection.request("/light/work") for connection in connections))
            count += statuses.count(200)
        return count

    # An idle cluster writes an entry now and then too.
    goal = "none for each request or second"
    await call(WARM_UP_SECONDS)
    before = await cluster.entries()
    count = await call(options.seconds)
    written = await cluster.entries() - before
    report("3 loops under 32 places", f"{written} entries for {count} requests", goal, written <= 1 and count > 0)
    streams = await open_streams(cluster.nodes, "light", 3)
    before = await cluster.entries()
    await asyncio.sleep(options.seconds)
    written = await cluster.entries() - before
    is_met = written <= 1 and (await cluster.seen("light")).running == len(streams)
    report("a stream on each node", f"{written} entries in {options.seconds:.0f} s", goal, is_met)
    close(connections + streams)


def count_instructions(programs: Programs) -> None:
    print("instructions", flush=True)
    instructions.hide_auxiliary_vector()
    rate, places = (instructions.count(programs, instructions.ROWS[row]) for row in ["limit", "in-flight"])
    figure = f"{places:,}, and {rate:,} under a rate ({places / rate - 1:+.1%})"
    report("instructions for a request", figure, "at most 3 % more", places <= 1.03 * rate)


@contextlib.asynccontextmanager
async def h2load(cluster: Cluster, name: str, clients: int, seconds: float):
    """Like `competing`, for clients that stay on their nodes and retry at once. They cost little CPU."""
    served: Counter[str] = Counter()
    options = ["--h1", f"--clients={clients // 3}", f"--duration={int(seconds) + WARM_UP_SECONDS + 1}"]
    urls = [f"http://127.0.0.1:{node.port}/{name}/work" for node in cluster.nodes]
    running = [await asyncio.create_subprocess_exec("h2load", *options, url, stdout=subprocess.PIPE) for url in urls]
    try:
        yield served
    finally:
        for node, process in zip(cluster.nodes, running, strict=True):
            output, _ = await process.communicate()
            served[node.name] = int(output.split(b"status codes: ")[1].split()[0])


@contextlib.asynccontextmanager
async def competing(cluster: Cluster, name: str, clients: int, moves: bool):
    """Runs clients that send requests of 50 ms in a loop. Yields the admitted requests by node."""
    served: Counter[str] = Counter()

    async def client(node: Node) -> None:
        connections: dict[str, Connection] = {}
        try:
            await asyncio.sleep(random.random() * 0.05)
            while True:
                node = random.choice(cluster.nodes) if moves else node
                status = 0
                with contextlib.suppress(ConnectionError):
                    if node.name not in connections or connections[node.name].is_closed:
                        connections[node.name] = await Connection.open(node.port)
                    status = await connections[node.name].request(f"/{name}/work")
                if status == 200:
                    served[node.name] += 1
                else:
                    await asyncio.sleep(RETRY_SECONDS * (0.5 + random.random()))
        finally:
            close(list(connections.values()))

    tasks = [asyncio.create_task(client(cluster.nodes[number % 3])) for number in range(clients)]
    try:
        yield served
    finally:
        for task in tasks:
            task.cancel()
        for outcome in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome


async def open_streams(nodes: list[Node], name: str, count: int, seconds_max: float = 30) -> list[Connection]:
    """Opens streams on these nodes in turn, as soon as places are free."""
    streams: list[Connection] = []

    async def one(node: Node) -> None:
        while not (stream := await open_stream(node.port, f"/{name}/stream")):
            await asyncio.sleep(RETRY_SECONDS)
        streams.append(stream)

    try:
        await asyncio.wait_for(asyncio.gather(*map(one, itertools.islice(itertools.cycle(nodes), count))), seconds_max)
    except TimeoutError:
        report(f"streams of {name}", f"only {len(streams)} of {count} opened", f"all within {seconds_max} s", False)
    return streams


async def report_free_places(cluster: Cluster, name: str, places: int) -> None:
    """Counts the streams that each node in turn can open, while the other nodes try to open further ones."""
    free = []
    for node in cluster.nodes:
        streams = await open_streams([node], name, places, seconds_max=10)
        further = [await open_stream(other.port, f"/{name}/stream") for other in cluster.nodes]
        free.append((await cluster.seen(name)).running)
        close(streams + [stream for stream in further if stream])
    report("free places afterwards, from each node", str(free), f"exactly {places}", free == [places] * 3)


def close(connections: list[Connection]) -> None:
    for connection in connections:
        connection.reset()


ROWS = {
    "faults": faults,
    "saturation": saturation,
    "sequential": sequential,
    "endings": every_ending,
    "dead": dead,
    "entries": log_entries,
}

if __name__ == "__main__":
    main()
