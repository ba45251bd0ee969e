"""Meets errors and warnings of real daemons on the German page, and mends the errors with their buttons."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from guest_steps import visit
from page_steps import press
from playwright import sync_api
from playwright.sync_api import Browser, Page
from served_cluster import ServedCluster
from skips import require_qemu
from three_nodes import DEADLINE_S, until

pytestmark = pytest.mark.timeout(400)
LONG_MS = DEADLINE_S * 1000


@pytest.fixture
def cluster() -> Iterator[ServedCluster]:
    require_qemu()
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as served:
        yield served


@pytest.fixture
def german(browser: Browser, cluster: ServedCluster, browser_errors: Any) -> Iterator[Page]:
    page = browser.new_page(locale="de-DE", reduced_motion="reduce")
    page.set_default_timeout(LONG_MS)
    page.context.add_cookies([{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}])
    browser_errors.listen(page)
    yield page
    page.close()
    assert browser_errors.page_errors == []


def says(place: sync_api.Locator, text: str) -> None:
    sync_api.expect(place).to_contain_text(text, timeout=LONG_MS)


def choose(page: Page, item: str) -> None:
    page.get_by_role("button", name="Mehr", exact=True).click()
    page.get_by_role("menuitem", name=item).click()


def test_errors_are_german_and_have_buttons_and_warnings_stay_in_sight(
    german: Page, cluster: ServedCluster
) -> None:
    nodes, main, dialog = cluster.nodes, german.get_by_role("main"), german.get_by_role("dialog")
    cluster.run(nodes.create(100, name="web", scsi0="local:0.01,format=qcow2"))
    cluster.run(nodes.create(101, name="mail", scsi0="shared:0.01", lock="backup"))
    cluster.run(nodes.call("PUT", "/storage/shared", {"disable": 1}))
    german.goto(f"{cluster.url}#/guest/101")

    # A refused request
    start = main.get_by_role("button", name="Starten", exact=True)
    start.click()
    refusal = main.get_by_role("alert")
    says(refusal, "Gast 101 ist gesperrt (backup).")
    assert "qm unlock" not in refusal.inner_text()
    refusal.get_by_text("Details").click()
    says(refusal, "run 'qm unlock 101'")
    refusal.get_by_role("button", name="Entsperren").click()
    assert nodes.config(101).lock == "backup", "the button asks first"
    refusal.get_by_role("button", name="Bestätigen").click()
    says(refusal, "Erledigt.")

    # A failed task
    start.click()
    failure = german.locator(".kv-log").get_by_role("alert")
    says(failure, "Storage shared ist deaktiviert.")
    failure.get_by_role("button", name="Storage aktivieren").click()
    says(failure, "Erledigt.")
    start.click()
    cluster.run(until(lambda: nodes.runs_on(101)))

    # An error in a dialog, whose button leads to another dialog
    visit(german, "100")
    says(main.get_by_role("heading", level=1), "web")
    choose(german, "HA verwalten…")
    press(german, "Hinzufügen")
    says(dialog.get_by_role("alert"), "weil kein anderer Knoten ein Replikat")
    dialog.get_by_role("alert").get_by_role("button", name="Absichern…").click()
    sync_api.expect(dialog.get_by_role("heading", level=1)).to_have_text(
        re.compile("absichern"), timeout=LONG_MS
    )
    german.keyboard.press("Escape")

    # A warning before a change, and one of a task
    cluster.run(nodes.replicate(100, "n2"))
    cluster.run(nodes.manage(100))
    warnings = german.get_by_role("region", name="Ihre Änderung wurde ausgeführt")
    visit(german, "100/replication")
    german.reload()  # without events, the page would learn of HA only at its next poll
    main.get_by_role("button", name="Replikation nach n2 deaktivieren").click()
    says(dialog, "HA braucht dieses Replikat")
    dialog.get_by_role("button", name="Deaktivieren").click()
    dialog.wait_for(state="detached")
    sync_api.expect(warnings).to_have_count(0)
    visit(german, "100/timeline")
    says(german.locator(".kv-head .kv-state"), "läuft")
    main.get_by_role("button", name="Snapshot erstellen").click()
    dialog.locator("#vmstate").uncheck()  # the QEMU of Debian 12 can't save the memory
    dialog.get_by_label("Name").fill("vorher")
    german.keyboard.press("Enter")
    says(warnings, "ohne einen Teil")
    warnings.get_by_role("button").click()
    sync_api.expect(warnings).to_have_count(0)
