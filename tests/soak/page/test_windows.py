"""Tests that all windows of a browser share one event stream, even when some of them close."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from fake_world import PASSWORD, Task
from page_steps import go_to
from playwright.sync_api import BrowserContext, Page, expect

pytestmark = pytest.mark.timeout(240)

HANG_9_S = "() => { setTimeout(() => { const end = Date.now() + 9000; while (Date.now() < end); }, 50) }"

Windows = Callable[[int], list[Page]]


@pytest.fixture
def windows(page: Page, shared_context: BrowserContext, server: Any) -> Iterator[Windows]:
    """Yields a function that opens more windows beside ``page``."""
    opened: list[Page] = []

    def open_windows(count: int) -> list[Page]:
        for _ in range(count):
            window = shared_context.new_page()
            opened.append(window)
            window.goto(server.address)
            expect(window.locator("#main h1")).to_be_visible()
        return opened

    yield open_windows
    for window in opened:
        window.close()


def tree_row(page: Page, name: str) -> Any:
    return page.get_by_role("treeitem").filter(has_text=name)


def until(page: Page, condition: Callable[[], bool]) -> None:
    for _ in range(500):
        if condition():
            return
        page.wait_for_timeout(20)
    raise AssertionError("the condition did not hold within 10 s")


def assert_all_update(server: Any, pages: list[Page], status: str) -> None:
    server.world.guests[102]["status"] = status
    for page in pages:
        expect(tree_row(page, "mail")).to_contain_text(status)


def show_log(page: Page, server: Any, vmid: int) -> tuple[Task, Any]:
    """Shows the log of a task that runs until the test is over."""
    now = int(time.time())
    upid = f"UPID:pve:00001234:{vmid:08X}:{now:08X}:qmclone:{vmid}:root@pam:"
    task = Task(upid, "pve", "qmclone", str(vmid), now, [], ["begun"])
    server.world.tasks.append(task)
    go_to(page, f"#/guest/{vmid}/tasks")
    page.get_by_role("main").get_by_role("button", name=f"Clone VM {vmid}").click()
    log = page.get_by_role("log")
    expect(log).to_contain_text("begun")
    return task, log


def test_ten_windows_stay_live_with_two_running_logs_while_some_close(
    page: Page, windows: Windows, server: Any
) -> None:
    world = server.world
    pages = [page, *windows(9)]
    show_log(pages[1], server, 100)
    task, log = show_log(pages[4], server, 101)
    until(page, lambda: world.streams == 3)
    assert_all_update(server, pages, "running")
    still_open = dict(enumerate(pages))
    # Window 0 is ``page``, which reads the stream at first. Only its fixture may close it.
    for number in (9, 1, 2, 3, 5, 6, 7, 8):
        still_open.pop(number).close()
        task.log.append(f"window {number} closed")
        expect(log).to_contain_text(f"window {number} closed")
        assert_all_update(server, list(still_open.values()), "stopped" if number % 2 else "running")
    assert world.last_event_ids.count("") == 1


def test_another_window_resumes_the_stream_when_its_reader_closes(
    page: Page, windows: Windows, server: Any
) -> None:
    world = server.world
    pages = windows(4)
    page.goto("about:blank")
    until(page, lambda: world.streams == 1)
    assert_all_update(server, pages, "running")
    opened = len(world.last_event_ids)
    world.get_paths.clear()
    for status in ("stopped", "running", "stopped"):
        pages.pop(0).close()
        assert_all_update(server, pages, status)
        until(pages[0], lambda: world.streams == 1)
    assert all(last.startswith(f"{world.epoch}-") for last in world.last_event_ids[opened:])
    assert "/cluster/resources" not in world.get_paths


def test_a_window_that_hangs_loses_the_stream_to_another(page: Page, windows: Windows, server: Any) -> None:
    (other,) = windows(1)
    until(page, lambda: server.world.streams == 1)
    page.evaluate(
        "() => { setTimeout(() => { const end = Date.now() + 9000; while (Date.now() < end); }, 50) }"
    )
    other.reload()
    assert_all_update(server, [other], "running")
    assert_all_update(server, [other, page], "stopped")


def test_every_window_reconnects_when_the_server_returns(page: Page, windows: Windows, server: Any) -> None:
    pages = [page, *windows(3)]
    server.world.events = "cut"
    until(page, lambda: server.world.streams == 0)
    assert_all_update(server, pages, "running")
    told = len(server.world.known_states)
    server.world.events = "told"
    # The fake streams differences, so it must have told "running" before the status changes back.
    until(page, lambda: server.world.streams == 1 and len(server.world.known_states) > told)
    assert_all_update(server, pages, "stopped")


def test_logout_and_login_apply_to_every_window(page: Page, windows: Windows, server: Any) -> None:
    pages = [page, *windows(3)]
    pages[1].get_by_role("button", name="root@pam").click()
    pages[1].get_by_role("menuitem", name="Log out").click()
    for window in pages:
        expect(window.locator("#password")).to_be_visible()
    until(page, lambda: server.world.streams == 0)
    pages[2].locator("#password").fill(PASSWORD)
    pages[2].keyboard.press("Enter")
    assert_all_update(server, pages, "running")
    until(page, lambda: server.world.streams == 1)


def test_an_expired_ticket_is_reported_in_every_window(page: Page, windows: Windows, server: Any) -> None:
    pages = [page, *windows(3)]
    until(page, lambda: server.world.streams == 1)
    server.world.requests.clear()
    server.world.expired = True
    for window in pages:
        expect(window.locator("#password")).to_be_visible()
    renewals = [path for _, path, _ in server.world.requests if path == "/access/ticket"]
    assert len(renewals) <= 2, "each refusal delays the next login"


def test_logs_beyond_the_stream_limit_are_updated_too(page: Page, windows: Windows, server: Any) -> None:
    followed = [
        show_log(window, server, vmid) for window, vmid in zip(windows(4), (100, 101, 110, 102), strict=True)
    ]
    for task, log in followed:
        task.log.append("one line more")
        expect(log).to_contain_text("one line more")
    assert server.world.streams == 3
