"""Plants faults in lab nodes. The self-test must name each, find nothing else, and leave nothing behind."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

import pytest
from lab_cluster import NODES, form
from lab_power import resets
from lab_selftest import Site

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.lossy_backing import IGNORE_FLUSHES
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(900)

LATE_WATCHDOG = """
import socket, threading
def relay(client):
    device = socket.socket(socket.AF_UNIX)
    device.connect("/var/lib/lab-watchdog/device")
    for line in client.makefile("rb"):
        device.sendall(line.replace(b"feed 5", b"feed 40"))
server = socket.create_server("/run/late-watchdog", family=socket.AF_UNIX)
while True:
    threading.Thread(target=relay, args=server.accept()[:1]).start()
"""
LOSSY_UNIT = """[Unit]
Before=pvedaemon.service
[Service]
ExecStart=/usr/lib/kvorum/bin/python -m kvorum.devtools.lab.lossy /srv/%i.disk /srv/%i 1
ExecStartPost=sh -c 'until mountpoint -q /srv/%i; do sleep 0.1; done'
ExecStop=umount -l /srv/%i
[Install]
WantedBy=multi-user.target
"""


@pytest.fixture(scope="module")
def site(make_module_lab: Callable[[Plan], Lab]) -> Site:
    return Site(form(make_module_lab(Plan(3))), NODES).with_ha()


@contextlib.contextmanager
def planted(site: Site, plant: str, remove: str) -> Iterator[None]:
    """Runs one script on the last node before the block, and one after it."""
    try:
        site.shell(plant)
        yield
    finally:
        site.shell(remove)


def without(site: Site, storages: str) -> contextlib.AbstractContextManager[None]:
    return planted(site, *(f"for s in {storages}; do pvesm set $s --disable {off}; done" for off in (1, 0)))


def test_a_healthy_cluster_passes_and_a_node_without_kvm_is_named(site: Site) -> None:
    has_kvm = {node for node in site.nodes[:-1] if not site.cluster.run(node, "ls", "/dev/kvm").returncode}
    move = "if test -e {0}; then umount {0} || :; mv {0} {1}; systemctl restart pvedaemon; fi"
    back = "if test -e /dev/no-kvm; then rm /dev/no-kvm; mknod -m 666 /dev/kvm c 10 232; fi"
    with planted(site, move.format("/dev/kvm", "/dev/no-kvm"), back):
        rows = site.test()
    assert rows.faults() == set()
    assert {row["node"]: row["code"] for row in rows.of("kvm")} == {
        node: "kvm" if node in has_kvm else "no-kvm" for node in site.nodes
    }
    assert rows.untested() == {"pause", "fencing", "failover", "flushes", "store-flushes"}
    assert [len(rows.of(check)) for check in ("snapshot", "backup", "replication", "migration")] == [
        6,
        6,
        3,
        6,
    ]
    assert "active" not in site.shell("ha-manager status | grep '^lrm'"), "a watchdog is armed"
    public = site.shell("pvecm selftest-report --anonymous 1")
    assert not [word for word in (*site.nodes, "198.18", "vmbr0", "shared") if word in public]


@pytest.mark.parametrize("port", ["UDP 5413", "UDP 5414", "TCP 3128"])
def test_a_closed_port_is_named_and_prevents_a_drill(site: Site, port: str) -> None:
    rule = f"type filter hook input priority 0; iif eth0 {port.lower().replace(' ', ' dport ')} drop"
    with planted(
        site, f"nft 'table inet fault {{ chain in {{ {rule}; }}; }}'", "nft delete table inet fault"
    ):
        rows = site.test("--drill", site.last, "--confirm", site.last)
    assert rows.faults() == {("ports", site.last, "closed"), ("fencing", site.last, "too-risky")}
    assert [row["values"]["ports"] for row in rows if row["code"] == "closed"] == [port]


@pytest.mark.parametrize(("card", "check"), [("eth1", "packets"), ("eth2", "bridge")])
def test_a_small_mtu_is_named(site: Site, card: str, check: str) -> None:
    with without(site, "local shared"), planted(site, *(f"ip link set {card} mtu {n}" for n in (1400, 1500))):
        assert site.test().faults() == {(check, site.last, "small-mtu")}


def test_an_unconnected_bridge_is_named(site: Site) -> None:
    with without(site, "local shared"):
        with planted(site, "ip link set eth2 nomaster", "ip link set eth2 master vmbr0"):
            assert site.test().faults() == {("bridge", site.last, "unconnected")}
        with planted(
            site, *(f"bridge link set dev eth2 state {state}" for state in (0, 3))
        ):  # it has a signal
            assert site.test().faults() == {("bridge", node, "unreached") for node in site.nodes}


def test_a_drill_measures_the_margin_and_loses_nothing(site: Site) -> None:
    rows = site.drill()
    assert (rows.faults(), rows.untested()) == (set(), {"pause", "flushes", "store-flushes"})
    assert [row["code"] for row in rows.of("fencing") + rows.of("failover")] == [
        "reset",
        *2 * ["failed-over"],
    ]


def test_an_outage_pauses_the_test_vms_and_resets_no_node(site: Site) -> None:
    before = resets(site.cluster)
    rows = site.test("--outage", site.last, "--confirm", site.last)
    codes = [row["code"] for row in rows.of("pause") + rows.of("fencing") + rows.of("failover")]
    assert codes == ["went-on", "only-local", "was-paused", "failed-over"] and not rows.faults()
    assert resets(site.cluster) == before and "selftest" not in site.shell("nft list tables")


def test_an_outage_ends_although_both_daemons_are_killed(site: Site) -> None:
    cluster, before = site.cluster, resets(site.cluster)
    site.wait_for_ha()
    options = ("--outage", site.last, "--confirm", site.last)
    with cluster.following(site.nodes[0], "pvecm", "selftest", *options) as command:
        command.until("loses its network")
        cluster.until(site.last, "test -e /run/kvorum/ha-paused/whole", 60)
        for node in (site.nodes[0], site.last):
            cluster.run_ok(node, "systemctl", "kill", "--kill-whom=main", "-s", "KILL", "pvedaemon")
    assert [row["code"] for row in site.rows().of("pause")] == ["interrupted"]
    assert resets(cluster) == before and "selftest" not in site.shell("nft list tables")


def test_a_node_that_is_reset_in_an_outage_is_named(site: Site) -> None:
    site.wait_for_ha()
    options = ("--outage", site.last, "--confirm", site.last)
    with site.cluster.following(site.nodes[0], "pvecm", "selftest", *options) as command:
        command.until("loses its network")
        site.cluster.until(site.last, "nft list tables | grep -q selftest")
        site.shell("systemctl kill --kill-whom=main -s STOP pve-ha-lrm")
        command.end()
    assert site.rows().faults() == {("pause", site.last, "was-reset")}


def test_a_late_watchdog_is_named(site: Site) -> None:
    site.cluster.run_ok(site.last, "systemd-run", "python3", "-c", LATE_WATCHDOG)
    site.cluster.until(site.last, "test -S /run/late-watchdog")
    site.shell(
        "echo WATCHDOG_DEVICE=/run/late-watchdog >/run/late.env; "  # the reset ends this fault
        "mount --bind /run/late.env /etc/default/pve-ha-manager; systemctl restart pve-ha-lrm"
    )
    site.cluster.until(site.last, "ha-manager watchdog-list | grep -q late-watchdog", 90)
    with without(site, "shared"):
        rows = site.test("--drill", site.last, "--confirm", site.last)
    assert rows.faults() == {("fencing", site.last, "late")}


def test_a_disk_that_ignores_flushes_is_named_beside_one_that_obeys(site: Site) -> None:
    site.cluster.add_lossy_disks(site.last)
    site.cluster.run_ok(site.last, "tee", "/etc/systemd/system/lossy@.service", input=LOSSY_UNIT)
    add = f"pvesm add dir $s --path /srv/$s --content images --nodes {site.last} --is_mountpoint 1"
    plant = f"mkdir /srv/$s /srv/$s.disk; systemctl enable -q --now lossy@$s; {add}"
    remove = "pvesm remove $s; systemctl disable -q --now lossy@$s; rm -r /srv/$s /srv/$s.disk"

    def lie() -> None:
        site.shell(f"touch /srv/liar.disk/{IGNORE_FLUSHES}")
        site.cluster.until(site.last, f"test $(wc -c </srv/liar.disk/{IGNORE_FLUSHES}) -gt 100", 120)

    with planted(site, *(f"for s in honest liar; do {script}; done" for script in (plant, remove))):
        rows = site.pull_plug(lie)
    assert rows.faults() == {("flushes", site.last, "lost")}
    kept = {row["subject"] for row in rows if row["code"] == "kept"}
    assert kept == {"honest", "local", "shared", ""}
    assert [row["code"] for row in rows.of("fencing")] == ["was-off"]
    assert [row["subject"] for row in rows if row["code"] == "failed-over"] == ["local", "shared"]


@pytest.mark.parametrize("line", ["Testing storage 'shared'", "Waiting for"])
def test_a_killed_daemon_leaves_nothing_behind(site: Site, line: str) -> None:
    options = ("--drill", site.last, "--confirm", site.last) if line == "Waiting for" else ()
    site.wait_for_ha()
    with site.cluster.following(site.nodes[0], "pvecm", "selftest", *options) as command:
        command.until(line)
        site.cluster.run_ok(site.nodes[0], "systemctl", "kill", "--kill-whom=main", "-s", "KILL", "pvedaemon")
    assert [row["code"] for row in site.rows().of("clean-up")] == ["interrupted"]


def test_a_private_networks_closed_port_and_small_mtu_are_named(site: Site) -> None:
    def codes(rule: str) -> dict[str, str]:
        chain = "chain i { type filter hook input priority -20; " + rule + "; }"
        with planted(site, f"nft 'table inet planted {{ {chain}; }}'", "nft delete table inet planted"):
            return {row["node"]: row["code"] for row in site.test().of("bridge") if row["subject"] == "lab"}

    with planted(site, "pvecm network create lab", "pvecm network remove lab"):
        assert codes("counter") == dict.fromkeys(site.nodes, "arrived")
        assert codes("udp dport 4789 drop")[site.nodes[-1]] == "tunnel-closed"
        assert codes("udp dport 4789 meta length > 1400 drop")[site.nodes[-1]] == "network-mtu"
