"""Runs the given `cargo test` command, then prints the slowest test programs and tests, and why tests failed.

If the tests print nothing for SILENCE_SECONDS, this stops them and names those that have not ended.

Stable Rust does not report the duration of a test, but it follows from the times of the results: the runner starts
tests in the order of their names, RUST_TEST_THREADS at first and one more after each result.
"""

import contextlib
import os
import queue
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

SHOWN = 20
PANIC_LINES = 8
SILENCE_SECONDS = 900


@dataclass
class Program:
    """One test program, and when each of its tests ended."""

    name: str
    started: float
    ended: dict[str, float] = field(default_factory=dict)

    def durations(self, threads: int) -> Iterator[tuple[float, str]]:
        starts = [self.started] * threads + list(self.ended.values())
        for test, started in zip(sorted(self.ended), starts, strict=False):
            yield self.ended[test] - started, f"{self.name}: {test}"


def report(title: str, rows: list[tuple[float, str]]) -> None:
    print(f"\n{title}")
    for seconds, name in sorted(rows, reverse=True)[:SHOWN]:
        print(f"{seconds:7.1f} s  {name}")


def output(tests: subprocess.Popen[bytes]) -> Iterator[bytes]:
    """The lines that the tests print, until they end or fall silent."""
    lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()

    def read() -> None:
        for line in tests.stdout or ():
            lines.put(line)
        tests.wait()
        lines.put(b"")

    threading.Thread(target=read, daemon=True).start()
    with contextlib.suppress(queue.Empty):
        yield from iter(lambda: lines.get(timeout=SILENCE_SECONDS), b"")


def follow(tests: subprocess.Popen[bytes]) -> int:
    threads = int(os.environ["RUST_TEST_THREADS"])
    programs: list[Program] = []
    panics: list[list[str]] = []
    slow: set[str] = set()
    for raw in output(tests):
        sys.stdout.buffer.write(raw)
        sys.stdout.buffer.flush()
        line = raw.decode(errors="replace")
        if re.match(r"thread '.*' .*panicked at ", line):
            panics.append([line])
        elif panics and len(panics[-1]) < PANIC_LINES:
            panics[-1].append(line)
        if found := re.match(r" +Running (?:unittests )?(\S+) \(.*/(\w+)-\w+\)", line):
            programs.append(Program(f"{found[2]} ({found[1]})", time.monotonic()))
        elif programs and (found := re.match(r"test (\S+)(?: - should panic)? \.\.\. ", line)):
            programs[-1].ended[found[1]] = time.monotonic()
            slow.discard(found[1])
        elif found := re.match(r"test (\S+) has been running for", line):
            slow.add(found[1])
    totals = [(max(one.ended.values()) - one.started, one.name) for one in programs if one.ended]
    report("Slowest test programs", totals)
    rows = [row for one in programs for row in one.durations(threads)]
    report("Slowest tests, including any wait for their turn to start a cluster", rows)
    # Last, because a shortened log keeps its end.
    for panic in panics[:SHOWN]:
        print("\n" + "".join(panic), end="")
    if tests.returncode is None:
        print(f"\nStopped after {SILENCE_SECONDS} s without output. Still running: {', '.join(sorted(slow))}")
    return 0 if tests.returncode == 0 else 1


def main() -> int:
    tests = subprocess.Popen(sys.argv[1:], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        return follow(tests)
    finally:
        if tests.returncode is None:
            os.killpg(tests.pid, signal.SIGKILL)


if __name__ == "__main__":
    sys.exit(main())
