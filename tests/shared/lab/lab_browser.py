"""Opens the pages of the lab's nodes in a real browser."""

from __future__ import annotations

import contextlib
import os
import select
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import chromium
from chromium import DEADLINE_MS
from lab_cluster import address
from page_steps import open_every_task_log
from playwright.sync_api import Error, Page, expect, sync_playwright

from kvorum.devtools.lab import Lab

PORT = 8006


class Relay:
    """Forwards a local port to port 8006 of a node, because the host can't reach the lab's network."""

    def __init__(self, lab: Lab, node: str) -> None:
        self._lab, self._target = lab, (address(lab, node, 0), PORT)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._thread = threading.Thread(target=self._accept, daemon=True)
        self._thread.start()
        self.url = f"https://127.0.0.1:{self._listener.getsockname()[1]}"

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join(10)

    def _accept(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            threading.Thread(target=self._forward, args=(client,), daemon=True).start()

    def _forward(self, client: socket.socket) -> None:
        with client, self._lab.socket() as upstream, contextlib.suppress(OSError):
            upstream.settimeout(20)
            upstream.connect(self._target)
            pair = {client: upstream, upstream: client}
            while True:
                for ready in select.select(list(pair), [], [])[0]:
                    data = ready.recv(65536)
                    if not data:
                        return
                    pair[ready].sendall(data)


@contextlib.contextmanager
def browsing(lab: Lab) -> Iterator[Callable[[str], Page]]:
    """Yields a function that opens a node's page as root, each time with a login of its own.

    Fails at the end if there was a script error or a CSP violation.
    """
    page_errors: list[str] = []
    with contextlib.ExitStack() as relays, sync_playwright() as playwright:
        browser = chromium.start(playwright)

        def open_page(node: str) -> Page:
            relay = relays.enter_context(contextlib.closing(Relay(lab, node)))
            context = browser.new_context(ignore_https_errors=True, locale="en-US")
            context.set_default_timeout(DEADLINE_MS)
            open_every_task_log(context)
            page = context.new_page()
            page.on("pageerror", lambda error: page_errors.append(str(error)))
            page.on(
                "console",
                lambda message: "Content Security" in message.text and page_errors.append(message.text),
            )
            page.goto(relay.url)
            page.locator("#password").fill(lab.password)
            page.keyboard.press("Enter")
            expect(page.locator("#main h1")).to_be_visible()
            return page

        try:
            yield open_page
        except Exception:
            for number, page in enumerate(page for context in browser.contexts for page in context.pages):
                with contextlib.suppress(Error):
                    print(f"{page.url} shows:", page.locator("body").inner_text(), sep="\n")
                    save_screenshots(page, f"failed-{number}")
            raise
        browser.close()
    assert page_errors == []


@contextlib.contextmanager
def signed_in(lab: Lab, node: str) -> Iterator[Page]:
    """Opens one node's page, like ``browsing``."""
    with browsing(lab) as open_page:
        yield open_page(node)


def save_screenshots(page: Page, name: str) -> None:
    """Saves light, dark and phone screenshots for review if KVORUM_SHOTS names a folder."""
    if not (folder := os.environ.get("KVORUM_SHOTS")):
        return
    size = page.viewport_size or {"width": 1280, "height": 720}
    dark = "on => document.documentElement.classList.toggle('pf-v6-theme-dark', on)"
    for kind in ("light", "dark", "phone"):
        page.set_viewport_size({"width": 390, "height": 800} if kind == "phone" else size)  # type: ignore[arg-type]
        page.evaluate(dark, kind == "dark")
        page.screenshot(path=f"{folder}/{name}-{kind}.png", animations="disabled")
    page.set_viewport_size(size)


def trust_environment(home: Path, authorities: dict[str, str]) -> dict[str, str | float | bool]:
    """Returns the environment that makes Chromium trust these CAs.

    ``authorities`` maps names to PEM certificates. ``home`` becomes Chromium's home directory.
    """
    store = home / ".pki" / "nssdb"
    store.mkdir(parents=True)
    _certutil(store, "-N", "--empty-password")
    for name, pem in authorities.items():
        file = home / f"{name}.pem"
        file.write_text(pem)
        _certutil(store, "-A", "-n", name, "-t", "C,,", "-i", str(file))
    return {"HOME": str(home)}


def _certutil(store: Path, *argv: str) -> None:
    subprocess.run(["certutil", "-d", f"sql:{store}", *argv], check=True, timeout=60, capture_output=True)
