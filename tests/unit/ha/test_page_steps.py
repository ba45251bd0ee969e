"""Tests that the steps of HA that the web page translates are those that the server logs."""

from __future__ import annotations

import re
from pathlib import Path

from kvorum.ha.manager.sentences import LOGGED, cause
from kvorum.ha.model import Event
from kvorum.ha.status.failures import RESCUE


def test_each_step_of_ha_that_the_page_translates_exists() -> None:
    codes = re.findall(r'case "([a-z-]+)":', (Path(__file__).parents[3] / "ui/src/ha/model.ts").read_text())
    logged = {cause(Event(kind))["code"] for kind in LOGGED}
    assert set(codes) - logged == {"switched-to-replica", "switched-to-copy", RESCUE}
