"""Traffic and limits while routes and backends change, pods roll, and the controller or the API server is away."""

import collections
import concurrent.futures
import contextlib
import ipaddress
import os
import signal
import time
from collections.abc import Iterator

import kube
import traffic
from installation import CONTROLLER_DEPLOYMENT, STATE, process
from objects import Object, echo, guard, guarded, listener, named, route, rule
from tenants import new_key
from trial import Trial, api, case, eventually, get, path_of

# About 25 s of traffic. That outlasts the controller's lease, and the term of its addresses.
# After 50 s, Kubernetes would give up on its own hosts.
OUTAGE_REQUESTS = 400


@case
def quota_is_exact_while_pods_and_backends_roll(t: Trial) -> None:
    headers, shop = {"X-Api-Key": new_key(t, "shop")}, kube.Namespace("shop")
    t.apply(*echo("shop/rolling", "rolling", replicas=2))
    shop.kubectl("rollout", "status", "deployment/rolling")
    t.apply(guard("plan", limits=[{"name": "plan", "quota": "100/min", "per": ["consumer"]}]))
    t.serve(guarded("rolling", by="plan"), rule("rolling", "/ready"))
    t.expect_soon("/ready -> rolling")
    before = {pod["metadata"]["uid"] for pod in t.release.pods().values()}
    assert len(before) == 3

    def send_at(moment: float) -> str:
        time.sleep(max(0, moment - time.time()))
        reply = traffic.send(t.address, "/", headers)
        return reply.result if reply.status in ("200", "429") else f"{reply.status} {reply.body!r}"

    minutes: list[collections.Counter[str]] = []
    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        while not minutes or not t.release.is_settled():
            assert len(minutes) < 15, "the rollout does not end"
            # The quota lasts for 33 s, so pods stop while it is being spent. No request is near the end of a window.
            start = (time.time() // 60 + 1) * 60 + 1
            results = pool.map(send_at, [start + index / 3 for index in range(150)])
            time.sleep(start - time.time())
            shop.kubectl("rollout", "restart", "deployment/rolling")
            if not minutes:
                t.release.namespace.kubectl("rollout", "restart", "statefulset/quorate")
            minutes.append(collections.Counter(results))
            kube.step(f"minute {len(minutes)}: {dict(minutes[-1])}")
    assert not before & {pod["metadata"]["uid"] for pod in t.release.pods().values()}
    assert all(minute == {"rolling": 100, "429": 50} for minute in minutes), minutes


def pods_of(t: Trial, url: str) -> set[str]:
    """The pods that get 60 requests. A failure counts as its status."""
    replies = [traffic.send(t.address, url) for _ in range(60)]
    return {reply.seen.get("pod", reply.status) for reply in replies}


@case
def only_ready_pods_of_the_selector_get_requests(t: Trial) -> None:
    shop = kube.Namespace("shop")
    service = t.apply(*echo("shop/pair", "pair", replicas=2))
    shop.kubectl("rollout", "status", "deployment/pair")
    t.serve(rule("pair", "/http"))
    t.attach(route("calls", t.name, rule("pair", "@echo.Echo"), kind="GRPCRoute"))
    t.expect("/http -> pair")
    first, second = shop.pods("echo=pair")

    def both_get(*pods: str) -> None:
        found = [pods_of(t, url) for url in ("/http", "grpc://any.test/echo.Echo/Call")]
        assert found == [set(pods)] * 2, found

    def is_unready() -> bool:
        conditions = get(named("Pod", first))["status"]["conditions"]
        return any((one["type"], one["status"]) == ("Ready", "False") for one in conditions)

    both_get(first, second)
    shop.kubectl("exec", first, "--", "touch", "/tmp/unready")
    kube.until("the pod is unready", is_unready)
    # The promise is a time, and the pod still responds.
    time.sleep(2)
    both_get(second)
    switch = [{"op": "replace", "path": "/spec/selector", "value": {"echo": "colours"}}]
    api("PATCH", path_of(service), switch, "application/json-patch+json")
    time.sleep(2)
    both_get(*shop.pods("echo=colours"))
    api("PATCH", path_of(service), [switch[0] | {"value": {"echo": "none"}}], "application/json-patch+json")
    t.expect_soon("/http -> 503")


@case
def no_post_fails_while_a_backend_rolls(t: Trial) -> None:
    shop = kube.Namespace("shop")
    t.apply(*echo("shop/posts", "posts", replicas=2))
    shop.kubectl("rollout", "status", "deployment/posts")
    t.serve(rule("posts"))
    t.expect("POST / -> posts")
    results: collections.Counter[str] = collections.Counter()

    def roll() -> None:
        for _ in range(3):
            shop.kubectl("rollout", "restart", "deployment/posts")
            shop.kubectl("rollout", "status", "deployment/posts")
        kube.until("the old pods are gone", lambda: len(shop.pods("echo=posts")) == 2)

    with concurrent.futures.ThreadPoolExecutor() as pool:
        rolling = pool.submit(roll)
        while not concurrent.futures.wait([rolling], 0.01).done:
            results[traffic.send(t.address, "/", method="POST").result] += 1
        rolling.result()
    kube.step(str(dict(results)))
    assert results.keys() == {"posts"}, results


@case
def no_request_fails_while_routes_change(t: Trial) -> None:
    t.serve(rule("red", "/steady"))
    t.expect("/steady -> red")
    with kube.Traffic(t.address, "/steady") as steady:
        for turn in range(12):
            name = ["green", "blue", "red"][turn % 3]
            # The steady rule changes its backend and its position, while other routes and listeners come and go.
            t.open(listener(), *[listener("extra", port=81)][: turn % 2])
            neighbour = t.apply(route(f"n{turn}", t.name, rule("red", f"/n{turn}")))
            t.serve(*[rule("red", "/first")][: turn % 2], rule(name, "/steady"))
            t.expect(f"/steady -> {name}\n" * 9)
            t.delete(neighbour)
            steady.wait_for(5)
    steady.assert_no_failure()


@contextlib.contextmanager
def outage(t: Trial) -> Iterator[kube.Traffic]:
    """The block injects a fault and ends it. No request may fail, and no stored resource may change."""

    def stored() -> list[Object]:
        found = [item for kind in ("routes", "limits") for item in t.release.control(kind, "list")]
        found = [item for item in found if "shop." in item["name"]]
        assert found
        return found

    headers = {"X-Api-Key": new_key(t, "shop")}
    t.apply(guard("door", limits=[{"name": "plan", "rate": "1000/s", "per": ["consumer"]}]))
    t.serve(guarded("red", by="door"))
    t.expect("/ -> 401")
    before = stored()
    with kube.Traffic(t.address, "/", headers) as steady:
        yield steady
        # A new route shows that the controller works again.
        probe = route("probe", t.name, rule("green", "/probe"))
        eventually(lambda: t.attach(probe), kube.WAIT_SECONDS)
        t.expect("/probe -> green")
        steady.wait_for(40)
    steady.assert_no_failure()
    after = stored()
    assert all(item in after for item in before), f"before: {before}\nafter: {after}"


@contextlib.contextmanager
def frozen(program: str) -> Iterator[None]:
    id = process(program)
    os.kill(id, signal.SIGSTOP)
    try:
        yield
    finally:
        # A liveness probe may have replaced it.
        with contextlib.suppress(ProcessLookupError):
            os.kill(id, signal.SIGCONT)


def kill_controller() -> None:
    os.kill(eventually(lambda: process("quorate-controller"), kube.WAIT_SECONDS), signal.SIGKILL)


@case
def controller_is_down(t: Trial) -> None:
    with outage(t) as steady:
        t.release.namespace.kubectl("scale", CONTROLLER_DEPLOYMENT, "--replicas", "0")
        try:
            kube.until(
                "it has stopped", lambda: not t.release.namespace.pods("app.kubernetes.io/name=quorate-controller")
            )
            steady.wait_for(OUTAGE_REQUESTS)
        finally:
            t.release.namespace.kubectl("scale", CONTROLLER_DEPLOYMENT, "--replicas", "1")


@case
def controller_is_silent(t: Trial) -> None:
    with outage(t) as steady, frozen("quorate-controller"):
        steady.wait_for(OUTAGE_REQUESTS)


def lone_pod(name: str, backend: str, host: str | None = None) -> Object:
    """A pod of `echo` that no Deployment replaces, and that stops at once."""
    template = echo(name, backend)[0]["spec"]["template"]
    container = {key: template["spec"]["containers"][0][key] for key in ("name", "image", "command")}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0} | ({"nodeName": host} if host else {})
    return named("Pod", name, {"echo": backend}, spec=spec)


def address_of(pod: Object) -> str:
    def running() -> str | None:
        status = get(pod)["status"]
        return status.get("podIP") if status["phase"] == "Running" else None

    return kube.until(f"{path_of(pod)} is running", running)


def reuse_an_address(t: Trial, turn: int) -> float:
    """Returns how long after the controller's stop another namespace's pod had a backend's address."""
    leaving = t.apply(lone_pod(f"shop/leaving-{turn}", "own"))
    address, host = address_of(leaving), get(leaving)["spec"]["nodeName"]
    kube.until("the pod gets requests", lambda: f"leaving-{turn}" in pods_of(t, "/"))
    reserved = STATE / host / "lib/cni/networks/pods"

    def post(count: int) -> set[str]:
        with concurrent.futures.ThreadPoolExecutor(30) as pool:
            return set(pool.map(lambda _: traffic.send(t.address, "/", method="POST").result, range(count)))

    with frozen("quorate-controller"):
        began = time.monotonic()
        t.delete(leaving)
        kube.until("the address is free", lambda: not (reserved / address).exists())
        # Each node fails to connect to it.
        post(30)
        (reserved / "last_reserved_ip.0").write_text(str(ipaddress.ip_address(address) - 1))
        stranger = t.apply(lone_pod(f"depot/stranger-{turn}", "stranger", host))
        assert address_of(stranger) == address
        took = time.monotonic() - began
        while time.monotonic() < began + max(took + 2, 15):
            assert (results := post(30)) == {"own"}, results
    return took


@case
def reused_address_gets_no_request_after_a_failed_connection(t: Trial) -> None:
    service = echo("shop/own", "own")[1]
    address_of(t.apply(service, lone_pod("shop/staying", "own")))
    t.serve(rule("own"))
    t.expect_soon("POST / -> own")
    # A term has at least 10 s left when the controller stops. A slower turn would pass without showing anything.
    assert any(reuse_an_address(t, turn) < 10 for turn in range(5)), "no address was reused within its term"


@case
def new_headless_service_survives_a_silent_controller(t: Trial) -> None:
    """The route precedes the pod, so a lookup of the Service's name would leave a denial in the cache of DNS."""
    service = echo("shop/headless", "headless")[1]
    t.apply(service | {"spec": service["spec"] | {"clusterIP": "None"}})
    t.serve(rule("headless"))
    t.apply(lone_pod("shop/headless", "headless"))
    kube.until("the pod gets all requests", lambda: pods_of(t, "/") == {"headless"})
    with kube.Traffic(t.address, "/") as steady, frozen("quorate-controller"):
        steady.wait_for(OUTAGE_REQUESTS)
    steady.assert_no_failure()


@case
def api_server_is_down(t: Trial) -> None:
    with outage(t) as steady:
        kube.cluster("api", "stop")
        try:
            steady.wait_for(OUTAGE_REQUESTS // 2)
        finally:
            kube.cluster("api", "start")


@case
def api_server_is_silent(t: Trial) -> None:
    with outage(t) as steady, frozen("kube-apiserver"):
        steady.wait_for(OUTAGE_REQUESTS)


@case
def controller_starts_while_api_server_is_silent(t: Trial) -> None:
    with outage(t) as steady, frozen("kube-apiserver"):
        kill_controller()
        steady.wait_for(OUTAGE_REQUESTS)


@case
def controller_cannot_list_routes(t: Trial) -> None:
    """All other lists succeed, so a controller that took the failure for an empty list would prune every route."""
    roles = api(
        "GET", "/apis/rbac.authorization.k8s.io/v1/clusterroles?labelSelector=app.kubernetes.io/instance%3Dquorate"
    )
    [role] = roles["items"]

    def allow(rules: list[Object]) -> None:
        path = f"/apis/rbac.authorization.k8s.io/v1/clusterroles/{role['metadata']['name']}"
        api("PATCH", path, {"rules": rules}, "application/merge-patch+json")

    with outage(t) as steady:
        allow(
            [
                one | {"resources": [name.replace("httproutes", "none") for name in one["resources"]]}
                for one in role["rules"]
            ]
        )
        try:
            t.release.namespace.kubectl("delete", "pods", "--selector", "app.kubernetes.io/name=quorate-controller")
            eventually(lambda: process("quorate-controller"))
            steady.wait_for(OUTAGE_REQUESTS)
        finally:
            allow(role["rules"])
