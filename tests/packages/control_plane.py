#!/usr/bin/env python3
"""Installs and upgrades the Helm chart on a real Kubernetes control plane, under Pod Security `restricted`.

There is no kubelet: pods are admitted but do not run. tests/kubernetes/chart_scenarios.py runs them. As root:
    tests/packages/control_plane.py
"""

import concurrent.futures
import json
import os
import pathlib
import subprocess

from isolation import isolate, run, step, until
from versions import CURRENT, LATER, old_deploy

HERE = pathlib.Path(__file__).resolve().parent
CHART = HERE.parents[1] / "deploy/helm/quorate"
# The flags of docs/kubernetes.md.
UPGRADE = ["--reuse-values", "--set", "image.tag="]
VOTERS = {"quorate-0", "quorate-1", "quorate-2"}
CONTROLLERS = "statefulset,deployment,replicaset,job,disruption,endpointslice,horizontalpodautoscaling,serviceaccount"
OPTIONAL = {
    "pool": {"enabled": True, "replicas": 2},
    "tls": {"enabled": True},
    "service": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"},
    "backups": {"claim": "shared"},
    "nodeSelector": {"role": "edge"},
    "tolerations": [{"key": "edge", "operator": "Exists"}],
    "extraVolumes": [{"name": "rules", "configMap": {"name": "rules"}}],
    "extraVolumeMounts": [{"name": "rules", "mountPath": "/etc/quorate/rules"}],
    "commonLabels": {"team": "edge"},
    "podLabels": {"tier": "gateway"},
    "serviceAccount": {"name": "edge", "annotations": {"role": "backups"}},
    "settings": {"gateway_body_bytes_max": 10485760},
}


def start_control_plane():
    """The ports are fixed because the network namespace is this script's own. The programs end with the script."""

    def start(program, flags):
        with open(f"{program}.log", "w") as log:
            subprocess.Popen([program, *flags.split()], stdout=log, stderr=log)

    run("openssl", "ecparam", "-genkey", "-name", "prime256v1", "-noout", "-out", "accounts.key")
    pathlib.Path("tokens.csv").write_text("test,admin,1,system:masters\n")
    config = {
        "clusters": [
            {"name": "t", "cluster": {"server": "https://127.0.0.1:6443", "certificate-authority": "apiserver.crt"}}
        ],
        "users": [{"name": "t", "user": {"token": "test"}}],
        "contexts": [{"name": "t", "context": {"cluster": "t", "user": "t"}}],
        "current-context": "t",
    }
    pathlib.Path("config").touch(0o600)
    pathlib.Path("config").write_text(json.dumps(config))
    os.environ |= {"KUBECONFIG": os.path.abspath("config"), "HOME": os.getcwd()}
    start("etcd", "--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379")
    start(
        "kube-apiserver",
        """--etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1
        --endpoint-reconciler-type none --cert-dir . --token-auth-file tokens.csv --authorization-mode RBAC
        --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer https://localhost
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key""",
    )
    ready = ["kubectl", "get", "--raw", "/readyz"]
    until(
        "the API server is ready", lambda: subprocess.run(ready, check=False, capture_output=True).returncode == 0, 180
    )
    start(
        "kube-controller-manager",
        f"""--kubeconfig config --secure-port 0 --leader-elect=false --controllers {CONTROLLERS}
        --horizontal-pod-autoscaler-sync-period 1s""",
    )


class Release:
    """The release `quorate` in a namespace of its own."""

    def __init__(self, namespace):
        self.namespace = namespace
        labels = {f"pod-security.kubernetes.io/{mode}": "restricted" for mode in ("enforce", "warn")}
        self.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})

    def kubectl(self, *arguments, **options):
        return run("kubectl", "--namespace", self.namespace, *arguments, **options)

    def create(self, document):
        self.kubectl("create", "--filename", "-", input=json.dumps(document))

    def get(self, *what):
        return json.loads(self.kubectl("get", *what, "--output", "json"))

    def helm(self, action, values, *flags, chart=CHART):
        command = ["helm", action, "quorate", chart, "--namespace", self.namespace, "--values", "-", *flags]
        done = subprocess.run(command, input=json.dumps(values), check=False, capture_output=True, text=True)
        # Pod Security and deprecated APIs cause only warnings here.
        assert done.returncode == 0 and not done.stderr, done.stderr

    def pods(self, count):
        def admitted():
            pods = {pod["metadata"]["name"]: pod for pod in self.get("pods")["items"]}
            return len(pods) == count and pods

        return until(f"{self.namespace} has {count} pods", admitted)

    def images(self) -> set[str]:
        workloads = [one["spec"] for one in self.get("statefulsets,deployments,cronjobs")["items"]]
        pods = [one.get("jobTemplate", {"spec": one})["spec"]["template"]["spec"] for one in workloads]
        return {container["image"] for pod in pods for container in pod["containers"] + pod.get("initContainers", [])}

    def may(self, verb, resource):
        account = f"system:serviceaccount:{self.namespace}:quorate"
        command = ["kubectl", "--namespace", self.namespace, "auth", "can-i", verb, resource, "--as", account]
        return {"yes\n": True, "no\n": False}[
            subprocess.run(command, check=False, capture_output=True, text=True).stdout
        ]

    def report_ready(self, pod, address):
        """Does what the scheduler and the kubelet would."""
        target = {"kind": "Node", "name": "host"}
        self.create({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod}, "target": target})
        status = {"phase": "Running", "podIP": address, "conditions": [{"type": "Ready", "status": "True"}]}
        self.kubectl("patch", "pod", pod, "--subresource", "status", "--patch", json.dumps({"status": status}))


def default_values():
    release = Release("defaults")
    release.helm("install", {})
    assert release.pods(3).keys() == VOTERS
    release.kubectl("create", "job", "renew", "--from", "cronjob/quorate-renew")
    release.pods(4)
    assert release.may("get", "secret/quorate-cluster") and release.may("patch", "secret/quorate-cluster")
    assert not release.may("get", "secret/quorate-pool")
    assert release.may("get", "statefulset/quorate") and not release.may("patch", "statefulset/quorate")


def optional_values():
    release = Release("options")
    release.helm("install", OPTIONAL)
    release.create({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "host"}})
    for number, (name, pod) in enumerate(release.pods(5).items(), 1):
        assert OPTIONAL["tolerations"][0] in pod["spec"]["tolerations"]
        assert "rules" in [volume["name"] for volume in pod["spec"]["volumes"]]
        release.report_ready(name, f"192.0.2.{number}")

    def served_ports():
        slices = release.get("endpointslices", "--selector", "kubernetes.io/service-name=quorate")["items"]
        ready = [one for one in slices for endpoint in one["endpoints"] or [] if endpoint["conditions"]["ready"]]
        return [sorted(port["port"] for port in one["ports"]) for one in ready]

    # ACME validates on ports 80 and 443.
    until("all pods serve both ports", lambda: served_ports() == [[8080, 8443]] * 5)
    assert release.get("service/quorate")["spec"]["healthCheckNodePort"]
    budget = {"expectedPods": 3, "currentHealthy": 3, "disruptionsAllowed": 1}.items()
    until("the budget counts only the voters", lambda: budget <= release.get("pdb/quorate")["status"].items())


def upgrade_from_the_last_release():
    release = Release("upgrade")
    values = {"storage": {"class": "fast"}, "tls": {"secretName": "web"}, "image": {"tag": "pinned"}}
    release.helm("install", values, chart=old_deploy(pathlib.Path.cwd()) / "helm/quorate")
    release.pods(3)
    release.kubectl("patch", "secret/quorate-cluster", "--patch", '{"stringData":{"cluster":"a"}}')
    release.helm("upgrade", {}, *UPGRADE)
    assert release.images() == {f"quorate:{CURRENT}", f"quorate:{CURRENT}-join"}
    # With VERSION the script reads no programs.
    run(CHART.parent / "build.sh", ".", ".", env=os.environ | {"VERSION": LATER})
    release.helm("upgrade", OPTIONAL, *UPGRADE, chart=f"quorate-{LATER}.tgz")
    tag = LATER.replace("+", "_")
    assert release.images() == {f"quorate:{tag}", f"quorate:{tag}-join"}
    assert VOTERS < release.pods(5).keys()
    assert release.get("secret/quorate-cluster")["data"] == {"cluster": "YQ=="}
    run("helm", "uninstall", "quorate", "--namespace", release.namespace)
    release.helm("install", {})
    assert release.get("secret/quorate-cluster")["data"] == {"cluster": "YQ=="}


def clearing_a_restore():
    release = Release("restore")
    release.helm("install", {"restore": {"backup": "/a", "acceptLossAfter": 5}})
    release.helm("upgrade", {}, "--reset-then-reuse-values", "--set", "restore=null")
    assert release.get("configmap/quorate-join")["data"]["restore.json"] == "{}"


def autoscaling(namespace, workload, fixed, scaled):
    """Kubernetes resets `replicas` to 1 when a manifest drops the field, which would stop two of three voters."""
    release = Release(namespace)
    release.helm("install", fixed)
    release.helm("upgrade", scaled, "--reuse-values")
    # The autoscaler soon restores the count, but the generation counts every change.
    assert release.get(workload)["metadata"]["generation"] == 1, f"the upgrade has scaled {workload}"
    release.kubectl("scale", workload, "--replicas", "5")
    release.helm("upgrade", {}, "--reuse-values")
    assert release.get(workload)["spec"]["replicas"] == 5
    release.helm("upgrade", fixed, "--reset-values", "--force-conflicts")
    assert release.get(workload)["spec"]["replicas"] == 3


def autoscaling_of_nodes():
    autoscaling("nodes", "statefulset/quorate", {}, {"autoscaling": {"enabled": True}})


def autoscaling_of_the_pool():
    fixed, scaled = {"pool": {"enabled": True, "replicas": 3}}, {"pool": {"autoscaling": {"enabled": True}}}
    autoscaling("pool", "deployment/quorate-pool", fixed, scaled)


def pool_outside_the_chart():
    release = Release("gateway")
    release.kubectl("apply", "--warnings-as-errors", "--filename", CHART.parents[1] / "kubernetes/pool.yaml")
    release.pods(1)


def main():
    os.chdir(isolate())
    tests = [default_values, optional_values, upgrade_from_the_last_release, clearing_a_restore]
    tests += [autoscaling_of_nodes, autoscaling_of_the_pool, pool_outside_the_chart]
    try:
        start_control_plane()
        step("the control plane is ready")
        with concurrent.futures.ThreadPoolExecutor(len(tests)) as threads:
            for test, outcome in [(test, threads.submit(test)) for test in tests]:
                step(f"{test.__name__}: {outcome.exception() or 'passed'!r}")
                outcome.result()
    except BaseException:
        for log in sorted(pathlib.Path().glob("*.log")):
            print(f"--- {log.name}\n{log.read_text()[-3000:]}")
        raise


if __name__ == "__main__":
    main()
