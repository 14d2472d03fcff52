"""Copies the output of `cargo test`, then prints the slowest test programs and tests, and why tests failed.

Stable Rust does not report the duration of a test, but it follows from the times of the results: the runner starts
tests in the order of their names, RUST_TEST_THREADS at first and one more after each result.
"""

import os
import re
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

SHOWN = 20
PANIC_LINES = 8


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


def main() -> None:
    threads = int(os.environ["RUST_TEST_THREADS"])
    programs: list[Program] = []
    panics: list[list[str]] = []
    for raw in sys.stdin.buffer:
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
    totals = [(max(one.ended.values()) - one.started, one.name) for one in programs if one.ended]
    report("Slowest test programs", totals)
    tests = [row for one in programs for row in one.durations(threads)]
    report("Slowest tests, including any wait for their turn to start a cluster", tests)
    # Last, because a shortened log keeps its end.
    for panic in panics[:SHOWN]:
        print("\n" + "".join(panic), end="")


if __name__ == "__main__":
    main()
