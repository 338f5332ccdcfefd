"""Measures Peat and other systems over thin, slow, lossy and intermittent links. Needs Linux, root, ip and openssl.

    python3 bench/links --node target/release/peat-node --quick
    python3 bench/links --node target/release/peat-node --with nats,mosquitto --seed 1 --seed 2 --markdown bulk
    python3 bench/links --node target/release/peat-node --link rate=9600,rtt=2,loss=0.05 idle bulk bulk+five

Each run has two network namespaces and an emulated link between them. Host A writes; host B dials A and reads. Bytes
are those of IP packets in both directions, lost ones included. With five readers or two writers they are divided by
that number. The runs mostly wait, so they go side by side; if "emulator's lag s" nears the round trip, lower --jobs.
Prints a row as each run ends. Exits with 1 if Peat misses a goal or does not connect.
"""

import argparse
import os
import shutil
import signal
import sys
from dataclasses import replace
from functools import partial
from multiprocessing import Pool
from pathlib import Path

import mosquitto
import nats
import syncthing
from measure import OTHERS, Job, measure
from profiles import parse_link
from results import load, markdown, save
from runs import RUNS, Run
from setups import SETUPS
from system import Programs


def parser() -> argparse.ArgumentParser:
    setups = "\n".join(f"  {name:13} {setup.__doc__}" for name, setup in SETUPS.items())
    parser = argparse.ArgumentParser(
        "python3 bench/links",
        description=__doc__,
        epilog=f"set-ups of Peat, as in bulk+relay@geo:\n{setups}",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="a case, link, set-up or CASE@LINK; by default all: 30 minutes")
    add("--node", metavar="PATH", help="peat-node; without it, Peat is not measured")
    add("--other-node", metavar="PATH", help="another peat-node for host B, such as an earlier release")
    add("--relay-server", metavar="PATH", help="iroh-relay; without it, the runs through a relay are skipped")
    add("--bridge", metavar="PATH", help="peat-bridge, which needs mosquitto; without it, its runs are skipped")
    add("--with", dest="others", default="", metavar="NAME,…", help=f"also measure these from PATH: {', '.join(OTHERS)}")
    add("--quick", action="store_true", help="only a set of runs that ends within four minutes")
    add(
        "--seed", type=int, action="append", metavar="N", help="decides which packets are lost; repeat it for more runs"
    )
    add(
        "--link",
        help="your own link, without goals: rate=BIT/S,rtt=S and any of loss=SHARE, back=BIT/S, mtu=BYTES, up=S,down=S, "
        "queue=BYTES, longest=BYTES (longer packets vanish)",
    )
    add("--jobs", type=int, default=80, metavar="N", help="most runs at a time (default: 80)")
    add("--json", type=Path, metavar="FILE", help="save the results")
    add("--merge", type=Path, action="append", default=[], metavar="FILE", help="add saved results; may be repeated")
    add("--markdown", action="store_true", help="end with a table of all systems; the rows go to standard error")
    add("--trace", type=Path, metavar="DIR", help="keep the logs and a list of the packets of each run")
    add("--list", action="store_true", help="print the chosen runs and their goals")
    return parser


def choose_runs(arguments: argparse.Namespace) -> list[Run]:
    names = set(arguments.names)
    runs = [run for run in RUNS if (run.is_quick or not arguments.quick) and (not names or names & run.names)]
    if unknown := names.difference(*(run.names for run in runs)):
        raise ValueError(f"no such run: {', '.join(sorted(unknown))}; see --list")
    if arguments.link:
        link = parse_link(arguments.link)
        longest = {run.title: run for run in sorted(runs, key=lambda run: run.seconds)}
        runs = [replace(run, link=link, goals={}) for run in longest.values()]
    return runs


def find(program: str | None, remedy: str) -> str:
    if not program:
        return ""
    if path := shutil.which(program) or shutil.which(program, path=".:/usr/sbin"):
        return os.path.abspath(path)
    raise ValueError(f"cannot run {program}; {remedy}")


def plan(arguments: argparse.Namespace, runs: list[Run]) -> tuple[list[Job], Programs]:
    others = [name for name in arguments.others.split(",") if name]
    if unknown := set(others) - OTHERS.keys():
        raise ValueError(f"--with knows {', '.join(OTHERS)}, not {', '.join(unknown)}")
    build = "build it: cargo build --release --bin peat-node"
    needs_mosquitto = "mosquitto" in others or arguments.bridge
    programs = Programs(
        find(arguments.node, build),
        find(arguments.other_node or arguments.node, build),
        find(arguments.relay_server, "install it: cargo install --locked iroh-relay --features server"),
        find("nats-server" if "nats" in others else None, f"install it into PATH: {nats.INSTALL}"),
        find("mosquitto" if needs_mosquitto else None, f"install it into PATH: {mosquitto.INSTALL}"),
        find("syncthing" if "syncthing" in others else None, f"install it into PATH: {syncthing.INSTALL}"),
        find(arguments.bridge, "build it: cargo build --release --bin peat-bridge"),
    )
    for setup, program, flag in (("relay", programs.relay, "--relay-server"), ("bridge", programs.bridge, "--bridge")):
        if programs.node and not program and any(run.setup == setup for run in runs):
            if any(setup in name for name in arguments.names):
                raise ValueError(f"the runs through a {setup} need {flag}")
            print(f"no {flag}: the runs through a {setup} are skipped", file=sys.stderr)
            runs = [run for run in runs if run.setup != setup]
    systems = ["peat", *others] if programs.node else others
    jobs = [Job(run, system, seed) for seed in arguments.seed or [1] for run in runs for system in systems]
    jobs = [job for job in jobs if job.run.is_for(job.system)]
    if not jobs and not arguments.merge:
        raise ValueError("nothing to measure: give --node, or --with and a case that is not only for Peat")
    if jobs and (sys.platform != "linux" or os.geteuid() != 0):
        raise ValueError("network namespaces need Linux and root")
    if arguments.jobs < 1:
        raise ValueError("--jobs must be at least 1")
    for tool, package in (("ip", "iproute2"), ("openssl", "openssl")) if jobs else ():
        find(tool, f"install the package {package}")
    return jobs, programs


def exit_on_signals() -> None:
    """Turns the first SIGINT or SIGTERM into an exit that stops the programs, removes their files and saves traces."""

    def leave(number: int, _frame: object) -> None:
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        sys.exit(128 + number)

    signal.signal(signal.SIGINT, leave)
    signal.signal(signal.SIGTERM, leave)


def main() -> int:
    arguments = parser().parse_intermixed_args()
    try:
        runs = choose_runs(arguments)
        if arguments.list:
            print("\n".join(f"{run!s:29} {run.goals}" for run in runs))
            return 0
        jobs, programs = plan(arguments, runs)
        results = [result for path in arguments.merge for result in load(path)]
        if arguments.json:
            save(results, arguments.json)
    except (ValueError, OSError) as error:
        parser().error(str(error))
    rows = sys.stderr if arguments.markdown else sys.stdout
    # The delays keep the programs from starting all at once.
    jobs[: arguments.jobs] = [replace(job, delay=number / 2) for number, job in enumerate(jobs[: arguments.jobs])]
    exit_on_signals()
    with Pool(max(1, min(arguments.jobs, len(jobs))), exit_on_signals) as pool:
        for result in pool.imap_unordered(partial(measure, programs=programs, traces=arguments.trace), jobs):
            results.append(result)
            print(result.row(), file=rows, flush=True)
            if arguments.json:
                save(results, arguments.json)
        # Leaving the block would send SIGTERM, which a worker misses if it is just starting to wait for the next job.
        pool.close()
        pool.join()
    if arguments.markdown:
        print(markdown(results, [str(run) for run in RUNS]))
    missed = sum(result.is_missed for result in results)
    passed = sum(result.system == "peat" and bool(result.goals) and not result.is_missed for result in results)
    if passed or missed:
        print(f"{passed} passed, {missed} failed", file=rows)
    return int(missed > 0)


if __name__ == "__main__":
    sys.exit(main())
