"""Keeps how this node's deliveries to each target have ended, and shares that with the other nodes."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.core import durable, lenient
from kvorum.core.errors import KvorumError
from kvorum.notifications.configuration import FILE, PRIVATE_FILE, Configuration
from kvorum.notifications.waiting import Hold, Waiting
from kvorum.store import Store

log = logging.getLogger(__name__)

KEY = "notification-targets"


class TargetState(msgspec.Struct, frozen=True):
    """The state of one target on one node. It is stored and published, so fields may only be added."""

    error: str = ""
    """The last error, without secrets. It stays after a success."""
    error_time: float = 0.0
    success_time: float = 0.0
    is_failing: bool = False
    """Whether the last attempt has failed."""
    test_time: float = 0.0
    """The time of the last successful test."""
    paused: Hold | None = None
    """Set while the node sends nothing to the target, because its server has refused the login."""
    queued: int = 0
    error_code: str = ""
    """The code of the last error, if it has one (see ``core.error_codes``)."""


def published(store: Store) -> dict[str, dict[str, TargetState]]:
    """Returns the states of the nodes that are online, by node and by target."""
    return {node: _decode(data) for node, data in store.published(KEY).items()}


class TargetStates:
    """This node's states of the targets. The name "" stands for the mails that ``mailto`` asks for."""

    def __init__(self, file: Path, store: Store) -> None:
        self._file, self._store = file, store
        self._states: dict[str, TargetState] = {}
        self._saved: Mapping[str, TargetState] = {}
        self.sources = store.on_files(FILE, PRIVATE_FILE), store.on_published(KEY)
        """The events that can end a hold."""
        self._share_lock = asyncio.Lock()

    def __getitem__(self, target: str) -> TargetState:
        return self._states.get(target, TargetState())

    def paused(self) -> dict[str, Hold]:
        """Returns the paused targets."""
        return {name: state.paused for name, state in self._states.items() if state.paused is not None}

    def change(self, target: str, **fields: object) -> None:
        """Set fields of a target's state. ``share`` makes the change durable."""
        self._states[target] = replace(self[target], **fields)

    def hold(self, target: str, now: float) -> Hold:
        """Returns a hold on a target with its current settings."""
        states = (self._states, *published(self._store).values())
        tested = max((each[target].test_time for each in states if target in each), default=0.0)
        return Hold(self._fingerprint(target), tested, now)

    async def load(self) -> None:
        """Read the states from before the daemon's start."""
        try:
            self._saved = _decode(await asyncio.to_thread(self._file.read_bytes))
        except FileNotFoundError:
            return
        except OSError as error:
            log.error("notifications: can't read '%s': %s", self._file, error.strerror)
        self._states = {**self._saved, **self._states}

    async def share(self, queue: Iterable[Waiting]) -> None:
        """Save the states if they have changed, and publish them with the lengths of the queues."""
        async with self._share_lock:
            counts = Counter(queued.target for queued in queue)
            if self._states:
                names = {"", *self._configuration().targets}
                self._states = {name: state for name, state in self._states.items() if name in names}
            if (states := dict(self._states)) != self._saved:
                self._saved = states
                try:
                    await durable.in_thread(durable.write, self._file, msgspec.json.encode(states))
                except OSError as error:
                    log.error("notifications: can't write '%s': %s", self._file, error.strerror)
            shown = {name: replace(self[name], queued=counts[name]) for name in (*states, *counts)}
            with contextlib.suppress(KvorumError):  # too many states to publish must not stop the deliveries
                self._store.keep_published(KEY, msgspec.json.encode(shown) if shown else None)

    def _configuration(self) -> Configuration:
        file = self._store.read(FILE)
        return Configuration.parse(file.text if file is not None else "")

    def _fingerprint(self, name: str) -> str:
        # A hash of the secrets would allow guessing them, so the version of their file stands for them.
        target, private = self._configuration().targets.get(name), self._store.read(PRIVATE_FILE)
        settings = target and [(key, target.all(key)) for key in target.section.options]
        return hashlib.sha256(ascii((settings, private and private.version)).encode()).hexdigest()


def _decode(data: bytes) -> dict[str, TargetState]:
    return lenient.from_json(data, dict[str, TargetState]) or {}
