"""Tests that no change is silently lost when two administrators edit the same settings."""

from __future__ import annotations

import re
from typing import Any

import pytest
from guest_steps import choose, details, press, visit, wait_until
from playwright.sync_api import Page, Route, expect

pytestmark = pytest.mark.timeout(60)


def test_another_users_change_is_shown_before_it_is_replaced(page: Page, server: Any) -> None:
    visit(page, "100/options")
    page.get_by_role("button", name="Edit: Notes").click()
    page.locator("#description").fill("mine")
    details(server).settings["description"] = "theirs"
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("alert")).to_contain_text("Somebody else has changed this meanwhile")
    expect(dialog.get_by_role("alert")).to_contain_text("theirs")
    expect(page.locator("#description")).to_have_value("mine")
    press(page, "OK")
    expect(dialog).to_have_count(0)
    assert details(server).settings["description"] == "mine"


def test_a_concurrent_save_is_refused_and_keeps_the_input(page: Page, server: Any) -> None:
    visit(page, "100/options")
    page.get_by_role("button", name="Edit: Name").click()
    page.locator("#name").fill("shop")

    def meanwhile(route: Route) -> None:
        details(server).settings["name"] = "theirs"
        route.continue_()

    page.route(re.compile("/config$"), meanwhile, times=1)
    press(page, "OK")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("nothing was saved")
    expect(dialog).to_contain_text("theirs")
    expect(page.locator("#name")).to_have_value("shop")
    press(page, "OK")
    wait_until(page, lambda: details(server).settings["name"] == "shop")


def test_another_setting_changed_meanwhile_does_not_disturb(page: Page, server: Any) -> None:
    visit(page, "100/hardware")
    choose(page, "Memory", "Edit")
    page.locator("#memory").fill("4 GiB")
    details(server).settings["tags"] = "new"
    wait_until(page, lambda: server.world.get_paths.count("/nodes/pve/qemu/100/pending") > 1)
    press(page, "OK")
    wait_until(page, lambda: details(server).settings["memory"] == "4096")
    assert details(server).settings["tags"] == "new"


def target(world: Any) -> Any:
    return world.notifications.targets["mail-to-root"]


def matcher(world: Any) -> Any:
    return world.notifications.matchers["default-matcher"]


def resource(world: Any) -> Any:
    return world.ha.resources["vm:100"]


def rule(world: Any) -> Any:
    return world.ha.rules[0]


@pytest.mark.parametrize(
    ("tab", "button", "settings"),
    [
        ("notifications", "Edit mail-to-root", target),
        ("notifications", "Edit default-matcher", matcher),
        ("ha", "Edit HA of 100 web", resource),
        ("ha", "Edit rule fast", rule),
    ],
)
def test_settings_of_the_datacenter_are_replaced_only_by_a_second_save(
    page: Page, server: Any, tab: str, button: str, settings: Any
) -> None:
    server.world.ha.resources = {"vm:100": {"state": "started"}}
    server.world.ha.rules = [{"rule": "fast", "type": "node-affinity", "resources": "vm:100", "nodes": "pve"}]
    page.evaluate(f"location.hash = '#/datacenter/{tab}'")
    with page.expect_response(re.compile("/(rules|resources|endpoints|matchers)/.")):
        page.get_by_role("button", name=button).click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Comment").fill("mine")
    settings(server.world)["comment"] = "theirs"
    press(page, "Save")
    expect(dialog).to_contain_text("nothing was saved")
    assert settings(server.world)["comment"] == "theirs"
    press(page, "Save")
    expect(dialog).to_have_count(0)
    assert settings(server.world)["comment"] == "mine"
