"""Logs in to a real daemon with Chromium's security key, and through the OpenID provider Glewlwyd."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import glewlwyd
import pytest
import served_node
from chromium import DEADLINE_MS
from playwright.sync_api import Browser, Page, expect
from served_node import Served

pytestmark = pytest.mark.timeout(180)
PASSWORD = "correct horse"


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    with served_node.running(tmp_path_factory.mktemp("served")) as served:
        yield served


@pytest.fixture
def window(browser: Browser) -> Iterator[Page]:
    page = browser.new_page(ignore_https_errors=True, locale="en-US", reduced_motion="reduce")
    page.set_default_timeout(DEADLINE_MS)
    yield page
    page.close()


def as_root(node: Served, verb: str, path: str, form: dict[str, object] | None = None) -> Any:
    answer = node.call(verb, f"/api2/json{path}", headers=node.login(), data=form)
    assert "message" not in answer, answer
    return answer["data"]


def enter_password(page: Page) -> None:
    page.locator("#realm").select_option("pve")
    page.locator("#username").fill("ben")
    page.locator("#password").fill(PASSWORD)
    page.keyboard.press("Enter")


def test_a_security_key_is_added_and_only_that_key_opens_the_next_login(window: Page, node: Served) -> None:
    as_root(node, "POST", "/access/users", {"userid": "ben@pve", "password": PASSWORD})
    as_root(node, "PUT", "/cluster/options", {"webauthn": "id=localhost"})
    window.goto(node.url.replace("127.0.0.1", "localhost"))
    devices, dialog = window.context.new_cdp_session(window), window.get_by_role("dialog")
    devices.send("WebAuthn.enable")
    options = {"protocol": "ctap2", "transport": "usb", "automaticPresenceSimulation": True}
    key = devices.send("WebAuthn.addVirtualAuthenticator", {"options": options})
    menu = window.get_by_role("button", name="Menu of ben@pve")
    enter_password(window)
    menu.click()
    window.get_by_role("menuitem", name="My account…").click()
    dialog.get_by_label("Your own password").fill(PASSWORD)
    dialog.get_by_role("button", name="Add a security key…").click()
    dialog.get_by_label("Name, such as").fill("YubiKey")
    with window.expect_response(
        lambda r: "/access/tfa/" in r.url and "value=" in (r.request.post_data or "")
    ):
        dialog.get_by_role("button", name="Add", exact=True).click()
    assert [each["type"] for each in as_root(node, "GET", "/access/tfa/ben@pve")] == ["webauthn"]

    for is_signed_well in (False, True):
        devices.send("WebAuthn.setResponseOverrideBits", {**key, "isBogusSignature": not is_signed_well})
        window.context.clear_cookies()
        window.reload()
        enter_password(window)
        window.get_by_role("button", name="Use security key").click()
        expect(menu if is_signed_well else window.get_by_role("alert")).to_be_visible(timeout=DEADLINE_MS)
        expect(menu).to_have_count(int(is_signed_well))


def test_a_user_of_a_real_provider_logs_in_and_is_created(window: Page, node: Served, tmp_path: Path) -> None:
    with glewlwyd.running(tmp_path, f"{node.url}/") as api:
        realm = {"realm": "sso", "type": "openid", "issuer-url": f"{api}/oidc", "check-connection": 1}
        client = {"client-id": glewlwyd.CLIENT, "client-key": glewlwyd.SECRET}
        users = {"username-claim": "username", "autocreate": 1}
        as_root(node, "POST", "/access/domains", realm | client | users)
        window.goto(node.url)
        window.locator("#realm").select_option("sso")
        with window.expect_request("**/login.html?*") as login:
            window.locator("button[type=submit]").click()

        # These are the three requests of the provider's own login page.
        assert window.request.post(f"{api}/auth/", data=glewlwyd.USER).ok
        assert window.request.put(f"{api}/auth/grant/{glewlwyd.CLIENT}", data={"scope": "openid"}).ok
        (callback,) = parse_qs(urlsplit(login.value.url).query)["callback_url"]
        window.wait_for_load_state()
        window.goto(f"{callback}&g_continue")
        expect(window.get_by_role("button", name="Menu of anna@sso")).to_be_visible(timeout=DEADLINE_MS)
    assert as_root(node, "GET", "/access/users/anna@sso")["email"] == "anna@example.com"
