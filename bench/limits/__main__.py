"""Measures large nodes under a real memory limit. It needs root.

    cargo xtask bench --release limits keys files catch-up expiries
    cargo xtask bench limits --earlier PATH --documents 200000 upgrade

Memory is the peak of anonymous resident memory. It exits with 1 if a node is killed or refuses work, and not on a
missed goal.
"""

import argparse
import random
import signal
from pathlib import Path

from cases import CASES, Plan


def main() -> None:
    cases = "\n".join(f"  {name:10} {case.__doc__}" for name, case in CASES.items())
    parser = argparse.ArgumentParser(
        prog="cargo xtask bench limits",
        description=__doc__,
        epilog=f"cases:\n{cases}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--node", type=Path, required=True, help="the binary; xtask passes the one that it builds")
    parser.add_argument("--earlier", type=Path, help="the binary of an earlier release, for upgrade")
    parser.add_argument("--limit", type=int, default=256, help="MiB for each node (default: %(default)s)")
    parser.add_argument("--documents", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--files", type=int, default=200_000, help="default: %(default)s")
    parser.add_argument("cases", nargs="+", choices=CASES)
    arguments = parser.parse_args()
    plan = Plan(arguments.node, arguments.earlier, arguments.limit, arguments.documents, arguments.files)
    random.seed(1)
    # So that nodes and their control groups are removed.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for name in arguments.cases:
        CASES[name](plan)


if __name__ == "__main__":
    main()
