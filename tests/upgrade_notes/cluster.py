"""Three real nodes, each on its own loopback address, and the commands of their operator."""

import re
from pathlib import Path

from kit import nodes
from kit.nodes import Node, Programs
from kit.processes import ADDRESSES
from web import SECONDS_MAX, wait_for

SETTINGS = {
    # Longer timeouts, so that a busy machine does not isolate or overload a node.
    "timing": "wan",
    "gateway.lag_max": "30s",
    "drain_delay": "0s",
    "gateway.workers": 1,
}


class Cluster(nodes.Cluster):
    def __init__(self, old: Path, new: Path):
        self.old, self.new = Programs.of(old), Programs.of(new)
        super().__init__(self.old, seconds_max=SECONDS_MAX)
        self.is_finalized = False
        for number, address in enumerate(ADDRESSES, 1):
            self.add_node(f"n{number}", SETTINGS, address)

    def start(self):
        self.start_nodes()
        wait_for("three voters", lambda: all(row["role"] != "learner" for row in self.json("members", "list")))

    def restart(self, node: Node, programs: Programs):
        node.stop()
        node.programs = programs
        # The operator uses the `quoratectl` that is installed beside the first node.
        self.programs = self.nodes[0].programs
        node.start()
        wait_for("all nodes to be ready", lambda: all(other.is_ready() for other in self.nodes))

    def check_export(self) -> tuple[int, set[tuple[str, str, str]]]:
        """The exit code of the new `quorate check --upgrade` for an export, and each finding's kind, note and field."""
        file = self.write("export.yaml", self.ctl("export").stdout)
        ran = self.run(self.new.quorate, "check", "--upgrade", file, check=False)
        findings, open_note = set(), ""
        for line in ran.stdout.splitlines():
            if found := re.fullmatch(r"(error|warning): \S+ (\S+): .*?(?: \[([a-z-]+)\])?", line):
                findings.add((found[1], found[3] or "", found[2]))
            elif found := re.fullmatch(r"- .* \[([a-z-]+)\]", line):
                open_note = found[1]
            elif line.startswith("    "):
                findings.add(("traffic", open_note, line.split()[-1]))
        return ran.returncode, findings

    def problems(self, *codes: str) -> str:
        """The messages of the health problems with these codes."""
        problems = self.json("cluster", "health", check=False)["problems"]
        return "\n".join(problem["message"] for problem in problems if problem["code"] in codes)
