"""Keeps the warnings out of a call's answer that the call has not caused."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from kvorum.interface import Context
from kvorum.interface.declare import Observer
from kvorum.store import Store

LONG_S = 30.0
"""After this time, what is new in the cluster is more likely the work of others than of the call."""


class OwnWarnings:
    """Wraps an ``Observer`` that compares the whole cluster before and after a call.

    A call that names guests gets the warnings about them, whatever the cause. Any other call gets none if a
    node has come or gone meanwhile, or if it has taken long, as a backup or an upload does. The list of
    problems and the cluster's log still report what is left out.
    """

    def __init__(self, store: Store, observer: Observer, clock: Callable[[], float] = time.monotonic) -> None:
        self._store, self._observer, self._clock = store, observer, clock

    def begin(self, context: Context, vmids: Sequence[int]) -> Callable[[], Sequence[str]]:
        """Note the state before a call. Returns a function that returns the call's own warnings."""
        compare = self._observer.begin(context, vmids)
        if vmids:
            return compare
        before, begun = self._store.membership, self._clock()

        def own() -> Sequence[str]:
            after = self._store.membership
            # The call itself may have added or removed a node.
            members = set(before.nodes) & set(after.nodes)
            has_changed = any(before.is_online(node) != after.is_online(node) for node in members)
            return () if has_changed or self._clock() - begun > LONG_S else compare()

        return own
