"""Judges the reports of real disks."""

from __future__ import annotations

from pathlib import Path

import pytest
from unit.node.test_disk_wear import code

from kvorum.node.disks import smart

REAL = Path(__file__).parents[4] / "shared/files/smart"


@pytest.mark.skipif(not REAL.is_dir(), reason="without ../shared, no reports of real disks are judged")
def test_reports_of_real_disks() -> None:
    reports = {path.stem: smart.parse(path.read_text()) for path in REAL.glob("*.json")}
    assert {name for name, each in reports.items() if code(each) == "disk-worn"} == {"report-evo850"}
    assert [reports[name].life_left for name in ("report-wd-blue", "scrutiny-smart-ata-full")] == [98, 81]
    assert code(reports["report-mx500"]) == ""
    unjudged = [name for name, each in reports.items() if "SSD" in name and each.life_left is None]
    assert unjudged == []
