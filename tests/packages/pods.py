#!/usr/bin/env python3
"""Runs the pods of the Helm chart on this machine: the containers, commands, variables, volumes and users that `helm template` says, on the
file systems of the images that deploy/image/build.sh makes, each pod in a network namespace with an address of its own. A small server stands for
the API of Kubernetes. As root:
    tests/packages/pods.py target/debug
With QUORATE_OLD_PROGRAMS (versions.py) it instead upgrades pods of that release with Helm, and rolls them back.
"""
import base64, http.server, json, os, pathlib, re, shutil, socket, ssl, subprocess, sys, threading, time, urllib.request

import chart, control_plane, yaml
from isolation import isolate, network, plug, run, step, until
from versions import LATER, OLD_PROGRAMS, old_deploy, version_of

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
NAMESPACE, RELEASE, USER = "gateway", "quorate", 65532
HOST = "10.99.0.1"
SECRET = f"/api/v1/namespaces/{NAMESPACE}/secrets/{RELEASE}-cluster"
VALUES = {
    "settings": {"drain_delay": "100ms", "gateway_body_bytes_max": 10485760, "gateway_trusted_proxies": ["10.1.0.0/16", "10.2.0.0/16"]},
    "backups": {"claim": "shared"}, "tls": {"enabled": True}, "pool": {"enabled": True},
}


class Api(http.server.BaseHTTPRequestHandler):
    """One Secret, with the rule that matters: a write that names another version than the present one is refused."""

    secret = {"metadata": {"resourceVersion": "1"}}
    lock = threading.Lock()
    # Called with the method of each request before it is looked at: may wait.
    before = staticmethod(lambda method: None)

    def answer(self, status, body):
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def do_GET(self, patch=None):
        if self.path != SECRET or self.headers["Authorization"] != "Bearer pod":
            return self.answer(403, {})
        self.before(self.command)
        with self.lock:
            if patch:
                if patch.get("metadata", self.secret["metadata"])["resourceVersion"] != self.secret["metadata"]["resourceVersion"]:
                    return self.answer(409, {})
                self.secret.setdefault("data", {}).update(patch["data"])
                self.secret["metadata"]["resourceVersion"] = str(int(self.secret["metadata"]["resourceVersion"]) + 1)
            self.answer(200, self.secret)

    def do_PATCH(self):
        assert self.headers["Content-Type"] == "application/merge-patch+json"
        self.do_GET(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))

    def log_message(self, *_):
        pass


class Pod:
    addresses = 10

    def __init__(self, world, ordinal, volume=None, spec=None):
        self.world, self.name, self.spec = world, f"{RELEASE}-{ordinal}", world.pod if spec is None else spec
        self.volume = world.work / "volumes" / (volume or self.name)
        self.log = world.work / f"{self.volume.name}.log"
        self.log.touch()
        self.process = None

    def start(self):
        Pod.addresses += 1
        self.address = f"10.99.0.{Pod.addresses}"
        self.network = f"pod{Pod.addresses}"
        plug(self.network, self.address)
        self.world.names[f"{self.name}.{RELEASE}-nodes.{NAMESPACE}.svc"] = self.address
        self.world.publish_names()
        if not self.volume.exists():
            self.volume.mkdir(parents=True)
            os.chown(self.volume, USER, USER)
        self.stopping = False
        self.thread = threading.Thread(target=self.live, daemon=True)
        self.thread.start()

    def live(self):
        spec = self.spec
        for container in spec.get("initContainers", []):
            while self.container(spec, container) != 0:
                if self.stopping:
                    return
                time.sleep(0.5)
        if not self.stopping:
            self.container(spec, spec["containers"][0])

    def environment(self, container):
        fields = {"metadata.name": self.name, "metadata.namespace": NAMESPACE, "metadata.labels['topology.kubernetes.io/zone']": "b",
                  "status.podIP": self.address}
        found = {}
        for variable in container.get("env", []):
            assert variable["name"] not in found, f"{variable['name']} is given twice, which Kubernetes refuses"
            value = variable.get("value")
            if value is None and "secretKeyRef" in variable["valueFrom"]:
                value = self.world.secrets[variable["valueFrom"]["secretKeyRef"]["name"]][variable["valueFrom"]["secretKeyRef"]["key"]]
            elif value is None:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            found[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], value)
        return found

    def container(self, spec, container):
        """Runs a container to its end. It sees the image, read-only, what is mounted, and nothing else."""
        tag = container["image"].split(":")[1]
        image = json.loads((self.world.work / tag / "config.json").read_text())["process"]
        assert spec["securityContext"]["runAsUser"] == image["user"]["uid"] == USER
        root = self.world.work / tag / "rootfs"
        mounts = [f"mount --bind {root} /mnt && mount -o remount,bind,ro /mnt"]
        mounts.append("mount --bind /dev /mnt/dev")
        for mount in [*container["volumeMounts"], {"name": "hosts", "mountPath": "/etc/hosts"}]:
            source = self.volume if mount["name"] == "data" else self.world.work / mount["name"]
            mounts.append(f"mount --bind {source} /mnt{mount['mountPath']}")
            if mount["name"] == "tmp":
                mounts[-1] = f"mount -t tmpfs -o mode=1777 tmpfs /mnt{mount['mountPath']}"
        environment = dict(variable.split("=", 1) for variable in image["env"]) | self.environment(container)
        script = " && ".join(mounts) + f' && exec /usr/sbin/chroot --userspec {USER}:{USER} /mnt "$@"'
        command = container.get("command") or image["args"]
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                ["/usr/sbin/ip", "netns", "exec", self.network, "/usr/bin/unshare", "--mount", "/bin/sh", "-c", script, "sh", *command],
                env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )
        return self.process.wait()

    def stop(self, signal="terminate"):
        self.stopping = True
        # The next container may be starting just now, and needs the signal too.
        signalled = None
        while self.thread.is_alive():
            if self.process is not signalled:
                signalled = self.process
                getattr(signalled, signal)()
            self.thread.join(0.1)
        run("ip", "netns", "delete", self.network)

    def is_ready(self):
        path = self.world.pod["containers"][0]["readinessProbe"]["httpGet"]["path"]
        try:
            return urllib.request.urlopen(f"http://{self.address}:9400{path}", timeout=2).status == 200
        except OSError:
            return False


class World:
    def __init__(self, work):
        self.work = work
        self.secrets = {}
        self.names = {"kubernetes.default.svc": HOST}
        network(HOST)

        (self.work / "backups").mkdir()
        os.chown(self.work / "backups", USER, USER)
        (self.work / "join").mkdir()
        account = self.work / "account"
        account.mkdir()
        (account / "token").write_text("pod")
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "1", "-subj", "/CN=kubernetes",
            "-addext", "subjectAltName=DNS:kubernetes.default.svc", "-keyout", self.work / "api.key", "-out", account / "ca.crt", stderr=subprocess.DEVNULL)
        server = http.server.ThreadingHTTPServer((HOST, 443), Api)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(account / "ca.crt", self.work / "api.key")
        # Handshakes are for the threads of connections: a pod that is killed during its own must not hold up the others.
        server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def load(self, manifests: str, layout: pathlib.Path) -> None:
        """Takes the pods that start from now on from these manifests, and their images from this OCI layout."""
        documents = {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(manifests) if one}
        self.pod = documents["StatefulSet", RELEASE]["spec"]["template"]["spec"]
        self.pool = documents["Deployment", f"{RELEASE}-pool"]["spec"]["template"]["spec"]
        self.job = documents["CronJob", f"{RELEASE}-renew"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
        (self.work / "join/join.sh").write_text(documents["ConfigMap", f"{RELEASE}-join"]["data"]["join.sh"])
        for container in self.pod["initContainers"] + self.pod["containers"]:
            tag = container["image"].split(":")[1]
            # As with the pull policy IfNotPresent.
            if (self.work / tag).exists():
                continue
            run("umoci", "unpack", "--image", f"{layout}:{tag}", self.work / tag)
            # What a container runtime makes: places for mounts.
            for mount in container["volumeMounts"]:
                (self.work / tag / "rootfs" / mount["mountPath"].lstrip("/")).mkdir(parents=True, exist_ok=True)
            (self.work / tag / "rootfs/dev").mkdir()
            (self.work / tag / "rootfs/etc/hosts").touch()

    def publish_names(self):
        # Written in place: it is mounted.
        (self.work / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in self.names.items()))

    def cluster(self):
        return base64.b64decode(Api.secret.get("data", {}).get("cluster", "")).decode()

    def control(self, *arguments):
        """quoratectl, with the context that an operator takes from the Secret, at any pod."""
        context = self.work / "context.toml"
        context.write_bytes(base64.b64decode(Api.secret["data"]["context.toml"]))
        endpoints = ",".join(f"{address}:7400" for name, address in self.names.items() if name.startswith(RELEASE))
        done = subprocess.run([PROGRAMS / "quoratectl", "--context", context, "--endpoint", endpoints, "--yes", "--output", "json", *arguments],
                              capture_output=True, text=True)
        return json.loads(done.stdout) if done.returncode == 0 else None

    def members(self):
        return {one["name"]: one for one in self.control("members", "list") or []}

    def all_vote(self, count=3):
        return len([one for one in self.members().values() if one["role"] in ("leader", "voter")]) == count


def build(folder: pathlib.Path, version: str = "") -> pathlib.Path:
    """Builds the images of the programs under test into this OCI layout. Returns their packaged chart."""
    environment = os.environ | {"COMPRESSION": "1", "VERSION": version}
    for kind in ("image", "helm"):
        run(REPOSITORY / "deploy" / kind / "build.sh", PROGRAMS, folder, env=environment)
    [packaged] = folder.glob("*.tgz")
    return packaged


def upgrade_from_an_earlier_release(world: World) -> None:
    """Helm changes the release on a real control plane. This function replaces the pods, as the StatefulSet would."""
    deploy, old_images, new_images = old_deploy(world.work), world.work / "old-image", world.work / "image"
    run(deploy / "image/build.sh", OLD_PROGRAMS, old_images, env=os.environ | {"COMPRESSION": "1"})
    packaged = build(new_images)
    os.chdir(world.work)
    control_plane.start_control_plane()
    release = control_plane.Release(NAMESPACE)
    pods = [Pod(world, ordinal, spec={}) for ordinal in range(3)]

    def roll_out(layout: pathlib.Path, programs: pathlib.Path) -> None:
        stored = release.get("statefulsets,deployments,cronjobs,configmaps")["items"]
        world.load(yaml.safe_dump_all(stored), layout)
        for pod in reversed(pods):
            is_replaced = pod.process is not None
            if is_replaced:
                pod.stop()
            pod.spec = world.pod
            pod.start()
            if is_replaced:
                until(f"{pod.name} is ready", pod.is_ready)
        until("all pods are ready", lambda: all(pod.is_ready() for pod in pods))
        until("all nodes vote", world.all_vote)
        wanted = [version_of(programs)] * 3
        until(f"the nodes run {wanted}", lambda: [one["version"] for one in world.members().values()] == wanted)
        step(f"the nodes run {wanted}, from {sorted(release.images())}")

    def identity() -> tuple:
        return world.cluster(), {name: one["id"] for name, one in world.members().items()}

    release.helm("install", VALUES, chart=deploy / "helm/quorate")
    roll_out(old_images, OLD_PROGRAMS)
    before = identity()
    release.helm("upgrade", {}, *control_plane.UPGRADE, chart=packaged)
    roll_out(new_images, PROGRAMS)
    run("helm", "rollback", RELEASE, "--namespace", NAMESPACE)
    roll_out(old_images, OLD_PROGRAMS)
    assert identity() == before


def story(world):
    packaged = build(world.work / "image", LATER)
    world.load(run("helm", "template", RELEASE, packaged, "--namespace", NAMESPACE, "--values", "-", input=json.dumps(VALUES)), world.work / "image")
    step("of two first pods, as after a forced deletion, one begins the cluster")
    rivals = [Pod(world, 0, f"rival-{number}") for number in range(2)]
    both, reads, writes = threading.Barrier(2), iter([True, True]), iter([False, True])

    def race(method):
        """Both have read before one writes, and the second writes when the first goes by what it has written."""
        if method == "GET" and next(reads, False):
            both.wait(timeout=30)
        if method == "PATCH" and next(writes, False):
            until("the first one is done", lambda: any((pod.volume / "node").exists() for pod in rivals))

    Api.before = staticmethod(race)
    for pod in rivals:
        pod.start()
    until("the other one waits to join it", lambda: any("waiting for the voters" in pod.log.read_text() for pod in rivals))
    assert [folder.name for pod in rivals for folder in pod.volume.iterdir()] == ["node"]
    step("its volume is lost and the Secret emptied: the one that waits begins another cluster")
    rivals.sort(key=lambda pod: (pod.volume / "node").exists())
    rivals.pop().stop("kill")
    Api.secret = {"metadata": {"resourceVersion": "9"}}
    until("it has begun", lambda: (rivals[0].volume / "node").exists())
    rivals[0].stop("kill")
    Api.secret = {"metadata": {"resourceVersion": "20"}}

    pods = [Pod(world, ordinal) for ordinal in range(3)]
    step("three pods with empty volumes make one cluster")
    for pod in reversed(pods):
        pod.start()
    until("all pods are ready", lambda: all(pod.is_ready() for pod in pods))
    until("all nodes vote", world.all_vote)
    # A voter fetches it from another one: what the first pod alone has is lost with its volume.
    until("all nodes hold the authority's key", lambda: all(list(pod.volume.glob("node/pki/authority-*.pem")) for pod in pods))
    first = world.cluster()
    assert {one["zone"] for one in world.members().values()} == {"b"}
    revision = world.control("cluster", "status")["revision"]
    until("there is a backup", lambda: list((world.work / "backups").glob("*.quorate")))

    step("all pods are replaced, and have other addresses")
    for pod in pods:
        pod.stop("kill")
    for pod in pods:
        pod.start()
    until("all pods are ready", lambda: all(pod.is_ready() for pod in pods))
    assert world.control("cluster", "status")["revision"] >= revision

    step("the first pod has lost its volume, and is alone: it begins no second cluster")
    for pod in pods:
        pod.stop("kill")
    shutil.rmtree(pods[0].volume)
    pods[0].start()
    until("it waits", lambda: f"waiting for the voters of cluster {first}" in pods[0].log.read_text())
    assert not list(pods[0].volume.iterdir()) and world.cluster() == first
    step("when the others are back, it joins them")
    for pod in pods[1:]:
        pod.start()
    until("all pods are ready", lambda: all(pod.is_ready() for pod in pods))
    until("all nodes vote", world.all_vote)
    assert world.members()[pods[0].name]["id"] > 3

    step("a fourth pod never votes")
    pods.append(Pod(world, 3))
    pods[3].start()
    until("it is ready", pods[3].is_ready)
    assert world.members()[pods[3].name]["standing"] == "learner"
    step("taken away, removed, and wanted again, it joins with its old volume")
    pods[3].stop()
    world.control("members", "remove", pods[3].name)
    until("it is forgotten", lambda: pods[3].name not in world.members())
    pods[3].start()
    until("it is ready", pods[3].is_ready)

    step("a pod that follows the load joins with the token of all, and leaves the cluster when it is taken away")
    world.secrets["quorate-pool"] = world.control("cluster", "join-token", "--nodes", "1")
    follower = Pod(world, "pool-x2x4q", spec=world.pool)
    follower.start()
    until("it is ready", follower.is_ready)
    assert world.members()[follower.name]["role"] == "learner"
    for pod in (pods[0], follower):
        socket.create_connection((pod.address, 8443), timeout=5).close()
    follower.stop()
    until("it is forgotten", lambda: follower.name not in world.members())

    step("the operator's certificate is looked after")
    assert pods[3].container(world.job, world.job["containers"][0]) == 0
    assert world.cluster() == first
    for pod in pods:
        assert f'"cluster": "{first}"' in (pod.volume / "node/node.json").read_text()
    step("the Secret was deleted: the next pod that starts writes down which cluster there is")
    Api.secret = {"metadata": {"resourceVersion": "1"}}
    pods[1].stop()
    pods[1].start()
    until("the cluster is written down", lambda: world.cluster() == first)


PROGRAMS = pathlib.Path(sys.argv[1]).resolve()
work = isolate()
chart.check()
world = World(work)
try:
    (upgrade_from_an_earlier_release if OLD_PROGRAMS else story)(world)
except BaseException:
    for log in sorted(world.work.glob("*.log")):
        print(f"--- {log.name}\n{log.read_text()[-6000:]}")
    raise
step("all is well")
# Pods that still run end with the process namespace.
os._exit(0)
