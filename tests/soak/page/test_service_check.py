"""Sets, sees and removes the check of a guest's service, against real daemons and QEMU."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
import served_cluster
from guest_steps import visit
from playwright.sync_api import Browser, expect
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S

from kvorum.core import clock
from kvorum.guests.checks.course import PASSING_EVERY_S, Result
from kvorum.guests.checks.probes import Probe

LONG_MS = DEADLINE_S * 1000


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        served.run(served.nodes.create(100, name="db", agent=1, start=1))
        yield served


async def let_a_round_pass() -> None:
    clock.current().advance(PASSING_EVERY_S)


def test_a_check_is_tried_shown_and_removed(
    browser: Browser, cluster: ServedCluster, browser_errors: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    failure = Result("the command ended with status 2", "<b>no response</b>")
    monkeypatch.setattr(Probe, "run", run := AsyncMock(return_value=failure))
    with browser.new_page(locale="en-US", reduced_motion="reduce") as page:
        cookie = {"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}
        page.context.add_cookies([cookie])
        browser_errors.listen(page)
        page.goto(cluster.url)
        visit(page, "100")
        status, dialog = page.get_by_role("region", name="Status"), page.get_by_role("dialog")
        status.get_by_role("button", name="Add a check").click(timeout=LONG_MS)
        dialog.get_by_role("textbox", name="Command").fill("pg_isready -q")
        dialog.get_by_role("button", name="Test and save").click()
        expect(dialog).to_contain_text("ended with status 2 (<b>no response</b>)", timeout=LONG_MS)
        run.return_value = Result()
        dialog.get_by_role("button", name="Test and save").click()
        expect(status).to_contain_text("works (command)", timeout=LONG_MS)

        run.return_value = failure
        cluster.run(let_a_round_pass())
        status.get_by_text("Last result").click(timeout=LONG_MS)
        expect(status.get_by_text("<b>no response</b>")).to_be_visible()
        status.get_by_role("button", name="Change the check").click()
        expect(dialog.get_by_role("textbox", name="Command")).to_have_value("pg_isready -q")
        dialog.get_by_role("combobox", name="Check").select_option("none")
        dialog.get_by_role("button", name="Save", exact=True).click()
        expect(status.get_by_role("button", name="Add a check")).to_be_visible(timeout=LONG_MS)
    assert browser_errors.page_errors == []
