"""Keeps backups in a restic repository, which encrypts and deduplicates them.

The module ``storage`` implements the kind of storage, ``catalog`` finds the backups among restic's snapshots,
and ``repository`` runs restic. ``kvorum.backup.restic`` writes and reads the disks.
"""
