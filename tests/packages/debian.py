"""Builds the Debian package, and prepares the machines of docs/install.md for it."""
import os
import pathlib
import subprocess

from isolation import run
from machines import ENVIRONMENT, machines
from versions import REPOSITORY, version_of

NODES = ["node1", "node2", "node3"]


def build(folder: pathlib.Path, programs: pathlib.Path, deploy: pathlib.Path = REPOSITORY / "deploy", version: str = "") -> pathlib.Path:
    """Builds a package, and unpacks its collection and manual into a folder beside it that is named after its version."""
    run(deploy / "debian/build.sh", programs, folder, env=os.environ | {"COMPRESSION": "none", "VERSION": version})
    version = version or version_of(programs)
    [package] = folder.glob(f"quorate_{version}_*.deb")
    (folder / version).mkdir()
    run("bash", "-o", "pipefail", "-c", 'dpkg-deb --fsys-tarfile "$0" | tar --extract --directory "$1" ./usr/share', package, folder / version)
    return package


def four_machines(work: pathlib.Path) -> dict:
    return machines(work, {"lb": "10.0.0.10"} | {name: f"10.0.0.{11 + number}" for number, name in enumerate(NODES)})


def shells_of(world: dict) -> dict:
    """A shell on each machine, by the names in the page's prompts."""
    shells = {name: [machine.shell()] for name, machine in world.items()}
    shells["nodes"] = [shells[name][0] for name in NODES]
    shells["others"] = shells["nodes"][1:]
    return shells


def script(machine, text):
    """Runs a script there to its end."""
    ran = subprocess.run([*machine.inside(), "bash", "-c", text], check=False, env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert ran.returncode == 0, f"on {machine.name}\n{ran.stdout}"
