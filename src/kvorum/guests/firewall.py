"""Finds the firewall files that ask for protection. Kvorum has no firewall, so they have no effect."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from kvorum.core import comments, property_string
from kvorum.core.entry_checks import Known
from kvorum.core.plain_text import lines, stripped, with_newlines
from kvorum.core.sections import Problem
from kvorum.guests.config import GuestConfig
from kvorum.store import Delete, Store, Write

GUEST_FILE = "firewall/{vmid}.fw"
"""A guest's firewall rules. Kvorum only backs them up and restores them."""
CLUSTER_FILE, HOST_FILE = "firewall/cluster.fw", "nodes/{node}/host.fw"


def start_warning(store: Store, config: GuestConfig) -> str:
    """Returns a warning if a guest's file turns the firewall on, else ""."""
    file = store.read(GUEST_FILE.format(vmid=config.vmid))
    if file is None or not _enabling_line(file.text, default=False):
        return ""
    return f"{config.label} starts unprotected: Kvorum has no firewall, so /etc/pve/{file.path} has no effect"


async def restore(
    store: Store, vmid: int, rules: str, overwrites: bool, who: str, log_line: Callable[[str], None]
) -> None:
    """Give a restored guest the rules in its backup. An overwritten guest loses its own."""
    path = GUEST_FILE.format(vmid=vmid)
    if rules:
        await store.transact([Write.of(path, rules)], who=who)
    elif overwrites and store.read(path) is not None:
        await store.transact([Delete(path)], who=who)
        log_line(f"removed '{path}', because the backup has no firewall rules")


def problems(text: str, known: Known, *, default: bool = False) -> Iterator[Problem]:
    """Yields a problem if a file turns the firewall on. ``default`` applies to a file without ``enable``."""
    if line := _enabling_line(text, default=default):
        yield Problem(line, "Kvorum has no firewall; filter the traffic elsewhere, then write 'enable: 0'")


def _enabling_line(text: str, *, default: bool) -> int:
    """Returns the number of the line that turns the firewall on, or 0. An unreadable value counts as on."""
    first, verdict = 0, None
    for number, line in enumerate(map(stripped, lines(with_newlines(text))), 1):
        content = comments.split("", line)[0]
        first = first or (number if content else 0)
        key, *value = content.replace(":", " ").replace("=", " ").split() or [""]
        if key.lower() == "enable":
            verdict = number if property_string.flag(" ".join(value), invalid=True) else 0
    return verdict if verdict is not None else first if default else 0
