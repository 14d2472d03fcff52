"""HTTP for the cases: a client for the gateway, and the servers behind it."""

import contextlib
import functools
import http.client
import http.server
import json
import threading
from dataclasses import dataclass, field
from email.message import Message

from kit import processes

# Long enough for unoptimised programs on a busy machine.
SECONDS_MAX = 120
# These say nothing about an upgrade note, so they must not count as a rejection that a case expects.
TROUBLES = {"isolated", "overloaded", "limit-unavailable", "no-route"}

wait_for = functools.partial(processes.wait_for, seconds=SECONDS_MAX)


class Rejected(Exception):
    """A request did not get what its client needs."""


def expect(holds, otherwise: str):
    if not holds:
        raise Rejected(otherwise)


@dataclass
class Response:
    status: int
    headers: Message
    body: bytes

    def json(self):
        return json.loads(self.body)

    def problem(self) -> dict:
        is_problem = self.headers.get_content_type() == "application/problem+json"
        return self.json() if is_problem else {}

    def ok(self) -> Response:
        expect(self.status == 200, f"{self.status} {self.problem().get('type', '')}".strip())
        return self

    def forwarded(self, header: str) -> str:
        """A header of the request, as `echo` received it."""
        return self.ok().json()["headers"].get(header, "")


def send(connection: http.client.HTTPConnection, method: str, path: str, headers: dict, body=None) -> Response:
    with contextlib.closing(connection):
        connection.request(method, path, body, headers)
        received = connection.getresponse()
        response = Response(received.status, received.headers, received.read())
    if (kind := response.problem().get("type")) in TROUBLES:
        raise RuntimeError(f"{method} {path}: {response.status} {kind}")
    return response


@dataclass
class Request:
    method: str
    path: str
    headers: dict[str, str]
    body: bytes


@dataclass
class Reply:
    json: object
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)


def echo(request: Request) -> Reply:
    return Reply({"path": request.path, "headers": request.headers})


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        # The gateway closes the connection of a request that it aborts.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def respond(self):
        headers = {name.lower(): value for name, value in self.headers.items()}
        reply = self.server.respond(Request(self.command, self.path, headers, self.read_body()))
        body = json.dumps(reply.json).encode()
        self.send_response(reply.status)
        for name, value in {"content-type": "application/json", "content-length": len(body), **reply.headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_DELETE = respond

    def read_body(self) -> bytes:
        if "transfer-encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        body = b""
        while size := int(self.rfile.readline().strip() or b"0", 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    """Responds with `respond(request)`, until the test's process ends."""

    def __init__(self, respond):
        super().__init__(("127.0.0.1", 0), Handler)
        self.respond, self.url = respond, f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[None], daemon=True).start()
