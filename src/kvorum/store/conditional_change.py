"""Performs a read-modify-write on the store, and retries it after a conflict."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeVar

from kvorum.core.errors import Conflict
from kvorum.store.api import Expect, Operation, Store

ATTEMPTS = 8
"""How many times ``transact_with_retry`` tries a change by default before it raises ``Conflict``.

Each attempt reads files and then writes. It fails if someone else changes those files in between.
"""

T = TypeVar("T")


async def transact_with_retry(
    store: Store,
    plan: Callable[[], tuple[Sequence[Operation], Sequence[Expect], T]],
    *,
    who: str,
    attempts: int = ATTEMPTS,
) -> T:
    """Call ``plan`` and apply the operations that it returns. After a conflict, start over.

    ``plan`` reads the current files and returns three things: the operations, their preconditions, and a
    value to return to the caller. An empty list of operations writes nothing. Errors from ``plan`` and
    ``Store.transact`` propagate.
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
