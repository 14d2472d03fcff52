"""What tests on the cluster of cluster.sh share: kubectl and Helm, waiting, the product's images, and steady traffic.

A test script ends with `kube.main([scenario, ...])`, which runs it in the cluster's network. The addresses and DNS names
of pods and Services are therefore reachable. QUORATE_BIN_DIR names the folder with the programs under test.
"""

import base64
import collections
import dataclasses
import hashlib
import http.client
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NoReturn, Self

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
KUBERNETES_DIR = pathlib.Path(
    os.environ.get("KUBERNETES_DIR") or f"{tempfile.gettempdir()}/quorate-test-cluster"
).absolute()
REGISTRY = "registry.example.com"
# Long enough for a rollout of unoptimised programs on a busy machine.
WAIT_SECONDS = 600.0

Json = Any
Argument = str | os.PathLike[str]


class CommandFailed(Exception):
    """A command has exited with an error. The message includes its output."""


def step(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


def run(*command: Argument, stdin: str = "", env: Mapping[str, str] | None = None) -> str:
    """Returns the command's standard output. `env` is added to the environment."""
    environment = {**os.environ, **(env or {})}
    done = subprocess.run(
        command, input=stdin, env=environment, capture_output=True, text=True, check=False, timeout=1800
    )
    if done.returncode != 0:
        raise CommandFailed(f"{' '.join(map(str, command))}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def cluster(*arguments: Argument) -> str:
    """Calls cluster.sh, as in `cluster("cut", "2")`."""
    return run(REPOSITORY / "tests/kubernetes/cluster.sh", *arguments, env={"KUBERNETES_DIR": str(KUBERNETES_DIR)})


def until[T](what: str, condition: Callable[[], T | None], seconds: float = WAIT_SECONDS) -> T:
    """Returns the first true result of `condition`. A failed command, connection or assertion counts as false."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            if result := condition():
                return result
            last = repr(result)
        except (CommandFailed, OSError, http.client.HTTPException, AssertionError) as error:
            last = f"{type(error).__name__}: {error}"
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds:.0f} s until {what}. Last result: {last}")
        time.sleep(0.5)


def is_ready(pod: Json) -> bool:
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


class Namespace:
    """A namespace, which is created if necessary. `restricted` enforces that level of Pod Security."""

    def __init__(self, name: str, restricted: bool = False) -> None:
        self.name = name
        labels = {"pod-security.kubernetes.io/enforce": "restricted"} if restricted else {}
        self.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})

    def kubectl(self, *arguments: Argument, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.name, *arguments, stdin=stdin)

    def helm(self, *arguments: Argument, stdin: str = "") -> str:
        return run("helm", "--namespace", self.name, *arguments, stdin=stdin)

    def apply(self, *documents: Json) -> None:
        """Applies objects, each given as a dictionary or as YAML text."""
        text = "".join(f"---\n{one if isinstance(one, str) else json.dumps(one)}\n" for one in documents)
        self.kubectl("apply", "--server-side", "--force-conflicts", "--filename", "-", stdin=text)

    def get(self, *what: str) -> Json:
        return json.loads(self.kubectl("get", *what, "--output", "json"))

    def pods(self, selector: str = "") -> dict[str, Json]:
        return {pod["metadata"]["name"]: pod for pod in self.get("pods", "--selector", selector)["items"]}

    def address(self, service: str) -> str:
        return str(self.get("service", service)["spec"]["clusterIP"])

    def delete(self) -> None:
        """Also kills the pods, which would otherwise drain first."""
        self.kubectl("delete", "statefulsets,deployments,jobs", "--all", "--wait=false")
        self.kubectl("delete", "pods", "--all", "--grace-period=1", "--wait=false")
        # Otherwise Kubernetes expects the pods to use their whole grace period, and looks again only after minutes.
        until("the pods are gone", lambda: not self.pods())
        self.kubectl("delete", "namespace", self.name, "--wait=false")


@dataclasses.dataclass(frozen=True)
class Build:
    """Programs whose images are in the registry, and their packaged chart."""

    programs: pathlib.Path
    repository: str
    chart: pathlib.Path
    version: str


def publish(programs: pathlib.Path | None = None, deploy: pathlib.Path = REPOSITORY / "deploy") -> Build:
    """Builds and pushes the images, and packages the chart in `deploy`."""
    programs = (programs or pathlib.Path(os.environ["QUORATE_BIN_DIR"])).resolve()
    inputs = [*sorted(programs.glob("quorate*")), REPOSITORY / "deploy/image/build.sh"]
    stamps = [(file.name, file.stat().st_size, file.stat().st_mtime_ns) for file in inputs]
    # Two builds can have one version. Separate repositories keep a host from running the image that it pulled earlier.
    name = "quorate-" + hashlib.sha256(repr(stamps).encode()).hexdigest()[:8]
    folder = KUBERNETES_DIR / "state/builds" / name
    if not (folder / "pushed").exists():
        run(REPOSITORY / "deploy/image/build.sh", programs, folder, env={"COMPRESSION": "1"})
        for image in json.loads((folder / "index.json").read_text())["manifests"]:
            tag = image["annotations"]["org.opencontainers.image.ref.name"]
            run("skopeo", "copy", "--quiet", f"oci:{folder}:{tag}", f"docker://{REGISTRY}/{name}:{tag}")
        (folder / "pushed").touch()
    run(deploy / "helm/build.sh", programs, folder)
    [chart] = folder.glob("*.tgz")
    return Build(programs, f"{REGISTRY}/{name}", chart, run(programs / "quorate", "--version").split()[1])


class Release:
    """The chart's release `quorate` in a namespace."""

    NODES = "app.kubernetes.io/name=quorate,statefulset.kubernetes.io/pod-name"

    def __init__(self, namespace: Namespace, build: Build) -> None:
        self.namespace, self.build = namespace, build

    def install(self, values: Json = None) -> None:
        """Returns before the pods are ready. The pods request little CPU, so that several releases fit on the hosts."""
        self._helm("install", values, "--set", "resources.requests.cpu=100m")

    def upgrade(self, values: Json = None, build: Build | None = None) -> None:
        """Changes these values, and keeps the others. Returns before the pods are replaced."""
        self.build = build or self.build
        self._helm("upgrade", values, "--reuse-values")

    def _helm(self, verb: str, values: Json, *flags: str) -> None:
        flags += ("--set", f"image.repository={self.build.repository}", "--values", "-")
        self.namespace.helm(verb, "quorate", self.build.chart, *flags, stdin=json.dumps(values or {}))

    def pods(self) -> dict[str, Json]:
        return self.namespace.pods(self.NODES)

    def is_settled(self) -> bool:
        """Whether all pods of the StatefulSet are ready and up to date."""
        nodes = self.namespace.get("statefulset/quorate")
        status, pods = nodes["status"], self.pods().values()
        revisions = [pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods if is_ready(pod)]
        is_observed = status.get("observedGeneration") == nodes["metadata"]["generation"]
        return (
            is_observed
            and len(pods) == len(revisions)
            and revisions == [status["updateRevision"]] * nodes["spec"]["replicas"]
        )

    def settle(self) -> None:
        until("all pods are ready and up to date", self.is_settled)

    def control(self, *arguments: Argument, stdin: str = "") -> Json:
        """Runs quoratectl as the admin of the release's Secret, and returns its JSON output."""
        secret = self.namespace.get("secret/quorate-cluster").get("data", {})
        addresses = [f"{pod['status']['podIP']}:7400" for pod in self.pods().values() if is_ready(pod)]
        assert "context.toml" in secret and addresses, "the release has no ready node"
        # The file is kept as an operator would keep it, because quoratectl records the voters in it.
        context = KUBERNETES_DIR / f"state/context-{base64.b64decode(secret['cluster']).decode()}.toml"
        if not context.exists():
            context.touch(0o600)
            context.write_bytes(base64.b64decode(secret["context.toml"]))
        options = ["--context", str(context), "--endpoint", ",".join(addresses), "--yes", "--output", "json"]
        return json.loads(run(self.build.programs / "quoratectl", *options, *arguments, stdin=stdin) or "null")


@dataclasses.dataclass(frozen=True)
class Response:
    status: int
    headers: http.client.HTTPMessage
    body: bytes


def request(address: str, path: str = "/", headers: Mapping[str, str] | None = None, method: str = "GET") -> Response:
    """Sends one request to HOST or HOST:PORT, on a new connection."""
    connection = http.client.HTTPConnection(address, timeout=10)
    try:
        connection.request(method, path, headers=dict(headers or {}))
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read())
    finally:
        connection.close()


class Traffic:
    """Sends up to 20 requests a second during a `with` block. Each has its own connection, so all pods get some."""

    def __init__(self, address: str, path: str = "/", headers: Mapping[str, str] | None = None) -> None:
        # By status, or by the name of the error.
        self.outcomes: collections.Counter[int | str] = collections.Counter()
        # The time and the cause of each outcome other than 200.
        self.failures: list[str] = []
        self.sent = 0
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._send, args=(address, path, headers), daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()

    def _send(self, address: str, path: str, headers: Mapping[str, str] | None) -> None:
        while not self._stopped.wait(0.05):
            outcome: int | str
            try:
                response = request(address, path, headers)
                outcome, detail = response.status, response.body[:200].decode(errors="replace")
            except (OSError, http.client.HTTPException) as error:
                outcome, detail = type(error).__name__, str(error)
            if outcome != 200:
                self.failures.append(f"{time.strftime('%H:%M:%S')} {outcome} {detail}")
            self.outcomes[outcome] += 1
            self.sent += 1

    def wait_for(self, count: int) -> None:
        """Waits until this many further requests have ended."""
        goal = self.sent + count
        until(f"{count} further requests have ended", lambda: self.sent >= goal)

    def assert_no_failure(self) -> None:
        step(f"{len(self.failures)} of {self.sent} requests failed")
        assert self.sent > 0 and not self.failures, "\n".join([str(dict(self.outcomes)), *self.failures[:20]])


def describe_pods() -> None:
    """Prints what helps to explain a failure: all pods, the latest warnings, and the end of each log."""
    print(run("kubectl", "get", "pods", "--all-namespaces", "--output", "wide"))
    warnings = run(
        "kubectl",
        "get",
        "events",
        "--all-namespaces",
        "--field-selector",
        "type=Warning",
        "--sort-by",
        ".lastTimestamp",
    )
    print(*warnings.splitlines()[-20:], sep="\n")
    for pod in json.loads(run("kubectl", "get", "pods", "--all-namespaces", "--output", "json"))["items"]:
        name = ["--namespace", pod["metadata"]["namespace"], pod["metadata"]["name"]]
        flags = ["--all-containers", "--ignore-errors", "--prefix", "--tail", "5000", "--request-timeout", "5s"]
        log = subprocess.run(["kubectl", "logs", *name, *flags], capture_output=True, text=True, check=False).stdout
        by_container = collections.defaultdict(list)
        for line in log.splitlines():
            # Access log lines would hide all others.
            if '"request_id"' not in line:
                by_container[line.partition(" ")[0]].append(line[:400])
        for lines in by_container.values():
            print(*lines[-20:], sep="\n")


def main(scenarios: Sequence[Callable[[], None]]) -> NoReturn:
    """Runs the scenarios whose names contain a command-line argument, or all. Exits with 1 if any fails.

    A running cluster is used and left running. Otherwise one is started, and stopped at the end.
    """
    chosen = [one for one in scenarios if any(part in one.__name__ for part in sys.argv[1:] or [""])]
    if not chosen:
        sys.exit(f"No scenario matches. The scenarios are: {', '.join(one.__name__ for one in scenarios)}")
    if "QUORATE_BIN_DIR" not in os.environ:
        sys.exit("Set QUORATE_BIN_DIR to the folder with the programs under test.")
    if os.environ.get("KUBERNETES_INSIDE") != str(KUBERNETES_DIR):
        sys.exit(_run_inside())
    failed = []
    for scenario in chosen:
        step(f"== {scenario.__name__}")
        try:
            scenario()
        except Exception:  # noqa: BLE001
            failed.append(scenario.__name__)
            traceback.print_exc()
            try:
                describe_pods()
            except CommandFailed as error:
                print(error)
    step(f"{len(chosen) - len(failed)} passed, {len(failed)} failed {' '.join(failed)}")
    sys.exit(1 if failed else 0)


def _run_inside() -> int:
    script = REPOSITORY / "tests/kubernetes/cluster.sh"
    environment = {**os.environ, "KUBERNETES_DIR": str(KUBERNETES_DIR), "PYTHONDONTWRITEBYTECODE": "1"}
    was_running = (
        subprocess.run([script, "run", "true"], env=environment, capture_output=True, check=False).returncode == 0
    )
    try:
        started = subprocess.run([script, "up"], env=environment, check=False).returncode
        return (
            started
            or subprocess.run([script, "run", sys.executable, "-u", *sys.argv], env=environment, check=False).returncode
        )
    finally:
        if not was_running:
            cluster("down")
