"""Reads all disks of a guest as they were at one instant, while the guest continues to run.

This temporary, read-only view of the disks is called a point in time, or just a point. Backups and
replication use it like this::

    async with points.take(vmid, "backup", log, origin=Origin.BACKUP) as point:
        for disk in point.disks.values():
            await asyncio.to_thread(save, disk)

    def save(disk: PointDisk) -> None:
        with disk.open() as source:                       # blocks: use a thread or a process
            for extent in source.extents():               # holes and data, or what has changed
                if extent.data:
                    data = source.read(extent.offset, extent.length)  # some MiB at a time

**Incremental reads.** If you pass a name such as ``tracker="replication-0"`` to ``take``, QEMU starts a dirty
bitmap that records the guest's writes from this instant on. Store ``point.id`` together with the finished
copy. Next time, call ``take(…, tracker="replication-0", base=THAT_ID)``. If the changes since then are
known, ``disk.incremental`` is true, and ``extent.data`` is true only for the ranges that may have changed.
``qemu.tracking`` keeps them across a stop. Otherwise the whole disk must be read.

**The guest does not depend on the reader.** Before the guest overwrites a block, QEMU copies the old content
to a scratch file on this node. If the scratch file runs out of space or a copy takes 25 s, the point in time
becomes invalid: reading raises ``GuestError``, and the guest continues. The point also becomes invalid if
another operation needs the guest's disks (a snapshot, a migration, a resize) and the reader does not finish
within 5 seconds. During a backup, such operations are refused instead. A backup and a replication can read
side by side, each its own point.

The disks of a stopped guest are read in the same way. If the guest is started, the point becomes invalid.
"""

from kvorum.guests.operations.point_in_time.points import Interrupted, PointDisk, PointInTime, PointsInTime
from kvorum.storage.blocks.nbd import Extent, NbdClient, NbdError

__all__ = ["Extent", "Interrupted", "NbdClient", "NbdError", "PointDisk", "PointInTime", "PointsInTime"]
