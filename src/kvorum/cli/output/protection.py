"""Formats ``pvecm protection``: each guest's verdict in words."""

from __future__ import annotations

import time
from collections import defaultdict
from typing import Any

from kvorum.cli.arguments import Presentation

_PARTS = (("backup", "Backup"), ("test", "Test"), ("replica", "Replica"), ("ha", "HA"))
SENTENCES = {
    "backup-ok": "from {time}[ on {storage}]",
    "backup-none": "none",
    "backup-pending": "the job has made none yet[; the newest is from {time}]",
    "backup-no-job": "from {time}[ on {storage}], but no job makes new ones",
    "backup-missing": "none is left",
    "backup-overdue": "overdue[; the newest is from {time}]",
    "backup-failed": "the last one failed at {time}",
    "backup-unknown": "can't be checked[ on {storage}][ of {node}] ({cause})",
    "backup-beside-disk": "on the same storage as the disks",
    "backup-on-node": "on the same node as the disks",
    "backup-leaves-out": "leaves out {names}",
    "test-passed": "the restore test passed at {time}",
    "test-failed": "the restore test failed at {time}",
    "test-none": "no restore test yet",
    "replica-ok": "on {node}, as of {time}",
    "replica-complete": "on {node}, has everything",
    "replica-in-sync": "on {node}, in sync",
    "replica-catching-up": "on {node}, catching up, {percent} %",
    "replica-alone": "on {node}, not in sync[ since {time}][, because {reason}]",
    "replica-none": "none",
    "replica-needless": "not needed, because no disk is local",
    "replica-missing": "{node} has no complete copy",
    "replica-offline": "on {node}, which is offline",
    "replica-unusable": "on {node}, not usable ({cause})",
    "replica-failing": "the job to {node} fails[; the replica is from {time}]",
    "replica-overdue": "on {node}, overdue, as of {time}",
    "replica-abandoned": "on {node}[, as of {time}], no job updates it ({cause})",
    "replica-leaves-out": "leaves out {names}",
    "ha-starts": "would start on another node[, {node}][, with its data as of {time}]",
    "ha-moves": "is off, and would move to another node[, {node}]",
    "ha-none": "not under HA[ ({cause})]",
    "ha-stays-off": "would stay off[ ({cause})]",
    "ha-stays": "is off, and can't be started elsewhere[ ({cause})]",
    "ha-bound": "kept on its node by {names}",
    "ha-node-offline": "its node {node} is offline",
    "ha-unknown": "not known on this node now",
}
"""The words for each code. A part in brackets is left out if the finding lacks its value."""


def listing(value: object, presentation: Presentation) -> str:
    """Returns a paragraph for each guest, and a last line that counts the guests that are not fine."""
    rows = [row for row in value if isinstance(row, dict)] if isinstance(value, list) else []
    if not rows:
        return "No guests.\n"
    fine = sum(row["level"] == "fine" for row in rows)
    return "\n".join([*map(_paragraph, rows), f"Protected: {fine} of {len(rows)}.\n"])


def _paragraph(row: dict[str, Any]) -> str:
    label = " ".join(filter(None, ("CT" if row["type"] == "lxc" else "VM", str(row["vmid"]), row["name"])))
    lines = [f"{label} on {row['node']}: {row['level']}"]
    for key, title in _PARTS:
        findings = row.get(key, [])
        for number, finding in enumerate(findings if isinstance(findings, list) else [findings]):
            lines.append(f"  {'' if number else title:<8} {finding['level']:<8} {sentence(finding)}")
    return "\n".join(lines) + "\n"


def sentence(finding: dict[str, Any]) -> str:
    """Returns a finding in words."""
    values = defaultdict(str, finding, names=", ".join(finding.get("names", ())))
    if "time" in finding:
        values["time"] = time.strftime("%Y-%m-%d %H:%M", time.localtime(finding["time"]))
    pieces = SENTENCES.get(finding["code"], "{code}").replace("]", "[").split("[")
    kept = (p for n, p in enumerate(pieces) if n % 2 == 0 or values[p.partition("{")[2].partition("}")[0]])
    return "".join(kept).format_map(values)
