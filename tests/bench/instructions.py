#!/usr/bin/env python3
"""Counts the instructions that a worker spends on one request, in each given build of quorate.

    tests/bench/instructions.py --quoratectl target/release/quoratectl --row key baseline/quorate target/release/quorate

One node runs under callgrind, in front of nginx. One client sends requests in turn. Unlike a time, the count hardly
depends on the machine's load. It leaves out the kernel, and so most of what a long body or a new connection costs.
Needs valgrind, nginx and openssl.
"""

import argparse
import ctypes
import errno
import hashlib
import http.client
import json
import platform
import re
import socket
import ssl
import struct
import sys
from dataclasses import dataclass, field
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from kit.nodes import Cluster, Node, Programs
from kit.processes import Failed, retry

KEY = "instructions-benchmark-key-0123456789abcdef"
REQUESTS = 1_000
# A worker's timers add to a round, and more so on a busy machine, so the cheapest round counts.
ROUNDS = 4
START_SECONDS_MAX = 300


@dataclass(frozen=True)
class Row:
    """One kind of request. A full-stack request also has TLS and an access log."""

    route: str
    full_stack: bool = False
    limit: str = "rate: 1000000/s, per: key"
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    response_bytes: int = 1024
    requests: int = REQUESTS
    # An endpoint of the decisions listener. Without one, the request is proxied.
    endpoint: str | None = None


OPEN = "authenticate: [none], policies: off"
COOKIES = "; ".join(f"cookie{number}={'c' * 84}" for number in range(12))
# With Host, Accept-Encoding and the key, these are 20.
MANY_HEADERS = {"Cookie": COOKIES} | {f"X-Extra-{number}": "e" * 44 for number in range(16)}
PLANS = "rate: 1/s, per: consumer, plans: { free: { rate: 5/s }, pro: { rate: 1000000/s }, top: unlimited }"
LIMITED = "limits: [calls]"
URL, CLIENT = "http://api.test/", "192.0.2.1"
OF_ENVOY = {"X-Forwarded-For": CLIENT, "X-Forwarded-Proto": "http"}
OF_TRAEFIK = OF_ENVOY | {"X-Forwarded-Method": "GET", "X-Forwarded-Host": "api.test", "X-Forwarded-Uri": "/"}
OF_NGINX = {"X-Forwarded-For": CLIENT, "X-Original-Method": "GET", "X-Original-URL": URL}
OF_APPLICATION = json.dumps({"method": "GET", "url": URL, "headers": {"X-Api-Key": KEY}, "client": CLIENT}).encode()
ROWS = {
    "plain": Row(OPEN),
    "connections": Row(OPEN, headers={"Connection": "close"}),
    "post": Row(OPEN, body=b"x" * 2048),
    "headers": Row(OPEN, headers=MANY_HEADERS),
    "64k": Row(OPEN, response_bytes=64 << 10),
    "1m": Row(OPEN, response_bytes=1 << 20, requests=200),
    "key": Row("policies: off"),
    "full": Row(LIMITED, full_stack=True),
    "limit": Row("policies: off, limits: [calls]", limit="rate: 1000000/s, per: consumer"),
    "in-flight": Row("policies: off, limits: [calls]", limit="in_flight: 32, per: consumer"),
    "quota": Row("policies: off, limits: [calls]", limit="quota: 1000000000/month, per: consumer"),
    "plan": Row("policies: off, limits: [calls]", limit=PLANS),
    "policy": Row(LIMITED),
    "forward-auth": Row(LIMITED, endpoint="/forward-auth", headers=OF_TRAEFIK),
    "auth-request": Row(LIMITED, endpoint="/auth-request", headers=OF_NGINX),
    "ext-authz": Row(LIMITED, endpoint="/ext-authz/", headers=OF_ENVOY),
    "verify": Row(LIMITED, endpoint="/verify", body=OF_APPLICATION),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=Path, help="quorate programs; the first is the baseline")
    parser.add_argument("--quoratectl", required=True, type=Path)
    parser.add_argument("--row", action="append", choices=ROWS, help="default: all but decisions, which need 0.8.0")
    options = parser.parse_args()
    builds = [Programs(build.resolve(), options.quoratectl.resolve()) for build in options.builds]
    hide_auxiliary_vector()
    for name in options.row or [name for name, row in ROWS.items() if not row.endpoint]:
        counts = [count(build, ROWS[name]) for build in builds]
        cells = (f"{each:>9,} ({each / counts[0] - 1:+.1%})" for each in counts[1:])
        print(f"{name:<12}{counts[0]:>9,}", *cells, flush=True)


def hide_auxiliary_vector() -> None:
    """Makes prctl(PR_GET_AUXV) fail in this process and its children, on x86-64.

    valgrind 3.19 passes that call on to the kernel, whose response names a vDSO that valgrind has unmapped. The node
    would crash on its first reading of a clock. If the call fails, it reads /proc/self/auxv, which valgrind corrects.
    """
    if platform.machine() != "x86_64":
        return
    load, jump_if_equal, finish = 0x20, 0x15, 0x06
    sys_prctl, get_auxv, allow, fail = 157, 0x41555856, 0x7FFF0000, 0x50000 | errno.EINVAL
    steps = [(load, 0, 0, 0), (jump_if_equal, 0, 3, sys_prctl), (load, 0, 0, 16), (jump_if_equal, 0, 1, get_auxv)]
    steps += [(finish, 0, 0, fail), (finish, 0, 0, allow)]
    program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    set_no_new_privileges, set_seccomp, filter_mode = 38, 22, 2
    prctl = ctypes.CDLL(None).prctl
    prctl(set_no_new_privileges, 1, 0, 0, 0)
    prctl(set_seccomp, filter_mode, struct.pack("HP", len(steps), ctypes.addressof(program)), 0, 0)


def count(programs: Programs, row: Row) -> int:
    """Returns the worker's instructions for one request."""
    with Cluster(programs, seconds_max=START_SECONDS_MAX, shows_errors=True) as cluster:
        folder = cluster.folder
        upstream = cluster.port()
        cluster.spawn(*nginx(folder, upstream, row.response_bytes))
        node = add_node(cluster, row)
        cluster.init()
        callgrind = ["valgrind", "--quiet", "--tool=callgrind", "--separate-threads=yes", "--fair-sched=yes"]
        callgrind += ["--compress-strings=no", f"--callgrind-out-file={folder}/counts"]
        node.spawn(*callgrind)
        configure(cluster, row, upstream)

        client = connect(folder, row, node.port)
        retry(lambda: request(client, row), START_SECONDS_MAX)
        totals = []
        for _ in range(ROUNDS + 1):
            for _ in range(row.requests):
                request(client, row)
            cluster.run("callgrind_control", "--dump", node.process.pid)
            totals.append(take_worker_total(folder))
        # The first round includes the start of the node.
        return min(totals[1:]) // row.requests


def nginx(folder: Path, port: int, response_bytes: int) -> list[str | Path]:
    (folder / "body").write_text("x" * response_bytes)
    # A directive cannot hold a long body.
    respond = f"return 200 {'x' * response_bytes};" if response_bytes <= 1024 else "root .; try_files /body =404;"
    server = f"server {{ listen 127.0.0.1:{port}; keepalive_requests 1000000; sendfile on; {respond} }}"
    text = f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; {server} }}"
    (folder / "nginx.conf").write_text(text)
    return ["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]


def add_node(cluster: Cluster, row: Row) -> Node:
    settings = {"voters": 1, "timing": "wan", "log_level": "error", "ops.bind": "off", "gateway.workers": 1}
    node = cluster.add_node("counted", settings)
    bind = node.settings["gateway.bind"]
    if row.endpoint:
        node.settings |= {"gateway.bind": "127.0.0.1:0", "decisions": {"bind": bind, "clients": ["127.0.0.1/32"]}}
    if row.full_stack:
        subject = ["-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1"]
        files = ["-keyout", "key.pem", "-out", "chain.pem"]
        cluster.run("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "group:P-256", *subject, *files)
        certificate = {"certificate": cluster.folder / "chain.pem", "key": cluster.folder / "key.pem"}
        node.settings["gateway_tls"] = {"bind": bind, "certificates": [certificate]}
        node.settings |= {"gateway.bind": "off", "access_log": "./access.log"}
    return node


def configure(cluster: Cluster, row: Row, upstream: int) -> None:
    destination = "decide_only: true" if row.endpoint else "upstream: up"
    resources = (
        f"upstreams: {{ up: {{ targets: ['http://127.0.0.1:{upstream}'] }} }}\n"
        "consumers: { acme: { roles: [caller], plan: pro } }\n"
        "policies: { callers: 'permit(principal in Role::\"caller\", action, resource);' }\n"
        f"limits: {{ calls: {{ {row.limit} }} }}\n"
        f"routes: {{ all: {{ paths: [/], {destination}, {row.route} }} }}\n"
    )
    digest = hashlib.sha256(KEY.encode()).hexdigest()
    keys = cluster.write("keys.csv", f"sha256,consumer,name,scopes,expires\n{digest},acme,,,\n")
    retry(lambda: cluster.apply(resources), START_SECONDS_MAX)
    cluster.ctl("keys", "import", keys)


def connect(folder: Path, row: Row, port: int) -> http.client.HTTPConnection:
    if not row.full_stack:
        return http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    trust = ssl.create_default_context(cafile=folder / "chain.pem")
    return http.client.HTTPSConnection("127.0.0.1", port, timeout=60, context=trust)


def request(client: http.client.HTTPConnection, row: Row) -> None:
    """Sends one request. The client connects again if the last response closed its connection."""
    headers = {"X-Api-Key": KEY} | row.headers
    if row.body:
        # The client writes the head and the body separately, and the count would depend on when the body arrives.
        if client.sock is None:
            client.connect()
        client.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, True)
        client.request("POST", row.endpoint or "/", row.body, headers)
        client.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, False)
    else:
        client.request("GET", row.endpoint or "/", headers=headers)
    response = client.getresponse()
    body = response.read()
    if response.status != 200:
        raise Failed(f"the gateway responded with {response.status}: {body!r}")


def take_worker_total(folder: Path) -> int:
    """Reads and removes callgrind's last dump, which has a file for each thread."""
    total = 0
    for path in folder.glob("counts.*-*"):
        text = path.read_text()
        path.unlink()
        summary = re.search(r"^totals: (\d+)", text, re.MULTILINE)
        if summary and "gateway::listen::http1" in text:
            total += int(summary[1])
    if not total:
        raise RuntimeError("no thread ran the gateway's listener: use a build with symbols")
    return total


if __name__ == "__main__":
    main()
