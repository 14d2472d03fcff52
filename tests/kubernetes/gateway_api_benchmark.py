#!/usr/bin/env python3
"""Reports how soon one changed HTTPRoute among 1,000 is enforced while pods change 20 times a second, the revisions that
this takes, and the controller's memory. It has no pass mark.

Run it as gateway_api.py. The figures include the API server, and three nodes that share the machine with it.
"""

import concurrent.futures
import itertools
import pathlib
import re
import statistics
import threading
import time

import installation
import kube
import traffic
from objects import Object, named, route, rule
from trial import SOUND, Trial, api, eventually, put

ROUTES = 1000
CHANGES = 20
POD_CHANGES_PER_SECOND = 20
CHANGING_SERVICES = 50


def pods_of(index: int, turn: int) -> Object:
    """Ten addresses of a Service that gets no requests. Each turn replaces one."""
    return named(
        "EndpointSlice",
        f"s{index}",
        {"kubernetes.io/service-name": f"s{index}"},
        addressType="IPv4",
        ports=[{"name": "", "port": 80}],
        endpoints=[{"addresses": [f"10.245.{index}.{1 + (turn + pod) % 200}"]} for pod in range(10)],
    )


def change_pods(stopped: threading.Event) -> float:
    """Returns the changes per second."""
    began = time.monotonic()
    for count in itertools.count():
        if stopped.wait(max(0, began + count / POD_CHANGES_PER_SECOND - time.monotonic())):
            break
        put(pods_of(count % CHANGING_SERVICES, 1 + count // CHANGING_SERVICES))
    return count / (time.monotonic() - began)


def one_changed_route() -> None:
    t = Trial("benchmark", installation.install())

    def numbered(index: int, backend: str) -> Object:
        return route(f"r{index}", t.name, rule(backend, "/api"), hosts=f"h{index}.test")

    stopped, pool = threading.Event(), concurrent.futures.ThreadPoolExecutor()
    try:
        t.open()
        for index in range(CHANGING_SERVICES):
            t.apply(named("Service", f"s{index}", spec={"ports": [{"port": 80}]}), pods_of(index, 0))
            t.attach(route(f"s{index}", t.name, rule(f"s{index}"), hosts=f"s{index}.test"))
        began = time.monotonic()
        t.apply(*(numbered(index, "red") for index in range(ROUTES)))
        for index in range(ROUTES):
            eventually(lambda index=index: t.status(numbered(index, "red"), SOUND), kube.WAIT_SECONDS)
        kube.step(f"{ROUTES} routes were created and had their status after {time.monotonic() - began:.1f} s")
        services = api("GET", f"/api/v1/namespaces/{installation.NAMESPACE}/services")["items"]
        [port] = [one["spec"]["ports"][0]["targetPort"] for one in services if one["spec"]["clusterIP"] == t.address]
        pods = [pod["status"]["podIP"] for pod in t.release.pods().values()]
        times, first = [], t.release.control("cluster", "status")["revision"]
        changing = pool.submit(change_pods, stopped)
        for index in range(0, ROUTES, ROUTES // CHANGES):
            began = time.monotonic()
            put(numbered(index, "green"))
            for pod in pods:
                row = f"h{index}.test:{port}/api -> green"
                eventually(lambda pod=pod, row=row: traffic.check(pod, row), pause=0.02)
            times.append(time.monotonic() - began)
            t.status(numbered(index, "green"), SOUND)
        stopped.set()
        revisions = t.release.control("cluster", "status")["revision"] - first
        kube.step(f"{CHANGES} edits beside {changing.result():.1f} pod changes a second made {revisions} revisions")
        median = statistics.median(times)
        kube.step(f"all {len(pods)} nodes serve a change after: median {median:.2f} s, maximum {max(times):.2f} s")
        status = pathlib.Path(f"/proc/{installation.process('quorate-controller')}/status").read_text()
        memory = {name: int(size) // 1024 for name, size in re.findall(r"(\w+):\s+(\d+) kB", status)}
        kube.step(f"the controller's memory: {memory['VmRSS']} MiB now, {memory['VmHWM']} MiB at most")
    finally:
        stopped.set()
        t.close()


if __name__ == "__main__":
    installation.standard_crds()
    kube.main([one_changed_route])
