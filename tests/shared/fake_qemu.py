"""A fake QEMU that records its commands and simulates run states and migration."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path
from typing import Any

from kvorum.core.guest_errors import QmpLost, QmpRefused
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.qmp import Event, Subscription
from kvorum.guests.qemu.runtime import RunRecord


class Qemu:
    """A fake QEMU with a run state, a migration state, and snapshots in its disks."""

    def __init__(self, config: VmConfig, *, ends: str = "completed", status: str = "running") -> None:
        self.vmid = 100
        self.config = config
        self.record = RunRecord(
            vmid=100, pid=1, started=1, running_since=time.time(), machine="pc-i440fx-10.0",
            accelerator="tcg", version="10.0.2", cpu="qemu64,+pni",
        )  # fmt: skip
        self.monitor: Any = self
        self.process: Any = self
        self.closed = asyncio.Event()
        self.ended = asyncio.Event()
        self.status = status
        self.end_reason = ""
        self.last_bitmaps: dict[str, object] = {}
        self.has_shut_down = asyncio.Event()
        self.trouble = ""
        self.lack_of_room = ""
        self.lacks: dict[str, object] = {}
        self.responsive = asyncio.Event()
        self.responsive.set()
        self.obeys_power_button = True
        """Whether the guest shuts down when its power button is pressed."""
        self.migration = "none"
        self.snapshots: dict[str, set[str]] = {f"drive-{key}": set() for key in config.disks}
        self.capabilities: dict[str, bool] = {}
        self.tls_creds = ""
        """The TLS credentials that a guest still has from its incoming migration."""
        self.commands: list[str] = []
        self.commands_while_paused: list[str] = []
        """The commands received while the guest was not running."""
        self.fails: Callable[[str], None] = lambda command: None
        self._final_status = ends
        self._subscriptions: set[Subscription] = set()

    drives, root_node = RunningGuest.drives, RunningGuest.root_node

    @property
    def is_incoming(self) -> bool:
        return self.record.incoming

    @property
    def hang(self) -> str:
        return "" if self.responsive.is_set() else "QEMU does not answer"

    # The interface of Monitor

    async def execute(
        self, command: str, arguments: Mapping[str, Any] | None = None, *, deadline_s: float = 10.0
    ) -> Any:
        if self.closed.is_set():
            raise QmpLost("QEMU is gone")
        self.commands.append(command)
        if self.status != "running":
            self.commands_while_paused.append(command)
        self.fails(command)
        values = arguments or {}
        match command:
            case "query-status":
                return {"status": self.status, "running": self.status == "running"}
            case "cont":
                assert self.migration not in ("setup", "active", "pre-switchover"), (
                    "resumed during a migration"
                )
                self.status = "running"
            case "stop":
                self.status = "paused"
            case "migrate-set-capabilities":
                self.capabilities |= {item["capability"]: item["state"] for item in values["capabilities"]}
            case "migrate-set-parameters" if self.capabilities.get("mapped-ram") and self.tls_creds:
                raise QmpRefused("Mapped-ram only available for non-compressed non-TLS migration")
            case "migrate-set-parameters":
                self.tls_creds = values.get("tls-creds", self.tls_creds)
            case "query-migrate-capabilities":
                return [{"capability": name, "state": on} for name, on in self.capabilities.items()]
            case "migrate":
                assert self.capabilities["mapped-ram"] and self.capabilities["pause-before-switchover"]
                Path(values["uri"].removeprefix("file:")).write_bytes(b"memory")
                self._set_migration("active")
                self.status = "paused"
                self._set_migration("pre-switchover")
            case "migrate-continue":
                assert self.migration == "pre-switchover"
                self._set_migration(self._final_status)
                self.status = "postmigrate" if self._final_status == "completed" else "paused"
            case "system_powerdown" if self.obeys_power_button:
                self.end_reason = "guest-shutdown"
                self.closed.set()
                self.ended.set()
            case "migrate-incoming":
                assert self.status == "inmigrate"
                self._set_migration(self._final_status)
                self.status = "paused" if self._final_status == "completed" else "inmigrate"
            case "migrate_cancel":
                self._set_migration("cancelled")
            case "query-migrate":
                return {"status": self.migration, "error-desc": "No space left on device"}
            case "transaction":
                for action in values["actions"]:
                    self.snapshots[action["data"]["device"]].add(action["data"]["name"])
            case "query-block":
                return [
                    {"qdev": key, "inserted": {"node-name": f"drive-{key}", "file": disk.file}}
                    for key, disk in self.config.disks.items()
                ]
            case "query-named-block-nodes":
                return [
                    {"node-name": name, "image": {"snapshots": [{"name": item} for item in snapshots]}}
                    for name, snapshots in self.snapshots.items()
                ]
            case "blockdev-snapshot-delete-internal-sync":
                self.snapshots[values["device"]].remove(values["name"])
        return {}

    @contextlib.asynccontextmanager
    async def listen(self, *names: str) -> AsyncIterator[Subscription]:
        events = Subscription(frozenset(names))
        self._subscriptions.add(events)
        try:
            yield events
        finally:
            self._subscriptions.discard(events)

    def _set_migration(self, status: str) -> None:
        self.migration = status
        self.emit("MIGRATION", status=status)

    def emit(self, name: str, **data: object) -> None:
        """Sends an event to all subscribers."""
        for events in self._subscriptions:
            if not events.names or name in events.names:
                events.queue.put_nowait(Event(name, data, time.monotonic()))

    # The interface of RunningGuest

    async def refresh(self) -> str:
        self.status = (await self.execute("query-status"))["status"]
        return self.status

    async def resume(self) -> None:
        await self.execute("cont")

    async def pause(self) -> None:
        await self.execute("stop")

    async def stop(self, reason: str) -> None:
        self.end_reason = reason
        self.closed.set()
        self.ended.set()

    async def end_helpers(self) -> None:
        return

    async def wait(self, seconds: float) -> bool:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.ended.wait(), seconds)
        return self.ended.is_set()

    async def detach(self) -> None:
        return
