"""Formats ``pvecm link status``: the state of Corosync's links, the nodes' clock offsets, and warnings."""

from __future__ import annotations

from collections.abc import Sequence

from kvorum.cli.arguments import Presentation


def status(value: object, presentation: Presentation) -> str:
    """Returns a table of the links, a table of the clock offsets, and the warnings."""
    links = [
        [
            *(str(row.get(key)) for key in ("node", "to", "link", "address", "to_address")),
            "connected" if row.get("connected") else "down",
            f"{_number(row, 'latency_us') / 1000:.2f} ms" if row.get("connected") else "-",
            "-" if row.get("loss_percent") is None else f"{_number(row, 'loss_percent'):g} %",
            str(row.get("downs")),
        ]
        for row in _rows(value, "links")
    ]
    clocks = [
        [
            str(row.get("node")),
            str(row.get("to")),
            f"{_number(row, 'ahead_ms'):+.1f} ms",
            f"{_number(row, 'unsure_ms'):.1f} ms",
        ]
        for row in _rows(value, "clocks")
    ]
    parts = []
    if links:
        head = ["Node", "To", "Link", "Address", "To address", "State", "Latency", "Loss", "Downs"]
        parts.append(columns([head, *links]))
    if clocks:
        parts.append(columns([["Node", "To", "Clock ahead", "Unsure"], *clocks]))
    warnings = [str(row.get("sentence")) for row in _rows(value, "warnings")]
    silent_nodes = value.get("silent") if isinstance(value, dict) else None
    warnings += [f"{node} has not reported its links and clocks yet." for node in silent_nodes or ()]
    if warnings:
        parts.append("".join(f"{line}\n" for line in warnings))
    return "\n".join(parts) or "This node is not in a cluster, or has no information about links yet.\n"


def _rows(value: object, name: str) -> list[dict[str, object]]:
    rows = value.get(name) if isinstance(value, dict) else None
    return [row for row in rows if isinstance(row, dict)] if isinstance(rows, list) else []


def _number(row: dict[str, object], key: str) -> float:
    value = row.get(key)
    return float(value) if isinstance(value, int | float) else 0.0


def columns(rows: Sequence[Sequence[str]]) -> str:
    """Returns rows as aligned columns."""
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    return "".join(
        "  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() + "\n"
        for row in rows
    )
