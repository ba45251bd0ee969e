"""Finds out which modules a daemon loads, in a process that has imported nothing else."""

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

_PVEDAEMON = """
import asyncio
from pathlib import Path
from built import daemon_in
from kvorum.monitoring.problems.runner import Runner
from memory_store import MemoryStore

async def run(root, files):
    store = MemoryStore("n1")
    for path, text in files.items():
        await store.write(path, text)
    daemon = daemon_in(Path(root), store)
    del daemon.parts["cluster"]  # it would look at this machine's Corosync
    async with daemon.running():
        await daemon.services.get(Runner).fresh_report()
"""


def modules_after(code: str) -> set[str]:
    """Returns the modules of a new process that has run ``code``."""
    command = [sys.executable, "-c", f"{code}\nimport sys; print(*sys.modules)"]
    return set(subprocess.check_output(command, cwd=Path(__file__).parent, text=True).split())


def pvedaemon_modules(root: Path, files: Mapping[str, str]) -> set[str]:
    """Returns the modules of a pvedaemon that has started with these files, and has run all its checks."""
    return modules_after(f"{_PVEDAEMON}\nasyncio.run(run({str(root)!r}, {files!r}))")
