"""What a case of the Gateway API tests works with: the list of cases, the API server, and checks of status."""

import collections
import contextlib
import dataclasses
import functools
import http.client
import json
import os
import ssl
import time
from collections.abc import Callable
from typing import Any

import kube
import traffic
from objects import Object, gateway, route

CONTROLLER = "quorate.dev/gateway-controller"
# Only a broken product reaches this deadline, in seconds.
PATIENCE = float(os.environ.get("QUORATE_PATIENCE", "90"))
SOUND = "Accepted=True/Accepted ResolvedRefs=True/ResolvedRefs Programmed=True/Programmed"
Check = Callable[["Trial"], None]


@dataclasses.dataclass
class Case:
    name: str
    run: Check


CASES: list[Case] = []


def case(run: Check) -> Check:
    """Adds a case as FILE/NAME."""
    CASES.append(Case(f"{run.__module__}/{run.__name__}", run))
    return run


def eventually[T](check: Callable[[], T], seconds: float = PATIENCE, pause: float = 0.2) -> T:
    """Repeats a check until it raises no AssertionError."""
    end = time.monotonic() + seconds
    while True:
        try:
            return check()
        except AssertionError:
            if time.monotonic() > end:
                raise
        time.sleep(pause)


@functools.cache
def api_server() -> tuple[str, ssl.SSLContext]:
    config = json.loads(kube.run("kubectl", "config", "view", "--output", "json"))
    server, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
    state = kube.KUBERNETES_DIR / "state"
    context = ssl.create_default_context(cafile=state / server["certificate-authority"])
    context.load_cert_chain(state / user["client-certificate"], state / user["client-key"])
    return server["server"].removeprefix("https://"), context


def api(method: str, path: str, body: Any = None, media: str = "application/json") -> Object:
    """Calls the API server without kubectl, which would take most of the tests' CPU time."""
    host, context = api_server()
    with contextlib.closing(http.client.HTTPSConnection(host, context=context, timeout=PATIENCE)) as connection:
        connection.request(method, path, body and json.dumps(body), {"Content-Type": media})
        response = connection.getresponse()
        text = response.read().decode()
    assert response.status < 300 or (method, response.status) == ("DELETE", 404), f"{method} {path}: {text}"
    return json.loads(text)


def path_of(item: Object) -> str:
    version, metadata, kind = item["apiVersion"], item["metadata"], item["kind"].lower()
    scope = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    plural = kind + ("es" if kind.endswith("s") else "s")
    return f"/{'api' if version == 'v1' else 'apis'}/{version}{scope}/{plural}/{metadata['name']}"


def put(item: Object) -> Object:
    return api("PATCH", f"{path_of(item)}?fieldManager=test&force=true", item, "application/apply-patch+yaml")


def get(item: Object) -> Object:
    return api("GET", path_of(item))


def has_conditions(item: Object, part: Object, expected: str) -> None:
    """Each word of `expected` is `TYPE=STATUS[/REASON]`. All conditions must describe the object's generation."""
    conditions, generation = part.get("conditions", []), item["metadata"]["generation"]
    actual = {f"{found['type']}={found['status']}/{found['reason']}": found["message"] for found in conditions}
    missing = [word for word in expected.split() if not any(f"{found}/".startswith(f"{word}/") for found in actual)]
    place = f"{item['kind']} {item['metadata']['name']} {part.get('name') or part.get('parentRef', '')}"
    assert not missing, f"{place}: expected {missing}, got {actual}"
    observed = {found.get("observedGeneration") for found in conditions}
    assert observed == {generation}, f"{place}: generation {generation}, but observed {observed}"


class Trial:
    """One run of a case. Its objects are deleted when it ends."""

    def __init__(self, name: str, release: kube.Release) -> None:
        # Each case has Gateways of its own, so that it never sees the remains of another.
        self.name = name.split("/")[-1].lower().replace("_", "-")[:50].rstrip("-")
        self.release = release
        self.objects: dict[str, Object] = {}
        self.address = ""
        self.trusted = ""

    def apply(self, *items: Object) -> Object:
        """Creates or replaces the objects, and returns the last."""
        for item in items:
            self.objects[path_of(item)] = item
            put(item)
        return items[-1]

    def delete(self, *items: Object) -> None:
        for item in items:
            api("DELETE", path_of(self.objects.pop(path_of(item))))

    def close(self) -> None:
        self.delete(*reversed(self.objects.values()))

    def open(self, *listeners: Object, suffix: str = "") -> Object:
        """Creates a working Gateway, to which the following requests go."""
        item = self.apply(gateway(self.name + suffix, *listeners))
        self.address = self.address_of(item)
        return item

    def serve(self, *rules: Object, status: str = SOUND, **options: str) -> Object:
        """Sets the rules of the case's only route, and creates a Gateway if there is none."""
        item = self.apply(route("only", self.name, *rules, **options))
        if not self.address:
            self.open()
        self.status(item, status)
        return item

    def attach(self, *routes: Object) -> None:
        self.apply(*routes)
        for item in routes:
            self.status(item, SOUND)

    def address_of(self, item: Object) -> str:
        addresses = self.status(item, "Accepted=True Programmed=True")["status"]["addresses"]
        assert addresses[0]["type"] == "IPAddress", addresses
        return addresses[0]["value"]

    def status(self, item: Object, expected: str) -> Object:
        """Waits for the conditions of an object. A route must have them for each of its parents."""

        def check() -> Object:
            found = get(item)
            parts = [found.get("status", {})]
            if "parentRefs" in found["spec"]:
                parts = [part for part in parts[0].get("parents", []) if part["controllerName"] == CONTROLLER]
                wanted = found["spec"]["parentRefs"]
                complete = len(parts) == len(wanted) and all(part["parentRef"] in wanted for part in parts)
                assert complete, f"{path_of(item)}: expected a status for each of {wanted}, got {parts}"
            for part in parts:
                has_conditions(found, part, expected)
            return found

        return eventually(check)

    def listeners(self, item: Object, conditions: str = SOUND, kinds: str = "HTTPRoute", **attached: int) -> None:
        """Waits until exactly these listeners have a status, with these numbers of routes."""

        def check() -> None:
            found = get(item).get("status", {}).get("listeners", [])
            counts = {part["name"]: part["attachedRoutes"] for part in found}
            assert counts == attached, f"{path_of(item)}: expected the attached routes {attached}, got {counts}"

        eventually(check)
        for name in attached:
            self.listener(item, name, conditions, kinds)

    def listener(self, item: Object, name: str, conditions: str, kinds: str = "HTTPRoute") -> None:
        def check() -> None:
            found = get(item)
            parts = [part for part in found.get("status", {}).get("listeners", []) if part["name"] == name]
            assert parts, f"{path_of(item)}: no status for the listener {name}"
            has_conditions(found, parts[0], conditions)
            supported = {kind["kind"] for kind in parts[0].get("supportedKinds", [])}
            allowed = {"HTTPRoute", "GRPCRoute"} if kinds else set()
            assert set(kinds.split()) <= supported <= allowed, f"{name}: expected the kinds {kinds}, got {supported}"

        eventually(check)

    def expect(self, table: str) -> None:
        """The status has said that every node enforces the routes, so the first response must be right.

        Only failed connections are repeated: kube-proxy learns of a Service's port later than its status is written."""
        end = time.monotonic() + PATIENCE
        while True:
            try:
                return traffic.check(self.address, table, self.trusted)
            except AssertionError as error:
                if time.monotonic() > end or not any(f"got {word}" in str(error) for word in ("failed", "UNAVAILABLE")):
                    raise
            time.sleep(0.2)

    def expect_soon(self, table: str) -> None:
        """For changes that no status announces."""
        eventually(lambda: traffic.check(self.address, table, self.trusted))

    def shares(self, url: str, expected: dict[str, float]) -> None:
        """A fair split misses a share of 400 requests by 0.06 at most once in fifty samples, and may try again."""

        def check() -> None:
            counts = collections.Counter(traffic.send(self.address, url).result for _ in range(400))
            close = all(abs(counts[result] / 400 - share) < 0.06 for result, share in expected.items())
            assert close and counts.keys() == expected.keys(), f"{url}: expected the shares {expected}, got {counts}"

        eventually(check)
