"""The upstream of in_flight.py, in a process of its own. It records its peak and its busy time.

A path is /GROUP/KIND. A request counts in its group from its head until just before the last byte of its response, or
until the gateway closes its connection. The kind `report` returns a group's figures since its last report. Over HTTP/2,
every request gets an empty gRPC response, and counts in no group.
"""

import asyncio
import base64
import hashlib
import json
import os
import re
import select
import socket
import sys
import time
from collections import defaultdict

from places import client

WORK_SECONDS = 0.05
WITH_LENGTH = b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n"
CHUNKED = b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n5\r\nfirst\r\n"
DONE = WITH_LENGTH % 4 + b"done"
# The gateway splices a body of this length.
LARGE_BYTES = 64 << 10
RESPONSES = {
    b"length": DONE,
    b"chunked": CHUNKED + b"0\r\n\r\n",
    b"empty": b"HTTP/1.1 204 No Content\r\n\r\n",
    b"large": WITH_LENGTH % LARGE_BYTES + b"x" * LARGE_BYTES,
}
GRPC_HEAD = client.header_block({":status": "200", "content-type": "application/grpc"})
GRPC_OK = client.header_block({"grpc-status": "0"})
WEBSOCKET_KEY = re.compile(rb"sec-websocket-key: (\S+)", re.IGNORECASE)


class Group:
    def __init__(self) -> None:
        self.running: set[Served] = set()
        self.peak = self.requests = 0
        self.busy_seconds = 0.0
        self.since = self.changed = time.monotonic()

    def enter(self, served: Served) -> None:
        self.advance()
        self.running.add(served)
        self.requests += 1
        if len(self.running) > self.peak:
            self.forget_closed()
            self.peak = max(self.peak, len(self.running))

    def leave(self, served: Served) -> None:
        self.advance()
        self.running.discard(served)

    def advance(self) -> None:
        now = time.monotonic()
        self.busy_seconds += len(self.running) * (now - self.changed)
        self.changed = now

    def forget_closed(self) -> None:
        """Asks the kernel, because the event loop may deliver a close after the request that took its place."""
        poll = select.poll()
        for served in self.running:
            poll.register(served.descriptor, select.POLLRDHUP)
        closed = {descriptor for descriptor, _ in poll.poll(0)}
        self.running = {served for served in self.running if served.descriptor not in closed}

    def report(self) -> bytes:
        self.advance()
        self.forget_closed()
        figures = {"peak": self.peak, "running": len(self.running), "requests": self.requests}
        figures |= {"busy_seconds": self.busy_seconds, "seconds": self.changed - self.since}
        self.peak, self.requests, self.busy_seconds, self.since = len(self.running), 0, 0.0, self.changed
        return json.dumps(figures).encode()


groups: defaultdict[bytes, Group] = defaultdict(Group)
attempted: set[bytes] = set()


class Served(asyncio.Protocol):
    """One connection from the gateway."""

    def connection_made(self, transport) -> None:
        self.transport = transport
        self.descriptor = transport.get_extra_info("socket").fileno()
        self.received = bytearray()
        self.group: Group | None = None
        self.is_http2 = False

    def data_received(self, data: bytes) -> None:
        self.received += data
        if self.group:
            # A WebSocket's Close frame.
            self.finish(b"\x88\x00")
            self.transport.close()
        elif self.is_http2 or self.received.startswith(client.PREFACE[:4]):
            self.serve_http2()
        elif self.received.endswith(b"\r\n\r\n"):
            head = bytes(self.received)
            self.received.clear()
            self.respond(head)

    def respond(self, head: bytes) -> None:
        method, path, _ = head.split(b" ", 2)
        _, name, kind, *rest = path.split(b"/")
        if kind == b"report":
            figures = groups[name].report()
            self.transport.write(WITH_LENGTH % len(figures) + figures)
            return
        self.group = groups[name]
        self.group.enter(self)
        if kind == b"work":
            asyncio.get_running_loop().call_later(WORK_SECONDS, self.finish, DONE)
        elif method == b"HEAD":
            self.finish(WITH_LENGTH % 4)
        elif kind in RESPONSES:
            self.finish(RESPONSES[kind])
        elif kind == b"flaky" and rest[0] in attempted:
            attempted.remove(rest[0])
            self.finish(DONE)
        elif kind in (b"flaky", b"reset", b"broken"):
            attempted.update(rest)
            self.finish(CHUNKED if kind == b"broken" else b"")
            client.reset(self.transport)
        elif kind == b"stream":
            self.transport.write(CHUNKED)
        elif kind == b"socket":
            digest = hashlib.sha1(WEBSOCKET_KEY.search(head)[1] + b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11").digest()
            upgrade = b"connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: " + base64.b64encode(digest)
            self.transport.write(b"HTTP/1.1 101 Switching Protocols\r\n" + upgrade + b"\r\n\r\n")

    def serve_http2(self) -> None:
        if not self.is_http2:
            if len(self.received) < len(client.PREFACE):
                return
            del self.received[: len(client.PREFACE)]
            self.is_http2 = True
            self.transport.write(client.frame(client.SETTINGS, 0, 0))
        while client.has_frame(self.received):
            kind, flags, stream, payload = client.take_frame(self.received)
            if kind in (client.SETTINGS, client.PING) and not flags & client.ACK:
                self.transport.write(client.frame(kind, client.ACK, 0, payload if kind == client.PING else b""))
            elif kind == client.HEADERS:
                head = client.frame(kind, client.END_HEADERS, stream, GRPC_HEAD)
                self.transport.write(head + client.frame(kind, client.END_HEADERS | client.END_STREAM, stream, GRPC_OK))

    def finish(self, end: bytes) -> None:
        if self.group:
            self.group.leave(self)
            self.group = None
            self.transport.write(end)

    def connection_lost(self, _) -> None:
        self.finish(b"")


async def serve(listener: socket.socket) -> None:
    """Serves until standard input closes, so that the process ends with the benchmark."""
    loop = asyncio.get_running_loop()
    await loop.create_server(Served, sock=listener, backlog=4096)
    await asyncio.to_thread(os.read, 0, 1)


if __name__ == "__main__":
    asyncio.run(serve(socket.socket(fileno=int(sys.argv[1]))))
