"""Decides every destruction of users' data. Does no I/O.

A storage removes a volume, a snapshot or a backup, and overwrites a disk, only for a ``Permit``. A record
drops a state only for one too. Only this package makes a permit::

    permit = rules.named([Thing.of_volume(volume)])    # the user has asked for exactly this
    await storages.volumes.remove(volume, permit)

``permit`` defines the permit and what it covers. ``rules`` has the grounds for one, and the holds that each
ground must respect. docs/design/keep.md has them all on one page.
"""
