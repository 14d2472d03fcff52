#!/usr/bin/python
"""One subject's own amount of a limit."""

DOCUMENTATION = r"""
module: override
short_description: One subject's own amount of a Quorate limit
description:
  - Ensures that a subject has this override without an end, or has no override.
  - Grants and the subject's use are left alone.
options:
  limit:
    description: The limit's name.
    type: str
    required: true
  subject:
    description: One value for each part of the limit's C(per), separated by commas, such as a consumer's name.
    type: str
    required: true
  quota:
    description: A quota with the limit's window, such as C(5000/month), or C(unlimited).
    type: str
  rate:
    description: A rate such as C(100/s), or C(unlimited).
    type: str
  burst:
    description: The burst of I(rate). One second's worth by default.
    type: int
  in_flight:
    description: The maximum number of requests at once, or C(unlimited).
    type: raw
  state:
    description: Whether the subject has an override.
    type: str
    choices: [present, absent]
    default: present
  context:
    description: The context file of an operator, on the host.
    type: path
    default: /var/lib/quorate/operator/context.toml
attributes:
  check_mode: {support: full}
  diff_mode: {support: full}
"""

EXAMPLES = r"""
- quorate.gateway.override: { limit: monthly, subject: acme, quota: 5000/month }
- quorate.gateway.override: { limit: parallel, subject: acme, in_flight: 8 }
- quorate.gateway.override: { limit: burst, subject: acme, state: absent }
"""

from ansible_collections.quorate.gateway.plugins.module_utils.cluster import (  # type: ignore[import-not-found]
    Cluster,
)

PERIOD_SECONDS = {"s": 1, "min": 60, "hour": 3600, "day": 86400}


def rule_text(amount: str, is_rate: bool, burst: "int | None") -> str:
    """The amount as the cluster writes it. An invalid one equals no override, so the cluster reports its error."""
    tokens, _, unit = amount.partition("/")
    if amount.isdecimal():
        amount = f"{int(amount)} in flight"
    elif tokens.isdecimal():
        amount = f"{int(tokens)}/{unit}"
        if is_rate and burst is None and unit in PERIOD_SECONDS:
            burst = max(1, int(tokens) // PERIOD_SECONDS[unit])
    return amount if burst is None else f"{amount}, burst {burst}"


def main() -> None:
    cluster = Cluster(
        limit={"type": "str", "required": True},
        subject={"type": "str", "required": True},
        quota={"type": "str"},
        rate={"type": "str"},
        burst={"type": "int"},
        in_flight={"type": "raw"},
        state={"type": "str", "choices": ["present", "absent"], "default": "present"},
    )
    limit, subject, quota, rate = (cluster.wants[name] for name in ("limit", "subject", "quota", "rate"))
    is_wanted = cluster.wants["state"] == "present"
    in_flight = "" if cluster.wants["in_flight"] is None else str(cluster.wants["in_flight"])
    if is_wanted and sum(map(bool, (quota, rate, in_flight))) != 1:
        cluster.module.fail_json(msg="set exactly one of `quota`, `rate` and `in_flight`")
    command = ["limits", "override", limit, f"--subject={subject}"]
    # An override is deleted with its limit or consumer, so a missing one satisfies `absent`.
    now = cluster.ask(*command, "--show", missing={"rule": None, "until": None}, may_be_missing=not is_wanted)
    wanted = rule_text(quota or rate or in_flight, bool(rate), cluster.wants["burst"]) if is_wanted else None
    if (now["rule"], now["until"]) == (wanted, None):
        cluster.done(False)
    if not cluster.only_looks:
        given = [name for name in ("quota", "rate", "burst", "in_flight") if cluster.wants[name] not in (None, "")]
        amount = [f"--{name.replace('_', '-')}={cluster.wants[name]}" for name in given]
        cluster.ask(*command, *(amount if is_wanted else ["--remove"]))
    before = f"{now['rule']} until {now['until']}" if now["until"] else now["rule"]
    lines = [f"{sign} override {limit} {subject}: {rule}\n" for sign, rule in (("-", before), ("+", wanted)) if rule]
    cluster.done(True, "".join(lines))


if __name__ == "__main__":
    main()
