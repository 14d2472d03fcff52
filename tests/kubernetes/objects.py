"""Short notations for the Kubernetes objects of the Gateway API tests. Nothing here reaches a cluster."""

import base64
import pathlib
import subprocess
import tempfile
from typing import Any

Object = dict[str, Any]

GROUP = "gateway.networking.k8s.io"
CLASS = "quorate"
# The namespace of every object whose name has no `NAMESPACE/` in front.
HOME = "shop"
ECHO_IMAGE = "registry.example.com/echo-backend"
READY = "[ ! -e /tmp/unready ] && wget -q -O /dev/null http://127.0.0.1:8001"
VERSIONS = {
    "Deployment": "apps/v1",
    "RouteGuard": "quorate.dev/v1alpha1",
    "EndpointSlice": "discovery.k8s.io/v1",
    **dict.fromkeys(["GatewayClass", "Gateway", "HTTPRoute", "GRPCRoute", "ReferenceGrant"], f"{GROUP}/v1"),
}


def given(**fields: Any) -> Object:
    return {name: value for name, value in fields.items() if value is not None}


def reference(name: str) -> Object:
    namespace, _, name = name.rpartition("/")
    return given(name=name, namespace=namespace or None)


def named(kind: str, name: str, labels: Object | None = None, **fields: Any) -> Object:
    scope = {} if kind in ("Namespace", "GatewayClass") else {"namespace": HOME}
    metadata = scope | reference(name) | given(labels=labels)
    return {"apiVersion": VERSIONS.get(kind, "v1"), "kind": kind, "metadata": metadata, **fields}


def gateway(name: str, *listeners: Object, **spec: Any) -> Object:
    return named("Gateway", name, spec={"gatewayClassName": CLASS, "listeners": listeners or [listener()], **spec})


def listener(
    name: str = "web",
    host: str | None = None,
    *,
    tls: str | Object | None = None,
    admits: str | Object = "Same",
    kinds: list[str] | None = None,
    **fields: Any,
) -> Object:
    """`tls` refers to a Secret. `admits` is `Same`, `All`, or the labels of namespaces."""
    selector = {"from": "Selector", "selector": {"matchLabels": admits}}
    allowed = given(
        namespaces={"from": admits} if isinstance(admits, str) else selector,
        kinds=kinds and [{"kind": kind} for kind in kinds],
    )
    protocol: Object = {"protocol": "HTTP", "port": 80}
    if tls:
        certificates = [reference(tls) if isinstance(tls, str) else tls]
        protocol = {"protocol": "HTTPS", "port": 443, "tls": {"certificateRefs": certificates}}
    return given(name=name, hostname=host, allowedRoutes=allowed) | protocol | fields


def route(name: str, parents: str, *rules: Object, hosts: str = "", kind: str = "HTTPRoute") -> Object:
    """Each word of `parents` is `[NAMESPACE/]GATEWAY[#LISTENER][:PORT]`."""

    def parent(word: str) -> Object:
        word, _, port = word.partition(":")
        word, _, section = word.partition("#")
        return reference(word) | given(sectionName=section or None, port=int(port) if port else None)

    references = [parent(word) for word in parents.split()]
    return named(kind, name, spec=given(parentRefs=references, hostnames=hosts.split() or None, rules=rules))


def rule(backends: str | None, *matches: str, **fields: Any) -> Object:
    """Each word of `backends` is `[NAMESPACE/]SERVICE[:PORT][*WEIGHT]`."""
    references = None if backends is None else [backend(word) for word in backends.split()]
    return given(backendRefs=references, matches=[match(text) for text in matches] or None) | fields


def backend(word: str) -> Object:
    word, _, weight = word.partition("*")
    word, _, port = word.partition(":")
    return reference(word) | given(port=int(port or 80), weight=int(weight) if weight else None)


def match(text: str) -> Object:
    """The words are `/prefix`, `=/exact`, `METHOD`, `header:value`, `?parameter=value` and `@grpc.Service/Method`."""
    found: Object = {}
    for word in text.split():
        if word[0] in "/=":
            found["path"] = {"type": "Exact" if word[0] == "=" else "PathPrefix", "value": word.lstrip("=")}
        elif word[0] == "@":
            found["method"] = dict(zip(["service", "method"], word[1:].split("/")))
        elif word[0] == "?":
            found.setdefault("queryParams", []).append(dict(zip(["name", "value"], word[1:].split("="))))
        elif ":" in word:
            found.setdefault("headers", []).extend(pairs(word))
        else:
            found["method"] = word
    return found


def pairs(text: str) -> list[Object]:
    return [dict(zip(["name", "value"], word.split(":"))) for word in text.split()]


def step(kind: str, /, **fields: Any) -> Object:
    """A filter. Its settings are in a field that is named after its type."""
    return {"type": kind, "urlRewrite" if kind == "URLRewrite" else kind[0].lower() + kind[1:]: fields}


def edit_headers(side: str, put: str = "", add: str = "", remove: str = "") -> Object:
    changes = given(set=pairs(put) or None, add=pairs(add) or None, remove=remove.split() or None)
    return step(f"{side}HeaderModifier", **changes)


def grant(name: str, source: str, target: str, only: str | None = None) -> Object:
    """Lets objects of the kind `source` in HOME refer to those of the kind `target`, or to `only` one of them."""
    groups = ("quorate.dev", "quorate.dev") if source == "RouteGuard" else (GROUP, "")
    spec = {
        "from": [{"group": groups[0], "kind": source, "namespace": HOME}],
        "to": [given(group=groups[1], kind=target, name=only)],
    }
    return named("ReferenceGrant", name, spec=spec)


def guard(name: str, **spec: Any) -> Object:
    return named("RouteGuard", name, spec={"policies": ["permit(principal, action, resource);"]} | spec)


def guarded(backends: str, *matches: str, by: str) -> Object:
    extension = step("ExtensionRef", group="quorate.dev", kind="RouteGuard", name=by)
    return rule(backends, *matches, filters=[extension])


def tls_secret(name: str, *hosts: str) -> Object:
    with tempfile.TemporaryDirectory() as folder:
        command = "openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=test -keyout tls.key -out tls.crt"
        names = "subjectAltName=" + (",".join(f"DNS:{host}" for host in hosts) or "URI:urn:test")
        subprocess.run([*command.split(), "-addext", names], cwd=folder, check=True, capture_output=True)
        data = {file.name: base64.b64encode(file.read_bytes()).decode() for file in pathlib.Path(folder).iterdir()}
    return named("Secret", name, type="kubernetes.io/tls", data=data)


def echo(name: str, *backends: str, replicas: int = 1) -> list[Object]:
    """A Deployment, and a Service for each backend. A pod is unready while it has the file /tmp/unready."""
    ports = dict(zip(backends, range(8001, 9000)))
    namespace, labels = name.split("/")[0], {"echo": name.split("/")[1]}
    container = {
        "name": "echo",
        "image": ECHO_IMAGE,
        "command": ["echo-backend", *(f"{backend}={port}" for backend, port in ports.items())],
        "readinessProbe": {"exec": {"command": ["sh", "-c", READY]}, "periodSeconds": 2, "timeoutSeconds": 5},
        # Nodes send requests to a pod for a moment after its deletion.
        "lifecycle": {"preStop": {"exec": {"command": ["sleep", "5"]}}},
    }
    template = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    found = [named("Deployment", name, spec=spec)]
    for service, target in ports.items():
        exposed = [{"name": f"p{port}", "port": port, "targetPort": target} for port in (80, 81)]
        found.append(named("Service", f"{namespace}/{service}", spec={"selector": labels, "ports": exposed}))
    return found
