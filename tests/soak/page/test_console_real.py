"""Tests the console against a real daemon and QEMU. The guest itself records the keys that arrive."""

from __future__ import annotations

import re
import string
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
import served_node
import typed_keys
from guest_steps import visit, wait_until
from playwright.sync_api import Browser, Locator, Page, expect
from served_node import Served
from soak.page.test_settings import log_in

pytestmark = pytest.mark.timeout(300)
LONG_MS = 90_000
ASCII = string.ascii_letters + string.digits + string.punctuation + " \t\n"
PLAIN, WITH_SETTING = 100, 101
"""Two VMs. The second has the setting ``keyboard: de``, with which QEMU itself looks for the keys."""


@dataclass
class Site:
    node: Served
    page: Page
    headers: dict[str, str]

    def call(self, verb: str, path: str, /, **form: object) -> Any:
        answer = self.node.call(verb, f"/api2/json{path}", headers=self.headers, data=form)
        assert "message" not in answer, answer
        return answer["data"]

    def run(self, path: str, /, **form: object) -> None:
        """Runs a task of the node to its end."""
        status = f"/nodes/localhost/tasks/{self.call('POST', f'/nodes/localhost/{path}', **form)}/status"
        wait_until(self.page, lambda: self.call("GET", status)["status"] == "stopped", LONG_MS)
        assert self.call("GET", status)["exitstatus"].startswith(("OK", "WARNINGS"))

    def record(self, vmid: int) -> bytes:
        command = f"xp/4096bx {typed_keys.RECORD}"
        dump = self.call("POST", f"/nodes/localhost/qemu/{vmid}/monitor", command=command)
        return bytes.fromhex("".join(re.findall(r" 0x(\w\w)", dump))).rstrip(b"\0")


@pytest.fixture(scope="module")
def site(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("keys")
    image = folder / "keys.raw"
    image.write_bytes(typed_keys.BOOT_SECTOR.ljust(1 << 20, b"\0"))
    with served_node.running(folder) as node:
        page = log_in(browser, node, "root", node.password, locale="en-US")
        site, started = Site(node, page, node.login()), []
        try:
            for vmid, more in ((PLAIN, {}), (WITH_SETTING, {"keyboard": "de"})):
                disk = f"local:0,import-from={image}"
                site.run("qemu", vmid=vmid, name="keys", memory=32, ide0=disk, boot="order=ide0", **more)
                site.run(f"qemu/{vmid}/status/start")
                started.append(vmid)
            wait_until(page, lambda: all(site.record(vmid) == b"\xff" for vmid in started), LONG_MS)
            yield site
        finally:
            for vmid in started:
                site.run(f"qemu/{vmid}/status/stop")
            page.context.close()


def open_form(page: Page, layout: str, text: str) -> Locator:
    page.get_by_role("button", name="Paste text").click()
    form = page.get_by_role("form", name="Paste text")
    form.get_by_label("Keyboard layout").select_option(layout)
    form.get_by_role("textbox").fill(text)
    return form


def paste(site: Site, page: Page, vmid: int, layout: str, xkb: str, text: str) -> None:
    """Pastes a text, and checks what a Linux with the layout ``xkb`` makes of the keys."""
    before = len(site.record(vmid))
    open_form(page, layout, text).get_by_role("button", name="Type it").click()
    expect(page.locator(".kv-paste")).to_have_count(0, timeout=LONG_MS)

    def arrived() -> str:
        return typed_keys.text_of(site.record(vmid)[before:], *xkb.split())

    wait_until(page, lambda: arrived().endswith("\n") and site.record(vmid)[-1] == 0x9C)
    assert arrived() == text


@pytest.mark.parametrize(
    ("vmid", "layout", "xkb", "more"),
    [(PLAIN, "en-us", "us", ""), (WITH_SETTING, "de", "de", "äöüÄÖÜß€§°µ²³éÈô")],
)
def test_every_character_arrives(site: Site, vmid: int, layout: str, xkb: str, more: str) -> None:
    visit(site.page, f"{vmid}/console")
    paste(site, site.page, vmid, layout, xkb, more + ASCII)


@pytest.mark.parametrize(("vmid", "xkb"), [(PLAIN, "us"), (WITH_SETTING, "de")])
def test_a_phones_keyboard_types_capitals_and_signs(site: Site, vmid: int, xkb: str) -> None:
    page, before = site.page, len(site.record(vmid))
    visit(page, f"{vmid}/console")
    expect(page.get_by_role("button", name="Keys")).to_be_enabled(timeout=LONG_MS)
    field = page.locator("input.kv-sr")
    field.focus()
    page.keyboard.insert_text("Pw_1!X")
    page.keyboard.press("Enter")
    wait_until(page, lambda: site.record(vmid)[before:].endswith(b"\x9c"))
    assert typed_keys.text_of(site.record(vmid)[before:], xkb) == "Pw_1!X\n"
    expect(field).to_be_focused()


@pytest.mark.parametrize(
    ("layout", "xkb", "more"),
    [
        ("de", "de", "äöüÄÖÜß€§°µ²³éÈô"),
        ("de-nodeadkeys", "de nodeadkeys", "äß€´"),
        ("en-gb", "gb", "£€¬"),
        ("de-ch", "ch", "äöüÄÖÜéèàç£€§°ñêÁ"),
        ("fr", "fr", "éèçàù£µ§°€"),
    ],
)
def test_every_character_arrives_on_the_other_layouts(site: Site, layout: str, xkb: str, more: str) -> None:
    site.run(f"qemu/{WITH_SETTING}/status/stop")
    site.call(
        "PUT", f"/nodes/localhost/qemu/{WITH_SETTING}/config", keyboard=layout.removesuffix("-nodeadkeys")
    )
    site.run(f"qemu/{WITH_SETTING}/status/start")
    wait_until(site.page, lambda: site.record(WITH_SETTING) == b"\xff", LONG_MS)
    for vmid in (PLAIN, WITH_SETTING):
        visit(site.page, f"{vmid}/console")
        paste(site, site.page, vmid, layout, xkb, more + ASCII)


def test_the_picture_leads_to_the_console_and_on_to_its_own_window(site: Site) -> None:
    page = site.page
    visit(page, str(PLAIN))
    picture = page.get_by_role("link", name="Open the console of 100 keys")
    expect(picture.locator("img")).to_have_js_property("naturalWidth", 720)
    picture.click()
    with page.expect_popup() as popup:
        page.get_by_role("button", name="Own window").click()
    window = popup.value
    expect(window).to_have_title("100 keys · Console")
    expect(window.get_by_role("tree")).to_have_count(0)
    paste(site, window, PLAIN, "de", "de", "Zoö@x^2|y\n")
    window.close()
