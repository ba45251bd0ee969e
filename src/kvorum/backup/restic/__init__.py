"""Writes the disks of a guest to a repository of restic, and reads them from there. Runs in the worker.

restic saves files, and skips those whose time has not changed. So each disk is shown to it as many small
files, the *pieces*, and the dirty bitmap decides which of them get a new time. ``manifest`` decides,
``filesystem`` shows the files, and ``writing`` and ``reading`` run restic.
"""
