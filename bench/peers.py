"""Measures everyday jobs in Kvorum and in Debian's Incus, in one run: ``python bench/peers.py [--mib 8192]``.

Each product has two nodes of one lab, and a directory on the host's file system. ``peers_guests.py`` has the
commands and settings. A ``disk`` is a paused VM's disk, or a block volume of Incus, whose VMs need KVM. A
``container`` has the lab's Debian and files of 1 MiB. Before each round, 1 % of the data is overwritten at
random places, in pieces of 1 MiB, or of 64 KiB for the jobs named ``scattered``.

- ``cpu_s`` counts the control groups of both nodes, until they are quiet again. It includes what the daemons
  use meanwhile anyway, and lacks the kernel's own threads.
- ``sent_mib`` is what both nodes send to each other, and ``stored_mib`` what a backup adds.

The bench fails if a copy, a restore, a guest that has moved, or one that has gone back has wrong bytes.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from figures import median, ratio, show
from peers_data import MIB, Blocks, Files
from peers_guests import Guest, Pair, install

from kvorum.devtools.lab import Lab, plan
from kvorum.devtools.lab.commands import find_deb
from kvorum.devtools.lab.rootfs import cached_root

SMALL_MIB = 256
"""The most data of a container, and of the disk that moves and goes back."""
QUIET_S, QUIET_SHARE = 1.0, 0.06


class Race:
    """Lets both products' guests take each step at the same time, so that they meet the same machine."""

    def __init__(self, pairs: Mapping[str, Pair], kind: str, data: Blocks | Files) -> None:
        self.kind, self.data = kind, data
        self._guests = [Guest(product, kind, pair) for product, pair in pairs.items()]
        self._costs: dict[str, list[list[dict[str, float]]]] = defaultdict(list)

    def _each[T](self, work: Callable[[Guest], T]) -> list[T]:
        with ThreadPoolExecutor() as threads:
            return list(threads.map(work, self._guests))

    def do(self, *steps: str) -> None:
        self._each(lambda guest: guest.do(*steps))

    def count(self, step: str, job: str = "") -> None:
        self._costs[job or step].append(self._each(lambda guest: cost(guest, step)))

    def write(self, piece_bytes: int, *, keep: bool = True) -> None:
        with self.data.changes(piece_bytes, keep=keep):
            self.do("write")

    def show(self) -> None:
        """Print each job's medians."""
        for job, rounds in self._costs.items():
            ours, theirs = (
                {unit: median([each[unit] for each in costs]) for unit in costs[0]}
                for costs in zip(*rounds, strict=True)
            )
            figures = {"kvorum": ours, "incus": theirs, "ratio": ratio(ours["cpu_s"], theirs["cpu_s"])}
            show("peers", job=f"{self.kind}_{job}", data_mib=self.data.mib, **figures)
        self._costs.clear()


def cost(guest: Guest, step: str) -> dict[str, float]:
    """Returns what a step costs the guest's two nodes."""
    stored, used, sent = guest.pair.backup_bytes(), used_when_quiet_s(guest.pair), guest.pair.sent_bytes()
    guest.do(step)
    return {
        "cpu_s": used_when_quiet_s(guest.pair) - used,
        "sent_mib": (guest.pair.sent_bytes() - sent) / MIB,
        "stored_mib": (guest.pair.backup_bytes() - stored) / MIB,
    }


def used_when_quiet_s(pair: Pair) -> float:
    """Waits for the work that outlasts a command, such as the deletion of the previous replica."""
    while True:
        before = pair.used_s()
        time.sleep(QUIET_S)
        if (after := pair.used_s()) - before < QUIET_S * QUIET_SHARE:
            return after


def protect(race: Race, rounds: int) -> None:
    """Refresh a running guest's second copy. Then back the guest up, and restore its last backup."""
    patterns = [("", MIB), *([("_scattered", 64 << 10)] if race.kind == "disk" else [])] * rounds
    race.do("create", "start")
    race.count("first_copy")
    for name, piece_bytes in patterns:
        race.write(piece_bytes)
        race.count("refresh", f"refresh{name}")
        race.do("check_copy")
    race.show()
    race.do("delete_copy", "prepare_backups")
    race.count("back_up", "first_backup")
    for name, piece_bytes in patterns:
        race.write(piece_bytes)
        race.do("before_night")
        race.count("back_up", f"night{name}")
    race.do("delete", "find_backup")
    race.count("restore")
    race.do("check", "delete", "delete_backups")


def handle(race: Race, rounds: int) -> None:
    """Launch a container. Let a stopped guest go back to a snapshot, and move it to the other node."""
    for _ in range(rounds if race.kind == "container" else 0):
        race.count("launch")
        race.do("delete")
    race.do("create")
    for _ in range(rounds):
        race.count("snapshot")
        race.do("start")
        race.write(MIB, keep=False)
        race.do("stop")
        race.count("go_back")
        race.do("check", "delete_snapshot")
    for _ in range(rounds):
        race.count("migrate")
        race.do("check")
    race.do("delete")


PARTS = {
    "handle-container": (handle, "container"),
    "protect-container": (protect, "container"),
    "handle-disk": (handle, "disk"),
    "protect-disk": (protect, "disk"),
}


def measure(pairs: Mapping[str, Pair], part: str, mib: int, rounds: int) -> None:
    """Print a part's figures."""
    jobs, kind = PARTS[part]
    mib = mib if part == "protect-disk" else min(mib, SMALL_MIB)
    with (Blocks if kind == "disk" else Files)(pairs["kvorum"].lab.places.shared, mib) as data:
        jobs(race := Race(pairs, kind, data), rounds)
    race.show()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mib", type=int, default=1024, help="the disk's size; needs five times that space")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS))
    options = parser.parse_args()
    if (deb := find_deb("auto")) is None:
        parser.error("there is no package in dist/; build it with 'make deb'")
    root = cached_root("peers", (*plan.PACKAGES, "incus-base"), deb)
    with tempfile.TemporaryDirectory(dir="/var/tmp", prefix="bench-") as folder:
        lab = Lab(Path(folder, "lab"))
        try:
            lab.up(plan.Plan(4), {"node": root}, None)
            pairs = {"kvorum": Pair(lab, "n1", "n2"), "incus": Pair(lab, "n3", "n4")}
            install(*pairs.values())
            for part in options.only:
                measure(pairs, part, options.mib, options.rounds)
        finally:
            lab.down()


if __name__ == "__main__":
    main()
