#!/usr/bin/env python3
"""The Helm chart on real kubelets: rollouts, upgrades, lost pods, hosts and volumes, scaling, and a restore.

    QUORATE_BIN_DIR=target/dist tests/kubernetes/chart_scenarios.py [PART_OF_A_NAME...]

The upgrade starts from the last frozen release, or from QUORATE_RELEASE. Its programs are in QUORATE_OLD_PROGRAMS, or
where the release check's step `upgrade` leaves them.
"""

import base64
import contextlib
import os
import pathlib
import re
import secrets
import socket
import tempfile
from collections.abc import Iterator

import kube
from kube import Json, Release, Traffic, step, until

# Both routes are strict: without a majority they respond with 503.
RESOURCES = """
consumers: { acme: {} }
routes:
  open: { paths: [/], authenticate: [none], policies: off, respond: { body: ok } }
  guarded: { paths: [/guarded], policies: off, respond: { body: ok } }
"""
# At 20 requests a second, these outlast a node's drain and lease.
REQUESTS_OF_A_STOP = 500
ENCRYPTED = {"encryption": {"secretName": "keys"}}


def new_release(build: kube.Build | None = None) -> Release:
    namespace = kube.Namespace(f"chart-{secrets.token_hex(3)}", restricted=True)
    keys = base64.b64encode(os.urandom(32)).decode()
    namespace.kubectl("create", "secret", "generic", "keys", "--from-literal", f"keys={keys}")
    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    namespace.apply(
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}, "spec": claim}
    )
    return Release(namespace, build or kube.publish())


@contextlib.contextmanager
def removed_afterwards(release: Release) -> Iterator[Release]:
    try:
        yield release
    except Exception:
        kube.describe_pods()
        raise
    finally:
        release.namespace.delete()


@contextlib.contextmanager
def installed(values: Json = None, build: kube.Build | None = None) -> Iterator[Release]:
    with removed_afterwards(new_release(build)) as release:
        release.install(values)
        wait_for_three_voters(release)
        release.control("apply", "-f", "-", stdin=RESOURCES)
        until("the Service serves", lambda: kube.request(service(release)).status == 200)
        step("installed")
        yield release


@contextlib.contextmanager
def no_request_fails(release: Release, pod: str = "") -> Iterator[Traffic]:
    """Sends requests to the Service, or to one pod."""
    with Traffic(release.pods()[pod]["status"]["podIP"] + ":8080" if pod else service(release)) as traffic:
        yield traffic
        traffic.wait_for(40)
    traffic.assert_no_failure()


@contextlib.contextmanager
def dead_pod(release: Release, name: str) -> Iterator[None]:
    """The pod's replacement stays pending, because no host accepts it."""
    every_host = ["--selector", "kubernetes.io/hostname"]
    kube.run("kubectl", "cordon", *every_host)
    try:
        release.namespace.kubectl("delete", "pod", name, "--timeout", "5m")
        yield
    finally:
        kube.run("kubectl", "uncordon", *every_host)


def service(release: Release) -> str:
    return release.namespace.address("quorate")


def accepts(address: str, port: int) -> bool:
    try:
        socket.create_connection((address, port), timeout=5).close()
    except OSError:
        return False
    return True


def members(release: Release) -> dict[str, Json]:
    return {one["name"]: one for one in until("the members are listed", lambda: release.control("members", "list"))}


def secret(release: Release, key: str) -> str:
    return base64.b64decode(release.namespace.get("secret/quorate-cluster").get("data", {}).get(key, "")).decode()


def identity(release: Release) -> tuple[str, dict[str, int]]:
    return secret(release, "cluster"), {name: one["id"] for name, one in members(release).items()}


def wait_for_three_voters(release: Release) -> None:
    release.settle()
    until("three nodes vote", lambda: sum(one["role"] in ("leader", "voter") for one in members(release).values()) == 3)


def wait_for_log(release: Release, pod: str, container: str, pattern: str) -> re.Match[str]:
    def search() -> re.Match[str] | None:
        return re.search(pattern, release.namespace.kubectl("logs", pod, "--container", container))

    return until(f"{container} of {pod} logs {pattern!r}", search)


def wait_until_terminating(release: Release, pod: str) -> None:
    until(f"{pod} terminates", lambda: release.pods().get(pod, {}).get("metadata", {}).get("deletionTimestamp"))


def assert_held(release: Release, traffic: Traffic, pod: str, missing: str) -> None:
    wait_for_log(release, pod, "hold", f"waiting for {missing}")
    traffic.wait_for(REQUESTS_OF_A_STOP)
    assert kube.request(release.pods()[pod]["status"]["podIP"] + ":9400", "/readyz").status == 200


def assert_refused(release: Release, values: Json, message: str, build: kube.Build | None = None) -> None:
    try:
        Release(release.namespace, release.build).upgrade(values, build)
    except kube.CommandFailed as error:
        assert message in str(error), error
    else:
        raise AssertionError(f"the upgrade to {values} was accepted")


def uninstall(release: Release) -> None:
    release.namespace.helm("uninstall", "quorate")
    until("all pods have stopped", lambda: not release.pods(), 120)


def annotation(value: str) -> Json:
    return {"podAnnotations": {"round": value}}


def rollout_and_rollback() -> None:
    with installed() as release, no_request_fails(release):
        before = identity(release)
        step("a rollout, while DNS caches the old addresses")
        release.upgrade(annotation("a"))
        release.settle()
        step("a rollback, while the second pod is being replaced")
        release.upgrade(annotation("b"))
        wait_until_terminating(release, "quorate-1")
        release.namespace.helm("rollback", "quorate")
        wait_for_log(release, "quorate-2", "hold", "waiting for quorate-1|stopping")
        release.settle()
        assert {pod["metadata"]["annotations"]["round"] for pod in release.pods().values()} == {"a"}
        step("two pods are deleted at once")
        release.namespace.kubectl("delete", "pods", "quorate-0", "quorate-1")
        release.settle()
        assert identity(release) == before


def upgrade_beside_a_dead_pod() -> None:
    with installed() as release, no_request_fails(release) as traffic:
        with dead_pod(release, "quorate-0"):
            release.upgrade(annotation("a"))
            assert_held(release, traffic, "quorate-2", missing="quorate-0")
            until("a write succeeds", lambda: release.control("keys", "create", "--consumer", "acme"), 30)
        release.settle()


def a_forced_deletion_or_that_of_the_namespace_ends_the_wait() -> None:
    with installed() as release:
        kubectl = release.namespace.kubectl

        def hold_a_pod() -> None:
            kubectl("delete", "pod", "quorate-2", "--wait=false")
            wait_for_log(release, "quorate-2", "hold", "waiting for quorate-0")

        with dead_pod(release, "quorate-0"):
            address = release.pods()["quorate-2"]["status"]["podIP"]
            hold_a_pod()
            kubectl("delete", "pod", "quorate-2", "--force")
            until("its node has stopped", lambda: not accepts(address, 9400), 120)
        release.settle()
        with dead_pod(release, "quorate-0"):
            hold_a_pod()
            kubectl("delete", "namespace", release.namespace.name, "--wait=false")
            until("all pods have stopped", lambda: not release.pods(), 120)


def upgrade_from_the_last_release() -> None:
    [frozen] = (kube.REPOSITORY / "tests/releases/interfaces").iterdir()
    commit = os.environ.get("QUORATE_RELEASE", frozen.stem)
    cargo_home = os.environ.get("CARGO_HOME") or pathlib.Path.home() / ".cargo"
    releases = pathlib.Path(os.environ.get("QUORATE_RELEASES_DIR") or f"{cargo_home}/quorate-releases")
    programs = pathlib.Path(os.environ.get("QUORATE_OLD_PROGRAMS") or releases / commit)
    assert (programs / "quorate").exists(), f"{programs} lacks the programs of {commit}: run .ci/release upgrade"
    with tempfile.TemporaryDirectory() as sources:
        kube.run("git", "clone", "--quiet", "--shared", "--no-checkout", kube.REPOSITORY, sources)
        kube.run("git", "-C", sources, "checkout", "--quiet", commit)
        old = kube.publish(programs, pathlib.Path(sources, "deploy"))
    new = kube.publish()

    def settle_on(build: kube.Build) -> None:
        release.settle()
        assert {pod["spec"]["containers"][0]["image"].split(":")[0] for pod in release.pods().values()} == {
            build.repository
        }
        until(
            f"the nodes run {build.version}",
            lambda: {one["version"] for one in members(release).values()} == {build.version},
        )
        assert identity(release) == before

    with installed(build=old) as release:
        before = identity(release)
        if not release.pods()["quorate-0"]["spec"]["containers"][0].get("lifecycle"):
            step("pods that cannot wait for a majority are not replaced beside a dead one")
            with dead_pod(release, "quorate-0"):
                assert_refused(release, {}, "replacing quorate-2 would end the majority", new)
            release.settle()
            # Such a pod is ready before DNS leads the leader to it.
            until("the cluster is healthy", lambda: not release.control("cluster", "health")["problems"])
            until(
                "DNS knows the pod",
                lambda: kube.request(f"quorate-0.quorate-nodes.{release.namespace.name}.svc:9400", "/readyz"),
            )
        step(f"the upgrade from {commit}")
        with no_request_fails(release):
            release.upgrade(build=new)
            settle_on(new)
        # A restarted node of 0.13.0 enters the Service before the leader reaches it, and rejects requests meanwhile.
        # The requests therefore go to a node that has run for longer, which fails them only if the majority is lost.
        step("the rollback")
        with no_request_fails(release, "quorate-0"):
            release.namespace.helm("rollback", "quorate")
            wait_until_terminating(release, "quorate-0")
        with no_request_fails(release, "quorate-2"):
            settle_on(old)


def lost_host() -> None:
    with installed() as release:
        until("quorate-0 leads", lambda: members(release)["quorate-0"]["role"] == "leader" or transfer_leader(release))
        before = members(release)["quorate-0"]["id"]
        host = release.pods()["quorate-0"]["spec"]["nodeName"].removeprefix("host")
        step("the leader's host vanishes, and the other nodes keep serving")
        try:
            with no_request_fails(release, "quorate-1"):
                kube.cluster("cut", host)
                until("Kubernetes notices", lambda: not kube.is_ready(release.pods()["quorate-0"]))
            until(
                "the Service avoids the host",
                lambda: all(kube.request(service(release)).status == 200 for _ in range(30)),
            )
            with no_request_fails(release) as traffic:
                step("a rollout waits for the lost voter")
                release.upgrade(annotation("a"))
                assert_held(release, traffic, "quorate-2", missing="quorate-0")
                step("the host is replaced, without the pod's volume")
                release.namespace.kubectl("delete", "pvc", "data-quorate-0", "--wait=false")
                release.namespace.kubectl("delete", "pod", "quorate-0", "--force")
                kube.cluster("mend", host)
                wait_for_three_voters(release)
        finally:
            kube.cluster("mend", host)
        assert members(release)["quorate-0"]["id"] > before


def transfer_leader(release: Release) -> None:
    release.control("cluster", "transfer-leader", "quorate-0")


def scaling() -> None:
    with installed({"tls": {"enabled": True}}) as release, no_request_fails(release):
        step("further pods never vote, and leave the cluster when they are scaled away")
        for _ in range(2):
            release.upgrade({"replicas": 5})
            release.settle()
            assert [members(release)[f"quorate-{ordinal}"]["standing"] for ordinal in (3, 4)] == ["learner"] * 2
            release.upgrade({"replicas": 3})
            release.settle()
            until("they are no longer members", lambda: len(members(release)) == 3, 60)
        until("the cluster is healthy", lambda: not release.control("cluster", "health")["problems"], 60)

        step("a pool joins with its token, and leaves")
        token = release.control("cluster", "join-token", "--nodes", "2")["token"]
        release.namespace.kubectl("create", "secret", "generic", "quorate-pool", "--from-literal", f"token={token}")
        release.upgrade({"pool": {"enabled": True}})
        release.namespace.kubectl("rollout", "status", "deployment/quorate-pool", "--timeout", "5m")
        [(name, pod)] = release.namespace.pods("app.kubernetes.io/component=pool").items()
        assert members(release)[name]["role"] == "learner"
        assert accepts(pod["status"]["podIP"], 8443)
        release.upgrade({"pool": {"enabled": False}})
        until("it is no longer a member", lambda: name not in members(release))

        step("the job that renews the admin's certificate succeeds")
        release.namespace.kubectl("create", "job", "renew", "--from", "cronjob/quorate-renew")
        release.namespace.kubectl("wait", "job/renew", "--for", "condition=Complete", "--timeout", "2m")


def one_cluster_whatever_is_lost() -> None:
    with installed(ENCRYPTED) as release:
        cluster, ids = identity(release)
        kubectl = release.namespace.kubectl
        step("all pods stop at once, and stay members")
        kubectl("scale", "statefulset/quorate", "--replicas", "0")
        until("all pods have stopped", lambda: not release.pods(), 120)
        step("the first pod is alone and has lost its volume: it begins no second cluster")
        kubectl("delete", "pvc", "data-quorate-0")
        kubectl("scale", "statefulset/quorate", "--replicas", "1")
        wait_for_log(release, "quorate-0", "join", f"waiting for the voters of cluster {cluster}")
        step("a pod that is waiting stops promptly")
        kubectl("delete", "pod", "quorate-0", "--timeout", "2m")
        kubectl("scale", "statefulset/quorate", "--replicas", "3")
        wait_for_three_voters(release)
        assert identity(release) == (cluster, ids | {"quorate-0": 4})
        step("after the Secret's deletion, a pod writes down its cluster")
        uninstall(release)
        kubectl("delete", "secret", "quorate-cluster")
        release.install(ENCRYPTED)
        release.settle()
        assert secret(release, "cluster") == cluster


def a_single_voter_does_not_wait() -> None:
    with removed_afterwards(new_release()) as release:
        release.install({"replicas": 1, "voters": 1})
        release.settle()
        release.namespace.kubectl("delete", "pod", "quorate-0", "--timeout", "2m")
        release.settle()


def two_first_pods_begin_one_cluster() -> None:
    """A forced deletion can leave two pods with one name."""
    with removed_afterwards(new_release()) as release:
        # No host matches, so the StatefulSet's own pods stay pending.
        release.install({"nodeSelector": {"host": "none"}})
        spec = release.namespace.get("statefulset/quorate")["spec"]["template"]["spec"]
        del spec["nodeSelector"], spec["topologySpreadConstraints"]
        spec["volumes"].append({"name": "data", "emptyDir": {}})
        for container in (spec["initContainers"][0], spec["containers"][0]):
            container["env"][0] = {"name": "QUORATE_NAME", "value": "quorate-0"}
        rivals = [
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": f"rival-{n}", "labels": {"a": "rival"}},
                "spec": spec,
            }
            for n in range(2)
        ]
        release.namespace.apply(*rivals)

        def ready() -> list[str]:
            return [name for name, pod in release.namespace.pods("a=rival").items() if kube.is_ready(pod)]

        [winner] = until("one is ready", ready)
        loser = ({"rival-0", "rival-1"} - {winner}).pop()
        wait_for_log(release, loser, "join", f"waiting for the voters of cluster {secret(release, 'cluster')}")
        assert ready() == [winner]


def restore_from_a_backup() -> None:
    values = {**ENCRYPTED, "backups": {"claim": "backups"}}
    with installed(values) as release:
        kept, revoked = (release.control("keys", "create", "--consumer", "acme") for _ in range(2))
        volume = release.namespace.get("pvc/backups")["spec"]["volumeName"]
        folder = pathlib.Path(release.namespace.get("pv", volume)["spec"]["local"]["path"])
        until("the leader has saved a backup", lambda: list(folder.glob("*.quorate")))
        release.control("snapshot", "save", folder / "chosen.quorate")
        os.chown(folder / "chosen.quorate", 65532, 65532)
        release.control("keys", "revoke", revoked["id"])
        lost = release.control("keys", "create", "--consumer", "acme")
        restore = {"backup": "/var/backups/quorate/chosen.quorate"}

        def statuses() -> list[int]:
            keys = [{"Authorization": f"Bearer {one['key']}"} for one in (kept, revoked, lost)]
            return [kube.request(service(release), "/guarded", key).status for key in keys]

        def begin_restore(restore: Json) -> str:
            replaced = secret(release, "cluster")
            uninstall(release)
            release.namespace.kubectl("delete", "secret", "quorate-cluster")
            release.install({**values, "restore": restore})
            return replaced

        assert statuses() == [200, 401, 200]
        assert_refused(release, {"restore": restore}, "delete that Secret first")

        step("the first pod reports the loss, and restores nothing")
        replaced = begin_restore(restore)
        revision = int(wait_for_log(release, "quorate-0", "join", r"--accept-loss-after (\d+)")[1])
        wait_for_log(release, "quorate-0", "join", lost["id"])
        assert secret(release, "cluster") == ""
        step("the restore keeps a revocation that only the old volume knows")
        restore["acceptLossAfter"] = revision
        release.upgrade({"restore": restore})
        wait_for_three_voters(release)
        assert secret(release, "cluster") != replaced
        until("the backup's keys are accepted", lambda: statuses() == [200, 401, 401], 60)
        assert "qj_" not in release.namespace.kubectl("logs", "quorate-0", "--container", "join")

        step("restarts do not repeat the restore")
        restored = identity(release)
        uninstall(release)
        release.install({**values, "restore": restore})
        release.settle()
        assert identity(release) == restored

        step("a restore after the loss of all volumes")
        release.namespace.kubectl("delete", "pvc", "--selector", "app.kubernetes.io/name=quorate", "--wait=false")
        begin_restore(restore)
        wait_for_three_voters(release)
        until("the backup's keys are accepted", lambda: statuses() == [200, 200, 401], 60)


kube.main(
    [
        rollout_and_rollback,
        upgrade_beside_a_dead_pod,
        a_forced_deletion_or_that_of_the_namespace_ends_the_wait,
        upgrade_from_the_last_release,
        lost_host,
        scaling,
        one_cluster_whatever_is_lost,
        a_single_voter_does_not_wait,
        two_first_pods_begin_one_cluster,
        restore_from_a_backup,
    ]
)
