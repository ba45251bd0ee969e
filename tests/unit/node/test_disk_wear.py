"""Tests that a disk's wear is judged only by values whose meaning is known for its model."""

from __future__ import annotations

import json

import pytest

from kvorum.node.disks import health, smart


def report(model: str, id: int, name: str, value: int, raw: str, **more: object) -> smart.Report:
    row = {"id": id, "name": name, "value": value, "raw": {"string": raw}, "flags": {"string": ""}}
    data = {"smartctl": {}, "smart_status": {"passed": True}, "ata_smart_attributes": {"table": [row]}}
    return smart.parse(json.dumps({**data, "model_name": model, **more}))


def code(found: smart.Report) -> str:
    problem = health.judge("n1", {"devpath": "/dev/sda"}, found, has_grown=False)
    return problem.code if problem else ""


@pytest.mark.parametrize(
    ("model", "id", "name", "value", "raw", "left"),
    [
        ("WDC WDS500G1R0A", 230, "Media_Wearout_Indicator", 1, "0x000100000001", 100),
        ("WDC WDS500G2B0A", 230, "Media_Wearout_Indicator", 95, "0x5f1040005f10", 5),
        ("WDC WDS120G2G0A", 230, "Media_Wearout_Indicator", 100, "0x6e0020006e00", 0),
        ("WDC WDS120G2G0A", 230, "Media_Wearout_Indicator", 100, "17", None),
        ("INTEL SSDSC2BB480G4", 233, "Media_Wearout_Indicator", 8, "0", 8),
        ("SanDisk Ultra", 233, "Media_Wearout_Indicator", 1, "5120", None),
        ("Samsung SSD 860", 177, "Wear_Leveling_Count", 1, "2900", 1),
        ("Samsung SSD 860", 177, "Wear_Leveling_Count", 253, "0", None),
        ("Generic SSD", 177, "Wear_Leveling_Count", 0, "3", None),
        ("Phison Driven SSDs", 231, "SSD_Life_Left", 2, "98", 98),
        ("SandForce Driven SSDs", 231, "SSD_Life_Left", 97, "0", 97),
        ("Generic SSD", 231, "SSD_Life_Left", 0, "0", None),
    ],
)
def test_a_makers_attribute_counts_only_on_known_models(model, id, name, value, raw, left) -> None:
    found = report(model, id, name, value, raw)
    assert (found.life_left, found.attributes[0]["raw"]) == (left, raw)
    assert code(found) == ("disk-worn" if left is not None and left <= 10 else "")


@pytest.mark.parametrize(("row", "left"), [({"value": 3}, 97), ({"value": 255}, 0), ({}, 40)])
def test_the_standard_indicator_comes_first_if_it_is_valid(row, left) -> None:
    pages = [
        {"number": 1, "table": [{"offset": 8, "value": 77}]},
        {"number": 7, "table": [{"offset": 8, **row}]},
    ]
    found = report("Samsung SSD", 177, "Wear_Leveling_Count", 40, "9", ata_device_statistics={"pages": pages})
    assert found.life_left == left


@pytest.mark.parametrize(
    ("model", "name", "raw", "expected"),
    [
        ("CT500MX500SSD1", "Current_Pending_ECC_Cnt", "1", ""),
        ("CT4000MX500SSD1", "Current_Pending_Sector", "1", ""),
        ("CT500MX500SSD1", "Current_Pending_ECC_Cnt", "8", "disk-damaged"),
        ("ST2000NM0033", "Current_Pending_Sector", "1", "disk-damaged"),
    ],
)
def test_a_pending_sector_is_a_sign_unless_it_flips_harmlessly(model, name, raw, expected) -> None:
    assert code(report(model, 197, name, 100, raw)) == expected
