"""Tests that the page says where backups go, and offers the next step after a failed backup or a rescue."""

from __future__ import annotations

from typing import Any

import pytest
from fake_problems import problem
from fake_rights import VM_USER
from fake_world import Task
from guest_steps import last_request, visit
from page_steps import press
from playwright.sync_api import Page, expect

pytestmark = pytest.mark.timeout(90)
JOB = {"storage": "local", "schedule": "02:00", "second-node": "auto", "offsite-storage": "away"}
UPID = "UPID:pve:00001234:00000063:69B47ED4:vzdump:101:root@pam:"


def failed_backup(server: Any) -> None:
    reason = "storage 'nas' is not available"
    server.world.tasks.append(Task(UPID, "pve", "vzdump", "101", 0x69B47ED4, [], log=[f"ERROR: {reason}"]))
    entry = problem(
        "backup-failed", "guest/101", "It failed.", vmid=101, job="night", reason=reason, upid=UPID
    )
    server.world.problems = [
        entry | {"reason": {"code": "storage-unavailable", "values": {"storage": "nas"}}}
    ]


def test_a_users_backup_goes_to_the_jobs_places_and_names_the_one_that_it_misses(
    open_page: Any, logged_in: Any, server: Any
) -> None:
    server.world.backup_jobs = {"night": JOB | {"vmid": "100"}}
    server.world.granted = {
        "/vms/100": dict.fromkeys(VM_USER, 1),
        "/storage/local": {"Datastore.AllocateSpace": 1},
    }
    page = logged_in(open_page())
    visit(page, "100/timeline")
    page.get_by_role("button", name="Back up now").click()
    expect(page.get_by_role("dialog")).to_contain_text("place off site gets no copy")
    press(page, "Back up now")
    expect(page.get_by_role("dialog")).to_have_count(0)
    assert last_request(server)[2] == {
        "vmid": "100",
        "storage": "local",
        "second-node": "auto",
        "remove": "0",
    }


def test_protect_offers_the_place_off_site_of_the_other_guests(page: Page, server: Any) -> None:
    server.world.backup_jobs = {"night": JOB | {"vmid": "101"}}
    visit(page, "100")
    page.get_by_role("button", name="Protect this VM").click()
    box = page.get_by_label("Also copy them to the place off site")
    expect(box).to_be_checked()
    with page.expect_response(lambda answer: "offsite=0" in answer.url):
        box.uncheck()
    expect(box).not_to_be_checked()


@pytest.mark.parametrize(
    ("locale", "cause", "button"),
    [
        ("en-US", "storage 'nas' is not available", "Open the log"),
        ("de-DE", "Storage nas", "Protokoll öffnen"),
    ],
)
def test_a_failed_backup_names_its_cause_and_opens_its_log(
    open_page: Any, logged_in: Any, server: Any, locale: str, cause: str, button: str
) -> None:
    failed_backup(server)
    page = logged_in(open_page(locale=locale))
    expect(page.locator(".kv-problems p").first).to_contain_text(cause)
    page.get_by_role("button", name=button).click()
    expect(page.get_by_text("ERROR: storage 'nas' is not available")).to_be_visible()


def rescued(page: Page, server: Any) -> None:
    server.world.online.discard("pve3")
    server.world.guests[102]["status"] = "stopped"
    rescue = {"vmid": 102, "source": "pve3", "node": "pve2", "lost": 60}
    page.route("**/cluster/rescues", lambda route: route.fulfill(json={"data": [rescue]}))
    page.reload()


def test_a_rescued_guest_that_is_off_has_a_button_that_starts_it(page: Page, server: Any) -> None:
    rescued(page, server)
    button = page.locator(".kv-outages").get_by_role("button", name="Start", exact=True)
    button.click()
    expect(button).to_have_count(0)
    assert last_request(server)[1] == "/nodes/pve2/qemu/102/status/start"
