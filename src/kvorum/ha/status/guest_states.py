"""Reads the HA state of each guest from the store."""

from __future__ import annotations

import functools
from collections.abc import Mapping

from kvorum.core.memo import Memo
from kvorum.ha.manager import status_file
from kvorum.ha.model import (
    ManagerStatus,
    Resource,
    names_other_type,
    shown_state,
    vmid_of,
)
from kvorum.ha.settings import config
from kvorum.ha.settings.config import RESOURCES, HaFile
from kvorum.ha.status.reports import daemons_run
from kvorum.store import File, Store


def parsed_resources(file: File | None) -> dict[str, Resource]:
    return dict(config.resources(HaFile.parse(RESOURCES, file.text if file is not None else "")).entries)


class GuestStates:
    """Provides each guest's HA state, such as ``started``. The states are cached until an HA file changes."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._by_sid = Memo(_states)
        self._by_vmid = Memo(self._of_guests)
        self._recovered = Memo(_recovered)
        self._maintenance = Memo(_maintenance)

    def all(self) -> Mapping[int, str]:
        """Returns the states of the guests that HA manages, by their ids."""
        return self._by_vmid.of(self._store.version)

    def recovered(self) -> Mapping[int, str]:
        """Maps each guest that HA has just recovered to its failed node (``Status.recovered_from``)."""
        return self._recovered.of(self._store.read(status_file.FILE))

    def in_maintenance(self) -> frozenset[str]:
        """Returns the nodes that an administrator has put into maintenance. Without HA, there are none."""
        nodes = self._maintenance.of(self._store.read(status_file.FILE))
        return nodes if nodes and daemons_run(self._store) else frozenset()

    def of(self, sid: str) -> str | None:
        """Returns the state of a resource, or ``None`` if HA does not have it."""
        return self._states().get(sid)

    def _states(self) -> Mapping[str, str]:
        return self._by_sid.of((self._store.read(RESOURCES), self._store.read(status_file.FILE)))

    def _of_guests(self, version: int) -> dict[int, str]:
        states = self._states()
        guests = self._store.guests() if states else {}
        return {vmid_of(sid): state for sid, state in states.items() if not names_other_type(guests, sid)}


@functools.lru_cache(maxsize=1)
def parsed_status(text: str) -> ManagerStatus:
    try:
        return status_file.parse_status(text)
    except ValueError:
        return ManagerStatus()  # the HA status API reports this error


def _maintenance(record: File | None) -> frozenset[str]:
    return parsed_status(record.text if record is not None else "").maintenance


def _recovered(record: File | None) -> dict[int, str]:
    statuses = parsed_status(record.text if record is not None else "").resources
    return {vmid_of(sid): status.recovered_from for sid, status in statuses.items() if status.recovered_from}


def _states(files: tuple[File | None, File | None]) -> dict[str, str]:
    configured, record = files
    statuses = parsed_status(record.text if record is not None else "").resources
    return {
        sid: shown_state(resource, statuses.get(sid))
        for sid, resource in parsed_resources(configured).items()
    }
