"""Reports the status of this node's guests, as records and as JSON for the API.

``GuestRecord.problem`` describes any problem. For example, the guest's configuration may be invalid, or the
guest may run here although its configuration is on another node.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from typing import Any

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import MemoEach
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.registry import MOUNTED, Registry
from kvorum.guests.model.running import Runner, Running
from kvorum.guests.model.status.crashes import Crashes
from kvorum.guests.model.status.row import encoded_row
from kvorum.guests.model.status.statistics import GuestRecord


class Records:
    """The status records of one node's guests.

    ``running`` contains the guests that run on this node. The callback ``is_migrating_away`` returns
    whether a guest is migrating to another node. The guests in ``stuck`` count as stopped.
    ``pause_of`` is ``Gate.pause_of``.
    """

    def __init__(
        self,
        registry: Registry,
        running: Mapping[int, Running],
        crashes: Crashes,
        runner: Callable[[GuestType], Runner[Any, Any]],
        is_migrating_away: Callable[[int], bool],
        stuck: Container[int],
        pause_of: Callable[[int], str],
    ) -> None:
        self._registry = registry
        self._running = running
        self._stuck = stuck
        self._pause_of = pause_of
        self._crashes = crashes
        self._runner = runner
        self._is_migrating_away = is_migrating_away
        self._switched_off: MemoEach[int, GuestConfig, GuestRecord] = MemoEach(_switched_off)
        self._rows: MemoEach[int, GuestRecord, bytes] = MemoEach(encoded_row)

    def of(self, vmid: int) -> GuestRecord:
        """Returns a guest's record. Raises ``GuestError`` if this node has no such guest."""
        return self._stray(self._running[vmid]) if self._is_stray(vmid) else self._configured(vmid)

    def all(self) -> list[GuestRecord]:
        """Returns the guests whose configurations are on this node, sorted by id."""
        vmids = self._registry.vmids()
        self._switched_off.keep_only(frozenset(vmids))
        return [self._configured(vmid) for vmid in vmids]

    def strays(self) -> list[GuestRecord]:
        """Returns the guests that run or are mounted here without their configuration, sorted by id."""
        records = [self._stray(guest) for vmid, guest in self._running.items() if self._is_stray(vmid)]
        records += [
            self._mounted_stray(type, vmid)
            for type in GuestType
            for vmid in self._runner(type).in_use()
            if vmid not in self._running and not self._registry.exists(vmid)
        ]
        return sorted((each for each in records if each.vmid not in self._stuck), key=lambda each: each.vmid)

    def rows(self, type: GuestType) -> list[tuple[int, bytes]]:
        """Returns the id and the API's row, as JSON, of each guest of a type. Unchanged rows are cached."""
        records = sorted([*self.all(), *self.strays()], key=lambda record: record.vmid)
        self._rows.keep_only({record.vmid for record in records})
        return [
            (record.vmid, self._rows.of(record.vmid, record)) for record in records if record.type == type.api
        ]

    def _configured(self, vmid: int) -> GuestRecord:
        guest = self._running.get(vmid)
        try:
            return self._record(self._registry.config(vmid), guest)
        except KvorumError as error:
            self._registry.file(vmid)
            if guest is not None:
                record = self._record(guest.config, guest, str(error))
                return msgspec.structs.replace(record, lock=self._registry.lock(vmid))
            type = self._registry.type_of(vmid)
            return GuestRecord(
                vmid=vmid, name=type.label(vmid), status="stopped", qmpstatus="invalid configuration",
                lock=self._registry.lock(vmid), problem=str(error), type=type.api,
            )  # fmt: skip

    def _stray(self, guest: Running) -> GuestRecord:
        record = self._record(guest.config, guest, self._stray_message(guest.config))
        return msgspec.structs.replace(record, lock=self._registry.lock(guest.vmid))

    def _mounted_stray(self, type: GuestType, vmid: int) -> GuestRecord:
        problem = (
            f"{type.label(vmid)} is mounted here, but its configuration is no longer here; run "
            f"'{type.command} unmount {vmid}'"
        )
        return GuestRecord(
            vmid=vmid, name=type.label(vmid), status="stopped", lock=MOUNTED, problem=problem, type=type.api
        )

    def _is_stray(self, vmid: int) -> bool:
        guest, registry = self._running.get(vmid), self._registry
        absent_or_incoming = (
            guest is None or guest.is_incoming
        )  # an incoming guest belongs to its source node
        return not (absent_or_incoming or registry.exists(vmid) or self._is_migrating_away(vmid))

    def _stray_message(self, config: GuestConfig) -> str:
        """Returns the message for a guest that runs here while its configuration is missing or elsewhere."""
        vmid, type, node = config.vmid, config.type, self._registry.owner(config.vmid)
        path = type.config_path(self._registry.store.node, vmid)
        stop = f"stop the {type.noun} with '{type.command} stop {vmid}'"
        if node is None:
            return (
                f"{config.label} runs here, but its configuration '{path}' is missing; restore it (pvecm "
                f"config history {path}), or {stop}"
            )
        return (
            f"{config.label} runs here, but its configuration is on node '{node}'; if you have moved that "
            f"file by hand, move it back to '{path}'; after a rescue or a failover, {stop}"
        )

    def _record(self, config: GuestConfig, guest: Running | None, config_error: str = "") -> GuestRecord:
        record = self._switched_off.of(config.vmid, config)
        if guest is None or config.vmid in self._stuck:
            crash = self._crashes.current(config.vmid)
            return record if crash is None else msgspec.structs.replace(record, crashed=crash.time)
        if config_error:
            problem = "; ".join(filter(None, (config_error, record.problem)))
            record = msgspec.structs.replace(record, problem=problem)
        record = self._runner(guest.config.type).record(guest, record)
        if record.status == "running" and (pause := self._pause_of(config.vmid)):
            return msgspec.structs.replace(record, qmpstatus="paused", problem=pause, ha_paused=True)
        return record


def _switched_off(vmid: int, config: GuestConfig) -> GuestRecord:
    """Returns the record of a stopped guest."""
    return GuestRecord(
        vmid=config.vmid,
        name=config.name,
        status="stopped",
        cpus=config.cpus,
        maxmem=config.memory_mib << 20,
        maxdisk=config.boot_disk_bytes,
        template=config.template,
        lock=config.lock or "",
        tags=config.text("tags"),
        problem=config.fault_summary,
        type=config.type.api,
        maxswap=config.swap_mib << 20,
    )
