"""What the modules share: they ask the cluster by `quoratectl`, on the host where they run."""

import json

from ansible.module_utils.basic import AnsibleModule

CONTEXT = "/var/lib/quorate/operator/context.toml"


class Cluster:
    """A module, and the cluster that it is about."""

    def __init__(self, **options):
        options["context"] = {"type": "path", "default": CONTEXT}
        self.module = AnsibleModule(argument_spec=options, supports_check_mode=True)
        self.wants = self.module.params
        self.only_looks = self.module.check_mode
        # The error of a write that is committed, but that a node has not confirmed.
        self.pending = None

    def ask(self, *arguments, **answers):
        """Runs a command of quoratectl, and returns what it says. What the cluster refuses ends the module.

        With `missing`, that is the answer of a dry run about something that an earlier task would have made.
        With `may_be_missing`, it is the answer in a real run too.
        """
        command = ["quoratectl", "--context", self.wants["context"], "--output", "json", *arguments]
        code, output, errors = self.module.run_command(command)
        if code == 0:
            return json.loads(output)
        try:
            # Warnings may stand before it.
            error = json.loads(errors[errors.index("{"):])["error"]
            message = ": ".join(filter(None, [error["message"], error.get("hint")]))
        except (KeyError, TypeError, ValueError):
            error, message = {}, errors.strip() or "quoratectl ended with %s" % code
        if error.get("type") == "fence_pending":
            # The output may hold the only copy of a key, so the module goes on, and fails at its end.
            self.pending = message
            return json.loads(output)
        may_be_missing = self.only_looks or answers.get("may_be_missing")
        if may_be_missing and error.get("type") == "not_found" and "missing" in answers:
            return answers["missing"]
        self.module.fail_json(msg=message, rc=code)

    def done(self, changed, change="", **told):
        """Ends the module. `change` is shown by `--diff`."""
        result = dict(told, changed=changed, diff={"prepared": change} if change else {})
        if self.pending:
            self.module.fail_json(msg=self.pending, rc=3, **result)
        self.module.exit_json(**result)
