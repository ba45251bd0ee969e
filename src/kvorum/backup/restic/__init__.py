"""Writes a guest's disks to a restic repository, and reads them back. Runs in the backup worker process.

restic backs up files, and skips those whose modification time has not changed. So Kvorum presents each disk
to restic as many small files, called *pieces*. QEMU's dirty bitmap shows which pieces have changed, and only
these get a new modification time.

``manifest`` chooses the modification times, ``filesystem`` provides the files, and ``writing`` and
``reading`` run restic.
"""
