"""Executes the first section of docs/gateway-api.md, on a cluster without Quorate and without the standard's CRDs."""

import re

import installation
import kube
from objects import ECHO_IMAGE

COMMANDS_MAX = 10
# One command: with a here-document, or with continued lines.
COMMAND = re.compile(r"^\S.*<<'END'\n(?:.*\n)*?END$|^\S(?:.*\\\n)*.*", re.MULTILINE)
# The last command's requests must fall into one calendar minute.
EARLY_IN_A_MINUTE = 'until [ "$(date +%-S)" -lt 30 ]; do sleep 1; done'


def guide_works_as_written() -> None:
    section = (kube.REPOSITORY / "docs/gateway-api.md").read_text().split("\n## ")[1]
    text = "".join(re.findall(r"```sh\n(.*?)```", section, re.DOTALL))
    [expected] = re.findall(r"```text\n(.*?)```", section, re.DOTALL)
    build = installation.build()
    # The cluster has its own registry, no route to the outside, and no load balancers.
    for pattern, local in {
        r"https://\S+/v1\.7\.1/standard-install\.yaml": str(installation.standard_crds()),
        r"quorate-\S+\.tgz": f"{build.chart} --set controller.service.type=ClusterIP",
        r"registry\.example\.com/quorate\b": build.repository,
        r"image: busybox": f"image: {ECHO_IMAGE}",
    }.items():
        text, count = re.subn(pattern, local, text)
        assert count == 1, f"the guide has {count} matches of {pattern}"
    *commands, last = COMMAND.findall(text)
    assert len(commands) < COMMANDS_MAX, f"the guide has {len(commands) + 1} commands"
    installation.uninstall()
    try:
        script = "\n".join([*commands, EARLY_IN_A_MINUTE, "echo ====", last])
        output = kube.run("bash", "-euo", "pipefail", "-c", script)
        installation.STAMP.write_text(installation.stamp())
        assert output.endswith(f"====\n{expected}"), output
    finally:
        kube.run("kubectl", "--namespace", "shop", "delete", "--ignore-not-found", "--now", "pod/shop", "service/shop")
    kube.step(f"{len(commands) + 1} commands")
