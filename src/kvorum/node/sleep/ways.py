"""Records which ways of waking a node's last test has proved: its clock, and the wake-on-LAN packet."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec

from kvorum.core import lenient
from kvorum.core.findings import Finding
from kvorum.store import Edit
from kvorum.store.absences import Way

Results = Mapping[Way, bool]
"""Says whether a way has woken the node. A way that is not tested yet is missing."""

_FAILURES = {
    Way.CLOCK: "The clock of {node} does not wake it. So it stays off if no other node is left to wake it.",
    Way.PACKET: "Wake-on-LAN does not wake {node}. So it stays off until its time, also for the button Wake, "
    "for an update, and after another node's failure.",
}


def path(node: str) -> str:
    """Returns the path of a node's results."""
    return f"nodes/{node}/waking.json"


def read(edit: Edit, node: str) -> Results:
    """Returns a node's results. A damaged file has none."""
    return lenient.from_json(edit.text(path(node)).encode(), dict[Way, bool]) or {}


def write(edit: Edit, node: str, results: Results) -> None:
    """Replace a node's results."""
    edit.update(path(node), msgspec.json.encode(results).decode() + "\n")


def failures(node: str, results: Results) -> Iterator[Finding]:
    """Yields what the administrator gives up with each way that does not work."""
    for way, works in sorted(results.items()):
        if not works:
            yield Finding(f"{way}-fails", _FAILURES[way].format(node=node), values={"node": node})
