"""Checks whether the history of one register is linearizable.

The algorithm is that of Wing & Gong (1993), with Lowe's cache of visited states.

An operation without an answer, or with an unknown outcome, may have taken effect at any time after its start,
or never. A refused operation had no effect, and the caller leaves it out.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Literal


class Undecided(Exception):
    """The history has too many concurrent operations to check."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One operation on the register. Times are in seconds; ``end`` is ``None`` if the outcome is unknown."""

    kind: Literal["write", "read", "swap", "failed swap"]
    start: float
    end: float | None
    value: str | None = None
    """The value that was written or read (``None``: the register was empty)."""
    expected: str | None = None
    """The value that a swap expected. A failed swap found another one."""


def _effect(operation: Operation, state: str | None) -> tuple[bool, str | None]:
    """Returns whether the operation is possible in this state, and the state after it."""
    match operation.kind:
        case "write":
            return True, operation.value
        case "read":
            return state == operation.value, state
        case "swap":
            return state == operation.expected, operation.value
        case "failed swap":
            return state != operation.expected, state


def linearizable(history: Iterable[Operation], final: str | None, limit: int = 5_000) -> bool:
    """Returns whether some order of the operations explains all answers and ends with ``final``.

    Raises ``Undecided`` after ``limit`` visited states, which proves nothing either way.
    """
    operations = _relevant(sorted(history, key=lambda op: op.start), final)
    answered = sum(1 << i for i, op in enumerate(operations) if op.end is not None)
    everything = (1 << len(operations)) - 1
    seen: set[tuple[int, str | None]] = set()
    stack: list[tuple[int, str | None]] = [(0, None)]
    while stack:
        done, state = stack.pop()
        if done & answered == answered and state == final:
            return True
        if (done, state) in seen:
            continue
        seen.add((done, state))
        if len(seen) > limit:
            raise Undecided(f"{len(operations)} operations are too many to decide")
        remaining = everything & ~done
        # The next operation must have started before any remaining operation ended.
        bound = min((op.end for i, op in enumerate(operations) if remaining >> i & 1 and op.end is not None),
                    default=float("inf"))  # fmt: skip
        candidates: list[tuple[float, int, str | None]] = []
        for i, operation in enumerate(operations):
            if operation.start > bound:
                break
            if remaining >> i & 1:
                possible, after = _effect(operation, state)
                if possible:
                    end = operation.end if operation.end is not None else float("inf")
                    candidates.append((end, i, after))
        # Try the operation that ends earliest first.
        candidates.sort(key=lambda candidate: (-candidate[0], candidate[1]))
        stack += [(done | 1 << i, after) for _, i, after in candidates]
    return False


def _relevant(operations: Sequence[Operation], final: str | None) -> Sequence[Operation]:
    """Drops unanswered operations whose value was never observed.

    Drops nothing if there is a failed swap, because that swap may have observed any value.
    """
    if any(op.kind == "failed swap" for op in operations):
        return operations
    observed = {final, *(op.value for op in operations if op.kind == "read")}
    observed |= {op.expected for op in operations if op.kind == "swap"}
    return [op for op in operations if op.end is not None or op.value in observed]
