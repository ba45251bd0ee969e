"""Puts verdicts into English words, for commands and tasks. It takes the API's rows, and imports little."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from kvorum.monitoring.verdict.codes import CAUSES, Code
from kvorum.monitoring.verdict.remedies import remedies

_PARTS = (("backup", "Backup"), ("test", "Test"), ("replica", "Replica"), ("ha", "HA"))
_FEW = 10
_DECLARED = {code.value: code.declared for code in Code}
"""By code. A newer node may send others."""
HA_CAUSES = {
    "alone": "no other node runs HA",
    "rules": "its rules allow no other node",
    "apart": "a rule keeps it apart from guests on the other nodes",
    "memory": "no other node has enough free memory",
    "replica": "no other node has a complete replica",
    "too-old": "its replica is too old",
    "fit": "the other nodes lack something that 'ha-manager outlook' names",
    "unmanaged": "it is not under HA",
    "ignored": "HA is set to ignore it",
    "disabled": "it is disabled in HA",
    "error": "HA gave up after an error",
    "quorum": "the other nodes have no majority",
    "daemons": "HA does not run",
    "agents": "too few of the other nodes run HA",
    "unprotected": "no watchdog protects it at the moment",
    "disarmed": "HA is disarmed",
    "frozen": "HA does not touch it at the moment",
}
"""Why a guest would stay off, for the brief verdict. The full one has the codes, for scripts."""


def brief(rows: list[dict[str, Any]]) -> str:
    """Returns a line for each of a few protected guests, the others' faults and remedies, and the total."""
    rows = [row for row in rows if not row.get("template") or row["level"] == "broken"] or rows
    fine = [row for row in rows if row["level"] == "fine"]
    lines = [f"{_label(row)}: {', '.join(_safeguards(row))}" for row in fine if len(fine) <= _FEW]
    by_faults: dict[tuple[str, str], list[dict[str, Any]]] = {}
    for row in sorted(rows, key=lambda row: row["level"] == "broken"):  # the worst stay on the screen
        if row["level"] != "fine":
            by_faults.setdefault((row["level"], _faults(row)), []).append(row)
    for (level, faults), alike in by_faults.items():
        lines.append(f"{', '.join(map(_label, alike))}: {level}{faults}")
        lines += [f"  Run {remedy}." for remedy in remedies(alike)]
    total = f"{len(fine)} of {len(rows)} protected."
    codes = {each["code"] for row in rows for each in row["backup"]}
    if len(fine) == len(rows):
        if "backup-in-cluster" in codes:
            lines.append(f"Note: {Code.BACKUP_IN_CLUSTER.declared.words}.")
        total += " All is well."
    elif any(row["level"] == "broken" for row in rows):
        total += " 'pvenode problems' says what to do."
    return "\n".join([*lines, total, ""])


def _safeguards(row: dict[str, Any]) -> Iterator[str]:
    test = row.get("test", {})
    tested = "tested " if test.get("code") == "test-passed" and test.get("cause") != "older" else ""
    backup = row["backup"][0]
    where = {"storage": backup["places"][0]} if backup.get("places") else {}  # another node's "local"
    yield f"{tested}backup {sentence(backup | where)}"
    away = [each for each in row["replica"] if each["code"] == "replica-away"]
    if nodes := [each["node"] for each in row["replica"] if "node" in each and each not in away]:
        yield f"replica on {' and '.join(nodes)}"
    yield from (f"replica {sentence(each)}" for each in away)
    if row["ha"]:
        yield "HA not needed" if row["ha"][0]["code"] == "ha-needless" else "HA"


def _faults(row: dict[str, Any]) -> str:
    is_told = row["backup"][0]["code"] == "backup-test-failed"
    parts = row | {"test": [row["test"]] if "test" in row and not is_told else []}
    return "".join(
        f"\n  {title:<8} {sentence(_explained(finding) if key == 'ha' else finding)}"
        for key, title in _PARTS
        for finding in parts[key]
        if finding["level"] not in ("fine", "note")
    )


def _explained(finding: dict[str, Any]) -> dict[str, Any]:
    if finding.get("cause") in HA_CAUSES:
        return finding | {"cause": HA_CAUSES[finding["cause"]]}
    return finding


def _label(row: dict[str, Any]) -> str:
    return " ".join(filter(None, ("CT" if row["type"] == "lxc" else "VM", str(row["vmid"]), row["name"])))


def paragraph(row: dict[str, Any]) -> str:
    """Returns all findings about a guest, and the commands for its gaps."""
    lines = [f"{_label(row)} on {row['node']}: {row['level']}"]
    for key, title in _PARTS:
        findings = row.get(key, [])
        for number, finding in enumerate(findings if isinstance(findings, list) else [findings]):
            lines.append(f"  {'' if number else title:<8} {finding['level']:<8} {sentence(finding)}")
    lines += [f"  Run {remedy}." for remedy in remedies([row])]
    return "\n".join(lines) + "\n"


def sentence(finding: dict[str, Any]) -> str:
    """Returns a finding in words."""
    values = defaultdict(str, finding, names=", ".join(finding.get("names", ())))
    if len(places := finding.get("places", ())) > 1 and finding["code"] != "backup-unknown":
        values["storage"] = " and ".join(places)
    if finding["code"] == "backup-beside-disk":
        values.setdefault("cause", "storage")
    if finding["code"] in (Code.BACKUP_SECOND_AWAY, Code.REPLICA_AWAY):
        values["cause"] = CAUSES.get(values["cause"], "is off")
    text = "{code}"
    if declared := _DECLARED.get(finding["code"]):
        text = (finding.get("cause") == "damaged" and declared.of_damage) or declared.words
    if "time" in finding:
        values["time"] = time.strftime("%Y-%m-%d %H:%M", time.localtime(finding["time"]))
    pieces = text.replace("]", "[").split("[")
    kept = (p for n, p in enumerate(pieces) if n % 2 == 0 or values[p.partition("{")[2].partition("}")[0]])
    return "".join(kept).format_map(values)
