"""Carries out one run of one system on a link of its own."""

import shutil
import tempfile
import time
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from subprocess import CalledProcessError

from cases import Figures
from emulator import Link
from mosquitto import Mosquitto
from nats import Nats
from nodes import Peat
from queues import QUEUES
from results import LAG, Result
from runs import Run
from setups import SETUPS
from steps import NotConnectedError
from syncthing import Syncthing
from system import Programs, System

OTHERS: dict[str, type[System]] = {"nats": Nats, "mosquitto": Mosquitto, "syncthing": Syncthing}


@dataclass(frozen=True)
class Job:
    """What one worker process measures."""

    run: Run
    system: str  # `peat`, or a key of `OTHERS`
    seed: int
    delay: float = 0  # seconds before it starts


def _figures(run: Run, pair: System) -> Figures:
    try:
        figures = run.case(pair, run.seconds)
    finally:
        pair.check()  # A program that has ended explains any other failure.
    if isinstance(pair, Peat) and ("diverged" in run.goals or run.setup != "plain"):
        figures["diverged"] = pair.diverged()
    if pair.link.only_udp_port:
        figures["blocked kB"] = pair.link.blocked_bytes / 1000
    return figures


def measure(job: Job, programs: Programs, traces: Path | None) -> Result:
    time.sleep(job.delay)
    figures, error = {}, ""
    trace = traces and traces / f"{job.run}-{job.system}-{job.seed}"
    if trace:
        trace.mkdir(parents=True, exist_ok=True)
    system = (QUEUES if job.run.setup == "bridge" else OTHERS).get(job.system) or SETUPS[job.run.setup]
    with (
        tempfile.TemporaryDirectory(prefix="peat-links-") as folder,
        closing(Link(job.run.link, job.seed, trace and trace / "packets.txt")) as link,
        closing(system(link, Path(folder), programs)) as pair,
    ):
        try:
            figures = _figures(job.run, pair)
        except NotConnectedError:
            error = "not connected"
        except (RuntimeError, OSError, HTTPException, CalledProcessError) as cause:
            error = f"failed: {' '.join(str(cause).split())}"
        finally:
            for log in Path(folder).glob("*.log"):
                if trace:
                    shutil.copy(log, trace)
    return Result(str(job.run), job.system, job.seed, job.run.goals, figures | {LAG: link.worst_lag}, error)
