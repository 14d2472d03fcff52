#!/usr/bin/env python3
"""Types docs/install.md, from the package to the dashboards, docs/recover.md and docs/ansible.md on machines with systemd, and looks at the life of the package on the way:
installed, started, upgraded and purged. As root:
    tests/packages/install.py target/debug
"""
import json, os, pathlib, subprocess, sys

from isolation import isolate, run, step, until
from machines import ENVIRONMENT, machines
from recovery import recover_page
from sessions import PATIENT, Shell, follow, typed

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
PROGRAMS = pathlib.Path(sys.argv[1]).resolve()
NODES = ["node1", "node2", "node3"]

INSTALLED = r"""set -eux
[ "$(systemctl is-enabled quorate)" = disabled ]
[ "$(systemctl show --property MainPID --value quorate)" = 0 ]
man --where quorate quorate-run quoratectl quoratectl-keys
[ -x /usr/share/terraform/plugins/registry.opentofu.org/quorate/quorate/*/linux_*/terraform-provider-quorate_v* ]
bash -c '. /usr/share/bash-completion/completions/quoratectl; complete -p quoratectl'
quorate check /etc/quorate/node.toml
systemd-analyze verify quorate.service
# 10 is a service without any protection.
systemd-analyze security --threshold=20 quorate.service >/dev/null
# Started too early, the node says what is missing.
! systemctl start quorate
journalctl --unit quorate --no-pager | grep 'prepare it with `quorate init`'
systemctl stop quorate
systemctl reset-failed
"""

PURGED = r"""set -eux
process=$(systemctl show --property MainPID --value quorate)
[ "$(stat --format %U "/proc/$process")" = quorate ]
dpkg --purge quorate
[ ! -e "/proc/$process" ]
[ ! -e /etc/quorate ] && [ ! -e /var/lib/quorate ] && [ ! -e /usr/bin/quorate ]
[ ! -e /etc/systemd/system/multi-user.target.wants/quorate.service ]
"""


def packages(folder):
    """The package, and its next version, which has other default settings."""
    run(REPOSITORY / "deploy/debian/build.sh", PROGRAMS, folder, env=os.environ | {"COMPRESSION": "none"})
    [package] = folder.glob("*.deb")
    run("dpkg-deb", "--raw-extract", package, folder / "next")
    manual = [file.relative_to(REPOSITORY / "docs") for file in (REPOSITORY / "docs").rglob("*")]
    missing = [name for name in manual if not (folder / "next/usr/share/doc/quorate" / name).exists()]
    assert not missing, f"the package lacks {missing}"
    control = folder / "next/DEBIAN/control"
    control.write_text(control.read_text().replace("\nVersion: 0.2.0\n", "\nVersion: 0.3.0\n"))
    with (folder / "next/etc/quorate/node.toml").open("a") as settings:
        settings.write("# Next\n")
    run("dpkg-deb", "-Znone", "--build", folder / "next", folder)
    return package


def script(machine, text):
    """Runs a script there to its end."""
    ran = subprocess.run([*machine.inside(), "bash", "-c", text], env=ENVIRONMENT, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert ran.returncode == 0, f"on {machine.name}\n{ran.stdout}"


def install_page(world, package):
    page = REPOSITORY / "docs/install.md"
    shells = {name: [machine.shell()] for name, machine in world.items()}
    shells["nodes"] = [shells[name][0] for name in NODES]
    for machine in world.values():
        run("cp", package, machine.root / "root")
    commands = typed(page)
    settings = next(number for number, one in enumerate(commands) if one.command == "cat /etc/quorate/node.toml")
    end = next(number for number, one in enumerate(commands) if "/etc/prometheus" in one.command) + 2
    step("docs/install.md: the package")
    follow(page, commands[:settings], shells)
    script(world["node1"], INSTALLED)
    step("docs/install.md: a cluster, a load balancer, a route, a limit, dashboards")
    first = next(number for number, one in enumerate(commands) if "quoratectl apply" in one.command)
    follow(page, commands[settings:first], shells)
    assert shells["node1"][0](PATIENT)[0] == 0
    follow(page, commands[first:end], shells)
    step("what the page says is true: there is a console, and Prometheus reads all nodes")
    assert world["node1"].ask("curl", "--silent", "--output", "/dev/null", "--write-out", "%{http_code}", "http://127.0.0.1:9500/sign-in") == "200"
    targets = "http://127.0.0.1:9090/api/v1/targets"
    until("Prometheus reads all nodes", lambda: world["lb"].ask("curl", "--silent", targets).count('"health":"up"') == 3)
    return shells


def ansible_page(work, world):
    page = REPOSITORY / "docs/ansible.md"
    clean = ["env", "-i", *(f"{name}={value}" for name, value in ENVIRONMENT.items())]
    inside = {name: {"inside": machine.inside() + clean, "root": str(machine.root)} for name, machine in world.items()}
    settings = {
        "MACHINES": json.dumps(inside), "HOME": str(work), "LANG": "C.UTF-8", "ANSIBLE_CONNECTION_PLUGINS": str(REPOSITORY / "tests/packages/ansible_connection"),
        "ANSIBLE_TRANSPORT": "inside", "ANSIBLE_PIPELINING": "1", "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3",
        "ANSIBLE_COLLECTIONS_PATH": str(work / "packages/next/usr/share/ansible/collections"),
    }
    shell = Shell("bash", cwd=work / "packages", env=os.environ | settings)
    commands = typed(page)
    step("docs/ansible.md: a cluster of one")
    follow(page, commands[:3], {"": [shell]})
    before = world["node1"].ask("systemctl", "show", "--property", "MainPID", "--value", "quorate")
    step("docs/ansible.md: it grows, and is upgraded")
    follow(page, commands[3:5], {"": [shell]})
    for name in NODES:
        assert world[name].ask("dpkg-query", "--show", "--showformat", "${Version}", "quorate") == "0.3.0"
    assert world["node1"].ask("systemctl", "show", "--property", "MainPID", "--value", "quorate") not in ("0", before)
    status = world["node1"].ask("quoratectl", "--context", "/var/lib/quorate/operator/context.toml", "-o", "json", "cluster", "status")
    assert [one["reachable"] for one in json.loads(status)["nodes"]] == [True] * 3, status
    step("docs/ansible.md: resources, keys, operators, settings")
    follow(page, commands[5:], {"": [shell]})


work = isolate()
world = machines(work, {"lb": "10.0.0.10"} | {name: f"10.0.0.{11 + number}" for number, name in enumerate(NODES)})
step("four machines are up")
for machine in world.values():
    # No load balancer has to notice that a node stops.
    settings = machine.root / "etc/systemd/system/quorate.service.d"
    settings.mkdir()
    (settings / "test.conf").write_text("[Service]\nEnvironment=QUORATE_DRAIN_DELAY=100ms\n")
(work / "packages").mkdir()
package = packages(work / "packages")
step("there are two versions of the package")
try:
    recover_page(world, install_page(world, package))
    step("the package is purged")
    for name in NODES:
        script(world[name], PURGED)
    script(world["lb"], "dpkg --purge quorate")
    ansible_page(work, world)
except BaseException:
    for machine in world.values():
        print(f"--- {machine.name}\n{machine.ask('journalctl', '--no-pager', '--lines=40', '--unit=quorate', '--unit=haproxy', '--unit=prometheus')}")
    raise
step("all is well")
# The machines end with the process namespace.
os._exit(0)
