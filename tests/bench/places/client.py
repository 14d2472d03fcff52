"""HTTP clients for in_flight.py. They know only the responses of its upstream and of the gateway, and cost little CPU."""

import asyncio
import re
import socket
import struct
from collections.abc import Callable

LENGTH = re.compile(rb"\r\ncontent-length: (\d+)", re.IGNORECASE)
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING = 0, 1, 3, 4, 6
END_STREAM, ACK, END_HEADERS = 1, 1, 4


class Connection(asyncio.Protocol):
    """A connection with one request at a time. A wait raises ConnectionError if the gateway closes it."""

    def __init__(self) -> None:
        self.received = bytearray()
        self.is_closed = False
        self.waiter: asyncio.Future[None] | None = None

    @classmethod
    async def open(cls, port: int) -> Connection:
        return (await asyncio.get_running_loop().create_connection(cls, "127.0.0.1", port))[1]

    async def request(self, path: str, method: str = "GET", headers: str = "") -> int:
        """Returns the status after the last byte of the response."""
        self.send(path, method, headers)
        status, head = await self.head()
        if method != "HEAD" and status != 204:
            length = LENGTH.search(head)
            await self.until(lambda: len(self.received) >= int(length[1]) if length else b"0\r\n\r\n" in self.received)
        self.received.clear()
        return status

    def send(self, path: str, method: str = "GET", headers: str = "") -> None:
        self.transport.write(f"{method} {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n".encode())

    async def head(self) -> tuple[int, bytes]:
        await self.until(lambda: b"\r\n\r\n" in self.received)
        head, _, self.received = self.received.partition(b"\r\n\r\n")
        return int(head[9:12]), head

    async def until(self, holds: Callable[[], bool]) -> None:
        while not holds():
            if self.is_closed:
                raise ConnectionResetError
            self.waiter = asyncio.get_running_loop().create_future()
            await self.waiter

    def reset(self) -> None:
        if not self.is_closed:
            self.is_closed = True
            reset(self.transport)

    def connection_made(self, transport) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.received += data
        self.wake()

    def connection_lost(self, _) -> None:
        self.is_closed = True
        self.wake()

    def wake(self) -> None:
        if self.waiter and not self.waiter.done():
            self.waiter.set_result(None)


async def open_stream(port: int, path: str, headers: str = "") -> Connection | None:
    """Returns the connection once its response has begun, or None if the request is rejected."""
    connection, status = await Connection.open(port), 0
    try:
        connection.send(path, headers=headers)
        status, _ = await connection.head()
    except ConnectionError:
        pass
    finally:
        if status not in (101, 200):
            connection.reset()
    return None if connection.is_closed else connection


def reset(transport) -> None:
    """Closes with RST, which also leaves no port in TIME_WAIT."""
    if not transport.is_closing():
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        transport.abort()


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def header_block(headers: dict[str, str]) -> bytes:
    """HPACK literals without indexing. Names and values must be shorter than 127 bytes."""
    return b"".join(
        b"\0%c%b%c%b" % (len(name), name.encode(), len(value), value.encode()) for name, value in headers.items()
    )


def has_frame(received: bytearray) -> bool:
    return len(received) >= 9 + int.from_bytes(received[:3])


def take_frame(received: bytearray) -> tuple[int, int, int, bytes]:
    """Removes the first HTTP/2 frame. Returns its type, flags, stream and payload."""
    end = 9 + int.from_bytes(received[:3])
    taken = (*struct.unpack(">BBI", received[3:9]), bytes(received[9:end]))
    del received[:end]
    return taken
