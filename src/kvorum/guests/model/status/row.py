"""Builds a guest's row for ``/nodes/N/qemu``, ``/nodes/N/lxc`` and ``status/current``."""

from __future__ import annotations

from typing import NotRequired, TypedDict

import msgspec

from kvorum.api.declaration import plain, to_json
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.status.statistics import GuestRecord

Row = dict[str, object]


class HaState(TypedDict):
    """Whether HA manages a guest, and the guest's state there."""

    managed: bool
    state: NotRequired[str]


def guest_row(record: GuestRecord) -> Row:
    """Convert a record to the API's row, without empty values."""
    row: Row = msgspec.to_builtins(record)
    machine, version, _ = row.pop("machine"), row.pop("version"), row.pop("accelerator")
    if record.type == GuestType.VM.api:
        del row["type"], row["swap"], row["maxswap"]
    row["kvorum-trouble"] = row.pop("trouble")  # the stored name of ``GuestRecord.problem``
    row["kvorum-crashed"] = row.pop("crashed")
    row["kvorum-ha-paused"] = row.pop("ha_paused")
    row["mem"] = record.shown_mem
    if not row.pop("guestmem"):
        del row["freemem"]
    for key in ("lock", "tags", "template", "kvorum-trouble", "kvorum-crashed", "kvorum-ha-paused"):
        if not row[key]:
            del row[key]
    if record.status != "running":
        del row["pid"]
        return row
    if record.type != GuestType.VM.api:
        return row
    return {**row, "running-machine": machine, "running-qemu": version, "memhost": record.mem}


def encoded_row(vmid: int, record: GuestRecord) -> bytes:
    """Returns a guest's API row, encoded as JSON."""
    return to_json(plain(guest_row(record)))
