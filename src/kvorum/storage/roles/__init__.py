"""Defines the roles that a kind of storage may have besides ``StorageKind``.

A kind inherits from the roles that apply to it. A caller asks for the role that it needs, and gets a
``StorageError`` with a remedy from a storage that lacks it::

    volume = await Allocation.of(storages.get("local")).allocate(100, 8 << 30)
    await Snapshots.of(storages.of(volume)).snapshot(volume, "first")

Each role includes the one above it::

    StorageKind          every kind: settings, status, listing and removal
    ├── Backups          notes, protection and results of restore tests
    └── GuestDisks       reading and growing the disks that exist
        ├── Allocation   new disks, and their names
        ├── Snapshots
        ├── RemoteDisks  disks without a file, as in Ceph
        └── Bases        templates' disks
            └── LinkedClones

``storage.activation`` has one more role, for devices that exist only while a volume is open.
``Capabilities`` says for which formats a role works.
"""
