"""Tracks which blocks of a guest's disks have changed, across the guest's orderly stops.

A *base* is an earlier moment with a name, such as ``replication-100-0.POINT``. The guest's record on its node
has the changes since each base, up to when it was saved. What covers the time since then depends:

    the guest runs        a dirty bitmap in QEMU, which is read before QEMU ends
    the guest is stopped  the storage's stamp, which shows a write by another tool

After a crash, nothing covers it: the disk loses its bases, and readers compare all of it. Whoever opens the
disks::

    await tracker.before_opening(vmid)
    await tracker.opened(vmid, volumes, qemu)    # before the first write
    await tracker.closed(vmid, last_bitmaps)

Readers get the changes from ``operations.point_in_time``.
"""
