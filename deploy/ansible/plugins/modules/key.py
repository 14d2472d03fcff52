#!/usr/bin/python
"""An API key of a consumer, known by its name."""

DOCUMENTATION = r"""
module: key
short_description: An API key of a Quorate cluster
description:
  - Ensures that a consumer has an active key of this name, or has none. A paused key counts, and stays paused.
  - The key is returned only once, when it is created. Set C(no_log) on the task, and store the key for its client.
options:
  consumer:
    description: The consumer that owns the key.
    type: str
    required: true
  name:
    description: The key's name. Names are not unique; this module creates a key only if none has the name.
    type: str
    required: true
  state:
    description: Whether there is an active key of that name. With C(absent) all of them are revoked, on every node.
    type: str
    choices: [present, absent]
    default: present
  scopes:
    description: The scopes of a new key.
    type: list
    elements: str
  expires:
    description: How long a new key lasts, such as C(90d).
    type: str
  context:
    description: The context file of an operator, on the host.
    type: path
    default: /var/lib/quorate/operator/context.toml
attributes:
  check_mode: {support: full}
  diff_mode: {support: full}
"""

EXAMPLES = r"""
- quorate.gateway.key: { consumer: acme, name: checkout, expires: 90d }
  register: made
  no_log: true
"""

RETURN = r"""
id:
  description: The key's id.
  returned: when there is one
  type: str
key:
  description: The key.
  returned: when it was made
  type: str
"""

from ansible_collections.quorate.gateway.plugins.module_utils.cluster import Cluster


def main():
    cluster = Cluster(
        consumer={"type": "str", "required": True},
        name={"type": "str", "required": True, "no_log": False},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
        scopes={"type": "list", "elements": "str", "default": []},
        expires={"type": "str"},
    )
    consumer, name = cluster.wants["consumer"], cluster.wants["name"]
    keys = [one for one in cluster.ask("keys", "list", "--consumer", consumer, missing=[])
            if one["name"] == name and one["state"] in ("active", "rotating", "paused")]
    if cluster.wants["state"] == "absent":
        if not cluster.only_looks:
            for one in keys:
                cluster.ask("keys", "revoke", one["id"])
        cluster.done(bool(keys), "".join("- key %s (%s) of %s\n" % (one["id"], name, consumer) for one in keys))
    if keys:
        cluster.done(False, id=keys[0]["id"])
    change = "+ key %s of %s\n" % (name, consumer)
    if cluster.only_looks:
        cluster.done(True, change)
    options = ["--consumer", consumer, "--name", name]
    if cluster.wants["scopes"]:
        options += ["--scopes", ",".join(cluster.wants["scopes"])]
    if cluster.wants["expires"]:
        options += ["--expires", cluster.wants["expires"]]
    made = cluster.ask("keys", "create", *options)
    cluster.done(True, change, id=made["id"], key=made["key"])


if __name__ == "__main__":
    main()
