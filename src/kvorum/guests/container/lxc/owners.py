"""Computes the id map of a mount, which decides whose files a container sees there. Does no I/O.

Three ids are involved: the owner on the disk, the id on the node, and the id inside. The container's map
leads from the inside to the node. A mount's map leads from the disk to the node.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.container_config import IdMap, IdRange, Mount

_ALL_IDS = IdMap(tuple(IdRange(kind, 0, 0, 2**32 - 1) for kind in "ug"))


def mount_map(mount: Mount, container: IdMap, *, stores_inside_ids: bool) -> str:
    """Returns the value of mount(8)'s ``X-mount.idmap``, or "" if the mount needs none.

    ``stores_inside_ids`` says that the disk has the owners as the container sees them, as Kvorum's volumes
    do. Raises ``GuestConfigError`` if ``idmap`` names an id that the container lacks.
    """
    if mount.id_map:
        ranges = list(_with_exceptions(mount, container or _ALL_IDS, stores_inside_ids))
    elif mount.passthrough or stores_inside_ids:
        ranges = [(r.kind, r.inside, r.outside, r.count) for r in container.ranges]
    else:
        ranges = []
    return " ".join(":".join(map(str, mapped)) for mapped in ranges)


def _with_exceptions(
    mount: Mount, container: IdMap, stores_inside_ids: bool
) -> Iterator[tuple[str, int, int, int]]:
    """Yields kind, id on the disk, id on the node and count. Ids outside the option's ranges keep working."""
    for wish in mount.id_map.ranges:
        found = 0
        for own in (own for own in container.ranges if own.kind == wish.kind):
            first, end = max(wish.inside, own.inside), min(wish.inside + wish.count, own.inside + own.count)
            if first < end:
                found += end - first
                yield (
                    own.kind,
                    wish.outside + first - wish.inside,
                    own.outside + first - own.inside,
                    end - first,
                )
        if found < wish.count:
            raise GuestConfigError(f"{mount.key}: idmap: the container lacks ids of the range '{wish}'")
    for own in container.ranges:
        on_disk = own.inside if stores_inside_ids else own.outside
        wishes = [wish for wish in mount.id_map.ranges if wish.kind == own.kind]
        taken = [(start, w.count) for w in wishes for start in (w.inside - own.inside, w.outside - on_disk)]
        for offset, count in _gaps(own.count, taken):
            yield own.kind, on_disk + offset, own.outside + offset, count


def _gaps(size: int, taken: list[tuple[int, int]]) -> Iterator[tuple[int, int]]:
    """Yields the start and the length of each part of ``range(size)`` that no range in ``taken`` covers."""
    position = 0
    for start, count in sorted([*taken, (size, 0)]):
        if position < min(start, size):
            yield position, min(start, size) - position
        position = max(position, start + count)
