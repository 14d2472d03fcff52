"""Runs the tests that `cargo test` leaves out, by the groups of tests/groups/groups.txt.

The scripts beside this file call it in the copy that .ci/warm makes, after the build. The tests of one group in one
test program are a part. A part that has passed is recorded in the build folder, with a digest of its inputs.
"""

import argparse
import functools
import hashlib
import json
import os
import re
import subprocess
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

TABLE = Path("tests/groups/groups.txt")
RELEASE_STEPS = Path(".ci/release-steps")
REPORT = Path("target/nextest/default/junit.xml")
NEXTEST = ["--workspace", "--tests", "--run-ignored", "all"]
# The packages whose slow tests read no file and run no program of another package. Their test programs contain every
# crate that they run. Any file can be an input of the other packages, whose tests run nodes or follow the manual.
SELF_CONTAINED = {
    "access",
    "admin",
    "firewall",
    "fuzz",
    "machine",
    "pki",
    "raft",
    "session",
    "sim",
    "storage",
    "validation",
    "whole",
}
OF_ALL_TESTS = [Path(".cargo"), Path(".ci"), Path(".config"), Path("tests/prerequisites")]


@dataclass(frozen=True)
class Program:
    """A test program, with the programs of its package that it can start."""

    name: str
    package: str
    folder: Path
    executables: tuple[Path, ...]


@dataclass(frozen=True)
class Part:
    group: str
    program: Program

    def record(self) -> Path:
        return Path(os.environ["CARGO_TARGET_DIR"], "passed", self.group, self.program.name.replace("/", "-"))

    def has_passed(self) -> bool:
        return self.record().exists() and self.record().read_text() == inputs(self.program)


def output(*command: str | Path) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def runners() -> dict[str, str]:
    """What runs each group."""
    rows = (line.split() for line in TABLE.read_text().splitlines() if line and not line.startswith("#"))
    return {name: runner for name, runner, *_ in rows}


def parts() -> dict[Part, list[str]]:
    """All tests that `cargo test` leaves out. Exits if one is in no group, or if nothing runs it."""
    listed = json.loads(output("cargo", "nextest", "list", *NEXTEST, "--cargo-quiet", "--message-format", "json"))
    build = listed["rust-build-meta"]
    groups = runners()
    release_filters = re.findall(r"\.ci/built .* (\S+) --(?:include-)?ignored", RELEASE_STEPS.read_text())
    found: dict[Part, list[str]] = defaultdict(list)
    for name, suite in listed["rust-suites"].items():
        others = build["non-test-binaries"].get(suite["package-id"], [])
        executables = (Path(suite["binary-path"]), *(Path(build["target-directory"], one["path"]) for one in others))
        program = Program(name, suite["package-name"], Path(suite["cwd"]).relative_to(Path.cwd()), executables)
        ignored = [test for test, facts in suite["testcases"].items() if facts["ignored"]]
        # No list has the reasons, but a test program prints them when it is asked to run ignored tests.
        printed = output(executables[0], "--exact", *ignored) if ignored else ""
        reasons = dict(re.findall(r"^test (\S+) .*?ignored, ([^:\n]*)", printed, re.MULTILINE))
        for test in ignored:
            if reasons.get(test) not in groups:
                sys.exit(f'{name} {test} is in no group: write #[ignore = "GROUP"] with a group of {TABLE}')
            if reasons[test] == "release" and not any(words in test for words in release_filters):
                sys.exit(f"no step of {RELEASE_STEPS} runs {name} {test}: add one, or move the test to the group long")
            found[Part(reasons[test], program)].append(test)
    return found


@functools.cache
def file_digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


@functools.cache
def inputs(program: Program) -> str:
    """A digest of what the result of a program's tests depends on."""
    places = [program.folder, *OF_ALL_TESTS] if program.package in SELF_CONTAINED else [Path()]
    names = output("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", *places).split("\0")
    files = [path for path in sorted(set(map(Path, names))) if path.is_file()] + sorted(program.executables)
    facts = [f"{path} {os.access(path, os.X_OK)} {file_digest(path)}" for path in files]
    # These variables choose seeds and cases, so a pass with them is not one without them.
    variables = (name for name in os.environ if re.match("QUORATE_(?!ADVISORY_ARCHIVE)|PROPTEST_", name))
    facts += sorted(f"{name}={os.environ[name]}" for name in variables)
    facts.append(output("rustc", "--version", "--verbose"))
    return hashlib.sha256("\n".join(facts).encode()).hexdigest()


def filterset(part: Part, tests: list[str]) -> str:
    return f"(binary_id(={part.program.name}) & test(/^({'|'.join(tests)})$/))"


def nextest(filtersets: list[str]) -> bool:
    REPORT.unlink(missing_ok=True)
    command = ["cargo", "nextest", "run", *NEXTEST, "--retries", "0", *(f"--filterset={one}" for one in filtersets)]
    return subprocess.run(command, check=False).returncode == 0


def passed_tests() -> set[tuple[str, str]]:
    """The programs and names of the tests that passed in the last run."""
    cases = ElementTree.parse(REPORT).iter("testcase") if REPORT.exists() else ()
    is_green = (case for case in cases if not {one.tag for one in case} & {"failure", "error", "skipped"})
    return {(case.attrib["classname"], case.attrib["name"]) for case in is_green}


def run(due: dict[Part, list[str]]) -> bool:
    """Runs these parts side by side, and records each whose tests have all passed."""
    digests = {part: inputs(part.program) for part in due}
    for part in due:
        part.record().unlink(missing_ok=True)
    has_succeeded = nextest([filterset(part, tests) for part, tests in due.items()])
    passed = passed_tests()
    for part, tests in due.items():
        if all((part.program.name, test) in passed for test in tests):
            part.record().parent.mkdir(parents=True, exist_ok=True)
            part.record().write_text(digests[part])
    return has_succeeded


def main() -> bool:
    parser = argparse.ArgumentParser(prog=".ci/slow")
    parser.add_argument("groups", nargs="*", metavar="GROUP", help="by default, all that .ci/run has")
    parser.add_argument("--changed", action="store_true", help="leave out what has passed with the same inputs")
    parser.add_argument("--within", metavar="FILTERSET", help="run the quick and slow tests that match, and no others")
    arguments = parser.parse_args()
    known = [name for name, runner in runners().items() if runner != "none"]
    if unknown := set(arguments.groups) - set(known):
        parser.error(f"there is no group {', '.join(sorted(unknown))}. The groups are: {', '.join(known)}")
    groups = arguments.groups or [name for name, runner in runners().items() if runner == ".ci/run"]

    everything = parts()
    if arguments.within:
        others = [filterset(part, tests) for part, tests in everything.items() if part.group not in groups]
        return nextest([" - ".join([f"({arguments.within})", *others])])

    chosen = {part: tests for part, tests in everything.items() if part.group in groups}
    due = {part: tests for part, tests in chosen.items() if not (arguments.changed and part.has_passed())}
    has_succeeded = not due or run(due)
    for part in sorted(chosen, key=lambda part: (part.group, part.program.name)):
        result = "unchanged" if part not in due else "passed" if part.has_passed() else "FAILED"
        print(f"{result:<10}{len(chosen[part]):>4} tests of {part.group} in {part.program.name}")
    return has_succeeded and all(part.has_passed() for part in chosen)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
