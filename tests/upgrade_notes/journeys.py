"""The two upgrades. One takes the notes' steps. The other omits them, to prove that each case needs its step."""

import re
import traceback
from concurrent.futures import ThreadPoolExecutor

from case import SIGNING_SECRET, Case, Stops
from cluster import Cluster
from kit.nodes import Node
from kit.processes import Failed
from results import Results
from web import Rejected

CASES_AT_ONCE = 6


class Journey:
    title: str

    def __init__(self, kinds: list[type[Case]], old, new, results: Results):
        self.kinds, self.results, self.stage = kinds, results, ""
        self.cluster = Cluster(old, new)
        self.cases: list[Case] = []

    def run(self):
        for name in ["the cluster", *(kind.note for kind in self.kinds)]:
            self.results.add(f"{name} {self.title}")
        with self.cluster:
            try:
                self.install()
                self.travel()
            except Exception:  # noqa: BLE001
                self.results.fail(f"the cluster {self.title}", traceback.format_exc(), self.stage)
                for kind in self.kinds:
                    self.results.fail(f"{kind.note} {self.title}", "the upgrade ended early")

    def travel(self):
        raise NotImplementedError

    def install(self):
        self.enter("a cluster of the previous release")
        self.cases = [kind(self.cluster) for kind in self.kinds]
        self.cluster.start()
        self.cluster.ctl("secrets", "set", "signing", stdin=SIGNING_SECRET)
        self.each(lambda case: case.install())

    def enter(self, stage: str):
        self.stage = stage
        self.results.progress(f"{self.title}: {stage}")

    def fail(self, case: Case, problem: str, node: Node | None = None):
        self.results.fail(f"{case.note} {self.title}", problem, f"[{self.stage}{f', on {node.name}' if node else ''}]")

    def each(self, action, cases=None, at_once=1):
        """An error fails only its own case."""

        def attempt(case):
            try:
                action(case)
            except Exception as error:  # noqa: BLE001
                self.fail(case, f"{type(error).__name__}: {error}")

        pool = ThreadPoolExecutor(at_once)
        try:
            list(pool.map(attempt, self.cases if cases is None else cases))
        finally:
            # After a signal, the nodes must end at once.
            pool.shutdown(wait=False, cancel_futures=True)

    def stopping(self, *stops: Stops) -> list[Case]:
        return [case for case in self.cases if case.stops in stops]

    def must_pass(self, case: Case, request, node: Node):
        try:
            if request:
                request(node)
        except Rejected as rejection:
            self.fail(case, f"the {request.__name__} request is rejected: {rejection}", node)

    def must_be_rejected(self, case: Case, request, node: Node):
        if not request:
            return
        try:
            request(node)
        except Rejected:
            return
        self.fail(case, f"the {request.__name__} request passes", node)

    def must_name(self, cases: list[Case], command: str, output: str):
        for case in cases:
            for finding in case.findings():
                if not re.search(rf"\b{re.escape(finding.field)}(?![\w-])", output):
                    self.fail(case, f"{command} does not name {finding.field}")


class WithSteps(Journey):
    title = "with the steps"

    def travel(self):
        self.each(self.relies_on_old_default, at_once=CASES_AT_ONCE)
        self.check()

        self.enter("the steps before the upgrade")
        self.each(lambda case: case.step(), [case for case in self.cases if not case.needs_new_release])
        self.check()
        self.verify()
        self.roll("upgrade", self.cluster.new)
        # What the new release stores must be readable after the rollback.
        self.enter("a pipeline applies its files again")
        self.each(lambda case: case.apply())
        self.roll("rollback", self.cluster.old)
        self.roll("second upgrade", self.cluster.new)

        self.enter("the steps before finalizing")
        self.each(lambda case: case.step(), [case for case in self.cases if case.needs_new_release])
        self.check()
        self.verify()

        self.enter("finalized")
        self.cluster.ctl("cluster", "finalize-upgrade", "--yes")
        self.cluster.is_finalized = True
        self.check()
        self.verify()
        if problems := self.cluster.problems("protection_ineffective", "header_dropped", "states_differ"):
            raise Failed(f"health still reports: {problems}")

    def relies_on_old_default(self, case: Case):
        for node in case.nodes:
            self.must_pass(case, case.wanted, node)
            self.must_pass(case, case.unwanted, node)
            self.must_be_rejected(case, case.guarded, node)

    def check(self):
        """`quorate check --upgrade` must have exactly the findings of the cases, and fail while one needs a step."""
        code, found = self.cluster.check_export()
        expected = set().union(*(case.findings() for case in self.cases))
        needs_step = any(finding.kind != "traffic" for finding in expected)
        if found != expected or code != int(needs_step):
            problem = f"`quorate check` exits with {code}, misses {expected - found} and adds {found - expected}"
            self.results.fail(f"the cluster {self.title}", problem, f"[{self.stage}]")

    def roll(self, name: str, programs):
        for node in self.cluster.nodes:
            self.enter(f"{name} of {node.name}")
            self.cluster.restart(node, programs)
            self.verify()

    def verify(self):
        self.each(self.verify_case, at_once=CASES_AT_ONCE)

    def verify_case(self, case: Case):
        for node in case.nodes:
            self.must_pass(case, case.wanted, node)
            self.must_be_rejected(case, case.guarded, node)
            is_strict = self.cluster.is_finalized if case.stops is Stops.LEVEL else node.programs == self.cluster.new
            if case.has_stepped and is_strict:
                self.must_be_rejected(case, case.unwanted, node)


class WithoutSteps(Journey):
    """It takes a step only once the damage has shown, and only to get further."""

    title = "without the steps"

    def travel(self):
        self.enter("upgrade")
        for node in self.cluster.nodes:
            self.cluster.restart(node, self.cluster.new)
        self.each(self.must_suffer, self.stopping(Stops.TRAFFIC), CASES_AT_ONCE)
        self.each(self.must_not_suffer, self.stopping(Stops.LEVEL, Stops.PIPELINE), CASES_AT_ONCE)
        self.must_name(self.stopping(Stops.PIPELINE), "health", self.cluster.problems("protection_ineffective"))

        if self.stopping(Stops.PIPELINE):
            refusal = self.cluster.ctl("cluster", "finalize-upgrade", "--yes", check=False)
            assert refusal.returncode == 1, f"`finalize-upgrade` does not refuse: {refusal.stderr}"

        self.enter("late steps")
        self.each(lambda case: case.step(), self.stopping(Stops.TRAFFIC, Stops.PIPELINE))

        self.enter("finalized")
        warnings = self.cluster.ctl("cluster", "finalize-upgrade", "--yes").stderr
        self.cluster.is_finalized = True
        self.must_name(self.stopping(Stops.LEVEL), "`finalize-upgrade`", warnings)
        self.each(self.must_suffer, self.stopping(Stops.LEVEL), CASES_AT_ONCE)

    def must_suffer(self, case: Case):
        for node in case.nodes:
            self.must_be_rejected(case, case.wanted, node)

    def must_not_suffer(self, case: Case):
        for node in case.nodes:
            self.must_pass(case, case.wanted, node)
