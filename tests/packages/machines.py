"""Machines with systemd: containers on copies of this machine's file system that are thrown away, each with a name and an address."""
import os, pathlib, subprocess

from isolation import network, plug, run, until
from sessions import Shell

# Without the names that programs of this machine were given for its own use.
ENVIRONMENT = {"HOME": "/root", "LANG": "C.UTF-8", "PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND": "noninteractive"}


def control_groups(name):
    """Control groups for one machine alone. systemd gives those of its services the same names everywhere, and would take others' for its own."""
    for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
        _, hierarchy, path = line.split(":", 2)
        places = [hierarchy.removeprefix("name=")] if hierarchy else ["unified", ""]
        parents = (pathlib.Path(f"/sys/fs/cgroup/{place}{path}") for place in places)
        if parent := next((parent for parent in parents if (parent / "cgroup.procs").exists()), None):
            group = parent / f"machine-{os.getpid()}-{name}"
            group.mkdir(exist_ok=True)
            yield group


def among(groups):
    """The beginning of a command that runs in these control groups, as far as they take it."""
    return ["sh", "-c", 'while [ "$1" != -- ]; do echo $$ >"$1/cgroup.procs" || true; shift; done 2>/dev/null; shift; exec "$@"', "sh", *groups, "--"]


class Machine:
    def __init__(self, work, name, address, hosts):
        self.name, self.address = name, address
        folders = work / name
        self.root = folders / "root"
        for folder in (folders / "upper", folders / "overlay", self.root):
            folder.mkdir(parents=True)
        run("mount", "-t", "overlay", "-o", f"lowerdir=/,upperdir={folders}/upper,workdir={folders}/overlay", "overlay", self.root)
        (self.root / "etc/hostname").write_text(name + "\n")
        (self.root / "etc/hosts").write_text(hosts)
        # The last two are what keeps services from starting in container images, and the index of man pages, which takes many seconds.
        for file in ("etc/machine-id", "usr/sbin/policy-rc.d", "var/lib/man-db/auto-update"):
            (self.root / file).unlink(missing_ok=True)
        plug(name, address)
        self.log = folders / "console.log"
        self.boot()

    def boot(self):
        name = self.name
        with self.log.open("a") as log:
            self.container = subprocess.Popen(
                [*among(control_groups(name)), "systemd-nspawn", "--register=no", "--keep-unit", f"--network-namespace-path=/run/netns/{name}", "--boot", "--console=pipe",
                 "--directory", self.root, "systemd.unit=basic.target"], stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def reboot(self):
        """Shuts it down in order, and starts the services that are enabled."""
        self.ask("systemctl", "reboot")
        self.container.wait(timeout=180)
        self.boot()
        self.started().ask("systemctl", "start", "multi-user.target")

    def inside(self):
        """The beginning of a command that runs in this machine."""
        return ["nsenter", "--target", str(self.first), "--all", "--wdns=/root", "--"]

    def started(self):
        """Waits until it is up."""
        self.first = until(f"{self.name} has a first process", self.find_first)
        until(f"{self.name} is up", lambda: self.ask("systemctl", "is-system-running") in ("running", "degraded"))
        return self

    def find_first(self):
        assert self.container.poll() is None, self.log.read_text()
        for process in pathlib.Path("/proc").glob("[0-9]*"):
            try:
                status = dict(line.split(":\t", 1) for line in (process / "status").read_text().splitlines() if ":\t" in line)
            except OSError:
                continue
            if int(status["PPid"]) == self.container.pid and status["NSpid"].split()[-1] == "1":
                return int(process.name)

    def ask(self, *command):
        return subprocess.run([*self.inside(), *command], env=ENVIRONMENT, capture_output=True, text=True).stdout.strip()

    def shell(self):
        return Shell(*self.inside(), "bash", env=ENVIRONMENT)


def machines(work, addresses):
    """Starts machines, which know each other by these names."""
    run("mount", "-t", "tmpfs", "-o", "size=6g", "tmpfs", work)
    network("10.0.0.1")
    hosts = "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in addresses.items())
    started = [Machine(work, name, address, hosts) for name, address in addresses.items()]
    return {machine.name: machine.started() for machine in started}
