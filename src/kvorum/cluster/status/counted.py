"""Reads Corosync's link statistics on this node. Has few imports, so that ``pvecm status`` starts fast."""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.cluster.status.links import Key, LinkStats
from kvorum.store.corosync import Cmap, CorosyncNotFound
from kvorum.store.corosync.cmap import Map
from kvorum.store.corosync.connection import connected


def _statistics() -> Cmap:
    return Cmap(Map.STATISTICS)


def read_link_stats(keys: Sequence[Key]) -> dict[Key, LinkStats]:
    """Returns the statistics of the links in ``keys``, by peer id and link number.

    Links that Corosync does not use are left out. Raises ``CorosyncError`` if Corosync is not running.
    """
    stats = {}
    with connected(_statistics) as cmap:
        for nodeid, link in keys:
            stem = f"stats.knet.node{nodeid}.link{link}"

            def number(name: str, stem: str = stem) -> int:
                value = cmap.get(f"{stem}.{name}")
                return int(value)

            try:
                stats[nodeid, link] = LinkStats(
                    bool(number("connected")),
                    number("latency_ave"),
                    number("tx_ping_packets"),
                    number("rx_pong_packets"),
                    number("down_count"),
                )
            except CorosyncNotFound:
                continue  # Corosync does not use this link, or does not use knet
    return stats


def link_lines(names: Sequence[tuple[int, str]], links: Sequence[int]) -> list[str]:
    """Returns the lines of the link table in ``pvecm status``.

    The result is empty if Corosync has no link statistics. ``names`` contains the id and name of each other
    node. Raises ``CorosyncError`` if Corosync is not running.
    """
    rows = read_link_stats([(nodeid, link) for nodeid, _ in names for link in links])
    if not rows:
        return []
    name_by_id = dict(names)
    lines = ["Link information", "-" * 16, f"{'Nodeid':>10} {'Link':>10} {'State':>10} {'Latency':>10} Name"]
    for (nodeid, link), stats in rows.items():
        state = "connected" if stats.connected else "down"
        latency = f"{stats.latency_us / 1000:.2f} ms" if stats.connected else "-"
        lines.append(f"0x{nodeid:08x} {link:>10} {state:>10} {latency:>10} {name_by_id[nodeid]}")
    return lines
