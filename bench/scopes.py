"""Gives guests more processor time than backups, without systemd. On a node, systemd's scopes do this."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.host_resources import BACKGROUND_WEIGHT, DEFAULT_WEIGHT, PlainHostResources


class Scopes(PlainHostResources):
    """Puts each guest and each backup into its own control group below ``group``.

    ``group`` must have the ``cpu`` controller. Both cgroup v1 and v2 work.
    """

    def __init__(self, group: Path) -> None:
        self._group = group

    async def move_to_scope(self, config: VmConfig, pids: Sequence[int]) -> None:
        self._move(f"guest-{config.vmid}", pids, DEFAULT_WEIGHT)

    async def lower_priority(self, pid: int, name: str) -> None:
        self._move(name, [pid], BACKGROUND_WEIGHT)

    def close(self) -> None:
        """Remove the control groups. Their processes must have ended."""
        for folder in filter(Path.is_dir, self._group.iterdir()):
            with contextlib.suppress(OSError):
                folder.rmdir()

    def _move(self, name: str, pids: Sequence[int], weight: int) -> None:
        folder = self._group / name
        folder.mkdir(exist_ok=True)
        if (folder / "cpu.weight").exists():
            (folder / "cpu.weight").write_text(str(weight))
        else:
            (folder / "cpu.shares").write_text(str(weight * 1024 // DEFAULT_WEIGHT))
        for pid in pids:
            (folder / "cgroup.procs").write_text(str(pid))
