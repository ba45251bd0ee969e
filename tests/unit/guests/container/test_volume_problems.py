"""Tests the problems of a container's volumes."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from kvorum.guests.container.volumes import problems


@pytest.mark.parametrize(("pause", "codes"), [("", ["container-volume-hangs"]), ("paused by HA", [])])
async def test_the_waiting_writes_of_a_container_that_ha_has_paused_are_no_problem(
    monkeypatch: pytest.MonkeyPatch, pause: str, codes: list[str]
) -> None:
    monkeypatch.setattr(problems, "HANG_S", 0.0)
    monkeypatch.setattr(problems.devices, "activity", lambda device: (7, 1))
    record = Mock(lost="", entries=[Mock(device="/dev/nbd0", volume="local:200/disk.raw")])
    volumes = Mock(attachments=lambda: {200: Mock(vmid=200, record=record, waiting=None)})
    found = await problems.VolumeProblems(volumes, lambda vmid: pause).find()
    assert [each.code for each in found] == codes
