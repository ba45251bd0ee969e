"""Encodes and decodes the records that each node publishes about its guests.

Each node publishes a MessagePack list of ``GuestRecord`` in the cluster's store, under the key ``guests``.
``read_records`` decodes the lists of all nodes. A node reads its guests' resource usage from /proc, without
QMP commands. Only the guests' own memory figures come from QEMU, with the heartbeat.
"""

from __future__ import annotations

import os
import time
import zlib
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import msgspec

from kvorum.core.guest_types import ApiName, GuestType
from kvorum.store import VALUE_BYTES, Store

KEY = "guests"
FRESH_S = 0.8
"""A guest's usage is measured when its record is needed, unless the last sample is younger than this."""
SILENT = "does not answer"
"""The ``qmpstatus`` of a guest whose QEMU runs, but does not answer."""

_COMPRESSED = b"\x78"
"""The first byte of zlib data (RFC 1950). It shows that a node has compressed its list of guests.

An uncompressed list is in MessagePack format, and never begins with this byte.
"""
_LARGEST_BYTES = 16 << 20
_MAX_TEXT_LENGTH = 100

_TICKS = os.sysconf("SC_CLK_TCK")
_PAGE = os.sysconf("SC_PAGE_SIZE")


class GuestRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The status and resource usage of one guest, as its node reports them.

    Sizes are in bytes, and ``uptime`` is in seconds. ``cpu`` is the load on the guest's CPUs, from 0 (all
    idle) to 1 (all busy).
    """

    vmid: int
    name: str
    status: str
    """``running`` or ``stopped``."""
    qmpstatus: str = "stopped"
    """The status that QEMU reports: running, paused, inmigrate, …"""
    cpu: float = 0.0
    cpus: int = 1
    mem: int = 0
    """The node's memory that the guest occupies: the API's ``memhost``. Placement needs this figure."""
    maxmem: int = 0
    maxdisk: int = 0
    disk: int = 0
    uptime: int = 0
    pid: int = 0
    diskread: int = 0
    diskwrite: int = 0
    netin: int = 0
    netout: int = 0
    template: bool = False
    lock: str = ""
    tags: str = ""
    machine: str = ""
    accelerator: str = ""
    version: str = ""
    problem: str = msgspec.field(default="", name="trouble")
    """What is wrong with the guest and what to do; empty if nothing is."""
    guestmem: int = 0
    """The memory in use as the guest reports it; 0 if it does not."""
    freemem: int = 0
    """The free memory as the guest reports it. It counts only with ``guestmem``."""
    type: ApiName = GuestType.VM.api
    """``GuestType.api``."""
    swap: int = 0
    maxswap: int = 0
    crashed: int = 0
    """When a stopped guest has crashed, in Unix seconds; 0 if it has not."""
    ha_paused: bool = False
    """Whether HA has paused the guest, because its node has no majority."""

    @property
    def shown_mem(self) -> int:
        """The API's ``mem``: the guest's own figure if there is one, else the node's."""
        return self.guestmem or self.mem


_decoder = msgspec.msgpack.Decoder(list[GuestRecord])


def read_records(store: Store, only: str = "", key: str = KEY) -> Mapping[str, list[GuestRecord]]:
    """Returns the guest records that each node last published, by node name.

    If ``only`` names a node, the other nodes are left out. A node is also left out if its records can't be
    decoded.
    """
    result: dict[str, list[GuestRecord]] = {}
    for node, value in store.published(key).items():
        if only not in ("", node):
            continue
        try:
            result[node] = decode_records(value)
        except ValueError:
            continue
    return result


def encode_records(records: Sequence[GuestRecord]) -> bytes:
    """Encode records so that they fit into the store's size limit for a published value.

    If the plain encoding is too large, these steps are taken until the records fit:

    1. Compress the records.
    2. Drop the tags, and shorten long names and ``problem`` texts.
    3. Drop guests from the end of the list, so that the others can still be published.
    """
    data = msgspec.msgpack.encode(records)
    if len(data) > VALUE_BYTES:
        data = _compressed(records)
    if len(data) > VALUE_BYTES:
        records = [_shortened(record) for record in records]
        data = _compressed(records)
    while len(data) > VALUE_BYTES:
        records = records[: int(0.95 * len(records) * VALUE_BYTES / len(data))]
        data = _compressed(records)
    return data


def decode_records(data: bytes) -> list[GuestRecord]:
    """Decode the output of ``encode_records``. Raises ``ValueError`` if the data is invalid."""
    if data[:1] == _COMPRESSED:
        unpacker = zlib.decompressobj()
        try:
            data = unpacker.decompress(data, _LARGEST_BYTES)
        except zlib.error as error:
            raise ValueError(str(error)) from None
    try:
        return _decoder.decode(data)
    except msgspec.MsgspecError as error:
        raise ValueError(str(error)) from None


def _compressed(records: Sequence[GuestRecord]) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(records), 1)


def _shortened(record: GuestRecord) -> GuestRecord:
    return msgspec.structs.replace(
        record, tags="", problem=record.problem[:_MAX_TEXT_LENGTH], name=record.name[:_MAX_TEXT_LENGTH]
    )


class ProcessUsage(msgspec.Struct, frozen=True):
    """The resource usage of a process since its start."""

    cpu_s: float
    resident_bytes: int
    read_bytes: int
    write_bytes: int
    at: float
    stopped: bool = False
    """Whether the process is stopped by a signal (SIGSTOP)."""


def usage(pid: int) -> ProcessUsage | None:
    """Read the counters of a process from /proc (proc(5)). Returns ``None`` if it has ended."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return None
    io = {"read_bytes": 0, "write_bytes": 0}
    try:
        for line in Path(f"/proc/{pid}/io").read_text().splitlines():
            key, _, value = line.partition(": ")
            if key in io:
                io[key] = int(value)
    except OSError:
        pass  # only root can read this file for another user's process
    ticks = int(fields[11]) + int(fields[12])
    return ProcessUsage(
        ticks / _TICKS, int(fields[21]) * _PAGE, io["read_bytes"], io["write_bytes"], time.monotonic(),
        fields[0] == "T",
    )  # fmt: skip


class Traffic(msgspec.Struct, frozen=True):
    """A guest's total network traffic since it started on this node: the bytes received and sent."""

    received: int = 0
    sent: int = 0


def traffic(taps: Iterable[str], net: Path = Path("/sys/class/net")) -> Traffic:
    """Add up the byte counters of a guest's tap devices (sysfs-class-net-statistics).

    What a tap device receives is what the guest has sent, so the directions are swapped. A network card
    without a tap device is not counted.
    """
    received = sent = 0
    for tap in taps:
        try:
            received += int((net / tap / "statistics/tx_bytes").read_text())
            sent += int((net / tap / "statistics/rx_bytes").read_text())
        except (OSError, ValueError):
            continue
    return Traffic(received, sent)


def cpu_share(before: ProcessUsage | None, now: ProcessUsage, cpus: int) -> float:
    """Returns the load on a guest's CPUs between two measurements, from 0 (all idle) to 1 (all busy)."""
    if before is None or now.at <= before.at:
        return 0.0
    return max(0.0, min(1.0, (now.cpu_s - before.cpu_s) / (now.at - before.at) / cpus))
