"""Tests that the codes by which the web page translates are those that the server sends."""

from __future__ import annotations

import re
from pathlib import Path

from kvorum.ha.manager.sentences import LOGGED, cause
from kvorum.ha.model import Event
from kvorum.notifications.problems import _problem
from kvorum.notifications.states import TargetState

ROOT = Path(__file__).parents[3]


def test_each_step_of_ha_that_the_page_translates_exists() -> None:
    codes = re.findall(r'case "([a-z-]+)":', (ROOT / "ui/src/ha/model.ts").read_text())
    logged = {cause(Event(kind))["code"] for kind in LOGGED}
    assert set(codes) - logged == {"switched-to-replica", "switched-to-copy"}


def test_each_german_cause_of_missing_kvm_exists() -> None:
    causes = re.findall(r'"no-kvm/([\w-]+)"', (ROOT / "ui/src/i18n/deProblems.ts").read_text())
    folder = ROOT / "src/kvorum"
    source = (folder / "qemu/kvm_host.py").read_text() + (folder / "vm/machine/accelerator.py").read_text()
    assert causes and [cause for cause in causes if f'"{cause}"' not in source] == []


def test_a_missing_sendmail_has_its_cause() -> None:
    for target in ("", "mail-to-root"):
        assert _problem(target, TargetState(error_code="no-sendmail")).values["cause"] == "no-sendmail"
