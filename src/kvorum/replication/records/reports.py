"""Says why a synchronous replica is not in sync. Each source publishes this, so every node can tell."""

from __future__ import annotations

import functools
import time
import zlib
from collections.abc import Mapping
from enum import StrEnum

import msgspec

from kvorum.core import lenient
from kvorum.store import VALUE_BYTES, Store

KEY = "replication-sync"
_REASON_CHARACTERS = 300
_DAY_S = 86400


class SyncState(StrEnum):
    """The state of a synchronous job."""

    IN_SYNC = "in-sync"
    CATCHING_UP = "catching-up"
    ALONE = "alone"
    """The guest runs, and writes only to its own disks."""
    STOPPED = "stopped"


class Report(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of one job. Other versions of Kvorum read it, so fields may only be added."""

    state: SyncState
    since: int = 0
    """When the guest left sync or started, in Unix seconds; 0 if that is unknown."""
    reason: str = ""
    """Why the guest is not in sync, as a clause after "because"."""
    percent: int = 0

    def text(self, now: float) -> str:
        """Returns the state as a phrase, such as ``catching up, 40 %``."""
        if self.state is SyncState.CATCHING_UP:
            return f"catching up, {self.percent} %"
        if self.state is not SyncState.ALONE:
            return "in sync" if self.state is SyncState.IN_SYNC else "the VM is stopped"
        moment = time.strftime(
            "%H:%M" if now - self.since < _DAY_S else "%F %H:%M", time.localtime(self.since)
        )
        return f"alone{f' since {moment}' if self.since else ''}, because {self.reason}"


def encode(reports: Mapping[str, Report]) -> bytes:
    """Returns the value for ``KEY``, from the reports by job. The reasons are shortened until it fits."""
    length = _REASON_CHARACTERS
    while True:
        short = {
            id: msgspec.structs.replace(each, reason=each.reason[:length]) for id, each in reports.items()
        }
        if len(data := zlib.compress(msgspec.msgpack.encode(short))) <= VALUE_BYTES or not length:
            return data
        length //= 2


def of_node(store: Store, node: str) -> Mapping[str, Report]:
    """Returns a node's reports by job. A job that is in sync has none."""
    data = store.published(KEY).get(node)
    return _decode(data) if data else {}


@functools.lru_cache(maxsize=64)
def _decode(data: bytes) -> Mapping[str, Report]:
    return lenient.from_compressed(data, dict[str, Report]) or {}
