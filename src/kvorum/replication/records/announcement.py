"""Spreads a node's newest restore points over several published values, and joins them again.

One value has room for about 330 guests with two disks each.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import zlib
from collections.abc import Collection, Iterable, Mapping

import msgspec

from kvorum.core import lenient
from kvorum.core.guest_types import GuestType
from kvorum.replication.records.contents import Announced
from kvorum.store import VALUE_BYTES, Store

KEY = "replicas"
"""The key under which nodes publish their replicas."""
TTL_S = 30.0
REFUSALS_KEY = "replica-refusals"
"""The key under which a node publishes why it can't start guests from some of its replicas."""
MAX_REFUSALS, MAX_REASON = 100, 250
KEYS = (KEY, *(f"{KEY}-{number}" for number in range(2, 9)))
EMPTY = zlib.compress(msgspec.msgpack.encode([]))

type Published = tuple[tuple[str, bytes], ...]
"""All published values, each with its node."""


class Announcement:
    """Assigns this node's replicas to ``KEYS``. Does no I/O.

    A replica only ever moves to a later key. So it is never missing, if the later keys are published first.
    """

    def __init__(self) -> None:
        self._places: dict[str, int] = {}
        self.left_out: list[Announced] = []
        """The replicas for which no key had room."""

    def values(self, copies: Collection[Announced]) -> dict[str, bytes]:
        """Returns the value of each key, in the order in which they must be published."""
        before, self._places = self._places, {}
        values, waiting = {}, sorted((c for c in copies if c.job not in before), key=lambda copy: -copy.at)
        for place, key in enumerate(KEYS):
            entries = [copy for copy in copies if before.get(copy.job) == place]
            count, entries = len(entries) + len(waiting), entries + waiting
            while len(data := encode(entries[:count])) > VALUE_BYTES:
                count = min(count - 1, int(0.95 * count * VALUE_BYTES / len(data)))
            values[key], waiting = data, entries[count:]
            self._places |= {copy.job: place for copy in entries[:count]}
        self.left_out = waiting
        self._places |= {copy.job: len(KEYS) - 1 for copy in waiting}
        return dict(reversed(values.items()))


def encode(copies: Iterable[Announced]) -> bytes:
    """Returns one published value with these restore points. ``Announcement`` keeps it small enough."""
    return zlib.compress(msgspec.msgpack.encode(list(copies)))


def decode_value(published: Mapping[str, bytes]) -> dict[str, tuple[Announced, ...]]:
    """Returns the newest restore points on each node, from the published values of one key."""
    return lenient.by_node(published, lenient.from_compressed, tuple[Announced, ...])


def published(store: Store) -> Published:
    """Returns what the nodes announce now. Equal results have equal restore points."""
    return tuple(entry for key in KEYS for entry in sorted(store.published(key).items()))


def decode(values: Published) -> dict[str, tuple[Announced, ...]]:
    """Returns the newest restore points on each node."""
    by_node: dict[str, dict[str, Announced]] = {}
    for node, data in values:
        copies = by_node.setdefault(node, {})
        for copy in decode_value({node: data}).get(node, ()):
            copies[copy.job] = copy  # if it is moving, the later key was published last
    return {node: tuple(copies.values()) for node, copies in by_node.items()}


# Refused replicas


def encode_refusals(reasons: Mapping[str, str]) -> bytes:
    """Returns the value for ``REFUSALS_KEY``. ``reasons`` maps each job's id to the error of its replica."""
    short = {job: text[:MAX_REASON] for job, text in itertools.islice(reasons.items(), MAX_REFUSALS)}
    return zlib.compress(msgspec.msgpack.encode(short))


def refusals(store: Store, vmid: int) -> dict[tuple[str, str], str]:
    """Returns why nodes can't start a guest from their replicas, as clauses by node and job."""
    label = GuestType.of_id(store.guests(), vmid).label(vmid)
    return {
        (node, job): f"node {node} could not start {label} from its replica: {reason}"
        for node, data in store.published(REFUSALS_KEY).items()
        for job, reason in _decode_refusals(data).get(str(vmid), {}).items()
    }


@functools.lru_cache(maxsize=64)
def _decode_refusals(data: bytes) -> dict[str, dict[str, str]]:
    by_guest: dict[str, dict[str, str]] = {}
    with contextlib.suppress(msgspec.MsgspecError, zlib.error):  # a later version may use another format
        for job, reason in msgspec.msgpack.decode(zlib.decompress(data), type=dict[str, str]).items():
            by_guest.setdefault(job.partition("-")[0], {})[job] = reason
    return by_guest
