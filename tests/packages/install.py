#!/usr/bin/env python3
"""Types docs/install.md up to its dashboards, docs/recover.md and docs/ansible.md on machines with systemd, and looks at the life of the package on the way:
installed, started, upgraded and purged. As root:
    tests/packages/install.py target/debug
With QUORATE_OLD_PROGRAMS (versions.py) it instead upgrades a cluster of that release with Ansible, and rolls it back.
"""
import json, os, pathlib, sys

from debian import NODES, build, four_machines, script, shells_of
from encryption import encrypted_node
from isolation import isolate, run, step, until
from machines import ENVIRONMENT
from recovery import recover_page
from sessions import PATIENT, Shell, follow, typed
from versions import CURRENT, LATER, OLD_PROGRAMS, old_deploy, version_of

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
PROGRAMS = pathlib.Path(sys.argv[1]).resolve()
COLLECTIONS = "usr/share/ansible/collections"

INSTALLED = r"""set -eux
[ "$(systemctl is-enabled quorate)" = disabled ]
[ "$(systemctl show --property MainPID --value quorate)" = 0 ]
for page in quorate quorate-snapshot-restore quoratectl quoratectl-keys-create; do man --where $page; done
[ -x /usr/share/terraform/plugins/registry.opentofu.org/quorate/quorate/*/linux_*/terraform-provider-quorate_v* ]
bash -c '. /usr/share/bash-completion/completions/quoratectl; complete -p quoratectl'
bash -c '. /usr/share/bash-completion/completions/quorate; complete -p quorate'
quorate check /etc/quorate/node.toml
systemd-analyze verify quorate.service
# 10 is a service without any protection.
systemd-analyze security --threshold=20 quorate.service >/dev/null
[ "$(stat --format %U:%a /var/backups/quorate)" = quorate:700 ]
# Without data, the node says what to do, and stays stopped.
! systemctl start quorate
[ "$(systemctl is-active quorate)" = failed ]
journalctl --sync
journalctl --unit quorate --no-pager | grep 'members replace node1.*`quorate init`'
systemctl stop quorate
systemctl reset-failed
"""

ROTATED = r"""set -eux
curl --silent http://127.0.0.1:8080/before
timeout 30 sh -c 'until grep /before /var/log/quorate/access.log; do sleep 0.1; done'
logrotate --force /etc/logrotate.d/quorate
timeout 30 sh -c 'until [ -e /var/log/quorate/access.log ] && [ -e /var/log/quorate/admin.log ]; do sleep 0.1; done'
grep /before /var/log/quorate/access.log.1
grep '"event":"start"' /var/log/quorate/admin.log.1
"""

# The master process only starts the worker.
NOT_ROOT = r"""set -eux
master=$(systemctl show --property MainPID --value haproxy)
[ "$(stat --format %U "/proc/$(tr -d ' ' <"/proc/$master/task/$master/children")")" = haproxy ]
"""

RUN_BY_ROOT = r"""set -eux
systemctl stop quorate
timeout 60 quorate run --config /etc/quorate/node.toml 2>&1 | grep 'use `systemctl enable --now quorate`'
[ -z "$(find /var/lib/quorate ! -user quorate)" ]
systemctl enable --now quorate
"""

PURGED = r"""set -eux
process=$(systemctl show --property MainPID --value quorate)
[ "$(stat --format %U "/proc/$process")" = quorate ]
dpkg --purge quorate
[ ! -e "/proc/$process" ]
[ ! -e /etc/quorate ] && [ ! -e /var/lib/quorate ] && [ ! -e /usr/bin/quorate ]
[ ! -e /etc/systemd/system/multi-user.target.wants/quorate.service ]
"""


def packages(folder: pathlib.Path) -> pathlib.Path:
    """Builds the package, and that of a later commit, which has other default settings."""
    package = build(folder, PROGRAMS, version=CURRENT)
    manual = [file.relative_to(REPOSITORY / "docs") for file in (REPOSITORY / "docs").rglob("*")]
    missing = [name for name in manual if not (folder / CURRENT / "usr/share/doc/quorate" / name).exists()]
    assert not missing, f"the package lacks {missing}"
    defaults = REPOSITORY / "deploy/debian/node.toml"
    (folder / "node.toml").write_text(defaults.read_text() + "# Later\n")
    # Only this script's mount namespace sees the other file.
    run("mount", "--bind", folder / "node.toml", defaults)
    build(folder, PROGRAMS, version=LATER)
    run("umount", defaults)
    assert f"\nversion: {LATER}\n" in (folder / LATER / COLLECTIONS / "ansible_collections/quorate/gateway/galaxy.yml").read_text()
    return package


def install_page(world, package):
    page = REPOSITORY / "docs/install.md"
    shells = shells_of(world)
    for machine in world.values():
        run("cp", package, machine.root / "root")
    commands = typed(page)
    settings = next(number for number, one in enumerate(commands) if one.command == "cat /etc/quorate/node.toml")
    step("docs/install.md: the package")
    follow(page, commands[:settings], shells)
    script(world["node1"], INSTALLED)
    step("docs/install.md: a cluster, a route, a limit, HTTPS")
    first = next(number for number, one in enumerate(commands) if "quoratectl apply" in one.command)
    follow(page, commands[settings:first], shells)
    assert shells["node1"][0](PATIENT)[0] == 0
    dashboards = next(number for number, one in enumerate(commands) if one.command == "quoratectl console")
    follow(page, commands[first:dashboards], shells)
    script(world["lb"], NOT_ROOT)
    script(world["node2"], ROTATED)
    script(world["node3"], RUN_BY_ROOT)
    step("docs/install.md: dashboards")
    follow(page, commands[dashboards : next(number for number, one in enumerate(commands) if "/etc/prometheus" in one.command) + 2], shells)
    step("what the page says is true: there is a console, and Prometheus reads all nodes")
    assert world["node1"].ask("curl", "--silent", "--output", "/dev/null", "--write-out", "%{http_code}", "http://127.0.0.1:9500/sign-in") == "200"
    targets = "http://127.0.0.1:9090/api/v1/targets"
    until("Prometheus reads all nodes", lambda: world["lb"].ask("curl", "--silent", targets).count('"health":"up"') == 3)
    return shells


def ansible_shell(work: pathlib.Path, world: dict, version: str) -> Shell:
    """A shell in the folder of the packages, in which Ansible reaches the machines and has the collection of this version."""
    clean = ["env", "-i", *(f"{name}={value}" for name, value in ENVIRONMENT.items())]
    inside = {name: {"inside": machine.inside() + clean, "root": str(machine.root)} for name, machine in world.items()}
    settings = {
        "MACHINES": json.dumps(inside), "HOME": str(work), "LANG": "C.UTF-8", "ANSIBLE_CONNECTION_PLUGINS": str(REPOSITORY / "tests/packages/ansible_connection"),
        "ANSIBLE_TRANSPORT": "inside", "ANSIBLE_PIPELINING": "1", "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3",
        "ANSIBLE_COLLECTIONS_PATH": str(work / "packages" / version / COLLECTIONS),
    }
    return Shell("bash", cwd=work / "packages", env=os.environ | settings)


def members(world: dict) -> list[dict]:
    status = world["node1"].ask("quoratectl", "--context", "/var/lib/quorate/operator/context.toml", "-o", "json", "cluster", "status")
    return json.loads(status)["nodes"]


def ansible_page(work, world):
    page = REPOSITORY / "docs/ansible.md"
    shell = ansible_shell(work, world, LATER)
    commands = typed(page)
    step("docs/ansible.md: a cluster of one")
    follow(page, commands[:3], {"": [shell]})
    before = world["node1"].ask("systemctl", "show", "--property", "MainPID", "--value", "quorate")
    step("docs/ansible.md: it grows, and is upgraded")
    follow(page, commands[3:5], {"": [shell]})
    for name in NODES:
        assert world[name].ask("dpkg-query", "--show", "--showformat", "${Version}", "quorate") == LATER
    assert world["node1"].ask("systemctl", "show", "--property", "MainPID", "--value", "quorate") not in ("0", before)
    assert [one["reachable"] for one in members(world)] == [True] * 3, members(world)
    step("docs/ansible.md: resources, keys, operators, settings")
    follow(page, commands[5:], {"": [shell]})


def upgrade_from_an_earlier_release(work: pathlib.Path, world: dict) -> None:
    """The playbook of docs/ansible.md, from one real release to another: interrupted, repeated and undone."""
    old, new = version_of(OLD_PROGRAMS), version_of(PROGRAMS)
    files = {old: build(work / "packages", OLD_PROGRAMS, old_deploy(work)), new: build(work / "packages", PROGRAMS)}
    shells = {version: ansible_shell(work, world, version) for version in files}
    page = REPOSITORY / "docs/ansible.md"
    follow(page, [one for one in typed(page) if one.command.startswith(("cat ", "printf "))], {"": [shells[old]]})

    def processes() -> list[str]:
        return [world[name].ask("systemctl", "show", "--property", "MainPID", "--value", "quorate") for name in NODES]

    def play(version: str, options: str = "", collection: str = new, fails_with: str = "") -> str:
        code, output = shells[collection](f"ansible-playbook -i hosts.ini gateway.yml -e quorate_package={files[version].name} {options}")
        assert (code != 0) == bool(fails_with) and fails_with in output, output
        return output

    def expect(*versions: str) -> None:
        wanted = [(version, True) for version in versions]
        until(f"the nodes run {versions}", lambda: [(one["version"], one["reachable"]) for one in members(world)] == wanted)
        step(f"the nodes run {versions}")

    play(old, collection=old)
    expect(old, old, old)
    step("while a node is down, no other is restarted")
    script(world["node3"], "systemctl stop quorate")
    before = processes()
    play(new, fails_with="Wait until the other nodes are reachable")
    assert processes() == before
    script(world["node3"], "systemctl start quorate")
    step("the upgrade, after an installation on node2 was interrupted")
    run("cp", files[new], world["node2"].root / "root/new.deb")
    script(world["node2"], "dpkg --unpack new.deb")
    play(new)
    expect(new, new, new)
    step("a second run changes nothing, and an older package is rejected")
    before = processes()
    assert play(new).count(" changed=0 ") == 3
    play(old, fails_with="A later version is already installed")
    assert processes() == before
    step("the rollback, beginning with a node that is down")
    script(world["node2"], "systemctl stop quorate")
    play(old, "-e quorate_allow_downgrade=true --limit node2 -e quorate_admin_host=node1")
    expect(new, old, new)
    play(old, "-e quorate_allow_downgrade=true")
    expect(old, old, old)


def follow_the_manual(work: pathlib.Path, world: dict) -> None:
    package = packages(work / "packages")
    step("there are two versions of the package")
    recover_page(world, install_page(world, package))
    step("the package is purged")
    for name in NODES:
        script(world[name], PURGED)
    script(world["lb"], "dpkg --purge quorate")
    ansible_page(work, world)
    encrypted_node(world["lb"], ansible_shell(work, world, CURRENT), package)


work = isolate()
world = four_machines(work)
step("four machines are up")
for machine in world.values():
    # No load balancer has to notice that a node stops.
    settings = machine.root / "etc/systemd/system/quorate.service.d"
    settings.mkdir()
    (settings / "test.conf").write_text("[Service]\nEnvironment=QUORATE_DRAIN_DELAY=100ms\n")
(work / "packages").mkdir()
try:
    (upgrade_from_an_earlier_release if OLD_PROGRAMS else follow_the_manual)(work, world)
except BaseException:
    for machine in world.values():
        print(f"--- {machine.name}\n{machine.ask('journalctl', '--no-pager', '--lines=40', '--unit=quorate', '--unit=haproxy', '--unit=prometheus')}")
    raise
step("all is well")
# The machines end with the process namespace.
os._exit(0)
