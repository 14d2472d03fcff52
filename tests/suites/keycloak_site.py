"""What a case of keycloak.py works with: the guide in docs/tokens.md, and a realm and a node that follow it."""

import http.server
import json
import re
import textwrap
import threading
import tomllib
from pathlib import Path

from harness import attempt
from keycloak_server import Browser, Realm, send
from kit.processes import SECONDS_MAX, wait_for

PAGE = Path(__file__).resolve().parents[2] / "docs/tokens.md"
PAGE_SERVER = "https://id.example.com"


def section():
    """The page's section about Keycloak."""
    [found] = [part for part in PAGE.read_text().split("\n## ") if part.startswith("Keycloak\n")]
    return found


class Guide:
    """What the page says, with the address of the real server."""

    def __init__(self, server):
        self.text = section().replace(PAGE_SERVER, server)
        self.resources, self.login = map(textwrap.dedent, re.findall(r"(?m)(?:^    .*\n)+", self.text))
        self.realm = self.value(r"/realms/(\w+)")
        self.audience = self.value(r"\*\*Included Custom Audience\*\* to `(.+?)`")
        self.role = self.value(r"the realm role `(.+?)`")

    def value(self, pattern, row=None):
        """The pattern's group in the page, or in a row of its table. A step that the page lacks fails its case."""
        found = re.search(pattern, table()[row] if row else " ".join(self.text.split()))
        assert found, f"{PAGE.name} no longer says {pattern}"
        return found[found.lastindex or 0]

    def with_issuer(self, *fields):
        """The page's resources, with these fields in the issuer."""
        [line] = [line for line in self.resources.splitlines() if "issuer: " in line]
        written = re.findall(r"\w+: (?:\[.*?\]|[^,\s]+)", line.partition("{")[2])
        merged = {field.partition(":")[0]: field for field in [*written, *fields]}
        return self.resources.replace(line, f"{line.partition('{')[0]}{{ {', '.join(merged.values())} }}")


def table():
    """The rows of the page's table, by their first cell without markup."""
    rows = re.findall(r"(?m)^\| (.+?) \| (.+) \|$", section())[2:]
    return {re.sub(r"\]\(.*\)|[`\[]", "", subject): steps for subject, steps in rows}


class Orders(http.server.BaseHTTPRequestHandler):
    """The API behind the gateway."""

    def do_GET(self):
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(b'{"jsonrpc": "2.0", "id": 1, "result": {}}')

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Site:
    """One case's realm and node. The realm has the client `web` and the user `alice`, who has the page's role."""

    def __init__(self, cluster, guide, server, results):
        self.cluster, self.guide, self.results = cluster, guide, results
        self.realm = cluster.enter_context(Realm(server, guide.realm))
        self.realm.add_application("web")
        self.realm.add_user("alice", guide.role)
        cluster.start(guide.login)
        self.url = f"http://127.0.0.1:{cluster.node.port}"
        orders = cluster.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Orders))
        threading.Thread(target=orders.serve_forever, daemon=True).start()
        cluster.callback(orders.shutdown)
        self.add(upstreams={"orders": {"targets": [f"http://127.0.0.1:{orders.server_port}"]}})

    def add(self, **resources):
        self.cluster.apply(resources)

    def add_audience(self, client, audience):
        self.realm.add_mapper(client, "Audience", {"Included Custom Audience": audience})

    def bar(self, role):
        """Admits every caller, except those with the role."""
        forbid = f'forbid(principal in Role::"{role}", action, resource);'
        self.add(policies={"everyone": "permit(principal, action, resource);", "barred": forbid})

    def outcome(self, response):
        """The status, and the node's reason if it has rejected the request."""
        reason = response.status >= 400 and self.cluster.reason(response.headers["X-Request-Id"])
        return f"{response.status} {reason}" if reason else str(response.status)

    def get(self, token, path="/orders/7"):
        """Requests an order. The leader fetches an issuer's keys after `apply` has returned, so this waits for them."""

        def decided():
            outcome = self.outcome(send("GET", self.url + path, token=token))
            return not outcome.endswith(" unknown-signing-key") and outcome

        return wait_for("the node has the issuer's keys", decided, seconds=60)

    def order(self, user="alice", client="web"):
        return self.get(self.realm.access_token(client, user))

    def log_in(self, user):
        """Runs `quoratectl login`, and approves it in a browser. Returns its output."""
        admin = tomllib.loads(self.cluster.context.read_text())
        context = self.cluster.context.with_stem(user)
        context.touch(0o600)
        context.write_text("".join(f"{name} = {json.dumps(admin[name])}\n" for name in ("endpoints", "voters", "ca")))
        login = self.cluster.spawn(*self.cluster.quoratectl(context), "login")
        wait_for("a code", lambda: login.poll() is not None or "shows the code" in login.log.read_text())
        if address := re.search(r"open (http\S+)", login.log.read_text()):
            browser = Browser()
            browser.log_in(address[1], user)
            browser.submit(accept="Yes")
        return f"exit {login.wait(SECONDS_MAX)}: {login.log.read_text()}"

    def administers(self, user):
        """Whether the user's context can do what only an admin may."""
        quoratectl = self.cluster.quoratectl(self.cluster.context.with_stem(user))
        return attempt(*quoratectl, "cluster", "join-token").returncode == 0

    def check(self, what, found, expected):
        """`expected` is a value, or a pattern that `found` must contain."""
        if expected.search(found) if isinstance(expected, re.Pattern) else found == expected:
            self.results.passed += 1
            print(f"ok     {what}", flush=True)
        else:
            self.results.fail(what, f"found:    {found!r}\nexpected: {expected!r}")
