"""Clients for the Gateway API tests, and tables of requests with their expected results.

A row is `[METHOD] URL [header:value]... -> RESULT [detail]...`. The URL's scheme is http, https or grpc, and
only its path is required. RESULT is the name of a backend, an HTTP status or a gRPC code. Unless a detail says otherwise,
a backend must receive the method, host, path and headers as they were sent.

    path=P  host=H  version=V   what the backend receives
    >name:value  <name:value    a header of the request at the backend, or of the response; an empty value means absent
    location=URL                the target of a redirect
"""

import contextlib
import dataclasses
import http.client
import json
import socket
import ssl
import urllib.parse
from collections.abc import Iterable
from typing import Any

import grpc

# A request that takes longer has failed.
TIMEOUT = 20


@dataclasses.dataclass
class Reply:
    status: str
    headers: dict[str, str] = dataclasses.field(default_factory=dict)
    body: bytes = b""

    @property
    def seen(self) -> dict[str, Any]:
        """What echo.rs says about the request. It is empty if the gateway itself responded."""
        return json.loads(self.body) if self.body.startswith(b'{"backend"') else {}

    @property
    def result(self) -> str:
        return self.seen.get("backend", self.status)


def check(address: str, table: str, trusted: str = "") -> None:
    """Sends every row to this address, and fails with all that differ. `trusted` holds certificates for HTTPS."""
    rows = [" ".join(row.split()) for row in table.strip().splitlines()]
    wrong = [f"{row}: {problem}" for row in rows for problem in differences(address, row, trusted)]
    assert not wrong, "\n".join(wrong)


def differences(address: str, row: str, trusted: str) -> list[str]:
    request, (result, *details) = (side.split() for side in row.split("->"))
    method = request.pop(0) if request[0].isupper() else "GET"
    url = urllib.parse.urlsplit(absolute(request[0]))
    headers = dict(word.split(":", 1) for word in request[1:])
    reply = send(address, request[0], headers, method, trusted)
    if reply.result != result:
        return [f"got {reply.result} {'' if reply.seen else reply.body[:200].decode(errors='replace')}"]
    actual = {f"<{name}": value for name, value in reply.headers.items()}
    actual["location"] = urllib.parse.urljoin(url.geturl(), reply.headers.get("location", ""))
    expected = {}
    if reply.seen:
        actual |= reply.seen | {f">{name}": value for name, value in joined(reply.seen["headers"]).items()}
        expected = {f">{name.lower()}": value for name, value in headers.items()}
        expected |= {"host": expected.pop(">host", url.netloc), "path": target(url)}
        expected["method"] = "POST" if url.scheme == "grpc" else method
    expected |= dict(word.split(":" if word[0] in "<>" else "=", 1) for word in details)
    return [f"{name} is {actual.get(name)!r}" for name, value in expected.items() if actual.get(name, "") != value]


def send(
    address: str, url: str, headers: dict[str, str] | None = None, method: str = "GET", trusted: str = ""
) -> Reply:
    """One request on a new connection to `address`, whatever the URL's host is. A failure becomes the status."""
    parts = urllib.parse.urlsplit(absolute(url))
    peer = (address, parts.port or (443 if parts.scheme == "https" else 80))
    headers = {"Host": parts.netloc} | (headers or {})
    try:
        if parts.scheme == "grpc":
            return call(peer, parts.path, headers)
        with contextlib.closing(http.client.HTTPConnection(*peer, timeout=TIMEOUT)) as connection:
            # A packet to a Service that kube-proxy does not know yet gets no response, so give up soon.
            connection.sock = socket.create_connection(peer, timeout=3.5)
            connection.sock.settimeout(TIMEOUT)
            if parts.scheme == "https":
                context = ssl.create_default_context(cadata=trusted)
                connection.sock = context.wrap_socket(connection.sock, server_hostname=parts.hostname)
            connection.request(method, target(parts), headers=headers)
            response = connection.getresponse()
            return Reply(str(response.status), joined(response.getheaders()), response.read())
    except (OSError, http.client.HTTPException) as error:
        return Reply("failed", body=repr(error).encode())


def call(peer: tuple[str, int], path: str, headers: dict[str, str]) -> Reply:
    options = [("grpc.default_authority", headers["Host"]), ("grpc.enable_http_proxy", 0)]
    metadata = [(name.lower(), value) for name, value in headers.items() if name != "Host"]
    with grpc.insecure_channel(f"{peer[0]}:{peer[1]}", options) as channel:
        try:
            return Reply("OK", body=channel.unary_unary(path)(b"", metadata=metadata, timeout=5))
        except grpc.RpcError as error:
            return Reply(error.code().name, body=(error.details() or "").encode())


def absolute(url: str) -> str:
    return url if "://" in url else f"http://{'any.test' if url[0] == '/' else ''}{url}"


def target(url: urllib.parse.SplitResult) -> str:
    return url.path + (f"?{url.query}" if url.query else "")


def joined(headers: Iterable[tuple[str, str]]) -> dict[str, str]:
    found: dict[str, list[str]] = {}
    for name, value in headers:
        found.setdefault(name.lower(), []).append(value)
    return {name: ",".join(values) for name, values in found.items()}
