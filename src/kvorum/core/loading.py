"""Imports modules while a daemon is running, without stopping its event loop.

A late import is safe during an upgrade, because each daemon runs from a copy of its own release (see
docs/design/daemon.md).
"""

from __future__ import annotations

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module

# With several threads, modules that import each other could see each other half initialised.
_IMPORTER = ThreadPoolExecutor(1, "imports")


async def load(*modules: str) -> None:
    """Import modules in a thread. If all of them are loaded already, no other task runs meanwhile."""
    for name in modules:
        module = sys.modules.get(name)
        if module is None or getattr(module.__spec__, "_initializing", False):
            await asyncio.get_running_loop().run_in_executor(_IMPORTER, import_module, name)
