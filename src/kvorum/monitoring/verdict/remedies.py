"""Names the commands that close the gaps of a verdict. It takes the API's rows, and imports little."""

from __future__ import annotations

import shlex
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kvorum.monitoring.verdict.codes import Code

_PROTECT = "'pvecm protect {vmids}'"
_RUN_JOB = "'pvecm backup-job run {job}'"
_WAKE = "'pvenode wakeonlan {node}'"
_OUTLOOK = "'ha-manager outlook' for the cause"
_NO_BACKUP = f"{_PROTECT}, or 'pvecm needs {{vmid}} --backup 0' to do without"
_NEW_VOLUME = {
    "pct": "'pct set {vmid} --mpN STORAGE:GIB,mp=FOLDER', and copy the files of {key} there",
    "qm": "'qm set {vmid} --{key} STORAGE:0,import-from=PATH' while the VM is off",
}

REMEDIES: Mapping[Code, str] = {
    Code.BACKUP_NONE: _NO_BACKUP,
    Code.BACKUP_NO_JOB: _NO_BACKUP,
    Code.BACKUP_PENDING: _RUN_JOB,
    Code.BACKUP_FAILED: _PROTECT,
    Code.BACKUP_COPY_MISSING: _RUN_JOB,
    Code.BACKUP_LACKS: _PROTECT,
    Code.BACKUP_BESIDE_DISK: "",
    Code.BACKUP_SECOND_AWAY: _WAKE,
    Code.BACKUP_SECOND_OFFLINE: "'pvenode problems' for the cause",
    Code.BACKUP_LEAVES_OUT: "",
    Code.TEST_FAILED: "'pvesm test-backup VOLUME' for the newest backup",
    Code.REPLICA_OK: "'pvesr status' for why the replica is not in sync",
    Code.REPLICA_MISSING: _PROTECT,
    Code.REPLICA_CATCHING_UP: "'pvesr status' for its progress",
    Code.REPLICA_ABANDONED: "'pvecm protect {vmids} --replica 1'",
    Code.REPLICA_LEAVES_OUT: "",
    Code.REPLICA_AWAY: _WAKE,
    Code.HA_NONE: f"{_PROTECT}, or 'pvecm needs {{vmid}} --ha 0' to do without",
    Code.HA_STARTS: "'pvecm protect {vmids} --replica 1'",
    Code.HA_MOVES: "'pvecm protect {vmids} --replica 1'",
    Code.HA_STAYS: _OUTLOOK,
    Code.HA_STAYS_OFF: _OUTLOOK,
    Code.HA_BOUND: "",
    Code.HA_DEVICE_STAYS: "'pvesh create /cluster/mapping/usb --id NAME --map MAP', or the same for pci",
    Code.HA_NODE_OFFLINE: _WAKE,
}
"""The commands for each code that can be a gap. An empty text means that each guest has its own."""
_FLAGS = {Code.BACKUP_LEAVES_OUT: "backup", Code.REPLICA_LEAVES_OUT: "replicate"}


def remedies(rows: Sequence[Mapping[str, Any]]) -> list[str]:
    """Returns what to run for the gaps of some guests that have the same findings, each command once."""
    first, found = rows[0], list[str]()
    common = {"vmids": " ".join(str(row["vmid"]) for row in rows)}
    common["vmid"] = common["vmids"] if len(rows) == 1 else "VMID"
    tests = [first["test"]] if "test" in first else []
    for finding in (*first["backup"], *tests, *first["replica"], *first["ha"]):
        if finding["level"] != "gap" or (text := REMEDIES.get(finding["code"])) is None:
            continue
        if finding["code"] == Code.BACKUP_BESIDE_DISK:
            found += (_second_place(row) or _PROTECT.format_map(common) for row in rows)
        elif not text:
            found += (command for row in rows for command in _for_disks(row, finding))
        elif text == _RUN_JOB:  # the guests may have different jobs
            alike = (each for row in rows for each in row["backup"] if each["code"] == finding["code"])
            found += (
                text.format_map(each) if "job" in each else _PROTECT.format_map(common) for each in alike
            )
        else:
            found.append(text.format_map(defaultdict(lambda: "NODE", {**finding, **common})))
    return [
        each
        for each in dict.fromkeys(found)
        if not any(other.startswith(f"{each}, or") for other in found)  # that one says it too
    ]


def _second_place(row: Mapping[str, Any]) -> str:
    """Returns the command that gives a guest's job a second place, or "" if it has no job."""
    job = next((each.get("job") for each in row["backup"] if each["code"] == Code.BACKUP_BESIDE_DISK), None)
    # Only a local storage has a node, and only a cluster has findings about replicas.
    has_other_node = "node" in row["backup"][0] and row["replica"]
    place = "--second-node auto" if has_other_node else "--second-storage STORAGE"
    return f"'pvesh set /cluster/backup/{job} {place}'" if job else ""


def _for_disks(row: Mapping[str, Any], finding: Mapping[str, Any]) -> Iterator[str]:
    program, excluded = "pct" if row["type"] == "lxc" else "qm", row.get("excluded", {})
    for key in _keys(finding):
        if (flag := _FLAGS.get(finding["code"])) and key in excluded:
            # Each command sets the whole disk, so the replica's must repeat the backup's, which comes first.
            is_second = flag == "replicate" and any(
                each["code"] == Code.BACKUP_LEAVES_OUT and key in _keys(each) for each in row["backup"]
            )
            flags = ("backup", flag) if is_second else (flag,)
            parts = (part for part in excluded[key].split(",") if part.partition("=")[0] not in flags)
            setting = ",".join([*parts, *(f"{each}=1" for each in flags)])
            waits = (program, flag) == ("pct", "replicate")
            restart = f", and 'pct reboot {row['vmid']}' if it runs" if waits else ""
            yield f"'{program} set {row['vmid']} --{key} {shlex.quote(setting)}'{restart}"
        else:
            yield _NEW_VOLUME[program].format(vmid=row["vmid"], key=key)


def _keys(finding: Mapping[str, Any]) -> list[str]:
    return [name.partition(" ")[0] for name in finding.get("names", ())]
