"""What protocols.py and keycloak.py share: their command line, namespaces of their own, a real node and the count."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
import traceback
import urllib.request
from pathlib import Path

# Only a failure waits this long. Keycloak needs minutes to start on a busy machine.
SECONDS_MAX = 600
# Set inside the namespaces, to the folder of the run.
INSIDE = "QUORATE_SUITE_FOLDER"
OUTPUT_CHARS_MAX = 3000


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


def wait_for(what, condition, seconds=SECONDS_MAX):
    """Returns the first true value of `condition`."""
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.1)
    return found


def attempt(*command, stdin="", timeout=SECONDS_MAX, **options):
    """Runs a command to its end. Its `stdout` has both outputs."""
    options |= {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "errors": "replace"}
    return subprocess.run(list(map(str, command)), input=stdin, timeout=timeout, check=False, **options)


def run(*command, **options):
    """Returns the output of a command that must succeed."""
    ran = attempt(*command, **options)
    assert ran.returncode == 0, f"{' '.join(ran.args)}\n{ran.stdout[-OUTPUT_CHARS_MAX:]}"
    return ran.stdout


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def is_served(url):
    try:
        with urllib.request.urlopen(url, timeout=SECONDS_MAX):
            return True
    except OSError:
        return False


class Processes(contextlib.ExitStack):
    """A folder, ports and background processes, which all end with the `with` block."""

    def __init__(self):
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(dir="."))).resolve()

    def port(self):
        """A port that the kernel picks. It stays bound, so that no outgoing connection takes it."""
        holder = self.enter_context(socket.socket())
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        return holder.getsockname()[1]

    def certificate(self, name):
        """Creates a self-signed certificate for 127.0.0.1. Returns its file and its key's."""
        certificate, key = self.folder / f"{name}.pem", self.folder / f"{name}.key"
        options = ["-newkey", "rsa:2048", "-noenc", "-subj", f"/CN={name}", "-out", certificate, "-keyout", key]
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        run("openssl", "req", "-x509", *options, *extensions)
        return certificate, key

    def start(self, *command, **options):
        """Returns the process. Its `log` is the file with its output."""
        descriptor, log = tempfile.mkstemp(dir=self.folder)
        options |= {"stdin": subprocess.DEVNULL, "stdout": descriptor, "stderr": descriptor, "process_group": 0}
        process = subprocess.Popen(list(map(str, command)), **options)
        os.close(descriptor)
        process.log = Path(log)

        @self.callback
        def stop():
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()

        return process

    def serve(self, *command, until, **options):
        """Starts a server, and waits until it is ready."""
        process = self.start(*command, **options)
        wait_for(f"{command[0]} is ready", lambda: process.poll() is not None or until())
        assert process.poll() is None, f"{command[0]} has exited\n{process.log.read_text()[-OUTPUT_CHARS_MAX:]}"
        return process


class Node:
    """A cluster of one, from `init` and `run`. Unlike `quorate dev`, it has the defaults of production."""

    def __init__(self, processes, programs, settings=""):
        self.programs, self.folder = programs, processes.folder
        self.plain_port, self.tls_port, cluster_port, ops_port = (processes.port() for _ in range(4))
        self.certificate, key = processes.certificate("gateway")
        file = self.folder / "node.toml"
        file.write_text(f"""
            name = "node"
            data_dir = "data"
            access_log = "./access.log"
            gateway.bind = "127.0.0.1:{self.plain_port}"
            gateway_tls.bind = "127.0.0.1:{self.tls_port}"
            gateway_tls.certificates = [{{ certificate = "{self.certificate}", key = "{key}" }}]
            cluster.bind = "127.0.0.1:{cluster_port}"
            ops.bind = "127.0.0.1:{ops_port}"
            \n{settings}""")
        run(programs / "quorate", "init", "--config", file, "--context-dir", self.folder / "admin")
        [self.context] = self.folder.glob("admin/*.toml")
        ready = f"http://127.0.0.1:{ops_port}/readyz"
        self.process = processes.serve(programs / "quorate", "run", "--config", file, until=lambda: is_served(ready))

    def quoratectl(self, context=None):
        """The start of a command line, by default for the first admin."""
        return [str(self.programs / "quoratectl"), "--context", str(context or self.context), "--timeout", "60s"]

    def apply(self, resources):
        run(*self.quoratectl(), "apply", "-f", "-", stdin=resources)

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
