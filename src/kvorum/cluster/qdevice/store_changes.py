"""Writes the QDevice's settings to the store, and retries after a conflict or a loss of quorum."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from kvorum.core.errors import Conflict, NoQuorum, OutcomeUnknown
from kvorum.store import Delete, Expect, Operation, Store, Write
from kvorum.store.corosync import Configuration

CONFIGURATION = "corosync.conf"
_ATTEMPTS = 5


async def wait_quorate(store: Store) -> None:
    """Wait until the store accepts changes. There is no time limit."""
    async for membership in store.watch_membership():
        if membership.quorate:
            return


async def until_written(
    store: Store, log: Callable[[str], None], change: Callable[[], Awaitable[None]]
) -> None:
    """Call ``change``, and retry if quorum is lost or another change conflicts with it.

    Without quorum, this logs a line and waits with no time limit. After ``_ATTEMPTS`` conflicts, it raises
    ``Conflict``. ``change`` must read the current state each time it is called.
    """
    conflicts = 0
    while True:
        if not store.membership.quorate:
            log(f"waiting for quorum: {store.membership.reason}")
        await wait_quorate(store)
        try:
            return await change()
        except (NoQuorum, OutcomeUnknown):
            continue  # the membership changed at that moment
        except Conflict:
            if (conflicts := conflicts + 1) >= _ATTEMPTS:
                raise


async def edit_configuration(store: Store, edit: Callable[[Configuration], Configuration]) -> int:
    """Apply ``edit`` to corosync.conf, and retry after a concurrent change. Returns the config_version."""
    for _ in range(_ATTEMPTS):
        version, old = configuration(store)
        new = edit(old)
        if new is old:
            return old.config_version
        try:
            await store.transact(
                [Write(CONFIGURATION, new.text.encode())],
                [Expect(CONFIGURATION, version)],
                who="pvecm qdevice",
            )
        except OutcomeUnknown:
            if configuration(store)[1].text == new.text:
                return new.config_version
        except Conflict:
            continue  # somebody else changed it at the same time
        else:
            return new.config_version
    raise Conflict("corosync.conf was changed during each attempt; try again")


def configuration(store: Store) -> tuple[int, Configuration]:
    """Returns the file version and the parsed content of the store's corosync.conf.

    The file version is the store's own number for the file, not the config_version. Raises ``Conflict`` if
    the file does not exist.
    """
    file = store.read(CONFIGURATION)
    if file is None:
        raise Conflict("this node is no longer in a cluster")
    return file.version, Configuration.read(file.text)


async def transact(store: Store, operations: Sequence[Operation]) -> None:
    """Apply the operations in one transaction. It fails if somebody changes one of the files meanwhile."""
    if not operations:
        return
    expect = []
    for operation in operations:
        path = operation.path if isinstance(operation, Write | Delete) else ""
        file = store.read(path)
        expect.append(Expect(path, file.version if file else None))
    await store.transact(operations, expect, who="pvecm qdevice")


def deletions(store: Store, paths: Sequence[str]) -> list[Operation]:
    """Returns the operations that delete these paths. Paths that don't exist are skipped."""
    return [Delete(path) for path in paths if store.read(path) is not None]
