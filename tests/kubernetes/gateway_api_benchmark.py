#!/usr/bin/env python3
"""Reports how soon one changed HTTPRoute among 1,000 is enforced, and the controller's memory. It has no pass mark.

Run it as gateway_api.py. The figures include the API server, and three nodes that share the machine with it.
"""

import pathlib
import re
import statistics
import time

import installation
import kube
import traffic
from objects import Object, route, rule
from trial import SOUND, Trial, api, eventually, put

ROUTES = 1000
CHANGES = 20


def one_changed_route() -> None:
    t = Trial("benchmark", installation.install())

    def numbered(index: int, backend: str) -> Object:
        return route(f"r{index}", t.name, rule(backend, "/api"), hosts=f"h{index}.test")

    try:
        t.open()
        began = time.monotonic()
        t.apply(*(numbered(index, "red") for index in range(ROUTES)))
        for index in range(ROUTES):
            eventually(lambda index=index: t.status(numbered(index, "red"), SOUND), kube.WAIT_SECONDS)
        kube.step(f"{ROUTES} routes were created and had their status after {time.monotonic() - began:.1f} s")
        services = api("GET", f"/api/v1/namespaces/{installation.NAMESPACE}/services")["items"]
        [port] = [one["spec"]["ports"][0]["targetPort"] for one in services if one["spec"]["clusterIP"] == t.address]
        pods = [pod["status"]["podIP"] for pod in t.release.pods().values()]
        times = []
        for index in range(0, ROUTES, ROUTES // CHANGES):
            began = time.monotonic()
            put(numbered(index, "green"))
            for pod in pods:
                row = f"h{index}.test:{port}/api -> green"
                eventually(lambda pod=pod, row=row: traffic.check(pod, row), pause=0.02)
            times.append(time.monotonic() - began)
            t.status(numbered(index, "green"), SOUND)
        median = statistics.median(times)
        kube.step(f"all {len(pods)} nodes serve a change after: median {median:.2f} s, maximum {max(times):.2f} s")
        status = pathlib.Path(f"/proc/{installation.process('quorate-controller')}/status").read_text()
        memory = {name: int(size) // 1024 for name, size in re.findall(r"(\w+):\s+(\d+) kB", status)}
        kube.step(f"the controller's memory: {memory['VmRSS']} MiB now, {memory['VmHWM']} MiB at most")
    finally:
        t.close()


if __name__ == "__main__":
    installation.standard_crds()
    kube.main([one_changed_route])
