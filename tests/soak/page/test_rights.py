"""Tests the page for users with limited privileges."""

from __future__ import annotations

from typing import Any

import pytest
from fake_rights import AUDITOR, VM_USER
from page_steps import go_to
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(60)
NEED = "You need the privilege"


@pytest.fixture
def vm_user(open_page: Any, logged_in: Any, server: Any) -> Page:
    """The page of a user with the role PVEVMUser on guest 100 alone."""
    server.world.granted = {"/vms/100": dict.fromkeys(VM_USER, 1)}
    page: Page = logged_in(open_page())
    return page


@pytest.fixture
def auditor(open_page: Any, logged_in: Any, server: Any) -> Page:
    """The page of a user who may see everything and change nothing."""
    server.world.granted = AUDITOR
    page: Page = logged_in(open_page())
    return page


def visit(page: Page, route: str) -> None:
    go_to(page, f"#/{route}")


def tab_routes(page: Page) -> list[str]:
    """Returns the addresses of the current view's tabs."""
    links = page.locator(".kv-tabs a").evaluate_all("all => all.map(link => link.getAttribute('href'))")
    return [str(link).removeprefix("#/") for link in links]


@pytest.mark.parametrize("route", ["node/pve", "guest/100"])
def test_a_user_with_few_rights_sees_their_guests_and_no_refusal(vm_user: Page, route: str) -> None:
    visit(vm_user, route)
    expect(vm_user.get_by_role("treeitem").filter(has_text="web")).to_be_visible()
    tabs = tab_routes(vm_user)
    assert tabs
    for tab in tabs:
        visit(vm_user, tab)
        expect(vm_user.locator("#main h1")).to_be_visible()
        expect(vm_user.locator(".kv-tabs [aria-selected=true]")).to_be_visible()
        expect(vm_user.get_by_role("progressbar", name="Loading…")).to_have_count(0)
        if tab.endswith("/console"):
            expect(vm_user.get_by_text("Connected", exact=True)).to_be_visible()
        expect(vm_user.get_by_text("Permission check failed")).to_have_count(0)
        expect(vm_user.get_by_role("main")).not_to_contain_text("no cluster")


def test_no_section_refuses_a_user_with_few_rights(vm_user: Page) -> None:
    sections = vm_user.get_by_role("navigation", name="Sections").get_by_role("link")
    expect(sections.first).to_be_visible()
    for section in sections.all():
        section.click()
        expect(section).to_have_attribute("aria-current", "page")
        for tab in tab_routes(vm_user) or [""]:
            if tab:
                visit(vm_user, tab)
            expect(vm_user.locator("#main .kv-panel").first).to_be_visible()
            expect(vm_user.get_by_role("progressbar", name="Loading…")).to_have_count(0)
            expect(vm_user.get_by_text("Permission check failed")).to_have_count(0)
            expect(vm_user.get_by_role("main")).not_to_contain_text("no cluster")


def test_the_start_page_lists_only_the_users_own_guests(vm_user: Page) -> None:
    expect(vm_user.get_by_role("region", name="Guests").get_by_role("link", name="web")).to_be_visible()
    expect(vm_user.get_by_role("treeitem")).to_have_count(3)


def test_a_user_with_few_rights_reboots_their_guest(vm_user: Page, server: Any) -> None:
    visit(vm_user, "guest/100")
    vm_user.get_by_role("toolbar").get_by_role("button", name="Reboot").click()
    vm_user.get_by_role("dialog").get_by_role("button", name="Reboot").click()
    vm_user.wait_for_function("document.querySelector('.kv-notice') !== null")
    assert server.world.tasks[-1].type == "qmreboot"


def test_an_empty_list_does_not_claim_that_hidden_objects_are_absent(
    open_page: Any, logged_in: Any, server: Any
) -> None:
    server.world.granted = {"/vms/100": dict.fromkeys(VM_USER, 1)}
    server.world.hides_storages = True
    server.world.tasks.clear()
    vm_user = logged_in(open_page())
    visit(vm_user, "guest/100")
    expect(vm_user.get_by_text("You have not started a task of this VM yet.")).to_be_visible()
    visit(vm_user, "guest/100/timeline")
    expect(vm_user.get_by_text("You have no access to a storage with backups.")).to_be_visible()
    vm_user.get_by_role("button", name="Back up now").hover()
    expect(vm_user.get_by_role("tooltip")).to_contain_text("Datastore.AllocateSpace")
    visit(vm_user, "datacenter/storage")
    expect(vm_user.get_by_text("There is no storage that you have access to.")).to_be_visible()


def test_hardware_follows_the_right_of_each_part(vm_user: Page) -> None:
    visit(vm_user, "guest/100/hardware")
    expect(vm_user.get_by_role("button", name="Actions for CD drive ide2")).to_be_enabled()
    for part in ("Memory", "Processors", "Disk scsi0", "Network card net0", "Firmware"):
        expect(vm_user.get_by_role("button", name=f"Actions for {part}")).to_be_disabled()


@pytest.mark.parametrize(("guest", "count"), [(100, 4), (102, 3)])
def test_an_auditor_finds_no_button_that_would_be_refused(auditor: Page, guest: int, count: int) -> None:
    visit(auditor, f"guest/{guest}")
    expect(auditor.locator("#main h1")).to_contain_text(str(guest))
    buttons = auditor.get_by_role("toolbar").get_by_role("button")
    expect(buttons).to_have_count(count)
    for button in buttons.all():
        expect(button).to_be_disabled()
    auditor.get_by_role("toolbar").get_by_role("button", name="Migrate").hover()
    expect(auditor.get_by_role("tooltip")).to_have_text(f"{NEED} VM.Migrate for this.")


def test_a_user_who_may_not_create_guests_gets_an_explanation(auditor: Page) -> None:
    # The tooltip misses a focus that comes while the page is still being built.
    expect(auditor.get_by_role("treeitem").get_by_text("web", exact=True)).to_be_visible()
    button = auditor.get_by_role("button", name="Create VM")
    expect(button).to_be_disabled()
    button.focus()
    expect(auditor.get_by_role("tooltip")).to_have_text(f"{NEED} VM.Allocate for this.")


@pytest.mark.parametrize(
    "route",
    [f"guest/100/{tab}" for tab in ("hardware", "cloudinit", "options", "timeline")] + ["node/pve/network"],
)
def test_an_auditor_changes_nothing_in_any_tab(auditor: Page, server: Any, route: str) -> None:
    server.world.details_of(100, server.world.guests[100]).snapshot("before", "", False)
    visit(auditor, route)
    expect(auditor.get_by_text("You can look at this, but not change it")).to_be_visible()
    view = auditor.locator("#main .kv-panel")
    expect(view.first).to_be_visible()
    for button in view.get_by_role("button").and_(auditor.locator(":not(.kv-sort)")).all():
        expect(button).to_be_disabled()


def test_the_menu_of_the_tree_follows_the_rights_too(auditor: Page) -> None:
    auditor.get_by_role("treeitem").get_by_text("web", exact=True).click(button="right")
    items = auditor.get_by_role("menuitem")
    expect(items.first).to_be_visible()
    for item in items.all():
        expect(item).to_be_disabled()


def test_changed_rights_apply_without_a_reload(vm_user: Page, server: Any) -> None:
    visit(vm_user, "guest/100")
    reboot = vm_user.get_by_role("toolbar").get_by_role("button", name="Reboot")
    expect(reboot).to_be_enabled()
    server.world.granted = {"/vms/100": {"VM.Audit": 1}}
    server.world.users_version += 1
    expect(reboot).to_be_disabled()
