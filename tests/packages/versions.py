"""The two builds between which the scripts of this folder upgrade.

Without an older build, the programs under test are packaged twice: as the frozen release, and as a later commit.
QUORATE_OLD_PROGRAMS names a folder with both programs of an earlier release. QUORATE_RELEASE names its commit, by
default the last frozen one, whose own scripts then package them.
"""

import os
import pathlib
import tomllib

from isolation import run

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
CURRENT = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# The example of docs/upgrade.md and docs/ansible.md. An unoptimised program does not name its commit.
LATER = f"{CURRENT}+20270105093000.g1a2b3c4"
OLD_PROGRAMS = os.environ.get("QUORATE_OLD_PROGRAMS") and pathlib.Path(os.environ["QUORATE_OLD_PROGRAMS"]).resolve()


def version_of(programs: pathlib.Path) -> str:
    return run(programs / "quorate", "--version").split()[1]


def old_deploy(work: pathlib.Path) -> pathlib.Path:
    """Checks out the earlier release, and returns its folder `deploy`."""
    [frozen] = (REPOSITORY / "tests/releases/interfaces").iterdir()
    run("git", "clone", "--quiet", "--shared", "--no-checkout", REPOSITORY, work / "old-sources")
    run("git", "-C", work / "old-sources", "checkout", "--quiet", os.environ.get("QUORATE_RELEASE", frozen.stem))
    return work / "old-sources/deploy"
