"""Lists, changes and removes the snapshots of a datastore, and remembers a server that fails slowly."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import threading
import time
from collections.abc import Callable, Sequence

from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.pbs.catalog import Name, Row
from kvorum.storage.kinds.pbs.server import Action, Client, NotPermitted, Server
from kvorum.storage.model import StorageStatus

SLOW_S = 1.0
RETRY_EVERY_S = 10.0


async def in_own_thread[T](function: Callable[[], T]) -> T:
    """Call a function that waits for a server, which must not occupy the threads that the daemon shares."""
    future = concurrent.futures.Future[T]()

    def run() -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(function())
            except Exception as error:
                future.set_exception(error)

    threading.Thread(target=run, name="pbs", daemon=True).start()
    return await asyncio.wrap_future(future)


class Datastore:
    """One namespace of a datastore. Its methods block, and raise ``StorageError``."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self._client = Client(server)
        self._failure = ""
        self._tried_at = 0.0
        self._retrying = threading.Lock()

    def check(self) -> None:
        """Fail at once if the last request for the status has failed slowly, and retry in the background."""
        if not (failure := self._failure):
            return
        if time.monotonic() - self._tried_at > RETRY_EVERY_S and self._retrying.acquire(blocking=False):
            threading.Thread(target=self._retry, name="pbs", daemon=True).start()
        raise StorageError(failure)

    def status(self) -> StorageStatus:
        """Returns the datastore's space, or zeros if the user may see only a namespace."""
        path, started_at = f"/admin/datastore/{self.server.datastore}/status", time.monotonic()
        try:
            status: StorageStatus = self._client.call("GET", path, {}, self._action("use"), StorageStatus)
        except StorageError as error:
            if not (isinstance(error, NotPermitted) and self.server.namespace):
                self._tried_at = time.monotonic()
                self._failure = str(error) if self._tried_at - started_at > SLOW_S else ""
                raise
            status = StorageStatus(total=0, used=0, avail=0)
        self._failure = ""
        return status

    def rows(self, vmid: int | None = None, types: Sequence[str] = ("vm", "ct")) -> dict[Name, Row]:
        """Returns the complete backups of all guests, or of one among ``types``, by guest and time."""
        # Some servers find nothing for an id without a type.
        groups = [{}] if vmid is None else [{"backup-type": type, "backup-id": str(vmid)} for type in types]
        rows: list[Row] = []
        for group in groups:
            rows += self._client.in_datastore("GET", "snapshots", group, self._action("list"), list[Row])
        self._failure = ""
        named = {name: row for row in rows if (name := row.name) is not None and vmid in (None, name.vmid)}
        return {name: named[name] for name in sorted(named)}

    def notes(self, name: Name) -> str:
        """Returns all lines of a snapshot's notes."""
        action = Action(f"read the notes of '{name}'")
        return self._client.in_datastore("GET", "notes", name.values, action, str | None) or ""

    def set_notes(self, name: Name, text: str) -> None:
        """Replace a snapshot's notes."""
        action = Action(f"change the notes of '{name}'")
        self._client.in_datastore("PUT", "notes", {**name.values, "notes": text}, action)

    def set_protected(self, name: Name, protected: bool) -> None:
        """Set or clear a snapshot's protection."""
        action = Action(f"change the protection of '{name}'")
        values = {**name.values, "protected": "true" if protected else "false"}
        self._client.in_datastore("PUT", "protected", values, action)

    def remove(self, name: Name) -> None:
        """Remove a snapshot. The server's garbage collection frees its space."""
        self._client.in_datastore(
            "DELETE", "snapshots", name.values, Action(f"remove '{name}'", "Datastore.Prune")
        )

    def _action(self, verb: str) -> Action:
        namespace = f"namespace '{self.server.namespace}' of " if self.server.namespace else ""
        return Action(f"{verb} {namespace}datastore '{self.server.datastore}'")

    def _retry(self) -> None:
        try:
            with contextlib.suppress(StorageError):  # the next check reports it
                self.status()
        finally:
            self._retrying.release()
