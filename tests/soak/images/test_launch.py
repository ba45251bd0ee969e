"""Launches a real Debian guest from a local catalogue, finds its address by its card, and logs in by SSH."""

from __future__ import annotations

import contextlib
import hashlib
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from image_servers import new_signer
from lab_tools.cloud_image import KERNEL_ARGUMENTS, build
from soak.images.test_cloud_init import open_network

if TYPE_CHECKING:
    from lab_cluster import Cluster

pytestmark = pytest.mark.timeout(900)
ADDRESS = "198.19.77.8"
FOLDER = "/mnt/shared/catalogue"
FIRST, SECOND = 8601, 8602
DHCP = f"interface vmbr0\nstart {ADDRESS}\nend {ADDRESS}\nlease_file /run/leases\noption subnet 255.255.0.0\n"


@pytest.fixture
def catalogue(cluster: Cluster, tmp_path: Path) -> Iterator[None]:
    """Lets n1 serve a packed and signed Debian image to itself, and one address by DHCP."""
    image, folder = build(), cluster.lab.places.shared / "catalogue"
    folder.mkdir()
    for file in (image.kernel, image.initrd, Path("/bin/busybox")):
        shutil.copy(file, folder)
    packed = folder / "debian.qcow2.zst"
    subprocess.run(["zstd", "-q", "-1", str(image.disk), "-o", str(packed)], check=True)
    data = packed.read_bytes()
    sums = f"{hashlib.sha512(data).hexdigest()}  {packed.name}\n".encode()
    with new_signer(folder / "key.asc") as signer:
        files = {"SHA512SUMS": sums, "SHA512SUMS.gpg": signer.sign(sums), "image.asc": signer.sign(data)}
    for name, content in {**files, "dhcp.conf": DHCP.encode()}.items():
        (folder / name).write_bytes(content)
    for file in folder.iterdir():
        file.chmod(0o755)
    boot = ["-kernel", f"{FOLDER}/vmlinuz", "-initrd", f"{FOLDER}/initrd", "-append", KERNEL_ARGUMENTS]
    entry = (
        "image: debian", f"url http://127.0.0.1:8087/{packed.name}", "checksums SHA512SUMS",
        "signature SHA512SUMS.gpg", "image-signature image.asc", f"key {FOLDER}/key.asc", "user debian",
        "disk virtio0", "set cpu=qemu64", "set ciupgrade=0", f"set args={shlex.join(boot)}",
    )  # fmt: skip
    open_network(cluster)
    servers = {"httpd": ("-p", "127.0.0.1:8087", "-h", FOLDER), "udhcpd": (f"{FOLDER}/dhcp.conf",)}
    with contextlib.ExitStack() as undo:
        undo.callback(shutil.rmtree, folder)
        for name, arguments in servers.items():
            start = ("systemd-run", "--collect", "--unit", f"test-{name}", f"{FOLDER}/busybox", name, "-f")
            cluster.run_ok("n1", *start, *arguments)
            undo.callback(cluster.run, "n1", "systemctl", "stop", f"test-{name}")
        cluster.run_ok("n1", "tee", "/etc/pve/vm-images.cfg", input="\n\t".join(entry) + "\n")
        undo.callback(cluster.run, "n1", "rm", "/etc/pve/vm-images.cfg")
        undo.callback(cluster.run, "n1", "qm", "images", "remove", "debian")
        for vmid in (FIRST, SECOND):
            undo.callback(cluster.remove, vmid)
        cluster.until("n1", "ss -ltn | grep -q :8087")
        yield


def test_a_launched_debian_answers_ssh_replicates_and_migrates(cluster: Cluster, catalogue: None) -> None:
    cluster.run_ok("n1", "sh", "-c", "test -f /root/key || ssh-keygen -q -t ed25519 -N '' -f /root/key")
    launch = ("qm", "launch", "debian", "--storage", "local", "--sshkeys", "/root/key.pub", "--memory", "768")
    options = ("--vmid", str(FIRST), "--name", "web", "--disk-size", "4G", "--wait", "500")
    log = cluster.run_ok("n1", *launch, *options, timeout_s=700)
    print(log)
    assert log.count("is good") == 2 and f"has the address {ADDRESS}: ssh debian@{ADDRESS}" in log
    assert "agent:" not in cluster.run_ok("n1", "qm", "config", str(FIRST))
    trust = (
        "-o",
        "StrictHostKeyChecking=no",
        "-o",
        "UserKnownHostsFile=/dev/null",
        "-o",
        "ConnectTimeout=60",
    )
    ssh = ("ssh", "-i", "/root/key", *trust, f"debian@{ADDRESS}")
    cluster.until("n1", shlex.join([*ssh, "true"]), timeout_s=500)
    script = (
        "hostname; df --output=size --block-size=1M / | tail -n 1; cat /sys/block/vda/queue/discard_max_bytes"
    )
    name, size_mib, discard_bytes = cluster.run_ok("n1", *ssh, script).split()
    assert name == "web" and int(size_mib) > 3500 and int(discard_bytes) > 0
    cluster.run_ok("n1", "qm", "snapshot", str(FIRST), "first")
    cluster.run_ok("n1", "qm", "stop", str(FIRST))

    assert "using the cached image" in cluster.run_ok("n1", *launch, "--vmid", str(SECOND), "--start", "0")
    assert re.search(r"^debian .* signature +cached$", cluster.run_ok("n1", "qm", "images", "list"), re.M)
    assert "base-99" not in cluster.run_ok("n1", "qm", "disk", "leftovers")
    cluster.run_ok("n1", "pvesr", "create-local-job", f"{SECOND}-0", "n2", "--schedule", "2099-01-01")
    cluster.run_ok("n1", "pvesr", "run", "--id", f"{SECOND}-0", timeout_s=300)
    assert "keeping 'local:99/base-99" in cluster.run_ok("n1", "qm", "images", "remove", "debian")
    for vmid in (FIRST, SECOND):
        cluster.run_ok("n1", "qm", "migrate", str(vmid), "n2", timeout_s=300)
        assert "base-99" not in cluster.run_ok("n2", "qm", "config", str(vmid))
    # The migration has turned the linked clone on n1 into the VM's replica.
    assert f"a replica of VM {SECOND}" in cluster.run_ok("n1", "qm", "images", "remove", "debian")
    cluster.run_ok("n2", "pvesr", "delete", f"{SECOND}-0", "--force", "1")
