#!/usr/bin/env python3
"""Types docs/recipes.md on the cluster that it starts. Small servers stand for the services behind the gateway. As root, for names and ports of its own:
    tests/packages/recipes.py target/debug
"""
import base64, http.server, json, os, pathlib, subprocess, sys, threading, time

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

from isolation import isolate, run, step, until
from kit.nodes import Cluster, Programs
from sessions import PATIENT, Shell, follow, typed

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
PROGRAMS = pathlib.Path(sys.argv[1]).resolve()
SERVICES = ["orders", "shop1", "shop2", "crm", "tickets", "llm", "reports", "id", "search"]
# What more than a name is answered.
ANSWERS = {
    "crm": {"name": "Ann", "note": "prefers ann@example.com", "card": "4111111111111111"},
    "llm": {"usage": {"total_tokens": 250}},
}


class Service(http.server.BaseHTTPRequestHandler):
    """All services: which one is asked, the address tells."""

    protocol_version = "HTTP/1.1"
    # The provider's keys. It is down while there are none.
    keys = None

    def do_GET(self):
        name = SERVICES[int(self.connection.getsockname()[0].split(".")[-1]) - 10]
        status, kind, body = 200, "application/json", json.dumps(ANSWERS.get(name), separators=(",", ":"))
        if name == "id":
            keys = Service.keys
            status, body = (200, json.dumps(keys)) if keys else (503, "")
        elif name not in ANSWERS:
            kind, body = "text/plain", f"{name}.internal\n"
        if name == "search":
            time.sleep(3)
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    do_POST = do_PUT = do_GET

    def log_message(self, *_):
        pass


def encoded(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def identity_provider(work):
    """Makes the provider's key, and a token of Alice's."""
    run("openssl", "genrsa", "-out", work / "id.key", "2048", stderr=subprocess.DEVNULL)
    modulus = bytes.fromhex(run("openssl", "rsa", "-in", work / "id.key", "-noout", "-modulus").strip().split("=")[1])
    Service.keys = {"keys": [{"kty": "RSA", "kid": "1", "use": "sig", "alg": "RS256", "n": encoded(modulus), "e": "AQAB"}]}
    now = int(time.time())
    parts = {"alg": "RS256", "kid": "1"}, {"iss": "https://id.example.com", "sub": "alice", "aud": "orders", "iat": now, "exp": now + 3600}
    text = ".".join(encoded(json.dumps(part).encode()) for part in parts)
    signed = subprocess.run(["openssl", "dgst", "-sha256", "-sign", work / "id.key"], input=text.encode(), check=True, stdout=subprocess.PIPE)
    return f"{text}.{encoded(signed.stdout)}"


work = isolate()
names = "".join(f"127.0.0.{10 + number} {name}.internal\n" for number, name in enumerate(SERVICES))
(work / "hosts").write_text("127.0.0.1 localhost\n" + names)
run("mount", "--bind", work / "hosts", "/etc/hosts")
token = identity_provider(work)
server = http.server.ThreadingHTTPServer(("0.0.0.0", 80), Service)
threading.Thread(target=server.serve_forever, daemon=True).start()

environment = {"PATH": f"{PROGRAMS}:{os.environ['PATH']}", "HOME": str(work), "token": token}
shells = {"": [Shell("bash", cwd=work, env=environment)]}
page = REPOSITORY / "docs/recipes.md"
commands = typed(page)
start = next(number for number, one in enumerate(commands) if one.command.startswith("quorate dev "))
tokens = next(number for number, one in enumerate(commands) if one.command == "quoratectl apply -f tokens.yaml") + 1
follow(page, commands[:start], shells)
cluster = Cluster(Programs.of(PROGRAMS), folder=work, seconds_max=60)
cluster.environment = environment
cluster.start_dev(*commands[start].command.removeprefix("quorate dev ").split())
step("the cluster is there")
try:
    follow(page, commands[start + 1 : start + 2], shells)
    assert shells[""][0](PATIENT)[0] == 0
    follow(page, commands[start + 2 : tokens], shells)
    step("the last recipe is left")
    until("the leader has fetched the provider's keys", lambda: shells[""][0](commands[tokens].command)[1].strip() == "200")
    # The outage starts only now: a leader may fetch the keys and lose its leadership before it has stored them.
    Service.keys = None
    follow(page, commands[tokens:], shells)
except BaseException:
    print(cluster.dev.log.read_text()[-3000:])
    raise
step("all is well")
# The cluster ends with the process namespace.
os._exit(0)
