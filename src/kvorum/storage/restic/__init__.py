"""Keeps backups in a repository of restic, which encrypts them and stores equal data only once.

``storage`` is the kind of storage, ``catalog`` finds the backups among the snapshots, and ``repository`` runs
the program. ``kvorum.backup.restic`` writes and reads the disks.
"""
