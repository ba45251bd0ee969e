"""Gives a lab an outside, and puts small guests into private networks.

The plain machine p1 is the nodes' router, and has the address ``OUTSIDE``, which stands for the internet.
"""

from __future__ import annotations

import base64
import json
import shlex
import shutil
import socket
from pathlib import Path
from typing import Any

from lab_cluster import NODES, SHARED, Cluster, address

from kvorum.devtools.lab import templates
from kvorum.devtools.lab.image import build

ROUTER, OUTSIDE = "198.18.10.201", "198.18.20.1"
BUSYBOX = "/usr/local/bin/busybox"
WEB, STREAM, ECHO = 80, 9000, 9001
"""The ports that greet, that send numbered lines, and that repeat what they get."""
_LINES = "i=0; while printf '%d %03000d\\n' $((i += 1)) 0; do sleep 0.05; done"
_DHCP = """#!/bin/sh
[ "$1" = deconfig ] && exit 0
ip addr flush dev $interface; ip addr add $ip/$mask dev $interface; ip link set $interface mtu ${mtu:-1500}
ip route del default 2>/dev/null; [ -z "$router" ] || ip route add default via $router
mkdir -p /etc; printf 'search %s\\nnameserver %s\\n' $domain $dns >/etc/resolv.conf
"""


class Site(Cluster):
    """A cluster with an outside. VMs run the lab's guest, and containers BusyBox."""

    def sh(self, machine: str, script: str, timeout_s: float = 120) -> str:
        return self.run_ok(machine, "sh", "-ec", script, timeout_s=timeout_s).strip()

    def make_outside(self, nodes: tuple[str, ...] = NODES) -> None:
        program = base64.b64encode(Path("/bin/busybox").read_bytes()).decode()
        self.run_ok("p1", "sh", "-c", f"base64 -d >{BUSYBOX} && chmod +x {BUSYBOX}", input=program)
        self.sh("p1", f"ip address replace {OUTSIDE}/32 dev lo")
        services = {
            "web": ("nc", "-ll", "-p", str(WEB), "-e", "echo", "hello"),
            "stream": ("nc", "-ll", "-p", str(STREAM), "-e", "sh", "-c", _LINES),
        }
        for name, words in services.items():
            self.run_ok("p1", "systemd-run", "--expand-environment=no", "--unit", name, BUSYBOX, *words)
        for node in nodes:
            self.route(node)

    def route(self, node: str) -> None:
        """Gives a node its way out, and a name server on its loopback. A boot loses both."""
        self.sh(node, f"ip route replace default via {ROUTER}; echo nameserver 127.0.0.53 >/etc/resolv.conf")
        answers = f"--no-resolv --no-hosts --local=/#/ --host-record=www.example.org,{OUTSIDE}"
        self.sh(node, f"systemd-run --unit stub dnsmasq -k --pid-file= -z -a 127.0.0.53 {answers}")

    def networks(self, node: str = "n1") -> dict[str, Any]:
        return {row["name"]: row for row in self.get(node, "/kvorum/cluster/networks")}

    def address_of(self, vmid: int, node: str = "n1") -> str:
        guests = (guest for row in self.networks(node).values() for guest in row["guests"])
        return next(guest["address"] for guest in guests if guest["vmid"] == vmid)

    def container(self, node: str, vmid: int, name: str, card: str, storage: str = SHARED) -> None:
        """Starts a container whose card has these further options."""
        template = templates.busybox()
        shutil.copyfile(template, self.lab.places.shared / template.name)
        self.sh(node, f"install -D -t /var/lib/vz/template/cache /mnt/shared/{template.name}")
        settings = (
            "--hostname",
            name,
            "--rootfs",
            f"{storage}:0.05",
            "--net0",
            f"name=eth0,host-managed=1,{card}",
        )
        self.run_ok(node, "pct", "create", str(vmid), f"local:vztmpl/{template.name}", *settings)
        self.start_container(node, vmid)

    def start_container(self, node: str, vmid: int) -> None:
        self.run_ok(node, "pct", "start", str(vmid))
        self.until(node, f"lxc-attach -n {vmid} -- ip -4 -o address show eth0 | grep -q inet", 60)

    def vm(self, node: str, vmid: int, name: str, bridge: str) -> None:
        """Starts a VM, and lets it ask for its address."""
        shutil.copyfile(build(), self.lab.places.shared / "pulse.qcow2")
        disk = f"{SHARED}:0,import-from=/mnt/shared/pulse.qcow2,format=qcow2"
        settings = (
            "--name",
            name,
            "--memory",
            "256",
            "--agent",
            "1",
            "--serial0",
            "socket",
            "--virtio0",
            disk,
        )
        self.create(node, vmid, *settings, "--net0", f"virtio,bridge={bridge}")
        self.run_ok(node, "qm", "start", str(vmid))
        self.lease(node, vmid)

    def lease(self, node: str, vmid: int) -> None:
        self.until(node, f"qm guest cmd {vmid} ping", 180)
        self.inside(node, vmid, f"echo {shlex.quote(_DHCP)} >/run/dhcp; chmod +x /run/dhcp")
        self.inside(node, vmid, "busybox udhcpc -q -n -t 10 -T 1 -i eth0 -s /run/dhcp")

    def attempt(self, node: str, vmid: int, script: str) -> tuple[int, str]:
        """Runs a script in a guest, and returns its exit status and its output."""
        if vmid >= 200:
            done = self.run(node, "lxc-attach", "-n", str(vmid), "--", "sh", "-ec", script)
            return done.returncode, (done.stdout + done.stderr).strip()
        words = ("qm", "guest", "exec", str(vmid), "--timeout", "100", "--", "/bin/sh", "-ec", script)
        result = json.loads(self.run(node, *words).stdout)
        return result["exitcode"], (result.get("out-data", "") + result.get("err-data", "")).strip()

    def inside(self, node: str, vmid: int, script: str) -> str:
        """Like ``attempt``, for a script that must succeed. Ids below 200 are VMs."""
        status, output = self.attempt(node, vmid, script)
        assert status == 0, f"guest {vmid}: {script}: {output}"
        return output

    def serve(self, node: str, vmid: int) -> None:
        """Starts the guest's echo service."""
        start = f"busybox setsid busybox nc -ll -p {ECHO} -e cat </dev/null >/dev/null 2>&1"
        self.inside(node, vmid, f"{start} & until busybox netstat -ltn | grep -q :{ECHO}; do sleep 0.1; done")

    def reaches(self, node: str, vmid: int, host: str, port: int) -> bool:
        """Returns whether a guest can open a connection within 2 s."""
        return self.attempt(node, vmid, f"busybox nc -w 2 {host} {port} -e true")[0] == 0

    def connect(self, host: str, port: int, timeout_s: float = 30) -> socket.socket:
        """Returns a connection from the nodes' network. ``host`` may be a node's name."""
        connection = self.lab.socket()
        try:
            connection.settimeout(timeout_s)
            connection.connect((address(self.lab, host, 0) if host in NODES else host, port))
        except OSError:
            connection.close()
            raise
        return connection

    def echoes(self, host: str, port: int, timeout_s: float = 3) -> bool:
        try:
            with self.connect(host, port, timeout_s) as connection:
                return is_echoed(connection, b"hello\n")
        except OSError:
            return False


def is_echoed(connection: socket.socket, data: bytes) -> bool:
    connection.sendall(data)
    answer = b""
    while len(answer) < len(data) and (part := connection.recv(65536)):
        answer += part
    return answer == data
