"""The runs and their goals."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from types import FunctionType
from typing import cast

import backlogs
import cases
import disk
import files
from cases import Figures
from profiles import FAST, LINKS, Profile
from system import System


@dataclass(frozen=True)
class Run:
    """A case on a link."""

    case: Callable[[System, int], Figures]
    link: Profile
    seconds: int
    goals: Figures  # the most that a figure of Peat may be
    is_quick: bool = False
    setup: str = "plain"  # a key of `SETUPS`

    @property
    def title(self) -> str:
        return cast(FunctionType, self.case).__name__ + ("" if self.setup == "plain" else f"+{self.setup}")

    @property
    def names(self) -> set[str]:
        return {self.title, self.link.name, self.setup, str(self)}

    def is_for(self, system: str) -> bool:
        if self.case is backlogs.backlog and self.link is FAST:
            return system != "syncthing"
        only_of_peat = (cases.gossip, cases.metered, cases.keyed_field, files.image, disk.latest_disk)
        if system == "peat" or self.setup != "plain" or self.case in only_of_peat:
            return system == "peat"
        return (system == "syncthing") == (self.case.__module__ == files.__name__)

    def __str__(self) -> str:
        return f"{self.title}@{self.link.name}"


# The goals are chosen with an eye on NATS, Mosquitto and CouchDB on the same links, and on what the links allow.
_BASIC = (
    Run(
        cases.idle, LINKS["geo"], 120, {"kB/h": 100, "disconnects": 0, "connect s": 5, "connect kB": 15}, is_quick=True
    ),
    Run(cases.idle, LINKS["iridium"], 240, {"kB/h": 100, "disconnects": 0, "connect s": 15, "connect kB": 15}),
    Run(cases.idle, LINKS["radio"], 90, {"kB/h": 100, "disconnects": 0, "connect s": 30}, is_quick=True),
    Run(cases.idle, LINKS["narrow"], 240, {"kB/h": 100, "disconnects": 0, "connect s": 90}),
    Run(cases.idle, LINKS["mtu1280"], 30, {"disconnects": 0, "connect s": 5}, is_quick=True),
    Run(cases.idle, LINKS["mtu1200"], 30, {"disconnects": 0, "connect s": 5}),
    Run(cases.idle, LINKS["outages"], 240, {"kB/h": 100, "disconnects": 0}),
    Run(cases.gossip, LINKS["geo"], 240, {"kB/h": 100, "disconnects": 0}),
    Run(cases.dead_peer, LINKS["geo"], 120, {"kB/h": 400}, is_quick=True),
    Run(cases.long_dead_peer, LINKS["geo"], 900, {"kB/h": 30}),
    Run(cases.metered, LINKS["geo"], 600, {"kB/h": 25, "disconnects": 0}),
    Run(cases.equal, LINKS["geo"], 120, {"kB": 15, "s": 5}),
    Run(cases.equal, LINKS["iridium"], 120, {"kB": 15, "s": 15}),
    Run(cases.field, LINKS["geo"], 60, {"B/update": 330, "last one s": 3}, is_quick=True),
    Run(cases.keyed_field, LINKS["geo"], 60, {"bytes x": 1.5, "last one s": 3}),
    Run(cases.track, LINKS["geo"], 60, {"B/update": 330, "last one s": 3}, is_quick=True),
    Run(cases.track, LINKS["radio"], 120, {"B/update": 450, "last one s": 10}),
    Run(cases.merged_track, LINKS["geo"], 60, {"B/update": 420, "last one s": 3}),
    Run(cases.many_tracks, LINKS["iridium"], 90, {"age s": 15}, is_quick=True),
    Run(cases.many_tracks, LINKS["radio"], 300, {"age s": 30}),
    Run(cases.bulk, LINKS["geo"], 90, {"kB": 140, "s": 12, "command s": 3}, is_quick=True),
    Run(cases.bulk, LINKS["iridium"], 600, {"kB": 250, "s": 120, "command s": 6}),
    Run(cases.bulk, LINKS["radio"], 900, {"kB": 275, "s": 300, "command s": 15}),
    Run(cases.bulk, LINKS["windows"], 300, {"kB": 275, "s": 75}),
    Run(cases.bulk, LINKS["iridium-outages"], 900, {"kB": 350, "s": 240}),
    Run(cases.bulk, LINKS["iridium-windows"], 900, {"kB": 500, "s": 600}),
    Run(cases.reconnect, LINKS["geo"], 60, {"s": 5, "kB": 15}, is_quick=True),
    Run(cases.reconnect, LINKS["iridium"], 90, {"s": 15, "kB": 15}, is_quick=True),
    Run(cases.catch_up, LINKS["geo"], 300, {"kB": 200, "s": 20}),
    Run(cases.catch_up, LINKS["iridium"], 900, {"kB": 250, "s": 120}),
    Run(cases.large, LINKS["iridium"], 600, {"kB": 1000, "s": 400}),
    Run(cases.large, LINKS["radio"], 1500, {"kB": 1200, "s": 1200}),
    Run(cases.large, LINKS["windows"], 600, {"kB": 1200, "s": 300}),
    Run(cases.large, LINKS["iridium-outages"], 900, {"kB": 1300, "s": 700}),
)


def _converging(case: Callable[[System, int], Figures], link: str, seconds: int, goals: Figures) -> Run:
    """A run that must end in time, with the same documents on all nodes."""
    return Run(case, LINKS[link], seconds, goals | {"s": seconds, "diverged": 0})


def _with_setup(name: str, setup: str, seconds: int) -> Run:
    """A basic run with another set-up. The nodes must converge, and each may cost 1.5 times the bytes."""
    run = next(run for run in _BASIC if str(run) == name)
    goals = {figure: 1.5 * goal for figure, goal in run.goals.items() if "B" in figure}
    goals |= {figure: seconds for figure in ("s", "last one s") if figure in run.goals}
    return replace(run, setup=setup, seconds=seconds, goals=goals | {"diverged": 0}, is_quick=False)


def _relayed(case: Callable[[System, int], Figures], link: str, seconds: int, goals: Figures) -> Run:
    return Run(case, LINKS[link], seconds, goals | {"diverged": 0}, setup="relay")


_DISK_GOALS = {"stored MB": 20.0, "deleted MB": 8, "stored, written x": 5, "deleted, written x": 8}

RUNS = (
    *_BASIC,
    Run(files.file, LINKS["loopback"], 120, {"s": 120, "MiB": 100}),
    Run(files.huge_file, LINKS["loopback"], 600, {"s": 600, "MiB": 100}),
    Run(files.one_large_file, LINKS["loopback"], 300, {"s": 300}),
    Run(files.small_files, LINKS["loopback"], 300, {"s": 300}),
    Run(disk.disk, FAST, 600, _DISK_GOALS),
    Run(disk.latest_disk, FAST, 600, _DISK_GOALS),
    Run(files.changed_file, LINKS["geo"], 300, {"kB": 1260}),
    Run(files.shifted_file, LINKS["geo"], 300, {"kB": 330}),
    Run(files.image, LINKS["geo"], 120, {"kB": 25}),
    Run(files.image, LINKS["iridium"], 400, {"kB": 25}),
    Run(files.file, LINKS["broadband"], 120, {"s": 120}),
    Run(files.photo, LINKS["symmetric"], 120, {"s": 20}),
    Run(files.photo, LINKS["asymmetric"], 300, {"s": 45}),
    Run(files.file, LINKS["geo"], 400, {"s": 140, "bytes %": 120, "command x": 3}),
    Run(files.file, LINKS["lossy"], 400, {"s": 150, "bytes %": 130, "command x": 3}),
    Run(files.file, LINKS["iridium"], 800, {"s": 300, "bytes %": 120, "command x": 3}),
    Run(files.file, LINKS["radio"], 1200, {"s": 500, "bytes %": 130, "command x": 3}),
    Run(files.file, LINKS["outages"], 800, {"s": 400, "bytes %": 150}),
    Run(files.file, LINKS["windows"], 1200, {"s": 600, "bytes %": 150}),
    _converging(cases.late_catch_up, "geo", 600, {"kB": 60}),
    _converging(cases.late_catch_up, "iridium", 900, {"kB": 60}),
    _converging(cases.restarted_catch_up, "geo", 300, {"kB": 60}),
    _converging(cases.restarted_catch_up, "iridium", 900, {"kB": 60}),
    _converging(cases.catch_up, "mobile", 300, {"kB": 60}),
    _converging(cases.interrupted_large, "geo", 600, {"kB": 1200}),
    _converging(cases.interrupted_large, "iridium", 900, {"kB": 1200}),
    *(
        _with_setup(name, setup, seconds)
        for setup in ("certificates", "both", "five", "meshed")
        for name, seconds in (("idle@geo", 120), ("field@geo", 60), ("bulk@geo", 300), ("bulk@iridium", 1200))
    ),
    _relayed(cases.idle, "geo", 120, {"kB/h": 75, "disconnects": 0, "connect kB": 22}),
    _relayed(cases.idle, "iridium", 240, {"kB/h": 75, "disconnects": 0}),
    _relayed(cases.idle, "radio", 240, {"kB/h": 75, "disconnects": 0}),
    _relayed(cases.field, "geo", 60, {"B/update": 575, "last one s": 3}),
    # 1.3 times the bytes of a direct connection.
    _relayed(cases.bulk, "geo", 300, {"kB": 180, "s": 300}),
    _relayed(cases.bulk, "iridium", 1200, {"kB": 230, "s": 1200}),
    _relayed(cases.bulk, "radio", 1200, {"kB": 260, "s": 1200}),
    _relayed(cases.bulk, "iridium-outages", 1200, {"s": 1200}),
    _relayed(cases.reconnect, "geo", 60, {"s": 60}),
    _relayed(files.file, "geo", 400, {"s": 400}),
    _with_setup("catch_up@geo", "same", 300),
    _with_setup("catch_up@iridium", "same", 900),
    # 0.4 times the bytes of NATS, and twice that for messages that are acknowledged singly.
    Run(backlogs.backlog, FAST, 300, {"B/message": 17, "bridge MiB": 32}, setup="bridge"),
    Run(backlogs.backlog, LINKS["geo"], 300, {"B/message": 17}, setup="bridge"),
    Run(backlogs.large_backlog, FAST, 900, {"B/message": 17, "bridge MiB": 32}, setup="bridge"),
    Run(backlogs.single_backlog, FAST, 300, {"B/message": 34}, setup="bridge"),
    Run(backlogs.backlog_rounds, FAST, 300, {"keys x": 1.2, "node x": 1.2, "disk x": 1.2}, setup="bridge"),
    Run(backlogs.past_backlog, LINKS["iridium"], 120, {"command x": 1.5}, setup="bridge"),
)
