"""Types docs/recover.md on the machines of docs/install.md, after the disasters that it is for."""
import pathlib, shlex, shutil

from isolation import step, until
from sessions import follow, typed

PAGE = pathlib.Path(__file__).resolve().parents[2] / "docs/recover.md"

# A quota of which little is used, a key that is kept, and one that is revoked after the backup.
BEFORE = r"""set -eux
cat >more.yaml <<'END'
limits:
  plan: { quota: 1000/month, per: consumer }
routes:
  more: { paths: ["/more/{*rest}"], upstream: docs, rewrite: { path: "/{rest}" }, limits: [plan] }
policies:
  more: permit(principal in Role::"reader", action == Action::"GET", resource == Route::"more");
END
quoratectl apply -f more.yaml
for key in kept revoked; do quoratectl keys create --consumer acme -o json >$key.json; done
quoratectl snapshot save /var/backups/quorate/backup-2026-12-21.quorate
# An unusable file that sorts last by name.
touch /var/backups/quorate/quorate-ffffffffffff-20261220T060013Z-r1200.quorate
chown quorate /var/backups/quorate/*
quoratectl keys revoke "$(jq -r .id revoked.json)"
quoratectl keys create --consumer acme
# Nothing is done to a node that runs.
quorate recover --config /etc/quorate/node.toml 2>&1 | grep 'a running node uses this directory'
"""

# What both keys get through the load balancer.
ANSWERS = r"""for key in kept revoked; do
  curl -s -o /dev/null -w '%{http_code} ' -H "X-Api-Key: $(jq -r .key $key.json)" http://lb/more/keys.md
done"""


def recover_page(world, shells):
    """Follows the page. `shells` are those in which docs/install.md was typed."""
    run = {name: shells[name][0] for name in world}

    def answers(wanted):
        until(f"the keys get {wanted}", lambda: run["node1"](ANSWERS)[1].strip() == wanted)

    code, output = run["node1"](f"bash -c {shlex.quote(BEFORE)}")
    assert code == 0, output
    answers("200 401")
    # As docs/install.md advises.
    contexts = world["node2"].root / "root/.config/quorate/contexts"
    shutil.copytree(world["node1"].root / "var/lib/quorate/operator", contexts)
    (contexts / "context.toml").rename(contexts / "default.toml")
    for name in ("node1", "node3"):
        run[name]("systemctl stop quorate")
    code, output = run["node1"]("runuser -u quorate -- quorate recover --config /etc/quorate/node.toml -o json | jq -e '.done == false and (.removed | length == 2)'")
    assert code == 0, output

    commands = typed(PAGE)
    restore = next(number for number, one in enumerate(commands) if one.place == "nodes")
    again = next(number for number, one in enumerate(commands) if one.command.startswith("export QUORATE_CONTEXT"))
    step("docs/recover.md: recover from a lost majority")
    follow(PAGE, commands[:restore], shells)
    answers("200 401")
    code, output = run["node2"]("quoratectl cluster join-token")
    assert code == 0, output
    run["node3"]("systemctl start --no-block quorate")
    removed = "journalctl --unit quorate | grep 'the cluster has removed this node: it stops'"
    until("an old node that comes back is refused", lambda: run["node3"](removed)[0] == 0)
    unit = lambda name: run["node3"](f"systemctl show --property {name} --value quorate")[1].strip()
    until("the old node stays stopped", lambda: unit("ActiveState") in ("failed", "inactive"))
    assert unit("NRestarts") == "0"
    step("docs/recover.md: restore a backup")
    follow(PAGE, commands[restore:again], shells)
    # The quota continues; and what the surviving directory knows to be revoked stays so.
    answers("200 401")
    step("docs/recover.md: restore again, after another revocation")
    code, output = run["node1"]('quoratectl keys revoke "$(jq -r .id kept.json)"')
    assert code == 0, output
    follow(PAGE, commands[restore:again], shells)
    answers("401 401")
    step("docs/recover.md: restore redundancy, recover admin access")
    follow(PAGE, commands[again:], shells)
