"""Tests that the brief verdict says in words why a guest would stay off."""

from __future__ import annotations

import pytest

from kvorum.ha.outlook.admission import Cause
from kvorum.ha.outlook.node_loss import _STAYS_OFF
from kvorum.monitoring.verdict.wording import HA_CAUSES, brief, paragraph


@pytest.mark.parametrize("cause", [*map(str, Cause), *_STAYS_OFF])
def test_each_cause_has_words_and_scripts_keep_its_code(cause: str) -> None:
    row = {
        "vmid": 100, "name": "web", "type": "qemu", "node": "n1", "level": "broken", "replica": [],
        "backup": [{"code": "backup-needless", "level": "fine"}],
        "ha": [{"code": "ha-stays-off", "level": "broken", "cause": cause}],
    }  # fmt: skip
    assert f"would stay off ({HA_CAUSES[cause]})" in brief([row])
    assert f"would stay off ({cause})" in paragraph(row)
