"""Commands, background processes, ports and waits. This file knows nothing about Quorate's programs."""

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

# Only a failure waits this long. Keycloak needs minutes to start on a busy machine.
SECONDS_MAX = 600
POLL_SECONDS = 0.1
OUTPUT_CHARS_MAX = 3000
ADDRESSES = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]


class Failed(Exception):
    """A command or a server ended with an error."""


class Processes(contextlib.ExitStack):
    """A folder, ports and background processes, which all end with the `with` block.

    `seconds_max` limits each command and each start. With `shows_errors`, standard error bypasses the logs.
    """

    def __init__(self, folder: Path | None = None, seconds_max: float = SECONDS_MAX, shows_errors: bool = False):
        super().__init__()
        self.folder = Path(folder or self.enter_context(tempfile.TemporaryDirectory(prefix="quorate-"))).resolve()
        self.seconds_max = seconds_max
        self.shows_errors = shows_errors
        # Nodes read their settings from QUORATE_ variables too, and warn about those of the test.
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        # An exit unwinds the stack, which stops the processes.
        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, lambda *_: sys.exit("stopped by a signal"))

    def port(self) -> int:
        """A port that the kernel picks. It stays bound on all ADDRESSES, so only a server that asks for it gets it."""
        while True:
            port = 0
            with contextlib.suppress(OSError):
                for address in ADDRESSES:
                    holder = self.enter_context(socket.socket())
                    holder.bind((address, port))
                    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                    port = holder.getsockname()[1]
                return port
            if not port:
                raise OSError("no port is free")

    def write(self, name: str, content: str | bytes | dict | list) -> Path:
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        content = json.dumps(content) if isinstance(content, (dict, list)) else content
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return path

    def run(self, *command, inside=".", environment: dict | None = None, **options) -> subprocess.CompletedProcess:
        variables = self.environment | (environment or {})
        return run(*command, cwd=self.folder / inside, env=variables, timeout=self.seconds_max, **options)

    def spawn(self, *command, environment: dict | None = None, **options) -> subprocess.Popen:
        """Starts a background process. Its `log` is the file with its output."""
        descriptor, log = tempfile.mkstemp(dir=self.folder)
        errors = None if self.shows_errors else descriptor
        options |= {"stdin": subprocess.DEVNULL, "stdout": descriptor, "stderr": errors}
        variables = self.environment | (environment or {})
        process = subprocess.Popen(list(map(str, command)), cwd=self.folder, env=variables, process_group=0, **options)
        os.close(descriptor)
        process.log = Path(log)
        self.callback(stop_group, process)
        return process

    def serve(self, *command, port: int | None = None, until: Callable | None = None, **options) -> subprocess.Popen:
        """Starts a server, and waits until it listens on `port`, or `until` holds."""
        process = self.spawn(*command, **options)
        is_ready = until or (lambda: listens(port))
        wait_for(f"{command[0]} is ready", lambda: must_run(process) and is_ready(), self.seconds_max)
        return process


def run(*command, stdin="", check=True, timeout=SECONDS_MAX, **options) -> subprocess.CompletedProcess:
    """Runs a command to its end, and captures its outputs."""
    command = list(map(str, command))
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True, "errors": "replace"} | options
    ran = subprocess.run(command, input=stdin, timeout=timeout, check=False, **options)
    if check and ran.returncode:
        output = ran.stdout + (ran.stderr or "")
        raise Failed(f"{' '.join(command)} exited with {ran.returncode}\n{output[-OUTPUT_CHARS_MAX:]}")
    return ran


def must_run(process: subprocess.Popen) -> bool:
    """Raises `Failed` with the end of its log if a process from `spawn` has exited."""
    if process.poll() is not None:
        output = process.log.read_text(errors="replace")
        raise Failed(f"{' '.join(process.args)} exited with {process.returncode}\n{output[-OUTPUT_CHARS_MAX:]}")
    return True


def stop_group(process: subprocess.Popen):
    """Ends a process and its children. They get 5 s to delete their temporary files."""
    if process.poll() is not None:
        return
    for number in (signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
            os.killpg(process.pid, number)
            process.wait(5)


def wait_for(what: str, condition: Callable, seconds: float = SECONDS_MAX):
    """Returns the first true value of `condition`."""
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(POLL_SECONDS)
    return found


def retry(attempt: Callable, seconds: float):
    """Repeats `attempt` while it raises `Failed`, and returns its result."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(Failed):
            return attempt()
        time.sleep(POLL_SECONDS)
    return attempt()


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def fetch(address: str, path: str) -> tuple[int, str]:
    """The status and the body of a GET. The status is 0 if the connection fails."""
    connection = http.client.HTTPConnection(address, timeout=60)
    with contextlib.suppress(OSError), contextlib.closing(connection):
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    return 0, ""
