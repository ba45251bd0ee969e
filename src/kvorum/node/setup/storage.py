"""Checks the places that a user has named for a storage, and chooses the storage's name. Does no I/O."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import chain, count
from typing import Literal

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.plain_text import visible
from kvorum.node.disks import zpool
from kvorum.node.setup.facts import Facts, Pool, StorageType
from kvorum.node.setup.proposal import STORAGE_NAMES, SetupSource, unclaimed_pools

Level = Literal["single", "mirror", "raid10", "raidz", "raidz2", "raidz3"]


class SetupError(KvorumError):
    """An answer does not fit the server. Nothing was changed."""

    code = 400


@dataclass(frozen=True, slots=True)
class Choice:
    """The places of a new storage: one group or pool, or disks. ``level`` counts only for ZFS."""

    sources: Sequence[SetupSource]
    type: StorageType
    level: Level


def choose(
    offered: Sequence[SetupSource], names: Sequence[str], type: StorageType | None, level: Level | None = None
) -> Choice:
    """Returns the choice of the places with these names. Raises ``SetupError``.

    Without ``type``, one place gets LVM-thin, and several disks get ZFS, which survives the loss of one.
    """
    sources = [_find(offered, name.removeprefix("/dev/")) for name in names]
    if not sources:
        raise SetupError("name a disk or a volume group for the storage")
    if len({source["name"] for source in sources}) < len(sources):
        raise SetupError("a disk is named twice; name each one once")
    are_disks = all(source["kind"] == "disk" for source in sources)
    if not are_disks and len(sources) > 1:
        raise SetupError("a volume group or pool can't be combined with others; name it alone")
    type = type or ("zfspool" if len(sources) > 1 else "lvmthin")
    if type == "lvmthin" and (len(sources) > 1 or level not in (None, "single")):
        raise SetupError("LVM-thin takes one disk, and has no RAID level; choose ZFS for several disks")
    if type == "zfspool" and sources[0]["kind"] == "group":
        raise SetupError(f"ZFS needs whole disks, but '{sources[0]['name']}' is a volume group; use LVM-thin")
    level = level or ("single" if len(sources) == 1 else "mirror" if len(sources) == 2 else "raidz")
    if type == "zfspool" and are_disks:
        try:
            zpool.layout(level, [source["name"] for source in sources])
        except ParameterError as error:
            raise SetupError(error.errors["devices"]) from None
    return Choice(sources, type, level)


def _find(offered: Sequence[SetupSource], name: str) -> SetupSource:
    found = [source for source in offered if source["name"] == name]
    if len(found) > 1:
        raise SetupError(f"both a disk and a volume group are named '{name}'; rename the group with vgrename")
    if not found:
        names = ", ".join(source["name"] for source in offered)
        raise SetupError(
            f"'{visible(name)}' is not an unused disk or a volume group with free space; "
            + (f"choose among {names}" if names else "this server has neither")
        )
    return found[0]


def placement(facts: Facts, choice: Choice, wanted: str | None) -> tuple[str, Pool]:
    """Returns the name of the storage, and its pool. Raises ``SetupError`` if ``wanted`` is taken.

    Nodes with equal pools share one name, because replication and migration keep a disk's storage.
    """
    source = choice.sources[0]
    old = next(
        (p for p in unclaimed_pools(facts) if (source["kind"], source["name"]) == ("pool", p.name)), None
    )
    first = old.name if old else STORAGE_NAMES[choice.type]
    own = f"{first}-{facts.node}"
    for name in [wanted] if wanted else chain((first, own), (f"{own}-{number}" for number in count(2))):
        group = "" if choice.type == "zfspool" else source["name"] if source["kind"] == "group" else name
        pool = old or Pool(choice.type, name, group)
        entry = next((each for each in facts.storages if each.id == name), None)
        fits = entry is None or (
            entry.is_usable and not entry.is_shared and entry.type == pool.type
            and pool.options.items() <= entry.options.items()
        )  # fmt: skip
        if fits and (old or not _exists(facts, pool, needs_group=source["kind"] == "disk")):
            return name, pool
    raise SetupError(f"a storage, pool or volume group '{wanted}' already exists; choose another name")


def _exists(facts: Facts, pool: Pool, *, needs_group: bool) -> bool:
    if needs_group and any(group.name == pool.group for group in facts.groups):
        return True
    return any(other.options == pool.options for other in facts.pools)
