"""Chooses the view numbers that make an adoption (``pvecm adopt``) outrank every older history.

Histories are ranked by view number (see ``views``), and the missing nodes may have gone through any number of
views. So each adoption begins a new *epoch*, which is the high bits of the view number:

    | 33 bits: Unix time of the adoption | 6 bits: the adopting node's id | 24 bits: views since then |

A cluster begins in epoch 0. If two sides have adopted without meeting, the later adoption wins, by the clocks
of the adopting nodes. Each epoch is higher than all epochs that its node knows, even if that clock is wrong.
"""

from __future__ import annotations

_VIEW_BITS = 24
_NODE_BITS = 6
_VERSION_SHIFT = 10
_LATEST_SECONDS = 7 << 30
"""The highest time that counts (the year 2208). It leaves room for more epochs in SQLite's 63 bits."""


def epoch_of(view_number: int) -> int:
    """Returns the epoch of a view."""
    return view_number >> _VIEW_BITS


def first_view_number(newest_known: int, date: float, nodeid: int) -> int:
    """Returns the first view number of the epoch that the node ``nodeid`` begins at the Unix time ``date``.

    ``newest_known`` is the highest view number that the node knows.
    """
    seconds = max(min(int(date), _LATEST_SECONDS), (epoch_of(newest_known) >> _NODE_BITS) + 1)
    return (seconds << _NODE_BITS | nodeid % (1 << _NODE_BITS)) << _VIEW_BITS


def first_version(view_number: int) -> int:
    """Returns the store's lowest version in the epoch that begins with ``view_number``.

    The missing nodes would need a million writes a second to reach this version. So the adopting side never
    uses one of their versions for other content. The result is below 2**53, which JSON's readers keep exact.
    """
    return view_number >> _VERSION_SHIFT


def may_be_adopted(earlier_version: int, version: int) -> bool:
    """Returns whether an adoption may lie between two versions of the store.

    A million ordinary writes look the same.
    """
    shift = _NODE_BITS + _VIEW_BITS - _VERSION_SHIFT
    return version >> shift != earlier_version >> shift
