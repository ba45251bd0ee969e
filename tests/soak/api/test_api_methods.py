"""Tests the API on real nodes with a common client, proxmoxer, including its GET methods one by one."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest
import requests
from generators.declarations import all_methods as methods
from lab_cluster import Cluster, GuestFactory, address
from proxmoxer import ProxmoxAPI
from proxmoxer.core import AuthenticationError, ResourceException

from kvorum.api.declaration import Method, NodeOnly

GETS = [m for m in methods() if m.verb == "GET" and not isinstance(m.permission, NodeOnly)]
QUERY = {"timeframe": "hour", "schedule": "*/15", "hostname": "198.18.10.2", "path": "storage.cfg"}
"""Values for parameters that must be given."""
STREAMS = ("/events", "websocket")
"""Parts of the paths of streaming methods. These methods are skipped, because they have their own tests."""
FAIL_BY_DESIGN = frozenset(
    {
        "/kvorum/cluster/adopt",
        "/kvorum/cluster/adoption-plan",
        "/kvorum/move-in/confirm",
        "/kvorum/cluster/ha/watchdog-test",
        "/kvorum/nodes/n2/ha/watchdogs",
    }
)
"""Paths that return an error by design when the cluster is healthy, or when HA is off."""
NEED_RUNNING_GUEST = ("/agent/", "/screenshot", "/preview")
"""Parts of the paths that need a running guest. test_guest_agent.py and test_consoles.py cover them."""
ELSEWHERE = ("/lxc/", "/aplinfo")
"""Parts of the paths that need a container or another server. The tests of containers cover them."""


@pytest.fixture
def connect(cluster: Cluster, clients_in_the_lab: None) -> Callable[[str], ProxmoxAPI]:
    """Returns a function that logs proxmoxer in to a node."""

    def log_in(node: str) -> ProxmoxAPI:
        host = address(cluster.lab, node, 0)
        return ProxmoxAPI(host, user="root@pam", password=cluster.lab.password, verify_ssl=False, timeout=30)

    return log_in


def fill(method: Method, values: dict[str, str]) -> str | None:
    """Fills in the method's path parameters. Returns ``None`` if ``values`` lacks one."""
    missing = [name for name in re.findall(r"\{(\w+)\}", method.path) if name not in values]
    return None if missing else re.sub(r"\{(\w+)\}", lambda match: values[match[1]], method.path)


def test_no_get_method_returns_a_server_error(
    cluster: Cluster, guest: GuestFactory, connect: Callable[[str], ProxmoxAPI]
) -> None:
    vmid = guest("n2", "--scsi0", "local:1")
    client = connect("n1")
    volumes = client.nodes("n2").storage("local").content.get(vmid=vmid)
    tasks = client.nodes("n2").tasks.get()
    values = {
        "node": "n2",
        "vmid": str(vmid),
        "storage": "local",
        "service": "systemd-journald",
        "iface": "vmbr0",
        "volume": volumes[0]["volid"],
        "userid": "root@pam",
        "realm": "pam",
        "roleid": "Administrator",
    } | ({"upid": tasks[0]["upid"]} if tasks else {})
    errors, request_count = [], 0
    for method in GETS:
        path = fill(method, values)
        if path is None or any(word in path for word in (*STREAMS, *NEED_RUNNING_GUEST, *ELSEWHERE)):
            continue
        fields = {field.alias or name: field for name, field in method.parameters.model_fields.items()}
        needed = [n for n, f in fields.items() if f.is_required() and f"{{{n}}}" not in method.path]
        if any(name not in QUERY for name in needed):
            continue
        request_count += 1
        try:
            client(path.lstrip("/")).get(**{name: QUERY[name] for name in needed})
        except ResourceException as error:
            if error.status_code >= 500 and path not in FAIL_BY_DESIGN:
                errors.append(f"{path}: {error}")
    assert not errors, "\n".join(errors)
    assert request_count > 90, "too many GET methods were skipped"


def test_a_nodes_services_journal_and_time_zone_can_be_read_and_managed(
    cluster: Cluster, connect: Callable[[str], ProxmoxAPI]
) -> None:
    node = connect("n1").nodes("n2")
    services = {row["service"]: row for row in node.services.get()}
    assert services["pvedaemon"]["state"] == "running" and services["pvedaemon"]["unit-state"] == "enabled"
    assert node.services("corosync").state.get()["active-state"] == "active"
    upid = node.services("systemd-journald").restart.post()
    cluster.until(
        "n1", f"pvesh get '/nodes/n2/tasks/{upid}/status' --output-format json | grep -q exitstatus"
    )
    assert node.tasks(upid).status.get()["exitstatus"] == "OK"
    lines = node.journal.get(lastentries=5)
    assert len(lines) == 7 and lines[0].startswith("s="), "cursor, five lines, cursor"
    assert node.journal.get(startcursor=lines[-1], lastentries=0) is not None
    rows = node.syslog.get(limit=3, service="pvedaemon")
    assert [row["n"] for row in rows] == list(range(1, len(rows) + 1)) and rows and "n2 " in rows[0]["t"]
    before = node.time.get()["timezone"]
    node.time.put(timezone="Asia/Kolkata")
    clock = node.time.get()
    assert (clock["timezone"], clock["localtime"] - clock["time"]) == ("Asia/Kolkata", 19800)
    assert cluster.run_ok("n2", "date", "+%z").strip() == "+0530"
    node.time.put(timezone=before)


def test_a_failed_login_is_in_the_journal_as_fail2ban_filters_expect(
    cluster: Cluster, clients_in_the_lab: None
) -> None:
    with pytest.raises(AuthenticationError):
        ProxmoxAPI(
            address(cluster.lab, "n2", 0), user="eve@pve", password="guess", verify_ssl=False, timeout=30
        )
    failed = r"pvedaemon\[.*authentication failure; rhost=\S+ user=eve@pve msg=."
    cluster.until("n2", f"journalctl -p warning -t pvedaemon -n 50 --no-pager | grep -qE '{failed}'")


def test_a_network_change_stays_pending_and_can_be_reverted(
    cluster: Cluster, connect: Callable[[str], ProxmoxAPI]
) -> None:
    node = connect("n3").nodes("n1")
    node.network.post(iface="vmbr9", type="bridge", cidr="192.0.2.1/24", autostart=1)
    assert "iface vmbr9 inet static" in cluster.run_ok("n1", "cat", "/etc/network/interfaces.new")
    assert "vmbr9" in {row["iface"] for row in node.network.get()}
    assert cluster.run("n1", "ip", "link", "show", "vmbr9").returncode != 0, "nothing is applied yet"
    with pytest.raises(ResourceException, match="is not an address with a prefix length"):
        node.network.post(iface="vmbr8", type="bridge", cidr="192.0.2.300/24")
    node.network.delete()
    assert "vmbr9" not in {row["iface"] for row in node.network.get()}


def test_metrics_are_scraped_and_history_begins(
    cluster: Cluster, connect: Callable[[str], ProxmoxAPI]
) -> None:
    client = connect("n2")
    cluster.until("n1", "grep -q '^pve-node-9.0/n2:' /etc/pve/.rrd")
    assert len(client.nodes("n2").rrddata.get(timeframe="hour", cf="AVERAGE")) == 70
    ticket = client.get_tokens()[0]
    host = address(cluster.lab, "n2", 0)
    url = f"https://{host}:8006/metrics"
    response = requests.get(url, cookies={"PVEAuthCookie": ticket}, verify=False, timeout=30)
    assert response.status_code == 200 and response.headers["Content-Type"].startswith("text/plain")
    assert "kvorum_quorate 1.0" in response.text and 'kvorum_node_uptime_seconds{node="n2"}' in response.text
    assert "kvorum_quorum_tolerated_failures 1.0" in response.text
    assert requests.get(url, verify=False, timeout=30).status_code == 401
    picture = (
        f"https://{address(cluster.lab, 'n1', 0)}:8006/api2/png/nodes/n2/rrd?ds=cpu,loadavg&timeframe=hour"
    )
    response = requests.get(picture, cookies={"PVEAuthCookie": ticket}, verify=False, timeout=30)
    assert response.status_code == 200 and response.headers["Content-Type"] == "image/png"
    assert response.content.startswith(b"\x89PNG") and response.content.endswith(b"IEND\xaeB`\x82")


def test_one_bulk_action_on_a_third_node_handles_guests_of_two_nodes(
    cluster: Cluster, guest: GuestFactory, connect: Callable[[str], ProxmoxAPI]
) -> None:
    on_n1, on_n2 = guest("n1", "--memory", "32"), guest("n2", "--memory", "32")
    client = connect("n3")

    def bulk(action: str, **options: object) -> str:
        upid = client(f"cluster/bulk-action/guest/{action}").post(vms=f"{on_n1},{on_n2}", **options)
        status_query = f"/nodes/n3/tasks/{upid}/status --output-format json"
        cluster.until("n3", f"pvesh get {status_query} | grep -q exitstatus")
        status: dict[str, str] = client.nodes("n3").tasks(upid).status.get()
        return status["exitstatus"]

    assert bulk("start") == "OK"
    assert [cluster.status("n1", on_n1), cluster.status("n2", on_n2)] == ["running", "running"]
    assert bulk("suspend") == "OK"
    assert client.nodes("n2").qemu(on_n2).status.current.get()["qmpstatus"] == "paused"
    assert bulk("start") == "OK"
    assert bulk("migrate", target="n1", online=1) == "OK"
    assert cluster.owner(on_n2) == ["n1"]
    assert bulk("shutdown", timeout=0) == "OK"
    assert [cluster.status("n1", on_n1), cluster.status("n1", on_n2)] == ["stopped", "stopped"]


def test_backups_on_another_node_are_pruned(cluster: Cluster, connect: Callable[[str], ProxmoxAPI]) -> None:
    for day in ("2026_05_01", "2026_05_02"):
        name = f"/var/lib/vz/dump/vzdump-qemu-9900-{day}-01_00_00.vma"
        cluster.run_ok("n2", "sh", "-c", f"mkdir -p /var/lib/vz/dump && echo x > {name}")
    storage = connect("n1").nodes("n2").storage("local")
    marks = storage.prunebackups.get(vmid=9900, **{"prune-backups": "keep-last=1"})
    assert [row["mark"] for row in marks] == ["keep", "remove"]
    upid = storage.prunebackups.delete(vmid=9900, **{"prune-backups": "keep-last=1"})
    cluster.until("n1", f"pvesh get /nodes/n2/tasks/{upid}/status --output-format json | grep -q '\"OK\"'")
    remaining = cluster.run_ok(
        "n2", "sh", "-c", "ls /var/lib/vz/dump | grep 9900; rm /var/lib/vz/dump/*9900*"
    )
    assert remaining.split() == ["vzdump-qemu-9900-2026_05_02-01_00_00.vma"]


def test_history_is_on_disk_when_the_daemon_has_ended(
    cluster: Cluster, connect: Callable[[str], ProxmoxAPI]
) -> None:
    cluster.until("n3", "test -s /run/kvorum/rrd/pve-node-9.0/n3")
    cluster.run_ok("n3", "systemctl", "restart", "pvedaemon")
    saved = cluster.run_ok("n3", "stat", "-c", "%s", "/var/lib/kvorum/rrd/pve-node-9.0/n3")
    assert int(saved) > 10_000
    cluster.settled()
    assert len(connect("n1").nodes("n3").rrddata.get(timeframe="day")) == 70
