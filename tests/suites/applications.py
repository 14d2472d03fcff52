#!/usr/bin/env python3
"""Real applications and their own clients, behind a route with a credential and a quota. All on loopback.

    tests/suites/applications.py FOLDER_WITH_QUORATE [NAME...]

It needs Debian, micromamba, Node.js 26, git, curl and openssl. It installs the applications into QUORATE_APPLICATIONS,
by default ~/.cache/quorate-applications. Only a missing skopeo is installed system-wide, which needs root.
"""

import functools
import hashlib
import io
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import traceback
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from kit import processes
from kit.nodes import Cluster, Programs

TOOLS = Path(os.environ.get("QUORATE_APPLICATIONS", Path.home() / ".cache/quorate-applications")).resolve()
CONDA = {"weed": "seaweedfs=4.18", "etcd": "etcd=3.4", "rclone": "rclone=1.73", "gitea": "gitea=1.25"}
NPM = {"verdaccio": "6.8.0", "socket.io": "4.8.4", "socket.io-client": "4.8.4"}
PATH = ":".join([os.environ["PATH"], f"{TOOLS}/node/node_modules/.bin", f"{TOOLS}/debian/usr/bin"])
SECONDS_MAX = 300
USER, PASSWORD = "tester", "only-for-this-test-7"
ANY_PATH = ["encoded-slash", "semicolon", "empty-segment", "encoded-backslash", "encoded-percent"]
FILE_NAMES = ["plain", "q3 + q4; final", "größe#1?.txt", "C:\\temp\\log", "saved%20page.html", "5%", "me@home,2"]

wait_for = functools.partial(processes.wait_for, seconds=SECONDS_MAX)


def install():
    """Installs what is missing, and continues in the Python environment that has boto3."""
    TOOLS.mkdir(parents=True, exist_ok=True)

    def call(*command):
        subprocess.run(command, check=True, cwd=TOOLS)

    if not all((TOOLS / "conda/bin" / program).exists() for program in CONDA):
        call("micromamba", "create", "-qy", "-p", TOOLS / "conda", "-c", "conda-forge", *CONDA.values())
    if not all((TOOLS / "node/node_modules" / package).exists() for package in NPM):
        call("npm", "install", "--no-audit", "--prefix", "node", *map("@".join, NPM.items()))
    if not (TOOLS / "debian").exists():
        # Installing this package would start a registry.
        call("sh", "-c", "apt-get download docker-registry && dpkg -x docker-registry_*.deb debian")
    if not shutil.which("skopeo"):
        call("apt-get", "install", "-qy", "--no-install-recommends", "skopeo")
    python = TOOLS / "venv/bin/python"
    if not list(TOOLS.glob("venv/lib/*/site-packages/boto3")):
        call(sys.executable, "-m", "venv", "venv")
        call(python, "-m", "pip", "install", "-q", "boto3~=1.45")
    if Path(sys.prefix) != TOOLS / "venv":
        os.execv(python, [python, *sys.argv])


def expect(found, expected):
    assert found == expected, f"{found!r:.500} instead of {expected!r:.500}"


class Site(Cluster):
    """One workload's folder, processes and gateway."""

    def open(self):
        self.environment = {"PATH": f"{TOOLS}/conda/bin:{PATH}", "HOME": str(self.folder), "LANG": "C.UTF-8"}
        self.environment["NODE_PATH"] = f"{TOOLS}/node/node_modules"
        self.certificate("clients", "clients")
        signed = ["-CA", "clients.pem", "-CAkey", "clients.key", "-addext", "basicConstraints=CA:FALSE"]
        self.certificate("client", USER, *signed)
        self.write("first.json", {"consumers": {USER: {"certificates": [f"cn:{USER}"]}}})
        options = ["--nodes=1", "--no-echo", "--config=first.json", f"--client-ca={self.folder}/clients.pem"]
        facts = self.start_dev(*options)
        self.key, self.ca = facts["api_key"], facts["ca"]
        self.address = facts["nodes"][0]["gateway_tls"]
        self.url = f"https://{self.address}"

    def route(self, upstream, prefix="", **fields):
        route = {"paths": [prefix + "/{*rest}"], "upstream": "app", "policies": "off", "limits": ["calls"]}
        resources = {"upstreams": {"app": upstream}, "routes": {"app": route | fields}}
        resources["limits"] = {"calls": {"quota": "100000/month", "per": "consumer"}}
        resources["defaults"] = {"allowance_wait": "10s"}
        self.apply(resources)
        if "basic" in fields.get("authenticate", []):
            self.ctl("keys", "create", "--consumer", USER, "--basic-user", USER, "--password-stdin", stdin=PASSWORD)
        expect(json.loads(self.curl(f"{self.url}{prefix}/x"))["type"], "unauthenticated")

    def curl(self, *arguments):
        return self.run("curl", "-sS", "--cacert", self.ca, *arguments).stdout

    def certificate(self, file, name, *options):
        files = ["-keyout", f"{file}.key", "-out", f"{file}.pem"]
        self.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}", *files, *options)
        return (self.folder / f"{file}.pem").read_text()


def targets(*ports, scheme="http"):
    return {"targets": [f"{scheme}://127.0.0.1:{port}" for port in ports]}


def seaweedfs(site):
    """boto3 signs each path and header, so any change on the way fails."""
    import boto3
    from botocore.config import Config

    listeners = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
    flags = {name: site.port() for name in listeners}
    identity = {"name": USER, "credentials": [{"accessKey": USER, "secretKey": PASSWORD}], "actions": ["Admin"]}
    flags |= {"s3.config": site.write("users.json", {"identities": [identity]}), "s3.port.iceberg": 0, "dir": "."}
    flags |= {"ip": "127.0.0.1", "ip.bind": "127.0.0.1", "master.telemetry": "false", "volume.max": 30}
    flags |= {"master.volumeSizeLimitMB": 100, "s3.localSocket": "s3.sock", "filer.localSocket": "filer.sock"}
    site.serve("weed", "-logdir=.", "server", "-s3", *(f"-{k}={v}" for k, v in flags.items()), port=flags["s3.port"])
    site.route(targets(flags["s3.port"]), allow_in_path=ANY_PATH, forward_key=True)

    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    config = Config(retries={"max_attempts": 0}, proxies={}, request_checksum_calculation="when_required")
    session = boto3.Session(USER, PASSWORD, region_name="us-east-1")
    s3 = session.client("s3", endpoint_url=site.url, verify=site.ca, config=config)
    s3.meta.events.register("before-sign.s3", lambda request, **_: request.headers.add_header("X-Api-Key", site.key))
    s3.create_bucket(Bucket="store")
    for key in [*FILE_NAMES, "year//month", "url=a%2Fb"]:
        s3.put_object(Bucket="store", Key=key, Body=key.encode())
        expect(s3.get_object(Bucket="store", Key=key)["Body"].read().decode(), key)
        s3.delete_object(Bucket="store", Key=key)
    content = os.urandom(17 << 20)
    s3.upload_fileobj(io.BytesIO(content), "store", "parts/whole")
    across_parts = s3.get_object(Bucket="store", Key="parts/whole", Range="bytes=8000000-8999999")
    expect(across_parts["Body"].read(), content[8_000_000:9_000_000])
    expect([one["Size"] for one in s3.list_objects_v2(Bucket="store", Prefix="parts/")["Contents"]], [len(content)])


def gitea(site):
    """git, the API and a browser's login, behind a prefix that Gitea does not know."""
    port, owner = site.port(), {"user": "nobody"} if os.geteuid() == 0 else {}
    settings = f"[server]\nHTTP_ADDR=127.0.0.1\nHTTP_PORT={port}\nDISABLE_SSH=true\n[database]\nDB_TYPE=sqlite3\n"
    settings += "SQLITE_TIMEOUT=30000\n[security]\nINSTALL_LOCK=true\n[cron.update_checker]\nENABLED=false\n"
    file = site.write("forge/app.ini", settings + "[oauth2]\nENABLED=false\n")
    # Gitea refuses to run as root, and another user may be unable to reach the tools.
    program = [shutil.copy(TOOLS / "conda/bin/gitea", site.folder), "--work-path", file.parent, "--config", file]
    site.environment["PATH"] = PATH
    if owner:
        site.run("chown", "nobody", ".", file.parent, file)
    site.run(*program, "migrate", **owner)
    user = [f"--username={USER}", f"--password={PASSWORD}", "--email=t@example.com", "--must-change-password=false"]
    site.run(*program, "admin", "user", "create", *user, **owner)
    site.serve(*program, "web", port=port, **owner)
    rewrite = {"path": "/{rest}", "cookies": True}
    site.route(targets(port), "/code", rewrite=rewrite, method_override=True, allow_in_path=["encoded-slash"])
    base, key = f"{site.url}/code", f"X-Api-Key: {site.key}"

    def api(path, *options):
        return json.loads(site.curl("-H", key, "-u", f"{USER}:{PASSWORD}", *options, f"{base}/api/v1/{path}"))

    expect(api("user/repos", "--json", '{"name":"notes","private":true}')["name"], "notes")
    patch = ["-H", "X-HTTP-Method-Override: PATCH", "--json", '{"description":"changed"}']
    expect(api(f"repos/{USER}/notes", *patch)["description"], "changed")

    site.write(".gitconfig", f"[http]\nextraHeader={key}\nsslCAInfo={site.ca}\n[user]\nname=t\nemail=t@example.com\n")
    remote = f"https://{USER}:{PASSWORD}@{site.address}/code/{USER}/notes"
    # Above 1 MiB, git sends its pack in chunks.
    content = site.write("mine/blob", os.urandom(5 << 20)).read_bytes()
    for command in ("init -b fix/one", "add .", "commit -m first", f"push {remote} fix/one"):
        site.run("git", *command.split(), inside="mine")
    site.run("git", "clone", "-b", "fix/one", remote, "theirs")
    expect((site.folder / "theirs/blob").read_bytes(), content)
    wait_for("Gitea to process the push", lambda: not api(f"repos/{USER}/notes")["empty"])
    expect(api(f"repos/{USER}/notes/branches/fix%2Fone")["name"], "fix/one")

    def visit(path, *options):
        browser = ["-H", key, "-L", "-b", "jar", "-c", "jar", "-o", "page", "-w", "%{http_code} %{url_effective}"]
        return site.curl(*browser, *options, base + path)

    expect(visit("/user/settings"), f"200 {base}/user/login")
    expect(visit("/user/login", "-d", f"user_name={USER}&password={PASSWORD}"), f"200 {base}/user/settings")
    expect(set(re.findall(r"\t(/\S*)\t", (site.folder / "jar").read_text())), {"/code"})


def registry(site):
    """skopeo pushes to one replica, and pulls while a second replica has none of the data."""
    ports = [site.port(), site.port()]
    for port in ports:
        storage = {"filesystem": {"rootdirectory": f"{site.folder}/data{port}"}}
        settings = {"version": "0.1", "http": {"addr": f"127.0.0.1:{port}"}, "storage": storage}
        site.serve("docker-registry", "serve", site.write(f"{port}.yml", settings), port=port)
    site.route(targets(ports[0]), authenticate=["basic"])
    site.write("trust/ca.crt", Path(site.ca).read_text())
    with tarfile.open(site.folder / "layer.tar.gz", "w:gz", compresslevel=1) as layer:
        layer.add(site.write("blob", os.urandom(6 << 20)), "blob")
    digest = hashlib.sha256((site.folder / "layer.tar.gz").read_bytes()).hexdigest()
    image, copy = f"docker://{site.address}/team/tool:1", ["skopeo", "--insecure-policy", "copy", "--authfile=auth"]
    site.run("skopeo", "login", "--authfile=auth", "--cert-dir=trust", "-u", USER, "-p", PASSWORD, site.address)
    site.run(*copy, "--dest-cert-dir=trust", "tarball:layer.tar.gz", image)
    both = targets(*ports) | {"retry_on": [404], "balance": "round-robin"}
    site.apply({"upstreams": {"app": both}})
    for number in range(3):
        site.run(*copy, "--src-cert-dir=trust", image, f"dir:pulled{number}")
        expect(hashlib.sha256((site.folder / f"pulled{number}" / digest).read_bytes()).hexdigest(), digest)


def verdaccio(site):
    """npm has a token of its own in Authorization, so a client certificate identifies it."""
    port, rights = site.port(), {"access": USER, "publish": USER}
    settings = {"storage": "packages", "auth": {"htpasswd": {"file": "passwords"}}, "packages": {"**": rights}}
    site.serve("verdaccio", "--listen", f"127.0.0.1:{port}", "--config", site.write("npm.yaml", settings), port=port)
    site.route(targets(port), authenticate=["client_certificate"], allow_in_path=["encoded-slash"])
    sign_up = ["-X", "PUT", "--json", json.dumps({"name": USER, "password": PASSWORD})]
    user = site.curl(
        "--cert", "client.pem", "--key", "client.key", *sign_up, f"{site.url}/-/user/org.couchdb.user:{USER}"
    )
    login = {"_authToken": json.loads(user)["token"], "certfile": "~/client.pem", "keyfile": "~/client.key"}
    lines = [f"//{site.address}/:{name}={value}".replace("~", str(site.folder)) for name, value in login.items()]
    lines += [f"registry={site.url}", f"cafile={site.ca}", "audit=false", "update-notifier=false", "fetch-retries=0"]
    site.write(".npmrc", "\n".join(lines))
    for version in ("1.0.0", "2.0.0"):
        site.write("library/package.json", {"name": "@local/library", "version": version})
        site.run("npm", "publish", inside="library")
    site.run("npm", "dist-tag", "add", "@local/library@1.0.0", "stable")
    site.write("program/package.json", {"dependencies": {"@local/library": "stable"}})
    site.run("npm", "install", "--cache=empty", inside="program")
    got = json.loads((site.folder / "program/package-lock.json").read_text())["packages"]["node_modules/@local/library"]
    expect((got["version"], got["resolved"].startswith(site.url)), ("1.0.0", True))


def etcd(site):
    """etcdctl makes unary and streaming gRPC calls. A watch outlasts a change of its route."""
    port, peer = site.port(), f"http://127.0.0.1:{site.port()}"
    urls = [f"--{kind}-client-urls=http://127.0.0.1:{port}" for kind in ("listen", "advertise")]
    urls += [f"--{kind}-peer-urls={peer}" for kind in ("listen", "initial-advertise")]
    site.serve("etcd", "--name=only", f"--initial-cluster=only={peer}", *urls, port=port)
    upstream = targets(port) | {"protocol": "http2"}
    site.route(upstream, authenticate=["client_certificate"])
    client = ["etcdctl", "--endpoints", site.url, "--cacert", site.ca, "--cert", "client.pem", "--key", "client.key"]
    client += ["--dial-timeout=30s", "--command-timeout=30s"]
    site.run(*client, "put", "job", "queued")
    watched = site.spawn(*client, "watch", "--rev=1", "job").log
    wait_for("the first event", lambda: "queued" in watched.read_text())
    site.route(upstream, authenticate=["client_certificate"], response_timeout="40s")
    for outcome in ("SUCCESS", "FAILURE"):
        ran = site.run(*client, "txn", stdin='value("job") = "queued"\n\nput job taken\n\n\n')
        expect(ran.stdout.split()[0], outcome)
    wait_for("the second event", lambda: "taken" in watched.read_text())
    lease = site.run(*client, "lease", "grant", 600).stdout.split()[1]
    assert "TTL(600)" in site.run(*client, "lease", "keep-alive", "--once", lease).stdout
    site.run(*client, "snapshot", "save", "copy.db")
    expect(json.loads(site.run("etcdctl", "snapshot", "status", "-w", "json", "copy.db").stdout)["revision"], 3)


def webdav(site):
    """rclone synchronizes with its own server, which has a password and openssl's default certificate."""
    port, trust = site.port(), {"ca": site.certificate("dav", "dav.internal"), "server_name": "dav.internal"}
    site.write("served/stale", "to be deleted")
    options = [f"--addr=127.0.0.1:{port}", "--cert=dav.pem", "--key=dav.key", f"--user={USER}", f"--pass={PASSWORD}"]
    site.serve("rclone", "serve", "webdav", "served", *options, port=port)
    site.route(targets(port, scheme="https") | trust, authenticate=["basic"], forward_key=True, allow_in_path=ANY_PATH)
    site.run("rclone", "config", "create", "dav", "webdav", f"url={site.url}", f"user={USER}", f"pass={PASSWORD}")
    for name in FILE_NAMES:
        site.write(f"mine/old/{name}", name)
    for command in ("sync mine dav:", "move dav:old dav:new", "sync dav: back"):
        site.run("rclone", "--ca-cert", site.ca, "--retries=1", "--low-level-retries=1", *command.split())
    expect(os.listdir(site.folder / "back"), ["new"])
    site.run("diff", "-r", "mine/old", "back/new")


SOCKET_SERVER = """
const port = process.argv[1], server = require("http").createServer().listen(port, "127.0.0.1");
require("socket.io")(server, { cookie: true }).on("connection", peer => peer.on("where", reply => reply(port)));
"""
SOCKET_CLIENTS = """
const [, url, ca, key] = process.argv;
const options = { ca: require("fs").readFileSync(ca), extraHeaders: { "X-Api-Key": key }, withCredentials: true };
(async () => {
  for (let number = 0; number < 24; number++) {
    const upgrade = number % 2 == 0;
    const socket = require("socket.io-client")(url, { ...options, upgrade, forceNew: true, reconnection: false });
    if (upgrade) await new Promise(done => socket.io.engine.once("upgrade", done));
    for (let call = 0; call < 3; call++) console.log(await socket.timeout(30000).emitWithAck("where"));
    socket.close();
  }
  process.exit();
})();
"""


def socket_io(site):
    """Two servers keep their sessions in memory. A client polls, or upgrades its session to a WebSocket."""
    ports = [site.port(), site.port()]
    for port in ports:
        site.serve("node", "-e", SOCKET_SERVER, port, port=port)
    site.route(targets(*ports) | {"balance": "hash:cookie:io"})
    replies = site.run("node", "-e", SOCKET_CLIENTS, site.url, site.ca, site.key).stdout.split()
    expect((len(replies), set(map(int, replies))), (72, set(ports)))


def passes(workload, programs):
    with Site(Programs.of(programs), seconds_max=SECONDS_MAX) as site:
        site.open()
        try:
            workload(site)
            usage = ["-o", "json", "limits", "usage", "calls", "--subject", USER]
            wait_for("the quota's count", lambda: re.search(r'"used": ?[1-9]', site.ctl(*usage).stdout))
        except Exception:  # noqa: BLE001 (the other workloads still run)
            traceback.print_exc()
            print(site.ctl("requests", "list").stdout, f"FAILED {workload.__name__}", sep="\n", flush=True)
            return False
    print(f"ok     {workload.__name__}", flush=True)
    return True


def main():
    workloads = {one.__name__: one for one in (seaweedfs, gitea, registry, verdaccio, etcd, webdav, socket_io)}
    if len(sys.argv) < 2 or not set(sys.argv[2:]) <= set(workloads):
        sys.exit(f"{__doc__}\nNames: {' '.join(workloads)}")
    install()
    results = [passes(workloads[name], Path(sys.argv[1]).resolve()) for name in sys.argv[2:] or workloads]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
