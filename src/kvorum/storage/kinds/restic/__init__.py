"""Keeps backups in a restic repository, which encrypts and deduplicates them.

The module ``storage`` implements the storage kind ``restic``, ``catalog`` finds the backups among restic's
snapshots, and ``repository`` runs restic. The guests' disks are backed up and restored by
``kvorum.backup.restic``.
"""
