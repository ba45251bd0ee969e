"""Gives a lab node libguestfs, which reads the files of VMs. A node has no mirror, and no kernel for it."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from lab_packages import download

from kvorum.devtools.lab import Lab, rootfs

PACKAGE = "libguestfs0t64"
_DOWNLOAD = """
import hashlib, json, ssl, sys, urllib.request
def call(path, body=None, **headers):
    request = urllib.request.Request(f"https://127.0.0.1:8006/api2/json{path}", body, headers)
    return urllib.request.urlopen(request, context=ssl._create_unverified_context())
ticket = json.load(call("/access/ticket", sys.stdin.buffer.read()))["data"]["ticket"]
answer, digest, size = call(sys.argv[1], Cookie=f"PVEAuthCookie={ticket}"), hashlib.sha256(), 0
while piece := answer.read(1 << 20):
    digest.update(piece)
    size += len(piece)
print(json.dumps({"size": size, "sha256": digest.hexdigest()}))
"""


def offer(lab: Lab, node: str, *others: str) -> None:
    """Give a node Debian's kernel, and let it install ``PACKAGE`` and other packages with apt."""
    files = download(lab, node, PACKAGE, *others, "linux-image-cloud-amd64")
    folder = Path(files[0]).parent
    rootfs._write_index(lab.places.shared / folder.name)
    script = f"""
        dpkg-deb --fsys-tarfile {folder}/linux-image-[0-9]*.deb | tar -x --keep-directory-symlink -C /
        depmod "$(ls /usr/lib/modules | grep cloud)"
        chmod 755 {folder}
        echo 'deb [trusted=yes] file:{folder} ./' > /etc/apt/sources.list.d/guestfs.list
        apt-get -qq update
    """
    lab.exec(node, ["sh", "-ec", script], timeout_s=900, check=True)


def provide(lab: Lab, node: str) -> None:
    """Install libguestfs on a node, so that ``qm extract`` works there."""
    offer(lab, node)
    install(lab, node, PACKAGE)


def install(lab: Lab, node: str, *packages: str) -> None:
    """Install packages that were offered."""
    apt = ["apt-get", "-qq", "--no-install-recommends", "-oDPkg::Options::=--force-unsafe-io", "install"]
    lab.exec(node, ["env", "DEBIAN_FRONTEND=noninteractive", *apt, *packages], timeout_s=1800, check=True)


def downloaded(lab: Lab, node: str, volume: str, path: str) -> dict[str, Any]:
    """Download from a backup through the node's pveproxy. Returns the ``size`` and the ``sha256``."""
    query = urlencode({"volume": volume, "filepath": base64.b64encode(path.encode())})
    address = f"/nodes/{node}/storage/{volume.partition(':')[0]}/file-restore/download?{query}"
    login = urlencode({"username": "root@pam", "password": lab.password})
    done = lab.exec(node, ["python3", "-c", _DOWNLOAD, address], input=login, timeout_s=7200, check=True)
    return dict(json.loads(done.stdout))
