#!/usr/bin/env python3
"""Tests the Gateway API controller on the cluster of cluster.sh. As root, with a Python that has grpcio:

    QUORATE_BIN_DIR=FOLDER ~/.cargo/quorate-tools/bin/python3 tests/kubernetes/gateway_api.py [PART OF A NAME...]

FOLDER holds quorate, quoratectl, quorate-controller and echo-backend. The names start with guide, core/, extended/,
tenants/ or disruptions/.
"""

import importlib
from collections.abc import Callable

import guide
import installation
import kube
from objects import CLASS, named
from trial import CASES, Case, Trial

for group in ["core", "extended", "tenants", "disruptions"]:
    importlib.import_module(group)
# The cases of core.py prove these.
CORE_FEATURES = {"Gateway", "HTTPRoute", "GRPCRoute", "ReferenceGrant"}
passed: dict[str, bool] = {}


def run(case: Case) -> None:
    passed[case.name] = False
    trial = Trial(case.name, installation.install())
    try:
        case.run(trial)
    finally:
        trial.close()
    passed[case.name] = True


def every_claimed_feature_passes() -> None:
    trial = Trial("claims", installation.install())
    status = trial.status(named("GatewayClass", CLASS), "Accepted=True")["status"]
    claimed = {feature["name"] for feature in status["supportedFeatures"]}
    tested = CORE_FEATURES.union(*(case.features for case in CASES))
    assert claimed == tested, f"claimed without a case: {claimed - tested}; not claimed: {tested - claimed}"
    proofs = [case for case in CASES if case.features or case.name.startswith("core/")]
    for case in proofs:
        if case.name not in passed:
            run(case)
    failed = [case.name for case in proofs if not passed[case.name]]
    assert not failed, f"features are claimed although these cases fail: {failed}"


def scenario(case: Case) -> Callable[[], None]:
    def start() -> None:
        run(case)

    start.__name__ = case.name
    return start


if __name__ == "__main__":
    # The cluster has no route to the outside, so a download must precede it.
    installation.standard_crds()
    kube.main([guide.guide_works_as_written, *map(scenario, CASES), every_claimed_feature_passes])
