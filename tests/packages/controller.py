#!/usr/bin/env python3
"""Runs quorate-controller between a real API server and `quorate dev`, with the rights that the chart gives it.

There is no kubelet, and the CRDs accept any fields: tests/kubernetes has the real ones. A proxy in front of the API
server injects faults. As root:
    tests/packages/controller.py target/debug
"""

import collections
import http.client
import http.server
import json
import os
import pathlib
import signal
import ssl
import subprocess
import sys
import threading
import urllib.parse
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))

from isolation import isolate, run, step, until
from kit.nodes import Cluster, Programs
from kit.processes import fetch

PROGRAMS = pathlib.Path(sys.argv[1]).resolve()
CHART = pathlib.Path(__file__).resolve().parents[2] / "deploy/helm/quorate"
GROUP = "gateway.networking.k8s.io"
# The ports are fixed because the network namespace is this script's own. The programs end with the script.
API_PORT, PROXY_PORT = 6443, 6080
WAIT_SECONDS = 180

Json = Any


def wait(what: str, condition: Any) -> Any:
    return until(what, condition, WAIT_SECONDS)


def start(log: str, *command: Any, **options: Any) -> subprocess.Popen[bytes]:
    with open(f"{log}.log", "ab") as file:
        return subprocess.Popen([str(part) for part in command], stdout=file, stderr=file, **options)


def connect() -> http.client.HTTPSConnection:
    return http.client.HTTPSConnection(
        "127.0.0.1", API_PORT, context=ssl.create_default_context(cafile="apiserver.crt")
    )


def api(method: str, path: str, body: Json = None, kind: str = "application/json") -> Json:
    connection = connect()
    connection.request(method, path, body and json.dumps(body), {"Authorization": "Bearer test", "Content-Type": kind})
    response = connection.getresponse()
    text = response.read()
    connection.close()
    assert response.status < 300, f"{method} {path}: {text!r}"
    return json.loads(text)


def path_of(kind: str, name: str, version: str = "v1") -> str:
    prefix = "/api/v1" if kind in ("Secret", "Service") else f"/apis/{GROUP}/{version}"
    return f"{prefix}/namespaces/default/{kind.lower()}s/{name}"


def put(kind: str, name: str, version: str = "v1", **fields: Json) -> None:
    api_version = "v1" if kind in ("Secret", "Service") else f"{GROUP}/{version}"
    body = {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}
    path = f"{path_of(kind, name, version)}?fieldManager=test&force=true"
    api("PATCH", path, body, "application/apply-patch+yaml")


def define(kind: str, plural: str, version: str = "v1") -> None:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    served = {"name": version, "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    scope = "Cluster" if kind == "GatewayClass" else "Namespaced"
    metadata = {"name": f"{plural}.{GROUP}", "annotations": {"api-approved.kubernetes.io": "unapproved, a test"}}
    spec = {"group": GROUP, "names": {"kind": kind, "plural": plural}, "scope": scope, "versions": [served]}
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    api("POST", definitions, {"metadata": metadata, "spec": spec})
    run("kubectl", "wait", "--for", "condition=Established", "--timeout", "3m", f"crd/{plural}.{GROUP}")


def write_kubeconfig(file: str, cluster: Json, token: str) -> None:
    config = {
        "clusters": [{"name": "t", "cluster": cluster}],
        "users": [{"name": "t", "user": {"token": token}}],
        "contexts": [{"name": "t", "context": {"cluster": "t", "user": "t"}}],
        "current-context": "t",
    }
    pathlib.Path(file).touch(0o600)
    pathlib.Path(file).write_text(json.dumps(config))


def start_api_server() -> None:
    run("openssl", "ecparam", "-genkey", "-name", "prime256v1", "-noout", "-out", "accounts.key")
    pathlib.Path("tokens.csv").write_text("test,admin,1,system:masters\n")
    server = {"server": f"https://127.0.0.1:{API_PORT}", "certificate-authority": "apiserver.crt"}
    write_kubeconfig("config", server, "test")
    os.environ |= {"KUBECONFIG": os.path.abspath("config"), "HOME": os.getcwd()}
    etcd = "http://127.0.0.1:2379"
    start("etcd", "etcd", "--listen-client-urls", etcd, "--advertise-client-urls", etcd)
    flags = f"""--etcd-servers {etcd} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --cert-dir .
        --endpoint-reconciler-type none --token-auth-file tokens.csv --authorization-mode RBAC
        --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer https://localhost
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key"""
    start("kube-apiserver", "kube-apiserver", *flags.split())
    wait("the API server is ready", is_api_server_ready)


def is_api_server_ready() -> bool:
    try:
        connection = connect()
        connection.request("GET", "/readyz", headers={"Authorization": "Bearer test"})
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False


class FaultyProxy(http.server.BaseHTTPRequestHandler):
    """Passes calls to the API server, as the controller's service account."""

    token = ""
    # What happens to lists of HTTPRoutes, and how often it has happened.
    fault = ""
    injected = 0
    # The next watch of this plural stays open and silent.
    silenced = ""
    watches: collections.Counter[str] = collections.Counter()  # noqa: RUF012

    def log_message(self, *_: Any) -> None:
        pass

    def forward(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        plural, is_watch, path = url.path.rsplit("/", 1)[1], "watch=true" in url.query, self.path
        fault = FaultyProxy.fault if plural == "httproutes" and not is_watch else ""
        FaultyProxy.watches[plural] += is_watch
        if is_watch and plural == FaultyProxy.silenced:
            FaultyProxy.silenced = ""
            self.respond(200, b"")
            self.rfile.read()
            return
        if fault == "second page" and "continue=" not in url.query:
            fault, path = "", f"{url.path}?limit=1"
        FaultyProxy.injected += bool(fault)
        if fault and fault != "cut short":
            code = {"forbidden": 403, "unknown path": 404, "second page": 410}[fault]
            self.respond(code, json.dumps({"kind": "Status", "status": "Failure", "code": code}).encode())
            return
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": self.headers.get("Content-Type", "")}
        connection = connect()
        try:
            connection.request(self.command, path, self.rfile.read(int(self.headers.get("Content-Length", 0))), headers)
            response = connection.getresponse()
            self.respond(response.status, response.read()[:-40] if fault else b"")
            while chunk := response.read1():
                self.wfile.write(chunk)
        except (OSError, http.client.HTTPException):
            # The controller has stopped.
            pass
        finally:
            connection.close()

    def respond(self, status: int, start: bytes) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(start)

    do_GET = do_PUT = do_PATCH = do_DELETE = forward


class Controller:
    """One process of the controller."""

    started = 0

    def __init__(self) -> None:
        Controller.started += 1
        self.ops = f"127.0.0.1:{9400 + Controller.started}"
        flags = f"--context operator.toml --namespace default --service quorate --log-level debug --ops-bind {self.ops}"
        environment = os.environ | {"KUBECONFIG": os.path.abspath("proxied")}
        self.process = start("controller", PROGRAMS / "quorate-controller", *flags.split(), env=environment)

    def metric(self, name: str) -> float:
        lines = fetch(self.ops, "/metrics")[1].splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith(f"quorate_controller_{name} "))

    def wait_until_leading(self) -> None:
        wait(
            "the controller leads and is ready", lambda: self.metric("leader") and fetch(self.ops, "/readyz")[0] == 200
        )

    def stop(self) -> None:
        self.process.terminate()
        assert self.process.wait(WAIT_SECONDS) == 0


def control(*arguments: Any, stdin: str = "") -> Json:
    return cluster.json("--yes", "--timeout", f"{WAIT_SECONDS}s", *arguments, stdin=stdin)


def revision() -> int:
    return int(control("cluster", "status")["revision"])


def own(plural: str, part: str = "") -> list[str]:
    return [name for name in control("export").get(plural, {}) if name.startswith("k8s_") and part in name]


def redirect(name: str, status: int = 302) -> None:
    filters = [{"type": "RequestRedirect", "requestRedirect": {"hostname": "example.com", "statusCode": status}}]
    rule = {"matches": [{"path": {"type": "Exact", "value": f"/{name}"}}], "filters": filters}
    put("HTTPRoute", name, spec={"parentRefs": [{"name": "public", "sectionName": "http"}], "rules": [rule]})


def condition(kind: str, name: str, wanted: str = "Programmed", version: str = "v1") -> Json:
    """A condition of the object's current generation. Empty if it has none."""
    found = api("GET", path_of(kind, name, version))
    status = found.get("status", {})
    holders = [status, *(one for one in status.get("parents", []) if one["controllerName"].startswith("quorate"))]
    current = {"type": wanted, "observedGeneration": found["metadata"]["generation"]}.items()
    return next((one for holder in holders for one in holder.get("conditions", []) if current <= one.items()), {})


def programmed(kind: str, name: str, version: str = "v1") -> None:
    wait(f"{name} is Programmed", lambda: condition(kind, name, version=version).get("status") == "True")


def gateway_services() -> list[Json]:
    return list(api("GET", f"{path_of('Service', '')[:-1]}?labelSelector=quorate.dev/gateway")["items"])


def class_finalizers() -> list[str]:
    return list(api("GET", f"/apis/{GROUP}/v1/gatewayclasses/quorate")["metadata"].get("finalizers", []))


def served(path: str) -> set[int]:
    """The statuses with which the nodes respond on the Gateway's port 80."""
    [port] = [one["targetPort"] for one in gateway_services()[0]["spec"]["ports"] if one["port"] == 80]
    return {fetch(f"127.0.0.{node}:{port}", path)[0] for node in (1, 2, 3)}


def put_certificate() -> str:
    """Returns a line of the new private key."""
    flags = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.test -keyout tls.key -out tls.crt"
    run("openssl", "req", "-x509", *flags.split(), "-addext", "subjectAltName=DNS:shop.test", stderr=subprocess.DEVNULL)
    files = {name: pathlib.Path(name).read_text() for name in ("tls.crt", "tls.key")}
    put("Secret", "shop", type="kubernetes.io/tls", stringData=files)
    return files["tls.key"].splitlines()[2]


def install() -> None:
    pathlib.Path("empty.yaml").write_text("consumers: { acme: {} }\n")
    cluster.start_dev("--no-echo", "--config", "empty.yaml", "--data-dir", "dev")
    start_api_server()
    for kind, plural in [("GatewayClass", "gatewayclasses"), ("Gateway", "gateways"), ("HTTPRoute", "httproutes")]:
        define(kind, plural)
    run("helm", "install", "quorate", CHART, "--no-hooks", "--set", "controller.enabled=true")
    FaultyProxy.token = run("kubectl", "create", "token", "quorate-controller").strip()
    proxy = http.server.ThreadingHTTPServer(("127.0.0.1", PROXY_PORT), FaultyProxy)
    proxy.socket.listen(64)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    write_kubeconfig("proxied", {"server": f"http://127.0.0.1:{PROXY_PORT}"}, "unused")
    control("operators", "create", "controller", "--role", "operator", "--out", "operator.toml")


def routes_are_served_once_programmed() -> None:
    tls = {"name": "https", "protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": [{"name": "shop"}]}}
    listeners = [{"name": "http", "protocol": "HTTP", "port": 80}, tls]
    put("Gateway", "public", spec={"gatewayClassName": "quorate", "listeners": listeners})
    put("HTTPRoute", "undecodable", spec={"parentRefs": 7, "rules": json.loads("[" * 200 + "]" * 200)})
    redirect("first")
    redirect("second")
    programmed("Gateway", "public")
    programmed("HTTPRoute", "first")
    assert served("/first") == {302} and own("certificates")
    [service], nodes = gateway_services(), api("GET", path_of("Service", "quorate"))
    assert api("GET", path_of("Gateway", "public"))["status"]["addresses"][0]["value"] == service["spec"]["clusterIP"]
    assert service["spec"]["selector"] == nodes["spec"]["selector"]
    assert "ownerReferences" not in service["metadata"]
    wait("the class is protected", class_finalizers)

    foreign = {"controllerName": "example.com/other", "parentRef": {"name": "other"}, "conditions": []}
    patch = [{"op": "add", "path": "/status/parents/-", "value": foreign}]
    api("PATCH", f"{path_of('HTTPRoute', 'first')}/status", patch, "application/json-patch+json")
    redirect("first", 301)
    programmed("HTTPRoute", "first")
    assert served("/first") == {301} and foreign in api("GET", path_of("HTTPRoute", "first"))["status"]["parents"]


def a_failed_list_prunes_nothing(fault: str) -> None:
    FaultyProxy.fault, FaultyProxy.injected = fault, 0
    controller = Controller()
    wait("the list has failed twice", lambda: FaultyProxy.injected >= 2)
    assert fetch(controller.ops, "/readyz")[0] == 503 and controller.metric('failing{part="watch"}') == 1
    assert controller.metric("apply_seconds_count") == 0 and served("/second") == {302}
    controller.stop()
    FaultyProxy.fault = ""


def drift_is_repaired() -> None:
    control("routes", "delete", *own("routes", "second"))
    api("DELETE", path_of("Service", gateway_services()[0]["metadata"]["name"]))
    wait("the route and the Service are back", lambda: gateway_services() and served("/second") == {302})


def a_renewed_certificate_replaces_its_secret() -> str:
    [before] = control("secrets", "list")
    line = put_certificate()
    wait(
        "only a new secret is left",
        lambda: [one["name"] != before["name"] for one in control("secrets", "list")] == [True],
    )
    return line


def resources_of_another_owner_block_only_their_own_objects() -> None:
    put("Service", "backend", spec={"ports": [{"port": 80}]})
    rule = {
        "matches": [{"path": {"type": "Exact", "value": "/proxied"}}],
        "backendRefs": [{"name": "backend", "port": 80}],
    }
    put("HTTPRoute", "proxied", spec={"parentRefs": [{"name": "public"}], "rules": [rule]})
    programmed("HTTPRoute", "proxied")
    [upstream], [route] = own("upstreams", "backend"), own("routes", "second")
    clashing = control("export")["routes"][route] | {"paths": ["/clash"]}
    routes = {"clashing": clashing, "borrower": {"paths": ["/b"], "upstream": upstream, "authenticate": ["none"]}}
    control("apply", "--file", "-", "--owner", "files", stdin=json.dumps({"routes": routes}))
    api("DELETE", path_of("HTTPRoute", "proxied"))
    redirect("clash", 301)
    redirect("third")
    programmed("HTTPRoute", "third")
    wait(
        "the clash is reported", lambda: "the cluster rejected" in json.dumps(api("GET", path_of("HTTPRoute", "clash")))
    )
    assert condition("HTTPRoute", "clash").get("status") != "True"
    assert served("/third") == served("/clash") == {302} and not own("routes", "proxied")
    # A starved node may be without its lease, and then responds with 503 instead.
    wait("the deleted route is not found", lambda: served("/proxied") == {404})
    assert own("upstreams", "backend")
    control("apply", "--file", "-", "--owner", "files", "--prune", stdin="{}")
    wait("the upstream is deleted", lambda: not own("upstreams", "backend"))


def a_rejection_ends_when_another_object_is_repaired() -> None:
    """A clash rejects the route while it is on the port 80, and the Gateway then narrows that listener's hosts."""
    [route] = own("routes", "third")
    clashing = control("export")["routes"][route] | {"paths": ["/repaired"]}
    control("apply", "--file", "-", "--owner", "files", stdin=json.dumps({"routes": {"clashing": clashing}}))
    redirect("repaired", 301)
    wait("it is rejected", lambda: "the cluster rejected" in json.dumps(api("GET", path_of("HTTPRoute", "repaired"))))
    spec = api("GET", path_of("Gateway", "public"))["spec"]
    listeners = [one | {"hostname": "only.test"} if one["name"] == "http" else one for one in spec["listeners"]]
    put("Gateway", "public", spec=spec | {"listeners": listeners})
    # The round that applies the Gateway's change must also offer the route again.
    wait("the listener is narrowed", lambda: "only.test" in json.dumps(control("export")["routes"]))
    routes = control("export")["routes"]
    assert any("redirect" in routes[name] for name in own("routes", "repaired")), routes
    control("apply", "--file", "-", "--owner", "files", "--prune", stdin="{}")
    api("DELETE", path_of("HTTPRoute", "repaired"))
    put("Gateway", "public", spec=spec)
    wait("the listener has all hosts", lambda: served("/third") == {302})


def a_silent_node_keeps_a_route_pending() -> None:
    leader = control("cluster", "status")["leader"]
    node = next(node for node in json.loads(pathlib.Path("ready.json").read_text())["nodes"] if node["id"] != leader)
    os.kill(node["pid"], signal.SIGSTOP)
    redirect("fourth")
    found = wait("the route has a status", lambda: condition("HTTPRoute", "fourth"))
    assert (found["status"], found["reason"]) == ("False", "Pending"), found
    assert condition("HTTPRoute", "first")["status"] == "True"
    os.kill(node["pid"], signal.SIGCONT)
    programmed("HTTPRoute", "fourth")
    assert served("/fourth") == {302}


def a_later_crd_of_another_version_is_watched() -> None:
    define("GRPCRoute", "grpcroutes", "v1alpha2")
    rule = {"matches": [{"method": {"service": "a.B"}}], "backendRefs": [{"name": "backend", "port": 80}]}
    spec = {"parentRefs": [{"name": "public"}], "hostnames": ["grpc.test"], "rules": [rule]}
    put("GRPCRoute", "calls", "v1alpha2", spec=spec)
    wait("the route has a status", lambda: condition("GRPCRoute", "calls", "Accepted", "v1alpha2"))


def main() -> None:
    install()
    keys = [put_certificate()]
    controller = Controller()
    step("routes are served once they are Programmed")
    routes_are_served_once_programmed()
    controller.stop()
    before = revision()
    for fault in ("forbidden", "unknown path", "cut short", "second page"):
        step(f"a failed list prunes nothing: {fault}")
        a_failed_list_prunes_nothing(fault)

    step("a restart writes nothing")
    FaultyProxy.silenced = "namespaces"
    FaultyProxy.watches.clear()
    controller = Controller()
    controller.wait_until_leading()
    assert (revision(), controller.metric("writes_total")) == (before, 0)
    step("a renewed certificate replaces its secret")
    keys.append(a_renewed_certificate_replaces_its_secret())
    for scenario in (
        drift_is_repaired,
        resources_of_another_owner_block_only_their_own_objects,
        a_rejection_ends_when_another_object_is_repaired,
        a_silent_node_keeps_a_route_pending,
        a_later_crd_of_another_version_is_watched,
    ):
        step(scenario.__name__.replace("_", " "))
        scenario()
    step("a silent watch is replaced")
    wait("there is a second watch", lambda: FaultyProxy.watches["namespaces"] > 1)

    step("the standby takes over, and removes a deleted Gateway")
    standby = Controller()
    wait("the standby is ready", lambda: fetch(standby.ops, "/readyz")[0] == 200)
    assert standby.metric("leader") == standby.metric("apply_seconds_count") == 0
    controller.stop()
    api("DELETE", path_of("Gateway", "public"))
    standby.wait_until_leading()
    wait("nothing is left", lambda: not (gateway_services() or own("routes") or control("secrets", "list")))
    wait("the class can be deleted", lambda: not class_finalizers())
    assert "acme" in control("export")["consumers"]
    log = pathlib.Path("controller.log").read_text()
    assert not any(key in log for key in keys) and all(json.loads(line) for line in log.splitlines())


if __name__ == "__main__":
    work = isolate()
    # A busy disk would delay every write of etcd and of the nodes.
    run("mount", "-t", "tmpfs", "tmpfs", work)
    os.chdir(work)
    cluster = Cluster(Programs.of(PROGRAMS), folder=work, seconds_max=WAIT_SECONDS)
    cluster.environment["HOME"] = str(work)
    try:
        main()
    except BaseException:
        for log in pathlib.Path().glob("controller.log"):
            print(*log.read_text().splitlines()[-40:], sep="\n")
        raise
