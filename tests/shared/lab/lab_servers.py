"""Gives tests helpers for the lab's test servers: patient commands, and the test guest under nested KVM.

A server's clock runs many times slower than the host's, so the time limits here only end a test that hangs.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from lab_cluster import overridden

from kvorum.devtools.lab import Lab, image, templates
from kvorum.devtools.lab.guest.disk import BOOT_OFFSET_BYTES
from kvorum.devtools.lab.guest.ring import address_of

LIMIT_S = 3000.0
GUEST_FILES = "/usr/local/share/test-guest"

_QUERY_KVM = """
import json, socket, sys
with socket.socket(socket.AF_UNIX) as monitor:
    monitor.connect(f"/run/qemu-server/{sys.argv[1]}.mon")
    monitor.sendall(b'{"execute": "qmp_capabilities"}{"execute": "query-kvm", "id": 1}')
    answer = next(message for line in monitor.makefile() if "id" in (message := json.loads(line)))
print(answer["return"]["enabled"])
"""


@dataclass(frozen=True)
class Server:
    lab: Lab
    name: str

    @property
    def address(self) -> str:
        return self.lab.server(self.name).address(0)

    @property
    def mac(self) -> str:
        return self.lab.server(self.name).mac(0)

    def run(self, *argv: str, input: str | None = None) -> str:
        """Runs a command that must succeed, and returns its stdout and stderr."""
        result = self.lab.exec(self.name, argv, input=input, timeout_s=LIMIT_S, check=True)
        print(f"{time.strftime('%X')} {self.name}# {' '.join(argv)[:200]}\n{result.stdout}{result.stderr}")
        return result.stdout + result.stderr

    def shell(self, script: str) -> str:
        return self.run("sh", "-ec", script)

    def skip_slow_triggers(self) -> None:
        """Saves the minutes for the manual pages' index, and for an initramfs that QEMU would not load."""
        self.shell(
            "echo update_initramfs=no >/etc/initramfs-tools/update-initramfs.conf\n"
            "rm -f /var/lib/man-db/auto-update"
        )

    def install(self, *packages: str) -> None:
        self.skip_slow_triggers()
        self.shell(
            "apt-get update -qq\n"
            f"apt-get install -qq -y --no-install-recommends {' '.join(packages)} >/dev/null"
        )

    def get(self, path: str):
        return json.loads(self.run("pvesh", "get", path, "--output-format", "json"))

    def until(self, script: str, timeout_s: int = 120) -> None:
        """Waits until a shell condition holds. ``timeout_s`` counts on the server's clock."""
        self.run("timeout", str(timeout_s), "sh", "-c", f"until {script}; do sleep 1; done")

    def problems(self) -> set[str]:
        """Returns the codes in the list of problems."""
        return {row["code"] for row in json.loads(self.run("pvenode", "problems", "--output-format", "json"))}

    def answers(self) -> bool:
        """Returns whether the router reaches the server's SSH port, at the server's own address."""
        with self.lab.socket() as connection:
            connection.settimeout(120)
            return connection.connect_ex((self.address, 22)) == 0

    def uses_kvm(self, vmid: int) -> bool:
        """Asks the guest's QEMU whether it uses KVM."""
        return self.run("python3", "-c", _QUERY_KVM, str(vmid)).strip() == "True"

    def add_guest_files(self) -> None:
        """Copies the test guest's kernel and initramfs to the server."""
        raw = self.lab.places.shared / "test-guest.raw"
        if not raw.exists():
            subprocess.run(["qemu-img", "convert", "-O", "raw", image.build(), raw], check=True)
        self.shell(
            f"mkdir -p /media/guest {GUEST_FILES}\n"
            f"mount -o ro,loop,offset={BOOT_OFFSET_BYTES} /mnt/shared/{raw.name} /media/guest\n"
            f"install -m 644 /media/guest/vmlinuz /media/guest/initrd {GUEST_FILES}\n"
            "umount /media/guest; sync"
        )

    def offer_template(self) -> str:
        """Puts a small container template on the storage ``local``, and returns its volume."""
        shutil.copyfile(templates.busybox(), self.lab.places.shared / templates.BUSYBOX)
        self.run("cp", f"/mnt/shared/{templates.BUSYBOX}", "/var/lib/vz/template/cache/")
        return f"local:vztmpl/{templates.BUSYBOX}"

    def create_guest(self, vmid: int, *settings: str, disk: str = "local:0.0157,format=qcow2") -> Guest:
        """Creates the test guest, with a card on vmbr0 and a small disk for its numbers."""
        guest = Guest(self.lab, vmid)
        options = overridden(
            *("--memory", "160", "--vga", "none", "--serial0", "socket"),
            *("--net0", f"virtio={guest.mac},bridge=vmbr0", "--virtio0", disk),
            *("--args", guest_arguments(), *settings),
        )
        self.run("qm", "create", str(vmid), *options)
        guest.add_route()
        return guest


def guest_arguments() -> str:
    """Lets QEMU load the test guest's kernel itself, because a boot loader takes minutes under nested KVM."""
    append = re.search(r"APPEND (.*)", (image.GUEST_FILES / "syslinux.cfg").read_text())[1]
    return f"-kernel {GUEST_FILES}/vmlinuz -initrd {GUEST_FILES}/initrd -append '{append}'"


@dataclass(frozen=True)
class Guest:
    """The test guest, as the router sees it."""

    lab: Lab
    vmid: int

    @property
    def mac(self) -> str:
        return f"52:54:00:6b:01:{self.vmid % 250 + 1:02x}"

    def add_route(self) -> None:
        """Lets the router reach the guest."""
        self.lab.exec("switch", ["ip", "route", "replace", "198.19.0.0/16", "dev", "sw0"], check=True)

    def report(self, wanted: Callable[[dict], bool] = lambda report: True, timeout_s: float = 1200) -> dict:
        """Waits until the guest answers over HTTP with a report that ``wanted`` accepts, and returns it."""
        deadline, last = time.monotonic() + timeout_s, None
        while time.monotonic() < deadline:
            try:
                with self.lab.socket() as connection:
                    connection.settimeout(30)
                    connection.connect((address_of(self.mac), 80))
                    connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
                    last = json.loads(connection.makefile("rb").read().partition(b"\r\n\r\n")[2])
                if wanted(last):
                    print(f"{time.strftime('%X')} VM {self.vmid}: {last}")
                    return last
            except (OSError, ValueError) as error:
                last = error
            time.sleep(1)  # a guest that boots sends no event
        raise AssertionError(f"VM {self.vmid} did not give the expected answer: {last!r}")


def prepare_node(server: Server) -> None:
    server.run("pvenode", "network", "bridge")
    server.install("corosync-qdevice", "lvm2", "thin-provisioning-tools")


def prepare_qdevice(server: Server) -> None:
    server.install("corosync-qnetd")
    server.shell("echo PermitRootLogin yes >> /etc/ssh/sshd_config; systemctl restart ssh")


def form_cluster(first: Server, second: Server, qdevice: Server) -> None:
    password = f"{first.lab.password}\n"
    with ThreadPoolExecutor() as pool:
        steps = [(prepare_node, first), (prepare_node, second), (prepare_qdevice, qdevice)]
        for step in [pool.submit(*step) for step in steps]:
            step.result()
    first.run("pvecm", "create", "home")
    fingerprint = first.get("/cluster/config/join")["nodelist"][0]["pve_fp"]
    second.run("pvecm", "add", first.address, "--fingerprint", fingerprint, input=password)
    key = qdevice.run("ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    first.run("pvecm", "qdevice", "setup", qdevice.address, "--hostkey", key, input=password)
    wait_for_three_votes(first, second)


def wait_for_three_votes(*nodes: Server) -> None:
    for node in nodes:
        node.until("pvecm status | grep -q 'Total votes: *3'")


def add_thin_pools(first: Server, second: Server) -> None:
    """Adds the storage ``thin``, a pool on each server's empty disk."""
    script = "vgcreate pve /dev/vdb; lvcreate --yes --thin --size 2G pve/data; sync"
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda server: server.shell(script), (first, second)))
    pool_options = ("--vgname", "pve", "--thinpool", "data", "--content", "images,rootdir")
    first.run("pvesm", "add", "lvmthin", "thin", *pool_options)
    second.until("pvesm status --storage thin | grep -qw active")
