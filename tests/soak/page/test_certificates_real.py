"""Gets a certificate by clicks, against real daemons, a real CA (pebble) and a real script of acme.sh."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import served_cluster
from acme_world import EAB, Pebble, dns_provider, pebble, use_acme_sh
from page_steps import open_section, press
from playwright.sync_api import Browser, Page, expect
from three_nodes import DEADLINE_S

from kvorum.node.acme import accounts

pytestmark = pytest.mark.timeout(400)
WAIT_MS = DEADLINE_S * 1000


@pytest.fixture
def ca(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Pebble]:
    with pebble(tmp_path, needs_binding=True) as running:
        running.trust(monkeypatch)
        use_acme_sh(monkeypatch)
        for name in accounts.DIRECTORIES:  # a wrong click must not reach a real CA
            monkeypatch.setitem(accounts.DIRECTORIES, name, f"{running.directory}/{len(name)}")
        yield running


@pytest.fixture
def page(browser: Browser, ca: Pebble, browser_errors: Any) -> Iterator[Page]:
    with tempfile.TemporaryDirectory() as folder, served_cluster.running(Path(folder)) as cluster:
        page = browser.new_page(locale="en-US", reduced_motion="reduce")
        page.set_default_timeout(WAIT_MS)
        page.context.add_cookies(
            [{"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}]
        )
        browser_errors.listen(page)
        page.goto(cluster.url)
        yield page
        browser_errors.stop_listening(page)
        page.close()
    assert browser_errors.page_errors == []


def finish(page: Page, button: str) -> None:
    press(page, button)
    expect(page.get_by_role("dialog")).to_have_count(0, timeout=WAIT_MS)


def test_a_certificate_is_ordered_by_http_and_by_dns_and_revoked(page: Page, ca: Pebble) -> None:
    requests: list[str] = []
    page.on("request", lambda request: requests.append(request.url))
    open_section(page, "Settings", "Certificates")
    dialog = page.get_by_role("dialog")
    acme, own = (page.get_by_role("region", name=name) for name in ("Automatic certificate", "Your own"))
    acme.get_by_role("button", name="Get a certificate").click()
    dialog.get_by_label("Email address").fill("admin@example.com")
    dialog.get_by_label("Certificate authority").select_option(label="Another CA")
    dialog.get_by_label("URL of the ACME directory").fill(ca.directory)
    assert not [url for url in requests if "/acme/meta" in url or "/acme/tos" in url], "no CA is asked yet"
    press(page, "Continue")
    dialog.get_by_label("I accept the terms of service").check()
    dialog.get_by_label("Key id").fill("unknown")
    dialog.get_by_label("HMAC key").fill(EAB["eab-hmac-key"])
    press(page, "Register")
    expect(dialog).to_contain_text("can't register the account", timeout=WAIT_MS)
    dialog.get_by_label("Key id").fill(EAB["eab-kid"])
    press(page, "Register")
    dialog.get_by_label("Domain 1").fill("n1.example.com")
    finish(page, "Order")
    expect(own).to_contain_text("Pebble", timeout=WAIT_MS)
    expect(acme).to_contain_text("Next renewal", timeout=WAIT_MS)

    with dns_provider(ca) as provider:
        plugins = page.get_by_role("region", name="DNS plugins")
        plugins.get_by_role("button", name="Add").click()
        dialog.get_by_label("Name", exact=True).fill("mine")
        dialog.get_by_label("Provider").select_option("acmeproxy")
        for name, value in (line.split("=") for line in provider.data("it's secret").splitlines()):
            dialog.get_by_label(name).fill(value)
        finish(page, "Save")
        plugins.get_by_role("button", name="Edit: mine").click()
        dialog.get_by_text("More settings").click()
        dialog.get_by_label("Validation delay").fill("0")
        finish(page, "Save")
        acme.get_by_role("button", name="Change domains").click()
        dialog.get_by_label("Domain 2", exact=True).fill("*.example.org")
        dialog.get_by_label("Validation 2").select_option(label="DNS plugin mine")
        finish(page, "Order")
        expect(own).to_contain_text("*.example.org", timeout=WAIT_MS)
        assert set(provider.logins) == {"anna:it's secret"}

    acme.get_by_role("button", name="Renew now").click()  # the provider is gone
    expect(acme).to_contain_text("The last order has failed", timeout=WAIT_MS)
    acme.get_by_role("button", name="Revoke").click()
    finish(page, "Revoke")
    expect(own).to_contain_text("no certificate of your own", timeout=WAIT_MS)
    acme.get_by_role("button", name="Stop using ACME").click()
    finish(page, "Stop using ACME")
    expect(acme).not_to_contain_text("n1.example.com")
