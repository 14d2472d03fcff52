"""What protocols.py and keycloak.py share: their command line, namespaces of their own, a real node and the count."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
import traceback
from pathlib import Path

from kit.nodes import Cluster, Programs
from kit.processes import run, wait_for

# Set inside the namespaces, to the folder of the run.
INSIDE = "QUORATE_SUITE_FOLDER"


def command_line(usage, names):
    """Returns the folder with the programs, and the selected names. An argument with a slash is the folder."""
    parts, folder = sys.argv[1:], os.environ.get("QUORATE_BIN_DIR")
    if parts and ("/" in parts[0] or Path(parts[0], "quoratectl").exists()):
        folder = parts.pop(0)
    if not folder or not all(any(part in name for name in names) for part in parts):
        sys.exit(f"{usage}\nNames: {' '.join(names)}")
    for program in ("quorate", "quoratectl"):
        if not Path(folder, program).is_file():
            sys.exit(f"{folder} has no program {program}.")
    return Path(folder).resolve(), [name for name in names if not parts or any(part in name for part in parts)]


def isolate():
    """Starts the script again in new namespaces, and returns only there, in an empty folder.

    The network has only loopback. The kernel ends all processes with the script, even if it is killed.
    """
    if INSIDE in os.environ:
        run("ip", "link", "set", "lo", "up")
        os.chdir(os.environ[INSIDE])
        tempfile.tempdir = os.environ[INSIDE]
        return
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    unshare = ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    if os.geteuid() != 0:
        unshare.append("--map-root-user")
    # A proxy is out of reach there.
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    with tempfile.TemporaryDirectory(prefix="quorate-suite-", ignore_cleanup_errors=True) as folder:
        inside = subprocess.run([*unshare, sys.executable, *sys.argv], env=environment | {INSIDE: folder}, check=False)
    sys.exit(inside.returncode)


def attempt(*command, **options):
    """Runs a command to its end. Its `stdout` has both outputs."""
    return run(*command, check=False, stderr=subprocess.STDOUT, **options)


def self_signed(folder, name):
    """Creates a certificate for 127.0.0.1. Returns its file and its key's."""
    certificate, key = folder / f"{name}.pem", folder / f"{name}.key"
    options = ["-newkey", "rsa:2048", "-noenc", "-subj", f"/CN={name}", "-out", certificate, "-keyout", key]
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    run("openssl", "req", "-x509", *options, *extensions)
    return certificate, key


class ClusterOfOne(Cluster):
    """A node with HTTPS and an access log. Unlike `quorate dev`, it has the defaults of production."""

    def __init__(self, programs):
        super().__init__(Programs.of(programs), ["--timeout", "60s"])

    def start(self, toml=""):
        self.tls_port = self.port()
        self.certificate, key = self_signed(self.folder, "gateway")
        tls = {"bind": f"127.0.0.1:{self.tls_port}", "certificates": [{"certificate": self.certificate, "key": key}]}
        settings = {"access_log": self.folder / "access.log", "gateway_tls": tls}
        self.node = self.add_node("node", settings | tomllib.loads(toml))
        self.start_nodes()

    def reason(self, request_id):
        """Why the node rejected a request, by its access log."""

        def line():
            complete = (self.folder / "access.log").read_text().split("\n")[:-1]
            return next((json.loads(line) for line in complete if request_id in line), None)

        return wait_for(f"the access log has {request_id}", line, seconds=60)["reason"]


class Results:
    """Counts the checks of a run, and prints each failure when it happens."""

    def __init__(self):
        self.passed = self.failed = 0

    def fail(self, name, detail):
        self.failed += 1
        print(f"FAILED {name}", *(f"    {line}" for line in detail.rstrip().splitlines()), sep="\n", flush=True)

    @contextlib.contextmanager
    def part(self, name):
        """Counts an exception as a failure, so that the other parts still run."""
        began, passed, failed = time.monotonic(), self.passed, self.failed
        try:
            yield
        except Exception:  # noqa: BLE001
            self.fail(name, traceback.format_exc())
        if (passed, failed) == (self.passed, self.failed):
            self.fail(name, "It has checked nothing.")
        counts = f"passed {self.passed - passed}, failed {self.failed - failed}"
        print(f"== {name}: {counts}, in {time.monotonic() - began:.0f} s", flush=True)

    def finish(self):
        print(f"{self.passed} passed, {self.failed} failed", flush=True)
        sys.exit(0 if self.passed and not self.failed else 1)
