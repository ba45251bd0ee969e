"""Writes the disks of a guest to a repository of restic, and reads them from there. Runs in the worker.

restic saves files, and skips those whose modification time has not changed. So each disk is presented to
restic as many small files, the *pieces*, and the dirty bitmap decides which pieces get a new modification
time. ``manifest`` makes that decision, ``filesystem`` provides the files, and ``writing`` and ``reading`` run
restic.
"""
