"""Tells all nodes that somebody has the page open, so that they publish their figures more often.

    Reconciler("figures", publish, on=[store.on_published(viewers.KEY)], every_s=TICK_S)

``publish`` then returns ``LIVELY_S`` while ``exist`` is true.
"""

from __future__ import annotations

from kvorum.store.api import Store

KEY = "viewers"
SIGN = KEY, b"1", 30.0
"""The arguments of ``Store.publish`` for a node with viewers. Only this value needs no root."""
LIVELY_S = 1.2
"""The page should show figures that are at most 2 s old. This period leaves a margin for busy nodes."""


def exist(store: Store) -> bool:
    """Returns whether a page may be open on any node."""
    return bool(store.published(KEY))
