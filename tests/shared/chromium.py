"""Starts the browser for the page's tests.

Prefers Chromium's headless shell, which needs less processor time. Falls back to the full Chromium.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from playwright.sync_api import Browser, Playwright, expect

BROWSERS = (Path("/usr/bin/chromium-headless-shell"), Path("/usr/bin/chromium"))
"""The browsers to look for. The first one that is installed is used."""
DEADLINE_MS = 30_000
"""How long a page may take to show what a test expects."""
_ARGUMENTS = (
    "--no-sandbox",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--font-render-hinting=none",  # like the full Chromium; otherwise the shell rounds letter widths
)


def start(
    playwright: Playwright, *arguments: str, env: dict[str, str | float | bool] | None = None
) -> Browser:
    """Starts a browser with the additional ``arguments``. Skips the test if none is installed."""
    browser = next((path for path in BROWSERS if path.exists()), None)
    if browser is None:
        pytest.skip("Chromium is missing: apt install chromium-headless-shell")
    expect.set_options(timeout=DEADLINE_MS)
    return playwright.chromium.launch(executable_path=browser, args=[*_ARGUMENTS, *arguments], env=env)
