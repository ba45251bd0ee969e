"""Starts the processes that touch a container's files.

Such a process has its own namespaces for users, mounts, processes and the network. It sees the container's
volumes and nothing else that it could write. Its root user has an id that no account of the host has, and
id-mapped mounts make it the root of these volumes only. Device nodes and programs in them don't work. So a
link, a hard link or ``..`` leads nowhere, whatever the code in the process does.

Our own code runs with the volumes as its root directory. The host's tar runs with the volumes as its
working directory, and also sees the host's programs, read-only.

Linux shows the attributes ``trusted.*`` only to the node's root with CAP_SYS_ADMIN. So the tar that backs up
or restores a privileged container has that user and capability, like the container itself. A restore gets
them only for a caller with Sys.Modify on /, and a template never.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from kvorum.core import programs
from kvorum.core.programs import PIPE, Process
from kvorum.core.sandbox import ENDING
from kvorum.guests.model.container_config import DEFAULT_ID_MAP, ContainerConfig, IdMap

_MAIN = Path(__file__).with_name("jail_main.py")
_MEMORY_BYTES = 2 << 30
MAX_LINE_BYTES = 8 << 20
"""The limit for an answer from the jail, and so for all files that it has read."""


@dataclass(frozen=True, slots=True)
class Owners:
    """Says how a volume stores owners. A range has the first id inside, the first on disk, and a count.

    Without ranges, the volume stores the ids that the container sees.
    """

    uids: tuple[tuple[int, int, int], ...] = ()
    gids: tuple[tuple[int, int, int], ...] = ()

    @classmethod
    def shifted(cls, id_map: IdMap) -> Owners:
        """Returns the owners of a volume that stores the ids which a container's users have on the node."""
        ranges = (id_map or DEFAULT_ID_MAP).ranges
        return cls(
            *(tuple((r.inside, r.outside, r.count) for r in ranges if r.kind == kind) for kind in "ug")
        )


UNSHIFTED = Owners()
SHIFTED = Owners.shifted(DEFAULT_ID_MAP)
"""The owners in the volume of an unprivileged container from Proxmox VE."""


@dataclass(frozen=True, slots=True)
class Volume:
    """A folder on the host, on a mount that is not id-mapped. The mounts below it are left out."""

    path: Path
    stored: Owners = UNSHIFTED


@dataclass(frozen=True, slots=True)
class Tree:
    """A container's root volume, and further volumes by their path in the container."""

    root: Volume
    others: Mapping[str, Volume] = field(default_factory=dict)
    holder: int = 0
    """The id of the process in whose mount namespace the volumes are; 0 for the node's."""
    is_privileged: bool = False
    """Whether a program also reads and writes what only the node's root can."""


class Mounted(Protocol):
    """A volume that ``ContainerVolumes`` has mounted."""

    @property
    def path(self) -> Path: ...
    @property
    def target(self) -> str: ...
    @property
    def shifted(self) -> bool: ...


def tree_of(config: ContainerConfig, mounted: Mapping[str, Mounted]) -> Tree:
    """Returns the tree of a container's mounted volumes, among which is its root volume."""
    shifted = Owners.shifted(config.id_map)
    volumes = {
        each.target: Volume(each.path, shifted if each.shifted else UNSHIFTED) for each in mounted.values()
    }
    return Tree(volumes.pop("/"), volumes)


def command(
    place: Tree | int,
    program: Sequence[str] = (),
    *,
    read_only: bool = False,
    processor_s: int = 0,
    extension: Path | None = None,
) -> list[str]:
    """Returns the command that runs a program of the host in the jail, or else the server of ``files``.

    ``place`` is a stopped container's tree, or the id of a running container's first process.
    ``extension`` is a script whose ``REQUESTS`` the server also answers.
    """
    volumes = {"/": place.root, **place.others} if isinstance(place, Tree) else {}
    order = {
        "volumes": [
            {"path": path, "source": str(each.path), "uids": each.stored.uids, "gids": each.stored.gids}
            for path, each in volumes.items()
        ],
        "pid": 0 if isinstance(place, Tree) else place,
        "holder": place.holder if isinstance(place, Tree) else 0,
        "command": program,
        "privileged": bool(program)
        and isinstance(place, Tree)
        and place.is_privileged
        and all(each.stored == UNSHIFTED for each in volumes.values()),
        "read_only": read_only,
        "memory_bytes": _MEMORY_BYTES,
        "processor_s": processor_s,
        "extension": str(extension or ""),
    }
    return programs.script(_MAIN, json.dumps(order), has_packages=True)


def started(words: Sequence[str], stdin: int, stdout: int, shared: Sequence[int] = ()) -> Process:
    """Start a jail or a sandbox. After the block, the process has ended and released its mounts."""
    return Process(
        words, MAX_LINE_BYTES, stdin=stdin, stdout=stdout, stderr=PIPE, pass_fds=shared, env={}, ending=ENDING
    )
