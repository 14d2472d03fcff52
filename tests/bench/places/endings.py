"""The ways in which a request can end, for the row `endings` of in_flight.py. Each returns its outcome as text."""

import asyncio
import contextlib
import itertools
import random
from collections import Counter, defaultdict

from places import client
from places.client import Connection, open_stream
from places.cluster import Cluster

NAME = "endings"
REJECTED = "429"
REVOCATIONS = 5
UPGRADE = (
    "connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n"
    "sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
)
CLOSE_FRAME = b"\x88\x80\0\0\0\0"
numbers = itertools.count()


async def run(cluster: Cluster, requests: int, clients: int) -> dict[str, Counter[str]]:
    """Sends requests until this many were not rejected. Returns the outcomes of each ending."""
    await asyncio.to_thread(cluster.apply, resources(cluster))
    outcomes: defaultdict[str, Counter[str]] = defaultdict(Counter)
    sent = 0

    async def loop(port: int) -> None:
        nonlocal sent
        connection = await Connection.open(port)
        while sent < requests:
            if connection.is_closed:
                # Some clients move, so that places move between the nodes too.
                port = random.choice(cluster.nodes).port if random.random() < 0.1 else port
                connection = await Connection.open(port)
            name, (ending, *arguments) = random.choice(ENDINGS)
            try:
                outcome = str(await ending(connection, *arguments))
            except ConnectionError:
                outcome = "a closed connection"
            outcomes[name][outcome] += 1
            sent += outcome != REJECTED
        connection.reset()

    async def revoke() -> None:
        for number in range(REVOCATIONS):
            while sent < requests * number // REVOCATIONS:
                await asyncio.sleep(0.1)
            outcomes["revocation"]["a closed connection"] += await revoke_streams(cluster)

    await asyncio.gather(revoke(), *(loop(cluster.nodes[number % 3].port) for number in range(clients)))
    return outcomes


def resources(cluster: Cluster) -> dict:
    targets = [f"http://127.0.0.1:{cluster.upstream}"]
    return {
        "upstreams": {"calls": {"targets": targets, "protocol": "http2"}},
        "consumers": {"acme": {}},
        "schemas": {"order": {"required": ["id"]}},
        "routes": {
            "late": cluster.route(NAME, f"/{NAME}/silent/late", response_timeout="10ms"),
            "invalid": cluster.route(NAME, f"/{NAME}/invalid", validate={"body": "order"}),
            "keyed": cluster.route(NAME, f"/{NAME}/stream/keyed", authenticate=["api_key"]),
            "calls": cluster.route(NAME, "/shop.Orders/Get", upstream="calls"),
        },
    }


async def complete(connection: Connection, kind: str, method: str = "GET") -> int:
    return await connection.request(f"/{NAME}/{kind}", method)


async def retry(connection: Connection) -> int:
    return await connection.request(f"/{NAME}/flaky/{next(numbers)}")


async def invalid_body(connection: Connection) -> int:
    request = f"POST /{NAME}/invalid HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n"
    connection.transport.write(request.encode() + b"content-length: 2\r\n\r\n{}")
    status, _ = await connection.head()
    connection.reset()
    return status


async def reset_before_response(connection: Connection) -> str:
    connection.send(f"/{NAME}/silent")
    await asyncio.sleep(random.random() * 0.005)
    connection.reset()
    return REJECTED if connection.received.startswith(b"HTTP/1.1 429") else "no response"


async def reset_after_head(connection: Connection, kind: str, headers: str = "") -> int:
    connection.send(f"/{NAME}/{kind}", headers=headers)
    status, _ = await connection.head()
    connection.reset()
    return status


async def close_websocket(connection: Connection) -> int:
    connection.send(f"/{NAME}/socket", headers=UPGRADE)
    status, _ = await connection.head()
    if status == 101:
        connection.transport.write(CLOSE_FRAME)
        await connection.until(lambda: bool(connection.received))
    connection.reset()
    return status


async def http2(idle: Connection, path: str, is_grpc: bool = False) -> str:
    """Opens an HTTP/2 connection to the same node. Completes a gRPC call, and resets any other stream."""
    connection = await Connection.open(idle.transport.get_extra_info("peername")[1])
    headers = {":method": "POST" if is_grpc else "GET", ":scheme": "http", ":authority": "localhost", ":path": path}
    headers |= {"content-type": "application/grpc", "te": "trailers"} if is_grpc else {}
    request = client.frame(client.HEADERS, client.END_HEADERS | client.END_STREAM, 1, client.header_block(headers))
    connection.transport.write(client.PREFACE + client.frame(client.SETTINGS, 0, 0) + request)
    try:
        flags, block = await next_headers(connection)
        # 0x88 is `:status: 200` in HPACK's static table. A rejected gRPC call has that status too, and ends at once.
        if block[0] != 0x88 or flags & client.END_STREAM:
            return REJECTED
        if is_grpc:
            await next_headers(connection)
        else:
            connection.transport.write(client.frame(client.RST_STREAM, 0, 1, (8).to_bytes(4)))
        return "200"
    finally:
        connection.reset()


async def next_headers(connection: Connection) -> tuple[int, bytes]:
    """Returns the flags and the payload of the next HEADERS frame."""
    while True:
        await connection.until(lambda: client.has_frame(connection.received))
        kind, flags, _, payload = client.take_frame(connection.received)
        if kind == client.HEADERS:
            return flags, payload


async def revoke_streams(cluster: Cluster) -> int:
    """Opens a stream on each node with a new key, and revokes the key. Returns how many streams that has ended."""
    key = await asyncio.to_thread(cluster.json, "keys", "create", "--consumer", "acme")
    streams = []
    for node in cluster.nodes:
        while not (stream := await open_stream(node.port, f"/{NAME}/stream/keyed", f"x-api-key: {key['key']}\r\n")):
            await asyncio.sleep(0.01)
        streams.append(stream)
    await asyncio.to_thread(cluster.json, "keys", "revoke", key["id"])
    for stream in streams:
        with contextlib.suppress(ConnectionError):
            await asyncio.wait_for(stream.until(lambda: False), 30)
    return len(streams)


ENDINGS = [
    ("body with a length", (complete, "length")),
    ("chunked body", (complete, "chunked")),
    ("no body", (complete, "empty")),
    ("HEAD", (complete, "length", "HEAD")),
    ("spliced body", (complete, "large")),
    ("client reset before the response", (reset_before_response,)),
    ("client reset during the response", (reset_after_head, "stream")),
    ("upstream reset before the response", (complete, "reset")),
    ("upstream reset during the response", (complete, "broken")),
    ("timeout", (complete, "silent/late")),
    ("retry", (retry,)),
    ("rejection by validation", (invalid_body,)),
    ("WebSocket closed", (close_websocket,)),
    ("WebSocket reset", (reset_after_head, "socket", UPGRADE)),
    ("HTTP/2 stream reset", (http2, f"/{NAME}/stream")),
    ("gRPC call", (http2, "/shop.Orders/Get", True)),
]
