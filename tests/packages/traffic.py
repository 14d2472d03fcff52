"""The upstream and the clients of defaults.py: quiet WebSockets, a slow model, ordinary requests and a flood of rejections."""
import asyncio
import base64
import collections
import hashlib
import json
import os
import time

BALANCER = ("10.0.0.10", 80)
# Longer than the default `response_timeout`.
MODEL_SECONDS = 35
WEBSOCKET_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
# A client's frame that needs no reply.
PONG = b"\x8a\x80\0\0\0\0"
BROKEN = (OSError, asyncio.IncompleteReadError, asyncio.TimeoutError)


async def read_message(reader):
    """The first line, the headers and the body of a request or response."""
    first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[:-2]
    headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
    body = await reader.readexactly(int(headers.get("content-length", 0)))
    while "transfer-encoding" in headers:
        size = int(await reader.readline(), 16)
        body += (await reader.readexactly(size + 2))[:-2]
        if size == 0:
            break
    return first, headers, body


async def upstream(reader, writer):
    try:
        while True:
            first, headers, _ = await read_message(reader)
            if "sec-websocket-key" in headers:
                accept = base64.b64encode(hashlib.sha1(headers["sec-websocket-key"].encode() + WEBSOCKET_GUID).digest())
                writer.write(b"HTTP/1.1 101 Switching Protocols\r\nupgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-accept: " + accept + b"\r\n\r\n")
                while await reader.readexactly(len(PONG)) == PONG:
                    pass
                return
            if "/chat/" in first:
                await asyncio.sleep(MODEL_SECONDS)
            body = json.dumps({"usage": {"prompt_tokens": 10, "completion_tokens": 20, "total_tokens": 30}}).encode()
            writer.write(b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))
    except (*BROKEN, asyncio.CancelledError):
        pass
    finally:
        writer.close()


async def keep_open(reader, writer):
    """Returns when the WebSocket ends. A frame every 20 s keeps it from counting as idle."""
    ended = asyncio.ensure_future(reader.read(1))
    while not (await asyncio.wait([ended], timeout=20))[0]:
        writer.write(PONG)
    await ended


class Clients:
    """Counts the results of each kind of request."""

    def __init__(self, key):
        self.key = key
        self.results = collections.defaultdict(collections.Counter)
        self.failures = []
        self.open_streams = 0
        self.is_stopping = False

    async def send(self, kind, connection, request, expected):
        """Returns whether the connection can be used again."""
        reader, writer = connection
        try:
            writer.write(request.encode())
            first, headers, body = await asyncio.wait_for(read_message(reader), 3 * MODEL_SECONDS)
            result, is_usable = int(first.split()[1]), headers.get("connection") != "close"
        except BROKEN as error:
            result, body, is_usable = type(error).__name__, b"", False
        self.results[kind][result] += 1
        if result not in expected:
            self.failures.append(f"{time.strftime('%X')} {kind}: {result} {body[:200].decode()}")
        return is_usable and result in expected

    def request(self, method, path, more="", body="", key=None):
        return f"{method} {path} HTTP/1.1\r\nhost: lb\r\nx-api-key: {key or self.key}\r\n{more}content-length: {len(body)}\r\n\r\n{body}"

    async def repeat(self, kind, source, request, expected, pause):
        while not self.is_stopping:
            connection = await asyncio.open_connection(*BALANCER, local_addr=(source, 0))
            while not self.is_stopping and await self.send(kind, connection, request, expected):
                await asyncio.sleep(pause)
            connection[1].close()

    async def stream(self, source, opening):
        """Keeps a WebSocket open, and opens another when a stopping node closes it. `opening` limits the handshakes at a time."""
        upgrade = f"upgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-version: 13\r\nsec-websocket-key: {base64.b64encode(os.urandom(16)).decode()}\r\n"
        while not self.is_stopping:
            async with opening:
                reader, writer = await asyncio.open_connection(*BALANCER, local_addr=(source, 0))
                is_open = await self.send("stream", (reader, writer), self.request("GET", "/app/socket", upgrade), [101])
            try:
                if is_open:
                    self.open_streams += 1
                    await keep_open(reader, writer)
            except BROKEN:
                pass
            finally:
                self.open_streams -= is_open
                writer.close()
            await asyncio.sleep(1)

    async def call_model(self, source):
        body = json.dumps({"model": "large", "messages": [{"role": "user", "content": "Hello"}]})
        connection = await asyncio.open_connection(*BALANCER, local_addr=(source, 0))
        await self.send("model", connection, self.request("POST", "/v1/chat/completions", "content-type: application/json\r\n", body), [200])
        connection[1].close()
