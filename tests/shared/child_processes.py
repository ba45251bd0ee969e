"""Finds the processes that the tests' own process has started."""

from __future__ import annotations

import contextlib

import psutil


def children_with(part: str) -> list[psutil.Process]:
    """Returns the descendants whose command line, or whose restic repository, contains ``part``.

    Those that end meanwhile are left out, and so are the zombies that earlier tests have left.
    """
    found = []
    for child in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.Error):
            if part in " ".join((*child.cmdline(), child.environ().get("RESTIC_REPOSITORY", ""))):
                found.append(child)
    return found
