"""An encrypted node on a machine with systemd: set up and rotated by Ansible, then with its keys in a systemd credential. install.py calls it."""

import base64
import json
import os
import pathlib

from isolation import step, until
from machines import Machine
from sessions import Shell

CREDENTIAL = r"""set -eux
systemctl stop quorate
systemd-creds encrypt --name keys /etc/quorate/keys /etc/quorate/keys.cred
rm -r /etc/quorate/keys /root/quorate /var/lib/quorate/*
install -D -t /etc/systemd/system/quorate.service.d /usr/share/doc/quorate/examples/systemd/encryption.conf
sed -i 's|/etc/quorate/keys|/run/credentials/quorate.service/keys|' /etc/quorate/node.toml
systemctl daemon-reload
systemd-run --quiet --pipe --wait --unit quorate-setup --property LoadCredentialEncrypted=keys:/etc/quorate/keys.cred \
  quorate init --config /etc/quorate/node.toml --encryption-key-file /run/credentials/quorate-setup.service/keys --context-dir /root/quorate
systemctl start quorate
"""


def encrypted_node(machine: Machine, shell: Shell, package: pathlib.Path) -> None:
    old, new = (base64.b64encode(os.urandom(32)).decode() for _ in range(2))

    def play(keys: list[str], fails_with: str = "") -> str:
        settings = "voters = 1\n"
        variables = {"quorate_package": package.name, "quorate_settings": settings, "quorate_encryption_keys": keys}
        playbook = [{"hosts": "all", "serial": 1, "gather_facts": False, "roles": ["quorate.gateway.node"], "vars": variables}]
        (package.parent / "encrypted.yml").write_text(json.dumps(playbook))
        code, output = shell(f"ansible-playbook -vvv --diff -i {machine.name}, encrypted.yml")
        assert (code != 0) == bool(fails_with) and fails_with in output, output
        assert old[:20] not in output and new[:20] not in output, output
        return output

    def key_ids() -> list[str]:
        status = machine.ask("quoratectl", "--context", "/root/quorate/context.toml", "-o", "json", "cluster", "status")
        return json.loads(status)["nodes"][0].get("encryption_key_ids", []) if status else []

    def process() -> str:
        return machine.ask("systemctl", "show", "--property", "MainPID", "--value", "quorate")

    step("Ansible encrypts a node, and prints no key")
    play([old])
    first, running = until("the node has a key", key_ids), process()
    assert "Cluster.Status" in (machine.root / "var/log/quorate/admin.log").read_text()
    step("it rejects keys that would lock the node out")
    play([new], fails_with="has none of the keys")
    play([old, new[:-2]], fails_with="must be a list of keys")
    play([], fails_with="is encrypted, and that cannot change")
    step("it rotates the key without a restart")
    play([old, new])
    play([new])
    until("the node has only the new key", lambda: len(ids := key_ids()) == 1 and ids != first)
    assert process() == running
    rotated = key_ids()

    step("a node is created and runs with its keys in a systemd credential")
    (machine.root / "root/credential.sh").write_text(CREDENTIAL)
    code, output = machine.shell()("bash credential.sh")
    assert code == 0, output
    until("the node has the same key", lambda: key_ids() == rotated)
