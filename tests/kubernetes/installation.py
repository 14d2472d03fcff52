"""The one installation that the Gateway API tests share: the standard's CRDs, the chart with its controller, and backends."""

import contextlib
import functools
import hashlib
import os
import pathlib
import urllib.request

import kube
from objects import ECHO_IMAGE, GROUP, echo, named
from trial import api, put

STANDARD = "https://raw.githubusercontent.com/kubernetes-sigs/gateway-api/v1.7.1/config/crd/standard"
KINDS = ["gatewayclasses", "gateways", "grpcroutes", "httproutes", "referencegrants"]
# Of the files of KINDS, joined in that order.
STANDARD_SHA256 = "ee7a1392523515668ffa852725a896fca5a6a058842c17fc25caac1bd194ed46"
NAMESPACES = {"shop": None, "depot": {"tier": "storage"}, "guest": None}
# As in the guide, whose installation the other cases go on to use.
NAMESPACE = "gateway"
CONTROLLER_DEPLOYMENT = "deployment/quorate-controller"
STATE = kube.KUBERNETES_DIR / "state"
# Says what is installed, so that a further run can use it.
STAMP = STATE / "gateway-api-installed"


def standard_crds() -> pathlib.Path:
    """Returns a file with the CRDs, which come from the folder GATEWAY_API_CRDS or else from the standard's repository."""

    def read(name: str) -> bytes:
        if folder := os.environ.get("GATEWAY_API_CRDS"):
            return pathlib.Path(folder, name).read_bytes()
        with urllib.request.urlopen(f"{STANDARD}/{name}", timeout=60) as response:
            return response.read()

    file = kube.KUBERNETES_DIR / f"gateway-api-{STANDARD_SHA256[:8]}.yaml"
    if not file.exists():
        texts = [read(f"{GROUP}_{kind}.yaml") for kind in KINDS]
        found = hashlib.sha256(b"".join(texts)).hexdigest()
        assert found == STANDARD_SHA256, f"these are not the CRDs of {STANDARD}: their SHA-256 is {found}"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(b"\n---\n".join(texts))
    return file


@functools.cache
def build() -> kube.Build:
    published = kube.publish()
    kube.cluster("image", ECHO_IMAGE.split("/")[1], published.programs / "echo-backend")
    return published


def stamp() -> str:
    files = sorted(file for file in (kube.REPOSITORY / "deploy/helm/quorate").rglob("*") if file.is_file())
    return build().repository + hashlib.sha256(b"".join(file.read_bytes() for file in files)).hexdigest()


@functools.cache
def install() -> kube.Release:
    """Replaces an installation of other programs or another chart. Removes the objects of an interrupted run."""
    is_current = STAMP.exists() and STAMP.read_text() == stamp()
    if not is_current:
        uninstall()
    release = kube.Release(kube.Namespace(NAMESPACE, restricted=True), build())
    if not is_current:
        kube.run("kubectl", "apply", "--server-side", "--filename", standard_crds())
        kube.run("kubectl", "wait", "--for", "condition=Established", "--timeout", "5m", "crd", "--all")
        release.install({"controller": {"enabled": True, "service": {"type": "ClusterIP"}}})
        STAMP.write_text(stamp())
    for name, labels in NAMESPACES.items():
        put(named("Namespace", name, labels))
    for item in echo("shop/colours", "red", "green", "blue") + echo("depot/stones", "amber", "violet"):
        put(item)
    release.settle()
    for namespace, deployment in [
        (NAMESPACE, CONTROLLER_DEPLOYMENT),
        ("shop", "deploy/colours"),
        ("depot", "deploy/stones"),
    ]:
        kube.run("kubectl", "--namespace", namespace, "rollout", "status", "--timeout", "10m", deployment)
    for name in NAMESPACES:
        for kind in KINDS[1:]:
            api("DELETE", f"/apis/{GROUP}/v1/namespaces/{name}/{kind}")
        api("DELETE", f"/apis/quorate.dev/v1alpha1/namespaces/{name}/routeguards")
    return release


def uninstall() -> None:
    """Leaves a cluster without Quorate and without the standard."""
    install.cache_clear()
    STAMP.unlink(missing_ok=True)
    if NAMESPACE in [item["metadata"]["name"] for item in api("GET", "/api/v1/namespaces")["items"]]:
        namespace = kube.Namespace(NAMESPACE)
        namespace.helm("uninstall", "quorate", "--ignore-not-found", "--no-hooks")
        namespace.delete()
        kube.run("kubectl", "wait", "--for", "delete", "--timeout", "10m", f"namespace/{NAMESPACE}")
    crds = [f"{kind}.{GROUP}" for kind in KINDS] + ["routeguards.quorate.dev"]
    kube.run("kubectl", "delete", "crd", "--ignore-not-found", *crds)


def process(program: str) -> int:
    """The id of the one process of this program in the cluster's own cgroups."""
    found = set()
    # A cgroup or a process can end meanwhile.
    for folder, _, _ in os.walk(STATE / "cgroup/pids"):
        with contextlib.suppress(OSError):
            for id in pathlib.Path(folder, "cgroup.procs").read_text().split():
                with contextlib.suppress(OSError):
                    if os.path.basename(os.readlink(f"/proc/{id}/exe")) == program:
                        found.add(int(id))
    assert len(found) == 1, f"expected one process of {program}, found {found}"
    return found.pop()
