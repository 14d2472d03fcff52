"""What a case consists of, and the helpers with which it sends requests and takes its step."""

import base64
import enum
import hmac
import http.client
import json
import re
import string
import time
import uuid
from pathlib import Path
from typing import NamedTuple

from cluster import Cluster
from kit.nodes import Node
from web import SECONDS_MAX, Reply, Request, Response, Server, echo, send

SIGNING_SECRET = "a shared secret of more than thirty-two bytes"
RESOURCES = Path(__file__).parent / "resources"


class Stops(enum.Enum):
    """What goes wrong without the note's step."""

    TRAFFIC = "an upgraded node rejects the wanted requests"
    PIPELINE = "health reports `protection_ineffective`, and `finalize-upgrade` refuses"
    LEVEL = "a finalized cluster rejects the wanted requests"
    NOTHING = "nothing that this test can see"


class Finding(NamedTuple):
    """What `quorate check --upgrade` says about one field."""

    kind: str  # `error`, `warning` or `traffic`.
    note: str
    field: str


class Case:
    """One way to rely on a default of the previous release. `resources/NOTE.diff` has its resources.

    In that file, the lines with `-` count only before the step, and those with `+` only after it. Its comments are the
    findings that `quorate check --upgrade` must have. `$name` is the note's name, `$host` the case's host, and
    `$server` the URL of its server. `$here` gives a route that host and the upstream `$name`. `$signed` completes an
    issuer whose tokens `bearer` signs. tests/cluster/upgrade/notes.rs reads the same files.

    A subclass adds requests, which raise `Rejected` if they do not get what they need:

    - `wanted` must pass at every stage.
    - `unwanted` passes on the previous release before the step, and must be rejected wherever the new default applies.
    - `guarded` must always be rejected, so that the step removes no other protection.
    """

    note: str  # The name of a row in node/resources/src/upgrade/notes.rs.
    stops = Stops.TRAFFIC
    needs_new_release = False  # Whether the step must wait until all nodes are upgraded.
    wanted = unwanted = guarded = None

    def __init__(self, cluster: Cluster):
        self.cluster, self.nodes = cluster, cluster.nodes
        self.host = f"{self.note}.test"
        self.server = Server(self.respond).url
        self.has_stepped = False
        self.keys = {}

    def install(self):
        """Stores the resources on the previous release, and creates a key for each of their consumers `$name…`."""
        self.apply()
        for consumer in self.cluster.json("consumers", "list"):
            if consumer["name"].startswith(self.note):
                key = self.cluster.json("keys", "create", "--consumer", consumer["name"])["key"]
                self.keys[consumer["name"].removeprefix(self.note)] = key

    def respond(self, request: Request) -> Reply:
        return echo(request)

    def step(self):
        self.has_stepped = True
        self.apply()

    def apply(self):
        self.cluster.apply(self.file(), "--yes")

    def file(self) -> str:
        marks = (" ", "+" if self.has_stepped else "-")
        lines = (RESOURCES / f"{self.note}.diff").read_text().splitlines(keepends=True)
        return string.Template("".join(line[1:] for line in lines if line.startswith(marks))).substitute(
            name=self.note,
            host=self.host,
            server=self.server,
            here=f"hosts: [{self.host}], upstream: {self.note}",
            signed='audiences: [api], shared_secret: "secret:signing"',
        )

    def findings(self) -> set[Finding]:
        return set(map(Finding._make, re.findall(r"^# (\w+) \[(.+?)\] (.+)$", self.file(), re.MULTILINE)))

    # Helpers for requests.

    def key(self, suffix="") -> dict:
        """The key of the consumer whose name is `$name` and this suffix."""
        return {"x-api-key": self.keys[suffix]}

    def bearer(self, secret=SIGNING_SECRET, **claims) -> dict:
        now = int(time.time())
        usual = {"iss": self.note, "aud": "api", "sub": "alice", "iat": now, "exp": now + 600}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "HS256"}, usual | claims))
        signature = base64url(hmac.digest(secret.encode(), signed.encode(), "sha256"))
        return {"authorization": f"Bearer {signed}.{signature}"}

    def send(self, node: Node, method: str, path: str, headers=None, body=None) -> Response:
        connection = http.client.HTTPConnection(node.address, node.port, timeout=SECONDS_MAX)
        return send(connection, method, path, {"host": self.host} | (headers or {}), body)

    def get(self, node: Node, path="/", headers=None) -> Response:
        return self.send(node, "GET", path, headers)

    def post_json(self, node: Node, path: str, value, headers=None) -> Response:
        return self.send(node, "POST", path, {"content-type": "application/json"} | (headers or {}), json.dumps(value))

    def post_multipart(self, node: Node, path: str, fields: dict, headers=None) -> Response:
        part = '--b\r\nContent-Disposition: form-data; name="{}"\r\n\r\n{}\r\n'
        body = "".join(part.format(*field) for field in fields.items()) + "--b--\r\n"
        media = {"content-type": "multipart/form-data; boundary=b"}
        return self.send(node, "POST", path, media | (headers or {}), body)


def base64url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def unique() -> str:
    return uuid.uuid4().hex[:12]
