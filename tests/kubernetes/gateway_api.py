#!/usr/bin/env python3
"""Tests the Gateway API controller on the cluster of cluster.sh. As root, with a Python that has grpcio:

    QUORATE_BIN_DIR=FOLDER ~/.cargo/quorate-tools/bin/python3 tests/kubernetes/gateway_api.py [PART OF A NAME...]

FOLDER holds quorate, quoratectl, quorate-controller and echo-backend. The names start with guide, tenants/ or
disruptions/. conformance.sh tests the standard itself.
"""

import importlib
from collections.abc import Callable

import guide
import installation
import kube
from trial import CASES, Case, Trial

for group in ["tenants", "disruptions"]:
    importlib.import_module(group)


def scenario(case: Case) -> Callable[[], None]:
    def start() -> None:
        trial = Trial(case.name, installation.install())
        try:
            case.run(trial)
        finally:
            trial.close()

    start.__name__ = case.name
    return start


if __name__ == "__main__":
    # The cluster has no route to the outside, so a download must precede it.
    installation.standard_crds()
    kube.main([guide.guide_works_as_written, *map(scenario, CASES)])
