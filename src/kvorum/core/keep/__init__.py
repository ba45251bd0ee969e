"""Decides every destruction of users' data. Does no I/O.

A storage removes a volume, a snapshot or a backup, and overwrites a disk, only for a ``Permit``. A record
drops a state only for one too. Only this package makes a permit::

    permit = rules.named([Thing.of_volume(volume)])    # the user has asked for exactly this
    await storages.volumes.remove(volume, permit)

``permit`` defines the permit and what it covers. ``rules`` has the grounds for one, and the holds that each
ground must respect. docs/design/keep.md has them all on one page.

**How to add a feature that destroys data.** Get a permit where the decision is made, and pass it down to the
storage or the record. Prefer an existing ground to a new one. Then enter your module in the table of
``tests/unit/core/keep/test_users.py``. A test that calls a destroying method itself passes
``permits.ANYTHING``.
"""
