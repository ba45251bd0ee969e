"""Runs the built page in Debian's Chromium against the fake API.

The fake API's state (``fake_world.World``) is reset for each test.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future

import chromium
import conformance
import fake_api
import fake_world
import pytest
from aiohttp import web
from chromium import DEADLINE_MS
from playwright.sync_api import Browser, BrowserContext, ConsoleMessage, Error, Page, expect, sync_playwright


class FakeServer:
    """Runs the fake API in a thread with its own event loop."""

    def __init__(self) -> None:
        self.world = fake_world.new_world()
        self._ready: Future[int] = Future()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()
        self.address = f"http://127.0.0.1:{self._ready.result(timeout=10)}"

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(timeout=10)

    def _run(self) -> None:
        asyncio.set_event_loop(self._loop)
        runner = web.AppRunner(fake_api.application(self.world), access_log=None, shutdown_timeout=1)
        self._loop.run_until_complete(runner.setup())
        site = web.TCPSite(runner, "127.0.0.1", 0)
        self._loop.run_until_complete(site.start())
        self._ready.set_result(runner.addresses[0][1])
        self._loop.run_forever()
        self._loop.run_until_complete(runner.cleanup())
        for task in asyncio.all_tasks(self._loop):
            task.cancel()
            self._loop.run_until_complete(asyncio.wait([task], timeout=5))
        self._loop.close()


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """One Chromium for a module's tests. No async test can run while Playwright has the thread's loop."""
    if not (fake_world.PAGE / "index.html").is_file():
        pytest.fail("The page is not built, so there is nothing to test: run `make page` first.")
    with sync_playwright() as playwright:
        browser = chromium.start(playwright)
        yield browser
        browser.close()


@pytest.fixture(scope="session")
def session_server() -> Iterator[FakeServer]:
    """One server for all tests, so that the browser can cache the page's files."""
    fake = FakeServer()
    yield fake
    fake.close()


@pytest.fixture
def server(session_server: FakeServer) -> FakeServer:
    """The server with a fresh world."""
    session_server.world.reset()
    return session_server


@pytest.fixture(autouse=True)
def conforms_to_the_schema() -> Iterator[None]:
    """Fails a test in which a request, an answer or an event differs from openapi.json."""
    yield
    faults = sorted(set(conformance.FAULTS))
    conformance.FAULTS.clear()
    assert not faults, "\n".join(faults)


class BrowserErrors:
    """Collects the browser's console errors, uncaught errors and CSP violations."""

    def __init__(self) -> None:
        self.all: list[str] = []

    def listen(self, page: Page) -> None:
        page.on("console", self._on_console)
        page.on("pageerror", self._on_uncaught)

    def stop_listening(self, page: Page) -> None:
        page.remove_listener("console", self._on_console)
        page.remove_listener("pageerror", self._on_uncaught)

    def _on_console(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning"):
            self.all.append(message.text)

    def _on_uncaught(self, error: Error) -> None:
        self.all.append(f"uncaught: {error}")

    @property
    def page_errors(self) -> list[str]:
        """Returns the errors that are the page's fault.

        The browser's messages about non-2xx answers, and about websockets closed while connecting, are left
        out.
        """
        early_close = "WebSocket is closed before the connection is established"
        return [
            text
            for text in self.all
            if not text.startswith("Failed to load resource") and early_close not in text
        ]


@pytest.fixture
def browser_errors() -> BrowserErrors:
    return BrowserErrors()


OpenPage = Callable[..., Page]


@pytest.fixture
def open_page(browser: Browser, server: FakeServer, browser_errors: BrowserErrors) -> Iterator[OpenPage]:
    """Yields a function that opens the page (width, locale, dark), and checks for page errors at the end."""
    contexts = []

    def open_new_page(width: int = 1280, *, locale: str = "en-US", dark: bool = False) -> Page:
        context = browser.new_context(
            viewport={"width": width, "height": 800},
            locale=locale,
            color_scheme="dark" if dark else "light",
            reduced_motion="reduce",
        )
        contexts.append(context)
        context.set_default_timeout(DEADLINE_MS)
        page = context.new_page()
        browser_errors.listen(page)
        page.goto(server.address)
        return page

    yield open_new_page
    for context in contexts:
        context.close()
    assert browser_errors.page_errors == []


@pytest.fixture(scope="module")
def shared_context(browser: Browser) -> Iterator[BrowserContext]:
    """A browser profile that caches the page's files between tests."""
    context = browser.new_context(
        viewport={"width": 1280, "height": 800}, locale="en-US", reduced_motion="reduce"
    )
    context.set_default_timeout(DEADLINE_MS)
    yield context
    context.close()


@pytest.fixture
def page(shared_context: BrowserContext, server: FakeServer, browser_errors: BrowserErrors) -> Iterator[Page]:
    """The page in English, logged in as root@pam with an existing ticket.

    All tests load it in the same window, because a new window would compile all scripts again.
    """
    shared_context.clear_cookies()
    shared_context.add_cookies(
        [
            {"name": "PVEAuthCookie", "value": "PVE%3Aroot%40pam%3A5F000000%3A%3Aold", "url": server.address}
            | {"sameSite": "Strict", "secure": True}
        ]
    )
    page = shared_context.pages[0] if shared_context.pages else shared_context.new_page()
    browser_errors.listen(page)
    page.goto(server.address)
    expect(page.locator("#main h1")).to_be_visible()
    yield page
    if not page.is_closed():
        page.unroute_all(behavior="ignoreErrors")
        page.goto("about:blank")
        browser_errors.stop_listening(page)
    assert browser_errors.page_errors == []


def log_in(page: Page) -> Page:
    page.locator("#password").fill(fake_world.PASSWORD)
    page.keyboard.press("Enter")
    expect(page.locator("#main h1")).to_be_visible()
    return page


@pytest.fixture
def logged_in() -> Callable[[Page], Page]:
    return log_in
