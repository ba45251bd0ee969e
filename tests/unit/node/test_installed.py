"""Tests the list of installed packages, from which clients learn a node's versions."""

from __future__ import annotations

from pathlib import Path

from kvorum.node import installed


def test_packages_have_the_fields_that_clients_read(tmp_path: Path) -> None:
    file = tmp_path / "status"
    file.write_text(
        "Package: corosync\nStatus: install ok installed\nArchitecture: amd64\nVersion: 3.1.9\n"
        "Section: admin\nPriority: optional\nDescription: cluster engine\n more: text\n\n"
        "Package: kvorum\nStatus: install ok installed\nVersion: 1.0\n\n"
        "Package: systemd\nStatus: purge ok not-installed\n\nPackage: bash\nStatus: install ok installed\n"
    )
    kvorum_row, corosync = installed.rows(file)
    assert kvorum_row["Package"] == "kvorum" and kvorum_row["ManagerVersion"] and kvorum_row["RunningKernel"]
    assert corosync == {
        "Package": "corosync", "Title": "cluster engine", "Description": "cluster engine", "Origin": "Debian",
        "Version": "3.1.9", "OldVersion": "3.1.9", "Arch": "amd64", "Section": "admin",
        "Priority": "optional", "CurrentState": "Installed",
    }  # fmt: skip
