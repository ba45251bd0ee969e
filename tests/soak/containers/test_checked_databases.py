"""Follows Debian's PostgreSQL in a container and in an application through everyday events and a real fault.

The tests share one cluster, and run in their order. They wait for the product's own minutes.
"""

from __future__ import annotations

import http.server
import json
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from lab_cluster import NODES, Cluster, form
from lab_containers import offered
from lab_tools import applications

from kvorum.devtools.lab import templates
from kvorum.devtools.lab.plan import LAB_HOST, Plan
from kvorum.notifications import heartbeat

pytestmark = pytest.mark.timeout(2400)
CONTAINER, APPLICATION = GUESTS = ("200", "201")
DATA = {CONTAINER: "/var/lib/postgresql/17/main", APPLICATION: applications.DATA}
NOTIFICATIONS = "/cluster/notifications"


class Site(Cluster):
    """A cluster, and what has reached the test's server."""

    url = ""
    messages: list[dict[str, Any]]
    beats: list[float]

    def rows(self) -> dict[str, dict[str, Any]]:
        return {str(row["vmid"]): row for row in self.get("n1", "/cluster/resources") if "vmid" in row}

    def all_are(self, state: str) -> bool:
        return {self.rows()[vmid].get("kvorum-check-state") for vmid in GUESTS} == {state}

    def pct(self, command: str, vmid: str, *words: str) -> str:
        return self.run_ok(self.rows()[vmid]["node"], "pct", *command.split(), vmid, *words, timeout_s=900)

    def problems(self, vmid: str) -> list[str]:
        """Returns the codes of a guest's errors."""
        rows = self.get("n1", "/cluster/problems")
        return [row["code"] for row in rows if row["severity"] == "error" and row["object"].get("id") == vmid]

    def told(self, text: str) -> list[str]:
        return [each["message"] for each in self.messages if text in each["message"]]

    def back_up(self, vmid: str) -> str:
        self.run_ok(self.rows()[vmid]["node"], "vzdump", vmid, "--storage", "backups", timeout_s=900)
        rows = self.get("n1", "/nodes/n1/storage/backups/content")
        return max(row["volid"] for row in rows if str(row["vmid"]) == vmid)

    def test_backup(self, volume: str) -> str:
        done = self.run("n1", "pvesm", "test-backup", volume, timeout_s=1200)
        return done.stdout + done.stderr


def wait_until(condition: Callable[[], object], timeout_s: float = 600) -> None:
    ends_at = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < ends_at, "the condition did not come true"
        time.sleep(3)


def server_for(site: Site) -> http.server.HTTPServer:
    """Returns a server in the lab's network that notes heartbeats and a webhook's messages."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            site.beats.append(time.monotonic())
            self.send_response(204)
            self.end_headers()

        def do_POST(self) -> None:
            site.messages.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *arguments: object) -> None:
            pass

    server = http.server.ThreadingHTTPServer(("", 0), Handler, bind_and_activate=False)
    server.socket.close()
    server.socket = site.lab.socket()
    server.socket.bind((f"198.18.10.{LAB_HOST}", 0))
    server.socket.listen()
    site.url = "http://{}:{}".format(*server.socket.getsockname())
    return server


def create_databases(site: Site) -> None:
    def card(vmid: str) -> tuple[str, str]:
        return "--net0", f"name=eth0,bridge=vmbr0,ip=198.18.12.{int(vmid) - 90}/24"

    site.run_ok("n1", "mkdir", "-p", "/var/lib/vz/template/cache")
    system = offered(site, templates.debian(print, "postgresql"))
    root = ("--rootfs", "local:1", "--features", "nesting=1", "--start", "1")
    site.run_ok("n1", "pct", "create", CONTAINER, system, *root, *card(CONTAINER), timeout_s=900)
    image = offered(site, applications.images() / "postgres_1.tar")
    volumes = ("--storage", "local", "--disk", "0.3", "--volume", f"0.3:{applications.DATA}")
    own = ("--vmid", APPLICATION, "--env", "POSTGRES_PASSWORD=secret", *card(APPLICATION))
    site.run_ok("n1", "pct", "launch", image, *volumes, *own, timeout_s=900)
    site.until("n1", f"pct exec {CONTAINER} -- pg_isready", 300)
    site.pct("check set", CONTAINER, "--command", "pg_isready")
    wait_until(lambda: site.all_are("passing"))


@pytest.fixture(scope="module")
def site(make_module_lab) -> Iterator[Site]:
    site = Site(form(make_module_lab(Plan(3))).lab)
    site.messages, site.beats = [], []
    with server_for(site) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        hook = ("--name", "phone", "--method", "post", "--url", f"{site.url}/hook")
        site.run_ok("n1", "pvesh", "create", f"{NOTIFICATIONS}/endpoints/webhook", *hook)
        site.run_ok("n1", "pvesh", "create", f"/kvorum{NOTIFICATIONS}/targets/phone/problems")
        place = ("--path", "/mnt/shared/backups", "--shared", "1", "--content", "backup")
        site.run_ok("n1", "pvesm", "add", "dir", "backups", *place)
        create_databases(site)
        yield site
        server.shutdown()


def test_a_backup_a_reboot_a_migration_and_a_failover_cause_no_alarm(site: Site) -> None:
    assert "pg_isready" in site.pct("check status", APPLICATION), "it has its image's health check"
    for node in NODES:
        site.run_ok(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    for vmid in GUESTS:
        assert "the service passed its check" in site.test_backup(site.back_up(vmid))
        site.pct("reboot", vmid)
        site.pct("migrate", vmid, "n2", "--restart", "1")
        site.run_ok("n2", "pvesr", "create-local-job", f"{vmid}-0", "n1")
        site.until("n2", f"pvesr run {vmid}-0", 300)
        site.run_ok("n1", "ha-manager", "add", vmid)
        site.until("n1", f"ha-manager outlook | grep -q '{vmid}.* n1'", 120)
        site.until("n1", f"ha-manager status | grep -q 'ct:{vmid} (n2, started)'", 120)
    wait_until(lambda: site.all_are("passing"))
    site.lab.cut("n2")
    wait_until(lambda: "".join(site.told("from its replica")).count("runs on node 'n1'") == len(GUESTS))
    print(told := "".join(site.told("from its replica")))
    assert told.count("Its service answered again at") == len(GUESTS)
    site.lab.power("n2")
    site.settled(timeout_s=300)
    assert site.all_are("passing") and site.told("its check") == []


def test_a_broken_database_is_one_problem_and_one_message_and_fails_its_restore_test(site: Site) -> None:
    wait_until(lambda: not any(map(site.problems, GUESTS)))
    # The container's server is down. The application's hangs, because its end would be a crash.
    site.pct("exec", CONTAINER, "--", "systemctl", "stop", "postgresql@17-main")
    pid = site.get("n1", f"/nodes/n1/lxc/{APPLICATION}/status/current")["pid"]
    site.run_ok("n1", "sh", "-c", f"kill -STOP {pid} $(cat /proc/{pid}/task/{pid}/children)")
    for vmid in GUESTS:
        site.pct("exec", vmid, "--", "sh", "-c", f": >{DATA[vmid]}/global/pg_control")
    # A failed restore test is a problem of its own, so the tests come last.
    volumes = [site.back_up(vmid) for vmid in GUESTS]
    wait_until(lambda: all(site.told(f"CT {vmid} has failed its check") for vmid in GUESTS), 900)
    assert [site.problems(vmid) for vmid in GUESTS] == [["service-failed"]] * 2
    assert site.get("n1", f"/nodes/n1/lxc/{APPLICATION}/status/current")["pid"] == pid
    print(logs := [site.test_backup(volume) for volume in volumes])
    assert "its service failed its check" in logs[0] and "stopped by itself" in logs[1]
    assert [len(site.told(f"CT {vmid} has failed its check")) for vmid in GUESTS] == [1, 1]


def test_the_heartbeats_stop_when_all_nodes_lose_power(site: Site) -> None:
    site.run_ok("n1", "pvesh", "create", f"/kvorum{NOTIFICATIONS}/heartbeat", "--url", f"{site.url}/ping")
    tried = len(site.beats)

    def has_beaten() -> bool:
        for group in {
            row["group"] for row in site.get("n1", "/cluster/problems") if row["severity"] == "error"
        }:
            site.run("n1", "pvesh", "set", "/kvorum/cluster/problems/acknowledgement", "--problem", group)
        return len(site.beats) >= tried + 2

    wait_until(has_beaten)
    for node in NODES:
        site.lab.cut(node)
    cut_at = time.monotonic()
    time.sleep(2 * heartbeat.INTERVAL_S + 5)
    assert max(site.beats) < cut_at + 1
