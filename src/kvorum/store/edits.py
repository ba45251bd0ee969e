"""Edits files of the store, and repeats an edit that collides with somebody else's change.

    await edit_file(store, "jobs.cfg", lambda text: text + job, who=who, digest=p.digest)

    def change(edit: Edit) -> None:          # several files in one transaction
        edit.write("a.cfg", edit.text("a.cfg") + edit.text("b.cfg"))
        edit.delete("b.cfg")

    await edit_files(store, change, who=who)

The function that makes the change may run several times. So it must look up and check everything itself, and
must have no other effects.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from kvorum.core import plain_text
from kvorum.core.errors import Conflict
from kvorum.store.api import Delete, Expect, File, Operation, Store, Write, expect_digest

ATTEMPTS = 8
"""How often a change is tried if the store refuses it although none of its files seems to have changed."""
MAX_LOST_RACES = 1000
"""How often a change is repeated because somebody else changed one of its files first.

One writer wins each race. So up to this many writers of one file all succeed.
"""

Runner = Callable[[Callable[[], Any]], Awaitable[Any]]
"""Calls a function in a thread, as ``asyncio.to_thread`` does."""


class Edit:
    """Collects the changes of one transaction.

    The transaction fails if somebody else changes a file that the edit has read, written or deleted. ``text``
    includes the edit's own changes.
    """

    def __init__(self, store: Store) -> None:
        self.store = store
        self._originals: dict[str, File | None] = {}
        self._contents: dict[str, bytes | None] = {}
        """The new content of each changed file. ``None`` deletes the file."""
        self._further: list[Operation] = []

    def original(self, path: str) -> File | None:
        """Returns a file as it was before this edit, or ``None`` if it did not exist."""
        if path not in self._originals:
            self._originals[path] = self.store.read(path)
        return self._originals[path]

    def exists(self, path: str) -> bool:
        """Returns whether a file exists, counting the changes of this edit."""
        return self._contents.get(path, self.original(path)) is not None

    def text(self, path: str) -> str:
        """Returns a file's text. A missing file counts as empty."""
        if path in self._contents:
            return plain_text.decode(self._contents[path] or b"")
        file = self.original(path)
        return file.text if file is not None else ""

    def write(self, path: str, content: str | bytes) -> None:
        """Replace or create a file."""
        self.original(path)
        self._contents[path] = plain_text.encode(content) if isinstance(content, str) else content

    def update(self, path: str, text: str) -> None:
        """Write a file, unless it already has this text."""
        if text != self.text(path):
            self.write(path, text)

    def delete(self, path: str) -> None:
        """Delete a file if it exists."""
        if self.original(path) is not None:
            self._contents[path] = None
        else:
            self._contents.pop(path, None)

    def add(self, *operations: Operation) -> None:
        """Add operations, such as a ``Rename``. They run last, and add no preconditions."""
        self._further += operations

    def check_digest(self, path: str, digest: str | None) -> None:
        """Raise ``Conflict`` if an API caller gave a ``digest``, and the file has another one."""
        if digest:
            expect_digest(self.original(path), path, digest)

    def check_unchanged(self, file: File) -> None:
        """Raise ``Conflict`` if a file has changed since the caller read it."""
        if self.original(file.path) != file:
            raise Conflict(f"another user changed '{file.path}' in the meantime; try again")

    @property
    def operations(self) -> list[Operation]:
        """The operations of the transaction."""
        contents = self._contents.items()
        return [
            *(Delete(path) if data is None else Write(path, data) for path, data in contents),
            *self._further,
        ]

    @property
    def preconditions(self) -> list[Expect]:
        """The preconditions of the transaction."""
        return [Expect.as_read(path, file) for path, file in self._originals.items()]

    @property
    def is_outdated(self) -> bool:
        """Whether somebody has changed one of the edit's files since the edit read it."""
        return any(self.store.read(path) != file for path, file in self._originals.items())


async def edit_files[T](
    store: Store, change: Callable[[Edit], T], *, who: str, run: Runner | None = None
) -> T:
    """Call ``change``, and commit its edit in one transaction. After a conflict, start over.

    Returns the result of ``change``. An edit without changes writes nothing. Errors from ``change`` and
    ``Store.transact`` are passed on. With ``run``, a slow ``change`` runs in a thread.
    """
    lost_races = refusals = 0
    while True:
        edit = Edit(store)
        result: T = await run(partial(change, edit)) if run else change(edit)
        try:
            if operations := edit.operations:
                await store.transact(operations, edit.preconditions, who=who)
        except Conflict:
            if edit.is_outdated:
                lost_races += 1
            else:
                refusals += 1
            if lost_races >= MAX_LOST_RACES or refusals >= ATTEMPTS:
                raise
        else:
            return result


async def edit_file(
    store: Store, path: str, change: Callable[[str], str], *, who: str, digest: str | None = None
) -> None:
    """Replace a file's text with ``change(text)``, as ``edit_files`` does. A missing file counts as empty.

    Raises ``Conflict`` if ``digest`` is given, and the file no longer has this SHA-1.
    """

    def change_file(edit: Edit) -> None:
        edit.check_digest(path, digest)
        edit.write(path, change(edit.text(path)))

    await edit_files(store, change_file, who=who)
