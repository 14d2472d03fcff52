#!/usr/bin/python
"""Routes, upstreams, limits and all else that a resource file can hold, as they are declared."""

DOCUMENTATION = r"""
module: resources
short_description: Applies resources to a Quorate cluster
description:
  - Applies routes, upstreams, consumers, limits, policies and all other resources atomically, in one revision.
  - Unlisted resources are kept, unless I(prune) is set.
  - Run it on one host that has a context, such as the first node.
options:
  resources:
    description: The resources, as a resource file has them. A file that they name needs its absolute path on the host.
    type: dict
  files:
    description: Resource files and folders on the host.
    type: list
    elements: path
  owner:
    description: The team that owns these resources. Resources of other owners are neither changed nor pruned.
    type: str
  take_over:
    description: Take over listed resources that have another owner.
    type: bool
    default: false
  prune:
    description: Delete the owner's unlisted resources. Deleting more than half of the resources requires I(force).
    type: bool
    default: false
  force:
    description: Let I(prune) delete more than half of the resources, or valid keys of I(owner).
    type: bool
    default: false
  context:
    description: The context file of an operator, on the host.
    type: path
    default: /var/lib/quorate/operator/context.toml
attributes:
  check_mode: {support: full}
  diff_mode: {support: full}
"""

EXAMPLES = r"""
- quorate.gateway.resources:
    resources:
      upstreams: { shop: { targets: ["http://10.0.0.10:9000"] } }
      routes: { shop: { paths: ["/shop/{*rest}"], upstream: shop, authenticate: [none], policies: "off" } }
"""

RETURN = r"""
changes:
  description: What has changed, with kind, name, action and diff.
  returned: always
  type: list
revision:
  description: The cluster's revision.
  returned: always
  type: int
"""

import json
import os

from ansible_collections.quorate.gateway.plugins.module_utils.cluster import Cluster


def main():
    cluster = Cluster(
        resources={"type": "dict"},
        files={"type": "list", "elements": "path", "default": []},
        owner={"type": "str"},
        take_over={"type": "bool", "default": False},
        prune={"type": "bool", "default": False},
        force={"type": "bool", "default": False},
    )
    files = list(cluster.wants["files"])
    if cluster.wants["resources"] is not None:
        # A resource file may be JSON. Errors name it.
        files.append(os.path.join(cluster.module.tmpdir, "resources.json"))
        with open(files[-1], "w") as file:
            json.dump(cluster.wants["resources"], file, indent=2)
    if not files:
        cluster.module.fail_json(msg="give `resources` or `files`")
    options = [option for file in files for option in ("-f", file)]
    if cluster.wants["owner"] is not None:
        options += ["--owner", cluster.wants["owner"]]
    if cluster.wants["take_over"]:
        options.append("--take-over")
    if cluster.wants["prune"]:
        options.append("--prune")
    answer = cluster.ask("diff", *options)
    if answer["changes"] and not cluster.only_looks:
        answer = cluster.ask("apply", *options, *(["--yes"] if cluster.wants["force"] else []))
    changes = answer["changes"]
    for place in answer["warnings"]:
        cluster.module.warn("%s: %s" % (place["field"], place["message"]))
    text = "".join("%s %s %s\n%s" % (one["action"], one["kind"], one["name"], one["diff"]) for one in changes)
    cluster.done(bool(changes), text, changes=changes, revision=answer["revision"])


if __name__ == "__main__":
    main()
