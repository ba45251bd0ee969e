"""Finds out whether programs are installed."""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Iterable

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


async def missing(programs: Iterable[str]) -> frozenset[str]:
    """Returns those of ``programs`` that are neither in the daemon's PATH nor in a system directory."""
    path, wanted = f"{os.environ.get('PATH', '')}:{SYSTEM_PATH}".lstrip(":"), set(programs)
    if not wanted:
        return frozenset()
    return await asyncio.to_thread(lambda: frozenset(p for p in wanted if not shutil.which(p, path=path)))
