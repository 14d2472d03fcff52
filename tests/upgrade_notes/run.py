#!/usr/bin/env python3
"""Upgrades a cluster that relies on every default that this release changed, by the notes' steps. All on loopback.

    tests/upgrade_notes/run.py [PART_OF_A_NAME...]

A name is that of an upgrade note, such as `two-consumers`. QUORATE_BIN_DIR has the new programs, and
QUORATE_OLD_PROGRAMS those of 0.15.0, by default where tests/harness/releases.rs builds them.
"""

import os
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from cases import CASES
from journeys import WithoutSteps, WithSteps
from results import Results

OLD_COMMIT = "1f141e5"


def programs() -> tuple[Path, Path]:
    """The folders of the old and the new programs."""
    cargo = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    releases = Path(os.environ.get("QUORATE_RELEASES_DIR", cargo / "quorate-releases"))
    old = Path(os.environ.get("QUORATE_OLD_PROGRAMS") or releases / OLD_COMMIT)
    new = Path(os.environ.get("QUORATE_BIN_DIR") or sys.exit("set QUORATE_BIN_DIR to the folder of the new programs"))
    for program in [folder / name for folder in (old, new) for name in ("quorate", "quoratectl")]:
        if not program.is_file():
            sys.exit(f"{program} is missing: the step `upgrade` of .ci/release builds the programs of {OLD_COMMIT}")
    return old.resolve(), new.resolve()


def main(parts: list[str]) -> int:
    chosen = [case for case in CASES if not parts or any(part in case.note for part in parts)]
    if not chosen:
        sys.exit("no such case. The cases are: " + ", ".join(case.note for case in CASES))
    old, new = programs()
    results = Results()
    for journey in (WithSteps, WithoutSteps):
        journey(chosen, old, new, results).run()
    return results.finish()


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
