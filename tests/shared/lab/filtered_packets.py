"""Sends real packets past Debian's Docker and ufw: ``python filtered_packets.py``, beside vnet_packets.py.

Each of the two nodes is a network namespace with its own dockerd and its own rules of ufw.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from vnet_packets import OUTSIDE, Machine, Site, is_blocked, own_mounts, private, seen_as

from kvorum.host_network import kernel
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.steps import Running
from kvorum.host_network.vnets.forwards import Forward
from kvorum.network.sdn import dnsmasq
from kvorum.network.sdn.plan import Bridge
from kvorum.node.iptables import needs


def start_filters(node: Machine, folder: Path) -> None:
    folder.mkdir(parents=True)
    node.run(f"""
        cd {folder}; : >log
        dockerd --data-root $PWD/data --exec-root $PWD/run -p $PWD/pid -H unix://$PWD/api -s vfs >log 2>&1 &
        until grep -q 'API listen' log; do kill -0 $! || {{ cat log >&2; exit 1; }}; sleep 1; done
        ufw --force enable
        iptables -S INPUT | grep -q "^-P INPUT DROP"
    """)


def blocked(site: Site, name: str) -> list[str]:
    """Returns what the node's list of problems would name."""
    site.nodes[name].enter()
    running = Running({link.name: link for link in kernel.read()})
    uses = needs.Uses(running, site.networks.vnets, kernel.tunnel_peers())
    return needs.blocked(uses, asyncio.run(NetworkHost().dropping_rules()))


def serve_addresses(site: Site, guests: list[Machine], folder: Path) -> None:
    macs = (guest.run("ip -o link show eth0").split("link/ether ")[1][:17] for guest in guests)
    leases = [replace(lease, mac=mac) for lease, mac in zip(site.leases, macs, strict=False)]
    (folder / "lab").mkdir()
    for name, text in dnsmasq.files(Bridge(site.networks.vnets["lab"], "", 1400), leases, folder).items():
        (folder / "lab" / name).write_text(text)
    site.nodes["n1"].run(
        f"dnsmasq -u root --conf-file={folder}/lab/{dnsmasq.SETTINGS} --pid-file= >/dev/null"
    )


def leased(guest: Machine, tries: int) -> str:
    return guest.run(f"busybox udhcpc -q -n -t {tries} -T 1 -i eth0 -s /bin/true 2>&1 || true")


def main(folder: Path) -> None:
    site = Site(folder)
    site.apply(private("lab", 0))
    (n1, n2), router = site.nodes.values(), site.router
    places = (("n1", 100), ("n2", 101), ("n2", 102))
    guests = near, far, third = [site.guest(node, vmid, "lab", f"10.7.0.{vmid}") for node, vmid in places]
    n2.run("ip link add vmbr0 up type bridge")
    one, two = (site.guest("n2", vmid, "vmbr0", f"10.9.0.{vmid}") for vmid in (110, 111))
    serve_addresses(site, guests, folder)
    for name, node in site.nodes.items():
        start_filters(node, folder / "docker" / name)
        node.run("for each in /proc/sys/net/bridge/bridge-nf-call-ip*; do echo 1 >$each; done")

    assert (blocked(site, "n1"), blocked(site, "n2")) == (["lab"], ["lab", "vmbr0"])
    assert "obtained" not in leased(near, 3)
    assert is_blocked(far, "10.7.0.102", third) and is_blocked(one, "10.9.0.111", two)

    for node in (n1, n2):
        node.enter()
        subprocess.run([sys.executable, "-m", "kvorum.node.iptables.unit", "start"], check=True)
    site.forwards = [Forward("tcp", 8080, 101, 80)]
    site.load()
    assert blocked(site, "n1") == blocked(site, "n2") == []
    for guest, (_, vmid) in zip(guests, places, strict=True):
        assert f"lease of 10.7.0.{vmid} obtained" in leased(guest, 30)
        assert seen_as(guest, OUTSIDE, 80, router) == "198.18.10.1"
    for client, address, server in (
        (near, "10.7.0.101", far),
        (far, "10.7.0.102", third),
        (one, "10.9.0.111", two),
    ):
        seen_as(client, address, 80, server)
    for address in ("198.18.10.1", "198.18.10.2"):
        seen_as(router, address, 8080, far, 80)
    assert is_blocked(router, "198.18.10.1", n1) and is_blocked(near, "198.18.10.1", n1)


if __name__ == "__main__":
    own_mounts()
    main(Path(tempfile.mkdtemp()))
