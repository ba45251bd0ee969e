"""Finds out what this node offers to containers, and reserves their user ids."""

from __future__ import annotations

import functools
import shutil
import threading
from collections.abc import Mapping
from pathlib import Path

from kvorum.core.cgroup import CGROUPS
from kvorum.core.small_files import text_in
from kvorum.guests.container.lxc import limits
from kvorum.guests.model.container_config import IdMap, IdRange
from kvorum.storage.host import programs

_DEADLINE_S = 30.0
_reserving = threading.Lock()


def read_node() -> limits.Node:
    """Returns the node's abilities, from sysfs."""
    controllers = text_in(CGROUPS / "cgroup.controllers").split()
    enforces = {key for key, file in limits.FILES.items() if file.partition(".")[0] in controllers}
    if any(CGROUPS.glob("*/memory.max")) and not any(CGROUPS.glob("*/memory.swap.max")):
        enforces.discard("swap")
    processors = text_in(CGROUPS / "cpuset.cpus.effective") or text_in(Path("/sys/devices/system/cpu/online"))
    has_apparmor = Path("/sys/kernel/security/apparmor").is_dir()
    return limits.Node(frozenset(enforces), limits.parse_processors(processors), has_apparmor)


@functools.cache
def read_seats(devices: Path = Path("/sys/devices")) -> Mapping[int, limits.Seat]:
    """Returns the processors' topology (see the kernel's admin-guide/cputopology)."""
    slow = limits.parse_processors(text_in(devices / "cpu_atom/cpus"))  # Intel's efficiency cores
    seats = {}
    for number in limits.parse_processors(text_in(devices / "system/cpu/online")):
        core, socket = (
            limits.parse_processors(text_in(devices / f"system/cpu/cpu{number}/topology/{name}_cpus_list"))
            for name in ("core", "package")
        )
        seats[number] = limits.Seat(min(core, default=number), min(socket, default=0), number in slow)
    return seats


def reserve_ids(id_map: IdMap) -> None:
    """List the container's ids as root's in subuid(5) and subgid(5). LXC demands it if uidmap is installed.

    This call blocks. Raises ``KvorumError``.
    """
    if not shutil.which("newuidmap"):
        return
    with _reserving:
        for mapped in id_map.ranges:
            if not is_reserved(mapped, text_in(Path(f"/etc/sub{mapped.kind}id"))):
                ids = f"{mapped.outside}-{mapped.outside + mapped.count - 1}"
                programs.run(["usermod", f"--add-sub{mapped.kind}ids", ids, "root"], _DEADLINE_S)


def is_reserved(mapped: IdRange, text: str) -> bool:
    """Returns whether a line of /etc/subuid or /etc/subgid gives root a whole range."""
    for fields in (line.split(":") for line in text.splitlines()):
        if len(fields) == 3 and fields[0] in ("root", "0") and all(map(str.isdecimal, fields[1:])):
            first, count = int(fields[1]), int(fields[2])
            if first <= mapped.outside and mapped.outside + mapped.count <= first + count:
                return True
    return False
