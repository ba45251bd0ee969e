"""Tests the page for users with limited privileges."""

from __future__ import annotations

from typing import Any

import pytest
from fake_rights import AUDITOR, VM_USER
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(60)
NEED = "You need the privilege"


@pytest.fixture
def few(open_page: Any, logged_in: Any, server: Any) -> Page:
    """The page of a user with the role PVEVMUser on guest 100 alone."""
    server.world.granted = {"/vms/100": dict.fromkeys(VM_USER, 1)}
    shown: Page = logged_in(open_page())
    return shown


@pytest.fixture
def auditor(open_page: Any, logged_in: Any, server: Any) -> Page:
    """The page of a user who may see everything and change nothing."""
    server.world.granted = AUDITOR
    shown: Page = logged_in(open_page())
    return shown


def visit(page: Page, place: str) -> None:
    page.evaluate(f"location.hash = '#/{place}'")


def places(page: Page) -> list[str]:
    """Returns the addresses of the current view's tabs."""
    links = page.locator(".kv-tabs a").evaluate_all("all => all.map(link => link.getAttribute('href'))")
    return [str(link).removeprefix("#/") for link in links]


@pytest.mark.parametrize("place", ["", "node/pve", "guest/100"])
def test_a_user_with_few_rights_sees_their_guests_and_no_refusal(few: Page, place: str) -> None:
    visit(few, place)
    expect(few.get_by_role("treeitem").filter(has_text="web")).to_be_visible()
    tabs = places(few)
    assert tabs
    for tab in tabs:
        visit(few, tab)
        expect(few.locator("#main h1")).to_be_visible()
        expect(few.locator(".kv-tabs [aria-selected=true]")).to_be_visible()
        expect(few.get_by_role("progressbar", name="Loading…")).to_have_count(0)
        if tab.endswith("/console"):
            expect(few.get_by_text("Connected", exact=True)).to_be_visible()
        expect(few.get_by_text("Permission check failed")).to_have_count(0)
        expect(few.get_by_role("main")).not_to_contain_text("no cluster")


def test_few_rights_begin_with_the_users_own_guests(few: Page) -> None:
    expect(few.get_by_role("region", name="VMs").get_by_role("link", name="web")).to_be_visible()
    expect(few.get_by_role("treeitem")).to_have_count(3)


def test_a_user_with_few_rights_switches_the_own_guest(few: Page, server: Any) -> None:
    visit(few, "guest/100")
    few.get_by_role("toolbar").get_by_role("button", name="Reboot").click()
    few.get_by_role("dialog").get_by_role("button", name="Reboot").click()
    few.wait_for_function("document.querySelector('.kv-log') !== null")
    assert server.world.tasks[-1].type == "qmreboot"


def test_an_empty_list_does_not_claim_that_hidden_objects_are_absent(
    open_page: Any, logged_in: Any, server: Any
) -> None:
    server.world.granted = {"/vms/100": dict.fromkeys(VM_USER, 1)}
    server.world.hides_storages = True
    server.world.tasks.clear()
    few = logged_in(open_page())
    visit(few, "guest/100")
    expect(few.get_by_text("You have not started a task of this VM yet.")).to_be_visible()
    visit(few, "guest/100/backup")
    expect(few.get_by_text("You have no access to a storage with backups.")).to_be_visible()
    few.get_by_role("button", name="Back up now").hover()
    expect(few.get_by_role("tooltip")).to_contain_text("Datastore.AllocateSpace")
    visit(few, "datacenter/storage")
    expect(few.get_by_text("There is no storage that you have access to.")).to_be_visible()


def test_hardware_follows_the_right_of_each_part(few: Page) -> None:
    visit(few, "guest/100/hardware")
    expect(few.get_by_role("button", name="Actions for CD drive ide2")).to_be_enabled()
    for part in ("Memory", "Processors", "Disk scsi0", "Network card net0", "Firmware"):
        expect(few.get_by_role("button", name=f"Actions for {part}")).to_be_disabled()


@pytest.mark.parametrize("guest", [100, 102])
def test_an_auditor_finds_no_button_that_would_be_refused(auditor: Page, guest: int) -> None:
    visit(auditor, f"guest/{guest}")
    expect(auditor.locator("#main h1")).to_contain_text(str(guest))
    buttons = auditor.get_by_role("toolbar").get_by_role("button")
    expect(buttons).to_have_count(7)
    for button in buttons.all():
        expect(button).to_be_disabled()
    auditor.get_by_role("toolbar").get_by_role("button", name="Migrate").hover()
    expect(auditor.get_by_role("tooltip")).to_have_text(f"{NEED} VM.Migrate for this.")


def test_a_user_who_may_not_create_guests_gets_an_explanation(auditor: Page) -> None:
    button = auditor.get_by_role("button", name="Create VM")
    expect(button).to_be_disabled()
    button.focus()
    expect(auditor.get_by_role("tooltip")).to_have_text(f"{NEED} VM.Allocate for this.")


@pytest.mark.parametrize(
    "place",
    [f"guest/100/{tab}" for tab in ("hardware", "cloudinit", "options", "snapshots")] + ["node/pve/network"],
)
def test_an_auditor_changes_nothing_in_any_tab(auditor: Page, server: Any, place: str) -> None:
    server.world.inside_of(100, server.world.guests[100]).snapshot("before", "", False)
    visit(auditor, place)
    expect(auditor.get_by_text("You can look at this, but not change it")).to_be_visible()
    view = auditor.locator("#main .kv-panel")
    expect(view.first).to_be_visible()
    for button in view.get_by_role("button").all():
        expect(button).to_be_disabled()


def test_the_menu_of_the_tree_follows_the_rights_too(auditor: Page) -> None:
    auditor.get_by_role("treeitem").get_by_text("web", exact=True).click(button="right")
    items = auditor.get_by_role("menuitem")
    expect(items.first).to_be_visible()
    for item in items.all():
        expect(item).to_be_disabled()


def test_changed_rights_count_without_a_reload(few: Page, server: Any) -> None:
    visit(few, "guest/100")
    reboot = few.get_by_role("toolbar").get_by_role("button", name="Reboot")
    expect(reboot).to_be_enabled()
    server.world.granted = {"/vms/100": {"VM.Audit": 1}}
    server.world.users_version += 1
    expect(reboot).to_be_disabled()
