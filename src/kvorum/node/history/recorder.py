"""Adds a sample to the history databases every ten seconds. Copies the databases to disk every half hour.

All database access runs in one dedicated thread, because librrd is not thread-safe and because writing to a
full disk may block.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from kvorum.core import clock
from kvorum.core.errors import DeadlineExceeded, KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler, Signal
from kvorum.guests.model.status.statistics import read_records as read_guests
from kvorum.node.facts import Sampler
from kvorum.node.history.databases import Databases
from kvorum.node.history.samples import Sample, guest_sample, line, node_sample, storage_sample
from kvorum.node.history.schema import GUEST, NODE, STEP_S, STORAGE, Schema
from kvorum.notifications.selftest_ids import is_selftest
from kvorum.storage import identities
from kvorum.storage.statistics import read_records as read_storages
from kvorum.store import Store

log = logging.getLogger(__name__)

MAX_CPU_FRACTION = 0.01
"""The maximum fraction of one core that sampling may use.

If sampling needs more CPU time, samples are taken less often, but still at least every ``STEP_S`` seconds.
"""
SAVE_S = 1800.0
READ_DEADLINE_S = 5.0
KEY = "rrd"
TTL_S = 60.0

Samples = list[tuple[Schema, str, Sample]]


class Recorder:
    """Writes and reads this node's history."""

    def __init__(self, store: Store, sampler: Sampler, databases: Databases) -> None:
        self._store = store
        self._sampler = sampler
        self._databases = databases
        self._thread = ThreadPoolExecutor(1, "history")
        self._last_error = ""
        self._cost_s = 0.0
        self._identities: dict[str, str] = {}
        """The identity of the guest that each database is of, by the database's name."""
        self._saved_at: float | None = None
        self._present: set[str] = set()
        """The guests in the last sample."""
        self._unsent: set[str] = set()
        """The guests of which this node may have values that no other node has."""
        self._announced: set[str] = set()
        self.departures = Signal()
        """Fires after a sample that finds ``departed`` changed."""
        self.reconciler = Reconciler(
            "history", self._step, every_s=TICK_S, while_=lambda: pause_s(self._cost_s) == TICK_S
        )

    async def _step(self) -> float:
        if self._saved_at is None or clock.now() - self._saved_at >= SAVE_S:
            copy = self._databases.load if self._saved_at is None else self._databases.save
            await self._in_thread(self._run_logging_errors, copy)
            if self._saved_at is None:
                self._unsent.update(
                    filter(str.isdecimal, await self._in_thread(self._databases.names, GUEST))
                )
            self._saved_at = clock.now()
        await self.record()
        return pause_s(self._cost_s)

    async def close(self) -> None:
        """Save everything and stop the thread."""
        await self._in_thread(self._run_logging_errors, self._databases.save)
        self._thread.shutdown(wait=False)

    async def record(self) -> None:
        """Take one sample of the node, its guests and its storages.

        The sample is written to this node's history databases, and published to the other nodes.
        """
        timestamp = int(time.time())
        samples = self._samples()
        self._present = {name for schema, name, _ in samples if schema is GUEST}
        self._unsent |= self._present
        await self._discard_earlier(self._present)
        await self._in_thread(self._run_logging_errors, lambda: self._write(timestamp, samples))
        if (departed := set(self.departed())) != self._announced:
            self._announced = departed
            self.departures.notify()
        lines = [
            line(schema.name, name, timestamp, sample, schema.columns) for schema, name, sample in samples
        ]
        try:
            await self._store.publish(KEY, "".join(f"{text}\n" for text in lines).encode(), TTL_S)
        except KvorumError as error:
            log.info("can't publish the history: %s", error)

    async def rows(
        self, schema: Schema, name: str, timeframe: str, function: str | None, columns: Iterable[str] = ()
    ) -> list[dict[str, object]]:
        """Returns the rows of one timeframe. Raises ``KvorumError`` or ``DeadlineExceeded``."""
        wanted_columns = tuple(columns)
        await self._discard_earlier([name] if schema is GUEST else [])
        return await self._read(
            lambda: self._databases.rows(schema, name, timeframe, function or "AVERAGE", wanted_columns)
        )

    async def picture(
        self, schema: Schema, name: str, timeframe: str, function: str | None, columns: Sequence[str]
    ) -> Path:
        """Draw a graph of ``columns`` over a timeframe, and return the path of the PNG file.

        Raises ``KvorumError`` if drawing fails or there is no history yet. Raises ``DeadlineExceeded`` if
        drawing takes too long.
        """
        await self._discard_earlier([name] if schema is GUEST else [])
        file = await self._read(
            lambda: self._databases.draw(schema, name, timeframe, function or "AVERAGE", columns)
        )
        if file is None:
            raise KvorumError(f"there is no history of '{name}' on this node yet; try again in a minute")
        return file

    def departed(self) -> list[str]:
        """Returns the ids of the guests that have left without their history."""
        return sorted(self._unsent - self._present)

    def mark_sent(self, vmid: str) -> None:
        """Take a guest out of ``departed``."""
        self._unsent.discard(vmid)
        self._announced.discard(vmid)

    async def export(self, vmid: str) -> bytes:
        """Returns a guest's history for ``merge``. It is empty if there is none."""
        await self._discard_earlier([vmid])
        return await self._read(partial(self._databases.export, GUEST, vmid))

    async def merge(self, vmid: str, identity: str, data: bytes) -> None:
        """Add another node's history of a guest. One that is unusable, or of an earlier guest, is dropped."""
        if identity and identity == identities.token_of(self._store, int(vmid)):
            await self._discard_earlier([vmid])
            await self._in_thread(self._run_logging_errors, partial(self._databases.merge, GUEST, vmid, data))
            self._unsent.add(vmid)  # the guest may have moved on

    async def _discard_earlier(self, vmids: Iterable[str]) -> None:
        """Remove the history that earlier guests have left under these ids."""
        for vmid in vmids:
            identity = identities.read(self._store, int(vmid))
            if identity is not None and identity.since and self._identities.get(vmid) != identity.token:
                # A node that was cut off may have sampled the earlier guest after the new one's creation.
                since = math.inf if vmid in self._identities else identity.since
                self._identities[vmid] = identity.token
                discard = partial(self._databases.discard_older, GUEST, vmid, since)
                await self._in_thread(self._run_logging_errors, discard)

    async def _read[T](self, function: Callable[[], T]) -> T:
        try:
            async with asyncio.timeout(READ_DEADLINE_S):
                return await self._in_thread(function)
        except TimeoutError:
            raise DeadlineExceeded(f"the history could not be read within {READ_DEADLINE_S:g} s") from None

    def _samples(self) -> Samples:
        node = self._store.node
        samples: Samples = [(NODE, node, node_sample(self._sampler.record))]
        samples += [
            (GUEST, str(guest.vmid), guest_sample(guest))
            for guest in read_guests(self._store).get(node, ())
            if not is_selftest(self._store, guest.vmid)
        ]
        samples += [
            (STORAGE, f"{node}/{storage.storage}", storage_sample(storage))
            for storage in read_storages(self._store).get(node, ())
        ]
        return samples

    def _write(self, timestamp: int, samples: Samples) -> None:
        cpu_start_s = time.thread_time()
        try:
            self._update(timestamp, samples)
        finally:
            self._cost_s = time.thread_time() - cpu_start_s

    def _update(self, timestamp: int, samples: Samples) -> None:
        names_by_schema: dict[str, set[str]] = {}
        for schema, name, sample in samples:
            names_by_schema.setdefault(schema.name, set()).add(name)
            self._databases.update(schema, name, timestamp, sample)
        # Free memory in /run by removing the databases of guests and storages that have left this node.
        for schema in (GUEST, STORAGE):
            if current_names := names_by_schema.get(schema.name):
                stale_names = set(self._databases.names(schema)) - current_names
                self._databases.forget(schema, stale_names)

    def _run_logging_errors(self, work: Callable[[], None]) -> None:
        try:
            work()
            self._last_error = ""
        except (KvorumError, OSError, ImportError) as error:
            if str(error) != self._last_error:
                log.warning("history: %s", error)
            self._last_error = str(error)

    async def _in_thread[T](self, function: Callable[..., T], *arguments: object) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, function, *arguments)


def pause_s(cost_s: float) -> float:
    """Returns the seconds to wait before the next sample. ``cost_s`` is the last sample's CPU time."""
    return min(float(STEP_S), max(TICK_S, cost_s / MAX_CPU_FRACTION))
