#!/usr/bin/python
"""Who may administer a cluster."""

DOCUMENTATION = r"""
module: operator
short_description: An operator of a Quorate cluster
description:
  - Ensures that an operator has access in this role, or has no access.
  - The private key is generated on the host and stored in the context file.
  - An operator whose certificate has expired gets a new one, which replaces its context file.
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
import tempfile

from ansible_collections.quorate.gateway.plugins.module_utils.cluster import Cluster


def main():
    cluster = Cluster(
        name={"type": "str", "required": True},
        role={"type": "str", "choices": ["viewer", "operator", "security", "admin"]},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        out={"type": "path"},
    )
    name, role = cluster.wants["name"], cluster.wants["role"]
    known = [one for one in cluster.ask("operators", "list") if one["name"] == name and one["state"] != "revoked"]
    if cluster.wants["state"] == "absent":
        if known and not cluster.only_looks:
            cluster.ask("operators", "revoke", name, "--yes")
        cluster.done(bool(known), "- operator %s\n" % name if known else "")
    if not known and role is None:
        cluster.module.fail_json(msg="there is no operator %s: give the `role` of a new one" % name)
    is_in_role = not known or role in (None, known[0]["role"])
    if not is_in_role and not cluster.only_looks:
        cluster.ask("operators", "update", name, "--role", role)
    if known and known[0]["state"] == "active":
        cluster.done(not is_in_role, "" if is_in_role else "~ operator %s (%s)\n" % (name, role))
    out = cluster.wants["out"] or os.path.join(os.path.dirname(cluster.wants["context"]), name + ".toml")
    if known and not cluster.only_looks:
        with tempfile.TemporaryDirectory(dir=os.path.dirname(os.path.abspath(out))) as folder:
            cluster.ask("operators", "reissue", name, "--out", os.path.join(folder, "context"))
            os.replace(os.path.join(folder, "context"), out)
    elif not cluster.only_looks:
        cluster.ask("operators", "create", name, "--role", role, "--out", out)
    cluster.done(True, "+ operator %s (%s)\n" % (name, role or known[0]["role"]), out=out)


if __name__ == "__main__":
    main()
