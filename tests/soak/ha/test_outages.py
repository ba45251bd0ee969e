"""Tests that nodes without a majority pause their HA guests, with three nodes and with two and a QDevice.

n1 runs a busy VM with a synchronous replica, a container with a replica, and a VM outside HA. n2 runs a VM
with a replica. KVORUM_OUTAGE_S sets how long the switch is off. For that outage, n1 also runs PostgreSQL.
"""

from __future__ import annotations

import itertools
import json
import os
import socket
import struct
import time
from collections.abc import Iterator

import lab_sync
import pytest
from lab_cluster import Cluster
from lab_containers import GATEWAY, Container, offered
from lab_fixtures import lab_factory
from lab_power import DAEMONS, SLOW_S, has_rebooted, powered, resets, run_until_off
from lab_tools import applications
from lab_tools.quorum_device import add_quorum_device

from kvorum.devtools.lab import templates
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1800)
OUTAGE_S = int(os.environ.get("KVORUM_OUTAGE_S", "300"))
BUSY, OUTSIDE, SECOND, CONTAINER = 890, 891, 892, 8701
HOMES = {BUSY: "n1", CONTAINER: "n1", SECOND: "n2"}
"""The node of each HA guest."""
CGROUPS = (f"qemu.slice/{BUSY}.scope", f"lxc.slice/pve-container-{CONTAINER}.service")
PASSWORD = "only-for-this-test"
ARE_FROZEN = " && ".join(f"grep -q 'frozen 1' /sys/fs/cgroup/{each}/cgroup.events" for each in CGROUPS)


class Home:
    """A cluster behind one switch."""

    def __init__(self, cluster: Cluster, nodes: tuple[str, ...]) -> None:
        self.cluster, self.lab, self.nodes = cluster, cluster.lab, nodes
        self.machines = sorted(powered(cluster))
        self.container = Container(cluster, CONTAINER - 8600)

    def create_guests(self) -> None:
        cluster = self.cluster
        cluster.create("n1", BUSY, *lab_sync.settings(self.lab), "--startup", "down=1")
        cluster.create("n2", SECOND, "--scsi0", "local:0.01,format=qcow2", "--startup", "down=1")
        cluster.create("n1", OUTSIDE, "--startup", "down=1", "--onboot", "1", "--start", "1")
        card = f"name=eth0,bridge=vmbr0,ip={self.container.address}/24,gw={GATEWAY}"
        template = offered(cluster, templates.busybox())
        self.container.pct("create", template, "--rootfs", "local:0.05", "--net0", card)
        cluster.run_ok("n1", "pvesr", "create-local-job", f"{BUSY}-0", "n2", "--mode", "sync")
        cluster.run_ok("n1", "pvesr", "create-local-job", f"{CONTAINER}-0", "n2")
        cluster.run_ok("n2", "pvesr", "create-local-job", f"{SECOND}-0", "n1")
        for vmid, node in HOMES.items():
            cluster.run_ok(node, "ha-manager", "add", str(vmid))

    def until_protected(self) -> None:
        """Waits until each HA guest runs at home, and has a current replica."""
        cluster = self.cluster
        cluster.settled(self.nodes, timeout_s=180)
        for vmid, node in HOMES.items():
            sid = f"{'ct' if vmid == CONTAINER else 'vm'}:{vmid}"
            cluster.until(node, f"ha-manager status | grep -q '{sid} (n., started)'", 180)
            if f"{sid} ({node}," not in cluster.run_ok(node, "ha-manager", "status"):
                cluster.run_ok(node, "ha-manager", "relocate", sid, node)
            cluster.until(node, f"ha-manager status | grep -q '{sid} ({node}, started)'", 240)
            cluster.until(node, self.runs(vmid), 120)
        for vmid in (CONTAINER, SECOND):
            cluster.until(HOMES[vmid], f"pvesr run {vmid}-0", 120)
        cluster.until("n1", f"pvesr status --verbose | grep -q '^{BUSY}-0 .*is in sync'", 240)
        cluster.until("n1", self.runs(OUTSIDE), 120)

    @staticmethod
    def runs(vmid: int) -> str:
        """Returns a script that succeeds on the node where a guest executes."""
        if vmid == CONTAINER:
            is_here = f"test -e /etc/pve/lxc/{vmid}.conf -o -e /var/lib/lxc/{vmid}/config"
            return f"! test -e /run/kvorum/ha-paused/{vmid} && {is_here} && pct exec {vmid} true"
        return f"qm status {vmid} --node localhost | grep -qx 'status: running'"

    def processes(self) -> tuple[int, list[int]]:
        """Returns the number of resets, and the guests' process ids."""
        vms = [self.cluster.pid(node, vmid) for vmid, node in ((BUSY, "n1"), (OUTSIDE, "n1"), (SECOND, "n2"))]
        return resets(self.cluster), [*vms, self.container.pid]

    def switch_off(self) -> None:
        for first, second in itertools.combinations(self.machines, 2):
            self.lab.partition(f"{first}|{second}")

    def cut_off_n1(self) -> None:
        self.lab.partition("n1|" + ",".join(name for name in self.machines if name != "n1"))

    def until_reset(self, before: int, within_s: float) -> None:
        deadline = time.monotonic() + within_s
        while resets(self.cluster) == before:  # the lab has no event for it
            assert time.monotonic() < deadline
            time.sleep(0.1)

    def until_rebooted(self) -> None:
        deadline = time.monotonic() + 180
        while not has_rebooted(self.cluster, "n1"):
            assert time.monotonic() < deadline
            time.sleep(0.2)

    def signal_lrm(self, signal: str) -> None:
        self.cluster.run_ok("n1", "systemctl", "kill", "--kill-whom=main", "--signal", signal, "pve-ha-lrm")

    def problems(self) -> set[str]:
        rows = json.loads(self.cluster.run_ok("n1", "pvenode", "problems", "--output-format", "json"))
        return {row["code"] for row in rows}


class Session:
    """A connection to PostgreSQL."""

    def __init__(self, connection: socket.socket, address: str) -> None:
        connection.settimeout(60)
        connection.connect((address, 5432))
        self._file = connection.makefile("rwb")
        self._send(b"", "\0\3\0\0user\0postgres\0")
        self._send(b"p", PASSWORD)

    def sql(self, text: str) -> list[str]:
        """Returns the rows, which must have one column."""
        return self._send(b"Q", text)

    def _send(self, kind: bytes, text: str) -> list[str]:
        self._file.write(kind + struct.pack("!I", len(text) + 5) + text.encode() + b"\0")
        self._file.flush()
        rows = []
        while True:
            kind, size = struct.unpack("!cI", self._file.read(5))
            body = self._file.read(size - 4)
            assert kind != b"E", body
            rows += [body[6:].decode()] if kind == b"D" else []
            if kind == b"Z" or (kind == b"R" and any(body)):  # the latter asks for the password
                return rows


@pytest.fixture(scope="module", params=[Plan(3), Plan(2, plain=1)], ids=["three", "qdevice"])
def formed(request: pytest.FixtureRequest, lab_host: None, tmp_path_factory) -> Iterator[Home]:
    with lab_factory(tmp_path_factory.mktemp("lab")) as make:
        lab = make(request.param)
        stage = DemoCluster(lab)
        stage.form_cluster()
        if len(stage.nodes) == 2:
            add_quorum_device(lab, stage.nodes)
        home = Home(Cluster(lab), tuple(stage.nodes))
        for node in home.nodes:
            home.cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
        home.create_guests()
        yield home


@pytest.fixture
def home(formed: Home) -> Home:
    formed.lab.heal()
    formed.until_protected()
    return formed


@pytest.fixture
def database(home: Home) -> Iterator[Container]:
    """PostgreSQL in an HA container on n1, with a replica."""
    cluster, container = home.cluster, Container(home.cluster, CONTAINER - 8599)
    card = f"name=eth0,bridge=vmbr0,ip={container.address}/24"
    image = offered(cluster, applications.images() / "postgres_1.tar")
    volumes = ("--rootfs", "local:0.25", "--mp0", f"local:0.25,mp={applications.DATA}")
    container.pct("create", image, *volumes, "--net0", card, "--env", f"POSTGRES_PASSWORD={PASSWORD}")
    cluster.run_ok("n1", "pvesr", "create-local-job", f"{container.vmid}-0", "n2")
    cluster.run_ok("n1", "ha-manager", "add", container.vmid)
    cluster.until("n1", f"pct logs {container.vmid} | grep -q 'ready to accept connections'", 240)
    cluster.until("n1", f"pvesr run {container.vmid}-0", 120)
    yield container
    home.lab.heal()
    cluster.until("n1", f"ha-manager remove ct:{container.vmid}", 120)
    container.pct("destroy", "--force", "1", "--purge", "1")


def test_a_restart_of_corosync_restarts_no_guest(home: Home) -> None:
    before = home.processes()
    home.cluster.run_ok("n1", "systemctl", "restart", "corosync")
    time.sleep(SLOW_S)  # a reset would come by itself
    home.until_protected()
    assert home.processes() == before


def test_the_switch_is_off_and_one_port_returns_late_and_all_guests_keep_their_processes(
    home: Home, database: Container, request: pytest.FixtureRequest
) -> None:
    def connect() -> Session:
        request.addfinalizer((connection := home.lab.socket()).close)
        return Session(connection, database.address)

    cluster, before, client = home.cluster, home.processes(), connect()
    client.sql("create table rows as select generate_series(1, 1000) id")
    client.sql("begin; insert into rows values (1001)")
    assert home.container.answers()
    home.switch_off()
    ends_at = time.monotonic() + OUTAGE_S
    cluster.until("n1", ARE_FROZEN, SLOW_S)
    status = cluster.get("n1", f"/nodes/n1/qemu/{BUSY}/status/current")
    assert status["qmpstatus"] == "paused" and "because n1 has no majority" in json.dumps(status)
    assert "paused by HA" in cluster.fails("n1", "qm", "resume", str(BUSY))
    assert f"VM {BUSY} is paused by HA" in cluster.run("n1", "qm", "list").stderr
    cluster.until("n1", f"pvenode problems | grep -q 'HA has paused VM {BUSY}, CT {CONTAINER}'", 60)
    cluster.run_ok("n1", "sh", "-c", home.runs(OUTSIDE))
    cluster.run_ok("n1", "nft", "flush", "ruleset")
    home.signal_lrm("KILL")
    assert not home.container.answers()
    time.sleep(max(0.0, ends_at - time.monotonic()))
    cluster.run_ok("n1", "sh", "-c", ARE_FROZEN)

    home.lab.heal()
    home.cut_off_n1()
    time.sleep(15)
    home.lab.heal()
    returned_at = time.monotonic()
    cluster.until("n1", f"{home.runs(BUSY)} && {home.runs(CONTAINER)}", 60)
    print(f"the guests run {time.monotonic() - returned_at:.1f} s after their node's return")
    client.sql("commit")  # its transaction has outlasted the pause
    assert connect().sql("select count(*) from rows") == ["1001"]
    home.until_protected()
    assert home.processes() == before and home.container.answers()
    cluster.run_ok("n1", "pvesr", "verify", f"{BUSY}-0")
    assert "kvorum-pause" not in cluster.run_ok("n1", "nft", "list", "tables")
    assert not {"reset-by-watchdog", "heartbeat-port-closed", "slow-watchdog"} & home.problems()


def test_a_node_that_is_cut_off_loses_its_ha_guests_and_keeps_the_others(home: Home) -> None:
    cluster, before = home.cluster, (resets(home.cluster), home.cluster.pid("n1", OUTSIDE))
    old_pid = cluster.pid("n1", BUSY)
    home.cut_off_n1()
    cut_at = time.monotonic()
    cluster.until("n1", ARE_FROZEN, SLOW_S)
    assert cluster.run("n2", "test", "-e", f"/run/qemu-server/{BUSY}.pid").returncode
    cluster.until("n2", home.runs(BUSY), 60)
    print(f"the VM runs on n2 after {time.monotonic() - cut_at:.1f} s")
    cluster.until("n2", home.runs(CONTAINER), 60)
    cluster.run_ok("n1", "sh", "-c", ARE_FROZEN)

    home.lab.heal()
    cluster.until_gone("n1", "/run/kvorum/ha-paused/*", "/etc/pve/nodes/n1/ha-taken/*", timeout_s=90)
    assert not cluster.is_alive("n1", old_pid) and home.container.traces() == []
    assert "crashed" not in cluster.run_ok("n1", "pvesh", "get", "/cluster/log")
    home.until_protected()
    assert (resets(cluster), cluster.pid("n1", OUTSIDE)) == before


@pytest.mark.parametrize("is_paused", [False, True], ids=["before", "during"])
def test_a_node_whose_lrm_hangs_around_the_pause_is_reset(home: Home, is_paused: bool) -> None:
    before = resets(home.cluster)
    home.cluster.run_ok("n1", "touch", "/run/before-the-reboot")
    home.cut_off_n1()
    if is_paused:
        home.cluster.until("n1", ARE_FROZEN, SLOW_S)
    home.signal_lrm("STOP")
    home.until_reset(before, 6)
    home.until_rebooted()


def test_a_paused_node_reboots_in_order(home: Home) -> None:
    """A UPS may ask for that while the switch has no power."""
    before = resets(home.cluster)
    home.cluster.run_ok("n1", "touch", "/run/before-the-reboot")
    home.switch_off()
    home.cluster.until("n1", ARE_FROZEN, SLOW_S)
    run_until_off(home.cluster, ["n1"], "systemctl", "reboot")
    began = time.monotonic()
    home.until_rebooted()
    print(f"the reboot took {time.monotonic() - began:.0f} s")
    assert resets(home.cluster) == before


def test_a_paused_node_that_loses_its_power_loses_no_data(home: Home) -> None:
    cluster, second = home.cluster, home.cluster.pid("n2", SECOND)
    home.container.sh("echo flushed >/root/note; sync")
    home.switch_off()
    cluster.until("n1", ARE_FROZEN, SLOW_S)
    home.lab.cut("n1")
    home.lab.power("n1")
    cluster.until("n1", "systemctl -q is-active pve-ha-lrm", 180)
    assert cluster.run("n1", "sh", "-c", f"{home.runs(BUSY)} || {home.runs(CONTAINER)}").returncode
    home.lab.heal()
    home.until_protected()
    assert home.container.sh("cat /root/note") == "flushed" and cluster.pid("n2", SECOND) == second
    cluster.run_ok("n1", "pvesr", "verify", f"{BUSY}-0")
    assert "reset-by-watchdog" not in home.problems()


@pytest.mark.parametrize("units", ["pve-ha-lrm", "pvedaemon", "pvedaemon pve-ha-lrm"])
def test_a_restart_of_a_daemon_keeps_the_pause(home: Home, units: str) -> None:
    cluster, before = home.cluster, home.processes()
    home.switch_off()
    cluster.until("n1", ARE_FROZEN, SLOW_S)
    began = time.monotonic()
    cluster.run_ok("n1", "systemctl", "restart", *units.split(), timeout_s=300)
    print(f"the restart of {units} took {time.monotonic() - began:.1f} s")
    time.sleep(SLOW_S)  # a reset would come by itself
    cluster.run_ok("n1", "sh", "-c", ARE_FROZEN)
    home.lab.heal()
    home.until_protected()
    assert home.processes() == before


def test_systemd_stops_a_paused_container_without_a_thaw(home: Home) -> None:
    cluster, before = home.cluster, resets(home.cluster)
    home.switch_off()
    cluster.until("n1", ARE_FROZEN, SLOW_S)
    unit = f"pve-container-{CONTAINER}.service"
    began = time.monotonic()
    cluster.run_ok("n1", "systemctl", "stop", unit, timeout_s=120)
    print(f"the stop took {time.monotonic() - began:.1f} s")
    assert "timed out" not in cluster.run_ok("n1", "journalctl", "--boot", "--unit", unit)
    home.lab.heal()
    home.until_protected()
    assert resets(cluster) == before


def test_a_rescue_resumes_the_paused_guests(home: Home) -> None:
    cluster, before = home.cluster, home.processes()
    home.switch_off()
    cluster.until("n1", ARE_FROZEN, SLOW_S)
    for name in home.machines:
        if name != "n1":
            home.lab.cut(name)
    cluster.run_ok("n1", "pvecm", "adopt", "--yes", timeout_s=300)
    cluster.until("n1", f"{home.runs(BUSY)} && {home.runs(CONTAINER)}", 120)
    if len(home.nodes) == 3:  # with the QDevice, HA works again, and fails the VM over itself
        cluster.run_ok("n1", "pvecm", "adopt", "--yes", "--start-guests", "1", timeout_s=300)
    cluster.until("n1", home.runs(SECOND), 120)
    time.sleep(SLOW_S)  # a reset would come by itself
    assert (resets(cluster), cluster.pid("n1", BUSY), home.container.pid) == (before[0], *before[1][::3])
