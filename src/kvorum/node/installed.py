"""Lists the installed Debian packages that matter for guests and the cluster, from dpkg's status file."""

from __future__ import annotations

import platform
from pathlib import Path

from kvorum.node.version import VERSION

DPKG = Path("/var/lib/dpkg/status")
PACKAGES = ("kvorum", "corosync", "corosync-qdevice", "qemu-system-x86", "systemd", "ifupdown2", "ifupdown")


def rows(status: Path = DPKG) -> list[dict[str, object]]:
    """Returns a row for each installed package in ``PACKAGES``, in the order of that list.

    This call blocks. Raises ``OSError`` if dpkg's status file can't be read.
    """
    rows_by_name: dict[str, dict[str, object]] = {}
    for block in status.read_text(encoding="utf-8", errors="replace").split("\n\n"):
        fields = dict(line.partition(": ")[::2] for line in block.split("\n") if ": " in line)
        name = fields.get("Package", "")
        if name in PACKAGES and fields.get("Status", "").endswith(" installed"):
            rows_by_name[name] = _row(name, fields)
    return [rows_by_name[name] for name in PACKAGES if name in rows_by_name]


def _row(name: str, fields: dict[str, str]) -> dict[str, object]:
    title, version = fields.get("Description", name), fields.get("Version", "")
    running_versions = {"ManagerVersion": VERSION["version"], "RunningKernel": platform.release()}
    return {
        "Package": name,
        "Title": title,
        "Description": title,
        "Origin": "Kvorum" if name == "kvorum" else "Debian",
        "Version": version,
        "OldVersion": version,
        "Arch": fields.get("Architecture", "all"),
        "Section": fields.get("Section", ""),
        "Priority": fields.get("Priority", "optional"),
        "CurrentState": "Installed",
        **(running_versions if name == "kvorum" else {}),
    }
