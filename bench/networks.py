"""Measures private networks: ``python bench/networks.py [--only packets|three|qdevice]``, as root.

- ``packets`` is one TCP connection's throughput between network namespaces on this machine: from a guest to a
  guest on another node, and through the gateway's NAT. The baseline is the same network made by hand, with a
  bridge, VXLAN and one masquerading rule, and without isolation.
- ``three`` and ``qdevice`` each start a lab. They measure from the power cut of the gateway's node until a
  container on another node has resolved a name and got an answer from the outside. They also count the
  echoes that this container loses while another network is made and removed.
"""

from __future__ import annotations

import argparse
import contextlib
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from figures import median, ratio, show

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

import vnet_packets
from lab_cluster import form
from lab_networks import OUTSIDE, WEB, Site
from qdevice_death import VOTES, with_qdevice

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.plan import Plan

BY_HAND = """
ip link add lab mtu 1400 up type bridge
ip link add vx mtu 1400 master lab up type vxlan id 7 dstport 4789 local 198.18.10.{own}
bridge fdb append 00:00:00:00:00:00 dev vx dst 198.18.10.{other}
"""
GATEWAY_BY_HAND = """
ip address add 10.7.0.1/24 dev lab
echo 1 >/proc/sys/net/ipv4/ip_forward
nft 'table ip nat { chain out { type nat hook postrouting priority 100; oifname eth0 masquerade; }; }'
"""
UNTIL_ANSWERED = f"""
until [ -e /tmp/answered ]; do
    (timeout 1 nc www.example.org {WEB} </dev/null | grep -q hello && touch /tmp/answered) & sleep 0.1
done 2>/dev/null
"""

Pair = tuple[socket.socket, socket.socket]


def connections(folder: Path, *, by_hand: bool) -> dict[str, Pair]:
    site = vnet_packets.Site(folder)
    if by_hand:
        for own, other in ("12", "21"):
            site.nodes[f"n{own}"].run(BY_HAND.format(own=own, other=other))
        site.nodes["n1"].run(GATEWAY_BY_HAND)
    else:
        site.apply(vnet_packets.private("lab", 0))
    near, far = (site.guest(f"n{n + 1}", 100 + n, "lab", f"10.7.0.{100 + n}") for n in (0, 1))
    with near.listen(80) as guest, site.router.listen(80) as outside:
        return {
            "between_guests": vnet_packets.connected(far, "10.7.0.100", 80, guest),
            "through_nat": vnet_packets.connected(far, OUTSIDE, 80, outside),
        }


def gbit_s(pair: Pair, seconds: float) -> float:
    block, buffer, end = bytes(1 << 20), bytearray(1 << 20), time.monotonic() + seconds

    def send() -> None:
        while time.monotonic() < end:
            pair[0].sendall(block)
        pair[0].sendall(b"\1")

    (sender := threading.Thread(target=send)).start()
    total = 0
    while not buffer[(size := pair[1].recv_into(buffer)) - 1]:
        total += size
    sender.join()
    return total * 8 / 1e9 / (time.monotonic() - end + seconds)


def packets(rounds: int, seconds: float) -> dict[str, object]:
    """Enters other namespaces, and so needs a process of its own."""
    vnet_packets.own_mounts()
    with tempfile.TemporaryDirectory() as folder:
        ours, baseline = (connections(Path(folder), by_hand=each) for each in (False, True))
    figures: dict[str, object] = {}
    for name in ours:
        rates = [[gbit_s(each[name], seconds) for each in (ours, baseline)] for _ in range(rounds)]
        own, other = (median(each) for each in zip(*rates, strict=True))
        figures[f"{name}_gbit_s"] = {"ours": own, "baseline": other, "ratio": ratio(own, other)}
    return figures


@contextlib.contextmanager
def own_lab(plan: Plan) -> Iterator[Lab]:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        (lab := Lab(Path(directory))).up(plan, cached_roots(plan, find_deb("auto")), None)
        try:
            yield lab
        finally:
            lab.down()


def lost_echoes(site: Site, node: str, vmid: int) -> dict[str, int]:
    site.inside(node, vmid, f"ping -q -i 0.005 {OUTSIDE} </dev/null >/tmp/echoes 2>&1 &")
    site.sh("n1", "for _ in 1 2 3 4 5; do pvecm network create other; pvecm network remove other; done")
    summary = site.inside(node, vmid, "killall -INT ping; sleep 1; grep transmitted /tmp/echoes")
    sent, received = (int(part.split()[0]) for part in summary.split(",")[:2])
    return {"sent": sent, "lost": sent - received}


def failover(size: int, rounds: int) -> dict[str, object]:
    nodes, times = tuple(f"n{n + 1}" for n in range(size)), []
    with own_lab(Plan(size, plain=1)) as lab:
        (form if size == 3 else with_qdevice)(lab)
        (site := Site(lab)).make_outside(nodes)
        idle = site.sh("n1", "nft list tables; ip -o link show group 27510; pgrep -f 'kvorum-dn[s]/' || true")
        site.sh("n1", "pvecm network create lab")
        for number, node in enumerate(nodes):
            site.container(node, 200 + number, node, "bridge=lab,ip=dhcp", "local")
        echoes = lost_echoes(site, nodes[-1], 199 + size)
        for _ in range(rounds):
            for node in nodes if size == 2 else ():
                site.until(node, VOTES, 60)
            gateway = site.networks()["lab"]["gateway-node"]
            survivor = next(node for node in reversed(nodes) if node != gateway)
            vmid = 200 + nodes.index(survivor)
            site.inside(survivor, vmid, "rm -f /tmp/answered")
            started = time.monotonic()
            lab.cut(gateway)
            attach = ["lxc-attach", "-n", str(vmid), "--", "sh", "-c", UNTIL_ANSWERED]
            lab.popen(survivor, attach, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL).wait(120)
            times.append(time.monotonic() - started)
            lab.power(gateway)
            site.settled(nodes, 120)
            site.route(gateway)
            site.start_container(gateway, 200 + nodes.index(gateway))
    return {
        "new_connection_s": {"median": median(times), "slowest": round(max(times), 3)},
        "echoes_during_changes": echoes,
        "traces_without_a_network": len(idle.splitlines()),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="how many power cuts")
    parser.add_argument("--seconds", type=float, default=1, help="how long to send in each of 15 rounds")
    parser.add_argument("--only", choices=("packets", "three", "qdevice"))
    options = parser.parse_args()
    with ProcessPoolExecutor(1) as process:
        parts = {
            "packets": lambda: process.submit(packets, 15, options.seconds).result(),
            "three": lambda: failover(3, options.rounds),
            "qdevice": lambda: failover(2, options.rounds),
        }
        show("networks", **{name: part() for name, part in parts.items() if options.only in (None, name)})


if __name__ == "__main__":
    main()
