"""Creates containers on a lab node, and looks for what they leave behind."""

from __future__ import annotations

import contextlib
import itertools
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from lab_cluster import Cluster, overridden

NODE = "n1"
GATEWAY = "198.18.12.1"
_NUMBERS = itertools.cycle(range(101, 120))


@dataclass(frozen=True)
class Container:
    cluster: Cluster
    number: int

    @property
    def vmid(self) -> str:
        return str(8600 + self.number)

    @property
    def address(self) -> str:
        return f"198.18.12.{self.number}"

    @property
    def file(self) -> str:
        return f"/etc/pve/lxc/{self.vmid}.conf"

    def pct(self, command: str, *words: str) -> str:
        return self.cluster.run_ok(NODE, "pct", command, self.vmid, *words)

    def fails(self, command: str, *words: str) -> str:
        return self.cluster.fails(NODE, "pct", command, self.vmid, *words)

    def sh(self, script: str) -> str:
        """Runs a script inside, and returns its output without the last line break."""
        return self.pct("exec", "sh", "-ec", script).rstrip("\n")

    def until(self, script: str, timeout_s: float = 120) -> None:
        """Waits until a condition holds inside. It must have no single quote."""
        self.cluster.until(NODE, f"lxc-attach -n {self.vmid} -- sh -c '{script}'", timeout_s)

    def until_stopped(self) -> None:
        self.cluster.until(NODE, f"pct status {self.vmid} | grep -q stopped", 60)

    @property
    def pid(self) -> int:
        return self.cluster.get(NODE, f"/nodes/{NODE}/lxc/{self.vmid}/status/current")["pid"]

    def answers(self) -> bool:
        """Returns whether the container's kernel answers the lab's switch, over the node's bridge."""
        with self.cluster.lab.socket() as connection:
            connection.settimeout(20)
            try:
                connection.connect((self.address, 9))
            except OSError as error:
                return isinstance(error, ConnectionRefusedError)
        return True

    def traces(self) -> list[str]:
        """Lists what only a running container should have on its node. A stopped one keeps its log."""
        vmid = self.vmid
        script = (
            f"ls -d /var/lib/lxc/{vmid} /run/kvorum-*/{vmid}* /sys/class/net/veth{vmid}* "
            f"/sys/fs/cgroup/lxc.slice/*{vmid}* 2>/dev/null; grep /{vmid}/ /proc/mounts; true"
        )
        found = self.cluster.run_ok(NODE, "sh", "-c", script).splitlines()
        return [each for each in found if not each.startswith("/run/kvorum-logs/")]


def offered(cluster: Cluster, template: Path) -> str:
    """Puts a template on the node's storage ``local``, and returns its volume."""
    shutil.copyfile(template, cluster.lab.places.shared / template.name)
    cluster.run_ok(NODE, "mv", f"/mnt/shared/{template.name}", "/var/lib/vz/template/cache/")
    return f"local:vztmpl/{template.name}"


def reserved(cluster: Cluster) -> Container:
    """Returns a container that does not exist yet."""
    cluster.run_ok(NODE, "mkdir", "-p", "/var/lib/vz/template/cache")
    return Container(cluster, next(_NUMBERS))


@contextlib.contextmanager
def created(cluster: Cluster, template: Path, *settings: str, gib: float = 0.5) -> Iterator[Container]:
    """Yields a stopped container with an address on vmbr0. Its destruction must leave nothing."""
    container = reserved(cluster)
    card = f"name=eth0,bridge=vmbr0,ip={container.address}/24,gw={GATEWAY}"
    container.pct(
        "create",
        offered(cluster, template),
        *overridden("--rootfs", f"local:{gib}", "--net0", card, *settings),
    )
    try:
        yield container
    finally:
        container.pct("destroy", "--force", "1")
    assert container.traces() == []
    assert container.vmid not in cluster.run_ok(NODE, "ls", "-R", "/var/lib/vz/images", "/etc/pve/lxc/")
