"""Steps that the page's tests share, most of them for a guest's tabs and dialogs."""

from __future__ import annotations

import re
from typing import Any

from page_steps import go_to
from playwright.sync_api import Locator, Page


def visit(page: Page, route: str) -> None:
    go_to(page, f"#/guest/{route}")


def last_request(server: Any) -> tuple[str, str, dict[str, str]]:
    """Returns the page's last write request."""
    request: tuple[str, str, dict[str, str]] = server.world.requests[-1]
    return request


def details(server: Any) -> Any:
    """Returns the settings and snapshots of guest 100."""
    return server.world.details_of(100, server.world.guests[100])


def row(page: Page, name: str) -> Any:
    return page.get_by_role("row", name=re.compile(name))


def choose(page: Page, part: str, item: str) -> None:
    """Chooses an item from the menu of a hardware part."""
    page.get_by_role("button", name=f"Actions for {part}").click()
    page.get_by_role("menuitem", name=item).click()


def act(entry: Locator, item: str) -> None:
    """Chooses an item from the menu of a row in the timeline."""
    entry.get_by_role("button", name="Actions for").click()
    entry.page.get_by_role("menuitem", name=item, exact=True).click()


def add(page: Page, item: str) -> None:
    page.get_by_role("region", name="Hardware").get_by_role("button", name="Add").click()
    page.get_by_role("menuitem", name=item, exact=True).click()


def wait_until(page: Page, condition: Any, deadline_ms: int = 10_000) -> None:
    """Lets the browser run until a condition holds at the server."""
    for _ in range(deadline_ms // 50):
        if condition():
            return
        page.wait_for_timeout(50)
    raise AssertionError("the condition did not hold in time")
