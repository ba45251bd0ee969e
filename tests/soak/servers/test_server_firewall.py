"""Tests on two servers that filtered guests keep their connections, and get nothing on a closed port."""

from __future__ import annotations

import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from lab_servers import LIMIT_S, Server

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.guest.ring import address_of

pytestmark = pytest.mark.timeout(10800)


def knock(lab: Lab, address: str, until: threading.Event) -> tuple[int, int]:
    """Tries port 80 again and again. Returns the number of tries, and of answers."""
    tries = answers = 0
    while not until.is_set():
        with lab.socket() as connection:
            connection.settimeout(0.2)
            tries, answers = tries + 1, answers + (connection.connect_ex((address, 80)) == 0)
    return tries, answers


def test_a_migrating_guest_keeps_a_connection_and_never_answers_on_a_closed_port(servers) -> None:
    first, second, _ = servers
    lab = first.lab
    for node in (first, second):
        node.add_guest_files()
    guest = first.create_guest(100, "--agent", "1")
    first.run("qm", "set", "100", "--net0", f"virtio={guest.mac},bridge=vmbr0,firewall=1")
    first.run("qm", "start", "100")
    guest.report()
    first.run("pvesh", "set", "/nodes/s1/qemu/100/firewall/options", "--enable", "1")
    first.run("pvesh", "set", "/cluster/firewall/options", "--enable", "1")
    first.until("nft list table bridge kvorum | grep -q tap100i0")

    with lab.socket() as listener, ThreadPoolExecutor() as pool:
        listener.bind(("", 7000))
        listener.listen()
        listener.settimeout(LIMIT_S)
        router = first.address.rpartition(".")[0] + ".254"
        echo = ("/bin/busybox", "nc", router, "7000", "-e", "/bin/cat")
        first.run("qm", "guest", "exec", "100", "--synchronous", "0", "--", *echo)
        knocking = pool.submit(knock, lab, address_of(guest.mac), done := threading.Event())
        try:
            with listener.accept()[0] as connection:
                connection.settimeout(600)
                for source, target in ((first, second), (second, first)):
                    output = source.run("qm", "migrate", "100", target.name, "--online", "--with-local-disks")
                    assert "firewall" not in output
                    connection.sendall(b"x")  # the guest is silent, so only a copied entry lets this pass
                    assert connection.recv(1) == b"x"
        finally:
            done.set()
        tries, answers = knocking.result()
    assert tries > 10 and answers == 0


def pelt(lab: Lab, address: str, until: threading.Event) -> None:
    """Sends datagrams to a closed port. The guest's kernel counts each one that arrives, however late."""
    with lab.socket(kind=socket.SOCK_DGRAM) as sender:
        sender.setblocking(False)
        while not until.wait(0.05):
            with suppress(OSError):
                sender.sendto(b"x", (address, 9))


def datagrams_received(server: Server, address: str) -> int:
    """Waits until the container's open port is reached, and returns what the closed one has got."""
    deadline = time.monotonic() + LIMIT_S
    while True:
        with server.lab.socket() as connection, suppress(OSError):
            connection.settimeout(30)
            try:
                connection.connect((address, 7))
            except ConnectionRefusedError:
                break
        assert time.monotonic() < deadline, "the open port is not reached"
        time.sleep(1)
    counters = server.run("lxc-attach", "-n", "300", "--", "/bin/cat", "/proc/net/snmp").splitlines()
    names, values = (line.split() for line in counters if line.startswith("Udp:"))
    return int(values[names.index("NoPorts")])


def test_a_container_is_filtered_from_its_first_packet_wherever_it_starts(servers) -> None:
    first, second, _ = servers
    lab = first.lab
    address, rules = first.address.rpartition(".")[0] + ".201", "/nodes/s1/lxc/300/firewall"
    card = f"name=eth0,bridge=vmbr0,hwaddr=52:54:00:6b:03:00,ip={address}/24"
    settings = ("--rootfs", "local:0.05", "--net0", f"{card},firewall=1")
    first.run("pct", "create", "300", first.offer_template(), *settings)
    accept = ("--type", "in", "--action", "ACCEPT", "--proto", "tcp", "--dport", "7", "--enable", "1")
    first.run("pvesh", "create", f"{rules}/rules", *accept)
    first.run("pvesh", "set", f"{rules}/options", "--enable", "1", "--ipfilter", "1")
    first.run("pvesh", "set", "/cluster/firewall/options", "--enable", "1")

    with ThreadPoolExecutor() as pool:
        pelting = pool.submit(pelt, lab, address, done := threading.Event())
        try:
            first.run("pct", "start", "300")
            assert datagrams_received(first, address) == 0

            first.run("pct", "set", "300", "--delete", "net0")
            first.run("pct", "set", "300", "--net1", f"{card},firewall=1")
            first.run("vzdump", "300", "--storage", "local", "--compress", "0")
            assert datagrams_received(first, address) == 0

            first.run("pvesr", "create-local-job", "300-0", second.name, "--schedule", "2099-1-1")
            first.run("pct", "migrate", "300", second.name, "--restart", "1")
            second.run("pvesr", "run", "300-0")
            assert datagrams_received(second, address) == 0

            for node in (first, second):
                node.run("systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
            second.run("ha-manager", "add", "ct:300")
            second.until(f"ha-manager status | grep -q 'ct:300 ({second.name}, started)'")
            second.until("grep -qx active /sys/class/watchdog/*/state")
            lab.cut(second.name)
            assert datagrams_received(first, address) == 0

            first.run("ha-manager", "remove", "ct:300")
            first.run("pct", "set", "300", "--onboot", "1")
            lab.power(second.name)
            second.until("pvecm status | grep -q 'Total votes: *3'", timeout_s=300)
            lab.reboot(first.name)
            assert datagrams_received(first, address) == 0

            first.run("pct", "set", "300", "--net1", card)
            assert datagrams_received(first, address) > 0, "no datagram arrives even without the filter"
        finally:
            done.set()
        pelting.result()
