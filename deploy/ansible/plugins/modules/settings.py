#!/usr/bin/python
"""The settings that all nodes of a cluster share."""

DOCUMENTATION = r"""
module: settings
short_description: The settings of a Quorate cluster
description:
  - Settings of the whole cluster. Those of a node are a file, which the role C(node) writes.
options:
  voters:
    description: How many nodes vote.
    type: int
  learner_expiry:
    description: How long a non-voting node may be unreachable before it is removed, such as C(36h).
    type: str
  voter_timeout:
    description: How long a voter may be unreachable before a spare takes over its vote, such as C(5min). C(0s) means never.
    type: str
  leader_zones:
    description: The zones in which the leader should be. An empty list allows any zone.
    type: list
    elements: str
  audit_entries:
    description: How many entries the audit log keeps.
    type: int
  context:
    description: The context file of an admin, on the host.
    type: path
    default: /var/lib/quorate/operator/context.toml
attributes:
  check_mode: {support: full}
  diff_mode: {support: full}
"""

EXAMPLES = r"""
- quorate.gateway.settings: { learner_expiry: 36h }
"""

import re

from ansible_collections.quorate.gateway.plugins.module_utils.cluster import Cluster

UNITS = {"ms": 1, "s": 1000, "m": 60000, "min": 60000, "h": 3600000, "d": 86400000, "w": 7 * 86400000, "y": 365 * 86400000}


def milliseconds(text):
    """What a duration is. One that this does not read counts as another one than is set: the cluster says what is wrong with it."""
    parts = re.findall(r"(\d+)([a-z]+)", text)
    if "".join(number + unit for number, unit in parts) != text or any(unit not in UNITS for _number, unit in parts):
        return None
    return sum(int(number) * UNITS[unit] for number, unit in parts)


def main():
    types = {"voters": "int", "learner_expiry": "str", "voter_timeout": "str", "leader_zones": "list", "audit_entries": "int"}
    cluster = Cluster(**{name: {"type": kind} for name, kind in types.items()})
    wants = {name: cluster.wants[name] for name in types if cluster.wants[name] is not None}
    present = cluster.ask("cluster", "settings")
    is_so = {
        "voters": lambda value: value == present["voters"],
        "learner_expiry": lambda value: milliseconds(value) == present["learner_expiry_ms"],
        "voter_timeout": lambda value: milliseconds(value) == present.get("voter_timeout_ms", 0),
        "leader_zones": lambda value: set(map(str, value)) == set(present.get("leader_zones", [])),
        "audit_entries": lambda value: value == present["audit_entries_max"],
    }
    others = {name: value for name, value in wants.items() if not is_so[name](value)}
    if others and not cluster.only_looks:
        texts = {name: ",".join(map(str, value)) if isinstance(value, list) else str(value) for name, value in others.items()}
        options = [part for name, text in texts.items() for part in ("--" + name.replace("_", "-"), text)]
        cluster.ask("cluster", "settings", "set", *options)
    cluster.done(bool(others), "".join("+ %s: %s\n" % change for change in others.items()))


if __name__ == "__main__":
    main()
