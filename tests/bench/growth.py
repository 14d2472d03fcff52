#!/usr/bin/env python3
"""Times each feature at a usual size and at ten times that, through each interface, and reports what grows too fast.

    tests/bench/growth.py target/dist [--seed N] [PART OF A ROW'S NAME...]

The folder holds quorate and quoratectl. Inputs are drawn from the seed, which is new for each run. Times are CPU times
of the node and the command together. Work on a whole input may grow as that does, and work on one item must not grow
with the rest. The exit code is 1 if a row does either. It needs nginx, and some rows OpenTofu, Debian's modsecurity-crs or
libnginx-mod-http-modsecurity.
"""

import argparse
import random
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from sizes import firewall, rows
from sizes.site import Site, Unavailable

# Times vary by a third, and sorted maps add a logarithm.
GROWTH_MAX = {"whole": 15, "one": 3}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path)
    parser.add_argument("names", nargs="*")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6))
    options = parser.parse_intermixed_args()
    print(f"--seed {options.seed}\n{'row':52}{'usual':>8}{'ms':>11}{'at ten times':>14}{'growth':>8}")
    faults = 0
    for group, usual in rows.GROUPS:
        if options.names and not any(part in group.__name__ for part in options.names):
            continue
        try:
            few, many = (measure(group, options, size) for size in (usual, 10 * usual))
        except Unavailable as missing:
            print(f"{group.__name__}: skipped without {missing}")
            continue
        for (name, kind, before), (_, _, after) in zip(few, many, strict=True):
            is_fault = after > before * GROWTH_MAX[kind]
            faults += is_fault
            figures = f"{usual:8,}{before * 1e3:11.3f}{after * 1e3:14.3f}{after / before:8.1f}"
            print(f"{group.__name__ + ': ' + name:52}{figures}{'  TOO FAST A GROWTH' * is_fault}", flush=True)
    if not options.names or "modsecurity" in options.names:
        faults += firewall.compare(options.programs.resolve(), random.Random(options.seed))
    return 1 if faults else 0


def measure(group, options: argparse.Namespace, size: int) -> list[tuple[str, str, float]]:
    with Site(options.programs.resolve()) as site:
        return list(group(site, random.Random(options.seed), size))


if __name__ == "__main__":
    sys.exit(main())
