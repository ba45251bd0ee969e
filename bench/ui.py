"""Measures the web page in Chromium, with 2,000 guests on 32 nodes: ``python bench/ui.py [ROUNDS]``.

The server is that of ``api.py``: the real daemons, which get new statistics of all guests every 2 s. The
baseline is ``BARE``, a page without any library that asks the same server and lists the same rows.

- ``login_kib``: the bytes that an empty browser receives until it shows the login. The baseline is their
  size without compression.
- ``first_view_ms``: from a reload until the overview and the tree are painted.
- ``click_ms``: from a click until the new view is painted, for a VM, a node and the table of all VMs.
- ``event_ms``: from the creation of a guest's configuration until the guest is painted in the tree.
- ``death_noticed_s``: from freezing the server, which closes no connection, until the page says so. The
  baseline asks every second, and waits as long for an answer as the page does.
- ``busy_percent``: the processor time of the page's main thread while it only follows the statistics.

Each ``cpu`` figure is the main thread's processor time, which hardly depends on the machine's load.
"""

from __future__ import annotations

import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import api
from figures import median, show
from playwright.sync_api import BrowserContext, Page, sync_playwright

sys.path.insert(0, str(Path(__file__).parents[1] / "tests" / "shared"))

import chromium

ROUNDS = 5
DEADLINE_MS = 120_000
BUSY_S = 6
GOALS = {"login_kib": 300, "first_view_ms": 1000, "click_ms": 200, "event_ms": 500, "death_noticed_s": 10}
BARE = """<!doctype html><h1></h1><ul></ul><script type="module">
const get = async (path, signal) => (await (await fetch("/api2/json" + path, { signal })).json()).data;
const [title, list] = document.querySelectorAll("h1, ul");
const put = ({ id, name, status, node, vmid }) => {
  const row = document.getElementById(id) ?? list.appendChild(document.createElement("li"));
  if (row.textContent !== `${id} ${name} ${status}`) row.textContent = `${id} ${name} ${status}`;
  row.id = id;
  row.onclick = async () => (title.textContent = (await get(`/nodes/${node}/qemu/${vmid}/config`)) && id);
};
(await get("/cluster/resources")).forEach(put);
new EventSource("/api2/events").addEventListener("resource", ({ data }) => put(JSON.parse(data)));
setInterval(() => get("/version", AbortSignal.timeout(3000)).catch(() => (title.textContent = "dead")), 1000);
</script>"""
PAINTED = """window.painted = (selector, text = "") => new Promise((resolve) => {
  const look = () => {
    if (!document.querySelector(selector)?.textContent.includes(text)) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => resolve(Date.now())));
  };
  const observer = new MutationObserver(look);
  observer.observe(document, { subtree: true, childList: true, characterData: true });
  look();
});"""
"""Defines a function that returns the time at which an element with some text is on the screen."""
CLICK = """async ([target, selector, text]) => {
  const begin = Date.now();
  document.querySelector(target).click();
  return (await painted(selector, text)) - begin;
}"""


@dataclass(frozen=True)
class Subject:
    """Says where a measured page is, and how to find its parts."""

    path: str
    first_view: str
    guest_row: str
    """A selector, in which ``{}`` stands for the VM id."""
    death: tuple[str, str]
    clicks: Callable[[int], dict[str, tuple[str, str, str]]]
    """Returns, for a VM id, the element of each click, and the element and text that must appear."""


OURS = Subject(
    "/",
    "#main [aria-label=Nodes] tbody tr",
    "[id='tree-guest/{}']",
    (".kv-banners", "does not answer"),
    lambda vmid: {
        "vm": (f"[id='tree-guest/{vmid}'] a", "#main [aria-label=Configuration]", "2 GiB"),
        "node": ("[id='tree-node/n02'] a", "#main h1", "n02"),
        "all_vms": (".kv-sections a:nth-child(2)", "#main tbody", "guest"),
    },
)
BASELINE = Subject(
    "/bare",
    "li",
    "[id='qemu/{}']",
    ("h1", "dead"),
    lambda vmid: {"vm": (f"[id='qemu/{vmid}']", "h1", str(vmid))},
)


class Meter:
    """Measures one page, and collects its figures by name."""

    def __init__(self, subject: Subject, page: Page, server: subprocess.Popen[str]) -> None:
        self._subject, self._page, self._server = subject, page, server
        self._devtools = page.context.new_cdp_session(page)
        self._devtools.send("Performance.enable", {"timeDomain": "threadTicks"})
        self.figures: dict[str, list[float]] = {}

    def run_round(self, url: str, number: int) -> None:
        """Takes each measurement once. Leaves the page blank, so that it does not disturb the other one."""
        page, subject = self._page, self._subject
        page.goto(url + subject.path, wait_until="commit")
        self._add("first_view_ms", page.evaluate("async () => (await firstView) - performance.timeOrigin"))
        self._add("first_view_cpu_ms", self._cpu_ms())
        page.wait_for_timeout(2000)  # the page fetches its other views
        begin = self._cpu_ms()
        page.wait_for_timeout(BUSY_S * 1000)
        self._add("busy_percent", (self._cpu_ms() - begin) / BUSY_S / 10)
        self._event()
        for name, click in subject.clicks(101 + number * api.NODES).items():  # a guest of n02
            begin = self._cpu_ms()
            self._add(f"click_ms.{name}", page.evaluate(CLICK, click))
            self._add(f"click_cpu_ms.{name}", self._cpu_ms() - begin)
            page.wait_for_timeout(500)
        self._death()
        page.goto("about:blank")

    def _event(self) -> None:
        assert self._server.stdin and self._server.stdout
        vmid = int(time.monotonic() * 10) % 10**6 + 10**6
        self._page.evaluate("row => void (window.shown = painted(row))", self._subject.guest_row.format(vmid))
        print(f"create {vmid}", file=self._server.stdin, flush=True)
        created_ms = float(self._server.stdout.readline()) * 1000
        self._add("event_ms", self._page.evaluate("shown") - created_ms)

    def _death(self) -> None:
        self._server.send_signal(signal.SIGSTOP)
        frozen = time.time()
        noticed_ms = self._page.evaluate("what => painted(...what)", self._subject.death)
        self._server.send_signal(signal.SIGCONT)
        self._add("death_noticed_s", noticed_ms / 1000 - frozen)

    def _cpu_ms(self) -> float:
        """Returns the main thread's processor time since the page was loaded."""
        metrics = self._devtools.send("Performance.getMetrics")["metrics"]
        return float(next(metric["value"] for metric in metrics if metric["name"] == "TaskDuration")) * 1000

    def _add(self, name: str, value: float) -> None:
        self.figures.setdefault(name, []).append(value)


def log_in(context: BrowserContext, url: str) -> tuple[float, float]:
    """Logs in. Returns the size of the login page in KiB, as transferred and without compression."""
    page = context.new_page()
    page.goto(url, wait_until="networkidle")
    entries = page.evaluate(
        "performance.getEntries().filter(e => e.transferSize).map(e => [e.transferSize, e.decodedBodySize])"
    )
    page.locator("#password").fill(api.PASSWORD)
    page.keyboard.press("Enter")
    page.locator(OURS.first_view).first.wait_for()
    page.close()
    sent, plain = (round(sum(sizes) / 1024, 1) for sizes in zip(*entries, strict=True))
    return sent, plain


def open_meter(context: BrowserContext, subject: Subject, server: subprocess.Popen[str]) -> Meter:
    page = context.new_page()
    page.add_init_script(f"{PAINTED} window.firstView = painted({subject.first_view!r});")
    if subject is BASELINE:
        page.route("**/bare", lambda route: route.fulfill(body=BARE, content_type="text/html"))
    return Meter(subject, page, server)


def main(rounds: int) -> None:
    """Run the measurements, and print the figures as one JSON object."""
    port = api.free_port()
    url = f"https://127.0.0.1:{port}"
    with tempfile.TemporaryDirectory() as root, sync_playwright() as playwright:
        server = api.start("--ours", str(port), root)
        try:
            browser = chromium.start(playwright, "--ignore-certificate-errors")
            context = browser.new_context(locale="en-US", viewport={"width": 1440, "height": 900})
            context.set_default_timeout(DEADLINE_MS)
            sent, plain = log_in(context, url)
            meters = [open_meter(context, subject, server) for subject in (OURS, BASELINE)]
            for number in range(rounds):  # alternate, so that both see the same machine load
                for meter in meters:
                    meter.run_round(url, number)
            browser.close()
        finally:
            server.kill()
            server.wait()
    ours, baseline = ({name: median(values) for name, values in meter.figures.items()} for meter in meters)
    ours, baseline = {"login_kib": sent, **ours}, {"login_kib": plain, **baseline}
    show("ui", rounds=rounds, nodes=api.NODES, guests=api.GUESTS, ours=ours, baseline=baseline, goals=GOALS)


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS)
