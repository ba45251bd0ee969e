"""Tests on two servers that a migrating guest keeps a connection, and never answers on a closed port."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from depth import soak_only
from lab_servers import LIMIT_S, Server, form_cluster

from kvorum.lab import Lab
from kvorum.lab.guest.ring import address_of
from kvorum.lab.plan import Plan

pytestmark = [soak_only("boots whole servers"), pytest.mark.timeout(10800)]


def knock(lab: Lab, address: str, until: threading.Event) -> tuple[int, int]:
    """Tries port 80 again and again. Returns the number of tries, and of answers."""
    tries = answers = 0
    while not until.is_set():
        with lab.socket() as connection:
            connection.settimeout(0.2)
            tries, answers = tries + 1, answers + (connection.connect_ex((address, 80)) == 0)
    return tries, answers


def test_a_migrating_guest_keeps_a_connection_and_never_answers_on_a_closed_port(make_lab) -> None:
    lab = make_lab(Plan(0, servers=2, fresh=1))
    first, second, qdevice = (Server(lab, name) for name in ("s1", "s2", "d1"))
    form_cluster(first, second, qdevice)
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
