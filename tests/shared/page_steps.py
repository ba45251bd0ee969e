"""Steps in the browser that would race with the page if a test wrote them in the obvious way.

The page draws a new view on the event ``hashchange``, which comes some time after a click on a link has
returned. Until then, a locator still finds the old view's buttons. So each step here waits for the new view.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from playwright.sync_api import Page, Route, expect

# The page's own listener is older than this one, so it runs first.
_GO_TO = """hash => new Promise(done => {
    const before = location.href;
    location.hash = hash;
    if (location.href === before) done();
    else addEventListener("hashchange", () => done(), { once: true });
})"""


def go_to(page: Page, hash: str) -> None:
    """Opens a view, such as ``#/guest/100``, and waits until the old one is gone."""
    page.evaluate(_GO_TO, hash)


def click_tab(page: Page, name: str) -> None:
    """Clicks a tab of the current view, and waits until the old tab's content is gone."""
    tab = page.locator(".kv-tabs").get_by_role("tab", name=name, exact=True)
    tab.click()
    expect(tab).to_have_attribute("aria-selected", "true")


def open_section(page: Page, section: str, tab: str | None = None) -> None:
    """Clicks a section in the navigation, and then one of its tabs."""
    page.locator(".kv-sections").get_by_role("link", name=section, exact=True).click()
    # On a phone, the click hides the navigation, so the link can't be found by its role any more.
    expect(page.locator(".kv-sections a[aria-current=page]")).to_have_text(section)
    if tab is not None:
        click_tab(page, tab)


class Interception:
    """Gives the requests for ``url`` to ``handler``, until ``end`` is called.

    Use this instead of ``page.unroute`` and ``times``. Both switch the browser's interception off, which can
    leave a request hanging that the page sends at that moment.
    """

    def __init__(
        self, page: Page, url: str | re.Pattern[str], handler: Callable[[Route], object], once: bool = False
    ) -> None:
        self._is_active = True

        def handle(route: Route) -> None:
            if not self._is_active:
                route.fallback()
                return
            self._is_active = not once
            handler(route)

        page.route(url, handle)

    def end(self) -> None:
        """Lets all further requests reach the server."""
        self._is_active = False
