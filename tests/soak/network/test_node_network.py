"""Tests network changes through the API, and the automatic rollback of a change that cuts the node off.

Uses its own lab: n1 and n2, with Debian's ifupdown2 on n1. The tests depend on their order.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import re
import ssl
import time
import urllib.parse
from collections.abc import Callable
from typing import Any

import pytest
from lab_browser import save_screenshots, signed_in
from lab_cluster import Cluster, _links, address, join
from playwright.sync_api import expect

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(300)
INTERFACES = """\
# Anna made this.
auto lo
iface lo inet loopback

auto eth0
iface eth0 inet static
\taddress 198.18.10.1/24

auto eth1
iface eth1 inet static
\taddress 198.18.11.1/24

iface eth2 inet manual

auto vmbr0
iface vmbr0 inet static
\taddress 198.18.12.1/24
\tbridge-ports eth2
\tbridge-stp off
\tbridge-fd 0
# the guests' bridge
"""
FILE = "/etc/network/interfaces"
BRIDGE = "198.18.12.1"
"""The address at which the test client reaches n1. It belongs to vmbr0 and is not a cluster link."""
REVERT_S = 10
APPLY_MS = 90_000
DONE = ("OK", "WARNINGS: 1")
"""The task statuses that count as success.

In a container, ifupdown2 exits with 1 because some features are missing. This gives a warning, although all
interfaces work.
"""


class Client:
    """An API client that is logged in as root at one address of n1."""

    def __init__(self, cluster: Cluster, at: str = BRIDGE) -> None:
        self._cluster, self._at, self._headers = cluster, at, dict[str, str]()
        authority = cluster.run_ok("n1", "cat", "/etc/pve/pve-root-ca.pem")
        self._tls = ssl.create_default_context(cadata=authority)
        credentials = {"username": "root@pam", "password": cluster.lab.password}
        data = self.send("POST", "/access/ticket", credentials)
        cookie = f"PVEAuthCookie={urllib.parse.quote(data['ticket'], safe='')}"
        self._headers = {"Cookie": cookie, "CSRFPreventionToken": data["CSRFPreventionToken"]}

    def send(self, verb: str, path: str, body: dict[str, str] | None = None, timeout_s: float = 20.0) -> Any:
        """Returns the answer's data. Raises ``OSError`` if n1 is unreachable."""
        with self._cluster.lab.socket() as sock:
            sock.settimeout(timeout_s)
            sock.connect((self._at, 8006))
            connection = http.client.HTTPSConnection("n1", 8006)
            tls_sock = connection.sock = self._tls.wrap_socket(sock, server_hostname="n1")
        with tls_sock, contextlib.closing(connection):
            kind = {"Content-Type": "application/x-www-form-urlencoded"} if body else {}
            form = urllib.parse.urlencode(body) if body else None
            connection.request(verb, f"/api2/json{path}", form, {**kind, **self._headers})
            response = connection.getresponse()
            text = response.read().decode()
            assert response.status == 200, (response.status, response.reason, text)
            return json.loads(text)["data"]

    def apply(self) -> tuple[str, int]:
        """Applies the pending changes and polls the task, as common clients do.

        Returns the task's exit status and the number of polls that did not reach n1.
        """
        upid = self.send("PUT", "/nodes/n1/network", {"revert-after": str(REVERT_S)})
        failed_polls, deadline = 0, time.monotonic() + 60
        while time.monotonic() < deadline:
            try:
                task = self.send("GET", f"/nodes/n1/tasks/{upid}/status", timeout_s=1.0)
            except OSError:
                failed_polls += 1
                continue
            if task["status"] == "stopped":
                return task["exitstatus"], failed_polls
        raise AssertionError("the task did not end, or n1 was not reachable again")


def configured(cluster: Cluster) -> str:
    return cluster.run_ok("n1", "cat", FILE)


def addresses(cluster: Cluster, interface: str) -> list[str]:
    interfaces = json.loads(cluster.run_ok("n1", "ip", "-json", "-4", "address", "show", interface))
    return [f"{a['local']}/{a['prefixlen']}" for a in interfaces[0]["addr_info"]]


@pytest.fixture(scope="module")
def pair(make_module_lab: Callable[[Plan], Lab]) -> Cluster:
    cluster = Cluster(make_module_lab(Plan(2)))
    cluster.run_ok("n1", "sh", "-c", f"mkdir -p /etc/network && cat >{FILE}", input=INTERFACES)
    cluster.run_ok("n1", "apt-get", "update")
    cluster.run_ok("n1", "apt-get", "install", "--yes", "-o", "Dpkg::Options::=--force-confold", "ifupdown2")
    cluster.run_ok("n1", "systemctl", "start", "networking")  # as at boot
    return cluster


def test_a_bridge_is_created_and_removed_through_the_api(pair: Cluster) -> None:
    client = Client(pair)
    new = {"iface": "vmbr9", "type": "bridge", "cidr": "198.18.99.1/24", "autostart": "1"}
    client.send("POST", "/nodes/n1/network", new)
    assert configured(pair) == INTERFACES, "the change is still pending"
    assert client.apply()[0] in DONE
    assert addresses(pair, "vmbr9") == ["198.18.99.1/24"]
    assert configured(pair).startswith(INTERFACES) and "iface vmbr9 inet static" in configured(pair)
    assert pair.run("n1", "test", "-e", f"{FILE}.new").returncode != 0
    client.send("DELETE", "/nodes/n1/network/vmbr9")
    assert client.apply()[0] in DONE
    assert pair.run("n1", "test", "-e", "/sys/class/net/vmbr9").returncode != 0
    assert configured(pair) == INTERFACES


def test_the_page_creates_a_bridge_and_reverts_its_pending_removal(pair: Cluster) -> None:
    with signed_in(pair.lab, "n1") as page:
        page.goto(re.sub(r"#.*", "", page.url) + "#/node/n1/network")
        main, dialog = page.locator("#main"), page.get_by_role("dialog")
        page.get_by_role("button", name="Create", exact=True).click()
        page.get_by_role("menuitem", name="Bridge").click()
        expect(page.locator("#iface")).to_have_value("vmbr1")
        page.locator("#cidr").fill("198.18.98.1/24")
        save_screenshots(page, "network-create")
        dialog.get_by_role("button", name="Create").click()
        expect(main.get_by_role("row", name=re.compile("^vmbr1 "))).to_contain_text("198.18.98.1/24")
        expect(page.locator(".kv-diff")).to_contain_text("+iface vmbr1 inet static")
        assert configured(pair) == INTERFACES, "the change is still pending"
        save_screenshots(page, "network-waits")
        page.get_by_role("button", name="Apply configuration").click()
        dialog.get_by_role("button", name="Apply configuration").click()
        expect(page.get_by_text("The new configuration is active.")).to_be_visible(timeout=APPLY_MS)
        save_screenshots(page, "network-applied")
        dialog.get_by_role("contentinfo").get_by_role("button", name="Close").click()
        expect(page.locator(".kv-diff")).to_have_count(0)
        followed = page.locator(".kv-tasks tr[aria-selected=true] .kv-result")
        expect(followed).to_have_text(re.compile("OK|WARNINGS: 1"))
        assert addresses(pair, "vmbr1") == ["198.18.98.1/24"]

        page.get_by_role("button", name="Actions for vmbr1").click()
        page.get_by_role("menuitem", name="Remove").click()
        dialog.get_by_role("button", name="Remove").click()
        expect(page.locator(".kv-diff")).to_contain_text("-iface vmbr1 inet static")
        page.get_by_role("button", name="Revert").click()
        expect(page.locator(".kv-diff")).to_have_count(0)
        expect(main.get_by_role("row", name=re.compile("^vmbr1 "))).to_be_visible()
    assert "iface vmbr1 inet static" in configured(pair)
    assert pair.run("n1", "test", "-e", f"{FILE}.new").returncode != 0
    pair.run_ok("n1", "sh", "-c", f"cat >{FILE} && ip link delete vmbr1", input=INTERFACES)


def test_an_address_that_cuts_the_client_off_is_rolled_back(pair: Cluster) -> None:
    client = Client(pair)
    client.send("PUT", "/nodes/n1/network/vmbr0", {"type": "bridge", "cidr": "198.18.77.1/24"})
    end, failed_polls = client.apply()
    assert failed_polls, "the node had the wrong address for a while"
    assert "no request from the client that made the change; the old configuration was restored" in end
    assert (addresses(pair, "vmbr0"), configured(pair)) == ([f"{BRIDGE}/24"], INTERFACES)
    assert "198.18.77.1/24" in pair.run_ok("n1", "cat", f"{FILE}.new"), "the change is still pending"
    client.send("DELETE", "/nodes/n1/network")


def test_a_change_that_cuts_the_cluster_links_is_rolled_back(pair: Cluster) -> None:
    pair.run_ok("n1", "pvecm", "create", "walk", *_links(pair.lab, "n1"))
    join(pair, "n2", address(pair.lab, "n1", 0))
    pair.settled(("n1", "n2"))
    for link in (0, 1):
        wrong = ("--type", "eth", "--cidr", f"198.18.7{link}.1/24")
        pair.run_ok("n1", "pvesh", "set", f"/nodes/n1/network/eth{link}", *wrong)
    output = pair.fails("n1", "pvesh", "set", "/nodes/n1/network", "--revert-after", str(REVERT_S))
    assert "no answer from n2, no quorum; the old configuration was restored" in output
    assert (addresses(pair, "eth0"), configured(pair)) == (["198.18.10.1/24"], INTERFACES)
    pair.settled(("n1", "n2"))


@pytest.mark.parametrize(
    "end",
    [
        "the daemon is killed",
        "power is cut",
    ],
)
def test_an_interrupted_unconfirmed_change_is_undone_at_the_next_start(pair: Cluster, end: str) -> None:
    pair.run_ok(
        "n1", "pvesh", "set", "/nodes/n1/network/vmbr0", "--type", "bridge", "--cidr", "198.18.77.1/24"
    )
    with pair.following("n1", "pvesh", "set", "/nodes/n1/network"):
        pair.until("n1", "ip -4 address show vmbr0 | grep -q 198.18.77.1")
        assert "198.18.77.1/24" in configured(pair)
        if end == "power is cut":
            pair.lab.cut("n1")
        else:
            pair.run_ok("n1", "systemctl", "kill", "--signal", "KILL", "pvedaemon")
    if end == "power is cut":
        pair.lab.power("n1")
    pair.until("n1", f"ip -4 address show vmbr0 | grep -q {BRIDGE}/24")
    pair.until("n1", f"! test -e {FILE}.before")
    pair.settled(("n1", "n2"))
    assert (addresses(pair, "vmbr0"), configured(pair)) == ([f"{BRIDGE}/24"], INTERFACES)
    pair.run_ok("n1", "pvesh", "delete", "/nodes/n1/network")
    pair.until("n1", "pvesh set /nodes/n1/network", 90)  # refused while the rollback checks the connections


def test_a_guest_with_a_tag_does_not_start_on_a_kernel_without_vlans(pair: Cluster) -> None:
    if (
        pair.run(
            "n2", "ip", "link", "add", "link", "eth2", "name", "probe.5", "type", "vlan", "id", "5"
        ).returncode
        == 0
    ):
        pair.run_ok("n2", "ip", "link", "delete", "probe.5")
        pytest.skip("this kernel has VLANs")
    pair.create("n2", 8700, "--net0", "virtio,bridge=vmbr0,tag=5")
    assert (
        "net0: can't create the bridge 'vmbr0v5' of the VLAN: this node's kernel does not support VLANs"
    ) in pair.fails("n2", "qm", "start", "8700")
    assert pair.traces("n2", 8700) == [] and pair.run("n2", "test", "-e", "/sys/class/net/vmbr0v5").returncode
    pair.run_ok("n2", "qm", "destroy", "8700")


def test_queues_and_rate_also_apply_to_a_hot_plugged_card(pair: Cluster) -> None:
    pair.create("n2", 8701, "--net0", "virtio,bridge=vmbr0,queues=2,rate=1.5")
    pair.run_ok("n2", "qm", "start", "8701")
    pair.run_ok("n2", "qm", "set", "8701", "--net1", "virtio,bridge=vmbr0,queues=4,rate=2,link_down=1")
    for number, bits in ((0, "12Mbit"), (1, "16Mbit")):
        assert f"rate {bits}" in pair.run_ok("n2", "tc", "qdisc", "show", "dev", f"tap8701i{number}")
    pid = pair.pid("n2", 8701)
    taps = pair.run_ok("n2", "sh", "-c", f"ls -l /proc/{pid}/fd | grep -c /dev/net/tun")
    assert int(taps) == 2 + 4, "a descriptor for each queue"
    pair.run_ok("n2", "qm", "stop", "8701")
    pair.run_ok("n2", "qm", "destroy", "8701")
