"""Follows the list of problems on two nodes with Debian's Docker and ufw. Each test needs the last."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest
from lab_cluster import address, join
from lab_networks import ECHO, OUTSIDE, WEB, Site
from lab_packages import download

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)
NODES = ("n1", "n2")
PRIVATE = {200: "n1", 201: "n2", 202: "n2"}
BRIDGED = {210: "n1", 211: "n2"}
UFW = """
for node in 198.18.10.1 198.18.10.2; do
    ufw allow proto udp from $node to any port 5405:5414
    ufw allow proto tcp from $node
done
ufw --force enable
"""
"""Leaves the tunnels' port closed."""
DOCKER = """
echo '{"storage-driver": "vfs"}' >/etc/docker/daemon.json
systemctl enable --now docker
"""
"""The lab's root file system is an overlay already."""


@pytest.fixture(scope="module")
def site(make_module_lab: Callable[[Plan], Lab]) -> Site:
    site = Site(make_module_lab(Plan(2, plain=1)))
    site.make_outside(NODES)
    links = [word for n in (0, 1) for word in (f"--link{n}", address(site.lab, "n1", n))]
    site.run_ok("n1", "pvecm", "create", "walk", *links)
    join(site, "n2", address(site.lab, "n1", 0))
    site.settled(NODES)
    files = " ".join(download(site.lab, "n1", "docker.io", "docker-cli", "ufw"))
    for node in NODES:
        install = f"DEBIAN_FRONTEND=noninteractive SYSTEMD_OFFLINE=1 dpkg --force-unsafe-io -i {files}"
        site.sh(node, f"{install} >/dev/null; mkdir -p /etc/docker; systemctl daemon-reload", 900)
    return site


def entries(site: Site, node: str) -> list[dict]:
    rows = json.loads(site.run(node, "pvenode", "problems", "--output-format", "json").stdout)
    return [row for row in rows if row["code"].endswith("-blocked") and row["values"]["node"] == node]


def until_listed(site: Site, node: str, words: str) -> None:
    site.until(node, f"pvenode problems | grep -q 'iptables on node {node} .* {words}[.]'", 120)


def until_clean(site: Site) -> None:
    site.until("n1", "! pvenode problems | grep -qE 'network-(blocked|cut)'", 120)


def gets_address(site: Site, vmid: int, tries: int = 20) -> bool:
    return site.attempt(PRIVATE[vmid], vmid, f"udhcpc -q -n -t {tries} -T 1 -i eth0 -s /bin/true")[0] == 0


def check_guests(site: Site) -> None:
    for vmid, node in PRIVATE.items():
        assert gets_address(site, vmid)
        assert site.inside(node, vmid, f"nc -w 20 www.example.org {WEB} </dev/null") == "hello"
        for other in PRIVATE.keys() - {vmid}:
            site.inside(node, vmid, f"nc -w 20 ct{other} {ECHO} -e true")
    site.inside("n1", 210, f"nc -w 20 198.18.12.211 {ECHO} -e true")
    assert all(site.echoes(node, port, 20) for node in NODES for port in (8200, 8201))


def test_docker_alone_is_noticed_also_on_a_node_that_is_no_gateway(site: Site) -> None:
    site.sh("n1", "pvecm network create lab")
    for vmid, node in PRIVATE.items():
        site.container(node, vmid, f"ct{vmid}", "bridge=lab,ip=dhcp", "local")
    for vmid, node in BRIDGED.items():
        site.container(node, vmid, f"ct{vmid}", f"bridge=vmbr0,ip=198.18.12.{vmid}/24", "local")
    for vmid, node in (PRIVATE | BRIDGED).items():
        site.serve(node, vmid)
    site.sh("n1", f"pvecm forward add 8200 200 --to-port {ECHO}")
    assert site.networks()["lab"]["gateway-node"] in NODES
    for node in NODES:
        site.sh(node, DOCKER, 300)
    assert not site.reaches("n2", 201, "10.77.0.202", ECHO)
    assert not site.reaches("n1", 210, "198.18.12.211", ECHO)
    assert not site.reaches("n1", 200, OUTSIDE, WEB) and not site.echoes("n1", 8200)
    for node in NODES:
        until_listed(site, node, "lab, vmbr0")


def test_one_entry_for_each_node_has_the_whole_remedy(site: Site) -> None:
    for node in NODES:
        site.sh(node, UFW, 300)
    assert not gets_address(site, 200, tries=3)
    for node in NODES:
        (entry,) = entries(site, node)
        site.sh(node, entry["values"]["command"])
    site.sh("n1", f"pvecm forward add 8201 201 --to-port {ECHO}")
    check_guests(site)
    until_clean(site)


def test_ufw_and_the_private_network_stay_closed(site: Site) -> None:
    assert not any(site.reaches("n1", 200, host, 8006) for host in ("10.77.0.1", "198.18.10.2"))
    site.sh("p1", f"ip route replace 198.18.12.211 via {address(site.lab, 'n2', 0)}")
    for host, port in (("198.18.10.1", 8006), ("198.18.12.211", ECHO)):
        site.fails("p1", "busybox", "nc", "-w", "2", host, str(port), "-e", "true")


def test_the_remedy_outlasts_restarts_of_docker_and_ufw(site: Site) -> None:
    for node in NODES:
        site.sh(node, "ufw reload; systemctl restart ufw docker; ufw disable; ufw --force enable", 300)
    check_guests(site)


def test_the_remedy_outlasts_a_reboot_and_docker_starts(site: Site) -> None:
    for vmid, node in (PRIVATE | BRIDGED).items():
        site.sh(node, f"pct set {vmid} --onboot 1; sync")
    for node in NODES:
        site.lab.cut(node)
    site.lab.recover()
    site.settled(NODES, timeout_s=300)
    for node in NODES:
        site.route(node)
        site.until(node, "systemctl is-active docker && docker info && ufw status | grep -qw active", 180)
        assert "-P INPUT DROP\n-P FORWARD DROP" in site.sh(node, "iptables -S")
    for vmid, node in (PRIVATE | BRIDGED).items():
        site.until(node, f"lxc-attach -n {vmid} -- ip -4 -o address show eth0 | grep -q inet", 180)
        site.serve(node, vmid)
    site.until("n1", f"lxc-attach -n 200 -- busybox nc -w 2 10.77.0.201 {ECHO} -e true", 60)
    check_guests(site)
    until_clean(site)


def test_the_stopped_unit_leaves_nothing_and_the_entry_returns(site: Site) -> None:
    site.sh("n2", "systemctl disable --now kvorum-iptables")
    assert "KVORUM" not in site.sh("n2", "iptables -S; ip6tables -S")
    until_listed(site, "n2", "lab, vmbr0")
