#!/usr/bin/python
"""Who may administer a cluster."""

DOCUMENTATION = r"""
module: operator
short_description: An operator of a Quorate cluster
description:
  - Ensures that an operator has access in this role, or has no access.
  - The private key is generated on the host and stored in the context file.
options:
  name:
    description: The operator's name.
    type: str
    required: true
  role:
    description: The operator's role. Required for a new operator.
    type: str
    choices: [viewer, operator, security, admin]
  state:
    description: Whether the operator has access. C(absent) refuses it from now on, on every node.
    type: str
    choices: [present, absent]
    default: present
  out:
    description: Where a new operator's context file goes, on the host. C(NAME.toml) beside I(context) by default.
    type: path
  context:
    description: The context file of an admin, on the host.
    type: path
    default: /var/lib/quorate/operator/context.toml
attributes:
  check_mode: {support: full}
  diff_mode: {support: full}
"""

EXAMPLES = r"""
- quorate.gateway.operator: { name: ann, role: viewer, out: /etc/quorate/ann.toml }
"""

RETURN = r"""
out:
  description: The context file.
  returned: when it was made
  type: str
"""

import os

from ansible_collections.quorate.gateway.plugins.module_utils.cluster import Cluster


def main():
    cluster = Cluster(
        name={"type": "str", "required": True},
        role={"type": "str", "choices": ["viewer", "operator", "security", "admin"]},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        out={"type": "path"},
    )
    name, role = cluster.wants["name"], cluster.wants["role"]
    known = [one for one in cluster.ask("operators", "list") if one["name"] == name and one["state"] == "active"]
    if cluster.wants["state"] == "absent":
        if known and not cluster.only_looks:
            cluster.ask("operators", "revoke", name, "--yes")
        cluster.done(bool(known), "- operator %s\n" % name if known else "")
    if known:
        if role not in (None, known[0]["role"]):
            cluster.module.fail_json(msg="%s has the role %s: to change it, set `state: absent` first" % (name, known[0]["role"]))
        cluster.done(False)
    if role is None:
        cluster.module.fail_json(msg="there is no operator %s: give the `role` of a new one" % name)
    out = cluster.wants["out"] or os.path.join(os.path.dirname(cluster.wants["context"]), name + ".toml")
    if not cluster.only_looks:
        cluster.ask("operators", "create", name, "--role", role, "--out", out)
    cluster.done(True, "+ operator %s (%s)\n" % (name, role), out=out)


if __name__ == "__main__":
    main()
