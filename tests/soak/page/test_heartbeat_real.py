"""Sets the heartbeat up on the page, against real daemons."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest
import served_cluster
from page_steps import press
from playwright.sync_api import Browser, expect

pytestmark = pytest.mark.timeout(400)


class Monitor(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.path == "/ping/right" else 404)
        self.end_headers()


@pytest.fixture
def monitor() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), Monitor) as server:
        Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_a_wrong_url_is_refused_and_the_right_one_is_called(browser: Browser, monitor: str) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        served_cluster.running(Path(folder)) as cluster,
        contextlib.closing(browser.new_page(locale="en-US", reduced_motion="reduce")) as page,
    ):
        cookie = {"name": "PVEAuthCookie", "value": served_cluster.TICKET, "url": cluster.url}
        page.context.add_cookies([cookie])
        page.set_default_timeout(60_000)
        page.goto(f"{cluster.url}#/datacenter/notifications")
        page.get_by_role("button", name="Set URL").click()
        page.get_by_role("dialog").get_by_label("URL").fill(f"{monitor}/ping/wrong")
        press(page, "Test and save")
        expect(page.get_by_role("dialog")).to_contain_text("404", timeout=60_000)
        page.get_by_role("dialog").get_by_label("URL").fill(f"{monitor}/ping/right")
        press(page, "Test and save")
        expect(page.get_by_text("The last call of 127.0.0.1 was at")).to_be_visible(timeout=60_000)
        page.get_by_role("button", name="Remove the heartbeat").click()
        press(page, "Remove")
        expect(page.get_by_text("No heartbeat is set up.")).to_be_visible(timeout=60_000)
