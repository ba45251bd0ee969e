"""Keeps the initramfs in step with the reserved PCI functions, so that a boot gives them to vfio-pci.

The node's storage drivers and mdadm run in the initramfs, long before any service. The package's hook for
initramfs-tools copies the reservations into it (``packaging/initramfs``).
"""

from __future__ import annotations

import fcntl
import logging
import time
from collections.abc import Mapping
from pathlib import Path

from kvorum.core import durable, programs
from kvorum.core.small_files import value_in

log = logging.getLogger(__name__)

DEADLINE_S = 900.0
RETRY_S = 3600.0
_HOOK = "usr/share/initramfs-tools/hooks/kvorum-pci"
_PROGRAM = "usr/sbin/update-initramfs"


class Initramfs:
    """The initramfs of each kernel below ``root``. The file ``record`` says which functions they have."""

    def __init__(self, root: Path, record: Path) -> None:
        self._root, self._record = root, record
        self._failed: tuple[str, float] = ("", -RETRY_S)
        """The list of the last failed build, and its monotonic time."""
        self.error = ""
        """Why the last build has failed, while the initramfs is out of date."""

    async def update(self, ids: Mapping[str, str]) -> bool:
        """Rebuild unless the initramfs has exactly these ids by address. Returns whether nothing is left."""
        wanted = "\n".join(f"{address} {each}" for address, each in sorted(ids.items()))
        if wanted == value_in(self._record) or not all(
            (self._root / each).exists() for each in (_HOOK, _PROGRAM)
        ):
            self.error = ""
            return True
        if self._failed[0] == wanted and time.monotonic() < self._failed[1] + RETRY_S:
            return False
        try:
            self.error = await self._build(wanted)
        except BlockingIOError:
            return False
        except OSError as error:
            self.error = error.strerror or f"update-initramfs did not end within {DEADLINE_S:g} s"
        if self.error:
            log.warning("the initramfs can't be rebuilt for the VMs' PCI devices: %s", self.error)
            self._failed = wanted, time.monotonic()
        return not self.error

    async def _build(self, wanted: str) -> str:
        """Returns the build's error, or "". Raises ``BlockingIOError`` while packages are being installed."""
        with (self._root / "var/lib/dpkg/lock-frontend").open("a") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)  # a kernel's package writes the same files
            # A build that fails for one kernel has changed the others, so it must never count as done.
            await durable.in_thread(durable.write, self._record, b"unknown")
            command = (str(self._root / _PROGRAM), "-u", "-k", "all")
            result = await programs.run(command, DEADLINE_S, env=programs.in_english())
        if result.status:
            return result.errors.strip().rpartition("\n")[2] or f"update-initramfs ended with {result.status}"
        await durable.in_thread(durable.write, self._record, wanted.encode())
        return ""
