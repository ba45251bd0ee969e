"""Has each product's settings and commands for the jobs of ``peers.py``.

Kvorum has its defaults, qcow2 images and a restic repository. Incus has its ``dir`` driver. It compresses its
backups with zstd instead of gzip, and rsync does not compress, which both save it processor time.
"""

from __future__ import annotations

import re
import shutil
from dataclasses import dataclass
from pathlib import Path

import peers_data

from kvorum.core.cgroup import hierarchy
from kvorum.devtools.lab import Lab, templates
from kvorum.devtools.lab.demo import SHARED_MOUNT, DemoCluster

TIMEOUT_S = 7200.0
EXPECTED, PIECES = f"{SHARED_MOUNT}/{peers_data.EXPECTED}", f"{SHARED_MOUNT}/{peers_data.PIECES}"
BACKUPS, POOL = "/var/lib/vz/backups", "/var/lib/incus/storage-pools/local"
TEMPLATE = f"{SHARED_MOUNT}/{templates.DEBIAN}"
_SET_UP_INCUS = f"""
systemctl stop pveproxy spiceproxy pve-ha-crm pve-ha-lrm pvedaemon pve-cluster zfs-fuse
echo '127.0.0.1 images.linuxcontainers.org' >>/etc/hosts  # the daemon would ask there for instance types
mkdir /var/lib/vz/incus
mount --bind /var/lib/vz/incus /var/lib/incus  # the node's root is an overlay
systemctl restart incus.socket
incus config set core.https_address=:8443 backups.compression_algorithm=zstd images.auto_update_interval=0
incus storage create local dir rsync.compression=false
incus profile device add default root disk path=/ pool=local
incus profile device add default eth0 nic nictype=bridged parent=vmbr0
printf 'architecture: x86_64\\ncreation_date: 1\\n' >metadata.yaml
tar -czf metadata.tar.gz metadata.yaml
incus image import metadata.tar.gz {TEMPLATE} --alias debian
"""
_WRITE_PIECES = """
import json, pathlib, socket, sys
folder, target = map(pathlib.Path, sys.argv[1:])
if not target.is_socket():
    with target.open("r+b") as disk:
        for piece in folder.iterdir():
            disk.seek(int(piece.name))
            disk.write(piece.read_bytes())
    sys.exit()
with socket.socket(socket.AF_UNIX) as monitor:
    monitor.connect(str(target))
    answers = (each for each in map(json.loads, monitor.makefile()) if {"return", "error"} & each.keys())
    monitor.sendall(b'{"execute": "qmp_capabilities"}')
    next(answers)
    writes = [f"write -q -s {each} {each.name} {each.stat().st_size}" for each in folder.iterdir()]
    for command in (*writes, "flush"):
        line = {"command-line": f'qemu-io -d scsi0 "{command}"'}
        monitor.sendall(json.dumps({"execute": "human-monitor-command", "arguments": line}).encode())
        assert (answer := next(answers)) == {"return": ""}, answer
"""
_FUNCTIONS = f"""
same_disk() {{ qemu-img compare -U -F raw "$1" {EXPECTED}/disk.raw; }}
same_files() {{
  diff -r "$1/srv" {EXPECTED}
  test -d /run/template || {{ mkdir /run/template; tar -xf {TEMPLATE} -C /run/template ./usr; }}
  diff -r --no-dereference "$1/usr" /run/template/usr
}}
same_container() {{ pct mount $1; same_files /var/lib/lxc/$1/rootfs; pct unmount $1; }}
clone_replica() {{ pvesr clone-copy 100 $(pvesr copies 100 | awk '/job 100-0/ {{print $1; exit}}') 101; }}
put_files() {{ tar -cC $3 . | $1 exec $2 -- sh -ec 'tar -x --no-same-owner -C /srv; sync -f /srv'; }}
booted() {{
  $1 exec $2 -- sh -c 'until test -S /run/systemd/private; do sleep 0.5; done
    systemctl is-system-running --wait || :'
}}
"""

_KVORUM = {
    "before_night": "",
    "start": "$tool start 100",
    "delete": "$tool stop 100; $tool destroy 100 --purge 1",
    "prepare_backups": f"pvesm add restic vault --repository {BACKUPS} --own-password 1 --nodes $node",
    "first_copy": "pvesr create-local-job 100-0 $other --schedule 2099-1-1; pvesr run 100-0",
    "refresh": "pvesr run 100-0",
    "back_up": "vzdump 100 --storage vault",
    "delete_copy": "pvesr delete 100-0",
    "find_backup": "pvesm list vault | grep -o '^vault:[^ ]*' | sort | tail -n 1 >backup",
    "delete_backups": f"pvesm remove vault; rm -r {BACKUPS}",
    "snapshot": "$tool snapshot 100 before",
    "go_back": "$tool rollback 100 before",
    "delete_snapshot": "$tool delsnapshot 100 before",
    "migrate": "$tool migrate 100 $other",
}
_CREATE_CONTAINER = (
    f"pct create 100 local:vztmpl/{templates.DEBIAN} --rootfs local:8,format=qcow2 "
    "--net0 name=eth0,bridge=vmbr0 --start 1; booted pct 100"
)
_KVORUM_DISK = _KVORUM | {
    "create": "qm create 100 --memory 32 --vga none --freeze 1 --scsihw virtio-scsi-single --scsi0 "
    f"local:$(stat -c %s {EXPECTED}/disk.raw | awk '{{print $1 / 2^30}}')"
    ",format=qcow2,iothread=1,discard=on; "
    f"qemu-img convert -n -t none -f raw -O qcow2 {EXPECTED}/disk.raw /var/lib/vz/images/100/*.qcow2",
    "write": f"python3 {SHARED_MOUNT}/write.py {PIECES} /run/qemu-server/100.mon",
    "stop": "qm stop 100",
    "restore": "qmrestore $(cat backup) 100",
    "check": "same_disk /var/lib/vz/images/100/*.qcow2",
    "check_copy": "same_disk /var/lib/vz/images/100/*.qcow2",
}
_KVORUM_CONTAINER = _KVORUM | {
    "launch": _CREATE_CONTAINER,
    "create": f"{_CREATE_CONTAINER}; put_files pct 100 {EXPECTED}; pct shutdown 100",
    "start": "pct start 100; booted pct 100",
    "write": f"put_files pct 100 {PIECES}",
    "stop": "pct shutdown 100",
    "restore": "pct restore 100 $(cat backup) --storage local",
    "check": "same_container 100",
    "check_copy": "clone_replica; same_container 101; pct destroy 101",
}

_VOLUME, _IMAGE = "incus storage volume", f"{POOL}/custom/default_guest/root.img"
_INCUS = {
    "find_backup": "",
    "prepare_backups": f"mkdir {BACKUPS}",
    "before_night": f"rm {BACKUPS}/guest",
    "delete_backups": f"rm -r {BACKUPS}",
}
_INCUS_DISK = _INCUS | {
    "start": "",
    "stop": "",
    "create": f"{_VOLUME} create local guest --type block size=$(stat -c %s {EXPECTED}/disk.raw); "
    f"dd if={EXPECTED}/disk.raw of={_IMAGE} bs=1M conv=notrunc,fsync",
    "write": f"python3 {SHARED_MOUNT}/write.py {PIECES} {_IMAGE}",
    "delete": f"{_VOLUME} delete local guest",
    "first_copy": f"{_VOLUME} copy local/guest other:local/guest",
    "refresh": f"{_VOLUME} copy local/guest other:local/guest --refresh",
    "back_up": f"{_VOLUME} export local guest {BACKUPS}/guest",
    "delete_copy": f"{_VOLUME} delete other:local guest",
    "restore": f"{_VOLUME} import local {BACKUPS}/guest",
    "snapshot": f"{_VOLUME} snapshot create local guest before",
    "go_back": f"{_VOLUME} snapshot restore local guest before",
    "delete_snapshot": f"{_VOLUME} snapshot delete local guest before",
    "migrate": f"{_VOLUME} move local/guest other:local/guest",
    "check": f"same_disk {_IMAGE}",
    "check_copy": f"same_disk {_IMAGE}",
}
_LAUNCH = "incus launch debian guest; booted incus guest"
_INCUS_CONTAINER = _INCUS | {
    "launch": _LAUNCH,
    "create": f"{_LAUNCH}; put_files incus guest {EXPECTED}; incus stop guest",
    "start": "incus start guest; booted incus guest",
    "write": f"put_files incus guest {PIECES}",
    "stop": "incus stop guest",
    "delete": "incus delete --force guest",
    "first_copy": "incus copy guest other:guest --stateless",
    "refresh": "incus copy guest other:guest --stateless --refresh",
    "back_up": f"incus export guest {BACKUPS}/guest",
    "delete_copy": "incus delete other:guest",
    "restore": f"incus import {BACKUPS}/guest",
    "snapshot": "incus snapshot create guest before",
    "go_back": "incus snapshot restore guest before",
    "delete_snapshot": "incus snapshot delete guest before",
    "migrate": "incus move guest other:guest",
    "check": f"same_files {POOL}/containers/guest/rootfs",
    "check_copy": f"same_files {POOL}/containers/guest/rootfs",
}
_STEPS = {
    ("kvorum", "disk"): _KVORUM_DISK,
    ("kvorum", "container"): _KVORUM_CONTAINER,
    ("incus", "disk"): _INCUS_DISK,
    ("incus", "container"): _INCUS_CONTAINER,
}


@dataclass(frozen=True)
class Pair:
    """A product's two nodes."""

    lab: Lab
    first: str
    second: str

    @property
    def nodes(self) -> tuple[str, str]:
        return self.first, self.second

    def shell(self, node: str, script: str) -> str:
        return self.lab.exec(node, ["sh", "-euc", script], timeout_s=TIMEOUT_S, check=True).stdout

    def used_s(self) -> float:
        """Returns the processor time of all that has run in the nodes."""
        cgroups = hierarchy(Path("/proc/self/mountinfo").read_text())
        assert cgroups is not None
        texts = ((cgroups / self.lab.places.cgroup / node / "cpu.stat").read_text() for node in self.nodes)
        return sum(int(re.findall(r"usage_usec (\d+)", text)[0]) for text in texts) / 1e6

    def backup_bytes(self) -> int:
        folder = self.lab.places.machine(self.first).vz / Path(BACKUPS).name
        return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())

    def sent_bytes(self) -> int:
        cards = (self.lab.root_of(node) / "sys/class/net" / f"eth{n}" for node in self.nodes for n in (0, 1))
        return sum(int((card / "statistics/tx_bytes").read_text()) for card in cards)


def install(ours: Pair, theirs: Pair) -> None:
    """Make a cluster of Kvorum's nodes, and let Incus' nodes trust each other. Both get the same template."""
    cluster = DemoCluster(ours.lab)
    cluster.nodes = list(ours.nodes)
    cluster.form_cluster()
    cluster.add_templates(ours.first)
    (ours.lab.places.shared / "write.py").write_text(_WRITE_PIECES)
    (ours.lab.places.shared / "functions").write_text(_FUNCTIONS)
    shutil.copyfile(templates.debian(), ours.lab.places.shared / templates.DEBIAN)
    for node in theirs.nodes:
        theirs.shell(node, _SET_UP_INCUS)
    for node, other in (theirs.nodes, theirs.nodes[::-1]):
        token = theirs.shell(other, f"incus config trust add --quiet {node}").strip()
        theirs.shell(node, f"incus remote add other {other} --accept-certificate --token {token}")


class Guest:
    """One product's guest, which begins on the first node. ``kind`` is ``disk`` or ``container``."""

    def __init__(self, product: str, kind: str, pair: Pair) -> None:
        self.product, self.kind, self.pair = product, kind, pair
        self._node, self._other = pair.nodes
        self._steps = _STEPS[product, kind]

    def do(self, *steps: str) -> None:
        """Run the product's commands for each step. Raises ``LabError`` if one fails."""
        for step in steps:
            tool = "qm" if self.kind == "disk" else "pct"
            start = f"tool={tool} node={self._node} other={self._other}; . {SHARED_MOUNT}/functions;"
            self.pair.shell(self._other if step == "check_copy" else self._node, start + self._steps[step])
            if step == "migrate":
                self._node, self._other = self._other, self._node
