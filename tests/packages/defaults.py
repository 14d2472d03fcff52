#!/usr/bin/env python3
"""The defaults together: the package under systemd, installed by docs/install.md and with nothing tuned. It serves open streams, a
flood of rejections and a slow model, while logs rotate, a machine reboots and the disks run short. No ordinary request may fail, no
admin line may be missing, and each missing access line must be counted. As root:
    QUORATE_BIN_DIR=target/debug [QUORATE_STREAMS=5000] [QUORATE_FLOOD=150000] tests/packages/defaults.py
"""
import asyncio
import collections
import json
import os
import pathlib
import re
import resource
import sys
import traceback

from debian import NODES, build, four_machines, script, shells_of
from isolation import isolate, run, step, until
from sessions import follow, typed
from traffic import MODEL_SECONDS, Clients, upstream
from versions import CURRENT, REPOSITORY

PROGRAMS = pathlib.Path(os.environ["QUORATE_BIN_DIR"]).resolve()
STREAMS = int(os.environ.get("QUORATE_STREAMS", "5000"))
# The rejections before the reboot. A journal would keep about 35,000 of a node's lines in 30 s.
FLOOD = int(os.environ.get("QUORATE_FLOOD", "150000"))
# The clients' addresses. One address may use only a part of a node.
SOURCES = [f"10.0.0.{number}" for number in range(100, 200)]
# Ordinary lines leave this much free, with the default `disk_free_min`.
RESERVED_BYTES = 768 << 20
CTL = ["quoratectl", "--context", "/var/lib/quorate/operator/context.toml", "-o", "json"]

RESOURCES = """
upstreams:
  app: { targets: ["http://10.0.0.1:9000"] }
limits:
  calls: { quota: 1000000/day, per: consumer }
  tokens: { quota: 1000000/day, per: consumer, unit: tokens }
routes:
  app: { paths: ["/app/{*rest}"], upstream: app, policies: off, limits: [calls] }
  chat: { paths: ["/v1/chat/{*rest}"], upstream: app, policies: off, limits: [tokens], cost: { preset: openai } }
"""


async def wait_for(what, condition, seconds=300):
    await asyncio.to_thread(until, what, condition, seconds)


def dropped_now(machine):
    found = re.search(r"(?m)^quorate_access_log_dropped_total (\d+)", machine.ask("curl", "--silent", "http://127.0.0.1:9400/metrics"))
    return int(found[1]) if found else 0


async def administer(world, clients, created):
    """Creates a key every second, on a machine that does not reboot."""
    while not clients.is_stopping:
        printed = await asyncio.to_thread(world["node1"].ask, *CTL, "keys", "create", "--consumer", "acme")
        if printed:
            created.append(json.loads(printed)["revision"])
        else:
            clients.failures.append("keys create has failed")
        await asyncio.sleep(1)


async def rotate(world):
    for name in NODES:
        await asyncio.to_thread(script, world[name], "logrotate --force /etc/logrotate.d/quorate")


async def serve(work, world, clients, created):
    await asyncio.start_server(upstream, "10.0.0.1", 9000, backlog=4096)
    start, opening = asyncio.create_task, asyncio.Semaphore(32)
    ordinary = [clients.request("GET", "/app/orders"), clients.request("POST", "/app/orders", body="{}")] * 2
    loops = [start(clients.repeat("ordinary", SOURCES[0], request, [200], 0.05)) for request in ordinary]
    loops.append(start(administer(world, clients, created)))
    streams = [start(clients.stream(SOURCES[number % len(SOURCES)], opening)) for number in range(STREAMS)]
    await wait_for("all streams are open", lambda: clients.open_streams == STREAMS)
    step(f"{STREAMS} streams are open; a flood and calls of a slow model begin")

    def rejected():
        return clients.results["flood"].total()

    def call_models():
        return [start(clients.call_model(source)) for source in SOURCES[:6]]

    loops += [start(clients.repeat("flood", source, clients.request("GET", "/app/x", key="wrong"), [401], 0)) for source in SOURCES[-16:]]
    calls = call_models()
    for part in (1, 2, 3):
        await wait_for("the flood goes on", lambda part=part: rejected() >= FLOOD * part // 3)
        await rotate(world)
    await asyncio.gather(*calls)
    assert clients.results["stream"].total() == STREAMS, "a stream has ended, or was rejected"

    step(f"{rejected()} requests are rejected, and the logs have rotated; node2 reboots")
    calls = call_models()
    # A node drains for as long as a call takes.
    await asyncio.sleep(5)
    await asyncio.to_thread(world["node2"].reboot)
    step("node2 has booted")
    await wait_for("node2 is ready", lambda: '"ready":true' in world["node2"].ask("curl", "--silent", "http://127.0.0.1:9400/readyz"))
    await wait_for("all streams are open again", lambda: clients.open_streams == STREAMS)

    step("the flood uses up the space for access lines")
    space = os.statvfs(work)
    size = space.f_blocks * space.f_frsize
    run("mount", "-o", f"remount,size={size - space.f_bavail * space.f_frsize + RESERVED_BYTES + (1 << 20)}", work)
    await wait_for("the nodes drop lines", lambda: sum(dropped_now(world[name]) for name in NODES) >= 5000, 90)
    await rotate(world)
    health = await asyncio.to_thread(world["node1"].ask, *CTL, "cluster", "health")
    assert "disk_low" not in health, health
    run("mount", "-o", f"remount,size={size}", work)
    await asyncio.wait_for(asyncio.gather(*calls), 3 * MODEL_SECONDS)
    clients.is_stopping = True
    await asyncio.gather(*loops)
    for stream in streams:
        stream.cancel()
    await asyncio.gather(*streams, return_exceptions=True)


def lines_of(machine, log):
    for file in (machine.root / "var/log/quorate").glob(f"{log}.log*"):
        with file.open() as lines:
            yield from map(json.loads, lines)


def check_access_log(machine, journal):
    """Returns how many lines the node has numbered, and how many of them it has dropped."""
    numbered = {(process, int(worker)): int(after) - 1 for process, worker, after in re.findall(r'the access log ends access_log_process="(\w+)" worker=(\d+) next_sequence=(\d+)', journal)}
    counted = {process: int(total) for total, process in re.findall(r"lines of the access log were dropped total=(\d+) .* process=(\w+)", journal)}
    written = collections.Counter((line["process"], line["worker"], line["sequence"]) for line in lines_of(machine, "access"))
    assert set(written.values()) == {1} and {line[:2] for line in written} <= set(numbered), f"{machine.name} has repeated lines, or a run without an end"
    missing = sum(numbered.values()) - len(written)
    assert missing == sum(counted.values()), f"{machine.name} lacks {missing} access lines, and has counted {counted}"
    return sum(numbered.values()), missing


def check_admin_log(machine):
    """Returns the revisions of the keys that the node has created."""
    runs = collections.defaultdict(list)
    for line in sorted(lines_of(machine, "admin"), key=lambda line: line["sequence"]):
        runs[line["process"]].append(line)
    for lines in runs.values():
        assert [line["sequence"] for line in lines] == list(range(1, len(lines) + 1)) and lines[-1]["event"] == "stop", f"{machine.name} lacks admin lines"
    return {line.get("revision") for lines in runs.values() for line in lines if line.get("method") == "Keys.Create"}


def check(work, world):
    package = build(work, PROGRAMS, version=CURRENT)
    for machine in world.values():
        run("cp", package, machine.root / "root")
    page = REPOSITORY / "docs/install.md"
    shells = shells_of(world)
    commands = typed(page)
    # The optional sections begin with the dashboards.
    follow(page, commands[: next(number for number, one in enumerate(commands) if one.command == "quoratectl console")], shells)
    # A reboot would wait for 90 s for a process that has entered from outside.
    for name in world:
        shells[name][0].process.communicate()
    step("docs/install.md is done")
    for source in SOURCES:
        run("ip", "address", "add", f"{source}/24", "dev", "lan")
    (world["node1"].root / "root/app.yaml").write_text(RESOURCES)
    script(world["node1"], " ".join(CTL) + " apply -f app.yaml")
    clients, created = Clients(json.loads(world["node1"].ask(*CTL, "keys", "create", "--consumer", "acme"))["key"]), []
    try:
        # `asyncio.run` would wait for the clients after a failure.
        asyncio.new_event_loop().run_until_complete(serve(work, world, clients, created))
    finally:
        step(f"responses: { {kind: dict(results) for kind, results in clients.results.items()} }")
        print(*clients.failures[:30], sep="\n")

    for name in NODES:
        script(world[name], "systemctl stop quorate && journalctl --sync")
    numbered, dropped, logged = 0, 0, set()
    for name in NODES:
        journal = world[name].ask("journalctl", "--no-pager", "--merge", "--output=cat")
        assert "Suppressed" not in journal, f"the journal of {name} has discarded lines"
        own, missing = check_access_log(world[name], journal)
        ends = collections.Counter(line["reason"] for line in lines_of(world[name], "access") if line["status"] == 101)
        step(f"the streams of {name} have ended with {dict(ends)}")
        numbered, dropped = numbered + own, dropped + missing
        logged |= check_admin_log(world[name])
    step(f"{numbered} access lines, of which {dropped} are dropped and counted; {len(created)} keys are created")
    assert numbered >= sum(results.total() for results in clients.results.values()), "a request has neither a line nor a number"
    assert logged >= set(created), f"the admin logs lack the revisions {set(created) - logged}"
    assert not clients.failures, f"{len(clients.failures)} requests have failed"


work = isolate()
# Each stream takes a descriptor of the client and one of the upstream.
resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
world = four_machines(work)
try:
    check(work, world)
except BaseException:  # noqa: BLE001 - a thread that still waits must not keep the script alive
    for machine in world.values():
        print(f"--- {machine.name}\n{machine.ask('journalctl', '--no-pager', '--lines=30', '--unit=quorate')}")
    traceback.print_exc()
    sys.stdout.flush()
    os._exit(1)
step("all is well")
# The machines end with the process namespace.
os._exit(0)
