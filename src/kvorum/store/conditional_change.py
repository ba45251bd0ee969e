"""Performs a read-modify-write on the store, and retries it after a conflict."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from kvorum.core.errors import Conflict
from kvorum.store.api import Expect, Operation, Store

ATTEMPTS = 8
"""The maximum number of attempts. An attempt fails if someone else changes the files between the read and the
write. If the last attempt fails, ``Conflict`` is raised."""

T = TypeVar("T")


async def transact_with_retry(
    store: Store,
    plan: Callable[[], tuple[Sequence[Operation], Sequence[Expect], T]],
    *,
    who: str,
    attempts: int = ATTEMPTS,
) -> T:
    """Apply the operations that ``plan`` derives from the current files, and return the result of ``plan``.

    ``plan`` returns the operations, their preconditions and a result. It is called again after a conflict. If
    it returns no operations, nothing is written. Errors of ``plan`` and ``Store.transact`` propagate.
    """
    for attempts_left in reversed(range(attempts)):
        operations, expect, result = plan()
        if not operations:
            break
        try:
            await store.transact(operations, expect, who=who)
            break
        except Conflict:
            if not attempts_left:
                raise
    return result
